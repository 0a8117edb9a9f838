//! Writes entries: to new blocks, and in place.

use std::ops::Range;

use clock::Stamp;

use super::{
    ACCESS, CHANGED, COLLECTION, COMPRESSED, EXPIRES, End, Entry, FILL, KIND_MASK, LENGTHS, NARROW_END,
    NARROW_KEY_BITS, PARTIAL, STAMP, STAMP_SIZE, TERMS, WIDE, WIDE_END, header_size, is_near, kind_bits,
};
use crate::{
    limits::COLLECTION_SLACK_BYTES,
    memory::heap::{Handle, Heap, HeapFull, SMALL_MAX},
    records::{Change, Expiry, Fill, Kind, Part, Record, State, Terms},
};

/// A value in a buffer that the store may keep.
#[derive(Debug)]
pub struct BufferedValue {
    /// The buffer. To be kept, it needs room for a header and the key before the value, and little else.
    pub buffer: Vec<u8>,
    /// Where the value is.
    pub place: Range<usize>,
}

impl BufferedValue {
    /// The most bytes that an entry needs before its value, beside the key.
    pub const HEADER_BYTES_MAX: usize = header_size(WIDE | EXPIRES | CHANGED);
}

/// A buffer is kept if no more than one in this many bytes of it are unused.
const UNUSED_SHARE: usize = 32;

/// Replaces the entry at `handle` by one that differs only in its value. The value is copied only if its buffer is unfit.
///
/// # Errors
/// [`HeapFull`]; nothing changed.
pub(crate) fn adopt(heap: &mut Heap, handle: Handle, value: BufferedValue) -> Result<Handle, HeapFull> {
    let (BufferedValue { mut buffer, place }, held) = (value, Entry::at(heap, handle));
    let (head, tail) = held.around(kind_bits(Kind::Value), place.len());
    let is_tight = buffer.capacity() - place.len() <= place.len() / UNUSED_SHARE;
    let adopted = match place.start.checked_sub(head.len()).filter(|_| is_tight && place.len() > SMALL_MAX) {
        Some(start) => {
            buffer[start..place.start].copy_from_slice(&head);
            buffer.truncate(place.end);
            buffer.extend_from_slice(tail);
            heap.adopt(buffer, start)?
        }
        None if tail.is_empty() && place.len() > SMALL_MAX => {
            let copy = heap.allocate_large(head.len() + place.len(), &buffer[place])?;
            heap.bytes_mut(copy)[..head.len()].copy_from_slice(&head);
            copy
        }
        None => store_copy(heap, &[&head, &buffer[place], tail].concat())?,
    };
    heap.release(handle);
    Ok(adopted)
}

/// Writes `record` to a new block.
///
/// # Errors
/// [`HeapFull`]; nothing changed.
pub(crate) fn store(heap: &mut Heap, record: &Record<'_>, access: u32) -> Result<Handle, HeapFull> {
    Layout::of(record, None).store(heap, record, access)
}

/// Writes the bytes of an entry to a new block.
///
/// # Errors
/// [`HeapFull`]; nothing changed.
pub(crate) fn store_copy(heap: &mut Heap, entry: &[u8]) -> Result<Handle, HeapFull> {
    let handle = heap.allocate(entry.len())?;
    heap.bytes_mut(handle)[..entry.len()].copy_from_slice(entry);
    Ok(handle)
}

/// Writes a collection, which is the value of `record`, as an entry of this kind: in place of `former` as [`replace`]
/// does, or to a new block.
///
/// # Errors
/// [`HeapFull`]; nothing changed.
pub(crate) fn store_collection(
    heap: &mut Heap,
    former: Option<Handle>,
    record: &Record<'_>,
    kind: Kind,
    access: u32,
) -> Result<Handle, HeapFull> {
    let mut layout = Layout::of(record, None);
    layout.flags = layout.flags & !KIND_MASK | kind_bits(kind) | COLLECTION;
    let sizes = layout.size..=layout.size + COLLECTION_SLACK_BYTES;
    match former {
        Some(former) if kind == Kind::Value && !former.is_large() && sizes.contains(&heap.block_size(former)) => {
            layout.write(heap.bytes_mut(former), record, access);
            Ok(former)
        }
        Some(former) => put(heap, former, &layout, record, access),
        None => layout.store(heap, record, access),
    }
}

/// Writes a fill to a new block.
///
/// # Errors
/// [`HeapFull`]; nothing changed.
pub(crate) fn store_fill(heap: &mut Heap, fill: &Fill<'_>, access: u32) -> Result<Handle, HeapFull> {
    let state = State::Value { bytes: fill.value, expiry: fill.expiry };
    let record = Record { key: fill.key, stamp: fill.stamp, state };
    let (mut layout, terms) = (Layout::of(&record, None), fill.terms.map(Terms::to_bytes));
    let terms = terms.as_slice().as_flattened();
    layout.flags |= if terms.is_empty() { FILL } else { FILL | TERMS };
    let handle = heap.allocate(layout.size + terms.len())?;
    let block = heap.bytes_mut(handle);
    layout.write(block, &record, access);
    block[layout.size..][..terms.len()].copy_from_slice(terms);
    Ok(handle)
}

/// Writes a marker to a new block. The marker keeps a part of a life that is not here.
///
/// # Errors
/// [`HeapFull`]; nothing changed.
pub(crate) fn store_partial(heap: &mut Heap, part: &Part<'_>) -> Result<Handle, HeapFull> {
    let (record, layout) = partial(part);
    layout.store(heap, &record, 0)
}

/// Writes such a marker in place of an entry of an older life of the key, as [`replace`] does.
///
/// # Errors
/// [`HeapFull`]; nothing changed.
pub(crate) fn replace_by_partial(heap: &mut Heap, handle: Handle, part: &Part<'_>) -> Result<Handle, HeapFull> {
    let (record, layout) = partial(part);
    put(heap, handle, &layout, &record, 0)
}

fn partial<'a>(part: &Part<'a>) -> (Record<'a>, Layout) {
    let Change::Expiry(expiry) = part.change;
    let record = Record { key: part.key, stamp: part.life, state: State::Evicted };
    let mut layout = Layout::of(&record, Some(End { expiry, stamp: part.stamp }));
    layout.flags |= PARTIAL;
    (record, layout)
}

/// Writes `record` in place of an entry of the same key, or to another block if it does not fit. In that case the old
/// block is released. If the record belongs to the same life, the parts are kept.
///
/// # Errors
/// [`HeapFull`]; nothing changed.
pub(crate) fn replace(heap: &mut Heap, handle: Handle, record: &Record<'_>, access: u32) -> Result<Handle, HeapFull> {
    let held = Entry::at(heap, handle);
    let end = held.end().filter(|_| held.stamp() == record.stamp);
    put(heap, handle, &Layout::of(record, end), record, access)
}

/// Changes when the life at `handle` expires, in place or in another block.
///
/// # Errors
/// [`HeapFull`]; nothing changed.
pub(crate) fn set_end(heap: &mut Heap, handle: Handle, end: End) -> Result<Handle, HeapFull> {
    let entry = Entry::at(heap, handle);
    let flags = entry.0[0];
    if flags & CHANGED != 0 && entry.expires() == end.expiry.is_some() && entry.can_hold(entry.stamp(), end.expiry) {
        let (life, at) = (entry.stamp(), entry.end_stamp());
        let block = heap.bytes_mut(handle);
        write_life(block, life, end.expiry);
        write_stamp_at(block, at, end.stamp);
        return Ok(handle);
    }
    let (key, value, access) = (entry.key().to_vec(), entry.stored_value().to_vec(), entry.access());
    let state = match entry.kind() {
        Kind::Value => State::Value { bytes: &value, expiry: end.expiry },
        Kind::Tombstone => State::Tombstone,
        Kind::Evicted => State::Evicted,
    };
    let record = Record { key: &key, stamp: entry.stamp(), state };
    let mut layout = Layout::of(&record, Some(end));
    layout.flags |= flags & PARTIAL;
    if entry.is_compressed() {
        layout.size += header_size(layout.flags | WIDE) - header_size(layout.flags);
        layout.flags = layout.flags & !KIND_MASK | COMPRESSED | WIDE;
    }
    put(heap, handle, &layout, &record, access)
}

fn put(heap: &mut Heap, handle: Handle, layout: &Layout, record: &Record<'_>, access: u32) -> Result<Handle, HeapFull> {
    if heap.fits(handle, layout.size) {
        heap.resize_large(handle, layout.size);
        layout.write(heap.bytes_mut(handle), record, access);
        return Ok(handle);
    }
    let new = layout.store(heap, record, access)?;
    heap.release(handle);
    Ok(new)
}

/// Overwrites a value with one of the same length if the header keeps its length. Otherwise returns `false` and does
/// nothing. Both are strings.
#[inline]
pub(crate) fn replace_in_place(
    heap: &mut Heap,
    handle: Handle,
    stamp: Stamp,
    value: &[u8],
    expiry: Option<Expiry>,
) -> bool {
    let block = heap.bytes_mut(handle);
    let entry = Entry(block);
    if !entry.has_shape_of(value.len(), expiry.is_some(), false) || !entry.can_hold(stamp, expiry) {
        return false;
    }
    let (key, _, end) = entry.lengths();
    write_life(block, stamp, expiry);
    block[end + key..][..value.len()].copy_from_slice(value);
    true
}

/// As [`replace_in_place`], for two collections. The length may change if the block [still fits](store_collection).
/// Returns the former length.
#[inline]
pub(crate) fn replace_collection_in_place(
    heap: &mut Heap,
    handle: Handle,
    stamp: Stamp,
    value: &[u8],
    expiry: Option<Expiry>,
) -> Option<usize> {
    let (room, block) = (heap.block_size(handle), heap.bytes_mut(handle));
    let (entry, length) = (Entry(block), value.len());
    let (key, before, end) = entry.lengths();
    (entry.has_shape_of(before, expiry.is_some(), true) && entry.can_hold(stamp, expiry)).then_some(())?;
    if length != before {
        let is_narrow = block[0] & WIDE == 0 && length < 1 << (u16::BITS - NARROW_KEY_BITS);
        let unused = room.checked_sub(end + key + length)?;
        (is_narrow && !handle.is_large() && unused <= COLLECTION_SLACK_BYTES).then_some(())?;
        write_narrow_lengths(block, key, length);
    }
    write_life(block, stamp, expiry);
    block[end + key..][..length].copy_from_slice(value);
    Some(before)
}

/// Replaces the 24 bits that eviction keeps by the result of `after`. Returns the entry.
#[inline(always)]
pub(crate) fn touch(heap: &mut Heap, handle: Handle, after: impl FnOnce(u32) -> u32) -> Entry<'_> {
    if handle.is_large() {
        // A block that is lent would be copied for a write.
        let before = Entry::at(heap, handle).access();
        let after = after(before);
        if after != before {
            write_access(heap.bytes_mut(handle), after);
        }
        return Entry::at(heap, handle);
    }
    let block = heap.bytes_mut(handle);
    let before = Entry(block).access();
    let after = after(before);
    // Most accesses within one second change nothing, and then the cache line is not written.
    if after != before {
        write_access(block, after);
    }
    Entry(block)
}

/// Gives the value at `handle` a new stamp and a length of `length` bytes. Old bytes stay, and new ones are zero. Works
/// only in place; returns `false` if that is not possible. The caller then writes into [`value_mut`].
pub(crate) fn restamp_in_place(heap: &mut Heap, handle: Handle, stamp: Stamp, length: usize) -> bool {
    let entry = Entry::at(heap, handle);
    let expiry = entry.expiry();
    if entry.is_compressed() || !entry.can_hold(stamp, expiry) {
        return false;
    }
    let (_, old, end) = entry.lengths();
    if length != old {
        let wide = entry.0[0] & WIDE != 0;
        let size = end + entry.key().len() + length;
        if !wide || u32::try_from(length).is_err() || !heap.resize_large(handle, size) {
            return false;
        }
        heap.bytes_mut(handle)[LENGTHS + 4..WIDE_END].copy_from_slice(&(length as u32).to_le_bytes());
    }
    write_life(heap.bytes_mut(handle), stamp, expiry);
    true
}

/// Lowers the stamp of the life at `handle`. Returns the block, which is another if the expiry needs the wide form now.
/// If the heap has no room for that, the life expires early: 49 days after the stamp.
pub(crate) fn set_stamp(heap: &mut Heap, mut handle: Handle, stamp: Stamp) -> Handle {
    let entry = Entry::at(heap, handle);
    let expiry = entry.expiry();
    if !entry.can_hold(stamp, expiry)
        && let Ok(wide) = store_copy(heap, &entry.with_value(kind_bits(entry.kind()), entry.value()))
    {
        heap.release(std::mem::replace(&mut handle, wide));
    }
    write_life(heap.bytes_mut(handle), stamp, expiry);
    handle
}

/// Replaces the stamp of the part at `handle`, if there is one.
pub(crate) fn set_end_stamp(heap: &mut Heap, handle: Handle, stamp: Stamp) {
    let entry = Entry::at(heap, handle);
    if entry.end().is_some() {
        let at = entry.end_stamp();
        write_stamp_at(heap.bytes_mut(handle), at, stamp);
    }
}

/// Returns the value's bytes for writing.
pub(crate) fn value_mut(heap: &mut Heap, handle: Handle) -> &mut [u8] {
    let entry = Entry::at(heap, handle);
    let (key, value, end) = entry.lengths();
    let start = end + key;
    &mut heap.bytes_mut(handle)[start..start + value]
}

/// The layout of a record in a block.
struct Layout {
    flags: u8,
    size: usize,
    expiry: Option<Expiry>,
    end: Option<End>,
}

impl Layout {
    /// Computes the layout of a record. `end` is its expiry if that was changed after the life had begun.
    fn of(record: &Record<'_>, end: Option<End>) -> Self {
        let (kind, value, expiry) = match record.state {
            State::Value { bytes, expiry } => (Kind::Value, bytes.len(), expiry),
            State::Tombstone => (Kind::Tombstone, 0, None),
            State::Evicted => (Kind::Evicted, 0, None),
        };
        let expiry = end.map_or(expiry, |end| end.expiry);
        let narrow = record.key.len() < 1 << NARROW_KEY_BITS
            && value < 1 << (u16::BITS - NARROW_KEY_BITS)
            && is_near(record.stamp, expiry);
        let expires = if expiry.is_some() { EXPIRES } else { 0 };
        let changed = if end.is_some() { CHANGED } else { 0 };
        let flags = kind_bits(kind) | if narrow { 0 } else { WIDE } | expires | changed;
        Self { flags, size: header_size(flags) + record.key.len() + value, expiry, end }
    }

    /// Writes the record to a new block.
    fn store(&self, heap: &mut Heap, record: &Record<'_>, access: u32) -> Result<Handle, HeapFull> {
        if self.size > SMALL_MAX {
            let handle = heap.allocate_large(self.size, value_of(record))?;
            self.write_head(heap.bytes_mut(handle), record, access);
            return Ok(handle);
        }
        let handle = heap.allocate(self.size)?;
        self.write(heap.bytes_mut(handle), record, access);
        Ok(handle)
    }

    fn write(&self, block: &mut [u8], record: &Record<'_>, access: u32) {
        self.write_head(block, record, access).copy_from_slice(value_of(record));
    }

    /// Writes the header and the key. Returns the place of the value.
    #[inline(always)]
    fn write_head<'b>(&self, block: &'b mut [u8], record: &Record<'_>, access: u32) -> &'b mut [u8] {
        let (value, block) = (value_of(record), &mut block[..self.size]);
        block[0] = self.flags;
        write_access(block, access);
        write_life(block, record.stamp, self.expiry);
        if self.flags & WIDE == 0 {
            write_narrow_lengths(block, record.key.len(), value.len());
        } else {
            // Keys and values are bounded far below 4 GiB before they get here.
            block[LENGTHS..LENGTHS + 4].copy_from_slice(&(record.key.len() as u32).to_le_bytes());
            block[LENGTHS + 4..WIDE_END].copy_from_slice(&(value.len() as u32).to_le_bytes());
        }
        let end = header_size(self.flags);
        if let Some(changed) = self.end {
            write_stamp_at(block, end - STAMP_SIZE, changed.stamp);
        }
        let (key, rest) = block[end..].split_at_mut(record.key.len());
        key.copy_from_slice(record.key);
        rest
    }
}

const fn value_of<'r>(record: &Record<'r>) -> &'r [u8] {
    match record.state {
        State::Value { bytes, .. } => bytes,
        State::Tombstone | State::Evicted => &[],
    }
}

#[inline(always)]
fn write_narrow_lengths(block: &mut [u8], key: usize, value: usize) {
    block[LENGTHS..NARROW_END].copy_from_slice(&((value << NARROW_KEY_BITS | key) as u16).to_le_bytes());
}

#[inline]
fn write_access(block: &mut [u8], access: u32) {
    let [a, b, c, _] = access.to_le_bytes();
    block[ACCESS..STAMP].copy_from_slice(&[a, b, c]);
}

/// Writes the stamp of the life and the expiry, which may depend on it, as the flags of the block say.
#[inline(always)]
fn write_life(block: &mut [u8], stamp: Stamp, expiry: Option<Expiry>) {
    write_stamp_at(block, STAMP, stamp);
    let Some(expiry) = expiry.map(Expiry::unix_ms) else { return };
    if block[0] & WIDE == 0 {
        let after = u32::try_from(expiry.saturating_sub(stamp.time.unix_ms())).unwrap_or(u32::MAX);
        block[NARROW_END..][..size_of::<u32>()].copy_from_slice(&after.to_le_bytes());
    } else {
        block[WIDE_END..][..size_of::<u64>()].copy_from_slice(&expiry.to_le_bytes());
    }
}

#[inline]
fn write_stamp_at(block: &mut [u8], at: usize, stamp: Stamp) {
    let block = &mut block[at..at + STAMP_SIZE];
    block[..2].copy_from_slice(&stamp.origin.bits().to_le_bytes());
    block[2..].copy_from_slice(&stamp.time.ntp64().to_le_bytes());
}
