//! A stage: a change that waits in an intake until all pieces of its collections have arrived.
//!
//! A large collection that replaces another one arrives in many pieces. They are [collected](Staged) here, and the
//! other items of the change and of its slot wait with them. Then all are applied at once. Until then readers see the
//! former state, and so does a replica that is promoted: nothing has changed in the store, and nothing counts as seen.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use clock::Time;
use node_protocol::slot::{Slot, SlotRange};
use smallvec::SmallVec;

use super::{FeedItem, OwnedItem};
use crate::{
    collection::{Fit, Piece, Staged},
    limits::{COPY_PAUSE_MAX, RUN_BYTES_MAX, STAGED_ITEM_BYTES_MAX},
    node::Store,
    records::Flush,
    settings::Settings,
};

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Stage {
    /// The slots of its items.
    pub(super) slots: SmallVec<Slot, 2>,
    /// Its items, in their order. Those that have passed leave a gap.
    items: Vec<Option<OwnedItem>>,
    item_bytes: usize,
    /// The places of the items of each key.
    places: BTreeMap<Box<[u8]>, Vec<usize>>,
    /// The copies that get more pieces, and the others.
    open: Vec<(Slot, Staged)>,
    closed: Vec<Staged>,
    /// When the last piece has come.
    grown: Time,
    memory: Counted,
}

/// Memory that counts against the limit of a store until it is dropped.
#[derive(Debug)]
struct Counted(Arc<Settings>, usize);

impl Counted {
    fn set(&mut self, bytes: usize) {
        self.0.used_bytes.fetch_add(bytes.wrapping_sub(mem::replace(&mut self.1, bytes)), Relaxed);
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Stage {
    pub(super) fn new(store: &Store, now: Time) -> Self {
        let (slots, memory) = (SmallVec::new(), Counted(store.settings.clone(), 0));
        Self {
            slots,
            items: Vec::new(),
            item_bytes: 0,
            places: BTreeMap::new(),
            open: Vec::new(),
            closed: Vec::new(),
            grown: now,
            memory,
        }
    }

    /// Returns whether an item begins a copy that has to be staged.
    pub(super) fn is_opened_by(store: &Store, item: &FeedItem<'_>) -> bool {
        let FeedItem::Piece { slot, piece } = item else { return false };
        let first = piece.is_continued().then(|| piece.content()).flatten().filter(|content| content.begins_copy());
        first.is_some_and(|first| store.lock(store.stripe_of(*slot)).needs_staging(*slot, piece.key, &first))
    }

    /// Takes in an item of a slot. If too many wait, it is `passing` instead, after the earlier items of its key.
    pub(super) fn take(
        &mut self,
        store: &Store,
        slot: Slot,
        item: &FeedItem<'_>,
        now: Time,
        passing: &mut Vec<OwnedItem>,
    ) {
        let is_crowded = self.item_bytes > RUN_BYTES_MAX;
        match item {
            FeedItem::Piece { piece, .. } if self.take_piece(store, item, (slot, piece), now) => return,
            // A scan only begins or ends when its sender has no copy to continue.
            FeedItem::SlotBegin { .. } | FeedItem::SlotEnd { .. } => {
                self.open.iter_mut().for_each(|(of, copy)| copy.is_given_up |= *of == slot);
                self.close(|of, _| of == slot);
            }
            FeedItem::SlotSeen { .. } => {
                let is_replaced =
                    |last: &OwnedItem| matches!(last.item(), FeedItem::SlotSeen { slot: of, .. } if of == slot);
                self.items.pop_if(|last| last.as_ref().is_some_and(is_replaced));
            }
            _ => {}
        }
        let mut copies = self.open.iter().map(|(_, copy)| copy).chain(&self.closed);
        let owned = OwnedItem::of(item);
        match item.key() {
            Some(key) if is_crowded && !copies.any(|copy| copy.key() == key) => {
                let earlier = self.places.remove(key).into_iter().flatten();
                return passing.extend(earlier.filter_map(|place| self.items[place].take()).chain([owned]));
            }
            Some(key) => self.places.entry(key.into()).or_default().push(self.items.len()),
            None if is_crowded && matches!(item, FeedItem::SlotSeen { .. }) => passing.push(owned.clone()),
            None => {}
        }
        self.item_bytes += owned.bytes() + size_of::<OwnedItem>();
        self.items.push(Some(owned));
        if !self.slots.contains(&slot) {
            self.slots.push(slot);
        }
    }

    /// Returns whether nothing is left to do with a piece.
    fn take_piece(&mut self, store: &Store, item: &FeedItem<'_>, (slot, piece): (Slot, &Piece<'_>), now: Time) -> bool {
        let Some(content) = piece.content() else { return false };
        let open = self.open.iter_mut().find(|(_, copy)| copy.key() == piece.key);
        let fit = open.map_or(Fit::Last, |(_, copy)| copy.take(&content));
        if fit == Fit::Last {
            self.close(|_, copy| copy.key() == piece.key);
            if Self::is_opened_by(store, item) {
                // This copy has all that is left of an earlier one.
                self.closed.retain(|copy| copy.key() != piece.key);
                self.open.extend(Staged::begin(piece, &content).map(|copy| (slot, copy)));
            }
        }
        if content.is_whole() {
            self.grown = now;
            let copies = self.open.iter().map(|(_, copy)| copy).chain(&self.closed);
            self.memory.set(copies.map(Staged::bytes).sum::<usize>() + self.item_bytes);
        }
        fit == Fit::Taken
    }

    /// Drops the waiting fills that a flush ends, before it is applied. No stamp would show later that they were here
    /// first. A feed repeats its flushes, so only a new one counts.
    pub(super) fn end_fills(&mut self, store: &Store, slots: &SlotRange, flush: Flush) {
        let is_new = |slot| store.lock(store.stripe_of(slot)).flushes.latest_of(slot, flush.database) < flush.stamp;
        let is_ended = |waiting: &mut OwnedItem| match waiting.item() {
            FeedItem::Fill { slot, fill } => slots.contains(slot) && flush.covers(fill.key) && is_new(slot),
            _ => false,
        };
        self.items.iter_mut().for_each(|waiting| _ = waiting.take_if(is_ended));
    }

    fn close(&mut self, is_over: impl Fn(Slot, &Staged) -> bool) {
        self.closed.extend(self.open.extract_if(.., |(slot, copy)| is_over(*slot, copy)).map(|(_, copy)| copy));
    }

    /// Returns the keys whose copies get more pieces.
    pub(super) fn open_keys(&self) -> impl Iterator<Item = (Slot, &[u8])> {
        self.open.iter().map(|(slot, copy)| (*slot, copy.key()))
    }

    /// Returns whether the items have to be applied: all pieces are here, or waiting for them has become too costly.
    pub(super) fn is_due(&self, now: Time) -> bool {
        self.open.is_empty() || self.item_bytes > STAGED_ITEM_BYTES_MAX || now > self.grown.after(COPY_PAUSE_MAX)
    }

    /// Returns the items, and the copies that belong to some of them.
    pub(super) fn finish(mut self) -> (Vec<OwnedItem>, Vec<Staged>) {
        self.close(|_, _| true);
        (self.items.into_iter().flatten().collect(), self.closed)
    }
}
