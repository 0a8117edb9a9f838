//! The reasons for which a bystander may be gone, and the proofs that it must be.
//!
//! Nobody deletes a bystander, and it does not expire. So it can leave a node only by a flush of its database, by an
//! eviction, with a node that has gone back, or with a failed primary. Each reason counts only as far as it reaches:
//! a failure costs nothing that a replica or another region was seen to have, and an eviction costs another region
//! only what has not arrived there yet.

use std::time::Duration;

use crate::{
    history::{Action, History, Kind, Last, Operation, Outcome, RegionIndex},
    key::{LISTED, Prefix},
    order::Order,
};

/// A bystander that may have been written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bystander<'a, 'o> {
    history: &'a History,
    order: &'o Order<'a>,
    pub(super) write: &'a Operation,
}

impl<'a, 'o> Bystander<'a, 'o> {
    /// Returns all bystanders of a history.
    pub(super) fn all(history: &'a History, order: &'o Order<'a>) -> impl Iterator<Item = Self> {
        history.bystanders.iter().filter_map(move |key| {
            let Kind::Bystander(value) = key.kind else { return None };
            Some(Self { history, order, write: order.write(value).filter(|write| write.may_be_done())? })
        })
    }

    /// Returns all operations on the key.
    pub(super) fn operations(self) -> impl Iterator<Item = &'a Operation> {
        self.order.operations(self.write.key).iter().copied()
    }

    /// Returns the final state of the key on each node.
    pub(super) fn copies(self) -> impl Iterator<Item = &'a Last> {
        self.order.copies(self.write.key).iter().copied()
    }

    /// Returns whether a reason covers a miss in a region at this time, whatever the region had before.
    pub(super) fn may_be_dropped(self, region: RegionIndex, at: Duration) -> bool {
        let (history, key) = (self.history, self.write.key);
        let misses = &self.order.misses;
        let may_be_dropped = misses.may_evict(region, key)
            || misses.may_pass_for_deleted(region, key)
            || misses.may_be_in_doubt(key)
            || history.joined.is_some() && key.is_typed && misses.may_be_evicted(key);
        let is_only_here =
            key.prefix == Prefix::Invalidations || key.prefix == Prefix::Listed && self.write.region == LISTED;
        self.is_at_risk() && may_be_dropped
            || history.was_in_flight_at_removal(self.write)
            // No delete of the other regions has reached a fill from before the first link. It may be an old row.
            // The region can tell that only as exactly as the clocks agree.
            || key.is_filled()
                && history.joined.is_some_and(|(late, at)| late == region && self.write.called < at + history.apart())
            // A replica that no region has waited for takes over, and cannot know which keys have ended. It drops its
            // fills and the values that it may have missed an invalidation of. It fetches what another region has.
            || (key.is_filled() || is_only_here || key.prefix == Prefix::Listed && at < Duration::MAX)
                && history.skips_replicas
                && history.may_be_lost(region, self.write.called, at)
            || !key.is_everywhere() && [region, self.write.region].iter().any(|it| history.outsiders.contains(it))
            || self.flushes().any(|flush| flush.called <= at && !self.is_after(flush))
    }

    /// Returns whether a reason covers a miss of this read, even if the write is known to have reached its region.
    pub(super) fn may_miss(self, read: &Operation) -> bool {
        let (history, write) = (self.history, self.write);
        // It may have arrived at any time since the write.
        self.may_be_dropped(read.region, read.returned)
            || self.is_at_risk() && self.order.misses.may_be_evicted(write.key)
            || history.may_be_lost(write.region, write.called, write.returned)
            || history.may_be_lost(read.region, write.called, read.returned)
    }

    /// Returns an operation that shows that a region had the key before this time, and cannot have lost it with a node.
    pub(super) fn kept_by(self, region: RegionIndex, at: Duration) -> Option<&'a Operation> {
        let shows =
            |one: &Operation| one.value().is_some() && one.outcome == Outcome::Done || one.read_value().is_some();
        self.operations().filter(|one| one.region == region && one.returned < at && shows(one)).find(|one| {
            !self.history.may_be_lost(region, one.called, one.returned)
                && !self.history.may_be_forgotten(region, one.returned, at)
        })
    }

    /// Returns the operation by which every node of a region must hold the key at the end, if there is one.
    pub(super) fn owed_to(self, region: RegionIndex) -> Option<&'a Operation> {
        let (history, key) = (self.history, self.write.key);
        if self.may_be_dropped(region, Duration::MAX) {
            return None;
        }
        let is_listed = key.prefix == Prefix::Listed && region == LISTED;
        let may_be_evicted = self.is_at_risk() && self.order.misses.may_arrive_evicted(region, key);
        let is_sent = (key.is_everywhere() || is_listed) && !may_be_evicted;
        let senders = history.judged.iter().filter(|_| is_sent);
        [region].iter().chain(senders).find_map(|keeper| self.kept_by(*keeper, Duration::MAX))
    }

    /// Returns a flush that has certainly ended the key in every region.
    pub(super) fn ended_by(self) -> Option<&'a Operation> {
        let (history, write) = (self.history, self.write);
        self.flushes().find(|flush| {
            let stays = history.judged.contains(&flush.region)
                && !history.may_be_lost(flush.region, flush.called, flush.returned);
            // A flush drops the fills that it finds when it arrives.
            let is_later = if write.key.is_filled() {
                write.is_done() && write.returned < flush.called && !self.may_be_hidden(flush)
            } else {
                self.order.is_before(write, flush) || self.order.is_earlier_by_clocks(write, flush)
            };
            flush.is_done() && stays && is_later
        })
    }

    /// Returns whether another region's flush from before the write may have a greater stamp than this later one, which
    /// then has no effect. A hold would cover that case, but filled bystanders have none.
    fn may_be_hidden(self, flush: &Operation) -> bool {
        self.flushes().any(|rival| {
            let is_rival = rival.region != flush.region && rival.called < self.write.returned;
            is_rival && rival.returned + self.history.apart() > flush.called && !self.order.is_before(rival, flush)
        })
    }

    fn is_at_risk(self) -> bool {
        self.order.misses.is_at_risk(self.write.called)
    }

    fn flushes(self) -> impl Iterator<Item = &'a Operation> {
        self.operations().filter(|one| one.action == Action::Flush && one.may_be_done())
    }

    /// Returns whether the key was certainly written after a flush had done its work.
    fn is_after(self, flush: &Operation) -> bool {
        let has_arrived =
            flush.region == self.write.region && !self.history.may_be_lost(flush.region, flush.called, flush.returned);
        self.order.is_before(flush, self.write) && (has_arrived || !self.write.key.is_filled())
    }
}
