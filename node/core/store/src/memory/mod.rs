//! Where the entries of a stripe lie: the heap, the tables that find them, the log of their changes, and their counts.

pub(super) mod census;
pub(super) mod entry;
mod heap;
mod lines;
mod log;
mod segments;
mod table;

pub use self::{
    census::{Census, Counters, Share},
    entry::BufferedValue,
    heap::HeapFull,
    log::LogPosition,
};
pub(super) use self::{
    entry::{End, Entry},
    heap::{Handle, Heap},
    log::{Item, Log, Subject},
    table::{Bucket, SlotTable},
};

/// Frees a buffer. Kept out of line, so that unlocking a stripe saves no registers.
#[cold]
#[inline(never)]
pub(super) fn free(buffer: &mut impl Default) {
    std::mem::take(buffer);
}
