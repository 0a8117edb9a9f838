//! The part of a feed that walks one stripe: the tail of its log, and scans of its slots.
//!
//! # The scan of a slot
//! A slot needs a scan in any of these cases:
//! - The log has dropped items that the consumer lacks.
//! - A record was forgotten before it was sent.
//! - The consumer lacks records of an origin that is silent.
//! - This node refused a record, and the consumer may hold something older of its key.
//! - The consumer asked for a clone.
//!
//! When the scan of a slot begins, the feed notes what this node has `seen` there. When the scan is complete, the
//! consumer has seen that too, and is told so ([`FeedItem::SlotEnd`]). If the consumer's least `seen` lies under the
//! slot's floor, a record that it may still hold was forgotten here. Then it gets the slot *whole*, with the floor, and
//! drops everything under that floor that was not sent. If the floor rises past the consumer during a scan that is not
//! whole, the scan begins again as a whole one.
//!
//! If this node received a slot whole itself, and dropped something of it, it also sends the slot whole, whatever its
//! consumer has seen. Only the source knows why that was necessary; the reason may concern regions that this node has
//! not heard of.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use clock::{Origin, Stamp, Time};

use super::{FeedItem, context::Context};
use crate::{
    slot::{Slot, SlotRange, SlotSet},
    store::{
        Seen, SeenTable, Stripe,
        log::{Item, LogPosition, Subject},
        settings::Sabotage,
        walk::{Change, ScanPosition},
    },
};

/// The part of a cursor that walks one stripe.
#[derive(Debug)]
pub(super) struct Lane {
    /// The slots that the feed is about; `None` means all. Other slots are never queued.
    pub(super) slots: Option<Arc<SlotSet>>,
    pub(super) position: LogPosition,
    /// The version of the stripe's flushes that the consumer was told.
    pub(super) flushes: u64,
    /// Slots that wait for a scan, in order.
    pub(super) waiting: VecDeque<Slot>,
    /// The same slots, for fast lookup.
    pub(super) queued: SlotSet,
    /// Slots whose next completed scan is whole in any case.
    pub(super) reset: BTreeSet<Slot>,
    pub(super) scan: Option<Scan>,
    /// Everything that this stripe has stamped up to here was sent.
    pub(super) watermark: Option<Stamp>,
    /// What this stripe has seen of others in the covered slots, and the version of `seen` that this was computed from.
    pub(super) minima: (u64, Seen),
}

/// A scan of one slot in progress.
#[derive(Debug)]
pub(super) struct Scan {
    slot: Slot,
    position: ScanPosition,
    whole: bool,
    /// What the consumer had seen of the slot before.
    since: Seen,
    /// The least of `since` over all relevant origins.
    low: Time,
    /// What this node had seen when the scan began.
    seen: Seen,
}

impl Lane {
    pub(super) const fn new(position: LogPosition) -> Self {
        Self {
            slots: None,
            position,
            flushes: 0,
            waiting: VecDeque::new(),
            queued: SlotSet::new(),
            reset: BTreeSet::new(),
            scan: None,
            watermark: None,
            minima: (u64::MAX, Seen::new()),
        }
    }

    /// Notes what a stripe that has nothing left to send has seen of others. Returns whether that may have changed.
    pub(super) fn update_minima(&mut self, stripe: &Stripe, context: &Context<'_>) -> bool {
        let is_outdated = context.reports_others() && self.minima.0 != stripe.seen().version();
        if is_outdated {
            self.minima = (stripe.seen().version(), context.minima(stripe.seen(), stripe.hlc.origin()));
        }
        is_outdated
    }

    /// Takes the watermark of a stripe that has nothing left to send. Returns its time, which is at least `least`.
    pub(super) fn settle(&mut self, stripe: &mut Stripe, least: Time) -> Time {
        let time = stripe.watermark(least);
        self.watermark = Some(Stamp { time, origin: stripe.hlc.origin() });
        time
    }

    /// Returns whether the stripe has nothing left to send.
    pub(super) fn is_drained(&self, stripe: &Stripe) -> bool {
        self.position >= stripe.log.end()
            && self.scan.is_none()
            && self.waiting.is_empty()
            && self.flushes == stripe.flushes.version()
    }

    /// Sends the flushes that the consumer was not told yet.
    pub(super) fn tell_flushes(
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
        for (slots, flush) in stripe.flushes_since(told) {
            let wanted = context.wanted(slots).into_iter().filter(|slots| context.takes_flush(slots, flush, seen));
            wanted.for_each(|slots| _ = emit(&FeedItem::Flush { slots, flush }));
        }
    }

    /// Returns the slots whose scan is not complete.
    pub(super) fn unscanned(&self) -> impl Iterator<Item = Slot> {
        self.scan.iter().map(|scan| scan.slot).chain(self.waiting.iter().copied())
    }

    pub(super) fn queue(&mut self, slot: Slot) {
        let is_wanted = self.slots.as_ref().is_none_or(|slots| slots.contains(slot));
        if is_wanted && self.queued.insert(slot) {
            self.waiting.push_back(slot);
        }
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

    /// Sends from the log. Returns the number of items examined.
    pub(super) fn tail(
        &mut self,
        stripe: &Stripe,
        context: &Context<'_>,
        seen: &SeenTable,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        if self.position < stripe.log.start() {
            self.position = stripe.log.start();
            self.queue_lost(stripe, |origin| context.is_in_scope(origin), seen);
            if context.reports_others() {
                self.queue_under_floor(stripe, |origin| context.is_in_scope(origin), seen);
            }
            let minima = seen.minima_in(stripe.slots());
            for (origin, _) in stripe.log.lost().iter() {
                let is_orphan = |slot| context.is_orphan(origin, Some(slot));
                self.queue_newer(&stripe.heard, seen, &minima, origin, is_orphan);
            }
        }
        let (from, mut gone) = (self.position, Vec::new());
        let (queued, reset) = (&self.queued, &mut self.reset);
        self.position = stripe.read_log(from, |item| {
            if let Subject::Reset(slot) = item.subject() {
                // Other regions learn of the reset from its source, if they can.
                if context.reports_others() && context.wants(slot) {
                    reset.insert(slot);
                    gone.push(slot);
                }
                return 0;
            }
            tail_item(stripe, item, context, seen, queued, emit).unwrap_or_else(|slot| {
                gone.push(slot);
                0
            })
        });
        for slot in gone {
            // A scan in progress may have passed the place of the missing record.
            self.scan = self.scan.take().filter(|scan| scan.slot != slot);
            self.queue(slot);
        }
        self.position.distance(from) as usize
    }

    /// Continues the current scan, or begins that of the next waiting slot. Returns the number of entries examined;
    /// `None` if no slot waits.
    pub(super) fn scan(
        &mut self,
        stripe: &mut Stripe,
        context: &Context<'_>,
        seen: &mut SeenTable,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Option<usize> {
        let mut scan = self.scan.take().or_else(|| {
            let slot = self.waiting.pop_front()?;
            // From here on the tail must send changes to entries that the scan has already passed.
            self.queued.remove(slot);
            Some(Scan::begin(slot, self.reset.contains(&slot), stripe, context, seen, emit))
        })?;
        let mut looked_at = 0;
        let stopped = stripe.scan_slot(scan.slot, scan.position, |entry| {
            looked_at += 1;
            let is_wanted = |stamp| stripe.is_wanted(stamp, scan.whole, &scan.since);
            context.emit_scanned(stripe, scan.slot, entry, is_wanted, emit)
        });
        if let Some(position) = stopped {
            scan.position = position;
            self.scan = Some(scan);
            return Some(looked_at);
        }
        let floor = stripe.floor(scan.slot);
        if !scan.whole && scan.must_be_whole(stripe, context, false) {
            // The floor rose past the consumer during the scan.
            self.scan = Some(Scan::begin(scan.slot, false, stripe, context, seen, emit));
            return Some(looked_at);
        }
        self.reset.remove(&scan.slot);
        seen.join(scan.slot, &scan.seen);
        emit(&FeedItem::SlotEnd { slot: scan.slot, floor: scan.whole.then_some(floor), seen: scan.seen });
        Some(looked_at)
    }
}

impl Scan {
    fn begin(
        slot: Slot,
        is_reset: bool,
        stripe: &mut Stripe,
        context: &Context<'_>,
        consumer: &SeenTable,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Self {
        let mut since = context.matrix.with_births(&consumer.of(slot));
        // Records of other origins in the consumer's region are sent unless the consumer has reported them as seen.
        // Those origins may have ended without this node having heard of it, and then no other node may send the
        // records that replaced theirs.
        let mut sent_since = since.clone();
        sent_since.advance(context.consumer, Time::MAX);
        let known = stripe.seen().origins().chain(stripe.heard.origins()).chain([context.consumer]);
        for origin in known.filter(|origin| context.is_the_consumers(*origin, slot)) {
            since.advance(origin, Time::MAX);
        }
        // Nothing is claimed as seen of the consumer's own region. That region may have begun a new life, and a node
        // that learns of it later must still find the records that it lacks.
        let is_claimed = |origin| origin == context.consumer || !context.is_the_consumers(origin, slot);
        let mut seen = stripe.seen().of(slot).with(|origin, time| is_claimed(origin).then_some(time));
        let own = stripe.hlc.origin();
        if context.covers.get(&own).is_none_or(|cover| cover.slots.contains(slot)) {
            // In a slot that this node does not own, a replica may still hold records from before this origin gave the
            // slot away.
            seen.advance(own, stripe.watermark(context.now.wall));
        }
        // For a silent origin, records heard ahead of its last watermark count as well: they may already be forgotten
        // here.
        let mut reached = stripe.heard.of(slot);
        reached.join(&seen);
        let origins = since.iter().chain(reached.iter()).map(|(origin, _)| origin);
        let is_behind = |origin| reached.listed(origin).is_some_and(|reached| since.at(origin) < reached);
        let counts = |origin: &Origin| context.matrix.speaks(*origin, slot) || is_behind(*origin);
        let low = origins.filter(counts).map(|origin| since.at(origin)).min().unwrap_or(Time::ZERO);
        let position = stripe.scan_start(slot);
        let mut scan = Self { slot, position, whole: false, since: sent_since, low, seen };
        scan.whole = scan.must_be_whole(stripe, context, is_reset);
        emit(&FeedItem::SlotBegin { slot, whole: scan.whole });
        scan
    }

    /// Returns whether something that the consumer may hold was forgotten here, or was dropped because the slot arrived
    /// here whole (`is_reset`).
    fn must_be_whole(&self, stripe: &Stripe, context: &Context<'_>, is_reset: bool) -> bool {
        let table = stripe.table(self.slot);
        let lacks_fills = context.copies_fills() && self.low < table.fills_dropped;
        (is_reset || self.low < table.floor.time || lacks_fills) && !stripe.settings.is_sabotaged(Sabotage::NoReset)
    }
}

/// Sends the current state of the record that an item of the log names.
///
/// # Errors
/// The slot, if the record was forgotten before it was sent.
fn tail_item(
    stripe: &Stripe,
    item: &Item,
    context: &Context<'_>,
    seen: &SeenTable,
    queued: &SlotSet,
    emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
) -> Result<usize, Slot> {
    let stamp = item.stamp();
    let is_of_no_use = |slot| !context.wants(slot) || is_known(slot, stamp, seen, queued);
    if !context.carries(stamp.origin, item.slot()) || item.slot().is_some_and(is_of_no_use) {
        return Ok(0);
    }
    let mut bytes = 0;
    let change = stripe.resolve(
        item,
        |stamp| context.carries(stamp.origin, item.slot()),
        |slot, entry, news| bytes += context.emit_record(stripe, slot, entry, news, emit),
    );
    match change {
        Change::Gone(slot) => return Err(slot),
        Change::Filled(at) => return context.emit_filled(stripe, at, stamp, emit),
        Change::Superseded | Change::Emitted => {}
    }
    Ok(bytes)
}

/// Returns whether the consumer has this record already, or will get it by the scan that its slot waits for.
fn is_known(slot: Slot, stamp: Stamp, seen: &SeenTable, queued: &SlotSet) -> bool {
    stamp.time <= seen.at(slot, stamp.origin) || queued.contains(slot)
}
