//! Flushes: FLUSHDB ends one database, FLUSHALL ends all of them.
//!
//! A flush is state, like a record: each slot keeps the stamp of its latest flush, for each database. Every record of
//! that database at or under the stamp has ended, whether it is here, was evicted, or is still in transit. So a flush
//! needs no tombstones. Feeds send these stamps when they begin and when one has changed, ahead of everything else.
//!
//! A flush only sets the stamps. The entries that it has ended stay for a moment, and nothing sees them: a command
//! removes those of its key first, walks pass over them, and a sweep removes the rest. Fills end if they were here when
//! the flush arrived, whatever their stamps.
//!
//! If all entries of a stripe are older than the flush, as on the node that takes the command and on its replicas, the
//! census leaves the ended values out at once. Otherwise it counts them until they are swept, like expired ones.
//!
//! FLUSHALL also raises the floors. That is how peers before protocol 5 learn of it if they miss its item.

use std::sync::atomic::Ordering::Relaxed;

use clock::{Stamp, Time};
use node_protocol::{
    database::Database,
    slot::{Slot, SlotRange, SlotSet},
};

use super::Stripe;
use crate::{
    limits::SCAN_ENTRIES_PER_HOLD,
    memory::{Bucket, Entry, Handle, Item, Share, SlotTable},
    records::{Address, Flush},
};

/// The flushes of a stripe's slots, and the progress of their sweep.
#[derive(Debug, Default)]
pub(crate) struct Flushes {
    /// How many slots wait for the sweep.
    unswept: usize,
    /// One for each database that was ever flushed.
    latest: Vec<Latest>,
    /// How often a stamp has changed.
    version: u64,
    /// The table at which the sweep continues, and where in it.
    hand: (usize, Option<Bucket>),
    /// For each database, values that have surely ended and are not removed yet.
    pub(crate) ended: [Share; Database::COUNT],
}

/// The latest flush of one database, or of all, in each slot.
#[derive(Debug)]
struct Latest {
    database: Option<Database>,
    stamps: Box<[Stamp]>,
    /// Until the slot is swept: fills up to this time were here before the flush.
    fills: Box<[Time]>,
    /// The version of the flushes at the last change of `stamps`.
    version: u64,
}

impl Flushes {
    /// Returns whether there may be values that a flush has ended.
    #[inline(always)]
    pub(super) const fn is_sweeping(&self) -> bool {
        self.unswept > 0
    }

    /// Returns how often a stamp has changed.
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    fn of_key(&self, key: &[u8]) -> impl Iterator<Item = &Latest> {
        let database = Database::split(key).0;
        self.latest.iter().filter(move |latest| latest.database.is_none_or(|flushed| flushed == database))
    }

    fn entry(&mut self, database: Option<Database>, slots: usize) -> &mut Latest {
        match self.latest.iter().position(|latest| latest.database == database) {
            Some(place) => &mut self.latest[place],
            None => {
                let (stamps, fills) = (vec![Stamp::ZERO; slots].into(), vec![Time::ZERO; slots].into());
                self.latest.push_mut(Latest { database, stamps, fills, version: 0 })
            }
        }
    }
}

impl Stripe {
    /// Returns a new stamp for a flush of this stripe: above everything that was ever held or forgotten here.
    pub fn issue_flush(&mut self, now: Time) -> Stamp {
        let above = self.tables.iter().map(SlotTable::latest).max().unwrap_or(Time::ZERO);
        self.knowledge.hlc.issue(now, above)
    }

    /// Applies a flush to the part of `slots` that is here. A flush that a slot has had before does nothing there.
    pub fn flush(&mut self, slots: &[SlotRange], flush: Flush) {
        let Flush { database, stamp } = flush;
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
        } else if values > 0 || database.is_none() {
            self.begin_sweep(&slots);
            match database.filter(|_| ends_all) {
                Some(database) => self.flushes.ended[database.number()] = self.census.of(database),
                None => _ = self.sweep_flushed(SCAN_ENTRIES_PER_HOLD),
            }
        }
        self.publish();
    }

    /// Gives the slots the stamp of a flush. Returns those that had an earlier one.
    fn set_flush_stamps(&mut self, slots: &[SlotRange], Flush { database, stamp }: Flush) -> SlotSet {
        let version = self.flushes.version + 1;
        let (latest, mut changed) = (self.flushes.entry(database, self.tables.len()), SlotSet::new());
        for slot in slots.iter().filter_map(|slots| self.slots.intersection(slots)).flat_map(|slots| slots.iter()) {
            let index = self.slots.index(slot);
            if latest.stamps[index] >= stamp {
                continue;
            }
            let table = &mut self.tables[index];
            let fills = if self.census.fills > 0 { table.newest } else { Time::ZERO };
            (latest.stamps[index], latest.fills[index], latest.version) = (stamp, fills, version);
            table.flushed = table.flushed.max(stamp.time).max(fills);
            if database.is_none() {
                table.raise_floor(stamp);
                self.knowledge.note_untraced(slot, stamp);
            }
            self.fills.tokens.void_slot(slot);
            changed.insert(slot);
        }
        self.flushes.version += u64::from(!changed.is_empty());
        changed
    }

    /// Returns the flushes of the databases whose stamps have changed since `version`, by runs of slots.
    pub(crate) fn flushes_since(&self, version: u64) -> impl Iterator<Item = (SlotRange, Flush)> {
        let changed = self.flushes.latest.iter().filter(move |latest| latest.version > version);
        changed.flat_map(|latest| {
            let mut first = self.slots.first.number();
            latest.stamps.chunk_by(Stamp::eq).filter_map(move |run| {
                let slots = SlotRange::new(first..first + run.len() as u16)?;
                first += run.len() as u16;
                (run[0] != Stamp::ZERO).then_some((slots, Flush { database: latest.database, stamp: run[0] }))
            })
        })
    }

    /// Returns the stamp of the latest flush that concerns a key.
    pub(super) fn flush_stamp(&self, slot: Slot, key: &[u8]) -> Stamp {
        let index = self.slots.index(slot);
        self.flushes.of_key(key).map(|latest| latest.stamps[index]).max().unwrap_or(Stamp::ZERO)
    }

    /// Returns whether a flush has ended the record of a key that has this stamp.
    #[inline]
    pub(super) fn has_flushed(&self, slot: Slot, key: &[u8], stamp: Stamp) -> bool {
        !self.flushes.latest.is_empty()
            && stamp.time <= self.table(slot).flushed
            && stamp <= self.flush_stamp(slot, key)
    }

    /// Returns whether a flush has ended an entry.
    #[inline]
    pub(super) fn is_flushed(&self, slot: Slot, entry: Entry<'_>) -> bool {
        !self.flushes.latest.is_empty() && self.is_under_flush(slot, entry)
    }

    fn is_under_flush(&self, slot: Slot, entry: Entry<'_>) -> bool {
        if !entry.is_fill() {
            return self.has_flushed(slot, entry.key(), entry.stamp());
        }
        let (index, time) = (self.slots.index(slot), entry.stamp().time);
        self.table(slot).is_unswept && self.flushes.of_key(entry.key()).any(|latest| time <= latest.fills[index])
    }

    /// Removes the entries at an address that a flush has ended. Call it before a key is looked up.
    #[inline(always)]
    pub(super) fn drop_flushed(&mut self, at: Address) {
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

    fn begin_sweep(&mut self, slots: &SlotSet) {
        let (hand, _) = self.flushes.hand;
        if self.slots.at(hand).is_some_and(|slot| slots.contains(slot)) {
            // That slot begins again, after the others: frequent flushes must not keep the sweep in one place.
            self.flushes.hand = ((hand + 1) % self.tables.len(), None);
        }
        for slot in slots.iter() {
            self.set_unswept(self.slots.index(slot), self.table(slot).len() > 0);
        }
    }

    /// Removes entries that flushes have ended, until `visits_max` entries were examined. Returns whether there may be
    /// more.
    pub(crate) fn sweep_flushed(&mut self, visits_max: usize) -> bool {
        let mut visits = 0;
        while self.flushes.is_sweeping() && visits < visits_max {
            let (index, mut bucket) = self.flushes.hand;
            let table = &self.tables[index];
            if let Some(slot) = self.slots.at(index).filter(|_| table.is_unswept) {
                let mut ended = Vec::new();
                bucket = table.walk(bucket.unwrap_or_else(|| table.first_bucket()), |handle| {
                    ended.extend(self.has_flushed_data(slot, handle).then_some(handle));
                    visits += 1;
                    visits < visits_max
                });
                self.remove_flushed(slot, &ended);
                self.set_unswept(index, bucket.is_some());
            }
            let stays = self.tables[index].is_unswept;
            self.flushes.hand = if stays { (index, bucket) } else { ((index + 1) % self.tables.len(), None) };
        }
        self.flushes.is_sweeping()
    }

    /// Sets whether the table at `index` waits for the sweep.
    pub(super) fn set_unswept(&mut self, index: usize, is_unswept: bool) {
        if std::mem::replace(&mut self.tables[index].is_unswept, is_unswept) == is_unswept {
            return;
        }
        if is_unswept {
            self.flushes.unswept += 1;
            self.settings.sweeping.fetch_add(1, Relaxed);
            return;
        }
        self.flushes.unswept -= 1;
        self.settings.sweeping.fetch_sub(1, Relaxed);
        self.flushes.latest.iter_mut().for_each(|latest| latest.fills[index] = Time::ZERO);
        if !self.flushes.is_sweeping() {
            (self.flushes.ended, self.flushes.hand.1) = Default::default();
        }
    }

    /// Forgets the flushes of a slot that has no entries.
    pub(super) fn clear_flushes(&mut self, slot: Slot) {
        let index = self.slots.index(slot);
        self.set_unswept(index, false);
        self.flushes.latest.iter_mut().for_each(|latest| latest.stamps[index] = Stamp::ZERO);
        self.tables[index].flushed = Time::ZERO;
    }

    /// Gives the flushes beyond `horizon` the stamp that `lowered` returns. Call it when nothing waits for the sweep.
    pub(super) fn lower_flushes(&mut self, horizon: Time, lowered: impl Fn(Stamp) -> Stamp) {
        for (index, table) in self.tables.iter_mut().enumerate().filter(|(_, table)| table.flushed > horizon) {
            self.flushes.version += 1;
            table.flushed = Time::ZERO;
            for latest in &mut self.flushes.latest {
                let stamp = &mut latest.stamps[index];
                if stamp.time > horizon {
                    (*stamp, latest.version) = (lowered(*stamp), self.flushes.version);
                }
                table.flushed = table.flushed.max(stamp.time);
            }
        }
    }
}
