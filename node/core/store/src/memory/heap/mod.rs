//! The heap of one stripe: blocks of bytes, named by 32-bit handles.
//!
//! A cache holds millions of small entries that differ in size by a few bytes. General allocators are coarse in exactly
//! this range: most have no size class between 128 and 160 bytes, so a 132-byte entry costs 160. And a pointer takes
//! eight bytes in the table where four are enough. So a stripe manages its own pages:
//!
//! - A *page* holds blocks of one size class. Classes step by 4 bytes up to 256, and by twice as much for each
//!   doubling up to 2 KiB. So rounding wastes less than 2 bytes on average at the most common sizes.
//! - The size of a new page is an eighth of what its class already has, between 512 bytes and 16 KiB. A node has 64
//!   stripes with 160 classes each: if every page had 16 KiB, the last page of each class alone could take 160 MiB.
//! - A *handle* is the number of a page and of a block in it, 31 bits: 16 GiB of small blocks per stripe. The top bit
//!   marks a *large* block, which is a `Vec` of the general allocator. It can grow in place, and be lent. Its capacity
//!   is the size that the allocator reserves, rounding included, so that the rounding is counted.
//! - A page whose last block is freed goes back to the allocator. `compact` empties sparse pages, so that memory does
//!   not stay tied to sizes that are not in use any more.
//!
//! Handles instead of pointers also keep all of this in safe Rust: a stale handle reads wrong bytes of the same heap,
//! never foreign memory. The only table entry with a handle to a block owns that block.

mod compact;
mod large;

use std::mem;

use bytes::Bytes;

use self::large::Large;
use crate::cpu;

/// Size of the largest page, in bytes.
const PAGE: usize = 16 * 1024;
/// Size of the smallest page, in bytes, unless a block is larger.
const PAGE_MIN: usize = 512;
/// A new page has room for one block per this many blocks of its class.
const BLOCKS_PER_NEW_BLOCK: usize = 8;
/// The greatest size that is rounded up to a size class of the allocator, in bytes. In a larger block, the memory pages
/// that the rounding adds are not touched, and cost nothing.
const ROUNDED_MAX: usize = 64 * 1024;
/// The smallest block, in bytes.
const BLOCK_MIN: usize = 8;
/// The greatest block that is stored in a page, in bytes. Above this size, rounding to the end of a page would waste
/// more than a general allocator does.
pub(super) const SMALL_MAX: usize = 2 * 1024;
/// Bits of a handle that count blocks within a page.
const INDEX_BITS: u32 = (PAGE / BLOCK_MIN).trailing_zeros();

/// The start of a block that is prefetched, in bytes. The processor loads the rest as it is read.
const PREFETCHED_BYTES: usize = 3 * cpu::LINE;
/// Marks the handle of a large block.
const LARGE: u32 = 1 << 31;
/// Pages that a handle can name.
const PAGES_MAX: usize = 1 << (31 - INDEX_BITS);
/// Marks the end of a page's chain of free blocks.
const NO_BLOCK: u16 = u16::MAX;
/// The end of each range of classes, and the step between the classes in it, in bytes.
const STEPS: [(usize, usize); 4] = [(256, 4), (512, 8), (1024, 16), (SMALL_MAX, 32)];
/// Number of size classes.
const CLASSES: usize = 256 / 4 + 256 / 8 + 512 / 16 + 1024 / 32;

/// Size of each class, in bytes.
const CLASS_SIZE: [u16; CLASSES] = class_sizes();

/// The name of a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Handle(u32);

impl Handle {
    const fn small(page: usize, index: usize) -> Self {
        Self((page as u32) << INDEX_BITS | index as u32)
    }

    pub(crate) const fn is_large(self) -> bool {
        self.0 & LARGE != 0
    }

    const fn page(self) -> usize {
        (self.0 >> INDEX_BITS) as usize
    }

    const fn index(self) -> usize {
        (self.0 & ((1 << INDEX_BITS) - 1)) as usize
    }

    const fn large_index(self) -> usize {
        (self.0 & !LARGE) as usize
    }
}

/// The heap has no handle left for another block: there are 16 GiB of small blocks, or 2^31 large ones, in one stripe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stripe's heap is full")]
pub struct HeapFull;

/// A page of blocks. A page that was given back has no bytes, so one bounds check finds both a missing page and an
/// offset outside its page.
#[derive(Debug)]
struct Page {
    bytes: Box<[u8]>,
    class: u8,
    /// Size of a block, in bytes.
    block: u16,
    live: u16,
    /// The head of the chain of freed blocks. Each has the number of the next one in its third and fourth byte.
    free: u16,
    /// Blocks from this number on were never used.
    fresh: u16,
    /// The index of the page in its class's list of pages with free blocks.
    position: u32,
}

impl Page {
    fn gone() -> Self {
        Self { bytes: Box::default(), class: 0, block: 0, live: 0, free: NO_BLOCK, fresh: 0, position: 0 }
    }

    #[inline]
    const fn offset(&self, handle: Handle) -> usize {
        handle.index() * self.block as usize
    }

    const fn has_room(&self) -> bool {
        self.free != NO_BLOCK || (self.fresh as usize + 1) * self.block as usize <= self.bytes.len()
    }

    /// Returns how many blocks the page holds, in use or not.
    const fn blocks(&self) -> usize {
        self.bytes.len() / self.block as usize
    }

    /// Returns the memory that the page costs, in bytes.
    const fn cost(&self) -> usize {
        self.bytes.len() + size_of::<Self>()
    }
}

/// Blocks of bytes. See the module documentation.
#[derive(Debug)]
pub(crate) struct Heap {
    pages: Vec<Page>,
    /// The numbers of pages that were given back.
    vacant: Vec<u32>,
    /// Per class, the pages that have free blocks.
    roomy: Vec<Vec<u32>>,
    /// Per class, the number of blocks in its pages, in use or not.
    blocks: Vec<u32>,
    /// Per class, the number of blocks in use.
    live: Vec<u32>,
    large: Vec<Large>,
    large_vacant: Vec<u32>,
    used: usize,
    held: usize,
    /// The class that `compact` examines next.
    hand: usize,
    /// The number of idle bytes that remained when no page was worth emptying.
    settled: usize,
    /// The page or large block that `renew` moved last.
    renewed: usize,
}

impl Heap {
    pub(crate) fn new() -> Self {
        Self {
            pages: Vec::new(),
            vacant: Vec::new(),
            roomy: vec![Vec::new(); CLASSES],
            blocks: vec![0; CLASSES],
            live: vec![0; CLASSES],
            large: Vec::new(),
            large_vacant: Vec::new(),
            used: 0,
            held: 0,
            hand: 0,
            settled: 0,
            renewed: 0,
        }
    }

    /// Returns the bytes in blocks that are in use, rounding included.
    pub(crate) const fn used_bytes(&self) -> usize {
        self.used
    }

    /// Returns the bytes held from the allocator beyond [`used_bytes`](Self::used_bytes): the free memory in pages.
    pub(crate) const fn idle_bytes(&self) -> usize {
        self.held - self.used
    }

    /// Allocates a block of at least `size` bytes. Its content is arbitrary.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub(super) fn allocate(&mut self, size: usize) -> Result<Handle, HeapFull> {
        if size > SMALL_MAX {
            return self.allocate_large(size, &[]);
        }
        let class = class_of(size.max(BLOCK_MIN));
        let block = usize::from(CLASS_SIZE[class]);
        let number = match self.roomy[class].last() {
            Some(&number) => number as usize,
            None => self.add_page(class)?,
        };
        let page = &mut self.pages[number];
        let index = if page.free == NO_BLOCK {
            page.fresh += 1;
            page.fresh - 1
        } else {
            let freed = &page.bytes[usize::from(page.free) * block..];
            mem::replace(&mut page.free, u16::from_le_bytes([freed[2], freed[3]]))
        };
        page.live += 1;
        self.live[class] += 1;
        if !page.has_room() {
            self.roomy[class].pop();
        }
        self.used += block;
        Ok(Handle::small(number, index.into()))
    }

    /// Frees a block. Its first byte reads zero until the block is used again.
    pub(crate) fn release(&mut self, handle: Handle) {
        if handle.is_large() {
            let bytes = mem::take(&mut self.large[handle.large_index()]).cost();
            self.used -= bytes;
            self.held -= bytes;
            self.large_vacant.push(handle.large_index() as u32);
            return;
        }
        let number = handle.page();
        let page = &mut self.pages[number];
        let (class, block) = (usize::from(page.class), usize::from(page.block));
        let was_full = !page.has_room();
        let ([low, high], offset) = (page.free.to_le_bytes(), page.offset(handle));
        page.bytes[offset..offset + 4].copy_from_slice(&[0, 0, low, high]);
        page.free = handle.index() as u16;
        page.live -= 1;
        self.live[class] -= 1;
        self.used -= block;
        let is_empty = page.live == 0;
        if was_full {
            page.position = self.roomy[class].len() as u32;
            self.roomy[class].push(number as u32);
        }
        // One empty page is kept for the next block, unless the class has no other page.
        if is_empty && (self.roomy[class].len() > 1 || self.blocks[class] as usize <= page.blocks()) {
            self.take_page(number);
            self.vacant.push(number as u32);
        }
    }

    /// Returns the bytes of a block: at least as many as were requested. The bytes after those do not belong to the
    /// caller.
    #[inline]
    pub(crate) fn bytes(&self, handle: Handle) -> &[u8] {
        if handle.is_large() {
            self.large[handle.large_index()].bytes()
        } else {
            let page = &self.pages[handle.page()];
            &page.bytes[page.offset(handle)..]
        }
    }

    /// Returns the bytes of a large block as they are now, for as long as the caller likes.
    pub(super) fn lend(&mut self, handle: Handle) -> Option<Bytes> {
        handle.is_large().then(|| self.large[handle.large_index()].lend())
    }

    /// Begins to load what tells the address of a block.
    #[inline]
    pub(crate) fn prefetch_page(&self, handle: Handle) {
        if let Some(page) = self.pages.get(handle.page()) {
            cpu::prefetch(&page.block);
        }
    }

    /// Begins to load the start of a block.
    #[inline]
    pub(crate) fn prefetch(&self, handle: Handle) {
        let (bytes, block) = match self.pages.get(handle.page()) {
            Some(page) => (&page.bytes[page.offset(handle)..], usize::from(page.block)),
            None => (self.large[handle.large_index()].bytes(), PREFETCHED_BYTES),
        };
        let bytes = &bytes[..block.min(PREFETCHED_BYTES)];
        for byte in [bytes.first(), bytes.get(cpu::LINE), bytes.get(2 * cpu::LINE), bytes.last()] {
            byte.into_iter().for_each(cpu::prefetch);
        }
    }

    /// Returns the bytes of a block for writing. The caller must not write beyond the requested size.
    #[inline]
    pub(super) fn bytes_mut(&mut self, handle: Handle) -> &mut [u8] {
        if handle.is_large() {
            self.large[handle.large_index()].bytes_mut()
        } else {
            let page = &mut self.pages[handle.page()];
            let offset = page.offset(handle);
            &mut page.bytes[offset..]
        }
    }

    /// Returns the large blocks in use at these places, and the next place if there is one.
    pub(crate) fn large_blocks(&self, places: std::ops::Range<usize>) -> (impl Iterator<Item = Handle>, Option<usize>) {
        let next = Some(places.end).filter(|next| *next < self.large.len());
        let used = places.filter(|place| self.large.get(*place).is_some_and(|block| !block.bytes().is_empty()));
        (used.map(|place| Handle(LARGE | place as u32)), next)
    }

    /// Returns the bytes that the block costs.
    pub(crate) fn block_size(&self, handle: Handle) -> usize {
        if handle.is_large() {
            self.large[handle.large_index()].cost()
        } else {
            let page = &self.pages[handle.page()];
            usize::from(page.block)
        }
    }

    /// Returns whether an allocation of `size` bytes would get a block just like this one, so that the block can be
    /// overwritten in place.
    pub(super) fn fits(&self, handle: Handle, size: usize) -> bool {
        if handle.is_large() {
            let block = &self.large[handle.large_index()];
            size > SMALL_MAX && size <= block.capacity() && size >= block.capacity() / 2
        } else {
            let page = &self.pages[handle.page()];
            size <= SMALL_MAX && class_of(size) == usize::from(page.class)
        }
    }

    /// Resizes a large block to `size` bytes and keeps its content. It grows by doubling, so that appending is cheap.
    /// Returns `false`, and does nothing, if the block is small or `size` is too small for a large block.
    pub(super) fn resize_large(&mut self, handle: Handle, size: usize) -> bool {
        if !handle.is_large() || size <= SMALL_MAX {
            return false;
        }
        let block = &mut self.large[handle.large_index()];
        let before = block.cost();
        block.resize(size);
        self.used = self.used - before + block.cost();
        self.held = self.held - before + block.cost();
        true
    }

    /// Allocates a large block of `size` bytes that ends with `end`. That part is written only once.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub(super) fn allocate_large(&mut self, size: usize, end: &[u8]) -> Result<Handle, HeapFull> {
        let mut block = Vec::with_capacity(if size <= ROUNDED_MAX { rounded(size) } else { size });
        block.resize(size - end.len(), 0);
        block.extend_from_slice(end);
        self.adopt(block, 0)
    }

    /// Makes a large block of what a buffer has from `start` on.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub(super) fn adopt(&mut self, buffer: Vec<u8>, start: usize) -> Result<Handle, HeapFull> {
        let (bytes, block) = (buffer.capacity(), Large::new(buffer, start));
        let index = match self.large_vacant.pop() {
            Some(index) => {
                self.large[index as usize] = block;
                index
            }
            None if self.large.len() < LARGE as usize => {
                self.large.push(block);
                (self.large.len() - 1) as u32
            }
            None => return Err(HeapFull),
        };
        self.used += bytes;
        self.held += bytes;
        Ok(Handle(index | LARGE))
    }

    fn add_page(&mut self, class: usize) -> Result<usize, HeapFull> {
        let number = match self.vacant.pop() {
            Some(number) => number as usize,
            None if self.pages.len() < PAGES_MAX => {
                self.pages.push(Page::gone());
                self.pages.len() - 1
            }
            None => return Err(HeapFull),
        };
        let block = usize::from(CLASS_SIZE[class]);
        let wanted = self.blocks[class] as usize / BLOCKS_PER_NEW_BLOCK * block;
        let bytes = vec![0; rounded(wanted.max(PAGE_MIN).max(block)).min(PAGE)].into_boxed_slice();
        let position = self.roomy[class].len() as u32;
        let page = Page { bytes, class: class as u8, block: block as u16, live: 0, free: NO_BLOCK, fresh: 0, position };
        self.held += page.cost();
        self.blocks[class] += page.blocks() as u32;
        self.pages[number] = page;
        self.roomy[class].push(number as u32);
        Ok(number)
    }

    /// Removes a page that has free blocks. The caller handles its blocks and its number.
    fn take_page(&mut self, number: usize) -> Page {
        let page = mem::replace(&mut self.pages[number], Page::gone());
        let (class, position) = (usize::from(page.class), page.position as usize);
        self.roomy[class].swap_remove(position);
        if let Some(&moved) = self.roomy[class].get(position) {
            self.pages[moved as usize].position = position as u32;
        }
        self.blocks[class] -= page.blocks() as u32;
        self.held -= page.cost();
        page
    }
}

/// Returns the size that a general allocator reserves for `size` bytes: mimalloc and jemalloc have four size classes
/// between one power of two and the next.
const fn rounded(size: usize) -> usize {
    let step = 1 << (size - 1).ilog2().saturating_sub(2);
    size.next_multiple_of(step)
}

/// Returns the class of the smallest blocks that hold `size` bytes, at most [`SMALL_MAX`].
const fn class_of(size: usize) -> usize {
    let (mut start, mut first, mut step) = (0, 0, 0);
    while step < STEPS.len() {
        let (end, width) = STEPS[step];
        if size <= end {
            return first + (if size > start { size - start - 1 } else { 0 }) / width;
        }
        first += (end - start) / width;
        start = end;
        step += 1;
    }
    CLASSES - 1
}

const fn class_sizes() -> [u16; CLASSES] {
    let mut sizes = [0; CLASSES];
    let (mut class, mut size, mut step) = (0, 0, 0);
    while class < CLASSES {
        if size >= STEPS[step].0 {
            step += 1;
        }
        size += STEPS[step].1;
        sizes[class] = size as u16;
        class += 1;
    }
    sizes
}

// A page's counters have 16 bits, and class numbers fit into a byte.
const _: () = assert!(PAGE < u16::MAX as usize && CLASSES <= u8::MAX as usize && CLASS_SIZE[CLASSES - 1] == 2048);

#[cfg(test)]
mod tests;
