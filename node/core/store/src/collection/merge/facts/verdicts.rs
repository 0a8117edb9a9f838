//! Judges a write that one end has, and that a removal forgotten by the other end may have ended.

use clock::{Stamp, Time};

use super::Facts;
use crate::{
    collection::{head::Head, leaf::Member, order::Shape},
    knowledge::Source,
    progress::{Form, Seen, Told, Trace, Traces},
    records::bit,
};

/// What becomes of a write that may be older than a forgotten removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No forgotten removal has ended the write.
    Accepted,
    /// It is lost, as one of the last writes of a failed primary.
    Lost,
    /// A removal of this very member was forgotten, and may be the later change. The member is removed.
    Removed,
    /// A forgotten removal may or may not have ended the write, so the collection is incomplete.
    Unknown,
}

impl Facts<'_> {
    /// Returns whether the source may have forgotten something up to a stamp that has ended a write of the receiver, and
    /// has not arrived there.
    pub(crate) fn doubts(&self, gone: Stamp) -> bool {
        let own = self.here.origin().region();
        let knows_region = |seen: &Seen| {
            seen.base() > Time::ZERO || seen.iter().any(|(origin, time)| origin.region() == own && time > Time::ZERO)
        };
        let is_concerned = |seen: &Seen| knows_region(seen) || !self.content.ends_only_seen;
        self.sender.seen.is_some_and(|seen| self.is_behind(gone.time) && is_concerned(seen))
    }

    /// Returns what becomes of a write to a member that is news, but lies under the key's floor. Only a source that has
    /// all of the collection can vouch for it. If the news is the extension of a field, its `value` is older. The
    /// `head` may already name other members of the same write, unlike the one `before` the piece.
    pub(crate) fn judge_old(&self, name: &[u8], [value, stamp]: [Stamp; 2], head: &Head, before: &Head) -> Verdict {
        let (&Self { here, slot, key, .. }, floor, can_vouch) = (self, head.gone, self.content.can_vouch());
        let is_vouched = |floor| can_vouch && self.source_is_as_current(Time::ZERO, floor);
        let is_traced = self.is_traced(name, value, head, floor, can_vouch);
        if is_vouched(floor) && !is_traced {
            return Verdict::Accepted;
        }
        if value < stamp && here.is_newcomer(slot, stamp.origin.region()) && here.has_had(slot, value) {
            // Finality: a region is removed, one of its fields is deleted or lapses here, and the region returns with
            // an extension of that field. The extension must not bring the value back.
            return Verdict::Removed;
        }
        let (has_had, region) = (here.has_had(slot, stamp), bit(stamp.origin.region()));
        let is_ahead = stamp.time > here.seen().least_of_regions(slot, region);
        // The write is not ahead of its region's watermark, but that may stem from another primary. Then the head shows
        // that the write has been here.
        let was_here = !head.is_partial()
            && before.latest.covers(stamp)
            && here.is_newcomer(slot, stamp.origin.region())
            && stamp.time <= here.had_of(slot, stamp.origin.region());
        if has_had && stamp.origin.region() != here.origin().region() && (is_ahead || was_here) {
            // Finality: the write arrived without a watermark before its region was removed, and has ended here since.
            return Verdict::Removed;
        }
        let settled = if has_had { Stamp::last_at(here.settings.frontier()).min(floor) } else { Stamp::ZERO };
        let of_key =
            here.floor_of_member(slot, (key, self.content.head.form(self.content.shape)), has_had, floor).max(settled);
        if is_traced {
            Verdict::Removed
        } else if stamp <= of_key && !(of_key < floor && is_vouched(of_key)) {
            if self.sender.source == Source::Replica { Verdict::Lost } else { Verdict::Unknown }
        } else {
            Verdict::Accepted
        }
    }

    /// Returns whether the source has a trace of a write by one of these regions that may have ended a member's `term`.
    pub(crate) fn source_has_trace(&self, name: &[u8], regions: u64, term: Stamp) -> bool {
        let behind = |time| self.unseen_until(Stamp::last_at(time), true) | self.without_watermark(regions, time);
        self.sender.told.is_some_and(|told| told.traces.has_ended((self.key, name), term, regions, behind))
    }

    /// Returns whether this node has the trace of a drain that took a member's `term`.
    pub(crate) fn has_drained(&self, name: &[u8], term: Stamp) -> bool {
        self.here.traces(self.slot).is_some_and(|traces| traces.has_drained(self.key, name, term))
    }

    /// The same for the source.
    pub(crate) fn source_has_drained(&self, name: &[u8], term: Stamp) -> bool {
        self.sender.told.is_some_and(|told| told.traces.has_drained(self.key, name, term))
    }

    /// Returns whether the source has any trace of a member.
    pub(crate) fn source_has_any_trace(&self, member: Member<'_>) -> bool {
        let until = |told: &Told| told.traces.member_until(self.key, &member.name, u64::MAX, member.authors());
        self.sender.told.and_then(until).is_some()
    }

    /// Returns the time up to which another region has forgotten a delete of the key; zero unless this node can pass
    /// the delete on.
    pub(crate) fn deleted_at_source(&self) -> Time {
        let told = self.sender.told.filter(|_| self.sender.source == Source::Region && self.here.may_stamp(self.slot));
        told.map_or(Time::ZERO, |told| told.traces.deleted_until(self.key, u64::MAX))
    }

    /// Returns the part of the source's floor `gone` that may stand for a delete which has not arrived here.
    pub(crate) fn missed_delete(&self, gone: Stamp) -> Stamp {
        let until = |told: &Told| told.traces.end_until(Trace::of_key(self.key), self.unseen_of(told, gone));
        self.sender.told.and_then(until).map_or(Stamp::ZERO, |until| gone.min(Stamp::last_at(until)))
    }

    /// Returns the time up to which this node has forgotten a delete of the key that the source may have missed.
    pub(crate) fn deleted_here(&self, head: &Head) -> Time {
        let unseen = || if self.content.can_vouch() { self.unseen_at_source(head, head.gone) } else { u64::MAX };
        self.here.traces(self.slot).map_or(Time::ZERO, |traces| traces.deleted_until(self.key, unseen()))
    }

    /// Returns whether each member has a trace that the source may have ended up to `gone`, unknown to this region. The
    /// collection has this shape here.
    pub(crate) fn has_traced_all(&self, shape: Shape, gone: Stamp) -> bool {
        let told = self.sender.told.filter(|told| told.traces.may_have_members());
        told.is_some_and(|told| self.doubt_of_key(told, shape, true, gone) == Stamp::ZERO)
    }

    /// Returns whether a floor `gone` of a hidden source stands for removals from this very collection that have not
    /// arrived, and for no lost addition.
    pub(crate) fn misses_removals(&self, gone: Stamp) -> bool {
        let (head, traces) = (&self.content.head, self.sender.told.map(|told| &told.traces));
        // A write stays: under that floor, an addition that the source has lost would pass for removed.
        let is_traced =
            |traces: &Traces| traces.may_have_members() && traces.loss_until(Trace::of_key(self.key)).is_none();
        traces.is_some_and(is_traced)
            && head.latest.covers(gone)
            && !self.is_behind(head.lost)
            && self.unseen_until(gone, true) | self.missed_ahead(Stamp::ZERO, gone) != 0
    }

    /// Returns the stamp up to which members may have been removed, and the key forgotten with them. Only their traces
    /// are left, so the key's own floor may be lower.
    #[inline]
    pub(crate) fn changed_until(&self) -> Stamp {
        let is_changed = |traces: &Traces| traces.change_until(Trace::of_key(self.key), [u64::MAX; 2]).is_some();
        if self.here.traces(self.slot).is_some_and(is_changed) { self.floor } else { Stamp::ZERO }
    }

    /// The same for the source, with the regions of which such writes have not arrived.
    #[inline]
    pub(crate) fn changed_at_source(&self) -> Option<(Stamp, u64)> {
        let traces = &self.sender.told.filter(|told| told.traces.may_have_members())?.traces;
        let until = Stamp::last_at(traces.latest());
        let unseen = self.unseen_until(until, true);
        traces.change_until(Trace::of_key(self.key), [unseen; 2]).map(|_| (until, unseen))
    }

    /// Returns whether a member has the trace of a write up to a `floor` that may be later than its `value`.
    pub(crate) fn is_traced(&self, name: &[u8], value: Stamp, head: &Head, floor: Stamp, can_vouch: bool) -> bool {
        self.here.traces(self.slot).is_some_and(|traces| {
            let unseen = |floor| if can_vouch { self.unseen_at_source(head, floor) } else { u64::MAX };
            // A write stays: a region removes a member and adds it again. Its own removal cannot be the later change.
            let writers = unseen(floor) & self.here.writers_since(self.slot, value.time);
            traces.has_ended((self.key, name), value, writers, |time| unseen(Stamp::last_at(time)))
        })
    }

    /// Returns what becomes of a write to a member that is missing at the source, and lies under the floor there. The
    /// collection has this shape here.
    pub(crate) fn judge_unsent(&self, (shape, name): (Shape, &[u8]), stamp: Stamp, gone: Stamp) -> Verdict {
        let doubts = self.doubts(gone);
        let has_had = stamp.time <= self.source_has_had(stamp.origin);
        let Some(told) = self.sender.told else {
            // A write stays: both nodes take over the floor of a third one, and only this one gets its traces. It has
            // judged its members by those.
            let is_unknown = has_had && gone != self.gone || !self.content.ends_only_seen;
            return if doubts && is_unknown { Verdict::Unknown } else { Verdict::Accepted };
        };
        // Finality: the key's doubt comes first. Otherwise this node would not take over the floor, and would pass on
        // what the source has seen without the delete that it has forgotten.
        if doubts && stamp <= self.doubt_of_key(told, shape, has_had, gone) {
            Verdict::Unknown
        } else if self.has_missed_trace(name, stamp, gone) {
            Verdict::Removed
        } else {
            Verdict::Accepted
        }
    }

    /// Returns whether a member has a trace at the source of a write that has not arrived here, and may lie between a
    /// `stamp` and the source's floor `gone`.
    pub(crate) fn has_missed_trace(&self, name: &[u8], stamp: Stamp, gone: Stamp) -> bool {
        let behind = || if self.doubts(gone) { self.unseen_until(gone, true) } else { 0 };
        self.sender.told.is_some() && self.source_has_trace(name, self.missed_ahead(stamp, gone) | behind(), stamp)
    }

    /// Returns up to which time an origin's writes, up to its `latest`, are in doubt if the source has this floor and
    /// cannot send a whole copy.
    pub(crate) fn doubted_until(&self, latest: Stamp, gone: Stamp) -> Time {
        if self.content.ends_only_seen && self.is_level(gone) || !self.doubts(gone) {
            return Time::ZERO;
        }
        let until = |has_had: bool| match self.sender.told.filter(|told| !told.traces.may_have_members()) {
            Some(told) => self.doubt_of_key(told, self.content.shape, has_had, gone).time,
            None if has_had || !self.content.ends_only_seen => gone.time,
            None => Time::ZERO,
        };
        until(true).min(self.source_has_had(latest.origin)).max(until(false)).min(latest.time)
    }

    /// Returns the part of the source's floor `gone` up to which it may have forgotten the end of the whole key, and
    /// which has not arrived here. The source `has_had` the writes in question or not.
    fn doubt_of_key(&self, told: &Told, shape: Shape, has_had: bool, gone: Stamp) -> Stamp {
        let (key, traces, unseen) = (Trace::of_key(self.key), &told.traces, self.unseen_of(told, gone));
        let form = Form { shape: shape as u8, lifetime: self.lifetime };
        let is_changed = traces.is_only_changed(key, form);
        let traced = if is_changed { traces.end_until(key, unseen) } else { traces.key_until(key, unseen) };
        let traced = traced.map_or(Stamp::ZERO, |until| gone.min(Stamp::last_at(until)));
        let floor = told.untraced_of(self.key).part_of(gone, has_had);
        let is_early = told.untraced.early > Time::ZERO;
        if self.doubts(floor) && self.unseen_until(floor, is_early) != 0 && (is_early || !self.is_level(floor)) {
            floor.max(traced)
        } else {
            traced
        }
    }

    /// Returns the regions of which the source's traces up to `gone` count: the unconfirmed, and the confirmed ones.
    fn unseen_of(&self, told: &Told, gone: Stamp) -> [u64; 2] {
        [told.traces.latest(), told.traces.confirmed]
            .map(|time| self.unseen_until(gone.min(Stamp::last_at(time)), true))
    }

    /// Returns the regions with forgotten writes up to a stamp that may not have arrived; one bit for each id.
    fn unseen_until(&self, until: Stamp, is_early: bool) -> u64 {
        self.sender.seen.map_or(u64::MAX, |seen| self.regions_ahead(seen, until.time, is_early))
    }

    /// Returns whether this node has itself forgotten up to a stamp behind the frontier, and so has had all removals.
    fn is_level(&self, gone: Stamp) -> bool {
        let untraced = self.here.floor_parts(self.slot).untraced();
        let of_key = if self.here.has_forgotten_early(self.slot) { Stamp::ZERO } else { self.gone };
        let of_slot = if untraced.early == Time::ZERO { untraced.stamp.min(self.floor) } else { Stamp::ZERO };
        gone <= of_key.max(of_slot)
    }
}
