//! The control plane: the region's Raft group. It keeps the region's topology, the cluster map, in a log that a
//! majority of voters has agreed on.
//!
//! openraft implements the consensus. The rest of the node sees only [`ControlPlane`]: it proposes commands from any
//! node, watches the resulting map, and knows the leader. What only the leader may do (make decisions, grant leases) it
//! does after [`ControlPlane::confirm_leadership`], because a leader that was cut off does not know that yet.
//!
//! ```text
//! propose ─> leader ─> log of a majority, on disk ─> applied everywhere ─> map()
//! ```
//! A slow disk delays decisions, but neither heartbeats nor the votes of other nodes: `store` explains how, and
//! `elections` how a leader is elected in that case.
//!
//! # Members of the group
//! All nodes of the region are members. Up to five are voters ([`choose_voters`](node_cluster::choose_voters)),
//! the others are learners. A node joins as a learner and may become a voter later; a node that leaves the map is
//! removed. In a region with two healthy nodes, a gateway votes with them. `recovery` describes what an operator can do
//! after the permanent loss of a majority.
//!
//! # Repeated proposals
//! A proposal whose outcome is unknown is not repeated here ([`ProposeError::Undecided`]). A proposal may be repeated
//! if the leader that took it lost its leadership. It can then be carried out twice, but the second time it is refused,
//! because a command names the state that it expects. So after a change of leader,
//! [`Refused`] may mean that the command was carried out already; the map shows whether it
//! was.
//!
//! # Tasks
//! openraft spawns its tasks on the runtime in which [`ControlPlane::start`] is called, and keeps track of them.
//! [`ControlPlane::shutdown`] ends them and waits until the file is closed.
//!
//! The large futures are boxed. An `async fn` is compiled in the package that awaits it, with all of openraft behind
//! it.

mod elections;
mod format;
mod founding;
mod leadership;
pub mod limits;
mod membership;
mod network;
mod recovery;
mod store;
#[cfg(test)]
mod tests;
mod types;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, Once, PoisonError},
    time::Duration,
};

use bus::{Bus, Malformed, limits::ANSWER_MAX};
use futures_util::future::BoxFuture;
use node_cluster::{ClusterMap, MapCommand, MapEvent, NodeId, Refused, Term, limits::ELECTION};
use openraft::{
    Config, ReadPolicy, SnapshotPolicy, StepDownPolicy,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, Fatal, RaftError},
    raft::{AppendEntriesRequest, AppendError, VoteRequest, VoteResponse},
};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep_until, timeout, timeout_at},
};
use tokio_util::{bytes::Bytes, sync::CancellationToken};

use self::{
    elections::{Candidate, Elections},
    limits::{
        APPEND_MAX, CHANGES_WAITING_MAX, CLOSE_MAX, COMMAND_BYTES_MAX, CONFIRMATION_MAX, ENTRIES_KEPT,
        ENTRIES_PER_MESSAGE, ENTRIES_PER_SNAPSHOT, ENTRIES_WAIT, HEARTBEAT, LEADER_PAUSE, PROPOSAL_MAX, SNAPSHOT_MAX,
    },
    network::{Appended, Failure, Message, Network, RaftResponse, Request},
    store::{Disk, LogStore, MapMachine, Promises},
    types::{Proposal, Raft, RaftNode, Snapshot, Types},
};
pub use self::{
    founding::FoundError,
    leadership::{Leader, Leadership},
    membership::ChangeError,
    network::Addresses,
    recovery::OutliveError,
    store::StoreError,
    types::Outcome,
};

/// The name of the file with the log and the votes, in the state directory.
pub const FILE: &str = "raft.redb";

/// This node's part in the region's Raft group.
pub struct ControlPlane {
    me: NodeId,
    raft: Raft,
    network: Network,
    map: watch::Receiver<Arc<ClusterMap>>,
    /// Publishes the map. The state machine has the other sender.
    publish: watch::Sender<Arc<ClusterMap>>,
    leadership: watch::Receiver<Leadership>,
    /// Tells what is on this node's disk.
    promises: Promises,
    candidate: Arc<Candidate>,
    /// The tasks that update `leadership` and stand for election, until `shutdown` takes them.
    tasks: Mutex<Option<[JoinHandle<()>; 2]>>,
    /// Cancelled once the file is closed.
    closed: CancellationToken,
    /// Whether this member is a witness: it holds no data and takes no proposals.
    is_witness: bool,
    /// Ensures that an unreadable message is logged only once.
    unreadable: Once,
    /// Ensures that the return of a member that was given up for lost is logged only once.
    returned: Once,
}

/// Why the control plane cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The file cannot be used.
    #[error(
        "cannot use {path}, which holds the cluster map and the votes of this node: {error}; restore it, or \
         remove it if this node may join its cluster as a new node"
    )]
    Store {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        error: StoreError,
    },
    /// The content of the file cannot be used.
    #[error("cannot read the cluster's map: {0}")]
    Map(#[from] io::Error),
    /// openraft cannot start.
    #[error("cannot continue the cluster's log: {0}")]
    Raft(String),
}

/// Why this node's part in the group has ended.
#[derive(Debug, thiserror::Error)]
pub enum Ended {
    /// The disk has failed, or holds something that this version cannot use.
    #[error("{0}")]
    Store(String),
    /// The control plane was shut down.
    #[error("it was stopped")]
    Stopped,
    /// The control plane has a bug.
    #[error("it panicked")]
    Panicked,
}

/// Why a proposal has no outcome, or none that is known.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// There is no leader, or it cannot be reached. Nothing was changed.
    #[error("no leader was reached in time")]
    NoLeader,
    /// A leader took the proposal, and may still carry it out.
    #[error("the proposal was not decided in time, but may still be carried out")]
    Undecided,
    /// The command is longer than the limit.
    #[error("a command of {0} bytes is too long")]
    TooLong(usize),
    /// This node has left the group, or is shutting down.
    #[error("this node no longer takes part in the Raft group")]
    Stopped,
}

/// This node does not lead, or cannot prove that it does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node does not lead")]
pub struct NotLeader;

/// The outcome of a command that the leader itself proposed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proposed {
    /// The command changed the map.
    Applied(MapEvent),
    /// The command was refused, and the map is unchanged.
    Refused(Refused),
    /// The leader did not take the command, and it will never be carried out.
    Never,
    /// The leader took the command, and may still carry it out.
    Unknown,
}

/// The outcome of one attempt to propose.
enum Attempt {
    Done(Outcome),
    /// The proposal was certainly not taken.
    NotTaken,
    Failed(ProposeError),
}

impl ControlPlane {
    /// Continues from the state directory, or starts as a node that is in no cluster yet. Each write to the directory
    /// takes `delay` longer.
    ///
    /// # Errors
    /// [`StartError`]
    pub fn start(dir: &Path, delay: Duration, me: NodeId, bus: Bus) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async move {
            let closed = CancellationToken::new();
            let disk = Disk::open(dir, delay, me, closed.clone()).await;
            let disk = disk.map_err(|error| StartError::Store { path: store::file_in(dir), error })?;
            Self::start_on(disk, closed, me, bus, false).await
        })
    }

    /// Starts as a witness that is in no group yet: a member that votes, and that loses all state when it ends. `me`
    /// must be an id that no member has had before.
    ///
    /// # Errors
    /// [`StartError`]
    pub fn start_witness(me: NodeId, bus: Bus) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let closed = CancellationToken::new();
            let disk = Disk::in_memory(me, closed.clone()).await;
            let disk = disk.map_err(|error| StartError::Store { path: "memory".into(), error })?;
            Self::start_on(disk, closed, me, bus, true).await
        })
    }

    async fn start_on(
        disk: Disk,
        closed: CancellationToken,
        me: NodeId,
        bus: Bus,
        is_witness: bool,
    ) -> Result<Self, StartError> {
        let (publish, map) = watch::channel(Arc::new(ClusterMap::new()));
        let machine = MapMachine::open(disk.clone(), publish.clone()).await?;
        let (promises, candidate) = (disk.promises(), Arc::new(Candidate::new(me.raft_number(), is_witness)));
        let addresses = Arc::new(Addresses::new(map.clone()));
        let network = Network { bus, addresses, promises: promises.clone(), heartbeats: Arc::default() };
        let raft = Raft::new(me.raft_number(), config(), network.clone(), LogStore::new(disk), machine).await;
        let raft = raft.map_err(|error| StartError::Raft(error.to_string()))?;
        let (lead, leadership) = watch::channel(Leadership::default());
        let (addresses, metrics) = (network.addresses.clone(), raft.server_metrics());
        let following = tokio::spawn(leadership::follow(me, metrics, addresses, promises.clone(), lead));
        let elections = Elections {
            me: me.raft_number(),
            raft: raft.clone(),
            network: network.clone(),
            promises: promises.clone(),
            candidate: candidate.clone(),
            is_witness,
        };
        let tasks = Mutex::new(Some([following, tokio::spawn(elections.run())]));
        let (unreadable, returned) = (Once::new(), Once::new());
        Ok(Self {
            me,
            raft,
            network,
            map,
            publish,
            leadership,
            promises,
            candidate,
            tasks,
            closed,
            is_witness,
            unreadable,
            returned,
        })
    }

    /// Returns the map as this node knows it; it changes with every applied command.
    pub fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.map.clone()
    }

    /// Publishes a later map that another node has. Only for a node whose part in the group has
    /// [ended](Self::has_ended), because it applies no commands any more.
    pub fn learn(&self, map: ClusterMap) {
        self.publish.send_if_modified(|known| {
            let is_later = map.epoch() > known.epoch();
            if is_later {
                *known = Arc::new(map);
            }
            is_later
        });
    }

    /// Returns which node leads, as far as this node knows.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Returns whether this node is a member of a group, even if it has not heard from the other members yet.
    pub fn is_member(&self) -> bool {
        self.raft.server_metrics().borrow_watched().membership_config.nodes().next().is_some()
    }

    /// Returns whether this node has ever been in a group. Unlike the map, that is known from the start.
    pub fn has_log(&self) -> bool {
        self.promises.last_entry().is_some()
    }

    /// Records the current bus address of a node. After a node has moved, this node may be the only one that knows.
    pub fn hear_of(&self, node: NodeId, bus: String) {
        self.network.addresses.hear(node, bus);
    }

    /// Confirms with a majority that this node was the leader at some moment after this call.
    ///
    /// # Errors
    /// [`NotLeader`] if it does not lead, or if a majority does not confirm it soon.
    pub async fn confirm_leadership(&self) -> Result<(), NotLeader> {
        match timeout(CONFIRMATION_MAX, self.raft.ensure_linearizable(ReadPolicy::ReadIndex)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(NotLeader),
        }
    }

    /// Proposes a command to the current leader, on whichever node that is. Takes at most `patience`.
    ///
    /// # Errors
    /// [`ProposeError`]
    pub async fn propose(&self, command: &MapCommand, patience: Duration) -> Result<Outcome, ProposeError> {
        let until = Instant::now() + patience;
        let length = format::encode(command).map_or(usize::MAX, |bytes| bytes.len());
        if length > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLong(length));
        }
        let mut leadership = self.leadership();
        loop {
            let leader = leadership.borrow_and_update().leader.clone();
            match self.attempt(leader, command, until).await {
                Attempt::Done(outcome) => return Ok(outcome),
                Attempt::Failed(error) => return Err(error),
                Attempt::NotTaken if Instant::now() >= until => return Err(ProposeError::NoLeader),
                Attempt::NotTaken => {}
            }
            tokio::select! {
                changed = leadership.changed() => changed.map_err(|_| ProposeError::Stopped)?,
                () = sleep_until(until.min(Instant::now() + LEADER_PAUSE)) => {}
            }
        }
    }

    /// Proposes a command that this node issues as the leader of a term. It is carried out in that term or never.
    pub async fn propose_in(&self, Term(term): Term, command: MapCommand) -> Proposed {
        match self.decide(command, Some(term), Instant::now() + PROPOSAL_MAX).await {
            Attempt::Done(Ok(event)) => Proposed::Applied(event),
            Attempt::Done(Err(refused)) => Proposed::Refused(refused),
            Attempt::NotTaken => Proposed::Never,
            Attempt::Failed(_) => Proposed::Unknown,
        }
    }

    async fn attempt(&self, leader: Option<Leader>, command: &MapCommand, until: Instant) -> Attempt {
        match leader {
            None => Attempt::NotTaken,
            Some(leader) if leader.id == self.me => self.decide(command.clone(), None, until).await,
            Some(leader) => self.forward(leader, command.clone(), until).await,
        }
    }

    /// Proposes a command to this node's own log, as the leader.
    async fn decide(&self, command: MapCommand, term: Option<u64>, until: Instant) -> Attempt {
        if self.is_witness || self.promises.waiting() > CHANGES_WAITING_MAX {
            return Attempt::NotTaken;
        }
        let written = timeout_at(until, self.raft.client_write(Proposal::new(command, term))).await;
        if matches!(written, Ok(Ok(_))) {
            // The others learn what is decided with the leader's next message. Without this heartbeat they would have
            // to wait for the next regular one, and so would every caller that waits for the change. If it fails, the
            // next one is soon enough.
            _ = self.raft.trigger().heartbeat().await;
        }
        match written {
            // Every command has an outcome; only Raft's own entries have none.
            Ok(Ok(response)) => response.data.map_or(Attempt::Failed(ProposeError::Undecided), Attempt::Done),
            // A later leader may still have the entry. A proposal without a term is repeated: see the top of this file.
            Ok(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))) if term.is_some() => {
                Attempt::Failed(ProposeError::Undecided)
            }
            Ok(Err(RaftError::APIError(_))) => Attempt::NotTaken,
            Ok(Err(RaftError::Fatal(_))) => Attempt::Failed(ProposeError::Stopped),
            Err(_) => Attempt::Failed(ProposeError::Undecided),
        }
    }

    fn forward(&self, leader: Leader, command: MapCommand, until: Instant) -> BoxFuture<'_, Attempt> {
        Box::pin(async move {
            let patience = until.saturating_duration_since(Instant::now());
            let leader = RaftNode { id: leader.id, bus: leader.bus };
            match self.network.ask(&leader, Request::Propose(command), patience).await {
                Ok(RaftResponse::Proposed(outcome)) => Attempt::Done(outcome),
                Ok(RaftResponse::NotLeader) | Err(Failure::Stopped | Failure::Misdirected) => Attempt::NotTaken,
                Err(Failure::Call(error)) if !error.was_sent() => Attempt::NotTaken,
                Ok(_) | Err(_) => Attempt::Failed(ProposeError::Undecided),
            }
        })
    }

    /// Answers a message of another member: [`Handlers::raft`](bus::Handlers::raft).
    ///
    /// # Errors
    /// [`Malformed`] if the message cannot be read.
    pub fn answer(&self, message: Bytes) -> BoxFuture<'_, Result<Vec<u8>, Malformed>> {
        Box::pin(async move {
            let Message { to, request } = format::decode(&message).inspect_err(|error| self.tell_unreadable(error))?;
            if let Request::Snapshot { map, format, .. } = &request {
                if *format > format::MAP {
                    self.tell_unreadable(&format!("the map has format {format}"));
                    return Err(Malformed);
                }
                // An unreadable map is the sender's fault; inside Raft it would count as a failure of this node's disk.
                format::decode::<ClusterMap>(map)?;
            }
            let is_taken = to == self.me && !self.is_of_the_lost(&request);
            let answer = if is_taken { self.carry_out(request).await } else { RaftResponse::Misdirected };
            format::encode(&answer).map_err(|_| Malformed)
        })
    }

    /// Logs an unreadable message once: the sender repeats it.
    fn tell_unreadable(&self, reason: &dyn std::fmt::Display) {
        self.unreadable.call_once(|| {
            tracing::warn!(%reason, "cannot read a message of the Raft group: does this node run an older version?");
        });
    }

    async fn carry_out(&self, request: Request) -> RaftResponse {
        match request {
            Request::Append(request) => self.append(request).await,
            Request::Vote(request) => self.vote(request).await,
            Request::Snapshot { vote, meta, map, format: _ } => {
                let snapshot = Snapshot { meta, snapshot: map };
                let Ok(response) = self.raft.install_full_snapshot(vote, snapshot).await else {
                    return RaftResponse::Stopped;
                };
                self.candidate.hear();
                self.once_written(RaftResponse::Snapshot(response.vote), self.promises.until_all_written()).await
            }
            Request::Propose(command) => match self.decide(command, None, Instant::now() + PROPOSAL_MAX).await {
                Attempt::Done(outcome) => RaftResponse::Proposed(outcome),
                Attempt::NotTaken => RaftResponse::NotLeader,
                Attempt::Failed(ProposeError::Stopped) => RaftResponse::Stopped,
                Attempt::Failed(_) => RaftResponse::Undecided,
            },
        }
    }

    /// Answers a leader. The answer that this node has the entries waits until they are on its disk; that it hears the
    /// leader is recorded at once.
    async fn append(&self, request: AppendEntriesRequest<Types>) -> RaftResponse {
        let (before, last) = (request.prev_log_id, request.entries.last().map(|entry| entry.log_id));
        let Ok(result) = self.raft.append_entries(request).await else { return RaftResponse::Stopped };
        if let Err(AppendError::HigherVote(vote)) = result {
            return RaftResponse::Append(Appended::HigherVote(vote));
        }
        self.candidate.hear();
        let claimed = match result {
            Ok(Some(claimed)) => claimed,
            Ok(None) => return RaftResponse::Append(Appended::Success),
            Err(_) => return RaftResponse::Append(Appended::Conflict),
        };
        let has = match timeout(ENTRIES_WAIT, self.promises.until_has(&claimed)).await {
            // Released versions cannot take "no entries at all" for an answer, so a log that begins here gets none yet.
            Err(_) if last.is_some() && before.is_some_and(|before| self.promises.has(&before)) => {
                return RaftResponse::Append(Appended::PartialSuccess(before));
            }
            // Keep waiting: a leader that has given up asks again.
            Err(_) => timeout(APPEND_MAX, self.promises.until_has(&claimed)).await,
            has => has,
        };
        match has {
            Ok(Ok(true)) => RaftResponse::Append(Appended::Success),
            Ok(Err(_)) => RaftResponse::Stopped,
            // Another leader has replaced the entries, or the caller has stopped waiting.
            Ok(Ok(false)) | Err(_) => RaftResponse::Undecided,
        }
    }

    /// Answers a node that stands for election.
    async fn vote(&self, request: VoteRequest<Types>) -> RaftResponse {
        if let Some(own) = self.candidate.outbids(&request.vote) {
            return RaftResponse::Vote(VoteResponse::new(own, self.promises.last_entry(), false));
        }
        match self.raft.vote(request).await {
            Ok(response) if response.vote_granted => {
                self.candidate.hear();
                self.once_written(RaftResponse::Vote(response), self.promises.until_voted()).await
            }
            Ok(response) => RaftResponse::Vote(response),
            Err(_) => RaftResponse::Stopped,
        }
    }

    /// Gives an answer once everything that it promises is on the disk.
    async fn once_written(&self, answer: RaftResponse, written: impl Future<Output = io::Result<()>>) -> RaftResponse {
        match timeout(ANSWER_MAX, written).await {
            Ok(Ok(())) => answer,
            Ok(Err(_)) => RaftResponse::Stopped,
            // The caller has stopped waiting.
            Err(_) => RaftResponse::Undecided,
        }
    }

    /// Returns whether this node's part in the group has ended.
    pub fn has_ended(&self) -> bool {
        self.raft.metrics().borrow_watched().running_state.is_err()
    }

    /// Waits until this node's part in the group has ended, and returns the reason, which is usually a failed disk. The
    /// process should then stop. Also returns after [`shutdown`](Self::shutdown).
    pub async fn failure(&self) -> Ended {
        let ended = self.raft.metrics().wait_until(|metrics| metrics.running_state.is_err()).await;
        if let Some(error) = self.promises.failure() {
            return Ended::Store(error.to_string());
        }
        match ended.map(|metrics| metrics.running_state) {
            Ok(Err(Fatal::StorageError(error))) => Ended::Store(error.to_string()),
            Ok(Err(Fatal::Stopped)) => Ended::Stopped,
            // If no reason is left to read, Raft has ended without a shutdown.
            _ => Ended::Panicked,
        }
    }

    /// Ends this node's part in the group, and waits until the file is closed. Each step takes at most [`CLOSE_MAX`].
    pub async fn shutdown(&self) {
        let tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some([_, elections]) = &tasks {
            elections.abort();
        }
        if timeout(CLOSE_MAX, self.raft.shutdown()).await.is_err() {
            tracing::warn!("the control plane does not stop in time");
        }
        for mut task in tasks.into_iter().flatten() {
            // The remaining task follows the metrics of openraft's core, and ends with it.
            if timeout(CLOSE_MAX, &mut task).await.is_err() {
                task.abort();
            }
        }
        if timeout(CLOSE_MAX, self.closed.cancelled()).await.is_err() {
            tracing::warn!("the disk is slow: the file with the cluster map is still open");
        }
    }
}

impl std::fmt::Debug for ControlPlane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ControlPlane").field("me", &self.me).finish_non_exhaustive()
    }
}

fn config() -> Arc<Config> {
    let milliseconds = |duration: Duration| duration.as_millis() as u64;
    Arc::new(Config {
        cluster_name: "region".to_owned(),
        heartbeat_interval: milliseconds(HEARTBEAT),
        // This node decides by itself when it sends heartbeats, stands for election and steps down: see `elections`.
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        enable_leader_restore: Some(false),
        removed_leader_step_down: StepDownPolicy::Never,
        election_timeout_min: milliseconds(ELECTION.0),
        election_timeout_max: milliseconds(ELECTION.1),
        install_snapshot_timeout: milliseconds(SNAPSHOT_MAX),
        max_payload_entries: ENTRIES_PER_MESSAGE,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(ENTRIES_PER_SNAPSHOT),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT,
        ..Config::default()
    })
}
