//! A large block. It can begin as the buffer of a request, and a reply can borrow it, so its value is not copied.
//!
//! A loan outlasts the lock of the stripe. If the block changes meanwhile, the heap continues with a copy, so the
//! borrower keeps the bytes as they were.

use std::{mem, sync::Arc};

use bytes::Bytes;

/// A block of the general allocator.
#[derive(Debug, Default)]
pub(super) struct Large {
    buffer: Buffer,
    /// Where the block begins in the buffer.
    start: usize,
}

#[derive(Debug)]
enum Buffer {
    Own(Vec<u8>),
    /// Lent since its last change. The loans may have ended.
    Lent(Arc<Vec<u8>>),
}

struct Loan(Arc<Vec<u8>>);

impl AsRef<[u8]> for Loan {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Default for Buffer {
    fn default() -> Self {
        Self::Own(Vec::new())
    }
}

impl Large {
    /// Creates the block that a buffer has from `start` on.
    pub(super) const fn new(buffer: Vec<u8>, start: usize) -> Self {
        Self { buffer: Buffer::Own(buffer), start }
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.buffer()[self.start..]
    }

    #[inline(never)]
    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        let start = self.start;
        &mut self.buffer_mut()[start..]
    }

    /// Returns the memory that the block takes, in bytes.
    pub(super) fn cost(&self) -> usize {
        self.buffer().capacity()
    }

    /// Returns the size up to which the block can grow in place.
    pub(super) fn capacity(&self) -> usize {
        self.cost() - self.start
    }

    /// Changes the size. New bytes are zero.
    pub(super) fn resize(&mut self, size: usize) {
        let end = self.start + size;
        self.buffer_mut().resize(end, 0);
    }

    /// Returns all bytes, without a copy.
    pub(super) fn lend(&mut self) -> Bytes {
        let shared = match mem::take(&mut self.buffer) {
            Buffer::Own(buffer) => Arc::new(buffer),
            Buffer::Lent(buffer) => buffer,
        };
        self.buffer = Buffer::Lent(shared.clone());
        Bytes::from_owner(Loan(shared)).slice(self.start..)
    }

    /// Moves the bytes to another place in memory.
    pub(super) fn renew(&mut self) {
        self.buffer = Buffer::Own(copy(self.buffer()));
    }

    #[inline]
    fn buffer(&self) -> &Vec<u8> {
        match &self.buffer {
            Buffer::Own(buffer) => buffer,
            Buffer::Lent(buffer) => buffer,
        }
    }

    fn buffer_mut(&mut self) -> &mut Vec<u8> {
        match &mut self.buffer {
            Buffer::Own(buffer) => buffer,
            Buffer::Lent(buffer) => {
                if Arc::strong_count(buffer) > 1 {
                    *buffer = Arc::new(copy(buffer));
                }
                Arc::make_mut(buffer)
            }
        }
    }
}

/// Returns a copy with the same capacity, which the heap has counted.
fn copy(buffer: &Vec<u8>) -> Vec<u8> {
    let mut copy = Vec::with_capacity(buffer.capacity());
    copy.extend_from_slice(buffer);
    copy
}

#[cfg(test)]
mod tests {
    use super::Large;

    #[test]
    fn change_copies_a_block_only_while_it_is_lent() {
        let mut buffer = Vec::with_capacity(100);
        buffer.extend(b"..old");
        let (place, mut block) = (buffer[2..].as_ptr(), Large::new(buffer, 2));
        assert_eq!(block.lend().as_ptr(), place);
        assert_eq!(block.bytes_mut().as_ptr(), place, "the loan has ended");
        let loan = block.lend();
        block.bytes_mut().copy_from_slice(b"new");
        assert_eq!((&loan[..], block.bytes(), block.cost()), (&b"old"[..], &b"new"[..], 100));
    }
}
