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
//! The frontier does not cover the last records of a life that was cut short either, which only this node may have. So
//! when a life ends, or a record arrives behind the frontier, forgetting waits until all regions have heard this node
//! again.
//!
//! Where there are fills, a tombstone also stays until its hold is over: see `fills`.
//!
//! The graveyard is a queue in the order of arrival, with 8 bytes per item. Items name keys by hash, as in the log.
//! The order is nearly that of stamps: for local deletes it is exact, and a marker whose value is older than the
//! frontier never enters the queue. An item whose key has been written since is skipped.

use std::{collections::VecDeque, sync::Arc};

use clock::{Incarnation, Stamp, Time};

use super::{
    entry::Entry,
    heap::Handle,
    record::{Kind, Record, State},
    seen::SeenTable,
    settings::Sabotage,
    stripe::{Address, KeyHash, Stripe},
};
use crate::slot::{Slot, SlotRange, SlotSet};

/// What an entry takes of its slot's table on average, in bytes.
const BUCKET_BYTES: usize = 8;

/// Names a tombstone or marker. Its stamp is in the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Item {
    slot: Slot,
    hash: KeyHash,
    /// Tells the entry from later ones of its key. A later one that matches by chance is judged by its own stamp, so it
    /// only delays the items behind it.
    check: u16,
}

const _: () = assert!(size_of::<Item>() == 8);

impl Item {
    const fn new(Address { slot, hash }: Address, stamp: Stamp) -> Self {
        // The greatest prime of 16 bits: all bits of the time count.
        Self { slot, hash, check: (stamp.time.ntp64() % 65_521) as u16 }
    }
}

/// The tombstones and markers that wait to be forgotten.
#[derive(Debug)]
pub(super) struct Graveyard {
    queue: VecDeque<Item>,
    /// Bytes in the blocks of tombstones and markers.
    pub(super) entry_bytes: usize,
    /// Per slot, the latest forgotten stamps: see [`doubt`](super::doubt).
    pub(super) forgotten: SeenTable,
    /// Other regions may lack records above the first time, until the frontier has passed the second.
    unsent: (Time, Time),
    /// Slots that were taken over. The frontier says nothing about them until it has passed this time.
    taken: (SlotSet, Time),
}

impl Graveyard {
    pub(super) fn new(slots: SlotRange) -> Self {
        Self {
            queue: VecDeque::new(),
            entry_bytes: 0,
            forgotten: SeenTable::new(slots),
            unsent: (Time::MAX, Time::ZERO),
            taken: (SlotSet::new(), Time::ZERO),
        }
    }

    /// Drops all items, after their entries were removed.
    pub(super) fn empty(&mut self) {
        (self.queue, self.entry_bytes) = (VecDeque::new(), 0);
    }

    /// Lowers all times to `limit` at most.
    pub(super) fn lower(&mut self, limit: Time) {
        self.forgotten.lower(limit);
        self.unsent.1 = self.unsent.1.min(limit);
        self.taken.1 = self.taken.1.min(limit);
    }

    /// Returns the bytes that count against the budget.
    pub(super) fn bytes(&self) -> usize {
        self.entry_bytes + self.queue.len() * (size_of::<Item>() + BUCKET_BYTES)
    }

    /// Adds an entry, whose bytes are counted already, as the newest.
    pub(super) fn take_in(&mut self, at: Address, stamp: Stamp) {
        self.queue.push_back(Item::new(at, stamp));
    }

    pub(super) fn queue_bytes(&self) -> usize {
        self.queue.len() * size_of::<Item>()
    }
}

impl Stripe {
    /// Removes what flushes have ended. Forgets the entries that the frontier has passed, and then the oldest ones
    /// while the budget is exceeded. Examines at most `items_max` entries for each. Returns whether there may be more
    /// to do.
    pub fn collect(&mut self, items_max: usize) -> bool {
        self.sweep_flushed(items_max) | self.collect_buried(items_max)
    }

    fn collect_buried(&mut self, items_max: usize) -> bool {
        for _ in 0..items_max {
            let Some(&item) = self.graveyard.queue.front() else { break };
            let buried = self.buried(item);
            let time = buried.map(|handle| Entry::at(&self.heap, handle).newest().time);
            let waits = time.is_some_and(|time| !self.is_forgettable(item.slot, time));
            if waits && self.settings.tombstone_bytes() <= self.settings.tombstone_budget() {
                self.shrink_queue();
                return false;
            }
            self.graveyard.queue.pop_front();
            match buried {
                Some(handle) if waits => self.forget(item.slot, handle),
                Some(handle) => self.forget_as(item.slot, handle, false),
                None => {}
            }
            self.publish();
        }
        self.shrink_queue();
        !self.graveyard.queue.is_empty()
    }

    /// Adds the entry at `handle`, a tombstone or marker that was just installed.
    pub(super) fn bury(&mut self, at: Address, handle: Handle) {
        let stamp = Entry::at(&self.heap, handle).newest();
        if self.is_forgettable(at.slot, stamp.time) {
            self.forget_as(at.slot, handle, false);
            self.publish();
            return;
        }
        self.graveyard.take_in(at, stamp);
        self.publish();
        while self.settings.tombstone_bytes() > self.settings.tombstone_budget() && !self.graveyard.queue.is_empty() {
            self.forget_oldest();
            self.publish();
        }
    }

    /// Drops a value for a reason local to this region. Leaves a marker, or nothing if the frontier has passed the
    /// value.
    pub(super) fn drop_value(&mut self, at: Address, handle: Handle) {
        let held = Entry::at(&self.heap, handle);
        if held.is_fill() {
            return self.drop_fill(at, handle);
        }
        if self.is_forgettable(at.slot, held.newest().time) || self.is_flushed(at.slot, held) {
            self.forget_as(at.slot, handle, false);
            self.publish();
            return;
        }
        let key = held.key().to_vec();
        let marker = Record { key: &key, stamp: held.stamp(), state: State::Evicted };
        self.become_marker(at, handle, &marker);
        self.publish();
    }

    /// Removes an entry from its slot for good and raises the slot's floor to the latest stamp of the entry and its
    /// parts.
    pub(super) fn forget(&mut self, slot: Slot, handle: Handle) {
        let time = Entry::at(&self.heap, handle).newest().time;
        self.forget_as(slot, handle, !self.is_behind_frontier(slot, time));
    }

    /// As [`forget`](Self::forget), for a caller that has looked at the frontier. A replica's may have gone back since.
    pub(super) fn forget_as(&mut self, slot: Slot, handle: Handle, early: bool) {
        let held = Entry::at(&self.heap, handle);
        let (stamp, is_flushed) = (held.newest(), self.is_flushed(slot, held));
        let is_withheld = self.prefixes.rule(held.key()).is_withheld();
        self.remove(slot, self.hash_of(handle), handle);
        if is_flushed {
            // The stamp of the flush stands in for it.
            return;
        }
        self.counters.forgotten_early += u64::from(early);
        self.table_mut(slot).has_early_drops |= early;
        if !(early && self.settings.is_sabotaged(Sabotage::FreeForget)) {
            self.raise_floor(slot, stamp);
        }
        self.note_forgotten(slot, stamp, is_withheld, early);
    }

    /// Returns whether every region, and this slot itself, has seen everything up to `time`.
    pub(super) fn is_behind_frontier(&self, slot: Slot, time: Time) -> bool {
        let frontier = self.settings.frontier();
        let (above, until) = self.graveyard.unsent;
        let (taken, taken_until) = &self.graveyard.taken;
        let is_covered = || self.owns(slot) && (frontier > *taken_until || !taken.contains(slot));
        let is_sent = || self.settings.peers() == 0 || (time <= above || frontier > until) && is_covered();
        let has_arrived = || is_sent() && time <= self.arrived(slot);
        time <= frontier && (has_arrived() || self.settings.is_sabotaged(Sabotage::ForgetsWhileCopied))
    }

    /// Notes that other regions may lack records above a time, whatever the frontier says. Feeds send these before
    /// their next watermark.
    pub(super) fn note_unsent(&mut self, above: Time) {
        let (before, until) = self.graveyard.unsent;
        let frontier = self.settings.frontier();
        self.graveyard.unsent =
            (if frontier > until { above } else { above.min(before) }, self.hlc.last().max(frontier));
    }

    /// Returns the time up to which a slot has seen all other regions, and the node that it is copied from.
    pub(super) fn arrived(&self, slot: Slot) -> Time {
        let own = self.hlc.origin();
        let is_copy = !self.owns(slot) || own.incarnation() == Incarnation::UNBORN;
        self.seen.least_of_regions(slot, self.settings.peers() | u64::from(is_copy) << own.region().number())
    }

    /// Returns the slots that the frontier is about.
    pub(super) fn covered_slots(&self) -> SlotSet {
        let mut slots = self.owned.as_deref().cloned().unwrap_or_else(SlotSet::all);
        if self.settings.frontier() <= self.graveyard.taken.1 && self.settings.has_peers() {
            slots.subtract(&self.graveyard.taken.0);
        }
        slots
    }

    fn owns(&self, slot: Slot) -> bool {
        self.owned.as_ref().is_none_or(|owned| owned.contains(slot))
    }

    /// Sets the slots that the frontier is about. Reports of other regions cover new ones by the time `until`.
    pub(super) fn set_owned(&mut self, owned: Option<Arc<SlotSet>>, until: Time) {
        if let Some((former, owned)) = self.owned.as_ref().zip(owned.as_ref()) {
            let mut taken: SlotSet = owned.ranges_in(&self.slots).collect();
            taken.subtract(former);
            if !taken.is_empty() {
                if self.settings.frontier() <= self.graveyard.taken.1 {
                    taken.add(&self.graveyard.taken.0);
                }
                self.graveyard.taken = (taken, until);
            }
        }
        self.owned = owned;
    }

    pub(super) fn raise_floor(&mut self, slot: Slot, stamp: Stamp) {
        let table = self.table_mut(slot);
        table.floor = table.floor.max(stamp);
    }

    fn forget_oldest(&mut self) {
        let Some(item) = self.graveyard.queue.pop_front() else { return };
        if let Some(handle) = self.buried(item) {
            self.forget(item.slot, handle);
        }
    }

    /// Returns the entry that an item names, unless its key was written since.
    fn buried(&self, item: Item) -> Option<Handle> {
        self.table(item.slot).with_hash(item.hash).find(|handle| {
            let held = Entry::at(&self.heap, *handle);
            held.kind() != Kind::Value && Item::new(self.address(item.slot, held.key()), held.newest()) == item
        })
    }

    /// Releases memory after a burst of deletes.
    fn shrink_queue(&mut self) {
        let queue = &mut self.graveyard.queue;
        if queue.capacity() > 64 && queue.len() < queue.capacity() / 4 {
            queue.shrink_to(queue.capacity() / 2);
        }
    }
}
