//! The 24 bits that an entry stores about its use.
//!
//! For LRU they are the [tick](crate::ticks) of its last use. For LFU they are, in Redis's encoding, the minute of the
//! last decay (16 bits) and a logarithmic counter (8 bits). For S3-FIFO they count uses and name a ticket.
//!
//! Evictions make [minutes pass](crate::ticks), too. Otherwise a cache that is replaced within seconds would fill up
//! with values that were used twice, long ago.

use clock::Time;

use crate::settings::{Settings, Usage};

/// The counter of a new entry, which keeps it from being the first to be evicted; Redis's `LFU_INIT_VAL`.
pub(super) const LFU_START: u32 = 5;

pub(super) const ACCESS_MASK: u32 = 0x00ff_ffff;

/// The mask of the minutes in the LFU encoding.
const MINUTE_MASK: u32 = 0xffff;

/// How far ahead of the reader's clock a use may be recorded, in ticks or minutes: more than the clocks of workers
/// differ.
const AHEAD_MAX: u32 = 60;

/// The most uses that S3-FIFO counts, in the lowest bits.
pub(super) const USES_MAX: u32 = 3;

/// A xorshift generator (Marsaglia, 2003), for the odds of LFU counting.
#[derive(Debug)]
pub(super) struct Random(u64);

impl Random {
    /// Creates a generator. `seed` must not be zero.
    pub(crate) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    const fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }
}

/// What eviction knows about the use of an entry. The policy determines which of the two fields is meaningful.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// Seconds since the last use.
    pub idle_seconds: u64,
    /// The logarithmic count of uses, 0 to 255, after decay.
    pub frequency: u8,
}

impl Access {
    pub(crate) fn of(bits: u32, now: Time, settings: &Settings) -> Self {
        Self {
            idle_seconds: settings.use_clock.seconds_of(idle_ticks(bits, now, settings), now),
            frequency: decayed(bits, now, settings) as u8,
        }
    }
}

/// What another server knew about the use of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PastUse {
    /// See [`Access::idle_seconds`].
    IdleSeconds(u64),
    /// See [`Access::frequency`].
    Frequency(u8),
}

impl PastUse {
    /// Returns the access bits; `None` if the policy has no use for this.
    pub(crate) fn bits(self, now: Time, settings: &Settings) -> Option<u32> {
        match (self, settings.usage()) {
            (Self::IdleSeconds(seconds), Usage::Time) => {
                // An age of almost a whole cycle would count as none.
                let ticks = settings.use_clock.ticks_of(seconds, now).min((ACCESS_MASK / 2).into());
                Some(lru_clock(now, settings).wrapping_sub(ticks as u32) & ACCESS_MASK)
            }
            (Self::Frequency(count), Usage::Frequency) => Some(lfu_minute(now, settings) << 8 | u32::from(count)),
            _ => None,
        }
    }
}

/// Returns the access bits of a new entry.
pub(crate) fn fresh(now: Time, settings: &Settings) -> u32 {
    if settings.usage() == Usage::Frequency {
        lfu_minute(now, settings) << 8 | LFU_START
    } else {
        lru_clock(now, settings)
    }
}

/// Returns the ticks since an entry was used.
pub(super) fn idle_ticks(bits: u32, now: Time, settings: &Settings) -> u64 {
    elapsed(lru_clock(now, settings), bits, ACCESS_MASK).into()
}

/// Returns the access bits of an entry that is being used.
#[inline]
pub(super) fn touched(bits: u32, now: Time, random: &mut Random, settings: &Settings) -> u32 {
    match settings.usage() {
        Usage::Time => lru_clock(now, settings),
        Usage::Queues => bits + u32::from(bits & USES_MAX != USES_MAX),
        Usage::Frequency => counted(bits, now, random, settings),
    }
}

/// Returns the access bits for LFU of an entry that is being used.
fn counted(bits: u32, now: Time, random: &mut Random, settings: &Settings) -> u32 {
    let counter = decayed(bits, now, settings);
    let base = u64::from(counter.saturating_sub(LFU_START));
    // The probability is 1 in base * factor + 1, as in Redis.
    let odds = base * u64::from(settings.lfu_log_factor()) + 1;
    let counter = if counter < 255 && random.next().is_multiple_of(odds) { counter + 1 } else { counter };
    lfu_minute(now, settings) << 8 | counter
}

#[inline]
fn lru_clock(now: Time, settings: &Settings) -> u32 {
    settings.use_clock.reading(now) as u32 & ACCESS_MASK
}

fn lfu_minute(now: Time, settings: &Settings) -> u32 {
    (now.unix_seconds() / 60).wrapping_add(settings.ageing.minutes()) & MINUTE_MASK
}

/// Returns how far a clock that counts modulo `mask + 1` has advanced since `then`.
///
/// Workers read the time once per turn, so an entry may have been used a moment after the `now` of the worker that
/// examines it. A difference of almost a whole cycle therefore means that `then` lies ahead, and counts as zero.
const fn elapsed(now: u32, then: u32, mask: u32) -> u32 {
    let elapsed = now.wrapping_sub(then) & mask;
    if elapsed > mask - AHEAD_MAX { 0 } else { elapsed }
}

/// Returns the LFU counter, less one for each decay period since it was last written.
pub(super) fn decayed(bits: u32, now: Time, settings: &Settings) -> u32 {
    let periods = elapsed(lfu_minute(now, settings), bits >> 8, MINUTE_MASK)
        .checked_div(settings.lfu_decay_minutes())
        .unwrap_or(0);
    (bits & 0xff).saturating_sub(periods)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::Time;

    use super::{Access, Random, counted, fresh};
    use crate::{EvictionPolicy, Settings};

    const NOON: Time = Time::from_unix_ms(1_800_000_000_000);

    #[test]
    fn use_recorded_by_a_clock_that_is_ahead_counts_as_recent() {
        let (settings, ahead) = (Settings::default(), NOON.after(Duration::from_secs(1)));
        assert_eq!(Access::of(fresh(ahead, &settings), NOON, &settings).idle_seconds, 0);
        assert_eq!(Access::of(fresh(NOON, &settings), ahead, &settings).idle_seconds, 1);
        settings.set_policy(EvictionPolicy::AllKeysLfu);
        let next_minute = NOON.after(Duration::from_secs(60));
        let started = Access::of(fresh(next_minute, &settings), next_minute, &settings).frequency;
        assert_eq!(Access::of(fresh(next_minute, &settings), NOON, &settings).frequency, started);
    }

    #[test]
    fn lfu_counts_grow_logarithmically_and_decay_with_idle_minutes() {
        let (settings, mut random) = (Settings::default(), Random::new(7));
        settings.set_policy(EvictionPolicy::AllKeysLfu);
        let mut bits = fresh(NOON, &settings);
        let mut counts = Vec::new();
        for uses in 1..=1_000_000_u32 {
            bits = counted(bits, NOON, &mut random, &settings);
            if [100, 1_000, 10_000, 100_000, 1_000_000].contains(&uses) {
                counts.push(Access::of(bits, NOON, &settings).frequency);
            }
        }
        // Redis documents 10, 18, 49, 142 and 255 for its default factor ("Key eviction", LFU tuning).
        for (count, documented) in counts.iter().zip([10_u8, 18, 49, 142, 255]) {
            assert!(count.abs_diff(documented) <= documented / 4 + 3, "{counts:?}");
        }
        let later = Access::of(bits, NOON.after(Duration::from_secs(600)), &settings).frequency;
        assert_eq!(later, counts[4] - 10);
    }
}
