//! The entries of one slot, by the hashes of their keys: extendible hashing (Fagin, Nievergelt, Pippenger and Strong,
//! 1979).
//!
//! A hash table that is full moves all its entries into one of twice the size, and every command on its stripe waits.
//! In most slots, which have some hundred entries, that is quick. But a user may put a million keys under one hash tag,
//! and the last doubling of that table would take a tenth of a second. So a table with [`BUCKETS_MAX`] buckets is not
//! doubled. It becomes two *segments*, told apart by the first bit of a hash, and each of them is split by the next bit
//! when it is full. No write moves more than the entries of one segment, however many entries the slot has. In the same
//! way, a segment that has become nearly empty is joined with its other half.
//!
//! A segment holds the hashes that begin with its *prefix*. The [`Directory`] has one place for each prefix of the
//! greatest length in use, and names the segment for it. While there is only one segment there is no directory, and no
//! lookup.
//!
//! Each segment counts its *layouts*: a new one begins whenever entries may have moved. A segment that was split or
//! joined has a different layout from all earlier ones with the same prefix, so that a paused walk can detect the
//! change; see `table`.

use std::{mem, slice};

use super::{
    heap::Handle,
    lines::{Lines, WAYS},
};
use crate::records::KeyHash;

/// The number of buckets at which a table is split instead of doubled. It holds 2,688 entries. In a node with
/// forty million keys most slots stay below that and need no directory.
const BUCKETS_MAX: usize = 256 * WAYS;

/// A table is too large if less than one bucket in this many is in use.
const SPARSE: usize = 16;

/// The number of leading bits of a hash that tell segments apart. When all are in use, with some hundred million
/// entries, tables are doubled again.
pub(super) const PREFIX_BITS: u32 = u16::BITS;

/// All entries of a slot.
#[derive(Debug)]
pub(super) enum Segments {
    /// All entries in one table.
    One(Segment),
    /// The entries in several segments.
    Many(Box<Directory>),
}

/// The segments, and which hashes belong to each.
#[derive(Debug)]
pub(super) struct Directory {
    /// The number of bits in the index of a place.
    depth: u32,
    /// The index of the segment for each place, in the order of hashes.
    places: Vec<u16>,
    /// The segments, in no particular order.
    segments: Vec<Segment>,
    entries: usize,
    bytes: usize,
}

/// The entries whose hashes have the same prefix.
#[derive(Debug)]
pub(super) struct Segment {
    table: Lines,
    len: u32,
    layout: u32,
    /// The prefix of the hashes; the bits beyond `depth` are zero.
    prefix: u16,
    /// The number of bits in the prefix.
    depth: u8,
}

impl Segments {
    pub(crate) fn new() -> Self {
        Self::One(Segment::new(0))
    }

    /// Returns the segment of the hashes with this prefix.
    #[inline]
    pub(crate) fn at(&self, prefix: u16) -> &Segment {
        match self {
            Self::One(segment) => segment,
            Self::Many(directory) => &directory.segments[directory.index(prefix)],
        }
    }

    /// Returns the segment after this one, in the order of hashes.
    pub(crate) fn after(&self, segment: &Segment) -> Option<&Segment> {
        Some(self.at(segment.prefix.checked_add(segment.last_bit()?)?))
    }

    /// Returns the entries whose keys may have this hash: all that do, and a few that do not.
    #[inline]
    pub(crate) fn with_hash(&self, hash: KeyHash) -> impl Iterator<Item = Handle> {
        self.at(hash.prefix()).table.with_hash(hash)
    }

    /// Begins to load the buckets for a hash.
    #[inline]
    pub(crate) fn prefetch(&self, hash: KeyHash) {
        self.at(hash.prefix()).table.prefetch(hash);
    }

    /// Returns the entry with this hash that is `wanted`.
    #[inline(always)]
    pub(crate) fn find(&self, hash: KeyHash, wanted: impl FnMut(Handle) -> bool) -> Option<Handle> {
        self.at(hash.prefix()).table.find(hash, wanted)
    }

    /// Adds an entry.
    #[inline]
    pub(crate) fn insert(&mut self, hash: KeyHash, handle: Handle, rehash: impl Fn(Handle) -> KeyHash) {
        match self {
            Self::One(segment) if !segment.is_to_split() => segment.insert(hash, handle, rehash),
            _ => self.insert_among_many(hash, handle, rehash),
        }
    }

    fn insert_among_many(&mut self, hash: KeyHash, handle: Handle, rehash: impl Fn(Handle) -> KeyHash) {
        if let Self::One(segment) = self {
            *self = Self::Many(Box::new(Directory::of(mem::replace(segment, Segment::new(0)))));
        }
        if let Self::Many(directory) = self {
            directory.insert(hash, handle, rehash);
        }
    }

    /// Replaces the handle `old` by `new`.
    pub(crate) fn exchange(&mut self, hash: KeyHash, old: Handle, new: Handle) {
        let table = match self {
            Self::One(segment) => &mut segment.table,
            Self::Many(directory) => &mut directory.segment_mut(hash.prefix()).table,
        };
        table.exchange(hash, old, new);
    }

    /// Removes an entry, and releases memory if the table is far too large for the rest. Returns whether it released
    /// memory.
    pub(crate) fn remove(&mut self, hash: KeyHash, handle: Handle, rehash: impl Fn(Handle) -> KeyHash) -> bool {
        let has_shrunk = match self {
            Self::One(segment) => {
                segment.remove(hash, handle);
                segment.shrink(rehash)
            }
            Self::Many(directory) => directory.remove(hash, handle, rehash),
        };
        if let Self::Many(directory) = self
            && directory.segments.len() == 1
            && let Some(segment) = directory.segments.pop()
        {
            *self = Self::One(segment);
        }
        has_shrunk
    }

    /// Removes all entries and releases the memory.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Handle> + use<> {
        let layout = self.all().iter().map(|segment| segment.layout).max().unwrap_or_default();
        let (one, many) = match mem::replace(self, Self::One(Segment::new(layout.wrapping_add(1)))) {
            Self::One(segment) => (Some(segment), Vec::new()),
            Self::Many(directory) => (None, directory.segments),
        };
        one.into_iter().chain(many).flat_map(|segment| segment.table.handles().collect::<Vec<_>>())
    }

    pub(crate) fn handles(&self) -> impl Iterator<Item = Handle> {
        self.all().iter().flat_map(|segment| segment.table.handles())
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::One(segment) => segment.len(),
            Self::Many(directory) => directory.entries,
        }
    }

    /// Returns the allocated bytes, except the few of a directory.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::One(segment) => segment.bytes(),
            Self::Many(directory) => directory.bytes,
        }
    }

    /// Returns all segments, in no particular order.
    fn all(&self) -> &[Segment] {
        match self {
            Self::One(segment) => slice::from_ref(segment),
            Self::Many(directory) => &directory.segments,
        }
    }
}

#[cfg(test)]
impl Segments {
    /// # Panics
    /// If the counts or the places are inconsistent.
    pub(crate) fn check(&self) {
        assert!(self.all().iter().all(|segment| segment.buckets() <= BUCKETS_MAX));
        let Self::Many(directory) = self else { return };
        let segments = &directory.segments;
        assert!(segments.len() > 1);
        assert_eq!(directory.entries, segments.iter().map(|segment| segment.len()).sum::<usize>());
        assert_eq!(directory.bytes, segments.iter().map(Segment::bytes).sum::<usize>());
        let mut places = vec![None; 1 << directory.depth];
        for (index, Segment { prefix, depth, .. }) in segments.iter().enumerate() {
            let first = usize::from(*prefix) >> (PREFIX_BITS - directory.depth);
            let those = &mut places[first..first + (1 << (directory.depth - u32::from(*depth)))];
            assert!(those.iter().all(Option::is_none), "two segments cover the same hashes");
            those.fill(Some(index as u16));
        }
        assert_eq!(places, directory.places.iter().copied().map(Some).collect::<Vec<_>>());
    }
}

impl Directory {
    fn of(segment: Segment) -> Self {
        let (entries, bytes) = (segment.len(), segment.bytes());
        Self { depth: 0, places: vec![0], segments: vec![segment], entries, bytes }
    }

    #[inline]
    fn index(&self, prefix: u16) -> usize {
        usize::from(self.places[usize::from(prefix) >> (PREFIX_BITS - self.depth)])
    }

    fn segment_mut(&mut self, prefix: u16) -> &mut Segment {
        let index = self.index(prefix);
        &mut self.segments[index]
    }

    /// Returns the places of a segment.
    fn places_of(&mut self, index: usize) -> &mut [u16] {
        let Segment { prefix, depth, .. } = &self.segments[index];
        let first = usize::from(*prefix) >> (PREFIX_BITS - self.depth);
        &mut self.places[first..first + (1 << (self.depth - u32::from(*depth)))]
    }

    fn insert(&mut self, hash: KeyHash, handle: Handle, rehash: impl Fn(Handle) -> KeyHash) {
        // Nearly all entries may fall into one half, which is then full at once.
        while self.segment_mut(hash.prefix()).is_to_split() {
            self.split(self.index(hash.prefix()), &rehash);
        }
        let segment = self.segment_mut(hash.prefix());
        let before = segment.bytes();
        segment.insert(hash, handle, rehash);
        let after = segment.bytes();
        self.entries += 1;
        self.bytes = self.bytes + after - before;
    }

    fn split(&mut self, index: usize, rehash: impl Fn(Handle) -> KeyHash) {
        if u32::from(self.segments[index].depth) == self.depth {
            self.places = self.places.iter().flat_map(|place| [*place, *place]).collect();
            self.depth += 1;
        }
        let segment = &mut self.segments[index];
        let before = segment.bytes();
        let other = segment.split(rehash);
        self.bytes = self.bytes + segment.bytes() + other.bytes() - before;
        self.segments.push(other);
        let last = self.segments.len() - 1;
        self.places_of(last).fill(last as u16);
    }

    fn remove(&mut self, hash: KeyHash, handle: Handle, rehash: impl Fn(Handle) -> KeyHash) -> bool {
        let index = self.index(hash.prefix());
        let segment = &mut self.segments[index];
        let before = segment.len();
        segment.remove(hash, handle);
        self.entries -= before - segment.len();
        if !segment.is_sparse() {
            return false;
        }
        if let Some(other) = self.other_half(index) {
            self.join(index, other, rehash);
            return true;
        }
        let segment = &mut self.segments[index];
        let before = segment.bytes();
        let has_shrunk = segment.shrink(rehash);
        self.bytes -= before - segment.bytes();
        has_shrunk
    }

    /// Returns the other half of the segment from which this one was split, if both fit easily into one table.
    fn other_half(&self, index: usize) -> Option<usize> {
        let segment = &self.segments[index];
        let other = self.index(segment.prefix ^ segment.last_bit()?);
        let half = &self.segments[other];
        let fits = segment.len() + half.len() <= BUCKETS_MAX / 4;
        (half.depth == segment.depth && fits).then_some(other)
    }

    /// Joins two halves into one segment.
    fn join(&mut self, index: usize, other: usize, rehash: impl Fn(Handle) -> KeyHash) {
        let before = self.segments[index].bytes() + self.segments[other].bytes();
        self.places_of(other).fill(index as u16);
        let half = mem::replace(&mut self.segments[other], Segment::new(0));
        self.segments[index].join(half, rehash);
        self.bytes = self.bytes + self.segments[index].bytes() - before;
        // The last segment moves to the index of the removed one.
        self.segments.swap_remove(other);
        if other < self.segments.len() {
            self.places_of(other).fill(other as u16);
        }
    }
}

impl Segment {
    /// Creates an empty segment for all hashes.
    fn new(layout: u32) -> Self {
        Self { table: Lines::default(), len: 0, layout, prefix: 0, depth: 0 }
    }

    const fn len(&self) -> usize {
        self.len as usize
    }

    pub(crate) const fn layout(&self) -> u32 {
        self.layout
    }

    pub(super) const fn prefix(&self) -> u16 {
        self.prefix
    }

    pub(crate) fn buckets(&self) -> usize {
        self.table.buckets()
    }

    pub(crate) fn bucket(&self, index: usize) -> Option<Handle> {
        self.table.bucket(index)
    }

    /// Returns the last bit of the prefix, which tells the segment from its other half. Its value is also the number of
    /// 16-bit prefixes that the segment covers. `None` if the segment covers all hashes.
    const fn last_bit(&self) -> Option<u16> {
        1_u16.checked_shl(PREFIX_BITS - self.depth as u32)
    }

    /// Returns whether the table has its greatest size and would have to be doubled for one more entry.
    #[inline]
    fn is_to_split(&self) -> bool {
        self.buckets() >= BUCKETS_MAX && self.len() == self.table.capacity() && u32::from(self.depth) < PREFIX_BITS
    }

    fn insert(&mut self, hash: KeyHash, handle: Handle, rehash: impl Fn(Handle) -> KeyHash) {
        if self.len() == self.table.capacity() {
            self.rebuild(self.len() + 1, &self.entries(rehash));
        }
        self.table.insert(hash, handle);
        self.len += 1;
    }

    fn remove(&mut self, hash: KeyHash, handle: Handle) {
        self.len -= u32::from(self.table.remove(hash, handle));
    }

    fn is_sparse(&self) -> bool {
        self.len() * SPARSE < self.buckets()
    }

    /// Releases most of the memory if the table has become far too large for its entries. Returns whether it did. Room
    /// for as many entries again remains, so that the next resize is far off.
    fn shrink(&mut self, rehash: impl Fn(Handle) -> KeyHash) -> bool {
        let is_sparse = self.is_sparse();
        if is_sparse {
            self.rebuild(2 * self.len(), &self.entries(rehash));
        }
        is_sparse
    }

    /// Keeps the entries whose next hash bit is zero, and returns the others.
    fn split(&mut self, rehash: impl Fn(Handle) -> KeyHash) -> Self {
        self.depth += 1;
        let (bit, capacity) = (self.last_bit().unwrap_or_default(), self.table.capacity());
        let mut other = Self { table: Lines::default(), prefix: self.prefix | bit, ..*self };
        let (kept, given): (Vec<_>, Vec<_>) =
            self.entries(rehash).into_iter().partition(|(hash, _)| hash.prefix() & bit == 0);
        self.rebuild(capacity, &kept);
        other.rebuild(capacity, &given);
        other
    }

    /// Adds the entries of the other half.
    fn join(&mut self, other: Self, rehash: impl Fn(Handle) -> KeyHash) {
        self.prefix &= !self.last_bit().unwrap_or_default();
        self.depth -= 1;
        self.layout = self.layout.max(other.layout);
        let entries = [self.entries(&rehash), other.entries(&rehash)].concat();
        self.rebuild(2 * entries.len(), &entries);
    }

    /// Returns all entries with their hashes. Each key is a cache miss; in a loop of their own, these overlap.
    fn entries(&self, rehash: impl Fn(Handle) -> KeyHash) -> Vec<(KeyHash, Handle)> {
        let mut entries = Vec::with_capacity(self.len());
        self.table.handles().for_each(|handle| entries.push((rehash(handle), handle)));
        entries
    }

    /// Begins a new layout with these entries.
    fn rebuild(&mut self, capacity: usize, entries: &[(KeyHash, Handle)]) {
        (self.table, self.len) = (Lines::with_capacity(capacity), entries.len() as u32);
        self.layout = self.layout.wrapping_add(1);
        entries.iter().for_each(|(hash, handle)| self.table.insert(*hash, *handle));
    }

    fn bytes(&self) -> usize {
        self.table.bytes()
    }
}

#[cfg(test)]
mod tests {

    use super::{KeyHash, Segment};

    #[test]
    fn joined_halves_have_a_new_layout() {
        for (layout, other) in [(3, 7), (7, 3)] {
            let half = |prefix, layout| Segment { prefix, depth: 1, ..Segment::new(layout) };
            let (mut joined, other) = (half(0, layout), half(1 << 15, other));
            joined.join(other, |_| KeyHash::ZERO);
            assert_eq!((joined.prefix, joined.depth, joined.layout), (0, 0, 8));
        }
    }
}
