//! Founds a cluster: makes one of nodes that are in none yet.
//!
//! Founding has three steps, and each can fail without harm: ask all nodes for their identity and state, compute the
//! layout from the answers, and send one node the command that founds the cluster. An attempt that failed half-way can
//! be repeated. `meridian cluster create` and `meridian lab` both use this module.

use std::collections::BTreeSet;

use clock::{OsClock, RegionId};
use futures_util::future::join_all;
use node_cluster::{
    ClusterMap, FoundShard, Founder, Id, MapCommand, Refused,
    control::{Introduction, Request, Response},
};

use super::{
    connection::{Caller, OperateError, unexpected},
    layout::{self, LayoutError},
    survival::zones_of,
};

/// The plan of a new cluster.
#[derive(Debug)]
pub struct Founding {
    /// The bus addresses of the nodes, as they were given.
    addresses: Vec<String>,
    /// The node that founds the cluster. It is always the same for the same nodes: if an attempt failed half-way and
    /// the next one asked another node, there could be two clusters. For the same reason a node that is in a Raft group
    /// comes first: it continues that group, also if the node that began it has lost its disk.
    first: String,
    region: RegionId,
    /// The name of the region.
    pub(super) region_name: String,
    /// Its shards, in the order of their numbers.
    pub(super) shards: Vec<FoundShard>,
}

/// Why a cluster cannot be founded.
#[derive(Debug, thiserror::Error)]
pub enum FoundingError {
    /// A node cannot be reached, or refuses.
    #[error(transparent)]
    Operate(#[from] OperateError),
    /// The nodes and weights make no valid layout.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// A node is in a cluster already.
    #[error("{0} is in a cluster already")]
    Founded(String),
    /// A node has keys, which would be lost or end up in the wrong shard.
    #[error("{address} holds {keys} keys, but a new cluster needs empty nodes: flush it, or start an empty one")]
    NotEmpty {
        /// The address of the node.
        address: String,
        /// The number of its keys.
        keys: u64,
    },
    /// The nodes are in different regions.
    #[error("{address} is in region {region}, but {first_address} is in {first}")]
    Regions {
        /// The address of the node.
        address: String,
        /// The region of the node.
        region: String,
        /// The address of the first node.
        first_address: String,
        /// The region of the first node.
        first: String,
    },
    /// A region number outside the valid range.
    #[error("{0} is in a region with an invalid number")]
    RegionId(String),
    /// Two addresses lead to the same node.
    #[error("{0} and {1} are the same node")]
    Twice(String, String),
}

impl Founding {
    /// Asks the nodes at these addresses, and groups them into this many `shards`.
    ///
    /// # Errors
    /// [`FoundingError`]; nothing has been changed then.
    pub async fn plan(
        caller: &Caller,
        addresses: &[String],
        shards: usize,
        weights: &[u16],
    ) -> Result<Self, FoundingError> {
        let introductions = join_all(addresses.iter().map(|address| caller.introduction(address))).await;
        let nodes = introductions.into_iter().collect::<Result<Vec<_>, _>>()?;
        let (region, region_name) = check(addresses, &nodes)?;
        let first = addresses.iter().zip(&nodes).min_by_key(|(_, node)| (node.group.is_none(), node.node.id));
        let first = first.map(|(address, _)| address.clone()).unwrap_or_default();
        let zones = zones_of(&nodes);
        let founders: Vec<Founder> = nodes.into_iter().map(|introduction| introduction.node).collect();
        let shards = layout::shards(founders, &zones, shards, weights, new_label)?;
        Ok(Self { addresses: addresses.to_vec(), first, region, region_name, shards })
    }

    /// Returns the region's number.
    pub(super) fn region(&self) -> RegionId {
        self.region
    }

    /// Founds the cluster, and waits until every node knows it. Calls `told` with how many know it, and of how many.
    ///
    /// # Errors
    /// [`FoundingError::Operate`]
    pub async fn carry_out(&self, caller: &Caller, told: impl FnMut(usize, usize)) -> Result<(), FoundingError> {
        let at = OsClock::new().now().wall;
        let found = MapCommand::Found { region: self.region, shards: self.shards.clone(), at };
        match caller.ask(&self.first, &Request::Change(found)).await {
            Ok(Response::Done) => {}
            // This attempt or an earlier one may have founded the cluster. The check below shows whether all nodes are
            // in it.
            Err(OperateError::Unknown { .. }) | Ok(Response::Refused(Refused::Exists(_))) => {}
            Ok(other) => return Err(unexpected(&self.first, other).into()),
            Err(error) => return Err(error.into()),
        }
        let nodes: BTreeSet<_> = self.shards.iter().flat_map(|shard| &shard.nodes).map(|node| node.id).collect();
        let is_this = |map: &ClusterMap| map.is_founded() && map.nodes().map(|(id, _)| id).eq(nodes.iter().copied());
        Ok(caller.until_known(&self.addresses, is_this, told).await?)
    }
}

/// Returns a random label, unique in practice.
pub(super) fn new_label() -> Id {
    Id::from_bytes(rand::random())
}

/// Checks that these nodes can found a cluster, and returns their region.
fn check(addresses: &[String], nodes: &[Introduction]) -> Result<(RegionId, String), FoundingError> {
    for (index, (address, node)) in addresses.iter().zip(nodes).enumerate() {
        if let Some(same) = nodes[..index].iter().position(|other| other.node.id == node.node.id) {
            return Err(FoundingError::Twice(addresses[same].clone(), address.clone()));
        }
        check_region(address, node, (&addresses[0], &nodes[0]))?;
        check_free(address, node)?;
    }
    let first = nodes.first().ok_or(LayoutError::Uneven { nodes: 0, size: 1 })?;
    let region = RegionId::new(first.region_id).map_err(|_| FoundingError::RegionId(addresses[0].clone()))?;
    Ok((region, first.region.clone()))
}

/// Checks that a node is in the same region as another.
pub(super) fn check_region(
    address: &str,
    node: &Introduction,
    (first_address, first): (&str, &Introduction),
) -> Result<(), FoundingError> {
    if (&node.region, node.region_id) == (&first.region, first.region_id) {
        return Ok(());
    }
    let [region, first] = [node, first].map(|node| format!("{} ({})", node.region, node.region_id));
    Err(FoundingError::Regions { address: address.to_owned(), region, first_address: first_address.to_owned(), first })
}

/// Checks that a node can join a cluster: it is in none, and empty.
pub(super) fn check_free(address: &str, node: &Introduction) -> Result<(), FoundingError> {
    let address = address.to_owned();
    match node {
        Introduction { is_founded: true, .. } => Err(FoundingError::Founded(address)),
        Introduction { keys: 1.., .. } => Err(FoundingError::NotEmpty { address, keys: node.keys }),
        _ => Ok(()),
    }
}
