//! Periodic work of a node, in a round every [`HOUSEKEEPING_INTERVAL`].
//!
//! This thread never waits for a stripe, which a script may hold for seconds; the [`Sweeper`] does the work that has
//! to. The steps of a round:
//! 1. Persist the mark. This comes first, because workers may be waiting for it. If the disk fails, that is logged
//!    once, and again when it works.
//! 2. Correct the clock, once a second.
//! 3. Close idle clients, end an expired pause, and update the rates for INFO and the hot keys.
//! 4. Apply renewed certificates, every [`CERTIFICATES_INTERVAL`] and when the configuration is reloaded.
//! 5. Adapt the size of batches to how scarce the processor is.

mod disk;
mod idle;
mod lone;
mod sweep;
mod sweeper;

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    thread,
    time::Duration,
};

use clock::{Correction, limits::REANCHOR_INTERVAL};
use meridian_node::{
    parts::{pause::Paused, rates::Traffic},
    server::Server,
};

pub(crate) use self::disk::Disk;
use self::{lone::Lone, sweeper::Sweeper};
use crate::{
    certificates::Certificates,
    limits::{CERTIFICATES_INTERVAL, HOUSEKEEPING_INTERVAL, JUMP_WARN_MIN, RATES_INTERVAL},
    state::StateDir,
};

/// The state of the housekeeping thread.
pub(crate) struct Housekeeping {
    server: Arc<Server>,
    /// The state directory with the mark, if there is one.
    disk: Option<Arc<Disk>>,
    certificates: Certificates,
    reanchored: Duration,
    /// When the certificate files were last checked.
    certificates_at: Duration,
    /// The traffic at the last update of the rates.
    measured: (Duration, Traffic),
}

impl Housekeeping {
    /// Takes over the state directory, and persists the first mark, without which no write is covered.
    pub(crate) fn new(server: Arc<Server>, dir: Option<StateDir>, certificates: Certificates) -> (Self, Sweeper) {
        let disk = dir.map(|dir| Arc::new(Disk::new(dir)));
        let lone = (!server.cluster.is_enabled).then(|| Lone::new(server.clone(), disk.clone()));
        let (sweeper, reanchored) = (Sweeper::new(server.clone(), lone), server.clock.now().monotonic);
        let measured = (reanchored, server.stats.traffic());
        let housekeeping = Self { server, disk, certificates, reanchored, certificates_at: reanchored, measured };
        housekeeping.keep_mark();
        (housekeeping, sweeper)
    }

    /// Returns the state directory, which stays locked for as long as the caller keeps it.
    pub(crate) fn disk(&self) -> Option<Arc<Disk>> {
        self.disk.clone()
    }

    /// Runs rounds until the node stops.
    pub(crate) fn run(mut self) {
        let server = self.server.clone();
        while !server.stopping.is_cancelled() {
            self.round();
            let (then, mut turns) = (server.clock.now().monotonic, server.pending_turns());
            let served = server.stats.turns();
            thread::park_timeout(HOUSEKEEPING_INTERVAL);
            if served != server.stats.turns() || server.store.settings().batch_stretch() > 1 {
                server.stretch_batches(server.clock.now().monotonic.saturating_sub(then));
            }
            // Clients that wait for a long turn of their worker are not idle.
            if let Some(timeout) = server.parameters.timeout().filter(|_| turns.is_over()) {
                server.clients.close_idle(then, timeout);
            }
        }
        // Connections may still wait for the mark until they have ended.
        while server.clients.connected() > 0 {
            self.keep_mark();
            thread::park_timeout(HOUSEKEEPING_INTERVAL);
        }
        self.keep_texts();
    }

    fn round(&mut self) {
        self.keep_mark();
        let now = self.server.clock.now();
        if now.monotonic.saturating_sub(self.reanchored) >= REANCHOR_INTERVAL {
            self.reanchored = now.monotonic;
            self.correct_clock();
        }
        self.server.tracking.follow_lease(self.server.cluster.has_lease(now.monotonic), &self.server.clients);
        self.server.pause.expire(now.monotonic);
        self.server.store.settings().set_keeps_expired(self.server.pause.scope() != Paused::Nothing);
        self.measure(now.monotonic);
        self.keep_texts();
        self.server.announce_script_removals();
        let is_due = now.monotonic.saturating_sub(self.certificates_at) >= CERTIFICATES_INTERVAL;
        if self.server.renew_certificates.swap(false, Relaxed) || is_due {
            self.certificates_at = now.monotonic;
            self.certificates.look();
        }
    }

    fn correct_clock(&self) {
        let correction = self.server.clock.reanchor();
        report(correction);
        if let Correction::JumpedAhead(by) = correction {
            self.server.cluster.note_jump(by);
        }
    }

    /// Persists the users, the settings and the libraries of functions after a change.
    fn keep_texts(&self) {
        let Some(disk) = &self.disk else { return };
        if let Err(error) = self.server.users.keep(|users| disk.lock().dir.write_users(users)) {
            tracing::error!(%error, "cannot persist the users");
        }
        let settings = &self.server.settings;
        if let Err(error) = settings.settling.keep(|| disk.lock().dir.write_settings(&settings.texts_now())) {
            tracing::error!(%error, "cannot persist the settings of the region");
        }
        let Some(libraries) = self.server.functions.take_unsaved() else { return };
        if let Err(error) = disk.lock().dir.write_libraries(&libraries) {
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

    fn keep_mark(&self) {
        if let Some(disk) = &self.disk {
            disk.lock().keep_mark(&self.server);
        }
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
