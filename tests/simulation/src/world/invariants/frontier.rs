//! At rest the frontier is recent.
//!
//! The frontier is the stamp up to which every region is known to have seen every origin. A current region holds it
//! back while records are on their way to that region; a removed region does not. If the frontier stayed behind, all
//! tombstones would be kept until their budget is used up.

use std::time::Duration;

use super::World;

/// How far the frontier may be behind when there are no writes. Progress is reported with heartbeats.
const BEHIND_MAX: Duration = Duration::from_secs(2);

impl World {
    pub(in crate::world) fn check_frontier(&self) -> Result<(), String> {
        for place in self.members().filter(|_| !self.has_dead_region()) {
            let primaries = self.regions[place].processes.iter().filter(|process| process.speaks.is_some());
            // A primary without slots has nothing to forget, and receives no reports, because the other regions do not
            // count it.
            for process in primaries.filter(|process| process.store.owned().is_none_or(|owned| !owned.is_empty())) {
                let (now, frontier) = (process.clock.at(self.now).wall, process.store.settings().frontier());
                if now.since(frontier) > BEHIND_MAX {
                    let id = self.regions[place].make.id;
                    return Err(format!("the frontier of {:?} in {id} has stopped at {frontier:?}", process.node.id));
                }
            }
        }
        Ok(())
    }
}
