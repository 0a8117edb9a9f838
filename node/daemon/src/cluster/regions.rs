//! The agent's part in following other regions, as they are added and removed.
//!
//! This file proposes the changes that clients of this node request. Every node reads the agreed changes from the map
//! by which it routes.

use clock::Incarnation;
use meridian_node::regions::OperatorRequest;
use node_core::cluster::{MapCommand, RegionChange, member::limits::CHANGE_MAX};
use tokio_util::sync::CancellationToken;

use super::agent::NodeAgent;

impl NodeAgent {
    /// Proposes the changes to other regions that clients request, until `shutdown`. Also begins a new life when other
    /// regions know a later life of this region, from a former cluster.
    pub(crate) async fn change_regions(&self, shutdown: &CancellationToken) {
        let Some(mut wishes) = self.parts.server.regions.take_requests() else { return };
        let mut superseded = self.parts.cluster.watch_superseded();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                wish = wishes.recv() => match wish {
                    Some(OperatorRequest::Change(change)) => self.change_region(change).await,
                    Some(OperatorRequest::Restamp) => self.restamp().await,
                    None => return,
                },
                changed = superseded.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let last = *superseded.borrow_and_update();
                    self.outlive(last).await;
                }
            }
        }
    }

    async fn change_region(&self, change: RegionChange) {
        match self.propose_change(&MapCommand::SetRegion(change.clone()), CHANGE_MAX).await {
            Ok(()) => tracing::info!(?change, "the other regions were changed"),
            Err(error) => tracing::warn!(%error, ?change, "cannot change the other regions"),
        }
    }

    /// Begins a new life by restamping. The life is born at the present time: this node gives new stamps to its records
    /// above that time, and replicas drop theirs, except for records that a correct clock may have stamped.
    async fn restamp(&self) {
        let map = self.map();
        let Some((shard, known)) = map.shard_of(self.me()).filter(|(_, shard)| shard.primary == self.me()) else {
            return;
        };
        let at = self.parts.server.clock.now().wall;
        let command = MapCommand::Restamp { shard, incarnation: known.incarnation, at };
        match self.propose_change(&command, CHANGE_MAX).await {
            Ok(()) => tracing::warn!("this shard begins a new life by restamping"),
            Err(error) => tracing::warn!(%error, "cannot restamp this shard"),
        }
    }

    /// Begins a life after `last`, if this node is a primary whose life is not after `last`. The map refuses this if
    /// `last` is the life of another shard, or if this node is no longer the primary.
    async fn outlive(&self, last: Option<Incarnation>) {
        let map = self.map();
        let (Some(last), Some((shard, known))) = (last, map.shard_of(self.me())) else { return };
        if known.primary != self.me() || known.incarnation.is_after(last) {
            return;
        }
        let command = MapCommand::Outlive { shard, incarnation: known.incarnation, last };
        match self.propose_change(&command, CHANGE_MAX).await {
            Ok(()) => {
                tracing::warn!(?last, "other regions know a later life of this region: this shard begins a new life")
            }
            Err(error) => tracing::debug!(%error, ?last, "this shard does not begin a new life"),
        }
    }

    /// Takes the list of other regions from the map.
    pub(super) fn follow_regions(&self) {
        let server = &self.parts.server;
        if let Some(peers) = server.regions.follow(self.map().regions()) {
            server.set_peers(&peers);
        }
    }
}
