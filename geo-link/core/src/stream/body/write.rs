//! Writes the columns of a body. `read` is the counterpart.

use clock::{Origin, Stamp};
use integer_encoding::VarInt;
use node_protocol::slot::{Slot, SlotSet};
use node_store::{Change, Expiry, FeedItem, Fill, Flush, Part, Record, Seen, State, Terms};

use super::{COLUMNS, FILL_EXPIRES, FILL_HAS_TERMS, Items, Last, TimeRange, kind};
use crate::{
    limits::ORIGINS_MAX,
    stream::row::{BASE, sent_base},
};

/// Collects items into columns. It is reused for all batches of a connection.
#[derive(Debug)]
pub struct BodyWriter {
    kinds: Vec<u8>,
    origins: Vec<u8>,
    times: Vec<u8>,
    slots: Vec<u8>,
    seens: Vec<u8>,
    expiries: Vec<u8>,
    lengths: Vec<u8>,
    keys: Vec<u8>,
    values: Vec<u8>,
    last: Last,
    range: TimeRange,
}

impl Default for BodyWriter {
    fn default() -> Self {
        Self {
            kinds: Vec::new(),
            origins: Vec::new(),
            times: Vec::new(),
            slots: Vec::new(),
            seens: Vec::new(),
            expiries: Vec::new(),
            lengths: Vec::new(),
            keys: Vec::new(),
            values: Vec::new(),
            last: Last::default(),
            range: TimeRange::EMPTY,
        }
    }
}

impl BodyWriter {
    /// Creates an empty body.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an item. Returns by how many bytes the body grew.
    pub fn push(&mut self, item: &FeedItem<'_>) -> usize {
        let before = self.bytes();
        match item {
            FeedItem::Record { record, .. } => self.put_record(record),
            FeedItem::Part { part, .. } => self.put_part(part),
            FeedItem::Piece { piece, .. } => {
                self.put_stamped(kind::PIECE, piece.stamp);
                self.put_key(piece.key);
                self.put_value(piece.bytes);
            }
            FeedItem::Fill { fill, .. } => self.put_fill(fill),
            FeedItem::Bid { key, stamp, .. } => {
                self.put_stamped(kind::BID, *stamp);
                self.put_key(key);
            }
            FeedItem::Lack { key, stamp, .. } => {
                self.put_stamped(kind::LACK, *stamp);
                self.put_key(key);
            }
            FeedItem::Eviction { key, stamp, .. } => {
                self.put_stamped(kind::EVICTION, *stamp);
                self.put_key(key);
            }
            FeedItem::Prefixes { checksum } => {
                self.kinds.push(kind::PREFIXES);
                put_varint(&mut self.seens, *checksum);
            }
            FeedItem::Flush { slots, flush: Flush { database, stamp } } => {
                self.put_stamped(if database.is_some() { kind::FLUSH_DATABASE } else { kind::FLUSH }, *stamp);
                database.iter().for_each(|database| put_varint(&mut self.seens, database.number() as u64));
                self.put_slot(slots.first);
                self.put_slot(slots.last);
            }
            FeedItem::SlotBegin { slot, whole } => {
                self.kinds.push(if *whole { kind::BEGIN_WHOLE } else { kind::BEGIN });
                self.put_slot(*slot);
            }
            FeedItem::SlotSeen { slot, seen } => {
                self.kinds.push(kind::SEEN);
                self.put_slot(*slot);
                self.put_seen(seen);
            }
            FeedItem::SlotForgotten { slot, forgotten } => {
                self.kinds.push(kind::FORGOTTEN);
                self.put_slot(*slot);
                self.put_seen(&forgotten.latest);
                put_varint(&mut self.seens, forgotten.withheld.ntp64());
                put_varint(&mut self.seens, forgotten.withheld_early.ntp64());
                put_varint(&mut self.seens, forgotten.regions);
                put_varint(&mut self.seens, forgotten.lost.ntp64());
            }
            FeedItem::SlotTraces { slot, bytes } => {
                self.kinds.push(kind::TRACES);
                self.put_slot(*slot);
                self.put_value(bytes);
            }
            FeedItem::SlotEnd { slot, floor, seen } => {
                match floor {
                    Some(floor) => self.put_stamped(kind::END_WHOLE, *floor),
                    None => self.kinds.push(kind::END),
                }
                self.put_slot(*slot);
                self.put_seen(seen);
            }
            FeedItem::Owed { slots } => {
                self.kinds.push(kind::OWED);
                self.put_runs(slots);
            }
            FeedItem::Speaks { origin, epoch, slots } => {
                self.kinds.push(kind::SPEAKS);
                self.put_claim(*origin, *epoch, slots);
            }
            FeedItem::Watermark { origin, time } => {
                self.put_stamped(kind::WATERMARK, Stamp { time: *time, origin: *origin });
            }
        }
        self.bytes() - before
    }

    /// Returns the number of items.
    pub const fn count(&self) -> usize {
        self.kinds.len()
    }

    /// Returns whether there are no items.
    pub const fn is_empty(&self) -> bool {
        self.kinds.is_empty()
    }

    /// Returns the size of all columns in bytes.
    pub fn bytes(&self) -> usize {
        self.columns().iter().map(|column| column.len()).sum()
    }

    /// Returns the range of all stamps.
    pub const fn range(&self) -> TimeRange {
        self.range
    }

    /// Returns the items that were added.
    pub(in crate::stream) fn items(&self) -> impl Iterator<Item = FeedItem<'_>> {
        Items::of_columns(self.columns().map(Vec::as_slice)).map(|item| item.expect("this process wrote the columns"))
    }

    /// Replaces the contents of `out` with the body, and clears the columns.
    pub fn finish(&mut self, out: &mut Vec<u8>) {
        out.clear();
        for column in self.columns() {
            put_varint(out, column.len() as u64);
        }
        for column in self.columns() {
            out.extend_from_slice(column);
        }
        self.clear();
    }

    fn clear(&mut self) {
        for column in self.columns_mut() {
            column.clear();
            if column.capacity() > crate::limits::BUFFER_BYTES_KEPT {
                *column = Vec::new();
            }
        }
        self.last = Last::default();
        self.range = TimeRange::EMPTY;
    }

    fn put_record(&mut self, record: &Record<'_>) {
        let (kind, value) = match record.state {
            State::Value { bytes, expiry: None } => (kind::VALUE, Some(bytes)),
            State::Value { bytes, expiry: Some(expiry) } => {
                put_difference(&mut self.expiries, &mut self.last.expiry, expiry.unix_ms());
                (kind::EXPIRING, Some(bytes))
            }
            State::Tombstone => (kind::TOMBSTONE, None),
            State::Evicted => (kind::EVICTED, None),
        };
        self.put_stamped(kind, record.stamp);
        self.put_key(record.key);
        if let Some(value) = value {
            self.put_value(value);
        }
    }

    fn put_part(&mut self, part: &Part<'_>) {
        let Change::Expiry(expiry) = part.change;
        self.put_stamped(if expiry.is_some() { kind::ENDS } else { kind::LASTS }, part.stamp);
        self.seens.extend_from_slice(&part.life.origin.bits().to_le_bytes());
        put_varint(&mut self.seens, part.stamp.time.ntp64().wrapping_sub(part.life.time.ntp64()));
        self.put_expiry(expiry);
        self.put_key(part.key);
    }

    fn put_fill(&mut self, fill: &Fill<'_>) {
        self.put_stamped(kind::FILL, fill.stamp);
        self.seens.push(fill.expiry.map_or(0, |_| FILL_EXPIRES) | fill.terms.map_or(0, |_| FILL_HAS_TERMS));
        self.seens.extend(fill.terms.into_iter().flat_map(Terms::to_bytes));
        self.put_expiry(fill.expiry);
        self.put_key(fill.key);
        self.put_value(fill.value);
    }

    fn put_expiry(&mut self, expiry: Option<Expiry>) {
        if let Some(expiry) = expiry {
            put_difference(&mut self.expiries, &mut self.last.expiry, expiry.unix_ms());
        }
    }

    fn put_key(&mut self, key: &[u8]) {
        put_varint(&mut self.lengths, key.len() as u64);
        self.keys.extend_from_slice(key);
    }

    fn put_value(&mut self, value: &[u8]) {
        put_varint(&mut self.lengths, value.len() as u64);
        self.values.extend_from_slice(value);
    }

    fn put_stamped(&mut self, kind: u8, stamp: Stamp) {
        let origin = stamp.origin.bits();
        let is_new = origin != self.last.origin;
        if is_new {
            self.origins.extend_from_slice(&origin.to_le_bytes());
            self.last.origin = origin;
        }
        self.kinds.push(if is_new { kind | kind::NEW_ORIGIN } else { kind });
        put_difference(&mut self.times, &mut self.last.time, stamp.time.ntp64());
        self.range.add(stamp.time);
    }

    fn put_slot(&mut self, slot: Slot) {
        self.slots.extend_from_slice(&slot.number().to_le_bytes());
    }

    fn put_seen(&mut self, seen: &Seen) {
        let base = sent_base(seen.base()).map(|_| (BASE, seen.base()));
        let pairs = base.into_iter().chain(seen.iter().map(|(origin, time)| (origin.bits(), time)));
        let count = (seen.iter().len() + usize::from(base.is_some())).min(ORIGINS_MAX);
        put_varint(&mut self.seens, count as u64);
        for (origin, time) in pairs.take(count) {
            self.seens.extend_from_slice(&origin.to_le_bytes());
            put_difference(&mut self.seens, &mut self.last.seen, time.ntp64());
            self.range.add(time);
        }
    }

    fn put_claim(&mut self, origin: Origin, epoch: u64, slots: &SlotSet) {
        self.seens.extend_from_slice(&origin.bits().to_le_bytes());
        put_varint(&mut self.seens, epoch);
        self.put_runs(slots);
    }

    fn put_runs(&mut self, slots: &SlotSet) {
        let ranges = slots.ranges();
        put_varint(&mut self.seens, ranges.len() as u64);
        for range in ranges {
            self.seens.extend_from_slice(&range.first.number().to_le_bytes());
            self.seens.extend_from_slice(&range.last.number().to_le_bytes());
        }
    }

    const fn columns(&self) -> [&Vec<u8>; COLUMNS] {
        let Self { kinds, origins, times, slots, seens, expiries, lengths, keys, values, .. } = self;
        [kinds, origins, times, slots, seens, expiries, lengths, keys, values]
    }

    const fn columns_mut(&mut self) -> [&mut Vec<u8>; COLUMNS] {
        let Self { kinds, origins, times, slots, seens, expiries, lengths, keys, values, .. } = self;
        [kinds, origins, times, slots, seens, expiries, lengths, keys, values]
    }
}

#[inline(always)]
fn put_varint(out: &mut Vec<u8>, number: u64) {
    // Most numbers take one byte.
    if number < 0x80 { out.push(number as u8) } else { put_long(out, number) }
}

#[inline(never)]
fn put_long(out: &mut Vec<u8>, number: u64) {
    let mut bytes = [0; 10];
    let length = number.encode_var(&mut bytes);
    out.extend_from_slice(&bytes[..length]);
}

/// Writes the difference between `number` and `last`, modulo 2^64.
fn put_difference(out: &mut Vec<u8>, last: &mut u64, number: u64) {
    let mut bytes = [0; 10];
    let length = number.wrapping_sub(*last).cast_signed().encode_var(&mut bytes);
    out.extend_from_slice(&bytes[..length]);
    *last = number;
}
