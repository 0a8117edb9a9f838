//! A leaf: members, packed into bytes. Small collections, the nodes of large ones and feeds all use this form.
//!
//! ```text
//! leaf   = nothing, or the base stamp (10 bytes) and the members
//! member = tag, extension if the tag asks for it, length of the value unless it is removed, name, value, tally, stamp
//! tag    = class of the stamp (3 bits), removed (1 bit), length of the name (4 bits; 15 asks for an extension)
//! extension = twice the length of the name, plus one if the length of a tally follows
//! ```
//!
//! Stamps are [relative](super::coding) to the base. So a member costs two bytes beyond its name and value, and up to
//! eight more if it was not written together with the first one.

use std::{cmp::Ordering, ops::Range};

use clock::Stamp;
use smallvec::SmallVec;

use super::{
    coding::{Coded, Reader, decode_stamp, put_number, stamp_bytes},
    order::{Order, Spot, number_of},
    tally::Tally,
};

const CLASS_SHIFT: u32 = 5;
const REMOVED: u8 = 1 << 4;
const EXTENDED: u8 = 15;

/// The latest change of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Member<'a> {
    pub(in crate::store) name: &'a [u8],
    /// `None` if the member is removed.
    pub(in crate::store) value: Option<&'a [u8]>,
    pub(in crate::store) stamp: Stamp,
    /// The [increments](super::tally) that make up the value, if there are any. The stamp is then the greatest of
    /// theirs.
    pub(super) tally: &'a [u8],
}

impl<'a> Member<'a> {
    /// Returns a member without increments.
    #[inline]
    pub(super) const fn plain(name: &'a [u8], value: Option<&'a [u8]>, stamp: Stamp) -> Self {
        Self { name, value, stamp, tally: &[] }
    }

    /// Returns whether one of the writes that make up the member meets a condition.
    #[inline]
    pub(super) fn has_write(self, condition: impl Fn(Stamp) -> bool) -> bool {
        condition(self.stamp) || !self.tally.is_empty() && Tally::of(Some(self)).writes().any(condition)
    }

    /// Returns the least stamp that the member keeps.
    #[inline]
    pub(super) fn oldest(self) -> Stamp {
        let tally = (!self.tally.is_empty()).then(|| Tally::of(Some(self)));
        tally.and_then(|tally| tally.writes().chain(tally.terms()).min()).unwrap_or(self.stamp)
    }
}

/// The bytes of a leaf.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Leaf<'a>(pub(super) &'a [u8]);

/// A member whose stamp is not decoded, and its bytes in the leaf.
#[derive(Clone, Debug)]
pub(super) struct Packed<'a> {
    pub(super) name: &'a [u8],
    pub(super) value: Option<&'a [u8]>,
    tally: &'a [u8],
    stamp: &'a [u8],
    pub(super) span: Range<usize>,
}

/// The members of a leaf. They end early if it is malformed.
#[derive(Clone, Debug)]
pub(super) struct Packing<'a> {
    rest: Reader<'a>,
    length: usize,
}

impl<'a> Leaf<'a> {
    #[inline]
    pub(super) fn packed(self) -> Packing<'a> {
        Packing { rest: Reader(self.0.get(Stamp::SIZE..).unwrap_or_default()), length: self.0.len() }
    }

    /// Returns the names and values of the members that are not removed.
    #[inline]
    pub(super) fn live(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        self.packed().filter_map(|packed| Some((packed.name, packed.value?)))
    }

    pub(super) fn members(self) -> impl Iterator<Item = Member<'a>> {
        let base = self.base().unwrap_or(Stamp::ZERO);
        self.packed().map_while(move |packed| packed.unpack(base))
    }

    pub(super) fn unpack(self, packed: &Packed<'a>) -> Member<'a> {
        self.base().and_then(|base| packed.unpack(base)).expect("a stored leaf has valid stamps")
    }

    /// Returns whether the bytes are a leaf, and no stamp in it lies above `greatest`.
    pub(super) fn is_valid(self, greatest: Stamp) -> bool {
        let is_valid = |packed: &Packed<'_>| {
            let member = self.base().and_then(|base| packed.unpack(base));
            member.is_some_and(|member| member.stamp <= greatest && Tally::read(member).is_some())
        };
        self.packed().take_while(is_valid).last().map_or(0, |last| last.span.end) == self.0.len()
    }

    /// Finds a member, or else the offset at which it belongs. Only [`Order::ByValue`] looks at the value.
    #[inline]
    pub(super) fn seek(self, order: Order, name: &[u8], value: &[u8]) -> Result<Packed<'a>, usize> {
        let end = self.0.len();
        if order == Order::Hashed {
            let is_named = |packed: &Packed<'_>| packed.name.last() == name.last() && packed.name == name;
            return self.packed().find(is_named).ok_or(end);
        }
        let wanted = order.spot(name, value);
        for packed in self.packed() {
            let ordered = if order == Order::ByName { packed.name } else { packed.value.unwrap_or_default() };
            match (Spot { number: number_of(ordered), name: packed.name }).cmp(&wanted) {
                Ordering::Less => {}
                Ordering::Equal => return Ok(packed),
                Ordering::Greater => return Err(packed.span.start),
            }
        }
        Err(end)
    }

    #[inline]
    fn base(self) -> Option<Stamp> {
        Stamp::from_bytes(*self.0.first_chunk()?).ok()
    }
}

impl<'a> Packed<'a> {
    #[inline]
    fn unpack(&self, base: Stamp) -> Option<Member<'a>> {
        Some(Member { name: self.name, value: self.value, stamp: decode_stamp(self.stamp, base)?, tally: self.tally })
    }
}

impl<'a> Iterator for Packing<'a> {
    type Item = Packed<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Packed<'a>> {
        let (start, rest) = (self.length - self.rest.0.len(), &mut self.rest);
        let tag = rest.byte()?;
        let (mut name, mut tally) = (usize::from(tag & EXTENDED), 0);
        if tag & EXTENDED == EXTENDED {
            let extension = rest.length()?;
            (name, tally) = (extension >> 1, if extension & 1 == 1 { rest.length()? } else { 0 });
        }
        let value = if tag & REMOVED == 0 { rest.length()? } else { 0 };
        let (name, value, tally) = (rest.bytes(name)?, rest.bytes(value)?, rest.bytes(tally)?);
        let stamp = rest.bytes(stamp_bytes(tag >> CLASS_SHIFT))?;
        let span = start..self.length - rest.0.len();
        Some(Packed { name, value: (tag & REMOVED == 0).then_some(value), tally, stamp, span })
    }
}

/// Appends a member to the leaf that begins at `start`.
pub(super) fn append(bytes: &mut Vec<u8>, start: usize, member: Member<'_>) {
    if bytes.len() == start {
        bytes.extend_from_slice(&member.stamp.to_bytes());
    }
    let (front, stamp) = encode(member, Leaf(&bytes[start..]));
    [&front, member.name, member.value.unwrap_or_default(), member.tally, stamp.bytes()]
        .iter()
        .for_each(|piece| bytes.extend(*piece));
}

/// Puts a member, or nothing, in the place of these bytes of a leaf. The capacity grows in small steps.
pub(super) fn splice(leaf: &mut Vec<u8>, mut span: Range<usize>, member: Option<Member<'_>>) {
    let Some(member) = member else {
        leaf.drain(if span.len() + Stamp::SIZE == leaf.len() { 0..span.end } else { span });
        return;
    };
    if leaf.is_empty() {
        leaf.extend_from_slice(&member.stamp.to_bytes());
        span = Stamp::SIZE..Stamp::SIZE;
    }
    let (front, stamp) = encode(member, Leaf(leaf));
    let pieces = [&front, member.name, member.value.unwrap_or_default(), member.tally, stamp.bytes()];
    let (length, before) = (pieces.iter().map(|piece| piece.len()).sum::<usize>(), leaf.len());
    if length != span.len() {
        let after = before + length - span.len();
        if after > leaf.capacity() {
            leaf.reserve_exact(after - before + (before / 8).min(256));
        }
        leaf.resize(after.max(before), 0);
        leaf.copy_within(span.end..before, span.start + length);
        leaf.truncate(after);
    }
    let mut at = span.start;
    for piece in pieces {
        leaf[at..at + piece.len()].copy_from_slice(piece);
        at += piece.len();
    }
}

/// Returns what stands before the name of a member of this leaf, and after its value.
#[inline]
fn encode(member: Member<'_>, leaf: Leaf<'_>) -> (SmallVec<[u8; 24]>, Coded) {
    let stamp = Coded::new(member.stamp, leaf.base().expect("a leaf begins with its base"));
    let has_tally = !member.tally.is_empty();
    let name = if has_tally { EXTENDED } else { member.name.len().min(EXTENDED.into()) as u8 };
    let mut front = SmallVec::new();
    front.push(stamp.class << CLASS_SHIFT | member.value.map_or(REMOVED, |_| 0) | name);
    if name == EXTENDED {
        put_number(&mut front, (member.name.len() as u64) << 1 | u64::from(has_tally));
    }
    if has_tally {
        put_number(&mut front, member.tally.len() as u64);
    }
    if let Some(value) = member.value {
        put_number(&mut front, value.len() as u64);
    }
    (front, stamp)
}
