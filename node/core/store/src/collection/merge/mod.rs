//! Merges a [piece](super::piece) into a collection. Pieces may arrive twice, late, and in any order.
//!
//! `docs/merge.md` specifies the steps.
//!
//! ```text
//! facts      what both ends have seen and forgotten
//! head       the shape, what has ended, and the expiry
//! lacks      writes that are missing here
//! forgotten  members that the source may have removed
//! members    members that have arrived
//! tallies    those with increments or an expiry
//! missed     writes that the source lacks without knowing it
//! merged     what the node has to do afterwards
//! ```

mod facts;
mod forgotten;
mod head;
mod lacks;
mod members;
mod merged;
mod missed;
mod tallies;

use clock::{Stamp, Time};

pub(crate) use self::{
    facts::{Facts, Verdict},
    merged::{Merged, Unsettled},
};
use super::{
    Collection,
    head::Head,
    piece::{Content, Extent},
    staged::Staged,
};

impl Collection {
    /// Merges the content of a piece.
    pub(crate) fn merge(&mut self, piece: &Content<'_>, facts: &Facts<'_>) -> Merged {
        self.merge_with(piece, None, facts)
    }

    /// Merges a piece, and the members that are `staged` with it.
    pub(super) fn merge_with(&mut self, piece: &Content<'_>, staged: Option<Staged>, facts: &Facts<'_>) -> Merged {
        if self.members.shape.is_patched()
            && let Some(piece) = piece.as_base(self.members.shape, &mut Vec::new())
        {
            return self.merge_with(&piece, None, facts);
        }
        if piece.shape.is_patched() {
            self.meet_patches(piece, facts);
        }
        let (before, had_base) = (self.head.clone(), self.has_base());
        let shows_use =
            piece.head.expiry.is_some() || piece.head.expiry_stamp > before.expiry_stamp.max(piece.head.named);
        let mut merged = Merged { shows_use, ..Merged::default() };
        self.merge_head(piece, facts, &mut merged);

        let known_lacks = self.head.lacks.clone();
        self.find_lacks(piece, &before, facts);
        let dropped = self.head.dropped_by(&piece.head);
        let may_adopt = dropped == Time::ZERO || {
            self.take_lacks(piece, &before, facts);
            self.take_lost(piece, &before, facts, &mut merged);
            self.meet_remainder(piece, &before, facts)
        };
        let (adopts, lacks) = (may_adopt && self.adopts(piece, staged.as_ref(), facts), self.head.lacks.clone());
        self.judge_held(piece, &before, facts, &mut merged);
        let is_checked = piece.shape == self.members.shape && staged.is_none() && (adopts || piece.is_resent(facts));
        if piece.shape == self.members.shape {
            self.merge_members(piece, staged, &before, adopts, facts, &mut merged);
        }

        self.take_lacks(piece, &before, facts);
        self.take_lost(piece, &before, facts, &mut merged);
        if self.head.is_lacking() && !adopts {
            // Finality: a hidden collection removes no member in doubt. A copy without that write would undo it.
            // A write stays: the floor of a changed key refuses such a copy. A lack would hide the key in all regions.
            let floor = self.head.gone.min(facts.changed_until());
            let doubted = merged.unsettled.iter().filter_map(|member| member.doubted);
            doubted.filter(|write| *write > floor).for_each(|write| self.head.lack(write));
        }
        self.note_new_lacks(&known_lacks, &mut merged);
        self.merge_latest(&piece.head, &before, &mut merged);
        self.end_piece(piece, adopts && self.head.lacks == lacks, facts, &mut merged);
        self.merge_creation(piece, dropped, &mut merged);
        self.check_base(piece, &before, had_base, &mut merged);

        merged.is_missed |= is_checked && self.has_member_missed_by(piece, facts);
        self.conclude(piece, &before, facts, &mut merged);
        merged
    }

    /// Carries out a doubt, or else takes over the floor of the source. It `adopts` a copy that brings back all that
    /// is missing here.
    fn end_piece(&mut self, piece: &Content<'_>, adopts: bool, facts: &Facts<'_>, merged: &mut Merged) {
        if merged.doubted > Time::ZERO {
            merged.is_missed |= self.part_at_delete(facts.deleted_at_source().min(merged.doubted));
            self.drop_in_doubt(merged.doubted, piece.head.gone);
            // A write stays: the source has evicted a write that has not come here, and relays its watermark. If this
            // remainder left out less than the source's, its copy would remove that write everywhere.
            let dropped = if piece.can_vouch() { self.head.dropped_by(&piece.head) } else { piece.head.lost };
            if !facts.has_all_until(dropped) && !self.has_live_until(dropped) {
                self.drop_in_doubt(dropped, piece.head.gone);
                self.head.lost = self.head.lost.max(dropped);
            }
        } else if let Extent::Whole { to, .. } = &piece.extent {
            if to.is_none() {
                self.take_floor(piece, adopts, facts, merged);
            } else {
                self.take_early_floor(piece, facts, merged);
            }
            self.end_copy(piece, to.as_ref(), adopts, merged);
        } else if piece.is_unsure() {
            // Finality: a third region may still send the members that the source has removed. The floor of a hidden
            // source may be that of its slot, but none of its removals is later than its latest write.
            let (sent, is_partial) = (&piece.head, self.head.is_partial());
            let gone = if is_partial { sent.gone } else { sent.gone.min(sent.latest.greatest()) };
            if is_partial || facts.misses_removals(gone) {
                self.head.gone = self.head.gone.max(gone);
            }
        }
        // Finality: the source deletes the key, and later has only a part of it. This node completes that part, and the
        // source takes its floor. A third region would then bring the deleted members back.
        if piece.extent != Extent::Changes && !merged.is_copying {
            self.head.gone = self.head.gone.max(facts.missed_delete(piece.head.gone));
        }
    }

    /// Compares the result with the state `before`, and with the piece.
    fn conclude(&self, piece: &Content<'_>, before: &Head, facts: &Facts<'_>, merged: &mut Merged) {
        // Agreement: each piece brings a mirror the head, but only a stamp in the log makes a piece.
        merged.is_regained |= merged.stamps.is_empty() && self.head != *before;
        // Agreement: a later fold would hide from the mirrors that patches were deleted.
        let has_patches =
            self.members.shape.is_patched() && self.head.base == Stamp::ZERO && self.head.born == before.born;
        merged.is_regained |= has_patches && self.head.cleared > before.cleared;
        merged.has_ended_again &= !before.is_lacking() && !self.head.is_lacking();
        merged.is_missed |= self.is_missed_by(piece, facts)
            || self.has_found_lost(before, facts, merged)
            || self.meets_newcomer(piece, before, facts)
            || self.outlasts_remainder(piece, before, merged);
        if piece.head.dropped.max(before.dropped) > Time::ZERO {
            self.compare_remainders(piece, before, facts, merged);
        }
        // A write stays: the last piece of a copy has not brought the creation. The collection would stay hidden until
        // a watermark comes, so this node asks for it.
        let is_last = piece.extent != Extent::Changes && !merged.is_copying;
        merged.wants_copy |= is_last && self.head.awaits_creation() && !self.head.is_lacking();
        merged.has_changed =
            merged.is_regained || !merged.unsettled.is_empty() || !merged.stamps.is_empty() || self.head != *before;
    }

    /// Goes on without what was written up to a time, because it may be `lost`. If this node `fetches`, the later writes
    /// are a [remainder](super::remainder). Otherwise they have begun the key anew. The `stamp` makes feeds tell all
    /// regions.
    pub(crate) fn begin_anew(&mut self, lost: Time, stamp: Stamp, fetches: bool) {
        if fetches && !self.members.has_any_until(lost) {
            self.head.lost = self.head.lost.max(lost);
            self.head.serve_after(self.head.dropped.max(lost));
            self.resend(stamp);
        } else {
            self.clear(Stamp::last_at(lost));
            self.head.latest.note(stamp);
        }
    }

    /// Makes feeds send a whole copy to every node that has not seen `stamp`, even after a failover or a slot move.
    /// That is no write, so no other node lacks anything if the collection is dropped here.
    pub(crate) const fn resend(&mut self, stamp: Stamp) {
        self.head.resent = stamp;
    }
}
