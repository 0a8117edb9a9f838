//! CLUSTER, READONLY, READWRITE, ASKING: the region as seen by clients of Redis Cluster.
//!
//! ```text
//! slots      KEYSLOT, COUNTKEYSINSLOT, GETKEYSINSLOT
//! topology   SLOTS, SHARDS: used by clients for routing
//! nodes      NODES, REPLICAS, SLAVES: the same as lines of text
//! state      INFO, MYID, MYSHARDID, LINKS, COUNT-FAILURE-REPORTS
//! orders     FAILOVER, and the administrative commands of Redis that the control plane replaces
//! ```
//!
//! SLOTS, SHARDS and NODES show the same cluster map with the same addresses: those that the nodes announce, with the
//! plain or the TLS port, depending on the client's connection. MOVED and ASK use the same addresses.
//!
//! A lone node returns the same error as Redis, which clients understand. Commands that only need a key or
//! a slot still work, because slots are the same everywhere.

pub(super) mod nodes;
pub(super) mod orders;
pub(super) mod slots;
pub(super) mod state;
#[cfg(test)]
mod tests;
pub(super) mod topology;

use std::sync::Arc;

use node_cluster::{ClusterMap, NodeId};

use super::{Context, Done, Failure, words::utf8};
use crate::{parts::cluster::Cluster, serving::session::ClusterSession};

/// Executes a command that only clients of a cluster may send.
pub(super) fn in_cluster(call: Context<'_, '_, '_>, act: impl FnOnce(Context<'_, '_, '_>, &Cluster) -> Done) -> Done {
    let cluster = &call.worker.server.cluster;
    if !call.session.sees(cluster) {
        return Err(Failure::text("ERR This instance has cluster support disabled"));
    }
    act(call, cluster)
}

/// `ASKING`, `READONLY` and `READWRITE`
pub(super) fn set_mode(call: Context<'_, '_, '_>, change: fn(&mut ClusterSession)) -> Done {
    in_cluster(call, |call, _| {
        change(&mut call.session.cluster);
        call.reply.ok();
        Ok(())
    })
}

/// Finds the node that an argument names.
fn node_of(cluster: &Cluster, argument: &[u8]) -> Result<(Arc<ClusterMap>, NodeId), Failure> {
    let map = cluster.map();
    let id = str::from_utf8(argument).ok().and_then(|text| text.parse().ok());
    let known = id.filter(|id| map.node(*id).is_some());
    match known {
        Some(id) => Ok((map, id)),
        None => Err(Failure::from(format!("ERR Unknown node {}", utf8(argument)))),
    }
}
