//! Hidden collections: they lack a part, so readers get a miss. This file says what they wait for, and for how long.

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::Stripe;
use crate::{
    collection::{Head, Stored, Unsent},
    memory::{Entry, Handle, Item},
    records::{Address, Kind},
};

impl Stripe {
    /// Returns whether a collection lacks nothing, and its creation has arrived or counts as seen.
    #[inline]
    pub(crate) fn is_complete(&self, slot: Slot, head: &Head) -> bool {
        !head.is_lacking() && head.has_begun(|named| self.knowledge.has_seen(slot, named))
    }

    /// Returns whether the copy of a collection is arriving, or it is hidden only until its creation counts as seen.
    #[cfg(feature = "sabotage")]
    pub fn is_arriving(&self, at: Address, key: &[u8]) -> bool {
        let held = self.find(at, key).map(|handle| Entry::at(&self.heap, handle));
        let stored = held.filter(|held| held.kind() == Kind::Evicted).and_then(|held| self.stored(held));
        self.collections.copying.contains_key(&at) || stored.is_some_and(|stored| !stored.head().is_lacking())
    }

    /// Returns the writes to a hidden collection that have to wait for a copy, unless every region has had its time to
    /// send one.
    pub(super) fn unsent(&self, slot: Slot, key: &[u8], now: Time) -> Option<Unsent> {
        (!self.lacks.is_overdue(slot, key, now)).then(|| self.unsent_in(slot))
    }

    /// Returns whether an entry hides members that this region has written after all that is missing.
    pub(super) fn hides_own_writes(&self, slot: Slot, held: Entry<'_>) -> bool {
        let (own, key) = (self.origin().region(), held.key());
        let is_asked = held.kind() == Kind::Evicted && self.lacks.contains(slot, key) && self.knowledge.may_stamp(slot);
        let stored = self.stored(held).filter(|stored| is_asked && !stored.view().is_empty());
        stored.map(|stored| stored.head()).is_some_and(|head| {
            let is_later = |write: Stamp| write.origin.region() == own && write.time > head.missing();
            head.is_lacking() && head.latest.iter().any(is_later) && self.fetches(key, self.knowledge.hlc.last())
        })
    }

    /// Returns a hidden collection that this node [has just written](Stored::has_just_written).
    pub(crate) fn just_written(&self, at: Address, key: &[u8], now: Time) -> Option<Stored<'_>> {
        let held = self.find(at, key).map(|handle| Entry::at(&self.heap, handle))?;
        let stored = self.stored(held).filter(|_| !self.is_flushed(at.slot, held))?;
        (self.fetches(key, now) && stored.has_just_written(self.origin(), now)).then_some(stored)
    }

    /// Returns the entry of such a collection, and asks other regions for it: a client learns that it exists.
    #[cold]
    pub(super) fn fetch_just_written(&mut self, at: Address, key: &[u8], now: Time) -> Option<Handle> {
        let top = self.just_written(at, key, now)?.head().top;
        self.ask_for(at.slot, key, top, now);
        self.find(at, key)
    }

    /// Makes a remainder of a collection that no region has completed, if it [hides](Self::hides_own_writes) writes of
    /// this region. Returns whether it does. One that would lose unsent writes waits until each region was asked.
    ///
    /// A write stays: the missing writes may be lost for good. Every region would then hide the later writes for ever.
    pub(super) fn stop_waiting(&mut self, slot: Slot, handle: Handle) -> bool {
        let held = Entry::at(&self.heap, handle);
        if !self.hides_own_writes(slot, held) {
            return false;
        }
        let (key, newest) = (held.key().to_vec(), held.stamp());
        let unsent = (!self.lacks.has_asked_all(slot, &key)).then(|| self.unsent_in(slot));
        let mut open = self.open(slot, &key, Some(handle));
        if unsent.is_some_and(|unsent| open.collection.would_drop(unsent, open.collection.head.missing())) {
            // The entry leaves the graveyard. `end_lack` puts it back.
            self.leave_open(open);
            return true;
        }
        let (at, stamp) = (self.address(slot, &key), self.issue(slot, newest, Time::ZERO));
        open.collection.give_up_missing(stamp);
        _ = self.store_open(at, &key, open, None);
        self.log_change(slot, Item::key(slot, at.hash, stamp));
        true
    }

    /// Returns a collection that was hidden until its creation counted as seen, if that is so by now.
    ///
    /// A relay evicts a new collection, and passes on all of its members. `REGION AWAIT` says yes, and the client
    /// reads.
    #[cold]
    pub(super) fn reveal(&mut self, at: Address, key: &[u8]) -> Option<Handle> {
        let handle = self.find(at, key)?;
        let head = self.stored(Entry::at(&self.heap, handle))?.head();
        if !self.is_complete(at.slot, &head) {
            return None;
        }
        self.as_no_client(|stripe| _ = stripe.stop_hiding(at.slot, handle));
        self.find(at, key)
    }

    /// Stores a hidden collection again if it no longer has to wait: its creation has turned out to be over, or its
    /// expiry has ended the older members for good, and with them what it lacks of those. Returns whether it was.
    pub(super) fn stop_hiding(&mut self, slot: Slot, handle: Handle) -> bool {
        let held = Entry::at(&self.heap, handle);
        let Some(head) = self.stored(held).filter(|_| held.kind() == Kind::Evicted).map(|it| it.head()) else {
            return false;
        };
        let end = head.end().filter(|end| *end < head.written() && self.has_ended_at(slot, held, end.time));
        let is_due = end.is_some() || self.is_complete(slot, &head);
        if is_due {
            let (key, was_lacking) = (held.key().to_vec(), head.is_lacking());
            let at = self.address(slot, &key);
            self.expire_collection(at, &key, end.unwrap_or(Stamp::ZERO));
            if was_lacking && self.holds_value(slot, &key) {
                // Agreement: a mirror would hide it until the frontier has passed, and so throughout a cut.
                self.note_regained(at, Time::ZERO);
            }
        }
        is_due
    }
}
