//! Carries out this member's [`Election`] and a leader's [`Heartbeats`](election::Heartbeats), in the place of
//! openraft's own timer. The messages are openraft's, so a node that runs openraft's election understands them.
//!
//! # Votes that openraft has not asked for
//! Other members may hold a vote for this node that its openraft does not know. openraft may still win an earlier term,
//! and then meet that vote in an answer. It does not expect that: it stops leading but keeps the state of a leader, and
//! never stands for election again. So answers show it such a vote as [a vote for no node](disowned).
//!
//! # Witnesses
//! A gateway that votes in a region of two nodes has no data and grants no leases, so it must not lead for long. It
//! stands for election last. It leads only if it has entries that the other nodes lack. Once one of them has these
//! entries as well, the gateway stops sending heartbeats, and that node takes over.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bus::ticks::ticks;
use futures_util::{StreamExt, stream::FuturesUnordered};
use node_cluster::election::{self, Answer, Election, RaftState, Step};
use openraft::{ServerState, async_runtime::WatchReceiver, raft::VoteRequest};
use tokio::time::{Instant, sleep_until};

use super::{
    limits::HEARTBEAT,
    network::{Network, RaftResponse, Request},
    store::Promises,
    types::{LogId, Number, Raft, Types, Vote},
};

/// The election, for its task and for incoming messages.
#[derive(Debug)]
pub(super) struct Candidate {
    election: Mutex<Election>,
    /// The start of its time.
    began: Instant,
}

impl Candidate {
    pub(super) fn new(me: Number, is_witness: bool) -> Self {
        Self { election: Mutex::new(Election::new(me, is_witness, Duration::ZERO)), began: Instant::now() }
    }

    /// Records that this node has heard a leader, or has voted for another node.
    pub(super) fn hear(&self) {
        self.election().handle_heard(self.began.elapsed());
    }

    /// Returns the vote with which this node stands for election, if that is greater than `vote`.
    pub(super) fn outbids(&self, vote: &Vote) -> Option<Vote> {
        self.election().standing().map(requested).filter(|own| own > vote)
    }

    fn election(&self) -> MutexGuard<'_, Election> {
        self.election.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The task that stands for election.
pub(super) struct Elections {
    pub(super) me: Number,
    pub(super) raft: Raft,
    pub(super) network: Network,
    pub(super) promises: Promises,
    pub(super) candidate: Arc<Candidate>,
    /// Whether this member is a witness, which holds no data.
    pub(super) is_witness: bool,
}

impl Elections {
    /// Runs until Raft has ended. If the disk fails, ends Raft.
    pub(super) async fn run(self) {
        let (mut answers, mut changes) = (FuturesUnordered::new(), self.raft.server_metrics());
        let mut beats = ticks(HEARTBEAT * if self.is_witness { 2 } else { 1 });
        while self.promises.failure().is_none() {
            if self.raft.metrics().borrow_watched().running_state.is_err() {
                return;
            }
            let (step, due) = self.poll();
            match step {
                Some(Step::Ask { vote, others, patience }) => {
                    let vote = requested(vote);
                    tracing::debug!(%vote, "standing for election");
                    answers.clear();
                    if self.promises.prepare_vote(vote).is_ok() {
                        answers.extend(others.into_iter().chain([self.me]).map(|it| self.ask(it, vote, patience)));
                    }
                }
                Some(Step::Adopt(vote)) => _ = self.raft.vote(self.request(requested(vote))).await,
                Some(Step::Elect) => _ = self.raft.trigger().elect(false).await,
                None => {}
            }
            let is_standing = self.candidate.election().standing().is_some();
            tokio::select! {
                Some((voter, answer)) = answers.next() => self.candidate.election().handle_answer(voter, answer),
                Ok(()) = changes.changed(), if is_standing => {}
                () = sleep_until(self.candidate.began + due.unwrap_or_default()), if due.is_some() => {}
                () = beats.tick() => if self.leads_after_leaving() {
                    _ = self.raft.trigger().refresh_server_state(None, None).await;
                } else if self.is_heartbeat_due() {
                    _ = self.raft.trigger().heartbeat().await;
                },
            }
        }
        _ = self.raft.shutdown().await;
    }

    /// Returns the next step of the election, and when it has to be polled again.
    fn poll(&self) -> (Option<Step>, Option<Duration>) {
        let (metrics, pace) = (self.raft.server_metrics(), self.promises.pace());
        let (metrics, mut election) = (metrics.borrow_watched(), self.candidate.election());
        let voters = metrics.membership_config.membership().get_joint_config();
        let raft = RaftState { vote: given(&metrics.vote), leads: metrics.state == ServerState::Leader, voters, pace };
        (election.poll(self.candidate.began.elapsed(), raft, rand::random()), election.poll_timeout(raft))
    }

    /// Asks a voter for its vote, or waits until this node's own is written.
    async fn ask(&self, voter: Number, vote: Vote, patience: Duration) -> (Number, Answer) {
        if voter == self.me {
            return (voter, self.promises.until_voted().await.map_or(Answer::Failed, |()| Answer::Granted));
        }
        let member =
            self.raft.server_metrics().borrow_watched().membership_config.membership().get_node(&voter).cloned();
        let (Some(member), request) = (member, self.request(vote)) else { return (voter, Answer::Failed) };
        let answer = match self.network.ask(&member, Request::Vote(request.clone()), patience).await {
            Ok(RaftResponse::Vote(response)) if response.vote_granted && response.vote == vote => Answer::Granted,
            Ok(RaftResponse::Vote(response)) => {
                Answer::Refused { vote: given(&response.vote), is_ahead: response.last_log_id > request.last_log_id }
            }
            _ => Answer::Failed,
        };
        (voter, answer)
    }

    fn request(&self, vote: Vote) -> VoteRequest<Types> {
        VoteRequest::new(vote, self.promises.last_entry())
    }

    /// Returns whether this member still leads, although its removal from the group is decided.
    fn leads_after_leaving(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let has_left = [&metrics.membership_config, &metrics.committed_membership_config]
            .iter()
            .all(|members| members.get_node(&self.me).is_none());
        metrics.state == ServerState::Leader && has_left
    }

    /// Returns whether this member leads, and has to send a heartbeat at this beat.
    fn is_heartbeat_due(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let is_heir = |(number, reached): (&Number, &Option<LogId>)| {
            let has_all = reached.map(|reached| reached.index) == metrics.last_log_index;
            *number != self.me && has_all && members.voter_ids().any(|voter| voter == *number)
        };
        // It goes silent, so that another member takes over.
        let yields = self.is_witness && metrics.replication.iter().flatten().any(is_heir);
        let others = members.nodes().map(|(number, _)| *number).filter(|number| *number != self.me);
        metrics.state == ServerState::Leader && !yields && self.network.heartbeats().poll(others)
    }
}

fn given(vote: &Vote) -> election::Vote {
    let leader = vote.leader_id();
    election::Vote { term: leader.term, candidate: leader.node_id, is_committed: vote.is_committed() }
}

fn requested(vote: election::Vote) -> Vote {
    Vote::new(vote.term, vote.candidate)
}

/// Returns the vote in an answer as openraft may see it. A vote for the sender in a later term than that of its request
/// becomes the lowest vote of that term, which is for no node. The sender then follows, and stands in the term after it.
pub(super) fn disowned(answered: Vote, sent: &Vote) -> Vote {
    const NO_NODE: Number = 0;
    let (later, own) = (answered.leader_id(), sent.leader_id());
    if later.node_id == own.node_id && later.term > own.term { Vote::new(later.term, NO_NODE) } else { answered }
}
