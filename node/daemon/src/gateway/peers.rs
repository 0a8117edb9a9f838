//! The other regions of a gateway: those of its configuration file, changed by the cluster map.

use std::sync::Arc;

use geo_link::{Nodes, Peer, Splitter, tunnel::Tunnels};
use node_cluster::ClusterMap;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Keeps tunnels and splitter up to date with the other regions until `stopping` is cancelled.
pub(super) async fn follow<N: Nodes>(
    mut configured: watch::Receiver<Vec<Peer>>,
    mut maps: watch::Receiver<Arc<ClusterMap>>,
    tunnels: Arc<Tunnels>,
    splitter: Arc<Splitter<N>>,
    stopping: CancellationToken,
) {
    loop {
        let peers = maps.borrow_and_update().regions().over(&configured.borrow_and_update());
        tunnels.set_peers(&peers);
        splitter.set_peers(&peers);
        tokio::select! {
            () = stopping.cancelled() => return,
            changed = maps.changed() => if changed.is_err() { return },
            changed = configured.changed() => if changed.is_err() { return },
        }
    }
}
