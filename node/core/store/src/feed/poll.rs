//! A poll of a feed: walks over the stripes, lets each lane send, and ends with a watermark when nothing is left.

use std::{
    cell::RefCell,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use clock::Now;

use super::{Feed, FeedItem, Scope, Vocabulary, context::Context};
use crate::{
    limits::FEED_LOOKS_PER_POLL,
    node::{HeldStripes, Store},
};

/// Whether more items are available at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Polled {
    /// There is more: call again.
    More,
    /// The consumer has everything, up to the time in the watermark just emitted.
    Drained,
    /// The consumer already had everything: nothing was emitted, not even a watermark.
    Idle,
}

/// What a walk over the stripes is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Walk {
    /// Records, and new watermarks.
    Settling,
    /// Records alone.
    Records,
}

/// How a walk locks the stripes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Locking {
    /// Each for its own visit.
    OneByOne,
    /// All from the first visit to the last.
    All,
}

impl Feed {
    /// Emits the next items, from one stripe after the other, until `bytes_max` bytes were taken or everything is sent;
    /// then emits a watermark. Also stops after [`FEED_LOOKS_PER_POLL`], and then reports that there is more even if
    /// nothing was emitted.
    ///
    /// `emit` returns the bytes that it took. It is called under the lock of one stripe, which is held for a bounded
    /// number of records and bytes. The total may exceed `bytes_max` by the limits of one hold for the tail and one for
    /// the scan, and by what it takes to complete a change of several slots (`spans`).
    pub fn poll(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Polled {
        let polled = self.poll_news(store, now, bytes_max, &mut emit);
        if polled != Polled::Idle {
            return polled;
        }
        self.emit_watermarks(store, now, &mut emit);
        Polled::Drained
    }

    /// As [`poll`](Self::poll), but emits no watermark if nothing else was emitted. The log often holds only items that
    /// this consumer does not need, such as those that it stamped itself.
    pub fn poll_news(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Polled {
        let mut is_watermark_due = self.is_watermark_due;
        let is_drained = self.walk_whole(store, now, bytes_max, Walk::Settling, |item| {
            is_watermark_due = true;
            emit(item)
        });
        self.is_watermark_due = is_watermark_due && !is_drained;
        match (is_drained, is_watermark_due) {
            (false, _) => {
                self.fall_behind(store, now, &mut emit);
                Polled::More
            }
            (true, true) => {
                self.emit_watermarks(store, now, &mut emit);
                Polled::Drained
            }
            (true, false) => Polled::Idle,
        }
    }

    /// As [`poll_news`](Self::poll_news), but repeats the last watermark after the items. A new one takes both ends a
    /// visit to every stripe, which costs as much as dozens of records. The next poll of another kind emits it.
    pub fn poll_records(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Polled {
        let mut has_emitted = false;
        let is_drained = self.walk_whole(store, now, bytes_max, Walk::Records, |item| {
            has_emitted = true;
            emit(item)
        });
        self.is_watermark_due |= has_emitted;
        if !is_drained {
            self.fall_behind(store, now, &mut emit);
            return Polled::More;
        }
        let origin = store.origin();
        // There is none to repeat at first, or after the slots that it is about have changed.
        let Some(time) = self.told.listed(origin).filter(|_| has_emitted) else {
            return self.poll_news(store, now, bytes_max, emit);
        };
        emit(&FeedItem::Watermark { origin, time });
        Polled::Drained
    }

    /// Emits the next items. Returns whether there are no more for the moment.
    pub(super) fn walk(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        walk: Walk,
        locking: Locking,
        emit: &mut dyn FnMut(&FeedItem<'_>) -> usize,
    ) -> bool {
        let vocabulary = self.vocabulary;
        let emit: &mut dyn FnMut(&FeedItem<'_>) -> usize =
            if vocabulary == Vocabulary::All { emit } else { &mut move |item| vocabulary.translate(item, emit) };
        self.has_begun = true;
        // Slots leave before the limit rises again, so it is read before them.
        self.promise_limit = store.settings().succession.limit(now);
        let (matrix, owned_changes) = (store.matrix(), store.owned_changes.load(Relaxed));
        let checksum = store.settings().prefixes_checksum();
        if self.prefixes != checksum {
            self.prefixes = checksum;
            emit(&FeedItem::Prefixes { checksum });
        }
        let owed = (self.scope == Scope::Everything).then(|| store.owed());
        if let Some(owed) = owed.as_ref().filter(|owed| !self.owed.has_all(owed)) {
            Arc::make_mut(&mut self.owed).add(owed);
            emit(&FeedItem::Owed { slots: self.owed.clone() });
        }
        let mut bytes = self.follow_owned(store, &matrix, emit);
        let context = Context {
            matrix: &matrix,
            scope: self.scope,
            relayed: &self.relayed,
            slots: self.slots.as_deref(),
            covers: &self.covers,
            own: store.origin().region(),
            consumer: self.consumer,
            vocabulary,
            now,
            promise_limit: self.promise_limit,
            begun: RefCell::default(),
            piece: RefCell::default(),
        };
        let (settings, region) = (store.settings(), context.other_region());
        settings.without_collections.note(region, vocabulary < Vocabulary::Collections, now.wall);
        settings.without_remainders.note(region, vocabulary < Vocabulary::All, now.wall);
        let (mut idle, mut is_level, mut looks, needs_rounds) = (0, walk == Walk::Records, 0, self.needs_rounds(now));
        let mut visited = u64::MAX;
        if walk == Walk::Records {
            let quiet = if needs_rounds || !self.spans.are_sent(store) { 0 } else { self.quiet_stripes(store) };
            visited = context.slots.map_or(u64::MAX, |slots| store.stripes_with(slots)) & !quiet;
            self.prefetch(store, visited);
        }
        let mut held = (locking == Locking::All).then(|| HeldStripes::lock(store, 0, visited));
        while idle < self.lanes.len() {
            if visited >> self.turn & 1 == 0 {
                (idle, self.turn) = (idle + 1, (self.turn + 1) % self.lanes.len());
                continue;
            }
            let mut locked = None;
            let stripe = match &mut held {
                Some(held) => held.stripe(self.turn),
                None => &mut **locked.insert(store.lock(self.turn)),
            };
            if self.owned.is_some() && owned_changes != store.owned_changes.load(Relaxed) {
                // The data of a slot that this node no longer owns may be dropped from here on, and the feed must not
                // report it.
                return false;
            }
            let lane = &mut self.lanes[self.turn];
            let mut emit = |item: &FeedItem<'_>| {
                let taken = emit(item);
                bytes += taken;
                taken
            };
            if !lane.is_drained(stripe) {
                lane.tell_flushes(stripe, &context, &self.seen, &mut emit);
                let read =
                    lane.tail(stripe, &context, &self.seen, &mut emit) + lane.continue_job(stripe, &context, &mut emit);
                let scanned = lane.scan(stripe, &context, &mut self.seen, &mut emit);
                looks += 1 + read + scanned.unwrap_or(0) + lane.answer(stripe, &context, &mut emit);
                lane.jobs.take_over(&context);
                self.slots_scanned += u64::from(scanned.is_some() && lane.scan.is_none());
            }
            if self.scope == Scope::Everything && lane.is_drained(stripe) {
                lane.queue_unreported(stripe, &self.told, &mut self.seen);
            }
            if needs_rounds {
                lane.continue_round(stripe, &self.seen, now.wall);
            }
            idle = if lane.is_drained(stripe) { idle + 1 } else { 0 };
            if idle > 0 && walk == Walk::Settling {
                if lane.update_minima(stripe, &context) {
                    self.minima = None;
                }
                self.reached = self.reached.max(lane.settle(stripe, now.wall.max(self.reached)));
            }
            self.turn = (self.turn + 1) % self.lanes.len();
            if idle == self.lanes.len() && !is_level {
                // A new primary's clocks run ahead of the wall clock for a while, each by itself. One more round makes
                // the least of their watermarks at least as late as every stamp that any of them has issued.
                (is_level, idle) = (true, if self.is_level() { idle } else { 0 });
            }
            if bytes > 0 && bytes >= bytes_max || looks >= FEED_LOOKS_PER_POLL {
                return false;
            }
        }
        drop(held);
        // An origin that has ended since then may have left records to send.
        let is_all = self.ended_as_of == Some(store.matrix().changes());
        if !is_all {
            self.queue_orphans(store);
        }
        // A slot counts as filled only after the values that have filled it. One that moves stays owed: this node
        // forgets the note when it drops the slot, and the feed may still run then.
        if let Some(owed) = owed.filter(|owed| is_all && self.slots.is_none() && *owed != self.owed) {
            self.owed = owed;
            emit(&FeedItem::Owed { slots: self.owed.clone() });
        }
        self.has_drained |= is_all;
        self.behind_since.take_if(|_| is_all);
        is_all
    }
}
