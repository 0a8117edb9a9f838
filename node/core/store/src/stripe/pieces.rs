//! What arrives for a collection from other nodes: its pieces, records of its key, and the end of a whole slot.

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::{
    Stripe, WholeEnd,
    arrival::Arrival,
    collections::{Open, shape_of},
    merged::Before,
};
use crate::{
    collection::{Collection, Content, Head, Shape, Staged, Stored},
    knowledge::{Sender, Source},
    memory::{Entry, Handle, HeapFull, Item},
    progress::{Known, Seen, Trace},
    records::{Address, Clash, Kind, Outcome, Record, Sabotage, State},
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
            sender.region.is_some_and(|region| region != stamp.origin.region())
                && !self.knowledge.has_seen(at.slot, *stamp)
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
        let sent = &first.head;
        let is_replaced = match held.and_then(|held| self.stored(held)).map(|stored| stored.head()) {
            Some(head) => {
                // A forgotten delete may lie between the held creation and the sent one. Readers must not get members
                // of both.
                let is_awaited = head.born < sent.named && !self.knowledge.has_seen(slot, sent.named);
                let may_be_anew = is_awaited && head.cleared < head.born && head.born <= sent.gone;
                sent.cleared > head.cleared
                    || sent.dropped != head.dropped
                    || sent.base < head.base
                    || may_be_anew
                    || sent.resent > head.resent && first.is_drained()
            }
            None => sent.cleared > Stamp::ZERO || held.is_some(),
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
        if sender.region.is_some() {
            self.knowledge.close_absences(u64::MAX);
        }
        let (found, arrival) = (self.find(at, key), Arrival { at, key, content, sender, now });
        if let Some(followed) = found.filter(|_| staged.is_none()).and_then(|held| self.follow_counter(&arrival, held))
        {
            return followed;
        }
        let conflict =
            found.and_then(|held| self.conflict_of_keys(at.slot, Entry::at(&self.heap, held), content, sender, now));
        conflict.into_iter().for_each(|conflict| self.note_conflict(key, conflict, now));
        if self.has_ended(&arrival, found) {
            self.disturb_fill(at, key, arrival.written().max(content.head.written()), Outcome::Stale);
            return Ok(Outcome::Stale);
        }
        let was_value = found.is_some_and(|handle| Entry::at(&self.heap, handle).kind() == Kind::Value);
        let mut open = self.open_for_piece(&arrival, found);
        let collection = &mut *open.collection;
        let before = Before::of(&collection.head, found.is_some(), was_value);
        let facts = arrival.facts(self, &collection.head, found.is_none());
        let mut merged = match staged {
            Some(staged) => collection.merge_staged(content, staged, &facts),
            None => collection.merge(content, &facts),
        };
        if collection.head.gone > before.gone {
            let is_behind = sender.told.is_none() && facts.is_behind(collection.head.gone.time);
            self.note_raised_floor(&arrival, collection.head.gone, is_behind);
        }
        merged.conflict.into_iter().filter(|_| conflict.is_none()).for_each(|it| self.note_conflict(key, it, now));
        self.finish_merge(&arrival, open, &before, &mut merged)
    }

    /// Returns whether a later write or a flush has ended all that a piece has. `found` is the entry of its key.
    fn has_ended(&self, arrival @ &Arrival { at, key, sender, .. }: &Arrival<'_>, found: Option<Handle>) -> bool {
        let written = arrival.written();
        let record = found.map(|handle| Entry::at(&self.heap, handle)).filter(|held| !held.is_collection());
        let is_drained = |held: Entry<'_>| held.kind() == Kind::Value && arrival.content.head.cleared == written;
        let is_later = |held: Entry<'_>| {
            held.stamp() > written || held.stamp() == written && held.kind() != Kind::Evicted && !is_drained(held)
        };
        let is_repeated = |held| sender.seen.is_none() && self.has_outlived(at.slot, held, written);
        // Agreement: a former primary returns patches from behind the frontier. Other regions may have folded without
        // them, so they are refused.
        let is_too_late = || {
            arrival.content.shape.is_patched()
                && written.time <= self.knowledge.settled(at.slot)
                && !self.awaits_absent_patches()
        };
        record.is_some_and(is_later)
            || sender.source == Source::Region && found.is_some_and(is_repeated)
            || self.has_flushed(at.slot, key, written)
            || sender.source == Source::Replica && found.is_some() && is_too_late()
    }

    /// Opens the collection that a piece is merged into.
    fn open_for_piece(&mut self, arrival: &Arrival<'_>, found: Option<Handle>) -> Open {
        let (&Arrival { at, key, content, sender, .. }, written) = (arrival, arrival.written());
        let mut open = self.open(at.slot, key, found);
        if content.shape.is_string() {
            self.begin_string(&mut open, content.shape);
        }
        open.expect_piece();
        let Collection { head, members } = &mut *open.collection;
        if found.is_none() {
            // Only a complete copy or a small creation shows that the key is new. Mere changes may belong to a
            // remainder, which has members from before its creation.
            let has_all = content.head.dropped == Time::ZERO && (content.is_whole() || content.is_small_creation());
            let is_new = has_all && !self.has_had_part(arrival) && !self.has_fallen_behind(arrival);
            let (region, floor) = (written.origin.region(), self.floor(at.slot));
            let has_had_any = self.knowledge.known_of(at.slot, region) > Time::ZERO && !is_new;
            if self.knowledge.floor_of(at.slot, key, has_had_any, floor) == Stamp::ZERO {
                // Nothing that was forgotten here has ended a part of this collection.
                // Agreement: this node evicts a key that other regions hold, and a newcomer brings its own members.
                // `lost` stays then, or this node would serve those members as the whole collection.
                let is_newcomer = sender
                    .region
                    .is_some_and(|by| [by, region].iter().any(|it| self.knowledge.is_newcomer(at.slot, *it)));
                let is_all_new = has_all || !self.knowledge.has_had(at.slot, content.head.named);
                if !is_newcomer || self.counters.evicted == 0 && content.can_vouch() && is_all_new {
                    head.lost = Time::ZERO;
                }
                // Finality: a collection is deleted and created again, and a stale node sends the old members. Only
                // `gone` keeps those out.
                if !content.is_small_creation() && content.may_have_live(|write| write <= floor) {
                    head.gone = Stamp::ZERO;
                }
            }
        }
        // A write stays: a repeated piece may leave an entry without any member. It counts as absent, since it does not
        // show that nothing was dropped.
        let is_void = found.is_none() || members.view().is_empty() && members.removed() == 0 && !head.is_partial();
        // A rule lists this region for the key. A region that is not listed gets only markers, and may have passed on a
        // watermark without the members.
        let is_listed = || found.is_none() && self.prefixes.rule(key).lists(self.origin().region());
        if is_void && content.head.named <= head.gone && (self.is_extended_late(arrival) || is_listed()) {
            head.lost = head.lost.max(head.gone.time);
        }
        open
    }

    /// Returns whether the latest creation of a collection, or one of its members, has been here.
    ///
    /// Finality: two regions create a key, and only one of them hears of the other before it is removed. When it returns,
    /// its creation is news, but some of its members may have ended here.
    fn has_had_part(&self, &Arrival { at: Address { slot, .. }, content, .. }: &Arrival<'_>) -> bool {
        let floor = self.floor(slot);
        let was_here =
            |write| write <= floor && self.knowledge.has_had(slot, write) && self.knowledge.has_seen(slot, write);
        self.knowledge.has_had(slot, content.head.named) || floor > Stamp::ZERO && content.may_have_live(was_here)
    }

    /// Returns whether a copy comes from a member region that lacks what all regions had seen: it has started again with
    /// less data. What it takes for a new collection may be a part of one that was forgotten here.
    fn has_fallen_behind(&self, &Arrival { at, key, content, sender, .. }: &Arrival<'_>) -> bool {
        content.is_whole()
            && content.arrived < self.floor(at.slot).time.min(self.settings.frontier())
            && sender.region.is_some_and(|region| !self.knowledge.is_newcomer(at.slot, region))
            && sender.seen.is_none_or(|seen| self.knowledge.doubt_at(seen, at.slot, key) > Time::ZERO)
    }

    /// Notes in the slot that a piece has raised the floor of its key. If this node `is_behind`, the source has
    /// forgotten removals that have not come here, and has not said of which members.
    fn note_raised_floor(&mut self, arrival: &Arrival<'_>, gone: Stamp, is_behind: bool) {
        let &Arrival { at, key, content, sender, .. } = arrival;
        let is_untraced = if sender.source == Source::Region { content.ends_only_seen } else { sender.is_scanning };
        if is_behind && is_untraced {
            // Nothing was forgotten early, so a trace of the key would only spread doubt. A scan within this region
            // shows that by bringing no traces. That of another region does not: an older version never sends any.
            self.knowledge.note_untraced(at.slot, gone);
        } else if is_behind {
            self.knowledge.add_traces(at.slot, &[Trace::of_key(key)], gone);
        } else if sender.source != Source::Region && content.ends_only_seen {
            // Finality: a primary takes over `gone` from a replica, and a removed region returns. Unless
            // the slot notes the key as forgotten, the returning region keeps members that have ended.
            self.knowledge.note_settled(
                at.slot,
                gone,
                self.knowledge.to_list(at.slot, key, gone, content.head.is_partial()),
            );
        }
    }

    /// Returns whether a piece has a new expiry for a collection that has been here before.
    ///
    /// A write stays: a region is removed, a key expires here, and the region returns with an extension. The members
    /// have to be fetched.
    fn is_extended_late(&self, &Arrival { at: Address { slot, .. }, content, now, .. }: &Arrival<'_>) -> bool {
        let Head { expiry, expiry_stamp, named, .. } = content.head;
        named < expiry_stamp
            && !self.knowledge.has_seen(slot, expiry_stamp)
            && expiry.is_none_or(|expiry| !expiry.has_passed(now.unix_ms()))
            && self.knowledge.has_seen(slot, named)
    }

    /// Returns the conflict of a piece with all that readers see of its key, or with its delete, if there is one.
    fn conflict_of_keys(
        &self,
        slot: Slot,
        held: Entry<'_>,
        sent: &Content<'_>,
        sender: Sender<'_>,
        now: Time,
    ) -> Option<(Clash, Stamp, Stamp)> {
        let (own, &Head { top, cleared, is_anew, .. }) = (held.stamp(), &sent.head);
        if held.kind() == Kind::Tombstone && !held.is_collection() {
            // The other region may never see this conflict: after the merge, the delete travels inside a piece.
            let outlasts = cleared < own && own < top && !sent.shape.is_string() && sent.has_live_member();
            return (outlasts && self.knowledge.are_concurrent(slot, own, top, sender.row)).then_some((
                Clash::Delete,
                own,
                top,
            ));
        }
        if !held.is_readable(now.unix_ms()) || !self.knowledge.is_news(slot, top) {
            return None;
        }
        let is_same = |shape: Shape| shape == sent.shape || shape.is_string() && sent.is_plain();
        if !shape_of(held).map_or(sent.shape.is_string(), is_same)
            && self.knowledge.are_concurrent(slot, own, top, sender.row)
        {
            return Some((Clash::Type, own, top));
        }
        let has_until = |stored: Stored<'_>| stored.head().cleared < cleared && stored.has_any_until(cleared.time);
        let is_ended =
            is_anew && sender.source == Source::Region && self.stored(held).map_or(own <= cleared, has_until);
        is_ended.then_some((Clash::Eviction, own, top))
    }

    /// Returns what another region's record means for the collection of its key.
    ///
    /// Collections arrive as pieces even if they were evicted, so a marker that is news stands for a string. A
    /// collection with a later change does not need its value, unless it is a string itself: the string only ends the
    /// earlier members.
    #[inline]
    pub(crate) fn interpret_marker<'r>(&self, at: Address, record: Record<'r>) -> Record<'r> {
        let is_replaced = || {
            let stored = self.find(at, record.key).and_then(|held| self.stored(Entry::at(&self.heap, held)));
            let is_later =
                |head: &Head| head.born > record.stamp || head.top > record.stamp && !head.latest.covers(record.stamp);
            stored.is_some_and(|stored| !stored.shape().is_string() && is_later(&stored.head()))
        };
        let is_of_string =
            || !self.knowledge.has_seen(at.slot, record.stamp) && self.prefixes.rule(record.key).is_everywhere();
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
        let (head, is_news) = (stored.head(), !self.knowledge.has_seen(at.slot, stamp));
        let is_known = head.latest.covers(stamp) || !is_news;
        if is_known && (is_marker || stamp <= head.cleared) {
            return Ok(Outcome::Stale);
        }
        let (top, is_string) = (head.top, stored.shape().is_string());
        if is_string && record.state.kind() == Kind::Value {
            return self.apply_as_base(at, record, row, now);
        }
        let straddled = stored.straddling(stamp).filter(|_| !is_marker).map(|last| (Clash::Increment, last, stamp));
        let conflict = straddled.or_else(|| self.is_other_type(held, record).then_some((Clash::Type, top, stamp)));
        let outlasts = !is_marker && !is_string && held.kind() == Kind::Value && top > stamp;
        let conflict = conflict.or(outlasts.then_some((Clash::Delete, top, stamp)));
        if let Some(conflict) =
            conflict.filter(|(_, held, _)| self.knowledge.are_concurrent(at.slot, *held, stamp, row))
        {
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
                // A marker does not say what its write has done, so that write is missing.
                (true, _) => collection.head.lack(stamp),
            }
            lacked = (collection.head.is_lacking() && !is_withheld).then_some(collection.head.top);
        });
        lacked.into_iter().for_each(|top| self.ask_for(at.slot, key, top, now));
        if !is_news {
            self.note_regained(at, now);
        }
        Ok(Outcome::Applied)
    }

    /// Deals with a collection that the source of a whole slot did not send, and of which it has `known` only the writes
    /// up to a time. These may be deleted, or else `is_lost`. The later ones stay.
    pub(super) fn doubt_part(
        &mut self,
        at: Address,
        key: &[u8],
        end: WholeEnd<'_>,
        (known, until): (&Known, Time),
        is_lost: bool,
    ) {
        let held = self.find(at, key).and_then(|handle| self.stored(Entry::at(&self.heap, handle)));
        let Some((shape, head)) = held.map(|stored| (stored.shape(), stored.head().into_owned())) else { return };
        // A write stays: the source may only have evicted these members, and a third region may still hold them. So
        // they are dropped and fetched, and not removed.
        if is_lost && self.settings.peers().count_ones() > 1 {
            // A write stays: under a higher floor, the later writes that the source has evicted would pass for removed.
            self.drop_older(at, key, until, WholeEnd { floor: end.floor.min(Stamp::last_at(until)), ..end });
            self.ask_for(at.slot, key, head.top, end.now);
        } else {
            let seen = Some(known.as_seen());
            let sender = Sender { source: end.source, seen, told: end.told, ..Sender::of_string(known.as_seen()) };
            let ended = Content::of_ended(shape, head.top, end.floor);
            self.apply_or_forget(at, key, &ended, sender, end.now);
        }
    }

    /// Merges a copy that stands for a collection which its sender has forgotten.
    pub(super) fn apply_or_forget(
        &mut self,
        at: Address,
        key: &[u8],
        copy: &Content<'_>,
        sender: Sender<'_>,
        now: Time,
    ) {
        if self.apply_content(at, key, copy, None, sender, now).is_err() {
            // Finality: the heap has no room for the result, and members that may be deleted must not stay.
            self.find(at, key).into_iter().for_each(|handle| self.forget(at.slot, handle));
        }
    }

    /// Drops the members of a collection up to a time in doubt. The later ones are served and sent as a remainder.
    fn drop_older(&mut self, at: Address, key: &[u8], until: Time, end: WholeEnd<'_>) {
        let Some(held) = self.find(at, key).map(|handle| Entry::at(&self.heap, handle)) else { return };
        let (is_value, newest) = (held.kind() == Kind::Value, held.stamp());
        let serves = end.source == Source::Region && self.fetches(key, end.now) && self.knowledge.may_stamp(at.slot);
        let stamp = serves.then(|| self.issue(at.slot, newest, Time::ZERO));
        let deleted = end.told.filter(|_| serves).map_or(Time::ZERO, |told| told.traces.deleted_until(key, u64::MAX));
        self.change_collection(at, key, |collection| {
            let is_parted = collection.part_at_delete(deleted.min(until));
            collection.drop_in_doubt(until, end.floor);
            if let Some(stamp) = stamp.filter(|_| collection.serve_rest() || is_parted) {
                collection.resend(stamp);
            }
        });
        stamp.into_iter().for_each(|stamp| self.log_change(at.slot, Item::key(at.slot, at.hash, stamp)));
        self.counters.dropped_in_doubt += u64::from(is_value);
    }

    /// Deals with a collection that the source of a whole slot did not send. If there is a `doubt`, its members may
    /// have ended `until` a time. Others, up to `lost`, may have been dropped there before they came here. Returns
    /// whether it has changed.
    pub(super) fn doubt_collection(
        &mut self,
        slot: Slot,
        key: &[u8],
        end: WholeEnd<'_>,
        [doubt, until]: [Time; 2],
        lost: Time,
    ) -> bool {
        let at = self.address(slot, key);
        let held = self.find(at, key).map(|handle| Entry::at(&self.heap, handle));
        let Some((held, stored)) = held.zip(held.and_then(|held| self.stored(held))) else { return false };
        let (is_value, newest, before) = (held.kind() == Kind::Value, held.stamp(), stored.head().into_owned());
        let (is_lost, has_older) = (lost > before.cleared.time.max(before.dropped), stored.has_any_until(lost));
        // Finality: the source forgets a removed member and keeps its key, so the floor of its slot does not rise. Once
        // the collection lacks a part here, a third region could bring that member.
        let traces = end.told.map(|told| &told.traces).filter(|traces| traces.may_have_members());
        let floor = traces.map_or(end.floor, |traces| end.floor.max(Stamp::last_at(traces.latest())));
        if doubt > Time::ZERO && stored.has_any_until(until) {
            self.drop_older(at, key, until, WholeEnd { floor, ..end });
            if is_value && (is_lost && end.source == Source::Region || self.is_listed_for(key, end)) {
                self.ask_for(slot, key, before.top, end.now);
            }
            return true;
        }
        let stamp =
            (is_lost && is_value && self.knowledge.may_stamp(slot)).then(|| self.issue(slot, newest, Time::ZERO));
        let (mut has_changed, fetches) = (false, self.settings.takes_remainders(end.now));
        self.change_collection(at, key, |collection: &mut Collection| {
            match stamp {
                // Agreement: a region that has the lost writes finds them missing in this copy, and sends its own.
                Some(stamp) if has_older || doubt == Time::ZERO && !fetches => collection.resend(stamp),
                Some(stamp) => collection.begin_anew(lost, stamp, fetches),
                None if is_value => {}
                None => collection.head.lost = collection.head.lost.max(lost),
            }
            if doubt > Time::ZERO && collection.head.is_partial() {
                // Finality: another region may send the missing part, with members that the source has deleted. The
                // floor keeps those out.
                collection.head.gone = collection.head.gone.max(floor);
            }
            has_changed = collection.head != before;
        });
        stamp.into_iter().for_each(|stamp| self.log_change(slot, Item::key(slot, at.hash, stamp)));
        has_changed
    }
}
