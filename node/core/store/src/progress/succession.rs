//! Succession: in each slot, a primary stamps above every watermark that its predecessors have sent to other regions.
//!
//! So the greatest watermark of a region in a slot holds for all its present and later origins. Two rules ensure that:
//!
//! - A primary promises other regions no time beyond the end of its lease, and none beyond the moment at which another
//!   node begins to take slots over. A successor that lacks some of its writes begins `max_drift` after the lease.
//! - A node stamps above every watermark of its own region that it has got. A planned successor has got one from after
//!   that moment.
//!
//! A lone node has no lease. Its persisted clock mark lies above its watermarks.

use std::{
    sync::atomic::{AtomicU64, Ordering::SeqCst},
    time::Duration,
};

use clock::{Now, Time};

/// The limits that keep the stamps of a region's primaries in order.
#[derive(Debug)]
pub struct Succession {
    /// In nanoseconds of monotonic time.
    promises_until: AtomicU64,
    /// In nanoseconds.
    max_drift: AtomicU64,
}

impl Default for Succession {
    fn default() -> Self {
        Self { promises_until: AtomicU64::new(u64::MAX), max_drift: AtomicU64::new(0) }
    }
}

impl Succession {
    /// Sets the moment of monotonic time beyond which watermarks promise nothing to other regions.
    pub fn promise_until(&self, moment: Duration) {
        self.promises_until.store(nanos(moment), SeqCst);
    }

    /// Sets how far the clocks of the region may differ.
    pub fn set_max_drift(&self, max_drift: Duration) {
        self.max_drift.store(nanos(max_drift), SeqCst);
    }

    /// Returns the latest time that may be promised to another region.
    pub(crate) fn limit(&self, now: Now) -> Time {
        match self.promises_until.load(SeqCst) {
            u64::MAX => Time::MAX,
            until => now.wall.after(Duration::from_nanos(until)).before(now.monotonic),
        }
    }

    /// Returns whether a watermark of this region stems from a correct clock, which may have followed another one that
    /// is ahead. To stamp above any other would spread the fault.
    pub(crate) fn is_plausible(&self, watermark: Time, now: Time) -> bool {
        watermark <= now.after(Duration::from_nanos(self.max_drift.load(SeqCst)).saturating_mul(2))
    }
}

fn nanos(duration: Duration) -> u64 {
    duration.as_nanos().try_into().unwrap_or(u64::MAX)
}
