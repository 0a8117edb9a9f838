//! Decides when a member of the Raft group stands for election, and counts its votes.
//!
//! Raft's own election has timeouts that are fixed at the start. A vote that takes longer than the shortest one is lost,
//! and the next attempt is a new term, for which every disk has to write a new vote. With slow disks that never ends. So
//! Raft's timer is off, and a member that hears no leader does this instead:
//!
//! 1. It asks the other voters for their votes in the next term, and writes its own vote at the same time. It waits as
//!    long as disks take at present. If that was too short, it asks again for the same term: a member that has written
//!    its vote by then answers at once.
//! 2. With a majority, it lets Raft start its election. That asks for the same votes, which are all on disk, so it takes
//!    one round trip.
//!
//! While a member asks for votes, its own vote counts as given: it refuses a candidate with a lower vote. If two stand
//! at the same time, the one with the greater vote wins, and neither waits for the other.
//!
//! Two members with fast disks may both need a slow one, and would outbid each other before it has answered. So a voter
//! gives its candidate more time with each term that has had no lasting leader.
//!
//! All times are monotonic.

mod heartbeats;

use std::{collections::BTreeSet, time::Duration};

pub use self::heartbeats::Heartbeats;
use crate::limits::{BALLOT, ELECTION, WITNESS_WAIT};

/// A vote, in Raft's order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Vote {
    /// Its term.
    pub term: u64,
    /// The number of the member that it is for.
    pub candidate: u64,
    /// Whether that member has been heard as the leader.
    pub is_committed: bool,
}

/// The state of a member's Raft.
#[derive(Clone, Copy, Debug)]
pub struct RaftState<'a> {
    /// The vote that it has given last.
    pub vote: Vote,
    /// Whether it leads.
    pub leads: bool,
    /// The voters; two sets while they change.
    pub voters: &'a [BTreeSet<u64>],
    /// How long a write to its disk takes at present.
    pub pace: Duration,
}

/// Something that the shell does for an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write a vote, and ask the other voters for it. The write is this member's own [`Answer`]. Answers to earlier
    /// requests are dropped.
    Ask {
        /// The vote.
        vote: Vote,
        /// The other voters.
        others: BTreeSet<u64>,
        /// How long their answers count.
        patience: Duration,
    },
    /// Give Raft this vote as if its candidate had asked for it, so that the next attempt is above it.
    Adopt(Vote),
    /// Let Raft start its election.
    Elect,
}

/// The answer of a voter.
#[derive(Clone, Copy, Debug)]
pub enum Answer {
    /// The vote is on its disk.
    Granted,
    /// It does not give the vote.
    Refused {
        /// The vote that it has given.
        vote: Vote,
        /// Whether it has entries that the candidate lacks.
        is_ahead: bool,
    },
    /// It cannot be reached, or cannot write.
    Failed,
}

/// The part of one member in elections.
#[derive(Debug)]
pub struct Election {
    me: u64,
    /// A witness holds no data, so it stands last.
    is_witness: bool,
    /// When this member last heard a leader, gave its vote or ended an attempt.
    heard: Duration,
    /// How long it waits from then on, once that is drawn.
    wait: Option<Duration>,
    /// The attempts since it last heard another member.
    attempts: u32,
    /// Whether the latest of them has met a voter with more entries, which should lead.
    is_behind: bool,
    /// The latest term whose leader has lasted, or else the first that this member has known.
    led: Option<u64>,
    /// Its vote, and since when it has that.
    voted: Option<(Vote, Duration)>,
    attempt: Option<Attempt>,
}

#[derive(Debug)]
struct Attempt {
    /// This member's vote before, and the one that it asks for.
    former: Vote,
    vote: Vote,
    until: Duration,
    granted: BTreeSet<u64>,
    unanswered: BTreeSet<u64>,
    /// The greatest vote in a refusal.
    rival: Vote,
    /// Whether Raft was told to start its election.
    is_electing: bool,
}

impl Election {
    /// Begins to wait for a leader.
    pub const fn new(me: u64, is_witness: bool, now: Duration) -> Self {
        Self {
            me,
            is_witness,
            heard: now,
            wait: None,
            attempts: 0,
            is_behind: false,
            led: None,
            voted: None,
            attempt: None,
        }
    }

    /// Notes that this member has heard a leader, or has voted for another one. That ends its own attempt.
    pub fn handle_heard(&mut self, now: Duration) {
        *self = Self { led: self.led, voted: self.voted, ..Self::new(self.me, self.is_witness, now) };
    }

    /// Returns the vote for which this member asks at present. It refuses lower ones.
    pub fn standing(&self) -> Option<Vote> {
        self.attempt.as_ref().map(|attempt| attempt.vote)
    }

    /// Counts an answer to the latest [request](Step::Ask).
    pub fn handle_answer(&mut self, voter: u64, answer: Answer) {
        let Some(attempt) = self.attempt.as_mut().filter(|attempt| !attempt.is_electing) else { return };
        attempt.unanswered.remove(&voter);
        match answer {
            Answer::Granted => _ = attempt.granted.insert(voter),
            Answer::Refused { vote, is_ahead } => {
                (attempt.rival, self.is_behind) = (attempt.rival.max(vote), self.is_behind || is_ahead);
            }
            Answer::Failed => {}
        }
    }

    /// Returns what to do now. `chance` is a random number from 0 to 1, so that two members seldom stand at once.
    pub fn poll(&mut self, now: Duration, raft: RaftState<'_>, chance: f64) -> Option<Step> {
        self.voted.take_if(|(vote, _)| *vote != raft.vote);
        let has_lasted = now >= self.voted.get_or_insert((raft.vote, now)).1 + 2 * BALLOT.0;
        self.led = self.led.filter(|_| !(raft.vote.is_committed && has_lasted)).or(Some(raft.vote.term));
        let Some(attempt) = &mut self.attempt else {
            self.wait.get_or_insert(ELECTION.0 + (ELECTION.1 - ELECTION.0).mul_f64(chance));
            return self.poll_timeout(raft).filter(|due| now >= *due).map(|_| self.stand(now, raft));
        };
        let is_won = raft.voters.iter().all(|voters| 2 * voters.intersection(&attempt.granted).count() > voters.len());
        let is_outbid = !is_won && attempt.rival > attempt.vote;
        let is_over = if attempt.is_electing {
            raft.leads || raft.vote > Vote { is_committed: true, ..attempt.vote }
        } else if is_won && attempt.granted.contains(&self.me) && raft.vote == attempt.former {
            (attempt.is_electing, attempt.until) = (true, now + 2 * ELECTION.0);
            return Some(Step::Elect);
        } else {
            is_outbid || attempt.unanswered.is_empty() || raft.vote != attempt.former
        };
        let Attempt { rival, .. } = self.attempt.take_if(|attempt| is_over || now >= attempt.until)?;
        // The others have their turn before this member tries again.
        (self.heard, self.wait, self.attempts) = (now, None, self.attempts + 1);
        is_outbid.then_some(Step::Adopt(Vote { is_committed: false, ..rival }))
    }

    /// Returns when to poll again if nothing happens before; `None` if this member leads, or does not vote.
    pub fn poll_timeout(&self, raft: RaftState<'_>) -> Option<Duration> {
        if let Some(attempt) = &self.attempt {
            return Some(attempt.until);
        }
        let mut voters = raft.voters.iter().flatten();
        if raft.leads || !voters.clone().any(|voter| *voter == self.me) {
            return None;
        }
        if self.attempts == 0 && voters.all(|voter| *voter == self.me) {
            return Some(self.heard);
        }
        // Voters refuse to replace a leader that they have just heard, and a candidate needs the disks of its voters.
        let failed = self.led.filter(|_| self.attempts == 0).map_or(0, |led| raft.vote.term.saturating_sub(led + 1));
        let of_candidate = 2 * raft.pace + ELECTION.1 * u32::try_from(failed).unwrap_or(u32::MAX);
        let of_other = if raft.vote.is_committed { ELECTION.1 } else { of_candidate.min(BALLOT.1) };
        let deference = WITNESS_WAIT * u32::from(self.is_witness) + 2 * ELECTION.1 * u32::from(self.is_behind);
        Some(self.heard + of_other + deference + self.wait.unwrap_or(ELECTION.0))
    }

    /// Begins an attempt. It waits for a few writes on a disk like this member's, twice as long with each attempt.
    fn stand(&mut self, now: Duration, raft: RaftState<'_>) -> Step {
        let patience = BALLOT.0.max(4 * raft.pace).saturating_mul(2_u32.saturating_pow(self.attempts)).min(BALLOT.1);
        let vote = Vote { term: raft.vote.term + 1, candidate: self.me, is_committed: false };
        let unanswered: BTreeSet<_> = raft.voters.iter().flatten().copied().collect();
        let others = unanswered.iter().copied().filter(|voter| *voter != self.me).collect();
        let (former, until, granted, rival) = (raft.vote, now + patience, BTreeSet::new(), Vote::default());
        self.attempt = Some(Attempt { former, vote, until, granted, unanswered, rival, is_electing: false });
        self.is_behind = false;
        Step::Ask { vote, others, patience }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Answer, Election, RaftState, Step, Vote};

    #[test]
    fn majority_of_both_sets_is_needed_while_the_voters_change() {
        let (voters, now) = ([[1, 2, 3].into(), [1, 4, 5].into()], Duration::from_secs(1));
        let raft = RaftState { vote: Vote::default(), leads: false, voters: &voters, pace: Duration::ZERO };
        let mut election = Election::new(1, false, Duration::ZERO);
        assert!(matches!(election.poll(now, raft, 0.0), Some(Step::Ask { others, .. }) if others.len() == 4));
        let steps = [1, 2, 3, 4].map(|voter| {
            election.handle_answer(voter, Answer::Granted);
            election.poll(now, raft, 0.0)
        });
        assert_eq!(steps, [None, None, None, Some(Step::Elect)]);
    }
}
