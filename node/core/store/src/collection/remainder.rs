//! Remainders: collections that are served without their older part, because this node has dropped it.
//!
//! A client may write to a collection that was evicted here. Other regions may still hold it, so the write ends nothing.
//! Readers here see what was written after the [`dropped`](Head::dropped) time, as on one server after an eviction.
//!
//! - A copy of a remainder is whole above that time, and says nothing about older members.
//! - A region that gets one, and holds anything older, sends its own copy to all. The remainder takes that in, like any
//!   collection that lacks a part. If no region holds anything older, nothing more is sent.
//! - A region that has dropped the collection as well takes over the remainder, and so does a replica.
//!
//! A remainder has no member from before its time. A dropped write may have removed it, and the node would not know.
//! The exceptions are a whole sum, which an eviction has kept or another region has sent, a share that began after
//! the missing writes or that a drain has taken, and the expiry of a field.
//!
//! So to become a remainder, a hidden collection drops its older members. While that would drop [`Unsent`] ones, it
//! stays hidden instead.

use clock::{Origin, Stamp, Time};

use super::{
    Collection,
    head::{Head, just_before},
    leaf::Member,
    merge::{Facts, Merged},
    order::Place,
    piece::{Content, Extent},
    tally::Tally,
    unsent::Unsent,
};
use crate::limits::CREATION_SPAN;

impl Collection {
    /// Makes a collection that lacks a part a remainder, before a client's write with this stamp.
    pub(super) fn begin_remainder(&mut self, stamp: Stamp) {
        self.drop_until(self.head.missing());
        self.head.serve_after(self.head.missing().min(just_before(stamp.time)));
    }

    /// Drops the members up to a time, because another node may have forgotten their removal up to `gone`. Only a source
    /// that has seen that much can bring them back. The later members stay: no other node may have them.
    pub(crate) fn drop_in_doubt(&mut self, time: Time, gone: Stamp) {
        let head = &mut self.head;
        head.gone = head.gone.max(gone);
        let time = time.min(head.latest.greatest().time);
        (head.lost, head.copied) = (head.lost.max(time), None);
        self.lack_until(time, time);
        self.drop_until(self.head.missing());
    }

    /// Carries out a forgotten delete up to a time, if a share reaches across that time. Returns whether one does.
    ///
    /// A write stays: a region increments a counter before and after another one has deleted it. A share can be dropped
    /// only as a whole, while a delete ends only its older cells.
    pub(crate) fn part_at_delete(&mut self, deleted: Time) -> bool {
        let is_across = deleted > Time::ZERO && self.members.last_across(deleted).is_some();
        if is_across {
            self.clear(Stamp::last_at(deleted));
        }
        is_across
    }

    /// Stops waiting for the missing writes, and serves the members after them. The `stamp` makes feeds tell all regions.
    pub(crate) fn give_up_missing(&mut self, stamp: Stamp) {
        self.drop_until(self.head.missing());
        self.serve_rest();
        self.resend(stamp);
    }

    /// Returns whether a remainder of this time would leave out an unsent write.
    ///
    /// A write stays: every region that misses the dropped write would have to drop all older members.
    pub(crate) fn would_drop(&self, unsent @ Unsent { after, .. }: Unsent, time: Time) -> bool {
        let Some(time) = self.parting(time).filter(|time| *time > after) else { return false };
        let is_dropped = |write: Stamp| unsent.has(write) && write.time <= time;
        self.members.view().has_change(after, |member| member.has_write(is_dropped))
    }

    /// Serves the members that a loss has left as a remainder. Returns whether there are any.
    pub(crate) fn serve_rest(&mut self) -> bool {
        let is_left = !self.members.view().is_empty() && self.head.is_lacking();
        if is_left {
            self.head.serve_after(self.head.missing());
        }
        is_left
    }

    /// Notes what the source of a remainder has dropped. A collection that is whole in spite of that stays as it is.
    /// Returns whether it may take the remainder over.
    pub(super) fn meet_remainder(&mut self, piece: &Content<'_>, before: &Head, facts: &Facts<'_>) -> bool {
        let dropped = self.head.dropped_by(&piece.head);
        let is_known = piece.extent == Extent::Changes
            && piece.head.named <= before.named
            && !before.is_partial()
            && !before.awaits_creation();
        let is_tail = !before.has_begun(|named| facts.has_seen(named)) && self.members.has_any_until(dropped);
        // Finality: older removals do not show that the older part is here. Without the remainder's floor, a delete that
        // its source has forgotten would end nothing that arrives later.
        let has_older = || self.has_live_until(dropped);
        if !is_known && !facts.has_all_until(dropped) && (is_tail || !has_older()) {
            // Agreement: the remainder overtakes its older part, and its source's `seen` then covers that part. Unless
            // the part is noted as missing, this node would serve the remainder as the whole collection.
            let was_served = before.born > self.head.cleared && !self.members.view().is_empty();
            if self.head.is_partial() || is_tail || !(piece.begins_copy() || was_served) {
                self.head.lost = self.head.lost.max(dropped);
            } else {
                // A write stays: nothing was dropped here, so the first whole copy will do.
                (self.head.dropped, self.head.lost) = (dropped, piece.head.lost);
            }
        }
        if self.head.is_lacking() && piece.begins_copy() {
            if self.awaits_more(piece, facts.awaited_after()) {
                return false;
            }
            self.drop_until(dropped);
        }
        true
    }

    /// Returns whether a live member has a write up to a time.
    pub(super) fn has_live_until(&self, time: Time) -> bool {
        let is_older = |member: Member<'_>| member.value.is_some() && member.oldest().time <= time;
        self.members.has_any_until(time) && self.members.view().has_change(Time::ZERO, is_older)
    }

    /// Returns whether a hidden collection should wait for a third region, instead of taking over the remainder of a
    /// piece. Writes after the time `awaited` may still be on their way.
    ///
    /// A write stays: two regions each lack what the other holds, and both would drop their part.
    pub(crate) fn awaits_more(&self, piece: &Content<'_>, awaited: Time) -> bool {
        let may_come = |lacked: Stamp| {
            awaited < lacked.time && lacked.time <= piece.head.dropped && !piece.head.lacks.covers(lacked)
        };
        self.parting(piece.head.dropped).is_some_and(|time| time > awaited) || self.head.lacks.iter().any(may_come)
    }

    /// Makes a collection that still lacks a part after a whole copy a remainder, if that costs no member. Returns whether
    /// it has become one. All regions have seen the writes up to `settled`.
    pub(crate) fn join_remainder(&mut self, piece: &Content<'_>, settled: Time) -> bool {
        let (head, sent) = (&mut self.head, &piece.head);
        if !(matches!(piece.extent, Extent::Whole { to: None, .. }) && head.is_lacking()) {
            return false;
        }
        let dropped = head.missing().max(head.dropped_by(sent));
        // Agreement: a remainder that leaves out more than the source's must still have all members of the source's.
        let has_no_older = || piece.leaf.members().all(|member| member.oldest().time > dropped);
        let has_all = || piece.begins_copy() && has_no_older() && !self.members.view().is_empty();
        let joins = (dropped == sent.dropped || dropped <= settled && has_all())
            && !self.members.has_any_until(dropped)
            && Stamp::last_at(dropped) > head.cleared;
        if joins {
            head.serve_after(dropped);
        }
        joins
    }

    /// Notes in `merged` whether one end of a feed has more of a remainder than the other.
    pub(super) fn compare_remainders(
        &self,
        piece: &Content<'_>,
        before: &Head,
        facts: &Facts<'_>,
        merged: &mut Merged,
    ) {
        let (head, sent) = (&self.head, &piece.head);
        if head.is_lacking() {
            return;
        }
        let is_remainder = head.dropped > Time::ZERO;
        merged.wants_copy |= is_remainder && merged.has_new_lack && !merged.has_adopted;
        merged.is_regained |= head.dropped > before.dropped && !before.is_hollow();
        let has_expiry = head.has_later_expiry(sent);
        let holds_older = |time| self.members.has_any_until(time) || has_expiry;
        // The source names this node's `resent`, so it has got the answer already. If it could not take that copy, it
        // asks for another one itself.
        let has_got_copy = sent.resent >= head.resent && head.resent > sent.named && head.resent == before.resent;
        // Agreement: two remainders of the same time can differ, since an eviction keeps the expiry and whole sums. The
        // one with more answers.
        let lacks_more = || {
            let is_level = is_remainder && sent.dropped == head.dropped && piece.begins_copy();
            is_level && (has_expiry || self.has_older_terms_than(piece))
        };
        // Agreement: the source evicts a patched string and begins a remainder, and this node folds the older patches.
        // They look ended, but live on in the base. Without a whole copy the source would serve only its later patches.
        let has_folded = || sent.dropped > Time::ZERO && head.base > sent.base && self.has_base();
        // Only the first piece that shows a remainder gets a whole copy as an answer. One for each later change would
        // flood the links.
        let is_first = match piece.extent {
            Extent::Whole { to: None, .. } => true,
            Extent::Changes => sent.born > Stamp::ZERO || sent.named > before.named.min(head.resent),
            _ => false,
        };
        merged.is_missed |= !has_got_copy
            && is_first
            && (head.dropped_by(sent) > head.dropped && holds_older(sent.dropped) || lacks_more() || has_folded());
        // Agreement: this node sends a remainder, another region takes it over, and a copy completes it here. That
        // region gets the copy only if it was sent to all. Otherwise this node passes it on.
        let was_completed = merged.has_adopted && before.dropped > head.dropped && !before.is_lacking();
        merged.is_missed |= was_completed && !(piece.is_resent(facts) && sent.named >= before.named);
        // Agreement: a region answers this remainder, but evicts before its whole copy is sent. This node may hand over
        // before it has asked another region. So it sends the remainder to all again, which outlasts a hand-over.
        merged.is_missed |= is_remainder && piece.is_unsure() && head.resent < head.named;
        merged.wants_copy |= is_remainder
            && match piece.extent {
                // Ask again if the source leaves out less than this node. A different `resent` shows that one of the
                // two has missed a copy which a third region has sent to all.
                Extent::Whole { to: None, .. } => sent.dropped < head.dropped || sent.resent != before.resent,
                Extent::Unsure { .. } => true,
                _ => false,
            };
    }

    /// Returns whether this remainder keeps more from before its time than a piece of the same remainder.
    fn has_older_terms_than(&self, piece: &Content<'_>) -> bool {
        let dropped = self.head.dropped;
        let has_older = |member: Option<Member<'_>>| Tally::of(member).terms().any(|term| term.time <= dropped);
        let has_more = |sent: Member<'_>| has_older(self.members.view().member(&sent.name)) && !has_older(Some(sent));
        self.has_live_until(dropped)
            && (piece.leaf.members().all(|sent| sent.oldest().time > dropped) || piece.leaf.members().any(has_more))
    }

    /// Returns whether another region may serve a remainder that this node has not answered with its copy. The source has
    /// begun one and dropped that as well, or one has arrived while this collection was hidden.
    pub(super) fn outlasts_remainder(&self, piece: &Content<'_>, before: &Head, merged: &Merged) -> bool {
        (!piece.can_vouch() && piece.head.named > before.named || before.is_lacking() && !merged.has_adopted)
            && !self.head.is_lacking()
            && self.members.has_any_until(just_before(self.head.named.time))
    }

    /// Drops the members that a missing write up to a time may have ended. Later ones stay: no other node may have them.
    fn drop_until(&mut self, time: Time) {
        if let Some(parting) = self.parting(time) {
            self.lack_until(time, parting);
            (self.head.dropped, self.head.copied) = (Time::ZERO, None);
            self.members.drop_until(Stamp::last_at(time), Stamp::last_at(parting));
        }
    }

    /// Returns the time up to which members have to go if writes up to `time` are missing; `None` if all may stay.
    fn parting(&self, time: Time) -> Option<Time> {
        let Self { head, members } = self;
        // No write is known to be missing, and all members have changed later. So the older terms are sums that an
        // eviction has kept whole.
        if !members.has_any_until(time) || head.lacks.0.is_empty() && !members.has_unchanged_since(time) {
            return None;
        }
        // A write stays: a share that a later drain has taken counts for nothing. Dropping it would take the drain
        // along, and every share that reaches across the drain.
        let is_drained = |member: Member<'_>| member.stamp.time > time && Tally::of(Some(member)).is_taken_until(time);
        if !members.view().has_change(Time::ZERO, |member| member.oldest().time <= time && !is_drained(member)) {
            return None;
        }
        // A share that reaches across the time cannot be split, so all up to its last increment goes.
        Some(members.last_across(time).unwrap_or(time))
    }

    /// Notes that the members' writes up to a time are dropped. A later member keeps what began after the `missing` ones.
    ///
    /// A write stays: `lacks` gets the stamps of real writes that are really gone. Other regions would take any other
    /// stamp for a write that they miss, and that no region can send.
    fn lack_until(&mut self, missing: Time, time: Time) {
        let Self { head, members } = self;
        members.view().changes(&Place::default(), (Time::ZERO, 0), |members| {
            for member in members {
                let (tally, mut kept) =
                    (Tally::of(Some(member)), Tally::of(Some(member).filter(|it| it.stamp.time > time)));
                kept.drop_until(Stamp::last_at(missing));
                let is_dropped = |write: &Stamp| write.time <= time && kept.terms().all(|term| term != *write);
                tally.writes().chain(tally.terms()).filter(is_dropped).for_each(|write| head.lack(write));
            }
            true
        });
    }
}

impl Head {
    /// Returns whether something is missing here, whether readers are served or not.
    pub(crate) fn is_partial(&self) -> bool {
        self.dropped > Time::ZERO || self.is_lacking()
    }

    /// Returns whether the origin `own` has written a member a moment ago, which readers do not get.
    ///
    /// Agreement: a client writes to a hidden collection, and then sets an expiry. If the second command found no key,
    /// the other regions would keep the write for ever.
    pub(super) fn has_just_written(&self, member: Member<'_>, own: Origin, now: Time) -> bool {
        let has_expired = self.expiry.is_some_and(|expiry| expiry.has_passed(now.unix_ms()));
        let is_recent = |write: Stamp| write.origin == own && now < write.time.after(CREATION_SPAN);
        self.is_lacking() && !has_expired && member.value.is_some() && member.has_write(is_recent)
    }

    /// Returns whether there is an expiry that the copy with the head `sent` lacks.
    pub(crate) fn has_later_expiry(&self, sent: &Self) -> bool {
        self.expiry.is_some() && self.expiry_since() > sent.expiry_since()
    }

    /// Returns the time of the latest write that may be missing here.
    pub(crate) fn missing(&self) -> Time {
        self.lacks.greatest().time.max(self.lost)
    }

    /// Returns the time up to which the copy with the head `sent` leaves out something that has not ended here.
    pub(super) fn dropped_by(&self, sent: &Self) -> Time {
        if Stamp::last_at(sent.dropped) > self.cleared { sent.dropped } else { Time::ZERO }
    }

    /// Notes that everything after a time is here. What is missing up to then stays noted, since only a source that has
    /// seen it may bring it back.
    pub(crate) fn serve_after(&mut self, dropped: Time) {
        (self.dropped, self.lost, self.copied) = (dropped, self.lost.min(dropped), None);
        self.lacks.0.retain_mut(|lacked| {
            lacked.time = lacked.time.min(dropped);
            dropped > Time::ZERO && *lacked > self.cleared
        });
    }

    /// Stops serving a remainder. The members stay.
    pub(super) fn hide_remainder(&mut self) {
        self.lost = self.lost.max(std::mem::take(&mut self.dropped));
    }
}
