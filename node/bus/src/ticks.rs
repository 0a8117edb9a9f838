//! Timers that fire together.
//!
//! Waking a thread costs more than most periodic work. So timers fire at multiples of their period in wall time: one
//! wake-up serves all timers of a thread, and the reports of all nodes reach the leader within one round.

use std::time::{Duration, SystemTime};

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// Creates a timer that fires at once, and then at each multiple of `period`. Setting the wall clock does not move it.
pub fn ticks(period: Duration) -> Interval {
    let mut ticks = interval_at(last_tick(period), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// Returns the next multiple of `period`.
pub fn next_tick(period: Duration) -> Instant {
    last_tick(period) + period
}

fn last_tick(period: Duration) -> Instant {
    let (now, wall) = (Instant::now(), SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
    now.checked_sub(Duration::from_nanos_u128(wall.as_nanos() % period.as_nanos())).unwrap_or(now)
}
