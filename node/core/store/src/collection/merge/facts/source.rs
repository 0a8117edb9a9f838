//! Which writes had arrived at the source of a piece.

use clock::{Origin, RegionId, Stamp, Time};

use super::Facts;
use crate::{
    collection::{head::Head, leaf::Member},
    knowledge::Source,
    progress::{Seen, Trace, all_of, is_real},
    records::{bit, regions_of},
};

impl Facts<'_> {
    /// Returns whether the frontier shows that the source has seen a stamp.
    pub(crate) fn is_settled(&self, stamp: Stamp) -> bool {
        // Finality: the frontier has not waited for a returning region, which may still hold deleted increments.
        let is_newcomer = |region| self.here.is_newcomer(self.slot, region);
        // Finality: a replica falls far behind, the frontier passes it, and it is promoted. It may hold deleted
        // increments too.
        let is_heard = || self.has_origin_watermark(Stamp { time: Time::ZERO.next(), ..self.content.head.top });
        let is_stale = self.sender.region.is_some()
            && match self.content.arrived {
                Time::ZERO => !(self.content.is_whole() || self.here.has_frontier_of_all() && is_heard()),
                arrived => arrived < stamp.time,
            };
        stamp.time <= self.here.settings.frontier() && !self.sender.region.is_some_and(is_newcomer) && !is_stale
    }

    /// As [`has_seen`](Self::has_seen), for the source.
    pub(crate) fn source_has_seen(&self, stamp @ Stamp { time, origin }: Stamp) -> bool {
        if self.sender.source == Source::Replica && origin == self.here.origin() {
            // A write stays: this node is promoted and writes, and its former primary returns a copy. That copy has
            // none of these writes, whatever the watermark of its region says.
            return self.sender.seen.is_some_and(|seen| time <= seen.at(origin));
        }
        let has_arrived = time <= self.content.arrived && self.content.regions & bit(origin.region()) != 0;
        (has_arrived || self.sender.seen.is_some() && time <= self.source_has_reached(origin))
            && !self.is_returned(stamp)
    }

    /// As [`source_has_seen`](Self::source_has_seen), for the source of a whole copy, except for a failed primary's
    /// or an [evicted](Self::source_may_have_lost) write that has never arrived there.
    ///
    /// A write stays: the last write of a failed primary reaches one region, and the watermark of its successor
    /// reaches another. That region does not name the write, and an older member shows that it has not forgotten the key.
    pub(crate) fn source_has_received(&self, write @ Stamp { time, origin }: Stamp) -> bool {
        let has_watermark = |seen: &Seen| time <= seen.at(origin) && seen.at(origin) > seen.base();
        let is_older = |member: Member<'_>| member.value.is_some() && member.stamp < write;
        let is_missed = || self.content.head.leaves_out(write) && self.content.leaf.members().any(is_older);
        self.source_has_seen(write)
            && !self.source_may_have_lost(write)
            && (self.sender.seen.is_none_or(has_watermark) || !is_missed())
    }

    /// As [`may_have_lost`](Self::may_have_lost), for the source.
    pub(crate) fn source_may_have_lost(&self, write: Stamp) -> bool {
        self.sender.told.is_some_and(|told| told.traces.has_lost(self.key, write, told.untraced))
    }

    /// Returns whether the source has seen all that has arrived at the receiver, after a time and up to a stamp.
    pub(crate) fn source_is_as_current(&self, after: Time, until: Stamp) -> bool {
        self.regions_behind(after, until.time) == 0
    }

    /// Returns the regions with such writes that the source has not seen, with one bit for each id.
    pub(super) fn regions_behind(&self, after: Time, until: Time) -> u64 {
        let (&Self { here, slot, .. }, own) = (self, self.here.origin());
        if self.sender.source == Source::Replica && until > here.birth() {
            // Finality: this node is promoted, deletes a key and forgets that, and its former primary returns the
            // members. The former primary has seen none of these deletes.
            return u64::MAX;
        }
        let reached = |origin: Origin| {
            let is_member = here.members() & bit(origin.region()) != 0;
            let is_forgotten_early = here.untraced_for(slot, self.key, bit(origin.region())).early > Time::ZERO;
            // How far do writes count that have come ahead of their watermark? Not at all if nothing was forgotten
            // early: the frontier has not passed them, so they are still held.
            let forgotten = match (is_member, is_forgotten_early) {
                (true, false) => Time::ZERO,
                // Agreement: no watermark will cover the last writes of a dead region, so only the forgotten ones
                // count. Otherwise a remainder would refuse every whole copy.
                (true, true) => {
                    let last = Stamp { time: here.forgotten_of(slot, origin), origin };
                    // No watermark covers those either. A source with a later write of that origin to this key has had
                    // them, since not even a full node passes over a removal.
                    let has_later = self.content.is_whole() && self.content.head.latest.covers(last);
                    if has_later { Time::ZERO } else { last.time }
                }
                (false, _) => Time::MAX,
            };
            let heard = here.heard().at(slot, origin).min(forgotten);
            let of_others = here.seen().at(slot, origin).max(heard);
            Stamp { time: until.min(if origin == own { here.hlc.last() } else { of_others }), origin }
        };
        let origins = here.seen().origins().chain(here.heard().origins()).chain([own]);
        let is_known = |stamp: Stamp| {
            after > Time::ZERO && stamp.time <= after
                || self.sender.seen.is_some_and(|seen| is_covered(seen, stamp))
                || self.source_has_seen(stamp)
        };
        let has_no_doubt = |seen: &Seen| here.doubt_at(seen, slot, self.key) == Time::ZERO;
        // Finality: a region returns with a forgotten removal, and a source that has not added it yet sends a copy.
        let arrived = if here.members() & !self.content.regions == 0 { self.content.arrived } else { Time::ZERO };
        if until <= arrived || self.is_absent && until <= self.floor.time && self.sender.seen.is_some_and(has_no_doubt)
        {
            return 0;
        }
        regions_of(origins.filter(|origin| is_real(*origin) && !is_known(reached(*origin))))
    }

    /// Returns the regions with writes to a key, up to a floor, that the source may not have seen; one bit for each id.
    ///
    /// Finality: a removal that was forgotten early may have arrived after the last watermark of its origin.
    pub(super) fn unseen_at_source(&self, head: &Head, floor: Stamp) -> u64 {
        let ahead = writes_until(head, floor).filter(|write| !self.has_seen(*write) && !self.source_has_seen(*write));
        self.regions_behind(Time::ZERO, floor.time) | regions_of(ahead.map(|write| write.origin))
    }

    /// Returns the regions with writes under the source's floor `gone` that have not arrived, with one bit for each id.
    /// That floor has to be such a write itself, and later than `stamp`.
    ///
    /// Finality: a removal that was forgotten early may have reached the source ahead of its watermark.
    pub(super) fn missed_ahead(&self, stamp: Stamp, gone: Stamp) -> u64 {
        let head = &self.content.head;
        let is_missed = gone > stamp.max(self.gone) && head.latest.covers(gone) && !self.has_seen(gone);
        regions_of(writes_until(head, gone).filter(|write| is_missed && !self.has_seen(*write)).map(|it| it.origin))
    }

    /// Returns whether the source has seen some region further than the receiver, up to a time.
    pub(crate) fn is_behind(&self, until: Time) -> bool {
        self.sender.seen.is_some_and(|seen| self.regions_ahead(seen, until, !self.content.ends_only_seen) != 0)
    }

    /// Returns whether the source was just added, and its own writes up to a time have not arrived.
    pub(crate) fn is_behind_newcomer(&self, until: Time) -> bool {
        let (here, slot) = (self.here, self.slot);
        self.sender.region.is_some_and(|region| here.is_newcomer(slot, region) && here.known_of(slot, region) < until)
    }

    /// Returns whether a write that is `held` and one that is `sent` were made without knowing of each other.
    pub(crate) fn are_concurrent(&self, held: Stamp, sent: Stamp) -> bool {
        self.here.are_concurrent(self.slot, held, sent, self.sender.row)
    }

    /// Returns the time up to which the floor of the source may have ended the writes of an origin.
    pub(super) fn source_has_had(&self, origin: Origin) -> Time {
        let told = self.sender.told.filter(|_| self.sender.region.is_some_and(|source| source != origin.region()));
        self.source_has_reached(origin).min(told.map_or(Time::MAX, |told| told.known.of(origin.region())))
    }

    /// Returns the time up to which the writes of an origin may have arrived at the source.
    fn source_has_reached(&self, origin: Origin) -> Time {
        let Some(seen) = self.sender.seen else { return Time::MAX };
        // A write stays: the source's region starts empty, and restarts before its refill. Its watermarks then pass
        // older writes of its own that it has never had. Those writes would be taken for removed.
        let awaits_refill = self.sender.region == Some(origin.region())
            && seen.at(origin) == Time::ZERO
            && seen.iter().all(|(of, time)| of.region() == origin.region() || time == Time::ZERO);
        if awaits_refill { Time::ZERO } else { seen.at(all_of(origin.region())).max(seen.at(origin)) }
    }

    /// Returns the regions that the source has `seen` further than the receiver up to a time, with one bit for each id.
    /// Newcomers and removed regions count only if the question `is_early`: about what was forgotten early.
    pub(super) fn regions_ahead(&self, seen: &Seen, until: Time, is_early: bool) -> u64 {
        let (own, ours) = (self.here.origin().region(), self.here.seen().of(self.slot));
        let has_met = ours.iter().any(|(origin, time)| origin.region() != own && time > Time::ZERO);
        // An earlier primary of this region. If the source has more of its writes, this node has lost data.
        let is_predecessor = |origin| are_siblings(origin, self.here.origin()) && origin != self.here.origin();
        // A write stays: this node forgets an old incarnation, or starts empty after it, and a returning region still
        // lists it.
        let is_forgotten = |of: Origin| {
            let is_later = |other: Origin| is_predecessor(other) && other.incarnation().is_after(of.incarnation());
            has_met
                && is_predecessor(of)
                && ours.listed(of).is_none_or(|time| time == Time::ZERO)
                && ours.iter().any(|(other, _)| is_later(other))
        };
        let lacks = |origin, time| time > ours.at(origin) && !is_forgotten(origin);
        let has_lost = || seen.iter().any(|(origin, time)| is_predecessor(origin) && lacks(origin, time));
        let is_ahead = |&(origin, time): &(Origin, Time)| {
            // Finality: a primary sends a delete and fails, and the source forgets the delete early. The watermark of the
            // successor passes it. Unless the source counts as ahead, this node keeps the deleted members.
            let has_last_writes = is_early && time > seen.base() && lacks(origin, time.min(until));
            if is_predecessor(origin) {
                return has_last_writes;
            }
            let reached = self.here.known_of(self.slot, origin.region());
            let counts = if self.here.members() & bit(origin.region()) == 0 {
                // Finality: the source passes on the last writes of a removed region before its own watermark. So only
                // those that it has forgotten early can be missing here.
                is_early && time > seen.base()
            } else {
                // The source forgets nothing of a newcomer before it has arrived here. So a newcomer counts only for
                // early forgetting, or if this node was removed or has less data than its predecessor.
                let is_heard = reached > Time::ZERO || Some(origin.region()) == self.sender.region;
                let is_early = is_early && (is_heard || time > seen.base() && self.may_have_trace_of(origin.region()));
                let is_copied = !has_met && (self.has_foreign || self.is_absent)
                    || (!has_met || reached > Time::ZERO) && has_lost();
                let was_absent = self.sender.region.is_some() && self.sender.told.is_some_and(|told| told.was_absent());
                !self.here.is_newcomer(self.slot, origin.region()) || is_early || is_copied || was_absent
            };
            let is_heard_primary = is_real(origin) && origin.region() != own && ours.at(origin) > ours.base();
            counts && (reached < time.min(until) || is_heard_primary && has_last_writes)
        };
        // Finality: a full region takes over the floor of a third one, but not its watermark, and the third one dies.
        // No watermark ends this doubt, so it lasts only until this node has taken over the floor too.
        let is_missed = |&&Stamp { time, origin }: &&Stamp| {
            self.here.known_of(self.slot, origin.region()) < time.min(until)
                && self.here.forgotten_of(self.slot, origin) < time
        };
        let forgotten =
            self.sender.told.filter(|_| is_early).into_iter().flat_map(|told| &told.ahead).filter(is_missed);
        regions_of(seen.iter().filter(is_ahead).map(|(origin, _)| origin).chain(forgotten.map(|write| write.origin)))
    }

    /// Returns whether a write has come back from a failed primary, and has not reached the source. The watermark of
    /// the successor has passed it before it was returned.
    fn is_returned(&self, stamp @ Stamp { time, origin }: Stamp) -> bool {
        let ends_before = |seen: &Seen| seen.iter().any(|(of, to)| of == origin && Time::ZERO < to && to < time);
        let lacks = |seen: &Seen| ends_before(seen) && is_covered_by_successor(seen, stamp);
        self.sender.source == Source::Region
            && self.sender.seen.is_some_and(lacks)
            && self.here.has_origin_watermark(self.slot, stamp)
    }

    /// Returns whether the source has a trace that may stem from a region's write to the key.
    ///
    /// Finality: a newcomer removes a member and forgets the removal early. The source relays the newcomer's traces and
    /// watermark. If the receiver ignored a region that it has never heard, the member would stay.
    fn may_have_trace_of(&self, region: RegionId) -> bool {
        let traces = self.sender.told.map(|told| &told.traces);
        traces.is_some_and(|traces| traces.may_have_members() || traces.has_key(Trace::of_key(self.key), bit(region)))
    }
}

/// Returns whether a node has seen a stamp in its own origin, or in a later one of its region.
fn is_covered(seen: &Seen, stamp: Stamp) -> bool {
    stamp.time <= seen.at(stamp.origin) || is_covered_by_successor(seen, stamp)
}

fn is_covered_by_successor(seen: &Seen, Stamp { time, origin }: Stamp) -> bool {
    let is_later = |other: Origin| other.incarnation().is_after(origin.incarnation());
    seen.iter().any(|(other, to)| are_siblings(other, origin) && is_later(other) && time <= to)
}

/// Returns the latest write of each origin, as far as a floor reaches.
fn writes_until(head: &Head, floor: Stamp) -> impl Iterator<Item = Stamp> {
    head.latest.iter().map(move |write| Stamp { time: write.time.min(floor.time), ..write })
}

fn are_siblings(other: Origin, origin: Origin) -> bool {
    other.region() == origin.region() && is_real(other)
}
