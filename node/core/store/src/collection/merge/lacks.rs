//! What is missing of a collection: how a piece reveals it, and how a whole copy brings it back.

use clock::{Stamp, Time};

use super::{Facts, Merged};
use crate::{
    collection::{
        Collection,
        head::{Head, Stamps, just_before},
        leaf::Member,
        order::Place,
        piece::{Content, Extent},
        staged::Staged,
    },
    knowledge::Source,
    records::Sabotage,
};

impl Collection {
    /// Notes the writes that a piece shows to be missing here.
    pub(super) fn find_lacks(&mut self, piece: &Content<'_>, before: &Head, facts: &Facts<'_>) {
        self.find_gap(piece, facts);
        if before.is_partial() && before.base < self.head.base && self.head.base <= self.head.gone {
            // Agreement: this node lacks patches, and a later fold ends that lack. The new base lies under `gone`.
            // Unless it is noted as missing, the base would be refused as a removed member.
            self.head.lack(self.head.base);
        }
        self.await_creation(piece, facts);
    }

    /// Notes the lacks that were not `known`. Replicas have to learn of a lack before they count its write as seen.
    pub(in crate::collection) fn note_new_lacks(&self, known: &Stamps, merged: &mut Merged) {
        merged.has_new_lack = self.head.lacks != *known;
        self.head.lacks.iter().filter(|stamp| !known.covers(*stamp)).for_each(|stamp| merged.note(stamp));
    }

    /// Notes a lack if the collection has ended here, but lives at a source that knows all that was forgotten here. Its
    /// members have only counted as seen, like the last writes of an incarnation that was forgotten.
    fn find_gap(&mut self, piece: &Content<'_>, facts: &Facts<'_>) {
        let (head, view) = (&mut self.head, self.members.view());
        if !view.is_empty() || !piece.is_whole() || head.is_lacking() || head.gone <= head.cleared {
            return;
        }
        let is_missing = |member: &Member<'_>| {
            let is_old = head.cleared < member.stamp && member.stamp <= head.gone && facts.has_seen(member.stamp);
            is_old && member.value.is_some() && view.member(&member.name).is_none()
        };
        if let Some(missing) =
            piece.leaf.members().find(is_missing).filter(|_| facts.source_is_as_current(Time::ZERO, head.gone))
        {
            head.lost = head.lost.max(missing.stamp.time);
        }
    }

    /// Hides the members while a creation arrives in pieces, if a forgotten delete may lie before it. Readers would see
    /// a mixture of both collections.
    fn await_creation(&mut self, piece: &Content<'_>, facts: &Facts<'_>) {
        let (sent, born) = (&piece.head, self.head.born);
        let is_awaited = matches!(piece.extent, Extent::Whole { to: Some(_), .. }) && {
            let may_be_deleted = born <= sent.gone && self.may_have_removed(sent.gone);
            let is_anew = || piece.leaf.members().all(|member| member.stamp > sent.gone);
            may_be_deleted && is_anew() && facts.is_behind(sent.gone.time) && facts.doubts(sent.gone)
        };
        let is_filled = || sent.named.time <= sent.lost || !facts.has_all_until(Time::ZERO.next());
        // The source has evicted the collection, but still has its own creation: an eviction keeps all members of a
        // write, or names the write in `lacks`.
        let is_kept = || {
            facts.sender.region == Some(sent.named.origin.region())
                && sent.is_lacking()
                && !sent.lacks.covers(sent.named)
                && piece.leaf.members().any(|member| member.stamp == sent.named)
        };
        let may_be_dropped = !piece.can_vouch() && facts.sender.source == Source::Region;
        if may_be_dropped && born == Stamp::ZERO && is_filled() && !facts.has_seen(sent.named) && !is_kept() {
            // Agreement: this node is empty or returns, and is filled from a region that has dropped the creation. That
            // region's `seen` will cover the creation, which would then pass for arrived. A source in this region names
            // all that it lacks.
            self.head.lack(sent.named);
        }
        if is_awaited && born < sent.named && !facts.has_seen(sent.named) {
            self.head.born = Stamp::ZERO;
        }
    }

    /// Notes the writes that the source has dropped, unless they were here `before` its piece.
    pub(super) fn take_lacks(&mut self, piece: &Content<'_>, before: &Head, facts: &Facts<'_>) {
        let (sent, ended) = (&piece.head, if piece.shape == self.members.shape { Stamp::ZERO } else { piece.head.top });
        let is_here = |stamp: Stamp| {
            // A creation arrives with all that its origin has written before.
            let is_born = stamp.origin == before.born.origin && stamp <= before.born;
            // A write stays: the base of `seen` also passes writes that never came. If one had come, it would show in
            // the head, or lie under `gone`.
            let may_have_come = !before.is_hollow() || stamp <= before.gone || facts.has_origin_watermark(stamp);
            facts.has_seen(stamp) && may_have_come
                || is_born
                || before.latest.covers(stamp) && facts.has_region_watermark(stamp)
        };
        // A write stays: a primary of this region sends a write and fails, and the only peer drops the write. No node
        // has it any more. Waiting for it would cost all the other members as well.
        let is_whole = !before.is_lacking() && before.born > self.head.cleared && !self.members.view().is_empty();
        let is_given_up = |stamp: Stamp| {
            is_whole && before.born < stamp && facts.own_region_if_only_peer() == Some(stamp.origin.region())
        };
        let lacked = sent.lacks.iter().filter(|stamp| *stamp > ended && !is_here(*stamp) && !is_given_up(*stamp));
        lacked.for_each(|stamp| self.head.lack(stamp));
    }

    /// Notes that the source may have dropped writes up to a time, unless they must have arrived from elsewhere.
    pub(super) fn take_lost(&mut self, piece: &Content<'_>, before: &Head, facts: &Facts<'_>, merged: &mut Merged) {
        let (head, sent @ &Head { lost, .. }) = (&mut self.head, &piece.head);
        if lost <= head.lost {
            return;
        }
        let is_served = head.born > head.cleared && !head.is_lacking() && !self.members.view().is_empty();
        if !facts.is_behind(lost) {
            // Agreement: this region returns, and the source has evicted a write of its own. A third region has it.
            return merged.is_missed |= is_served && head.resent.time <= lost && facts.is_behind_newcomer(lost);
        }
        // A write stays: a remainder takes over the source's floor. What it misses under that would pass for removed.
        let takes_floor = head.is_partial() && piece.is_unsure() && sent.gone > head.gone;
        let is_known = sent.latest.iter().chain([sent.top]).all(|it| before.latest.covers(it));
        let is_echo = is_known && sent.named <= before.named && !takes_floor;
        // The only peer has lost writes, and has forgotten nothing of the key early. Those writes can have ended only
        // members that are in doubt anyway, and no third region could send them.
        let is_settled = || piece.ends_only_seen || facts.sender.told.is_some_and(|told| told.is_settled(facts.key));
        let is_for_good = facts.own_region_if_only_peer().is_some() && is_settled();
        // A write stays: an eviction that keeps all members still hides them, by a `lost` right after `cleared`.
        let is_nominal = lost <= head.cleared.time.next();
        if is_served && (is_echo || is_for_good || is_nominal) {
            // The collection stays served, and is sent to all. A region that has the lost writes finds them missing in
            // that copy, and sends its own.
            merged.is_missed |= head.resent.time <= lost;
        } else {
            (head.lost, head.copied) = (lost, None);
            merged.has_lost = true;
        }
    }

    /// Returns whether a piece belongs to a whole copy that brings back what was dropped here.
    pub(super) fn adopts(&self, piece: &Content<'_>, staged: Option<&Staged>, facts: &Facts<'_>) -> bool {
        let (Extent::Whole { from, .. }, head) = (&piece.extent, &self.head) else { return false };
        let has_all = || {
            // Finality: the removal of a member under `gone` may be forgotten here. The copy would bring the member
            // back, unless its source has seen all up to `gone`.
            let has_old = piece.leaf.members().any(|member| member.oldest() <= head.gone)
                || staged.is_some_and(|staged| staged.has_any_until(head.gone));
            let needs_floor = (has_old || !head.lacks.0.is_empty()) && head.gone.time >= head.lost;
            let until = if needs_floor { head.gone } else { Stamp::last_at(head.lost) };
            // The copy of a remainder cannot bring what it leaves out. Those writes stay in `lacks`.
            let dropped = head.dropped_by(&piece.head);
            let mut lacks = head.lacks.iter().filter(|lacked| lacked.time > dropped);
            // Agreement: no watermark covers the last writes of a dead region. Those that have ended are not waited for.
            let after = dropped.max(just_before(head.cleared.time));
            // A write stays: the source must have seen each missing write. Its `latest` does not show that, since a
            // full node also notes the writes that it has passed over.
            lacks
                .all(|lacked| facts.source_has_seen(lacked) || piece.shape.is_patched() && piece.base() == Some(lacked))
                && facts.source_is_as_current(after, until)
        };
        let is_next = *from == Place::default() || head.copied.as_ref().is_some_and(|copied| from <= copied);
        // Agreement: two regions serve remainders of the same time, and an eviction has left a whole sum in only one.
        // The other has to adopt that sum.
        let is_held = |sent: &Member<'_>| {
            self.members.view().member(&sent.name).is_some_and(|held| held.is_same(sent)) && piece.is_all()
        };
        let has_older = || piece.leaf.members().any(|it| it.oldest().time <= head.dropped && !is_held(&it));
        let has_more = head.is_lacking()
            || piece.head.dropped < head.dropped
            || piece.head.dropped == head.dropped && head.dropped > Time::ZERO && has_older();
        // The first pieces of a staged copy were given up. With the others, readers of a remainder would get only a
        // part of the older members.
        let would_mix = !head.is_lacking() && staged.is_some_and(|staged| staged.is_given_up);
        let is_complete = || piece.has_source() && !would_mix && has_all();
        has_more && is_next && (facts.breaks(Sabotage::AnySource) || is_complete())
    }

    /// Notes how far a whole copy has come. At its end, the collection is whole again if it `adopts` the copy.
    pub(super) fn end_copy(&mut self, piece: &Content<'_>, to: Option<&Place>, adopts: bool, merged: &mut Merged) {
        let head = &mut self.head;
        merged.is_copying = to.is_some();
        if adopts && to.is_some() {
            head.copied = head.copied.take().max(to.cloned());
        } else if adopts {
            // Agreement: the mirrors need the completed collection whole, since its members have old stamps. They do
            // not if this node only suspected a loss: the members are then news to them as well.
            let dropped = head.dropped_by(&piece.head);
            merged.is_regained |= !head.lacks.0.is_empty() || head.dropped.max(dropped) > Time::ZERO;
            head.lost = head.lost.max(piece.head.lost);
            head.serve_after(dropped);
            merged.has_adopted = true;
        }
    }
}
