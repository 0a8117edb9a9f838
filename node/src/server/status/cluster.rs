//! A node's state in its cluster, for `/status` and `/metrics`.
//!
//! The most important value for operators is the lag of each replica. Writes that a primary has acknowledged but no
//! replica has received are lost if the primary fails, and the lag shows how many that can be. Clients can close this
//! window with `WAIT`.

use clock::{Now, Time};
use metrics::gauge;
use node_cluster::{ClusterMap, Health, Role, zone_risks};
use node_protocol::slot::Slot;
use serde::Serialize;

use crate::{
    parts::{
        cluster::{Cluster, gateways::GatewayStatus},
        names,
    },
    server::Server,
};

/// A node's state in its cluster.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterStatus {
    /// The label of the metrics that are compared between nodes.
    #[serde(skip)]
    region: String,
    node: String,
    /// The epoch of the cluster map on this node.
    epoch: u64,
    /// `primary`, `replica`, or `none` while the node is in no shard.
    role: &'static str,
    shard: Option<u16>,
    /// The number of slots of the node's shard.
    slots: usize,
    /// The slots of the region whose primary has failed or does not respond; `None` while the node is in no cluster.
    slots_without_primary: Option<usize>,
    /// How long the node may still accept writes without contact to the leader; zero if it may not.
    lease_seconds: f64,
    /// For a replica, whether it has all data that its primary had when it began to follow; for a primary, whether it
    /// stamps writes.
    synced: bool,
    replicas: Vec<ReplicaStatus>,
    /// Whether the node refuses writes because its clock disagrees with most of the region.
    clock_outvoted: bool,
    /// The clocks of other nodes minus this node's clock.
    clock_offsets: Vec<ClockOffset>,
    /// Nodes that do not respond to this node.
    suspected: Vec<String>,
    /// Gateways that are attached to this node.
    gateways: Vec<GatewayStatus>,
    /// How many gateways have vanished without notice and have not returned.
    lost_gateways: usize,
    /// What the failure of one zone would cost. Only the leader knows the voters.
    zone_risks: Vec<String>,
}

/// The difference to another node's clock.
#[derive(Clone, Debug, Serialize)]
struct ClockOffset {
    node: String,
    seconds: f64,
}

/// A replica from the view of its primary.
#[derive(Clone, Debug, Serialize)]
struct ReplicaStatus {
    node: String,
    online: bool,
    /// The maximum age of the writes that the replica lacks; `None` until it has received everything once.
    lag_seconds: Option<f64>,
    /// How many changes of the log the replica has.
    offset: u64,
}

impl ClusterStatus {
    /// Collects the state as of `now`. Returns `None` for a lone node.
    pub fn of(server: &Server, now: Now) -> Option<Self> {
        let cluster = server.cluster.is_enabled.then_some(&*server.cluster)?;
        let map = cluster.map();
        let shard = map.shard_of(cluster.me).map(|(id, _)| id);
        let suspected = map.nodes().map(|(id, _)| id).filter(|id| cluster.observed(*id).suspected);
        Some(Self {
            region: server.config.region.name.to_string(),
            node: cluster.me.to_string(),
            epoch: map.epoch().0,
            role: match map.role(cluster.me) {
                Some(Role::Primary) => "primary",
                Some(Role::Replica) => "replica",
                None => "none",
            },
            shard: shard.map(|shard| shard.0),
            slots: shard.map_or(0, |shard| map.slots(shard).len()),
            slots_without_primary: map.node(cluster.me).map(|_| slots_without_primary(cluster, &map)),
            lease_seconds: cluster.lease_left(now.monotonic).as_secs_f64(),
            synced: cluster.replication().is_some_and(|shared| shared.progress.holds())
                && !cluster.stays_behind(now.monotonic),
            replicas: replicas(cluster, now),
            clock_outvoted: cluster.is_outvoted(),
            clock_offsets: clock_offsets(cluster),
            suspected: suspected.map(|id| id.to_string()).collect(),
            gateways: cluster.gateways().map(|gateways| gateways.status()).unwrap_or_default(),
            lost_gateways: cluster.gateways().map_or(0, |gateways| gateways.lost()),
            zone_risks: zone_risks(&map, &cluster.voters(), &server.zones()).iter().map(ToString::to_string).collect(),
        })
    }

    /// Sets the gauges.
    pub fn publish(&self) {
        let is = |condition: bool| f64::from(u8::from(condition));
        gauge!(names::CLUSTER_EPOCH, "region" => self.region.clone()).set(self.epoch as f64);
        gauge!(names::CLUSTER_PRIMARY).set(is(self.role == "primary"));
        gauge!(names::CLUSTER_SYNCED).set(is(self.synced));
        gauge!(names::CLUSTER_SLOTS).set(self.slots as f64);
        if let Some(slots) = self.slots_without_primary {
            gauge!(names::CLUSTER_SLOTS_WITHOUT_PRIMARY).set(slots as f64);
        }
        gauge!(names::CLUSTER_LEASE_SECONDS).set(self.lease_seconds);
        gauge!(names::CLUSTER_SUSPECTED).set(self.suspected.len() as f64);
        gauge!(names::CLUSTER_GATEWAYS).set(self.gateways.len() as f64);
        gauge!(names::CLUSTER_GATEWAYS_LOST).set(self.lost_gateways as f64);
        gauge!(names::CLUSTER_ZONE_RISKS).set(self.zone_risks.len() as f64);
        gauge!(names::CLUSTER_CLOCK_OUTVOTED).set(is(self.clock_outvoted));
        for replica in &self.replicas {
            gauge!(names::REPLICA_UP, "replica" => replica.node.clone()).set(is(replica.online));
            if let Some(lag) = replica.lag_seconds {
                gauge!(names::REPLICA_LAG_SECONDS, "replica" => replica.node.clone()).set(lag);
            }
        }
    }
}

fn slots_without_primary(cluster: &Cluster, map: &ClusterMap) -> usize {
    let responds = |id| map.node(id).is_some_and(|node| node.health == Health::Up) && !cluster.observed(id).suspected;
    let served = map.shards().filter(|(_, shard)| responds(shard.primary)).map(|(id, _)| map.slots(id).len());
    Slot::all().len() - served.sum::<usize>()
}

fn clock_offsets(cluster: &Cluster) -> Vec<ClockOffset> {
    let offset = |(node, seconds): (node_cluster::NodeId, f64)| ClockOffset { node: node.to_string(), seconds };
    cluster.clock_offsets().into_iter().map(offset).collect()
}

fn replicas(cluster: &Cluster, now: Now) -> Vec<ReplicaStatus> {
    let followers = cluster.replication().map(|shared| shared.followers.all()).unwrap_or_default();
    let status = |(id, follower): (node_cluster::NodeId, node_cluster::Follower)| ReplicaStatus {
        node: id.to_string(),
        online: follower.is_online,
        lag_seconds: (follower.until > Time::ZERO).then(|| now.wall.since(follower.until).as_secs_f64()),
        offset: follower.offset,
    };
    followers.into_iter().map(status).collect()
}
