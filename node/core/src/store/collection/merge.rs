//! Merges a [piece](super::piece) into a collection. Pieces may arrive twice, late, and in any order.

use clock::{Stamp, Time};
use smallvec::SmallVec;

use super::{
    Collection,
    head::Head,
    leaf::{Member, Unpacking},
    order::{Place, Shape},
    piece::{Content, Extent},
    tally::Tally,
};
use crate::store::records::Clash;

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
    /// Returns whether a write that is `held` and one that is `sent` were made without knowing of each other.
    fn are_concurrent(&self, held: Stamp, sent: Stamp) -> bool;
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
    /// The first conflict, with the stamp that was held and the one that was sent.
    pub(in crate::store) conflict: Option<(Clash, Stamp, Stamp)>,
}

impl Merged {
    fn note_if_concurrent(&mut self, clash: Clash, held: Stamp, sent: Stamp, witness: &impl Witness) {
        if self.conflict.is_none() && witness.are_concurrent(held, sent) {
            self.conflict = Some((clash, held, sent));
        }
    }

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
        if sent.cleared > before.cleared && self.members.shape == Shape::Counter {
            let last = Tally::of(self.members.view().member(b"")).straddling(sent.cleared);
            last.into_iter().for_each(|last| merged.note_if_concurrent(Clash::Increment, last, sent.top, witness));
        }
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
            self.drop_in_doubt(sent.gone);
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
        head.is_anew |= sent.is_anew && sent.cleared == head.cleared;
        if sent.expiry_stamp > head.cleared && (sent.expiry_stamp, sent.extended) > (head.expiry_stamp, head.extended) {
            (head.expiry_stamp, head.extended, head.expiry) = (sent.expiry_stamp, sent.extended, sent.expiry);
        }
    }

    /// Returns whether a piece belongs to a whole copy that brings back what was dropped here.
    fn adopts(&self, piece: &Content<'_>, witness: &impl Witness) -> bool {
        let (Extent::Whole { from, .. }, head) = (&piece.extent, &self.head) else { return false };
        let has_all = || {
            // The removal of such a member may be forgotten here.
            let has_old = piece.leaf.members().any(|member| member.oldest() <= head.gone);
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
        let mut sent: Vec<_> = piece.leaf.members().collect();
        sent.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        let (shape, mut ended) = (self.members.shape, Vec::new());
        let look = |members: Unpacking<'_>| {
            let mut is_in_range = true;
            for member in members {
                let spot = order.spot(&member.name, &[]);
                let is_before_end = to.is_none_or(|to| spot < to.spot());
                is_in_range &= is_before_end;
                if !(is_before_end && spot >= from.spot() && member.value.is_some() && member.oldest() <= gone) {
                    continue;
                }
                let there = sent.binary_search_by(|it| it.name.cmp(&member.name)).ok().map(|index| sent[index]);
                let mut tally = Tally::of(Some(member));
                let terms = tally.terms_in_doubt(&Tally::of(there), gone);
                let is_known = |term: &Stamp| witness.is_copy() || witness.source_has_seen(*term);
                let removed = terms.iter().copied().filter(is_known).max();
                merged.has_doubted |= terms.iter().any(|term| Some(*term) > removed) && witness.doubts(gone.time);
                if let Some(removed) = removed {
                    tally.remove_until(removed);
                    let is_left = member.stamp > gone || tally.terms().next().is_some();
                    ended.push((member.name.to_vec(), tally.write(shape).filter(|_| is_left)));
                }
            }
            is_in_range
        };
        self.members.view().changes(from, (Time::ZERO, 0), look);
        merged.is_regained |= !ended.is_empty();
        for (name, rest) in ended {
            _ = match rest {
                Some(rest) => self.members.set(rest.member(&name)),
                None => self.members.forget(&name),
            };
        }
    }

    fn merge_members(&mut self, piece: &Content<'_>, adopts: bool, witness: &impl Witness, merged: &mut Merged) {
        let (cleared, can_vouch) = (self.head.cleared, !matches!(piece.extent, Extent::Partial | Extent::Unsure));
        let gone = if adopts || witness.is_copy() { Stamp::ZERO } else { self.head.gone };
        for member in piece.leaf.members().filter(|member| member.stamp > cleared) {
            merged.shows_use |= member.value.is_some();
            let is_accepted = match self.members.view().member(&member.name) {
                held if !member.tally.is_empty() || held.is_some_and(|held| !held.tally.is_empty()) => {
                    self.merge_tally(member, (gone, can_vouch), witness, merged);
                    false
                }
                Some(held) => {
                    let are_removals = held.value.is_none() && member.value.is_none();
                    let clash = if are_removals { Clash::Removal } else { Clash::Member };
                    merged.note_if_concurrent(clash, held.stamp, member.stamp, witness);
                    (member.stamp, member.value.is_none()) > (held.stamp, held.value.is_none())
                }
                None if member.stamp > gone => true,
                None if member.value.is_none() || witness.has_seen(member.stamp) => false,
                None => judge_old(&mut self.head, member.stamp, can_vouch, witness, merged) == Verdict::Accepted,
            };
            if is_accepted {
                self.members.set(member);
                self.head.note(member.stamp);
                merged.note(member.stamp);
            }
        }
    }

    /// Merges a member that has increments, here or at its source. A removal up to `gone` may have ended some of them.
    fn merge_tally(
        &mut self,
        member: Member<'_>,
        (gone, can_vouch): (Stamp, bool),
        witness: &impl Witness,
        merged: &mut Merged,
    ) {
        let (head, mut sent) = (&mut self.head, Tally::of(Some(member)));
        sent.clear(head.cleared);
        let (held, is_lacking) = (Tally::of(self.members.view().member(&member.name)), head.is_lacking());
        for term in sent.terms_in_doubt(&held, gone) {
            if is_lacking {
                // It may only have been dropped. A whole copy will tell.
                head.lack(term);
            } else if witness.has_seen(term) {
                sent.remove_until(term);
            } else if judge_old(head, term, can_vouch, witness, merged) == Verdict::Lost {
                return;
            }
        }
        if let Some((last, reset)) = sent.reset().and_then(|reset| Some((held.straddling(reset)?, reset))) {
            merged.note_if_concurrent(Clash::Increment, last, reset, witness);
        } else if let Some((last, reset)) = held.reset().and_then(|reset| Some((sent.straddling(reset)?, reset))) {
            merged.note_if_concurrent(Clash::Increment, reset, last, witness);
        }
        let mut joined = held.clone();
        joined.join(sent);
        let is_forgotten = held == Tally::default() && member.stamp <= gone && joined.terms().next().is_none();
        if joined == held || is_forgotten {
            return;
        }
        for write in joined.writes().filter(|write| !held.writes().any(|known| known == *write)) {
            head.note(write);
            merged.note(write);
        }
        let written = joined.write(self.members.shape);
        written.into_iter().for_each(|written| _ = self.members.set(written.member(&member.name)));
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

/// Returns what becomes of a write that is news, but lies under the key's floor. Notes a lack if that is unknown.
fn judge_old(head: &mut Head, stamp: Stamp, can_vouch: bool, witness: &impl Witness, merged: &mut Merged) -> Verdict {
    let verdict = witness.judge_old(stamp, head.gone.time, can_vouch);
    if verdict == Verdict::Unknown {
        head.lack(stamp);
    }
    merged.has_refused |= verdict != Verdict::Accepted;
    verdict
}
