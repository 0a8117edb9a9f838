//! The feed: the only way in which data moves between nodes.
//!
//! A feed starts from what its consumer has `seen`. First it scans the entries and sends everything newer, whichever
//! origin stamped it; then it follows the log. Replica sync, slot moves, links after a cut of any length, region join
//! and backup are all feeds. Scans and the tail overlap and interleave, because records are states: there is no fork,
//! no snapshot barrier and no moment at which writers wait. A record that is sent twice is stale the second time.
//!
//! # A clone that was cut off
//! A consumer that starts from nothing needs a scan of every slot, including the records of other origins, which would
//! otherwise send them themselves. After a cut, the node that sends the rest skips a slot only under two conditions:
//! the consumer has seen the sender there beyond the sender's birth, so a scan of the slot was completed; and it has
//! seen everything that this node has heard there of other origins. Skipping is never a risk: a clone queues everything
//! that a resumed feed would, and more.
//!
//! # The tail
//! Each stripe's log is read in its own order. When all logs are read to their ends and no slot waits for a scan, the
//! least of the stripes' watermarks holds for all slots ([`FeedItem::Watermark`]). This heartbeat defines lag even when
//! there are no writes. A reader that the ring has overtaken goes back to scanning the slots that have changed.
//!
//! A tail carries the records in its scope, and two more kinds: records of origins that have ended, since perhaps no
//! other node has them, and records of regions that the consumer cannot hear itself ([`Feed::relay`]), which is how a
//! feed goes around a cut. If this node received a slot whole, and dropped records for that reason, it has no record of
//! them to send. So it sends that slot whole to every consumer that is told what was seen of others. The only memory
//! that a consumer costs, however slow it is, is this cursor.
//!
//! Before a watermark is emitted, everything is sent that this node has of origins that have ended, so the receiver may
//! forget them ([`incarnations`](crate::store::progress::incarnations)). A consumer that receives the watermarks of all
//! origins also receives the base, the time up to which all unlisted origins are seen. It is sent as the watermark of
//! an origin that no record uses.
//!
//! ```text
//! lane       keeps the place in one stripe, and the slots that wait for a scan
//! tail       sends what the log names, in runs that end in a state that the slot had
//! scan       sends what the consumer lacks of one slot
//! answers    sends values that the consumer has asked for
//! context    decides what the consumer is sent
//! items      turns entries into items, as far as their reach allows
//! pieces     does so for collections, in several steps if they are large
//! spans      keeps a change of several slots in one poll
//! watermarks says how far everything was sent, and for which slots
//! backlog    says what is left to send
//! ```

mod answers;
pub(super) mod asker;
mod backlog;
pub(super) mod changes;
mod context;
pub(super) mod intake;
mod items;
mod lane;
mod pieces;
mod scan;
mod spans;
mod tail;
mod watermarks;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};

use self::{
    context::{Context, is_stamped_by},
    lane::Lane,
    spans::Spans,
    watermarks::Cover,
};
use super::{
    collection::Piece,
    node::{HeldStripes, Store},
    progress::{Forgotten, Seen, SeenTable},
    records::{Fill, Flush, Part, Record},
};
use crate::{
    limits::FEED_LOOKS_PER_POLL,
    slot::{Slot, SlotRange, SlotSet},
};

/// One item for a consumer. A link carries a sequence of these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedItem<'a> {
    /// The state of a key.
    Record {
        /// The key's slot.
        slot: Slot,
        /// The state and its stamp.
        record: Record<'a>,
    },
    /// A change within the life of a key.
    Part {
        /// The key's slot.
        slot: Slot,
        /// The change, its stamp and its life.
        part: Part<'a>,
    },
    /// A state of some members of a collection.
    Piece {
        /// The key's slot.
        slot: Slot,
        /// The members, and what is known beside them.
        piece: Piece<'a>,
    },
    /// A value that a reader has stored after a miss.
    Fill {
        /// The key's slot.
        slot: Slot,
        /// The value and its terms.
        fill: Fill<'a>,
    },
    /// The sender's region wants to fill a key for all regions.
    Bid {
        /// The key's slot.
        slot: Slot,
        /// The key.
        key: &'a [u8],
        /// The earliest bid wins.
        stamp: Stamp,
    },
    /// The sender has other rules for key prefixes from here on. Before the first such item it has none.
    Prefixes {
        /// The [checksum](crate::store::Prefixes::checksum) of the rules.
        checksum: u64,
    },
    /// The slots that are [owed](Store::owed) at the sender from here on. Only sent within a region.
    Owed {
        /// The slots.
        slots: Arc<SlotSet>,
    },
    /// The latest flush of these slots, for one database or for all.
    Flush {
        /// Slots of one stripe.
        slots: SlotRange,
        /// The database and the stamp.
        flush: Flush,
    },
    /// A scan of a slot begins; it may have begun before.
    SlotBegin {
        /// The slot.
        slot: Slot,
        /// Whether the whole slot will be sent.
        whole: bool,
    },
    /// What the sender has seen of a slot. The records of the slot that follow are current as of that.
    SlotSeen {
        /// The slot.
        slot: Slot,
        /// What the sender has seen.
        seen: Seen,
    },
    /// What the sender has forgotten in a slot that it sends whole. The end of the scan follows.
    SlotForgotten {
        /// The slot.
        slot: Slot,
        /// Upper bounds of the forgotten records.
        forgotten: Forgotten,
    },
    /// A scan of a slot is complete.
    SlotEnd {
        /// The slot.
        slot: Slot,
        /// The slot's floor, if the whole slot was sent.
        floor: Option<Stamp>,
        /// What the consumer has seen of this slot after the scan.
        seen: Seen,
    },
    /// From here on, statements about `origin` concern these slots.
    Speaks {
        /// The origin.
        origin: Origin,
        /// For the sender's own origin: the epoch of the map by which it speaks for these slots.
        epoch: u64,
        /// The slots.
        slots: Arc<SlotSet>,
    },
    /// Everything that `origin` stamped at or before `time`, in every slot that it speaks for, has been sent, or a
    /// record that replaced it.
    Watermark {
        /// The origin.
        origin: Origin,
        /// The time up to which everything was sent.
        time: Time,
    },
}

impl FeedItem<'_> {
    /// Returns the stamp of a record, a part, a piece or a fill.
    pub const fn stamp(&self) -> Option<Stamp> {
        match self {
            Self::Record { record, .. } => Some(record.stamp),
            Self::Part { part, .. } => Some(part.stamp),
            Self::Piece { piece, .. } => Some(piece.stamp),
            Self::Fill { fill, .. } => Some(fill.stamp),
            _ => None,
        }
    }

    /// Returns the slot of an item that is about a single slot.
    pub const fn slot(&self) -> Option<Slot> {
        match self {
            Self::Record { slot, .. }
            | Self::Part { slot, .. }
            | Self::Piece { slot, .. }
            | Self::Fill { slot, .. }
            | Self::Bid { slot, .. }
            | Self::SlotBegin { slot, .. }
            | Self::SlotSeen { slot, .. }
            | Self::SlotForgotten { slot, .. }
            | Self::SlotEnd { slot, .. } => Some(*slot),
            Self::Flush { .. }
            | Self::Prefixes { .. }
            | Self::Owed { .. }
            | Self::Speaks { .. }
            | Self::Watermark { .. } => None,
        }
    }
}

/// The records that a tail carries, in addition to those that no other feed would bring. A scan always carries the
/// records of all origins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Records of one region, in any of its incarnations: for a link.
    Region(RegionId),
    /// All records: for a replica.
    Everything,
}

impl Scope {
    fn contains(self, origin: Origin) -> bool {
        match self {
            Self::Region(region) => origin.region() == region,
            Self::Everything => true,
        }
    }
}

/// The items that a consumer understands. Each vocabulary includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Vocabulary {
    /// Records, and flushes of all databases. After each change within a life, the consumer gets the whole life with
    /// the stamp of that change.
    Records,
    /// Also parts, fills, bids and the checksum of prefixes.
    Parts,
    /// Every item.
    All,
}

/// Whether more items are available at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Polled {
    /// There is more: call again.
    More,
    /// The consumer has everything, up to the time in the watermark just emitted.
    Drained,
    /// The consumer already had everything: nothing was emitted, not even a watermark.
    Idle,
}

/// What a walk over the stripes is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Walk {
    /// Records, and new watermarks.
    Settling,
    /// Records alone.
    Records,
}

/// How a walk locks the stripes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Locking {
    /// Each for its own visit.
    OneByOne,
    /// All from the first visit to the last.
    All,
}

/// The cursor of one consumer.
#[derive(Debug)]
pub struct Feed {
    scope: Scope,
    /// The slots that the feed is about; `None` means all.
    slots: Option<Arc<SlotSet>>,
    /// For a feed to another region: the slots that this node owned at the last check, if not all.
    owned: Option<Arc<SlotSet>>,
    /// The version of the speakers, and the slots that this node owned, when `covers` was made.
    followed: Option<(u64, Option<Arc<SlotSet>>)>,
    /// The origin under which the consumer writes. The consumer lacks none of its records.
    consumer: Origin,
    vocabulary: Vocabulary,
    /// The checksum of the rules for key prefixes that the consumer was told.
    prefixes: u64,
    /// The owed slots that the consumer was told.
    owed: Arc<SlotSet>,
    /// Regions that the consumer cannot hear itself.
    relayed: BTreeSet<RegionId>,
    /// What the consumer had seen at the start, and what it was sent since.
    seen: SeenTable,
    /// For each origin, the slots in which it has ended and all its records here were queued.
    ended: BTreeMap<Origin, SlotSet>,
    /// The version of the speakers when `ended` was last updated.
    ended_as_of: Option<u64>,
    lanes: Vec<Lane>,
    spans: Spans,
    /// The watermarks that were emitted.
    told: Seen,
    /// The least of the lanes' minima, unless one of them has changed since.
    minima: Option<Seen>,
    /// The slots that the watermarks are about, where that is not all slots.
    covers: BTreeMap<Origin, Cover>,
    /// The greatest watermark of any stripe so far.
    reached: Time,
    /// Whether something was emitted since the last watermark.
    is_watermark_due: bool,
    /// Whether the feed was polled.
    has_begun: bool,
    /// Whether it has had nothing left to send.
    has_drained: bool,
    /// The lane that is next.
    turn: usize,
    /// The request for a wake-up after which the logs last had no news, and whether it was for own writes only.
    quiet: Option<(bool, u64)>,
    slots_scanned: u64,
}

impl Feed {
    /// Continues where the consumer stands: from the log if it still holds everything that the consumer lacks, else
    /// with scans. `consumer` is the origin under which the consumer writes, `seen` is what it has.
    ///
    /// A feed to another region is about the slots that this node owns.
    pub fn resume(store: &Store, scope: Scope, consumer: Origin, seen: SeenTable) -> Self {
        let (mut feed, own, mut overlap) = (Self::new(scope, consumer, seen), store.origin().region(), None);
        if consumer.region() != own {
            let of_region = feed.seen.origins().filter(|origin| origin.region() == own);
            overlap = Some(of_region.map(|origin| feed.seen.maximum(origin)).max().unwrap_or_default());
            feed.owned = store.owned();
            feed.slots.clone_from(&feed.owned);
            feed.owned.iter().for_each(|slots| store.note_fed(consumer.region(), slots));
        }
        for index in 0..store.stripes() {
            let stripe = store.lock(index);
            let mut lane = Lane { slots: feed.slots.clone(), overlap, ..Lane::new(stripe.log.start()) };
            lane.queue_lost(&stripe, |origin| scope.contains(origin), &feed.seen);
            if scope == Scope::Everything {
                lane.queue_under_floor(&stripe, |_| true, &feed.seen);
            }
            feed.lanes.push(lane);
        }
        feed.queue_orphans(store);
        feed
    }

    /// Sets the regions whose records are carried because the consumer cannot hear them itself. Records that the
    /// consumer lacks are sent, from the log if it still holds them.
    ///
    /// Returns whether the feed can do so. A feed that was polled accepts no further region, since its information
    /// about what the consumer has seen of that region is as old as the feed. The caller then has to create a new feed.
    pub fn relay(&mut self, store: &Store, regions: &BTreeSet<RegionId>) -> bool {
        if self.relayed == *regions {
            return true;
        }
        if self.has_begun && !regions.is_subset(&self.relayed) {
            return false;
        }
        let is_new = |origin: Origin| regions.contains(&origin.region());
        for (index, lane) in self.lanes.iter_mut().enumerate().filter(|_| !self.has_begun) {
            let stripe = store.lock(index);
            lane.queue_lost(&stripe, is_new, &self.seen);
            lane.queue_under_floor(&stripe, is_new, &self.seen);
        }
        self.relayed.clone_from(regions);
        self.covers.clear();
        self.followed = None;
        true
    }

    /// Sets which items the consumer understands. Until the first call it gets all.
    pub const fn set_vocabulary(&mut self, vocabulary: Vocabulary) {
        self.vocabulary = vocabulary;
    }

    /// Returns the regions that are carried because the consumer cannot hear them itself.
    pub const fn relayed(&self) -> &BTreeSet<RegionId> {
        &self.relayed
    }

    /// Returns whether this node has come to own slots that the feed is not about.
    pub fn lacks_slots(&self, store: &Store) -> bool {
        let (Some(slots), Some(owned)) = (&self.slots, store.owned()) else { return false };
        !slots.has_all(&owned)
    }

    /// Sends these slots whole and then every change to them, whichever origin stamps it: for a consumer that the slots
    /// move to. The consumer has nothing of them. That includes the records that it stamped itself: it dropped those
    /// when the slots left it earlier.
    pub fn of_slots(store: &Store, slots: SlotSet) -> Self {
        let consumer = Origin::new(store.origin().region(), Incarnation::UNBORN);
        let mut feed = Self::new(Scope::Everything, consumer, SeenTable::new(SlotRange::ALL));
        let slots = Arc::new(slots);
        for index in 0..store.stripes() {
            let stripe = store.lock(index);
            // The scans send everything that the log names.
            let mut lane = Lane { slots: Some(slots.clone()), ..Lane::new(stripe.log.end()) };
            lane.wanted(stripe.slots()).iter().flat_map(SlotRange::iter).for_each(|slot| lane.queue(slot));
            feed.lanes.push(lane);
        }
        feed.slots = Some(slots);
        feed
    }

    fn new(scope: Scope, consumer: Origin, seen: SeenTable) -> Self {
        Self {
            scope,
            slots: None,
            owned: None,
            followed: None,
            consumer,
            vocabulary: Vocabulary::All,
            prefixes: 0,
            owed: Arc::default(),
            relayed: BTreeSet::new(),
            seen,
            ended: BTreeMap::new(),
            ended_as_of: None,
            lanes: Vec::new(),
            spans: Spans::default(),
            told: Seen::new(),
            minima: None,
            covers: BTreeMap::new(),
            reached: Time::ZERO,
            is_watermark_due: false,
            has_begun: false,
            has_drained: false,
            turn: 0,
            quiet: None,
            slots_scanned: 0,
        }
    }

    /// Sends everything, for a consumer that starts from nothing.
    pub fn clone_all(store: &Store, scope: Scope, consumer: Origin) -> Self {
        Self::clone_rest(store, scope, consumer, SeenTable::new(SlotRange::ALL))
    }

    /// Sends everything that the consumer has not `seen`, for a consumer whose clone, from this node or another, was
    /// cut off.
    pub fn clone_rest(store: &Store, scope: Scope, consumer: Origin, seen: SeenTable) -> Self {
        let mut feed = Self::resume(store, scope, consumer, seen);
        let own = store.origin();
        let birth = store.matrix().birth(own);
        for (index, lane) in feed.lanes.iter_mut().enumerate() {
            let stripe = store.lock(index);
            let slots = stripe.slots();
            for wanted in lane.wanted(slots) {
                let unseen = feed.seen.runs_in(&wanted, own).filter(|(_, seen)| *seen <= birth);
                unseen.flat_map(|(slots, _)| slots.iter()).for_each(|slot| lane.queue(slot));
            }
            let minima = feed.seen.minima_in(slots);
            for origin in stripe.heard.origins().filter(|origin| !is_stamped_by(consumer, *origin)) {
                lane.queue_newer(&stripe.heard, &feed.seen, &minima, origin, |_| true);
            }
            if lane.queued.len() == slots.count() {
                // The scans send everything that the log names.
                lane.position = stripe.log.end();
            }
        }
        feed
    }

    /// Queues scans of the slots in which the consumer lacks records of origins that have ended there: only nodes that
    /// have heard those records can send them. After that, the tail carries further records of these origins as they
    /// arrive.
    ///
    /// This node may have records of such an origin beyond its own `seen`, because the watermark that would have
    /// covered them never came. These are queued once: when the feed begins, or when it learns that the origin has
    /// ended.
    pub fn queue_orphans(&mut self, store: &Store) {
        let matrix = store.matrix();
        self.ended_as_of = Some(matrix.changes());
        // The report may be that of a former incarnation, which had more. That only matters until everything was sent.
        let is_current = self.has_drained && self.consumer.region() != store.origin().region();
        let base = matrix.base_of(self.consumer.region()).filter(|_| is_current);
        if !store.lock(0).is_welcoming() {
            self.seen.advance_base(&SlotRange::ALL, base.unwrap_or(Time::ZERO));
        } else if self.seen.base_maximum() > Time::ZERO {
            self.seen.withdraw_base();
        }
        let mut all_ended: BTreeMap<Origin, SlotSet> = BTreeMap::new();
        // The origins of the stripe before, if none of them has ended. Most stripes list the same.
        let mut live = Vec::new();
        for (index, lane) in self.lanes.iter_mut().enumerate() {
            let stripe = store.lock(index);
            let origins = || stripe.seen().origins().chain(stripe.heard.origins());
            if origins().eq(live.iter().copied()) {
                continue;
            }
            live = origins().collect();
            let minima = self.seen.minima_in(stripe.slots());
            for origin in origins().filter(|origin| !is_stamped_by(self.consumer, *origin)) {
                let ended = all_ended.entry(origin).or_insert_with(|| matrix.ended(origin));
                if ended.is_empty() {
                    continue;
                }
                live.clear();
                let queued = self.ended.get(&origin);
                let among = lane.wanted_of(ended, stripe.slots());
                lane.queue_newer_among(&among, stripe.seen(), &self.seen, &minima, origin, |_| true);
                lane.queue_newer_among(&among, &stripe.heard, &self.seen, &minima, origin, |slot| {
                    queued.is_none_or(|queued| !queued.contains(slot))
                });
            }
        }
        // Entries of incarnations that were forgotten here are dropped; an incarnation that is forgotten later was sent
        // before. The entry of an incarnation that is still listed here is kept, since otherwise its records would be
        // sent again in slots without a base.
        self.ended.retain(|origin, _| all_ended.contains_key(origin));
        let others = [store.origin(), self.consumer];
        self.seen
            .retain(|origin| all_ended.contains_key(&origin) || others.contains(&origin) || matrix.is_live(origin));
        all_ended.insert(store.rest(), SlotSet::all());
        for (origin, ended) in all_ended.into_iter().filter(|(_, ended)| !ended.is_empty()) {
            self.ended.entry(origin).or_default().add(&ended);
        }
    }

    /// Emits the next items, from one stripe after the other, until `bytes_max` bytes were taken or everything is sent;
    /// then emits a watermark. Also stops after [`FEED_LOOKS_PER_POLL`], and then reports that there is more even if
    /// nothing was emitted.
    ///
    /// `emit` returns the bytes that it took. It is called under the lock of one stripe, which is held for a bounded
    /// number of records and bytes. The total may exceed `bytes_max` by the limits of one hold for the tail and one for
    /// the scan, and by what it takes to complete a change of several slots (`spans`).
    pub fn poll(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Polled {
        let polled = self.poll_news(store, now, bytes_max, &mut emit);
        if polled != Polled::Idle {
            return polled;
        }
        self.emit_watermarks(store.origin(), &mut emit);
        Polled::Drained
    }

    /// As [`poll`](Self::poll), but emits no watermark if nothing else was emitted. The log often holds only items that
    /// this consumer does not need, such as those that it stamped itself.
    pub fn poll_news(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Polled {
        let mut is_watermark_due = self.is_watermark_due;
        let is_drained = self.walk_whole(store, now, bytes_max, Walk::Settling, |item| {
            is_watermark_due = true;
            emit(item)
        });
        self.is_watermark_due = is_watermark_due && !is_drained;
        match (is_drained, is_watermark_due) {
            (false, _) => Polled::More,
            (true, true) => {
                self.emit_watermarks(store.origin(), &mut emit);
                Polled::Drained
            }
            (true, false) => Polled::Idle,
        }
    }

    /// As [`poll_news`](Self::poll_news), but repeats the last watermark after the items. A new one takes both ends a
    /// visit to every stripe, which costs as much as dozens of records. The next poll of another kind emits it.
    pub fn poll_records(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Polled {
        let mut has_emitted = false;
        let is_drained = self.walk_whole(store, now, bytes_max, Walk::Records, |item| {
            has_emitted = true;
            emit(item)
        });
        self.is_watermark_due |= has_emitted;
        if !is_drained {
            return Polled::More;
        }
        let origin = store.origin();
        // There is none to repeat at first, or after the slots that it is about have changed.
        let Some(time) = self.told.listed(origin).filter(|_| has_emitted) else {
            return self.poll_news(store, now, bytes_max, emit);
        };
        emit(&FeedItem::Watermark { origin, time });
        Polled::Drained
    }

    /// Emits the next items. Returns whether there are no more for the moment.
    fn walk(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        walk: Walk,
        locking: Locking,
        emit: &mut dyn FnMut(&FeedItem<'_>) -> usize,
    ) -> bool {
        self.has_begun = true;
        let (matrix, owned_changes) = (store.matrix(), store.owned_changes.load(Relaxed));
        let checksum = store.settings().prefixes_checksum();
        if self.vocabulary >= Vocabulary::Parts && self.prefixes != checksum {
            self.prefixes = checksum;
            emit(&FeedItem::Prefixes { checksum });
        }
        let owed = (self.scope == Scope::Everything && self.vocabulary == Vocabulary::All).then(|| store.owed());
        if let Some(owed) = owed.as_ref().filter(|owed| !self.owed.has_all(owed)) {
            Arc::make_mut(&mut self.owed).add(owed);
            emit(&FeedItem::Owed { slots: self.owed.clone() });
        }
        let mut bytes = self.follow_owned(store, &matrix, emit);
        let context = Context {
            matrix: &matrix,
            scope: self.scope,
            relayed: &self.relayed,
            slots: self.slots.as_deref(),
            covers: &self.covers,
            own: store.origin().region(),
            consumer: self.consumer,
            vocabulary: self.vocabulary,
            now,
            begun: RefCell::default(),
        };
        store.settings().note_consumer(context.other_region(), self.vocabulary < Vocabulary::All, now.wall);
        let visited =
            context.slots.filter(|_| walk == Walk::Records).map_or(u64::MAX, |slots| store.stripes_with(slots));
        if walk == Walk::Records {
            self.prefetch(store, visited);
        }
        let (mut idle, mut is_level, mut looks) = (0, walk == Walk::Records, 0);
        let mut held = (locking == Locking::All).then(|| HeldStripes::lock(store, 0, visited));
        while idle < self.lanes.len() {
            if visited >> self.turn & 1 == 0 {
                (idle, self.turn) = (idle + 1, (self.turn + 1) % self.lanes.len());
                continue;
            }
            let mut locked = None;
            let stripe = match &mut held {
                Some(held) => held.stripe(self.turn),
                None => &mut **locked.insert(store.lock(self.turn)),
            };
            if self.owned.is_some() && owned_changes != store.owned_changes.load(Relaxed) {
                // The data of a slot that this node no longer owns may be dropped from here on, and the feed must not
                // report it.
                return false;
            }
            let lane = &mut self.lanes[self.turn];
            let mut emit = |item: &FeedItem<'_>| {
                let taken = emit(item);
                bytes += taken;
                taken
            };
            if !lane.is_drained(stripe) {
                lane.tell_flushes(stripe, &context, &self.seen, &mut emit);
                let read =
                    lane.tail(stripe, &context, &self.seen, &mut emit) + lane.continue_job(stripe, &context, &mut emit);
                let scanned = lane.scan(stripe, &context, &mut self.seen, &mut emit);
                looks += 1 + read + scanned.unwrap_or(0) + lane.answer(stripe, &context, &mut emit);
                lane.jobs.take_over(&context);
                self.slots_scanned += u64::from(scanned.is_some() && lane.scan.is_none());
            }
            if self.scope == Scope::Everything && lane.is_drained(stripe) {
                lane.queue_unreported(stripe, &self.told, &mut self.seen);
            }
            idle = if lane.is_drained(stripe) { idle + 1 } else { 0 };
            if idle > 0 && walk == Walk::Settling {
                if lane.update_minima(stripe, &context) {
                    self.minima = None;
                }
                self.reached = self.reached.max(lane.settle(stripe, now.wall.max(self.reached)));
            }
            self.turn = (self.turn + 1) % self.lanes.len();
            if idle == self.lanes.len() && !is_level {
                // A new primary's clocks run ahead of the wall clock for a while, each by itself. One more round makes
                // the least of their watermarks at least as late as every stamp that any of them has issued.
                (is_level, idle) = (true, if self.is_level() { idle } else { 0 });
            }
            if bytes > 0 && bytes >= bytes_max || looks >= FEED_LOOKS_PER_POLL {
                return false;
            }
        }
        drop(held);
        // An origin that has ended since then may have left records to send.
        let is_all = self.ended_as_of == Some(store.matrix().changes());
        if !is_all {
            self.queue_orphans(store);
        }
        // A slot counts as filled only after the values that have filled it. One that moves stays owed: this node
        // forgets the note when it drops the slot, and the feed may still run then.
        if let Some(owed) = owed.filter(|owed| is_all && self.slots.is_none() && *owed != self.owed) {
            self.owed = owed;
            emit(&FeedItem::Owed { slots: self.owed.clone() });
        }
        self.has_drained |= is_all;
        is_all
    }
}
