//! The usual life of a counter: it is complete, and only grows.
//!
//! Increments are the commonest writes to a collection. Here they go from one stored value to the next, without opening
//! the collection. This adds no rule: each step gives what an [edit](super::Edit) or a [merge](super::merge) would, or
//! declines. Builds with debug assertions compare the two.

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::{
    Collection, Content, Edit, Head, Merged, Shape, Sharing, Stored,
    leaf::{self, Leaf, Member},
    piece::Extent,
    put_small,
    tally::Tally,
};
use crate::{knowledge::Knowledge, limits::PACKED_BYTES_MAX, types::sum::Amount};

/// A complete counter that lies in its entry.
pub(crate) struct Counter<'a> {
    head: &'a mut Head,
    member: Member<'a>,
    stored: Stored<'a>,
}

/// The shape of a counter, and its numbers of live and of all members.
const FRONT: [u8; 3] = [Shape::Counter as u8, 1, 1];
/// A longer leaf may have to leave its entry.
const LEAF_BYTES_MAX: usize = PACKED_BYTES_MAX / 2;

impl<'a> Counter<'a> {
    /// Reads a collection that readers see, if it is such a counter. Its head is read into an empty one.
    #[inline(always)]
    pub(crate) fn of(stored: Stored<'a>, head: &'a mut Head) -> Option<Self> {
        let member = stored.value.starts_with(&FRONT).then(|| only_member(stored.leaf()))??;
        stored.read_head(head);
        let is_complete = head.dropped == Time::ZERO && head.lacks.0.is_empty() && !head.awaits_creation();
        is_complete.then_some(Self { head, member, stored })
    }

    /// Returns whether the counter has taken note of a flush.
    pub(crate) fn is_cleared_by(&self, flush: Stamp) -> bool {
        flush <= self.head.cleared
    }

    /// Counts a client's increment, as [`Edit::add`] does. Appends the value of the entry to `out`, and returns the sum.
    #[inline]
    pub(crate) fn add(
        &mut self,
        amount: &[u8],
        times @ (stamp, now, settled): (Stamp, Time, Time),
        (here, slot): (&Knowledge, Slot),
        out: &mut Vec<u8>,
    ) -> Option<Amount> {
        let (held, awaits_only) = (Some(&self.member), |writer| here.awaits_only(slot, writer));
        let written = Tally::count(held, Shape::Counter, amount, (stamp, now), [settled, Time::ZERO], awaits_only)?;
        let member = written.member(b"");
        let sum = member.value?;
        self.head.note_write(stamp);
        self.head.keep_expiry(stamp, true);
        put_small(out, FRONT, self.head, self.head.greatest());
        leaf::append_alone(out, &member);
        debug_assert!(self.is_result(member, |general| {
            let edit = Edit::new(general, Shape::Counter, times, Sharing::Regions, true);
            let mut edit = edit.fetching(true).in_slot(here, slot, b"");
            edit.add(b"", amount, sum);
            edit.finish()
        }));
        Some(Amount::from(sum))
    }

    /// Merges a copy of the same counter that has all that is here, and further increments. Appends the value of the
    /// entry to `out`, and notes the new writes in `merged`. The way `in_general` has the same result.
    #[inline]
    pub(crate) fn follow(
        &mut self,
        piece: &Content<'_>,
        is_mirror: bool,
        in_general: impl FnOnce(&mut Collection) -> Merged,
        out: &mut Vec<u8>,
        merged: &mut Merged,
    ) -> Option<()> {
        let (member, head, sent) = (only_member(piece.leaf)?, &mut *self.head, &piece.head);
        let is_copy = matches!(piece.extent, Extent::Whole { to: None, .. }) && piece.begins_copy();
        let is_live = member.name.is_empty() && member.value.is_some();
        let is_in_doubt = || sent.gone > head.cleared && self.member.oldest().time <= sent.gone.time;
        if !(is_copy && is_live && sent.top > self.stored.greatest && head.is_continued_by(sent)) || is_in_doubt() {
            return None;
        }
        for &write in &Tally::growth(&self.member, &member, head.cleared.max(head.gone))? {
            head.note(write);
            merged.note(write);
        }
        sent.latest.iter().filter(|write| head.note(*write)).for_each(|write| merged.note(write));
        (head.top, head.kept, head.late) = (sent.top, sent.kept, 0);
        if is_mirror && head != sent {
            return None;
        }
        put_small(out, FRONT, head, head.greatest());
        out.extend_from_slice(piece.leaf.0);
        debug_assert!(self.is_result(member, |general| {
            let full = in_general(general);
            general.head.late = 0;
            let asks_more = full.is_regained || full.is_missed || full.wants_copy || full.conflict.is_some();
            full.stamps == merged.stamps && !asks_more
        }));
        Some(())
    }

    /// Returns whether a `step` succeeds on the stored collection, and leaves this head and this member.
    fn is_result(&self, member: Member<'_>, step: impl FnOnce(&mut Collection) -> bool) -> bool {
        let mut general = Collection::new();
        general.load(self.stored);
        let is_same = |it: Member<'_>| (it.value, it.stamp, it.tally) == (member.value, member.stamp, member.tally);
        step(&mut general) && general.head == *self.head && general.members.view().member(b"").is_some_and(is_same)
    }
}

impl Head {
    /// Returns whether the head of a later copy only names further writes, and has ended nothing more.
    #[inline]
    fn is_continued_by(&self, sent: &Self) -> bool {
        (sent.cleared, sent.born, sent.named) == (self.cleared, self.born, self.named)
            && (sent.expiry, sent.expiry_stamp, sent.extended) == (self.expiry, self.expiry_stamp, self.extended)
            && (sent.kept == self.kept
                || sent.kept_stamp() > self.kept_stamp().max(self.gone).max(self.cleared).max(self.expiry_stamp))
            && (sent.gone <= self.gone && sent.resent <= self.resent && sent.is_anew <= self.is_anew)
            && (sent.lacks.0.is_empty() && sent.lost.max(sent.dropped) == Time::ZERO)
            && self.latest.iter().all(|write| sent.latest.covers(write))
            && self.end().is_none_or(|end| end >= self.named)
    }
}

/// Returns the member of a short leaf that has only one.
#[inline(always)]
fn only_member(leaf: Leaf<'_>) -> Option<Member<'_>> {
    let packed = leaf.packed().next().filter(|it| it.span.end == leaf.0.len() && it.span.end <= LEAF_BYTES_MAX)?;
    Some(leaf.unpack(&packed))
}
