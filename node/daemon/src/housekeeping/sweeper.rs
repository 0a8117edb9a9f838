//! The periodic work that needs stripes, on a thread of its own. It waits while a long script holds one.
//!
//! The steps of a round have this order, since each makes the next one cheaper or more accurate:
//! 1. Advance the frontier, up to which tombstones can be forgotten without a loss.
//! 2. Remove expired values and forget tombstones. Then keep the process within its memory limit, see `memory`.
//! 3. Find out how far other regions have refilled this node.
//! 4. Take the decisions of a lone node, see `lone`.
//!
//! While the node is idle, most rounds skip the frontier and the memory limit, see `idle`.
//!
//! # How much is removed at a time
//! The method is that of Redis's active expiry. The thread goes from stripe to stripe and visits some [`SWEEP_VISITS`]
//! entries each time that it holds a stripe's lock. It returns to a stripe while more than a quarter of the visited
//! entries had expired, and stops after [`SWEEP_MAX`] in total. So the effort depends on the number of expired values,
//! stays within a quarter of one core, and delays no command for longer than one hold of a lock.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread,
};

use clock::{Now, Time};
use meridian_node::{
    machine::rests::Rests,
    server::{
        Server,
        memory::{
            MemoryLimiter, {self},
        },
        survey::Survey,
        waiting::WaitingRoom,
    },
};
use node_store::limits::{COLLECT_ITEMS, SWEEP_VISITS};

use super::{
    idle::{Activity, Idle},
    lone::Lone,
};
use crate::limits::{HOUSEKEEPING_INTERVAL, SWEEP_HOLDS_MIN, SWEEP_MAX};

/// The state of the thread.
pub(crate) struct Sweeper {
    server: Arc<Server>,
    lone: Option<Lone>,
    /// The stripe at which the next sweep continues.
    stripe: usize,
    memory: MemoryLimiter,
    idle: Idle,
    waiting: WaitingRoom,
    survey: Survey,
}

impl Sweeper {
    pub(super) fn new(server: Arc<Server>, lone: Option<Lone>) -> Self {
        Self {
            server,
            lone,
            stripe: 0,
            memory: MemoryLimiter::default(),
            idle: Idle::default(),
            waiting: WaitingRoom::default(),
            survey: Survey::default(),
        }
    }

    /// Runs rounds until the node stops.
    pub(crate) fn run(mut self) {
        while !self.server.stopping.is_cancelled() {
            self.tend_store(self.server.clock.now());
            self.server.tracking.tend(&self.server.store, self.server.parameters.tracked_keys_max());
            self.server.links.follow_refill(&self.server, self.server.clock.now());
            self.waiting.tend(&self.server, self.server.clock.now());
            self.survey.tend(&self.server, self.server.clock.now());
            if let Some(lone) = &mut self.lone {
                lone.decide();
            }
            // Fast writers can use up the rest of the margin within one interval.
            thread::park_timeout(HOUSEKEEPING_INTERVAL / if memory::is_pressing(&self.server) { 5 } else { 1 });
        }
    }

    fn tend_store(&mut self, now: Now) {
        let activity = Activity::of(&self.server);
        if self.idle.skips(activity, now.monotonic) {
            return self.sweep(now);
        }
        self.server.store.advance_frontier(now);
        self.sweep(now);
        let has_more = self.memory.tend(&self.server, now.wall);
        self.idle.note_round(activity, has_more, now.monotonic);
    }

    fn sweep(&mut self, began: Now) {
        let stripes = self.server.store.stripes();
        // Stripes take turns: locks are not fair, and a waiting command would not get one between two holds.
        let mut due: VecDeque<_> = (0..stripes).map(|step| ((self.stripe + step) % stripes, 1)).collect();
        let mut rests = Rests::of(SWEEP_MAX);
        while let Some((stripe, holds)) = due.pop_front() {
            self.stripe = stripe;
            if rests.worked() > SWEEP_MAX {
                return;
            }
            rests.take(|| ());
            if self.sweep_once(began.wall, holds) {
                due.push_back((stripe, holds + 1));
            }
        }
    }

    /// Removes expired values and tombstones in one stripe. Returns whether the same stripe should be visited again.
    fn sweep_once(&self, now: Time, holds: usize) -> bool {
        let mut stripe = self.server.store.lock(self.stripe);
        let expired_many = self.server.parameters.active_expire.load(Relaxed) && {
            let swept = stripe.sweep(now, SWEEP_VISITS);
            !swept.complete && (holds < SWEEP_HOLDS_MIN || swept.expired * 4 > swept.visited)
        };
        stripe.tend_fills(now);
        let forgets_more = stripe.collect(COLLECT_ITEMS);
        stripe.tend_queues() || expired_many || forgets_more
    }
}
