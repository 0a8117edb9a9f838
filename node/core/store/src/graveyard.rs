//! The graveyard: how tombstones and markers are forgotten.
//!
//! A tombstone, or the marker of an evicted or expired value, must stay until the frontier has passed its stamp: until
//! then an older value may still be in transit from some region. After that it is dropped at no cost. If the budget for
//! tombstones is exhausted earlier, the oldest are dropped anyway. In both cases *the slot's floor rises to the stamp*,
//! so a record that might be the deleted one is refused from then on. An early drop costs cache misses, never a wrong
//! answer, and the memory for deletes is bounded, however long a link stays cut.
//!
//! Where there are fills, a tombstone also stays until its hold is over: see `fills`.
//!
//! The graveyard is a queue in the order of arrival, with 8 bytes per grave. Graves name keys by hash, as in the log.
//! The order is nearly that of stamps: for local deletes it is exact, and a marker whose value is older than the
//! frontier never enters the queue. A grave whose key has been written since is skipped.
//!
//! A collection that has lost its last member is not deleted. Its traces would cost the other side of a cut the members
//! that it has added again, and after a drain or a new expiry all of them. So such entries are *spared* in a second
//! queue, within a share of the budget. So are the changes that an eviction has kept of a collection which other regions
//! hold, while there is room: its policy allows the loss of that key, and may not allow the loss of a queue.

use std::collections::VecDeque;

use clock::Stamp;
use node_protocol::slot::Slot;

use super::records::{Address, KeyHash};

/// What an entry takes of its slot's table on average, in bytes.
const BUCKET_BYTES: usize = 8;
/// What a spared entry takes in addition to its block, in bytes.
const SPARED_BYTES: usize = size_of::<(Grave, usize)>() + BUCKET_BYTES;

/// Names a tombstone or marker. Its stamp is in the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grave {
    pub(super) slot: Slot,
    pub(super) hash: KeyHash,
    /// Tells the entry from later ones of its key. A later one that matches by chance is judged by its own stamp, so it
    /// only delays the graves behind it.
    check: u16,
}

const _: () = assert!(size_of::<Grave>() == 8);

impl Grave {
    pub(super) const fn new(Address { slot, hash }: Address, stamp: Stamp) -> Self {
        // The greatest prime of 16 bits: all bits of the time count.
        Self { slot, hash, check: (stamp.time.ntp64() % 65_521) as u16 }
    }
}

/// The tombstones and markers that wait to be forgotten.
#[derive(Debug, Default)]
pub(super) struct Graveyard {
    queue: VecDeque<Grave>,
    /// The graves that were spared, each with the size of its entry, and the sum of these sizes.
    spared: VecDeque<(Grave, usize)>,
    spared_bytes: usize,
    /// The spared grave that was looked at last, counted from the back.
    turned: usize,
    /// Bytes in the blocks of tombstones and markers.
    pub(super) entry_bytes: usize,
}

impl Graveyard {
    /// Drops all graves, after their entries were removed.
    pub(super) fn empty(&mut self) {
        (self.queue, self.entry_bytes) = (VecDeque::new(), 0);
        (self.spared, self.spared_bytes) = (VecDeque::new(), 0);
    }

    /// Returns the bytes that count against the budget.
    pub(super) fn bytes(&self) -> usize {
        self.entry_bytes + self.queue.len() * (size_of::<Grave>() + BUCKET_BYTES) + self.spared.len() * SPARED_BYTES
    }

    /// Adds an entry, whose bytes are counted already, as the newest.
    pub(super) fn take_in(&mut self, at: Address, stamp: Stamp) {
        self.queue.push_back(Grave::new(at, stamp));
    }

    pub(super) fn queue_bytes(&self) -> usize {
        self.queue.len() * size_of::<Grave>() + self.spared.len() * size_of::<(Grave, usize)>()
    }

    pub(super) fn oldest(&self) -> Option<Grave> {
        self.queue.front().copied()
    }

    pub(super) fn take_oldest(&mut self) -> Option<Grave> {
        self.queue.pop_front()
    }

    /// Spares a grave that was taken out. Its entry has this size. One that `yields` goes before all others.
    pub(super) fn spare(&mut self, grave: Grave, bytes: usize, yields: bool) {
        self.spared.insert(if yields { 0 } else { self.spared.len() }, (grave, bytes + SPARED_BYTES));
        self.spared_bytes += bytes + SPARED_BYTES;
    }

    /// Returns the spared grave that goes next, and the bytes of all.
    pub(super) fn next_spared(&self) -> Option<(Grave, usize)> {
        self.spared.front().map(|(grave, _)| (*grave, self.spared_bytes))
    }

    pub(super) const fn spared_bytes(&self) -> usize {
        self.spared_bytes
    }

    /// Returns each spared grave in turn.
    pub(super) fn turn_spared(&mut self) -> Option<Grave> {
        self.turned = (self.turned + 1).checked_rem(self.spared.len())?;
        self.spared.iter().nth_back(self.turned).map(|(grave, _)| *grave)
    }

    /// Drops the grave that [`turn_spared`](Self::turn_spared) has just returned.
    pub(super) fn drop_turned(&mut self) {
        let index = self.spared.len() - 1 - self.turned;
        self.spared.swap(0, index);
        self.drop_next_spared();
    }

    pub(super) fn drop_next_spared(&mut self) {
        self.spared_bytes -= self.spared.pop_front().map_or(0, |(_, bytes)| bytes);
        if self.spared.is_empty() {
            self.spared = VecDeque::new();
        }
    }

    /// Releases memory after a burst of deletes.
    pub(super) fn shrink(&mut self) {
        if self.queue.capacity() > 64 && self.queue.len() < self.queue.capacity() / 4 {
            self.queue.shrink_to(self.queue.capacity() / 2);
        }
    }
}
