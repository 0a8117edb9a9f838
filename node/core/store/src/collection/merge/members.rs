//! Merges the members of a piece. For each one the later change wins, unless a later removal may be forgotten here.

use clock::{Stamp, Time};

use super::{Facts, Merged, Verdict};
use crate::{
    collection::{Collection, ending, head::Head, leaf::Member, piece::Content, staged::Staged, tally::Tally},
    records::Clash,
};

/// What holds for all members of a piece.
#[derive(Clone, Copy)]
pub(super) struct Terms<'a> {
    /// The head before the piece.
    pub(super) before: &'a Head,
    /// A removal up to here may be forgotten.
    pub(super) gone: Stamp,
    /// See [`Facts::changed_until`].
    pub(super) changed: Stamp,
    /// What is missing here up to this time may only have been dropped.
    pub(super) dropped: Time,
    /// See [`Content::can_vouch`].
    pub(super) can_vouch: bool,
    /// See [`Content::is_resent`].
    is_resent: bool,
    /// Whether the collection had no member before the piece.
    is_new: bool,
}

impl Terms<'_> {
    /// As [`Facts::has_seen`], for a write under `gone`, except for a failed primary's or an
    /// [evicted](Facts::may_have_lost) write that has never arrived.
    ///
    /// Agreement: a primary is cut off, the base of `seen` passes its last write, and it returns the write. The head
    /// shows that the write has not been here, and a source that has seen all removals vouches for it.
    pub(super) fn has_received(self, write: Stamp, facts: &Facts<'_>) -> bool {
        // Finality: a collection that has expired and was forgotten here names none of its writes either.
        let is_same = !self.is_new && self.before.named == facts.content.head.named && !self.before.awaits_creation();
        let is_unnamed = || is_same && self.before.leaves_out(write) && !self.before.is_partial();
        let is_vouched = || self.can_vouch && facts.source_is_as_current(Time::ZERO, self.gone);
        facts.has_seen(write)
            && !facts.may_have_lost(write)
            && (facts.has_origin_watermark(write) || !(is_unnamed() && is_vouched()))
    }
}

impl Collection {
    pub(super) fn merge_members(
        &mut self,
        piece: &Content<'_>,
        staged: Option<Staged>,
        before: &Head,
        adopts: bool,
        facts: &Facts<'_>,
        merged: &mut Merged,
    ) {
        let can_vouch = piece.can_vouch();
        let (gone, changed, dropped) = if adopts {
            (Stamp::ZERO, Stamp::ZERO, Time::ZERO)
        } else {
            (self.head.gone.max(facts.floor_if_repeated(&piece.head)), facts.changed_until(), self.head.dropped)
        };
        let floor = self.head.cleared.max(gone).max(changed).max(if dropped > Time::ZERO {
            Stamp::last_at(dropped)
        } else {
            Stamp::ZERO
        });
        if staged.is_none()
            && let Some(stamps) = self.members.adopt(piece.leaf, floor)
        {
            merged.shows_use = true;
            self.head.note(stamps[1]);
            return stamps.into_iter().for_each(|stamp| merged.note(stamp));
        }
        let is_new = self.members.view().ranks() + self.members.removed() == 0;
        let terms = Terms { before, gone, changed, dropped, can_vouch, is_resent: piece.is_resent(facts), is_new };
        match staged {
            Some(staged) if staged.has_any_until(floor) => {
                staged.visit(|member| self.merge_member(piece, member, terms, facts, merged));
            }
            staged => {
                self.members.view().prefetch(piece.leaf);
                piece.leaf.members().for_each(|member| self.merge_member(piece, member, terms, facts, merged));
                staged.into_iter().for_each(|staged| self.graft(staged, piece.leaf, merged));
            }
        }
    }

    #[inline]
    fn merge_member(
        &mut self,
        piece: &Content<'_>,
        member: Member<'_>,
        terms @ Terms { before, gone, changed, dropped, can_vouch, is_resent, is_new }: Terms<'_>,
        facts: &Facts<'_>,
        merged: &mut Merged,
    ) {
        if member.stamp <= self.head.cleared {
            return merged.note_if_ended(self.head.cleared, member, facts);
        }
        if member.stamp <= self.head.base {
            // Agreement: two regions fold up to the same stamp, and one of them has missed an earlier patch. The sent
            // base replaces the held one, unless that has a later `resent`. Any other write up to the base is a part of
            // it.
            let is_base = member.name.is_empty() && member.stamp == self.head.base;
            match self.members.view().member(b"") {
                Some(held) if is_base && held.stamp == member.stamp && held.value != member.value => {
                    if piece.head.resent < self.head.resent {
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
            // Finality: a write that was dropped or forgotten here may have removed the member. A whole copy will tell.
            if !facts.has_seen(member.stamp) {
                self.head.lack(member.stamp);
            }
            return;
        }
        merged.shows_use |= member.value.is_some();
        // Finality: the sent member beats the held removal, but a later removal may be forgotten. So the member is
        // treated as an unknown one.
        let says_nothing = |held: &Member<'_>| {
            let are_plain = held.tally.is_empty() && member.tally.is_empty();
            are_plain
                && held.value.is_none()
                && member.value.is_some()
                && held.stamp < member.stamp
                && member.stamp <= gone.max(changed)
        };
        let (held, found) = if is_new { (None, None) } else { self.members.find(&member.name) };
        let is_accepted = match held.filter(|held| !says_nothing(held)) {
            // The usual case of increments. Merging the tallies would give the member as it was sent.
            Some(held)
                if !member.tally.is_empty()
                    && member.value.is_some()
                    && held.value.is_some()
                    && dropped == Time::ZERO
                    && let Some(writes) = Tally::growth(&held, &member, self.head.cleared.max(gone)) =>
            {
                for &write in &writes {
                    self.head.note(write);
                    merged.note(write);
                }
                self.members.set_over(member, found.clone());
                false
            }
            held if ending::is_in(member.tally) || held.is_some_and(|held| ending::is_in(held.tally)) => {
                held.into_iter().for_each(|held| merged.note_field(held, member, facts));
                self.merge_tally(member, terms, is_resent && member.value.is_none(), facts, merged);
                false
            }
            held if !member.tally.is_empty() || held.is_some_and(|held| !held.tally.is_empty()) => {
                held.into_iter().for_each(|held| merged.note_taken(held, member, facts));
                self.merge_tally(member, terms, false, facts, merged);
                false
            }
            Some(held) => {
                if held.value.is_none() {
                    merged.note_if_ended(held.stamp, member, facts);
                }
                let is_removed = held.value.is_some() && member.value.is_none() && member.stamp > held.stamp;
                merged.has_ended_again |= is_removed && facts.has_seen(member.stamp);
                // Agreement: a member is removed here, and a source that counts the removal as seen still sends the
                // member. No feed owes it the removal, so the collection is sent again.
                let outlives = held.value.is_none() && member.value.is_some() && member.stamp < held.stamp;
                merged.has_ended_again |= outlives && can_vouch && facts.source_has_seen(held.stamp);
                let are_removals = held.value.is_none() && member.value.is_none();
                let clash = if are_removals { Clash::Removal } else { Clash::Member };
                merged.note_if_concurrent(clash, held.stamp, member.stamp, facts);
                // Finality: a member is removed, the removal is forgotten, and a newcomer brings an older write of the
                // member. If the removed write is sent again, it would win by its stamp.
                let is_outlived = || {
                    let is_old = member.value.is_some() && member.stamp <= gone && !self.head.is_lacking();
                    is_old
                        && held.stamp.origin.region() != member.stamp.origin.region()
                        && facts.has_origin_watermark(member.stamp)
                        && !facts.may_have_lost(member.stamp)
                        && !(can_vouch && facts.source_is_as_current(Time::ZERO, gone))
                };
                let is_later = (member.stamp, member.value.is_none()) > (held.stamp, held.value.is_none());
                is_later && !is_outlived()
            }
            None if member.stamp > gone => {
                let is_removed = member.stamp <= changed
                    && member.value.is_some()
                    && facts.is_traced(&member.name, member.stamp, &self.head, changed, can_vouch);
                if is_removed {
                    merged.note_removed(&member.name, member.stamp, false);
                }
                !is_removed
            }
            // Finality: the removal is kept even under `gone`, since an older write of the member may still arrive.
            None if member.value.is_none() => is_resent || !facts.has_seen(member.stamp),
            None if terms.has_received(member.stamp, facts) => false,
            None => {
                let verdict = judge_old(&mut self.head, &member.name, [member.stamp; 2], before, facts, merged);
                if verdict == Verdict::Removed {
                    merged.note_removed(&member.name, member.stamp, false);
                }
                verdict == Verdict::Accepted
            }
        };
        if is_accepted {
            self.members.set_over(member, found);
            self.head.note(member.stamp);
            merged.note(member.stamp);
        }
    }
}

/// Returns what becomes of a write that is news, but lies under the key's floor. Notes a lack if that is unknown.
pub(super) fn judge_old(
    head: &mut Head,
    name: &[u8],
    stamps @ [_, stamp]: [Stamp; 2],
    before: &Head,
    facts: &Facts<'_>,
    merged: &mut Merged,
) -> Verdict {
    let verdict = facts.judge_old(name, stamps, head, before);
    if verdict == Verdict::Unknown {
        head.lack(stamp);
    }
    merged.has_refused |= verdict != Verdict::Accepted;
    // Agreement: a replica may still hold a removal of the member, so it gets the collection again.
    merged.is_regained |= verdict == Verdict::Accepted;
    verdict
}
