//! Timers that fire together.
//!
//! Waking a thread costs more than most periodic work. So timers fire at multiples of their period in wall time: one
//! wake-up serves all timers of a thread, and the reports of all nodes reach the leader within one round. Periods are
//! multiples of the [`BEAT`] wherever that is possible.

use std::time::{Duration, SystemTime};

use geo_link::alarm::Alarm;
use tokio::time::Instant;

/// The time between two wake-ups for the periodic work of a cluster: the default of `cluster.report_every`.
pub const BEAT: Duration = Duration::from_millis(100);

/// A timer that fires at once, and then at each multiple of its period. It skips the ticks that it has missed, except
/// for one.
#[derive(Debug)]
pub struct Ticks {
    period: Duration,
    /// The start of its time.
    began: Instant,
    due: Duration,
    alarm: Alarm,
}

impl Ticks {
    /// Waits for the next tick. The future may be dropped at any await.
    pub async fn tick(&mut self) {
        let now = self.began.elapsed();
        if now < self.due {
            self.alarm.until(self.due, now).await;
        }
        self.due = next_tick(self.period) - self.began;
    }
}

/// Creates a timer with this period.
pub fn ticks(period: Duration) -> Ticks {
    Ticks { period, began: Instant::now(), due: Duration::ZERO, alarm: Alarm::default() }
}

/// Returns the next multiple of `period`.
pub fn next_tick(period: Duration) -> Instant {
    // Read first, so that the tick is never early.
    let past = Duration::from_nanos_u128(wall().as_nanos() % period.as_nanos());
    Instant::now() + (period - past)
}

/// Returns the time whose multiples are the ticks.
pub fn wall() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
