//! Gives memory back: empties sparse pages, and moves pages so that the allocator can release what they leave.

use super::{CLASSES, Handle, Heap, PAGE};
use crate::cpu;

/// The number of pages of a class that [`Heap::compact`] examines to find the one to empty. Policy: other pages are
/// examined later.
const COMPACTED_PAGES_MAX: usize = 8;
/// A page is emptied if at most this many quarters of its blocks are in use. So at most three bytes are copied for each
/// byte that is given back.
const SPARSE_QUARTERS: usize = 3;
/// Fuller pages are emptied too while more than one in this many blocks of their class are free.
const FREE_SHARE: usize = 10;
/// Pages are examined again only when the idle memory in pages has grown by this fraction (one part in so many) of the
/// memory in use.
const IDLE_GROWTH: usize = 64;

/// The greatest block that the allocator places in a group with others, in bytes: mimalloc's medium pages hold six.
const GROUPED_MAX: usize = 80 * 1024;

impl Heap {
    /// Empties one sparse page, if the other pages of its class have enough free blocks, and gives it back to the
    /// allocator. `moved` is called for each block that was moved. The first byte of a block in use must not be zero.
    ///
    /// Copies at most one page. Returns `false` if no page is worth emptying; after that, calls do little until the
    /// idle memory in pages has grown.
    pub(crate) fn compact(&mut self, mut moved: impl FnMut(&Self, Handle, Handle)) -> bool {
        let idle = self.idle_bytes();
        self.settled = self.settled.min(idle);
        if idle <= self.settled + self.used / IDLE_GROWTH {
            return false;
        }
        // From here on it continues to the end: what was tolerable may have belonged to much more data.
        self.settled = 0;
        for _ in 0..CLASSES {
            let class = self.hand;
            if let Some(number) = self.sparse_page(class) {
                self.empty_page(number, &mut moved);
                return true;
            }
            self.hand = (class + 1) % CLASSES;
        }
        self.settled = idle;
        false
    }

    /// Returns the page of a class with the smallest share of blocks in use, if the other pages have enough free blocks
    /// for them.
    fn sparse_page(&self, class: usize) -> Option<usize> {
        let (roomy, free) = (&self.roomy[class], (self.blocks[class] - self.live[class]) as usize);
        if roomy.len() < 2 {
            return None;
        }
        // Another sample of the whole list each time: the pages at its end were the last to get a hole, and are the
        // fullest.
        let step = roomy.len().div_ceil(COMPACTED_PAGES_MAX);
        let sample = roomy
            .iter()
            .skip(roomy.len() % step)
            .step_by(step)
            .map(|number| (*number as usize, &self.pages[*number as usize]));
        let (number, page) = sample.min_by_key(|(_, page)| usize::from(page.live) * PAGE / page.blocks())?;
        let is_sparse = usize::from(page.live) * 4 <= page.blocks() * SPARSE_QUARTERS;
        let is_wasteful = free * FREE_SHARE > self.blocks[class] as usize;
        ((is_sparse || is_wasteful) && page.blocks() <= free).then_some(number)
    }

    fn empty_page(&mut self, number: usize, moved: &mut impl FnMut(&Self, Handle, Handle)) {
        let page = self.take_page(number);
        let block = usize::from(page.block);
        self.used -= usize::from(page.live) * block;
        self.live[usize::from(page.class)] -= u32::from(page.live);
        for (index, bytes) in page.bytes.chunks_exact(block).enumerate().take(page.fresh.into()) {
            if bytes[0] != 0 {
                let new = self.allocate(block).expect("the other pages of the class have room");
                self.bytes_mut(new)[..block].copy_from_slice(bytes);
                moved(self, Handle::small(number, index), new);
            }
        }
        self.vacant.push(number as u32);
    }

    /// Moves pages and large blocks to other places in memory: `bytes_max` bytes or a little more per call, cycling
    /// through all of them. Handles do not change.
    ///
    /// A general allocator places blocks of one size side by side, and returns such a group to the system as a whole.
    /// The moved blocks fill up existing groups, and the groups that they leave become empty. A block that is
    /// in no group is not moved. Examining a block that is not moved counts as one cache line.
    pub(crate) fn renew(&mut self, bytes_max: usize) {
        let (mut bytes, count) = (0, self.pages.len() + self.large.len());
        for _ in 0..count {
            self.renewed = (self.renewed + 1) % count;
            if let Some(page) = self.pages.get_mut(self.renewed) {
                page.bytes = page.bytes.clone();
                bytes += page.bytes.len().max(cpu::LINE);
            } else {
                let block = &mut self.large[self.renewed - self.pages.len()];
                if block.cost() > GROUPED_MAX {
                    bytes += cpu::LINE;
                    continue;
                }
                block.renew();
                bytes += block.cost().max(cpu::LINE);
            }
            if bytes >= bytes_max {
                return;
            }
        }
    }
}
