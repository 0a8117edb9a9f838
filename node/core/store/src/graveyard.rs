//! The graveyard: how tombstones and markers are forgotten.
//!
//! A tombstone, or the marker of an evicted or expired value, must stay until the frontier has passed its stamp: until
//! then an older value may still be in transit from some region. After that it is dropped at no cost. If the budget for
//! tombstones is exhausted earlier, the oldest are dropped anyway. In both cases *the slot's floor rises to the stamp*,
//! so a record that might be the deleted one is refused from then on. An early drop costs cache misses, never a wrong
//! answer, and the memory for deletes is bounded, however long a link stays cut.
//!
//! The frontier is that of the node, and says nothing about a slot that is still being copied to it, or has just been.
//! So a slot also waits until it has seen every region itself. Otherwise its floor would rise above records that are
//! yet to arrive. A slot that moves here waits until it is owned, and until the frontier has passed that moment by a
//! margin.
//!
//! The frontier does not cover the last records of an incarnation that was cut short either, which only this node may
//! have. So when an incarnation ends, or a record arrives behind the frontier, forgetting waits until all regions have
//! heard this node again.
//!
//! Where there are fills, a tombstone also stays until its hold is over: see `fills`.
//!
//! The graveyard is a queue in the order of arrival, with 8 bytes per grave. Graves name keys by hash, as in the log.
//! The order is nearly that of stamps: for local deletes it is exact, and a marker whose value is older than the
//! frontier never enters the queue. A grave whose key has been written since is skipped.
//!
//! A collection that has lost its last member is not deleted, but its trace would say so. That would cost the other side
//! of a cut the jobs in a queue that has run empty here. So such entries are *spared* in a second queue, within a share
//! of the budget. So are the changes that an eviction has kept of a collection which other regions hold, while there
//! is room: its policy allows the loss of that key, and may not allow the loss of a queue.

use std::collections::VecDeque;

use clock::{Stamp, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};

use super::{
    progress::SeenTable,
    records::{Address, KeyHash},
};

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
#[derive(Debug)]
pub(super) struct Graveyard {
    queue: VecDeque<Grave>,
    /// The graves that were spared, each with the size of its entry, and the sum of these sizes.
    spared: VecDeque<(Grave, usize)>,
    spared_bytes: usize,
    /// The spared grave that was looked at last, counted from the back.
    turned: usize,
    /// Bytes in the blocks of tombstones and markers.
    pub(super) entry_bytes: usize,
    /// Per slot, the latest forgotten stamps: see [`doubt`](crate::progress::doubt).
    pub(super) forgotten: SeenTable,
    /// Per slot, how far it has had the regions that were no members: see [`known`](crate::progress::Known).
    pub(super) absent: SeenTable,
    /// Other regions may lack records above the first time, until the frontier has passed the second.
    unsent: (Time, Time),
    /// Slots that were taken over. The frontier says nothing about them until it has passed this time.
    taken: (SlotSet, Time),
}

impl Graveyard {
    pub(super) fn new(slots: SlotRange) -> Self {
        Self {
            queue: VecDeque::new(),
            spared: VecDeque::new(),
            spared_bytes: 0,
            turned: 0,
            entry_bytes: 0,
            forgotten: SeenTable::new(slots.clone()),
            absent: SeenTable::new(slots),
            unsent: (Time::MAX, Time::ZERO),
            taken: (SlotSet::new(), Time::ZERO),
        }
    }

    /// Drops all graves, after their entries were removed.
    pub(super) fn empty(&mut self) {
        (self.queue, self.entry_bytes) = (VecDeque::new(), 0);
        (self.spared, self.spared_bytes) = (VecDeque::new(), 0);
    }

    /// Lowers all times to `limit` at most.
    pub(super) fn lower(&mut self, limit: Time) {
        self.forgotten.lower(limit);
        self.absent.lower(limit);
        self.unsent.1 = self.unsent.1.min(limit);
        self.taken.1 = self.taken.1.min(limit);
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

    /// Notes that other regions may lack records above a time, until the frontier has passed `until`.
    pub(super) fn note_unsent(&mut self, above: Time, until: Time, frontier: Time) {
        let (before, former_until) = self.unsent;
        self.unsent = (if frontier > former_until { above } else { above.min(before) }, until.max(frontier));
    }

    /// Returns whether no [unsent](Self::note_unsent) record may lie at or under a time.
    pub(super) fn is_sent(&self, time: Time, frontier: Time) -> bool {
        time <= self.unsent.0 || frontier > self.unsent.1
    }

    /// Notes slots that were taken over. The frontier says nothing about them until it has passed `until`.
    pub(super) fn note_taken(&mut self, mut slots: SlotSet, until: Time, frontier: Time) {
        self.taken(frontier).into_iter().for_each(|before| slots.add(before));
        self.taken = (slots, until);
    }

    /// Returns the slots that the frontier says nothing about yet.
    pub(super) fn taken(&self, frontier: Time) -> Option<&SlotSet> {
        (frontier <= self.taken.1).then_some(&self.taken.0)
    }
}
