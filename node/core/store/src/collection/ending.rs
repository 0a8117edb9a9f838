//! The expiry of a field of a hash.
//!
//! An expiry belongs to a *life* of its field, which is named by the oldest write that makes up the value. A later
//! plain write or removal ends that life, and its expiry with it. So a new expiry undoes neither, whatever its own
//! stamp is. Among the expiries of one life the latest wins. An expiry is sent together with the value.
//!
//! Every node lets a field *lapse* by its own clock, and sends nothing. The field then counts as removed, and hides older
//! values until every region is past its expiry. Until then an extension from another region brings it back. Increments
//! with stamps after the expiry stay, and begin the next life.
//!
//! The ending is the first part of a member's [tally](super::tally).
//!
//! ```text
//! ending = 8, expiry, life, stamp | 9, expiry, life, stamp if the field has lapsed | 10, life, stamp for no expiry
//!        | 8, expiry and nothing else, if one write has set the value and the expiry
//! ```

use clock::{Stamp, Time};
use smallvec::SmallVec;

use super::coding::{Reader, put_number, put_stamp};
use crate::records::Expiry;

const EXPIRES: u8 = 8;
const LAPSED: u8 = 9;
const PERSISTS: u8 = 10;

/// The latest change of a field's expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ending {
    pub(super) life: Stamp,
    pub(super) stamp: Stamp,
    pub(super) expiry: Option<Expiry>,
    /// Whether some node has seen the expiry pass.
    pub(super) has_lapsed: bool,
}

/// When the fields of a hash expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expiries {
    pub(crate) first: Expiry,
    /// It never passes if any field has no expiry.
    pub(crate) last: Expiry,
}

impl Ending {
    /// Returns the tally of a member that one write has given its value and this expiry.
    pub(super) fn of_write(expiry: Option<Expiry>) -> SmallVec<u8, 16> {
        let mut tally = SmallVec::new();
        if let Some(expiry) = expiry {
            tally.push(EXPIRES);
            put_number(&mut tally, expiry.unix_ms());
        }
        tally
    }

    /// Reads the ending of a member with this stamp, if it has one. Returns `None` if it is malformed.
    #[inline(always)]
    pub(super) fn read(bytes: &mut Reader<'_>, member: Stamp) -> Option<Option<Self>> {
        if !is_in(bytes.0) {
            return Some(None);
        }
        let form = bytes.byte().filter(|form| *form <= PERSISTS)?;
        let expiry = if form == PERSISTS { None } else { Some(Expiry::at_unix_ms(bytes.number()?)) };
        let is_short = form == EXPIRES && bytes.0.is_empty();
        let (life, stamp) = if is_short { (member, member) } else { (bytes.stamp(member)?, bytes.stamp(member)?) };
        (life <= stamp).then_some(Some(Self { life, stamp, expiry, has_lapsed: form == LAPSED }))
    }

    /// Appends the ending of a member with this stamp.
    pub(super) fn write(&self, out: &mut Vec<u8>, member: Stamp) {
        out.extend([self.expiry.map_or(PERSISTS, |_| if self.has_lapsed { LAPSED } else { EXPIRES })]);
        self.expiry.into_iter().for_each(|expiry| put_number(out, expiry.unix_ms()));
        [self.life, self.stamp].into_iter().for_each(|stamp| put_stamp(out, stamp, member));
    }

    /// Returns the one that wins, or else this one.
    pub(super) fn join(self, other: Self) -> Self {
        if (other.life, other.stamp, other.expiry) > (self.life, self.stamp, self.expiry) { other } else { self }
    }

    /// Returns the stamp up to which the expiry ends the field.
    pub(super) fn end(&self) -> Option<Stamp> {
        Some(self.stamp.max(Stamp::last_at(last_time_of(self.expiry?))))
    }
}

impl Expiries {
    /// Those of a hash in which nothing expires.
    pub(super) const NONE: Self = Self { first: Expiry::at_unix_ms(u64::MAX), last: Expiry::at_unix_ms(u64::MAX) };
    /// The number of bytes that they take in an entry.
    pub(super) const SIZE: usize = 16;

    pub(super) fn to_bytes(self) -> [u8; Self::SIZE] {
        (u128::from(self.first.unix_ms()) << u64::BITS | u128::from(self.last.unix_ms())).to_le_bytes()
    }

    pub(super) const fn from_bytes(bytes: [u8; Self::SIZE]) -> Self {
        let both = u128::from_le_bytes(bytes);
        Self { first: Expiry::at_unix_ms((both >> u64::BITS) as u64), last: Expiry::at_unix_ms(both as u64) }
    }
}

/// Returns whether a tally has an ending.
#[inline]
pub(super) fn is_in(tally: &[u8]) -> bool {
    tally.first().is_some_and(|form| *form >= EXPIRES)
}

/// Returns the expiry that readers see in a tally.
#[inline]
pub(super) fn expiry_in(tally: &[u8]) -> Option<Expiry> {
    Reader(tally.strip_prefix(&[EXPIRES])?).number().map(Expiry::at_unix_ms)
}

/// Returns the time at which the field with this tally has lapsed, if it has.
#[inline]
pub(super) fn lapse_in(tally: &[u8]) -> Option<Time> {
    Reader(tally.strip_prefix(&[LAPSED])?).number().map(|ms| last_time_of(Expiry::at_unix_ms(ms)))
}

/// Returns what is left of a tally if its member becomes a plain write with the same expiry.
#[inline]
pub(super) fn only_expiry(tally: &[u8]) -> &[u8] {
    let Some(mut rest) = tally.strip_prefix(&[EXPIRES]).map(Reader) else { return &[] };
    rest.number().map_or(&[], |_| &tally[..tally.len() - rest.0.len()])
}

/// Returns the last time at which an expiry has not passed.
fn last_time_of(expiry: Expiry) -> Time {
    Time::from_ntp64(Time::from_unix_ms(expiry.unix_ms().saturating_add(1)).ntp64() - 1)
}
