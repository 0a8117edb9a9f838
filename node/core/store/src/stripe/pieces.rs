//! What arrives for a collection from other nodes: its pieces, records of its key, and the end of a whole slot.

use clock::{Incarnation, Stamp, Time};
use node_protocol::slot::Slot;

use super::{Sender, Source, Stripe, WholeEnd, collections::shape_of, knowledge::Knowledge};
use crate::{
    collection::{Collection, Content, Head, Merged, Shape, Staged, Stored, Witness},
    limits::{COLLECTION_ORIGINS_MAX, COPY_PAUSE_MAX},
    memory::{Entry, HeapFull, Item},
    progress::{Seen, Trace},
    records::{Address, Clash, Expiry, Kind, Outcome, Record, Sabotage, State, bit},
};

impl Stripe {
    /// Merges a piece into the collection of its key, with the members that are `staged` for it.
    ///
    /// # Errors
    /// [`HeapFull`]; `seen` must not claim the piece.
    pub(crate) fn apply_piece(
        &mut self,
        at: Address,
        key: &[u8],
        content: &Content<'_>,
        staged: Option<Staged>,
        sender: Sender<'_>,
        now: Time,
    ) -> Result<Outcome, HeapFull> {
        if self.precedes_replacement(at, key, content, sender) {
            return self.apply_content(at, key, &content.before_replacement(), None, sender, now);
        }
        self.apply_content(at, key, content, staged, sender, now)
    }

    /// Returns whether a piece has overtaken the replacement of its key, which a third region is still sending. Readers
    /// keep the former collection until then.
    fn precedes_replacement(&self, at: Address, key: &[u8], content: &Content<'_>, sender: Sender<'_>) -> bool {
        let is_on_its_way = |stamp: &Stamp| {
            sender.region.is_some_and(|region| region != stamp.origin.region()) && !self.has_seen(at.slot, *stamp)
        };
        let Some(replacement) = content.replacement().filter(is_on_its_way) else { return false };
        let held = self.find(at, key).map(|handle| Entry::at(&self.heap, handle));
        let stored = held.filter(|held| held.kind() == Kind::Value).and_then(|held| self.stored(held));
        stored.is_some_and(|stored| stored.shape() == content.shape && stored.head().named < replacement)
            && !content.head.latest.iter().any(|it| it.origin == replacement.origin)
    }

    /// Returns whether the first piece of a copy would hide its key, or show a mixture, until the last has arrived.
    pub(crate) fn needs_staging(&self, slot: Slot, key: &[u8], first: &Content<'_>) -> bool {
        let held = self.find(self.address(slot, key), key).map(|handle| Entry::at(&self.heap, handle));
        let is_replaced = match held.and_then(|held| self.stored(held)).map(|stored| stored.head()) {
            Some(head) => first.head.cleared > head.cleared || first.head.dropped != head.dropped,
            None => first.head.cleared > Stamp::ZERO || held.is_some(),
        };
        is_replaced && first.begins_copy() && !self.settings.is_sabotaged(Sabotage::NoStaging)
    }

    pub(super) fn apply_content(
        &mut self,
        at: Address,
        key: &[u8],
        content: &Content<'_>,
        staged: Option<Staged>,
        sender: Sender<'_>,
        now: Time,
    ) -> Result<Outcome, HeapFull> {
        self.drop_flushed(at);
        let (found, written) = (self.find(at, key), content.head.top.max(content.head.cleared));
        let conflict =
            found.and_then(|held| self.conflict_of_keys(at.slot, Entry::at(&self.heap, held), content, sender, now));
        conflict.into_iter().for_each(|conflict| self.note_conflict(key, conflict, now));
        let record = found.map(|handle| Entry::at(&self.heap, handle)).filter(|held| !held.is_collection());
        let has_ended =
            |held: Entry<'_>| held.stamp() > written || held.stamp() == written && held.kind() != Kind::Evicted;
        let is_repeated = |held| sender.seen.is_none() && self.has_outlived(at.slot, held, written);
        let is_repeated = sender.source == Source::Region && found.is_some_and(is_repeated);
        if record.is_some_and(has_ended) || is_repeated || self.has_flushed(at.slot, key, written) {
            self.disturb_fill(at, key, written, Outcome::Stale);
            return Ok(Outcome::Stale);
        }
        let was_value = found.is_some_and(|handle| Entry::at(&self.heap, handle).kind() == Kind::Value);
        let mut open = self.open(at.slot, key, found);
        if content.shape == Shape::Counter {
            self.begin_counter(&mut open);
        }
        let collection = &mut *open.collection;
        let floor =
            || self.floor_by(at.slot, key, [bit(written.origin.region()), u64::MAX], self.floor_for(at.slot, written));
        if found.is_none() && floor() == Stamp::ZERO {
            // What was forgotten here says nothing about the keys of a stranger.
            (collection.head.gone, collection.head.lost) = (Stamp::ZERO, Time::ZERO);
        }
        let head = &mut collection.head;
        if found.is_none() && content.head.named <= head.gone && self.may_live_on(at.slot, key, content, now) {
            head.lost = head.lost.max(head.gone.time);
        }
        // The items of this piece come next in the log.
        collection.members.touched += 2 * COLLECTION_ORIGINS_MAX as u64;
        let (before, expiry) = (collection.head.greatest(), collection.head.expiry);
        let (&Content { arrived, only_inherits, is_concerned, .. }, is_absent) = (content, found.is_none());
        let unknown = self.settings.peers() & !content.regions;
        let knowledge = Knowledge {
            stripe: self,
            slot: at.slot,
            key,
            sender,
            arrived,
            unknown,
            only_inherits,
            is_concerned,
            is_absent,
        };
        let was_lacking = found.is_some() && collection.head.is_lacking();
        let gone = collection.head.gone;
        let mut merged = match staged {
            Some(staged) => collection.merge_staged(content, staged, &knowledge),
            None => collection.merge(content, &knowledge),
        };
        if collection.head.is_lacking()
            && self.fetches(key, now)
            && collection.join_remainder(content, self.settings.frontier())
        {
            (merged.has_changed, merged.is_regained, merged.wants_copy) = (true, true, true);
            // A region that has the older part sends it when it learns of the remainder.
            merged.is_missed |= collection.head.dropped > content.head.dropped;
        }
        // The source has forgotten removals that have not come here, and has not said of which members.
        if collection.head.gone > gone && sender.told.is_none() && knowledge.is_behind(collection.head.gone.time) {
            match (sender.is_scanning, sender.source) {
                // A scan would have brought their traces.
                (true, _) => self.note_untraced(at.slot, collection.head.gone),
                (false, Source::Original) => {}
                (false, _) => self.add_traces(at.slot, &[Trace::of_key(key)], collection.head.gone),
            }
        }
        // The source has forgotten a removal, and older writes may still come: a third region adds a member, the source
        // removes it and forgets that, and the member arrives here. So the floor has to count for that region.
        // Until all regions were heard, one of them may be a stranger.
        let is_early = |gone: Time| (Time::ZERO.next()..gone).contains(&self.arrived(at.slot));
        if is_concerned && collection.head.gone > gone && is_early(collection.head.gone.time) {
            self.note_purged(at.slot, false);
        }
        // Copies of this node have been told of the lack.
        merged.is_regained |= was_lacking && !collection.head.is_lacking();
        // They may have forgotten a remainder that had no member.
        merged.is_regained |= !was_value && collection.head.dropped > Time::ZERO && !merged.stamps.is_empty();
        // They may also have dropped it at its former expiry, and cannot ask for it.
        let has_passed = |expiry: Option<Expiry>| expiry.is_some_and(|expiry| expiry.has_passed(now.unix_ms()));
        merged.is_regained |= was_value && has_passed(expiry) && !has_passed(collection.head.expiry);
        merged.is_regained |= was_value && expiry.is_some() && self.protects(collection.head.expiry);
        merged.conflict.into_iter().filter(|_| conflict.is_none()).for_each(|it| self.note_conflict(key, it, now));
        let is_old = |(held, sent): (Stamp, Stamp)| {
            held.time <= self.settings.frontier() || !self.has_seen_region(at.slot, sent.origin.region())
        };
        let has_ended_old = merged.has_ended_again || merged.ended.is_some_and(is_old);
        if sender.source == Source::Region && (has_ended_old || merged.is_missed) && self.may_stamp(at.slot) {
            // A stranger's member has lost against a removal that some regions have forgotten by now, or the sender
            // would never ask for what it lacks.
            let stamp = self.issue(at.slot, collection.head.greatest(), Time::ZERO);
            collection.resend(stamp);
            self.log_change(at.slot, Item::key(at.slot, at.hash, stamp));
            merged.has_changed = true;
        }
        if !merged.unsettled.is_empty() && !collection.head.is_lacking() && self.may_stamp(at.slot) {
            let stamp = self.issue(at.slot, collection.head.greatest(), Time::ZERO);
            collection.rewrite(&merged.unsettled, stamp);
            self.log_change(at.slot, Item::key(at.slot, at.hash, stamp));
        }
        if merged.has_lost && was_value && collection.head.is_lacking() && self.has_begun_anew(at.slot, collection) {
            let stamp = self.issue(at.slot, collection.head.greatest(), Time::ZERO);
            collection.begin_anew(collection.head.lost, stamp, self.settings.takes_remainders(now));
            self.log_change(at.slot, Item::key(at.slot, at.hash, stamp));
            merged.has_lost = false;
        }
        if merged.wants_copy {
            self.ask_for(at.slot, key, collection.head.top, now);
        }
        if merged.is_copying {
            self.collections.copying.insert(at, now.after(COPY_PAUSE_MAX));
        }
        let has_ended_copy = !merged.is_copying && content.is_whole() && self.collections.copying.remove(&at).is_some();
        if !merged.has_changed && !has_ended_copy {
            self.leave_open(open);
            return Ok(Outcome::Stale);
        }
        let head = &mut collection.head;
        head.late = if head.greatest() == before { head.late.wrapping_add(1) } else { 0 };
        let lacked = Some(head.top).filter(|_| head.is_lacking());
        let goes_on_asking = head.dropped > Time::ZERO && (merged.wants_copy || !merged.has_adopted);
        self.disturb_fill(at, key, written, Outcome::Applied);
        self.note_merged(at, &merged, lacked.is_none(), now);
        match lacked {
            Some(top) if (merged.shows_use || merged.has_lost || was_value) && !merged.is_copying => {
                self.ask_for(at.slot, key, top, now);
            }
            Some(top) if merged.has_new_lack => {
                let own = self.hlc.origin().region();
                self.note_marker(at.slot, key, top, sender.region.unwrap_or(own), now);
            }
            None if !goes_on_asking => self.end_lack(at.slot, key),
            _ => {}
        }
        // A copy only follows its original, which has counted the reason. An expiry is a reason of its own.
        self.counters.refused_news += u64::from(merged.has_refused && sender.source != Source::Original);
        let is_hidden = (merged.has_doubted || merged.has_lost && lacked.is_some()) && !has_passed(expiry);
        self.counters.dropped_in_doubt += u64::from(is_hidden && was_value && sender.source != Source::Original);
        if merged.has_lost || was_value && (merged.has_doubted || lacked.is_some() && !merged.has_new_lack) {
            self.log_reset(at.slot);
        }
        self.store_open(at, key, open, Some(now)).map(|()| Outcome::Applied)
    }

    /// Returns whether a collection that has ended here by all that is known may still live elsewhere.
    fn may_live_on(&self, slot: Slot, key: &[u8], sent: &Content<'_>, now: Time) -> bool {
        let Head { expiry, expiry_stamp, named, .. } = sent.head;
        // It may have expired here while the region that has extended it was removed.
        let is_extended = named < expiry_stamp
            && !self.has_seen(slot, expiry_stamp)
            && expiry.is_none_or(|expiry| !expiry.has_passed(now.unix_ms()));
        // A region that may not have the key may have reported it as seen.
        is_extended && self.has_seen(slot, named) || self.prefixes.rule(key).lists(self.hlc.origin().region())
    }

    /// Returns whether this region has created a collection after all that other regions have lost of it.
    fn has_begun_anew(&self, slot: Slot, Collection { head, members }: &Collection) -> bool {
        let is_own = head.born.origin.region() == self.hlc.origin().region();
        let is_later = head.born.time > head.lost && !members.has_any_until(head.lost);
        is_own && is_later && head.lacks.iter().all(|it| it.time <= head.dropped) && self.may_stamp(slot)
    }

    pub(super) fn may_stamp(&self, slot: Slot) -> bool {
        self.hlc.origin().incarnation() != Incarnation::UNBORN && self.owns(slot)
    }

    /// Returns the conflict of a piece with all that readers see of its key, if there is one.
    fn conflict_of_keys(
        &self,
        slot: Slot,
        held: Entry<'_>,
        sent: &Content<'_>,
        sender: Sender<'_>,
        now: Time,
    ) -> Option<(Clash, Stamp, Stamp)> {
        let (own, &Head { top, cleared, is_anew, .. }) = (held.stamp(), &sent.head);
        if !held.is_readable(now.unix_ms()) || !self.is_news(slot, top) {
            return None;
        }
        if shape_of(held).unwrap_or(Shape::Counter) != sent.shape && self.are_concurrent(slot, own, top, sender.row) {
            return Some((Clash::Type, own, top));
        }
        let has_until = |stored: Stored<'_>| stored.head().cleared < cleared && stored.has_any_until(cleared.time);
        let is_ended =
            is_anew && sender.source == Source::Region && self.stored(held).map_or(own <= cleared, has_until);
        is_ended.then_some((Clash::Eviction, own, top))
    }

    /// Logs what a merge has changed.
    fn note_merged(&mut self, at: Address, merged: &Merged, is_whole: bool, now: Time) {
        let is_old = merged.stamps.iter().any(|[least, _]| self.has_seen(at.slot, *least));
        for &[least, greatest] in &merged.stamps {
            for stamp in [least].into_iter().chain((greatest != least).then_some(greatest)) {
                self.log_change(at.slot, Item::key(at.slot, at.hash, stamp));
            }
        }
        if is_whole && (merged.has_dropped_old || !merged.is_copying && (merged.is_regained || is_old)) {
            self.note_regained(at, now);
        }
    }

    /// Returns what another region's record means for the collection of its key.
    ///
    /// Collections arrive as pieces even if they were evicted, so a marker that is news stands for a string. A later
    /// collection does not need its value, unless it is a counter: the string only ends the earlier members.
    #[inline]
    pub(crate) fn interpret_marker<'r>(&self, at: Address, record: Record<'r>) -> Record<'r> {
        let is_replaced = || {
            let stored = self.find(at, record.key).and_then(|held| self.stored(Entry::at(&self.heap, held)));
            stored.is_some_and(|stored| stored.shape() != Shape::Counter && stored.head().born > record.stamp)
        };
        let is_of_string = || !self.has_seen(at.slot, record.stamp) && self.prefixes.rule(record.key).is_everywhere();
        let ends = record.state == State::Evicted && is_replaced() && is_of_string();
        if ends { Record { state: State::Tombstone, ..record } } else { record }
    }

    /// Merges the record of a string, or a delete, into a collection with later changes.
    pub(super) fn apply_under_collection(
        &mut self,
        at: Address,
        record: &Record<'_>,
        row: &Seen,
        now: Time,
    ) -> Result<Outcome, HeapFull> {
        let (Record { key, stamp, .. }, is_marker) = (*record, record.state.kind() == Kind::Evicted);
        let held = self.find(at, key).map(|handle| Entry::at(&self.heap, handle));
        let Some((held, stored)) = held.zip(held.and_then(|held| self.stored(held))) else { return Ok(Outcome::Stale) };
        let (head, is_news) = (stored.head(), !self.has_seen(at.slot, stamp));
        let is_known = head.latest.covers(stamp) || !is_news;
        if is_known && (is_marker || stamp <= head.cleared) {
            return Ok(Outcome::Stale);
        }
        let (top, is_counter) = (head.top, stored.shape() == Shape::Counter);
        if is_counter && record.state.kind() == Kind::Value {
            return self.apply_under_counter(at, record, row, now);
        }
        let straddled = stored.straddling(stamp).filter(|_| !is_marker).map(|last| (Clash::Increment, last, stamp));
        let conflict = straddled.or_else(|| self.is_other_type(held, record).then_some((Clash::Type, top, stamp)));
        let outlasts = !is_marker && !is_counter && held.kind() == Kind::Value && top > stamp;
        let conflict = conflict.or(outlasts.then_some((Clash::Delete, top, stamp)));
        if let Some(conflict) = conflict.filter(|(_, held, _)| self.are_concurrent(at.slot, *held, stamp, row)) {
            self.note_conflict(key, conflict, now);
        }
        let (is_withheld, mut lacked) = (self.prefixes.rule(key).is_withheld(), None);
        self.log_change(at.slot, Item::key(at.slot, at.hash, stamp));
        self.change_collection(at, key, |collection| {
            collection.head.latest.note(stamp);
            collection.head.late = collection.head.late.wrapping_add(1);
            match (is_marker, is_withheld) {
                (false, _) => collection.clear(stamp),
                (true, true) if stamp > collection.head.cleared => collection.drop_members(),
                // It is unknown what the write has done.
                (true, _) => collection.head.lack(stamp),
            }
            lacked = Some(collection.head.top).filter(|_| collection.head.is_lacking() && !is_withheld);
        });
        lacked.into_iter().for_each(|top| self.ask_for(at.slot, key, top, now));
        if !is_news {
            self.note_regained(at, now);
        }
        Ok(Outcome::Applied)
    }

    /// Deals with a collection that the source of a whole slot did not send. Its members up to `doubt` may be deleted.
    /// Others, up to `lost`, may have been dropped there before they came here. Returns whether it has changed.
    pub(super) fn doubt_collection(
        &mut self,
        slot: Slot,
        key: &[u8],
        end: WholeEnd<'_>,
        doubt: Time,
        lost: Time,
    ) -> bool {
        let at = self.address(slot, key);
        let held = self.find(at, key).map(|handle| Entry::at(&self.heap, handle));
        let Some((held, stored)) = held.zip(held.and_then(|held| self.stored(held))) else { return false };
        let (is_value, newest, before) = (held.kind() == Kind::Value, held.stamp(), stored.head().into_owned());
        let is_lost = lost > before.cleared.time.max(before.dropped);
        let stamp = (is_lost && is_value && self.may_stamp(slot)).then(|| self.issue(slot, newest, Time::ZERO));
        let (mut is_dropped, mut has_changed, fetches) = (false, false, self.settings.takes_remainders(end.now));
        self.change_collection(at, key, |collection: &mut Collection| {
            is_dropped = doubt > Time::ZERO && collection.members.has_any_until(doubt);
            match stamp {
                _ if is_dropped => collection.drop_in_doubt(end.floor),
                // A region that has the lost writes finds them missing in this copy, and sends its own.
                Some(stamp) if doubt == Time::ZERO => collection.resend(stamp),
                Some(stamp) => collection.begin_anew(lost, stamp, fetches),
                None if is_value => {}
                None => collection.head.lost = collection.head.lost.max(lost),
            }
            if doubt > Time::ZERO && collection.head.is_partial() {
                // Other regions may hold the part that is missing here.
                collection.head.gone = collection.head.gone.max(end.floor);
            }
            has_changed = is_dropped || collection.head != before;
        });
        stamp.into_iter().for_each(|stamp| self.log_change(slot, Item::key(slot, at.hash, stamp)));
        if is_dropped && is_value && is_lost && end.source == Source::Region {
            self.ask_for(slot, key, before.top, end.now);
        }
        // A copy only follows its original, which has counted the reason.
        self.counters.dropped_in_doubt += u64::from(is_dropped && is_value && end.source != Source::Original);
        has_changed
    }
}
