//! How far a node has carried out its assignment: what its store may be used for, and which data a replica can claim to
//! hold.
//!
//! Carrying out an assignment takes time: connections of the former one end, a mark is persisted, a copy arrives. A
//! lease has no effect until the store stamps under the incarnation that the lease is for ([`Tenure`](super::Tenure)).
//! Until a replica has received a full copy, it claims to hold nothing, or only the data that it had as a primary. And
//! a replica is not fed until it has returned the records that its primary is missing. What a node has loaded from a
//! [snapshot](Warm) does not count as held until it has caught up.

use clock::{Incarnation, Now, Origin, Time};
use node_protocol::slot::SlotSet;
use node_store::Store;

use super::{Epoch, Held, Run, Saved, Unused, Warm, warm::Stage};

/// The progress of a node; see the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    serves: Option<Incarnation>,
    holds: Option<Incarnation>,
    /// The incarnation of the primary, if this node is a replica.
    followed: Option<Incarnation>,
    /// The time up to which the store has all writes of that incarnation.
    until: Time,
    outlived: Epoch,
    has_returned: bool,
    /// The number of feeds of a primary that have begun here.
    feeds: u64,
    is_leaving: bool,
    is_outdated: bool,
    unsure: SlotSet,
    /// The last failover before the present assignment, and the last one before the incarnation that is held.
    failed_over: (Epoch, Epoch),
    /// The snapshot of this start, until the node has caught up or has no use for it.
    warm: Option<(Warm, Stage)>,
    /// Whether that snapshot did not fit, before or after it was loaded.
    has_dropped_snapshot: bool,
}

impl Progress {
    /// Returns the progress of a process that has found this snapshot.
    pub fn with_snapshot(warm: Warm) -> Self {
        Self { warm: Some((warm, Stage::Found)), ..Self::default() }
    }

    /// Returns the incarnation under which local writes can be stamped.
    pub const fn serving(&self) -> Option<Incarnation> {
        self.serves
    }

    /// Returns the incarnation of which the store has everything up to its seen times; `None` before its first full
    /// copy.
    pub const fn holding(&self) -> Option<Incarnation> {
        self.holds
    }

    /// Returns whether the store has a copy of a former incarnation only. It may lack any write of the present primary.
    pub fn is_behind(&self) -> bool {
        self.serves.is_none() && self.holds.is_some() && self.holds != self.followed
    }

    /// Returns how much data the node holds, without a look at the store: a script may hold its stripes for long.
    pub fn held(&self) -> Option<Held> {
        self.holds.map(|incarnation| Held { incarnation, until: self.until })
    }

    /// Returns what the node offers the leader instead of data that it holds.
    pub fn saved(&self) -> Option<Saved> {
        self.warm().map(Warm::saved)
    }

    /// Returns whether the store has keys from a snapshot that must not be served yet.
    pub const fn is_loaded(&self) -> bool {
        matches!(self.warm, Some((_, Stage::Loaded | Stage::CatchingUp { .. })))
    }

    /// Returns whether this primary waits until other regions have sent what its snapshot lacks. It feeds no node
    /// meanwhile.
    pub const fn is_catching_up(&self) -> bool {
        matches!(self.warm, Some((_, Stage::CatchingUp { .. })))
    }

    /// Returns whether that snapshot has the last state of its shard. It is kept then, if it does not catch up.
    pub const fn catches_up_from_final(&self) -> bool {
        matches!(self.warm, Some((_, Stage::CatchingUp { is_final: true, .. })))
    }

    /// Ends that wait. Returns whether the node serves from here on. If not, its store must not be used.
    pub fn end_catch_up(&mut self, has_caught_up: bool) -> bool {
        let Some((warm, Stage::CatchingUp { incarnation, is_final })) = &self.warm else { return true };
        // Other regions would not send back the later deletes of a snapshot that was served alone and is not final.
        let serves = has_caught_up || warm.accepts_loss && *is_final;
        if serves {
            self.serves(*incarnation);
        }
        serves
    }

    /// Returns whether the primary may feed this node: whether the node has returned the records that its primary is
    /// missing.
    pub const fn may_be_fed(&self) -> bool {
        self.has_returned
    }

    /// Begins a feed from the primary, and returns its number. It replaces all earlier ones.
    pub const fn begin_feed(&mut self) -> u64 {
        self.feeds += 1;
        self.feeds
    }

    /// Returns whether the feed with this number is the latest.
    pub const fn is_fed_by(&self, feed: u64) -> bool {
        self.feeds == feed
    }

    /// Returns whether this node has old versions of records that its primary has restamped, and has not received all
    /// new ones yet.
    pub const fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Returns the slots in which this replica has returned records or dropped fills, until its primary has sent them
    /// in full.
    pub const fn unsure(&self) -> &SlotSet {
        &self.unsure
    }

    /// Records that the former assignment is over.
    pub const fn idle(&mut self) {
        (self.serves, self.followed, self.has_returned, self.is_outdated) = (None, None, false, false);
    }

    /// Records that the store stamps under this incarnation. It is the full copy of that incarnation.
    pub fn serves(&mut self, incarnation: Incarnation) {
        self.record_full_copy(incarnation);
        (self.serves, self.until) = (Some(incarnation), Time::MAX);
    }

    /// Records that a replica begins to follow the incarnation `next`. Its store stamped as `former` before.
    pub fn follows(&mut self, former: Incarnation, next: Incarnation) {
        self.idle();
        self.followed = Some(next);
        self.warm.iter_mut().for_each(|(_, stage)| *stage = Stage::Loaded);
        if former != Incarnation::UNBORN {
            self.holds = Some(former);
        }
    }

    /// Records that the primary began this incarnation by restamping. That primary already had everything that this
    /// node could return.
    pub fn follows_restamped(&mut self, incarnation: Incarnation) {
        (self.has_returned, self.is_outdated) = (true, self.holds != Some(incarnation));
    }

    /// Records that this node has returned the records that its primary was missing, in these slots.
    pub fn record_returned(&mut self, slots: &SlotSet) {
        if !self.is_leaving {
            self.unsure.add(slots);
            self.has_returned = true;
        }
    }

    /// Records that this primary hands over because it stops. Its successor does not feed it then: half a copy would
    /// cost it its last snapshot. The next start returns its records again.
    pub const fn leaves(&mut self) {
        self.is_leaving = true;
    }

    /// Records that this replica has dropped something in these slots that it counts as seen.
    pub(super) fn record_unsure(&mut self, slots: &SlotSet) {
        self.unsure.add(slots);
    }

    /// Records that a replica has everything that its primary had when it connected.
    pub fn record_full_copy(&mut self, of: Incarnation) {
        self.unsure = SlotSet::new();
        if self.holds != Some(of) {
            self.until = Time::ZERO;
        }
        (self.holds, self.is_outdated) = (Some(of), false);
        (self.failed_over.1, self.warm) = (self.failed_over.0, None);
    }

    /// Records that a replica has applied a watermark of its primary.
    pub fn record_watermark(&mut self, of: Incarnation, time: Time) {
        if self.holds == Some(of) {
            self.until = self.until.max(time);
        }
    }

    /// Records when the shard last began an incarnation because other regions refused it. Returns whether that is news.
    pub(super) fn record_outlived(&mut self, at: Epoch) -> bool {
        std::mem::replace(&mut self.outlived, at) != at
    }

    /// Returns what the node holds, if that is a state of its shard since the failover of this epoch.
    pub(super) fn held_since(&self, failed_over: Epoch) -> Option<Held> {
        let is_settled = self.failed_over.0 == failed_over && self.unsure.is_empty() && !self.is_outdated;
        match self.warm {
            // The next start needs a snapshot of this run.
            Some((_, Stage::CatchingUp { incarnation, is_final: true })) => {
                Some(Held { incarnation, until: Time::MAX })
            }
            _ => self.held().filter(|_| self.failed_over.1 == failed_over),
        }
        .filter(|_| is_settled)
    }

    /// Returns the note for a process that stops in this `run`, if it has not got beyond loading its snapshot.
    pub(super) fn unused(&self, run: Run) -> Option<Unused> {
        let (warm, _) = self.warm.as_ref().filter(|(_, stage)| matches!(stage, Stage::Found | Stage::Loaded))?;
        let mut runs = warm.unused.runs;
        runs.rotate_right(1);
        runs[0] = Some(run);
        warm.last_of.map(|_| Unused { saved_by: warm.last_of, runs })
    }

    pub(super) fn warm(&self) -> Option<&Warm> {
        self.warm.as_ref().map(|(warm, _)| warm)
    }

    /// Returns whether the snapshot of this start was found to be outdated, so that its keys are not served.
    pub const fn has_dropped_snapshot(&self) -> bool {
        self.has_dropped_snapshot
    }

    pub(super) fn forget_snapshot(&mut self) {
        (self.warm, self.has_dropped_snapshot) = (None, true);
    }

    /// Records that the store gets the snapshot, which knows of the refusal at this epoch.
    pub(super) fn record_loading(&mut self, outlived: Epoch) {
        self.outlived = outlived;
        self.warm.iter_mut().for_each(|(_, stage)| *stage = Stage::Loaded);
    }

    /// Records the last failover before a new assignment. Returns whether a loaded snapshot has to be dropped.
    pub(super) fn record_history(&mut self, failed_over: Epoch, is_primary: bool) -> bool {
        self.failed_over.0 = failed_over;
        let is_outdated = self.warm().is_some_and(|warm| !warm.survives(failed_over, is_primary));
        if is_outdated {
            self.forget_snapshot();
        }
        is_outdated
    }

    /// Records that the store stamps under this incarnation, but must not serve yet.
    pub(super) fn catches_up(&mut self, incarnation: Incarnation) {
        if let Some((warm, stage)) = &mut self.warm {
            *stage = Stage::CatchingUp { incarnation, is_final: warm.is_continued(self.failed_over.0) };
        }
    }
}

impl Held {
    /// Returns how much of an incarnation a store holds that has had a full copy of it.
    pub fn of(store: &Store, incarnation: Incarnation, now: Now) -> Self {
        Self { incarnation, until: store.seen_minima(now).at(Origin::new(store.origin().region(), incarnation)) }
    }
}

#[cfg(test)]
mod tests {
    use clock::Incarnation;

    use super::Progress;

    const FORMER: Incarnation = Incarnation::new(4);
    const NEXT: Incarnation = Incarnation::new(7);

    #[test]
    fn replica_holds_what_it_has_acknowledged_and_a_former_primary_everything() {
        let (first, second, time) = (Incarnation::new(1), Incarnation::new(2), clock::Time::from_ntp64);
        let held = |progress: &Progress| progress.held().map(|held| (held.incarnation, held.until));
        let mut progress = Progress::default();
        progress.record_watermark(first, time(5));
        assert_eq!(held(&progress), None);
        progress.serves(first);
        progress.follows(first, second);
        progress.record_watermark(second, time(5));
        assert_eq!(held(&progress), Some((first, clock::Time::MAX)));
        progress.record_full_copy(second);
        progress.record_watermark(second, time(7));
        progress.record_full_copy(second);
        assert_eq!(held(&progress), Some((second, time(7))));
    }

    #[test]
    fn replica_holds_nothing_before_its_first_full_copy() {
        let mut replica = Progress::default();
        replica.follows(Incarnation::UNBORN, FORMER);
        replica.record_returned(&Default::default());
        assert_eq!((replica.serving(), replica.holding(), replica.may_be_fed()), (None, None, true));
        replica.record_full_copy(FORMER);
        assert_eq!(replica.holding(), Some(FORMER));
    }

    #[test]
    fn replica_of_new_primary_holds_its_former_data_until_the_next_full_copy() {
        let mut replica = Progress::default();
        replica.record_full_copy(FORMER);
        replica.follows(Incarnation::UNBORN, NEXT);
        assert_eq!((replica.holding(), replica.may_be_fed()), (Some(FORMER), false));
        replica.record_full_copy(NEXT);
        assert_eq!(replica.holding(), Some(NEXT));
    }

    #[test]
    fn replica_of_restamped_primary_is_outdated_until_it_has_a_full_copy() {
        let mut replica = Progress::default();
        replica.record_full_copy(FORMER);
        replica.follows(Incarnation::UNBORN, NEXT);
        replica.follows_restamped(NEXT);
        assert_eq!((replica.holding(), replica.may_be_fed(), replica.is_outdated()), (Some(FORMER), true, true));
        replica.record_full_copy(NEXT);
        assert!(!replica.is_outdated());
        replica.follows(Incarnation::UNBORN, NEXT);
        replica.follows_restamped(NEXT);
        assert_eq!((replica.may_be_fed(), replica.is_outdated()), (true, false));
    }

    #[test]
    fn former_primary_holds_its_own_data_and_does_not_serve() {
        let mut primary = Progress::default();
        primary.serves(FORMER);
        primary.follows(FORMER, NEXT);
        assert_eq!((primary.serving(), primary.holding(), primary.may_be_fed()), (None, Some(FORMER), false));
    }

    #[test]
    fn primary_that_leaves_is_not_fed_and_can_save_what_it_had() {
        let mut primary = Progress::default();
        primary.serves(FORMER);
        primary.leaves();
        primary.follows(FORMER, NEXT);
        primary.record_returned(&super::SlotSet::all());
        let saved = primary.held_since(Default::default()).map(|held| held.incarnation);
        assert_eq!((saved, primary.may_be_fed()), (Some(FORMER), false));
    }

    #[test]
    fn replica_that_is_promoted_before_its_full_copy_can_save() {
        let mut node = Progress::default();
        node.record_full_copy(FORMER);
        node.follows(Incarnation::UNBORN, NEXT);
        node.record_returned(&super::SlotSet::all());
        assert_eq!(node.held_since(Default::default()), None);
        node.serves(NEXT.next());
        assert_eq!(node.held_since(Default::default()).map(|held| held.incarnation), Some(NEXT.next()));
    }

    #[test]
    fn node_is_behind_from_each_change_of_primary_until_its_next_full_copy() {
        let mut node = Progress::default();
        node.serves(FORMER);
        assert!(!node.is_behind());
        for (former, next) in [(FORMER, NEXT), (Incarnation::UNBORN, NEXT.next())] {
            node.follows(former, next);
            node.record_returned(&Default::default());
            assert!(node.is_behind());
            node.record_full_copy(next);
            assert!(!node.is_behind());
        }
    }
}
