//! What the slots of a stripe have forgotten: see [doubt](crate::progress::doubt).

use clock::{Incarnation, Origin, Stamp, Time};
use node_protocol::slot::Slot;

use super::{Source, Stripe, WholeEnd};
use crate::{
    progress::{Forgotten, Matrix, Seen, all_of},
    records::bit,
};

impl Stripe {
    /// Returns what a slot has forgotten.
    pub(crate) fn forgotten(&self, slot: Slot) -> Forgotten {
        let latest = self.graveyard.forgotten.of(slot).with(|_, time| Some(time).filter(|time| *time > Time::ZERO));
        let known = self.known(slot).iter().fold(0, |regions, (region, ..)| regions | bit(region));
        self.table(slot).floor.forgotten(latest, if self.has_forgotten_early(slot) { u64::MAX } else { known })
    }

    /// Returns whether what a slot has forgotten may have ended writes that it has not had.
    pub(crate) fn has_forgotten_early(&self, slot: Slot) -> bool {
        self.traces(slot).is_some() || self.table(slot).floor.untraced().early > Time::ZERO
    }

    /// Returns the floor of a slot. If a write lies under it, returns the part that counts for this write to this key.
    #[inline]
    pub(crate) fn floor_over(&self, slot: Slot, key: &[u8], write: Stamp) -> Stamp {
        let floor = self.floor(slot);
        if write <= floor { self.floor_of(slot, key, self.has_had(slot, write), floor) } else { floor }
    }

    /// Returns the time up to which a key is in doubt, if it comes from a node that has `seen` this.
    pub(crate) fn doubt_at(&self, seen: &Seen, slot: Slot, key: &[u8]) -> Time {
        let forgotten = self.forgotten(slot);
        forgotten.untraced(self.untraced_for(slot, key, forgotten.unseen_regions(seen))).doubt(seen)
    }

    /// Returns all that a slot is known to have seen, of each origin and of each region.
    pub(crate) fn seen_in_full(&self, slot: Slot, matrix: &Matrix) -> Seen {
        let (listed, own) = (self.seen.of(slot), self.hlc.origin());
        let mut seen = listed.clone();
        // This covers the last records of incarnations that were cut short, for which no watermark ever comes.
        seen.raise_base(self.settings.exchanged().min(self.arrived(slot)));
        // An origin sends the records of its predecessors before its own watermark.
        listed.iter().for_each(|(origin, time)| seen.advance(all_of(origin.region()), time));
        self.known(slot).absent().for_each(|(region, time)| seen.advance(all_of(region), time));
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
    pub(super) fn seen_against(
        &self,
        slot: Slot,
        forgotten: &Forgotten,
        end: WholeEnd<'_>,
        matrix: &Matrix,
    ) -> [Seen; 2] {
        let (mut seen, own) = (self.seen_in_full(slot, matrix), self.hlc.origin());
        let own_region = all_of(own.region());
        if own != own_region && forgotten.latest.at(own_region) > matrix.birth(own) {
            // That node has records of this incarnation, so it has sent what it had of earlier ones.
            seen.advance(own_region, Time::MAX);
        } else if let Some(gap) = self.own_gap(slot, end).filter(|_| seen.at(own_region) < self.hlc.last()) {
            seen = seen.with(|origin, time| Some(if origin == own_region { gap } else { time }));
        }
        for (origin, time) in
            forgotten.latest.iter().filter(|&(origin, time)| self.was_under_base(slot, Stamp { time, origin }))
        {
            seen.advance(origin, time);
        }
        // Another region may return what it has inherited from this one.
        seen.advance(own_region, self.graveyard.forgotten.of(slot).listed(own_region).unwrap_or_default());
        let is_other_region = |origin: Origin| origin == all_of(origin.region()) && origin != own_region;
        let mut for_own = seen.clone();
        for (origin, _) in forgotten.latest.iter() {
            // A region of which nothing was ever seen has forgotten before it had anything of this one.
            if is_other_region(origin) && seen.at(origin) == Time::ZERO {
                for_own.advance(origin, Time::MAX);
            }
        }
        [seen, for_own]
    }

    /// Returns the time after which another region has had more of this region's writes to a slot than this node.
    ///
    /// Finality: a primary with less data hands over before it hears another region, so its watermark has a gap.
    fn own_gap(&self, slot: Slot, WholeEnd { source, seen, .. }: WholeEnd<'_>) -> Option<Time> {
        let (here, own) = (self.seen.of(slot), self.hlc.origin());
        let former = here.iter().filter(|&(of, time)| of.region() == own.region() && of != own && time > here.base());
        let behind = former.filter(|&(of, time)| time < seen.at(of) && seen.base() < seen.at(of));
        behind.map(|(_, time)| time).min().filter(|_| source == Source::Region && !self.is_welcoming())
    }

    /// Notes that a slot keeps nothing of a record, whose stamp lies at or under its floor.
    pub(super) fn note_forgotten(&mut self, slot: Slot, stamp: Stamp, is_withheld: bool, is_early: bool) {
        if is_early {
            self.graveyard.forgotten.advance_slot(slot, stamp.origin, stamp.time);
        } else {
            self.note_passed(slot, stamp);
        }
        if is_withheld {
            self.floor_mut(slot).note_withheld([stamp.time, if is_early { stamp.time } else { Time::ZERO }]);
        }
    }

    /// Notes that a slot has forgotten a record which all regions have seen.
    pub(super) fn note_passed(&mut self, slot: Slot, Stamp { time, origin }: Stamp) {
        // This node has passed on the records of a region that is no member.
        let of = if self.members() & bit(origin.region()) == 0 { self.hlc.origin() } else { origin };
        self.graveyard.forgotten.advance_slot(slot, all_of(of.region()), time);
        self.note_absent(slot);
    }

    /// Notes that a slot lacks what another node has forgotten, as if it had been forgotten here.
    pub(super) fn inherit(&mut self, slot: Slot, forgotten: &Forgotten, floor: Time) {
        forgotten.latest.iter().for_each(|(origin, time)| self.graveyard.forgotten.advance_slot(slot, origin, time));
        self.floor_mut(slot).note_withheld([forgotten.withheld, forgotten.withheld_early].map(|time| time.min(floor)));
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
