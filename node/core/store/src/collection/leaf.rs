//! A leaf: members, packed into bytes. Small collections, the nodes of large ones and feeds all use this form.
//!
//! ```text
//! leaf   = nothing, or the base stamp (10 bytes) and the members
//! member = tag, number if the tag asks for it, length of the value unless it is removed, name, value, tally, stamp
//! tag    = class of the stamp (3 bits), removed (1 bit), length of the name (4 bits)
//! number = after the length 15: twice the real length, plus one if the length of a tally follows
//!        | after the length 14: twice the index of a push, plus one if it was on the left; there is no name
//! ```
//!
//! Stamps are [relative](super::coding) to the base. So a member costs two bytes beyond its name and value, and up to
//! eight more if it was not written together with the first one. A [pushed](super::name) element costs three.

use std::{cmp::Ordering, ops::Range};

use clock::{Stamp, Time};

use super::{
    coding::{Coded, Reader, Short, decode_stamp, put_number, stamp_bytes},
    ending,
    name::{Name, Push},
    order::{Order, Shape, number_of},
    tally::Tally,
};
use crate::{
    cpu::same_key,
    limits::REMOVED_MEMBER_BYTES,
    progress::Trace,
    records::{Expiry, regions_of},
};

const CLASS_SHIFT: u32 = 5;
const REMOVED: u8 = 1 << 4;
const PUSHED: u8 = 14;
const EXTENDED: u8 = 15;
/// A search without marks compares only one of this many members, until it is close.
const STRIDE: usize = 8;

/// The latest change of a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Member<'a> {
    pub(crate) name: Name<'a>,
    /// `None` if the member is removed.
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) stamp: Stamp,
    /// The [increments](super::tally) that make up the value, and its [expiry](ending), if there are any. The stamp is
    /// then the greatest of theirs.
    pub(super) tally: &'a [u8],
}

impl<'a> Member<'a> {
    /// Returns whether two states of a member are equal.
    #[inline]
    pub(super) fn is_same(&self, other: &Member<'_>) -> bool {
        (self.stamp, self.value, self.tally) == (other.stamp, other.value, other.tally)
    }

    /// Returns a member without increments.
    #[inline]
    pub(super) fn plain(name: impl Into<Name<'a>>, value: Option<&'a [u8]>, stamp: Stamp) -> Self {
        Self { name: name.into(), value, stamp, tally: &[] }
    }

    /// Returns whether one of the writes that make up the member meets a condition.
    #[inline]
    pub(super) fn has_write(self, mut condition: impl FnMut(Stamp) -> bool) -> bool {
        condition(self.stamp) || !self.tally.is_empty() && Tally::of(Some(self)).writes().any(condition)
    }

    /// Returns the regions that have made one of those writes, with one bit for each id.
    pub(super) fn authors(self) -> u64 {
        regions_of(Tally::of(Some(self)).writes().chain([self.stamp]).map(|write| write.origin))
    }

    /// Adds the traces that the member of a key leaves.
    ///
    /// A write stays: a region drains a member, and forgets that early. With the time of the drain itself, its trace
    /// would end the writes that were on their way.
    pub(super) fn trace(self, key: Trace, traces: &mut Vec<Trace>) {
        let (tally, authors) = (Tally::of(Some(self)), self.authors());
        let until = |time| key.until(time).of_member(&self.name, authors);
        // Later increments have ended nothing.
        if let Some(reset) = tally.reset().filter(|reset| self.value.is_some() && tally.has_only_grown(reset.time)) {
            return traces.extend(until(reset.time).map(Trace::of_overwrite));
        }
        let Some(shares) = tally.drained_shares() else { return traces.extend(until(self.removed_at())) };
        traces.extend(tally.reset().into_iter().flat_map(|reset| until(reset.time)));
        traces.extend(shares.flat_map(|last| until(last.time).map(move |it| it.of_share(last.origin.region()))));
    }

    /// Returns the member as a plain write with this stamp, unless it is later.
    #[inline]
    pub(super) fn lifted(self, stamp: Stamp) -> Self {
        if self.stamp > stamp || self.stamp == stamp && self.oldest() == stamp { self } else { self.rewritten(stamp) }
    }

    /// Returns a plain write with this stamp that sets the same value and the same expiry.
    #[inline]
    pub(super) fn rewritten(self, stamp: Stamp) -> Self {
        Self { stamp, tally: self.value.map_or(&[], |_| ending::only_expiry(self.tally)), ..self }
    }

    /// Returns the plain write that has set the value of a member without increments.
    pub(super) fn without_tally(self) -> Self {
        Self::plain(self.name, self.value, Tally::of(Some(self)).reset().unwrap_or(self.stamp))
    }

    /// Returns when the member expires, unless it is removed.
    #[inline]
    pub(super) fn expiry(self) -> Option<Expiry> {
        self.value.and(ending::expiry_in(self.tally))
    }

    /// Returns the time at which a member was removed, or has lapsed.
    #[inline]
    pub(super) fn removed_at(self) -> Time {
        ending::lapse_in(self.tally).map_or(self.stamp.time, |lapse| lapse.max(self.stamp.time))
    }

    /// Returns what the member counts for once it is removed, in bytes.
    #[inline]
    pub(super) const fn removed_bytes(name: &[u8]) -> usize {
        name.len() + REMOVED_MEMBER_BYTES
    }

    /// Returns the least stamp that the member keeps.
    #[inline]
    pub(super) fn oldest(self) -> Stamp {
        if self.tally.is_empty() { self.stamp } else { Tally::oldest(self) }
    }
}

/// The bytes of a leaf.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Leaf<'a>(pub(super) &'a [u8]);

/// A member whose stamp is not decoded, and its bytes in the leaf.
#[derive(Clone, Debug)]
pub(super) struct Packed<'a> {
    /// Empty if it follows from a push.
    pub(super) name: &'a [u8],
    push: Option<u64>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) tally: &'a [u8],
    stamp: &'a [u8],
    pub(super) span: Range<usize>,
}

/// The index that a member has or would have in a leaf; and the member, or else the offset at which it belongs.
pub(super) type Sought<'a> = (usize, Result<Packed<'a>, usize>);

/// The members of a leaf. They end early if it is malformed.
#[derive(Clone, Debug)]
pub(super) struct Packing<'a> {
    rest: Reader<'a>,
    length: usize,
}

/// The members of a leaf, with their stamps.
#[derive(Clone, Debug)]
pub(super) struct Unpacking<'a> {
    packing: Packing<'a>,
    base: Stamp,
    lifted: Option<Stamp>,
}

impl<'a> Leaf<'a> {
    #[inline]
    pub(super) fn packed(self) -> Packing<'a> {
        self.packed_from(Stamp::SIZE)
    }

    /// Returns the members from the one at an offset on.
    #[inline]
    pub(super) fn packed_from(self, offset: usize) -> Packing<'a> {
        Packing { rest: Reader(self.0.get(offset..).unwrap_or_default()), length: self.0.len() }
    }

    /// Returns the member that begins at an offset.
    #[inline(always)]
    pub(super) fn packed_at(self, offset: usize) -> Packed<'a> {
        self.packed_from(offset).next().expect("a stored leaf is valid")
    }

    pub(super) fn members(self) -> Unpacking<'a> {
        self.lifted_members(None)
    }

    /// Returns the members, [lifted](Member::lifted) to a stamp.
    pub(super) fn lifted_members(self, lifted: Option<Stamp>) -> Unpacking<'a> {
        Unpacking { packing: self.packed(), base: self.base().unwrap_or(Stamp::ZERO), lifted }
    }

    #[inline(always)]
    pub(super) fn unpack(self, packed: &Packed<'a>) -> Member<'a> {
        self.base().and_then(|base| packed.unpack(base)).expect("a stored leaf has valid stamps")
    }

    /// Returns the bytes from the value of a member on.
    #[inline(always)]
    pub(super) fn onward(self, packed: &Packed<'a>) -> &'a [u8] {
        &self.0[packed.span.end - packed.stamp.len() - packed.tally.len() - packed.value.map_or(0, <[u8]>::len)..]
    }

    /// Returns whether the bytes are a leaf of this shape, and no stamp in it lies above `greatest`.
    pub(super) fn is_valid(self, shape: Shape, greatest: Stamp) -> bool {
        let is_valid = |packed: &Packed<'_>| {
            let member = self.base().and_then(|base| packed.unpack(base));
            let fits = (packed.push.is_none() || shape == Shape::List)
                && (!ending::is_in(packed.tally) || shape == Shape::Hash);
            fits && member.is_some_and(|it| it.stamp <= greatest && (it.tally.is_empty() || Tally::is_valid(it)))
        };
        self.packed().take_while(is_valid).fold(0, |_, packed| packed.span.end) == self.0.len()
    }

    /// Finds a member by its name and the number of its spot. The hashed order needs no number.
    #[inline]
    pub(super) fn seek(self, order: Order, name: &[u8], number: u64) -> Sought<'a> {
        if order != Order::Hashed {
            return self.seek_in_order(order, name, number);
        }
        let (mut rest, mut count) = (self.packed(), 0);
        loop {
            while let Some((own, class, mut after)) = rest.peek_usual()
                && own.last() != name.last()
                && after.bytes(stamp_bytes(class)).is_some()
            {
                (rest.rest, count) = (after, count + 1);
            }
            match rest.next() {
                Some(packed)
                    if packed.name.last() == name.last() && (name.is_empty() || same_key(packed.name, name)) =>
                {
                    return (count, Ok(packed));
                }
                Some(_) => count += 1,
                None => return (count, Err(self.0.len())),
            }
        }
    }

    fn seek_in_order(self, order: Order, name: &[u8], number: u64) -> Sought<'a> {
        let (mut rest, mut index) = (self.packed(), 0);
        while let Some(packed) = rest.next() {
            match self.compare(&packed, order, name, number) {
                Ordering::Less => index += 1,
                Ordering::Equal => return (index, Ok(packed)),
                Ordering::Greater => return (index, Err(packed.span.start)),
            }
            let (mut ahead, is_start) = (rest.clone(), index == 1);
            while is_start && ahead.nth(STRIDE - 1).is_some_and(|it| self.compare(&it, order, name, number).is_lt()) {
                (rest, index) = (ahead.clone(), index + STRIDE);
            }
        }
        (index, Err(self.0.len()))
    }

    /// Compares a member with a spot, in an order that is not hashed.
    #[inline(always)]
    pub(super) fn compare(self, packed: &Packed<'a>, order: Order, name: &[u8], number: u64) -> Ordering {
        if order == Order::ByValue {
            return number_of(packed.value.unwrap_or_default()).cmp(&number).then_with(|| packed.name.cmp(name));
        }
        let own = if packed.push.is_some() { self.unpack(packed).name } else { Name::Bytes(packed.name) };
        number_of(&own).cmp(&number).then_with(|| (*own).cmp(name))
    }

    #[inline]
    fn base(self) -> Option<Stamp> {
        Stamp::from_bytes(*self.0.first_chunk()?).ok()
    }
}

impl<'a> Packed<'a> {
    /// Returns the name and the value, unless the member is removed, or has expired at `now_ms`.
    #[inline(always)]
    pub(super) fn shown(&self, now_ms: u64) -> Option<(&'a [u8], &'a [u8])> {
        let has_expired = now_ms > 0 && ending::expiry_in(self.tally).is_some_and(|expiry| expiry.has_passed(now_ms));
        Some((self.name, self.value.filter(|_| !has_expired)?))
    }

    #[inline(always)]
    fn unpack(&self, base: Stamp) -> Option<Member<'a>> {
        let stamp = decode_stamp(self.stamp, base)?;
        let name = self.push.map_or(Name::Bytes(self.name), |code| Push::from_code(code, stamp).name());
        Some(Member { name, value: self.value, stamp, tally: self.tally })
    }
}

impl<'a> Packing<'a> {
    /// Returns the name of the next member, the class of its stamp, and the bytes from that stamp on. It does so only
    /// for a short, live member without a tally. Passing over one then takes half as long.
    #[inline(always)]
    fn peek_usual(&self) -> Option<(&'a [u8], u8, Reader<'a>)> {
        let (&tag, rest) = self.rest.0.split_first()?;
        let (name, value, body) = match (tag & (REMOVED | EXTENDED), rest) {
            (name, &[value @ ..0x80, ref body @ ..]) if name < PUSHED => (name, value, body),
            (EXTENDED, &[number @ ..0x80, value @ ..0x80, ref body @ ..]) if number & 1 == 0 => {
                (number >> 1, value, body)
            }
            _ => return None,
        };
        let (both, after) = body.split_at_checked(usize::from(name) + usize::from(value))?;
        Some((&both[..name.into()], tag >> CLASS_SHIFT, Reader(after)))
    }

    /// Passes over this many live members, and the removed ones before the next.
    #[inline]
    pub(super) fn after_live(mut self, mut count: usize) -> Self {
        loop {
            let Some(tag) = self.rest.0.first() else { return self };
            let Some(left) = count.checked_sub(usize::from(tag & REMOVED == 0)) else { return self };
            count = left;
            if self.next().is_none() {
                return self;
            }
        }
    }

    /// Returns the names and values of the members that are not removed.
    #[inline]
    pub(super) fn live(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        self.filter_map(|packed| Some((packed.name, packed.value?)))
    }
}

impl<'a> Iterator for Packing<'a> {
    type Item = Packed<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Packed<'a>> {
        let (start, rest) = (self.length - self.rest.0.len(), &mut self.rest);
        let tag = rest.byte()?;
        let (name, tally, push) = match tag & EXTENDED {
            length @ ..PUSHED => (length.into(), 0, None),
            PUSHED => (0, 0, Some(rest.number()?)),
            _ => {
                let number = rest.small_length()?;
                (number >> 1, if number & 1 == 1 { rest.small_length()? } else { 0 }, None)
            }
        };
        let value = if tag & REMOVED == 0 { rest.small_length()? } else { 0 };
        // One check covers all parts, so a reader pays only for those that it uses.
        let body = rest.bytes(name + value + tally + stamp_bytes(tag >> CLASS_SHIFT))?;
        let (body, stamp) = body.split_at(name + value + tally);
        let (body, tally) = body.split_at(name + value);
        let (name, value) = body.split_at(name);
        let span = start..self.length - rest.0.len();
        Some(Packed { name, push, value: (tag & REMOVED == 0).then_some(value), tally, stamp, span })
    }
}

impl Unpacking<'_> {
    /// Passes over the next members that were changed before a time, and decodes only their stamps. Returns how many.
    #[inline]
    pub(super) fn skip_before(&mut self, time: Time) -> usize {
        let (mut ahead, mut count) = (self.packing.clone(), 0);
        while self.lifted.is_none_or(|lifted| lifted.time < time) {
            let stamp = match ahead.peek_usual() {
                Some((_, class, after)) => {
                    ahead.rest = after;
                    ahead.rest.stamp_of(class, self.base)
                }
                None => ahead.next().and_then(|packed| decode_stamp(packed.stamp, self.base)),
            };
            if stamp.is_none_or(|stamp| stamp.time >= time) {
                break;
            }
            (self.packing.rest, count) = (ahead.rest, count + 1);
        }
        count
    }
}

impl<'a> Iterator for Unpacking<'a> {
    type Item = Member<'a>;

    #[inline]
    fn next(&mut self) -> Option<Member<'a>> {
        let member = self.packing.next()?.unpack(self.base)?;
        Some(self.lifted.map_or(member, |stamp| member.lifted(stamp)))
    }
}

/// Appends a member to a leaf.
pub(super) fn append(leaf: &mut Vec<u8>, member: &Member<'_>) {
    append_at(leaf, 0, member);
}

/// Appends a leaf with one member to other bytes.
pub(super) fn append_alone(out: &mut Vec<u8>, member: &Member<'_>) {
    append_at(out, out.len(), member);
}

/// Appends a member to the leaf that begins at an offset.
#[inline(always)]
fn append_at(leaf: &mut Vec<u8>, start: usize, member: &Member<'_>) {
    if leaf.len() == start {
        leaf.extend_from_slice(&member.stamp.to_bytes());
    }
    let Encoded { front, name, stamp, .. } = Encoded::new(member, Leaf(&leaf[start..]));
    let put = |leaf: &mut Vec<u8>, bytes: &[u8]| {
        if !bytes.is_empty() {
            leaf.extend_from_slice(bytes);
        }
    };
    front.put(leaf);
    put(leaf, name);
    put(leaf, member.value.unwrap_or_default());
    put(leaf, member.tally);
    stamp.put(leaf);
}

/// Puts a member in the place of these bytes of a leaf. The capacity grows in small steps.
pub(super) fn splice(leaf: &mut Vec<u8>, mut span: Range<usize>, member: &Member<'_>) {
    if leaf.is_empty() {
        leaf.extend_from_slice(&member.stamp.to_bytes());
        span = Stamp::SIZE..Stamp::SIZE;
    }
    let encoded = Encoded::new(member, Leaf(leaf));
    let [front, name, value, tally, stamp] = encoded.pieces();
    let (length, before) = (front.len() + name.len() + value.len() + tally.len() + stamp.len(), leaf.len());
    if length != span.len() {
        let after = before + length - span.len();
        if after > leaf.capacity() {
            leaf.reserve_exact(after - before + (before / 8).clamp(64, 256));
        }
        leaf.resize(after.max(before), 0);
        if span.end < before {
            leaf.copy_within(span.end..before, span.start + length);
        }
        leaf.truncate(after);
    }
    let mut rest = &mut leaf[span.start..];
    let mut put = |piece: &[u8]| {
        if !piece.is_empty() {
            rest.split_off_mut(..piece.len()).expect("there is room").copy_from_slice(piece);
        }
    };
    put(front);
    put(name);
    put(value);
    put(tally);
    put(stamp);
}

/// A member as a leaf stores it.
struct Encoded<'m> {
    front: Short,
    name: &'m [u8],
    member: &'m Member<'m>,
    stamp: Coded,
}

impl<'m> Encoded<'m> {
    #[inline(always)]
    fn new(member: &'m Member<'m>, leaf: Leaf<'_>) -> Self {
        let stamp = Coded::new(member.stamp, leaf.base().expect("a leaf begins with its base"));
        let (has_tally, mut name, mut front) = (!member.tally.is_empty(), &*member.name, Short::default());
        let tag = stamp.class << CLASS_SHIFT | member.value.map_or(REMOVED, |_| 0);
        if let Some(code) = Push::code_of(member.name, member.stamp).filter(|_| !has_tally) {
            front.extend([tag | PUSHED]);
            put_number(&mut front, code);
            name = &[];
        } else if has_tally || name.len() >= PUSHED.into() {
            front.extend([tag | EXTENDED]);
            put_number(&mut front, (name.len() as u64) << 1 | u64::from(has_tally));
        } else {
            front.extend([tag | name.len() as u8]);
        }
        if has_tally {
            put_number(&mut front, member.tally.len() as u64);
        }
        if let Some(value) = member.value {
            put_number(&mut front, value.len() as u64);
        }
        Self { front, name, member, stamp }
    }

    #[inline(always)]
    fn pieces(&self) -> [&[u8]; 5] {
        [self.front.bytes(), self.name, self.member.value.unwrap_or_default(), self.member.tally, self.stamp.bytes()]
    }
}
