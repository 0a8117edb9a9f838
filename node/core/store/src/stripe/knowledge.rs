//! What a stripe knows about a slot and about the sender of a piece: the answers to the questions of a merge.

use clock::{Incarnation, Origin, RegionId, Stamp, Time};
use node_protocol::slot::Slot;

use super::{Source, Stripe};
use crate::{
    collection::{Content, Head, Verdict, Witness, last_at},
    progress::{Seen, Told, Trace, all_of},
    records::{Address, Sabotage, bit},
};

/// Where a piece comes from.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) source: Source,
    /// Its region, if that is another one.
    pub(crate) region: Option<RegionId>,
    /// What it has seen of the slot, if it has said so.
    pub(crate) seen: Option<&'a Seen>,
    /// What it has reported to have seen of all slots. That may be later than the piece, so it vouches for nothing.
    pub(crate) row: &'a Seen,
    /// Whether the piece belongs to a scan of its slot.
    pub(crate) is_scanning: bool,
    /// The names that it has forgotten early in the slot, if it has said so.
    pub(crate) told: Option<&'a Told>,
}

impl<'a> Sender<'a> {
    /// Returns the sender of a string that is merged into a counter.
    pub(super) const fn of_string(row: &'a Seen) -> Self {
        let source = Source::Region;
        Self { source, region: None, seen: None, row, is_scanning: false, told: None }
    }
}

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
pub(super) struct Knowledge<'a> {
    stripe: &'a Stripe,
    slot: Slot,
    key: &'a [u8],
    sender: Sender<'a>,
    content: &'a Content<'a>,
    /// Whether the slot holds nothing of the key, so that the key's floor is that of the slot.
    is_absent: bool,
}

impl<'a> Knowledge<'a> {
    pub(super) const fn new(stripe: &'a Stripe, arrival: &Arrival<'a>, is_absent: bool) -> Self {
        let &Arrival { at, key, content, sender, .. } = arrival;
        Self { stripe, slot: at.slot, key, sender, content, is_absent }
    }

    fn is_real(origin: Origin) -> bool {
        origin.incarnation() != Incarnation::UNBORN
    }

    /// Returns whether a write has come back from a failed primary, and has not reached the source. The watermark of
    /// the successor has passed it before it was returned.
    fn is_returned(&self, stamp @ Stamp { time, origin }: Stamp) -> bool {
        let ends_before = |seen: &Seen| seen.iter().any(|(of, to)| of == origin && to < time);
        let lacks = |seen: &Seen| ends_before(seen) && Self::is_covered_by_successor(seen, stamp);
        self.sender.source == Source::Region
            && self.sender.seen.is_some_and(lacks)
            && self.stripe.has_origin_watermark(self.slot, stamp)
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
    fn regions_ahead(&self, seen: &Seen, until: Time) -> u64 {
        let (own, here) = (self.stripe.hlc.origin().region(), self.stripe.seen.of(self.slot));
        let has_met = here.iter().any(|(origin, time)| origin.region() != own && time > Time::ZERO);
        // An origin sends the records of its predecessors before its own watermark, so regions count as a whole.
        let is_ahead = |&(origin, time): &(Origin, Time)| {
            let reached = here.iter().filter(|(of, _)| of.region() == origin.region()).map(|(_, time)| time);
            let reached = reached.fold(here.at(origin), Time::max);
            // Nothing of a region that has just joined is forgotten before it has arrived here, except by itself.
            let is_sender = Some(origin.region()) == self.sender.region;
            let may_be_forgotten =
                if is_sender { !self.content.only_inherits } else { reached > Time::ZERO || !has_met };
            origin.region() != own && reached < time.min(until) && may_be_forgotten
        };
        seen.iter().filter(is_ahead).fold(0, |regions, (origin, _)| regions | bit(origin.region()))
    }

    /// Returns the part of the source's floor `gone` up to which it may have forgotten the end of the whole key.
    fn floor_at_source(&self, told: &Told, of: u64, gone: Stamp) -> Stamp {
        let writers =
            self.sender.seen.filter(|_| !self.is_copy()).map_or(u64::MAX, |seen| self.regions_ahead(seen, gone.time));
        told.floor_of(Trace::of_key(self.key), [of, writers], gone)
    }

    fn are_siblings(other: Origin, origin: Origin) -> bool {
        other.region() == origin.region() && Self::is_real(other)
    }
}

impl Witness for Knowledge<'_> {
    fn breaks(&self, rule: Sabotage) -> bool {
        self.stripe.settings.is_sabotaged(rule)
    }

    fn is_copy(&self) -> bool {
        self.sender.source == Source::Original
    }

    fn is_settled(&self, stamp: Stamp) -> bool {
        stamp.time <= self.stripe.settings.frontier()
    }

    fn has_seen(&self, stamp: Stamp) -> bool {
        // A slot that moves back here has been dropped, with the writes of this origin.
        if self.is_copy() { !self.stripe.is_news(self.slot, stamp) } else { self.stripe.has_seen(self.slot, stamp) }
    }

    fn has_origin_watermark(&self, stamp: Stamp) -> bool {
        stamp.origin == self.stripe.hlc.origin() || self.stripe.has_origin_watermark(self.slot, stamp)
    }

    fn is_only_at_source(&self, stamp: Stamp) -> bool {
        let is_only_peer = self.sender.region.is_some_and(|region| self.stripe.settings.peers() == bit(region));
        is_only_peer && stamp.origin.region() == self.stripe.hlc.origin().region()
    }

    fn has_region_watermark(&self, Stamp { time, origin }: Stamp) -> bool {
        let (stripe, region) = (self.stripe, origin.region());
        let is_heir = region == stripe.hlc.origin().region() && self.sender.source == Source::Region;
        is_heir || time <= stripe.seen.least_of_regions(self.slot, bit(region))
    }

    fn has_all_until(&self, time: Time) -> bool {
        time <= self.stripe.arrived(self.slot)
    }

    fn source_has_seen(&self, stamp @ Stamp { time, origin }: Stamp) -> bool {
        let is_seen = |seen: &Seen| time <= seen.at(origin).max(seen.at(all_of(origin.region())));
        let has_arrived = time <= self.content.arrived
            && self.stripe.settings.peers() & !self.content.regions & bit(origin.region()) == 0;
        (has_arrived || self.sender.seen.is_some_and(is_seen)) && !self.is_returned(stamp)
    }

    fn source_is_as_current(&self, after: Time, Stamp { time: until, .. }: Stamp) -> bool {
        let (&Self { stripe, slot, .. }, own) = (self, self.stripe.hlc.origin());
        if self.sender.source == Source::Replica && until > stripe.birth {
            // A former primary's watermark says nothing about the deletes of its successor.
            return false;
        }
        let reached = |origin| {
            let of_others = stripe.seen.at(slot, origin).max(stripe.heard.at(slot, origin));
            Stamp { time: until.min(if origin == own { stripe.hlc.last() } else { of_others }), origin }
        };
        let origins = stripe.seen.origins().chain(stripe.heard.origins()).chain([own]);
        // The slot has forgotten nothing of a region that has joined since.
        let is_stranger = |origin| {
            until == stripe.floor(slot).time && stripe.floor_for(slot, Stamp { time: until, origin }) == Stamp::ZERO
        };
        let is_known = |stamp: Stamp| {
            after > Time::ZERO && stamp.time <= after
                || self.sender.seen.is_some_and(|seen| Self::is_covered(seen, stamp))
                || self.source_has_seen(stamp)
        };
        let has_no_doubt = |seen: &Seen| stripe.forgotten(slot).doubt(seen) == Time::ZERO;
        until <= self.content.arrived
            || self.is_absent && until <= stripe.floor(slot).time && self.sender.seen.is_some_and(has_no_doubt)
            || origins.filter(|origin| Self::is_real(*origin) && !is_stranger(*origin)).all(|it| is_known(reached(it)))
    }

    fn is_behind(&self, until: Time) -> bool {
        match self.sender.seen {
            Some(seen) => self.regions_ahead(seen, until) != 0,
            None => self.is_copy() && self.stripe.arrived(self.slot) < until,
        }
    }

    fn doubts(&self, gone: Stamp) -> bool {
        let own = self.stripe.hlc.origin().region();
        // What a stranger has forgotten says nothing about the writes of this region.
        let knows_region = |seen: &Seen| {
            seen.base() > Time::ZERO || seen.iter().any(|(origin, time)| origin.region() == own && time > Time::ZERO)
        };
        // It has seen this region by now, but may have forgotten a stamp from the future before that.
        let was_stranger = !self.content.is_concerned && self.sender.region == Some(gone.origin.region());
        self.sender.seen.map_or(self.is_copy(), |seen| self.is_behind(gone.time) && knows_region(seen) && !was_stranger)
    }

    fn are_concurrent(&self, held: Stamp, sent: Stamp) -> bool {
        self.stripe.are_concurrent(self.slot, held, sent, self.sender.row)
    }

    fn floor_if_repeated(&self, sent: &Head) -> Stamp {
        let Self { stripe, slot, sender, .. } = *self;
        let is_repeated = sender.source == Source::Region
            && sender.seen.is_none()
            && sent.latest.iter().chain([sent.top]).all(|stamp| stripe.has_origin_watermark(slot, stamp));
        if is_repeated { stripe.floor_for(slot, sent.top) } else { Stamp::ZERO }
    }

    fn judge_old(&self, name: &[u8], stamp: Stamp, floor: Stamp, can_vouch: bool) -> Verdict {
        let Self { stripe, slot, key, .. } = *self;
        let is_vouched = |floor| can_vouch && self.source_is_as_current(Time::ZERO, floor);
        if !stripe.floor_counts_for(slot, stamp.origin.region()) || is_vouched(floor) {
            return Verdict::Accepted;
        }
        let settled = last_at(stripe.settings.frontier()).min(floor);
        let of_key = stripe.floor_of(slot, key, floor).max(settled);
        if stamp <= of_key && !(of_key < floor && is_vouched(of_key)) {
            if self.sender.source == Source::Replica { Verdict::Lost } else { Verdict::Unknown }
        } else if stripe.traces(slot).is_some_and(|traces| traces.has(Trace::of_key(key).of_member(name))) {
            Verdict::Removed
        } else {
            Verdict::Accepted
        }
    }

    fn doubted_until(&self, gone: Stamp) -> Stamp {
        let told = self.sender.told.filter(|told| !told.traces.may_have_members());
        let floor = told.map_or(gone, |told| self.floor_at_source(told, u64::MAX, gone));
        if self.doubts(gone) && self.doubts(floor) { floor } else { Stamp::ZERO }
    }

    fn judge_unsent(&self, name: &[u8], stamp: Stamp, gone: Stamp) -> Verdict {
        if !self.doubts(gone) {
            return Verdict::Accepted;
        }
        let Some(told) = self.sender.told else { return Verdict::Unknown };
        let of_key = self.floor_at_source(told, bit(stamp.origin.region()), gone);
        if stamp <= of_key && self.doubts(of_key) {
            Verdict::Unknown
        } else if told.traces.has(Trace::of_key(self.key).of_member(name)) {
            Verdict::Removed
        } else {
            Verdict::Accepted
        }
    }
}
