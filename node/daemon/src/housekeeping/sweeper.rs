//! The periodic work that needs stripes, on a thread of its own. It waits while a long script holds one.
//!
//! The steps of a round have this order, since each makes the next one cheaper or more accurate:
//! 1. Advance the frontier, up to which tombstones can be forgotten without a loss.
//! 2. Remove expired values and forget tombstones, see `sweep`. Then keep the process within its memory limit.
//! 3. Find out how far other regions have refilled this node.
//! 4. Take the decisions of a lone node, see `lone`.
//!
//! While the node is idle, most rounds skip the frontier and the memory limit, see `idle`.

use std::{sync::Arc, thread};

use clock::Now;
use meridian_node::server::{Server, memory, survey::Survey, waiting::WaitingRoom};

use super::{
    idle::{Activity, Idle},
    lone::Lone,
    sweep::Sweep,
};
use crate::limits::HOUSEKEEPING_INTERVAL;

/// The state of the thread.
pub(crate) struct Sweeper {
    server: Arc<Server>,
    lone: Option<Lone>,
    sweep: Sweep,
    idle: Idle,
    waiting: WaitingRoom,
    survey: Survey,
}

impl Sweeper {
    pub(super) fn new(server: Arc<Server>, lone: Option<Lone>) -> Self {
        Self {
            sweep: Sweep::new(server.config.node.worker_count()),
            server,
            lone,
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
            return self.sweep.run(&self.server, now.wall);
        }
        self.server.store.advance_frontier(now);
        self.sweep.run(&self.server, now.wall);
        let has_more = memory::tend(&self.server, now.wall);
        self.idle.note_round(activity, has_more, now.monotonic);
    }
}
