//! What the slots of a stripe have forgotten, and for which regions that counts: see
//! [doubt](crate::progress::doubt).

use clock::{Incarnation, Origin, RegionId, Stamp, Time};
use node_protocol::slot::Slot;

use super::Stripe;
use crate::{
    progress::{Forgotten, Matrix, Seen, all_of},
    records::{Record, bit},
};

impl Stripe {
    /// Returns what a slot has forgotten.
    pub(crate) fn forgotten(&self, slot: Slot) -> Forgotten {
        let latest = self.graveyard.forgotten.of(slot).with(|_, time| Some(time).filter(|time| *time > Time::ZERO));
        self.table(slot).floor.forgotten(latest)
    }

    /// Returns whether the floor of a slot counts even for the records of strangers.
    pub fn floor_counts_for_all(&self, slot: Slot) -> bool {
        self.table(slot).floor.regions() == u64::MAX
    }

    /// Returns whether what a slot has forgotten may have replaced records of a region.
    pub fn floor_counts_for(&self, slot: Slot, region: RegionId) -> bool {
        self.table(slot).floor.counts_for(region)
    }

    /// Returns whether a slot has taken over what other regions have forgotten, and has forgotten nothing itself.
    pub(crate) fn only_inherits(&self, slot: Slot) -> bool {
        self.table(slot).floor.regions() != 0 && !self.floor_counts_for(slot, self.hlc.origin().region())
    }

    /// Returns whether a slot has seen anything of a region.
    pub(crate) fn has_seen_region(&self, slot: Slot, region: RegionId) -> bool {
        let mut of_region = self.seen.origins().filter(|origin| origin.region() == region);
        of_region.any(|origin| self.seen.at(slot, origin) > self.seen.at(slot, self.rest()))
    }

    /// Returns the floor that counts for a record with this stamp.
    #[inline]
    pub(super) fn floor_for(&self, slot: Slot, stamp: Stamp) -> Stamp {
        let floor = &self.table(slot).floor;
        if floor.counts_for(stamp.origin.region()) { floor.stamp() } else { Stamp::ZERO }
    }

    /// As [`floor_for`](Self::floor_for), without what was forgotten of other keys, if that decides about the record.
    #[inline]
    pub(crate) fn floor_over(&self, slot: Slot, key: &[u8], stamp: Stamp) -> Stamp {
        let floor = self.floor_for(slot, stamp);
        if stamp <= floor { self.floor_by(slot, key, [bit(stamp.origin.region()), u64::MAX], floor) } else { floor }
    }

    /// Returns the time up to which the key of a record is in doubt, if it comes from a node that has `seen` this.
    pub(crate) fn doubt_at(&self, seen: &Seen, slot: Slot, record: &Record<'_>) -> Time {
        let forgotten = self.forgotten(slot);
        let regions = [bit(record.stamp.origin.region()), forgotten.unseen_regions(seen)];
        let whole = self.floor_for(slot, record.stamp);
        let floor = self.floor_by(slot, record.key, regions, whole);
        let regions = if floor < whole { self.table(slot).floor.untraced().regions } else { u64::MAX };
        forgotten.untraced(floor.time, regions).doubt(seen)
    }

    /// Returns all that a slot is known to have seen, of each origin and of each region.
    pub(crate) fn seen_in_full(&self, slot: Slot, matrix: &Matrix) -> Seen {
        let (listed, own) = (self.seen.of(slot), self.hlc.origin());
        let mut seen = listed.clone();
        // This covers the last records of incarnations that were cut short, for which no watermark ever comes.
        seen.raise_base(self.settings.exchanged().min(self.arrived(slot)));
        // An origin sends the records of its predecessors before its own watermark.
        listed.iter().for_each(|(origin, time)| seen.advance(all_of(origin.region()), time));
        if own.incarnation() != Incarnation::UNBORN {
            seen.advance(own, self.hlc.last());
            // Another region has sent what it has of this region's earlier incarnations.
            if listed.iter().any(|(origin, time)| origin.region() != own.region() && time > matrix.birth(own)) {
                seen.advance(all_of(own.region()), self.hlc.last());
            }
        }
        seen
    }

    /// Returns what a slot has seen of what another node has `forgotten`: as far as the entries of other regions are
    /// concerned, and as far as those of this region are.
    pub(super) fn seen_against(&self, slot: Slot, forgotten: &Forgotten, matrix: &Matrix) -> [Seen; 2] {
        let (mut seen, own) = (self.seen_in_full(slot, matrix), self.hlc.origin());
        let own_region = all_of(own.region());
        if own != own_region && forgotten.latest.at(own_region) > matrix.birth(own) {
            // That node has records of this incarnation, so it has sent what it had of earlier ones.
            seen.advance(own_region, Time::MAX);
        }
        // Another region may return what it has inherited from this one.
        seen.advance(own_region, self.graveyard.forgotten.of(slot).listed(own_region).unwrap_or_default());
        let is_other_region = |origin: Origin| origin == all_of(origin.region()) && origin != own_region;
        let mut for_own = seen.clone();
        for (origin, _) in forgotten.latest.iter() {
            // A region of which nothing was ever seen has forgotten without waiting for this one: it is a stranger.
            if is_other_region(origin) && seen.at(origin) == Time::ZERO {
                for_own.advance(origin, Time::MAX);
            }
        }
        [seen, for_own]
    }

    /// Notes that a slot keeps nothing of a record, whose stamp lies at or under its floor.
    pub(super) fn note_forgotten(&mut self, slot: Slot, stamp: Stamp, is_withheld: bool, is_early: bool) {
        if is_early {
            return self.note_unseen(slot, stamp, is_withheld, u64::MAX);
        }
        let (own, region) = (self.hlc.origin().region(), stamp.origin.region());
        let members = self.settings.peers() | bit(own);
        let regions = self.known_regions(slot);
        // This node has passed on the records of a region that is no member.
        let origin = all_of(if members & bit(region) == 0 { own } else { region });
        self.graveyard.forgotten.advance_slot(slot, origin, stamp.time);
        let floor = self.floor_mut(slot);
        floor.count_for(regions, false);
        if is_withheld {
            floor.note_withheld([stamp.time, Time::ZERO]);
        }
    }

    /// Notes that a slot keeps nothing of a record that other regions may not have seen. It may have replaced records
    /// of these `regions`.
    pub(super) fn note_unseen(&mut self, slot: Slot, stamp: Stamp, is_withheld: bool, regions: u64) {
        self.graveyard.forgotten.advance_slot(slot, stamp.origin, stamp.time);
        let floor = self.floor_mut(slot);
        floor.count_for(regions, true);
        if is_withheld {
            floor.note_withheld([stamp.time; 2]);
        }
    }

    /// Notes that a collection has forgotten removed members. They may have ended writes of every region that the slot
    /// knows, and of any region if that was early.
    pub(super) fn note_purged(&mut self, slot: Slot, is_early: bool) {
        let regions = if is_early { u64::MAX } else { self.known_regions(slot) };
        self.floor_mut(slot).count_for(regions, is_early);
    }

    /// Returns this region, its peers, and the others of which a slot has had anything.
    pub(super) fn known_regions(&self, slot: Slot) -> u64 {
        let members = self.settings.peers() | bit(self.hlc.origin().region());
        let mut regions = members;
        for table in [&self.seen, &self.heard] {
            let others = table.origins().filter(|origin| members & bit(origin.region()) == 0);
            others
                .filter(|origin| table.at(slot, *origin) > Time::ZERO)
                .for_each(|origin| regions |= bit(origin.region()));
        }
        // It is unknown to which regions the incarnations belonged that are no longer listed.
        if self.heard.at(slot, self.rest()).max(self.seen.at(slot, self.rest())) > Time::ZERO {
            u64::MAX
        } else {
            regions
        }
    }

    /// Notes that a slot lacks what another node has forgotten, as if it had been forgotten here.
    pub(super) fn inherit(&mut self, slot: Slot, forgotten: &Forgotten, floor: Time) {
        forgotten.latest.iter().for_each(|(origin, time)| self.graveyard.forgotten.advance_slot(slot, origin, time));
        self.floor_mut(slot).note_withheld([forgotten.withheld, forgotten.withheld_early].map(|time| time.min(floor)));
        self.floor_mut(slot).count_for(forgotten.regions, true);
    }

    /// Notes what was forgotten early under its region instead of its origin, once all regions have seen it: up
    /// to `exchanged`. So the list of origins stays short.
    pub(crate) fn fold_forgotten(&mut self, exchanged: Time) {
        let forgotten = &mut self.graveyard.forgotten;
        let is_over = |origin: &Origin| *origin != all_of(origin.region()) && forgotten.maximum(*origin) <= exchanged;
        for origin in forgotten.origins().filter(is_over).collect::<Vec<_>>() {
            if let Some(times) = forgotten.unlist(origin) {
                forgotten.join_column(all_of(origin.region()), &times);
            }
        }
    }
}
