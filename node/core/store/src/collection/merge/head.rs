//! Merges the head: the shape, what has ended, and the expiry.

use clock::{Stamp, Time};

use super::{Facts, Merged};
use crate::{
    collection::{
        Collection,
        head::{Head, just_under},
        order::Shape,
        piece::{Content, Extent},
        tally::Tally,
    },
    records::{Clash, Sabotage},
};

impl Collection {
    /// Merges what has ended, the shape and the expiry.
    pub(super) fn merge_head(&mut self, piece: &Content<'_>, facts: &Facts<'_>, merged: &mut Merged) {
        self.note_clearing(piece, facts, merged);
        self.break_rules(piece, facts);
        self.end_if_expired(piece, facts, merged);
        self.merge_shape(piece, facts);
        self.merge_expiry(piece, facts, merged);
    }

    /// Takes over the latest write of each origin, and the stamp of a copy that is sent to all.
    pub(super) fn merge_latest(&mut self, sent: &Head, before: &Head, merged: &mut Merged) {
        sent.latest.iter().filter(|stamp| self.head.note(*stamp)).for_each(|stamp| merged.note(stamp));
        if self.head.resent > before.resent {
            merged.note(self.head.resent);
        }
    }

    /// Notes that a later creation has arrived, in a piece that leaves out what its source has `dropped`.
    pub(super) fn merge_creation(&mut self, piece: &Content<'_>, dropped: Time, merged: &mut Merged) {
        let (head, born) = (&mut self.head, piece.head.born);
        // Agreement: `born` also says that all earlier writes of its origin have arrived. A remainder's creation leaves
        // some out, so it must not raise `born` in a complete collection.
        let has_more = dropped > head.dropped && head.born > head.cleared && !head.is_lacking();
        if born > head.born && !has_more {
            head.born = born;
            merged.note(born);
        }
    }

    /// Notes what a delete or a replacement is about to end: concurrent increments, or a newcomer's members.
    fn note_clearing(&self, piece: &Content<'_>, facts: &Facts<'_>, merged: &mut Merged) {
        let (sent, head) = (&piece.head, &self.head);
        if sent.cleared < head.cleared && piece.shape == Shape::Counter {
            let last = Tally::of(piece.leaf.members().next()).straddling(head.cleared);
            last.into_iter().for_each(|last| merged.note_if_concurrent(Clash::Increment, head.written(), last, facts));
        }
        if sent.cleared <= head.cleared {
            return;
        }
        if self.members.shape == Shape::Counter {
            let last = Tally::of(self.members.view().member(b"")).straddling(sent.cleared);
            last.into_iter().for_each(|last| merged.note_if_concurrent(Clash::Increment, last, sent.top, facts));
        }
        merged.has_ended_again = self.members.has_any_until(sent.cleared.time)
            && sent.latest.iter().chain([sent.top]).all(|write| facts.has_seen(write));
    }

    fn break_rules(&mut self, piece: &Content<'_>, facts: &Facts<'_>) {
        if facts.breaks(Sabotage::OneCreationWins) && piece.head.born > Stamp::ZERO {
            self.clear(just_under(piece.head.born.max(self.head.born)));
        }
        if facts.breaks(Sabotage::TwoTypes) && piece.shape != self.members.shape {
            self.head.top = self.head.cleared;
        }
    }

    /// Lets an expiry take effect that has passed before the creation that a piece names, if nothing can have extended
    /// it. Otherwise the expiry of the new collection would bring back the members of the old one.
    fn end_if_expired(&mut self, piece: &Content<'_>, facts: &Facts<'_>, merged: &mut Merged) {
        let sent = &piece.head;
        let Some(end) = self.head.end().filter(|end| sent.cleared < *end && *end < sent.named) else { return };
        // Finality: an evicting region begins a remainder while a region joins. If this node waited for the newcomer,
        // the expired members would take the new expiry.
        if piece.is_small_creation() && end <= sent.gone || facts.has_linked_until(end.time) {
            self.end_before(end, piece, merged);
        }
    }

    /// Carries out an expiry that has passed before the creation of a piece.
    fn end_before(&mut self, end: Stamp, piece: &Content<'_>, merged: &mut Merged) {
        self.clear(end);
        // Agreement: the source's floor does not cover the old members, so it may take them for a part of its key.
        merged.is_missed |= piece.head.gone < end;
    }

    /// Merges the shape, and what has ended.
    fn merge_shape(&mut self, piece: &Content<'_>, facts: &Facts<'_>) {
        let (sent, top) = (&piece.head, self.head.top);
        if piece.shape != self.members.shape {
            // A write stays: a client patches a counter, and the counter's last write becomes the base. That write must
            // not end with the former shape.
            let (ended, are_strings) = (top.min(sent.top), piece.shape.is_string() && self.members.shape.is_string());
            if sent.top > top || top == Stamp::ZERO {
                self.members.reset(piece.shape);
                self.head.base = Stamp::ZERO;
                self.head.lacks.0.retain(|lacked| *lacked > ended);
            }
            self.clear(if are_strings && ended > Stamp::ZERO { just_under(ended) } else { ended });
        }
        self.clear(sent.cleared);
        let head = &mut self.head;
        (head.top, head.named) = (top.max(sent.top), head.named.max(sent.named));
        head.resent = head.resent.max(sent.resent);
        // A write stays: a string is deleted and patched again, and an older piece is repeated. If its base counted as
        // missing, the new string would be hidden.
        let has_ended = || sent.top <= head.gone && head.gone < head.born && facts.has_seen(sent.top);
        if sent.base > head.cleared && piece.shape == self.members.shape && (head.is_partial() || !has_ended()) {
            head.base = head.base.max(sent.base);
        }
        head.is_anew |= sent.is_anew && sent.cleared == head.cleared;
    }

    /// Merges the expiry. Like a member, it may have ended with a key that one end has forgotten since.
    fn merge_expiry(&mut self, piece: &Content<'_>, facts: &Facts<'_>, merged: &mut Merged) {
        self.merge_kept_expiry(piece, facts);
        let sent = &piece.head;
        let [ours, theirs] = [&self.head, sent].map(|it| it.expiry_stamp.max(it.extended));
        let order = (sent.expiry_stamp, sent.extended).cmp(&(self.head.expiry_stamp, self.head.extended));
        if order.is_eq() && piece.shape.is_string() && theirs > Stamp::ZERO && sent.expiry > self.head.expiry {
            // Agreement: two regions convert the same string, and only one knows of its latest expiry. Both expiries
            // then have the same stamp, so the later end wins.
            self.head.expiry = sent.expiry;
        }
        if order.is_lt() && theirs > Stamp::ZERO && matches!(piece.extent, Extent::Whole { to: None, .. }) {
            // Agreement: a region has lost a change of the expiry, which only this node has got.
            merged.is_missed |= piece.is_resent(facts) && facts.source_has_seen(ours);
        }
        if order.is_le() {
            if theirs == Stamp::ZERO && ours > Stamp::ZERO && self.has_ended_there(ours, piece, facts) {
                // Finality: an expiry that has passed before the source's creation has ended the members here too.
                match self.head.end().filter(|end| *end < sent.named) {
                    Some(end) => self.end_before(end, piece, merged),
                    None => self.head.end_expiry(),
                }
            }
            return;
        }
        let is_old = self.may_have_ended_here(theirs, facts);
        if sent.expiry_stamp <= self.head.cleared || is_old && !self.is_floor_known(piece, facts) {
            return;
        }
        // Finality: a collection expires here and is forgotten, and a source that has seen as much still sends it. Its
        // expiry lies under `gone`, so the sent members end as well.
        if let Some(end) = sent.end().filter(|end| is_old && *end <= self.head.gone) {
            return self.clear(end);
        }
        if is_old && self.head.born > theirs && !self.head.is_partial() {
            // A write stays: a key runs empty and is created again, and a source repeats the former expiry. That expiry
            // would end the new members. The source drops it when it gets the creation.
            return;
        }
        self.head.extended = sent.extended;
        self.head.give_expiry(sent.expiry_stamp, sent.expiry);
        self.head.note(theirs);
        merged.note(theirs);
    }

    /// Merges the [kept](Head::kept) expiry by the same rules.
    fn merge_kept_expiry(&mut self, piece: &Content<'_>, facts: &Facts<'_>) {
        let [ours, theirs] = [&self.head, &piece.head].map(Head::kept_stamp);
        let has_ended = || {
            self.may_have_ended_here(theirs, facts) && (self.head.born > theirs || !self.is_floor_known(piece, facts))
        };
        if theirs > ours && !has_ended() {
            self.head.kept = piece.head.kept;
        } else if theirs == Stamp::ZERO && ours > Stamp::ZERO && self.has_ended_there(ours, piece, facts) {
            self.head.kept = None;
        }
        self.head.settle_expiry();
    }

    /// Returns whether the source has no expiry because it has forgotten the key that had one with this stamp.
    fn has_ended_there(&self, stamp: Stamp, piece: &Content<'_>, facts: &Facts<'_>) -> bool {
        let is_last = matches!(piece.extent, Extent::Whole { to: None, .. });
        let is_creation = piece.is_small_creation() && piece.head.born > self.head.born;
        let is_known = || is_creation || is_last && facts.source_has_seen(stamp);
        let is_dropped = stamp.time <= piece.head.dropped && !self.members.view().is_empty();
        stamp <= piece.head.gone && !is_dropped && is_known()
    }

    /// Returns whether an expiry with this stamp has been here, and may have ended with a key that is forgotten.
    fn may_have_ended_here(&self, stamp: Stamp, facts: &Facts<'_>) -> bool {
        let is_dropped = self.head.is_lacking() || stamp.time <= self.head.dropped;
        stamp <= self.head.gone && !is_dropped && facts.has_seen(stamp)
    }

    /// Returns whether the source has applied all that was forgotten here.
    fn is_floor_known(&self, piece: &Content<'_>, facts: &Facts<'_>) -> bool {
        piece.can_vouch() && facts.source_is_as_current(Time::ZERO, self.head.gone)
    }
}
