//! The table of one slot: four bytes per entry, and the state of the slot as a whole.
//!
//! A node keeps one small table per slot rather than one large one, so a table that grows moves some hundred entries at
//! most, which causes no noticeable wait. A table that becomes large all the same is split into segments (see
//! `segments`). Tables hold heap handles; keys are compared in the heap.
//!
//! A walk over a table goes by segment and bucket, so that it can pause and continue. The number of a bucket is valid
//! as long as its segment keeps its layout. Growing, shrinking, splitting and joining change the layout.
//! Each change increments `layout`, and a walk that had paused in
//! the segment starts that segment again. Since the walk visits states, visiting one twice is harmless. Missing one
//! would not be harmless. So the count has 32 bits and does not wrap around while a walk pauses, and segments are
//! walked in the order of hashes, in which a split or joined segment keeps its place.

use clock::{Stamp, Time};

use super::{
    entry::Entry,
    heap::{Handle, Heap},
    segments::{PREFIX_BITS, Segment, Segments},
};
use crate::{cpu, records::KeyHash};

/// The bits of a place that number the buckets of a segment. Together with those of a prefix they are 31, which is what
/// SCAN has room for.
const NUMBER_BITS: u32 = 31 - PREFIX_BITS;

/// A place in a table: a segment, its layout, and a bucket in that layout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bucket {
    pub(crate) layout: u32,
    /// The prefix of the segment and the number of the bucket.
    pub(crate) index: u32,
}

impl Bucket {
    const fn of(segment: &Segment, number: usize) -> Self {
        // In the largest possible table, the number after the last bucket names the next segment.
        Self { layout: segment.layout(), index: ((segment.prefix() as u32) << NUMBER_BITS) + number as u32 }
    }

    const fn prefix(self) -> u16 {
        (self.index >> NUMBER_BITS) as u16
    }

    const fn number(self) -> usize {
        (self.index & ((1 << NUMBER_BITS) - 1)) as usize
    }
}

/// The fields that commands use come first.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct SlotTable {
    entries: Segments,
    /// The greatest time of any stamp that was ever applied in this slot.
    pub(crate) newest: Time,
    /// No write may be stamped at or before this time, since a flush would end it.
    pub(crate) flushed: Time,
    /// The greatest stamp that was ever forgotten.
    pub(crate) floor: Stamp,
    /// A mirror that has not seen this time gets the slot whole. It may have missed a change that no record stands for,
    /// such as a dropped fill.
    pub(crate) differs_until: Time,
    /// The same for the stamp of the latest eviction. A snapshot may miss evictions.
    pub(crate) evicted: Stamp,
    /// The latest write that has arrived together with one to another key. Later writes belong to no transaction.
    pub(crate) joint: Time,
    /// How many of the entries are values.
    pub(crate) values: u32,
    /// How many of these are in other databases than the first.
    pub(crate) others: u32,
    /// The other databases that had values here since there last were none, with one bit for each.
    pub(crate) databases: u16,
    /// Whether a record was dropped here for memory or with its slot, and other nodes may still hold it, since consumers
    /// that follow this node in everything were last told to fetch the slot whole.
    pub(crate) has_early_drops: bool,
}

impl SlotTable {
    pub(crate) fn new() -> Self {
        Self {
            entries: Segments::new(),
            values: 0,
            others: 0,
            databases: 0,
            floor: Stamp::ZERO,
            newest: Time::ZERO,
            flushed: Time::ZERO,
            differs_until: Time::ZERO,
            evicted: Stamp::ZERO,
            joint: Time::ZERO,
            has_early_drops: false,
        }
    }

    /// Returns the time above which every write has to be stamped, even that of an absent key.
    #[inline(always)]
    pub(crate) fn bound(&self) -> Time {
        self.floor.time.max(self.flushed)
    }

    /// Raises the floor. The caller adds traces of what was forgotten, or notes that there are none.
    pub(crate) fn raise_floor(&mut self, stamp: Stamp) {
        self.floor = self.floor.max(stamp);
    }

    /// Returns the latest time of anything that the slot holds, has forgotten or has flushed.
    pub(crate) fn latest(&self) -> Time {
        self.newest.max(self.bound())
    }

    /// Returns the entry with the record of `key`.
    #[inline(always)]
    pub(crate) fn find(&self, heap: &Heap, hash: KeyHash, key: &[u8]) -> Option<Handle> {
        self.find_entry(heap, hash, key).map(|(handle, _)| handle)
    }

    /// As [`find`](Self::find), with the bytes of the entry.
    #[inline(always)]
    pub(crate) fn find_entry<'h>(&self, heap: &'h Heap, hash: KeyHash, key: &[u8]) -> Option<(Handle, Entry<'h>)> {
        let mut last = None;
        let found = self.entries.find(
            hash,
            #[inline(always)]
            |handle| last.insert(Entry::fetch(heap, handle)).is_record_of(key),
        );
        found.zip(last)
    }

    /// Begins to load the buckets for a hash.
    #[inline]
    pub(crate) fn prefetch_buckets(&self, hash: KeyHash) {
        self.entries.prefetch(hash);
        cpu::prefetch(&self.floor);
    }

    /// Returns the entry that most likely has this hash, without reading any.
    #[inline]
    pub(crate) fn guess(&self, hash: KeyHash) -> Option<Handle> {
        self.entries.find(hash, |_| true)
    }

    /// Returns the entry with the fill of `key`.
    pub(crate) fn find_fill(&self, heap: &Heap, hash: KeyHash, key: &[u8]) -> Option<Handle> {
        self.entries.find(hash, |handle| {
            let held = Entry::at(heap, handle);
            held.is_fill() && held.key() == key
        })
    }

    /// As [`with_hash`](Self::with_hash), with fewer instructions.
    #[inline(always)]
    pub(crate) fn visit_with_hash(&self, hash: KeyHash, mut visit: impl FnMut(Handle)) {
        self.entries.find(
            hash,
            #[inline(always)]
            |handle| {
                visit(handle);
                false
            },
        );
    }

    /// Returns the entries whose keys may have this hash: all that do, and a few that do not.
    pub(crate) fn with_hash(&self, hash: KeyHash) -> impl Iterator<Item = Handle> {
        self.entries.with_hash(hash)
    }

    /// Adds an entry whose key is not in the table.
    pub(crate) fn insert(&mut self, hash: KeyHash, handle: Handle, rehash: impl Fn(Handle) -> KeyHash) {
        self.entries.insert(hash, handle, rehash);
    }

    /// Replaces the handle `old` by `new`.
    pub(crate) fn exchange(&mut self, hash: KeyHash, old: Handle, new: Handle) {
        self.entries.exchange(hash, old, new);
    }

    /// Removes an entry, and releases memory if the table is far too large for the rest. Returns whether it released
    /// memory.
    pub(crate) fn remove(&mut self, hash: KeyHash, handle: Handle, rehash: impl Fn(Handle) -> KeyHash) -> bool {
        self.entries.remove(hash, handle, rehash)
    }

    /// Removes all entries and releases the table's memory.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Handle> + use<> {
        self.entries.take_all()
    }

    pub(crate) fn handles(&self) -> impl Iterator<Item = Handle> {
        self.entries.handles()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.entries.bytes()
    }

    /// Visits the entries from bucket `from` on until `visit` returns `false`. Returns the bucket at which to continue,
    /// or `None` when the table is done. Starts the segment again if its layout differs from that of `from`.
    pub(crate) fn walk(&self, from: Bucket, mut visit: impl FnMut(Handle) -> bool) -> Option<Bucket> {
        let mut segment = self.entries.at(from.prefix());
        let is_as_it_was = (segment.prefix(), segment.layout()) == (from.prefix(), from.layout);
        let mut start = if is_as_it_was { from.number() } else { 0 };
        loop {
            for number in start..segment.buckets() {
                let Some(handle) = segment.bucket(number) else { continue };
                if !visit(handle) {
                    return Some(Bucket::of(segment, number + 1));
                }
            }
            segment = self.entries.after(segment)?;
            start = 0;
        }
    }

    /// Restores a position of which perhaps only eight bits of the layout were kept.
    pub(crate) fn recall(&self, from: Bucket) -> Bucket {
        let segment = self.entries.at(from.prefix());
        if segment.prefix() == from.prefix() && (from.layout ^ segment.layout()) & 0xff == 0 {
            Bucket { layout: segment.layout(), ..from }
        } else {
            Bucket::of(segment, 0)
        }
    }

    /// Returns the bucket that a random number selects in the current layout.
    pub(crate) fn bucket(&self, random: u64) -> Bucket {
        let segment = self.entries.at(random as u16);
        let number = (random >> PREFIX_BITS) % segment.buckets().max(1) as u64;
        Bucket::of(segment, number as usize)
    }

    /// Returns the first bucket in the current layout.
    pub(crate) fn first_bucket(&self) -> Bucket {
        Bucket::of(self.entries.at(0), 0)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        cell::Cell,
        collections::{BTreeSet, HashMap},
    };

    use clock::Stamp;
    use proptest::prelude::{Strategy, prop_assert, prop_assert_eq, proptest};

    use super::{Bucket, SlotTable};
    use crate::{
        KeyHash, Record, State,
        memory::{
            entry,
            entry::Entry,
            heap::{Handle, Heap},
        },
    };

    /// A table over a heap, for numbered keys.
    struct Fixture {
        table: SlotTable,
        heap: Heap,
    }

    impl Fixture {
        fn new() -> Self {
            Self { table: SlotTable::new(), heap: Heap::new() }
        }

        /// Returns how many entries were moved by the insertion.
        fn insert(&mut self, number: u32) -> usize {
            let record = Record { key: &number.to_le_bytes(), stamp: Stamp::ZERO, state: State::Tombstone };
            let handle = entry::store(&mut self.heap, &record, 0).unwrap();
            let (heap, moved) = (&self.heap, Cell::new(0));
            self.table.insert(hash(number), handle, |handle| {
                moved.set(moved.get() + 1);
                hash(number_of(heap, handle))
            });
            moved.get()
        }

        fn find(&self, number: u32) -> Option<Handle> {
            self.table.find(&self.heap, hash(number), &number.to_le_bytes())
        }

        /// Returns how many entries were moved by the removal.
        fn remove(&mut self, number: u32) -> usize {
            let handle = self.find(number).unwrap();
            let (heap, moved) = (&self.heap, Cell::new(0));
            self.table.remove(hash(number), handle, |handle| {
                moved.set(moved.get() + 1);
                hash(number_of(heap, handle))
            });
            self.heap.release(handle);
            moved.get()
        }

        fn layout(&self) -> u32 {
            self.table.first_bucket().layout
        }

        /// Returns the place of each entry.
        fn places(&self) -> HashMap<u32, Bucket> {
            let (mut places, mut from) = (HashMap::new(), self.table.first_bucket());
            loop {
                let mut number = None;
                let next = self.table.walk(from, |handle| {
                    number = Some(number_of(&self.heap, handle));
                    false
                });
                let (Some(number), Some(next)) = (number, next) else { return places };
                places.insert(number, next);
                from = next;
            }
        }
    }

    impl Bucket {
        fn segment(self) -> (u16, u32) {
            (self.prefix(), self.layout)
        }
    }

    fn number_of(heap: &Heap, handle: Handle) -> u32 {
        u32::from_le_bytes(Entry::at(heap, handle).key().try_into().unwrap())
    }

    fn hash(number: u32) -> KeyHash {
        KeyHash::of(&foldhash::fast::FixedState::with_seed(3), &number.to_le_bytes())
    }

    #[test]
    fn layout_changes_whenever_an_entry_moves_and_rarely_otherwise() {
        for population in [3, 7, 14, 100, 448, 1_000] {
            let mut fixture = Fixture::new();
            (0..population).for_each(|number| _ = fixture.insert(number));
            let (mut places, mut layout, mut changes) = (fixture.places(), fixture.layout(), 0);
            for number in population..population + 2_000 {
                fixture.remove(number - population);
                fixture.insert(number);
                let now = fixture.places();
                if fixture.layout() == layout {
                    assert!(places.iter().all(|(key, place)| now.get(key).is_none_or(|now| now == place)));
                } else {
                    changes += 1;
                }
                (places, layout) = (now, fixture.layout());
            }
            assert!(changes <= 2_000 / (population / 2), "{changes} changes at {population} entries");
        }
    }

    #[test]
    fn split_or_joined_segment_has_a_layout_that_is_new_for_its_prefix() {
        let mut fixture = Fixture::new();
        let (mut places, mut known, mut changes) = (HashMap::new(), BTreeSet::new(), 0);
        let (mut first, mut last) = (0, 0);
        for size in [30_000, 500, 20_000, 4_000, 30_000, 0] {
            while last - first != size {
                // Each key is new: a key that returned might have another place.
                let moved = if last - first < size {
                    last += 1;
                    fixture.insert(last - 1)
                } else {
                    first += 1;
                    fixture.remove(first - 1)
                };
                if moved == 0 {
                    continue;
                }
                changes += 1;
                let now = fixture.places();
                let stayed = |key, now: &Bucket| {
                    places.get(key).is_none_or(|was: &Bucket| was.segment() != now.segment() || was == now)
                };
                assert!(now.iter().all(|(key, now)| stayed(key, now)), "an entry has moved within a layout");
                let segments = |places: &HashMap<u32, Bucket>| {
                    places.values().map(|place| place.segment()).collect::<BTreeSet<_>>()
                };
                let new = &segments(&now) - &segments(&places);
                assert!(new.is_disjoint(&known), "{new:?} existed before");
                known.extend(new);
                places = now;
            }
        }
        assert!(changes > 50, "{changes}");
    }

    #[test]
    fn segments_are_not_doubled_because_of_deleted_places() {
        for population in (1_800..2_050).step_by(50).chain([3_000, 3_500]) {
            let mut fixture = Fixture::new();
            (0..population).for_each(|number| _ = fixture.insert(number));
            for number in population..population + 100_000 {
                fixture.remove(number - population);
                fixture.insert(number);
                fixture.table.entries.check();
            }
        }
    }

    #[test]
    fn walk_that_pauses_over_many_layouts_starts_again() {
        let mut fixture = Fixture::new();
        (0..3).for_each(|number| _ = fixture.insert(number));
        let paused = fixture.table.walk(fixture.table.first_bucket(), |_| false).unwrap();
        (0..255).for_each(|_| drop(fixture.table.take_all()));
        (0..3).for_each(|number| _ = fixture.insert(number));
        assert_eq!(fixture.layout(), paused.layout + 256);
        let mut visited = 0;
        fixture.table.walk(paused, |_| {
            visited += 1;
            true
        });
        assert_eq!(visited, 3);
        let short = Bucket { layout: paused.layout & 0xff, ..paused };
        assert_eq!(fixture.table.recall(short), Bucket { layout: fixture.layout(), ..paused });
    }

    /// A number of entries that fills some segments.
    const MANY: u32 = 60_000;
    /// More than the entries of a segment, including the work of separating two halves and inserting both into new
    /// tables.
    const MOVED_MAX: usize = 4_096;

    #[test]
    fn no_write_moves_more_than_one_segment() {
        let mut fixture = Fixture::new();
        let moved = (0..MANY).map(|number| fixture.insert(number)).max();
        assert!(moved.is_some_and(|moved| (1..MOVED_MAX).contains(&moved)), "{moved:?} for one write");
        assert_eq!((fixture.table.len(), fixture.table.handles().count()), (MANY as usize, MANY as usize));
        assert!(fixture.table.bytes() < 12 * MANY as usize, "{} bytes", fixture.table.bytes());

        let moved = (0..MANY - 1).map(|number| fixture.remove(number)).max();
        assert!(moved.is_some_and(|moved| (1..MOVED_MAX).contains(&moved)), "{moved:?} for one delete");
        assert_eq!((fixture.table.len(), fixture.table.handles().count()), (1, 1));
        assert!(fixture.table.bytes() < 100, "{} bytes for one entry", fixture.table.bytes());
        assert!(fixture.find(MANY - 1).is_some());
    }

    proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(20))]

        #[test]
        fn walk_visits_all_lasting_entries_while_the_table_grows_and_shrinks(
            sizes in proptest::collection::vec((0..MANY).prop_map(|size| size * size / MANY), 1..12),
            pauses in proptest::collection::vec(1..20_000_usize, 12),
            is_on_the_wire: bool,
        ) {
            let mut fixture = Fixture::new();
            let mut size = sizes[0];
            (0..size).for_each(|number| _ = fixture.insert(number));
            // Keys that are present throughout: each number is a key, and only the highest ones are added and removed.
            let stay = sizes.iter().copied().min().unwrap_or_default();
            let (mut visited, mut from) = (BTreeSet::new(), Some(fixture.table.first_bucket()));
            for (wanted, pause) in sizes.iter().zip(&pauses) {
                (size..*wanted).for_each(|number| _ = fixture.insert(number));
                (*wanted..size).for_each(|number| _ = fixture.remove(number));
                size = *wanted;
                prop_assert_eq!(fixture.table.len(), size as usize);
                fixture.table.entries.check();
                let Some(paused) = from else { break };
                let short = Bucket { layout: paused.layout & 0xff, ..paused };
                let paused = if is_on_the_wire { fixture.table.recall(short) } else { paused };
                let mut rest = *pause;
                from = fixture.table.walk(paused, |handle| {
                    visited.insert(number_of(&fixture.heap, handle));
                    rest -= 1;
                    rest > 0
                });
            }
            while let Some(paused) = from {
                from = fixture.table.walk(paused, |handle| {
                    visited.insert(number_of(&fixture.heap, handle));
                    true
                });
            }
            prop_assert!((0..stay).all(|number| visited.contains(&number)));
            prop_assert!((0..size).all(|number| fixture.find(number).is_some()));
            prop_assert_eq!(fixture.table.handles().count(), size as usize);
            prop_assert_eq!(fixture.table.take_all().count(), size as usize);
            prop_assert_eq!(fixture.table.bytes(), 0);
        }
    }
}
