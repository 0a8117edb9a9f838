//! A node that belongs to no cluster. It logs that, and what an operator can do. If the node did belong to a cluster
//! and has lost its votes, it joins that cluster again by itself, as a new node.
//!
//! # When that is safe
//! The state directory tells the node which id it had before (see `state`). No other process can run under that id,
//! since its votes are gone. The only exception is a copied directory, with the real node running elsewhere. So the
//! node waits until the cluster has found that the former node has failed. Then it joins the same shard, empty, and
//! removes the former node as soon as that is no longer the primary of any shard. An operator would do the same with
//! `add-node` and `remove-node`, and each step can safely be repeated.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bus::{Bus, CallError};
use clock::{OsClock, RegionId};
use config::NodeConfig;
use meridian_node::parts::cluster::Cluster;
use node_cluster::{
    ClusterMap, Founder, Health, Joins, MapCommand, NodeId, Refused,
    control::{Request, Response},
    sequencer::limits::CHANGE_MAX,
};
use raft::{
    ControlPlane,
    limits::{ALONE_AFTER, REJOIN_INTERVAL},
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::state;

/// See the head of this file.
pub(super) struct Newcomer {
    cluster: Arc<Cluster>,
    plane: Arc<ControlPlane>,
    bus: Bus,
    founder: Founder,
    /// This node's own bus address.
    own: String,
    region: RegionId,
    /// The addresses at which other nodes of the region may be.
    seeds: Vec<String>,
    dir: PathBuf,
    /// The ids that this node had before it lost its votes, the latest first.
    former: Vec<NodeId>,
}

/// Why the node has not rejoined the cluster yet.
#[derive(Debug, thiserror::Error)]
enum NotYet {
    #[error("cluster.seeds names no other node: set it, or use `meridian cluster add-node`")]
    NoSeeds,
    #[error("no other node answers: {0}")]
    Silent(CallError),
    #[error("the node that answers is in no cluster, or in the cluster of another region")]
    Stranger,
    #[error("the cluster does not know the former id of this node")]
    Unknown,
    #[error("the cluster has not found yet that the former node has failed")]
    Alive,
    #[error("{0}")]
    Refused(Refused),
    #[error("{0}")]
    Failed(String),
}

impl Newcomer {
    pub(super) fn new(
        cluster: Arc<Cluster>,
        plane: Arc<ControlPlane>,
        bus: Bus,
        founder: Founder,
        config: &NodeConfig,
        dir: &Path,
    ) -> Self {
        let seeds = config.cluster.seeds.iter().map(ToString::to_string).collect();
        let (region, former) = (config.region.id, state::former_node_ids(dir));
        let own = founder.addresses.bus();
        Self { cluster, plane, bus, founder, own, region, seeds, dir: dir.to_owned(), former }
    }

    /// Runs until this node is in a cluster, or until `stopping`.
    pub(super) async fn run(self, stopping: CancellationToken) {
        _ = stopping.run_until_cancelled(self.join()).await;
    }

    async fn join(&self) {
        if self.former.is_empty() {
            self.notice().await;
        } else {
            self.rejoin().await;
        }
    }

    /// Logs that this node is in no cluster, unless it soon is in one.
    async fn notice(&self) {
        if !self.plane.has_log() {
            self.cluster.note_awaits_operator();
        }
        let mut maps = self.plane.map();
        let is_out = timeout(ALONE_AFTER, maps.wait_for(|map| map.node(self.founder.id).is_some())).await.is_err();
        let was_removed = || maps.borrow().is_founded() && !self.plane.members().0.contains(&self.founder.id);
        if is_out && (!self.plane.is_member() || was_removed()) {
            self.cluster.note_awaits_operator();
            self.tell_alone();
        }
    }

    fn tell_alone(&self) {
        tracing::warn!(
            node = %self.founder.id, bus = %self.founder.addresses.bus(),
            "this node belongs to no cluster and serves no clients: create one with `meridian cluster create`, or \
             add this node to one with `meridian cluster add-node`"
        );
    }

    async fn rejoin(&self) {
        let former: Vec<_> = self.former.iter().map(NodeId::to_string).collect();
        tracing::warn!(
            node = %self.founder.id, former = former.join(","), file = %self.dir.join(raft::FILE).display(),
            "this node has lost its votes: it will join its cluster as a new node"
        );
        let mut told = String::new();
        loop {
            let step = self.take_step().await;
            if matches!(step, Err(NotYet::NoSeeds | NotYet::Stranger | NotYet::Unknown)) {
                self.cluster.note_awaits_operator();
            }
            match step {
                Ok(Step::Last) => break,
                Ok(Step::More) => continue,
                Err(reason @ NotYet::Unknown) if told != reason.to_string() => {
                    self.tell_alone();
                    told = reason.to_string();
                }
                Err(reason) if told != reason.to_string() => {
                    tracing::warn!(%reason, "cannot join the cluster yet");
                    told = reason.to_string();
                }
                Err(_) => {}
            }
            sleep(REJOIN_INTERVAL).await;
        }
        tracing::info!(node = %self.founder.id, "this node has rejoined its cluster as a new node");
        if let Err(error) = state::forget_former_node_ids(&self.dir) {
            tracing::warn!(%error, "cannot remove the file of former node ids; trying again at the next start");
        }
    }

    /// Takes the next step to replace the former node with this one in the map.
    async fn take_step(&self) -> Result<Step, NotYet> {
        let (seed, map) = self.ask_map().await?;
        let is_in = map.node(self.founder.id).is_some();
        let Some((former, node)) = self.former.iter().find_map(|id| Some((*id, map.node(*id)?))) else {
            return if is_in { Ok(Step::Last) } else { Err(NotYet::Unknown) };
        };
        let command = match (is_in, node.health) {
            (true, _) => MapCommand::RemoveNode { node: former },
            (false, Health::Up) => return Err(NotYet::Alive),
            (false, Health::Failed) => {
                let (node, joins) = (self.founder.clone(), Joins::Shard(node.shard));
                MapCommand::AddNode { node, joins, at: OsClock::new().now().wall }
            }
        };
        match self.ask(seed, &Request::Change(command), CHANGE_MAX).await? {
            Response::Done => Ok(Step::More),
            Response::Refused(refused) => Err(NotYet::Refused(refused)),
            Response::Failed(reason) => Err(NotYet::Failed(reason)),
            _ => Err(NotYet::Stranger),
        }
    }

    /// Returns the map of the region, and the address of the node that has it. That is this node itself once it has
    /// joined.
    async fn ask_map(&self) -> Result<(&str, Box<ClusterMap>), NotYet> {
        let map = self.plane.map().borrow().clone();
        if map.node(self.founder.id).is_some() {
            return Ok((&self.own, Box::new(ClusterMap::clone(&map))));
        }
        let mut reason = NotYet::NoSeeds;
        for seed in &self.seeds {
            match self.ask(seed, &Request::Map, ASK_MAX).await {
                Ok(Response::Map(map)) if map.region() == Some(self.region) => return Ok((seed, map)),
                Ok(_) => reason = NotYet::Stranger,
                Err(error) => reason = error,
            }
        }
        Err(reason)
    }

    async fn ask(&self, seed: &str, request: &Request, patience: Duration) -> Result<Response, NotYet> {
        let answer = self.bus.peer(seed.to_owned()).ask(request, patience).await;
        answer.map_err(NotYet::Silent)
    }
}

/// Whether more steps follow.
enum Step {
    More,
    Last,
}

/// Maximum time that another node may take to send its map.
const ASK_MAX: Duration = Duration::from_secs(1);
