//! The work of one stripe when its node is [restamped](crate::node::restamp).

use clock::{Origin, Stamp, Time};
use node_protocol::slot::Slot;

use super::{Stripe, whole::Kept};
use crate::{
    limits::RESTAMP_HORIZON,
    memory::{Entry, Handle, Item, entry},
    records::{Address, KeyHash, Kind, Part},
};

/// The data of a store that lies in the future.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ahead {
    /// The number of records: values, tombstones, markers.
    pub records: usize,
    /// The number of slots that contain such records, or whose floor lies in the future.
    pub slots: usize,
    /// The latest time in the store, including the clocks of the stripes; zero if nothing lies in the future.
    pub latest: Time,
}

impl Ahead {
    /// Returns whether nothing lies in the future.
    pub const fn is_none(&self) -> bool {
        self.latest.ntp64() == 0
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.records += other.records;
        self.slots += other.slots;
        self.latest = self.latest.max(other.latest);
    }
}

/// Returns the time after which a time counts as the future.
pub(crate) const fn horizon(present: Time) -> Time {
    present.after(RESTAMP_HORIZON)
}

/// An incarnation that begins by restamping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restamping {
    /// The new incarnation.
    pub origin: Origin,
    /// Its birth: the present, by a clock that is right.
    pub birth: Time,
}

impl Restamping {
    /// Returns the time after which a time counts as the future.
    pub(crate) const fn horizon(self) -> Time {
        horizon(self.birth)
    }

    /// Returns whether a record with this stamp, if it was there before, has a new stamp: one of another incarnation of
    /// this region. Another shard may continue and legitimately issue such late stamps. Its records come with slots
    /// that move, and are recognized by having arrived later.
    pub(crate) fn has_replaced(self, stamp: Stamp) -> bool {
        let is_former = stamp.origin.region() == self.origin.region() && stamp.origin != self.origin;
        is_former && stamp.time > self.horizon()
    }
}

impl Stripe {
    pub(crate) fn ahead(&self, horizon: Time) -> Ahead {
        let beyond = |time: Time| if time > horizon { time } else { Time::ZERO };
        let mut ahead = Ahead { latest: beyond(self.knowledge.hlc.last()), ..Ahead::default() };
        for slot in self.slots_ahead(horizon) {
            let (mut records, mut latest) = (0, beyond(self.table(slot).bound()));
            for (stamp, _) in self.entries_ahead(slot, horizon) {
                (records, latest) = (records + 1, latest.max(stamp.time));
            }
            ahead.add(Ahead { records, slots: usize::from(latest > Time::ZERO), latest });
        }
        ahead
    }

    pub(crate) fn restamp(&mut self, origin: Origin, limit: Time, horizon: Time) -> Ahead {
        self.sweep_flushed(usize::MAX);
        self.drop_fills_ahead(horizon);
        let ahead = self.ahead(horizon);
        let (former, reached) = (self.origin(), self.knowledge.hlc.last());
        self.lower_times(origin, limit, |stamp| stamp.time > horizon);
        self.knowledge.hlc.observe(limit);
        // Everything that the former origin stamped was stamped here.
        self.knowledge.advance(&self.slots, former, reached.min(limit));
        let slots = self.slots_ahead(horizon);
        self.lower_floors(&slots, limit, horizon);
        self.restamp_entries(&slots, limit, horizon);
        self.publish();
        ahead
    }

    /// Drops the fills of the slots with times of the future, and all tokens: their times came from the wrong clock.
    fn drop_fills_ahead(&mut self, horizon: Time) {
        self.fills.tokens = Default::default();
        for slot in self.slots_ahead(horizon) {
            self.drop_fills(slot);
            let table = self.table_mut(slot);
            (table.differs_until, table.joint, table.evicted) = (Time::ZERO, Time::ZERO, Stamp::ZERO);
        }
    }

    /// Lowers the floors and flushes of these slots that lie in the future to the next stamp.
    fn lower_floors(&mut self, slots: &[Slot], limit: Time, horizon: Time) {
        if slots.iter().all(|slot| self.table(*slot).bound() <= horizon) {
            return;
        }
        let floor = self.knowledge.hlc.issue(limit, Time::ZERO);
        self.lower_flushes(horizon, |_| floor);
        let ahead: Vec<_> = slots.iter().copied().filter(|slot| self.floor(*slot).time > horizon).collect();
        for slot in ahead {
            let is_withheld = self.knowledge.floor_parts(slot).withheld() > horizon;
            self.table_mut(slot).floor = floor;
            self.knowledge.restamp_floor(slot, floor, is_withheld);
            // The item names a record that does not exist, just as a floor stands for records that do not exist any
            // more.
            let item = Item::key(slot, KeyHash::ZERO, floor);
            self.append(item);
        }
    }

    /// Gives the flushes beyond `horizon` the stamp that `lowered` returns. Call it when nothing waits for the sweep.
    fn lower_flushes(&mut self, horizon: Time, lowered: impl Fn(Stamp) -> Stamp) {
        for (slot, table) in self.slots.iter().zip(&mut self.tables).filter(|(_, table)| table.flushed > horizon) {
            table.flushed = self.flushes.lower(slot, horizon, &lowered);
        }
    }

    /// Gives new stamps to the entries of these slots that lie in the future, in the order of the old ones.
    fn restamp_entries(&mut self, slots: &[Slot], limit: Time, horizon: Time) {
        let of = |slot: Slot| self.entries_ahead(slot, horizon).map(move |(stamp, handle)| (stamp, slot, handle));
        let mut entries: Vec<(Stamp, Slot, Handle)> = slots.iter().flat_map(|slot| of(*slot)).collect();
        entries.sort_unstable_by_key(|(stamp, slot, _)| (*stamp, *slot));
        for slot in slots {
            let table = self.table_mut(*slot);
            table.newest = limit.max(table.floor.time);
        }
        let mut collections = Vec::new();
        for (_, slot, mut handle) in entries {
            if Entry::at(&self.heap, handle).is_collection() {
                collections.push((slot, Entry::at(&self.heap, handle).key().to_vec()));
                continue;
            }
            let stamp = self.knowledge.hlc.issue(limit, Time::ZERO);
            // If the life itself lies in the future, it gets the new stamp together with its parts. Otherwise only the
            // part gets it.
            let begins = Entry::at(&self.heap, handle).stamp().time > horizon;
            entry::set_end_stamp(&mut self.heap, handle, stamp);
            let hash = self.hash_of(handle);
            if begins {
                let former = handle;
                self.uncount(slot, former);
                handle = entry::set_stamp(&mut self.heap, former, stamp);
                self.table_mut(slot).exchange(hash, former, handle);
                self.count(slot, handle);
                self.publish();
            }
            self.table_mut(slot).newest = stamp.time;
            if Entry::at(&self.heap, handle).kind() != Kind::Value {
                self.graveyard.take_in(Address { slot, hash }, stamp);
            }
            self.append(Item::key(slot, hash, stamp));
        }
        collections.iter().for_each(|(slot, key)| self.restamp_collection(*slot, key, limit, horizon));
    }

    pub(crate) fn follow_restamped(&mut self, restamping: Restamping) -> Ahead {
        let Restamping { birth, .. } = restamping;
        let horizon = restamping.horizon();
        self.sweep_flushed(usize::MAX);
        self.drop_fills_ahead(horizon);
        let (ahead, limit) = (self.ahead(horizon), birth.max(self.latest_under(horizon)));
        self.lower_times(self.origin(), limit, |stamp| restamping.has_replaced(stamp));
        for slot in self.slots_ahead(horizon) {
            if self.entries_ahead(slot, horizon).any(|(stamp, _)| !restamping.has_replaced(stamp)) {
                self.clear_slot(slot);
            }
            // The primary's floor is above everything that this slot has refused, and is sent with the slot.
            let floor = self.floor(slot);
            let floor = Stamp { time: if floor.time > horizon { birth } else { floor.time }, ..floor };
            self.table_mut(slot).floor = floor;
            self.knowledge.lower_floor(slot, floor);
        }
        self.lower_flushes(horizon, |stamp| Stamp { time: birth, ..stamp });
        self.publish();
        ahead
    }

    /// Removes a replaced record of a key, so that the next one is installed whatever its stamp.
    pub(crate) fn remove_replaced(&mut self, at: Address, key: &[u8], restamping: Restamping) {
        let handle = self.find(at, key);
        let is_replaced = |handle: &Handle| restamping.has_replaced(Entry::at(&self.heap, *handle).newest());
        if let Some(handle) = handle.filter(is_replaced) {
            self.remove(at.slot, at.hash, handle);
        }
    }

    /// Lowers the stamp of a replaced part, so that `part` is later.
    pub(crate) fn lower_replaced_part(&mut self, at: Address, part: &Part<'_>, restamping: Restamping) {
        let Some(handle) = self.find(at, part.key) else { return };
        let held = Entry::at(&self.heap, handle);
        if held.end().is_some_and(|end| restamping.has_replaced(end.stamp)) {
            let life = held.stamp();
            entry::set_end_stamp(&mut self.heap, handle, life);
        }
    }

    pub(crate) fn drop_replaced(&mut self, restamping: Restamping, kept: &Kept) -> usize {
        let mut dropped = 0;
        for slot in self.slots_ahead(restamping.horizon()) {
            let before = self.table(slot).handles().count();
            self.drop_where(slot, |entry| restamping.has_replaced(entry.newest()) && !kept.contains(entry.key()));
            dropped += before - self.table(slot).handles().count();
            let newest = self.entries_ahead(slot, Time::ZERO).map(|(stamp, _)| stamp.time).max();
            let table = self.table_mut(slot);
            table.newest = newest.unwrap_or_default().max(table.floor.time);
        }
        self.publish();
        dropped
    }

    /// Lowers to `limit` everything that lies in the future, except records and floors, and forgets the log
    /// items whose stamp is `gone`. New stamps have `origin` from here on.
    fn lower_times(&mut self, origin: Origin, limit: Time, gone: impl Fn(Stamp) -> bool) {
        self.knowledge.lower(origin, limit);
        self.log.forget(limit, gone);
        self.resends.lower(limit);
        self.settings.lower_full_until(limit);
        self.lower_waits(limit);
    }

    /// Returns the latest time under the horizon that was stamped here or heard of.
    pub(crate) fn latest_under(&self, horizon: Time) -> Time {
        let tables = self.slots.iter().map(|slot| self.table(slot));
        let of_tables = tables.flat_map(|table| [table.newest, table.floor.time, table.flushed]);
        // In these slots the newest time lies in the future, and hides all others.
        let hidden = self.slots_ahead(horizon);
        let hidden = hidden.iter().flat_map(|slot| self.entries_ahead(*slot, Time::ZERO)).map(|(stamp, _)| stamp.time);
        // A record that was overwritten by one of the future is only in the log: the clock has advanced since.
        let times = of_tables.chain(hidden).chain(self.log.times()).chain([self.knowledge.hlc.last()]);
        let times = times.filter(|time| *time <= horizon);
        let seen = [self.seen(), self.knowledge.heard()].map(|table| table.latest_under(horizon));
        times.chain(seen).max().unwrap_or(Time::ZERO)
    }

    /// Returns the slots that contain, or did contain, a time above `limit`.
    fn slots_ahead(&self, limit: Time) -> Vec<Slot> {
        let is_ahead = |slot: &Slot| self.table(*slot).latest() > limit;
        self.slots.iter().filter(is_ahead).collect()
    }

    /// Returns the entries of a slot above a time, in no particular order.
    fn entries_ahead(&self, slot: Slot, limit: Time) -> impl Iterator<Item = (Stamp, Handle)> {
        let stamped = self.table(slot).handles().map(|handle| (Entry::at(&self.heap, handle).newest(), handle));
        stamped.filter(move |(stamp, _)| stamp.time > limit)
    }
}
