//! Merges a [piece](super::piece) into a collection. Pieces may arrive twice, late, and in any order.

use clock::{Stamp, Time};
use smallvec::SmallVec;

use super::{
    Collection,
    leaf::Leaf,
    order::Place,
    piece::{Content, Extent},
};

/// What the receiver and the source of a piece have seen of its slot.
pub(in crate::store) trait Witness {
    /// Returns whether the receiver copies the source, and so holds what the source holds.
    fn is_copy(&self) -> bool;
    /// Returns whether this write, or what has replaced it, has arrived at the receiver.
    fn has_seen(&self, stamp: Stamp) -> bool;
    /// The same for the source.
    fn source_has_seen(&self, stamp: Stamp) -> bool;
    /// Returns whether the source has seen all that has arrived at the receiver, up to a time.
    fn source_knows(&self, until: Time) -> bool;
    /// Returns whether the source may have forgotten something up to a time that has ended a write of the receiver, and
    /// has not arrived there.
    fn doubts(&self, until: Time) -> bool;
    /// Returns what becomes of a write that is news, but lies under the key's floor at this time. Only a source
    /// that has all of the collection `can_vouch` for it.
    fn judge_old(&self, stamp: Stamp, floor: Time, can_vouch: bool) -> Verdict;
}

/// What becomes of a write that may be older than a forgotten removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Verdict {
    /// It is not older.
    Accepted,
    /// It is lost, as one of the last writes of a failed primary.
    Lost,
    /// That is unknown, so the collection is incomplete.
    Unknown,
}

/// What a merge has changed.
#[derive(Debug, Default)]
pub(in crate::store) struct Merged {
    /// For each origin, the least and the greatest stamp that was new here.
    pub(in crate::store) stamps: SmallVec<[[Stamp; 2]; 2]>,
    /// Whether anything has changed.
    pub(in crate::store) has_changed: bool,
    /// Whether something has changed that no stamp stands for.
    pub(in crate::store) is_regained: bool,
    /// Whether the piece has a live member, or an expiry.
    pub(in crate::store) shows_use: bool,
    /// Whether a copy has begun, and not ended.
    pub(in crate::store) is_copying: bool,
    /// Whether news was refused.
    pub(in crate::store) has_refused: bool,
    /// Whether the members were dropped in doubt.
    pub(in crate::store) has_doubted: bool,
}

impl Merged {
    fn note(&mut self, stamp: Stamp) {
        match self.stamps.iter_mut().find(|[least, _]| least.origin == stamp.origin) {
            Some([least, greatest]) => (*least, *greatest) = (stamp.min(*least), stamp.max(*greatest)),
            None => self.stamps.push([stamp; 2]),
        }
    }
}

impl Collection {
    /// Merges the content of a piece.
    pub(in crate::store) fn merge(&mut self, piece: &Content<'_>, witness: &impl Witness) -> Merged {
        let (sent, before) = (&piece.head, self.head.clone());
        let mut merged = Merged { shows_use: sent.expiry.is_some(), ..Merged::default() };
        self.merge_head(piece);
        let (adopts, lacks) = (self.adopts(piece, witness), self.head.lacks.clone());
        let is_ours = piece.shape == self.members.shape;
        match &piece.extent {
            Extent::Whole { from, to } if is_ours => self.drop_missing(piece, from, to.as_ref(), witness, &mut merged),
            Extent::Unsure if self.members.has_any_until(sent.gone.time) && witness.doubts(sent.gone.time) => {
                merged.has_doubted = true;
            }
            _ => {}
        }
        if is_ours {
            self.merge_members(piece, adopts, witness, &mut merged);
        }
        sent.lacks.iter().filter(|stamp| !witness.has_seen(*stamp)).for_each(|stamp| self.head.lack(stamp));
        sent.latest.iter().filter(|stamp| self.head.note(*stamp)).for_each(|stamp| merged.note(stamp));
        if merged.has_doubted {
            self.drop_members();
        } else if let Extent::Whole { to, .. } = &piece.extent {
            self.end_copy(piece, to.as_ref(), adopts && self.head.lacks == lacks, &mut merged);
        }
        if sent.born > self.head.born {
            self.head.born = sent.born;
            merged.note(sent.born);
        }
        merged.has_changed = merged.is_regained || !merged.stamps.is_empty() || self.head != before;
        merged
    }

    /// Merges the shape, what has ended, and the expiry.
    fn merge_head(&mut self, piece: &Content<'_>) {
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
        if sent.expiry_stamp > head.expiry_stamp.max(head.cleared) {
            (head.expiry_stamp, head.expiry) = (sent.expiry_stamp, sent.expiry);
        }
    }

    /// Returns whether a piece belongs to a whole copy that brings back what was dropped here.
    fn adopts(&self, piece: &Content<'_>, witness: &impl Witness) -> bool {
        let (Extent::Whole { from, .. }, head) = (&piece.extent, &self.head) else { return false };
        let has_all = || {
            // The removal of such a member may be forgotten here.
            let has_old = piece.leaf.members().any(|member| member.stamp <= head.gone);
            let until = if has_old || !head.lacks.0.is_empty() { head.gone.time.max(head.lost) } else { head.lost };
            head.lacks.iter().all(|stamp| witness.source_has_seen(stamp)) && witness.source_knows(until)
        };
        let is_next = *from == Place::default() || head.copied.as_ref().is_some_and(|copied| from <= copied);
        head.is_lacking() && is_next && (witness.is_copy() || has_all())
    }

    /// Drops the members in the range of a whole copy that the source has removed and forgotten.
    fn drop_missing(
        &mut self,
        piece: &Content<'_>,
        from: &Place,
        to: Option<&Place>,
        witness: &impl Witness,
        merged: &mut Merged,
    ) {
        let (gone, order) = (piece.head.gone, self.members.shape.order());
        if gone <= self.head.cleared || !self.members.has_any_until(gone.time) {
            return;
        }
        let mut sent: Vec<_> = piece.leaf.packed().map(|packed| packed.name).collect();
        sent.sort_unstable();
        let mut missing = Vec::new();
        let look = |leaf: Leaf<'_>| {
            let mut is_in_range = true;
            for member in leaf.members() {
                let spot = order.spot(member.name, &[]);
                let is_before_end = to.is_none_or(|to| spot < to.spot());
                is_in_range &= is_before_end;
                let is_old = member.value.is_some() && member.stamp <= gone;
                if is_old && is_before_end && spot >= from.spot() && sent.binary_search(&member.name).is_err() {
                    missing.push((member.name.to_vec(), member.stamp));
                }
            }
            is_in_range
        };
        self.members.view().named.walk(from.spot(), |_| true, look);
        for (name, stamp) in missing {
            if witness.is_copy() || witness.source_has_seen(stamp) {
                merged.is_regained |= self.members.forget(&name);
            } else {
                merged.has_doubted = merged.has_doubted || witness.doubts(gone.time);
            }
        }
    }

    fn merge_members(&mut self, piece: &Content<'_>, adopts: bool, witness: &impl Witness, merged: &mut Merged) {
        let (cleared, can_vouch) = (self.head.cleared, !matches!(piece.extent, Extent::Partial | Extent::Unsure));
        for member in piece.leaf.members().filter(|member| member.stamp > cleared) {
            merged.shows_use |= member.value.is_some();
            let is_accepted = match self.members.view().member(member.name) {
                Some(held) => member.stamp > held.stamp,
                None if member.stamp > self.head.gone || adopts || witness.is_copy() => true,
                None if member.value.is_none() || witness.has_seen(member.stamp) => false,
                None => {
                    let verdict = witness.judge_old(member.stamp, self.head.gone.time, can_vouch);
                    if verdict == Verdict::Unknown {
                        self.head.lack(member.stamp);
                    }
                    merged.has_refused |= verdict != Verdict::Accepted;
                    verdict == Verdict::Accepted
                }
            };
            if is_accepted {
                self.members.set(member);
                self.head.note(member.stamp);
                merged.note(member.stamp);
            }
        }
    }

    /// Notes how far a whole copy has come. At its end, the collection is whole again if it `adopts` the copy.
    fn end_copy(&mut self, piece: &Content<'_>, to: Option<&Place>, adopts: bool, merged: &mut Merged) {
        let head = &mut self.head;
        merged.is_copying = to.is_some();
        if to.is_none() {
            head.gone = head.gone.max(piece.head.gone);
        }
        if adopts && to.is_some() {
            head.copied = head.copied.take().max(to.cloned());
        } else if adopts {
            // A key that only may have been dropped is new to the copies of this node as well.
            merged.is_regained |= !head.lacks.0.is_empty();
            (head.lacks, head.lost, head.copied) = Default::default();
        }
    }
}
