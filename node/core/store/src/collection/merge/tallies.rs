//! Merges a member that has increments or an expiry. A forgotten removal may have ended some terms of its sum.
//!
//! What a node takes of those depends on its collection: a remainder, a hidden one, or one that is served.

use std::cell::LazyCell;

use clock::{Stamp, Time};

use super::{
    Facts, Merged, Verdict,
    members::{Terms, judge_old},
};
use crate::{
    collection::{Collection, head::Head, leaf::Member, tally::Tally},
    records::Clash,
};

/// The two states of a member. Each method cuts down what is `sent`, and returns `None` if nothing of it is taken.
struct Meeting<'a> {
    member: Member<'a>,
    sent: Tally<'a>,
    held: Tally<'a>,
    terms: Terms<'a>,
    facts: &'a Facts<'a>,
}

impl Collection {
    /// Merges such a member. A removal that `is_kept` is taken although it may have been forgotten here.
    pub(super) fn merge_tally(
        &mut self,
        member: Member<'_>,
        terms: Terms<'_>,
        is_kept: bool,
        facts: &Facts<'_>,
        merged: &mut Merged,
    ) {
        let (head, held) = (&mut self.head, Tally::of(self.members.view().member(&member.name)));
        let mut meeting = Meeting { member, sent: Tally::of(Some(member)), held, terms, facts };
        meeting.sent.clear(head.cleared);
        let parted = meeting.part_at_delete(head);
        let Some(is_removed) = meeting.admit(head, merged) else { return };
        // A tally that is refused gets no answer. The source would send it again, without end.
        parted.into_iter().for_each(|term| merged.note_removed(&member.name, term, true));
        let Meeting { sent, held, .. } = meeting;
        if let Some((last, reset)) = sent.reset().and_then(|reset| Some((held.straddling(reset)?, reset))) {
            merged.note_if_concurrent(Clash::Increment, last, reset, facts);
        } else if let Some((last, reset)) = held.reset().and_then(|reset| Some((sent.straddling(reset)?, reset))) {
            merged.note_if_concurrent(Clash::Increment, reset, last, facts);
        }
        let mut joined = held.clone();
        joined.join(sent);
        let is_left = joined.terms().next().is_some();
        if is_removed {
            merged.note_removed(&member.name, joined.reset().unwrap_or(member.stamp), is_left);
        } else if joined.is_overfull() && !head.is_partial() {
            merged.unsettled.push(super::Unsettled { name: (*member.name).into(), doubted: None });
        }
        if joined == held
            || held == Tally::default() && !is_left && !is_kept && joined.writes().all(|it| terms.is_old(it, facts))
        {
            return;
        }
        let is_new = |write: &Stamp| held.writes().all(|known| known != *write);
        let differs = || joined.terms().ne(held.terms()) || joined.expiry_stamp() != held.expiry_stamp();
        merged.is_regained |= !joined.writes().any(|write| is_new(&write)) && differs();
        joined.missing().into_iter().for_each(|value| head.lack(value));
        for write in joined.writes().filter(is_new) {
            head.note(write);
            merged.note(write);
        }
        let written = joined.write(self.members.shape);
        written.into_iter().for_each(|written| _ = self.members.set(written.member(&member.name)));
    }
}

impl Terms<'_> {
    /// Returns whether a write has arrived before, and its removal may be forgotten.
    fn is_old(self, write: Stamp, facts: &Facts<'_>) -> bool {
        write <= self.gone && self.has_received(write, facts)
    }
}

impl Meeting<'_> {
    /// Returns whether a term counts as removed because of its trace.
    fn admit(&mut self, head: &mut Head, merged: &mut Merged) -> Option<bool> {
        let Self { terms, facts, .. } = *self;
        // Finality: this node evicts a share, and then gets a drain that takes the share. If the taken share were
        // dropped as idle, the nodes that get the drain from here would go on counting its increments.
        let missing = if head.is_partial() { head.missing().max(head.dropped) } else { Time::ZERO };
        let has_news = self.sent.writes().any(|write| !terms.is_old(write, facts));
        self.sent.drop_idle_shares(&self.held, |last| terms.is_old(last, facts) && !(has_news && last.time <= missing));
        let is_whole = terms.dropped > Time::ZERO && self.admit_to_remainder(head)?;
        let doubtful = if is_whole { Vec::new() } else { self.doubtful(terms.gone) };
        if !head.is_lacking() {
            return self.admit_to_served(head, &doubtful, merged);
        }
        // Finality: a sum is drained, the drain is forgotten, and an old piece is repeated. The piece would bring the
        // drained shares back. So a hidden collection takes no tally without news.
        has_news.then(|| self.admit_to_hidden(head, doubtful))?.map(|()| false)
    }

    /// Ends the terms before a delete that was forgotten here, if a share or an extension reaches across it. Returns
    /// the latest of those terms.
    ///
    /// A write stays: otherwise the share is missing as a whole, and a remainder drops all up to its last increment.
    /// Finality: a field would be judged by the stamp of its extension, as if it had only lapsed here.
    fn part_at_delete(&mut self, head: &Head) -> Option<Stamp> {
        let deleted = LazyCell::new(|| self.facts.deleted_here(head));
        let ended = self.doubtful(self.terms.gone).into_iter().filter(|term| term.time <= *deleted).max();
        let goes_on =
            |term: &Stamp| self.sent.last_across(term.time).is_some() || self.sent.expiry_stamp() > Some(*term);
        ended.filter(goes_on).inspect(|term| self.sent.bound(*term))
    }

    /// Returns whether the terms from before the remainder's time count. A write that was dropped here may have ended
    /// them, unless the source has seen it.
    fn admit_to_remainder(&mut self, head: &mut Head) -> Option<bool> {
        let Self { terms: Terms { gone, dropped, can_vouch, .. }, facts, .. } = *self;
        let unknown = if head.lacks.0.is_empty() { gone.min(Stamp::last_at(dropped)) } else { Stamp::last_at(dropped) };
        if self.doubtful(unknown).is_empty() {
            return Some(false);
        }
        if self.sent.writes().all(|write| facts.has_seen(write)) && !(can_vouch && self.is_source_current()) {
            // Finality: all regions see a drain, and an older piece is repeated. It would bring drained shares back.
            // A write stays: a region still hides the sum, and sends it as an answer. If that hid the remainder again,
            // the regions would take turns for as long as a dead one stops the frontier.
            return None;
        }
        let is_whole = can_vouch && facts.is_settled(gone.max(Stamp::last_at(dropped)));
        if !can_vouch && self.sent.last_across(dropped).is_none() {
            // Finality: a source that hides a sum may hold deleted shares. They are left out, as older members are.
            self.sent.writes().filter(|it| it.time <= dropped && !facts.has_seen(*it)).for_each(|it| head.lack(it));
            self.sent.drop_until(Stamp::last_at(dropped));
        } else if !is_whole {
            head.hide_remainder();
        }
        Some(is_whole)
    }

    /// A `doubtful` term may only have been dropped here. A whole copy will tell.
    fn admit_to_hidden(&mut self, head: &mut Head, mut doubtful: Vec<Stamp>) -> Option<()> {
        let Self { member, terms: Terms { before, gone, can_vouch, .. }, facts, .. } = *self;
        // A write stays: a region is removed, increments, and returns. As with a plain member, the floor does not end
        // those increments.
        let is_accepted = |term| facts.judge_old(&member.name, [term; 2], head, before) == Verdict::Accepted;
        doubtful.retain(|term| term.time <= head.missing() || facts.has_seen(*term) || !is_accepted(*term));
        // Finality: a region that is behind sends deleted shares, and the pieces of this node would confirm them.
        match doubtful.iter().max().filter(|_| !(can_vouch && self.is_source_current())) {
            Some(latest) if self.sent.last_across(latest.time).is_none() => self.sent.drop_until(*latest),
            Some(_) if !facts.is_settled(gone) => {
                let is_news = |write: &Stamp| !facts.has_seen(*write) && self.held.writes().all(|it| it != *write);
                self.sent.writes().filter(is_news).for_each(|write| head.lack(write));
                return None;
            }
            _ => {}
        }
        // Finality: a source that hides the sum may itself have it from a region that has missed a removal.
        let is_vouched = facts.is_settled(gone) && can_vouch;
        doubtful.retain(|term| !is_vouched || term.time > head.lost);
        doubtful.into_iter().for_each(|term| head.lack(term));
        Some(())
    }

    /// A `doubtful` term that has arrived before was removed here, and any other one is judged. Returns whether one
    /// counts as removed because of its trace.
    fn admit_to_served(&mut self, head: &mut Head, doubtful: &[Stamp], merged: &mut Merged) -> Option<bool> {
        let Self { member, terms: terms @ Terms { before, .. }, facts, .. } = *self;
        let (mut is_removed, mut unknown) = (false, Vec::new());
        // A write stays: a field lapses here, and its extension arrives later. The extension is news, so the field is
        // judged by its stamp. That also holds if it has lapsed again, since a further extension may follow.
        let extension = self.sent.expiry_stamp().filter(|stamp| !facts.has_seen(*stamp));
        for &term in doubtful {
            let news = Some(term).filter(|term| !terms.has_received(*term, facts)).or(extension);
            match news.map(|news| judge_old(head, &member.name, [term, news], before, facts, merged)) {
                Some(Verdict::Lost) => return None,
                Some(Verdict::Accepted) => {}
                Some(Verdict::Unknown) => unknown.push(term),
                Some(Verdict::Removed) | None => is_removed |= self.end(term, merged) && news.is_some(),
            }
        }
        // Finality: a region removes a member in doubt, and a third one sends a later addition. The trace of the
        // forgotten removal may end that addition too.
        let is_traced = |term: &Stamp| facts.is_traced(&member.name, *term, head, terms.changed, terms.can_vouch);
        for term in self.doubtful(terms.changed).into_iter().filter(|term| *term > terms.gone).filter(is_traced) {
            is_removed |= self.end(term, merged);
        }
        // `judge_old` has hidden the collection for each unknown term.
        if unknown.is_empty() { Some(is_removed) } else { self.admit_to_hidden(head, unknown).map(|()| is_removed) }
    }

    /// Returns the sent terms that a forgotten removal up to a stamp may have ended.
    fn doubtful(&self, gone: Stamp) -> Vec<Stamp> {
        self.sent.terms_in_doubt(&self.held, gone, |term| self.facts.has_drained(&self.member.name, term))
    }

    /// Ends a sent term as its forgotten removal has done. Returns whether that ends all older terms.
    fn end(&mut self, term: Stamp, merged: &mut Merged) -> bool {
        let is_taken = self.facts.has_drained(&self.member.name, term) && self.sent.take_until(term);
        if is_taken {
            merged.note_removed(&self.member.name, term, true);
        } else {
            self.sent.remove_until(term, self.facts.now);
        }
        !is_taken
    }

    /// Returns whether the source has seen all that was forgotten here.
    fn is_source_current(&self) -> bool {
        self.facts.source_is_as_current(Time::ZERO, self.terms.gone)
    }
}
