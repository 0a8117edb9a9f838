//! Connects the receiving half of a gateway to the primaries of its region, over the bus and according to the cluster
//! map.

use std::{fmt, sync::Arc};

use bus::{Bus, BusStream, DialError};
use geo_link::{Nodes, Owner, Owners};
use node_core::cluster::{ClusterMap, InboundStream, Opening};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The connection to the primaries of the region. See the module documentation.
pub(super) struct Reach {
    name: String,
    bus: Bus,
    owners: watch::Receiver<Arc<Owners>>,
}

impl Reach {
    /// Creates the connection for the gateway of this name. [`follow`] updates `owners`.
    pub(super) fn new(name: &str, bus: Bus, owners: watch::Receiver<Arc<Owners>>) -> Self {
        Self { name: name.to_owned(), bus, owners }
    }
}

impl Nodes for Reach {
    type Stream = BusStream;
    type Error = DialError;

    fn owners(&self) -> watch::Receiver<Arc<Owners>> {
        self.owners.clone()
    }

    async fn connect(&self, owner: Owner, from: String) -> Result<BusStream, DialError> {
        let inbound = InboundStream { gateway: self.name.clone(), region: from, slots: (*owner.slots).clone() };
        let first = rmp_serde::to_vec_named(&Opening::Stream(inbound)).unwrap_or_default();
        self.bus.peer(owner.address).connect(&first).await
    }
}

impl fmt::Debug for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reach").field("name", &self.name).finish_non_exhaustive()
    }
}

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
    let owner = |(id, shard): (_, &node_core::cluster::Shard)| {
        let slots = Arc::new(map.slots(id));
        let primary = map.node(shard.primary).filter(|_| !slots.is_empty())?;
        Some(Owner { address: primary.addresses.bus().into(), slots })
    };
    Owners::new(map.shards().filter_map(owner).collect())
}
