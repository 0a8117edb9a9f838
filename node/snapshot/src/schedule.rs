//! When the next snapshot of a schedule is due.

use std::time::Duration;

/// The longest pause after a snapshot that has failed.
const RETRY: Duration = Duration::from_secs(60);

/// A schedule. All times are monotonic.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    interval: Duration,
    due: Duration,
}

impl Schedule {
    /// Creates a schedule with this pause between the end of one snapshot and the beginning of the next.
    pub const fn new(interval: Duration, now: Duration) -> Self {
        Self { interval, due: now.saturating_add(interval) }
    }

    /// Returns whether to begin a snapshot, if anything has changed since the last one.
    pub fn is_due(&self, now: Duration) -> bool {
        now >= self.due
    }

    /// Handles the end of any snapshot, also of one that a client has asked for.
    pub fn handle_end(&mut self, now: Duration, is_saved: bool) {
        self.due = now.saturating_add(if is_saved { self.interval } else { self.interval.min(RETRY) });
    }
}
