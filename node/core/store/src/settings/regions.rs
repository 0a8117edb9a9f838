//! The other regions, and how far all of them have come.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use clock::Time;

use super::Settings;

impl Settings {
    /// Returns the other regions, with one bit for each id.
    pub fn peers(&self) -> u64 {
        self.peers.load(Relaxed)
    }

    /// Sets the other regions, with one bit for each id.
    pub(crate) fn set_peers(&self, peers: u64) {
        self.peers.store(peers, Relaxed);
        self.has_known_peers.fetch_or(peers != 0, Relaxed);
    }

    /// Returns whether there are other regions, which may extend a value that has just expired here.
    pub fn has_peers(&self) -> bool {
        self.peers() != 0
    }

    /// Returns whether the store has had another region at any time since its start.
    pub fn has_known_peers(&self) -> bool {
        self.has_known_peers.load(Relaxed)
    }

    /// Returns the regions that were ever removed, with one bit for each id.
    pub(crate) fn former_peers(&self) -> u64 {
        self.former_peers.load(Relaxed)
    }

    /// Returns whether a region is removed. The frontier does not wait for it, but it may return.
    pub(crate) fn has_absent_peers(&self) -> bool {
        self.former_peers() & !self.peers() != 0
    }

    /// Returns a time up to which the region that was removed last has seen everything; zero if none is known.
    pub(crate) fn absent_since(&self) -> Time {
        Time::from_ntp64(self.absent_since.load(Relaxed))
    }

    /// Raises that time to the one of the node that a slot is copied from. A node that has started since does not know it.
    pub(crate) fn raise_absent_since(&self, since: Time) {
        self.absent_since.fetch_max(since.ntp64(), Relaxed);
    }

    /// Returns the time up to which every region is known to have seen every origin.
    pub fn frontier(&self) -> Time {
        Time::from_ntp64(self.frontier.load(Relaxed))
    }

    /// Advances the frontier. It never goes back.
    pub(crate) fn advance_frontier(&self, frontier: Time) {
        if frontier.ntp64() <= self.frontier_hold.load(Relaxed) {
            return;
        }
        let limited = frontier.ntp64().min(self.frontier_limit.load(Relaxed));
        self.note_frontier(limited);
        self.frontier.fetch_max(limited, Relaxed);
    }

    /// Keeps the frontier where it is, until it can pass a time in one step.
    ///
    /// Finality: a primary sends a watermark, and then a replica returns an older delete. The reports on that watermark
    /// say nothing about the delete. If they moved the frontier, it could be forgotten before it is sent.
    pub(crate) fn hold_frontier(&self, until: Time) {
        self.frontier_hold.fetch_max(until.ntp64(), Relaxed);
    }

    /// Lowers the frontier and its hold to `limit` at most, after a clock has been ahead.
    pub(crate) fn lower_frontier(&self, limit: Time) {
        self.set_frontier(self.frontier().min(limit));
        self.frontier_hold.fetch_min(limit.ntp64(), Relaxed);
    }

    /// Takes over the frontier of the primary that this node follows. It may go back, since another primary has other
    /// information.
    pub fn set_frontier(&self, frontier: Time) {
        self.note_frontier(frontier.ntp64());
        self.frontier.store(frontier.ntp64(), Relaxed);
    }

    /// Returns the first frontier that this node has had; zero until then.
    pub(crate) fn first_frontier(&self) -> Time {
        Time::from_ntp64(self.first_frontier.load(Relaxed))
    }

    fn note_frontier(&self, frontier: u64) {
        if self.first_frontier() == Time::ZERO {
            self.first_frontier.store(frontier, Relaxed);
        }
    }

    /// Sets how far the replicas of this node have followed. The frontier does not pass this time, so that nothing is
    /// forgotten that a replica still has to receive. [`Time::MAX`] if there are no replicas.
    pub fn set_frontier_limit(&self, limit: Time) {
        self.frontier_limit.store(limit.ntp64(), Relaxed);
    }

    /// Returns a moment of monotonic time. The replicas that other regions wait for have all that this node had then.
    pub fn copied_as_of(&self) -> Duration {
        Duration::from_nanos(self.copied_as_of.load(Relaxed))
    }

    /// Sets that moment; the greatest if there is no such replica.
    pub fn set_copied_as_of(&self, moment: Duration) {
        self.copied_as_of.store(moment.as_nanos().try_into().unwrap_or(u64::MAX), Relaxed);
    }

    /// Returns the time up to which the regions that are not away have confirmed the writes of this node; zero if the
    /// frontier is about as far. It only chooses the kind of a trace, and either kind is safe.
    pub fn confirmed(&self) -> Time {
        Time::from_ntp64(self.confirmed.load(Relaxed))
    }

    /// Sets that time. A replica takes it from its primary.
    pub fn set_confirmed(&self, time: Time) {
        self.confirmed.store(time.ntp64(), Relaxed);
    }

    /// Notes the regions that the primary of this replica has just added, with one bit for each id.
    pub fn set_newcomers_of_primary(&self, regions: u64) {
        self.newcomers_of_primary.store(regions, Relaxed);
    }

    /// Returns whether one of those regions is no peer here yet.
    pub(crate) fn lacks_peer_of_primary(&self) -> bool {
        self.newcomers_of_primary.load(Relaxed) & !self.peers() != 0
    }

    /// Returns the time up to which every record that any region has is known to have arrived here.
    pub(crate) fn exchanged(&self) -> Time {
        Time::from_ntp64(self.exchanged.load(Relaxed))
    }

    /// Raises that time, after a [round](crate::progress::incarnations) of reports.
    pub(crate) fn raise_exchanged(&self, time: Time) {
        self.exchanged.fetch_max(time.ntp64(), Relaxed);
    }

    /// Lowers that time to `limit` at most.
    pub(crate) fn lower_exchanged(&self, limit: Time) {
        self.exchanged.fetch_min(limit.ntp64(), Relaxed);
    }

    /// Returns a time after which no write was passed over for lack of room, here or by the primary of this replica.
    pub(crate) fn full_until(&self) -> Time {
        Time::from_ntp64(self.full_until.load(Relaxed))
    }

    /// Notes that a write of this time has arrived while memory was full.
    pub(crate) fn note_full(&self, write: Time) {
        self.full_until.fetch_max(write.ntp64(), Relaxed);
    }

    /// Lowers [`full_until`](Self::full_until) to `limit` at most, after a clock has been ahead.
    pub(crate) fn lower_full_until(&self, limit: Time) {
        self.full_until.fetch_min(limit.ntp64(), Relaxed);
    }
}
