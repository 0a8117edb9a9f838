//! The names of members. That of a pushed element follows from its stamp, so a leaf need not store it.
//!
//! ```text
//! pushed on the right = 0x80, time and origin of the stamp (10 bytes), index among the pushes with this stamp
//! pushed on the left  = the same, with all bits inverted
//! index               = one byte under 0xf0, or 0xf0 and four bytes
//! ```

use std::ops::Deref;

use clock::{Stamp, Time};

const RIGHT: u128 = 0x80;
/// The bits of a name that follow its stamp, if it is padded to 16 bytes.
const INDEX_BITS: u32 = 40;
const LONG_INDEX: u8 = 0xf0;

/// The name of a member. The tag fills a word, since a copy from an odd offset stalls the processor.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub enum Name<'a> {
    /// Any bytes.
    Bytes(&'a [u8]),
    /// The position that a [`Push`] gives, in the first 12 bytes. The padding of a left position is inverted too.
    Pushed([u8; 16]),
    /// Such a position with a long index.
    PushedLong([u8; 16]),
}

impl Deref for Name<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Pushed(bytes) => &bytes[..12],
            Self::PushedLong(bytes) => bytes,
        }
    }
}

impl<'a, B: AsRef<[u8]> + ?Sized> From<&'a B> for Name<'a> {
    #[inline]
    fn from(bytes: &'a B) -> Self {
        Self::Bytes(bytes.as_ref())
    }
}

/// The addition of an element at an end of a list.
#[derive(Clone, Copy, Debug)]
pub struct Push {
    stamp: Stamp,
    index: u32,
    is_left: bool,
}

impl Push {
    /// Returns the first push of a write whose position lies beyond the `edge` of a list.
    #[inline]
    pub fn beyond(edge: Option<Name<'_>>, stamp: Stamp, is_left: bool) -> Self {
        let (mut push, edge) = (Self { stamp, index: 0, is_left }, edge.map_or(0, |edge| turned(edge, is_left)));
        if let Some(index) = index_in(edge, stamp) {
            // The same script or transaction has pushed before.
            push.index = index.saturating_add(1);
        } else if edge >= push.on_the_right() {
            // The list was restamped, and has positions from a clock that was ahead.
            push.stamp.time = Time::from_ntp64(((edge >> (INDEX_BITS + u16::BITS)) as u64).saturating_add(1));
        }
        push
    }

    /// Returns the push that follows this one in the same write.
    #[must_use]
    pub const fn next(self) -> Self {
        Self { index: self.index.saturating_add(1), ..self }
    }

    /// Returns the position.
    #[inline]
    pub fn name(self) -> Name<'static> {
        let (number, is_long) = (self.on_the_right(), self.index >= LONG_INDEX.into());
        let bytes = if self.is_left { !number } else { number }.to_be_bytes();
        if is_long { Name::PushedLong(bytes) } else { Name::Pushed(bytes) }
    }

    /// Returns what a leaf stores instead of a name, if that follows from this stamp.
    #[inline]
    pub(super) fn code_of(name: Name<'_>, stamp: Stamp) -> Option<u64> {
        let (Name::Pushed([first, ..]) | Name::PushedLong([first, ..])) = name else { return None };
        let is_left = u128::from(first) != RIGHT;
        Some(u64::from(index_in(turned(name, is_left), stamp)?) << 1 | u64::from(is_left))
    }

    #[inline]
    pub(super) const fn from_code(code: u64, stamp: Stamp) -> Self {
        Self { stamp, index: (code >> 1) as u32, is_left: code & 1 == 1 }
    }

    #[inline]
    fn on_the_right(self) -> u128 {
        let index = u128::from(self.index);
        let index =
            if index < LONG_INDEX.into() { index << u32::BITS } else { u128::from(LONG_INDEX) << u32::BITS | index };
        start_of(self.stamp) << INDEX_BITS | index
    }
}

/// Returns the bits of a right position up to its index.
#[inline]
fn start_of(Stamp { time, origin }: Stamp) -> u128 {
    (RIGHT << u64::BITS | u128::from(time.ntp64())) << u16::BITS | u128::from(origin.bits())
}

/// Returns the first 16 bytes of a position as a number, mirrored to the right if it `is_left`.
#[inline]
fn turned(name: Name<'_>, is_left: bool) -> u128 {
    let number = u128::from_be_bytes(match name {
        Name::Pushed(bytes) | Name::PushedLong(bytes) => bytes,
        Name::Bytes(bytes) => std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(u8::MAX * u8::from(is_left))),
    });
    if is_left { !number } else { number }
}

/// Returns the index in a right position, if that has this stamp.
#[inline]
fn index_in(position: u128, stamp: Stamp) -> Option<u32> {
    let short = (position >> u32::BITS) as u8;
    (position >> INDEX_BITS == start_of(stamp)).then_some(if short < LONG_INDEX {
        short.into()
    } else {
        position as u32
    })
}
