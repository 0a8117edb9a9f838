//! Creates a cluster: the first voters, and the first command.
//!
//! It can be repeated after a failure half-way: a group that has begun continues, and a map that is already founded
//! refuses the command. It must never run on two nodes for one region with different voters, because that creates two
//! groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use node_cluster::{ClusterMap, Group, MapCommand, choose_voters};
use openraft::errors::{InitializeError, RaftError};

use super::{
    ControlPlane, ProposeError,
    types::{Number, Outcome, RaftNode},
};

/// Why no cluster was created.
#[derive(Debug, thiserror::Error)]
pub enum FoundError {
    /// The group cannot begin, for example because this node is not in it.
    #[error("the group cannot begin: {0}")]
    Group(String),
    /// The command was not decided.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl ControlPlane {
    /// Creates the cluster that `first`, a [`MapCommand::Found`], describes. Its nodes have to run and be in no cluster
    /// yet, and this node has to be one of them. The leader adds the others to the group when it
    /// [settles](Self::settle). Takes at most `patience`.
    ///
    /// # Errors
    /// [`FoundError`]
    pub async fn found(&self, first: &MapCommand, patience: Duration) -> Result<Outcome, FoundError> {
        let mut map = ClusterMap::new();
        if let Err(refused) = map.apply(first) {
            return Ok(Err(refused));
        }
        let ready = map.nodes().map(|(id, _)| id).collect();
        // The node that begins a group must be one of its voters.
        let group = Group { leader: Some(self.me), voters: BTreeSet::from([self.me]), ready, ..Group::default() };
        let voters = choose_voters(&map, &group);
        let voters: BTreeMap<Number, RaftNode> = map
            .nodes()
            .filter(|(id, _)| voters.contains(id))
            .map(|(id, node)| (id.raft_number(), RaftNode { id, bus: node.addresses.bus() }))
            .collect();
        self.candidate.hear();
        match self.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(FoundError::Group(error.to_string())),
        }
        Ok(self.propose(first, patience).await?)
    }
}
