//! A mirror takes the pieces of its original as they are. It is a replica, the new owner of a slot, or the loader of a
//! snapshot. Nothing here asks what a node has seen.
//!
//! Pieces arrive in the order in which they were cut, so each is later than what is held. The mirror takes each head
//! and each member as it is sent. Three things of its own outlast a piece:
//!
//! - What it has evicted stays missing, until the original has sent all live members again.
//! - Its removed members stay until it forgets them itself, so its traces and floors account for all of them.
//! - A fold that it has made before its original stays.

use clock::{Origin, Stamp, Time};

use super::{
    Collection,
    head::Head,
    leaf::Member,
    merge::Merged,
    order::Place,
    piece::{Content, Extent, Range},
    staged::Staged,
    tally::Tally,
};

impl Collection {
    /// Takes a piece of the original, and the members that are `staged` with it.
    pub(crate) fn mirror(&mut self, piece: &Content<'_>, staged: Option<Staged>) -> Merged {
        let (before, sent) = (self.head.clone(), &piece.head);
        let mut merged = Merged { shows_use: sent.expiry.is_some(), ..Merged::default() };
        if piece.shape.is_patched() {
            self.fold_as_sent(piece);
        }
        if piece.shape != self.members.shape {
            self.members.reset(piece.shape);
            self.head.base = Stamp::ZERO;
        }
        self.clear(sent.cleared);
        if piece.is_small_creation() && self.members.has_endings {
            // A write stays: a creation leaves out the fields that have lapsed. Other regions may lack their expiry.
            self.expire_fields(sent.top.time, usize::MAX, false);
        }

        let end = staged.as_ref().map(|staged| staged.end().clone());
        let range = piece.live_range().map(|(from, to)| (from, end.as_ref().or(to)));
        self.head = self.head.mirrored(piece, range);
        if let Some(staged) = staged {
            self.take_staged(staged, &mut merged);
        } else {
            range.into_iter().for_each(|range| self.drop_unsent(piece, range, &mut merged));
            self.take_members(piece, &mut merged);
        }
        self.settle_base(&before, sent);
        merged.is_copying = range.is_some_and(|(_, to)| to.is_some());
        self.compare_with(&before, &mut merged);
        merged
    }

    /// Drops the live members in a range that a piece does not name.
    fn drop_unsent(&mut self, piece: &Content<'_>, (from, to): Range<'_>, merged: &mut Merged) {
        let view = self.members.view();
        let is_live_here = |sent: &Member<'_>| view.member(&sent.name).is_some_and(|held| held.value.is_some());
        // A queue that runs empty again and again has many removed members, which need no visit.
        if view.is_empty() || piece.leaf.members().filter(is_live_here).count() == view.len() {
            return;
        }
        let (sent, mut unsent) = (piece.by_name(piece.shape), Vec::new());
        view.visit_range(from, to, |held| {
            unsent.extend((held.value.is_some() && sent(&held.name).is_none()).then(|| held.name.to_vec()));
        });
        merged.is_regained_at_once |= !unsent.is_empty();
        unsent.iter().for_each(|name| _ = self.members.forget(name));
    }

    /// Puts the members of a piece in the place of those that are held.
    fn take_members(&mut self, piece: &Content<'_>, merged: &mut Merged) {
        let Self { head, members } = self;
        if let Some(stamps) = members.adopt(piece.leaf, head.cleared.max(head.base)) {
            merged.shows_use = true;
            return stamps.into_iter().for_each(|stamp| merged.note(stamp));
        }
        members.view().prefetch(piece.leaf);
        let has_ended =
            |sent: &Member<'_>| sent.stamp <= head.cleared || sent.stamp == head.base && !sent.name.is_empty();
        for sent in piece.leaf.members().filter(|sent| !has_ended(sent)) {
            merged.shows_use |= sent.value.is_some();
            let (held, found) = members.find(&sent.name);
            if held.is_none_or(|held| !held.is_same(&sent)) {
                merged.note_replaced(held, sent);
                members.set_over(sent, found);
            }
        }
    }

    /// Takes the members of the first pieces of a copy. Only the members that were held before take time.
    fn take_staged(&mut self, staged: Staged, merged: &mut Merged) {
        let (view, end) = (self.members.view(), staged.end().clone());
        let (mut members, stamps) = staged.finish(self.members.touched);
        view.visit_range(&Place::default(), Some(&end), |held| {
            if held.value.is_none() && members.view().member(&held.name).is_none() {
                members.set(held);
            }
        });
        view.visit_range(&end, None, |held| _ = members.set(held));
        (merged.is_regained_at_once, merged.shows_use) = (!view.is_empty(), true);
        stamps.for_each(|stamp| merged.note(stamp));
        self.members.become_these(members);
    }

    /// Notes what has changed in the head since `before`, and whether to ask for more after a promotion.
    fn compare_with(&mut self, before: &Head, merged: &mut Merged) {
        let head = &mut self.head;
        // A staged copy has members that are later than its first piece.
        merged.stamps.iter().for_each(|[_, greatest]| _ = head.note(*greatest));
        let writes = head.latest.iter().filter(|write| !before.latest.covers(*write));
        let marks = [(head.born, before.born), (head.resent, before.resent)].into_iter().filter(|(it, was)| it > was);
        writes.chain(marks.map(|(mark, _)| mark)).for_each(|stamp| merged.note(stamp));
        self.note_new_lacks(&before.lacks, merged);

        let head = &self.head;
        let is_other_remainder = head.dropped != before.dropped && !before.is_hollow();
        merged.has_changed |= merged.is_regained_at_once || !merged.stamps.is_empty() || head != before;
        merged.is_regained = head != before && merged.stamps.is_empty() || is_other_remainder;
        // Agreement: a region sends the older part of a remainder, and the primary fails before it can take that.
        let may_grow = head.dropped > Time::ZERO && head.resent > before.resent;
        merged.wants_copy = (may_grow || head.awaits_creation()) && !head.is_lacking() && !merged.is_copying;
    }
}

impl Head {
    /// Returns whether a piece shows that the original has forgotten the collection with this head. The mirror stamps
    /// as `own`.
    pub(crate) fn is_forgotten_by(&self, piece: &Content<'_>, own: Origin) -> bool {
        let (sent, ended) = (&piece.head, piece.head.cleared.max(piece.head.base));
        // A write stays: a repeated piece adds an old write to `latest`, and the node becomes a replica. If it dropped
        // the collection for that, the changes of the same creation would never bring the other members.
        if piece.extent == Extent::Changes && sent.named == self.named && self.named > self.cleared {
            return false;
        }
        // The original names all its writes and its creation, with two exceptions: a full `latest` drops its oldest
        // writes, and a fold here names a creation that the original does not.
        let is_unknown = |write: Stamp| write > ended && write.origin != own && sent.leaves_out(write);
        let has_unknown_write = self.latest.iter().any(is_unknown);
        let has_unknown_creation = self.named > sent.named.max(ended) && self.base == Stamp::ZERO;
        let has_unknown_delete = self.cleared > sent.cleared && sent.named > self.greatest() && piece.is_all();
        // A write stays: changes wait for a staged copy, and are applied after it. They name fewer writes than the copy
        // has brought, although nothing was forgotten.
        (has_unknown_write || has_unknown_creation) && self.copied.is_none() || has_unknown_delete
    }

    /// Returns whether this head has the write that the expiry of a mirror's head comes from, or has replaced it.
    pub(crate) fn has_reached_expiry_of(&self, held: &Self) -> bool {
        // A write stays: a write keeps an expiry, and then an older extension arrives. That one counts, and the kept one
        // is still there.
        let kept = if held.expiry_stamp == Stamp::ZERO { self.kept_stamp() } else { Stamp::ZERO };
        held.expiry_since() <= self.expiry_since().max(kept).max(self.cleared)
    }

    /// Returns the head of a mirror after a piece that has all live members in a `range`, or else only changes.
    #[inline]
    fn mirrored(&self, piece: &Content<'_>, range: Option<Range<'_>>) -> Self {
        let mut head = Self { late: self.late, is_queued: self.is_queued, ..piece.head.clone() };
        head.resent = head.resent.max(self.resent);
        // Most pieces leave out `born`, so the mirror keeps its own. It gives that up if the original is itself waiting
        // for a creation.
        if head.born == Stamp::ZERO && (piece.can_vouch() || head.is_lacking()) {
            head.born = self.born;
        }
        match range.filter(|(from, _)| **from == Place::default() || self.copied.as_ref() >= Some(from)) {
            Some((_, None)) if piece.is_small_creation() => head.gone = head.gone.max(self.gone),
            Some((_, None)) => {}
            Some((_, to)) => head.keep_missing(self, to.cloned().max(self.copied.clone())),
            None => head.keep_missing(self, self.copied.clone()),
        }
        if self.copied.is_some() {
            self.latest.iter().for_each(|write| _ = head.note(write));
        }
        if range.is_none() && self.base > head.base {
            head.fold(self.base);
        }
        head
    }

    /// Adds what was missing under the `own` head of a mirror. A copy that would bring it has come up to `copied`.
    fn keep_missing(&mut self, own: &Self, copied: Option<Place>) {
        own.lacks.iter().for_each(|lacked| self.lack(lacked));
        self.lost = self.lost.max(own.lost).max(if own.dropped > self.dropped { own.dropped } else { Time::ZERO });
        (self.gone, self.copied) = (self.gone.max(own.gone), copied);
    }
}

impl Merged {
    /// Notes the writes that a member brings. If it brings none, no stamp stands for the change.
    #[inline]
    fn note_replaced(&mut self, held: Option<Member<'_>>, sent: Member<'_>) {
        self.has_changed = true;
        if sent.tally.is_empty() {
            self.is_regained_at_once |= held.is_some_and(|held| held.stamp >= sent.stamp);
            return self.note(sent.stamp);
        }
        let live = held.filter(|held| held.value.is_some() && sent.value.is_some());
        if let Some(writes) = live.and_then(|held| Tally::growth(&held, &sent, Stamp::ZERO)) {
            return writes.iter().for_each(|write| self.note(*write));
        }
        let (held, sent) = (Tally::of(held), Tally::of(Some(sent)));
        let mut news = sent.writes().filter(|write| held.writes().all(|known| known != *write)).peekable();
        self.is_regained_at_once |= news.peek().is_none() && sent.terms().ne(held.terms());
        news.for_each(|write| self.note(write));
    }
}
