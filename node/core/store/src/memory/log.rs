//! The log: the records that changed, in the order of their changes, as a bounded ring.
//!
//! The log does not hold values. An item names a key by its hash and the stamp that it was given. A reader of the item
//! looks up the key and takes the *current* record. Since a record is a state, the newer one serves at least as well: a
//! reader that lags skips everything that was overwritten in the meantime. So conflation under back-pressure needs no
//! mechanism of its own, and a ring of a million changes costs 16 MiB, however large the values are. If two keys have
//! the same hash, both are sent, which is harmless.
//!
//! If the key is gone, it was forgotten before this reader had it, and the slot's floor has risen above it: the reader
//! must go back to a scan of that slot. A reader that has dropped off the ring must do so for all slots of the stripe
//! that have changed since; `lost` records what the ring no longer holds.
//!
//! An eviction may leave no entry, so the log keeps its key for the mirrors of this node.

use std::{collections::VecDeque, mem, ops::Range};

use clock::{Origin, Stamp, Time};
use node_protocol::slot::{SLOTS, Slot};

use crate::{
    cpu,
    limits::EVICTED_KEY_BYTES_PER_ITEM,
    progress::Seen,
    records::{Address, KeyHash},
};

/// A change: the key with this hash in this slot was given this stamp.
///
/// An item has 16 bytes. Two bits above the slot number say what has changed. A flush and an eviction are told from
/// a reset by their hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Item {
    time: Time,
    origin: Origin,
    slot: u16,
    hash: KeyHash,
}

/// The subject of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The keys at this address.
    Key(Address),
    /// The fills of the keys at this address, or the bid for one.
    Fill(Address),
    /// Slots of the stripe were flushed. The item only wakes the readers: the slots keep the stamps of their flushes.
    Flush,
    /// The keys at this address have a value again that had been dropped here. The item has a new stamp of this node.
    Regained(Address),
    /// This slot has changed in a way that only a whole scan shows.
    Reset(Slot),
    /// A value of this slot was evicted. The log may still have [its key](Log::evicted_key).
    Eviction(Slot),
}

impl Subject {
    /// Returns the address of the key whose record or fill has changed.
    pub(crate) const fn address(self) -> Option<Address> {
        match self {
            Self::Key(at) | Self::Fill(at) | Self::Regained(at) => Some(at),
            Self::Flush | Self::Reset(_) | Self::Eviction(_) => None,
        }
    }
}

/// The values of the two bits above the slot number.
const KEY: u16 = 0;
const REGAINED: u16 = 1 << 14;
const RESET: u16 = 2 << 14;
const FILL: u16 = 3 << 14;
const SLOT_MASK: u16 = REGAINED - 1;
const _: () = assert!(SLOT_MASK == SLOTS - 1);
const _: () = assert!(size_of::<Item>() == 16);

impl Item {
    pub(crate) const fn key(slot: Slot, hash: KeyHash, stamp: Stamp) -> Self {
        Self { time: stamp.time, origin: stamp.origin, slot: slot.number(), hash }
    }

    pub(crate) const fn fill(slot: Slot, hash: KeyHash, stamp: Stamp) -> Self {
        Self { time: stamp.time, origin: stamp.origin, slot: slot.number() | FILL, hash }
    }

    pub(crate) const fn flush(stamp: Stamp) -> Self {
        Self { time: stamp.time, origin: stamp.origin, slot: RESET, hash: KeyHash::MAX }
    }

    pub(crate) const fn regained(Address { slot, hash }: Address, stamp: Stamp) -> Self {
        Self { time: stamp.time, origin: stamp.origin, slot: slot.number() | REGAINED, hash }
    }

    pub(crate) const fn reset(slot: Slot, stamp: Stamp) -> Self {
        Self { time: stamp.time, origin: stamp.origin, slot: slot.number() | RESET, hash: KeyHash::ZERO }
    }

    pub(crate) const fn eviction(slot: Slot, stamp: Stamp) -> Self {
        Self { hash: KeyHash::ONE, ..Self::reset(slot, stamp) }
    }

    pub(crate) const fn stamp(&self) -> Stamp {
        Stamp { time: self.time, origin: self.origin }
    }

    /// Returns the slot of the item; `None` for a flush.
    pub(crate) fn slot(&self) -> Option<Slot> {
        if self.slot == RESET && self.hash == KeyHash::MAX { None } else { Slot::new(self.slot & SLOT_MASK) }
    }

    /// Returns the address of the key that has changed, if the item is about a key.
    pub(crate) fn address(self) -> Option<Address> {
        if let Subject::Key(at) = self.subject() { Some(at) } else { None }
    }

    pub(crate) fn subject(&self) -> Subject {
        let Some(slot) = self.slot() else { return Subject::Flush };
        match self.slot & !SLOT_MASK {
            KEY => Subject::Key(Address { slot, hash: self.hash }),
            REGAINED => Subject::Regained(Address { slot, hash: self.hash }),
            RESET if self.hash == KeyHash::ONE => Subject::Eviction(slot),
            RESET => Subject::Reset(slot),
            _ => Subject::Fill(Address { slot, hash: self.hash }),
        }
    }
}

/// The position of a reader: the number of the next item that it has not read. Items are numbered from zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition(u64);

impl LogPosition {
    pub(crate) const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    pub(crate) const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Returns the number of items between `earlier` and this position.
    pub const fn distance(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// The ring of items; one per stripe.
#[derive(Debug)]
pub(crate) struct Log {
    items: Vec<Item>,
    capacity: usize,
    /// The capacity once there is a reader.
    capacity_max: usize,
    /// The index of the oldest item; it moves once the ring is full.
    oldest: usize,
    /// The number of the oldest item in the ring.
    start: u64,
    /// Per origin, the greatest stamp that dropped off the ring.
    lost: Seen,
    /// The items before this number had other numbers when they were appended.
    renumbered: u64,
    /// The keys of the latest evictions, with the positions of their items.
    evicted: VecDeque<(LogPosition, Box<[u8]>)>,
    evicted_bytes: usize,
}

impl Log {
    /// Creates an empty ring for `capacity` items, at least one. Memory is allocated as it fills.
    pub(crate) fn new(capacity: usize) -> Self {
        let capacity = capacity.max(1);
        Self {
            items: Vec::new(),
            capacity,
            capacity_max: capacity,
            oldest: 0,
            start: 0,
            lost: Seen::new(),
            renumbered: 0,
            evicted: VecDeque::new(),
            evicted_bytes: 0,
        }
    }

    /// Lets the ring grow to no more than `capacity` items until it [has a reader](Self::note_reader).
    pub(crate) fn shorten(&mut self, capacity: usize) {
        self.capacity = capacity.max(self.items.len()).clamp(1, self.capacity);
    }

    /// Gives the ring its full capacity.
    pub(crate) fn note_reader(&mut self) {
        if self.capacity < self.capacity_max {
            self.items.rotate_left(mem::take(&mut self.oldest));
            self.capacity = self.capacity_max;
        }
    }

    #[inline(always)]
    pub(crate) fn append(&mut self, item: Item) {
        if self.items.len() < self.capacity {
            self.items.push(item);
            return;
        }
        let lost = mem::replace(&mut self.items[self.oldest], item);
        self.oldest = if self.oldest + 1 == self.capacity { 0 } else { self.oldest + 1 };
        self.start += 1;
        self.lost.advance_last(lost.origin, lost.time);
        // The ring is far larger than the processor's cache.
        if let Some(ahead) = self.items.get(self.oldest + cpu::LINE / size_of::<Item>()) {
            cpu::prefetch(ahead);
        }
    }

    /// Keeps the key of the eviction that was just appended. Drops the oldest keys beyond their
    /// [limit](EVICTED_KEY_BYTES_PER_ITEM), and those of which the ring has dropped the items.
    pub(crate) fn keep_evicted_key(&mut self, key: Box<[u8]>) {
        let bytes = |key: &[u8]| key.len() + size_of::<(LogPosition, Box<[u8]>)>();
        let (start, bytes_max) = (self.start(), self.capacity * EVICTED_KEY_BYTES_PER_ITEM);
        self.evicted_bytes += bytes(&key);
        self.evicted.push_back((self.end().previous(), key));
        while let Some((_, key)) = self.evicted.pop_front_if(|(at, _)| *at < start || self.evicted_bytes > bytes_max) {
            self.evicted_bytes -= bytes(&key);
        }
    }

    /// Returns the key of the eviction at a position, unless it was dropped.
    pub(crate) fn evicted_key(&self, position: LogPosition) -> Option<&[u8]> {
        let index = self.evicted.binary_search_by_key(&position, |(at, _)| *at).ok()?;
        Some(&self.evicted[index].1)
    }

    /// Returns whether a reader at this position is more than half of the ring behind.
    pub(crate) fn is_gaining_on(&self, position: LogPosition) -> bool {
        self.end().distance(position) > self.capacity as u64 / 2
    }

    /// Returns the newest item in the ring.
    pub(crate) fn last(&self) -> Option<Item> {
        let newest = self.oldest.checked_sub(1).unwrap_or(self.items.len().wrapping_sub(1));
        self.items.get(newest).copied()
    }

    /// Removes the items whose stamp is `gone`, and lowers the lost times of their origins to `limit`. The remaining
    /// items get new numbers, so every reader starts again at the first of them.
    pub(crate) fn forget(&mut self, limit: Time, gone: impl Fn(Stamp) -> bool) {
        let end = self.end();
        let (newer, older) = self.items.split_at(self.oldest);
        let kept = older.iter().chain(newer).filter(|item| !gone(item.stamp())).copied().collect();
        (self.items, self.oldest, self.start) = (kept, 0, end.0);
        self.renumbered = self.end().0;
        (self.evicted, self.evicted_bytes) = (VecDeque::new(), 0);
        let lowered = |(origin, time)| if gone(Stamp { time, origin }) { time.min(limit) } else { time };
        self.lost = self.lost.iter().map(|lost| (lost.0, lowered(lost))).collect();
    }

    /// Returns how many items the log had at least when the one at this position was appended.
    pub(crate) const fn length_at(&self, position: LogPosition) -> u64 {
        if position.0 < self.renumbered { 0 } else { position.0 }
    }

    /// Returns the times of all items, in no particular order.
    pub(crate) fn times(&self) -> impl Iterator<Item = Time> {
        self.items.iter().map(|item| item.stamp().time)
    }

    /// Returns the oldest position that can still be read.
    pub(crate) const fn start(&self) -> LogPosition {
        LogPosition(self.start)
    }

    /// Returns the position of the next item to be appended.
    pub(crate) fn end(&self) -> LogPosition {
        LogPosition(self.start + self.items.len() as u64)
    }

    /// Returns the item at `position`; `None` at the end, or if the ring no longer holds it.
    pub(crate) fn item(&self, position: LogPosition) -> Option<Item> {
        let index = usize::try_from(position.0.checked_sub(self.start)?).ok()?;
        let until_wrap = self.items.len() - self.oldest;
        if index < until_wrap {
            Some(self.items[self.oldest + index])
        } else {
            self.items[..self.oldest].get(index - until_wrap).copied()
        }
    }

    /// Returns the items at these positions that the ring still holds, with their positions.
    pub(crate) fn items(&self, positions: Range<LogPosition>) -> impl Iterator<Item = (LogPosition, Item)> {
        let index = |position: LogPosition| (position.distance(self.start()) as usize).min(self.items.len());
        let (first, end) = (index(positions.start.min(positions.end)), index(positions.end));
        let (newer, older) = self.items.split_at(self.oldest);
        let wrapped = |index: usize| index.saturating_sub(older.len());
        let parts = [&older[first.min(older.len())..end.min(older.len())], &newer[wrapped(first)..wrapped(end)]];
        let items = parts.into_iter().flatten().copied();
        (self.start + first as u64..).map(LogPosition).zip(items)
    }

    /// As [`items`](Self::items), but only those of one slot.
    pub(crate) fn items_of(
        &self,
        slot: Slot,
        positions: Range<LogPosition>,
    ) -> impl Iterator<Item = (LogPosition, Item)> {
        self.items(positions).filter(move |(_, item)| item.slot & SLOT_MASK == slot.number() && item.slot().is_some())
    }

    /// Keeps only the `wanted` entries of the lost times. Other entries are covered by the base: see
    /// [`incarnations`](crate::progress::incarnations).
    pub(crate) fn forget_lost(&mut self, wanted: impl Fn(Origin, Time) -> bool) {
        self.lost = self.lost.with(|origin, time| wanted(origin, time).then_some(time));
    }

    /// Returns, for each origin, the greatest stamp that dropped off the ring.
    pub(crate) const fn lost(&self) -> &Seen {
        &self.lost
    }

    /// Returns the bytes that the ring holds.
    pub(crate) fn bytes(&self) -> usize {
        self.items.capacity() * size_of::<Item>() + self.evicted_bytes
    }
}

#[cfg(test)]
mod tests {
    use clock::{Stamp, Time};
    use node_protocol::slot::Slot;

    use super::{Item, Log, LogPosition, Subject};
    use crate::{Address, KeyHash};

    fn item(time: u64) -> Item {
        let slot = Slot::new(7).unwrap();
        Item::key(slot, KeyHash::ZERO, Stamp { time: Time::from_ntp64(time), ..Stamp::ZERO })
    }

    #[test]
    fn short_ring_keeps_its_order_when_it_grows_for_a_reader() {
        let mut log = Log::new(6);
        log.shorten(3);
        (1..=4).for_each(|time| log.append(item(time)));
        log.note_reader();
        (5..=8).for_each(|time| log.append(item(time)));
        let held: Vec<_> = log.items(LogPosition(0)..log.end()).collect();
        assert_eq!(held, (3..=8).map(|time| (LogPosition(time - 1), item(time))).collect::<Vec<_>>());
    }

    #[test]
    fn ring_keeps_the_newest_items_and_records_what_it_lost() {
        let mut log = Log::new(3);
        for time in 1..=5 {
            log.append(item(time));
        }
        assert_eq!(log.item(LogPosition::default()), None);
        assert_eq!(log.item(log.start()), Some(item(3)));
        assert_eq!(log.item(log.end()), None);
        assert_eq!(log.end().distance(log.start()), 3);
        assert_eq!(log.lost().at(Stamp::ZERO.origin), Time::from_ntp64(2));
    }

    #[test]
    fn forgotten_items_are_not_read_and_the_rest_is_read_again() {
        let mut log = Log::new(3);
        for time in [1, 9, 2, 8, 3] {
            log.append(item(time));
        }
        let before = log.end();
        log.forget(Time::from_ntp64(5), |stamp| stamp.time > Time::from_ntp64(5));
        assert_eq!((log.start(), log.item(log.start()), log.end().distance(before)), (before, Some(item(2)), 2));
        assert_eq!(log.lost().at(Stamp::ZERO.origin), Time::from_ntp64(5));
        (4..=5).for_each(|time| log.append(item(time)));
        assert_eq!((log.item(log.start()), log.end().distance(log.start())), (Some(item(3)), 3));
    }

    #[test]
    fn flush_items_are_distinct_from_key_items() {
        let last = Slot::new(16_383).unwrap();
        assert_eq!(Item::flush(Stamp::ZERO).subject(), Subject::Flush);
        assert_eq!(Item::flush(Stamp::ZERO).slot(), None);
        assert_eq!(Item::reset(last, Stamp::ZERO).subject(), Subject::Reset(last));
        assert_eq!(
            Item::key(last, KeyHash::ZERO, Stamp::ZERO).subject(),
            Subject::Key(Address { slot: last, hash: KeyHash::ZERO })
        );
        assert_eq!(item(1).subject(), Subject::Key(Address { slot: Slot::new(7).unwrap(), hash: KeyHash::ZERO }));
    }
}
