//! What the slots of a stripe have [had](crate::progress::Known) of each region.

use clock::{Origin, RegionId, Stamp, Time};
use node_protocol::slot::Slot;
use smallvec::SmallVec;

use super::Knowledge;
use crate::{
    limits::ABSENCE_LISTED_MAX,
    progress::{Known, all_of},
    records::{bit, regions_in},
};

impl Knowledge {
    /// Returns the time up to which a slot has had the writes of a region.
    pub(crate) fn known_of(&self, slot: Slot, region: RegionId) -> Time {
        if region == self.origin().region() {
            return Time::MAX;
        }
        let seen =
            if self.has_only_base(slot, region) { Time::ZERO } else { self.seen.least_of_regions(slot, bit(region)) };
        seen.max(self.absent.at(slot, all_of(region)))
    }

    /// Returns the time up to which the floor of a slot may have ended the writes of a region.
    ///
    /// A write stays: a region returns, and its writes arrive here before it gets this slot. Nothing is forgotten
    /// behind the frontier meanwhile, so those writes do not count.
    pub(crate) fn had_of(&self, slot: Slot, region: RegionId) -> Time {
        if self.newcomers() & bit(region) == 0 {
            self.known_of(slot, region)
        } else {
            self.absent.at(slot, all_of(region))
        }
    }

    /// Returns whether a region was never a member, and only the base of `seen` covers it. Its writes are news then: a
    /// peer that has added it already passes them on.
    #[inline]
    pub(super) fn has_only_base(&self, slot: Slot, region: RegionId) -> bool {
        (self.members() | self.settings.former_peers()) & bit(region) == 0
            && self.seen.least_of_regions(slot, bit(region)) <= self.seen.at(slot, self.rest())
    }

    /// Returns whether a slot has had a write, as far as its region is concerned.
    pub(crate) fn has_had(&self, slot: Slot, write: Stamp) -> bool {
        let (own, origin) = (self.origin(), write.origin);
        if origin.region() == own.region() && origin != own && self.seen.at(slot, origin) == Time::ZERO {
            return !self.awaits_refill(slot);
        }
        write.time <= self.known_of(slot, origin.region())
    }

    /// Returns whether a slot has started empty while its peers were removed. They hold former writes of this region,
    /// which no delete here has ended.
    fn awaits_refill(&self, slot: Slot) -> bool {
        let peers = self.settings.former_peers() | self.settings.peers();
        // The base rises even while no peer is heard, so only a time above it shows that a peer was.
        let is_unheard = |peer| {
            self.absent.at(slot, all_of(peer)) == Time::ZERO
                && self.seen.least_of_regions(slot, bit(peer)) <= self.seen.at(slot, self.rest())
        };
        // A write stays: the peer is added again, and this node restarts from a snapshot before it hears the peer. It
        // may then know the peer only as a newcomer.
        self.settings.former_peers() | self.newcomers() != 0 && regions_in(peers).all(is_unheard)
    }

    /// Returns whether the deletes of a slot have to leave traces, although the frontier has passed them.
    ///
    /// Finality: the only peer is removed, this region starts empty and deletes a key, and the peer returns with the
    /// old value. This region has never had that value, so without a trace the floor would not end it.
    #[inline]
    pub(crate) fn traces_deletes(&self, slot: Slot) -> bool {
        self.awaits_refill(slot) && self.hlc.last() < self.birth.after(ABSENCE_LISTED_MAX)
    }

    /// Returns whether a write had arrived before the base was withdrawn. Feeds send it again all the same.
    pub(super) fn was_under_base(&self, slot: Slot, write: Stamp) -> bool {
        self.is_under_former_base(write) && self.has_had(slot, write)
    }

    /// Returns what other nodes are told that a slot has had.
    pub(crate) fn known(&self, slot: Slot) -> Known {
        let (mut known, members) = (Known::default(), self.members());
        let had = if self.awaits_refill(slot) { 0 } else { members };
        regions_in(had).for_each(|region| known.note(region, self.had_of(slot, region), false));
        // A removed region may hold fills from before this node's start. Any time above zero lets the floor count for
        // them.
        regions_in(self.settings.former_peers()).for_each(|region| known.note(region, Time::ZERO.next(), false));
        let is_removed = |region| self.settings.former_peers() & bit(region) != 0;
        self.of_others(slot).for_each(|(region, time)| known.note(region, time, is_removed(region)));
        for (of, time) in self.absent.of(slot).iter() {
            let is_over = members & !self.newcomers() & bit(of.region()) != 0
                && time <= self.seen.least_of_regions(slot, bit(of.region()));
            known.note(of.region(), time, !is_over);
        }
        known
    }

    /// Notes how far a slot has had the regions that were removed. Call it when the slot forgets, and before its base
    /// rises.
    ///
    /// What a peer passes on of a region that is not added yet does not count. The peer may have evicted a part.
    #[inline]
    pub(crate) fn note_absent(&mut self, slot: Slot) {
        if !self.settings.has_absent_peers() {
            return;
        }
        let removed = self.of_others(slot).filter(|(region, _)| self.settings.former_peers() & bit(*region) != 0);
        for (region, time) in removed.collect::<SmallVec<_, 8>>() {
            self.absent.advance_slot(slot, all_of(region), time);
        }
    }

    /// Notes how far all slots have had the removed ones of some `regions`, before more of their writes are passed on.
    ///
    /// A write stays: a peer adds a removed region again first, and sends single writes of it in whole copies. If those
    /// counted as had, the region's earlier members would pass for removed here.
    #[inline]
    pub(crate) fn close_absences(&mut self, regions: u64) {
        let absent = regions & self.settings.former_peers() & !self.members();
        if absent & !self.closed != 0 {
            self.slots.clone().iter().for_each(|slot| self.note_absent(slot));
            self.closed |= absent;
        }
    }

    /// Lets the writes of the regions that have returned count again.
    pub(crate) fn reopen_members(&mut self) {
        self.closed &= !self.members();
    }

    /// Takes over how far another node has had the absent regions in a slot. A region that only the other node does not
    /// know yet may still be sending, so that counts only for a node that `is_mirror`.
    pub(crate) fn inherit_absent(&mut self, slot: Slot, known: &Known, is_mirror: bool) {
        let regions = if is_mirror { u64::MAX } else { self.settings.former_peers() | !self.members() };
        for (region, time) in known.absent().filter(|(region, _)| regions & bit(*region) != 0) {
            self.absent.advance_slot(slot, all_of(region), time);
        }
    }

    /// Returns whether other regions may have forgotten deletes without waiting for the writes of `region`.
    pub(crate) fn is_newcomer(&self, slot: Slot, region: RegionId) -> bool {
        self.known_of(slot, region) == Time::ZERO || self.newcomers() & bit(region) != 0
    }

    /// Returns the regions that were just added, with one bit for each id.
    pub(crate) fn newcomers(&self) -> u64 {
        if self.is_welcoming() { self.welcomed } else { 0 }
    }

    /// Counts the `added` regions as newcomers until the frontier has passed `until`. Neither the base nor the frontier
    /// so far says anything about them.
    pub(crate) fn welcome(&mut self, added: u64, until: Time) {
        let first = added & !self.newcomers();
        self.welcomed = added | self.newcomers();
        self.welcomes_until = Some(until);
        self.note_unsent(Time::ZERO);
        if self.seen.base_maximum() > Time::ZERO {
            self.former_base = self.former_base.max(self.seen.base_maximum());
            self.seen.withdraw_base();
        }
        for region in regions_in(first) {
            for slot in self.slots.iter() {
                let had = self.known_of(slot, region);
                if had > Time::ZERO {
                    self.absent.advance_slot(slot, all_of(region), had);
                }
            }
        }
    }

    /// Returns whether a region was added so recently that the base of another node may not cover its records.
    pub(crate) fn is_welcoming(&self) -> bool {
        self.welcomes_until.is_some_and(|until| self.settings.frontier() <= until)
    }

    /// Returns whether no region counts as a newcomer once the frontier has reached this time.
    pub(crate) fn has_welcomed_before(&self, time: Time) -> bool {
        self.welcomes_until.is_none_or(|until| until < time)
    }

    /// Returns this region and its peers, with one bit for each id.
    pub(crate) fn members(&self) -> u64 {
        self.settings.peers() | bit(self.origin().region())
    }

    /// Returns whether a slot has got writes of a removed region that it does not count as had, since memory was full.
    ///
    /// Finality: a client deletes such a value, and the region returns with it. The floor would not end the value, so
    /// the slot keeps its tombstones or their traces.
    #[inline]
    pub(super) fn has_gaps_of_absent(&self, slot: Slot) -> bool {
        let is_uncounted = |origin: &Origin| {
            self.members() & bit(origin.region()) == 0
                && self.heard.at(slot, *origin) > self.known_of(slot, origin.region())
        };
        self.settings.has_absent_peers()
            && self.settings.full_until() > Time::ZERO
            && self.keeps_lists()
            && self.heard.origins().filter(is_uncounted).any(|origin| self.has_gaps(slot, origin.region()))
    }

    /// Returns whether a removal from a region may have overtaken additions that were passed over for lack of room.
    fn has_gaps(&self, slot: Slot, region: RegionId) -> bool {
        self.settings.full_until() > self.seen.least_of_regions(slot, bit(region))
    }

    /// Returns how far a slot has had each origin of the regions that are no members. The base says nothing of them.
    ///
    /// What has come after the last watermark counts too, unless it [has gaps](Self::has_gaps) or has only been
    /// [passed on](Self::close_absences).
    fn of_others(&self, slot: Slot) -> impl Iterator<Item = (RegionId, Time)> {
        let members = self.members();
        [&self.seen, &self.heard].into_iter().zip([true, false]).flat_map(move |(table, has_base)| {
            let is_in_order = move |region| self.closed & bit(region) == 0 && !self.has_gaps(slot, region);
            let counts = move |region| members & bit(region) == 0 && (has_base || is_in_order(region));
            let others = table.origins().filter(move |origin| counts(origin.region()));
            let is_own = move |time: Time| time > if has_base { table.at(slot, self.rest()) } else { Time::ZERO };
            others.map(move |origin| (origin.region(), table.at(slot, origin))).filter(move |(_, time)| is_own(*time))
        })
    }
}
