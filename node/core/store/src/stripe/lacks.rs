//! Values that a node lacks, and gets again from other regions.
//!
//! A new expiry travels without its value. A region may have dropped that value meanwhile: it was evicted, or it
//! expired during a cut while another region kept extending it. The region then notes the key, and asks for it over its
//! links: first the region that has changed the expiry, then the others. The answer is the record and its part, after
//! what the sender has seen of the slot. So it is accepted under the floor, unless it is in
//! [doubt](crate::progress::doubt).
//!
//! A region also asks for a value of which it got only a marker, where another region may have more: a third region has
//! evicted it before it passed it on, or a rule for its prefix leaves the sender out.
//!
//! Replicas and the targets of slot moves note keys as well, and ask for them when they own the slot. Until then they
//! get what their primary regains. A new primary may have had such a value all along, so it sends their slots again.

use clock::{Incarnation, Origin, RegionId, Stamp, Time};
use node_protocol::slot::Slot;

use super::Stripe;
use crate::{
    lacks::{Due, LackKey},
    memory::{Entry, Handle},
    records::{Address, Change, Kind, Part, Record, State, bit},
};

impl Stripe {
    /// Notes the key of a part that has arrived, if its value is wanted here and missing.
    pub(crate) fn note_lack(&mut self, at: Address, part: &Part<'_>, now: Time) {
        let Change::Expiry(expiry) = part.change;
        let has_expired = expiry.is_some_and(|expiry| expiry.has_passed(now.unix_ms()));
        let held = self.find(at, part.key).map(|handle| Entry::at(&self.heap, handle));
        // An older region may have sent this life under a later stamp. That value has to end even if the new expiry has
        // passed.
        let is_due = held.is_some_and(|held| held.stamp() > part.life) || !has_expired;
        let is_wanted = || self.prefixes.rule(part.key).shares_values_with(self.origin().region());
        if is_due && self.is_lacking(held, part.life, part.stamp) && is_wanted() {
            self.add_lack(at.slot, part, now);
        }
    }

    /// Notes the key of a marker that has arrived, if it may stand for a value that the sender was not allowed to have,
    /// or for one that the sender has evicted and a third region holds. `sender` is the region that it comes from. A
    /// piece that names a lack counts as a marker.
    pub(crate) fn note_marker(&mut self, slot: Slot, key: &[u8], stamp: Stamp, sender: RegionId, now: Time) {
        let (rule, own) = (self.prefixes.rule(key), self.origin().region());
        // A marker from this region's own primary most likely stands for its eviction, if the region evicts. Fetching
        // that value would undo the eviction.
        let passing_on = sender != stamp.origin.region() && (sender != own || self.counters.evicted == 0);
        let has_third = sender != own && self.settings.peers() & !bit(sender) != 0;
        if rule.lists(own) || (passing_on || has_third) && rule.shares_values_with(own) {
            self.ask_for(slot, key, stamp, now);
        }
    }

    /// Notes a key whose latest write has this stamp.
    pub(crate) fn ask_for(&mut self, slot: Slot, key: &[u8], stamp: Stamp, now: Time) {
        self.add_lack(slot, &Part { key, life: stamp, stamp, change: Change::Expiry(None) }, now);
    }

    /// Asks for a collection whose latest write has this stamp, first at a region that holds it. Returns whether the
    /// collection is missing here.
    pub fn ask_for_collection(&mut self, at: Address, key: &[u8], stamp: Stamp, holder: RegionId, now: Time) -> bool {
        let held = self.find(at, key).map(|handle| Entry::at(&self.heap, handle));
        let is_missing = self.is_lacking(held, stamp, stamp) && !self.has_flushed(at.slot, key, stamp);
        if is_missing {
            let of_holder = Stamp { origin: Origin::new(holder, Incarnation::FIRST), ..stamp };
            self.add_lack(at.slot, &Part { key, life: stamp, stamp: of_holder, change: Change::Expiry(None) }, now);
        }
        is_missing
    }

    fn add_lack(&mut self, slot: Slot, part: &Part<'_>, now: Time) {
        if !self.has_flushed(slot, part.key, part.life) {
            self.lacks.add(slot, part, now);
        }
    }

    /// Stops asking for the key of a record that has arrived, if it is the wanted life or a later one.
    pub(crate) fn note_answer(&mut self, slot: Slot, record: &Record<'_>) {
        let is_wanted = self.lacks.wanted(slot, record.key).is_some_and(|life| life <= record.stamp);
        if record.state != State::Evicted && is_wanted {
            self.end_lack(slot, record.key);
        }
    }

    /// Stops asking for a key. Its marker may be forgotten again.
    pub(super) fn end_lack(&mut self, slot: Slot, key: &[u8]) {
        if self.lacks.remove(slot, key) {
            let at = self.address(slot, key);
            let held = self.find(at, key).map(|handle| Entry::at(&self.heap, handle));
            if let Some(stamp) = held.filter(|held| held.kind() != Kind::Value).map(Entry::newest) {
                self.graveyard.take_in(at, stamp);
            }
        }
    }

    /// Returns whether an entry waits for an answer. It is not forgotten early until its lack has ended: its trace would
    /// put the answer in doubt.
    pub(super) fn is_awaited(&self, slot: Slot, handle: Handle) -> bool {
        self.lacks.contains(slot, Entry::at(&self.heap, handle).key())
    }

    /// Forgets some awaited entries that the frontier has passed, in slots of which this node is not the primary. It
    /// asks for nothing there, so their lacks may never end.
    pub(super) fn collect_awaited(&mut self, items_max: usize) {
        for _ in 0..items_max {
            let Some((slot, key)) = self.lacks.turn() else { return };
            let is_due = |handle: &Handle| {
                let held = Entry::at(&self.heap, *handle);
                held.kind() != Kind::Value && self.is_forgettable(slot, held.newest().time)
            };
            let at = self.address(slot, &key);
            let is_left = !self.knowledge.may_stamp(slot) && !self.collections.copying.contains_key(&at);
            if let Some(handle) = self.find(at, &key).filter(|handle| is_left && is_due(handle))
                && !self.stop_hiding(slot, handle)
            {
                self.forget_as(slot, handle, false);
                self.publish();
            }
        }
    }

    /// Asks for a collection that is hidden only because a change has overtaken its creation. Returns whether it
    /// [is awaited](Self::is_awaited) now.
    ///
    /// A write stays: if it were forgotten early, its trace would pass for a delete in the other regions.
    pub(super) fn ask_for_creation(&mut self, slot: Slot, handle: Handle) -> bool {
        let (held, now) = (Entry::at(&self.heap, handle), self.knowledge.hlc.last());
        let head = self.stored(held).filter(|_| held.kind() == Kind::Evicted).map(|stored| stored.head());
        let top = head.filter(|head| head.awaits_creation() && !head.is_lacking()).map(|head| head.top);
        let Some(top) = top.filter(|_| self.fetches(held.key(), now)) else {
            return false;
        };
        let key = held.key().to_vec();
        self.ask_for(slot, &key, top, now);
        self.is_awaited(slot, handle)
    }

    /// Returns whether other regions are being asked for a key.
    pub fn is_asking(&self, slot: Slot, key: &[u8]) -> bool {
        self.lacks.contains(slot, key)
    }

    /// Stops asking for the keys of a slot.
    pub(super) fn clear_lacks(&mut self, slot: Slot) {
        let keys: Vec<Box<[u8]>> = self.lacks.parts(slot).map(|part| part.key.into()).collect();
        keys.iter().for_each(|key| self.end_lack(slot, key));
    }

    /// Returns the parts that have made this node ask for the absent keys of a slot. One with the stamp of its life
    /// stands for a marker.
    pub(crate) fn lacking_parts(&self, slot: Slot) -> impl Iterator<Item = Part<'_>> {
        self.lacks.parts(slot).filter(move |part| self.find(self.address(slot, part.key), part.key).is_none())
    }

    /// Returns the slots of the keys that are lacking, unless this node has evicted something itself.
    pub fn lacking_slots(&self) -> impl Iterator<Item = Slot> {
        self.lacks.slots().take_while(|_| self.counters.evicted == 0)
    }

    /// Returns whether to ask a region for a key. Gives up a key that is no longer lacking, or was asked often enough.
    pub(crate) fn ask(&mut self, key @ (slot, name): &LackKey, region: RegionId, began: Time, now: Time) -> bool {
        let at = self.address(*slot, name);
        self.find(at, name).into_iter().for_each(|handle| _ = self.stop_hiding(*slot, handle));
        let Some(Due { life, part, is_spent }) = self.lacks.due(key, began, now) else { return false };
        if self.lacks.has_asked_all(*slot, name) {
            // A write stays: a dead region stops the frontier, so the wait has to end when all regions were asked.
            self.find(at, name).into_iter().for_each(|handle| _ = self.stop_waiting(*slot, handle));
        }
        let held = self.find(at, name).map(|handle| Entry::at(&self.heap, handle));
        if is_spent || !self.is_lacking(held, life, part) || self.has_flushed(*slot, name, life) {
            self.end_lack(*slot, name);
            return false;
        }
        self.lacks.ask(key, region, began, now)
    }

    /// Returns whether a node that holds this of a key has a use for the life that a part names.
    fn is_lacking(&self, held: Option<Entry<'_>>, life: Stamp, part: Stamp) -> bool {
        let is_missing =
            |held: Entry<'_>| held.kind() == Kind::Evicted && (held.stamp() == life || held.is_collection());
        let is_remainder = |held| self.stored(held).is_some_and(|stored| stored.head().dropped > Time::ZERO);
        held.is_none_or(|held| is_missing(held) || is_remainder(held) || held.may_be_renamed(life, part))
    }
}
