//! Tracks whether data arrives from another region, or other regions must relay its writes.

use std::time::Duration;

use clock::Now;

use crate::limits::{DEAF_AFTER, DEAF_HEARTBEATS};

/// When data last arrived from a region, on any of its streams.
///
/// A region can be silent although a link to it is connected: when packets are dropped silently, the connection does
/// not end for seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastHeard {
    /// In monotonic time.
    last: Duration,
}

impl LastHeard {
    /// Starts to wait for a region from which nothing has arrived yet.
    pub(crate) const fn new(now: Now) -> Self {
        Self { last: now.monotonic }
    }

    /// Notes that a stream of the region last received data at `at`, in monotonic time.
    pub(crate) fn hear(&mut self, at: Duration) {
        self.last = self.last.max(at);
    }

    /// Returns whether nothing has arrived for [`DEAF_AFTER`], and for [`DEAF_HEARTBEATS`] of this length.
    pub(crate) fn is_deaf(&self, now: Now, heartbeat: Duration) -> bool {
        now.monotonic >= self.last + DEAF_AFTER.max(heartbeat * DEAF_HEARTBEATS)
    }
}
