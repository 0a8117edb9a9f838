//! The base of `seen`: one time that stands for all [incarnations that are over](crate::progress::incarnations).

use std::collections::BTreeSet;

use clock::{Incarnation, Origin, Stamp, Time};
use node_protocol::slot::SlotRange;

use super::Knowledge;
use crate::{
    progress::{Seen, all_of},
    records::{bit, regions_in},
};

impl Knowledge {
    /// Returns the origin that stands for all unlisted origins. No record uses it.
    pub(crate) const fn rest(&self) -> Origin {
        Origin::new(self.origin().region(), Incarnation::UNBORN)
    }

    /// Returns what another node has seen, without what only its base claims while this one
    /// [welcomes](Self::is_welcoming) a region.
    pub(crate) fn believe(&self, seen: Seen) -> Seen {
        if self.is_welcoming() {
            seen.with(|_, time| (time > seen.base()).then_some(time)).without_base()
        } else {
            seen
        }
    }

    /// Raises the base in some slots. It hides how far they have had the removed regions, so that is noted first.
    pub(crate) fn advance_base(&mut self, slots: &SlotRange, base: Time) {
        let rest = self.rest();
        let own = SlotRange { first: slots.first.max(self.slots.first), last: slots.last.min(self.slots.last) };
        if self.settings.has_absent_peers() {
            own.iter().for_each(|slot| self.note_absent(slot));
        }
        // A write stays: a region is removed, and this node gets its primary's base before it learns of the removal.
        // The base would hide how far the region was heard. At the region's return, this node would then drop keys that
        // the region has only evicted.
        for peer in regions_in(self.settings.peers()) {
            let seen = |slot| self.seen.least_of_regions(slot, bit(peer));
            if own.iter().next().is_some_and(|first| seen(first) < base) {
                for slot in own.iter().filter(|slot| seen(*slot) > self.seen.at(*slot, rest)) {
                    self.absent.advance_slot(slot, all_of(peer), seen(slot));
                }
            }
        }
        self.seen.advance_base(slots, base);
    }

    /// Removes the origins from the lists that the base covers completely. Returns the others. The functions take the
    /// index of a slot.
    pub(crate) fn drop_covered(
        &mut self,
        is_used: impl Fn(usize) -> bool,
        newest: impl Fn(usize) -> Time,
    ) -> BTreeSet<Origin> {
        let (own, rest) = (self.origin(), self.rest());
        let covered = self.seen.drop_covered(is_used);
        for (_, times) in covered.into_iter().filter(|(origin, _)| origin.region() == own.region()) {
            // `heard` has no entry for stamps that were issued here.
            for slot in self.slots.iter() {
                let latest = times.at(self.slots.index(slot)).min(newest(self.slots.index(slot)));
                if latest > Time::ZERO {
                    self.heard.advance_slot(slot, rest, latest);
                }
            }
        }
        let base = self.seen.base_maximum();
        let listed: BTreeSet<Origin> = self.seen.origins().chain([own, rest]).collect();
        let is_over = |origin: &Origin| !listed.contains(origin) && self.heard.maximum(*origin) <= base;
        let over: Vec<_> = self.heard.origins().filter(is_over).collect();
        over.into_iter().for_each(|origin| self.fold(origin));
        listed
    }

    /// Lowers the base to `limit` at most.
    pub(crate) fn lower_base(&mut self, limit: Time) {
        if self.seen.base_maximum() > limit {
            self.former_base = self.former_base.max(self.seen.base_maximum());
            self.seen.lower_base(limit);
        }
    }

    /// Returns whether replicas may count a stamp as seen because of a former base.
    pub(super) fn is_under_former_base(&self, stamp: Stamp) -> bool {
        stamp.time <= self.former_base
    }

    /// Removes an incarnation from the lists, although other regions may lack some of its records.
    pub(crate) fn unlist(&mut self, origin: Origin) {
        drop(self.seen.unlist(origin));
        self.fold(origin);
    }

    fn fold(&mut self, origin: Origin) {
        if let Some(times) = self.heard.unlist(origin) {
            self.heard.join_column(self.rest(), &times);
            if (self.members() | self.closed) & bit(origin.region()) == 0 {
                self.absent.join_column(all_of(origin.region()), &times);
            }
        }
    }

    /// Withdraws the claims to have seen incarnations of this region. `newest` takes the index of a slot.
    pub(crate) fn disown(&mut self, newest: impl Fn(usize) -> Time) {
        let own = self.origin();
        let (is_replica, is_foreign) =
            (own.incarnation() == Incarnation::UNBORN, |of: Origin| of.region() != own.region());
        for slot in self.slots.iter() {
            let (seen, newest) = (self.seen.of(slot), newest(self.slots.index(slot)));
            let was_sent = seen.iter().any(|(origin, time)| is_foreign(origin) && time > Time::ZERO);
            if seen.is_empty() || was_sent && !is_replica {
                continue;
            }
            for (origin, time) in seen.iter().filter(|(origin, _)| !is_foreign(*origin) && newest > Time::ZERO) {
                self.heard.advance_slot(slot, origin, time.min(newest));
            }
            if !was_sent {
                self.seen.clear(slot);
            }
        }
        if is_replica {
            self.seen.retain(is_foreign);
        }
    }
}
