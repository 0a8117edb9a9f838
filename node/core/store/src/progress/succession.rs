//! Succession: in each slot, a primary stamps above every watermark that its predecessors have sent to other regions.
//!
//! So the greatest watermark of a region in a slot holds for all its present and later origins. Two rules ensure that:
//!
//! - A primary promises other regions no time beyond the end of its lease, and none beyond the moment at which another
//!   node begins to take slots over. A successor that lacks some of its writes begins `max_drift` after the lease.
//!   The limit also holds for the watermarks of predecessors that it passes on.
//! - A node stamps above every watermark of its own region that it has got. A planned successor has got one from after
//!   that moment.
//!
//! A lone node has no lease. Its persisted clock mark lies above its watermarks.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use clock::{Now, Time};

/// The limits that keep the stamps of a region's primaries in order.
#[derive(Debug, Default)]
pub struct Succession {
    /// `None` if there is no limit.
    promise: Mutex<Option<Promise>>,
    /// In nanoseconds.
    max_drift: AtomicU64,
}

#[derive(Debug)]
struct Promise {
    /// A moment of monotonic time.
    until: Duration,
    /// The least time that this moment has stood for since it has passed. The clock may be set ahead later.
    passed_at: Time,
}

impl Succession {
    /// Sets the moment of monotonic time beyond which watermarks promise nothing to other regions.
    pub fn promise_until(&self, until: Duration) {
        let mut promise = self.promise.lock().unwrap_or_else(PoisonError::into_inner);
        if promise.as_ref().is_none_or(|promise| promise.until != until) {
            *promise = (nanos(until) < u64::MAX).then_some(Promise { until, passed_at: Time::MAX });
        }
    }

    /// Sets how far the clocks of the region may differ.
    pub fn set_max_drift(&self, max_drift: Duration) {
        self.max_drift.store(nanos(max_drift), SeqCst);
    }

    /// Returns how far the clocks of the region may differ.
    pub fn max_drift(&self) -> Duration {
        Duration::from_nanos(self.max_drift.load(SeqCst))
    }

    /// Returns the latest time that may be promised to another region.
    pub(crate) fn limit(&self, now: Now) -> Time {
        let mut promise = self.promise.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(Promise { until, passed_at }) = &mut *promise else { return Time::MAX };
        let limit = now.wall.after(*until).before(now.monotonic);
        if now.monotonic < *until {
            return limit;
        }
        *passed_at = limit.min(*passed_at);
        *passed_at
    }

    /// Returns whether a watermark of this region stems from a correct clock, which may have followed another one that
    /// is ahead. To stamp above any other would spread the fault.
    pub(crate) fn is_plausible(&self, watermark: Time, now: Time) -> bool {
        watermark <= now.after(self.max_drift().saturating_mul(2))
    }
}

fn nanos(duration: Duration) -> u64 {
    duration.as_nanos().try_into().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::{Now, Time};

    use super::Succession;

    #[test]
    fn limit_that_has_passed_does_not_follow_a_clock_that_is_set_ahead() {
        let (succession, second) = (Succession::default(), Duration::from_secs(1));
        let at = |wall: u64, monotonic| Now { wall: Time::from_unix_ms(wall * 1_000), monotonic: second * monotonic };
        succession.promise_until(second);
        assert_eq!([at(12, 2), at(20, 3)].map(|now| succession.limit(now)), [Time::from_unix_ms(11_000); 2]);
        succession.promise_until(second * 4);
        assert_eq!(succession.limit(at(22, 5)), Time::from_unix_ms(21_000));
    }
}
