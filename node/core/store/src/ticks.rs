//! The clock of LRU. It ticks each second, and also whenever a small share of the memory was evicted.
//!
//! Seconds alone could not order the values of a cache that is replaced within a few of them.

use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use clock::Time;

/// The ticks while as many bytes are evicted as the limit allows.
const TICKS_PER_TURNOVER: usize = 1_024;

/// How many seconds with evictions are remembered. Policy: the older half is thinned, so old idle times are estimates.
const SECONDS_MAX: usize = 1_024;

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct UseClock {
    /// The ticks that evictions have caused.
    ahead: AtomicU64,
    /// The bytes that were evicted since the last of them.
    evicted: AtomicUsize,
    /// All evicted bytes, in units of [`TICKS_PER_TURNOVER`] to the limit. A large value is many units, but one tick.
    turnovers: AtomicU64,
    /// The seconds with such ticks, each with `ahead` at its start.
    past: Mutex<Vec<(u64, u64)>>,
}

impl UseClock {
    #[inline]
    pub(crate) fn reading(&self, now: Time) -> u64 {
        u64::from(now.unix_seconds()) + self.ahead.load(Relaxed)
    }

    /// Returns how many times the limit of memory was evicted.
    #[inline]
    pub(crate) fn turnovers(&self) -> u64 {
        self.turnovers.load(Relaxed) / TICKS_PER_TURNOVER as u64
    }

    /// Notes an eviction under a limit of memory.
    pub(crate) fn note_eviction(&self, bytes: usize, limit: usize, now: Time) {
        if limit == 0 || self.evicted.fetch_add(bytes, Relaxed) + bytes < limit / TICKS_PER_TURNOVER {
            return;
        }
        let units = self.evicted.swap(0, Relaxed).min(limit) * TICKS_PER_TURNOVER / limit;
        self.turnovers.fetch_add(units as u64, Relaxed);
        let (mut past, second) = (self.past(), u64::from(now.unix_seconds()));
        let before = self.ahead.fetch_add(1, Relaxed);
        if past.last().is_none_or(|(last, _)| *last < second) {
            past.push((second, before));
        }
        if past.len() > SECONDS_MAX {
            let mut places = 0..;
            past.retain(|_| places.next().is_some_and(|place| place % 2 == 0 || place > SECONDS_MAX / 2));
        }
    }

    /// Returns how many seconds the last ticks have taken.
    pub(crate) fn seconds_of(&self, ticks: u64, now: Time) -> u64 {
        let (past, then) = (self.past(), self.reading(now).saturating_sub(ticks));
        let next = past.partition_point(|(second, ahead)| second + ahead < then);
        let earliest = next.checked_sub(1).map_or(0, |last| past[last].0);
        u64::from(now.unix_seconds()).saturating_sub(then.saturating_sub(self.ahead_at(&past, next)).max(earliest))
    }

    /// Returns how many ticks the last seconds have had.
    pub(crate) fn ticks_of(&self, seconds: u64, now: Time) -> u64 {
        let (past, then) = (self.past(), u64::from(now.unix_seconds()).saturating_sub(seconds));
        let next = past.partition_point(|(second, _)| *second < then);
        seconds.saturating_add(self.ahead.load(Relaxed) - self.ahead_at(&past, next))
    }

    fn ahead_at(&self, past: &[(u64, u64)], place: usize) -> u64 {
        past.get(place).map_or_else(|| self.ahead.load(Relaxed), |(_, ahead)| *ahead)
    }

    fn past(&self) -> MutexGuard<'_, Vec<(u64, u64)>> {
        self.past.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use clock::Time;

    use super::UseClock;

    #[test]
    fn idle_time_is_in_seconds_however_often_the_clock_has_ticked() {
        let (clock, at) = (UseClock::default(), |second: u64| Time::from_unix_ms(1_800_000_000_000 + 1_000 * second));
        let mut readings = Vec::new();
        for second in 0..100 {
            for _ in 0..second % 3 * 50 {
                readings.push((second, clock.reading(at(second))));
                clock.note_eviction(1, 1, at(second));
            }
            readings.push((second, clock.reading(at(second))));
        }
        for (second, reading) in readings {
            assert_eq!(clock.seconds_of(clock.reading(at(200)) - reading, at(200)), 200 - second);
            assert_eq!(clock.seconds_of(clock.ticks_of(200 - second, at(200)), at(200)), 200 - second);
        }
    }
}
