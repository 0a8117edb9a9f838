//! The traces of a collection that is forgotten early, although its latest write is no delete: it has run empty, or is
//! evicted.
//!
//! They say that its key was only [changed](Trace::changed), and what those changes have ended. Another node's
//! collection of the same [form](crate::progress::Form) loses only that. For any other value they count like the trace
//! of a delete: a later write has replaced it.

use std::borrow::Cow;

use clock::{Stamp, Time};

use super::{Head, Shape, Stored, Unsent, head::just_under};
use crate::{
    progress::{Trace, Traces, Write},
    records::Kind,
};

/// Such a collection.
pub(crate) struct Leaving<'a> {
    stored: Stored<'a>,
    head: Cow<'a, Head>,
    /// The kind of its entry.
    kind: Kind,
    unsent: Unsent,
}

impl<'a> Leaving<'a> {
    /// Returns `None` if the collection may have ended more than traces can describe.
    pub(crate) fn of(stored: Stored<'a>, kind: Kind, unsent: Unsent) -> Option<Self> {
        let it = Self { stored, head: stored.head(), kind, unsent };
        // Finality: each of these may end members of which there is no change here.
        let may_end_more =
            it.resent().is_some() && !it.is_emptied() || it.head.lacks.iter().any(|lacked| unsent.has(lacked));
        // Traces cannot describe a trim of a stream, nor a patch.
        (!(may_end_more || stored.shape() == Shape::Stream || stored.shape().is_patched())).then_some(it)
    }

    /// Returns the traces for its `key`; `None` if more than `members_max` are overwritten, or the slot has `held` the
    /// trace of another lifetime. It `is_confirmed` if only regions that are away may lack its writes.
    pub(crate) fn traces(
        &self,
        key: Trace,
        is_confirmed: bool,
        held: Option<&Traces>,
        members_max: usize,
    ) -> Option<Vec<Trace>> {
        let (head, form) = (&self.head, self.head.form(self.stored.shape()));
        let mut traces = self.of_writes(key, is_confirmed);
        let written = head.top.max(head.expiry_given());
        traces.push(key.of_shape((self.is_unsettled(written) && written > head.cleared).then_some(form.shape)));
        if let Some(lifetime) = form.lifetime.filter(|_| self.has_new_expiry()) {
            // Finality: a key has room for one lifetime. Another node could not ask for a shorter one.
            if held.is_some_and(|held| !held.allows_lifetime(key, Some(lifetime))) {
                return None;
            }
            traces.extend([key.of_expiry(), key.of_lifetime(lifetime)]);
        }
        if self.has_new_loss() {
            // A write stays: the floor of a hidden collection is later than all that it has held or lacked. An empty one
            // loses only its expiry, however late its last removal was.
            let expiry = head.expiry.map_or(Time::ZERO, |_| head.expiry_given().time);
            let held = if self.stored.view().is_empty() { expiry } else { head.written().time };
            traces.push(key.of_loss().until(held.max(head.missing()).max(head.dropped)));
        }
        // A counter has a single member. Unless that was drained, its trace would be that of the whole key.
        let (has_members, mut room) = (!self.stored.shape().is_string() || self.is_emptied(), Some(members_max));
        self.stored.visit_ended(self.unsent, |member| {
            member.trace(key, &mut traces);
            room = room.and_then(|room| room.checked_sub(member.value.is_some().into())).filter(|_| has_members);
            room.is_some()
        });
        room.map(|_| traces)
    }

    /// Returns the time up to which other regions may hold what is only dropped here: live members, or an expiry.
    pub(crate) fn lost(&self) -> Time {
        let newest = self.head.greatest().time;
        match self.head.expiry {
            _ if self.has_new_loss() => newest,
            Some(_) => newest.min(self.unsent.after),
            None => Time::ZERO,
        }
    }

    /// Returns the traces of the latest writes, and of the deletes and drains among the earlier ones.
    ///
    /// A write stays: a region deletes or drains a key, and removes a member much later. Each has its own time.
    fn of_writes(&self, key: Trace, is_confirmed: bool) -> Vec<Trace> {
        let (head, by) = (&self.head, |key: Trace, write: Stamp| key.by(write.origin.region(), is_confirmed));
        let all = || head.latest.iter().chain(head.lacks.iter());
        let unsettled = || all().filter(|write| self.is_unsettled(*write)).chain(self.resent());
        let of_write = |write| by(if self.is_described(write) { key.changed() } else { key.until(write.time) }, write);
        let mut traces: Vec<_> = unsettled().map(of_write).collect();
        if self.is_deleted() {
            let writes = all().chain(all().next().is_none().then(|| head.greatest()));
            traces.extend(writes.map(|write| by(key.until(head.cleared.time), write).of(Write::Delete)));
        }
        let ended = self.has_ended_all_settled().then_some(self.unsent.after);
        if ended.is_some() || self.is_drained() {
            let drained = key.until(head.cleared.time.max(ended.unwrap_or_default()));
            traces.extend(unsettled().map(|write| by(drained, write).of(Write::Drain)));
        }
        traces
    }

    /// Returns whether the traces of members say all that a write has ended.
    ///
    /// A write stays: the trace of a member that a third region has overwritten would remove it there, too. So a region
    /// that misses such a write drops the key, and fetches it.
    fn is_described(&self, write: Stamp) -> bool {
        let writes = Unsent { region: write.origin.region(), ..self.unsent };
        let is_here = self.kind == Kind::Tombstone || write.time > self.head.lost;
        self.unsent.has(write)
            || is_here && writes.has(write) && !self.head.lacks.covers(write) && !self.stored.is_overwritten_by(writes)
    }

    /// Returns whether every settled write has ended, and some region may not know that from the removed members.
    ///
    /// Finality: a drain ends a string or the older members without a removal, and so may a copy that is sent again.
    fn has_ended_all_settled(&self) -> bool {
        let (head, settled) = (&self.head, self.unsent.after);
        let may_have_ended_string = self.stored.shape() == Shape::Counter && head.cleared > Stamp::ZERO;
        let has_only_unsettled =
            || head.missing().max(head.dropped) <= head.cleared.time.next() && !self.stored.has_any_until(settled);
        (self.is_drained() || self.resent().is_some() || may_have_ended_string)
            && (self.is_emptied() || has_only_unsettled())
    }

    /// Returns whether more than removals is forgotten, and some region may lack that.
    fn has_new_loss(&self) -> bool {
        !self.is_emptied() || self.head.expiry.is_some() && self.has_new_expiry()
    }

    /// An expiry that a write has only [kept](Head::kept) is not new.
    fn has_new_expiry(&self) -> bool {
        self.head.expiry_stamp > Stamp::ZERO && self.is_described(self.head.expiry_given())
    }

    /// Returns the stamp at which an empty collection was sent again, if some region may lack that copy.
    fn resent(&self) -> Option<Stamp> {
        Some(self.head.resent).filter(|resent| self.kind == Kind::Tombstone && self.is_unsettled(*resent))
    }

    /// Returns whether clients have removed every member that has come here.
    fn is_emptied(&self) -> bool {
        self.kind == Kind::Tombstone && !self.head.is_partial()
    }

    /// Returns whether some region may lack a delete or a replacement.
    fn is_deleted(&self) -> bool {
        self.is_unsettled(self.head.cleared) && !self.is_drained()
    }

    /// Returns whether a drain may have last cleared the collection. It clears up to a mere time, which lies before its
    /// own. So does a replacement by the lowest origin, but that leaves members.
    fn is_drained(&self) -> bool {
        let Head { cleared, named, .. } = *self.head;
        cleared == Stamp::last_at(cleared.time) && (self.is_emptied() || cleared != just_under(named))
    }

    fn is_unsettled(&self, write: Stamp) -> bool {
        write.time > self.unsent.after
    }
}
