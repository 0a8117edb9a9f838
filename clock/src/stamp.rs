//! The version of a write: its time and its origin.
//!
//! A [`Stamp`] has ten bytes: eight of hybrid logical time and two of origin. Stamps are totally ordered, by time first
//! and then by origin if two regions write in the same tick. That order alone decides every conflict in Meridian, so
//! every region reaches the same result.
//!
//! An [`Origin`] is not a region but one *incarnation* of a region: six bits of region, ten of incarnation. A region
//! that resumes with less data than it had (after an empty restart, or a failover to a lagging replica) must take a new
//! incarnation. Otherwise it would claim, under its old name, to have seen records that it lost, and no region would
//! send them again.
//!
//! uhlc's own 24-byte `Timestamp` is never stored or sent. Its `ID` also compares little-endian bytes, so that `0x0100
//! < 0x01`. The origin here compares as a number.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::Time;

/// The number of a region, 1 to 63. Zero is not a region, so a zeroed origin is never valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub struct RegionId(u8);

impl RegionId {
    /// The smallest region id.
    pub const MIN: Self = Self(1);
    /// The greatest region id: six bits.
    pub const MAX: Self = Self(63);

    /// Checks a number from outside.
    ///
    /// # Errors
    /// [`InvalidRegionId`] unless `id` lies in `1..=63`.
    pub const fn new(id: u8) -> Result<Self, InvalidRegionId> {
        if id >= Self::MIN.0 && id <= Self::MAX.0 { Ok(Self(id)) } else { Err(InvalidRegionId(id)) }
    }

    /// Returns the number, 1 to 63.
    pub const fn number(self) -> u8 {
        self.0
    }
}

impl fmt::Display for RegionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl TryFrom<u8> for RegionId {
    type Error = InvalidRegionId;

    fn try_from(id: u8) -> Result<Self, InvalidRegionId> {
        Self::new(id)
    }
}

impl From<RegionId> for u8 {
    fn from(region: RegionId) -> Self {
        region.0
    }
}

/// A number that is not a valid region id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("region id {0} is outside 1..=63")]
pub struct InvalidRegionId(pub u8);

/// One incarnation of a region: 10 bits, incremented each time the region resumes with less data than it had.
///
/// The count wraps after 1,023 incarnations, so serial-number arithmetic (RFC 1982) decides which of two incarnations
/// is younger. That is correct as long as the two are at most 511 incarnations apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "u16", into = "u16")]
pub struct Incarnation(u16);

impl Incarnation {
    /// The first incarnation of a region that has no memory of an earlier one.
    pub const FIRST: Self = Self(0);
    /// The incarnation of a node that issues no stamps: a replica, before it gets an incarnation of its own. No stamp
    /// has it.
    pub const UNBORN: Self = Self(Self::MASK);
    /// The number of distinct values.
    pub const COUNT: u16 = 1 << Self::BITS;
    const BITS: u32 = 10;
    const MASK: u16 = Self::COUNT - 1;

    /// Returns the incarnation with this number, modulo 1,024.
    pub const fn new(number: u16) -> Self {
        Self(number & Self::MASK)
    }

    /// Returns the number, 0 to 1,023.
    pub const fn number(self) -> u16 {
        self.0
    }

    /// Returns the next incarnation, which is never [`UNBORN`](Self::UNBORN).
    #[must_use]
    pub const fn next(self) -> Self {
        let next = Self::new(self.0.wrapping_add(1));
        if next.0 == Self::UNBORN.0 { Self::FIRST } else { next }
    }

    /// Returns whether this incarnation came after `other`.
    pub const fn is_after(self, other: Self) -> bool {
        let ahead = self.0.wrapping_sub(other.0) & Self::MASK;
        ahead != 0 && ahead < (1 << (Self::BITS - 1))
    }

    /// Same as [`is_after`](Self::is_after), if the two are less than 256 incarnations apart. Returns `None` otherwise:
    /// the caller may have missed a few hundred incarnations, and should compare when each incarnation began.
    pub const fn is_surely_after(self, other: Self) -> Option<bool> {
        const SURE: u16 = Incarnation::COUNT / 4;
        match self.0.wrapping_sub(other.0) & Self::MASK {
            0 => Some(false),
            ahead if ahead < SURE => Some(true),
            ahead if ahead > Self::COUNT - SURE => Some(false),
            _ => None,
        }
    }
}

impl From<u16> for Incarnation {
    fn from(number: u16) -> Self {
        Self::new(number)
    }
}

impl From<Incarnation> for u16 {
    fn from(incarnation: Incarnation) -> Self {
        incarnation.0
    }
}

/// The issuer of stamps: a region in one of its incarnations. Two bytes, with the region in the high six bits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin(u16);

impl Origin {
    /// Returns the origin of `region` in this incarnation.
    pub const fn new(region: RegionId, incarnation: Incarnation) -> Self {
        Self((region.number() as u16) << Incarnation::BITS | incarnation.number())
    }

    /// Decodes the two-byte form.
    ///
    /// # Errors
    /// [`InvalidRegionId`] if the region bits are zero.
    pub const fn from_bits(bits: u16) -> Result<Self, InvalidRegionId> {
        match RegionId::new((bits >> Incarnation::BITS) as u8) {
            Ok(_) => Ok(Self(bits)),
            Err(error) => Err(error),
        }
    }

    /// Returns the two-byte form.
    pub const fn bits(self) -> u16 {
        self.0
    }

    /// Returns the region.
    pub const fn region(self) -> RegionId {
        RegionId((self.0 >> Incarnation::BITS) as u8)
    }

    /// Returns the incarnation of the region.
    pub const fn incarnation(self) -> Incarnation {
        Incarnation::new(self.0)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.region(), self.incarnation().number())
    }
}

impl FromStr for Origin {
    type Err = ParseStampError;

    /// Parses the displayed form: `3.7`.
    fn from_str(text: &str) -> Result<Self, ParseStampError> {
        let (region, incarnation) = text.split_once('.').ok_or(ParseStampError)?;
        let region = region.parse().ok().and_then(|region| RegionId::new(region).ok()).ok_or(ParseStampError)?;
        let incarnation: u16 = incarnation.parse().map_err(|_| ParseStampError)?;
        if incarnation < Incarnation::COUNT {
            Ok(Self::new(region, Incarnation::new(incarnation)))
        } else {
            Err(ParseStampError)
        }
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The version of a write. The greater one always wins.
///
/// The derived order compares the fields in this order: time, then origin.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// The time of the write, in hybrid logical time.
    pub time: Time,
    /// The origin of the write.
    pub origin: Origin,
}

impl Stamp {
    /// The size of a stored or sent stamp, in bytes.
    pub const SIZE: usize = 10;
    /// Below every stamp that is ever issued: the floor of a slot that never discarded a tombstone.
    pub const ZERO: Self = Self { time: Time::ZERO, origin: Origin(1 << Incarnation::BITS) };

    /// Returns the greatest stamp with this time.
    #[inline]
    pub fn last_at(time: Time) -> Self {
        Self { time, origin: Origin::from_bits(u16::MAX).expect("the last region has every incarnation") }
    }

    /// Returns the ten bytes, big-endian, so that they sort as the stamps do.
    pub fn to_bytes(self) -> [u8; Self::SIZE] {
        let mut bytes = [0; Self::SIZE];
        bytes[..8].copy_from_slice(&self.time.ntp64().to_be_bytes());
        bytes[8..].copy_from_slice(&self.origin.0.to_be_bytes());
        bytes
    }

    /// Decodes the ten bytes of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    /// [`InvalidRegionId`] if the region of the origin is invalid.
    pub fn from_bytes(bytes: [u8; Self::SIZE]) -> Result<Self, InvalidRegionId> {
        let [time @ .., high, low] = bytes;
        Ok(Self {
            time: Time::from_ntp64(u64::from_be_bytes(time)),
            origin: Origin::from_bits(u16::from_be_bytes([high, low]))?,
        })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}@{}", self.time.ntp64(), self.origin)
    }
}

impl FromStr for Stamp {
    type Err = ParseStampError;

    /// Parses the displayed form: `0123456789abcdef@3.7`.
    fn from_str(text: &str) -> Result<Self, ParseStampError> {
        let (time, origin) = text.split_once('@').ok_or(ParseStampError)?;
        let time = u64::from_str_radix(time, 16).map_err(|_| ParseStampError)?;
        Ok(Self { time: Time::from_ntp64(time), origin: origin.parse()? })
    }
}

/// Text that is not a valid stamp or origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no stamp, which is written 0123456789abcdef@3.7: time in hexadecimal digits, region and incarnation")]
pub struct ParseStampError;

impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{Incarnation, Origin, RegionId, Stamp};
    use crate::Time;

    fn origin(region: u8, incarnation: u16) -> Origin {
        Origin::new(RegionId::new(region).unwrap(), Incarnation::new(incarnation))
    }

    #[test]
    fn region_ids_outside_one_to_sixty_three_are_refused() {
        assert!(RegionId::new(0).is_err());
        assert!(RegionId::new(64).is_err());
        assert_eq!(RegionId::new(63).unwrap(), RegionId::MAX);
        assert!(Origin::from_bits(0x03ff).is_err());
    }

    #[test]
    fn origin_keeps_region_and_incarnation() {
        let origin = origin(63, 1023);
        assert_eq!(origin.region(), RegionId::MAX);
        assert_eq!(origin.incarnation(), Incarnation::new(1023));
        assert_eq!(Origin::from_bits(origin.bits()), Ok(origin));
        assert_eq!(origin.to_string(), "63.1023");
    }

    #[test]
    fn time_decides_before_origin() {
        let early = Stamp { time: Time::from_ntp64(1), origin: origin(9, 0) };
        let late = Stamp { time: Time::from_ntp64(2), origin: origin(1, 0) };
        assert!(early < late);
        assert!(Stamp { origin: origin(1, 0x100), ..early } > Stamp { origin: origin(1, 1), ..early });
    }

    #[test]
    fn bytes_sort_as_stamps_do() {
        let stamps =
            [(1, 1, 0), (1, 1, 256), (1, 2, 0), (2, 1, 0), (1 << 40, 1, 0)].map(|(time, region, incarnation)| Stamp {
                time: Time::from_ntp64(time),
                origin: origin(region, incarnation),
            });
        for pair in stamps.windows(2) {
            assert!(pair[0] < pair[1] && pair[0].to_bytes() < pair[1].to_bytes());
            assert_eq!(Stamp::from_bytes(pair[0].to_bytes()), Ok(pair[0]));
        }
        assert!(Stamp::from_bytes([0; 10]).is_err());
    }

    proptest! {
        #[test]
        fn stamp_survives_the_round_trip_as_text(time: u64, region in 1..64_u8, incarnation in 0..1_024_u16) {
            let stamp = Stamp { time: Time::from_ntp64(time), origin: origin(region, incarnation) };
            prop_assert_eq!(stamp.to_string().parse(), Ok(stamp));
        }
    }

    #[test]
    fn invalid_stamp_text_is_refused() {
        for text in ["", "5", "5@", "@1.0", "5@1", "5@0.1", "5@64.1", "5@1.1024", "x@1.0", "11112222333344445@1.0"] {
            assert!(text.parse::<Stamp>().is_err(), "{text}");
        }
    }

    #[test]
    fn youngest_incarnation_is_found_across_the_wrap() {
        let last = Incarnation::new(1023);
        assert!(last.next().is_after(last));
        assert!(!last.is_after(last.next()));
        assert!(!last.is_after(last));
    }
}
