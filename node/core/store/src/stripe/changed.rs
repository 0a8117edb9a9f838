//! Keys that have to be forgotten early, and were only changed: a [collection](Leaving) that has run empty or is
//! evicted, or a string with a new expiry. Their traces end less than that of a delete.

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::{Stripe, WholeEnd};
use crate::{
    collection::{Content, Leaving},
    knowledge::Sender,
    memory::Entry,
    progress::{Told, Trace, Write},
};

/// What is left of such a key.
pub(super) struct Changed {
    pub(super) traces: Vec<Trace>,
    /// The latest write of each origin.
    writes: Vec<Stamp>,
    /// All that has ended without a trace lies at or under this time. Every region has seen it.
    settled: Time,
    /// Other regions may hold writes up to this time, which were only dropped here.
    lost: Time,
}

impl Stripe {
    /// Returns the collection of an entry, if it can count as only changed.
    pub(super) fn leaving<'e>(&'e self, slot: Slot, entry: Entry<'e>) -> Option<Leaving<'e>> {
        let stored = self.stored(entry).filter(|_| self.fetches(entry.key(), self.knowledge.hlc.last()))?;
        Leaving::of(stored, entry.kind(), self.unsent_in(slot))
    }

    /// Returns what an entry leaves, if it was only changed, and traces can stand for all that a region may lack of it.
    pub(super) fn changed(&self, slot: Slot, entry: Entry<'_>) -> Option<Changed> {
        if entry.is_collection() { self.changed_collection(slot, entry) } else { self.changed_string(slot, entry) }
    }

    fn changed_collection(&self, slot: Slot, entry: Entry<'_>) -> Option<Changed> {
        let (leaving, key, newest) = (self.leaving(slot, entry)?, Trace::of_key(entry.key()), entry.newest().time);
        let (is_confirmed, members_max) = (newest <= self.settings.confirmed(), self.settings.traced_members_max());
        Some(Changed {
            traces: leaving.traces(key, is_confirmed, self.knowledge.traces(slot), members_max)?,
            writes: self.writes_of(entry),
            settled: newest.min(self.knowledge.settled(slot)),
            lost: leaving.lost(),
        })
    }

    /// A string counts as only changed if a region may lack nothing but its latest expiry.
    fn changed_string(&self, slot: Slot, entry: Entry<'_>) -> Option<Changed> {
        let (life, part) = (entry.stamp(), entry.newest());
        let is_shared = self.prefixes.rule(entry.key()).is_everywhere();
        (is_shared && life < part && self.is_forgettable(slot, life.time)).then(|| {
            let trace = Trace::of_key(entry.key()).by(part.origin.region(), part.time <= self.settings.confirmed());
            Changed { traces: vec![trace.of(Write::Expiry)], writes: vec![life], settled: life.time, lost: part.time }
        })
    }

    /// Notes what such an entry has lost, and what it has ended without a trace.
    ///
    /// Finality: a stale node may still hold those members.
    pub(super) fn note_changed(&mut self, slot: Slot, changed: &Changed, listed: Option<Trace>) {
        let &Changed { settled, lost, .. } = changed;
        self.knowledge.note_lost(slot, lost, true);
        self.knowledge.note_lost(slot, lost.min(settled), false);
        if settled > Time::ZERO {
            self.knowledge.note_settled(slot, Stamp::last_at(settled), listed);
            for write in &changed.writes {
                self.knowledge.note_forgotten(slot, Stamp { time: write.time.min(settled), ..*write }, false, false);
            }
        }
    }

    /// Removes the members with a trace from a collection that the source of a whole slot has changed and forgotten.
    pub(super) fn end_traced_members(&mut self, slot: Slot, key: &[u8], told: &Told, end: WholeEnd<'_>) {
        let at = self.address(slot, key);
        let Some(stored) = self.find(at, key).and_then(|handle| self.stored(Entry::at(&self.heap, handle))) else {
            return;
        };
        let piece = Content::of_changed(stored.shape(), stored.head().top, end.floor);
        let sender =
            Sender { source: end.source, seen: Some(end.seen), told: Some(told), ..Sender::of_string(end.seen) };
        self.apply_or_forget(at, key, &piece, sender, end.now);
    }
}
