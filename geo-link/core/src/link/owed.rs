//! Values that a clone may have left out.
//!
//! A rule for a key prefix may list this region and leave the cloned one out. The clone then lacks those values,
//! although `seen` covers them. The same holds if the cloned region is listed, but still waits for such values itself.
//! In both cases the other peers send the slots as well, once. Until all of them have, the slots are
//! [owed](node_store::Store::owed), and a primary that takes them over asks every peer again.

use std::collections::{BTreeMap, BTreeSet};

use clock::RegionId;
use node_protocol::slot::SlotSet;

/// The owed slots of one store, and what each region has sent of them.
#[derive(Clone, Debug, Default)]
pub(super) struct Owed {
    /// The owned slots that are owed.
    slots: SlotSet,
    /// Those of them that this incarnation has begun empty.
    begun_empty: SlotSet,
    /// The regions that may not have all values that this one may, with one bit for each id.
    unlisted: u64,
    /// The cloned regions whose clone may have gaps.
    partial_sources: BTreeSet<RegionId>,
    /// The owed slots of which each region has sent everything.
    sent: BTreeMap<RegionId, SlotSet>,
}

impl Owed {
    /// Starts with these empty slots, in a region that may have more values than the `unlisted` ones.
    pub(super) fn of_empty(slots: SlotSet, unlisted: u64) -> Self {
        Self { begun_empty: slots, unlisted, ..Self::default() }
    }

    pub(super) const fn slots(&self) -> &SlotSet {
        &self.slots
    }

    /// Returns the owed slots of which a clone brings all that its region has.
    pub(super) const fn begun_empty(&self) -> &SlotSet {
        &self.begun_empty
    }

    pub(super) fn set_slots(&mut self, slots: SlotSet) {
        for among in self.sent.values_mut().chain([&mut self.begun_empty]) {
            *among = among.intersection(&slots);
        }
        self.slots = slots;
    }

    /// Notes a region that is cloned. `is_complete` says that it has all values that it may have.
    pub(super) fn note_source(&mut self, region: RegionId, is_complete: bool) {
        if self.unlisted >> region.number() & 1 == 1 || self.unlisted != 0 && !is_complete {
            self.partial_sources.insert(region);
        }
    }

    /// Notes that a region has sent all that it has of these slots.
    pub(super) fn note_sent(&mut self, region: RegionId, slots: &SlotSet) {
        if !slots.is_empty() {
            self.sent.entry(region).or_default().add(slots);
        }
    }

    /// Returns the slots that a region has to send again. `is_cloned` says that its clone is under way.
    pub(super) fn by(&self, region: RegionId, is_cloned: bool) -> SlotSet {
        let mut slots = self.slots.clone();
        self.sent.get(&region).iter().for_each(|sent| slots.subtract(sent));
        if self.partial_sources.iter().all(|source| is_cloned && *source == region) {
            slots.subtract(&self.begun_empty);
        }
        slots
    }

    /// Returns the slots in which none of these peers owes anything. `has_clone` says that the clone is finished.
    pub(super) fn paid(&self, peers: impl Iterator<Item = RegionId>, has_clone: bool) -> SlotSet {
        let sent_by =
            |slots: SlotSet, peer| self.sent.get(&peer).map_or_else(SlotSet::new, |it| it.intersection(&slots));
        let mut paid = peers.fold(self.slots.clone(), sent_by);
        if has_clone && self.partial_sources.is_empty() {
            paid.add(&self.begun_empty);
        }
        paid
    }
}
