//! The clocks of eviction. Real time alone is too slow for a cache that is replaced within seconds.
//!
//! That of LRU ticks each second, and also whenever a small share of the memory was evicted. That of LFU ticks each
//! minute, and also while values with old uses leave new ones no time to be used.

use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use clock::Time;

use crate::cpu::Apart;

/// The ticks while as many bytes are evicted as the limit allows.
const TICKS_PER_TURNOVER: usize = 1_024;

/// How many seconds with evictions are remembered. Policy: the older half is thinned, so old idle times are estimates.
const SECONDS_MAX: usize = 1_024;

/// The cache is crowded while this many samples in a row have had a use that still counts.
const CROWDED_FROM: usize = 10;

/// A minute of LFU passes after one sample of a crowded cache for this many values. These two numbers are fitted to the
/// traces of `docs/benchmarks.md`, for at least as many hits as Valkey has.
const VALUES_PER_CROWDED_SAMPLE: usize = 4;

/// The minutes that LFU counts in addition to the real ones. Races between workers only lose a few samples.
#[derive(Debug, Default)]
pub(crate) struct Ageing {
    minutes: Apart<AtomicU32>,
    /// The samples since the last one without a use.
    used_in_a_row: AtomicUsize,
    /// The samples of a crowded cache in this minute.
    crowded: AtomicUsize,
    /// How many of them make it worth counting the values again.
    due: AtomicUsize,
}

impl Ageing {
    #[inline]
    pub(crate) fn minutes(&self) -> u32 {
        self.minutes.load(Relaxed)
    }

    /// Notes for each of some samples whether it has a use that still counts.
    pub(crate) fn note_samples(&self, are_used: impl Iterator<Item = bool>) {
        let (mut in_a_row, mut crowded) = (self.used_in_a_row.load(Relaxed), 0);
        for is_used in are_used {
            in_a_row = if is_used { CROWDED_FROM.min(in_a_row + 1) } else { 0 };
            crowded += usize::from(in_a_row == CROWDED_FROM);
        }
        self.used_in_a_row.store(in_a_row, Relaxed);
        self.crowded.fetch_add(crowded, Relaxed);
    }

    /// Lets a minute pass if it is time for that. It seldom calls `values`, which counts what may be evicted.
    pub(crate) fn tend(&self, values: impl FnOnce() -> usize) {
        let crowded = self.crowded.load(Relaxed);
        if crowded > self.due.load(Relaxed) {
            let due = values() / VALUES_PER_CROWDED_SAMPLE;
            let has_passed = crowded > due && self.crowded.swap(0, Relaxed) > due;
            self.minutes.fetch_add(has_passed.into(), Relaxed);
            self.due.store(if has_passed { 0 } else { due.min(2 * crowded) }, Relaxed);
        }
    }
}

/// The clock of LRU.
#[derive(Debug, Default)]
pub(crate) struct UseClock {
    /// The ticks that evictions have caused.
    ahead: AtomicU64,
    /// The bytes that were evicted since the last of them.
    evicted: Apart<AtomicUsize>,
    /// The seconds with such ticks, each with `ahead` at its start.
    past: Mutex<Vec<(u64, u64)>>,
}

impl UseClock {
    #[inline]
    pub(crate) fn reading(&self, now: Time) -> u64 {
        u64::from(now.unix_seconds()) + self.ahead.load(Relaxed)
    }

    /// Notes an eviction under a limit of memory.
    pub(crate) fn note_eviction(&self, bytes: usize, limit: usize, now: Time) {
        if limit == 0 || self.evicted.fetch_add(bytes, Relaxed) + bytes < limit / TICKS_PER_TURNOVER {
            return;
        }
        self.evicted.store(0, Relaxed);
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
