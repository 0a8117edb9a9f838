//! The owners of slots, to which a gateway passes what it receives, according to the cluster map.

use std::sync::Arc;

use geo_link::{Owner, Owners};
use node_cluster::ClusterMap;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Keeps the owners of slots in line with the cluster map until `stopping` is cancelled.
pub(super) async fn follow(
    mut maps: watch::Receiver<Arc<ClusterMap>>,
    owners: watch::Sender<Arc<Owners>>,
    stopping: CancellationToken,
) {
    loop {
        let now = owners_by(&maps.borrow_and_update().clone());
        owners.send_if_modified(|current| {
            let is_news = **current != now;
            if is_news {
                *current = Arc::new(now);
            }
            is_news
        });
        tokio::select! {
            () = stopping.cancelled() => return,
            changed = maps.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns the owners of slots in a map. The slots of a shard whose primary is not in the map have no owner.
fn owners_by(map: &ClusterMap) -> Owners {
    let owner = |(id, shard): (_, &node_cluster::Shard)| {
        let slots = Arc::new(map.slots(id));
        let primary = map.node(shard.primary).filter(|_| !slots.is_empty())?;
        Some(Owner { address: primary.addresses.bus().into(), slots })
    };
    Owners::new(map.shards().filter_map(owner).collect())
}
