//! The voters of a region. Each runs the product's [`Election`] beside a model of its disk and of how Raft votes.
//!
//! Time passes in [ticks](TICK). A log is modelled by the number of its last entry: entries of later terms have greater
//! numbers, so these order logs as Raft does.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use node_cluster::{
    election::{Answer, Election, RaftState, Step, Vote},
    limits::ELECTION,
};
use rand::{RngExt, seq::SliceRandom};
use rand_pcg::Pcg64Mcg;

/// The step in which time passes for the voters.
pub const TICK: Duration = Duration::from_millis(25);
/// The pause between two heartbeats of a leader.
const BEAT: Duration = Duration::from_millis(100);

/// What the process of a voter can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// It runs, and is connected.
    Well,
    /// It runs, and its messages are lost.
    CutOff,
    /// It hangs, and its messages wait.
    Stopped,
    /// It has ended. Only its disk is left.
    Down,
}

/// The voters of one Raft group, and the messages between them.
pub struct Voters {
    members: Vec<Voter>,
    numbers: [BTreeSet<u64>; 1],
    /// Each message with its sender and its receiver, under its arrival.
    messages: BTreeMap<Duration, Vec<(usize, usize, Message)>>,
    now: Duration,
    random: Pcg64Mcg,
}

struct Voter {
    election: Election,
    condition: Condition,
    is_witness: bool,
    vote: Vote,
    /// The votes that were given to the disk, in ascending order, and when each is written.
    writes: Vec<(Vote, Duration)>,
    /// How long a write takes.
    pace: Duration,
    /// The number of its last entry.
    entries: u64,
    /// Until when it refuses to replace its leader.
    loyal_until: Duration,
    next_beat: Duration,
    /// The number of its latest request.
    round: u32,
    /// The votes of Raft's own election, and until when they count.
    elected: Option<(usize, Duration)>,
}

#[derive(Clone, Copy)]
enum Message {
    /// A round, and the vote and the last entry of the candidate.
    Request(u32, Vote, u64),
    Answer(u32, Answer),
    /// The vote and the last entry of the leader.
    Heartbeat(Vote, u64),
    /// A voter has a greater vote than the sender of a heartbeat.
    Deposed(Vote),
}

impl Voter {
    /// Returns when a vote is on the disk.
    fn write(&mut self, vote: Vote, now: Duration) -> Duration {
        let (last, at) = self.writes.last().copied().unwrap_or_default();
        if vote <= last {
            return at.max(now);
        }
        // All that waits goes into the next write.
        let at = at.clamp(now, now + self.pace) + self.pace;
        self.writes.push((vote, at));
        at
    }

    /// Answers a candidate, as Raft does. Returns when the answer leaves.
    fn consider(&mut self, vote: Vote, entries: u64, now: Duration) -> (Duration, Answer) {
        let given = self.election.standing().filter(|own| *own > vote).unwrap_or(self.vote);
        if vote < given || entries < self.entries || now < self.loyal_until {
            return (now, Answer::Refused { vote: given, is_ahead: entries < self.entries });
        }
        (self.vote, self.elected) = (vote, None);
        (self.write(vote, now), Answer::Granted)
    }
}

impl Voters {
    /// Creates voters without a leader. The last one may be a witness. A write takes each disk up to `pace_max`.
    pub fn new(count: usize, has_witness: bool, pace_max: Duration, mut random: Pcg64Mcg) -> Self {
        let (now, witness) = (Duration::ZERO, has_witness.then_some(count - 1));
        let voter = |me: usize| Voter {
            election: Election::new(me as u64, witness == Some(me), now),
            condition: Condition::Well,
            is_witness: witness == Some(me),
            vote: Vote::default(),
            writes: Vec::new(),
            pace: random.random_range(now..=pace_max),
            entries: 0,
            loyal_until: now,
            next_beat: now,
            round: 0,
            elected: None,
        };
        let members = (0..count).map(voter).collect();
        Self { members, numbers: [(0..count as u64).collect()], messages: BTreeMap::new(), now, random }
    }

    /// Returns the voter that leads with the greatest vote, and that vote.
    pub fn leader(&self) -> Option<(usize, Vote)> {
        let leaders = (0..self.members.len()).filter(|me| self.leads(*me));
        leaders.map(|me| (me, self.members[me].vote)).max_by_key(|(_, vote)| *vote)
    }

    /// Returns whether a voter believes that it leads.
    fn leads(&self, me: usize) -> bool {
        self.members[me].vote.is_committed && self.members[me].vote.candidate == me as u64
    }

    /// Returns the vote that a voter has given last.
    pub fn vote(&self, me: usize) -> Vote {
        self.members[me].vote
    }

    /// Returns how often a voter has asked for votes.
    pub fn rounds(&self, me: usize) -> u32 {
        self.members[me].round
    }

    /// Returns the number of a voter's last entry.
    pub fn entries(&self, me: usize) -> u64 {
        self.members[me].entries
    }

    /// Adds an entry to the log of a leader.
    pub fn append(&mut self, leader: usize, entry: u64) {
        self.members[leader].entries = entry;
    }

    /// Sends a leader's log to a bare majority, if it has one. The others get it with the next heartbeat.
    pub fn reach_majority(&mut self, leader: usize) -> bool {
        let (&Voter { vote, entries, condition, .. }, needed) = (&self.members[leader], self.members.len() / 2);
        let follows = |me: &usize| self.members[*me].condition == Condition::Well && self.members[*me].vote <= vote;
        let mut followers: Vec<_> = (0..self.members.len()).filter(|me| *me != leader).filter(follows).collect();
        let has_majority = self.leads(leader) && condition == Condition::Well && followers.len() >= needed;
        if has_majority {
            followers.shuffle(&mut self.random);
            followers[..needed].iter().for_each(|to| self.deliver(leader, *to, Message::Heartbeat(vote, entries)));
        }
        has_majority
    }

    /// Sets the condition of a voter. One that ends loses its connections, and the votes that are not written yet.
    pub fn set_condition(&mut self, me: usize, condition: Condition) {
        let (now, member) = (self.now, &mut self.members[me]);
        if [member.condition, condition].contains(&Condition::Down) {
            member.writes.retain(|(_, at)| *at <= now);
            member.vote = member.writes.last().map_or_default(|(vote, _)| *vote);
            member.election = Election::new(me as u64, member.is_witness, now);
            (member.loyal_until, member.elected) = (now, None);
            self.messages.values_mut().for_each(|all| all.retain(|(from, to, _)| *from != me && *to != me));
        }
        member.condition = condition;
    }

    /// Lets one [`TICK`] pass.
    pub fn tick(&mut self) {
        self.now += TICK;
        let later = self.messages.split_off(&self.now);
        for (from, to, message) in std::mem::replace(&mut self.messages, later).into_values().flatten() {
            match [from, to].map(|me| self.members[me].condition) {
                [_, Condition::Down] => {}
                [Condition::CutOff, _] | [_, Condition::CutOff] if from != to => {}
                [_, Condition::Stopped] => self.messages.entry(self.now).or_default().push((from, to, message)),
                _ => self.deliver(from, to, message),
            }
        }
        for me in 0..self.members.len() {
            if matches!(self.members[me].condition, Condition::Well | Condition::CutOff) {
                self.poll(me);
            }
        }
    }

    fn poll(&mut self, me: usize) {
        let (now, leads, member) = (self.now, self.leads(me), &mut self.members[me]);
        let raft = RaftState { vote: member.vote, leads, voters: &self.numbers, pace: member.pace };
        let vote = match member.election.poll(now, raft, self.random.random()) {
            Some(Step::Ask { vote, .. }) => {
                member.elected = None;
                vote
            }
            Some(Step::Elect) => {
                member.vote = Vote { term: member.vote.term + 1, candidate: me as u64, is_committed: false };
                member.elected = Some((0, now + ELECTION.0));
                member.vote
            }
            Some(Step::Adopt(vote)) => {
                member.consider(vote, member.entries, now);
                return;
            }
            None if leads && now >= member.next_beat => return self.beat(me),
            None => return,
        };
        member.round += 1;
        let (written, round, entries) = (member.write(vote, now), member.round, member.entries);
        self.send(written, me, me, Message::Answer(round, Answer::Granted));
        self.broadcast(me, Message::Request(round, vote, entries));
    }

    /// Sends a heartbeat. A witness goes silent once a node has its whole log, so that this node takes over.
    fn beat(&mut self, me: usize) {
        let Voter { vote, entries, is_witness, .. } = self.members[me];
        let is_heir = |other: &Voter| !other.is_witness && other.vote == vote && other.entries == entries;
        if !(is_witness && self.members.iter().any(is_heir)) {
            self.broadcast(me, Message::Heartbeat(vote, entries));
        }
        self.members[me].next_beat = self.now + BEAT;
    }

    fn deliver(&mut self, from: usize, to: usize, message: Message) {
        let (now, count, member) = (self.now, self.members.len(), &mut self.members[to]);
        match (message, &mut member.elected) {
            (Message::Request(round, vote, entries), _) => {
                let (at, answer) = member.consider(vote, entries, now);
                if matches!(answer, Answer::Granted) {
                    member.election.handle_heard(now);
                }
                self.send(at, to, from, Message::Answer(round, answer));
            }
            (Message::Answer(round, _), _) if round != member.round => {}
            (Message::Answer(_, answer), Some((votes, until))) => {
                *votes += usize::from(matches!(answer, Answer::Granted) && now <= *until);
                member.vote.is_committed |= 2 * *votes > count;
            }
            (Message::Answer(_, answer), None) => member.election.handle_answer(from as u64, answer),
            (Message::Heartbeat(vote, entries), _) if vote >= member.vote => {
                member.entries = if vote == member.vote { member.entries.max(entries) } else { entries };
                (member.vote, member.elected, member.loyal_until) = (vote, None, now + ELECTION.1);
                member.write(Vote { is_committed: false, ..vote }, now);
                member.election.handle_heard(now);
            }
            (Message::Heartbeat(..), _) => {
                let greater = Vote { is_committed: false, ..member.vote };
                self.send(now, to, from, Message::Deposed(greater));
            }
            (Message::Deposed(vote), _) if vote > member.vote => (member.vote, member.elected) = (vote, None),
            (Message::Deposed(_), _) => {}
        }
    }

    fn broadcast(&mut self, from: usize, message: Message) {
        (0..self.members.len()).filter(|to| *to != from).for_each(|to| self.send(self.now, from, to, message));
    }

    fn send(&mut self, at: Duration, from: usize, to: usize, message: Message) {
        let arrival = at + self.random.random_range(Duration::ZERO..2 * TICK);
        self.messages.entry(arrival).or_default().push((from, to, message));
    }
}
