//! Cluster maps for tests.

use std::{sync::Arc, time::Duration};

use clock::{RegionId, Time};
use node_cluster::{
    Addresses, ClusterMap, Followers, FoundShard, Founder, Id, MapCommand, NodeId, NodeState, Run, SequencerOptions,
    ShardId, Transfers,
    sequencer::{Hold, limits::HOLD_BUDGET},
};
use node_protocol::slot::{SLOTS, SlotRange, SlotSet};

use super::Cluster;

/// Returns the id of a node: `a0a0...` is the first node of the first shard, its primary; `b1b1...` is the second of
/// the second shard.
pub(crate) fn node(shard: u8, number: u8) -> NodeId {
    NodeId(Id::from_bytes([(shard + 10) << 4 | number; Id::BYTES]))
}

/// Returns a map with two shards, each with a primary and a replica. The first shard has the slots 0 to 8000, the
/// second has the rest. Nodes are at `10.0.SHARD.NUMBER`, with the ports 6379, 6390 and 16379.
pub(crate) fn two_shards() -> ClusterMap {
    let shard = |shard: u8, slots| FoundShard {
        label: Id::from_bytes([shard + 1; Id::BYTES]),
        nodes: [0, 1].map(|number| founder(shard, number)).into(),
        slots,
        weight: 100,
    };
    let shards = vec![shard(0, range(0, 8_001)), shard(1, range(8_001, SLOTS))];
    let mut map = ClusterMap::new();
    map.apply(&MapCommand::Found { region: RegionId::MIN, shards, at: Time::ZERO }).unwrap();
    map
}

fn founder(shard: u8, number: u8) -> Founder {
    let addresses =
        Addresses { host: format!("10.0.{shard}.{number}"), port: 6_379, tls_port: 6_390, bus_port: 16_379 };
    Founder { id: node(shard, number), run: Run(1), addresses }
}

/// Returns the slots from `first` up to, but not including, `end`.
pub(crate) fn range(first: u16, end: u16) -> SlotSet {
    SlotRange::new(first..end).unwrap().iter().collect()
}

/// Starts to move slots from the first shard to the second.
pub(crate) fn moving(map: &ClusterMap, slots: SlotSet) -> ClusterMap {
    let mut map = map.clone();
    map.apply(&MapCommand::Move { slots, to: ShardId(1) }).unwrap();
    map
}

/// Prepares a move that has started.
pub(crate) fn prepared(map: &ClusterMap, slots: SlotSet) -> ClusterMap {
    let mut map = map.clone();
    let since = slots.iter().next().and_then(|slot| map.moving(slot)).unwrap().since;
    map.apply(&MapCommand::Prepare { slots, from: ShardId(0), to: ShardId(1), since }).unwrap();
    map
}

/// Completes a move that has started, whether it is prepared or not.
pub(crate) fn moved(map: &ClusterMap, slots: SlotSet) -> ClusterMap {
    let at = slots.iter().next().and_then(|slot| map.moving(slot)).unwrap().prepared;
    let mut map = if at.is_some() { map.clone() } else { prepared(map, slots) };
    map.apply(&MapCommand::Moved { prepared: at.unwrap_or(map.epoch()) }).unwrap();
    map
}

/// Returns the cluster state of a node that is in no cluster yet.
pub(crate) fn newcomer(me: NodeId) -> Cluster {
    Cluster::new(me, Run(1), OPTIONS)
}

pub(crate) const OPTIONS: SequencerOptions =
    SequencerOptions { lease: Duration::from_secs(2), max_drift: Duration::from_millis(500), hold_budget: HOLD_BUDGET };

impl Cluster {
    /// Routes clients by a map, as if this node served already.
    pub(crate) fn set_map(&self, map: Arc<ClusterMap>) {
        let serving = map.shard_of(self.me).map(|(_, shard)| shard.incarnation);
        let none = Followers::default();
        let node = NodeState { now: Duration::ZERO, serving, replicas: &none, movers: &none, is_filling: false };
        self.change(|sequencer| {
            sequencer.handle_map(node, map);
            while sequencer.poll_effect().is_some() {}
        });
    }

    /// Holds requests for these slots.
    pub(crate) fn hold(&self, slots: SlotSet) -> Hold {
        self.change(|sequencer| sequencer.hold(slots))
    }

    /// Releases a hold.
    pub(crate) fn release(&self, hold: Hold) {
        self.change(|sequencer| sequencer.release(hold));
    }

    /// Changes which slots this node has given away or taken, and the routing.
    pub(crate) fn transfer<T>(&self, change: impl FnOnce(&mut Transfers, &ClusterMap) -> T) -> T {
        self.change(|sequencer| {
            let map = sequencer.map().clone();
            let changed = change(sequencer.transfers_mut(), &map);
            let hold = sequencer.hold(SlotSet::new());
            sequencer.release(hold);
            changed
        })
    }
}

/// Returns the cluster state of a node that has this map, and a lease without end.
pub(crate) fn cluster(map: ClusterMap, me: NodeId) -> Arc<Cluster> {
    let cluster = newcomer(me);
    cluster.set_map(Arc::new(map));
    cluster.set_lease(Duration::from_secs(1 << 30));
    Arc::new(cluster)
}
