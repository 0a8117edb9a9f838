//! Points in time, as types that cannot be mixed up with other numbers.
//!
//! [`Time`] is NTP64 as uhlc uses it: seconds since the Unix epoch in the high 32 bits, a binary fraction in the low
//! 32, of which the last four bits are the logical counter. The same type holds physical and hybrid logical time, since
//! the latter is the former with a counter in its last bits. [`Offset`] is the signed difference of two clocks, while a
//! `Duration` has no sign. [`Now`] is one reading of the clocks. It is taken once per turn of a loop and passed down as
//! an argument: no core reads the clock itself.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

/// A point in time: NTP64, 2^-32 s per unit, since the Unix epoch.
///
/// Valid until the year 2106. Arithmetic saturates.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Time(u64);

impl Time {
    /// The Unix epoch. Below every stamp.
    pub const ZERO: Self = Self(0);
    /// The greatest representable time.
    pub const MAX: Self = Self(u64::MAX);

    /// Creates a time from the raw NTP64 number.
    pub const fn from_ntp64(ntp64: u64) -> Self {
        Self(ntp64)
    }

    /// Returns the raw NTP64 number.
    pub const fn ntp64(self) -> u64 {
        self.0
    }

    /// Returns the start of a millisecond since the Unix epoch, or [`MAX`](Self::MAX) if that is past 2106.
    pub const fn from_unix_ms(ms: u64) -> Self {
        let seconds = ms / 1_000;
        if seconds > u32::MAX as u64 {
            return Self::MAX;
        }
        // Rounded up, so that `unix_ms` returns the same millisecond.
        Self((seconds << 32) + ((ms % 1_000) << 32).div_ceil(1_000))
    }

    /// Returns whole milliseconds since the Unix epoch, rounded down.
    pub const fn unix_ms(self) -> u64 {
        (self.0 >> 32) * 1_000 + (((self.0 & 0xffff_ffff) * 1_000) >> 32)
    }

    /// Returns whole seconds since the Unix epoch, rounded down.
    pub const fn unix_seconds(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// Returns the point that lies `duration` after the Unix epoch, rounded down.
    pub const fn from_unix(duration: Duration) -> Self {
        if duration.as_secs() > u32::MAX as u64 {
            return Self::MAX;
        }
        Self((duration.as_secs() << 32) | (((duration.subsec_nanos() as u64) << 32) / 1_000_000_000))
    }

    /// Returns the time since the Unix epoch, rounded down to a nanosecond.
    pub const fn unix(self) -> Duration {
        Duration::new(self.0 >> 32, (((self.0 & 0xffff_ffff) * 1_000_000_000) >> 32) as u32)
    }

    /// Returns the time since `earlier`, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Self(self.0.saturating_sub(earlier.0)).unix()
    }

    /// Returns this point, moved later.
    #[must_use]
    pub const fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(Self::from_unix(duration).0))
    }

    /// Returns this point, moved earlier.
    #[must_use]
    pub const fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(Self::from_unix(duration).0))
    }

    /// Returns how far this point is ahead of `other`; negative if it is behind.
    pub const fn offset_from(self, other: Self) -> Offset {
        // 136 years are 4.3e18 ns, so neither cast can wrap.
        if self.0 >= other.0 {
            Offset(self.since(other).as_nanos() as i64)
        } else {
            Offset(-(other.since(self).as_nanos() as i64))
        }
    }

    /// Returns this point on a clock that is ahead by `offset`.
    #[must_use]
    pub const fn shifted(self, offset: Offset) -> Self {
        if offset.0 >= 0 { self.after(offset.magnitude()) } else { self.before(offset.magnitude()) }
    }

    /// Returns the next representable point, one unit later.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:08x}", self.0 >> 32, self.0 & 0xffff_ffff)
    }
}

/// How far one clock is ahead of another, in nanoseconds; negative if it is behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Offset(i64);

impl Offset {
    /// Two clocks that agree.
    pub const ZERO: Self = Self(0);

    /// Creates an offset from nanoseconds.
    pub const fn from_nanos(nanos: i64) -> Self {
        Self(nanos)
    }

    /// Returns the offset of a clock that is ahead by `duration`, capped at 292 years.
    pub fn ahead(duration: Duration) -> Self {
        Self(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
    }

    /// Returns the offset of a clock that is behind by `duration`, capped at 292 years.
    pub fn behind(duration: Duration) -> Self {
        Self(-Self::ahead(duration).0)
    }

    /// Returns the offset in nanoseconds.
    pub const fn nanos(self) -> i64 {
        self.0
    }

    /// Returns the offset in seconds, the unit of metrics.
    pub fn seconds(self) -> f64 {
        self.0 as f64 / 1e9
    }

    /// Returns the absolute difference between the clocks.
    pub const fn magnitude(self) -> Duration {
        Duration::from_nanos(self.0.unsigned_abs())
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { '-' } else { '+' };
        write!(f, "{sign}{:?}", self.magnitude())
    }
}

/// One reading of the clocks, for one turn of a loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Wall time, used for stamps and expiries. Close to the system's clock, but slewed: it may jump forward, and goes
    /// back only if the system clock is set back a long way.
    pub wall: Time,
    /// Time since an arbitrary start in this process, used for timeouts and intervals. Never goes back.
    pub monotonic: Duration,
}

impl Now {
    /// Returns the wall time in milliseconds since the Unix epoch, the unit of Redis expiries.
    pub const fn unix_ms(self) -> u64 {
        self.wall.unix_ms()
    }

    /// Returns the next multiple of `interval` in monotonic time. Timers that use it share their wake-ups.
    pub fn next_tick(self, interval: Duration) -> Duration {
        let past = self.monotonic.as_nanos().checked_rem(interval.as_nanos()).unwrap_or_default();
        self.monotonic + interval - Duration::from_nanos_u128(past)
    }

    /// Returns this reading with both clocks moved on by `duration`. Simulations use it to advance time.
    #[must_use]
    pub const fn after(self, duration: Duration) -> Self {
        Self { wall: self.wall.after(duration), monotonic: self.monotonic.saturating_add(duration) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Offset, Time};

    #[test]
    fn milliseconds_survive_the_round_trip() {
        for ms in (0..5_000).chain(1_700_000_000_000..1_700_000_002_000) {
            assert_eq!(Time::from_unix_ms(ms).unix_ms(), ms);
        }
    }

    #[test]
    fn arithmetic_saturates() {
        assert_eq!(Time::from_unix_ms(u64::MAX), Time::MAX);
        assert_eq!(Time::MAX.after(Duration::from_secs(1)), Time::MAX);
        assert_eq!(Time::ZERO.before(Duration::from_secs(1)), Time::ZERO);
        assert_eq!(Time::ZERO.since(Time::MAX), Duration::ZERO);
    }

    #[test]
    fn since_returns_the_added_duration() {
        let start = Time::from_unix_ms(1_700_000_000_123);
        let later = start.after(Duration::from_millis(250));
        assert!(later.since(start).abs_diff(Duration::from_millis(250)) < Duration::from_nanos(2));
    }

    #[test]
    fn offsets_keep_their_sign() {
        let here = Time::from_unix_ms(1_700_000_000_000);
        let there = here.shifted(Offset::behind(Duration::from_secs(3)));
        assert_eq!(there.offset_from(here).nanos(), -3_000_000_000);
        assert_eq!(here.offset_from(there), Offset::ahead(Duration::from_secs(3)));
        assert_eq!(there.offset_from(here).to_string(), "-3s");
        assert_eq!(Time::ZERO.offset_from(Time::MAX).magnitude(), Time::MAX.unix());
    }
}
