//! What a stripe knows about a slot and about the sender of a piece: the answers to the questions of a merge.

use clock::{Incarnation, Origin, RegionId, Stamp, Time};
use node_protocol::slot::Slot;

use super::Stripe;
use crate::{
    collection::{Content, Head, Verdict, Witness},
    knowledge::{Sender, Source},
    progress::{Seen, Told, Trace, all_of},
    records::{Address, Sabotage, bit},
};

/// A piece that has arrived.
pub(super) struct Arrival<'a> {
    pub(super) at: Address,
    pub(super) key: &'a [u8],
    pub(super) content: &'a Content<'a>,
    pub(super) sender: Sender<'a>,
    pub(super) now: Time,
}

impl Arrival<'_> {
    /// Returns the stamp of the latest write or delete that the piece names.
    pub(super) fn written(&self) -> Stamp {
        self.content.head.top.max(self.content.head.cleared)
    }
}

/// What a stripe knows about a slot, and about the sender of a piece.
pub(super) struct Facts<'a> {
    stripe: &'a Stripe,
    slot: Slot,
    key: &'a [u8],
    sender: Sender<'a>,
    content: &'a Content<'a>,
    /// Whether the key may have come here from a third region.
    has_foreign: bool,
    /// The floor of the key here.
    gone: Stamp,
    /// Whether the slot holds nothing of the key, so that the key's floor is that of the slot.
    is_absent: bool,
    now: Time,
}

impl<'a> Facts<'a> {
    pub(super) fn new(stripe: &'a Stripe, arrival: &Arrival<'a>, held: &Head, is_absent: bool) -> Self {
        let has_third = stripe.settings.peers() & !arrival.sender.region.map_or(0, bit) != 0;
        let has_foreign = has_third && held.latest.iter().any(|it| it.origin.region() != stripe.origin().region());
        let &Arrival { at, key, content, sender, now } = arrival;
        Self { stripe, slot: at.slot, key, sender, content, has_foreign, gone: held.gone, is_absent, now }
    }

    fn is_real(origin: Origin) -> bool {
        origin.incarnation() != Incarnation::UNBORN
    }

    /// Returns whether a write has come back from a failed primary, and has not reached the source. The watermark of
    /// the successor has passed it before it was returned.
    fn is_returned(&self, stamp @ Stamp { time, origin }: Stamp) -> bool {
        let ends_before = |seen: &Seen| seen.iter().any(|(of, to)| of == origin && Time::ZERO < to && to < time);
        let lacks = |seen: &Seen| ends_before(seen) && Self::is_covered_by_successor(seen, stamp);
        self.sender.source == Source::Region
            && self.sender.seen.is_some_and(lacks)
            && self.stripe.knowledge.has_origin_watermark(self.slot, stamp)
    }

    /// Returns whether the source's region has made a write in an incarnation that it no longer lists, and has sent a
    /// later watermark. Usually the base covers such a write, but it is withdrawn while a region joins.
    fn is_of_forgotten_incarnation(&self, stamp @ Stamp { origin, .. }: Stamp) -> bool {
        self.sender.region == Some(origin.region())
            && self.sender.seen.is_some_and(|seen| seen.at(origin) == Time::ZERO)
            && self.has_region_watermark(stamp)
    }

    /// Returns whether a write of the source's region comes in a scan that a later watermark of the source has overtaken.
    /// It has arrived before, even if it is one of the last writes of a failed primary, which no watermark names.
    fn is_repeated(&self, Stamp { time, origin }: Stamp) -> bool {
        let is_own_scan = self.sender.is_scanning && self.sender.region == Some(origin.region());
        is_own_scan && self.overtaken().is_some_and(|sent| time <= sent)
    }

    /// Returns when the source has said what it has seen, if a later watermark of the source has arrived since.
    fn overtaken(&self) -> Option<Time> {
        let own = self.sender.seen?.iter().filter(|(of, _)| Some(of.region()) == self.sender.region);
        let (origin, sent) = own.filter(|(of, _)| Self::is_real(*of)).max_by_key(|(_, to)| *to)?;
        self.stripe.knowledge.has_origin_watermark(self.slot, Stamp { time: sent.next(), origin }).then_some(sent)
    }

    /// Returns whether a node has seen a stamp in its own origin, or in a later one of its region.
    fn is_covered(seen: &Seen, stamp: Stamp) -> bool {
        stamp.time <= seen.at(stamp.origin) || Self::is_covered_by_successor(seen, stamp)
    }

    fn is_covered_by_successor(seen: &Seen, Stamp { time, origin }: Stamp) -> bool {
        let is_later = |other: Origin| other.incarnation().is_after(origin.incarnation());
        seen.iter().any(|(other, to)| Self::are_siblings(other, origin) && is_later(other) && time <= to)
    }

    /// Returns the regions that the source has `seen` further than the receiver up to a time, with one bit for each id.
    /// Newcomers and removed regions count only if the question `is_early`: about what was forgotten early.
    fn regions_ahead(&self, seen: &Seen, until: Time, is_early: bool) -> u64 {
        let (own, here) = (self.stripe.origin().region(), self.stripe.seen().of(self.slot));
        let has_met = here.iter().any(|(origin, time)| origin.region() != own && time > Time::ZERO);
        // A predecessor has met the others if the source has more of its writes than this node.
        let is_predecessor =
            |origin| Self::are_siblings(origin, self.stripe.origin()) && origin != self.stripe.origin();
        let has_lost = || seen.iter().any(|(origin, time)| is_predecessor(origin) && time > here.at(origin));
        let is_ahead = |&(origin, time): &(Origin, Time)| {
            if is_predecessor(origin) {
                // Finality: a primary sends a delete and fails, and the source forgets it before the successor connects.
                return is_early && !self.is_copy() && time > seen.base() && here.at(origin) < time.min(until);
            }
            let reached = self.stripe.knowledge.known_of(self.slot, origin.region());
            let counts = if self.stripe.knowledge.members() & bit(origin.region()) == 0 {
                // The source has passed on the last writes of a removed region before its own watermark.
                is_early && time > seen.base()
            } else {
                // Nothing of a newcomer is forgotten before it has arrived here, unless this node has started empty.
                let is_heard = reached > Time::ZERO || Some(origin.region()) == self.sender.region;
                let is_early = is_early && (is_heard || time > seen.base() && self.may_have_trace_of(origin.region()));
                let is_copied = !has_met && (self.has_foreign || self.is_absent || has_lost());
                !self.stripe.knowledge.is_newcomer(self.slot, origin.region()) || is_early || is_copied
            };
            counts && reached < time.min(until)
        };
        seen.iter().filter(is_ahead).fold(0, |regions, (origin, _)| regions | bit(origin.region()))
    }

    /// Returns whether the source has a trace that may stem from a region's write to the key.
    ///
    /// Finality: a newcomer removes a member, forgets that early, and the source passes on its traces and its watermark.
    fn may_have_trace_of(&self, region: RegionId) -> bool {
        let traces = self.sender.told.map(|told| &told.traces);
        traces.is_some_and(|traces| traces.may_have_members() || traces.has_key(Trace::of_key(self.key), bit(region)))
    }

    /// Returns the part of the source's floor `gone` up to which it may have forgotten the end of the whole key, and
    /// which has not arrived here. The source `has_had` the writes in question or not.
    fn doubt_of_key(&self, told: &Told, has_had: bool, gone: Stamp) -> Stamp {
        let seen = self.sender.seen.filter(|_| !self.is_copy());
        let ahead =
            |until: Stamp, is_early| seen.map_or(u64::MAX, |seen| self.regions_ahead(seen, until.time, is_early));
        if told.traces.has_key(Trace::of_key(self.key), ahead(gone.min(Stamp::last_at(told.traces.latest)), true)) {
            return gone;
        }
        let floor = told.untraced_of(self.key).part_of(gone, has_had);
        let is_early = told.untraced.early > Time::ZERO;
        if self.doubts(floor) && ahead(floor, is_early) != 0 && (is_early || !self.is_level(floor)) {
            floor
        } else {
            Stamp::ZERO
        }
    }

    /// Returns whether this node has itself forgotten up to a stamp behind the frontier, and so has had all removals.
    fn is_level(&self, gone: Stamp) -> bool {
        let untraced = self.stripe.knowledge.floor_parts(self.slot).untraced();
        let of_key = if self.stripe.knowledge.has_forgotten_early(self.slot) { Stamp::ZERO } else { self.gone };
        let of_slot =
            if untraced.early == Time::ZERO { untraced.stamp.min(self.stripe.floor(self.slot)) } else { Stamp::ZERO };
        !self.is_copy() && gone <= of_key.max(of_slot)
    }

    /// Returns the time up to which the source may have had the writes of an origin.
    fn source_has_had(&self, origin: Origin) -> Time {
        let Some(seen) = self.sender.seen else { return Time::MAX };
        // A write stays: a region starts empty, and restarts before its refill. Its watermarks have a gap.
        let awaits_refill = self.sender.region == Some(origin.region())
            && seen.at(origin) == Time::ZERO
            && seen.iter().all(|(of, time)| of.region() == origin.region() || time == Time::ZERO);
        if awaits_refill { Time::ZERO } else { seen.at(all_of(origin.region())).max(seen.at(origin)) }
    }

    fn are_siblings(other: Origin, origin: Origin) -> bool {
        other.region() == origin.region() && Self::is_real(other)
    }
}

impl Witness for Facts<'_> {
    fn breaks(&self, rule: Sabotage) -> bool {
        self.stripe.settings.is_sabotaged(rule)
    }

    fn is_copy(&self) -> bool {
        self.sender.source == Source::Original
    }

    fn is_settled(&self, stamp: Stamp) -> bool {
        // Finality: the frontier has not waited for a region that returns.
        let is_newcomer = |region| self.stripe.knowledge.is_newcomer(self.slot, region);
        stamp.time <= self.stripe.settings.frontier() && !self.sender.region.is_some_and(is_newcomer)
    }

    fn has_seen(&self, stamp: Stamp) -> bool {
        // A slot that moves back here has been dropped, with the writes of this origin.
        if self.is_copy() {
            return !self.stripe.knowledge.is_news(self.slot, stamp);
        }
        self.stripe.knowledge.has_seen(self.slot, stamp)
            || self.is_of_forgotten_incarnation(stamp)
            || self.is_repeated(stamp)
    }

    fn has_origin_watermark(&self, stamp: Stamp) -> bool {
        stamp.origin == self.stripe.origin() || self.stripe.knowledge.has_origin_watermark(self.slot, stamp)
    }

    fn own_region_if_only_peer(&self) -> Option<RegionId> {
        let is_only_peer = self.sender.region.is_some_and(|region| self.stripe.settings.peers() == bit(region));
        is_only_peer.then(|| self.stripe.origin().region())
    }

    fn awaited_after(&self) -> Time {
        if self.is_copy() { Time::MAX } else { self.stripe.awaited_after(self.slot, self.key, self.now) }
    }

    fn has_region_watermark(&self, Stamp { time, origin }: Stamp) -> bool {
        let (stripe, region) = (self.stripe, origin.region());
        let is_heir = region == stripe.origin().region() && self.sender.source == Source::Region;
        is_heir || time <= stripe.seen().least_of_regions(self.slot, bit(region))
    }

    fn has_all_until(&self, time: Time) -> bool {
        time <= self.stripe.knowledge.arrived(self.slot)
    }

    fn source_has_seen(&self, stamp @ Stamp { time, origin }: Stamp) -> bool {
        if self.sender.source == Source::Replica && origin == self.stripe.origin() {
            // A former primary's watermark says nothing about the writes of its successor.
            return self.sender.seen.is_some_and(|seen| time <= seen.at(origin));
        }
        let has_arrived = time <= self.content.arrived && self.content.regions & bit(origin.region()) != 0;
        (has_arrived || self.sender.seen.is_some() && time <= self.source_has_had(origin)) && !self.is_returned(stamp)
    }

    fn source_is_as_current(&self, after: Time, Stamp { time: until, .. }: Stamp) -> bool {
        let (&Self { stripe, slot, .. }, own) = (self, self.stripe.origin());
        if self.sender.source == Source::Replica && until > stripe.knowledge.birth() {
            // A former primary's watermark says nothing about the deletes of its successor.
            return false;
        }
        let reached = |origin: Origin| {
            let is_member = stripe.knowledge.members() & bit(origin.region()) != 0;
            let is_forgotten_early =
                stripe.knowledge.untraced_for(slot, self.key, bit(origin.region())).early > Time::ZERO;
            // Behind the frontier, nothing of a member is forgotten that has come without a watermark.
            let forgotten = match (is_member, is_forgotten_early) {
                (true, false) => Time::ZERO,
                // Agreement: no watermark will cover the last writes of a region that stays away.
                (true, true) => stripe.knowledge.forgotten_of(slot, origin),
                (false, _) => Time::MAX,
            };
            let heard = stripe.knowledge.heard().at(slot, origin).min(forgotten);
            let of_others = stripe.seen().at(slot, origin).max(heard);
            Stamp { time: until.min(if origin == own { stripe.knowledge.hlc.last() } else { of_others }), origin }
        };
        let origins = stripe.seen().origins().chain(stripe.knowledge.heard().origins()).chain([own]);
        let is_known = |stamp: Stamp| {
            after > Time::ZERO && stamp.time <= after
                || self.sender.seen.is_some_and(|seen| Self::is_covered(seen, stamp))
                || self.source_has_seen(stamp)
        };
        let has_no_doubt = |seen: &Seen| stripe.knowledge.doubt_at(seen, slot, self.key) == Time::ZERO;
        until <= self.content.arrived
            || self.is_absent && until <= stripe.floor(slot).time && self.sender.seen.is_some_and(has_no_doubt)
            || origins.filter(|origin| Self::is_real(*origin)).all(|it| is_known(reached(it)))
    }

    fn is_behind(&self, until: Time) -> bool {
        match self.sender.seen {
            Some(seen) => self.regions_ahead(seen, until, !self.content.ends_only_seen) != 0,
            None => self.is_copy() && self.stripe.knowledge.arrived(self.slot) < until,
        }
    }

    fn doubts(&self, gone: Stamp) -> bool {
        let own = self.stripe.origin().region();
        let knows_region = |seen: &Seen| {
            seen.base() > Time::ZERO || seen.iter().any(|(origin, time)| origin.region() == own && time > Time::ZERO)
        };
        let is_concerned = |seen: &Seen| knows_region(seen) || !self.content.ends_only_seen;
        self.sender.seen.map_or(self.is_copy(), |seen| self.is_behind(gone.time) && is_concerned(seen))
    }

    fn are_concurrent(&self, held: Stamp, sent: Stamp) -> bool {
        self.stripe.knowledge.are_concurrent(self.slot, held, sent, self.sender.row)
    }

    fn floor_if_repeated(&self, sent: &Head) -> Stamp {
        let Self { stripe, slot, sender, .. } = *self;
        let is_repeated = sender.source == Source::Region
            && sent.latest.iter().chain([sent.top]).all(|stamp| stripe.knowledge.has_origin_watermark(slot, stamp))
            && (sender.seen.is_none() || self.overtaken().is_some());
        if is_repeated { stripe.floor(slot) } else { Stamp::ZERO }
    }

    fn judge_old(&self, name: &[u8], value: Stamp, stamp: Stamp, floor: Stamp, can_vouch: bool) -> Verdict {
        let Self { stripe, slot, key, .. } = *self;
        let is_vouched = |floor| can_vouch && self.source_is_as_current(Time::ZERO, floor);
        if is_vouched(floor) {
            return Verdict::Accepted;
        }
        if value < stamp
            && stripe.knowledge.is_newcomer(slot, stamp.origin.region())
            && stripe.knowledge.has_had(slot, value)
        {
            // An absent region has extended a field, which may have been removed here or have lapsed.
            return Verdict::Removed;
        }
        let (has_had, region) = (stripe.knowledge.has_had(slot, stamp), bit(stamp.origin.region()));
        if has_had && stamp.origin != stripe.origin() && stamp.time > stripe.seen().least_of_regions(slot, region) {
            // It has come without a watermark, before its region was removed.
            return Verdict::Removed;
        }
        let settled = if has_had { Stamp::last_at(stripe.settings.frontier()).min(floor) } else { Stamp::ZERO };
        let of_key = stripe.knowledge.floor_of(slot, key, has_had, floor).max(settled);
        if stripe.knowledge.traces(slot).is_some_and(|traces| traces.has(Trace::of_key(key).of_member(name))) {
            Verdict::Removed
        } else if stamp <= of_key && !(of_key < floor && is_vouched(of_key)) {
            if self.sender.source == Source::Replica { Verdict::Lost } else { Verdict::Unknown }
        } else {
            Verdict::Accepted
        }
    }

    fn doubted_until(&self, latest: Stamp, gone: Stamp) -> Time {
        if self.content.ends_only_seen && self.is_level(gone) || !self.doubts(gone) {
            return Time::ZERO;
        }
        let until = |has_had: bool| match self.sender.told.filter(|told| !told.traces.may_have_members()) {
            Some(told) => self.doubt_of_key(told, has_had, gone).time,
            None if has_had || !self.content.ends_only_seen => gone.time,
            None => Time::ZERO,
        };
        until(true).min(self.source_has_had(latest.origin)).max(until(false)).min(latest.time)
    }

    fn judge_unsent(&self, name: &[u8], stamp: Stamp, gone: Stamp) -> Verdict {
        if !self.doubts(gone) {
            return Verdict::Accepted;
        }
        let has_had = stamp.time <= self.source_has_had(stamp.origin);
        let Some(told) = self.sender.told else {
            return if has_had || !self.content.ends_only_seen { Verdict::Unknown } else { Verdict::Accepted };
        };
        if told.traces.has(Trace::of_key(self.key).of_member(name)) {
            Verdict::Removed
        } else if stamp <= self.doubt_of_key(told, has_had, gone) {
            Verdict::Unknown
        } else {
            Verdict::Accepted
        }
    }
}
