//! Runs the elections of a group in virtual time, from one seed, beside a model of how Raft votes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::{Answer, Election, RaftState, Step, Vote};
use crate::limits::ELECTION;

const TICK: Duration = Duration::from_millis(25);

struct Member {
    election: Election,
    vote: Vote,
    /// The greatest vote that was given to the disk, and when it is written.
    written: (Vote, Duration),
    pace: Duration,
    entries: u32,
    /// Until when it refuses to replace its leader.
    loyal_until: Duration,
    /// The number of its latest request.
    round: u32,
    /// The votes of Raft's own election, and until when they count.
    elected: Option<(usize, Duration)>,
    is_cut_off: bool,
}

#[derive(Clone, Copy)]
enum Message {
    Request(u32, Vote),
    Answer(u32, Answer),
    Heartbeat(Vote),
}

struct Group {
    members: Vec<Member>,
    voters: [BTreeSet<u64>; 1],
    /// Each message with its sender and its receiver, under its arrival.
    messages: BTreeMap<Duration, Vec<(usize, usize, Message)>>,
    now: Duration,
    random: Pcg64Mcg,
}

impl Member {
    /// Returns when a vote is on the disk.
    fn write(&mut self, vote: Vote, now: Duration) -> Duration {
        if vote > self.written.0 {
            // All that waits goes into the next write.
            self.written = (vote, self.written.1.clamp(now, now + self.pace) + self.pace);
        }
        self.written.1.max(now)
    }

    /// Answers a candidate with this many entries, as Raft does.
    fn consider(&mut self, vote: Vote, entries: u32, now: Duration) -> (Duration, Answer) {
        let given = self.election.standing().filter(|own| *own > vote).unwrap_or(self.vote);
        if vote < given || entries < self.entries || now < self.loyal_until {
            return (now, Answer::Refused { vote: given, is_ahead: entries < self.entries });
        }
        (self.vote, self.elected) = (vote, None);
        (self.write(vote, now), Answer::Granted)
    }
}

impl Group {
    fn new(seed: u64, pace_ms_max: u64) -> Self {
        let (mut random, size, zero) = (Pcg64Mcg::seed_from_u64(seed), 3 + seed % 2 * 2, Duration::ZERO);
        let member = |me| Member {
            election: Election::new(me, false, zero),
            vote: Vote::default(),
            written: Default::default(),
            pace: Duration::from_millis(random.random_range(0..=pace_ms_max)),
            entries: random.random_range(0..3),
            loyal_until: zero,
            round: 0,
            elected: None,
            is_cut_off: false,
        };
        let members = (0..size).map(member).collect();
        Self { members, voters: [(0..size).collect()], messages: BTreeMap::new(), now: zero, random }
    }

    fn leads(&self, me: usize) -> bool {
        self.members[me].vote.is_committed && self.members[me].vote.candidate == me as u64
    }

    /// Runs until all members that are not cut off follow one of them. Returns that one.
    fn until_led(&mut self, patience: Duration) -> Option<usize> {
        (0..patience.div_duration_f64(TICK) as u32).find_map(|_| {
            self.tick();
            let mut present = self.members.iter().filter(|member| !member.is_cut_off);
            let vote = present.next()?.vote;
            let is_agreed = vote.is_committed && present.all(|member| member.vote == vote);
            Some(vote.candidate as usize).filter(|leader| is_agreed && !self.members[*leader].is_cut_off)
        })
    }

    fn tick(&mut self) {
        self.now += TICK;
        let later = self.messages.split_off(&self.now);
        for (from, to, message) in std::mem::replace(&mut self.messages, later).into_values().flatten() {
            if from == to || !(self.members[from].is_cut_off || self.members[to].is_cut_off) {
                self.deliver(from, to, message);
            }
        }
        (0..self.members.len()).for_each(|me| self.poll(me));
    }

    fn poll(&mut self, me: usize) {
        let (now, leads, member) = (self.now, self.leads(me), &mut self.members[me]);
        let raft = RaftState { vote: member.vote, leads, voters: &self.voters, pace: member.pace };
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
            None if leads => return self.broadcast(me, Message::Heartbeat(raft.vote)),
            None => return,
        };
        member.round += 1;
        let (written, round) = (member.write(vote, now), member.round);
        self.send(written, me, me, Message::Answer(round, Answer::Granted));
        self.broadcast(me, Message::Request(round, vote));
    }

    fn deliver(&mut self, from: usize, to: usize, message: Message) {
        let (now, size, entries) = (self.now, self.members.len(), self.members[from].entries);
        let member = &mut self.members[to];
        match (message, &mut member.elected) {
            (Message::Request(round, vote), _) => {
                let (at, answer) = member.consider(vote, entries, now);
                if matches!(answer, Answer::Granted) {
                    member.election.handle_heard(now);
                }
                self.send(at, to, from, Message::Answer(round, answer));
            }
            (Message::Answer(round, _), _) if round != member.round => {}
            (Message::Answer(_, answer), Some((votes, until))) => {
                *votes += usize::from(matches!(answer, Answer::Granted) && now <= *until);
                member.vote.is_committed |= 2 * *votes > size;
            }
            (Message::Answer(_, answer), None) => member.election.handle_answer(from as u64, answer),
            (Message::Heartbeat(vote), _) if vote >= member.vote => {
                (member.vote, member.elected, member.loyal_until) = (vote, None, now + ELECTION.1);
                member.election.handle_heard(now);
            }
            (Message::Heartbeat(_), _) => {
                // The leader meets a greater vote, and steps down.
                let (greater, leader) = (Vote { is_committed: false, ..member.vote }, &mut self.members[from]);
                if greater > leader.vote {
                    (leader.vote, leader.elected) = (greater, None);
                }
            }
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

#[test]
fn each_lost_leader_is_replaced_although_disks_are_slower_than_any_election_timeout() {
    for (seed, pace_ms_max) in (0..200).flat_map(|seed| [(seed, 5), (seed, 1_500)]) {
        let mut group = Group::new(seed, pace_ms_max);
        for _ in 0..4 {
            let leader = group.until_led(Duration::from_secs(60));
            let leader = leader.unwrap_or_else(|| panic!("seed {seed} has no leader with disks of {pace_ms_max} ms"));
            group.members.iter_mut().enumerate().for_each(|(me, member)| member.is_cut_off = me == leader);
        }
    }
}

#[test]
fn member_that_was_cut_off_begins_no_term() {
    for seed in 0..20 {
        let mut group = Group::new(seed, 5);
        let leader = group.until_led(Duration::from_secs(60)).unwrap();
        let (vote, other) = (group.members[leader].vote, (leader + 1) % 3);
        group.members[other].is_cut_off = true;
        (0..800).for_each(|_| group.tick());
        assert!(group.members[other].round > 2, "it has stood");
        assert!(group.members.iter().all(|member| member.vote == vote), "seed {seed}");
    }
}

#[test]
fn witness_stands_after_the_others() {
    for seed in 0..20 {
        let mut group = Group::new(seed, 5);
        group.members.iter_mut().for_each(|member| member.entries = 0);
        group.members[2].election = Election::new(2, true, Duration::ZERO);
        assert!(group.until_led(Duration::from_secs(60)).is_some_and(|leader| leader != 2), "seed {seed}");
    }
}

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
