//! Merges the members of a piece. For each one the later change wins, unless a later removal may be forgotten here.

use clock::{Stamp, Time};

use super::{Merged, Verdict, Witness};
use crate::{
    collection::{
        Collection, ending,
        head::{Head, last_at},
        leaf::Member,
        piece::Content,
        staged::Staged,
        tally::Tally,
    },
    records::Clash,
};

/// What holds for all members of a piece.
#[derive(Clone, Copy)]
struct Terms {
    /// A removal up to here may be forgotten.
    gone: Stamp,
    /// What is missing here up to this time may only have been dropped.
    dropped: Time,
    /// See [`Content::can_vouch`].
    can_vouch: bool,
    /// See [`Content::is_resent`].
    is_resent: bool,
    /// Whether the collection had no member before the piece.
    is_new: bool,
}

impl Collection {
    pub(super) fn merge_members(
        &mut self,
        piece: &Content<'_>,
        staged: Option<Staged>,
        adopts: bool,
        witness: &impl Witness,
        merged: &mut Merged,
    ) {
        let can_vouch = piece.can_vouch();
        // An original that has dropped its removals may have taken the removed members again.
        let takes_all = adopts || witness.is_copy() && can_vouch;
        let (gone, dropped) = match self.head.gone {
            _ if takes_all => (Stamp::ZERO, Time::ZERO),
            gone if self.head.is_lacking() => (gone, self.head.dropped),
            gone => (gone.max(witness.floor_if_repeated(&piece.head)), self.head.dropped),
        };
        let floor = self.head.cleared.max(gone).max(if dropped > Time::ZERO { last_at(dropped) } else { Stamp::ZERO });
        if staged.is_none()
            && let Some(stamps) = self.members.adopt(piece.leaf, floor)
        {
            merged.shows_use = true;
            self.head.note(stamps[1]);
            return stamps.into_iter().for_each(|stamp| merged.note(stamp));
        }
        let is_new = self.members.view().ranks() + self.members.removed() == 0;
        let terms = Terms { gone, dropped, can_vouch, is_resent: piece.is_resent(witness), is_new };
        match staged {
            Some(staged) if staged.has_any_until(floor) => {
                staged.visit(|member| self.merge_member(piece, member, terms, witness, merged));
            }
            staged => {
                piece.leaf.members().for_each(|member| self.merge_member(piece, member, terms, witness, merged));
                staged.into_iter().for_each(|staged| self.graft(staged, piece.leaf, merged));
            }
        }
    }

    #[inline]
    fn merge_member(
        &mut self,
        piece: &Content<'_>,
        member: Member<'_>,
        terms @ Terms { gone, dropped, can_vouch, is_resent, is_new }: Terms,
        witness: &impl Witness,
        merged: &mut Merged,
    ) {
        if member.stamp <= self.head.cleared {
            return merged.note_if_ended(self.head.cleared, member, witness);
        }
        if member.stamp <= self.head.base {
            // The base stands for the patches of its own write. It replaces a fold that has missed an earlier one,
            // unless that was sent to all later.
            let is_base = member.name.is_empty() && member.stamp == self.head.base;
            match self.members.view().member(b"") {
                Some(held) if is_base && held.stamp == member.stamp && held.value != member.value => {
                    if piece.head.resent < self.head.resent && !witness.is_copy() {
                        return;
                    }
                    self.members.set(member);
                    return merged.is_regained = true;
                }
                _ if is_base => {}
                _ => return,
            }
        }
        if member.stamp.time <= dropped {
            // A write that was dropped or forgotten here may have removed it. A whole copy will tell.
            if !witness.has_seen(member.stamp) {
                self.head.lack(member.stamp);
            }
            return;
        }
        let is_copied = witness.is_copy() && can_vouch;
        merged.shows_use |= member.value.is_some();
        // The original has forgotten the removal, and then accepted a newcomer's older member.
        let is_undone = |held: Member<'_>| {
            let is_old = held.stamp <= piece.head.gone || member.stamp < held.stamp && witness.is_settled(held.stamp);
            is_copied && held.value.is_none() && member.value.is_some() && is_old
        };
        // A later removal may be forgotten, although this one is not.
        let says_nothing = |held: &Member<'_>| {
            let are_plain = held.tally.is_empty() && member.tally.is_empty();
            are_plain
                && held.value.is_none()
                && member.value.is_some()
                && held.stamp < member.stamp
                && member.stamp <= gone
        };
        let held = if is_new { None } else { self.members.view().member(&member.name) };
        let is_accepted = match held.filter(|held| !says_nothing(held)) {
            // The usual case of increments. Merging the tallies would give the member as it was sent.
            Some(held)
                if !member.tally.is_empty()
                    && member.value.is_some()
                    && held.value.is_some()
                    && dropped == Time::ZERO
                    && let Some(writes) = Tally::growth(held, member, self.head.cleared.max(gone)) =>
            {
                for &write in &writes {
                    self.head.note(write);
                    merged.note(write);
                }
                self.members.set(member);
                false
            }
            held if ending::is_in(member.tally) || held.is_some_and(|held| ending::is_in(held.tally)) => {
                if let Some(held) = held {
                    merged.note_field(held, member, witness);
                    if is_undone(held) {
                        self.members.forget(&member.name);
                    }
                }
                self.merge_tally(member, terms, is_resent && member.value.is_none(), witness, merged);
                false
            }
            held if !member.tally.is_empty() || held.is_some_and(|held| !held.tally.is_empty()) => {
                held.into_iter().for_each(|held| merged.note_taken(held, member, witness));
                self.merge_tally(member, terms, false, witness, merged);
                false
            }
            Some(held) => {
                if held.value.is_none() {
                    merged.note_if_ended(held.stamp, member, witness);
                }
                let is_removed = held.value.is_some() && member.value.is_none() && member.stamp > held.stamp;
                merged.has_ended_again |= is_removed && witness.has_seen(member.stamp);
                // The source counts the removal as seen, and has never got it.
                let outlives = held.value.is_none() && member.value.is_some() && member.stamp < held.stamp;
                merged.has_ended_again |= outlives && can_vouch && witness.source_has_seen(held.stamp);
                let are_removals = held.value.is_none() && member.value.is_none();
                let clash = if are_removals { Clash::Removal } else { Clash::Member };
                merged.note_if_concurrent(clash, held.stamp, member.stamp, witness);
                // A newcomer's older member has taken the place of this one, and its removal is forgotten.
                let is_outlived = || {
                    let is_old = member.value.is_some() && member.stamp <= gone && !self.head.is_lacking();
                    is_old
                        && held.stamp.origin.region() != member.stamp.origin.region()
                        && witness.has_origin_watermark(member.stamp)
                        && !(can_vouch && witness.source_is_as_current(Time::ZERO, gone))
                };
                let is_later = (member.stamp, member.value.is_none()) > (held.stamp, held.value.is_none());
                is_undone(held) || is_later && !is_outlived()
            }
            None if member.stamp > gone => true,
            // An older member may still be on its way.
            None if member.value.is_none() => is_resent || !witness.has_seen(member.stamp),
            None if witness.has_seen(member.stamp) => false,
            None => {
                let verdict = judge_old(&mut self.head, &member.name, [member.stamp; 2], can_vouch, witness, merged);
                if verdict == Verdict::Removed {
                    merged.note_removed(&member.name, false);
                }
                verdict == Verdict::Accepted
            }
        };
        if is_accepted {
            self.members.set(member);
            self.head.note(member.stamp);
            merged.note(member.stamp);
        }
    }

    /// Merges a member that has increments or an expiry, here or at its source. A removal up to `gone` may have ended
    /// some of them. A removal that `is_kept` is taken although it may have been forgotten here.
    fn merge_tally(
        &mut self,
        member: Member<'_>,
        Terms { gone, dropped, can_vouch, .. }: Terms,
        is_kept: bool,
        witness: &impl Witness,
        merged: &mut Merged,
    ) {
        let (head, mut sent) = (&mut self.head, Tally::of(Some(member)));
        sent.clear(head.cleared);
        let held = Tally::of(self.members.view().member(&member.name));
        let is_old = |write: Stamp| write <= gone && witness.has_seen(write);
        // Finality: a share that was only evicted here still has to be taken in the nodes that get it from this one.
        let missing = if head.is_partial() { head.missing().max(head.dropped) } else { Time::ZERO };
        let has_news = sent.writes().any(|write| !is_old(write));
        sent.drop_idle_shares(&held, |last| is_old(last) && !(has_news && last.time <= missing));
        // A field that is missing here may have lapsed before its extension has arrived.
        let extension = sent.expiry_stamp().filter(|stamp| member.value.is_some() && !witness.has_seen(*stamp));
        let mut is_removed = false;
        let unknown = if head.lacks.0.is_empty() { gone.min(last_at(dropped)) } else { last_at(dropped) };
        let is_in_part = dropped > Time::ZERO && !sent.terms_in_doubt(&held, unknown).is_empty();
        // A write that was dropped here may have ended a part of the sum, unless the source has seen it.
        let is_whole = is_in_part && can_vouch && witness.is_settled(gone.max(last_at(dropped)));
        if is_in_part && !can_vouch && !witness.is_copy() && sent.last_across(dropped).is_none() {
            // Finality: a source that hides a sum may hold deleted shares. They are left out, as older members are.
            sent.writes().filter(|it| it.time <= dropped && !witness.has_seen(*it)).for_each(|it| head.lack(it));
            sent.drop_until(last_at(dropped));
        } else if is_in_part && !is_whole {
            head.hide_remainder();
        }
        let (doubtful, is_lacking) =
            (if is_whole { Vec::new() } else { sent.terms_in_doubt(&held, gone) }, head.is_lacking());
        if is_lacking && !witness.is_copy() {
            if !has_news {
                // Finality: a sum is drained and forgotten, and an old piece is repeated.
                return;
            }
            // Finality: a region that is behind sends deleted shares, and the pieces of this node would confirm them.
            match doubtful.iter().max().filter(|_| !(can_vouch && witness.source_is_as_current(Time::ZERO, gone))) {
                Some(latest) if sent.last_across(latest.time).is_none() => sent.drop_until(*latest),
                Some(_) if !witness.is_settled(gone) => {
                    let is_news = |write: &Stamp| !witness.has_seen(*write) && held.writes().all(|it| it != *write);
                    return sent.writes().filter(is_news).for_each(|write| head.lack(write));
                }
                _ => {}
            }
        }
        for term in doubtful {
            let news = Some(term).filter(|term| !witness.has_seen(*term)).or(extension);
            if is_lacking {
                // It may only have been dropped. A whole copy will tell, unless every region has seen what is forgotten.
                // Finality: a source that hides the sum may itself have it from a region that has missed a removal.
                if !(term.time <= head.lost && witness.is_settled(gone) && (can_vouch || witness.is_copy())) {
                    head.lack(term);
                }
            } else if let Some(news) = news {
                match judge_old(head, &member.name, [term, news], can_vouch, witness, merged) {
                    Verdict::Lost => return,
                    Verdict::Removed => {
                        sent.remove_until(term);
                        is_removed = true;
                    }
                    Verdict::Accepted | Verdict::Unknown => {}
                }
            } else {
                sent.remove_until(term);
            }
        }
        if let Some((last, reset)) = sent.reset().and_then(|reset| Some((held.straddling(reset)?, reset))) {
            merged.note_if_concurrent(Clash::Increment, last, reset, witness);
        } else if let Some((last, reset)) = held.reset().and_then(|reset| Some((sent.straddling(reset)?, reset))) {
            merged.note_if_concurrent(Clash::Increment, reset, last, witness);
        }
        let mut joined = held.clone();
        joined.join(sent);
        let is_left = joined.terms().next().is_some();
        if is_removed {
            merged.note_removed(&member.name, is_left);
        } else if joined.is_overfull() && !is_lacking && head.dropped == Time::ZERO && !witness.is_copy() {
            merged.unsettled.push((*member.name).into());
        }
        if joined == held || held == Tally::default() && !is_left && !is_kept && joined.writes().all(is_old) {
            return;
        }
        merged.is_regained |= joined.writes().eq(held.writes()) && joined.terms().ne(held.terms());
        joined.missing().into_iter().for_each(|value| head.lack(value));
        for write in joined.writes().filter(|write| !held.writes().any(|known| known == *write)) {
            head.note(write);
            merged.note(write);
        }
        let written = joined.write(self.members.shape);
        written.into_iter().for_each(|written| _ = self.members.set(written.member(&member.name)));
    }
}

/// Returns what becomes of a write that is news, but lies under the key's floor. Notes a lack if that is unknown.
fn judge_old(
    head: &mut Head,
    name: &[u8],
    [value, stamp]: [Stamp; 2],
    can_vouch: bool,
    witness: &impl Witness,
    merged: &mut Merged,
) -> Verdict {
    let verdict = witness.judge_old(name, value, stamp, head.gone, can_vouch);
    if verdict == Verdict::Unknown {
        head.lack(stamp);
    }
    merged.has_refused |= verdict != Verdict::Accepted;
    // A copy of this node may still hold a removal of the member.
    merged.is_regained |= verdict == Verdict::Accepted;
    verdict
}
