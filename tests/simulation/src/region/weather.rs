//! Faults within a region, and the writes that they may cost.
//!
//! A primary that ends, hangs or is cut off may lose writes that its replicas did not have. The simulation knows what
//! the replicas had, so the recorded loss ([`PossibleLoss`]) is exact. It begins at the latest time as of which a
//! connected replica had everything, and ends when all nodes are ready again.

use std::{ops::Range, time::Duration};

use clock::Offset;
use node_cluster::Run;
use rand::RngExt;

use super::{Event, Process, Region, What, founder};

/// The pause between two faults, at most, once all nodes are ready again.
pub(super) const FAULT_MS: u64 = 600;

/// How long the replica of a shard that takes slots is away.
const AWAY_MS: Range<u64> = 500..3_000;
/// How soon after a slot transfer one of its two primaries fails.
const PARTY_FAILS_MS: Range<u64> = 100..1_000;

/// The possible loss through a fault.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PossibleLoss {
    /// Writes that were acknowledged from this time on may be lost.
    pub(crate) from: Duration,
    /// When all nodes were ready again; `None` until then.
    pub(crate) until: Option<Duration>,
    /// Whether no surviving node had the data of the failed one.
    pub(crate) whole: bool,
}

/// A fault of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessFault {
    /// It ends, and starts again with an empty memory.
    Ends,
    /// It hangs.
    Stops,
    /// It is cut off from the other nodes of its region.
    IsCutOff,
}

impl Region {
    /// Causes a random fault, if all nodes are ready.
    pub(super) fn fault(&mut self) {
        if self.are_faults_suspended || !self.is_well() {
            return self.after_ms(200, Event::Fault);
        }
        let index = self.random.random_range(0..self.processes.len());
        self.fail(index);
        self.after_ms(FAULT_MS * self.make.pace, Event::Fault);
    }

    /// Makes a node fail, if a fault is allowed now.
    pub(crate) fn fail_now(&mut self, index: usize) {
        if self.is_stormy && !self.are_faults_suspended && self.is_well() {
            self.fail(index);
        }
    }

    /// In half of all cases makes the replica of this primary go away soon. This is called when slots are about to move
    /// to the primary or have just moved, and does nothing in other kinds of weather.
    pub(super) fn lose_replica_soon(&mut self, index: usize, most_ms: u64) {
        if self.loses_replicas && self.random.random_ratio(1, 2) {
            self.after_ms(most_ms, Event::LoseReplica(index));
        }
    }

    /// Makes the replica of a primary go away for a while. It keeps its data.
    pub(super) fn lose_replica(&mut self, index: usize) {
        let replicas = self.replicas_of(index);
        if let Some(replica) = replicas.into_iter().next().filter(|_| !self.are_faults_suspended && self.is_well()) {
            let ailment = [ProcessFault::Stops, ProcessFault::IsCutOff][self.random.random_range(0..2)];
            let time = Duration::from_millis(self.random.random_range(AWAY_MS));
            self.fail_with(replica, ailment, time);
        }
    }

    /// Makes one of the two primaries of a slot transfer fail soon, more often the one that took the slots. Does
    /// nothing in other kinds of weather.
    pub(super) fn fail_party_soon(&mut self, taker: usize, giver: usize) {
        if self.loses_replicas {
            let party = if self.random.random_ratio(1, 3) { giver } else { taker };
            let soon = Duration::from_millis(self.random.random_range(PARTY_FAILS_MS));
            self.after(soon, Event::FailParty(party));
        }
    }

    /// Makes a primary fail, unless another primary has a fault or no replica has its data: too much would be lost
    /// then.
    pub(super) fn fail_party(&mut self, index: usize) {
        let replicas = self.replicas_of(index);
        let process = &self.processes[index];
        let has_copy = |replica: &usize| {
            let replica = &self.processes[*replica];
            replica.is_up && replica.progress.holding() == process.progress.serving()
        };
        let is_fine = |other: usize| {
            let process = &self.processes[other];
            process.is_up && !process.is_stopped && self.cut_off.is_none_or(|(one, _)| one != other)
        };
        let is_replica = |other: usize| self.replicas_of(other).is_empty();
        let others_are_fine = (0..self.processes.len()).all(|other| is_replica(other) || is_fine(other));
        if self.are_faults_suspended
            || process.progress.serving().is_none()
            || !replicas.iter().any(has_copy)
            || !others_are_fine
        {
            return;
        }
        let ailments = [ProcessFault::Ends, ProcessFault::Stops, ProcessFault::IsCutOff];
        // Only one node at a time can be cut off.
        let count = if self.cut_off.is_some() { 2 } else { 3 };
        let ailment = ailments[self.random.random_range(0..count)];
        let time = Duration::from_millis(self.random.random_range(1_500..3_000));
        self.fail_with(index, ailment, time);
    }

    /// Returns the replicas of a node's shard, if the node is its primary.
    fn replicas_of(&self, index: usize) -> Vec<usize> {
        let (map, id) = (self.raft.map(), self.processes[index].node.id);
        let shard = map.shard_of(id).filter(|(_, shard)| shard.primary == id).map(|(shard, _)| shard);
        shard.into_iter().flat_map(|shard| map.replicas(shard)).map(|(replica, _)| self.index_of(replica)).collect()
    }

    fn fail(&mut self, index: usize) {
        let time = if self.random.random_ratio(1, 3) { 0..100 } else { 1_500..3_000 };
        let time = Duration::from_millis(self.random.random_range(time));
        let ailment = match self.random.random_range(0..3) {
            // The end of the only node loses everything, which would leave little to judge.
            0 if self.make.is_single && self.random.random_ratio(2, 3) => ProcessFault::Stops,
            0 => ProcessFault::Ends,
            1 => ProcessFault::Stops,
            _ => ProcessFault::IsCutOff,
        };
        self.fail_with(index, ailment, time);
    }

    /// Ends all processes at once, and so loses all data of the region. They restart after this time.
    pub(crate) fn end_all(&mut self, time: Duration) {
        note!(self, "all processes end");
        self.injuries.push(PossibleLoss { from: Duration::ZERO, until: None, whole: true });
        (0..self.processes.len()).for_each(|index| self.note_end(index, true));
        (0..self.processes.len()).for_each(|index| self.fail_with(index, ProcessFault::Ends, time));
    }

    /// Makes all clocks jump ahead.
    pub(crate) fn set_clocks_ahead(&mut self, ahead: Duration) {
        note!(self, "all clocks jump ahead by {ahead:?}");
        let ahead = Offset::from_nanos(i64::try_from(ahead.as_nanos()).unwrap_or(i64::MAX));
        self.processes.iter_mut().for_each(|process| process.clock.offset = ahead);
    }

    /// Sets a clock to a random offset within the allowed range.
    pub(crate) fn set_clock(&mut self, index: usize) {
        let most = self.make.offset_max;
        let offset = Offset::from_nanos(self.random.random_range(-most..most));
        note!(self, "the clock of {index} is set to be off by {offset:?}");
        let process = &mut self.processes[index];
        process.set_from = process.set_from.max(process.clock.at(self.now).wall);
        process.clock.offset = offset;
    }

    /// Applies a fault to a process, for this long.
    pub(crate) fn fail_with(&mut self, index: usize, ailment: ProcessFault, time: Duration) {
        self.faults += 1;
        self.has_changed = true;
        self.injure(index);
        let pid = (index, self.processes[index].node.run);
        match ailment {
            ProcessFault::Ends => {
                note!(self, "{index} ends");
                self.note_end(index, false);
                self.processes[index].is_up = false;
                self.waiting.retain(|(other, ..)| *other != index);
                self.lose_all_at(pid);
            }
            ProcessFault::Stops => {
                note!(self, "{index} is stopped");
                self.processes[index].is_stopped = true;
            }
            ProcessFault::IsCutOff => {
                note!(self, "{index} is cut off");
                self.cut_off = Some((index, self.now));
            }
        }
        self.silent.insert(index, self.now);
        self.tell_voters();
        if self.raft.leader == pid && self.elections.is_none() {
            self.after_ms(900, Event::Elect);
        }
        self.after(time, Event::Heal(index));
    }

    pub(super) fn heal(&mut self, index: usize) {
        note!(self, "{index} has recovered");
        self.has_changed = true;
        self.silent.remove(&index);
        self.cut_off = self.cut_off.filter(|(one, _)| *one != index);
        if !self.processes[index].is_up {
            self.count_reasons(index);
            self.runs += 1;
            let (node, clock) = (founder(index as u16, Run(self.runs)), self.processes[index].clock);
            self.processes[index] = Process::new(node, clock, &self.make, &self.has_news);
            self.begin(index);
        }
        self.processes[index].is_stopped = false;
        self.tell_voters();
        for (_, event) in std::mem::take(&mut self.waiting) {
            self.after(Duration::ZERO, event);
        }
        let newest = self.raft.newest();
        self.soon(index, 5, What::Map(newest));
    }

    /// Records what may be lost with this process.
    fn injure(&mut self, index: usize) {
        let process = &self.processes[index];
        if process.progress.serving().is_none() {
            return;
        }
        let followers = process.followers.iter().map(|(_, follower)| follower).filter(|follower| follower.is_online);
        let known = followers.map(|follower| process.clock.true_time(follower.as_of)).min();
        // Slots that the process has taken but the map has not confirmed return to their former shard. So all writes to
        // them since then may be lost, even if replicas have them.
        let taken = process.taken_at.filter(|_| process.sequencer.transfers().is_unconfirmed());
        let known = known.map(|known| taken.map_or(known, |taken| taken.min(known)));
        let injury = PossibleLoss { from: known.unwrap_or_default(), until: None, whole: known.is_none() };
        self.injuries.push(injury);
    }

    /// Marks possible losses as ended once all nodes are ready.
    pub(crate) fn look_at_injuries(&mut self) {
        let is_open = self.injuries.iter().any(|injury| injury.until.is_none());
        if is_open && !self.is_removed && self.is_well() {
            let now = self.now;
            self.injuries.iter_mut().for_each(|injury| _ = injury.until.get_or_insert(now));
        }
    }
}
