//! Where the entries of a stripe lie: the heap, the tables that find them, the log of their changes, and their counts.

pub(super) mod census;
pub(super) mod cpu;
pub(super) mod entry;
pub(super) mod heap;
mod lines;
pub(super) mod log;
pub(super) mod news;
mod segments;
pub(super) mod table;

/// Frees a buffer. Kept out of line, so that unlocking a stripe saves no registers.
#[cold]
#[inline(never)]
pub(super) fn free(buffer: &mut impl Default) {
    std::mem::take(buffer);
}
