//! Drops the values that [eviction](crate::eviction) chooses, and tells the mirrors of this node.
//!
//! Finality: a primary evicts a key, so a client's `SET XX` or `GETDEL` finds nothing to change. A replica that had
//! kept the key would serve the old value after its promotion.

use clock::{Incarnation, Stamp, Time};
use node_protocol::slot::{SLOTS, Slot};

use super::{Stripe, collections::number_in};
use crate::{
    collection::{Collection, Sharing},
    events::Class,
    eviction::{Eviction, Evictor, Values},
    limits::EVICTIONS_PER_HOLD,
    memory::{Entry, Handle, Item, SlotTable},
    progress::SeenTable,
    records::{Address, Expiry, Kind},
    settings::Usage,
};

impl Stripe {
    /// Drops one value according to the current policy.
    pub fn evict_one(&mut self, now: Time) -> Eviction {
        self.try_eviction(now, self.settings.usage() != Usage::Queues)
    }

    /// Looks for values that a policy of Redis would evict.
    pub(crate) fn sample_for_eviction(&mut self, now: Time) {
        self.with_evictor(|evictor, values| evictor.sample(values, now));
    }

    /// Tells eviction the real size of a value that was just written.
    pub(super) fn note_size(&mut self, handle: Handle) {
        self.with_evictor(|evictor, values| evictor.note_size(values, handle));
    }

    /// As [`try_eviction`](Self::try_eviction), but goes on until the shared totals show the result, if they have slack.
    pub(crate) fn evict_some(&mut self, now: Time, insists: bool) -> Eviction {
        let before = self.published.used;
        let first = self.try_eviction(now, insists);
        for _ in 1..EVICTIONS_PER_HOLD {
            if first != Eviction::Dropped || self.published.used != before || !self.may_evict_in_bulk() {
                break;
            }
            if self.settings.usage() != Usage::Queues {
                self.sample_for_eviction(now);
            }
            self.try_eviction(now, false);
        }
        if self.settings.usage() != Usage::Queues && self.used_bytes() / 2 > self.share_of_memory() {
            // Its turns at sampling would not keep up, and values that are in use elsewhere would look like the best.
            self.sample_for_eviction(now);
        }
        first
    }

    /// Returns whether this stripe may evict without a look at the others. That needs slack, and at least half of its
    /// share of the data: the least useful of a few values may be much in use.
    pub(crate) fn may_evict_in_bulk(&self) -> bool {
        self.settings.slack() > 0 && 2 * self.used_bytes() >= self.share_of_memory()
    }

    /// Returns the bytes that this stripe would use if all were alike.
    fn share_of_memory(&self) -> usize {
        self.settings.used_bytes() / (usize::from(SLOTS) / self.slots.count())
    }

    /// As [`evict_one`](Self::evict_one). If the caller `insists`, it has tried for long, and any value will do.
    fn try_eviction(&mut self, now: Time, insists: bool) -> Eviction {
        let choice = self.with_evictor(|evictor, values| evictor.choose(values, now, insists));
        if let Some((at, handle)) =
            choice.ok().filter(|(at, handle)| !insists && self.is_needed_elsewhere(*at, *handle))
        {
            self.with_evictor(|evictor, values| evictor.note_new_value(values, at, handle));
            return Eviction::Spared;
        }
        if let Ok((at, handle)) = choice {
            if self.settings.usage() != Usage::Queues {
                self.evictor.note_eviction(self.heap.block_size(handle), now, &self.settings);
            }
            self.evict(at, handle, now);
        }
        self.publish();
        choice.err().unwrap_or(Eviction::Dropped)
    }

    /// Drops the members of a large hidden collection. Returns whether that has made room.
    ///
    /// Other regions may need those members, so call it only if no stripe has a value to evict.
    #[cold]
    pub(crate) fn evict_hidden(&mut self) -> bool {
        let is_victim = |held: Entry<'_>| {
            held.kind() == Kind::Evicted && number_in(held).is_some() && self.is_evictable(held.key())
        };
        let victim = |slot| Some((slot, self.handles_where(slot, is_victim).pop()?));
        let Some((slot, handle)) = self.collections.hidden_slots().find_map(victim) else { return false };
        let (before, key) = (self.collections.bytes, Entry::at(&self.heap, handle).key().to_vec());
        if !self.forget_unsent(slot, handle, 0) {
            self.change_collection(self.address(slot, &key), &key, Collection::drop_members);
        }
        self.collections.bytes < before
    }

    pub(crate) const fn has_evicted(&self) -> bool {
        self.counters.evicted > 0
    }

    /// Returns whether this stripe may have left a trace for an eviction.
    pub(crate) const fn has_traced_evictions(&self) -> bool {
        self.has_evicted() && self.counters.forgotten_early > 0
    }

    /// Returns whether other regions would lose a collection if it were evicted here now.
    fn is_needed_elsewhere(&self, at: Address, handle: Handle) -> bool {
        let held = Entry::at(&self.heap, handle);
        let shared = self.stored(held).filter(|_| self.sharing(held.key()) == Sharing::Regions);
        shared.is_some_and(|stored| stored.has_many_changes(|| self.knowledge.settled(at.slot), 0))
    }

    /// Drops the value of a key as if the policy had chosen it. Returns whether there was one.
    #[cfg(feature = "sabotage")]
    pub fn evict_key(&mut self, at: Address, key: &[u8], now: Time) -> bool {
        self.find_value(at, key, now).map(|handle| self.evict(at, handle, now)).is_some()
    }

    fn evict(&mut self, at: Address, handle: Handle, now: Time) {
        if self.origin().incarnation() == Incarnation::UNBORN {
            self.resends.note_differing(at.slot);
        } else if !self.knowledge.owns_all() {
            let stamp = self.knowledge.hlc.issue(now, Time::ZERO);
            self.log_eviction(at.slot, Entry::at(&self.heap, handle).key().into(), stamp);
        }
        self.drop_evicted(at, handle);
    }

    /// Drops the value and the fill of a key that the original of this mirror has evicted, at this stamp.
    pub(crate) fn mirror_eviction(&mut self, at: Address, key: &[u8], stamp: Stamp, now: Time) {
        self.drop_flushed(at);
        self.held_fill(at, key).into_iter().for_each(|fill| self.drop_evicted(at, fill));
        // Agreement: a collection that waits here for its creation would be served after the next watermark.
        let is_whole = |held: Entry<'_>| match held.kind() {
            Kind::Evicted => self.stored(held).is_some_and(|stored| !stored.head().is_lacking()),
            kind => kind == Kind::Value,
        };
        let value = self.find(at, key).filter(|held| is_whole(Entry::at(&self.heap, *held)));
        value.into_iter().for_each(|value| self.drop_evicted(at, value));
        // The replicas of a slot's new owner get its own watermarks, and not those of the giver.
        let is_replica = self.origin().incarnation() == Incarnation::UNBORN;
        let stamp = if is_replica { stamp } else { self.knowledge.hlc.issue(now, Time::ZERO) };
        self.log_eviction(at.slot, key.into(), stamp);
    }

    fn log_eviction(&mut self, slot: Slot, key: Box<[u8]>, stamp: Stamp) {
        self.append(Item::eviction(slot, stamp));
        self.log.keep_evicted_key(key);
        let table = self.table_mut(slot);
        (table.newest, table.evicted) = (table.newest.max(stamp.time), table.evicted.max(stamp));
    }

    /// Notes the slots in which the new primary of this replica has not `seen` an eviction, and so has kept a value.
    ///
    /// Finality: a primary evicts a key and fails, its successor keeps the key, and the former primary is promoted
    /// again. Unless it sends the slot whole, its replica holds a key that no command can change.
    pub(crate) fn note_unseen_evictions(&mut self, seen: &SeenTable) {
        for (slot, SlotTable { evicted, .. }) in self.slots.iter().zip(&self.tables) {
            if evicted.time > seen.at(slot, evicted.origin) {
                self.resends.note_differing(slot);
            }
        }
    }

    /// Returns whether a key has a value or a fill, even an expired one.
    pub(crate) fn holds_value(&self, slot: Slot, key: &[u8]) -> bool {
        self.entries_at(self.address(slot, key)).any(|held| held.kind() == Kind::Value && held.key() == key)
    }

    fn drop_evicted(&mut self, at: Address, handle: Handle) {
        self.counters.evicted += 1;
        self.table_mut(at.slot).has_early_drops = true;
        self.key_to_report(at.slot, handle).inspect(|key| self.notify(Class::Evicted, "evicted", key));
        let held = Entry::at(&self.heap, handle);
        // No other node can hold an older value. Markers would make the hits depend on the rate of evictions.
        if self.sharing(held.key()) == Sharing::Alone && !held.is_fill() && self.fills.is_hold_over(held.newest().time)
        {
            self.forget_as(at.slot, handle, false);
        } else {
            self.drop_value(at, handle);
        }
        self.publish();
    }

    /// Does a bounded part of the upkeep of the queues. Returns whether there is more.
    pub fn tend_queues(&mut self) -> bool {
        let has_worked = self.with_evictor(Evictor::tend);
        self.publish();
        has_worked
    }

    /// Makes a value known to eviction and to WATCH, if its key had none before.
    #[inline]
    pub(super) fn note_new_value(&mut self, at: Address, handle: Handle) {
        self.vacancies.note(at);
        self.with_evictor(|evictor, values| evictor.note_new_value(values, at, handle));
    }

    /// Returns whether the policy may evict a key, whatever it holds. Such a key never has to wait.
    #[cold]
    pub(crate) fn is_evictable(&self, key: &[u8]) -> bool {
        self.settings.policy().evicts_any() && self.prefixes.rule(key).is_evictable
    }

    /// Returns whether the policy may evict a value before it gets this expiry, and not afterwards.
    pub(super) fn protects(&self, expiry: Option<Expiry>) -> bool {
        expiry.is_none() && self.settings.policy().is_volatile() && self.settings.max_memory() != 0
    }

    /// Forgets which values may be evicted.
    pub(super) fn reset_eviction(&mut self) {
        self.with_evictor(|evictor, values| evictor.reset(values));
    }

    #[inline(always)]
    fn with_evictor<T>(&mut self, work: impl FnOnce(&mut Evictor, &mut Values<'_>) -> T) -> T {
        let region = self.origin().region();
        let Self { evictor, slots, tables, heap, hasher, census, prefixes, settings, .. } = self;
        work(evictor, &mut Values { slots, tables, heap, hasher, census, prefixes, settings, region })
    }
}
