//! Warm restarts: a lone node stops in order, and starts again from its snapshot while its clients go on.
//!
//! In some worlds the restarts come first. Then a second region joins, and must get all that the former incarnations have
//! written. In the others, the node is linked and has to catch up each time. A crash finds an old snapshot on the disk.
//!
//! A cluster stops its nodes by itself. Its primaries learn here whether they have caught up.

use std::{ops::Range, time::Duration};

use node_cluster::{RefillingOptions, Traffic};
use rand::RngExt;

use super::{Event, World};

const RESTARTS: u32 = 4;
/// Each restart begins within the first half of its own period of this length.
const PERIOD: Duration = Duration::from_millis(300);
const PERIOD_LINKED: Duration = Duration::from_millis(700);
/// How long the node is down, in milliseconds.
const DOWN_MS: Range<u64> = 1..140;
/// How often a primary of a cluster looks whether it has caught up, and for how long.
const CATCH_UP_LOOK: Duration = Duration::from_millis(20);
const CATCH_UP: RefillingOptions =
    RefillingOptions { contact: Duration::from_secs(4), redial: Duration::ZERO, most: Duration::from_secs(6) };

impl World {
    /// Returns how many starts have loaded a snapshot.
    pub fn warm_starts(&self) -> u64 {
        self.regions.iter().map(|region| region.warm_starts).sum()
    }

    /// Schedules the restarts, if this world has any. Returns how long a change of regions has to wait for them.
    pub(super) fn plan_warm_restarts(&mut self) -> Duration {
        if self.options.has_snapshots {
            self.after(CATCH_UP_LOOK, Event::CatchUp);
        }
        let restarts = if self.options.has_warm_restarts { RESTARTS } else { 0 };
        let period = if self.options.restarts_linked { PERIOD_LINKED } else { PERIOD };
        for number in 0..restarts {
            let delay = self.random.random_range(Duration::ZERO..period / 2);
            self.after(period * number + delay, Event::WarmRestart);
        }
        if self.options.restarts_alone() { period * restarts } else { Duration::ZERO }
    }

    pub(super) fn follow_catch_ups(&mut self) {
        self.after(CATCH_UP_LOOK, Event::CatchUp);
        for place in 0..self.regions.len() {
            for index in 0..self.inbound[place].len() {
                let process = &self.regions[place].processes[index];
                let waits = process.progress.is_catching_up() && process.is_up && !process.is_stopped;
                let Some(inbound) = self.inbound[place][index].as_mut().filter(|_| waits) else { continue };
                let traffic = match (inbound.links.has_caught_up(), inbound.links.has_contact()) {
                    (true, _) => Traffic::Complete,
                    (false, true) => Traffic::Receiving,
                    (false, false) => Traffic::Nothing,
                };
                if let Some(has_caught_up) =
                    inbound.catch_up.poll(process.clock.at(self.now).monotonic, traffic, CATCH_UP)
                {
                    self.regions[place].now = self.now;
                    self.regions[place].end_catch_up(index, has_caught_up);
                    self.follow_incarnations(place);
                }
            }
        }
    }

    pub(super) fn restart_warm(&mut self) {
        let time = Duration::from_millis(self.random.random_range(DOWN_MS));
        // A real node writes no snapshot before it has caught up, and serves an old one only then.
        let has_caught_up = self.inbound[0][0].as_ref().is_some_and(|inbound| inbound.links.has_caught_up());
        if self.regions[0].make.accepts_loss && !has_caught_up {
            return;
        }
        self.regions[0].now = self.now;
        self.regions[0].restart_warm(time);
        self.follow_incarnations(0);
    }
}
