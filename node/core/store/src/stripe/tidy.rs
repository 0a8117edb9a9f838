//! What a stripe does to collections by itself: it expires, evicts and flushes them, and forgets removed members.

use std::mem;

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::{Stripe, collections::Open, shelf::Shelf};
use crate::{
    collection::{Collection, Stored},
    events::Class,
    limits::PURGED_LEAVES_PER_HOLD,
    memory::{Entry, Handle, Item},
    progress::Trace,
    records::{Address, Kind, Sabotage, bit},
};

impl Stripe {
    /// Forgets removed members that every region has seen, and the oldest ones while the budget is exceeded. Frees
    /// dropped collections. Does about as much as examining `items_max` entries. Returns whether there may be more.
    pub(crate) fn tidy(&mut self, items_max: usize) -> bool {
        self.end_stalled_copies();
        self.release_drains();
        let mut is_more =
            self.collections.garbage.free(items_max) | self.continue_expiring() | self.continue_expiring_fields();
        for _ in 0..items_max.div_ceil(PURGED_LEAVES_PER_HOLD) {
            let Some(&(at, time)) = self.collections.untidy.front() else { return is_more };
            let is_due = self.is_forgettable(at.slot, time);
            // The frontier never passes a slot that has moved away.
            let waits = || {
                self.entries_at(at).next().is_some()
                    && !self.settings.must_forget_removals(time, self.knowledge.hlc.last())
            };
            if !is_due && waits() {
                return is_more;
            }
            self.collections.untidy.pop_front();
            let passed = self.collections.due.passed.remove(&at).filter(|_| is_due);
            if self.keeps_drains() && self.entries_at(at).any(|entry| self.has_drained_absent(entry)) {
                self.collections.drained.push(at);
                continue;
            }
            for key in self.collections_at(at, |entry| self.stored(entry).is_some_and(|it| it.head().is_queued)) {
                let frontier = self.settings.frontier();
                let until = if self.is_forgettable(at.slot, frontier) { time.max(frontier) } else { time };
                if is_due && passed.is_none() && self.await_late_expiries(at, &key, until) {
                    continue;
                }
                if self.purge(at, &key, passed.unwrap_or(until), is_due) {
                    self.collections.due.passed.extend(passed.map(|passed| (at, passed)));
                    self.collections.untidy.push_front((at, time));
                }
            }
        }
        is_more |= !self.collections.untidy.is_empty();
        is_more
    }

    /// Returns whether a collection is not forgotten, since it has a drain that a removed region has yet to get.
    ///
    /// A write stays: a region is removed, the others drain one of its cells, and it goes on adding to that cell. Only
    /// the drain says how much was read. If it were forgotten, all of the cell would end at the region's return.
    #[inline]
    pub(super) fn awaits_return(&self, handle: Handle) -> bool {
        self.keeps_drains() && self.has_drained_absent(Entry::at(&self.heap, handle))
    }

    /// Returns whether a removed region is expected back, and half of the budget for tombstones is free.
    #[inline]
    fn keeps_drains(&self) -> bool {
        let has_room = || self.settings.tombstone_bytes() < self.settings.tombstone_bytes_max() / 2;
        self.settings.has_absent_peers() && self.knowledge.keeps_lists() && has_room()
    }

    fn has_drained_absent(&self, entry: Entry<'_>) -> bool {
        self.stored(entry).filter(Stored::may_have_drained).map(|stored| stored.head()).is_some_and(|head| {
            head.latest
                .iter()
                .any(|write| write > head.cleared && self.knowledge.members() & bit(write.origin.region()) == 0)
        })
    }

    /// Queues the drains that no longer [wait](Self::awaits_return). Forgetting them buries their entries again.
    fn release_drains(&mut self) {
        if !self.collections.drained.is_empty() && !self.keeps_drains() {
            let Shelf { drained, untidy, .. } = &mut self.collections;
            mem::take(drained).into_iter().for_each(|at| untidy.push_front((at, Time::ZERO)));
        }
    }

    /// Forgets some members that were removed up to a time. Returns whether there are more.
    fn purge(&mut self, at: Address, key: &[u8], until: Time, is_due: bool) -> bool {
        let (mut greatest, mut is_more_due, mut traces) = (Stamp::ZERO, false, Vec::new());
        let of_key = (!is_due).then(|| Trace::of_key(key));
        let keeps_floor = self.settings.is_sabotaged(Sabotage::NoGone);
        let is_copying = self.collections.copying.contains_key(&at);
        self.is_quiet = true;
        self.change_collection(at, key, |collection| {
            if is_copying && collection.head.copied.is_some() {
                // Finality: the last piece may lower the floor to that of its source. It queues the key again.
                return collection.head.is_queued = false;
            }
            collection.head.copied = None;
            let gone = collection.head.gone;
            (greatest, is_more_due) = collection.purge(until, PURGED_LEAVES_PER_HOLD, of_key, &mut traces);
            if keeps_floor {
                collection.head.gone = gone;
            }
            collection.head.is_queued = is_more_due;
        });
        self.is_quiet = false;
        if greatest > Stamp::ZERO {
            let is_early = !is_due && !self.knowledge.is_behind_frontier(at.slot, greatest.time);
            self.counters.forgotten_early += u64::from(is_early);
            if is_early {
                self.knowledge.add_traces(at.slot, &traces, greatest);
                self.publish();
            } else {
                self.knowledge.note_settled_removals(at.slot, key, greatest);
            }
        }
        is_more_due
    }

    /// Gives up the copies whose next piece has not come.
    fn end_stalled_copies(&mut self) {
        let frontier = self.settings.frontier();
        let stalled: Vec<_> = self.collections.copying.extract_if(.., |_, copy| copy.until < frontier).collect();
        for (at, copy) in stalled {
            if copy.is_regained {
                self.note_regained(at, Time::ZERO);
            }
            for key in self.collections_at(at, |entry| entry.kind() != Kind::Value) {
                self.change_collection(at, &key, |_| {});
            }
        }
    }

    /// Returns the keys of the collections at an address that meet a condition.
    pub(super) fn collections_at(&self, at: Address, condition: impl Fn(Entry<'_>) -> bool) -> Vec<Vec<u8>> {
        let entries = self.entries_at(at).filter(|entry| entry.is_collection() && condition(*entry));
        entries.map(|entry| entry.key().to_vec()).collect()
    }

    /// Changes the collection of a key for a reason of this node alone. If the heap is full, it may stay as it was.
    pub(crate) fn change_collection(&mut self, at: Address, key: &[u8], change: impl FnOnce(&mut Collection)) {
        let found = self.find(at, key).filter(|handle| Entry::at(&self.heap, *handle).is_collection());
        if found.is_some() {
            let mut open: Open = self.open(at.slot, key, found);
            change(&mut open.collection);
            _ = self.store_open(at, key, open, None);
        }
    }

    /// Drops a value that has expired for good.
    ///
    /// A collection ends at its expiry if all changes up to then have arrived, and keeps its later members. Otherwise
    /// another region may have extended it, and it is dropped as if it were evicted.
    pub(super) fn expire_value(&mut self, at: Address, handle: Handle) {
        let held = Entry::at(&self.heap, handle);
        let (end, expiry) = (self.stored(held).and_then(|stored| stored.head().end()), held.expiry());
        let reported = self.key_to_report(at.slot, handle);
        // A removed region may have extended it, too. Later members are not given up for that.
        let is_final = |end: &Stamp| !self.settings.has_absent_peers() || held.stamp() > *end;
        match end.filter(is_final).filter(|end| self.is_alone() || self.has_ended_at(at.slot, held, end.time)) {
            Some(end) if self.prepare_expiry(handle, end) => return self.note_due(at.slot, expiry),
            Some(end) => {
                let key = Entry::at(&self.heap, handle).key().to_vec();
                self.expire_collection(at, &key, end);
            }
            None => self.drop_value(at, handle),
        }
        self.counters.expired += 1;
        reported.inspect(|key| self.notify(Class::Expired, "expired", key));
    }

    /// Ends a collection up to a stamp. Gives later members an expiry if they [need one](Collection::expire).
    pub(super) fn expire_collection(&mut self, at: Address, key: &[u8], end: Stamp) {
        let (mut needed, mut greatest) = (None, Stamp::ZERO);
        self.change_collection(at, key, |it| (needed, greatest) = (it.expire(end), it.head.greatest()));
        if let Some(lifetime) = needed.filter(|_| self.knowledge.may_stamp(at.slot)) {
            let stamp = self.issue(at.slot, greatest, self.collections.due.now);
            self.log_change(at.slot, Item::key(at.slot, at.hash, stamp));
            self.change_collection(at, key, |collection| collection.renew(lifetime, stamp));
        }
    }

    /// Returns whether a flush has ended a part of an entry's collection, which it still has.
    pub(super) fn is_partly_flushed(&self, slot: Slot, entry: Entry<'_>) -> bool {
        let flushed = || self.flushes.stamp(slot, entry.key());
        self.stored(entry).is_some_and(|stored| stored.head().cleared < flushed() && flushed() < entry.stamp())
    }

    /// Gives a new stamp to what a collection has beyond `horizon`.
    pub(super) fn restamp_collection(&mut self, slot: Slot, key: &[u8], limit: Time, horizon: Time) {
        let (at, stamp) = (self.address(slot, key), self.knowledge.hlc.issue(limit, Time::ZERO));
        let stored = self.find(at, key).and_then(|handle| self.stored(Entry::at(&self.heap, handle)));
        let has_begun =
            stored.is_some_and(|stored| stored.head().has_begun(|named| self.knowledge.has_seen(slot, named)));
        self.change_collection(at, key, |collection| collection.restamp(horizon, stamp, has_begun));
        self.log_change(slot, Item::key(slot, at.hash, stamp));
        // A replica drops what it holds of the key, so it needs all of it.
        self.note_regained(at, limit);
    }

    /// Lowers the times for which collections wait to `limit` at most.
    pub(super) fn lower_waits(&mut self, limit: Time) {
        let untidy = self.collections.untidy.iter_mut().map(|(_, time)| time);
        let copies = self.collections.copying.values_mut().map(|copy| &mut copy.until);
        let waits = copies.chain(self.collections.due.passed.values_mut());
        untidy.chain(waits).for_each(|time| *time = limit.min(*time));
        self.collections.folds.lower(limit);
        self.lacks.lower(limit);
    }
}
