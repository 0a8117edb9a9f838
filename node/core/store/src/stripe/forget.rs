//! Buries tombstones and markers in the [graveyard](crate::graveyard), and forgets them when they are due.

use clock::Time;
use node_protocol::slot::Slot;

use super::{Stripe, changed::Changed};
use crate::{
    collection::{Room, Sharing, Stored, Unsent},
    graveyard::Grave,
    limits::{
        AWAITED_SIFTED_AT_ONCE, KEPT_CHANGE_BYTES_MAX, KEPT_CREATIONS_SHARES, KEPT_RELAYED_SHARES, REMOVAL_SPARED,
        SPARED_COUNTED_BYTES, SPARED_FORGOTTEN_AT_ONCE, SPARED_SIFTED_AT_ONCE,
    },
    memory::{Entry, Handle},
    progress::{Trace, Write},
    records::{Address, Kind, Record, Sabotage, State},
};

impl Stripe {
    /// Removes what flushes have ended. Forgets the entries that the frontier has passed, and then the oldest ones
    /// while the budget is exceeded. Examines at most `items_max` entries for each. Returns whether there may be more
    /// to do.
    pub fn collect(&mut self, items_max: usize) -> bool {
        if self.knowledge.tend_traces(|time| self.fills.is_hold_over(time)) | self.knowledge.tend_lists()
            || self.settings.slack() > 0
        {
            self.publish_beyond(0);
        }
        self.collect_awaited(items_max.min(AWAITED_SIFTED_AT_ONCE));
        self.sweep_flushed(items_max)
            | self.tidy(items_max)
            | self.fold_due(items_max)
            | self.collect_buried(items_max)
            | self.collect_spared(items_max)
    }

    fn collect_buried(&mut self, items_max: usize) -> bool {
        for _ in 0..items_max {
            let Some(grave) = self.graveyard.oldest() else { break };
            let buried = self.buried(grave);
            let time = buried.map(|handle| Entry::at(&self.heap, handle).newest().time);
            let waits = time.is_some_and(|time| !self.is_forgettable(grave.slot, time));
            if time.is_some_and(|time| waits && !self.must_forget(time)) {
                self.graveyard.shrink();
                return false;
            }
            self.graveyard.take_oldest();
            match buried {
                Some(handle) if self.stop_hiding(grave.slot, handle) => {}
                Some(handle) if waits && self.is_awaited(grave.slot, handle) => {}
                Some(handle) if waits => self.forget_or_spare(grave, handle),
                Some(handle) if self.stop_waiting(grave.slot, handle) || self.awaits_return(handle) => {}
                Some(handle) => self.forget_as(grave.slot, handle, false),
                None => {}
            }
            self.publish();
        }
        self.graveyard.shrink();
        self.graveyard.oldest().is_some()
    }

    /// Returns whether the oldest entry of this stripe has to be forgotten early. Its latest write has this time.
    ///
    /// A write stays: the trace of a write that is still on its way would end the concurrent ones of other regions. So no
    /// stripe makes room for all, and such an entry goes only if its stripe fills its part of the whole budget.
    fn must_forget(&self, time: Time) -> bool {
        let (settings, confirmed) = (&self.settings, self.settings.confirmed());
        let is_on_its_way =
            Time::ZERO < confirmed && confirmed < time && self.knowledge.hlc.last() <= time.after(REMOVAL_SPARED);
        let room = || if is_on_its_way { settings.tombstone_bytes_max() } else { settings.grave_bytes_min() };
        let queued = self.graveyard.bytes().saturating_sub(self.graveyard.spared_bytes());
        settings.has_too_many_graves() && queued >= self.knowledge.share_of(room())
    }

    /// Adds the entry at `handle`, a tombstone or marker that was just installed.
    pub(super) fn bury(&mut self, at: Address, handle: Handle) {
        let stamp = Entry::at(&self.heap, handle).newest();
        let stays = || self.hides_own_writes(at.slot, Entry::at(&self.heap, handle)) || self.awaits_return(handle);
        if self.is_forgettable(at.slot, stamp.time) && !stays() {
            self.forget_as(at.slot, handle, false);
            self.publish();
            return;
        }
        self.graveyard.take_in(at, stamp);
        self.publish();
        // The entry that was just buried is spared: its script or transaction may write the key again, under the same
        // stamp.
        let spared = (self.settings.tombstone_bytes_max() > 0).then_some(stamp);
        let is_due = |stripe: &Self, grave| {
            let newest = stripe.buried(grave).map(|it| Entry::at(&stripe.heap, it).newest());
            newest.is_none_or(|newest| Some(newest) != spared && stripe.must_forget(newest.time))
        };
        while self.settings.has_too_many_graves() && self.graveyard.oldest().is_some_and(|grave| is_due(self, grave)) {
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
        if held.is_collection() {
            let unsent = (self.sharing(&key) == Sharing::Regions).then(|| self.unsent_in(at.slot));
            let (room, mut gone) = (self.room_for_changes(), None);
            if self.forget_unsent(at.slot, handle, room.of_older) {
                return;
            }
            self.change_collection(at, &key, |collection| match unsent {
                Some(unsent) => gone = collection.evict(unsent, room),
                None => collection.drop_members(),
            });
            return gone.into_iter().for_each(|gone| self.knowledge.note_settled_removals(at.slot, &key, gone));
        }
        let marker = Record { key: &key, stamp: held.stamp(), state: State::Evicted };
        self.become_marker(at, handle, &marker);
        self.publish();
    }

    /// Forgets a collection with an older part early, if its unsent changes need more than so many bytes, and traces
    /// can stand for them. Returns whether it has.
    ///
    /// A write stays: a region that only learns of a missing write has to drop all older members.
    pub(super) fn forget_unsent(&mut self, slot: Slot, handle: Handle, bytes_max: usize) -> bool {
        let held = Entry::at(&self.heap, handle);
        let lacks_room = self.stored(held).is_some_and(|stored| {
            stored.has_many_changes(|| self.knowledge.settled(slot), bytes_max)
                && stored.head().has_unsent(self.unsent_in(slot))
        });
        let Some(changed) = lacks_room.then(|| self.changed(slot, held)).flatten() else { return false };
        self.forget_with(slot, handle, true, Some(changed));
        self.publish();
        true
    }

    fn room_for_changes(&self) -> Room {
        let settings = &self.settings;
        let free = |shares: usize| {
            (settings.hidden_bytes_max() / shares).saturating_sub(settings.hidden_bytes()).min(KEPT_CHANGE_BYTES_MAX)
        };
        let takes_new = settings.tombstone_bytes() < settings.tombstone_bytes_max() / KEPT_CREATIONS_SHARES;
        Room {
            of_older: free(1),
            of_relayed: free(KEPT_RELAYED_SHARES),
            of_new: takes_new.then(|| free(KEPT_CREATIONS_SHARES)),
        }
    }

    /// Returns the writes to a slot that no other region may have.
    pub(super) fn unsent_in(&self, slot: Slot) -> Unsent {
        Unsent { region: self.origin().region(), after: self.knowledge.settled(slot) }
    }

    /// Removes an entry from its slot for good and raises the slot's floor to the latest stamp of the entry and its
    /// parts.
    pub(super) fn forget(&mut self, slot: Slot, handle: Handle) {
        let time = Entry::at(&self.heap, handle).newest().time;
        self.forget_as(slot, handle, !self.knowledge.is_behind_frontier(slot, time));
    }

    /// As [`forget`](Self::forget), for a caller that has looked at the frontier. A replica's may have gone back since.
    pub(crate) fn forget_as(&mut self, slot: Slot, handle: Handle, early: bool) {
        let changed = if early { self.changed(slot, Entry::at(&self.heap, handle)) } else { None };
        self.forget_with(slot, handle, early, changed);
    }

    fn forget_with(&mut self, slot: Slot, handle: Handle, early: bool, changed: Option<Changed>) {
        let held = Entry::at(&self.heap, handle);
        let (stamp, is_flushed) = (held.newest(), self.is_flushed(slot, held));
        let (is_withheld, lost) = (self.prefixes.rule(held.key()).is_withheld(), self.lost_with(held, early));
        // Beside a newcomer only a mirror forgets, and only what its original had forgotten before, without a trace.
        let traces_deletes = || self.settings.former_peers() != 0 && self.knowledge.traces_deletes(slot);
        let is_traced = early || held.kind() == Kind::Tombstone && !held.is_collection() && traces_deletes();
        let is_confirmed = stamp.time <= self.settings.confirmed();
        let traces = (is_traced && changed.is_none()).then(|| self.traces_of(held, is_confirmed));
        let (writes, hash) = (self.writes_of(held), self.hash_of(handle));
        let listed = self.knowledge.to_list(slot, held.key(), stamp, lost > Time::ZERO);
        self.remove(slot, hash, handle);
        if is_flushed {
            // The flush ends all that this entry has ended, so the floor need not rise.
            return;
        }
        if self.entries_at(Address { slot, hash }).any(|other| other.is_collection()) {
            self.collided = self.collided.max(stamp);
        }
        match &changed {
            Some(changed) => self.note_changed(slot, changed, listed),
            None => self.knowledge.note_lost(slot, lost, early),
        }
        self.counters.forgotten_early += u64::from(early);
        self.table_mut(slot).has_early_drops |= early;
        if !(early && self.settings.is_sabotaged(Sabotage::FreeForget)) {
            self.table_mut(slot).raise_floor(stamp);
            match changed.map(|changed| changed.traces).or(traces) {
                Some(traces) => self.knowledge.add_traces(slot, &traces, stamp),
                None => self.knowledge.note_settled(slot, stamp, listed),
            }
        }
        writes
            .into_iter()
            .chain([stamp])
            .for_each(|write| self.knowledge.note_forgotten(slot, write, is_withheld, early));
    }

    /// Returns the traces that an entry leaves: one for each of its latest writes.
    pub(super) fn traces_of(&self, entry: Entry<'_>, is_confirmed: bool) -> Vec<Trace> {
        let (key, mut writes) = (Trace::of_key(entry.key()), self.writes_of(entry));
        if writes.is_empty() {
            writes.extend([entry.stamp(), entry.newest()]);
        }
        let sort = match entry.kind() {
            _ if entry.is_collection() || entry.newest() != entry.stamp() => Write::Any,
            Kind::Tombstone => Write::Delete,
            // The marker of a key with a limited reach may stand for a collection.
            _ if self.prefixes.rule(entry.key()).is_everywhere() => Write::Set,
            _ => Write::Any,
        };
        writes.iter().map(|write| key.by(write.origin.region(), is_confirmed).of(sort)).collect()
    }

    /// Returns the time up to which other regions may hold writes to the key of an entry that is forgotten here.
    fn lost_with(&self, held: Entry<'_>, early: bool) -> Time {
        let (newest, frontier) = (held.newest().time, self.settings.frontier());
        if !early && held.kind() == Kind::Tombstone {
            return Time::ZERO;
        }
        if let Some(stored) = self.stored(held) {
            let head = stored.head();
            return match head.end() {
                _ if early => newest,
                Some(end) if head.written() <= end && end.time <= frontier => Time::ZERO,
                // Only the missing writes and the expiry are lost. The floor covers the removed members.
                _ if stored.view().is_empty() && head.is_lacking() => {
                    head.missing().max(head.expiry_since().max(head.extended).time)
                }
                _ => newest,
            };
        }
        // Agreement: this node forgets a string, another region increments it, and the counter arrives. Unless the
        // string counts as lost, this node would serve the counter without it.
        let is_shared = self.prefixes.rule(held.key()).shares_values_with(self.origin().region());
        let has_expired = held.expiry().is_some_and(|expiry| expiry.has_passed(frontier.unix_ms()));
        if is_shared && self.settings.has_known_peers() && !has_expired { newest } else { Time::ZERO }
    }

    /// Counts the `added` regions as newcomers until the frontier has passed `until`.
    ///
    /// Agreement: a primary without peers evicts a string, and its replica keeps it. If the replica takes over and
    /// increments the string, the first peer must not take that base for removed.
    pub(crate) fn welcome(&mut self, added: u64, until: Time) {
        if !self.settings.has_known_peers() && !self.knowledge.owns_all() && self.counters.evicted > 0 {
            for slot in self.slots().clone().iter() {
                self.knowledge.note_lost(slot, self.floor(slot).time, false);
            }
        }
        self.knowledge.welcome(added, until);
    }

    fn forget_oldest(&mut self) {
        let Some(grave) = self.graveyard.take_oldest() else { return };
        if let Some(handle) = self.buried(grave).filter(|handle| !self.is_awaited(grave.slot, *handle)) {
            self.forget_or_spare(grave, handle);
        }
    }

    /// Forgets an entry for lack of room, unless it has changes that other regions need: it is a collection that has
    /// only lost its last member, or an older one that was evicted. It stays longest if its trace would count as a
    /// delete.
    fn forget_or_spare(&mut self, grave: Grave, handle: Handle) {
        if self.ask_for_creation(grave.slot, handle) {
            return;
        }
        let entry = Entry::at(&self.heap, handle);
        let is_needed = |stored: &Stored<'_>| {
            let head = stored.head();
            if !head.is_lacking() {
                return head.written() > head.cleared && stored.view().is_empty();
            }
            let unsent = self.unsent_in(grave.slot);
            // The changes of another region are needed only if this one has to relay them.
            let has_room = head.has_unsent(unsent)
                || self.graveyard.spared_bytes() < self.knowledge.share_of(self.settings.spared_bytes_min());
            stored.view().len() + stored.removed() > 0 && head.has_older_part(unsent.after) && has_room
        };
        // Hidden collections and removed members have their own shares of the budget.
        let size = |stored: Stored<'_>| match entry.kind() {
            Kind::Evicted if self.settings.hidden_room().is_none() => entry.length() + stored.bytes(),
            Kind::Evicted => entry.length(),
            _ => entry.length().saturating_sub(stored.removed_bytes()).max(entry.length().min(SPARED_COUNTED_BYTES)),
        };
        let bytes = self.stored(entry).filter(is_needed).map(|stored| entry.key().len() + size(stored));
        match bytes.filter(|bytes| *bytes <= self.spared_bytes_max()) {
            Some(bytes) => {
                let yields = self.leaving(grave.slot, entry).is_some();
                self.sift_spared();
                self.graveyard.spare(grave, bytes, yields);
                self.collect_spared(SPARED_FORGOTTEN_AT_ONCE);
            }
            None => self.forget(grave.slot, handle),
        }
    }

    /// Forgets spared entries that the frontier has passed, and those beyond their share of the budget.
    /// Returns whether there may be more to do.
    fn collect_spared(&mut self, items_max: usize) -> bool {
        for _ in 0..items_max {
            let Some((grave, bytes)) = self.graveyard.next_spared() else { return false };
            let buried = self.buried(grave);
            let waits =
                buried.is_some_and(|it| !self.is_forgettable(grave.slot, Entry::at(&self.heap, it).newest().time));
            if waits && bytes <= self.spared_bytes_max() {
                return false;
            }
            self.graveyard.drop_next_spared();
            match buried {
                Some(handle) if !waits && (self.stop_waiting(grave.slot, handle) || self.awaits_return(handle)) => {}
                Some(handle) if !self.is_awaited(grave.slot, handle) => self.forget(grave.slot, handle),
                _ => {}
            }
            self.publish();
        }
        self.graveyard.next_spared().is_some()
    }

    /// Looks at some spared graves, and gives back the room of keys that were written since.
    fn sift_spared(&mut self) {
        for _ in 0..SPARED_SIFTED_AT_ONCE {
            if self.graveyard.turn_spared().is_some_and(|grave| self.buried(grave).is_none()) {
                self.graveyard.drop_turned();
            }
        }
    }

    /// Returns this stripe's part of the budget for spared entries.
    fn spared_bytes_max(&self) -> usize {
        self.knowledge.share_of(self.settings.spared_bytes_max())
    }

    /// Returns the entry that a grave names, unless its key was written since.
    fn buried(&self, grave: Grave) -> Option<Handle> {
        self.table(grave.slot).with_hash(grave.hash).find(|handle| {
            let held = Entry::at(&self.heap, *handle);
            let at = self.address(grave.slot, held.key());
            held.kind() != Kind::Value
                && Grave::new(at, held.newest()) == grave
                && !self.collections.copying.contains_key(&at)
        })
    }
}
