//! The patches of SETBIT, BITFIELD, SETRANGE and APPEND, as members.
//!
//! | name | value |
//! |---|---|
//! | `NARROW` or `WIDE`, first bit (4 bytes), twice the number of bits, plus one if they extend the string | index,
//! bytes |
//! | `APPEND`, stamp, index (4 bytes) | index, least offset, bytes |
//!
//! The *index* orders the patches of one transaction. A later patch of the same bits replaces the earlier one, so a cut
//! needs memory for the bits that were changed, and not for each change.
//!
//! An append goes behind the base and the earlier appends. So those of several regions line up, and one that outlasts a
//! delete leaves no gap. It names an offset only if other patches had made the string longer than that.

use std::ops::Range;

use clock::Stamp;
use node_protocol::limits::VALUE_BYTES_MAX;

use crate::collection::{
    coding::{Reader, put_number},
    leaf::Member,
};

pub(super) const NARROW: u8 = 1;
const WIDE: u8 = 2;
pub(super) const APPEND: u8 = 3;
/// The most bits of a narrow patch: those of the longest integer of BITFIELD.
pub(super) const NARROW_BITS_MAX: usize = 64;

/// The place of a patch among all: its stamp and its index.
pub(super) type Turn = (Stamp, u32);

/// A patch that was read from a member.
#[derive(Clone, Debug)]
pub(super) struct Change<'a> {
    pub(super) turn: Turn,
    pub(super) target: Target,
    pub(super) bytes: &'a [u8],
}

/// Where a patch goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Bits(Range<usize>),
    /// Behind the earlier appends, and not before this offset.
    End(usize),
}

impl<'a> Change<'a> {
    /// Reads a live member. Returns `None` for the base, and for one that is malformed.
    pub(super) fn of(member: Member<'a>) -> Option<Self> {
        let ((&kind, name), mut value) = (member.name.split_first()?, Reader(member.value?));
        let turn = (member.stamp, value.number()?.try_into().ok()?);
        if kind == APPEND {
            return Some(Self { turn, target: Target::End(value.length()?), bytes: value.0 });
        }
        let (start, count) = name.split_first_chunk()?;
        let (start, count) = (u32::from_be_bytes(*start) as usize, Reader(count).length()? / 2);
        let bits = start..start.checked_add(count).filter(|end| count > 0 && end.div_ceil(8) <= VALUE_BYTES_MAX)?;
        let is_valid = kind == kind_of(&bits) && value.0.len() == bits.end.div_ceil(8) - start / 8;
        is_valid.then_some(Self { turn, target: Target::Bits(bits), bytes: value.0 })
    }

    /// Returns the name and the value of the member, in a string of this length.
    pub(super) fn member(&self, length: usize) -> (Vec<u8>, Vec<u8>) {
        let ((stamp, index), mut name, mut value) = (self.turn, Vec::new(), Vec::with_capacity(self.bytes.len() + 8));
        put_number(&mut value, index.into());
        match &self.target {
            Target::Bits(bits) => {
                name.extend(name_from(kind_of(bits), bits.start));
                // Appends rely on an extension, so a later patch of its bits must not replace it.
                put_number(&mut name, 2 * bits.len() as u64 + u64::from(bits.end > 8 * length));
            }
            Target::End(offset) => {
                name.extend([APPEND].into_iter().chain(stamp.to_bytes()).chain(index.to_be_bytes()));
                put_number(&mut value, *offset as u64);
            }
        }
        value.extend_from_slice(self.bytes);
        (name, value)
    }

    pub(super) fn is_narrow(&self) -> bool {
        matches!(&self.target, Target::Bits(bits) if kind_of(bits) == NARROW)
    }

    /// Writes the bits of the patch that lie `within` a range.
    pub(super) fn overwrite(&self, string: &mut Vec<u8>, within: Range<usize>) {
        let Target::Bits(own) = &self.target else { return };
        let bits = own.start.max(within.start)..own.end.min(within.end);
        if !bits.is_empty() {
            set_bits(string, bits.clone(), &self.bytes[bits.start / 8 - own.start / 8..]);
        }
    }
}

/// Copies these bits from the bytes in which they lie. Extends the string if it ends before them.
fn set_bits(string: &mut Vec<u8>, bits: Range<usize>, bytes: &[u8]) {
    let (first, end) = (bits.start / 8, bits.end.div_ceil(8));
    extend_to(string, end);
    let edges = [string[first], string[end - 1]];
    string[first..end].copy_from_slice(&bytes[..end - first]);
    let outside = [!(0xff_u8 >> (bits.start % 8)), (1_u8 << (8 * end - bits.end)) - 1];
    for ((at, former), mask) in [first, end - 1].into_iter().zip(edges).zip(outside) {
        string[at] = string[at] & !mask | former & mask;
    }
}

/// Makes a string at least this long, with room for an eighth more.
pub(super) fn extend_to(string: &mut Vec<u8>, length: usize) {
    if length > string.capacity() {
        string.reserve_exact(length.max(string.len() + string.len() / 8) - string.len());
    }
    if length > string.len() {
        string.resize(length, 0);
    }
}

/// Returns the start of the names of a kind that begin at a bit.
pub(super) const fn name_from(kind: u8, bit: usize) -> [u8; 5] {
    let [a, b, c, d] = (bit as u32).to_be_bytes();
    [kind, a, b, c, d]
}

fn kind_of(bits: &Range<usize>) -> u8 {
    if bits.len() <= NARROW_BITS_MAX { NARROW } else { WIDE }
}
