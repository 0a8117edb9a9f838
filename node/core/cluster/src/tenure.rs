//! The tenure: from when until when a node may act as the primary that its map says it is.
//!
//! Being the primary in the map is not enough. A node may serve only while three conditions hold, each of which ends at
//! its own time:
//! - The map names the node as the primary, in its present run ([`Assignment`](super::Assignment)).
//! - The node's store stamps under the incarnation that the map gives it (the shell passes this incarnation as
//!   `serving`).
//! - The leader has granted a [`Lease`] for that incarnation, and it has not expired.
//!
//! # The first lease
//! Clients are sent to a new primary as soon as their node has the new map. But the primary has no lease until a report
//! has gone to the leader and back. It makes these clients wait instead of refusing them: its slots are held from the
//! map that promotes it until its first lease. By then the leader has made sure that no other node has a lease.
//!
//! # Resigning
//! A primary that resigns asks for no more leases and gives up the one it has *before* it reports its resignation,
//! since the leader may promote the successor as soon as it reads the report. Until its next map the node serves
//! nothing: neither the slots that it served before, nor slots that move to it in the meantime. If the leader does not
//! act on the resignation, the node takes it back. Leases that were granted in between do not count, since the leader
//! may have acted on the resignation after granting them.
//!
//! # Methods
//! Events: `handle_*`, which return the slots to hold and those to release. Commands: `resign`, `take_back` and
//! `give_up`. The other methods only read. All times are the node's monotonic time.

use std::time::Duration;

use clock::Incarnation;
use node_protocol::slot::SlotSet;

use super::{
    controller::{Moment, ReportReply},
    id::{NodeId, Run},
    lease::Lease,
    map::{ClusterMap, Node},
};

/// The tenure of one node; see the module documentation.
#[derive(Debug)]
pub struct Tenure {
    me: NodeId,
    run: Run,
    lease: Lease,
    /// The latest moment of a leader that this node has received.
    moment: Option<Moment>,
    /// The successor, if this primary has resigned.
    resigns_to: Option<(NodeId, Run)>,
    /// The slots that are held until the first lease of a new tenure.
    awaiting_lease: Option<SlotSet>,
}

/// The effect of an event on waiting requests.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Holding {
    /// Slots whose requests must wait from here on.
    pub hold: SlotSet,
    /// Slots whose requests need not wait any more.
    pub release: SlotSet,
}

impl Tenure {
    /// Returns the tenure of a node in this run, without a lease. Each lease that it gets has the length `lease`.
    pub const fn new(me: NodeId, run: Run, lease: Duration) -> Self {
        Self { me, run, lease: Lease::new(lease), moment: None, resigns_to: None, awaiting_lease: None }
    }

    /// Handles a new map, before clients are routed by it. `serving` is the incarnation under which the store stamps.
    pub fn handle_map(&mut self, map: &ClusterMap, serving: Option<Incarnation>) -> Holding {
        let has_waited = self.awaiting_lease.is_some();
        let own = map.shard_of(self.me).filter(|(_, shard)| (shard.primary, shard.run) == (self.me, self.run));
        let new = own.filter(|(_, shard)| has_waited || serving != Some(shard.incarnation));
        let slots = new.map(|(id, _)| map.slots(id));
        let hold = slots.clone().unwrap_or_default();
        let mut release = std::mem::replace(&mut self.awaiting_lease, slots).unwrap_or_default();
        release.subtract(&hold);
        Holding { hold, release }
    }

    /// Handles the leader's answer to a report that was sent at `asked`. [`lease_until`](Self::lease_until) shows
    /// whether the lease has changed.
    pub fn handle_standing(
        &mut self,
        asked: Duration,
        standing: &ReportReply,
        serving: Option<Incarnation>,
    ) -> Holding {
        self.moment = self.moment.max(Some(standing.moment));
        // A new leader may grant a lease before it knows that this primary has resigned.
        if self.resigns_to.is_some() || standing.lease.is_none() || standing.lease != serving {
            return Holding::default();
        }
        self.lease.granted(asked);
        Holding { release: self.awaiting_lease.take().unwrap_or_default(), ..Holding::default() }
    }

    /// Gives up the lease because this node has another role or will soon have one. Leases granted for earlier reports
    /// do not count either.
    pub fn give_up(&mut self, now: Duration) {
        self.lease.give_up(now);
    }

    /// Ends a resignation, after the assignment has changed and writes have stopped.
    pub const fn end(&mut self) {
        self.resigns_to = None;
    }

    /// Gives up the lease in favour of a replica that has everything. Call this only when no writes are in progress.
    pub fn resign(&mut self, now: Duration, to: (NodeId, Run)) {
        self.give_up(now);
        self.resigns_to = Some(to);
    }

    /// Takes back a resignation, if there is one. The node needs a new lease to continue.
    pub fn take_back(&mut self, now: Duration) {
        if self.resigns_to.take().is_some() {
            self.give_up(now);
        }
    }

    /// Returns when the lease expires; zero if there is none.
    pub const fn lease_until(&self) -> Duration {
        self.lease.until()
    }

    /// Returns the latest moment of a leader that this node has received, for its next report.
    pub const fn moment(&self) -> Option<Moment> {
        self.moment
    }

    /// Returns the node to which this primary has resigned, for its next report.
    pub const fn resigns_to(&self) -> Option<(NodeId, Run)> {
        self.resigns_to
    }

    /// Returns the replica `to` if this node may resign in its favour.
    pub fn successor<'m>(&self, map: &'m ClusterMap, to: NodeId, serving: Option<Incarnation>) -> Option<&'m Node> {
        let (id, shard) = map.shard_of(self.me)?;
        let heir = map.node(to).filter(|node| node.shard == id && to != self.me)?;
        let is_primary = (shard.primary, shard.run) == (self.me, self.run) && serving == Some(shard.incarnation);
        is_primary.then_some(heir)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::{Incarnation, RegionId, Time};
    use node_protocol::slot::{Slot, SlotSet};

    use super::{Holding, Tenure};
    use crate::{
        Addresses, ClusterMap, Epoch, FoundShard, Founder, Id, MapCommand, Moment, NodeId, ReportReply, Run, ShardId,
    };

    const LEASE: Duration = Duration::from_secs(1);
    const RUN: Run = Run(1);

    fn node(number: u8) -> NodeId {
        NodeId(Id::from_bytes([number; Id::BYTES]))
    }

    /// One shard: node 0 is its primary, node 1 its replica.
    fn map() -> ClusterMap {
        let addresses = Addresses { host: "node".into(), port: 1, tls_port: 0, bus_port: 2 };
        let founder = |number| Founder { id: node(number), run: RUN, addresses: addresses.clone() };
        let nodes = vec![founder(0), founder(1)];
        let shards = vec![FoundShard { label: Id::from_bytes([9; Id::BYTES]), nodes, slots: all(), weight: 100 }];
        let mut map = ClusterMap::new();
        map.apply(&MapCommand::Found { region: RegionId::MIN, shards, at: Time::ZERO }).expect("the founding is valid");
        map
    }

    fn promoted(mut map: ClusterMap) -> ClusterMap {
        let former = (node(0), RUN);
        let promote =
            MapCommand::Promote { shard: ShardId(0), node: node(1), run: RUN, former, has_all: true, at: Time::ZERO };
        map.apply(&promote).expect("the promotion is valid");
        map
    }

    fn all() -> SlotSet {
        Slot::all().collect()
    }

    fn incarnation(map: &ClusterMap) -> Option<Incarnation> {
        map.shard(ShardId(0)).map(|shard| shard.incarnation)
    }

    fn standing(map: &ClusterMap, at: u64) -> ReportReply {
        let moment = Moment::for_tests(7, Duration::from_secs(at));
        ReportReply { epoch: Epoch::default(), lease: incarnation(map), moment, loading: Vec::new() }
    }

    #[test]
    fn new_primary_holds_requests_only_until_its_first_lease() {
        let (before, after) = (map(), promoted(map()));
        let mut heir = Tenure::new(node(1), RUN, LEASE);
        assert_eq!(heir.handle_map(&before, None), Holding::default());
        assert_eq!(heir.handle_map(&after, None), Holding { hold: all(), release: SlotSet::new() });
        // The store is ready before the lease arrives, and a map with an unrelated change comes in between.
        assert_eq!(heir.handle_map(&after, incarnation(&after)), Holding { hold: all(), release: SlotSet::new() });
        let granted = heir.handle_standing(Duration::from_secs(5), &standing(&after, 1), incarnation(&after));
        assert_eq!((granted.release, heir.lease_until()), (all(), Duration::from_secs(6)));
        assert_eq!(heir.handle_map(&after, incarnation(&after)), Holding::default());
    }

    #[test]
    fn lease_for_other_incarnation_than_the_store_does_not_count() {
        let (before, after) = (map(), promoted(map()));
        let mut heir = Tenure::new(node(1), RUN, LEASE);
        heir.handle_map(&after, None);
        for serving in [None, incarnation(&before)] {
            assert_eq!(heir.handle_standing(Duration::from_secs(5), &standing(&after, 1), serving), Holding::default());
        }
        assert_eq!(heir.lease_until(), Duration::ZERO);
        assert_eq!(heir.moment(), Some(Moment::for_tests(7, Duration::from_secs(1))));
    }

    #[test]
    fn replaced_primary_releases_waiting_requests() {
        let (before, after) = (map(), promoted(map()));
        let mut former = Tenure::new(node(0), RUN, LEASE);
        former.handle_map(&before, None);
        assert_eq!(former.handle_map(&after, None), Holding { hold: SlotSet::new(), release: all() });
    }

    #[test]
    fn restarted_primary_holds_no_slots_and_cannot_resign() {
        let map = map();
        let mut again = Tenure::new(node(0), Run(2), LEASE);
        assert_eq!(again.handle_map(&map, None), Holding::default());
        assert!(again.successor(&map, node(1), incarnation(&map)).is_none());
    }

    #[test]
    fn resigning_and_taking_it_back_both_give_up_the_lease() {
        let map = map();
        let mut primary = Tenure::new(node(0), RUN, LEASE);
        let (serving, seconds) = (incarnation(&map), Duration::from_secs);
        primary.handle_standing(seconds(5), &standing(&map, 1), serving);
        primary.resign(seconds(5), (node(1), RUN));
        assert_eq!((primary.lease_until(), primary.resigns_to()), (Duration::ZERO, Some((node(1), RUN))));
        primary.take_back(seconds(7));
        primary.handle_standing(seconds(6), &standing(&map, 2), serving);
        assert_eq!((primary.lease_until(), primary.resigns_to()), (Duration::ZERO, None));
        primary.handle_standing(seconds(8), &standing(&map, 3), serving);
        assert_eq!(primary.lease_until(), seconds(9));
    }

    #[test]
    fn resigned_primary_takes_no_lease_from_a_leader_that_does_not_know_of_it() {
        let map = map();
        let mut primary = Tenure::new(node(0), RUN, LEASE);
        primary.resign(Duration::from_secs(5), (node(1), RUN));
        primary.handle_standing(Duration::from_secs(6), &standing(&map, 1), incarnation(&map));
        assert_eq!(primary.lease_until(), Duration::ZERO);
    }

    #[test]
    fn only_serving_primary_resigns_and_only_to_its_own_replica() {
        let map = map();
        let primary = Tenure::new(node(0), RUN, LEASE);
        assert!(primary.successor(&map, node(1), None).is_none());
        assert!(primary.successor(&map, node(0), incarnation(&map)).is_none());
        assert!(primary.successor(&map, node(2), incarnation(&map)).is_none());
        assert_eq!(primary.successor(&map, node(1), incarnation(&map)), map.node(node(1)));
        assert!(Tenure::new(node(1), RUN, LEASE).successor(&map, node(0), incarnation(&map)).is_none());
    }
}
