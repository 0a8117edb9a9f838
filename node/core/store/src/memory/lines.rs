//! A hash table of handles in which a lookup reads one cache line, after the idea of F14 (Bronson and Shi, 2019).
//!
//! A *line* has twelve buckets, each with a handle and a byte of its key's hash. An entry whose line is full goes to
//! the next line of its sequence, and the full line counts that it was passed. A lookup ends at the first line that
//! nothing has passed. A removal takes the counts back, so it leaves no marks and moves no entry.
//!
//! hashbrown keeps the bytes and the handles apart, which costs two cache misses, and does not tell their addresses for
//! a prefetch. Its sizes also lie just above those of the allocator, which wastes a fifth.
//!
//! The table has a fixed capacity; `segments` decides when it is replaced.

use super::heap::Handle;
use crate::{cpu, records::KeyHash};

/// Buckets per line.
pub(crate) const WAYS: usize = 12;

/// The table. The number of its lines is zero or a power of two.
#[derive(Debug, Default)]
pub(super) struct Lines(Box<[Line]>);

#[derive(Clone, Copy, Debug, Default)]
#[repr(C, align(64))]
struct Line {
    /// The tag of each bucket, zero if it is free. Then four counts of the entries that have passed this line, each for
    /// a quarter of the tags. A count that reaches its maximum stays there.
    tags: [u8; 16],
    handles: [Handle; WAYS],
}

/// The position of a search for one hash.
#[derive(Clone, Copy)]
struct Probe {
    line: usize,
    tag: u8,
}

impl Lines {
    /// Creates the smallest table for this many entries.
    pub(crate) fn with_capacity(entries: usize) -> Self {
        let lines = if entries == 0 { 0 } else { (entries * 8).div_ceil(WAYS * 7).next_power_of_two() };
        Self(vec![Line::default(); lines].into())
    }

    /// Returns how many entries the table takes: seven eighths of its buckets.
    pub(crate) fn capacity(&self) -> usize {
        self.buckets() * 7 / 8
    }

    pub(crate) fn buckets(&self) -> usize {
        self.0.len() * WAYS
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.0)
    }

    pub(crate) fn bucket(&self, index: usize) -> Option<Handle> {
        let (line, way) = (self.0.get(index / WAYS)?, index % WAYS);
        (line.tags[way] != 0).then(|| line.handles[way])
    }

    pub(crate) fn handles(&self) -> impl Iterator<Item = Handle> {
        self.0.iter().flat_map(|line| ways(!cpu::equal_bytes(line.tags, 0)).map(|way| line.handles[way]))
    }

    /// Begins to load the first line for a hash.
    #[inline]
    pub(crate) fn prefetch(&self, hash: KeyHash) {
        if let Some(line) = self.0.get(self.first(hash).line) {
            cpu::prefetch(&line.tags);
        }
    }

    /// Returns the first entry that may have this hash and is `wanted`.
    #[inline(always)]
    pub(crate) fn find(&self, hash: KeyHash, wanted: impl FnMut(Handle) -> bool) -> Option<Handle> {
        self.locate(hash, wanted).map(|(.., handle)| handle)
    }

    /// Returns the entries whose keys may have this hash: all that do, and a few that do not.
    pub(crate) fn with_hash(&self, hash: KeyHash) -> impl Iterator<Item = Handle> {
        let next = |at: &Probe| (self.0[at.line].tags[at.count()] > 0).then(|| self.next(*at));
        let probes = std::iter::successors(Some(self.first(hash)), next).take(self.0.len());
        probes.flat_map(move |at| self.0[at.line].ways_with(at.tag).map(move |way| self.0[at.line].handles[way]))
    }

    /// Adds an entry to a table that is below its capacity.
    pub(crate) fn insert(&mut self, hash: KeyHash, handle: Handle) {
        let mut at = self.first(hash);
        loop {
            let line = &mut self.0[at.line];
            // Not simply the first free bucket: samples take neighbours, which must not be of the same age.
            let free = cpu::equal_bytes(line.tags, 0);
            if let Some(way) = ways(free & u32::MAX << (usize::from(at.tag) % WAYS)).chain(ways(free)).next() {
                (line.tags[way], line.handles[way]) = (at.tag, handle);
                return;
            }
            line.tags[at.count()] = line.tags[at.count()].saturating_add(1);
            at = self.next(at);
        }
    }

    /// Replaces the handle `old` by `new`.
    pub(crate) fn exchange(&mut self, hash: KeyHash, old: Handle, new: Handle) {
        if let Some((line, way, _)) = self.locate(hash, |held| held == old) {
            self.0[line].handles[way] = new;
        }
    }

    /// Removes an entry. Returns whether it was there.
    pub(crate) fn remove(&mut self, hash: KeyHash, handle: Handle) -> bool {
        let Some((line, way, _)) = self.locate(hash, |held| held == handle) else { return false };
        self.0[line].tags[way] = 0;
        let mut at = self.first(hash);
        while at.line != line {
            let count = &mut self.0[at.line].tags[at.count()];
            *count -= u8::from(*count < u8::MAX);
            at = self.next(at);
        }
        true
    }

    /// Returns the line, the way and the handle of the first entry that may have this hash and is `wanted`.
    #[inline(always)]
    fn locate(&self, hash: KeyHash, mut wanted: impl FnMut(Handle) -> bool) -> Option<(usize, usize, Handle)> {
        let mut at = self.first(hash);
        for _ in 0..self.0.len() {
            let line = &self.0[at.line];
            for way in line.ways_with(at.tag) {
                if wanted(line.handles[way]) {
                    return Some((at.line, way, line.handles[way]));
                }
            }
            if line.tags[at.count()] == 0 {
                break;
            }
            at = self.next(at);
        }
        None
    }

    #[inline]
    fn first(&self, hash: KeyHash) -> Probe {
        let hash = hash.spread();
        Probe { line: (hash >> 32) as usize & self.0.len().wrapping_sub(1), tag: ((hash >> 56) as u8).max(1) }
    }

    /// The step is odd, so a sequence reaches every line.
    #[inline]
    fn next(&self, at: Probe) -> Probe {
        Probe { line: (at.line + usize::from(at.tag >> 1 | 1)) & (self.0.len() - 1), ..at }
    }
}

impl Line {
    #[inline(always)]
    fn ways_with(&self, tag: u8) -> impl Iterator<Item = usize> + use<> {
        ways(cpu::equal_bytes(self.tags, tag))
    }
}

impl Probe {
    /// Returns where among the tags of a line the count for this hash is.
    #[inline]
    fn count(self) -> usize {
        WAYS + usize::from(self.tag & 3)
    }
}

/// Returns the ways whose bits are set.
#[inline(always)]
fn ways(bits: u32) -> impl Iterator<Item = usize> {
    let mut bits = bits & ((1 << WAYS) - 1);
    std::iter::from_fn(move || {
        let way = std::num::NonZero::new(bits)?.trailing_zeros() as usize;
        bits &= bits - 1;
        Some(way)
    })
}

const _: () = assert!(size_of::<Line>() == cpu::LINE);

#[cfg(test)]
mod tests {
    use foldhash::fast::FixedState;
    use proptest::{collection::vec, prelude::any, proptest};

    use super::{KeyHash, Lines};
    use crate::memory::heap::Heap;

    proptest! {
        /// Few different hashes make entries pass many lines.
        #[test]
        fn entries_are_found_until_they_are_removed_and_leave_nothing(
            capacity in 0..160_usize, hashes in 1..200_u8, steps in vec(any::<(u8, usize)>(), 0..600),
        ) {
            let (mut lines, mut heap, mut held) = (Lines::with_capacity(capacity), Heap::new(), Vec::new());
            assert!(lines.capacity() >= capacity);
            for (key, pick) in steps {
                let hash = KeyHash::of(&FixedState::with_seed(1), &[key % hashes]);
                if held.len() < lines.capacity() && pick % 4 > 0 {
                    lines.insert(hash, held.push_mut((hash, heap.allocate(16).unwrap())).1);
                } else if !held.is_empty() {
                    let (hash, handle) = held.swap_remove(pick / 4 % held.len());
                    assert!(lines.remove(hash, handle) && !lines.remove(hash, handle));
                }
                assert!(lines.with_hash(hash).all(|found| held.iter().any(|(_, handle)| *handle == found)));
            }
            assert_eq!(lines.handles().count(), held.len());
            for (hash, handle) in held {
                assert_eq!(lines.with_hash(hash).filter(|found| *found == handle).count(), 1);
                assert!(lines.remove(hash, handle));
            }
            assert!(lines.0.iter().all(|line| line.tags == [0; 16]));
        }
    }

    #[test]
    fn more_equal_hashes_than_a_count_holds_are_all_found() {
        let (mut lines, mut heap) = (Lines::with_capacity(600), Heap::new());
        let handles: Vec<_> = (0..600).map(|_| heap.allocate(16).unwrap()).collect();
        handles.iter().for_each(|handle| lines.insert(KeyHash::MAX, *handle));
        assert!(handles.iter().all(|handle| lines.remove(KeyHash::MAX, *handle)));
    }
}
