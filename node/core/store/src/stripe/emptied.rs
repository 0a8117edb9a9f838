//! Collections that have lost their last member, and have to be forgotten early.
//!
//! Removing the last member is no delete. So such a collection leaves the traces of its removed members, and a trace
//! which says that the key was [emptied](Trace::emptied) in this shape. Another node's collection of that shape loses only
//! the members with a trace. For any other value the trace counts like that of a delete: a later write has replaced it.

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::{Stripe, WholeEnd};
use crate::{
    collection::{Content, Shape},
    knowledge::Sender,
    memory::Entry,
    progress::{Told, Trace},
    records::Kind,
};

/// What is left of an emptied collection.
pub(super) struct Emptied {
    pub(super) traces: Vec<Trace>,
    /// All that has ended without a trace lies at or under this time. Every region has seen it.
    pub(super) settled: Time,
    /// Other regions may hold members up to this time, which were only dropped here.
    pub(super) lost: Time,
}

impl Stripe {
    /// Returns what an entry leaves if it is an emptied collection, and its removals are all that a region may lack.
    pub(super) fn emptied(&self, slot: Slot, entry: Entry<'_>, is_confirmed: bool) -> Option<Emptied> {
        let stored = self.stored(entry).filter(|_| entry.kind() == Kind::Tombstone)?;
        let (head, shape, key) = (stored.head(), stored.shape(), Trace::of_key(entry.key()));
        // Finality: each of these may end members of which there is no removal here.
        let ends = [head.cleared, head.expiry_since(), head.resent].map(|stamp| stamp.time);
        let is_settled = ends.into_iter().all(|time| time.max(head.dropped) <= self.knowledge.settled(slot));
        // A drain clears up to a mere time, which lies before the drain itself.
        let is_drained = head.cleared == Stamp::last_at(head.cleared.time);
        // A stream removes by trims, and a string has no members to tell apart.
        let has_members = shape != Shape::Stream && !shape.is_string();
        if !(is_settled && !is_drained && has_members && self.fetches(entry.key(), self.knowledge.hlc.last())) {
            return None;
        }
        let mut traces = self.traces_by(entry, key.emptied(), is_confirmed);
        traces.push(key.of_shape(shape as u8));
        traces.extend(head.expiry.map(|_| key.of_expiry()));
        stored.view().visit_names(|name| traces.push(key.of_member(name)));
        let settled = ends.into_iter().fold(head.gone.time, Time::max).min(self.settings.frontier());
        Some(Emptied { traces, settled, lost: head.dropped })
    }

    /// Returns whether an absent key was emptied with an expiry, which other regions may still have.
    ///
    /// Agreement: a client fills the key again. That ends the expiry in another region, while a piece from there
    /// brings the expiry back here. So the write begins a remainder, which ends no expiry.
    pub(super) fn has_forgotten_expiry(&self, slot: Slot, key: &[u8]) -> bool {
        self.knowledge.traces(slot).is_some_and(|traces| {
            let key = Trace::of_key(key);
            traces.has_emptied_by(key, [u64::MAX; 2]) && traces.has(key.of_expiry())
        })
    }

    /// Notes what an emptied collection with these latest `writes` has ended without a trace.
    ///
    /// Finality: a stale node may still hold those members.
    pub(super) fn note_emptied(&mut self, slot: Slot, emptied: &Emptied, writes: &[Stamp], listed: Option<Trace>) {
        self.knowledge.note_lost(slot, emptied.lost, false);
        let settled = emptied.settled.max(emptied.lost);
        if settled > Time::ZERO {
            self.knowledge.note_settled(slot, Stamp::last_at(settled), listed);
            for write in writes {
                self.knowledge.note_forgotten(slot, Stamp { time: write.time.min(settled), ..*write }, false, false);
            }
        }
    }

    /// Removes the members with a trace from a collection that the source of a whole slot has emptied and forgotten.
    pub(super) fn end_emptied(&mut self, slot: Slot, key: &[u8], told: &Told, end: WholeEnd<'_>) {
        let (at, had) = (self.address(slot, key), told.known.as_seen());
        let Some(stored) = self.find(at, key).and_then(|handle| self.stored(Entry::at(&self.heap, handle))) else {
            return;
        };
        let emptied = Content::of_emptied(stored.shape(), &stored.head(), end.floor);
        let sender = Sender { source: end.source, seen: Some(had), told: Some(told), ..Sender::of_string(had) };
        self.apply_or_forget(at, key, &emptied, sender, end.now);
    }
}
