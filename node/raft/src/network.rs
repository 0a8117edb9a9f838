//! The messages between members of the group, sent over the bus.
//!
//! Each message names the member that it is for. A node with a new state directory may listen at the address of a
//! former node, without the votes and entries of that node. Messages for the former node must not reach its log.
//!
//! # Addresses of members
//! An address changes when a node moves. [`Addresses`] uses, in this order: the address that was heard and is not in
//! the map yet, the address in the map, and the address at which the member joined. It is asked for each message.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bus::{Bus, CallError, Channel};
use node_cluster::{ClusterMap, MapCommand, NodeId, election::Heartbeats, limits::NODES_MAX};
use openraft::{
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

use super::{
    elections::disowned,
    format,
    limits::{APPEND_MAX, OWN_ENTRIES_WAIT, SNAPSHOT_MAX, UNREACHABLE_PAUSE},
    store::Promises,
    types::{LogId, Number, Outcome, RaftNode, Snapshot, SnapshotMeta, Types, Vote},
};

/// A message, and the member that it is for.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Message {
    pub(super) to: NodeId,
    pub(super) request: Request,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    Snapshot {
        vote: Vote,
        meta: SnapshotMeta,
        #[serde(with = "serde_bytes")]
        map: Vec<u8>,
        /// The format that a node has to know to read the map: see `format`. Version 0.1.0 writes none.
        #[serde(default)]
        format: u32,
    },
    Propose(MapCommand),
}

impl Request {
    /// Returns the vote of the leader or candidate that sends this request.
    pub(super) fn vote(&self) -> Option<Vote> {
        match self {
            Self::Append(request) => Some(request.vote),
            Self::Vote(request) => Some(request.vote),
            Self::Snapshot { vote, .. } => Some(*vote),
            Self::Propose(_) => None,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum RaftResponse {
    Append(Appended),
    Vote(VoteResponse<Types>),
    Snapshot(Vote),
    Proposed(Outcome),
    /// The node does not lead, and has not taken the proposal.
    NotLeader,
    /// The node does not know the outcome of the proposal.
    Undecided,
    /// The node no longer takes part in the group.
    Stopped,
    /// The message is for another node.
    Misdirected,
}

/// The answer to entries or a heartbeat.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Appended {
    /// The member has all entries on its disk.
    Success,
    /// The member has the entries up to this one on its disk.
    PartialSuccess(Option<LogId>),
    /// The member lacks the entry that these entries follow.
    Conflict,
    /// The member follows a later leader or candidate.
    HigherVote(Vote),
}

impl RaftResponse {
    /// Returns the vote of the member that answers, if the answer has it.
    fn vote_mut(&mut self) -> Option<&mut Vote> {
        match self {
            Self::Append(Appended::HigherVote(vote)) | Self::Vote(VoteResponse { vote, .. }) | Self::Snapshot(vote) => {
                Some(vote)
            }
            _ => None,
        }
    }
}

/// Why a message has no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("that node no longer takes part in the group")]
    Stopped,
    #[error("another node listens there")]
    Misdirected,
    #[error("the answer does not match the request")]
    Confused,
    #[error("the disk of this node is stuck")]
    Stuck,
}

/// The bus addresses of members.
#[derive(Debug)]
pub struct Addresses {
    map: watch::Receiver<Arc<ClusterMap>>,
    heard: Mutex<BTreeMap<NodeId, String>>,
    /// Notified when a new address was heard.
    news: Notify,
}

impl Addresses {
    pub(super) fn new(map: watch::Receiver<Arc<ClusterMap>>) -> Self {
        Self { map, heard: Mutex::default(), news: Notify::new() }
    }

    /// Records the current address of a node. Ignores further nodes once it has as many as a region can have.
    pub(super) fn hear(&self, node: NodeId, bus: String) {
        let mut heard = self.heard();
        if heard.len() < NODES_MAX || heard.contains_key(&node) {
            let is_news = heard.get(&node) != Some(&bus);
            heard.insert(node, bus);
            if is_news {
                self.news.notify_one();
            }
        }
    }

    /// Waits until a member was heard at a new address. Wakes only one caller.
    pub(super) async fn heard_news(&self) {
        self.news.notified().await;
    }

    /// Returns the cluster map, which has the addresses that are known to all.
    pub(super) fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.map.clone()
    }

    /// Returns the address of a member.
    pub(super) fn of(&self, member: &RaftNode) -> String {
        let heard = self.heard().get(&member.id).cloned();
        let mapped = || self.map.borrow().node(member.id).map(|node| node.addresses.bus());
        heard.or_else(mapped).unwrap_or_else(|| member.bus.clone())
    }

    /// Forgets the addresses that are in the map by now: if the node moves again, the map may learn it first.
    pub(super) fn forget_mapped(&self) {
        let map = self.map.borrow();
        self.heard().retain(|id, bus| map.node(*id).is_none_or(|node| node.addresses.bus() != *bus));
    }

    fn heard(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Creates the clients that openraft asks for.
#[derive(Clone, Debug)]
pub(super) struct Network {
    pub(super) bus: Bus,
    pub(super) addresses: Arc<Addresses>,
    pub(super) promises: Promises,
    pub(super) heartbeats: Arc<Mutex<Heartbeats>>,
}

impl Network {
    pub(super) fn heartbeats(&self) -> MutexGuard<'_, Heartbeats> {
        self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request to a member, and returns the answer.
    pub(super) async fn ask(
        &self,
        to: &RaftNode,
        request: Request,
        patience: Duration,
    ) -> Result<RaftResponse, Failure> {
        let (peer, sent) = (self.bus.peer(self.addresses.of(to)), request.vote());
        match peer.call(Channel::Raft, &Message { to: to.id, request }, patience).await? {
            RaftResponse::Stopped => Err(Failure::Stopped),
            RaftResponse::Misdirected => Err(Failure::Misdirected),
            mut answer => {
                if let (Some(sent), Some(answered)) = (sent, answer.vote_mut()) {
                    *answered = disowned(*answered, &sent);
                }
                Ok(answer)
            }
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, _: Number, member: &RaftNode) -> Client {
        Client { network: self.clone(), member: member.clone() }
    }
}

/// The client through which openraft talks to a member.
#[derive(Debug)]
pub(super) struct Client {
    network: Network,
    member: RaftNode,
}

type RpcError = RPCError<Types>;

impl Client {
    /// Removes the entries that are not on this node's disk yet. Even without entries the request is a heartbeat: the
    /// disk may be slow, but the follower has to hear that there is a leader.
    async fn hold_back(&self, request: &mut AppendEntriesRequest<Types>) {
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else { return };
        let promises = &self.network.promises;
        _ = timeout(OWN_ENTRIES_WAIT, promises.until_has(&last)).await;
        let there = request.entries.iter().take_while(|entry| promises.has(&entry.log_id)).count();
        request.entries.truncate(there);
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RpcError> {
        if self.network.promises.is_stuck() {
            return Err(Unreachable::new(&Failure::Stuck).into());
        }
        let until = Instant::now() + APPEND_MAX;
        self.hold_back(&mut request).await;
        let (before, last) = (request.prev_log_id, request.last_log_id());
        match self.network.ask(&self.member, Request::Append(request), until - Instant::now()).await {
            Ok(RaftResponse::Append(Appended::Success)) => {
                if last == self.network.promises.last_entry() {
                    self.network.heartbeats().handle_agreed(self.member.id.raft_number());
                }
                Ok(Ok(last))
            }
            Ok(RaftResponse::Append(Appended::PartialSuccess(has))) if (before..=last).contains(&has) => Ok(Ok(has)),
            Ok(RaftResponse::Append(Appended::Conflict)) if let Some(log_id) = before => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            Ok(RaftResponse::Append(Appended::HigherVote(vote))) => Ok(Err(AppendError::HigherVote(vote))),
            other => Err(rpc_error(other)),
        }
    }

    async fn vote(&mut self, request: VoteRequest<Types>, option: RPCOption) -> Result<VoteResponse<Types>, RpcError> {
        match self.network.ask(&self.member, Request::Vote(request), option.hard_ttl()).await {
            // A candidate that counts votes relies on its own vote as well, so that has to be on the disk.
            Ok(RaftResponse::Vote(response)) => match self.network.promises.until_voted().await {
                Ok(()) => Ok(response),
                Err(_) => Err(Unreachable::new(&Failure::Stuck).into()),
            },
            other => Err(rpc_error(other)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let request = Request::Snapshot { vote, meta: snapshot.meta, map: snapshot.snapshot, format: format::MAP };
        let answer = tokio::select! {
            closed = cancel => return Err(closed.into()),
            answer = self.network.ask(&self.member, request, SNAPSHOT_MAX) => answer,
        };
        match answer {
            Ok(RaftResponse::Snapshot(vote)) => Ok(SnapshotResponse::new(vote)),
            other => Err(Unreachable::new(&failure(other)).into()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE)))
    }
}

/// Classifies a failure: openraft leaves an unreachable member alone for a while, but repeats a request without an
/// answer.
fn rpc_error(answer: Result<RaftResponse, Failure>) -> RpcError {
    match failure(answer) {
        error @ Failure::Call(CallError::Timeout | CallError::Lost) => NetworkError::new(&error).into(),
        error => Unreachable::new(&error).into(),
    }
}

fn failure(answer: Result<RaftResponse, Failure>) -> Failure {
    answer.err().unwrap_or(Failure::Confused)
}
