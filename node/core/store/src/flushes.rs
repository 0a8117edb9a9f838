//! The latest flushes of a stripe's slots, and the progress of the sweep that removes what they have ended.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use clock::{Stamp, Time};
use node_protocol::{
    database::Database,
    slot::{Slot, SlotRange, SlotSet},
};

use crate::{
    memory::{Bucket, Share},
    records::Flush,
    settings::Settings,
};

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Flushes {
    slots: SlotRange,
    /// One for each database that was ever flushed.
    latest: Vec<Latest>,
    /// How often a stamp has changed.
    version: u64,
    /// Whether each slot waits for the sweep, and how many do.
    is_unswept: Box<[bool]>,
    unswept: usize,
    /// The index of the slot at which the sweep continues, and where in it.
    hand: (usize, Option<Bucket>),
    /// For each database, values that have surely ended and are not removed yet.
    pub(crate) ended: [Share; Database::COUNT],
    settings: Arc<Settings>,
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
    pub(crate) fn new(slots: SlotRange, settings: Arc<Settings>) -> Self {
        let (is_unswept, ended) = (vec![false; slots.count()].into(), Default::default());
        Self { slots, latest: Vec::new(), version: 0, is_unswept, unswept: 0, hand: (0, None), ended, settings }
    }

    /// Returns whether there was never a flush.
    #[inline(always)]
    pub(crate) const fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    /// Returns whether there may be values that a flush has ended.
    #[inline(always)]
    pub(crate) const fn is_sweeping(&self) -> bool {
        self.unswept > 0
    }

    /// The same for one slot.
    pub(crate) fn is_unswept(&self, slot: Slot) -> bool {
        self.is_unswept[self.slots.index(slot)]
    }

    /// Returns how often a stamp has changed.
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// Returns the flushes of the databases with a new stamp since `version`, by runs of slots.
    pub(crate) fn since(&self, version: u64) -> impl Iterator<Item = (SlotRange, Flush)> {
        let changed = self.latest.iter().filter(move |latest| latest.version > version);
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
    pub(crate) fn stamp(&self, slot: Slot, key: &[u8]) -> Stamp {
        let index = self.slots.index(slot);
        self.of_key(key).map(|latest| latest.stamps[index]).max().unwrap_or(Stamp::ZERO)
    }

    /// Returns the stamp of a slot's latest FLUSHDB of a database, or else of its latest FLUSHALL.
    pub(crate) fn latest_of(&self, slot: Slot, database: Option<Database>) -> Stamp {
        let latest = self.latest.iter().find(|latest| latest.database == database);
        latest.map_or(Stamp::ZERO, |latest| latest.stamps[self.slots.index(slot)])
    }

    /// Returns whether a fill of this time was here before a flush.
    pub(crate) fn ends_fill(&self, slot: Slot, key: &[u8], time: Time) -> bool {
        let index = self.slots.index(slot);
        self.is_unswept[index] && self.of_key(key).any(|latest| time <= latest.fills[index])
    }

    /// Gives the slots the stamp of a flush. Returns those that had an earlier one. `begin` is called for each of them,
    /// and returns the time up to which its fills end.
    pub(crate) fn add(&mut self, slots: &[SlotRange], flush: Flush, mut begin: impl FnMut(Slot) -> Time) -> SlotSet {
        let (Flush { database, stamp }, mut changed) = (flush, SlotSet::new());
        let latest = match self.latest.iter().position(|latest| latest.database == database) {
            Some(place) => &mut self.latest[place],
            None => {
                let count = self.slots.count();
                let (stamps, fills) = (vec![Stamp::ZERO; count].into(), vec![Time::ZERO; count].into());
                self.latest.push_mut(Latest { database, stamps, fills, version: 0 })
            }
        };
        for slot in slots.iter().filter_map(|slots| self.slots.intersection(slots)).flat_map(|slots| slots.iter()) {
            let index = self.slots.index(slot);
            if latest.stamps[index] < stamp {
                (latest.stamps[index], latest.fills[index], latest.version) = (stamp, begin(slot), self.version + 1);
                changed.insert(slot);
            }
        }
        self.version += u64::from(!changed.is_empty());
        changed
    }

    /// Lets those of the `slots` wait for the sweep that have entries.
    pub(crate) fn begin_sweep(&mut self, slots: &SlotSet, has_entries: impl Fn(Slot) -> bool) {
        if self.slots.at(self.hand.0).is_some_and(|slot| slots.contains(slot)) {
            // That slot begins again, after the others: frequent flushes must not keep the sweep in one place.
            self.move_hand();
        }
        slots.iter().for_each(|slot| self.set_unswept(self.slots.index(slot), has_entries(slot)));
    }

    /// Returns the next slot to sweep, and where to continue in it.
    pub(crate) fn next_unswept(&mut self) -> Option<(Slot, Option<Bucket>)> {
        while self.is_sweeping() {
            if self.is_unswept[self.hand.0] {
                return Some((self.slots.at(self.hand.0)?, self.hand.1));
            }
            self.move_hand();
        }
        None
    }

    /// Notes that the sweep of that slot has paused at a bucket, or else has ended.
    pub(crate) fn note_swept(&mut self, until: Option<Bucket>) {
        self.hand.1 = until;
        if until.is_none() {
            self.set_unswept(self.hand.0, false);
            self.move_hand();
        }
    }

    /// Ends the sweep, after all entries were removed.
    pub(crate) fn end_sweep(&mut self) {
        (0..self.slots.count()).for_each(|index| self.set_unswept(index, false));
    }

    /// Forgets the flushes of a slot that has no entries.
    pub(crate) fn clear(&mut self, slot: Slot) {
        let index = self.slots.index(slot);
        self.set_unswept(index, false);
        self.latest.iter_mut().for_each(|latest| latest.stamps[index] = Stamp::ZERO);
    }

    /// Gives the flushes of a slot beyond `horizon` the stamp that `lowered` returns. Returns the time of the latest.
    pub(crate) fn lower(&mut self, slot: Slot, horizon: Time, lowered: impl Fn(Stamp) -> Stamp) -> Time {
        let index = self.slots.index(slot);
        self.version += 1;
        for latest in self.latest.iter_mut().filter(|latest| latest.stamps[index].time > horizon) {
            (latest.stamps[index], latest.version) = (lowered(latest.stamps[index]), self.version);
        }
        self.latest.iter().map(|latest| latest.stamps[index].time).max().unwrap_or_default()
    }

    fn of_key(&self, key: &[u8]) -> impl Iterator<Item = &Latest> {
        let database = Database::split(key).0;
        self.latest.iter().filter(move |latest| latest.database.is_none_or(|flushed| flushed == database))
    }

    fn move_hand(&mut self) {
        self.hand = ((self.hand.0 + 1) % self.slots.count(), None);
    }

    /// Sets whether the slot at `index` waits for the sweep.
    fn set_unswept(&mut self, index: usize, is_unswept: bool) {
        if std::mem::replace(&mut self.is_unswept[index], is_unswept) == is_unswept {
            return;
        }
        if is_unswept {
            self.unswept += 1;
            self.settings.sweeping.fetch_add(1, Relaxed);
            return;
        }
        self.unswept -= 1;
        self.settings.sweeping.fetch_sub(1, Relaxed);
        self.latest.iter_mut().for_each(|latest| latest.fills[index] = Time::ZERO);
        if !self.is_sweeping() {
            (self.ended, self.hand.1) = Default::default();
        }
    }
}
