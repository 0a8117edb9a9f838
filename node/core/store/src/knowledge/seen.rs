//! Which writes have arrived in a slot.

use clock::{Incarnation, Origin, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};

use super::Knowledge;
use crate::{
    progress::{Matrix, Seen, SeenTable, all_of},
    records::regions_of,
};

impl Knowledge {
    /// Returns the watermarks of each slot. They leave out what is stamped here.
    pub(crate) const fn seen(&self) -> &SeenTable {
        &self.seen
    }

    /// Returns the latest stamp of each origin that each slot has installed, even ahead of a watermark.
    pub(crate) const fn heard(&self) -> &SeenTable {
        &self.heard
    }

    /// Returns a time after which another origin has no write in a slot, held or forgotten.
    pub(crate) fn latest_write(&self, slot: Slot, origin: Origin) -> Time {
        self.heard.at(slot, origin).max(self.unheard)
    }

    /// Returns the regions that may have a write in a slot from this time on, held or forgotten, with one bit for each id.
    pub(crate) fn writers_since(&self, slot: Slot, time: Time) -> u64 {
        let latest = |origin| self.latest_write(slot, origin).max(self.seen.at(slot, origin));
        if latest(self.rest()) >= time {
            return u64::MAX;
        }
        let later = self.seen.origins().chain(self.heard.origins()).filter(|origin| latest(*origin) >= time);
        regions_of(later.chain([self.origin()]))
    }

    /// Notes that a slot accounts for writes up to a time that it has not installed: it has refused them, has stamped them
    /// itself, or has taken over their floor.
    pub(crate) fn note_unheard(&mut self, time: Time) {
        self.unheard = self.unheard.max(time);
    }

    /// Returns the number of scans that have arrived. Each raises `seen` in one slot alone.
    pub(crate) const fn scans_arrived(&self) -> u64 {
        self.scans_arrived
    }

    /// Returns whether a stamp lies beyond what a slot has seen.
    pub(crate) fn is_news(&self, slot: Slot, stamp: Stamp) -> bool {
        stamp.time > self.seen.at(slot, stamp.origin)
    }

    /// Returns whether a write, or what has replaced it, is known to have arrived.
    pub(crate) fn has_seen(&self, slot: Slot, stamp: Stamp) -> bool {
        let is_covered = || !self.is_news(slot, stamp) && !self.has_only_base(slot, stamp.origin.region());
        stamp.origin == self.origin() || is_covered() || self.was_under_base(slot, stamp)
    }

    /// Returns whether the feeds to mirrors may count a write as seen, and so would not send it.
    #[inline]
    pub(crate) fn is_old_for_mirrors(&self, slot: Slot, stamp: Stamp) -> bool {
        !self.is_news(slot, stamp) || stamp.origin == self.origin() || self.is_under_former_base(stamp)
    }

    /// Returns whether a slot has seen a stamp by the watermark of its origin. The base may also pass lost writes.
    pub(crate) fn has_origin_watermark(&self, slot: Slot, stamp: Stamp) -> bool {
        let seen = self.seen.at(slot, stamp.origin);
        stamp.time <= seen && seen > self.seen.at(slot, self.rest())
    }

    /// Returns whether a write that is `held` and one that is `sent` were made in two regions without knowing of each
    /// other. `row` is what the sender had seen.
    #[inline]
    pub(crate) fn are_concurrent(&self, slot: Slot, held: Stamp, sent: Stamp, row: &Seen) -> bool {
        held.origin.region() != sent.origin.region() && held.time > row.at(held.origin) && self.is_news(slot, sent)
    }

    /// Returns the time up to which a slot has seen all other regions, and the node that it is copied from.
    pub(crate) fn arrived(&self, slot: Slot) -> Time {
        self.seen.least_of_regions(slot, self.settings.peers() | self.original_of(slot))
    }

    /// Returns the time up to which a slot follows the node that it is copied from. Its owner has no such limit.
    pub(crate) fn copied_until(&self, slot: Slot) -> Time {
        self.seen.least_of_regions(slot, self.original_of(slot))
    }

    /// Returns the bit of this region if a slot is copied from another of its nodes.
    fn original_of(&self, slot: Slot) -> u64 {
        let own = self.origin();
        let is_mirror = !self.owns(slot) || own.incarnation() == Incarnation::UNBORN;
        u64::from(is_mirror) << own.region().number()
    }

    /// Returns a time up to which no further write to a slot will arrive.
    pub(crate) fn drained_until(&self, slot: Slot) -> Time {
        // A write stays: a newcomer is filled from a region that has evicted a collection's older part, and one of the two
        // drains the key before it hears a third. The drain would clear members that no client has read.
        if self.settings.has_absent_peers() || self.settled(slot) == Time::ZERO {
            return Time::ZERO;
        }
        // A write stays: a primary fails, its successor sends a watermark, and a third region brings the failed
        // primary's last writes. A drain up to the successor's watermark would clear those writes unread.
        let watermarks = self.seen.origins().filter(|it| *it != self.origin()).map(|it| self.seen.at(slot, it));
        watermarks.filter(|time| *time > self.settings.exchanged()).fold(self.arrived(slot), Time::min)
    }

    /// Returns whether the last watermark of a slot's former owner lies in the millisecond of a stamp.
    #[cold]
    pub(crate) fn has_predecessor_at(&self, slot: Slot, Stamp { time, origin }: Stamp) -> bool {
        let mut former = self.seen.origins().filter(|other| other.region() == origin.region() && *other != origin);
        former.any(|other| self.seen.at(slot, other).unix_ms() == time.unix_ms())
    }

    /// Returns whether `writer` is the only former primary of a slot whose last writes may still come.
    #[cold]
    pub(crate) fn awaits_only(&self, slot: Slot, writer: Origin) -> bool {
        let (seen, frontier) = (self.seen.of(slot), self.settings.frontier());
        let is_former = |it: Origin| it.region() == writer.region() && it != self.origin() && it != writer;
        let is_awaited = |time| time > seen.base() && time >= frontier.min(seen.at(writer));
        frontier >= self.birth() || !seen.iter().any(|(origin, time)| is_former(origin) && is_awaited(time))
    }

    /// Returns all that a slot is known to have seen, of each origin and of each region.
    pub(crate) fn seen_in_full(&self, slot: Slot, matrix: &Matrix) -> Seen {
        let (listed, own) = (self.seen.of(slot), self.origin());
        let mut seen = listed.clone();
        // No watermark ever comes for the last records of a failed primary. They count as seen once all regions have
        // exchanged them.
        seen.raise_base(self.settings.exchanged().min(self.arrived(slot)));
        // An origin sends the records of its predecessors before its own watermark.
        listed.iter().for_each(|(origin, time)| seen.advance(all_of(origin.region()), time));
        self.known(slot).absent().for_each(|(region, time)| seen.advance(all_of(region), time));
        if own.incarnation() != Incarnation::UNBORN {
            seen.advance(own, self.hlc.last());
            // Another region has been heard since this incarnation began. Before its watermark, it has returned what it
            // had of the earlier ones.
            if listed.iter().any(|(origin, time)| origin.region() != own.region() && time > matrix.birth(own)) {
                seen.advance(all_of(own.region()), self.hlc.last());
            }
        }
        seen
    }

    /// Notes that a slot has installed a stamp of another origin.
    #[inline(always)]
    pub(crate) fn note_heard(&mut self, slot: Slot, Stamp { time, origin }: Stamp) {
        self.heard.advance_slot(slot, origin, time);
        if time <= self.settings.frontier() {
            self.note_unsent(Time::from_ntp64(time.ntp64().saturating_sub(1)));
        }
    }

    /// Notes that some slots have got a flush of another origin.
    pub(crate) fn note_heard_in(&mut self, slots: &SlotSet, flush: Stamp) {
        self.heard.advance_all(slots.ranges(), flush.origin, flush.time);
    }

    /// Notes the watermark of an origin that stamps elsewhere, in the part of `slots` that is here.
    pub(crate) fn advance(&mut self, slots: &SlotRange, origin: Origin, time: Time) {
        if self.is_other(origin) {
            self.seen.advance(slots, origin, time);
        }
    }

    /// Notes the end of a scan. From here on the slot has seen what the source had `seen`.
    pub(crate) fn end_scan(&mut self, slot: Slot, seen: &Seen) {
        let seen = self.believe(seen.with(|origin, time| self.is_other(origin).then_some(time)));
        self.seen.join(slot, &seen);
        self.scans_arrived += 1;
    }

    /// Returns whether `origin` stamps on another node. A replica has no origin of its own, so nothing can be seen of
    /// it.
    fn is_other(&self, origin: Origin) -> bool {
        origin != self.origin() && origin.incarnation() != Incarnation::UNBORN
    }
}
