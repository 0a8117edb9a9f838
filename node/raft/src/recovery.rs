//! Recovery of a region that has permanently lost the majority of its voters.
//!
//! Raft alone cannot recover from that, because the remaining nodes cannot know whether the lost ones still make
//! decisions. An operator can know, and says so ([`Loss`]). Then one of the remaining nodes becomes the only voter. It
//! takes an entry that says so, as if from a leader that failed right after it: to the rest of Raft this is an ordinary
//! history. From there the group grows again, as the map says.
//!
//! # Lost nodes
//! A lost node that runs again with its old disk knows nothing of this. It may believe that it leads, and could replace
//! what was decided since. So the remaining nodes remember the lost ones and ignore their messages.

use std::collections::{BTreeMap, BTreeSet};

use node_cluster::control::{GroupStatus, Loss};
use openraft::{EntryPayload, Membership, async_runtime::WatchReceiver, raft::AppendEntriesRequest};

use super::{
    ControlPlane,
    network::Request,
    types::{Entry, LeaderId, LogId, Number, RaftNode, Vote},
};

/// Why a region does not continue without the nodes that an operator reported as lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutliveError {
    /// The node that received the request is one of the lost nodes.
    #[error("this node is one of those that were reported as lost")]
    Lost,
    /// The node is in no cluster.
    #[error("this node is in no cluster")]
    NoMember,
    /// Enough voters are left.
    #[error("a majority of the voters is left: the region continues by itself")]
    Majority,
    /// Raft has ended, or another vote interfered.
    #[error("this node no longer takes part in the Raft group, or the group has just changed")]
    Disturbed,
}

impl ControlPlane {
    /// Returns the group as this node knows it; none if it is in no group. `is_led` says whether a leader answers this
    /// node.
    pub fn group(&self, is_led: bool) -> Option<GroupStatus> {
        let last = self.promises.last_entry()?;
        let voters = self.members().1.into_iter().collect();
        Some(GroupStatus {
            voters,
            last_entry: (last.leader_id.term, last.index),
            is_led,
            is_changing: self.is_changing(),
        })
    }

    /// Continues without members that are permanently lost: ignores their messages from then on. If `decides` is set,
    /// this node also becomes the only voter.
    ///
    /// # Errors
    /// [`OutliveError`]
    pub async fn outlive(&self, Loss { lost, decides }: &Loss) -> Result<(), OutliveError> {
        let (me, lost) = (self.me.raft_number(), lost.iter().map(|id| id.raft_number()).collect::<BTreeSet<_>>());
        let (configs, members, term) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let members: BTreeMap<Number, RaftNode> =
                membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
            (membership.get_joint_config().clone(), members, metrics.vote.leader_id().term)
        };
        if lost.contains(&me) {
            return Err(OutliveError::Lost);
        }
        let last = self.promises.last_entry().filter(|_| members.contains_key(&me)).ok_or(OutliveError::NoMember)?;
        // While the voters change, a majority of the former voters is needed as well.
        let lacks_majority = |voters: &&BTreeSet<Number>| 2 * voters.difference(&lost).count() <= voters.len();
        let former = configs.iter().find(lacks_majority).and_then(|voters| voters.intersection(&lost).next());
        let former = former.ok_or(OutliveError::Majority)?;
        self.promises.give_up(lost.iter().copied()).map_err(|_| OutliveError::Disturbed)?;
        if *decides {
            let members = members.into_iter().filter(|(number, _)| !lost.contains(number)).collect();
            self.decide_alone((term + 1, *former), last, members).await?;
        }
        self.promises.until_all_written().await.map_err(|_| OutliveError::Disturbed)
    }

    /// Appends an entry that makes this node the only voter, as if a leader had committed it in this term.
    async fn decide_alone(
        &self,
        (term, leader): (u64, Number),
        last: LogId,
        members: BTreeMap<Number, RaftNode>,
    ) -> Result<(), OutliveError> {
        let log_id = LogId::new(LeaderId { term, node_id: leader }, last.index + 1);
        let voters = BTreeSet::from([self.me.raft_number()]);
        let membership = Membership::new(vec![voters], members).map_err(|_| OutliveError::NoMember)?;
        let entry = Entry { log_id, payload: EntryPayload::Membership(membership) };
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(term, leader),
            prev_log_id: Some(last),
            entries: vec![entry],
            leader_commit: Some(log_id),
        };
        match self.raft.append_entries(request).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(OutliveError::Disturbed),
        }
    }

    /// Returns whether the sender of this request was given up for lost.
    pub(super) fn is_of_the_lost(&self, request: &Request) -> bool {
        let Some(vote) = request.vote() else { return false };
        let is_lost = self.promises.lost().contains(&vote.leader_id().node_id);
        if is_lost {
            self.returned.call_once(|| {
                tracing::error!(
                    number = vote.leader_id().node_id,
                    "a node that was given up for lost runs again, and may answer clients from its old data: stop it, \
                     empty its state directory, and let it join as a new node"
                );
            });
        }
        is_lost
    }
}
