//! The layout of a record in its block: one allocation, header inline.
//!
//! ```text
//! byte  0        flags: kind, wide, expires, changed, partial, fill, terms or collection;
//!                zero marks a block that is not in use
//!       1 ..  4  access: when or how often it was used, for eviction (24 bits)
//!       4 ..  6  origin of the stamp
//!       6 .. 14  time of the stamp
//!      14 .. 16  narrow: length of the key (7 bits), of the value (9 bits)
//!   or 14 .. 22  wide: length of the key (32 bits), of the value (32 bits)
//!      then 4    narrow: expiry in milliseconds after the stamp, if it expires
//!        or 8    wide: expiry in milliseconds since the Unix epoch, if it expires
//!      then 10   stamp of the expiry, if that was changed after the life had begun
//!      then      key, value
//!      then 21   terms, if it is a fill that was made with a token
//! ```
//!
//! An entry is narrow if its lengths fit, and any expiry is within 49 days of its stamp. A compressed value has a kind
//! of its own, is always wide, and begins with its plain length (32 bits).
//!
//! A short key and value cost 16 bytes beyond their own size, 20 with an expiry, and 30 once the expiry was changed.
//! All numbers are little-endian. A stamp of the expiry that is not above the stamp of the life has no meaning: the
//! life began with its expiry.
//!
//! Redis spends 16 bytes on the object, 3 to 5 on each string header, 24 on the dictionary entry, and another 24 on the
//! entry in the dictionary of expiries.

mod write;

use bytes::Bytes;
use clock::{Origin, Stamp, Time};

pub use self::write::BufferedValue;
pub(crate) use self::write::{
    adopt, replace, replace_by_partial, replace_collection_in_place, replace_in_place, restamp_in_place, set_end,
    set_end_stamp, set_stamp, store, store_collection, store_copy, store_fill, store_partial, touch, value_mut,
};
use super::heap::{Handle, Heap};
use crate::{
    collection::{Expiries, Stored},
    cpu,
    records::{Change, Expiry, Fill, Kind, Life, Part, Record, State, Terms, Version},
};

const KIND_MASK: u8 = 0b0000_0011;
/// The kind of a value that is compressed with LZ4.
const COMPRESSED: u8 = 0;
const WIDE: u8 = 0b0000_0100;
const EXPIRES: u8 = 0b0000_1000;
/// The expiry has its own stamp.
const CHANGED: u8 = 0b0001_0000;
/// Set for a marker if the life itself has not arrived here, or was forgotten.
const PARTIAL: u8 = 0b0010_0000;
/// Set for a value that is the fill of its key, and not its record.
const FILL: u8 = 0b0100_0000;
/// The value of a fill is followed by its terms.
const TERMS: u8 = 0b1000_0000;
/// In an entry that is no fill, the same bit says that its value is a collection, whatever its kind.
const COLLECTION: u8 = TERMS;

const ACCESS: usize = 1;
const STAMP: usize = 4;
const LENGTHS: usize = 14;
const NARROW_END: usize = LENGTHS + 2;
/// The bits of narrow lengths that belong to the key.
const NARROW_KEY_BITS: u32 = 7;
const WIDE_END: usize = LENGTHS + 8;

const STAMP_SIZE: usize = Stamp::SIZE;

/// The expiry of a life after its latest change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) expiry: Option<Expiry>,
    pub(crate) stamp: Stamp,
}

/// An entry in the heap.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a>(&'a [u8]);

impl<'a> Entry<'a> {
    #[inline]
    pub(crate) fn at(heap: &'a Heap, handle: Handle) -> Self {
        Self(heap.bytes(handle))
    }

    /// As [`at`](Self::at), and begins to load the start of the value, so that the caller waits for memory only once.
    #[inline(always)]
    pub(super) fn fetch(heap: &'a Heap, handle: Handle) -> Self {
        let entry = Self::at(heap, handle);
        if let Some(start) = entry.0.first_chunk::<{ 2 * cpu::LINE + 1 }>() {
            cpu::prefetch(&start[cpu::LINE]);
            cpu::prefetch(&start[2 * cpu::LINE]);
        }
        entry
    }

    #[inline]
    pub(crate) fn kind(self) -> Kind {
        assert_ne!(self.0[0], 0, "the block is in use");
        match self.0[0] & KIND_MASK {
            1 => Kind::Evicted,
            2 => Kind::Tombstone,
            _ => Kind::Value,
        }
    }

    /// Returns the stamp of the life.
    #[inline]
    pub(crate) fn stamp(self) -> Stamp {
        self.stamp_at(STAMP)
    }

    /// Returns the latest stamp of the life and its parts.
    #[inline(always)]
    pub(crate) fn newest(self) -> Stamp {
        if self.0[0] & CHANGED == 0 { self.stamp() } else { self.stamp().max(self.stamp_at(self.end_stamp())) }
    }

    /// Returns the expiry, if it was changed after the life had begun.
    #[inline(always)]
    pub(crate) fn end(self) -> Option<End> {
        let changed = self.0[0] & CHANGED != 0;
        let stamp = changed.then(|| self.stamp_at(self.end_stamp())).filter(|stamp| *stamp > self.stamp())?;
        Some(End { expiry: self.expiry(), stamp })
    }

    /// Returns the part that was changed after the life had begun.
    pub(crate) fn part(self) -> Option<Part<'a>> {
        let End { expiry, stamp } = self.end()?;
        Some(Part { key: self.key(), life: self.stamp(), stamp, change: Change::Expiry(expiry) })
    }

    /// Returns whether only parts of the life are here.
    pub(crate) const fn is_partial(self) -> bool {
        self.0[0] & PARTIAL != 0
    }

    /// Returns whether the entry may be the `life` that a `part` names, under the stamp of an earlier part.
    pub(crate) fn may_be_renamed(self, life: Stamp, part: Stamp) -> bool {
        let is_string = self.kind() != Kind::Tombstone && !self.is_partial() && !self.is_collection();
        is_string && life < self.stamp() && self.newest() < part
    }

    /// Returns whether the entry is the fill of its key.
    #[inline]
    pub(crate) const fn is_fill(self) -> bool {
        self.0[0] & FILL != 0
    }

    /// Returns whether the value of the entry is a collection.
    #[inline(always)]
    pub(crate) const fn is_collection(self) -> bool {
        self.0[0] & (FILL | COLLECTION) == COLLECTION
    }

    /// Returns the entry as a fill.
    pub(crate) fn fill(self) -> Fill<'a> {
        Fill { key: self.key(), stamp: self.stamp(), value: self.value(), expiry: self.expiry(), terms: self.terms() }
    }

    /// Returns the terms of a fill that has them.
    pub(crate) fn terms(self) -> Option<Terms> {
        (self.0[0] & (FILL | TERMS) == FILL | TERMS).then(|| {
            let (key, value, start) = self.lengths();
            Terms::from_bytes(self.array(start + key + value))
        })
    }

    /// Returns when the reader of a fill missed, or else when the fill was stored.
    pub(crate) fn missed(self) -> Time {
        self.terms().map_or(self.stamp().time, |terms| terms.missed)
    }

    /// Returns whether the entry is a fill for a row that does not exist. Commands of Redis do not see it.
    pub(crate) fn is_negative(self) -> bool {
        self.terms().is_some_and(|terms| terms.is_negative)
    }

    /// Returns what merging a part needs to know.
    pub(crate) fn life(self) -> Life {
        Life { version: self.version(), newest: self.newest(), is_partial: self.is_partial() }
    }

    fn end_stamp(self) -> usize {
        header_size(self.0[0] & !CHANGED)
    }

    #[inline]
    fn stamp_at(self, at: usize) -> Stamp {
        let origin = u16::from_le_bytes(self.array(at));
        Stamp { time: self.time_at(at), origin: Origin::from_bits(origin).expect("only valid stamps are stored") }
    }

    #[inline]
    fn time_at(self, stamp: usize) -> Time {
        Time::from_ntp64(u64::from_le_bytes(self.array(stamp + 2)))
    }

    #[inline(always)]
    pub(crate) fn version(self) -> Version {
        Version { stamp: self.stamp(), kind: self.kind() }
    }

    /// Returns the 24 bits that eviction keeps.
    #[inline]
    pub(crate) fn access(self) -> u32 {
        u32::from_le_bytes(self.array(0)) >> u8::BITS
    }

    #[inline]
    pub(crate) fn expiry(self) -> Option<Expiry> {
        self.expires().then(|| {
            Expiry::at_unix_ms(if self.0[0] & WIDE == 0 {
                self.time_at(STAMP).unix_ms() + u64::from(u32::from_le_bytes(self.array(NARROW_END)))
            } else {
                u64::from_le_bytes(self.array(WIDE_END))
            })
        })
    }

    #[inline(always)]
    pub(crate) fn key(self) -> &'a [u8] {
        let (key, _, start) = self.lengths();
        &self.0[start..start + key]
    }

    /// Returns whether the entry is the record of `key`, and not its fill.
    #[inline(always)]
    pub(crate) fn is_record_of(self, key: &[u8]) -> bool {
        !self.is_fill() && cpu::same_key(self.key(), key)
    }

    /// Returns the value of an entry that is [plain](Self::plain).
    #[inline(always)]
    pub(crate) fn value(self) -> &'a [u8] {
        debug_assert!(!self.is_compressed());
        self.stored_value()
    }

    /// Returns the length of the value without compression, in bytes.
    #[inline]
    pub(crate) fn length(self) -> usize {
        if self.is_compressed() {
            u32::from_le_bytes(Self(self.stored_value()).array(0)) as usize
        } else {
            self.lengths().1
        }
    }

    /// Returns the bytes of the block that are in use.
    pub(crate) fn size(self) -> usize {
        let (key, value, end) = self.lengths();
        end + key + value + self.terms().map_or(0, |_| Terms::SIZE)
    }

    #[inline]
    pub(crate) const fn is_compressed(self) -> bool {
        self.0[0] & KIND_MASK == COMPRESSED
    }

    /// Returns the entry itself, or if it is compressed, a plain copy in `buffer`.
    #[inline]
    pub(crate) fn plain(self, buffer: &'a mut Vec<u8>) -> Self {
        if self.is_compressed() { self.decompress(buffer) } else { self }
    }

    #[cold]
    fn decompress(self, buffer: &'a mut Vec<u8>) -> Self {
        let value =
            lz4_flex::block::decompress_size_prepended(self.stored_value()).expect("this process compressed the value");
        *buffer = self.with_value(kind_bits(Kind::Value), &value);
        Self(buffer)
    }

    /// Returns the bytes of a compressed copy.
    pub(crate) fn compressed(self) -> Vec<u8> {
        self.with_value(COMPRESSED, &lz4_flex::block::compress_prepend_size(self.value()))
    }

    /// Returns the bytes of a wide copy with another kind and another value.
    fn with_value(self, kind: u8, value: &[u8]) -> Vec<u8> {
        let (head, tail) = self.around(kind, value.len());
        [&head, value, tail].concat()
    }

    /// Returns what such a copy has before and after a value of this length.
    fn around(self, kind: u8, length: usize) -> (Vec<u8>, &'a [u8]) {
        let (key, former, end) = self.lengths();
        let (start, lengths) = (end + key, [key, length].map(|length| (length as u32).to_le_bytes()));
        let expiry = self.expiry().map(|expiry| expiry.unix_ms().to_le_bytes());
        let (lengths, expiry) = (lengths.as_flattened(), expiry.as_slice().as_flattened());
        let mut head = [&self.0[..LENGTHS], lengths, expiry, &self.0[self.end_stamp()..start]].concat();
        head[0] = head[0] & !KIND_MASK | kind | WIDE;
        (head, &self.0[start + former..self.size()])
    }

    #[inline(always)]
    fn stored_value(self) -> &'a [u8] {
        let (key, value, end) = self.lengths();
        let start = end + key;
        &self.0[start..start + value]
    }

    /// Returns whether the entry is a string without an expiry.
    #[inline]
    pub(crate) fn is_lasting(self) -> bool {
        self.0[0] & (KIND_MASK | EXPIRES | COLLECTION) == kind_bits(Kind::Value)
    }

    /// Returns whether the entry is a collection in which nothing expires.
    #[inline(always)]
    pub(crate) fn is_lasting_collection(self) -> bool {
        self.0[0] & (KIND_MASK | EXPIRES | FILL | COLLECTION) == kind_bits(Kind::Value) | COLLECTION
            && self.field_expiries().is_none()
    }

    /// Returns whether the entry is a value, and another value of `length` bytes, with or without an expiry, would have
    /// the same header.
    #[inline]
    fn has_shape_of(self, length: usize, expires: bool, is_collection: bool) -> bool {
        let flags = if expires { EXPIRES } else { 0 } | if is_collection { COLLECTION } else { 0 };
        self.0[0] & (KIND_MASK | EXPIRES | CHANGED | COLLECTION) == kind_bits(Kind::Value) | flags
            && self.lengths().1 == length
    }

    /// Returns whether the form of the header can hold this expiry with this stamp.
    #[inline]
    fn can_hold(self, stamp: Stamp, expiry: Option<Expiry>) -> bool {
        is_near(stamp, expiry) || self.0[0] & WIDE != 0
    }

    /// Returns whether the entry is a value that has not expired.
    pub(crate) fn is_readable(self, now_ms: u64) -> bool {
        self.kind() == Kind::Value
            && !self.is_negative()
            && !self.expiry().is_some_and(|expiry| expiry.has_passed(now_ms))
            && !self.field_expiries().is_some_and(|fields| fields.last.has_passed(now_ms))
    }

    /// Returns when the fields of a hash expire, if any may.
    #[inline]
    pub(crate) fn field_expiries(self) -> Option<Expiries> {
        self.is_collection().then(|| Stored::expiries_in(self.value()))?
    }

    /// Returns the record of the life, without the stamps of its parts.
    pub(crate) fn record(self) -> Record<'a> {
        let state = match self.kind() {
            Kind::Value => State::Value { bytes: self.value(), expiry: self.expiry() },
            Kind::Tombstone => State::Tombstone,
            Kind::Evicted => State::Evicted,
        };
        Record { key: self.key(), stamp: self.stamp(), state }
    }

    /// Returns the life and its parts as one record, with the stamp of the latest change: for consumers that do not
    /// support parts.
    pub(crate) fn as_of_newest(self) -> Record<'a> {
        Record { stamp: self.newest(), ..self.record() }
    }

    #[inline]
    fn expires(self) -> bool {
        self.0[0] & EXPIRES != 0
    }

    /// Returns the lengths of key and value, and the end of the header.
    #[inline]
    fn lengths(self) -> (usize, usize, usize) {
        let header: [u8; NARROW_END] = self.array(0);
        if header[0] & WIDE == 0 {
            let both = usize::from(u16::from_le_bytes([header[LENGTHS], header[LENGTHS + 1]]));
            (both % (1 << NARROW_KEY_BITS), both >> NARROW_KEY_BITS, header_size(header[0]))
        } else {
            let key = u32::from_le_bytes(self.array(LENGTHS)) as usize;
            (key, u32::from_le_bytes(self.array(LENGTHS + 4)) as usize, header_size(header[0]))
        }
    }

    #[inline]
    fn array<const N: usize>(self, at: usize) -> [u8; N] {
        *self.0[at..].first_chunk().expect("a block contains its whole header")
    }
}

/// Returns the value of a large string without a copy. If it is compressed, its [plain](Entry::plain) entry has to be
/// in `unpacked`, and is taken from there.
pub(crate) fn lend_value(heap: &mut Heap, handle: Handle, unpacked: &mut Vec<u8>) -> Option<Bytes> {
    let block = match Entry::at(heap, handle) {
        held if held.is_collection() => return None,
        held if held.is_compressed() => Bytes::from(std::mem::take(unpacked)),
        _ => heap.lend(handle)?,
    };
    Some(block.slice_ref(Entry(&block).value()))
}

/// Returns the number of bytes before the key, according to the flags.
#[inline(always)]
const fn header_size(flags: u8) -> usize {
    let (fixed, expiry) = if flags & WIDE == 0 { (NARROW_END, size_of::<u32>()) } else { (WIDE_END, size_of::<u64>()) };
    fixed + (flags & EXPIRES != 0) as usize * expiry + (flags & CHANGED != 0) as usize * STAMP_SIZE
}

/// Returns whether an expiry fits the narrow form.
#[inline]
fn is_near(stamp: Stamp, expiry: Option<Expiry>) -> bool {
    expiry.is_none_or(|expiry| u32::try_from(expiry.unix_ms().wrapping_sub(stamp.time.unix_ms())).is_ok())
}

const fn kind_bits(kind: Kind) -> u8 {
    match kind {
        Kind::Evicted => 1,
        Kind::Tombstone => 2,
        Kind::Value => 3,
    }
}

#[cfg(test)]
mod tests;
