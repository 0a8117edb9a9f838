//! The watermarks of a feed, and the slots that each is about.
//!
//! In a region of one node a watermark is about all slots. In a cluster an origin speaks for some slots, and a node
//! knows only about those that it owns. A feed names these slots ([`FeedItem::Speaks`]) before it says anything about
//! them, and again when they, or the map, have changed. A feed to another region is about the slots that its node owned
//! when the feed began and still owns. When a slot moves away, the feed stops reporting it before any of its data is
//! dropped here. A slot that has moved in since needs a new feed, which is made when the consumer has reported what it
//! has seen there ([`Feed::lacks_slots`]). Until then the node's own watermark stands still.

use std::sync::Arc;

use clock::{Incarnation, Now, Origin, Stamp, Time};
use node_protocol::slot::{SlotRange, SlotSet};

use super::{Feed, FeedItem, Scope, context::is_stamped_by};
use crate::{
    node::{Store, same},
    progress::{Matrix, Seen},
    records::bit,
};

/// The slots that statements about an origin concern.
#[derive(Debug)]
pub(super) struct Cover {
    pub(super) slots: Arc<SlotSet>,
    /// Whether the consumer was told.
    is_told: bool,
    /// For the sender's own origin: the epoch of the map by which it last spoke for the slots. The claim is sent again
    /// when the epoch rises, since another node may have claimed one of the slots by a later map and withdrawn that
    /// claim.
    epoch: u64,
}

impl Feed {
    /// Returns whether all stripes have the same watermark.
    pub(super) fn is_level(&self) -> bool {
        self.lanes.iter().all(|lane| lane.watermark.is_some_and(|watermark| watermark.time == self.reached))
    }

    /// Emits the watermarks that hold for all stripes: always for the own origin, since that is the heartbeat, and for
    /// others if they have advanced.
    pub(super) fn emit_watermarks(&mut self, store: &Store, now: Now, emit: &mut impl FnMut(&FeedItem<'_>) -> usize) {
        let own = store.origin();
        let [first, others @ ..] = &self.lanes[..] else { return };
        let minima = self.minima.get_or_insert_with(|| {
            let mut minima = first.minima.1.clone();
            others.iter().for_each(|lane| minima.meet(&lane.minima.1));
            minima
        });
        let mut settled = minima.clone();
        // This also holds if the node owns no slot: it tells the consumer that it has everything.
        let least = self.least_watermark(store, now).filter(|_| self.scope.claims(own));
        least.into_iter().for_each(|Stamp { time, origin }| settled.advance(origin, time));
        let (consumer, declined) = (self.consumer, self.relay.declined());
        let is_said = |(origin, time): &(Origin, Time)| {
            !is_stamped_by(consumer, *origin) && *time < Time::MAX && declined & bit(origin.region()) == 0
        };
        self.told = self.told.with(|origin, time| settled.listed(origin).map(|_| time));
        for (origin, time) in settled.iter().filter(is_said) {
            if origin == own || time > self.told.at(origin) && !is_of_base(store, Stamp { time, origin }) {
                self.tell(Stamp { time, origin }, emit);
            }
        }
    }

    /// Returns the watermark of this node's own origin that holds for all stripes, as far as it may be promised.
    pub(super) fn least_watermark(&self, store: &Store, now: Now) -> Option<Stamp> {
        let least = self.lanes.iter().map(|lane| lane.watermark).reduce(|least, next| {
            // The stripes begin a new incarnation one after the other.
            least.zip(next).and_then(|(one, other)| (one.origin == other.origin).then(|| one.min(other)))
        })??;
        if self.consumer.region() == least.origin.region() {
            return Some(least);
        }
        if self.owned.is_some() && self.lacks_slots(store) {
            // A write stays: a slot moves here, and the consumer reports a later watermark before it knows of that. A
            // third region would take the report for one about this slot too, and pass over its writes.
            return None;
        }
        let limit = self.promise_limit.min(store.settings().succession.limit(now));
        Some(Stamp { time: least.time.min(limit), ..least })
    }

    /// Emits a watermark.
    pub(super) fn tell(&mut self, Stamp { time, origin }: Stamp, emit: &mut impl FnMut(&FeedItem<'_>) -> usize) {
        self.told.advance(origin, time);
        match self.covers.get(&origin) {
            Some(cover) if origin.incarnation() == Incarnation::UNBORN => {
                cover.slots.ranges().iter().for_each(|slots| self.seen.advance_base(slots, time));
            }
            Some(cover) => self.seen.advance_all(cover.slots.ranges(), origin, time),
            None => self.seen.advance(&SlotRange::ALL, origin, time),
        }
        emit(&FeedItem::Watermark { origin, time });
    }

    /// Stops covering the slots that this node has given up, and announces the slots that watermarks are about from
    /// here on. Returns the bytes that the announcement took.
    pub(super) fn follow_owned(
        &mut self,
        store: &Store,
        matrix: &Matrix,
        emit: &mut dyn FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        let (owned, own, epoch) = (store.owned(), store.origin(), store.claim().epoch);
        let is_as_before = |(changes, slots): &(u64, Option<Arc<SlotSet>>)| {
            *changes == matrix.changes() && same(slots.as_ref(), owned.as_ref())
        };
        if !self.followed.as_ref().is_some_and(is_as_before) {
            self.make_covers(matrix, own, owned.as_ref(), epoch);
            self.followed = Some((matrix.changes(), owned));
        }
        if let Some(cover) = self.covers.get_mut(&own).filter(|cover| cover.epoch < epoch) {
            (cover.epoch, cover.is_told) = (epoch, false);
        }
        let mut bytes = 0;
        for (origin, cover) in self.covers.iter_mut().filter(|(_, cover)| !cover.is_told) {
            cover.is_told = true;
            let epoch = if *origin == own { epoch } else { 0 };
            bytes += emit(&FeedItem::Speaks { origin: *origin, epoch, slots: cover.slots.clone() });
        }
        bytes
    }

    fn make_covers(&mut self, matrix: &Matrix, own: Origin, owned: Option<&Arc<SlotSet>>, epoch: u64) {
        if self.owned.is_some() && !same(self.owned.as_ref(), owned) {
            let left = self.slots.as_ref().zip(owned).map(|(slots, owned)| Arc::new(slots.intersection(owned)));
            self.lanes.iter_mut().for_each(|lane| lane.keep_only(left.as_ref()));
            (self.slots, self.owned) = (left, owned.cloned());
        }
        // This restriction also applies to replicas: records that this origin stamped during an earlier ownership may
        // still arrive in a slot that is not owned.
        let about = self.slots.as_ref().or(owned).cloned();
        let rest = Origin::new(own.region(), Incarnation::UNBORN);
        let relayed = matrix.relayed_origins().filter(|_| self.scope == Scope::Everything);
        let told_of = matrix.live_origins().chain(relayed).chain([rest]).filter(|origin| match self.scope {
            _ if *origin == own => about.is_some(),
            Scope::Everything => true,
            Scope::Region(_) => *origin != rest && self.relay.carried() & bit(origin.region()) != 0,
        });
        let mut has_changed = false;
        for origin in told_of {
            let slots = matrix.cover(origin, about.as_deref());
            let before = self.covers.get(&origin);
            if before.is_none_or(|cover| *cover.slots != slots) {
                // A watermark is about all slots unless the consumer is told otherwise.
                let is_told = before.is_none() && slots == SlotSet::all();
                let cover = Cover { slots: Arc::new(slots), is_told, epoch };
                self.covers.insert(origin, cover);
                self.told = self.told.iter().filter(|(told, _)| *told != origin).collect();
                has_changed = true;
            }
        }
        if has_changed {
            self.forget_minima();
        }
    }

    /// Forgets what was seen of other origins, because the slots that it is about have changed.
    pub(super) fn forget_minima(&mut self) {
        self.lanes.iter_mut().for_each(|lane| lane.minima = (u64::MAX, Seen::new()));
        self.minima = None;
    }
}

/// Returns whether only the base of `seen` may have reached a time of a removed region.
///
/// A write stays: the region returns, and a replica learns of that before its primary. The replica withdraws the base, but
/// would take such a watermark for a real one.
fn is_of_base(store: &Store, Stamp { time, origin }: Stamp) -> bool {
    let is_member = (store.settings().peers() | bit(store.origin().region())) & bit(origin.region()) != 0;
    !is_member && (0..store.stripes()).any(|index| time <= store.lock(index).seen().base_maximum())
}
