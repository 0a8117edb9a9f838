//! Backing: whether slots that a primary takes would survive its failure.
//!
//! A slot that has just moved has one copy in its new shard until a replica has received it. Suppose that the map had
//! confirmed the move by then and the primary failed. A replica with less data than the former owner had would be
//! promoted: replicated writes would be lost, and deleted values would reappear. So the former owner stays responsible
//! until a replica has the slot:
//! - A primary takes slots only while a replica is connected. Until then the owner continues to serve them.
//! - The primary confirms a move only when a connected replica has the slots. If the primary fails before that, the map
//!   voids the move, and the owner continues with everything that it gave.
//!
//! # Limited waiting
//! A shard without replicas waits for nothing. Replicas that have been away for [`REPLICAS_AWAY_MAX`] count as gone
//! until one connects again, so an outage delays moves to a shard by that time in total, not by that time for each
//! move. If the owner fails after it has given the slots, its successor does not know which node has them and makes
//! clients wait. In that case replicas get at most [`REPLICAS_MAX`].

use std::time::Duration;

use super::limits::{REPLICAS_AWAY_MAX, REPLICAS_MAX};

/// How far a replica has followed, as its primary knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Following {
    /// Whether the replica is connected and has everything that existed when it connected.
    pub is_online: bool,
    /// The replica has everything that was in the log at this time, in the primary's monotonic time; zero if it never
    /// had.
    pub as_of: Duration,
}

/// What a primary can expect of its replicas at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backing<'a> {
    /// The present moment, in monotonic time.
    pub(super) now: Duration,
    /// When this process noticed that it is the primary.
    pub(super) since: Duration,
    /// Whether the map names any replicas.
    pub(super) has_replicas: bool,
    /// The replicas that the primary feeds.
    pub(super) replicas: &'a [Following],
}

impl Backing<'_> {
    /// Returns whether the primary may take slots.
    pub(super) fn may_take(&self) -> bool {
        self.is_alone() || self.replicas.iter().any(|replica| replica.is_online)
    }

    /// Returns whether the map may confirm slots that were taken at this time. `is_in_doubt`: the owner has a new
    /// primary, which does not serve the slots.
    pub(super) fn may_confirm(&self, taken: Duration, is_in_doubt: bool) -> bool {
        let online = || self.replicas.iter().filter(|replica| replica.is_online);
        let has_it = |replica: &Following| replica.as_of >= taken;
        let has_waited = self.now.saturating_sub(taken) >= REPLICAS_MAX;
        if online().any(has_it) {
            has_waited || online().all(has_it)
        } else {
            self.is_alone() || is_in_doubt && has_waited
        }
    }

    /// Returns whether the shard has no replicas, or none that is expected back.
    fn is_alone(&self) -> bool {
        let last = self.replicas.iter().map(|replica| replica.as_of).fold(self.since, Duration::max);
        !self.has_replicas || self.now.saturating_sub(last) >= REPLICAS_AWAY_MAX
    }
}
