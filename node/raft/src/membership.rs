//! Changes which nodes are in the group, and which of them vote. Only the leader can do that.
//!
//! The map says which nodes are in the region, and the group follows it. [`ControlPlane::settle`] takes one step at a
//! time towards the map, and each step is safe by itself. A step that fails is repeated at the next call.
//!
//! A change of the voters takes two steps: first the old and the new set decide together, then the new set alone. If
//! the leader fails in between, or a disk is too slow, both sets stay in charge. A voter that the old set cannot do
//! without is then a single point of failure. So the leader first completes a change that has begun.

use std::collections::{BTreeMap, BTreeSet};

use node_cluster::{Group, NodeId, Zones, choose_voters, choose_witness};
use openraft::{
    ChangeMembers,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, RaftError},
    raft::ClientWriteResponse,
};
use tokio::time::timeout;

use super::{
    ControlPlane,
    limits::{ENTRIES_KEPT, PROPOSAL_MAX},
    types::{Number, RaftNode, Types},
};

/// Why the members of the group were not changed, or may not have been.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// Another node leads, or no node does.
    #[error("this node does not lead")]
    NotLeader,
    /// The change is not possible: another change is in progress, or a voter is not a member.
    #[error("{0}")]
    Refused(String),
    /// The change was not decided in time, but may still be carried out.
    #[error("the change was not decided in time, but may still be carried out")]
    Undecided,
    /// This node has left the group, or is shutting down.
    #[error("this node no longer takes part in the Raft group")]
    Stopped,
}

impl ControlPlane {
    /// Returns the members, and the voters among them, as this node knows them.
    pub fn members(&self) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<Number> = membership.voter_ids().collect();
        let members = || membership.nodes().map(|(number, member)| (*number, member.id));
        let of_voters = members().filter(|(number, _)| voters.contains(number));
        (members().map(|(_, id)| id).collect(), of_voters.map(|(_, id)| id).collect())
    }

    /// Brings the group one step closer to the map: adds a node, changes the voters, or removes a node. Returns whether
    /// there was something to do. The leader calls this regularly. `offers` are the gateways that offer to vote, and
    /// their addresses.
    ///
    /// # Errors
    /// [`ChangeError`]
    pub async fn settle(&self, offers: &BTreeMap<NodeId, String>, zones: Zones) -> Result<bool, ChangeError> {
        let map = self.map.borrow().clone();
        if !map.is_founded() {
            return Ok(false);
        }
        if let Some(voters) = self.unfinished() {
            let count = voters.len();
            self.change(ChangeMembers::ReplaceAllVoters(voters)).await?;
            tracing::info!(voters = count, "the change of the voters is finished");
            return Ok(true);
        }
        let (members, voters) = self.members();
        let lost = self.promises.lost();
        let is_wanted = |id: NodeId| !members.contains(&id) && !lost.contains(&id.raft_number());
        if let Some((id, node)) = map.nodes().find(|(id, _)| is_wanted(*id)) {
            self.add_learner(id, node.addresses.bus()).await?;
            return Ok(true);
        }
        let witness = choose_witness(&map, &members, offers.keys().copied());
        if let Some(id) = witness.filter(|id| !members.contains(id)) {
            self.add_learner(id, offers[&id].clone()).await?;
            return Ok(true);
        }
        let group = Group { leader: Some(self.me), voters, ready: self.ready(), witness, zones };
        let (chosen, voters) = (choose_voters(&map, &group), &group.voters);
        if chosen != *voters && !chosen.is_empty() {
            match self.set_voters(&chosen).await {
                Ok(()) => tracing::info!(voters = chosen.len(), "the voters have changed"),
                Err(error) => {
                    tracing::info!("the change of the voters is not finished yet");
                    return Err(error);
                }
            }
            return Ok(true);
        }
        let left = members.difference(voters).find(|id| map.node(**id).is_none() && Some(**id) != witness);
        if let Some(id) = left {
            self.remove(*id).await?;
        }
        Ok(left.is_some())
    }

    /// Returns whether the voters are changing, or a change is not decided yet. Until then the former voters are still
    /// needed.
    pub(super) fn is_changing(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        membership.membership().get_joint_config().len() > 1 || *membership.log_id() > metrics.last_applied
    }

    /// Returns the new voters while the old ones still decide with them.
    fn unfinished(&self) -> Option<BTreeSet<Number>> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        match &metrics.membership_config.membership().get_joint_config()[..] {
            [_, .., new] => Some(new.clone()),
            _ => None,
        }
    }

    /// Returns the members that have all or nearly all of the log, as the leader knows them.
    fn ready(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let wanted = metrics.last_log_index.unwrap_or_default().saturating_sub(ENTRIES_KEPT);
        let reached = |number| metrics.replication.as_ref()?.get(number)?.as_ref().map(|reached| reached.index);
        let members = metrics.membership_config.membership();
        let ready = members.nodes().filter(|(number, _)| reached(number).is_some_and(|reached| reached >= wanted));
        ready.map(|(_, member)| member.id).collect()
    }

    /// Adds a node as a learner. A node that is already a member keeps its role.
    ///
    /// # Errors
    /// [`ChangeError`]
    pub async fn add_learner(&self, id: NodeId, bus: String) -> Result<(), ChangeError> {
        let nodes = BTreeMap::from([(id.raft_number(), RaftNode { id, bus })]);
        self.change(ChangeMembers::AddNodes(nodes)).await
    }

    /// Makes these members the voters; former voters become learners.
    ///
    /// # Errors
    /// [`ChangeError`]
    pub async fn set_voters(&self, voters: &BTreeSet<NodeId>) -> Result<(), ChangeError> {
        let numbers = voters.iter().map(|id| id.raft_number()).collect();
        self.change(ChangeMembers::ReplaceAllVoters(numbers)).await
    }

    /// Removes a member. A voter has to become a learner first.
    ///
    /// # Errors
    /// [`ChangeError`]
    pub async fn remove(&self, id: NodeId) -> Result<(), ChangeError> {
        self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id.raft_number()]))).await
    }

    async fn change(&self, change: ChangeMembers<Number, RaftNode>) -> Result<(), ChangeError> {
        match timeout(PROPOSAL_MAX, self.raft.change_membership(change, true)).await {
            Err(_) => Err(ChangeError::Undecided),
            Ok(changed) => outcome(changed),
        }
    }
}

fn outcome(
    changed: Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>>,
) -> Result<(), ChangeError> {
    match changed {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(ChangeError::NotLeader),
        Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => Err(ChangeError::Undecided),
        Err(RaftError::APIError(error)) => Err(ChangeError::Refused(error.to_string())),
        Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
    }
}
