//! Rates per second for INFO, computed from the difference between two totals.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// What clients have caused since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub(crate) calls: u64,
    pub(crate) read_bytes: u64,
    pub(crate) written_bytes: u64,
}

/// Events per second in the last interval.
#[derive(Debug, Default)]
pub struct Rates {
    commands: AtomicU64,
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
}

impl Rates {
    /// Returns the number of commands per second.
    pub(crate) fn commands(&self) -> u64 {
        self.commands.load(Relaxed)
    }

    /// Returns how many bytes clients sent per second.
    pub(crate) fn read_bytes(&self) -> u64 {
        self.read_bytes.load(Relaxed)
    }

    /// Returns how many bytes were sent to clients per second.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Relaxed)
    }

    /// Updates the rates from two totals that are `elapsed` apart.
    pub fn update(&self, before: Traffic, after: Traffic, elapsed: Duration) {
        let per_second = |before: u64, after: u64| {
            let rate = after.saturating_sub(before) as f64 / elapsed.as_secs_f64().max(1e-3);
            rate as u64
        };
        self.commands.store(per_second(before.calls, after.calls), Relaxed);
        self.read_bytes.store(per_second(before.read_bytes, after.read_bytes), Relaxed);
        self.written_bytes.store(per_second(before.written_bytes, after.written_bytes), Relaxed);
    }
}
