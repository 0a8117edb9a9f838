//! Writes that the source of a piece lacks without knowing it. This node then sends its copy to all.

use clock::{Stamp, Time};

use super::{Facts, Merged};
use crate::{
    collection::{
        Collection,
        head::Head,
        leaf::Member,
        order::Shape,
        piece::{Content, Extent},
    },
    records::bit,
};

impl Collection {
    /// Returns whether a region that was never heard here, or has just returned, has created the same key.
    ///
    /// Agreement: a region evicts the key, and the newcomer is filled from that region. The newcomer then counts all
    /// members here as seen, so no feed would send them.
    pub(super) fn meets_newcomer(&self, piece: &Content<'_>, before: &Head, facts: &Facts<'_>) -> bool {
        let born = piece.head.born;
        let is_returning = || facts.here.newcomers() & bit(born.origin.region()) != 0;
        born > Stamp::ZERO
            && born != before.born
            && before.born > self.head.cleared
            && !before.is_lacking()
            && (!facts.has_region_watermark(Stamp { time: Time::ZERO.next(), ..born }) || is_returning())
    }

    /// Returns whether a piece has brought a write that counted as seen, and only to this node.
    ///
    /// Agreement: a region evicts the write, and takes the copy of this node without it. No feed owes it that write.
    pub(super) fn has_found_lost(&self, before: &Head, facts: &Facts<'_>, merged: &Merged) -> bool {
        let was_lost = |write: &Stamp| facts.may_have_lost(*write) && facts.has_seen(*write);
        self.head.resent == before.resent
            && facts.own_region_if_only_peer().is_none()
            && merged.stamps.iter().flatten().any(was_lost)
    }

    /// Returns whether the source of a whole copy counts a write as seen that has never come to it. A region that has
    /// evicted the write has passed on its watermark.
    pub(super) fn is_missed_by(&self, piece: &Content<'_>, facts: &Facts<'_>) -> bool {
        let (head, sent) = (&self.head, &piece.head);
        let is_missed = |write: Stamp| {
            let is_named = write.time <= sent.dropped || sent.latest.covers(write);
            write > head.cleared.max(sent.gone) && !is_named && facts.source_has_seen(write)
        };
        matches!(piece.extent, Extent::Whole { to: None, .. })
            && !head.is_lacking()
            && head.latest.iter().any(is_missed)
    }

    /// As [`is_missed_by`](Self::is_missed_by), for the members in the range of a piece that has been merged. Its head
    /// may name a write of which only the stamp has come to the source.
    #[cold]
    pub(super) fn has_member_missed_by(&self, piece: &Content<'_>, facts: &Facts<'_>) -> bool {
        let Extent::Whole { from, to } = &piece.extent else { return false };
        // A stream may be trimmed between two pieces of its copy. That leaves no removals, so an absent entry does not
        // show a missed write.
        let may_be_trimmed = piece.shape == Shape::Stream && (to.is_some() || !piece.begins_copy());
        if may_be_trimmed || self.head.is_lacking() {
            return false;
        }
        let (sent, dropped) = (piece.by_name(piece.shape), Stamp::last_at(piece.head.dropped));
        let is_missed = |held: Member<'_>, write: Stamp| {
            let sent = sent(&held.name);
            // Shares are removed from the oldest on. So if the source has a different sum without this share, it has
            // missed the share, even under its floor.
            let is_other_sum =
                !held.tally.is_empty() && sent.is_some_and(|it| it.value.is_some() && it.value != held.value);
            write > dropped.max(self.head.base)
                && (write > piece.head.gone || is_other_sum || facts.source_may_have_lost(write))
                && !sent.is_some_and(|sent| sent.has_write(|it| it == write))
                && facts.source_has_seen(write)
        };
        let mut is_found = false;
        self.members.view().visit_range(from, to.as_ref(), |held| {
            is_found |= held.value.is_some() && held.has_write(|write| is_missed(held, write));
        });
        is_found
    }
}
