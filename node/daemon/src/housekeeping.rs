//! Periodic work of a node, on one thread, in a round every [`HOUSEKEEPING_INTERVAL`].
//!
//! The steps have this order, since each makes the next one cheaper or more accurate:
//! 1. Persist the mark. This comes first, because workers may be waiting for it. If the disk fails, that is logged
//!    once, and again when it works.
//! 2. Correct the clock, once a second.
//! 3. Advance the frontier, up to which tombstones can be forgotten without a loss.
//! 4. Remove expired values and forget tombstones. Then keep the process within its memory limit, see `memory`.
//! 5. Close idle clients, end an expired pause, and update the rates for INFO and the hot keys.
//! 6. Carry out the requests of operators, see `lone`.
//! 7. Apply renewed certificates, every [`CERTIFICATES_INTERVAL`] and when the configuration is reloaded.
//!
//! While the node is idle, most rounds skip the frontier and the memory limit, see `idle`.
//!
//! # How much is removed at a time
//! The method is that of Redis's active expiry. The thread goes from stripe to stripe and visits some [`SWEEP_VISITS`]
//! entries each time that it holds a stripe's lock. It returns to a stripe while more than a quarter of the visited
//! entries had expired, and stops after [`SWEEP_MAX`] in total. So the effort depends on the number of expired values,
//! stays within a quarter of one core, and delays no command for longer than one hold of a lock.

mod idle;
mod lone;

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread,
    time::Duration,
};

use clock::{Correction, HighWater, Now, State, Time, limits::REANCHOR_INTERVAL};
use meridian_node::{
    mark::Failure,
    memory::{self, MemoryLimiter},
    pause::Paused,
    process::SpareFiles,
    rates::Traffic,
    regions::OperatorRequest,
    server::Server,
};
use node_core::limits::{COLLECT_ITEMS, SWEEP_VISITS};
use tokio::sync::mpsc;

use self::idle::{Activity, Idle};
use crate::{
    certificates::Certificates,
    limits::{CERTIFICATES_INTERVAL, HOUSEKEEPING_INTERVAL, JUMP_WARN_MIN, RATES_INTERVAL, SWEEP_HOLDS_MIN, SWEEP_MAX},
    state::{StateDir, StateDirError},
};

/// The state of the housekeeping thread.
pub(crate) struct Housekeeping {
    server: Arc<Server>,
    /// The state directory with the mark, if there is one.
    dir: Option<StateDir>,
    /// The requests of operators to a lone node.
    requests: Option<mpsc::Receiver<OperatorRequest>>,
    certificates: Certificates,
    marks: HighWater,
    /// Spare files for writes to the state directory.
    spares: SpareFiles,
    reanchored: Duration,
    /// When the certificate files were last checked.
    certificates_at: Duration,
    /// The traffic at the last update of the rates.
    measured: (Duration, Traffic),
    /// The stripe at which the next sweep continues.
    stripe: usize,
    memory: MemoryLimiter,
    idle: Idle,
}

impl Housekeeping {
    /// Takes over the state directory, and persists the first mark, without which no write is covered.
    pub(crate) fn new(server: Arc<Server>, dir: Option<StateDir>, certificates: Certificates) -> Self {
        let marks = HighWater::resume(dir.as_ref().map_or(Time::MAX, |dir| dir.state().mark));
        let reanchored = server.clock.now().monotonic;
        let measured = (reanchored, server.stats.traffic());
        let requests = if server.cluster.is_enabled { None } else { server.regions.take_requests() };
        let mut housekeeping = Self {
            server,
            dir,
            requests,
            certificates,
            marks,
            spares: SpareFiles::new(),
            reanchored,
            certificates_at: reanchored,
            measured,
            stripe: 0,
            memory: MemoryLimiter::default(),
            idle: Idle::default(),
        };
        housekeeping.keep_mark();
        housekeeping
    }

    /// Runs rounds until the node stops.
    pub(crate) fn run(mut self) {
        while !self.server.stopping.is_cancelled() {
            self.round();
            // Fast writers can use up the rest of the margin within one interval.
            thread::park_timeout(HOUSEKEEPING_INTERVAL / if memory::is_pressing(&self.server) { 5 } else { 1 });
        }
        // Connections may still wait for the mark until they have ended.
        while self.server.clients.connected() > 0 {
            self.keep_mark();
            thread::park_timeout(HOUSEKEEPING_INTERVAL);
        }
        self.keep_libraries();
        self.note_superseded();
    }

    fn round(&mut self) {
        self.keep_mark();
        let now = self.server.clock.now();
        if now.monotonic.saturating_sub(self.reanchored) >= REANCHOR_INTERVAL {
            self.reanchored = now.monotonic;
            self.correct_clock();
        }
        self.tend_store(now);
        if let Some(timeout) = self.server.parameters.timeout() {
            self.server.clients.close_idle(now.monotonic, timeout);
        }
        self.server.tracking.follow_lease(self.server.cluster.has_lease(now.monotonic), &self.server.clients);
        self.server.pause.expire(now.monotonic);
        self.server.store.settings().set_keeps_expired(self.server.pause.scope() != Paused::Nothing);
        self.measure(now.monotonic);
        // Keeps `was_complete` current.
        self.server.links.is_complete();
        self.carry_out_requests();
        self.keep_libraries();
        let is_due = now.monotonic.saturating_sub(self.certificates_at) >= CERTIFICATES_INTERVAL;
        if self.server.renew_certificates.swap(false, Relaxed) || is_due {
            self.certificates_at = now.monotonic;
            self.certificates.look();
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

    fn correct_clock(&self) {
        let correction = self.server.clock.reanchor();
        report(correction);
        if let Correction::JumpedAhead(by) = correction {
            self.server.cluster.note_jump(by);
        }
    }

    /// Persists the libraries of functions after a change.
    fn keep_libraries(&self) {
        let Some(dir) = &self.dir else { return };
        let Some(libraries) = self.server.functions.take_unsaved() else { return };
        if let Err(error) = dir.write_libraries(&libraries) {
            tracing::error!(%error, "cannot persist the libraries of functions");
            self.server.functions.note_unsaved();
        }
    }

    /// Updates the rates per second and the peak of memory use.
    fn measure(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.measured.0);
        if elapsed >= RATES_INTERVAL {
            let traffic = self.server.stats.traffic();
            self.server.rates.update(self.measured.1, traffic, elapsed);
            self.server.hot_keys.publish(elapsed, self.server.config.hotkeys.threshold.get());
            self.measured = (now, traffic);
        }
        let used = self.server.store.settings().used_bytes() as u64;
        self.server.peak_bytes.fetch_max(used, Relaxed);
    }

    /// Persists a new mark if it is due.
    fn keep_mark(&mut self) {
        let Some(dir) = &mut self.dir else { return };
        if self.server.mark.goes_back() {
            self.marks = HighWater::resume(Time::ZERO);
        }
        let (store, now) = (&self.server.store, self.server.clock.now());
        let reached = (0..store.stripes()).map(|index| store.lock(index).watermark(now.wall)).max();
        let reached = reached.unwrap_or(Time::ZERO).max(self.server.mark.wanted());
        let Some(mark) = self.marks.poll(now.wall.after(dir.mark_lead()), reached) else { return };
        let state = State { mark, ..dir.state() };
        match self.spares.lend(|| dir.write(state), io_error) {
            Ok(()) => {
                self.marks.persisted(mark);
                if self.server.mark.advance(self.marks.mark()).is_some() {
                    tracing::info!("the state directory can be written again, and this node accepts writes again");
                }
            }
            // The next round tries again.
            Err(error) => {
                // In a cluster a replica may take over; `step_aside` decides that.
                let refuses = !self.server.cluster.is_enabled;
                if self.server.mark.fail(Failure { reason: cause(&error), refuses }) {
                    tracing::error!(%error, "the state directory cannot be written: this node will refuse writes \
                                             until it can");
                }
            }
        }
    }

    fn sweep(&mut self, began: Now) {
        let stripes = self.server.store.stripes();
        // Stripes take turns: locks are not fair, and a waiting command would not get one between two holds.
        let mut due: VecDeque<_> = (0..stripes).map(|step| ((self.stripe + step) % stripes, 1)).collect();
        while let Some((stripe, holds)) = due.pop_front() {
            self.stripe = stripe;
            if self.server.clock.now().monotonic.saturating_sub(began.monotonic) > SWEEP_MAX {
                return;
            }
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

/// Returns the cause of an error for clients, which do not need to know paths.
fn cause(error: &StateDirError) -> String {
    io_error(error).map_or_else(|| error.to_string(), ToString::to_string)
}

const fn io_error(error: &StateDirError) -> Option<&io::Error> {
    match error {
        StateDirError::Io { error, .. } => Some(error),
        _ => None,
    }
}

/// Logs a correction. An operator should notice a clock that was set, but not one that is followed in many small steps.
fn report(correction: Correction) {
    match correction {
        Correction::JumpedAhead(by) if by < JUMP_WARN_MIN => tracing::debug!(?by, "following the system clock"),
        Correction::Slewed | Correction::TooSoon => {}
        Correction::JumpedAhead(by) => tracing::warn!(?by, "the system clock was set forward; following it"),
        Correction::Braked(by) => tracing::warn!(?by, "the system clock was set back; waiting for it"),
        Correction::JumpedBack(by) => tracing::warn!(?by, "the system clock was set back; following it"),
    }
}
