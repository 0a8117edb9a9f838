//! What follows when a piece has been merged: what other nodes have to be sent, what is asked of them, and what is
//! counted.

use clock::{Stamp, Time};

use super::{Stripe, arrival::Arrival, collections::Open};
use crate::{
    collection::{Collection, Head, Merged},
    knowledge::Source,
    limits::COPY_PAUSE_MAX,
    memory::{HeapFull, Item},
    records::{Address, Clash, Expiry, Outcome},
};

/// A collection before a merge.
pub(super) struct Before {
    pub(super) gone: Stamp,
    dropped: Time,
    greatest: Stamp,
    expiry: Option<Expiry>,
    /// Whether readers saw it.
    was_value: bool,
    was_lacking: bool,
}

impl Before {
    /// Returns the state of a collection with this head. Its key may have had no entry.
    pub(super) fn of(head: &Head, has_entry: bool, was_value: bool) -> Self {
        let was_lacking = has_entry && head.is_lacking();
        Self {
            gone: head.gone,
            dropped: head.dropped,
            greatest: head.greatest(),
            expiry: head.expiry,
            was_value,
            was_lacking,
        }
    }
}

impl Stripe {
    /// Decides what a primary serves of a merged collection, and what it corrects in other regions. Then stores it.
    pub(super) fn finish_merge(
        &mut self,
        arrival @ &Arrival { at, key, content, now, .. }: &Arrival<'_>,
        mut open: Open,
        before: &Before,
        merged: &mut Merged,
    ) -> Result<Outcome, HeapFull> {
        let collection = &mut *open.collection;
        let may_serve = arrival.sender.source == Source::Region && self.knowledge.may_stamp(at.slot);
        if merged.doubted > Time::ZERO && may_serve && self.fetches(key, now) && collection.serve_rest() {
            (merged.has_changed, merged.is_regained, merged.wants_copy, merged.is_missed) = (true, true, true, true);
        }
        if collection.head.is_lacking()
            && self.fetches(key, now)
            && !collection
                .awaits_more(content, self.knowledge.awaited_after(at.slot, self.lacks.is_overdue(at.slot, key, now)))
            && collection.join_remainder(content, self.settings.frontier())
        {
            (merged.has_changed, merged.is_regained, merged.wants_copy) = (true, true, true);
            // Agreement: the other regions get this remainder, so that one with the older part answers.
            let head = &collection.head;
            merged.is_missed |= head.dropped > content.head.dropped || head.has_later_expiry(&content.head);
        }
        merged.is_regained_at_once |= self.may_mirrors_lack(&collection.head, before, now);
        if self.knowledge.may_stamp(at.slot) {
            self.correct_others(arrival, collection, before, merged);
        }
        self.store_merged(arrival, open, before, merged)
    }

    /// Stores and logs a collection that has taken a piece, if that has changed it.
    pub(super) fn store_merged(
        &mut self,
        arrival @ &Arrival { at, key, content, now, .. }: &Arrival<'_>,
        mut open: Open,
        before: &Before,
        merged: &mut Merged,
    ) -> Result<Outcome, HeapFull> {
        let collection = &mut *open.collection;
        if merged.wants_copy {
            self.ask_for(at.slot, key, collection.head.top, now);
        }
        if merged.is_copying {
            let copying = self.collections.copying.entry(at).or_default();
            copying.until = now.after(COPY_PAUSE_MAX);
            copying.is_regained |= content.head.gone > before.gone;
        }
        let ended = (!merged.is_copying && content.is_whole()).then(|| self.collections.copying.remove(&at)).flatten();
        if !merged.has_changed && ended.is_none() {
            let is_level = collection.head.dropped > Time::ZERO && collection.head.dropped == content.head.dropped;
            let is_all =
                is_level && content.is_whole() && !merged.is_copying && !merged.wants_copy && !before.was_lacking;
            self.leave_open(open);
            if is_all && arrival.sender.region.is_some_and(|region| self.lacks.note_exhausted(at.slot, key, region)) {
                self.end_lack(at.slot, key);
            }
            return Ok(Outcome::Stale);
        }
        let head = &mut collection.head;
        merged.is_regained |= ended.is_some_and(|copy| copy.is_regained);
        head.late = if head.greatest() == before.greatest { head.late.wrapping_add(1) } else { 0 };
        if head.is_lacking() && !head.latest.covers(head.top) {
            // Finality: the entry is forgotten, and a copy of the slot has to get that floor.
            self.knowledge.note_unheard(head.top.time);
        }
        self.disturb_fill(at, key, arrival.written(), Outcome::Applied);
        self.note_merged(at, merged, now);
        self.follow_lack(arrival, head, before, merged);
        self.note_hidden(arrival, head.is_lacking(), before, merged);
        self.store_open(at, key, open, Some(now)).map(|()| Outcome::Applied)
    }

    /// Returns whether the mirrors of this node may have dropped members of a collection that is served here now. They
    /// cannot ask for them.
    pub(super) fn may_mirrors_lack(&self, head: &Head, before: &Before, now: Time) -> bool {
        before.was_lacking && !head.is_lacking() || before.was_value && self.is_renewed(before.expiry, head.expiry, now)
    }

    /// Stamps what other regions have to get for agreement, although no client has written it.
    fn correct_others(
        &mut self,
        arrival: &Arrival<'_>,
        collection: &mut Collection,
        before: &Before,
        merged: &mut Merged,
    ) {
        let &Arrival { at, sender, now, .. } = arrival;
        // Agreement: a newcomer's member loses here against a removal that some regions have forgotten by now. Those
        // regions would keep the member, so the collection is sent again.
        let is_old = |(held, sent): (Stamp, Stamp)| {
            held.time <= self.settings.frontier() || self.knowledge.is_newcomer(at.slot, sent.origin.region())
        };
        let has_ended_old = merged.has_ended_again || merged.ended.is_some_and(is_old);
        // Agreement: a removal is forgotten, a newcomer's older member arrives, and a replica returns the removal. The
        // other regions would keep the member.
        let is_returned = sender.source == Source::Replica && merged.has_ended_again;
        if sender.source == Source::Region && (has_ended_old || merged.is_missed) || is_returned {
            collection.resend(self.issue_correction(at, &collection.head));
            merged.has_changed = true;
        }
        if !merged.unsettled.is_empty() && !collection.head.is_lacking() {
            collection.rewrite(&merged.unsettled, self.issue_correction(at, &collection.head));
        }
        if merged.has_lost && before.was_value && collection.head.is_lacking() && self.has_begun_anew(collection) {
            let stamp = self.issue_correction(at, &collection.head);
            collection.begin_anew(collection.head.lost, stamp, self.settings.takes_remainders(now));
            merged.has_lost = false;
        }
    }

    /// Returns a stamp above a collection, under which the log names its key.
    fn issue_correction(&mut self, at: Address, head: &Head) -> Stamp {
        let stamp = self.issue(at.slot, head.greatest(), Time::ZERO);
        self.log_change(at.slot, Item::key(at.slot, at.hash, stamp));
        stamp
    }

    /// Returns whether this region has created a collection after all that other regions have lost of it.
    fn has_begun_anew(&self, Collection { head, members }: &Collection) -> bool {
        let is_own = head.born.origin.region() == self.origin().region();
        let is_later = head.born.time > head.lost && !members.has_any_until(head.lost);
        is_own && is_later && head.lacks.iter().all(|it| it.time <= head.dropped)
    }

    /// Logs what a merge has changed.
    pub(super) fn note_merged(&mut self, at: Address, merged: &Merged, now: Time) {
        let is_old = merged.stamps.iter().any(|[least, _]| self.knowledge.is_old_for_mirrors(at.slot, *least));
        for &[least, greatest] in &merged.stamps {
            for stamp in [least].into_iter().chain((greatest != least).then_some(greatest)) {
                self.log_change(at.slot, Item::key(at.slot, at.hash, stamp));
            }
        }
        let is_regained = merged.is_regained || is_old;
        if merged.is_regained_at_once || is_regained && !merged.is_copying {
            self.note_regained(at, now);
        } else if is_regained {
            self.collections.copying.entry(at).and_modify(|copy| copy.is_regained = true);
        }
    }

    /// Begins or stops to ask other regions for a collection.
    fn follow_lack(
        &mut self,
        &Arrival { at, key, sender, now, .. }: &Arrival<'_>,
        head: &Head,
        before: &Before,
        merged: &Merged,
    ) {
        let is_used = merged.shows_use || merged.has_lost || before.was_value;
        if !head.is_lacking() {
            // Agreement: the copy of an equal remainder says nothing about the regions that have more.
            let has_gained = merged.has_adopted && (before.was_lacking || head.dropped != before.dropped);
            let may_get_more = head.dropped > Time::ZERO && (merged.wants_copy || !has_gained);
            if !may_get_more && !head.awaits_creation() {
                self.end_lack(at.slot, key);
            }
        } else if is_used && !merged.is_copying {
            if before.was_value {
                // A write stays: the remainder may have been asked for in vain during a cut. If its wait counted as
                // over, the next write would drop the unsent ones.
                self.lacks.remove(at.slot, key);
            }
            self.ask_for(at.slot, key, head.top, now);
        } else if merged.has_new_lack {
            self.note_marker(at.slot, key, head.top, sender.region.unwrap_or(self.origin().region()), now);
        }
    }

    /// Counts what a merge has refused or hidden, and makes the replicas of this node hide the collection as well.
    fn note_hidden(
        &mut self,
        &Arrival { at, key, content, sender, now }: &Arrival<'_>,
        is_lacking: bool,
        before: &Before,
        merged: &Merged,
    ) {
        let has_doubted = merged.doubted > Time::ZERO;
        // A replica only follows its primary, which has counted the loss. What has expired does not count as doubt.
        if sender.source != Source::Original {
            // A source that has forgotten nothing of the key early has lost writes only by evicting them.
            let (is_lost, sent) = (merged.has_lost && is_lacking, &content.head);
            let is_forgotten = !content.ends_only_seen && sent.gone > Stamp::ZERO;
            let is_doubt = (has_doubted || is_lost && is_forgotten) && !has_passed(before.expiry, now);
            let is_evicted = is_lacking && merged.has_new_lack && !sent.lacks.0.is_empty() || is_lost && !is_forgotten;
            // A refusal counts only if one of the two ends has served the collection.
            let was_served = before.was_value || !is_lacking || content.can_vouch();
            self.counters.refused_news += u64::from(merged.has_refused && was_served && !has_passed(sent.expiry, now));
            self.counters.dropped_in_doubt += u64::from(is_doubt && before.was_value);
            if before.was_value && is_evicted {
                let evicted = sent.lacks.iter().max().unwrap_or(sent.top);
                self.note_conflict(key, (Clash::Eviction, before.greatest, evicted), now);
            }
        }
        if merged.has_lost || before.was_value && (has_doubted || is_lacking && !merged.has_new_lack) {
            self.log_reset(at.slot);
        }
    }
}

fn has_passed(expiry: Option<Expiry>, now: Time) -> bool {
    expiry.is_some_and(|expiry| expiry.has_passed(now.unix_ms()))
}
