//! Connects the [`Voters`] of a region to its processes and its log. In a region without them, a random node leads
//! soon after the leader has failed.
//!
//! The voters are those that the product chooses for the first map, and they never change. Two nodes vote with a
//! witness, which never fails.

use std::time::Duration;

use node_cluster::{ClusterMap, Group, Id, NodeId, choose_voters, election::Vote};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::{
    Event, Region, What,
    voters::{Condition, TICK, Voters},
};
use crate::Broken;

/// How long a write takes at most on the disks of a region, in milliseconds.
const PACES_MS: [u64; 4] = [1, 5, 50, 300];

pub(super) struct Elections {
    voters: Voters,
    /// The process of each voter that is no witness.
    processes: Vec<usize>,
    /// The vote of the region's leader.
    vote: Vote,
}

impl Elections {
    fn new(map: &ClusterMap, nodes: &[NodeId], seed: u64) -> Self {
        let (witness, mut random) = (NodeId(Id::from_bytes([u8::MAX; Id::BYTES])), Pcg64Mcg::seed_from_u64(seed));
        let ready = nodes.iter().copied().chain([witness]).collect();
        let chosen = choose_voters(map, &Group { ready, witness: Some(witness), ..Group::default() });
        let processes = (0..nodes.len()).filter(|index| chosen.contains(&nodes[*index])).collect();
        let pace_max = Duration::from_millis(PACES_MS[random.random_range(0..PACES_MS.len())]);
        let voters = Voters::new(chosen.len(), chosen.contains(&witness), pace_max, random);
        Self { voters, processes, vote: Vote::default() }
    }

    /// Returns the voter that has won the region's present term, unless it has learned that the term is over.
    fn leader(&self) -> Option<usize> {
        let leader = self.vote.candidate as usize;
        (self.vote.is_committed && self.voters.vote(leader) == self.vote).then_some(leader)
    }
}

impl Region {
    /// Lets voters elect every leader, the first one too.
    pub(crate) fn begin_elections(&mut self) {
        let nodes: Vec<_> = self.processes.iter().map(|process| process.node.id).collect();
        self.elections = Some(Elections::new(self.raft.map(), &nodes, self.random.random()));
        self.after(TICK, Event::Vote);
    }

    /// Lets a tick pass for the voters. A node that has won begins a term with the entries that it has.
    pub(super) fn vote(&mut self) {
        self.after(TICK, Event::Vote);
        self.tell_voters();
        let Some(elections) = &mut self.elections else { return };
        if self.broken != Some(Broken::ElectionHangs) || !elections.vote.is_committed {
            elections.voters.tick();
        }
        let winner = elections.voters.leader().filter(|(_, vote)| *vote > elections.vote);
        if let Some((voter, vote)) = winner
            && let Some(&index) = elections.processes.get(voter)
        {
            let entries = elections.voters.entries(voter);
            assert!(entries >= self.raft.committed(), "{index} leads without a committed entry");
            elections.vote = vote;
            self.begin_term(index, self.raft.uncommitted_up_to(entries));
        } else if !self.has_leader() && self.processes[self.raft.leader.0].controller.term().is_some() {
            self.soon(self.raft.leader.0, 5, What::Leadership);
        }
    }

    /// Tells the voters what their processes can do.
    pub(super) fn tell_voters(&mut self) {
        let Some(elections) = &mut self.elections else { return };
        let slow = self.slow.filter(|(_, until)| *until > self.now);
        for (voter, index) in elections.processes.iter().enumerate() {
            let condition = match &self.processes[*index] {
                process if !process.is_up => Condition::Down,
                process if process.is_stopped => Condition::Stopped,
                _ if [self.cut_off, slow].iter().flatten().any(|(one, _)| one == index) => Condition::CutOff,
                _ => Condition::Well,
            };
            elections.voters.set_condition(voter, condition);
        }
    }

    /// Returns whether the last node that has begun a term still believes that it leads.
    pub(super) fn has_leader(&self) -> bool {
        self.elections.as_ref().is_none_or(|elections| elections.leader().is_some())
    }

    /// Notes the newest entry of the leader's log.
    pub(super) fn note_entry(&mut self, number: u64) {
        if let Some(elections) = &mut self.elections
            && let Some(leader) = elections.leader()
        {
            elections.voters.append(leader, number);
        }
    }

    /// Returns whether a majority follows the leader. That majority then has its log.
    pub(super) fn reach_majority(&mut self) -> bool {
        let reaches = |it: &mut Elections| it.leader().is_some_and(|leader| it.voters.reach_majority(leader));
        self.is_running(self.raft.leader)
            && !self.is_isolated(self.raft.leader.0)
            && self.elections.as_mut().is_none_or(reaches)
    }
}
