//! The context of one poll of a feed: which records and watermarks the consumer is sent.

use std::{cell::RefCell, collections::BTreeMap};

use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};

use super::{Scope, Vocabulary, pieces::Jobs, relay::Relay, watermarks::Cover};
use crate::{
    progress::{Matrix, Seen, SeenTable},
    records::{Flush, bit},
    stripe::Stripe,
};

/// Returns whether a consumer stamps as `origin`, and therefore has all of its records. A consumer without an
/// incarnation stamps nothing: its name stands for all unlisted origins (see
/// [`incarnations`](crate::progress::incarnations)).
pub(super) fn is_stamped_by(consumer: Origin, origin: Origin) -> bool {
    origin == consumer && consumer.incarnation() != Incarnation::UNBORN
}

/// The context of one poll of a feed.
pub(super) struct Context<'a> {
    pub(super) matrix: &'a Matrix,
    pub(super) scope: Scope,
    pub(super) relay: &'a Relay,
    pub(super) slots: Option<&'a SlotSet>,
    pub(super) covers: &'a BTreeMap<Origin, Cover>,
    pub(super) own: RegionId,
    pub(super) consumer: Origin,
    pub(super) vocabulary: Vocabulary,
    /// Whether the consumer drops what is evicted here: it is a replica, or the slots move to it.
    pub(super) tells_evictions: bool,
    pub(super) now: Now,
    /// The [limit](crate::Succession) on promises when the poll began.
    pub(super) promise_limit: Time,
    /// The collections of which only the first piece was sent, until their lane takes them over.
    pub(super) begun: RefCell<Jobs>,
    /// Room for the bytes of a piece.
    pub(super) piece: RefCell<Vec<u8>>,
}

impl Context<'_> {
    /// Returns whether the tail carries records of `origin` in a slot, or in a whole stripe: those in scope, and those
    /// that no other feed would bring.
    #[inline(always)]
    pub(super) fn carries(&self, origin: Origin, slot: Option<Slot>) -> bool {
        self.is_in_scope(origin) || self.is_orphan(origin, slot)
    }

    /// Returns the region of the consumer, unless it is this one.
    pub(super) fn other_region(&self) -> Option<RegionId> {
        Some(self.consumer.region()).filter(|region| *region != self.own)
    }

    /// Returns the latest watermark of this region that the consumer may get.
    pub(super) fn promised_max(&self, stripe: &Stripe) -> Time {
        self.other_region().map_or(Time::MAX, |_| self.promise_limit.min(stripe.settings.succession.limit(self.now)))
    }

    /// Returns whether the consumer gets all fills: it is a replica, or the slots move to it.
    pub(super) fn copies_fills(&self) -> bool {
        self.takes_parts() && self.scope == Scope::Everything
    }

    /// Returns whether the consumer understands parts and fills.
    pub(super) fn takes_parts(&self) -> bool {
        self.vocabulary >= Vocabulary::Parts
    }

    /// Returns whether the consumer is sent a flush of these slots.
    ///
    /// It is sent whatever the consumer has seen: an older node may have told it so without passing the flush on. An
    /// older consumer gets no flush of one database, and others only if they are news.
    pub(super) fn takes_flush(&self, slots: &SlotRange, Flush { database, stamp }: Flush, seen: &SeenTable) -> bool {
        let is_news = || seen.runs_in(slots, stamp.origin).any(|(_, seen)| seen < stamp.time);
        self.vocabulary >= Vocabulary::Collections
            || database.is_none() && slots.iter().any(|slot| self.carries(stamp.origin, Some(slot))) && is_news()
    }

    #[inline(always)]
    pub(super) fn is_in_scope(&self, origin: Origin) -> bool {
        self.scope.contains(origin) || self.relay.carried() & bit(origin.region()) != 0
    }

    /// Returns whether the consumer is told that this node has dropped a write of `origin` to a collection. The ended
    /// origins of a third region are left to their successors there, which may still have the write.
    pub(super) fn answers_for(&self, origin: Origin, slot: Slot) -> bool {
        let region = origin.region();
        self.carries(origin, Some(slot))
            && (self.is_in_scope(origin) || region == self.consumer.region() || self.matrix.has_left(region))
    }

    /// Returns whether a write may belong to a third region's transaction that is still on its way to the consumer.
    #[inline]
    pub(super) fn is_on_its_way(&self, stripe: &Stripe, slot: Slot, Stamp { time, origin }: Stamp) -> bool {
        self.other_region().is_some()
            && !self.is_in_scope(origin)
            // The frontier would not do: it has passed a region that returns.
            && !self.has_reported(Stamp { time: time.min(stripe.table(slot).joint), origin })
            && !self.answers_for(origin, slot)
    }

    /// Returns whether a write is of the consumer's region, or the consumer has reported that it has seen the write.
    #[inline]
    pub(super) fn has_reported(&self, Stamp { time, origin }: Stamp) -> bool {
        // A consumer reports the end of time until it knows that it shares slots with the origin.
        let reported =
            || self.matrix.reported(self.consumer).map(|row| row.at(origin)).filter(|time| *time < Time::MAX);
        origin.region() == self.consumer.region() || time <= reported().unwrap_or_default()
    }

    /// Returns whether the consumer copies this node within its region.
    pub(super) fn feeds_mirror(&self) -> bool {
        self.scope == Scope::Everything && self.other_region().is_none()
    }

    /// Returns whether the feed reports how far others were seen. Such a feed must also report what this node has
    /// dropped because others had dropped it.
    pub(super) fn reports_others(&self) -> bool {
        self.scope == Scope::Everything || self.relay.carried() != 0
    }

    /// Returns whether `origin` has ended in a slot, or everywhere, and the consumer is not that origin.
    #[inline(never)]
    pub(super) fn is_orphan(&self, origin: Origin, slot: Option<Slot>) -> bool {
        let has_ended = || match slot {
            Some(slot) => self.matrix.has_ended(origin, slot),
            None => {
                let region = origin.region();
                !self.matrix.is_live(origin)
                    && (self.matrix.has_left(region) || self.matrix.speakers(region).next().is_some())
            }
        };
        !is_stamped_by(self.consumer, origin) && has_ended()
    }

    /// Returns whether the consumer stamps as `origin` in this slot, and therefore lacks none of its records.
    pub(super) fn is_the_consumers(&self, origin: Origin, slot: Slot) -> bool {
        let is_its_region = self.consumer.region() != self.own && origin.region() == self.consumer.region();
        is_stamped_by(self.consumer, origin) || is_its_region && !self.matrix.has_ended(origin, slot)
    }

    /// Returns the part of `slots` that the feed is about.
    pub(super) fn wanted(&self, slots: SlotRange) -> Vec<SlotRange> {
        match self.slots {
            None => vec![slots],
            Some(of) => of.ranges_in(&slots).collect(),
        }
    }

    pub(super) fn wants(&self, slot: Slot) -> bool {
        self.slots.is_none_or(|slots| slots.contains(slot))
    }

    /// Returns what was seen of the other origins that this feed reports, in the slots that it reports; [`Time::MAX`]
    /// for an origin that has none of these slots here.
    pub(super) fn minima(&self, seen: &SeenTable, own: Origin) -> Seen {
        let least = |(origin, cover): (&Origin, &Cover)| {
            (*origin, seen.least(*origin, cover.slots.ranges()).unwrap_or(Time::MAX))
        };
        let of_others = if self.scope == Scope::Everything { seen.minima() } else { Seen::new() };
        let of_others = of_others.iter().filter(|(origin, _)| !self.covers.contains_key(origin));
        self.covers.iter().map(least).chain(of_others).filter(|(origin, _)| *origin != own).collect()
    }
}
