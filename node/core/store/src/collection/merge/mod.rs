//! Merges a [piece](super::piece) into a collection. Pieces may arrive twice, late, and in any order.
//!
//! `docs/merge.md` specifies the steps.
//!
//! ```text
//! witness    what the merge asks of the node
//! head       the shape, what has ended, and the expiry
//! lacks      writes that are missing here
//! forgotten  members that the source may have removed
//! members    members that have arrived
//! merged     what the node has to do afterwards
//! ```

mod forgotten;
mod head;
mod lacks;
mod members;
mod merged;
mod witness;

use clock::{Stamp, Time};

pub(crate) use self::{
    merged::Merged,
    witness::{Verdict, Witness},
};
use super::{
    Collection,
    head::{just_under, last_at},
    leaf::Member,
    order::{Place, Shape},
    piece::{Content, Extent},
    staged::Staged,
    tally::Tally,
};
use crate::records::{Clash, Sabotage};

impl Collection {
    /// Merges the content of a piece.
    pub(crate) fn merge(&mut self, piece: &Content<'_>, witness: &impl Witness) -> Merged {
        self.merge_with(piece, None, witness)
    }

    /// Merges a piece, and the members that are `staged` with it.
    pub(super) fn merge_with(&mut self, piece: &Content<'_>, staged: Option<Staged>, witness: &impl Witness) -> Merged {
        let (sent, before) = (&piece.head, self.head.clone());
        let mut merged = Merged { shows_use: sent.expiry.is_some(), ..Merged::default() };
        if sent.cleared > before.cleared && self.members.shape == Shape::Counter {
            let last = Tally::of(self.members.view().member(b"")).straddling(sent.cleared);
            last.into_iter().for_each(|last| merged.note_if_concurrent(Clash::Increment, last, sent.top, witness));
        }
        let clears = sent.cleared > before.cleared && self.members.has_any_until(sent.cleared.time);
        merged.has_ended_again =
            clears && witness.has_seen(sent.top) && sent.latest.iter().all(|it| witness.has_seen(it));
        self.break_rules(piece, witness);
        self.end_if_expired(piece, witness, &mut merged);
        self.merge_head(piece);
        let is_ours = piece.shape == self.members.shape;
        if is_ours {
            self.undo_forgotten_delete(piece, witness);
        }
        self.merge_expiry(piece, witness, &mut merged);
        self.find_gap(piece, witness);
        if before.lost == self.head.cleared.time && before.is_lacking() {
            // The string that a counter begins with has the same time as what it clears.
            let first = piece.leaf.members().map(Member::oldest).find(|first| first.time == before.lost);
            first.into_iter().for_each(|first| self.head.lack(first));
        }
        self.await_creation(piece, witness);
        let (dropped, known_lacks) = (self.head.dropped_by(sent), self.head.lacks.clone());
        if dropped > Time::ZERO {
            self.take_lacks(sent, &before, witness);
            self.take_lost(piece, &before, witness, &mut merged);
            self.meet_remainder(piece, dropped, witness);
        }
        let (adopts, lacks) = (self.adopts(piece, staged.as_ref(), witness), self.head.lacks.clone());
        match &piece.extent {
            Extent::Whole { from, to } if is_ours => self.drop_missing(piece, from, to.as_ref(), witness, &mut merged),
            // The source has an older shape, and so none of the members here.
            Extent::Whole { to: None, .. } => self.drop_missing(piece, &Place::default(), None, witness, &mut merged),
            Extent::Unsure => merged.doubted = self.doubted_until(piece, &before, witness),
            _ => {}
        }
        if is_ours {
            self.merge_members(piece, staged, adopts, witness, &mut merged);
        }
        let has_emptied = || piece.leaf.members().any(|it| it.value.is_none() && it.stamp == sent.expiry_stamp);
        if before.expiry.is_some() && self.head.expiry.is_none() && !self.members.view().is_empty() && has_emptied() {
            merged.note_if_concurrent(Clash::Expiry, before.top, sent.expiry_stamp, witness);
        }
        self.take_lacks(sent, &before, witness);
        merged.has_new_lack = self.head.lacks != known_lacks;
        // Copies of this node have to learn of a lack before they count its write as seen.
        self.head.lacks.iter().filter(|stamp| !known_lacks.covers(*stamp)).for_each(|stamp| merged.note(stamp));
        self.take_lost(piece, &before, witness, &mut merged);
        sent.latest.iter().filter(|stamp| self.head.note(*stamp)).for_each(|stamp| merged.note(stamp));
        if self.head.resent > before.resent {
            merged.note(self.head.resent);
        }
        if merged.doubted > Time::ZERO {
            self.drop_in_doubt(if witness.is_copy() { Time::MAX } else { merged.doubted }, sent.gone);
        } else if let Extent::Whole { to, .. } = &piece.extent {
            self.end_copy(piece, to.as_ref(), adopts && self.head.lacks == lacks, &mut merged);
        } else if piece.extent == Extent::Unsure && self.head.is_partial() {
            // This node will speak of the collection to those that hold the rest.
            self.head.gone = self.head.gone.max(sent.gone);
        }
        // A creation vouches for the earlier writes of its origin. That of a remainder has come without some.
        let has_more = dropped > self.head.dropped && self.head.born > self.head.cleared && !self.head.is_lacking();
        if sent.born > self.head.born && !has_more {
            if witness.is_copy() && piece.extent == Extent::Changes {
                // A creation has all members of the original, whatever was lost here.
                self.head.serve_after(Time::ZERO);
            }
            self.head.born = sent.born;
            merged.note(sent.born);
        }
        // A source that lacks a part does not name the write that has cleared the key.
        merged.is_regained |= merged.stamps.is_empty() && self.head.cleared > before.cleared;
        merged.has_ended_again &= !before.is_lacking() && !self.head.is_lacking();
        merged.is_missed |= self.is_missed_by(piece, witness);
        merged.is_missed |= self.outlasts_remainder(piece, &before, witness);
        if dropped.max(before.dropped) > Time::ZERO {
            self.compare_remainders(piece, &before, witness, &mut merged);
        }
        merged.has_changed =
            merged.is_regained || !merged.unsettled.is_empty() || !merged.stamps.is_empty() || self.head != before;
        merged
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
            self.clear(last_at(lost));
            self.head.latest.note(stamp);
        }
    }

    /// Makes feeds send a whole copy to every node that has not seen `stamp`, even after a failover or a slot move.
    /// That is no write, so no other node lacks anything if the collection is dropped here.
    pub(crate) const fn resend(&mut self, stamp: Stamp) {
        self.head.resent = stamp;
    }

    /// Returns whether the source of a whole copy counts a write as seen that has never come to it. A region that has
    /// evicted the write has passed on its watermark.
    fn is_missed_by(&self, piece: &Content<'_>, witness: &impl Witness) -> bool {
        let (head, sent) = (&self.head, &piece.head);
        let is_missed = |write: Stamp| {
            let is_named = write.time <= sent.dropped || sent.latest.covers(write);
            write > head.cleared.max(sent.gone) && !is_named && witness.source_has_seen(write)
        };
        matches!(piece.extent, Extent::Whole { to: None, .. })
            && !head.is_lacking()
            && head.latest.iter().any(is_missed)
    }

    fn break_rules(&mut self, piece: &Content<'_>, witness: &impl Witness) {
        if witness.breaks(Sabotage::OneCreationWins) && piece.head.born > Stamp::ZERO {
            self.clear(just_under(piece.head.born.max(self.head.born)));
        }
        if witness.breaks(Sabotage::TwoTypes) && piece.shape != self.members.shape {
            self.head.top = self.head.cleared;
        }
    }
}
