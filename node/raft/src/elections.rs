//! Decides when this node stands for election, and collects votes.
//!
//! openraft has its own election, with timeouts that are fixed at the start. A vote that takes longer than the shortest
//! election timeout is lost, and the next attempt is a new term, for which every disk has to write a new vote. With
//! slow disks that never ends. So openraft's own timer is off, and a node that hears no leader does this instead:
//!
//! 1. It asks the other voters for their votes in the next term, and writes its own vote at the same time. It waits as
//!    long as disks take at present. If that was too short, it asks again for the same term: a node that has written
//!    its vote by then answers at once.
//! 2. With a majority, it tells openraft to start its election. That asks for the same votes, which are all on disk, so
//!    it takes one round trip.
//!
//! While a node asks for votes, its own vote counts as given: it refuses a candidate with a lower vote. If two nodes
//! stand at the same time, the one with the greater vote wins, and neither waits for the other.
//!
//! The messages are openraft's own, so a node that runs openraft's election understands them.
//!
//! # Votes that openraft has not asked for
//! After step 1, other members hold a vote for this node that its openraft does not know. openraft may still win an
//! earlier term, and then meet that vote in an answer. It does not expect that: it stops leading but keeps the state of
//! a leader, and never stands for election again. So answers show it such a vote as [a vote for no node](disowned).
//!
//! # Witnesses
//! A gateway that votes in a region of two nodes has no data and grants no leases, so it must not lead for long. It
//! stands for election last. It leads only if it has entries that the other nodes lack. Once one of them has these
//! entries as well, the gateway stops sending heartbeats, and that node takes over.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bus::ticks::next_tick;
use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::{
    Raft, ServerState,
    raft::{VoteRequest, VoteResponse},
};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::{
    limits::{BALLOT, ELECTION, ELECTION_CHECK_INTERVAL, WITNESS_WAIT},
    network::{Network, RaftResponse, Request},
    store::Promises,
    types::{LogId, Number, RaftNode, Types, Vote},
};

/// What elections need to know about incoming messages.
#[derive(Debug)]
pub(super) struct Heard(Mutex<State>);

#[derive(Debug)]
struct State {
    /// When this node last heard a leader or granted a vote.
    at: Instant,
    /// The vote for which this node asks the others at present.
    standing: Option<Vote>,
}

impl Heard {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State { at: Instant::now(), standing: None }))
    }

    /// Records that this node has heard a leader, or has voted for another node: its election timeout starts again.
    pub(super) fn hear(&self) {
        self.state().at = Instant::now();
    }

    /// Returns the vote with which this node stands for election, if that is greater than `vote`.
    pub(super) fn outbids(&self, vote: &Vote) -> Option<Vote> {
        self.state().standing.filter(|own| own > vote)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The outcome of an attempt to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// A majority has voted for this node.
    Elected,
    /// Too few votes came in time.
    TooFew,
    /// Another node has entries that this node lacks, and should lead.
    Behind,
    /// Another node leads, or stands for election with a greater vote.
    Outbid,
}

/// The task that stands for election.
pub(super) struct Elections {
    pub(super) me: Number,
    pub(super) raft: Raft<Types>,
    pub(super) network: Network,
    pub(super) promises: Promises,
    pub(super) heard: std::sync::Arc<Heard>,
    /// Whether this member is a witness, which holds no data.
    pub(super) is_witness: bool,
}

impl Elections {
    /// Stands for election whenever no leader is heard, until Raft has ended. If the disk fails, ends Raft.
    pub(super) async fn run(self) {
        let mut check = Instant::now();
        let (mut wait, mut attempts, mut heard) = (self.draw(), 0, self.heard.state().at);
        loop {
            sleep_until(check).await;
            check = next_tick(ELECTION_CHECK_INTERVAL);
            if self.promises.failure().is_some() {
                _ = self.raft.shutdown().await;
                return;
            }
            if self.raft.metrics().borrow().running_state.is_err() {
                return;
            }
            if self.is_witness {
                self.yield_leadership();
            }
            let last = self.heard.state().at;
            if last != heard {
                (wait, attempts, heard) = (self.draw(), 0, last);
            }
            let Some(ballot) = self.ballot() else { continue };
            let left = (wait + ballot.leader_timeout(self.promises.pace())).saturating_sub(last.elapsed());
            if !ballot.is_sole() && !left.is_zero() {
                check = check.min(Instant::now() + left);
                continue;
            }
            let patience = patience(self.promises.pace(), attempts);
            let outcome = self.stand(&ballot, patience).await;
            tracing::debug!(?outcome, vote = %ballot.vote, "stood for election");
            attempts += 1;
            wait = match outcome {
                Outcome::Behind => self.draw() + 2 * ELECTION.1,
                _ => self.draw(),
            };
            // Give the other nodes their turn before this node tries again.
            self.heard.hear();
            heard = self.heard.state().at;
        }
    }

    /// Draws a random election timeout, longer for a witness.
    fn draw(&self) -> Duration {
        draw() + if self.is_witness { WITNESS_WAIT } else { Duration::ZERO }
    }

    /// Lets this witness, as the leader, send heartbeats only while no other voter has the whole log.
    fn yield_leadership(&self) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let voters: BTreeSet<Number> = metrics.membership_config.membership().voter_ids().collect();
        let is_heir = |(number, reached): (&Number, &Option<LogId>)| {
            let has_all = reached.map(|reached| reached.index) == metrics.last_log_index;
            *number != self.me && has_all && voters.contains(number)
        };
        let has_heir = metrics.replication.iter().flatten().any(is_heir);
        self.raft.runtime_config().heartbeat(!has_heir);
    }

    /// Returns the ballot with which this node would stand for election; `None` if it leads or does not vote.
    fn ballot(&self) -> Option<Ballot> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        if metrics.state == ServerState::Leader || !membership.voter_ids().any(|voter| voter == self.me) {
            return None;
        }
        let voters: BTreeSet<Number> = membership.voter_ids().collect();
        let others = membership.nodes().filter(|(number, _)| voters.contains(number) && **number != self.me);
        Some(Ballot {
            former: metrics.vote,
            vote: Vote::new(metrics.vote.leader_id().get_term() + 1, self.me),
            others: others.map(|(number, member)| (*number, member.clone())).collect(),
            configs: membership.get_joint_config().clone(),
        })
    }

    async fn stand(&self, ballot: &Ballot, patience: Duration) -> Outcome {
        self.heard.state().standing = Some(ballot.vote);
        let outcome = self.collect(ballot, Instant::now() + patience).await;
        let outcome = match outcome {
            Outcome::Elected => self.run_openraft_election(ballot).await,
            other => other,
        };
        self.heard.state().standing = None;
        outcome
    }

    /// Asks the other voters for their votes, and writes this node's own vote.
    async fn collect(&self, ballot: &Ballot, until: Instant) -> Outcome {
        let request = VoteRequest::new(ballot.vote, self.promises.last_entry());
        if self.promises.prepare_vote(ballot.vote).is_err() {
            return Outcome::TooFew;
        }
        let ask = |(number, member): (&Number, &RaftNode)| {
            let (number, member, request) = (*number, member.clone(), Request::Vote(request.clone()));
            let patience = until.saturating_duration_since(Instant::now());
            async move { (number, self.network.ask(&member, request, patience).await) }
        };
        let mut answers: FuturesUnordered<_> = ballot.others.iter().map(ask).collect();
        let (mut granted, mut is_behind) = (BTreeSet::from([self.me]), false);
        while !ballot.is_won_with(&granted) {
            let Ok(Some((number, answer))) = timeout_at(until, answers.next()).await else {
                return if is_behind { Outcome::Behind } else { Outcome::TooFew };
            };
            match answer {
                Ok(RaftResponse::Vote(response)) if response.vote_granted && response.vote == ballot.vote => {
                    granted.insert(number);
                }
                Ok(RaftResponse::Vote(response)) if response.vote > ballot.vote => {
                    self.adopt(&response).await;
                    return Outcome::Outbid;
                }
                Ok(RaftResponse::Vote(response)) => is_behind |= response.last_log_id > request.last_log_id,
                _ => {}
            }
        }
        match timeout_at(until, self.promises.until_voted()).await {
            Ok(Ok(())) => Outcome::Elected,
            _ => Outcome::TooFew,
        }
    }

    /// Adopts a greater vote, so that the next attempt is above it.
    async fn adopt(&self, response: &VoteResponse<Number>) {
        let greater = Vote::new(response.vote.leader_id().get_term(), response.vote.leader_id().node_id);
        // This acts as if that node had asked for the vote. Raft refuses it if it hears a leader.
        _ = self.raft.vote(VoteRequest::new(greater, self.promises.last_entry())).await;
    }

    /// Lets openraft ask for the votes that have already been granted.
    async fn run_openraft_election(&self, ballot: &Ballot) -> Outcome {
        if self.raft.server_metrics().borrow().vote != ballot.former {
            return Outcome::Outbid;
        }
        if self.raft.trigger().elect().await.is_err() {
            return Outcome::TooFew;
        }
        let mut metrics = self.raft.server_metrics();
        let decided = metrics.wait_for(|now| now.state == ServerState::Leader || now.vote > ballot.committed());
        match timeout(2 * ELECTION.0, decided).await {
            Ok(Ok(now)) if now.state == ServerState::Leader => Outcome::Elected,
            Ok(_) => Outcome::Outbid,
            Err(_) => Outcome::TooFew,
        }
    }
}

/// The vote and the voters of one election.
#[derive(Debug)]
struct Ballot {
    /// This node's vote before the election.
    former: Vote,
    vote: Vote,
    others: BTreeMap<Number, RaftNode>,
    /// The voters; two sets while the voters change.
    configs: Vec<BTreeSet<Number>>,
}

impl Ballot {
    fn is_sole(&self) -> bool {
        self.others.is_empty()
    }

    /// Returns whether these votes are a majority. While the voters change, both sets need one.
    fn is_won_with(&self, granted: &BTreeSet<Number>) -> bool {
        self.configs.iter().all(|voters| 2 * voters.intersection(granted).count() > voters.len())
    }

    fn committed(&self) -> Vote {
        Vote::new_committed(self.vote.leader_id().get_term(), self.vote.leader_id().node_id)
    }

    /// Returns how long to wait after the last message of another node: voters refuse to replace a leader that they
    /// have just heard, and a candidate needs the disks of its voters.
    fn leader_timeout(&self, pace: Duration) -> Duration {
        if self.former.is_committed() { ELECTION.1 } else { (2 * pace).min(BALLOT.1) }
    }
}

/// Returns the vote in an answer as openraft may see it. A vote for the sender in a later term than that of its request
/// becomes the lowest vote of that term, which is for no node. The sender then follows, and stands in the term after it.
pub(super) fn disowned(answered: Vote, sent: &Vote) -> Vote {
    const NO_NODE: Number = 0;
    let (later, own) = (answered.leader_id(), sent.leader_id());
    if later.node_id == own.node_id && later.term > own.term { Vote::new(later.term, NO_NODE) } else { answered }
}

/// Returns how long an attempt waits for votes: the time of a few writes on a disk like this node's, doubled with each
/// attempt.
fn patience(pace: Duration, attempts: u32) -> Duration {
    let first = BALLOT.0.max(4 * pace);
    first.saturating_mul(2_u32.saturating_pow(attempts)).min(BALLOT.1)
}

/// Draws a random election timeout, so that two nodes seldom stand at the same time.
fn draw() -> Duration {
    ELECTION.0 + (ELECTION.1 - ELECTION.0).mul_f64(rand::random())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_of_both_sets_wins_while_the_voters_change() {
        let ballot = |configs: &[&[u64]]| Ballot {
            former: Vote::default(),
            vote: Vote::new(1, 1),
            others: BTreeMap::new(),
            configs: configs.iter().map(|set| set.iter().copied().collect()).collect(),
        };
        let granted = BTreeSet::from([2, 3]);
        assert!(ballot(&[&[1, 2, 3]]).is_won_with(&granted));
        assert!(!ballot(&[&[1], &[1, 2, 3]]).is_won_with(&granted));
        assert!(!ballot(&[&[2, 3, 4, 5]]).is_won_with(&granted));
    }

    #[test]
    fn slow_disks_and_later_attempts_get_more_time() {
        let pace = Duration::from_millis(400);
        assert!(patience(pace, 0) >= 2 * pace);
        assert!(patience(Duration::ZERO, 3) > patience(Duration::ZERO, 2));
        assert_eq!(patience(pace, u32::MAX), BALLOT.1);
    }
}
