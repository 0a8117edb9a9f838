//! The intake: the receiving end of a feed, the mirror image of `feed`.
//!
//! It passes every item to the stripe that the item concerns. Its main state is the set of keys in each slot that is
//! being received whole, which decides what is dropped when that slot is complete. If the sender dies before that, the
//! state is discarded: nothing was dropped yet, `seen` has not moved, and the next feed begins the slot again. A
//! replica of a restamped primary keeps some more state (see `restamp`).
//!
//! Two kinds of items are not applied when they come: a replacement waits for all its pieces (`waiting`), and a store
//! without room passes over additions (`full`).

mod deposed;
mod full;
mod keys;
mod sections;
mod waiting;
mod whole;

use std::{collections::BTreeMap, sync::Arc};

use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};

use super::{FeedItem, OwnedItem, stage::Stage};
use crate::{
    collection::{Piece, Staged},
    knowledge::Source,
    limits::KEPT_MAX,
    memory::HeapFull,
    node::Store,
    progress::{Seen, Told},
    records::{Address, Outcome, Record, State, bit},
    stripe::{Glance, Kept, Restamping, Stripe, Whole},
};

/// The number of records by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutcomeCounts {
    /// Records that won.
    pub applied: u64,
    /// Records that were not newer than those held.
    pub stale: u64,
    /// Records at or under a floor, or of keys that take nothing from other regions.
    pub refused: u64,
}

/// The intake for one source.
#[derive(Debug, Default)]
pub struct Intake {
    /// The slots that are being received whole, with the keys received so far.
    whole: BTreeMap<Slot, Whole>,
    /// The slots that are being scanned, with the traces that the source has sent of each.
    scanning: BTreeMap<Slot, Option<Told>>,
    stages: Vec<Stage>,
    /// The copies of the stage that is being applied.
    copies: Vec<Staged>,
    /// See [`keeps_delete`](Self::keeps_delete).
    deletes: Vec<OwnedItem>,
    /// The slots in which additions were passed over.
    behind: SlotSet,
    /// The slot of which the source has last said what it has seen, and that.
    source_seen: Option<(Slot, Seen)>,
    /// The slots that are accepted; `None` means all.
    slots: Option<SlotSet>,
    /// The stamp of the last record, until another item of a key arrives.
    last_life: Option<Stamp>,
    /// For each origin, the slots that statements about it concern; all, if the source named none.
    covers: BTreeMap<Origin, Arc<SlotSet>>,
    /// The last watermark, unless its slots have changed since. A busy source repeats it.
    watermark: Option<Stamp>,
    /// If the source began its current incarnation by restamping: that incarnation, and the keys of records that
    /// arrived since then and look like replaced ones.
    restamping: Option<(Restamping, Kept)>,
    source: Source,
    /// The region of the source, if it is another one.
    region: Option<RegionId>,
    /// Whether this node has taken the slot of the current change from the source. The source's feed goes on until the
    /// map says so, and knows nothing of the fills and deletes here.
    has_taken: bool,
    /// Whether every value counts as asked for.
    is_repair: bool,
    /// Whether no other region has been sent anything yet, so that none takes these records for seen.
    is_unsent: bool,
    /// The checksum of the source's rules for key prefixes, once it has sent anything.
    prefixes: Option<u64>,
    tally: OutcomeCounts,
}

impl Intake {
    /// Creates an intake for a feed [of these slots](crate::Feed::of_slots).
    pub fn of_slots(slots: SlotSet) -> Self {
        Self { slots: Some(slots), ..Self::default() }
    }

    /// Creates an intake for what another region sends of these slots; `None` means all.
    pub fn of_region(slots: Option<SlotSet>) -> Self {
        Self { slots, source: Source::Region, ..Self::default() }
    }

    /// Names the region that sends. Values of third regions that it has evicted are then asked of others.
    #[must_use]
    pub fn sent_by(self, region: RegionId) -> Self {
        Self { region: Some(region), ..self }
    }

    /// Creates an intake for what an operator copies from another region. Values that were seen before are wanted, too.
    pub fn of_repair() -> Self {
        Self { is_repair: true, ..Self::of_region(None) }
    }

    /// Creates an intake for what a replica returns to its primary, of these slots. The origin of a replica stands for
    /// all unlisted origins, so its watermark is ignored.
    pub fn of_returned(slots: SlotSet) -> Self {
        Self { source: Source::Replica, ..Self::of_slots(slots) }
    }

    /// Creates an intake for a snapshot of a former incarnation, which a primary merges before it feeds any region.
    pub fn of_kept(slots: SlotSet) -> Self {
        Self { is_unsent: true, ..Self::of_returned(slots) }
    }

    /// Creates an intake for a primary that began its incarnation by this restamping. Replaced records give way to
    /// whatever arrives.
    pub fn of_restamped(restamping: Restamping) -> Self {
        Self { restamping: Some((restamping, Kept::new())), ..Self::default() }
    }

    /// Drops the records that the source has replaced and did not send. Call it when the source has sent everything.
    /// Returns the number of dropped records; `None` if the source was not restamped, or if this was done before.
    pub fn drop_replaced(&mut self, store: &Store) -> Option<usize> {
        let (restamping, kept) = self.restamping.take()?;
        Some(store.drop_replaced(restamping, &kept))
    }

    /// Processes one item. `sender_seen` is what the sender had seen when it sent the item.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed, and `seen` does not claim the item.
    pub fn take(&mut self, store: &Store, item: &FeedItem<'_>, sender_seen: &Seen, now: Now) -> Result<(), HeapFull> {
        self.take_change(store, std::slice::from_ref(item), sender_seen, now)
    }

    /// Processes the items of one [change](super::changes::Changes), so that readers see either all of it or nothing.
    ///
    /// # Errors
    /// [`HeapFull`]; `seen` does not claim the items.
    pub fn take_change(
        &mut self,
        store: &Store,
        items: &[FeedItem<'_>],
        sender_seen: &Seen,
        now: Now,
    ) -> Result<(), HeapFull> {
        self.prefixes.get_or_insert(0);
        let is_waiting = !self.stages.is_empty() || !self.deletes.is_empty();
        if items.first().and_then(FeedItem::slot).is_none() {
            for item in items {
                if is_waiting && matches!(item, FeedItem::Watermark { .. }) {
                    self.before_watermark(store, sender_seen, now)?;
                }
                self.take_of_node(store, item, now.wall);
            }
            Ok(())
        } else if is_waiting
            || items.iter().any(|it| matches!(it, FeedItem::Piece { piece, .. } if piece.is_continued()))
        {
            self.stage_change(store, items, sender_seen, now)
        } else {
            self.apply_change(store, items, sender_seen, now, true)
        }
    }

    /// Applies items of one stripe at once, unless they `may_wait` and have to.
    fn apply_change(
        &mut self,
        store: &Store,
        items: &[FeedItem<'_>],
        sender_seen: &Seen,
        now: Now,
        may_wait: bool,
    ) -> Result<(), HeapFull> {
        let Some(first) = items.first().and_then(FeedItem::slot) else { return Ok(()) };
        let has_room = items.iter().all(|item| item.stamp().is_none()) || store.make_room(now.wall).is_ok();
        if !has_room {
            items.iter().filter_map(FeedItem::stamp).for_each(|write| store.settings().note_full(write.time));
        }
        let is_full = !has_room && self.lets_additions_wait(store);
        let mut stripe = store.lock(store.stripe_of(first));
        if may_wait && self.keeps_delete(&stripe, items) {
            return Ok(());
        }
        for item in items {
            while prepare(&mut stripe, item) {
                stripe = store.let_others_pass(store.stripe_of(first), stripe);
            }
        }
        let is_primary = stripe.origin().incarnation() != Incarnation::UNBORN;
        self.has_taken = self.is_move() && is_primary && store.owned().is_some_and(|owned| owned.contains(first));
        if self.source == Source::Replica {
            stripe.settings.hold_frontier(stripe.knowledge.hlc.last());
        }
        if !self.deletes.is_empty() {
            self.apply_deletes_of(&mut stripe, items, now)?;
        }
        if items.len() > 1 {
            note_joint(&mut stripe, items);
        }
        let (mut has_named_all, mut traced) = (false, None);
        for item in items {
            // The data of a slot that was not requested would stay here without an owner.
            if self.slots.as_ref().is_some_and(|slots| item.slot().is_some_and(|slot| !slots.contains(slot))) {
                continue;
            }
            if item.stamp().is_some() {
                self.give_way(&mut stripe, item);
                let is_reported = self.source == Source::Region && stripe.is_observed();
                let before = is_reported.then(|| glance(&stripe, item, now.wall)).flatten();
                let takes_additions = !(is_full || item.slot().is_some_and(|slot| self.behind.contains(slot)))
                    || item.key().is_some_and(|key| stripe.is_evictable(key));
                // Without room, another region's fill is dropped: a reader here can compute the value itself.
                if has_room && takes_additions
                    || self.source != Source::Region
                    || !matches!(item, FeedItem::Fill { .. })
                {
                    self.take_change_of_key(&mut stripe, item, sender_seen, now, takes_additions)?;
                }
                before.inspect(|(at, key, before)| stripe.report_arrival(*at, key, before, now.wall));
            } else {
                self.take_of_slot(store, &mut stripe, item, now);
                traced = if let FeedItem::SlotTraces { slot, .. } = item { Some(*slot) } else { traced };
                has_named_all = match item {
                    FeedItem::SlotForgotten { .. } => true,
                    FeedItem::SlotBegin { .. } | FeedItem::SlotEnd { .. } => false,
                    _ => has_named_all,
                };
            }
        }
        if let Some(slot) = traced.filter(|_| !self.is_mirror())
            && let Some(Some(told)) = self.scanning.get(&slot)
        {
            stripe.take_member_traces(slot, told);
        }
        if has_named_all && !self.has_taken {
            self.drop_forgotten(store, &mut stripe, first, now);
        }
        drop(stripe);
        if self.restamping.as_ref().is_some_and(|(_, kept)| kept.len() > KEPT_MAX) {
            // Missing records for a moment are better than unbounded memory.
            self.drop_replaced(store);
        }
        Ok(())
    }

    /// Processes an item that is not about a single slot.
    #[inline(never)]
    fn take_of_node(&mut self, store: &Store, item: &FeedItem<'_>, now: Time) {
        match item {
            FeedItem::Prefixes { checksum } => self.prefixes = Some(*checksum),
            FeedItem::Owed { slots } if self.source == Source::Original => {
                store.set_owed(self.slots.as_ref().unwrap_or(&SlotSet::all()), slots);
            }
            FeedItem::Flush { slots, flush } => {
                self.stages.iter_mut().for_each(|stage| stage.end_fills(store, slots, *flush));
                let accepted: Vec<_> =
                    self.slots.as_ref().map_or_else(|| vec![slots.clone()], |of| of.ranges_in(slots).collect());
                for index in store.stripes_of(slots) {
                    let (mut stripe, mut next) = (store.lock(index), 0);
                    while stripe.prepare_flush(&accepted, *flush, &mut next) {
                        stripe = store.let_others_pass(index, stripe);
                    }
                    stripe.flush(&accepted, *flush);
                }
            }
            FeedItem::Speaks { origin, slots, .. } => {
                let slots = self.slots.as_ref().map_or_else(|| slots.clone(), |of| Arc::new(slots.intersection(of)));
                self.covers.insert(*origin, slots);
                self.watermark = None;
            }
            FeedItem::Watermark { origin, time } if self.source != Source::Replica => {
                let watermark = Stamp { time: *time, origin: *origin };
                if self.watermark.replace(watermark) == Some(watermark) {
                    return;
                }
                let about = self.covers.get(origin).map(|slots| &**slots).or(self.slots.as_ref());
                if self.region == Some(origin.region()) && store.matrix().needs_direct(*origin) {
                    store.update_matrix(|matrix| matrix.note_direct(watermark));
                } else if self.region.is_some_and(|sender| sender != origin.region()) {
                    let slots = about.cloned().unwrap_or_else(SlotSet::all);
                    if !slots.is_empty() && store.matrix().is_newly_relayed(*origin, &slots) {
                        store.update_matrix(|matrix| matrix.note_relayed(*origin, &slots));
                    }
                }
                let applied = self.unapplied().map(|unapplied| {
                    let mut slots = about.cloned().unwrap_or_else(SlotSet::all);
                    slots.subtract(&unapplied);
                    slots
                });
                let all = [SlotRange::ALL];
                for slots in applied.as_ref().or(about).map_or(&all[..], SlotSet::ranges) {
                    for index in store.stripes_of(slots) {
                        let mut stripe = store.lock(index);
                        stripe.advance_seen(slots, *origin, *time);
                        stripe.knowledge.succeed(watermark, now);
                    }
                }
            }
            _ => {}
        }
    }

    /// Processes an item of one slot that brings no write.
    #[inline(never)]
    fn take_of_slot(&mut self, store: &Store, stripe: &mut Stripe, item: &FeedItem<'_>, now: Now) {
        match item {
            FeedItem::Bid { slot, key, stamp } => stripe.accept_bid(stripe.address(*slot, key), key, *stamp, now.wall),
            FeedItem::Lack { slot, key, stamp } if self.source == Source::Original => {
                stripe.ask_for(*slot, key, *stamp, now.wall);
            }
            FeedItem::Eviction { slot, key, stamp } if self.is_mirror() => {
                stripe.mirror_eviction(stripe.address(*slot, key), key, *stamp, now.wall);
            }
            FeedItem::SlotBegin { slot, whole } => {
                self.whole.remove(slot);
                self.scanning.insert(*slot, None);
                self.source_seen.take_if(|(of, _)| of == slot);
                if *whole {
                    self.whole.insert(*slot, Whole::default());
                }
                if *whole && self.is_mirror() {
                    stripe.reset_fills(*slot);
                }
            }
            FeedItem::SlotSeen { slot, seen } => {
                self.source_seen = Some((*slot, stripe.knowledge.believe(seen.clone())))
            }
            FeedItem::SlotForgotten { slot, forgotten } => {
                self.whole.entry(*slot).and_modify(|whole| whole.forgotten = Some(forgotten.clone()));
            }
            FeedItem::SlotTraces { slot, bytes } => {
                let told = Told::read(bytes);
                let absent = told.iter().flat_map(|told| told.known.absent());
                stripe.knowledge.close_absences(absent.fold(0, |regions, (region, _)| regions | bit(region)));
                self.scanning.insert(*slot, told);
            }
            FeedItem::SlotEnd { slot, floor, seen } => {
                let (whole, told) = (self.whole.remove(slot).unwrap_or_default(), self.scanning.remove(slot).flatten());
                match *floor {
                    // A write stays: the giver has sent all its deletes, and knows nothing of the writes here.
                    Some(_) if self.has_taken => stripe.drop_unsent_fills(*slot, &whole),
                    Some(floor) => {
                        self.end_whole(store, stripe, (*slot, &whole), (floor, Some(seen)), told.as_ref(), now)
                    }
                    None => {}
                }
                told.inspect(|told| stripe.finish_traces(*slot, told, self.source, seen));
                seen.iter().for_each(|(origin, time)| stripe.knowledge.succeed(Stamp { time, origin }, now.wall));
                let nothing = Seen::new();
                stripe.finish_slot(*slot, if self.behind.contains(*slot) { &nothing } else { seen });
                if self.is_move() {
                    stripe.finish_moved_fills(*slot);
                }
            }
            _ => {}
        }
    }

    /// Returns whether this node installs the items of the current change as they are.
    fn is_mirror(&self) -> bool {
        self.source == Source::Original && !self.has_taken
    }

    /// Returns whether the source gives its slots to this node.
    fn is_move(&self) -> bool {
        self.source == Source::Original && self.slots.is_some()
    }

    /// Returns whether the source has other rules about what leaves a region than this node.
    pub fn prefixes_differ(&self, store: &Store) -> bool {
        self.prefixes.is_some_and(|theirs| theirs != store.settings().prefixes_checksum())
    }

    /// Notes that the source has sent a key of a slot that is being received whole.
    fn note_kept(&mut self, slot: Slot, key: &[u8]) {
        if let Some(whole) = self.whole.get_mut(&slot) {
            whole.kept.insert(key.into());
        }
    }

    /// Returns the outcomes of the records so far.
    pub const fn tally(&self) -> OutcomeCounts {
        self.tally
    }

    /// Makes what a restamped source has replaced give way to an item.
    fn give_way(&mut self, stripe: &mut Stripe, item: &FeedItem<'_>) {
        let Some((restamping, kept)) = &mut self.restamping else { return };
        match item {
            FeedItem::Record { slot, record: Record { key, stamp, .. } }
            | FeedItem::Piece { slot, piece: Piece { key, stamp, .. } } => {
                if !kept.contains(*key) {
                    stripe.remove_replaced(stripe.address(*slot, key), key, *restamping);
                }
                if restamping.has_replaced(*stamp) {
                    kept.insert((*key).into());
                }
            }
            FeedItem::Part { slot, part } => {
                stripe.lower_replaced_part(stripe.address(*slot, part.key), part, *restamping);
            }
            _ => {}
        }
    }

    const fn count(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Applied => self.tally.applied += 1,
            Outcome::Stale => self.tally.stale += 1,
            Outcome::Refused => self.tally.refused += 1,
        }
    }
}

/// Notes the writes that arrive together with one to another key of their slot.
fn note_joint(stripe: &mut Stripe, items: &[FeedItem<'_>]) {
    let writes = items.iter().filter_map(|item| Some((item.slot()?, item.key()?, item.stamp()?)));
    for ((slot, key, one), (next_slot, next_key, other)) in writes.clone().zip(writes.skip(1)) {
        if slot == next_slot && key != next_key {
            let table = stripe.table_mut(slot);
            table.joint = table.joint.max(one.max(other).time);
        }
    }
}

/// Looks at the key that an item is about to change.
#[cold]
fn glance<'i>(stripe: &Stripe, item: &FeedItem<'i>, now: Time) -> Option<(Address, &'i [u8], Glance)> {
    let key = item.key()?;
    let at = stripe.address(item.slot()?, key);
    Some((at, key, stripe.before_change(at, key, now)?))
}

/// Does a step toward an item that ends a part of a large collection. Returns whether more are needed.
#[inline]
fn prepare(stripe: &mut Stripe, item: &FeedItem<'_>) -> bool {
    match item {
        FeedItem::Record { slot, record } if record.state != State::Evicted => {
            stripe.prepare_end(*slot, record.key, |_| record.stamp)
        }
        FeedItem::Piece { slot, piece } => stripe.prepare_end(*slot, piece.key, |shape| piece.end_of(shape)),
        _ => false,
    }
}
