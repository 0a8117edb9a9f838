//! Rolling restarts: nodes shut down in order, at any time, and start again empty. That excuses no loss.

use std::{ops::Range, time::Duration};

use node_cluster::step_aside::{Leaving, Led, Step};
use rand::RngExt;

use super::{
    Region,
    events::{Event, What},
    weather::ProcessFault,
};

/// The pause between two attempts to stop a node, at most.
pub(super) const STOP_MS: u64 = 300;
/// How long a node is down.
const DOWN_MS: Range<u64> = 1..400;
/// How long a step takes that is no hand-over, at most.
const STEP_MS: u64 = 100;

impl Region {
    /// Creates a single region from a seed, whose nodes are restarted one after the other.
    pub fn with_rolling_restarts(seed: u64) -> Self {
        Self { is_rolling: true, ..Self::alone(seed, false, None) }
    }

    /// Tells a node to shut down, if all are ready.
    pub(super) fn stop_in_order(&mut self) {
        self.after_ms(STOP_MS, Event::Stop);
        if !self.are_faults_suspended && self.is_well() {
            let index = self.random.random_range(0..self.processes.len());
            let node = &self.processes[index].node;
            self.leaving = Some(Leaving::new(node.id, node.run));
            self.leave(index, true);
        }
    }

    /// Takes the next step of a shutdown.
    pub(super) fn leave(&mut self, index: usize, has_worked: bool) {
        let led = match self.raft.leader {
            leader if !self.is_running(leader) || !self.has_leader() => Led::Not,
            (leader, _) if leader == index => Led::ByMe,
            _ => Led::ByOther,
        };
        let Some((leaving, process)) = self.leaving.as_mut().zip(self.processes.get(index)) else { return };
        let step = leaving.next(has_worked, &process.map, &process.followers, led);
        note!(self, "{index} leaves: {step:?}");
        match step {
            Some(Step::HandOver(heir)) => {
                let id = self.new_request(index);
                self.leaving_request = Some((index, id));
                self.sequencer(index, |sequencer, node| sequencer.handle_hand_over(node, id, heir));
            }
            Some(_) => self.soon(index, STEP_MS, What::Leave(true)),
            None => {
                let (injuries, time) = (self.injuries.len(), Duration::from_millis(self.random.random_range(DOWN_MS)));
                self.fail_with(index, ProcessFault::Ends, time);
                self.injuries.truncate(injuries);
                self.leaving = None;
            }
        }
    }
}
