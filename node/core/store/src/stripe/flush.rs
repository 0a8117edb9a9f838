//! Flushes: FLUSHDB ends one database, FLUSHALL ends all of them.
//!
//! A flush is state, like a record: each slot keeps the stamp of its latest flush, for each database. Every record of
//! that database at or under the stamp has ended, whether it is here, was evicted, or is still in transit. So a flush
//! needs no tombstones. Feeds send these stamps when they begin and when one has changed, ahead of everything else.
//!
//! A flush only sets the stamps. The entries that it has ended stay for a moment, and nothing sees them: a command
//! removes those of its key first, walks pass over them, and a sweep removes the rest. Fills end if they were here when
//! the flush arrived, whatever their stamps, and even if it loses against a later flush.
//!
//! If all entries of a stripe are older than the flush, as on the node that takes the command and on its replicas, the
//! census leaves the ended values out at once. Otherwise it counts them until they are swept, like expired ones.
//!
//! FLUSHALL also raises the floors. That is how peers before protocol 5 learn of it if they miss its item.

use clock::{Stamp, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};

use super::Stripe;
use crate::{
    limits::SCAN_ENTRIES_PER_HOLD,
    memory::{Entry, Handle, Item, SlotTable},
    records::{Address, Flush},
};

impl Stripe {
    /// Returns a new stamp for a flush of this stripe: above everything that was ever held or forgotten here.
    pub fn issue_flush(&mut self, now: Time) -> Stamp {
        let above = self.tables.iter().map(SlotTable::latest).max().unwrap_or(Time::ZERO);
        self.knowledge.hlc.issue(now, above)
    }

    /// Applies a flush to the part of `slots` that is here. A flush that a slot has had before does nothing there.
    pub fn flush(&mut self, slots: &[SlotRange], flush: Flush) {
        let Flush { database, stamp } = flush;
        if self.fills.are_used() && stamp.origin.region() != self.origin().region() {
            self.end_fills_of_loser(slots, flush);
        }
        let slots = self.set_flush_stamps(slots, flush);
        if slots.is_empty() {
            return;
        }
        let is_own = stamp.origin == self.origin();
        if is_own || self.knowledge.is_news(slots.ranges()[0].first, stamp) && self.census.values > 0 {
            self.readers.tell_all(self.writer);
        }
        if !is_own && database.is_none() {
            self.knowledge.note_heard_in(&slots, stamp);
        }
        self.append(Item::flush(stamp));
        // Another region may have stamped a record above the flush in the same tick.
        let ends = |slot| slots.contains(slot) && self.table(slot).newest < stamp.time;
        let ends_all = self.slots.iter().all(|slot| self.table(slot).len() == 0 || ends(slot));
        let values = database.map_or(self.census.values, |database| self.census.of(database).values);
        if ends_all && (database.is_none() || values == self.census.values && self.census.tombstones == 0) {
            self.counters.deleted += self.census.values as u64;
            self.empty();
        } else if values > 0 || database.is_none() || !ends_all && self.census.tombstones > 0 {
            // Agreement: a hidden collection is no value, but the flush may end all that it lacks. A mirror serves it
            // after the next piece, so its original has to do that too.
            self.flushes.begin_sweep(&slots, |slot| self.tables[self.slots.index(slot)].len() > 0);
            match database.filter(|_| ends_all) {
                Some(database) => self.flushes.ended[database.number()] = self.census.of(database),
                None => _ = self.sweep_flushed(SCAN_ENTRIES_PER_HOLD),
            }
        }
        self.publish();
    }

    /// Ends the fills and tokens in those slots where a flush is news, but loses against a later one.
    ///
    /// A client flushes here, a reader fills a key, and a region with a slower clock flushes because that row has
    /// changed.
    fn end_fills_of_loser(&mut self, slots: &[SlotRange], flush: Flush) {
        let own = self.slots.clone();
        for slot in slots.iter().filter_map(|slots| own.intersection(slots)).flat_map(|slots| slots.iter()) {
            let is_news = self.knowledge.may_stamp(slot) && self.knowledge.is_news(slot, flush.stamp);
            if is_news && self.flushes.latest_of(slot, flush.database) > flush.stamp {
                self.fills.tokens.void_slot(slot);
                self.end_fills_where(slot, |key| flush.covers(key));
            }
        }
    }

    /// Gives the slots the stamp of a flush. Returns those that had an earlier one.
    fn set_flush_stamps(&mut self, slots: &[SlotRange], flush @ Flush { database, stamp }: Flush) -> SlotSet {
        self.flushes.add(slots, flush, |slot| {
            let table = &mut self.tables[self.slots.index(slot)];
            let fills = if self.census.fills > 0 { table.newest } else { Time::ZERO };
            table.flushed = table.flushed.max(stamp.time).max(fills);
            if database.is_none() {
                table.raise_floor(stamp);
                self.knowledge.note_untraced(slot, stamp);
            }
            self.fills.tokens.void_slot(slot);
            fills
        })
    }

    /// Returns whether a flush has ended the record of a key that has this stamp.
    #[inline]
    pub(super) fn has_flushed(&self, slot: Slot, key: &[u8], stamp: Stamp) -> bool {
        !self.flushes.is_empty() && stamp.time <= self.table(slot).flushed && stamp <= self.flushes.stamp(slot, key)
    }

    /// Returns whether a flush has ended an entry.
    #[inline]
    pub(super) fn is_flushed(&self, slot: Slot, entry: Entry<'_>) -> bool {
        !self.flushes.is_empty() && self.is_under_flush(slot, entry)
    }

    fn is_under_flush(&self, slot: Slot, entry: Entry<'_>) -> bool {
        let (key, stamp) = (entry.key(), entry.stamp());
        if entry.is_fill() { self.flushes.ends_fill(slot, key, stamp.time) } else { self.has_flushed(slot, key, stamp) }
    }

    /// Removes the entries at an address that a flush has ended. Call it before a key is looked up.
    #[inline(always)]
    pub(crate) fn drop_flushed(&mut self, at: Address) {
        if self.flushes.is_sweeping() {
            self.drop_flushed_at(at);
        }
    }

    #[cold]
    #[inline(never)]
    fn drop_flushed_at(&mut self, at: Address) {
        let is_flushed = |handle: &Handle| self.has_flushed_data(at.slot, *handle);
        let ended: Vec<_> = self.table(at.slot).with_hash(at.hash).filter(is_flushed).collect();
        self.remove_flushed(at.slot, &ended);
    }

    /// Returns whether an entry has anything that a flush has ended.
    fn has_flushed_data(&self, slot: Slot, handle: Handle) -> bool {
        let entry = Entry::at(&self.heap, handle);
        self.is_flushed(slot, entry) || self.is_partly_flushed(slot, entry)
    }

    fn remove_flushed(&mut self, slot: Slot, ended: &[Handle]) {
        let mut collections = Vec::new();
        for handle in ended {
            match Entry::at(&self.heap, *handle) {
                entry if self.is_flushed(slot, entry) => self.remove(slot, self.hash_of(*handle), *handle),
                entry => collections.push(entry.key().to_vec()),
            }
        }
        // Opening a collection clears what a flush has ended.
        collections.iter().for_each(|key| self.change_collection(self.address(slot, key), key, |_| {}));
        self.publish();
    }

    /// Removes entries that flushes have ended, until `visits_max` entries were examined. Returns whether there may be
    /// more.
    pub(crate) fn sweep_flushed(&mut self, visits_max: usize) -> bool {
        let mut visits = 0;
        while visits < visits_max
            && let Some((slot, from)) = self.flushes.next_unswept()
        {
            let (table, mut ended) = (self.table(slot), Vec::new());
            let until = table.walk(from.unwrap_or_else(|| table.first_bucket()), |handle| {
                ended.extend(self.has_flushed_data(slot, handle).then_some(handle));
                visits += 1;
                visits < visits_max
            });
            self.remove_flushed(slot, &ended);
            self.flushes.note_swept(until);
        }
        self.flushes.is_sweeping()
    }
}
