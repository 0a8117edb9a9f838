//! What a mirror does with the items of its original: it installs them, whatever it holds. See also
//! [its collections](crate::collection::mirror).
//!
//! A replica has returned its own records before it is fed, and has one feed at a time. So an item that is older than
//! an entry shows that the original has forgotten that entry, or has refused it.

use std::mem;

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::{Stripe, Whole, WholeEnd, arrival::Arrival, merged::Before};
use crate::{
    collection::{Content, Head, Staged},
    knowledge::Sender,
    memory::{Entry, Handle, HeapFull},
    records::{Address, Kind, Outcome, Record, State},
};

impl Stripe {
    /// Makes a record of the original the entry of its key.
    ///
    /// # Errors
    /// [`HeapFull`]; `seen` must not claim the record.
    pub(crate) fn mirror_record(&mut self, at: Address, record: &Record<'_>, now: Time) -> Result<Outcome, HeapFull> {
        self.drop_flushed(at);
        let mut found = self.find(at, record.key);
        let is_held = found.is_some_and(|held| self.is_record(held, record));
        let outcome = match is_held || self.has_flushed(at.slot, record.key, record.stamp) {
            true if found.is_none() => Outcome::Refused,
            true => Outcome::Stale,
            false => Outcome::Applied,
        };
        self.disturb_fill(at, record.key, record.stamp, outcome);
        if outcome == Outcome::Applied {
            let later = found.take_if(|held| self.has_write_after(Entry::at(&self.heap, *held), record.stamp));
            later.into_iter().for_each(|held| self.drop_forgotten(at, held, false));
            self.install_arrived(at, found, record, now)?;
        }
        Ok(outcome)
    }

    /// Copies a piece of the original into the collection of its key, with the members that are `staged` for it.
    ///
    /// # Errors
    /// [`HeapFull`]; `seen` must not claim the piece.
    pub(crate) fn mirror_piece(
        &mut self,
        at: Address,
        key: &[u8],
        content: &Content<'_>,
        staged: Option<Staged>,
        sender: Sender<'_>,
        now: Time,
    ) -> Result<Outcome, HeapFull> {
        self.drop_flushed(at);
        let (arrival, sent) = (Arrival { at, key, content, sender, now }, &content.head);
        let mut found = self.find(at, key);
        if let Some(followed) = found.filter(|_| staged.is_none()).and_then(|held| self.follow_counter(&arrival, held))
        {
            return followed;
        }
        if self.has_flushed(at.slot, key, sent.greatest()) {
            self.disturb_fill(at, key, sent.written(), Outcome::Stale);
            return Ok(Outcome::Stale);
        }
        if let Some(held) = found.take_if(|held| self.is_forgotten_by(&arrival, Entry::at(&self.heap, *held))) {
            // A collection that has expired ends by its expiry. If it were only forgotten, its members would count as
            // lost.
            self.drop_if_expired(at, held, now);
            self.find(at, key).into_iter().for_each(|held| self.drop_forgotten(at, held, !content.ends_only_seen));
        }
        let was_value = found.is_some_and(|handle| Entry::at(&self.heap, handle).kind() == Kind::Value);
        let mut open = self.open(at.slot, key, found);
        if content.shape.is_string() {
            self.begin_string(&mut open, content.shape);
        }
        open.expect_piece();
        let before = Before::of(&open.collection.head, found.is_some(), was_value);
        let mut merged = open.collection.mirror(content, staged);
        self.clear_flushed(at.slot, key, &mut open.collection);
        if open.collection.head.gone > before.gone {
            self.note_mirrored_floor(&arrival, open.collection.head.gone);
        }
        merged.is_regained_at_once |= self.may_mirrors_lack(&open.collection.head, &before, now);
        self.store_merged(&arrival, open, &before, &mut merged)
    }

    /// Drops the entries that the original has not sent in a whole slot, and takes over what it has forgotten.
    pub(crate) fn mirror_whole(
        &mut self,
        slot: Slot,
        whole: &Whole,
        end @ WholeEnd { floor, forgotten, seen, told, .. }: WholeEnd<'_>,
    ) {
        // Not only those under the floor: a full original drops keys in doubt before it takes the floor over.
        let is_unsent = |entry: Entry<'_>| !(entry.is_partial() || entry.is_fill() || whole.kept.contains(entry.key()));
        let unsent = self.handles_where(slot, is_unsent);
        self.remove_lives(slot, &unsent, floor);
        // Finality: this node misses evictions, gets the slot whole, and is promoted. Another replica that is behind
        // this copy may have missed them too. An eviction leaves a floor or a marker.
        let is_marker = |handle| Entry::at(&self.heap, handle).kind() == Kind::Evicted;
        let has_evicted = floor > Stamp::ZERO || self.table(slot).handles().any(is_marker);
        let own = seen.iter().filter(|(origin, _)| origin.region() == self.origin().region() && has_evicted);
        let copied = own.map(|(origin, time)| Stamp { time, origin }).fold(self.table(slot).evicted, Stamp::max);
        self.table_mut(slot).evicted = copied;
        if self.fills.are_used() {
            self.note_fills_dropped(slot, seen.iter().map(|(_, time)| time).max().unwrap_or_default());
        }
        self.note_lost_at_source(slot, end, forgotten.lost.min(floor.time));
        // Agreement: a move starts again, and brings a value of which the replicas have kept the marker.
        let mut has_changed = mem::take(&mut self.table_mut(slot).has_early_drops) || !unsent.is_empty();
        if floor > Stamp::ZERO {
            self.knowledge.copy_forgotten(slot, forgotten, told, floor);
            has_changed |= self.inherit_floor(slot, floor);
        }
        if has_changed {
            self.log_reset(slot);
        }
    }

    /// Returns whether an entry is this very record. Two folds with one stamp may differ.
    fn is_record(&mut self, handle: Handle, record: &Record<'_>) -> bool {
        let held = Entry::at(&self.heap, handle);
        let is_same = held.version() == record.version() && !held.is_collection() && !held.is_partial();
        is_same
            && !matches!(record.state, State::Value { bytes, .. } if held.plain(&mut self.unpacked).value() != bytes)
    }

    /// Returns whether a piece shows that the original no longer has what an entry holds.
    #[inline]
    fn is_forgotten_by(&self, &Arrival { at, content, now, .. }: &Arrival<'_>, held: Entry<'_>) -> bool {
        let sent = &content.head;
        let Some(stored) = self.stored(held) else {
            let is_named = || held.kind() != Kind::Tombstone && sent.latest.covers(held.stamp());
            return held.stamp() > sent.cleared.max(sent.base) && !is_named();
        };
        let mut head = Head::EMPTY;
        let head = stored.head_in(&mut head);
        // A write stays: without the traces of evicted changes, the key would count as deleted after a promotion.
        let is_evicted = || {
            let is_dropped = head.written().time <= sent.gone.time.min(sent.dropped.max(sent.lost));
            is_dropped && sent.is_partial() && !content.ends_only_seen && head.has_unsent(self.unsent_in(at.slot))
        };
        // Finality: the original forgets an expired collection, and its next change names no expiry.
        let has_expired =
            head.expiry.is_some_and(|expiry| expiry.has_passed(now.unix_ms())) && !sent.has_reached_expiry_of(head);
        has_expired || head.is_forgotten_by(content, self.origin()) || is_evicted()
    }

    /// Drops an entry that the original has forgotten, perhaps `early`, or else has refused.
    ///
    /// Agreement: a primary forgets a delete, and then accepts a newcomer's older value.
    #[cold]
    fn drop_forgotten(&mut self, at: Address, handle: Handle, early: bool) {
        let is_settled = Entry::at(&self.heap, handle).newest().time <= self.settings.frontier();
        if is_settled || early {
            self.forget_as(at.slot, handle, !is_settled);
        } else {
            self.remove(at.slot, at.hash, handle);
        }
    }

    /// Notes in the slot that a piece has raised the floor of its key. A scan brings the traces of an early one.
    ///
    /// Finality: a replica takes over `gone`, is promoted, and a removed region returns. Unless the slot notes the key
    /// as forgotten, the returning region keeps members that have ended.
    fn note_mirrored_floor(&mut self, &Arrival { at, key, content, sender, .. }: &Arrival<'_>, gone: Stamp) {
        if sender.is_scanning && sender.told.is_none() && self.knowledge.arrived(at.slot) < gone.time {
            self.knowledge.note_untraced(at.slot, gone);
        } else if content.ends_only_seen {
            let listed = self.knowledge.to_list(at.slot, key, gone, content.head.is_partial());
            self.knowledge.note_settled(at.slot, gone, listed);
        }
    }

    /// Returns whether an entry has a write after a stamp. Its own stamp may be that of a collection's floor.
    #[inline]
    fn has_write_after(&self, entry: Entry<'_>, stamp: Stamp) -> bool {
        entry.stamp() > stamp && self.stored(entry).is_none_or(|stored| stored.head().written() > stamp)
    }
}
