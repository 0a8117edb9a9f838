//! The start of a feed: queues the slots in which its consumer lacks records that the log does not name.
//!
//! # A clone that was cut off
//! A consumer that starts from nothing needs a scan of every slot, including the records of other origins, which would
//! otherwise send them themselves. After a cut, the node that sends the rest skips a slot only under two conditions:
//! the consumer has seen the sender there beyond the sender's birth, so a scan of the slot was completed; and it has
//! seen everything that this node has heard there of other origins. Skipping is never a risk: a clone queues everything
//! that a resumed feed would, and more.

use std::{collections::BTreeMap, sync::Arc};

use clock::{Incarnation, Origin, Time};
use node_protocol::slot::{SlotRange, SlotSet};

use super::{Feed, Scope, context::is_stamped_by, lane::Lane};
use crate::{node::Store, progress::SeenTable};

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
        let matrix = store.matrix();
        let speakers = || matrix.speakers(consumer.region()).filter(|(it, _)| *it != consumer);
        for index in 0..store.stripes() {
            let mut stripe = store.lock(index);
            stripe.log.note_reader();
            feed.began = feed.began.max(stripe.knowledge.hlc.last());
            let mut lane = Lane { slots: feed.slots.clone(), overlap, ..Lane::new(stripe.log.start()) };
            lane.queue_lost(&stripe, |origin| scope.contains(origin), &feed.seen);
            if scope == Scope::Everything {
                lane.queue_under_floor(&stripe, |_| true, &feed.seen);
            }
            if consumer.region() != own {
                speakers().for_each(|speaker| lane.queue_stale(&stripe, speaker, &feed.seen));
                lane.queue_returned(&stripe, consumer.region(), &feed.seen);
            }
            feed.lanes.push(lane);
        }
        feed.queue_orphans(store);
        feed
    }

    /// Sends a replica's new `primary` all records that it has not `seen`.
    ///
    /// Agreement: a write of another region reaches one replica, another replica is promoted, and the writer fails
    /// before it has sent the write again. So the writes of origins that still speak are returned too.
    pub fn of_returned(store: &Store, primary: Origin, seen: SeenTable) -> Self {
        let own = store.origin().region();
        let mut feed = Self::resume(store, Scope::Region(own), primary, seen);
        for (index, lane) in feed.lanes.iter_mut().enumerate() {
            let mut stripe = store.lock(index);
            stripe.note_unseen_evictions(&feed.seen);
            lane.queue_heard(&stripe, |origin| origin.region() != own, &feed.seen);
        }
        feed
    }

    /// Sends these slots whole and then every change to them, whichever origin stamps it: for a consumer that the slots
    /// move to. The consumer has nothing of them. That includes the records that it stamped itself: it dropped those
    /// when the slots left it earlier.
    pub fn of_slots(store: &Store, slots: SlotSet) -> Self {
        let consumer = Origin::new(store.origin().region(), Incarnation::UNBORN);
        let mut feed = Self::new(Scope::Everything, consumer, SeenTable::new(SlotRange::ALL));
        let slots = Arc::new(slots);
        for index in 0..store.stripes() {
            let mut stripe = store.lock(index);
            stripe.log.note_reader();
            // The scans send everything that the log names.
            let mut lane = Lane { slots: Some(slots.clone()), ..Lane::new(stripe.log.end()) };
            lane.wanted(stripe.slots()).iter().flat_map(SlotRange::iter).for_each(|slot| lane.queue(slot));
            feed.lanes.push(lane);
        }
        feed.slots = Some(slots);
        feed
    }

    /// As [`of_slots`](Self::of_slots), for a snapshot: a poll that drains the feed ends within no change of several
    /// slots, even on a lone node.
    pub fn of_snapshot(store: &Store, slots: SlotSet) -> Self {
        Self { is_snapshot: true, ..Self::of_slots(store, slots) }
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
            lane.queue_heard(&stripe, |origin| !is_stamped_by(consumer, origin), &feed.seen);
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
        if self.ended_as_of.replace(matrix.changes()) != Some(matrix.changes()) {
            // A watermark also says that these records were sent.
            self.lanes.iter_mut().for_each(|lane| (lane.watermark, lane.round) = (None, None));
            self.lanes.iter_mut().for_each(|lane| lane.held_back.clear());
        }
        // The report may be that of a former incarnation, which had more. That only matters until everything was sent.
        let is_current = self.has_drained && self.consumer.region() != store.origin().region();
        let base = matrix.base_of(self.consumer.region()).filter(|_| is_current);
        if !store.lock(0).knowledge.is_welcoming() {
            self.seen.advance_base(&SlotRange::ALL, base.unwrap_or(Time::ZERO));
        } else if self.seen.base_maximum() > Time::ZERO {
            self.seen.withdraw_base();
        }
        let mut all_ended: BTreeMap<Origin, SlotSet> = BTreeMap::new();
        // The origins of the stripe before, if none of them has ended. Most stripes list the same.
        let mut live = Vec::new();
        for (index, lane) in self.lanes.iter_mut().enumerate() {
            let stripe = store.lock(index);
            let origins = || stripe.seen().origins().chain(stripe.knowledge.heard().origins());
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
                let held_back = lane.held_back_of(origin.region());
                lane.queue_newer_among(&among, stripe.seen(), &self.seen, &minima, origin, |it| {
                    !held_back.contains(&it)
                });
                lane.queue_newer_among(&among, stripe.knowledge.heard(), &self.seen, &minima, origin, |slot| {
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
}
