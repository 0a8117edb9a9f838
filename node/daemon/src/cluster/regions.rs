//! The agent's part in following other regions, as they are added and removed.
//!
//! This file proposes the changes that clients of this node request. Every node reads the agreed changes from the map
//! by which it routes.

use meridian_node::parts::regions::OperatorRequest;
use node_cluster::{MapCommand, RegionChange, homes::HomeChange, sequencer::limits::CHANGE_MAX};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::agent::NodeAgent;
use crate::{aside::aside, limits::REJOIN_CHECK_INTERVAL};

impl NodeAgent {
    /// Proposes the changes to other regions that clients request, until `shutdown`. Also begins a new incarnation when
    /// other regions refuse the present one.
    pub(crate) async fn change_regions(&self, shutdown: &CancellationToken) {
        let Some(mut wishes) = self.parts.server.regions.take_requests() else { return };
        let server = &self.parts.server;
        loop {
            let is_refused =
                server.links.rejoin().refused_by(self.now(), server.store.origin().incarnation()).is_some();
            tokio::select! {
                () = shutdown.cancelled() => return,
                wish = wishes.recv() => match wish {
                    Some(OperatorRequest::Change(change)) => self.change_region(change).await,
                    Some(OperatorRequest::Restamp) => self.restamp().await,
                    Some(OperatorRequest::Homes(change)) => self.change_homes(change).await,
                    None => return,
                },
                () = server.links.refused.notified() => self.rejoin().await,
                () = sleep(REJOIN_CHECK_INTERVAL), if is_refused => self.rejoin().await,
            }
        }
    }

    async fn change_region(&self, change: RegionChange) {
        let (change, command) = (crate::logging::words::change(&change), MapCommand::SetRegion(change));
        match self.propose_change(&command, CHANGE_MAX).await {
            Ok(()) => tracing::info!(change, "the other regions were changed"),
            Err(error) => tracing::warn!(%error, change, "cannot change the other regions"),
        }
    }

    async fn change_homes(&self, change: HomeChange) {
        let (map, mut titles) = (self.map(), self.map().titles().clone());
        // A node repeats its request until the map has it.
        if (titles.apply(&change).is_err() || titles != *map.titles())
            && let Err(error) = self.propose_change(&MapCommand::SetHomes(change), CHANGE_MAX).await
        {
            tracing::warn!(%error, "cannot move a home");
        }
    }

    /// Begins a new incarnation by restamping. The incarnation is born at the present time: this node gives new stamps
    /// to its records above that time, and replicas drop theirs, except for records that a correct clock may have
    /// stamped.
    async fn restamp(&self) {
        let map = self.map();
        let Some((shard, known)) = map.shard_of(self.me()).filter(|(_, shard)| shard.primary == self.me()) else {
            return;
        };
        let at = self.parts.server.clock.now().wall;
        let command = MapCommand::Restamp { shard, incarnation: known.incarnation, at };
        match self.propose_change(&command, CHANGE_MAX).await {
            Ok(()) => tracing::warn!("this shard begins a new incarnation by restamping"),
            Err(error) => tracing::warn!(%error, "cannot restamp this shard"),
        }
    }

    /// Begins a younger incarnation, if that is [due](node_cluster::Rejoin).
    async fn rejoin(&self) {
        let server = &self.parts.server;
        let command = server.links.rejoin().poll_command(server.clock.now(), &self.map(), self.me());
        let Some(command) = command else { return };
        match self.propose_change(&command, CHANGE_MAX).await {
            Ok(()) => tracing::warn!("other regions know a later incarnation: this shard begins a new one"),
            Err(error) => tracing::debug!(%error, "this shard does not begin a new incarnation"),
        }
    }

    /// Takes the list of other regions from the map.
    pub(super) async fn follow_regions(&self) {
        let server = self.parts.server.clone();
        // The file of this node may not name a removed region, so its list need not change.
        server.store.note_removed(self.map().regions().removed());
        if let Some(peers) = server.regions.follow(self.map().regions()) {
            aside(move || server.set_peers(&peers)).await;
        }
    }
}
