//! What the slots of a stripe have forgotten: see [doubt](crate::progress::doubt).

use clock::{Origin, Stamp, Time};
use node_protocol::slot::Slot;

use super::{Knowledge, Source};
use crate::{
    progress::{FloorParts, Forgotten, Matrix, Seen, Trace, Traces, all_of},
    records::{Sabotage, bit, regions_in},
};

impl Knowledge {
    /// Returns what the floor of a slot stands for.
    #[inline]
    pub(crate) fn floor_parts(&self, slot: Slot) -> &FloorParts {
        &self.floors[self.slots.index(slot)]
    }

    pub(super) fn floor_mut(&mut self, slot: Slot) -> &mut FloorParts {
        &mut self.floors[self.slots.index(slot)]
    }

    /// Returns the time of the latest write of an origin that a slot has forgotten.
    pub(crate) fn forgotten_of(&self, slot: Slot, origin: Origin) -> Time {
        self.forgotten.at(slot, origin)
    }

    /// Returns what a slot has forgotten.
    pub(crate) fn forgotten(&self, slot: Slot) -> Forgotten {
        let latest = self.forgotten.of(slot).with(|_, time| Some(time).filter(|time| *time > Time::ZERO));
        let known = self.known(slot).iter().fold(0, |regions, (region, ..)| regions | bit(region));
        self.floor_parts(slot).forgotten(latest, if self.has_forgotten_early(slot) { u64::MAX } else { known })
    }

    /// Returns whether what a slot has forgotten may have ended writes that it has not had.
    pub(crate) fn has_forgotten_early(&self, slot: Slot) -> bool {
        self.traces(slot).is_some() || self.was_early && self.floor_parts(slot).untraced().early > Time::ZERO
    }

    /// As [`has_forgotten_early`](Self::has_forgotten_early), for a collection with the floor `gone`.
    pub(crate) fn has_forgotten_early_of(&self, slot: Slot, key: &[u8], gone: Stamp) -> bool {
        let is_of_key = || {
            let untraced = self.floor_parts(slot).untraced();
            let is_traced = |traces: &Traces| traces.may_have_members() || traces.has_key(Trace::of_key(key), u64::MAX);
            untraced.early > Time::ZERO || gone > untraced.stamp || self.traces(slot).is_some_and(is_traced)
        };
        self.has_forgotten_early(slot) && is_of_key()
    }

    /// Notes that a slot has forgotten something early up to a time, and has kept no trace.
    pub(super) fn note_untraced_early(&mut self, slot: Slot, time: Time) {
        self.was_early |= time > Time::ZERO;
        self.floor_mut(slot).note_untraced_early(time);
    }

    /// Returns the time up to which a key is in doubt, if it comes from a node that has `seen` this.
    pub(crate) fn doubt_at(&self, seen: &Seen, slot: Slot, key: &[u8]) -> Time {
        let forgotten = self.forgotten(slot);
        forgotten.untraced(self.untraced_for(slot, key, forgotten.unseen_regions(seen, Time::MAX))).doubt(seen)
    }

    /// As [`doubt_at`](Self::doubt_at), for a former primary of this region.
    ///
    /// A write stays: the primary fails, and its successor takes over the floor of a region that is linked only then. That
    /// region has had nothing of the former primary, so its floor ends none of the writes that this one returns.
    pub(crate) fn doubt_at_former(&self, seen: &Seen, slot: Slot, key: &[u8]) -> Time {
        let mut seen = seen.clone();
        let first = Some(self.settings.first_frontier()).filter(|time| *time > Time::ZERO).unwrap_or(Time::MAX);
        for region in regions_in(self.settings.peers() & !self.settings.former_peers()) {
            let is_new = self.newcomers() & bit(region) != 0 || self.forgotten_of(slot, all_of(region)) < first;
            if is_new && seen.at(all_of(region)) == Time::ZERO {
                seen.advance(all_of(region), Time::MAX);
            }
        }
        self.doubt_at(&seen, slot, key)
    }

    /// Returns what a slot has seen of what another node has `forgotten`: as far as the entries of other regions are
    /// concerned, and as far as those of this region are.
    pub(crate) fn seen_against(
        &self,
        slot: Slot,
        forgotten: &Forgotten,
        (source, its_seen): (Source, &Seen),
        matrix: &Matrix,
    ) -> [Seen; 2] {
        let (mut seen, own) = (self.seen_in_full(slot, matrix), self.origin());
        let (own_region, gap) = (all_of(own.region()), self.own_gap(slot, source, its_seen, matrix));
        if own != own_region && forgotten.latest.at(own_region) > matrix.birth(own) {
            // The source has forgotten a write of this incarnation, so the two have been linked since its birth. The
            // source has then returned all that it had of earlier incarnations.
            seen.advance(own_region, Time::MAX);
        } else if let Some(gap) = gap.filter(|_| !self.is_welcoming() && seen.at(own_region) < self.hlc.last()) {
            seen = seen.with(|origin, time| Some(if origin == own_region { gap } else { time }));
        }
        for (origin, time) in
            forgotten.latest.iter().filter(|&(origin, time)| self.was_under_base(slot, Stamp { time, origin }))
        {
            seen.advance(origin, time);
        }
        // This node forgets its own writes, and the source inherits that floor and sends it back. Those writes count as
        // seen, except beyond a gap that a failover has left.
        let forgotten_here = self.forgotten.of(slot).listed(own_region).unwrap_or_default();
        seen.advance(own_region, forgotten_here.min(gap.unwrap_or(Time::MAX)));
        let is_other_region = |origin: Origin| origin == all_of(origin.region()) && origin != own_region;
        let mut for_own = seen.clone();
        for (origin, time) in forgotten.latest.iter() {
            // A write stays: a region forgets deletes, and is only then linked with this one. It had no write of this
            // region, so those deletes end none. The exception is a gap: it may have been linked with a predecessor.
            if is_other_region(origin) && seen.at(origin) == Time::ZERO && gap.is_none_or(|gap| time <= gap) {
                for_own.advance(origin, Time::MAX);
            }
        }
        [seen, for_own]
    }

    /// Returns the time after which another region has had more of this region's writes to a slot than this node.
    ///
    /// Finality: a primary with less data hands over before it hears another region. Its watermark then passes deletes
    /// of its predecessor that it never got. If those counted as seen, the deleted values would stay here.
    ///
    /// A write stays: the time that is listed for an ended origin may be a former base, and then stands for no write.
    /// Another region has been heard long after any base, and would have closed a real gap.
    fn own_gap(&self, slot: Slot, source: Source, seen: &Seen, matrix: &Matrix) -> Option<Time> {
        let (here, own) = (self.seen.of(slot), self.origin());
        let others = here.iter().filter(|(of, _)| of.region() != own.region());
        let heard = others.map(|(_, time)| time).max().unwrap_or_default();
        let closed = seen.base().max(heard.before(matrix.forgetting().after));
        let former = here.iter().filter(|&(of, time)| of.region() == own.region() && of != own && time > here.base());
        let behind = former.filter(|&(of, time)| time.max(closed) < seen.at(of));
        behind.map(|(_, time)| time).min().filter(|_| source == Source::Region)
    }

    /// Notes that a slot keeps nothing of a record, whose stamp lies at or under its floor.
    pub(crate) fn note_forgotten(&mut self, slot: Slot, stamp: Stamp, is_withheld: bool, is_early: bool) {
        // A write stays: the stamp of a hidden collection may be a mere time. No node would ever have seen its origin.
        if is_early && stamp != Stamp::last_at(stamp.time) {
            self.forgotten.advance_slot(slot, stamp.origin, stamp.time);
        } else {
            self.note_passed(slot, stamp);
        }
        if is_withheld {
            self.floor_mut(slot).note_withheld([stamp.time, if is_early { stamp.time } else { Time::ZERO }]);
        }
    }

    /// Notes that a slot has forgotten a record which all regions have seen.
    pub(super) fn note_passed(&mut self, slot: Slot, Stamp { time, origin }: Stamp) {
        // A removed region sends no more watermarks. This node has passed on its records before its own watermark, so
        // they are noted under this region.
        let of = if self.members() & bit(origin.region()) == 0 { self.origin() } else { origin };
        self.forgotten.advance_slot(slot, all_of(of.region()), time);
        self.note_absent(slot);
    }

    /// Notes that a slot lacks what another node has forgotten, as if it had been forgotten here.
    pub(crate) fn inherit(&mut self, slot: Slot, forgotten: &Forgotten, floor: Time) {
        self.note_unheard(floor);
        forgotten.latest.iter().for_each(|(origin, time)| self.forgotten.advance_slot(slot, origin, time));
        self.floor_mut(slot).note_withheld([forgotten.withheld, forgotten.withheld_early].map(|time| time.min(floor)));
    }

    /// Takes over the `floor` of a node that has sent no traces. It counts for all keys.
    pub(crate) fn inherit_untraced(&mut self, slot: Slot, forgotten: &Forgotten, floor: Stamp) {
        self.note_untraced(slot, floor);
        if forgotten.is_early() || forgotten.regions == u64::MAX {
            self.note_untraced_early(slot, floor.time);
        }
    }

    /// Notes that a slot may have forgotten any key up to a stamp.
    pub(crate) fn note_untraced(&mut self, slot: Slot, stamp: Stamp) {
        self.floor_mut(slot).note_untraced(stamp);
    }

    /// Notes that other nodes may have values of a slot, written up to this time, of which nothing is left here.
    pub(crate) fn note_lost(&mut self, slot: Slot, time: Time, is_traced: bool) {
        if !self.settings.is_sabotaged(Sabotage::NoLost) {
            self.floor_mut(slot).note_lost(time, is_traced);
        }
    }

    /// Lets the `floors` of all slots count for keys with a limited reach, since the rules for prefixes have changed.
    pub(crate) fn withhold_all(&mut self, floors: impl Iterator<Item = Stamp>) {
        self.floors.iter_mut().zip(floors).for_each(|(parts, floor)| parts.withhold_all(floor.time));
    }

    /// Follows the floor of a slot, which was in the future and has been lowered.
    pub(crate) fn lower_floor(&mut self, slot: Slot, floor: Stamp) {
        self.floor_mut(slot).lower_to(floor);
    }

    /// As `lower_floor`, for a floor with a new stamp. No other node has seen it, so it counts as forgotten early.
    pub(crate) fn restamp_floor(&mut self, slot: Slot, floor: Stamp, is_withheld: bool) {
        self.lower_floor(slot, floor);
        self.floor_mut(slot).lower_untraced(floor);
        self.note_untraced(slot, floor);
        self.note_forgotten(slot, floor, is_withheld, true);
    }

    /// Notes what was forgotten early under its region instead of its origin, once all regions have seen it: up
    /// to `exchanged`. So the list of origins stays short.
    pub(crate) fn fold_forgotten(&mut self, exchanged: Time) {
        let forgotten = &mut self.forgotten;
        let is_over = |origin: &Origin| *origin != all_of(origin.region()) && forgotten.maximum(*origin) <= exchanged;
        for origin in forgotten.origins().filter(is_over).collect::<Vec<_>>() {
            if let Some(times) = forgotten.unlist(origin) {
                forgotten.join_column(all_of(origin.region()), &times);
            }
        }
    }
}
