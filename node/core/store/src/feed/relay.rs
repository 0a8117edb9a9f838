//! The regions whose writes a feed carries because its consumer does not hear them.
//!
//! A write stays: a relay evicts a change of each of two regions before it has passed them on. If it said so, both would
//! hide the collection, and neither could complete the other. So a relay that has lost such a write *declines* that
//! region: it carries no more of it, and tells nothing of it beyond what the consumer has seen. The consumer's lag
//! grows as in any cut, and it gets the writes from another relay or from the region itself.
//!
//! Every scan passes on what it has of third regions. So a feed also declines a region that it was not asked to relay,
//! rather than send traces of its evicted writes.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use clock::{Origin, RegionId, Stamp, Time};
use node_protocol::slot::Slot;

use super::{Feed, FeedItem, context::Context};
use crate::{
    memory::Entry,
    node::Store,
    progress::{Forgotten, Seen, SeenTable, all_of, is_real},
    records::{bit, regions_in, regions_of},
    stripe::Stripe,
};

/// See the module documentation. Sets of regions have one bit for each id.
#[derive(Debug, Default)]
pub(super) struct Relay {
    asked: u64,
    /// Any thread that walks a stripe may add to these.
    declined: AtomicU64,
    /// How far the consumer has to catch up with the declined regions that it hears again.
    due: Seen,
}

impl Relay {
    /// Returns the regions whose writes are carried.
    #[inline(always)]
    pub(super) fn carried(&self) -> u64 {
        if self.asked == 0 { 0 } else { self.asked & !self.declined() }
    }

    #[inline(always)]
    pub(super) fn declined(&self) -> u64 {
        self.declined.load(Relaxed)
    }

    pub(super) fn decline(&self, regions: u64) {
        if regions != 0 {
            self.declined.fetch_or(regions, Relaxed);
        }
    }

    /// Returns the carried regions of which an entry has lost a change that `is_news` to the consumer.
    #[inline]
    pub(super) fn gaps_in(
        &self,
        stripe: &Stripe,
        slot: Slot,
        entry: Entry<'_>,
        is_news: impl Fn(Stamp) -> bool,
    ) -> u64 {
        let stored = (self.carried() != 0 && stripe.has_evicted()).then(|| stripe.stored(entry)).flatten();
        let Some(head) = stored.map(|stored| stored.head()) else { return 0 };
        let gaps = regions_of(head.lacks.iter().filter(|it| is_news(*it)).map(|it| it.origin)) & self.carried();
        // A new collection costs the consumer nothing that it holds. It is fetched later, like an evicted string.
        if gaps != 0 && head.has_older_part(stripe.knowledge.settled(slot)) { gaps } else { 0 }
    }

    /// Returns some `times` without what lies beyond `since` in the declined regions.
    pub(super) fn limit(&self, times: &Seen, since: &Seen) -> Seen {
        let declined = self.declined();
        times.with(|of, time| match of.region() {
            region if declined & bit(region) == 0 => Some(time),
            region if of == all_of(region) => Some(time.min(latest_of(since, region))),
            _ => (since.at(of) > since.base()).then(|| time.min(since.at(of))),
        })
    }

    /// Stops declining the regions that were removed, or that a `consumer` has caught up with. Returns whether there
    /// are any.
    fn release(&mut self, store: &Store, consumer: RegionId) -> bool {
        let before = self.declined();
        for region in regions_in(before & !self.asked) {
            let due = self.due.listed(all_of(region)).unwrap_or_else(|| store.seen_of_unheard(region, Time::ZERO));
            self.due.advance(all_of(region), due);
            let matrix = store.matrix();
            let mut reports = matrix.speakers(consumer).filter_map(|(speaker, _)| matrix.reported(speaker));
            if matrix.has_left(region) || reports.all(|report| latest_of(report, region) >= due) {
                *self.declined.get_mut() &= !bit(region);
                self.due = self.due.with(|of, time| (of.region() != region).then_some(time));
            }
        }
        self.declined() != before
    }
}

impl Context<'_> {
    /// Returns the third regions of which a slot may have evicted a write that the consumer lacks, and has only a trace.
    pub(super) fn forgotten_gaps(&self, stripe: &Stripe, slot: Slot, since: &Seen) -> u64 {
        let third = self.third_regions(stripe);
        if third == 0 || !stripe.has_traced_evictions() || !stripe.knowledge.has_forgotten_early(slot) {
            return 0;
        }
        // The birth of a successor does not show that the last writes of its predecessor have arrived.
        let has = self.with_report(slot, since.clone()).with(|of, time| (time > self.matrix.birth(of)).then_some(time));
        let forgotten = stripe.knowledge.forgotten(slot).latest;
        let gaps =
            forgotten.iter().filter(|&(of, time)| of != all_of(of.region()) && time > latest_of(&has, of.region()));
        regions_of(gaps.map(|(origin, _)| origin)) & third
    }

    /// Returns the latest write of each third origin that a slot has forgotten beyond its `seen`, unless it is declined.
    pub(super) fn forgotten_ahead(&self, stripe: &Stripe, slot: Slot) -> Vec<Stamp> {
        let (regions, forgotten) =
            (self.third_regions(stripe) & !self.relay.declined(), stripe.knowledge.forgotten(slot));
        let is_ahead = |&Stamp { time, origin }: &Stamp| {
            regions & bit(origin.region()) != 0 && is_real(origin) && time > stripe.seen().at(slot, origin)
        };
        forgotten.latest.iter().map(|(origin, time)| Stamp { time, origin }).filter(is_ahead).collect()
    }

    fn third_regions(&self, stripe: &Stripe) -> u64 {
        self.other_region().map_or(0, |consumer| stripe.settings.peers() & !bit(consumer))
    }

    /// Emits an item, [limited](Relay::limit) to what the consumer has `seen`. It would otherwise doubt its own keys.
    #[inline(always)]
    pub(super) fn emit_limited(
        &self,
        item: &FeedItem<'_>,
        seen: &SeenTable,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        match (self.relay.declined() != 0).then(|| self.limited(item, seen)).flatten() {
            Some(limited) => emit(&limited),
            None => emit(item),
        }
    }

    #[cold]
    fn limited(&self, item: &FeedItem<'_>, consumer: &SeenTable) -> Option<FeedItem<'static>> {
        let limit = |slot, times| self.relay.limit(times, &self.with_report(slot, consumer.of(slot)));
        match *item {
            FeedItem::SlotSeen { slot, ref seen } => Some(FeedItem::SlotSeen { slot, seen: limit(slot, seen) }),
            FeedItem::SlotForgotten { slot, ref forgotten } => {
                let latest = limit(slot, &forgotten.latest);
                Some(FeedItem::SlotForgotten { slot, forgotten: Forgotten { latest, ..*forgotten } })
            }
            _ => None,
        }
    }

    /// Adds the consumer's latest report to what it has `seen` of a slot. A feed does not see what other links bring.
    fn with_report(&self, slot: Slot, mut seen: Seen) -> Seen {
        let report = self.matrix.speaker(self.consumer.region(), slot).and_then(|it| self.matrix.reported(it));
        let times = report.into_iter().flat_map(Seen::iter).filter(|(_, time)| *time < Time::MAX);
        times.for_each(|(origin, time)| seen.advance(origin, time));
        seen
    }
}

impl Feed {
    /// Returns the regions whose records are carried because the consumer cannot hear them itself.
    pub fn relayed(&self) -> BTreeSet<RegionId> {
        let carried = self.relay.carried();
        if carried == 0 { BTreeSet::new() } else { regions_in(carried).collect() }
    }

    /// Sets the regions that the consumer cannot hear. Their records that it lacks are sent, from the log if that still
    /// holds them. Call it before each poll.
    ///
    /// Returns whether the feed can do so. A feed that was polled accepts no further region, since its information
    /// about what the consumer has seen of that region is as old as the feed. The caller then has to create a new feed.
    pub fn relay(&mut self, store: &Store, regions: &BTreeSet<RegionId>) -> bool {
        if self.relay.declined() != 0 && self.relay.release(store, self.consumer.region()) {
            self.lanes.iter_mut().for_each(|lane| lane.held_back.clear());
        }
        let asked = regions.iter().fold(0, |asked, region| asked | bit(*region));
        if self.relay.asked == asked {
            return true;
        }
        if self.has_begun && asked & !self.relay.asked != 0 {
            return false;
        }
        let is_new = |origin: Origin| regions.contains(&origin.region());
        for (index, lane) in self.lanes.iter_mut().enumerate().filter(|_| !self.has_begun) {
            let stripe = store.lock(index);
            lane.queue_lost(&stripe, is_new, &self.seen);
            lane.queue_under_floor(&stripe, is_new, &self.seen);
        }
        self.relay.asked = asked;
        self.covers.clear();
        self.followed = None;
        self.forget_minima();
        true
    }
}

/// Returns the latest watermark of any origin of a region. The greatest time stands for none.
fn latest_of(seen: &Seen, region: RegionId) -> Time {
    let times = seen.iter().filter(|&(of, time)| of.region() == region && time < Time::MAX);
    times.map(|(_, time)| time).fold(seen.base(), Time::max)
}
