//! A walk over the stripes, in which each lane sends what it has. One thread visits them in turn, or else `sections` has
//! several do so.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use clock::{Now, Origin, Time};
use node_protocol::slot::SlotSet;

use super::{Emit, Feed, FeedItem, Scope, Vocabulary, context::Context, lane::Claims, relay::Relay, watermarks::Cover};
use crate::{
    limits::FEED_LOOKS_PER_POLL,
    node::{HeldStripes, Store},
    progress::Matrix,
    stripe_set::StripeSet,
};

/// What a walk over the stripes is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Walk {
    /// Records, and new watermarks.
    Settling,
    /// Records alone.
    Records,
}

/// What a walk has done.
#[derive(Clone, Copy, Debug)]
pub(super) struct Walked {
    /// Whether there are no more items for the moment.
    pub(super) is_drained: bool,
    pub(super) has_emitted: bool,
}

/// How a walk locks the stripes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Locking {
    /// Each for its own visit.
    OneByOne,
    /// All from the first visit to the last.
    All,
}

/// What holds for all visits of one walk.
pub(super) struct Pass<'a> {
    pub(super) store: &'a Store,
    pub(super) now: Now,
    pub(super) walk: Walk,
    /// The stripes to visit.
    pub(super) visited: StripeSet,
    pub(super) needs_rounds: bool,
    matrix: Arc<Matrix>,
    /// How often the owned slots had changed at the start, if the feed is about those.
    owned_changes: Option<u64>,
    scope: Scope,
    consumer: Origin,
    vocabulary: Vocabulary,
    is_snapshot: bool,
    promise_limit: Time,
}

impl Pass<'_> {
    /// Returns whether the owned slots have changed. The data of one that has left may be dropped from then on, and the
    /// feed must not report it. Call this under the lock of each stripe.
    pub(super) fn has_moved(&self) -> bool {
        self.owned_changes.is_some_and(|changes| changes != self.store.owned_changes.load(Relaxed))
    }

    /// Returns the context for one thread, with these fields of the feed.
    pub(super) fn context<'c>(
        &'c self,
        relay: &'c Relay,
        slots: Option<&'c SlotSet>,
        covers: &'c BTreeMap<Origin, Cover>,
    ) -> Context<'c> {
        let &Self { scope, consumer, vocabulary, now, promise_limit, .. } = self;
        let (matrix, own) = (&*self.matrix, self.store.origin().region());
        let (begun, piece) = (RefCell::default(), RefCell::default());
        // A snapshot that has fallen behind the log would have to write all its slots again.
        let is_mirror = scope == Scope::Everything && consumer.region() == own && !self.is_snapshot;
        let tells_evictions = is_mirror && vocabulary == Vocabulary::All;
        Context {
            matrix,
            scope,
            relay,
            slots,
            covers,
            own,
            consumer,
            vocabulary,
            tells_evictions,
            now,
            promise_limit,
            begun,
            piece,
        }
    }
}

impl Feed {
    /// Emits the next items. Only those in sections count as emitted: the caller sees the others.
    pub(super) fn walk(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        walk: Walk,
        locking: Locking,
        emit: &mut Emit<'_>,
    ) -> Walked {
        let &mut Self { scope, consumer, vocabulary, .. } = self;
        let emit: &mut Emit<'_> =
            if vocabulary == Vocabulary::All { emit } else { &mut move |item| vocabulary.translate(item, emit) };
        let (settings, region) =
            (store.settings(), Some(consumer.region()).filter(|it| *it != store.origin().region()));
        settings.without_collections.note(region, vocabulary < Vocabulary::Collections, now.wall);
        settings.without_remainders.note(region, vocabulary < Vocabulary::All, now.wall);
        // Slots leave before the limit rises again, so it is read before them.
        let promise_limit = settings.succession.limit(now);
        (self.has_begun, self.promise_limit) = (true, promise_limit);
        let (matrix, owned_changes) = (store.matrix(), store.owned_changes.load(Relaxed));
        let owed = (scope == Scope::Everything).then(|| store.owed());
        let has_announced = self.announce(store, owed.as_deref(), emit);
        let bytes = self.follow_owned(store, &matrix, emit);
        if walk == Walk::Settling {
            self.follow_reports(store.origin(), &matrix);
        }
        let (needs_rounds, owned_changes) = (self.needs_rounds(now), self.owned.as_ref().map(|_| owned_changes));
        let visited =
            if walk == Walk::Records { self.stripes_with_records(store, needs_rounds) } else { StripeSet::ALL };
        let pass = &Pass {
            store,
            now,
            walk,
            visited,
            needs_rounds,
            matrix,
            owned_changes,
            scope,
            consumer,
            vocabulary,
            is_snapshot: self.is_snapshot,
            promise_limit,
        };
        // Sections are applied first, so they must not follow an item that concerns them.
        let writer = self.sections.take().filter(|_| !has_announced && bytes == 0);
        let walked = match store.crew().zip(writer) {
            Some((crew, writer)) => self.walk_in_sections(pass, bytes_max, crew, &*writer),
            None => {
                Walked { is_drained: self.walk_in_turn(pass, [bytes, bytes_max], locking, emit), has_emitted: false }
            }
        };
        Walked { is_drained: walked.is_drained && self.end_walk(store, owed, emit), ..walked }
    }

    /// Visits the stripes until `bytes` have grown to `bytes_max`. Returns whether all lanes are drained.
    fn walk_in_turn(
        &mut self,
        pass @ &Pass { store, now, walk, visited, .. }: &Pass<'_>,
        [mut bytes, bytes_max]: [usize; 2],
        locking: Locking,
        emit: &mut Emit<'_>,
    ) -> bool {
        self.prefetch(store, if walk == Walk::Records { visited } else { visited.without(self.quiet_stripes(store)) });
        let context = pass.context(&self.relay, self.slots.as_deref(), &self.covers);
        let (mut idle, mut is_level, mut looks, mut claims) = (0, walk == Walk::Records, 0, Claims::new());
        let mut held = (locking == Locking::All).then(|| HeldStripes::lock(store, 0, visited));
        while idle < self.lanes.len() {
            if !visited.contains(self.turn) {
                (idle, self.turn) = (idle + 1, (self.turn + 1) % self.lanes.len());
                continue;
            }
            let mut locked = None;
            let stripe = match &mut held {
                Some(held) => held.stripe(self.turn),
                None => &mut **locked.insert(store.lock(self.turn)),
            };
            if pass.has_moved() {
                return false;
            }
            let lane = &mut self.lanes[self.turn];
            looks += lane.visit(stripe, &context, &self.seen, &mut claims, &mut |item: &FeedItem<'_>| {
                let taken = emit(item);
                bytes += taken;
                taken
            });
            if let Some((slot, seen)) = claims.pop() {
                self.seen.join(slot, &seen);
                self.slots_scanned += 1;
            }
            if context.feeds_mirror() && lane.is_drained(stripe) {
                lane.queue_unreported(stripe, &self.told, &self.seen, &mut claims);
                claims.drain(..).for_each(|(slot, seen)| self.seen.join(slot, &seen));
            }
            if pass.needs_rounds {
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
        true
    }

    /// Emits the rules for key prefixes and the `owed` slots, if they are news. Returns whether any were.
    fn announce(&mut self, store: &Store, owed: Option<&SlotSet>, emit: &mut Emit<'_>) -> bool {
        let checksum = store.settings().prefixes_checksum();
        let has_rules = std::mem::replace(&mut self.prefixes, checksum) != checksum;
        if has_rules {
            emit(&FeedItem::Prefixes { checksum });
        }
        let Some(owed) = owed.filter(|owed| !self.owed.has_all(owed)) else { return has_rules };
        Arc::make_mut(&mut self.owed).add(owed);
        emit(&FeedItem::Owed { slots: self.owed.clone() });
        true
    }

    /// Returns the stripes that a walk for records has to visit.
    fn stripes_with_records(&self, store: &Store, needs_rounds: bool) -> StripeSet {
        let quiet =
            if needs_rounds || !self.spans.are_sent(store) { StripeSet::NONE } else { self.quiet_stripes(store) };
        self.slots.as_ref().map_or(StripeSet::ALL, |slots| store.stripes_with(slots)).without(quiet)
    }

    /// Ends a walk that has drained all lanes. Returns whether that is all.
    fn end_walk(&mut self, store: &Store, owed: Option<Arc<SlotSet>>, emit: &mut Emit<'_>) -> bool {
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
