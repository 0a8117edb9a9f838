//! What other nodes have acknowledged of the data that this node feeds them.
//!
//! A primary keeps this for its replicas, and once more for the primaries that take slots from it. A follower has
//! everything *until* a time once it has acknowledged a batch that ended in a watermark of that time: then it has
//! applied every record that this primary stamped up to that time, in every slot. A replica reports the same time to
//! the leader. So the time that WAIT relies on also decides which replica becomes the successor.

use std::{collections::BTreeMap, time::Duration};

use clock::Time;
use node_store::Settings;

use super::{
    id::{Epoch, NodeId},
    limits::AWAITED_REPLICA_LAG_MAX,
    map::{ClusterMap, Health},
    transfers::Following,
};

/// What a primary knows about one of its followers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Follower {
    /// The epoch at which the slots that it is fed began to move to it; the default epoch for a replica.
    /// Acknowledgements of an earlier feed do not count for this one.
    pub since: Epoch,
    /// Whether it is connected and has everything that existed when it connected.
    pub is_online: bool,
    /// The time up to which it has everything; zero if it never had a full copy.
    pub until: Time,
    /// The number of log changes that it has.
    pub offset: u64,
    /// It has everything that the log contained at this moment of the primary's monotonic time, from any origin.
    pub as_of: Duration,
    /// When it last connected or acknowledged something, in monotonic time.
    pub heard: Duration,
}

/// The end of a batch that ended in a watermark: what a follower has once it has acknowledged the batch.
#[derive(Clone, Copy, Debug)]
pub struct Settled {
    /// Everything that this node stamped up to this time has been sent.
    pub until: Time,
    /// The number of log changes that have been read.
    pub offset: u64,
    /// Everything that the log contained at this moment of monotonic time has been sent.
    pub as_of: Duration,
}

/// The followers of a primary; see the module documentation.
#[derive(Clone, Debug, Default)]
pub struct Followers {
    nodes: BTreeMap<NodeId, Follower>,
    /// The nodes that have failed by the map, and when each was last heard before that. A failed primary becomes a
    /// follower only later.
    failed: BTreeMap<NodeId, Duration>,
}

impl Followers {
    /// Adds a replica, connected or not, or the target of a move that began at `since`.
    pub fn expect(&mut self, node: NodeId, since: Epoch) {
        let follower = self.nodes.entry(node).or_default();
        if follower.since != since {
            *follower = Follower { since, ..Follower::default() };
        }
    }

    /// Removes a follower.
    pub fn remove(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    /// Removes all followers.
    pub fn clear(&mut self) {
        self.nodes.clear();
    }

    /// Records that a follower has said what it lacks, at `heard`. Call it before its feed reads the store.
    pub fn connected(&mut self, node: NodeId, since: Epoch, heard: Duration) {
        if let Some(follower) = self.nodes.get_mut(&node).filter(|follower| follower.since == since) {
            follower.heard = heard;
        }
    }

    /// Records that a follower has acknowledged a batch, at `heard`.
    pub fn acknowledged(&mut self, node: NodeId, since: Epoch, settled: Settled, heard: Duration) {
        let Settled { until, offset, as_of } = settled;
        if let Some(follower) = self.nodes.get_mut(&node).filter(|follower| follower.since == since) {
            let until = follower.until.max(until);
            *follower = Follower { is_online: true, until, offset, as_of, heard, ..*follower };
        }
    }

    /// Notes which nodes have failed by a new map.
    pub fn follow_map(&mut self, map: &ClusterMap) {
        let heard =
            |id| self.failed.get(&id).or_else(|| Some(&self.nodes.get(&id)?.heard)).copied().unwrap_or_default();
        self.failed =
            map.nodes().filter(|(_, node)| node.health != Health::Up).map(|(id, _)| (id, heard(id))).collect();
    }

    /// Records that a follower is no longer connected. What it has acknowledged still counts.
    pub fn lost(&mut self, node: NodeId, since: Epoch) {
        if let Some(follower) = self.nodes.get_mut(&node).filter(|follower| follower.since == since) {
            follower.is_online = false;
        }
    }

    /// Returns all followers, ordered by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (NodeId, &Follower)> {
        self.nodes.iter().map(|(node, follower)| (*node, follower))
    }

    /// Returns what slot transfers need to know of each follower.
    pub fn following(&self) -> Vec<Following> {
        self.nodes.values().map(|&Follower { is_online, as_of, .. }| Following { is_online, as_of }).collect()
    }

    /// Returns how many followers have everything up to a time.
    pub fn count(&self, until: Time) -> usize {
        self.nodes.values().filter(|follower| follower.until >= until).count()
    }

    /// Returns whether a failover keeps what the log contained at a moment: a replica has that, or none could succeed.
    /// A replica cannot if it is loading its first copy, or has failed by the `map` and has not connected since.
    ///
    /// One that connects again counts at once, so it has all acknowledged writes when it is online. This node may be cut
    /// off before the map with the recovery arrives. That also breaks the feed, so the replica counts until this node's
    /// `lease` would have ended.
    pub fn keep(
        &self,
        moment: Duration,
        map: &ClusterMap,
        lease: Duration,
        is_loading: impl Fn(NodeId) -> bool,
    ) -> bool {
        let may_succeed = |(node, follower): (NodeId, &Follower)| {
            let is_back = self.failed.get(&node).is_some_and(|last| follower.heard > *last)
                && moment < follower.heard + 2 * lease;
            map.node(node).is_some_and(|it| it.health == Health::Up || is_back)
                && (follower.until > Time::ZERO || !is_loading(node))
        };
        self.nodes.values().any(|follower| follower.as_of >= moment) || !self.iter().any(may_succeed)
    }

    /// Returns how many followers are connected and have acknowledged something within `lag_max`.
    pub fn online(&self, now: Duration, lag_max: Duration) -> usize {
        let is_good = |follower: &&Follower| follower.is_online && now.saturating_sub(follower.heard) <= lag_max;
        self.nodes.values().filter(is_good).count()
    }

    /// Holds the frontier back for these replicas, in this region and in the others. Call it at intervals.
    pub fn hold_frontier(&self, settings: &Settings, now: Duration) {
        settings.set_frontier_limit(self.least().unwrap_or(Time::MAX));
        settings.set_copied_as_of(self.awaited_as_of(now).unwrap_or(Duration::MAX));
    }

    /// Returns the least [`Follower::as_of`] among the replicas that other regions wait for. A replica may be promoted
    /// before its first acknowledgement has arrived. Its copy is then no older than its connection.
    fn awaited_as_of(&self, now: Duration) -> Option<Duration> {
        let as_of = |follower: &Follower| if follower.until > Time::ZERO { follower.as_of } else { follower.heard };
        self.nodes.values().map(as_of).filter(|as_of| now <= *as_of + AWAITED_REPLICA_LAG_MAX).min()
    }

    /// Returns the time up to which all followers have everything; none if there are no followers.
    fn least(&self) -> Option<Time> {
        self.nodes.values().map(|follower| follower.until).min()
    }

    /// Returns the connected followers, the one with the most data first.
    pub fn heirs(&self) -> Vec<NodeId> {
        let mut online: Vec<_> = self.iter().filter(|(_, follower)| follower.is_online).collect();
        online.sort_by_key(|(_, follower)| std::cmp::Reverse(follower.until));
        online.into_iter().map(|(node, _)| node).collect()
    }

    /// Returns whether a follower of this feed is connected, and has everything that existed when it connected.
    pub fn is_online(&self, node: NodeId, since: Epoch) -> bool {
        self.has_all_as_of(node, since, Duration::ZERO)
    }

    /// Returns whether a connected follower has everything that the log contained at a moment of this node's monotonic
    /// time. For the target of a move, only the moving slots count.
    pub fn has_all_as_of(&self, node: NodeId, since: Epoch, moment: Duration) -> bool {
        let has_all = |follower: &Follower| follower.since == since && follower.is_online && follower.as_of >= moment;
        self.nodes.get(&node).is_some_and(has_all)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::{RegionId, Time};
    use node_protocol::slot::SlotSet;

    use super::{Followers, Settled};
    use crate::{Addresses, ClusterMap, Epoch, FoundShard, Founder, Id, MapCommand, NodeId, Run};

    fn settled(ms: u64) -> Settled {
        Settled { until: at(ms), offset: 7, as_of: Duration::ZERO }
    }

    const REPLICA: Epoch = Epoch(0);

    fn node(number: u8) -> NodeId {
        NodeId(Id::from_bytes([number; 20]))
    }

    fn at(ms: u64) -> Time {
        Time::from_unix_ms(ms)
    }

    #[test]
    fn acknowledgements_count_after_the_connection_is_lost() {
        let mut followers = Followers::default();
        [1, 2].into_iter().for_each(|number| followers.expect(node(number), REPLICA));
        assert_eq!((followers.count(at(1)), followers.least()), (0, Some(Time::ZERO)));
        followers.acknowledged(node(1), REPLICA, settled(5), Duration::from_secs(1));
        followers.lost(node(1), REPLICA);
        assert_eq!((followers.count(at(5)), followers.count(at(6))), (1, 0));
        assert_eq!(followers.online(Duration::from_secs(1), Duration::from_secs(10)), 0);
    }

    #[test]
    fn other_regions_wait_for_the_slowest_replica_unless_it_is_long_gone() {
        let (mut followers, second) = (Followers::default(), Duration::from_secs);
        [1, 2, 3].into_iter().for_each(|number| followers.expect(node(number), REPLICA));
        for (number, as_of) in [(1, second(1)), (2, second(5))] {
            followers.acknowledged(node(number), REPLICA, Settled { as_of, ..settled(5) }, as_of);
        }
        followers.lost(node(1), REPLICA);
        followers.connected(node(3), REPLICA, second(3));
        let awaited = [6, 12, 14, 16].map(|now| followers.awaited_as_of(second(now)));
        assert_eq!(awaited, [Some(second(1)), Some(second(3)), Some(second(5)), None]);
    }

    #[test]
    fn silent_replica_is_not_online() {
        let mut followers = Followers::default();
        followers.expect(node(1), REPLICA);
        followers.acknowledged(node(1), REPLICA, settled(5), Duration::from_secs(1));
        assert_eq!(followers.online(Duration::from_secs(11), Duration::from_secs(10)), 1);
        assert_eq!(followers.online(Duration::from_secs(12), Duration::from_secs(10)), 0);
    }

    #[test]
    fn acknowledgements_of_one_move_do_not_count_for_the_next() {
        let mut movers = Followers::default();
        movers.expect(node(1), Epoch(5));
        movers.acknowledged(node(1), Epoch(5), settled(5), Duration::from_secs(1));
        assert!(movers.is_online(node(1), Epoch(5)) && !movers.is_online(node(1), Epoch(6)));
        movers.expect(node(1), Epoch(6));
        movers.acknowledged(node(1), Epoch(5), settled(6), Duration::from_secs(1));
        assert!(!movers.is_online(node(1), Epoch(6)));
    }

    #[test]
    fn failed_node_is_waited_for_once_it_connects_whether_it_was_a_follower_before_or_not() {
        let founder = |number: u8| {
            let addresses = Addresses { host: "host".into(), port: number.into(), tls_port: 0, bus_port: 1 };
            Founder { id: node(number), run: Run(1), addresses }
        };
        let shard =
            FoundShard { label: node(0).0, nodes: vec![founder(1), founder(2)], slots: SlotSet::all(), weight: 1 };
        let (mut map, second) = (ClusterMap::new(), Duration::from_secs(1));
        map.apply(&MapCommand::Found { region: RegionId::MIN, shards: vec![shard], at: Time::ZERO }).unwrap();
        map.apply(&MapCommand::Failed { node: node(1), run: Run(1) }).unwrap();
        for was_follower in [false, true] {
            let mut followers = Followers::default();
            if was_follower {
                followers.expect(node(1), REPLICA);
                followers.connected(node(1), REPLICA, second);
            }
            followers.follow_map(&map);
            followers.expect(node(1), REPLICA);
            assert!(followers.keep(2 * second, &map, second, |_| false));
            followers.connected(node(1), REPLICA, 2 * second);
            assert!(!followers.keep(3 * second, &map, second, |_| false), "a follower before: {was_follower}");
        }
    }

    #[test]
    fn unknown_replica_is_not_counted() {
        let mut followers = Followers::default();
        followers.acknowledged(node(9), REPLICA, settled(5), Duration::from_secs(1));
        assert_eq!((followers.count(at(1)), followers.least()), (0, None));
    }
}
