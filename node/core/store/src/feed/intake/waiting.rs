//! What an intake does not apply at once: [stages](Stage), and the deletes that may belong to one.

use clock::Now;
use node_protocol::slot::{Slot, SlotSet};

use super::Intake;
use crate::{
    feed::{FeedItem, OwnedItem, stage::Stage},
    knowledge::Source,
    memory::HeapFull,
    node::Store,
    progress::Seen,
    records::State,
    stripe::Stripe,
};

impl Intake {
    /// Ends a batch from a node of this region.
    ///
    /// # Errors
    /// [`HeapFull`]; `seen` does not claim the items.
    pub fn end_batch(&mut self, store: &Store, now: Now) -> Result<(), HeapFull> {
        if self.stages.is_empty() { self.apply_deletes(store, now, |_| true) } else { Ok(()) }
    }

    /// Keeps a change back if it only deletes a large collection. Returns whether it does.
    ///
    /// The members may have moved to a key of another stripe, whose first piece comes in the same batch. A replica that
    /// is promoted must have one of the two keys.
    #[inline]
    pub(super) fn keeps_delete(&mut self, stripe: &Stripe, items: &[FeedItem<'_>]) -> bool {
        let [item @ FeedItem::Record { slot, record }] = items else { return false };
        let is_kept = record.state == State::Tombstone
            && self.source == Source::Original
            && stripe.holds_large(*slot, record.key);
        if is_kept {
            self.deletes.push(OwnedItem::of(item));
        }
        is_kept
    }

    /// Applies the kept deletes of the keys that these items change. A mirror needs the items of a key in their order.
    #[cold]
    pub(super) fn apply_deletes_of(
        &mut self,
        stripe: &mut Stripe,
        items: &[FeedItem<'_>],
        now: Now,
    ) -> Result<(), HeapFull> {
        let is_due = |delete: &mut OwnedItem| items.iter().any(|item| item.key() == delete.item().key());
        let due: Vec<_> = self.deletes.extract_if(.., is_due).collect();
        due.iter().try_for_each(|delete| self.take_change_of_key(stripe, &delete.item(), &Seen::new(), now, true))
    }

    /// Processes a change while something waits, or if it begins a stage.
    #[cold]
    pub(super) fn stage_change(
        &mut self,
        store: &Store,
        items: &[FeedItem<'_>],
        sender_seen: &Seen,
        now: Now,
    ) -> Result<(), HeapFull> {
        let slots = || items.iter().filter_map(FeedItem::slot);
        let is_ended = |slot| items.iter().any(|it| matches!(it, FeedItem::SlotEnd { slot: of, .. } if *of == slot));
        let is_idle = self.stages.is_empty();
        self.apply_deletes(store, now, |slot| is_ended(slot) || is_idle && slots().any(|of| of == slot))?;
        let opens = |item: &FeedItem<'_>| self.may_stage(store, item) && Stage::is_opened_by(store, item);
        let index = match slots().find_map(|slot| self.stage_of(slot)) {
            Some(index) => index,
            None if items.iter().any(opens) => (self.stages.push(Stage::new(store, now.wall)), self.stages.len() - 1).1,
            None => return self.apply_change(store, items, sender_seen, now, true),
        };
        let mut passing = Vec::new();
        for (slot, item) in items.iter().filter_map(|item| Some((item.slot()?, item))) {
            let index = self.stage_of(slot).unwrap_or(index);
            self.stages[index].take(store, slot, item, now.wall, &mut passing);
        }
        let passing: Vec<_> = passing.iter().map(OwnedItem::item).collect();
        self.apply_change(store, &passing, sender_seen, now, false)?;
        let is_full = store.make_room(now.wall).is_err() && self.lets_additions_wait(store);
        if is_full {
            let waits = |(slot, key): &(Slot, &[u8])| !store.lock(store.stripe_of(*slot)).is_evictable(key);
            self.behind.extend(self.stages.iter().flat_map(Stage::open_keys).filter(waits).map(|(slot, _)| slot));
        }
        self.apply_stages(store, sender_seen, now, |stage| is_full || stage.is_due(now.wall))
    }

    /// Applies what a watermark says has been sent. A link may say so while it sends a later change.
    #[cold]
    pub(super) fn before_watermark(&mut self, store: &Store, sender_seen: &Seen, now: Now) -> Result<(), HeapFull> {
        let is_link = self.source == Source::Region;
        self.apply_stages(store, sender_seen, now, |stage| !is_link || stage.is_due(now.wall))?;
        self.apply_deletes(store, now, |_| true)
    }

    /// Returns the slots in which some items were not applied; `None` if there are none.
    pub(super) fn unapplied(&self) -> Option<SlotSet> {
        (!self.stages.is_empty() || !self.behind.is_empty()).then(|| {
            let mut slots = self.behind.clone();
            slots.extend(self.stages.iter().flat_map(|stage| stage.slots.iter().copied()));
            slots
        })
    }

    fn may_stage(&self, store: &Store, item: &FeedItem<'_>) -> bool {
        let is_wanted =
            |slot| self.slots.as_ref().is_none_or(|slots| slots.contains(slot)) && !self.behind.contains(slot);
        item.slot().is_some_and(is_wanted) && !self.lets_additions_wait(store)
    }

    fn stage_of(&self, slot: Slot) -> Option<usize> {
        self.stages.iter().position(|stage| stage.slots.contains(&slot))
    }

    fn apply_stages(
        &mut self,
        store: &Store,
        sender_seen: &Seen,
        now: Now,
        is_due: impl Fn(&Stage) -> bool,
    ) -> Result<(), HeapFull> {
        while let Some(index) = self.stages.iter().position(&is_due) {
            let (owned, copies) = self.stages.remove(index).finish();
            let items: Vec<_> = owned.iter().map(OwnedItem::item).collect();
            let stripe_of = |item: &FeedItem<'_>| item.slot().map(|slot| store.stripe_of(slot));
            self.copies = copies;
            let mut changes = items.chunk_by(|one, next| stripe_of(one) == stripe_of(next));
            let applied = changes.try_for_each(|change| self.apply_change(store, change, sender_seen, now, false));
            self.copies.clear();
            applied?;
            self.end_batch(store, now)?;
        }
        Ok(())
    }

    fn apply_deletes(&mut self, store: &Store, now: Now, is_due: impl Fn(Slot) -> bool) -> Result<(), HeapFull> {
        let due: Vec<_> = self.deletes.extract_if(.., |delete| delete.item().slot().is_some_and(&is_due)).collect();
        due.iter().try_for_each(|delete| self.apply_change(store, &[delete.item()], &Seen::new(), now, false))
    }
}
