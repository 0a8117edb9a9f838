//! The part of a feed that walks one stripe: its place in the log, and the slots that wait for a scan.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use clock::{Origin, RegionId, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};

use super::{FeedItem, answers::Asked, context::Context, pieces::Jobs, rounds::Round, scan::Scan};
use crate::{
    memory::LogPosition,
    progress::{Seen, SeenTable},
    records::bit,
    stripe::Stripe,
};

/// Slots of which the consumer has seen more than its feed has noted, and what it has seen there.
pub(super) type Claims = Vec<(Slot, Seen)>;

/// The part of a cursor that walks one stripe.
#[derive(Debug)]
pub(super) struct Lane {
    /// The slots that the feed is about; `None` means all. Other slots are never queued.
    pub(super) slots: Option<Arc<SlotSet>>,
    pub(super) position: LogPosition,
    /// The slots whose items were sent beyond `position`, and how far.
    pub(super) ahead: BTreeMap<Slot, LogPosition>,
    /// The version of the stripe's flushes that the consumer was told.
    pub(super) flushes: u64,
    /// The number of scans that had arrived at the stripe when [`Lane::queue_unreported`] last looked.
    pub(super) scans_arrived: u64,
    /// Slots that wait for a scan, in order.
    pub(super) waiting: VecDeque<Slot>,
    /// The same slots, for fast lookup.
    pub(super) queued: SlotSet,
    /// Slots that the next scan sends whole in any case.
    pub(super) reset: BTreeSet<Slot>,
    pub(super) scan: Option<Scan>,
    /// For each slot, the regions for which the last scan has lowered its claim, as bits. Another scan would do the
    /// same until an origin begins or ends.
    pub(super) held_back: BTreeMap<Slot, u64>,
    /// If the consumer is another region: the latest time that it had seen of this region when the feed began.
    pub(super) overlap: Option<Time>,
    pub(super) asked: Asked,
    pub(super) jobs: Jobs,
    /// The frontier when there was last nothing left to send. The consumer has all that was forgotten up to it.
    pub(super) caught_up: Time,
    /// Everything that this stripe has stamped up to here was sent.
    pub(super) watermark: Option<Stamp>,
    pub(super) round: Option<Round>,
    /// What this stripe has seen of others in the covered slots, and the version of `seen` that this was computed from.
    pub(super) minima: (u64, Seen),
}

impl Lane {
    pub(super) fn new(position: LogPosition) -> Self {
        Self {
            slots: None,
            position,
            ahead: BTreeMap::new(),
            flushes: 0,
            scans_arrived: 0,
            waiting: VecDeque::new(),
            queued: SlotSet::new(),
            reset: BTreeSet::new(),
            scan: None,
            held_back: BTreeMap::new(),
            overlap: None,
            asked: Asked::default(),
            jobs: Jobs::default(),
            caught_up: Time::ZERO,
            watermark: None,
            round: None,
            minima: (u64::MAX, Seen::new()),
        }
    }

    /// Sends what fits into one hold of the stripe's lock. Returns the number of items and entries examined.
    ///
    /// The tail rests while there are `claims`, since it would send again what they cover.
    pub(super) fn visit(
        &mut self,
        stripe: &mut Stripe,
        context: &Context<'_>,
        seen: &SeenTable,
        claims: &mut Claims,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        if self.is_drained(stripe) {
            return 0;
        }
        let emit = &mut |item: &FeedItem<'_>| context.emit_limited(item, seen, emit);
        self.tell_flushes(stripe, context, seen, emit);
        let read = if claims.is_empty() { self.tail(stripe, context, seen, emit) } else { 0 };
        // If the log overtook the tail, the consumer would miss evictions, and the scans would begin again.
        if context.tells_evictions && read > 0 && stripe.has_evicted() && stripe.log.is_gaining_on(self.position) {
            self.jobs.take_over(context);
            return 1 + read;
        }
        let looks = read
            + self.continue_job(stripe, context, emit)
            + self.scan(stripe, context, seen, claims, emit)
            + self.answer(stripe, context, emit);
        self.jobs.take_over(context);
        1 + looks
    }

    /// Returns the slots in which the last scan has lowered its claim for a region.
    pub(super) fn held_back_of(&self, region: RegionId) -> BTreeSet<Slot> {
        self.held_back.iter().filter(|(_, regions)| *regions & bit(region) != 0).map(|(slot, _)| *slot).collect()
    }

    /// Notes what a stripe that has nothing left to send has seen of others. Returns whether that may have changed.
    pub(super) fn update_minima(&mut self, stripe: &Stripe, context: &Context<'_>) -> bool {
        let is_outdated = context.reports_others() && self.minima.0 != stripe.seen().version();
        if is_outdated {
            self.minima = (stripe.seen().version(), context.minima(stripe.seen(), stripe.origin()));
        }
        is_outdated
    }

    /// Takes the watermark of a stripe that has nothing left to send. Returns its time, which is at least `least`.
    pub(super) fn settle(&mut self, stripe: &mut Stripe, least: Time) -> Time {
        let time = stripe.watermark(least);
        self.caught_up = stripe.settings.frontier();
        (self.watermark, self.round) = (Some(Stamp { time, origin: stripe.origin() }), None);
        time
    }

    /// Returns whether the stripe has nothing left to send.
    pub(super) fn is_drained(&self, stripe: &Stripe) -> bool {
        self.has_sent_all(stripe) && self.asked.is_empty()
    }

    /// Returns whether the consumer has everything of the stripe, except what it has asked for.
    pub(super) fn has_sent_all(&self, stripe: &Stripe) -> bool {
        self.position >= stripe.log.end() && self.only_tails() && self.flushes == stripe.flushes.version()
    }

    /// Returns whether no scan and no job is left.
    pub(super) fn only_tails(&self) -> bool {
        self.scan.is_none() && self.waiting.is_empty() && self.jobs.is_empty()
    }

    /// Sends the flushes that the consumer was not told yet.
    fn tell_flushes(
        &mut self,
        stripe: &Stripe,
        context: &Context<'_>,
        seen: &SeenTable,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) {
        let told = std::mem::replace(&mut self.flushes, stripe.flushes.version());
        if told == self.flushes {
            return;
        }
        for (slots, flush) in stripe.flushes.since(told) {
            let wanted = context.wanted(slots).into_iter().filter(|slots| context.takes_flush(slots, flush, seen));
            wanted.for_each(|slots| _ = emit(&FeedItem::Flush { slots, flush }));
        }
    }

    /// Returns the slots whose scan is not complete.
    pub(super) fn unscanned(&self) -> impl Iterator<Item = Slot> {
        self.scan.iter().map(|scan| scan.slot).chain(self.waiting.iter().copied()).chain(self.jobs.slots())
    }

    /// Returns whether a slot is one of the [unscanned](Self::unscanned) ones.
    pub(super) fn is_unscanned(&self, slot: Slot) -> bool {
        self.queued.contains(slot)
            || self.scan.iter().map(|scan| scan.slot).chain(self.jobs.slots()).any(|it| it == slot)
    }

    pub(super) fn queue(&mut self, slot: Slot) {
        let is_wanted = self.slots.as_ref().is_none_or(|slots| slots.contains(slot));
        if is_wanted && self.queued.insert(slot) {
            self.waiting.push_back(slot);
        }
    }

    /// Queues a slot for a record that the tail cannot send. A scan in progress may have passed its place, and is given
    /// up.
    ///
    /// One that has sent all keys goes on with its large collections. It claims nothing of later changes, and on a slow
    /// link it would never end if each of those made it begin again.
    pub(super) fn queue_again(&mut self, slot: Slot) {
        if self.scan.as_ref().is_some_and(Scan::has_sent_keys) { self.queue(slot) } else { self.begin_again(slot) }
    }

    /// Queues a slot, and gives up a scan of it that is in progress.
    pub(super) fn begin_again(&mut self, slot: Slot) {
        self.reset.extend(self.scan.take_if(|scan| scan.slot == slot).and_then(|scan| scan.whole.then_some(slot)));
        self.queue(slot);
    }

    /// Returns the slots of a stripe that the feed is about.
    pub(super) fn wanted(&self, stripe: &SlotRange) -> Vec<SlotRange> {
        self.slots.as_ref().map_or_else(|| vec![stripe.clone()], |slots| slots.ranges_in(stripe).collect())
    }

    /// Returns the slots of a stripe that are in `slots` and that the feed is about.
    pub(super) fn wanted_of(&self, slots: &SlotSet, stripe: &SlotRange) -> Vec<SlotRange> {
        match &self.slots {
            Some(about) => about.intersection(slots).ranges_in(stripe).collect(),
            None => slots.ranges_in(stripe).collect(),
        }
    }

    /// Restricts the feed to these slots.
    pub(super) fn keep_only(&mut self, slots: Option<&Arc<SlotSet>>) {
        self.slots = slots.cloned();
        let Some(slots) = slots else { return };
        self.waiting.retain(|slot| slots.contains(*slot));
        self.queued = self.queued.intersection(slots);
        self.jobs.keep_only(slots);
        self.reset.retain(|slot| slots.contains(*slot));
        self.scan = self.scan.take().filter(|scan| slots.contains(scan.slot));
    }

    /// Queues the slots, among those accepted by `counts`, in which `here` reaches beyond what the consumer has seen of
    /// `origin`.
    pub(super) fn queue_newer(
        &mut self,
        here: &SeenTable,
        seen: &SeenTable,
        minima: &Seen,
        origin: Origin,
        counts: impl Fn(Slot) -> bool,
    ) {
        let wanted = self.wanted(here.slots());
        self.queue_newer_among(&wanted, here, seen, minima, origin, counts);
    }

    /// As [`queue_newer`](Self::queue_newer), but only among these slots.
    pub(super) fn queue_newer_among(
        &mut self,
        among: &[SlotRange],
        here: &SeenTable,
        seen: &SeenTable,
        minima: &Seen,
        origin: Origin,
        counts: impl Fn(Slot) -> bool,
    ) {
        if among.is_empty() || here.maximum(origin) <= minima.at(origin) {
            return;
        }
        // Slots that are already queued are not searched again for each origin: a region that restarts often has
        // hundreds.
        let mut others: SlotSet = among.iter().cloned().collect();
        others.subtract(&self.queued);
        for slots in others.ranges() {
            here.beyond(seen, origin, slots).into_iter().filter(|slot| counts(*slot)).for_each(|slot| self.queue(slot));
        }
    }

    /// Queues the slots with records that have arrived here and not at the consumer, of origins accepted by `is_sent`.
    pub(super) fn queue_heard(&mut self, stripe: &Stripe, is_sent: impl Fn(Origin) -> bool, seen: &SeenTable) {
        let (heard, minima) = (stripe.knowledge.heard(), seen.minima_in(stripe.slots()));
        for origin in heard.origins().filter(|origin| is_sent(*origin)) {
            self.queue_newer(heard, seen, &minima, origin, |_| true);
        }
    }

    /// Queues the slots for which the ring has dropped items that the consumer lacks, of origins accepted by `is_sent`.
    pub(super) fn queue_lost(&mut self, stripe: &Stripe, is_sent: impl Fn(Origin) -> bool, seen: &SeenTable) {
        for (origin, lost) in stripe.log.lost().iter().filter(|(origin, _)| is_sent(*origin)) {
            for slots in self.wanted(stripe.slots()) {
                for (slots, since) in seen.runs_in(&slots, origin).filter(|(_, since)| *since < lost) {
                    slots.iter().filter(|slot| stripe.has_newer(*slot, since)).for_each(|slot| self.queue(slot));
                }
            }
        }
    }

    /// Queues whole scans where the consumer has just reported less of its own region's `speaker` than all regions had
    /// seen. It is then a stale successor, whether its claim has arrived here or not.
    ///
    /// Finality: a primary deletes a key, this node forgets that, and a replica without the delete is promoted. After
    /// one watermark of this node, the replica would count all writes of its predecessor as arrived.
    pub(super) fn queue_stale(&mut self, stripe: &Stripe, (speaker, slots): (Origin, &SlotSet), seen: &SeenTable) {
        let stale = Time::ZERO.next()..stripe.settings.frontier();
        for slots in self.wanted_of(slots, stripe.slots()) {
            for (slots, since) in seen.runs_in(&slots, speaker).filter(|(_, since)| stale.contains(since)) {
                for slot in slots.iter().filter(|slot| stripe.has_newer(*slot, since)) {
                    self.reset.insert(slot);
                    self.queue(slot);
                }
            }
        }
    }

    /// Queues the slots with writes of the consumer's `region` that a later primary there lacks, whether the claim of that
    /// primary has arrived here or not.
    ///
    /// A write stays: a home restarts with less data, and this node's watermark reaches it before its own greeting comes
    /// here. The home would count itself as filled, and give an id twice.
    pub(super) fn queue_returned(&mut self, stripe: &Stripe, region: RegionId, seen: &SeenTable) {
        let (heard, minima) = (stripe.knowledge.heard(), seen.minima_in(stripe.slots()));
        let is_of_region = |origin: &Origin| origin.region() == region;
        for origin in heard.origins().filter(is_of_region) {
            let is_succeeded =
                |slot| seen.origins().filter(is_of_region).any(|other| seen.at(slot, other) > seen.at(slot, origin));
            self.queue_newer(heard, seen, &minima, origin, is_succeeded);
        }
    }

    /// Queues the slots that have seen more of an origin than the consumer knows, if it was `told` no watermark of that
    /// origin. There is none during a clone, or for a region that is not heard directly. A copy that takes over
    /// without that knowledge would doubt what it holds.
    ///
    /// Call it when everything is sent. The scans carry no record once the `claims` are noted.
    pub(super) fn queue_unreported(&mut self, stripe: &Stripe, told: &Seen, seen: &SeenTable, claims: &mut Claims) {
        if std::mem::replace(&mut self.scans_arrived, stripe.knowledge.scans_arrived())
            == stripe.knowledge.scans_arrived()
        {
            return;
        }
        let minima = seen.minima_in(stripe.slots());
        for origin in stripe.seen().origins().filter(|origin| told.at(*origin) == Time::ZERO) {
            self.queue_newer(stripe.seen(), seen, &minima, origin, |_| true);
        }
        claims.extend(self.waiting.iter().map(|slot| (*slot, stripe.seen().of(*slot))));
    }

    /// Queues the slots that may have arrived here whole, and of which the consumer lacks something under the floor.
    /// The records that were dropped on arrival left only a reset item in the log, and the ring may have dropped that.
    pub(super) fn queue_under_floor(&mut self, stripe: &Stripe, is_sent: impl Fn(Origin) -> bool, seen: &SeenTable) {
        let minima = seen.minima_in(stripe.slots());
        let highest = stripe.tables.iter().map(|table| table.floor.time).max().unwrap_or_default();
        for origin in stripe.seen().origins().filter(|origin| is_sent(*origin) && minima.at(*origin) < highest) {
            let is_under = |slot| seen.at(slot, origin) < stripe.floor(slot).time;
            self.queue_newer(stripe.seen(), seen, &minima, origin, is_under);
        }
    }
}
