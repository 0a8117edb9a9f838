//! Collects the counters that give a miss its reason. A process takes its own with it when it ends.

use std::collections::BTreeSet;

use super::Region;
use crate::names::{SLOTS, slot};

/// What the processes of a region have counted.
#[derive(Debug, Default)]
pub(crate) struct Reasons {
    pub(crate) evicted: u64,
    pub(crate) refused_news: u64,
    /// The numbers of the slots in which a stamp may have been forgotten early.
    pub(crate) forgotten: BTreeSet<u32>,
}

impl Region {
    /// Adds what a process has counted since the last call. Call it often, and before the process drops slots.
    pub(crate) fn count_reasons(&mut self, index: usize) {
        let process = &mut self.processes[index];
        let (store, (counted, frontier)) = (&process.store, process.counted);
        let counters = store.counters();
        let more = counters.since(&counted);
        self.reasons.evicted += more.evicted;
        self.reasons.refused_news += more.refused_news + more.dropped_in_doubt;
        if more.forgotten_early > 0 {
            // Forgetting early raises a floor above the frontier.
            let is_early =
                |number: &u32| store.lock(store.stripe_of(slot(*number))).floor(slot(*number)).time > frontier;
            self.reasons.forgotten.extend((0..SLOTS).filter(is_early));
        }
        process.counted = (counters, store.settings().frontier());
    }
}
