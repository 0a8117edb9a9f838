//! A region of several nodes in a lab: the lab founds its cluster once, and then reads its state.
//!
//! The lab founds a cluster with the same code as `meridian cluster create`, and reads its state as any operator does:
//! over the bus, with a certificate of the region. If its folder comes from an earlier lab, the cluster is founded
//! already and is left as it is.
//!
//! # Ready
//! A cluster is ready when three things hold. All its nodes know the map and the voters. Each node reports that it may
//! serve its slots (`cluster_state:ok` in `CLUSTER INFO`, which for a primary means that it has its lease). Each
//! replica follows its primary (`master_link_status:up` in `INFO`). A node that requires a password reports neither, so
//! the map alone decides.

use std::net::SocketAddr;

use anyhow::Context;
use config::NodeConfig;
use futures_util::future::join_all;
use node_client::{ReplyLimits, RespClient, credentials};
use node_cluster::{ClusterMap, NodeId, Role};
use node_protocol::resp::Value;
use operator::cluster::{Caller, Founding, FoundingError};
use tokio::{net::TcpStream, time};

use super::{
    limits,
    plan::{NodePlan, Plan},
};

/// The cluster of a region: see the module documentation.
#[derive(Debug)]
pub(super) struct Cluster {
    caller: Caller,
    /// The bus addresses of its nodes, in the order of the plan: the primaries first.
    addresses: Vec<String>,
    replicas: usize,
    /// How many voters it has once a failover is possible; 1 if none ever is.
    voters: usize,
    is_founded: bool,
}

impl Cluster {
    /// Returns the clusters of a plan, with `None` for a region that is not one. The certificates must exist already.
    ///
    /// # Errors
    /// If a certificate cannot be used.
    pub(super) fn all(plan: &Plan) -> anyhow::Result<Vec<Option<Self>>> {
        let cluster = |region: &super::plan::RegionPlan| {
            if !region.is_cluster() {
                return Ok(None);
            }
            let first = &region.nodes[0];
            let file = plan.file(&first.name, "toml");
            let config = NodeConfig::parse(&file.display().to_string(), &first.config).context("a plan is invalid")?;
            let addresses = region.nodes.iter().filter_map(|node| node.bus).map(|bus| bus.to_string()).collect();
            let caller = Caller::new(credentials::of_node(&config)?);
            let can_outvote = region.nodes.len() >= 3 || region.nodes.len() == 2 && !region.gateways.is_empty();
            let voters = if can_outvote { 3 } else { 1 };
            Ok(Some(Self { caller, addresses, replicas: region.replicas.into(), voters, is_founded: false }))
        };
        plan.regions.iter().map(cluster).collect()
    }

    /// Founds the cluster if it is not founded yet and all its nodes answer.
    ///
    /// # Errors
    /// What prevents it at this moment.
    pub(super) async fn found(&mut self) -> Result<(), FoundingError> {
        if self.is_founded {
            return Ok(());
        }
        let asked = join_all(self.addresses.iter().map(|address| self.caller.introduction(address))).await;
        let nodes = asked.into_iter().collect::<Result<Vec<_>, _>>()?;
        // If any node knows the cluster, the others will learn of it.
        if !nodes.iter().any(|node| node.is_founded) {
            let shards = self.addresses.len() / (self.replicas + 1);
            let founding = Founding::plan(&self.caller, &self.addresses, shards, &[]).await?;
            founding.carry_out(&self.caller, |_, _| ()).await?;
        }
        self.is_founded = true;
        Ok(())
    }

    /// Returns the newest map that any of its nodes has.
    pub(super) async fn map(&self) -> Option<ClusterMap> {
        let maps = self.maps().await;
        maps.into_iter().flatten().filter(ClusterMap::is_founded).max_by_key(ClusterMap::epoch)
    }

    /// Describes what is still missing; empty when the cluster is ready.
    pub(super) async fn missing(&self, nodes: &[NodePlan]) -> Vec<String> {
        let maps = self.maps().await;
        let looks = nodes.iter().zip(maps).map(async |(node, map)| {
            let (id, map) = map.zip(node.bus).and_then(|(map, bus)| Some((node_at(&map, bus)?, map)))?;
            Some(what_is_missing(node, map.role(id)).await)
        });
        let looks = join_all(looks).await.into_iter().zip(nodes);
        let said = looks.filter_map(|(look, node)| {
            let missing = look.unwrap_or(Some("does not know the cluster"))?;
            Some(format!("{} {missing}", node.name))
        });
        let has_voters = join_all(self.addresses.iter().map(|address| self.has_voters(address))).await;
        let unsure = nodes.iter().zip(has_voters).filter(|(_, has_voters)| !has_voters);
        said.chain(unsure.map(|(node, _)| format!("{} does not know all voters yet", node.name))).collect()
    }

    /// Returns whether a node knows enough voters for a failover, as far as the region can have them.
    async fn has_voters(&self, address: &str) -> bool {
        let Ok(Ok(node)) = time::timeout(limits::LOOK, self.caller.introduction(address)).await else { return false };
        node.group.is_none_or(|group| group.voters.len() >= self.voters)
    }

    async fn maps(&self) -> Vec<Option<ClusterMap>> {
        // A node that hangs is given no more time than any other process.
        let ask = async |address: &String| time::timeout(limits::LOOK, self.caller.map(address)).await.ok()?.ok();
        join_all(self.addresses.iter().map(ask)).await
    }
}

/// Returns the node with this bus address.
pub(super) fn node_at(map: &ClusterMap, bus: SocketAddr) -> Option<NodeId> {
    let bus = bus.to_string();
    map.nodes().find(|(_, node)| node.addresses.bus() == bus).map(|(id, _)| id)
}

async fn what_is_missing(node: &NodePlan, role: Option<Role>) -> Option<&'static str> {
    let lacks = async |command: &str, words: &str| match ask(node.redis, &Vec::from_iter(command.split(' '))).await {
        Some(Value::Bulk(text)) => !String::from_utf8_lossy(&text).contains(words),
        // Such as that a password is required.
        Some(Value::Error(_)) => false,
        _ => true,
    };
    if lacks("CLUSTER INFO", "cluster_state:ok").await {
        return Some("does not serve its slots yet");
    }
    // A node that has just started may have shown an old map.
    let is_replica = role == Some(Role::Replica) || lacks("INFO replication", "role:master").await;
    if is_replica && lacks("INFO replication", "master_link_status:up").await {
        return Some("does not follow its primary yet");
    }
    None
}

/// Sends a command as a client does. Returns `None` if no answer comes in time.
pub(super) async fn ask(address: SocketAddr, words: &[&str]) -> Option<Value> {
    let replies = ReplyLimits { bytes_max: limits::ANSWER_LEN, silence_max: None };
    let exchange = async { RespClient::new(TcpStream::connect(address).await?).ask(words, replies).await };
    time::timeout(limits::LOOK, exchange).await.ok()?.ok()
}

#[cfg(test)]
pub(super) mod tests {
    use node_cluster::{Addresses, ClusterMap, Founder, Id, NodeId, Run};
    use operator::cluster::testing::{
        Region, {self},
    };

    use super::{Caller, Cluster, FoundingError};
    use crate::plan::{NodePlan, RegionPlan};

    /// Returns the map of such a region after its founding.
    pub(crate) fn founded(region: &RegionPlan) -> ClusterMap {
        let founder = |(index, node): (usize, &NodePlan)| {
            let addresses = Addresses {
                host: "127.0.0.1".to_owned(),
                port: node.redis.port(),
                tls_port: 0,
                bus_port: node.bus.unwrap().port(),
            };
            Founder { id: NodeId(Id::from_bytes([index as u8; 20])), run: Run(1), addresses }
        };
        let nodes = region.nodes.iter().enumerate().map(founder).collect();
        testing::founded(region.id, nodes, region.replicas.into())
    }

    fn cluster(addresses: Vec<String>) -> Cluster {
        Cluster { caller: Caller::new(None), addresses, replicas: 1, voters: 1, is_founded: false }
    }

    #[tokio::test]
    async fn a_cluster_is_founded_only_once_across_labs() {
        let region = Region::start(4).await;
        let mut first = cluster(region.addresses());
        assert!(first.map().await.is_none());
        first.found().await.unwrap();
        assert_eq!(first.map().await.unwrap().shards().len(), 2);
        let mut second = cluster(region.addresses());
        second.found().await.unwrap();
        assert_eq!(second.map().await, Some(region.map()));
        region.stop().await;
    }

    #[tokio::test]
    async fn no_cluster_is_founded_while_a_node_is_missing() {
        let region = Region::start(3).await;
        let silent = sim_wan::free_address().unwrap();
        let addresses = region.addresses().into_iter().chain([silent.to_string()]).collect();
        let error = cluster(addresses).found().await.unwrap_err();
        assert!(matches!(error, FoundingError::Operate(_)), "{error}");
        assert!(!region.map().is_founded());
        region.stop().await;
    }
}
