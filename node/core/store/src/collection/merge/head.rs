//! Merges the head: the shape, what has ended, and the expiry.

use clock::{Stamp, Time};

use super::{Merged, Witness};
use crate::collection::{
    Collection,
    piece::{Content, Extent},
};

impl Collection {
    /// Lets an expiry take effect that has passed before the creation that a piece names, if nothing can have extended
    /// it. Otherwise the expiry of the new collection would bring back the members of the old one.
    pub(super) fn end_if_expired(&mut self, piece: &Content<'_>, witness: &impl Witness, merged: &mut Merged) {
        let sent = &piece.head;
        let Some(end) = self.head.end().filter(|end| sent.cleared < *end && *end < sent.named) else { return };
        if piece.is_small_creation() && end <= sent.gone || !witness.is_copy() && witness.has_all_until(end.time) {
            self.clear(end);
            // The source has never had the old collection. Other regions may take its expiry before they end that.
            merged.is_missed = sent.gone < end;
        }
    }

    /// Merges the shape, and what has ended.
    pub(super) fn merge_head(&mut self, piece: &Content<'_>) {
        let (sent, top) = (&piece.head, self.head.top);
        if piece.shape != self.members.shape {
            if sent.top > top {
                self.members.reset(piece.shape);
            }
            self.clear(top.min(sent.top));
        }
        self.clear(sent.cleared);
        let head = &mut self.head;
        (head.top, head.named) = (top.max(sent.top), head.named.max(sent.named));
        head.resent = head.resent.max(sent.resent);
        head.is_anew |= sent.is_anew && sent.cleared == head.cleared;
    }

    /// Merges the expiry. Like a member, it may have ended with a key that one end has forgotten since.
    pub(super) fn merge_expiry(&mut self, piece: &Content<'_>, witness: &impl Witness, merged: &mut Merged) {
        let (sent, head, is_empty) = (&piece.head, &mut self.head, self.members.view().is_empty());
        let [ours, theirs] = [&*head, sent].map(|it| it.expiry_stamp.max(it.extended));
        if (sent.expiry_stamp, sent.extended) <= (head.expiry_stamp, head.extended) {
            let is_last = matches!(piece.extent, Extent::Whole { to: None, .. });
            let is_creation = piece.is_small_creation() && sent.born > head.born;
            let is_known = || is_creation || is_last && (witness.is_copy() || witness.source_has_seen(ours));
            let is_dropped = ours.time <= sent.dropped && !is_empty && !witness.is_copy();
            if theirs == Stamp::ZERO && ours <= sent.gone && !is_dropped && is_known() {
                (head.expiry_stamp, head.extended, head.expiry) = (Stamp::ZERO, Stamp::ZERO, None);
                merged.is_regained |= ours > Stamp::ZERO;
            }
            return;
        }
        let is_dropped = head.is_lacking() || theirs.time <= head.dropped;
        let is_old = theirs <= head.gone && !witness.is_copy() && !is_dropped && witness.has_seen(theirs);
        if sent.expiry_stamp <= head.cleared
            || is_old && !(piece.can_vouch() && witness.source_is_as_current(Time::ZERO, head.gone))
        {
            return;
        }
        // The source knows of all that was forgotten here, so it is this expiry that has ended the key.
        if let Some(end) = sent.end().filter(|end| is_old && *end <= head.gone) {
            return self.clear(end);
        }
        if is_old && head.born > theirs {
            // The key had no member when it was created again. The source drops the expiry when it learns of that.
            return;
        }
        (head.expiry_stamp, head.extended, head.expiry) = (sent.expiry_stamp, sent.extended, sent.expiry);
        if head.note(theirs) {
            merged.note(theirs);
        }
    }

    /// Takes back a delete in a copy, if the original has forgotten it and then accepted a newcomer's older members.
    /// The delete may also be an expiry that the original has not carried out yet, so call this before merging that.
    pub(super) fn undo_forgotten_delete(&mut self, piece: &Content<'_>, witness: &impl Witness) {
        let (sent, cleared) = (&piece.head, self.head.cleared);
        let is_old = cleared <= sent.gone || witness.is_settled(cleared);
        let is_forgotten = witness.is_copy() && piece.can_vouch() && sent.cleared < cleared && is_old;
        if is_forgotten && piece.leaf.members().any(|member| member.value.is_some() && member.stamp <= cleared) {
            self.head.cleared = sent.cleared;
        }
    }
}
