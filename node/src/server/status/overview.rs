//! A whole region as one of its nodes sees it, for the console and for clients that choose a region.
//!
//! Each primary knows only the links of its own slots, and a replica knows none. So the node that is asked collects a
//! [`Summary`] of every node. A node that does not answer is listed without one; nothing is guessed about it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use clock::Now;
use geo_link_core::availability::{Progress, Report, majority_ahead};
use node_cluster::{
    ClusterMap, Health, NodeId, Shard, ShardId,
    control::{Request, Response},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Status;
use crate::{machine::process, server::Server};

const REFILLS: &str = "this node is getting the data of the other regions";

/// What a node tells the admin server of another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    /// Why the node is not ready.
    not_ready: Option<String>,
    /// Whether it is a primary that gets the data of other regions. One that has started during a cut is ready meanwhile.
    is_refilled: bool,
    /// Whether it hands its shard over, or has done so.
    is_leaving: bool,
    progress: Progress,
    /// Its [`Status`] and its counters.
    pub figures: Value,
}

/// A region. See the module documentation.
#[derive(Debug)]
pub struct Overview {
    server: Arc<Server>,
    map: Arc<ClusterMap>,
    summaries: BTreeMap<NodeId, Summary>,
    at: Now,
}

/// Why clients should use another region.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// Some slots are not served, or are being refilled.
    #[error("{0}")]
    NotServing(String),
    /// It lags behind these regions.
    #[error("this region lags behind {}, which hear each other", .0.join(", "))]
    Behind(Vec<String>),
}

impl Summary {
    /// Collects the summary of this node. May wait for stripes.
    pub fn of(server: &Server) -> Self {
        let (now, counters) = (server.clock.now(), server.store.counters());
        let figures = json!({
            "status": Status::of(server, now),
            "clients": server.clients.connected(),
            "commands": server.stats.since_start().calls(),
            "hits": counters.hits,
            "misses": counters.misses,
            "writes": counters.writes,
            "evicted": counters.evicted,
            "conflicts": counters.conflicts,
            "max_memory_bytes": server.store.settings().max_memory(),
            "resident_bytes": process::resident_bytes(),
            "zone": server.config.node.zone,
            "durations": durations(server),
            "prefixes": server.usage.all(),
        });
        let progress = server.links.with(|region| region.progress(server.clock.now())).unwrap_or_default();
        let is_leaving = server.ending.is_cancelled() || server.cluster.is_replica();
        let is_refilled =
            server.links.with(geo_link::Region::is_being_refilled) == Some(true) && !server.cluster.is_replica();
        Self { not_ready: server.readiness(now).err(), is_refilled, is_leaving, progress, figures }
    }
}

/// Returns bounds in seconds, each with the number of calls that took no longer. Waits of clients do not count.
fn durations(server: &Server) -> Vec<(f64, u64)> {
    let mut all = BTreeMap::<Duration, u64>::new();
    for command in server.stats.since_start().durations() {
        let longest = command.within.last().map(|(bound, _)| (*bound * 4, command.calls));
        command.within.into_iter().chain(longest).for_each(|(bound, calls)| *all.entry(bound).or_default() += calls);
    }
    all.into_iter().map(|(bound, calls)| (bound.as_secs_f64(), calls)).collect()
}

impl Overview {
    /// Returns this node, and the other nodes of its region that have not failed.
    pub fn nodes(server: &Server) -> (NodeId, Vec<NodeId>) {
        let (me, map) = (server.cluster.me, server.cluster.map());
        (me, map.nodes().filter(|(id, node)| *id != me && node.health == Health::Up).map(|(id, _)| id).collect())
    }

    /// Returns the hosts that the nodes of the region announce to clients.
    pub fn hosts(server: &Server) -> BTreeSet<String> {
        let map = server.cluster.map();
        map.nodes().map(|(_, node)| node.addresses.host.clone()).filter(|host| !host.is_empty()).collect()
    }

    /// Joins the summaries that have just arrived.
    pub fn new(server: Arc<Server>, summaries: BTreeMap<NodeId, Summary>) -> Self {
        Self { map: server.cluster.map(), at: server.clock.now(), server, summaries }
    }

    /// Checks whether clients should use this region. With a `tolerance`, its lag counts too.
    ///
    /// # Errors
    /// [`Unavailable`]
    pub fn availability(&self, tolerance: Option<Duration>) -> Result<(), Unavailable> {
        if self.map.node(self.server.cluster.me).is_none() {
            return Err(Unavailable::NotServing("this node is not a member of a cluster".to_owned()));
        }
        if let Some(reason) = self.primaries().find_map(|(shard, primary)| self.fault(shard, primary)) {
            return Err(Unavailable::NotServing(reason));
        }
        let ahead = self.progress().zip(tolerance).and_then(|(all, tolerance)| majority_ahead(&all, tolerance));
        let names = ahead.map(|ahead| ahead.into_iter().filter_map(|id| self.server.regions.name(id)).collect());
        names.map_or(Ok(()), |names| Err(Unavailable::Behind(names)))
    }

    /// Describes the region for the console.
    pub fn describe(&self, tolerance: Duration) -> Value {
        let shard = |(id, shard): (ShardId, &Shard)| {
            let nodes = [shard.primary].into_iter().chain(self.map.replicas(id).map(|(replica, _)| replica));
            let slots = self.map.slots(id);
            json!({
                "id": id.0,
                "slots": slots.ranges().iter().map(|run| [run.first, run.last].map(u16::from)).collect::<Vec<_>>(),
                "slots_arriving": self.map.moves().filter(|(_, to)| *to == id).count(),
                "nodes": nodes.map(|node| self.describe_node(node)).collect::<Vec<_>>(),
            })
        };
        json!({
            "name": self.server.config.region.name.as_str(),
            "id": self.server.config.region.id.number(),
            "version": env!("CARGO_PKG_VERSION"),
            "unavailable": self.availability(Some(tolerance)).err().map(|why| why.to_string()),
            "peers": self.describe_peers(),
            "gateways": self.server.cluster.gateways().map(|gateways| gateways.states()).unwrap_or_default(),
            "shards": self.map.shards().map(shard).collect::<Vec<_>>(),
        })
    }

    fn describe_node(&self, id: NodeId) -> Value {
        let (cluster, summary) = (&self.server.cluster, self.summaries.get(&id));
        let address = match self.map.node(id).filter(|_| cluster.is_enabled) {
            Some(node) => Some(node.addresses.redirection(node.addresses.port == 0)),
            None => self.server.address.map(|address| address.to_string()),
        };
        json!({
            "id": id.to_string(),
            "addr": address,
            "failed": self.has_failed(id),
            "not_ready": summary.and_then(|summary| summary.not_ready.as_ref()),
            "figures": summary.map(|summary| &summary.figures),
        })
    }

    /// Describes the other regions, each with the lags that it has reported.
    fn describe_peers(&self) -> Vec<Value> {
        let (own, peers, progress) = (&self.server.config.region, self.server.regions.all(), self.progress());
        let regions = || peers.iter().map(|peer| (peer.id, peer.name.as_str())).chain([(own.id, own.name.as_str())]);
        let describe = |report: Report| {
            let lags = regions().filter_map(|(id, name)| Some((name, report.lag(id)?.as_secs_f64())));
            let age = self.at.wall.since(report.at).as_secs_f64();
            json!({ "age_seconds": age, "lag_seconds": lags.collect::<BTreeMap<_, _>>() })
        };
        let report = |id| progress.as_ref().and_then(|all| Report::of(id, all)).map(describe);
        peers.iter().map(|peer| json!({ "name": peer.name, "id": peer.id, "report": report(peer.id) })).collect()
    }

    /// Returns the shards that have slots, with their primaries.
    fn primaries(&self) -> impl Iterator<Item = (ShardId, NodeId)> {
        self.map.shards().filter(|(id, _)| !self.map.slots(*id).is_empty()).map(|(id, shard)| (id, shard.primary))
    }

    /// Returns the progress of every primary; `None` if one has not answered.
    fn progress(&self) -> Option<Vec<&Progress>> {
        self.primaries().map(|(_, primary)| Some(&self.summaries.get(&primary)?.progress)).collect()
    }

    /// Returns why a shard does not serve. A primary that is only slow to answer, such as during a script, serves. So
    /// does one that hands over to a replica: a rolling restart must not send clients away.
    fn fault(&self, shard: ShardId, primary: NodeId) -> Option<String> {
        let (server, cluster) = (&self.server, &self.server.cluster);
        let has_successor = self.map.replicas(shard).any(|(replica, _)| !self.has_failed(replica));
        let reason = match self.summaries.get(&primary) {
            Some(summary) if summary.is_leaving && has_successor => None,
            Some(summary) => summary.not_ready.clone().or_else(|| summary.is_refilled.then(|| REFILLS.to_owned())),
            None if primary == cluster.me => server.readiness(server.clock.now()).err(),
            None => self.has_failed(primary).then(|| "its primary does not respond".to_owned()),
        }?;
        Some(if cluster.is_enabled { format!("shard {}: {reason}", shard.0) } else { reason })
    }

    fn has_failed(&self, id: NodeId) -> bool {
        self.map.node(id).is_none_or(|node| node.health != Health::Up) || self.server.cluster.observed(id).suspected
    }
}

/// Asks another node of the region about a topic, and returns its JSON. Returns `None` if it does not answer in time,
/// or runs version 0.2.0 or older.
pub async fn inspect_other(server: &Server, node: NodeId, topic: &str, patience: Duration) -> Option<String> {
    let peer = server.cluster.replication()?.bus.peer(server.cluster.map().node(node)?.addresses.bus());
    let request = Request::Inspect(topic.to_owned());
    match peer.ask(&request, patience).await {
        Ok(Response::Inspected(json)) => Some(json),
        _ => None,
    }
}
