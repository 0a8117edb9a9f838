//! How far the frontier counts for a slot.
//!
//! The frontier is that of the node, and says nothing about a slot that is still being copied to it, or has just been.
//! So a slot also waits until it has seen every region itself. Otherwise its floor would rise above records that are
//! yet to arrive. A slot that moves here waits until it is owned, and until the frontier has passed that moment by a
//! margin.
//!
//! The frontier does not cover the last records of an incarnation that was cut short either, which only this node may
//! have. So when an incarnation ends, or a record arrives behind the frontier, forgetting waits until all regions have
//! heard this node again.
//!
//! Nor does it cover a region that was just added. Forgetting waits until the frontier has passed that moment.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use clock::{Incarnation, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};

use super::Knowledge;

/// What the frontier says nothing about.
#[derive(Debug)]
pub(super) struct Coverage {
    /// The slots that the node owned when the frontier was last computed; `None` means all.
    owned: Option<Arc<SlotSet>>,
    /// Slots that were taken over, until the frontier has passed this time.
    taken: (SlotSet, Time),
    /// For each slot, the frontier of the node that has last given it to this one.
    of_givers: Box<[Option<Time>]>,
    /// Other regions may lack records above the first time, until the frontier has passed the second.
    unsent: (Time, Time),
}

impl Coverage {
    pub(super) fn new(slots: &SlotRange) -> Self {
        let of_givers = vec![None; slots.count()].into();
        Self { owned: None, taken: (SlotSet::new(), Time::ZERO), of_givers, unsent: (Time::MAX, Time::ZERO) }
    }

    /// Ends all waits at `limit` at the latest.
    pub(super) fn lower(&mut self, limit: Time) {
        self.unsent.1 = self.unsent.1.min(limit);
        self.taken.1 = self.taken.1.min(limit);
    }

    fn is_sent(&self, time: Time, frontier: Time) -> bool {
        time <= self.unsent.0 || frontier > self.unsent.1
    }

    fn taken(&self, frontier: Time) -> Option<&SlotSet> {
        (frontier <= self.taken.1).then_some(&self.taken.0)
    }
}

impl Knowledge {
    /// Returns whether every region, and this slot itself, has seen everything up to `time`.
    pub(crate) fn is_behind_frontier(&self, slot: Slot, time: Time) -> bool {
        let frontier = self.settings.frontier();
        let is_sent = || self.settings.peers() == 0 || self.coverage.is_sent(time, frontier) && self.is_covered(slot);
        let has_arrived =
            || is_sent() && time <= self.arrived(slot) && !self.awaits_newcomer() && !self.has_gaps_of_absent(slot);
        time <= frontier && has_arrived()
    }

    /// Returns a time up to which every region has seen a slot.
    pub(crate) fn settled(&self, slot: Slot) -> Time {
        if self.awaits_newcomer() {
            // Agreement: a newcomer brings writes under the frontier, which a third region may not have yet.
            return Time::ZERO;
        }
        let of_giver = self.coverage.of_givers[self.slots.index(slot)].filter(|_| !self.is_covered(slot));
        of_giver.into_iter().fold(self.settings.frontier().min(self.arrived(slot)), Time::min)
    }

    /// Returns whether the frontier says nothing about a region that was just added, here or at this node's primary.
    ///
    /// A write stays: a replica gets an evicted write of a newcomer before it gets the map with that region. If it
    /// forgot the marker, it would later tell the newcomer that the write had ended.
    fn awaits_newcomer(&self) -> bool {
        self.is_welcoming()
            || self.settings.lacks_peer_of_primary() && self.origin().incarnation() == Incarnation::UNBORN
    }

    /// Returns the time after which a third region may still bring what a collection lacks; the greatest if there is no
    /// such region, or its answer `is_overdue`.
    pub(crate) fn awaited_after(&self, slot: Slot, is_overdue: bool) -> Time {
        let has_third = self.settings.peers().count_ones() > 1 && self.may_stamp(slot);
        if has_third && !is_overdue { self.settled(slot) } else { Time::MAX }
    }

    /// Returns whether the frontier is about a slot. It is not while the slot moves here, and for a while after that.
    fn is_covered(&self, slot: Slot) -> bool {
        self.owns(slot) && self.coverage.taken(self.settings.frontier()).is_none_or(|taken| !taken.contains(slot))
    }

    /// Returns the slots that the frontier is about.
    pub(crate) fn covered_slots(&self) -> SlotSet {
        let mut slots = self.coverage.owned.as_deref().cloned().unwrap_or_else(SlotSet::all);
        if let Some(taken) = self.coverage.taken(self.settings.frontier()).filter(|_| self.settings.has_peers()) {
            slots.subtract(taken);
        }
        slots
    }

    pub(crate) fn owns(&self, slot: Slot) -> bool {
        self.coverage.owned.as_ref().is_none_or(|owned| owned.contains(slot))
    }

    /// Returns whether this node is the primary of a slot.
    pub(crate) fn may_stamp(&self, slot: Slot) -> bool {
        self.origin().incarnation() != Incarnation::UNBORN && self.owns(slot)
    }

    /// Returns whether this node has all slots, and no cluster map.
    pub(crate) const fn owns_all(&self) -> bool {
        self.coverage.owned.is_none()
    }

    /// Sets the slots that this node owns. The frontier is not about new ones until it has passed a
    /// [later time](Self::cover_taken_by).
    pub(crate) fn set_owned(&mut self, owned: Arc<SlotSet>) {
        if let Some(former) = &self.coverage.owned {
            let mut taken: SlotSet = owned.ranges_in(&self.slots).collect();
            taken.subtract(former);
            if self.settings.frontier() > Time::ZERO {
                // A write stays: a replica is not told the giver's frontier. Once it is promoted, it would take its own
                // for that of the slot, and evict changes that no other region has.
                for slot in taken.iter() {
                    self.coverage.of_givers[self.slots.index(slot)].get_or_insert(Time::ZERO);
                }
            }
            if !taken.is_empty() {
                self.coverage.taken(self.settings.frontier()).into_iter().for_each(|before| taken.add(before));
                self.coverage.taken = (taken, Time::MAX);
            }
        }
        self.coverage.owned = Some(owned);
    }

    /// Notes that the reports of other regions cover the slots that were just taken by the time `until`.
    pub(crate) fn cover_taken_by(&mut self, until: Time) {
        if self.coverage.taken.1 == Time::MAX {
            self.coverage.taken.1 = until;
        }
    }

    /// Returns the frontier, lowered to that of each giver whose slots have just moved here.
    pub(crate) fn frontier_of_owned(&self) -> Time {
        let frontier = self.settings.frontier();
        let taken = self.coverage.taken(frontier).into_iter().flat_map(SlotSet::iter);
        taken.filter_map(|slot| self.coverage.of_givers[self.slots.index(slot)]).fold(frontier, Time::min)
    }

    /// Notes the frontier of the node that is giving a slot to this one.
    pub(crate) fn note_giver_frontier(&mut self, slot: Slot, frontier: Time) {
        self.coverage.of_givers[self.slots.index(slot)] = Some(frontier);
    }

    /// Returns whether the frontier has passed the latest change of any primary, and so speaks for all present ones.
    pub(crate) fn has_frontier_of_all(&self) -> bool {
        !self.settings.has_new_speakers.load(Relaxed) && self.settings.frontier() > self.coverage.unsent.1
    }

    /// Notes that other regions may lack records above a time, whatever the frontier says. Feeds send these before
    /// their next watermark.
    pub(crate) fn note_unsent(&mut self, above: Time) {
        let (frontier, (before, until)) = (self.settings.frontier(), self.coverage.unsent);
        self.coverage.unsent =
            (if frontier > until { above } else { above.min(before) }, self.hlc.last().max(frontier));
    }
}
