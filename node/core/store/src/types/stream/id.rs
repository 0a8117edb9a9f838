//! The ids of entries, and how they are generated.
//!
//! A region with peers only generates sequence numbers that end in its own id, in decimal: 2, 102, 202 in region 2. So
//! two regions never generate the same id.

use clock::Time;
use node_protocol::resp::Reply;

/// The distance between the sequence numbers of a region.
const REGION_STEP: u64 = 100;
/// More entries than a stream can get in a millisecond.
const ENTRIES_PER_MS_MAX: u64 = 1_000;

/// The id of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    /// Usually milliseconds since the Unix epoch.
    pub ms: u64,
    /// The number within the millisecond.
    pub sequence: u64,
}

impl Id {
    /// The least id. No entry has it.
    pub const MIN: Self = Self { ms: 0, sequence: 0 };
    /// The greatest id.
    pub const MAX: Self = Self { ms: u64::MAX, sequence: u64::MAX };

    /// Parses `ms-sequence`, or `ms` alone with this `sequence`.
    pub fn parse(text: &[u8], sequence: u64) -> Option<Self> {
        let number = |digits: &[u8]| str::from_utf8(digits).ok()?.parse().ok();
        match memchr::memchr(b'-', text) {
            Some(dash) => Some(Self { ms: number(&text[..dash])?, sequence: number(&text[dash + 1..])? }),
            None => Some(Self { ms: number(text)?, sequence }),
        }
    }

    /// Returns the next greater id.
    pub fn next(self) -> Option<Self> {
        self.as_number().checked_add(1).map(Self::of_number)
    }

    /// Returns the next smaller id.
    pub fn previous(self) -> Option<Self> {
        self.as_number().checked_sub(1).map(Self::of_number)
    }

    /// Writes the id as a reply.
    pub fn write(self, reply: &mut Reply<'_>) {
        let (mut text, mut digits, mut length) = ([b'-'; 41], itoa::Buffer::new(), 0);
        for number in [self.ms, self.sequence] {
            let digits = digits.format(number).as_bytes();
            text[length..][..digits.len()].copy_from_slice(digits);
            length += digits.len() + 1;
        }
        reply.bulk(&text[..length - 1]);
    }

    /// Returns the least greater id from a millisecond on that a region may generate. Without one, any id will do.
    pub(super) fn generate_after(self, ms: u64, region: Option<u64>) -> Option<Self> {
        let least = self.next()?.max(Self { ms, sequence: 0 });
        let Some(region) = region else { return Some(least) };
        match least.sequence.checked_add((region + REGION_STEP - least.region()) % REGION_STEP) {
            Some(sequence) => Some(Self { sequence, ..least }),
            None => Some(Self { ms: least.ms.checked_add(1)?, sequence: region }),
        }
    }

    /// Returns an id of the same millisecond, beyond all that another writer can have generated up to `now_ms`. While
    /// that millisecond is ahead of the clock, a new primary would otherwise repeat the ids that it lacks.
    pub(super) fn leap(self, now_ms: u64) -> Self {
        Self { sequence: self.sequence.max(now_ms.saturating_mul(ENTRIES_PER_MS_MAX * REGION_STEP)), ..self }
    }

    /// Returns an id in the millisecond of a stamp's time, beyond those that writes with earlier stamps have counted up to.
    pub(super) fn beyond(time: Time) -> Self {
        let ms = time.unix_ms();
        Self { ms, sequence: 0 }.leap(1 + time.ntp64().saturating_sub(Time::from_unix_ms(ms).ntp64()))
    }

    /// Returns the region that has generated the id, if one with peers has.
    pub(super) const fn region(self) -> u64 {
        self.sequence % REGION_STEP
    }

    const fn as_number(self) -> u128 {
        (self.ms as u128) << u64::BITS | self.sequence as u128
    }

    const fn of_number(number: u128) -> Self {
        Self { ms: (number >> u64::BITS) as u64, sequence: number as u64 }
    }
}

impl std::fmt::Display for Id {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}-{}", self.ms, self.sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::Id;

    #[test]
    fn generated_id_is_the_least_greater_one_of_its_region() {
        for (last, ms, region, expected) in [
            ("5-7", 6, None, Some("6-0")),
            ("5-7", 4, None, Some("5-8")),
            ("5-7", 6, Some(2), Some("6-2")),
            ("5-1", 5, Some(2), Some("5-2")),
            ("5-2", 5, Some(2), Some("5-102")),
            ("5-163", 5, Some(2), Some("5-202")),
            ("5-18446744073709551615", 5, None, Some("6-0")),
            ("5-18446744073709551602", 5, Some(2), Some("6-2")),
            ("18446744073709551615-18446744073709551602", 5, Some(2), None),
        ] {
            let generated = Id::parse(last.as_bytes(), 0).unwrap().generate_after(ms, region);
            assert_eq!(generated.map(|id| id.to_string()).as_deref(), expected, "{last}");
        }
    }
}
