//! What this node observes about other nodes, beyond the map: connections, suspicions, the progress of replication.
//!
//! Gossip and replication record it here, and commands show it. No decision depends on it.

use std::{
    collections::BTreeMap,
    sync::{PoisonError, RwLock},
};

use clock::Time;
use node_cluster::{ClusterMap, NodeId};

/// What one node observes of another, or of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observed {
    /// Whether there is a connection to the node.
    pub connected: bool,
    /// When the connection was made, if that is known.
    pub(crate) connected_since: Option<Time>,
    /// Whether the node does not answer this node.
    pub suspected: bool,
    /// How many nodes have reported that they suspect the node.
    pub(crate) reports: u32,
    /// When the node was sent a request that it has not answered yet.
    pub(crate) asked: Option<Time>,
    /// When the node last answered.
    pub(crate) answered: Option<Time>,
    /// How much the node has stamped or received, as a Redis replication offset.
    pub(crate) offset: u64,
    /// Whether the node is still loading its data.
    pub(crate) loading: bool,
}

/// A node about which nothing has been observed.
impl Default for Observed {
    fn default() -> Self {
        Self {
            connected: true,
            connected_since: None,
            suspected: false,
            reports: 0,
            asked: None,
            answered: None,
            offset: 0,
            loading: false,
        }
    }
}

/// See the head of this file.
#[derive(Debug, Default)]
pub(super) struct Observations(RwLock<BTreeMap<NodeId, Observed>>);

impl Observations {
    pub(super) fn of(&self, node: NodeId) -> Observed {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(&node).copied().unwrap_or_default()
    }

    pub(super) fn note(&self, node: NodeId, change: impl FnOnce(&mut Observed)) {
        change(self.0.write().unwrap_or_else(PoisonError::into_inner).entry(node).or_default());
    }

    /// Marks these nodes as loading their data, and all others as not loading.
    pub(super) fn set_loading(&self, loading: &[NodeId]) {
        let mut observations = self.0.write().unwrap_or_else(PoisonError::into_inner);
        observations.values_mut().for_each(|observed| observed.loading = false);
        loading.iter().for_each(|node| observations.entry(*node).or_default().loading = true);
    }

    /// Forgets nodes that are no longer in the cluster.
    pub(super) fn keep(&self, map: &ClusterMap) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).retain(|node, _| map.node(*node).is_some());
    }
}
