//! Members that are held here. The source may have removed them, and forgotten that.

use clock::{Stamp, Time};

use super::{Facts, Merged, Verdict};
use crate::{
    collection::{
        Collection, ending,
        head::Head,
        leaf::Member,
        order::Place,
        piece::{Content, Extent},
        tally::Tally,
    },
    limits::COLLECTION_ORIGINS_MAX,
};

impl Collection {
    /// Drops the members that a whole copy, or else the traces of the source, show to be removed. If it has neither,
    /// notes which are in doubt.
    pub(super) fn judge_held(&mut self, piece: &Content<'_>, before: &Head, facts: &Facts<'_>, merged: &mut Merged) {
        let is_complete = !self.head.is_lacking();
        match &piece.extent {
            Extent::Whole { from, to } if piece.shape == self.members.shape => {
                self.drop_missing(piece, from, to.as_ref(), facts, merged);
            }
            // The source has an older shape, and so none of the members here.
            Extent::Whole { to: None, .. } => self.drop_missing(piece, &Place::default(), None, facts, merged),
            Extent::Unsure { .. } => {
                // Agreement: only a collection that lacks no write can tell the others what it has removed.
                if is_complete && facts.sender.told.is_some_and(|told| told.traces.may_have_members()) {
                    self.drop_missing(piece, &Place::default(), None, facts, merged);
                }
                if !(is_complete && facts.has_traced_all(self.members.shape, piece.head.gone)) {
                    merged.doubted = merged.doubted.max(self.doubted_until(piece, before, facts));
                }
            }
            _ => {}
        }
    }

    /// Takes over the floor of a whole copy that has ended. It `adopts` one that brings back all that is missing here.
    ///
    /// A write stays: a dropped collection has the floor of its slot as its `gone`. That floor must not pass to a
    /// complete collection. Otherwise a node that lacks a member without knowing it would remove the member everywhere.
    pub(super) fn take_floor(&mut self, piece: &Content<'_>, adopts: bool, facts: &Facts<'_>, merged: &mut Merged) {
        let (head, sent) = (&mut self.head, &piece.head);
        let is_known = || head.gone.time <= head.lost || facts.source_is_as_current(Time::ZERO, head.gone);
        if adopts && sent.dropped == Time::ZERO && sent.gone < head.gone && is_known() {
            head.gone = sent.gone;
        }
        // A write stays: under the floor of a remainder, an addition that its source has lost would pass for removed.
        // What the source has removed before the time of its remainder was removed here with a new stamp.
        let is_dropped = sent.gone.time <= sent.dropped && !head.is_partial();
        if sent.gone > head.gone && !is_dropped && !self.is_only_part(piece, facts) {
            // Agreement: earlier pieces may have dropped members, which the replicas of this node still hold.
            merged.is_regained |= !piece.begins_copy();
            self.head.gone = sent.gone;
        }
    }

    /// Takes over the floor of a whole copy that has more pieces, if it stands for removals that were forgotten early.
    ///
    /// Finality: a third region has not got such a removal either, and may send its member between two pieces.
    pub(super) fn take_early_floor(&mut self, piece: &Content<'_>, facts: &Facts<'_>, merged: &mut Merged) {
        let (head, sent) = (&mut self.head, &piece.head);
        let is_traced = || facts.sender.told.is_some_and(|told| told.traces.may_have_members());
        if sent.gone > head.gone && !sent.is_partial() && !head.is_partial() && is_traced() && facts.doubts(sent.gone) {
            (head.gone, merged.is_regained_at_once) = (sent.gone, true);
        }
    }

    /// Returns whether a piece is a remainder of this complete collection, and all its removals have arrived here.
    fn is_only_part(&self, piece: &Content<'_>, facts: &Facts<'_>) -> bool {
        let has_all_removals = || piece.ends_only_seen && !facts.is_behind(piece.head.gone.time);
        piece.head.dropped > Time::ZERO && !self.head.is_partial() && has_all_removals()
    }

    /// Returns whether a removal that was forgotten up to `gone` may have ended a member that is here.
    pub(super) fn may_have_removed(&self, gone: Stamp) -> bool {
        gone > self.head.cleared && self.members.has_any_until(gone.time)
    }

    /// Returns up to which time the members that were here `before` a piece are in doubt, if its source cannot send a
    /// whole copy.
    fn doubted_until(&self, piece: &Content<'_>, before: &Head, facts: &Facts<'_>) -> Time {
        let gone = piece.head.gone;
        // The members were judged under this floor when it first came. But this node may have raised the floor itself,
        // so the source's traces of members still count. Finality: a source that sends none leaves all in doubt.
        let is_described = piece.ends_only_seen || before.is_partial() && facts.sender.told.is_some();
        let has_floor = before.gone == gone && is_described;
        // Finality: a full `latest` has dropped its oldest origins. Their members have to be judged too, so the floor
        // stands for their writes.
        let is_cut = before.latest.0.len() >= COLLECTION_ORIGINS_MAX;
        let writes = before.latest.iter().chain(is_cut.then_some(gone));
        let until = writes.map(|write| facts.doubted_until(write, gone)).max().unwrap_or_default();
        let (floor, mut latest) = (gone.min(Stamp::last_at(until)), Time::ZERO);
        if self.may_have_removed(floor) {
            let (shape, sent) = (self.members.shape, piece.by_name(self.members.shape));
            self.members.view().changes(&Place::default(), (Time::ZERO, 0), |members| {
                for member in members.filter(|member| may_show(*member) && member.oldest() <= floor) {
                    let is_drained = |term| facts.source_has_drained(&member.name, term);
                    let terms =
                        Tally::of(Some(member)).terms_in_doubt(&Tally::of(sent(&member.name)), floor, is_drained);
                    let counts = |term: &Stamp| match has_floor {
                        true => facts.has_missed_trace(&member.name, *term, gone),
                        false => {
                            facts.sender.told.is_none()
                                || facts.judge_unsent((shape, &member.name), *term, gone) != Verdict::Accepted
                        }
                    };
                    latest = terms.iter().copied().filter(counts).fold(latest, |latest, term| latest.max(term.time));
                }
                true
            });
        }
        latest
    }

    /// Drops the members in a range that the source has removed and forgotten. Unless it has sent a whole copy, those
    /// are the ones with a trace.
    fn drop_missing(
        &mut self,
        piece: &Content<'_>,
        from: &Place,
        to: Option<&Place>,
        facts: &Facts<'_>,
        merged: &mut Merged,
    ) {
        let gone = piece.head.gone;
        // A write stays: the key expires at the source, this region extends it by a slower clock, and the source begins
        // a remainder. The members that it lacks were never removed.
        let extension = self.head.expiry_stamp;
        let is_extended = || extension > gone && !facts.source_has_seen(extension) && facts.has_all_until(gone.time);
        // Finality: a relay takes over the traces of a key that it holds without the removed members.
        let (changed, unseen) = facts.changed_at_source().filter(|_| piece.has_source()).unwrap_or((Stamp::ZERO, 0));
        let reach = gone.max(changed);
        if !self.may_have_removed(reach) || self.is_only_part(piece, facts) && is_extended() {
            return;
        }
        let (shape, sent, mut ended) = (self.members.shape, piece.by_name(self.members.shape), Vec::new());
        let mut floor = self.head.gone;
        self.members.view().visit_range(from, to, |member| {
            if member.oldest() > reach || !may_show(member) {
                return;
            }
            let has_trace = || facts.source_has_any_trace(member);
            let is_unfolded = shape.is_string() && member.name.is_empty() && piece.has_unfolded(member.stamp);
            if is_unfolded || !piece.is_whole() && !has_trace() {
                return;
            }
            let mut tally = Tally::of(Some(member));
            let theirs = Tally::of(sent(&member.name));
            // A write stays: this region extends a field, and the field lapses at a source that has not seen the
            // extension. Its absence there is no removal.
            // Finality: a field overwrites an older value and lapses, and the source forgets that early. This node takes
            // over no trace of a write that it has seen, so it keeps the field for the regions with the older value.
            let is_no_lapse = |stamp| facts.source_has_seen(stamp) && !has_trace();
            let knows_expiry = tally.expiry_stamp().is_none_or(is_no_lapse);
            // A write stays: only the source's `seen` shows which last writes of a failed primary it has missed.
            let is_told = facts.sender.seen.is_some() || !piece.has_source();
            let is_covered =
                |term: &Stamp| piece.is_whole() && is_told && piece.head.dropped < term.time && *term <= gone;
            let was_held = |term: &Stamp| is_covered(term) && facts.source_has_received(*term);
            let is_settled =
                || sent(&member.name).is_none() && facts.sender.told.is_some_and(|it| it.is_settled(facts.key));
            // Agreement: the source has ended this write and forgotten that, and then taken a newcomer's older one.
            let is_plain = |it: Member<'_>| it.tally.is_empty() && member.tally.is_empty();
            let is_outlived =
                sent(&member.name).is_some_and(|it| is_plain(it) && it.stamp < member.stamp) && was_held(&member.stamp);
            let is_drained = |term| facts.source_has_drained(&member.name, term);
            let terms = if is_outlived { vec![member.stamp] } else { tally.terms_in_doubt(&theirs, reach, is_drained) };
            let is_known = |term: Stamp| knows_expiry && was_held(&term);
            let known = terms.iter().copied().filter(|it| is_known(*it) && !is_drained(*it)).max();
            let (mut removed, mut taken) = (known, None);
            for term in terms.into_iter().filter(|term| Some(*term) > known) {
                let verdict = match term <= gone {
                    _ if is_known(term) => Verdict::Removed,
                    true => facts.judge_unsent((shape, &member.name), term, gone),
                    false if facts.source_has_trace(&member.name, unseen, term) => Verdict::Removed,
                    false => Verdict::Accepted,
                };
                match verdict {
                    Verdict::Accepted => {}
                    Verdict::Removed if is_drained(term) && tally.take_until(term) => taken = Some(term),
                    Verdict::Removed => removed = removed.max(Some(term)),
                    // A write stays: the source may have missed the extension of this field, or the last write of a
                    // failed primary. That says nothing about other members.
                    _ if was_held(&term) || is_covered(&term) && is_settled() => removed = removed.max(Some(term)),
                    Verdict::Lost | Verdict::Unknown => merged.doubted = merged.doubted.max(term.time),
                }
            }
            removed.into_iter().for_each(|removed| tally.remove_until(removed, facts.now));
            if let Some(removed) = removed.max(taken) {
                // A write stays: a sum with later terms keeps the removal in its tally. A removal with a new stamp
                // would end the increments that are on their way.
                let is_doubt = Some(removed) > known;
                let is_counted = |tally: &Tally<'_>| tally.terms().next().is_some();
                let goes_on = taken.is_some() || is_counted(&tally) || is_doubt && is_counted(&theirs);
                if is_doubt {
                    merged.note_removed(&member.name, removed, goes_on);
                }
                let is_left = member.stamp > gone.max(removed) || goes_on;
                if !is_left && to.is_some() {
                    // Finality: a third region may send the member again before the last piece brings the floor.
                    floor = floor.max(removed);
                }
                ended.push((member.name.to_vec(), tally.write(shape).filter(|_| is_left)));
            }
        });
        self.head.gone = floor;
        merged.is_regained |= !ended.is_empty();
        merged.is_regained_at_once |= !ended.is_empty() && gone <= self.head.gone;
        for (name, rest) in ended {
            _ = match rest {
                Some(rest) => self.members.set(rest.member(&name)),
                None => self.members.forget(&name),
            };
        }
    }
}

/// Returns whether readers see a member, or may again: a field that has lapsed may come back.
fn may_show(member: Member<'_>) -> bool {
    member.value.is_some() || ending::is_in(member.tally)
}
