//! Collections that have to be forgotten early, although no client has ended them: they have run empty, or are evicted.
//!
//! Such a collection leaves a trace which says that its key was only [changed](Trace::changed), and the traces of the
//! members that those changes have ended. Another node's collection of the same [form](crate::progress::Form) loses
//! only these members. For any other value the trace counts like that of a delete: a later write has replaced it.
//!
//! An emptied collection may have been deleted before its changes. It then also leaves the trace of that delete.

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::{Stripe, WholeEnd};
use crate::{
    collection::{Content, Head, Shape},
    knowledge::Sender,
    memory::Entry,
    progress::{Told, Trace},
    records::Kind,
};

/// What is left of such a collection.
pub(super) struct Changed {
    pub(super) traces: Vec<Trace>,
    /// All that has ended without a trace lies at or under this time. Every region has seen it.
    settled: Time,
    /// Other regions may hold writes up to this time, which were only dropped here.
    lost: Time,
}

impl Stripe {
    /// Returns whether an entry has a collection of a kind that can count as only changed.
    pub(super) fn is_only_changed(&self, slot: Slot, entry: Entry<'_>) -> bool {
        let stored = self.stored(entry).filter(|_| self.fetches(entry.key(), self.knowledge.hlc.last()));
        let Some((head, shape)) = stored.map(|stored| (stored.head(), stored.shape())) else { return false };
        let unsent = self.unsent_in(slot);
        // Finality: each of these may end members of which there is no change here. A drain clears up to a mere time,
        // which lies before the drain itself.
        let may_end_more = head.cleared.time > unsent.after && has_lost(entry, &head)
            || head.cleared == Stamp::last_at(head.cleared.time)
            || head.lacks.iter().any(|lacked| unsent.has(lacked))
            || entry.kind() == Kind::Tombstone && head.resent.time > unsent.after;
        // Traces cannot describe a trim of a stream, nor a patch.
        !(may_end_more || shape == Shape::Stream || shape.is_patched())
    }

    /// Returns what such an entry leaves, if traces can stand for all that a region may lack of it.
    pub(super) fn changed(&self, slot: Slot, entry: Entry<'_>) -> Option<Changed> {
        let stored = self.stored(entry).filter(|_| self.is_only_changed(slot, entry))?;
        let (head, shape, unsent) = (stored.head(), stored.shape(), self.unsent_in(slot));
        let is_unsettled = |stamp: Stamp| stamp.time > unsent.after;
        // The write has come, and has left only removals. Those have traces.
        let is_emptied = |write: Stamp| match entry.kind() {
            Kind::Tombstone => true,
            _ => stored.view().is_empty() && write.time > head.lost,
        };
        // A write stays: a region that misses the dropped write of a third one drops the key, and fetches it there.
        let is_traced =
            |write: Stamp| unsent.has(write) || is_emptied(write) && is_unsettled(write) && !head.lacks.covers(write);
        let (key, newest) = (Trace::of_key(entry.key()), entry.newest().time);
        let by = |write: Stamp| {
            let key = if is_traced(write) { key.changed() } else { key.until(write.time) };
            key.by(write.origin.region(), newest <= self.settings.confirmed())
        };
        let mut traces: Vec<_> = self.writes_of(entry).into_iter().filter(|it| is_unsettled(*it)).map(by).collect();
        if is_unsettled(head.cleared) {
            // A write stays: a region deletes a key, and removes a member much later. The delete has its own time.
            let ends = self.traces_of(entry, newest <= self.settings.confirmed());
            traces.extend(ends.into_iter().map(|trace| trace.of_delete().until(head.cleared.time)));
        }
        let form = head.form(shape);
        traces.push(key.of_shape(form.shape));
        if let Some(lifetime) = form.lifetime.filter(|_| is_traced(head.expiry_given())) {
            // Finality: a key has room for one lifetime. Another node could not ask for a shorter one.
            if self.knowledge.traces(slot).is_some_and(|held| !held.allows_lifetime(key, Some(lifetime))) {
                return None;
            }
            traces.extend([key.of_expiry(), key.of_lifetime(lifetime)]);
        }
        let mut room = Some(self.settings.traced_members_max());
        stored.visit_ended(unsent, |member| {
            traces.extend(member.traces(key));
            // A counter has a single member, so its trace would be that of the whole key.
            room = room.and_then(|room| room.checked_sub(member.value.is_some().into())).filter(|_| !shape.is_string());
            room.is_some()
        });
        let has_lost = has_lost(entry, &head);
        // A write stays: the floor of a hidden collection is later than all that it has held or lacked.
        let is_held = !stored.view().is_empty() || head.expiry.is_some();
        let held = if is_held { head.written().time } else { Time::ZERO };
        traces.extend(has_lost.then(|| key.of_loss().until(held.max(head.missing()).max(head.dropped))));
        room.map(|_| Changed {
            traces,
            settled: newest.min(unsent.after),
            lost: if has_lost { newest } else { Time::ZERO },
        })
    }

    /// Notes what a collection with these latest `writes` has lost, and what it has ended without a trace.
    ///
    /// Finality: a stale node may still hold those members.
    pub(super) fn note_changed(&mut self, slot: Slot, changed: &Changed, writes: &[Stamp], listed: Option<Trace>) {
        let &Changed { settled, lost, .. } = changed;
        self.knowledge.note_lost(slot, lost, true);
        self.knowledge.note_lost(slot, lost.min(settled), false);
        if settled > Time::ZERO {
            self.knowledge.note_settled(slot, Stamp::last_at(settled), listed);
            for write in writes {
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

/// Returns whether more than removals is forgotten with a collection: live members, or an expiry.
fn has_lost(entry: Entry<'_>, head: &Head) -> bool {
    entry.kind() != Kind::Tombstone || head.is_partial() || head.expiry.is_some()
}
