//! Merges a [piece](super::piece) into a collection. Pieces may arrive twice, late, and in any order.

use clock::{RegionId, Stamp, Time};
use smallvec::SmallVec;

use super::{
    Collection, ending,
    head::{Head, just_under, last_at},
    leaf::{Member, Unpacking},
    order::{Place, Shape},
    piece::{Content, Extent},
    staged::Staged,
    tally::Tally,
};
use crate::{
    limits::COLLECTION_ORIGINS_MAX,
    records::{Clash, Sabotage},
};

/// What the receiver and the source of a piece have seen of its slot.
pub(crate) trait Witness {
    /// Returns whether this rule is broken on purpose.
    fn breaks(&self, rule: Sabotage) -> bool;
    /// Returns whether the receiver copies the source, and so holds what the source holds.
    fn is_copy(&self) -> bool;
    /// Returns whether a stamp lies behind the frontier. A copy has that from its original, which may have forgotten it.
    fn is_settled(&self, stamp: Stamp) -> bool;
    /// Returns whether this write, or what has replaced it, has arrived at the receiver.
    fn has_seen(&self, stamp: Stamp) -> bool;
    /// Returns whether a watermark of the stamp's own origin has covered it. Unlike [`has_seen`](Self::has_seen), this
    /// ignores the base, which also covers regions that are unknown here.
    fn has_origin_watermark(&self, stamp: Stamp) -> bool;
    /// Returns the receiver's region if the source is its only peer. What the source has lost is then lost for good.
    fn own_region_if_only_peer(&self) -> Option<RegionId>;
    /// Returns whether a watermark of the stamp's region has covered it, from any origin of that region.
    fn has_region_watermark(&self, stamp: Stamp) -> bool;
    /// Returns whether all that other regions have written up to a time has arrived at the receiver.
    fn has_all_until(&self, time: Time) -> bool;
    /// As [`has_seen`](Self::has_seen), for the source.
    fn source_has_seen(&self, stamp: Stamp) -> bool;
    /// Returns whether the source has seen all that has arrived at the receiver, after a time and up to a stamp.
    fn source_is_as_current(&self, after: Time, until: Stamp) -> bool;
    /// Returns whether the source has seen some region further than the receiver, up to a time.
    fn is_behind(&self, until: Time) -> bool;
    /// Returns whether the source may have forgotten something up to a stamp that has ended a write of the receiver, and
    /// has not arrived there.
    fn doubts(&self, gone: Stamp) -> bool;
    /// Returns the floor of the slot if all writes of a piece have arrived before, and else zero. A key that a newcomer
    /// has created does not have that floor itself.
    fn floor_if_repeated(&self, sent: &Head) -> Stamp;
    /// Returns what becomes of a write to a member that is news, but lies under the key's floor. Only a source that has
    /// all of the collection `can_vouch` for it.
    fn judge_old(&self, name: &[u8], stamp: Stamp, floor: Stamp, can_vouch: bool) -> Verdict;
    /// Returns up to which time an origin's writes, up to its `latest`, are in doubt if the source has this floor and
    /// cannot send a whole copy.
    fn doubted_until(&self, latest: Stamp, gone: Stamp) -> Time;
    /// Returns what becomes of a write to a member that is missing at the source, and lies under the floor there.
    fn judge_unsent(&self, name: &[u8], stamp: Stamp, gone: Stamp) -> Verdict;
    /// Returns whether a write that is `held` and one that is `sent` were made without knowing of each other.
    fn are_concurrent(&self, held: Stamp, sent: Stamp) -> bool;
}

/// What becomes of a write that may be older than a forgotten removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is not older.
    Accepted,
    /// It is lost, as one of the last writes of a failed primary.
    Lost,
    /// A removal of this very member was forgotten, and may be the later change. The member is removed.
    Removed,
    /// That is unknown, so the collection is incomplete.
    Unknown,
}

/// What a merge has changed.
#[derive(Debug, Default)]
pub(crate) struct Merged {
    /// For each origin, the least and the greatest stamp that was new here.
    pub(crate) stamps: SmallVec<[[Stamp; 2]; 2]>,
    /// Whether anything has changed.
    pub(crate) has_changed: bool,
    /// Whether something has changed that no stamp stands for.
    pub(crate) is_regained: bool,
    /// Whether members were dropped that lie under the key's floor already. The end of the copy will not show that.
    pub(crate) has_dropped_old: bool,
    /// Whether the piece has a live member, or an expiry.
    pub(crate) shows_use: bool,
    /// Whether a copy has begun, and not ended.
    pub(crate) is_copying: bool,
    /// Whether news was refused.
    pub(crate) has_refused: bool,
    /// The time up to which members were dropped in doubt.
    pub(crate) doubted: Time,
    /// Whether another region has lost writes that will count as seen here.
    pub(crate) has_lost: bool,
    /// The stamps of a removal or a delete that was held, and of a new member that it has ended on arrival.
    pub(crate) ended: Option<(Stamp, Stamp)>,
    /// Whether a removal or a delete that had arrived before has ended a member. That was a newcomer's.
    pub(crate) has_ended_again: bool,
    /// Whether the source has missed a write or an expiry, and would not get it in any other way.
    pub(crate) is_missed: bool,
    /// Whether the source has dropped writes that are missing here, and were not known to be.
    pub(crate) has_new_lack: bool,
    /// Whether a whole copy has brought back what was dropped here.
    pub(crate) has_adopted: bool,
    /// Whether another region may have more of a [remainder](super::remainder).
    pub(crate) wants_copy: bool,
    /// The members that have to be [rewritten](Collection::rewrite), since other regions may have merged them otherwise.
    pub(crate) unsettled: Vec<Box<[u8]>>,
    /// The first conflict, with the stamp that was held and the one that was sent.
    pub(crate) conflict: Option<(Clash, Stamp, Stamp)>,
}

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

impl Merged {
    fn note_if_concurrent(&mut self, clash: Clash, held: Stamp, sent: Stamp, witness: &impl Witness) {
        if self.conflict.is_none() && witness.are_concurrent(held, sent) {
            self.conflict = Some((clash, held, sent));
        }
    }

    fn note_if_ended(&mut self, removal: Stamp, sent: Member<'_>, witness: &impl Witness) {
        if sent.value.is_some() && sent.stamp <= removal && !witness.has_seen(sent.stamp) {
            self.ended = Some(self.ended.map_or((removal, sent.stamp), |first| first.min((removal, sent.stamp))));
        }
    }

    /// Notes what a field that is `sent` meets, if either side has an expiry.
    fn note_field(&mut self, held: Member<'_>, sent: Member<'_>, witness: &impl Witness) {
        if held.value.is_none() {
            self.note_if_ended(held.stamp, Member { stamp: sent.oldest(), ..sent }, witness);
        }
        if [held, sent].into_iter().all(|member| !Tally::of(Some(member)).has_increments()) {
            self.note_if_concurrent(Clash::Member, held.stamp, sent.stamp, witness);
        }
    }

    /// Notes a member of which a write was taken as [removed](Verdict::Removed).
    fn note_removed(&mut self, name: &[u8], is_left: bool) {
        self.has_refused = true;
        if is_left {
            // Its tally keeps the removal.
            self.is_missed = true;
        } else {
            self.unsettled.push(name.into());
        }
    }

    pub(super) fn note(&mut self, stamp: Stamp) {
        match self.stamps.iter_mut().find(|[least, _]| least.origin == stamp.origin) {
            Some([least, greatest]) => (*least, *greatest) = (stamp.min(*least), stamp.max(*greatest)),
            None => self.stamps.push([stamp; 2]),
        }
    }
}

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

    /// Returns whether a removal that was forgotten up to `gone` may have ended a member that is here.
    fn may_have_removed(&self, gone: Stamp) -> bool {
        gone > self.head.cleared && self.members.has_any_until(gone.time)
    }

    /// Returns up to which time the members that were here `before` a piece are in doubt, if its source cannot send a
    /// whole copy.
    fn doubted_until(&self, piece: &Content<'_>, before: &Head, witness: &impl Witness) -> Time {
        let gone = piece.head.gone;
        if before.gone == gone && before.is_partial() && !witness.is_copy() {
            // An earlier piece has brought this floor.
            return Time::ZERO;
        }
        // The list of the latest writes may have been cut at the key's own floor.
        let is_cut = before.latest.0.len() >= COLLECTION_ORIGINS_MAX;
        let writes = before.latest.iter().chain(is_cut.then_some(gone));
        let until = writes.map(|write| witness.doubted_until(write, gone)).max().unwrap_or_default();
        let (floor, mut latest) = (gone.min(last_at(until)), Time::ZERO);
        if self.may_have_removed(floor) {
            let sent = by_name(piece, self.members.shape);
            self.members.view().changes(&Place::default(), (Time::ZERO, 0), |members| {
                for member in members.filter(|member| may_show(*member) && member.oldest() <= floor) {
                    let terms = Tally::of(Some(member)).terms_in_doubt(&Tally::of(sent(&member.name)), floor);
                    latest = terms.iter().fold(latest, |latest, term| latest.max(term.time));
                }
                true
            });
        }
        latest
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

    /// Lets an expiry take effect that has passed before the creation that a piece names, if nothing can have extended
    /// it. Otherwise the expiry of the new collection would bring back the members of the old one.
    fn end_if_expired(&mut self, piece: &Content<'_>, witness: &impl Witness, merged: &mut Merged) {
        let sent = &piece.head;
        let Some(end) = self.head.end().filter(|end| sent.cleared < *end && *end < sent.named) else { return };
        if piece.is_small_creation() && end <= sent.gone || !witness.is_copy() && witness.has_all_until(end.time) {
            self.clear(end);
            // The source has never had the old collection. Other regions may take its expiry before they end that.
            merged.is_missed = sent.gone < end;
        }
    }

    /// Merges the shape, and what has ended.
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
        head.resent = head.resent.max(sent.resent);
        head.is_anew |= sent.is_anew && sent.cleared == head.cleared;
    }

    /// Merges the expiry. Like a member, it may have ended with a key that one end has forgotten since.
    fn merge_expiry(&mut self, piece: &Content<'_>, witness: &impl Witness, merged: &mut Merged) {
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

    /// Notes a lack if the collection has ended here, but lives at a source that knows all that was forgotten here. Its
    /// members have only counted as seen, like the last writes of an incarnation that was forgotten.
    fn find_gap(&mut self, piece: &Content<'_>, witness: &impl Witness) {
        let (head, view) = (&mut self.head, self.members.view());
        if !view.is_empty() || !piece.is_whole() || witness.is_copy() || head.is_lacking() || head.gone <= head.cleared
        {
            return;
        }
        let is_missing = |member: &Member<'_>| {
            let is_old = head.cleared < member.stamp && member.stamp <= head.gone && witness.has_seen(member.stamp);
            is_old && member.value.is_some() && view.member(&member.name).is_none()
        };
        if let Some(missing) =
            piece.leaf.members().find(is_missing).filter(|_| witness.source_is_as_current(Time::ZERO, head.gone))
        {
            head.lost = head.lost.max(missing.stamp.time);
        }
    }

    /// Hides the members while a creation arrives in pieces, if a forgotten delete may lie before it. Readers would see
    /// a mixture of both collections.
    fn await_creation(&mut self, piece: &Content<'_>, witness: &impl Witness) {
        let (sent, born) = (&piece.head, self.head.born);
        let is_awaited = match piece.extent {
            Extent::Whole { to: Some(_), .. } => {
                let may_be_deleted = born <= sent.gone && self.may_have_removed(sent.gone);
                let is_anew = || piece.leaf.members().all(|member| member.stamp > sent.gone);
                may_be_deleted && is_anew() && witness.is_behind(sent.gone.time) && witness.doubts(sent.gone)
            }
            // The original does not serve the collection either.
            Extent::Partial | Extent::Unsure => witness.is_copy(),
            Extent::Whole { to: None, .. } | Extent::Changes => false,
        };
        let is_first = !witness.is_copy() && born == Stamp::ZERO && !witness.has_all_until(Time::ZERO.next());
        if is_first && matches!(piece.extent, Extent::Partial | Extent::Unsure) && !witness.has_seen(sent.named) {
            // This node copies one that has dropped the creation, and that will claim to have seen it.
            self.head.lack(sent.named);
        }
        if is_awaited && born < sent.named && !witness.has_seen(sent.named) {
            self.head.born = Stamp::ZERO;
        }
    }

    /// Notes the writes that the source has dropped, unless they were here `before` its piece.
    fn take_lacks(&mut self, sent: &Head, before: &Head, witness: &impl Witness) {
        let is_here = |stamp: Stamp| {
            // A creation arrives with all that its origin has written before.
            let is_born = stamp.origin == before.born.origin && stamp <= before.born;
            // A write that has arrived has left a trace, or else a floor.
            let may_have_come = !before.is_hollow() || stamp <= before.gone || witness.has_origin_watermark(stamp);
            witness.has_seen(stamp) && may_have_come
                || is_born
                || before.latest.covers(stamp) && witness.has_region_watermark(stamp)
        };
        // The last write of a failed primary is lost then. Waiting for it would cost all the other members as well.
        let is_whole = !before.is_lacking() && before.born > self.head.cleared && !self.members.view().is_empty();
        let is_given_up = |stamp: Stamp| {
            is_whole && before.born < stamp && witness.own_region_if_only_peer() == Some(stamp.origin.region())
        };
        let lacked = sent.lacks.iter().filter(|stamp| !is_here(*stamp) && !is_given_up(*stamp));
        lacked.for_each(|stamp| self.head.lack(stamp));
    }

    /// Notes that the source may have dropped writes up to a time, unless they must have arrived from elsewhere.
    fn take_lost(&mut self, piece: &Content<'_>, before: &Head, witness: &impl Witness, merged: &mut Merged) {
        let (head, sent @ &Head { lost, .. }) = (&mut self.head, &piece.head);
        if lost <= head.lost || !(witness.is_copy() && head.born <= head.cleared || witness.is_behind(lost)) {
            return;
        }
        let is_served = head.born > head.cleared && !head.is_lacking() && !self.members.view().is_empty();
        let is_echo =
            sent.latest.iter().chain([sent.top]).all(|it| before.latest.covers(it)) && sent.named <= before.named;
        // Such writes have ended only members that are in doubt anyway.
        let is_for_good = piece.ends_only_seen && witness.own_region_if_only_peer().is_some();
        if is_served && (is_echo || is_for_good) && !witness.is_copy() {
            // Nothing is waited for. A region that has more answers a copy with its own.
            merged.is_missed |= head.resent.time <= lost;
        } else {
            (head.lost, head.copied) = (lost, None);
            merged.has_lost = !witness.is_copy();
        }
    }

    /// Returns whether a piece belongs to a whole copy that brings back what was dropped here.
    fn adopts(&self, piece: &Content<'_>, staged: Option<&Staged>, witness: &impl Witness) -> bool {
        let (Extent::Whole { from, .. }, head) = (&piece.extent, &self.head) else { return false };
        let has_all = || {
            // The removal of such a member may be forgotten here.
            let has_old = piece.leaf.members().any(|member| member.oldest() <= head.gone)
                || staged.is_some_and(|staged| staged.has_any_until(head.gone));
            let needs_floor = (has_old || !head.lacks.0.is_empty()) && head.gone.time >= head.lost;
            let until = if needs_floor { head.gone } else { last_at(head.lost) };
            // What a remainder leaves out stays missing.
            let dropped = head.dropped_by(&piece.head);
            let mut lacks = head.lacks.iter().filter(|lacked| lacked.time > dropped);
            let is_sent = |lacked| witness.source_has_seen(lacked) || piece.head.latest.iter().any(|it| it == lacked);
            lacks.all(is_sent) && witness.source_is_as_current(dropped, until)
        };
        let is_next = *from == Place::default() || head.copied.as_ref().is_some_and(|copied| from <= copied);
        // An eviction keeps whole sums, so a remainder may have more than another one of the same time.
        let has_older = || piece.leaf.members().any(|member| member.oldest().time <= head.dropped);
        let has_more = head.is_lacking()
            || piece.head.dropped < head.dropped
            || piece.head.dropped == head.dropped && head.dropped > Time::ZERO && has_older();
        // Readers of a remainder would get a part of the older members.
        let would_mix = !head.is_lacking() && staged.is_some_and(|staged| staged.is_given_up);
        has_more && is_next && (witness.is_copy() || witness.breaks(Sabotage::AnySource) || !would_mix && has_all())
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
        if !self.may_have_removed(gone) {
            return;
        }
        let (shape, sent, mut ended) = (self.members.shape, by_name(piece, self.members.shape), Vec::new());
        let look = |members: Unpacking<'_>| {
            let mut is_in_range = true;
            for member in members {
                let spot = order.spot(&member.name, &[]);
                let is_before_end = to.is_none_or(|to| spot < to.spot());
                is_in_range &= is_before_end;
                if !(is_before_end && spot >= from.spot() && may_show(member) && member.oldest() <= gone) {
                    continue;
                }
                let mut tally = Tally::of(Some(member));
                let terms = tally.terms_in_doubt(&Tally::of(sent(&member.name)), gone);
                // The field may have lapsed at a source that has not seen its extension.
                let knows_expiry = tally.expiry_stamp().is_none_or(|stamp| witness.source_has_seen(stamp));
                let was_held = |term: &Stamp| term.time > piece.head.dropped && witness.source_has_seen(*term);
                let known = terms.iter().copied().filter(|it| witness.is_copy() || knows_expiry && was_held(it)).max();
                let mut removed = known;
                for term in terms.into_iter().filter(|term| Some(*term) > known) {
                    match witness.judge_unsent(&member.name, term, gone) {
                        Verdict::Accepted => {}
                        Verdict::Removed => removed = removed.max(Some(term)),
                        Verdict::Lost | Verdict::Unknown => merged.doubted = merged.doubted.max(term.time),
                    }
                }
                if let Some(removed) = removed {
                    tally.remove_until(removed);
                    if Some(removed) > known {
                        merged.note_removed(&member.name, tally.terms().next().is_some());
                    }
                    let is_left = member.stamp > gone || tally.terms().next().is_some();
                    ended.push((member.name.to_vec(), tally.write(shape).filter(|_| is_left)));
                }
            }
            is_in_range
        };
        self.members.view().changes(from, (Time::ZERO, 0), look);
        merged.is_regained |= !ended.is_empty();
        merged.has_dropped_old |= !ended.is_empty() && gone <= self.head.gone;
        for (name, rest) in ended {
            _ = match rest {
                Some(rest) => self.members.set(rest.member(&name)),
                None => self.members.forget(&name),
            };
        }
    }

    /// Takes back a delete in a copy, if the original has forgotten it and then accepted a newcomer's older members.
    /// The delete may also be an expiry that the original has not carried out yet, so call this before merging that.
    fn undo_forgotten_delete(&mut self, piece: &Content<'_>, witness: &impl Witness) {
        let (sent, cleared) = (&piece.head, self.head.cleared);
        let is_old = cleared <= sent.gone || witness.is_settled(cleared);
        let is_forgotten = witness.is_copy() && piece.can_vouch() && sent.cleared < cleared && is_old;
        if is_forgotten && piece.leaf.members().any(|member| member.value.is_some() && member.stamp <= cleared) {
            self.head.cleared = sent.cleared;
        }
    }

    fn merge_members(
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
        if member.stamp.time <= dropped {
            // A write that was dropped here may have removed it. A whole copy will tell.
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
                // A newcomer's older member has taken the place of this one, whose removal is forgotten.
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
                let verdict = judge_old(&mut self.head, &member.name, member.stamp, can_vouch, witness, merged);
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
        let (held, is_lacking) = (Tally::of(self.members.view().member(&member.name)), head.is_lacking());
        // A field that is missing here may have lapsed before its extension has arrived.
        let extension = sent.expiry_stamp().filter(|stamp| member.value.is_some() && !witness.has_seen(*stamp));
        let mut is_removed = false;
        let unknown = if head.lacks.0.is_empty() { gone.min(last_at(dropped)) } else { last_at(dropped) };
        if dropped > Time::ZERO && !sent.terms_in_doubt(&held, unknown).is_empty() {
            // A write that was dropped here may have ended a part of the sum. A whole copy will tell.
            let is_news = |write: &Stamp| !witness.has_seen(*write) && held.writes().all(|known| known != *write);
            return sent.writes().filter(is_news).for_each(|write| head.lack(write));
        }
        for term in sent.terms_in_doubt(&held, gone) {
            let news = Some(term).filter(|term| !witness.has_seen(*term)).or(extension);
            if is_lacking {
                // It may only have been dropped. A whole copy will tell, unless every region has seen what is forgotten.
                if !(term.time <= head.lost && witness.is_settled(gone)) {
                    head.lack(term);
                }
            } else if let Some(news) = news {
                match judge_old(head, &member.name, news, can_vouch, witness, merged) {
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
        let is_old = !is_left && joined.writes().all(|write| write <= gone && witness.has_seen(write));
        if joined == held || held == Tally::default() && is_old && !is_kept {
            return;
        }
        joined.missing().into_iter().for_each(|value| head.lack(value));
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
            // Earlier pieces may have dropped members, which the copies of this node still hold.
            let has_earlier = matches!(&piece.extent, Extent::Whole { from, .. } if *from != Place::default());
            merged.is_regained |= has_earlier && piece.head.gone > head.gone;
            head.gone = head.gone.max(piece.head.gone);
        }
        if adopts && to.is_some() {
            head.copied = head.copied.take().max(to.cloned());
        } else if adopts {
            // A key that only may have been dropped is new to the copies of this node as well.
            merged.is_regained |= !head.lacks.0.is_empty() || head.dropped > Time::ZERO;
            head.lost = head.lost.max(piece.head.lost);
            head.serve_after(head.dropped_by(&piece.head));
            merged.has_adopted = true;
        }
    }
}

/// Returns a search for the members of a piece, as far as it has this shape.
fn by_name<'a>(piece: &Content<'a>, shape: Shape) -> impl Fn(&[u8]) -> Option<Member<'a>> {
    let mut sent: Vec<_> = piece.leaf.members().filter(|_| piece.shape == shape).collect();
    sent.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    move |name| sent.binary_search_by(|it| (*it.name).cmp(name)).ok().map(|index| sent[index])
}

/// Returns whether readers see a member, or may again: a field that has lapsed may come back.
fn may_show(member: Member<'_>) -> bool {
    member.value.is_some() || ending::is_in(member.tally)
}

/// Returns what becomes of a write that is news, but lies under the key's floor. Notes a lack if that is unknown.
fn judge_old(
    head: &mut Head,
    name: &[u8],
    stamp: Stamp,
    can_vouch: bool,
    witness: &impl Witness,
    merged: &mut Merged,
) -> Verdict {
    let verdict = witness.judge_old(name, stamp, head.gone, can_vouch);
    if verdict == Verdict::Unknown {
        head.lack(stamp);
    }
    merged.has_refused |= verdict != Verdict::Accepted;
    // A copy of this node may still hold a removal of the member.
    merged.is_regained |= verdict == Verdict::Accepted;
    verdict
}
