//! When the next snapshot of a schedule is due.

use std::time::Duration;

use node_cluster::{ClusterMap, NodeId};
use node_protocol::slot::SlotSet;

/// The longest pause after a snapshot that has failed.
const RETRY: Duration = Duration::from_secs(60);

/// How long no slots have moved when a rebalance counts as over.
const CALM: Duration = Duration::from_secs(3);

/// A schedule. All times are monotonic.
#[derive(Clone, Debug)]
pub struct Schedule {
    interval: Duration,
    due: Duration,
    /// The slots of the shard in the last map.
    slots: Option<SlotSet>,
    /// When a snapshot is due for slots that have arrived. No snapshot of their former owner can bring their keys back.
    early: Option<Duration>,
}

impl Schedule {
    /// Creates a schedule with this pause between the end of one snapshot and the beginning of the next.
    pub const fn new(interval: Duration, now: Duration) -> Self {
        Self { interval, due: now.saturating_add(interval), slots: None, early: None }
    }

    /// Returns whether to begin a snapshot, if anything has changed since the last one.
    pub fn is_due(&self, now: Duration) -> bool {
        now >= self.due || self.early.is_some_and(|early| now >= early)
    }

    /// Handles the present map of a node. Call it before each look at the schedule.
    pub fn handle_map(&mut self, now: Duration, map: &ClusterMap, node: NodeId) {
        let Some(slots) = map.shard_of(node).map(|(shard, _)| map.slots(shard)) else { return };
        let has_grown = self.slots.as_ref().is_some_and(|before| !before.has_all(&slots));
        if has_grown || self.early.is_some() && map.moves().next().is_some() {
            self.early = Some(now + CALM);
        }
        self.slots = Some(slots);
    }

    /// Handles the end of any snapshot, also of one that a client has asked for.
    pub fn handle_end(&mut self, now: Duration, is_saved: bool) {
        self.due = now.saturating_add(if is_saved { self.interval } else { self.interval.min(RETRY) });
        self.early = None;
    }
}
