//! How far other regions are seen here, over all slots that this node owns: the basis of reports to them and of lag.
//!
//! # Current and former speakers
//! Reports are per origin, lag is per region. An origin speaks for a slot until another one follows it. A new speaker
//! has not sent a watermark yet; what may be missing then are the last records of its predecessors. So the predecessors
//! count until the new speaker has sent something. Where no origin speaks, as after a start during a cut, only the
//! predecessors count. The latest of them is enough, since a successor sends the records that it has of its
//! predecessors before its own watermark.

use std::collections::BTreeSet;

use clock::{Incarnation, Now, Origin, RegionId, Time};
use node_protocol::slot::{SlotRange, SlotSet};

use super::Store;
use crate::progress::{Seen, SeenTable};

impl Store {
    /// Returns what this node has seen, slot by slot, including the watermark of its own origin. The node sends this
    /// table to the nodes that feed it.
    pub fn seen_table(&self, now: Now) -> SeenTable {
        let mut table = SeenTable::new(SlotRange::ALL);
        for index in 0..self.stripes() {
            let mut stripe = self.lock(index);
            table.join_table(stripe.seen());
            let (slots, watermark) = (stripe.slots().clone(), stripe.watermark(now.wall));
            // The origin of a replica stands for all unlisted origins, which are seen only up to the base.
            if self.origin().incarnation() != Incarnation::UNBORN {
                table.advance(&slots, self.origin(), watermark);
            }
        }
        table
    }

    /// Returns what this node has seen in every slot that it owns, including the watermark of its own origin. For an
    /// origin that speaks, the slots that it claims count, and those that it has given to a node which is not heard yet
    /// ([`Time::MAX`] if this node owns none of them). For a silent origin, all slots count.
    pub fn seen_minima(&self, now: Now) -> Seen {
        let (covers, own) = (self.covers(), self.origin());
        let mut minima: Vec<(Origin, Time)> = covers.live.keys().map(|origin| (*origin, Time::MAX)).collect();
        for index in 0..self.stripes() {
            for origin in self.lock(index).seen().origins() {
                if let Err(place) = minima.binary_search_by_key(&origin, |(known, _)| *known) {
                    minima.insert(place, (origin, Time::MAX));
                }
            }
        }
        let covered: Vec<_> =
            minima.iter().map(|(origin, _)| covers.live.get(origin).unwrap_or(&covers.silent)).collect();
        let mut base = Time::MAX;
        for index in 0..self.stripes() {
            let mut stripe = self.lock(index);
            // An origin that is never listed is seen as far as all unlisted ones.
            let rest = stripe.knowledge.rest();
            base = stripe.seen().least(rest, covers.silent.ranges()).map_or(base, |least| least.min(base));
            for ((origin, least), slots) in minima.iter_mut().zip(&covered) {
                let here = if *origin == own {
                    Some(stripe.watermark(now.wall))
                } else {
                    stripe.seen().least(*origin, slots.ranges())
                };
                // A write stays: a slot moves before its last writes have come, and a third region has not heard of the
                // move. That region would take the report for one about this slot too, and pass over those writes.
                let left = covers.unclaimed.get(origin).and_then(|slots| stripe.seen().least_as_last(*origin, slots));
                *least = here.into_iter().chain(left).fold(*least, Time::min);
            }
        }
        // A write stays: a slot moves to a speaker that is not heard here, and a third region brings its later writes to
        // the slots of its former claim. That region would take the report for one about the new slot too.
        let matrix = self.matrix();
        for (origin, least) in &mut minima {
            let certain = matrix.claimed_until(*origin);
            if certain < *least && *least < Time::MAX {
                *least = self.seen_of_unheard(origin.region(), Time::ZERO).clamp(certain, *least);
            }
        }
        let mut minima: Seen = minima.into_iter().filter(|(_, time)| *time > Time::ZERO).collect();
        if base < Time::MAX {
            minima.raise_base(base);
        }
        minima
    }

    /// Returns how far another region is seen in all slots that this node owns: the least over these slots. `minima` is
    /// the result of [`seen_minima`](Self::seen_minima). For a slot in which nothing of that region was ever seen,
    /// `started` counts, the time at which this process began to listen. Returns [`Time::MAX`] if this node owns no
    /// slot.
    pub fn seen_of(&self, region: RegionId, minima: &Seen, started: Time) -> Time {
        let (matrix, owned) = (self.matrix(), self.owned());
        let mut unspoken = owned.map_or_else(SlotSet::all, |owned| (*owned).clone());
        let mut least = Time::MAX;
        for (speaker, slots) in matrix.speakers(region) {
            let (seen, birth) = (minima.at(speaker), matrix.birth(speaker));
            // An origin that has not sent anything yet is seen up to its birth only.
            let seen = if seen > birth {
                seen
            } else {
                self.least_in(&slots.intersection(&unspoken), region, Some((speaker, birth)), started)
            };
            unspoken.subtract(slots);
            least = least.min(seen);
        }
        least.min(self.least_in(&unspoken, region, None, started))
    }

    /// As [`seen_of`](Self::seen_of), for a region that is not heard. Its speakers may have changed unnoticed, so in
    /// each slot its latest origin counts.
    pub fn seen_of_unheard(&self, region: RegionId, started: Time) -> Time {
        self.least_in(self.owned().as_deref().unwrap_or(&SlotSet::all()), region, None, started)
    }

    /// Returns the origins of a region that some slot has seen up to a time.
    pub fn origins_seen_to(&self, region: RegionId, time: Time) -> BTreeSet<Origin> {
        let mut origins = BTreeSet::new();
        for stripe in (0..self.stripes()).map(|index| self.lock(index)) {
            let seen = stripe.seen();
            origins.extend(seen.origins().filter(|origin| origin.region() == region && seen.maximum(*origin) >= time));
        }
        origins
    }

    fn least_in(&self, slots: &SlotSet, region: RegionId, speaker: Option<(Origin, Time)>, started: Time) -> Time {
        let in_stripe = |index: usize| {
            let stripe = self.lock(index);
            let seen = stripe.seen();
            let slots = slots.ranges_in(seen.slots());
            slots.filter_map(|slots| seen.least_of(region, speaker, &slots, started)).min()
        };
        (0..self.stripes()).filter_map(in_stripe).min().unwrap_or(Time::MAX)
    }
}
