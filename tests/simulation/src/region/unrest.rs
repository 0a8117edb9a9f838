//! Unrest in the control plane of a region: leaders are deposed and nodes suspected for no reason, and messages arrive
//! late, in another order, at the wrong node, or never.
//!
//! None of this costs data. So everything that holds in other regions with faults must hold here, too: replicated
//! writes survive, and a slot never has two primaries.

use std::time::Duration;

use rand::RngExt;

use super::{
    Event, Process, Region, What,
    raft::{ProcessId, Proposer},
    weather::ProcessFault,
};
use crate::Broken;

/// The pause between two disturbances, at most.
pub(super) const DISTURB_MS: u64 = 1_000;
/// How long a node is suspected for no reason, or is slow.
const DISTURBED_MS: std::ops::Range<u64> = 100..2_000;
/// How long a node has been silent, as the others believe.
const SILENT: Duration = Duration::from_secs(1);
/// How long the processes of a region are down that have all ended, in milliseconds.
const DOWN_MS: std::ops::Range<u64> = 50..2_000;

impl Region {
    /// Creates a single region with unrest in its control plane from a seed, optionally with a broken rule.
    pub fn restless(seed: u64, broken: Option<Broken>) -> Self {
        let region = Self::of_registers(seed, &[(1, 1), (1, 2), (2, 1), (2, 2), (3, 1)], true, broken);
        Self { is_restless: true, ..region }
    }

    /// As [`restless`](Self::restless), but voters elect each leader.
    pub fn with_elections(seed: u64, broken: Option<Broken>) -> Self {
        let mut region = Self::restless(seed, broken);
        region.begin_elections();
        region
    }

    /// Deposes the leader, or lets a node be suspected or slow for a while.
    pub(super) fn disturb(&mut self) {
        if self.are_faults_suspended {
            return;
        }
        self.after_ms(DISTURB_MS, Event::Disturb);
        let index = self.random.random_range(0..self.processes.len());
        let time = Duration::from_millis(self.random.random_range(DISTURBED_MS));
        match self.random.random_range(0..4) {
            // Voters replace a leader that they do not hear.
            0 | 1 if self.elections.is_some() => self.slow = Some((self.raft.leader.0, self.now + time)),
            // A former leader may lead again before it learns that it was deposed.
            0 => self.elect_anew(self.former_leader().map(|(index, _)| index)),
            1 => self.elect_anew(None),
            2 => {
                note!(self, "{index} sends no messages for {time:?}");
                self.slow = Some((index, self.now + time));
            }
            // A node that is suspected does not become a primary, so no other node may fail meanwhile.
            _ if self.is_well() => {
                note!(self, "{index} is suspected for no reason");
                self.silent.insert(index, self.now.saturating_sub(SILENT));
                self.after(time, Event::Trust(index));
            }
            _ => {}
        }
    }

    /// Returns how long an event may take at most, in milliseconds, if it usually takes `most`.
    pub(super) fn delay_ms(&mut self, most: u64, event: &Event) -> u64 {
        if !self.is_in_unrest() {
            return most;
        }
        let (one_in, late) = match event {
            Event::Append(Some(Proposer::Controller(..)), _) => (10, 2_000),
            Event::Commit(_) => (6, 1_000),
            Event::For(_, _, What::Map(_)) => (4, 1_500),
            Event::For(_, _, what) if is_message(what) => (12, 1_500),
            _ => return most,
        };
        if self.random.random_ratio(1, one_in) { late } else { most }
    }

    /// Sends a message between two nodes. A report may go to a former leader that does not know of its successor.
    pub(super) fn send_in_unrest(&mut self, from: usize, to: ProcessId, what: What) {
        if self.random.random_ratio(1, 30) {
            return;
        }
        if let What::Reported(report, _) = &what
            && let Some((successor, _)) = report.resigns_to
        {
            self.restart_successor(self.index_of(successor));
        }
        let (index, run) = match what {
            What::Reported(..) if self.random.random_ratio(1, 2) => self.former_leader().unwrap_or(to),
            _ => to,
        };
        let event = Event::For(index, run, what);
        match self.slow.filter(|(slow, until)| *slow == from && *until > self.now) {
            Some((_, until)) => {
                let more = Duration::from_micros(self.random.random_range(0..50_000));
                self.after(until - self.now + more, event);
            }
            None => self.after_ms(12, event),
        }
    }

    /// Sometimes ends the process to which a primary has just resigned. It starts again at once, without data.
    fn restart_successor(&mut self, index: usize) {
        let are_up = self.cut_off.is_none() && self.silent.is_empty();
        if are_up && self.random.random_ratio(1, 8) {
            let time = Duration::from_millis(self.random.random_range(5..100));
            self.fail_with(index, ProcessFault::Ends, time);
        }
    }

    fn former_leader(&self) -> Option<ProcessId> {
        let is_former = |process: &Process| process.controller.term().is_some_and(|term| term != self.raft.term);
        let index = self.processes.iter().position(is_former)?;
        Some((index, self.processes[index].node.run))
    }

    /// Returns how much later than usual a frame with records arrives.
    pub(super) fn more_delay(&mut self) -> Duration {
        let is_late = self.is_in_unrest() && self.random.random_ratio(1, 15);
        Duration::from_millis(if is_late { self.random.random_range(20..300) } else { 0 })
    }

    /// Returns whether there is unrest at this moment.
    pub(super) const fn is_in_unrest(&self) -> bool {
        self.is_restless && !self.are_faults_suspended
    }

    /// Ends all processes, which loses all data, and starts them again in any order.
    pub(super) fn restart_all(&mut self) {
        for index in 0..self.processes.len() {
            let time = Duration::from_millis(self.random.random_range(DOWN_MS));
            self.fail_with(index, ProcessFault::Ends, time);
        }
    }
}

/// Returns whether an event is a message about leases or slot moves.
const fn is_message(what: &What) -> bool {
    matches!(what, What::Outcome(..) | What::Reported(..) | What::Standing(..) | What::Asked(..) | What::Worked(..))
}
