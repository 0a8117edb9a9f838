//! Which rounds of an idle node skip the frontier and the memory limit: all but one per [`HOUSEKEEPING_IDLE_INTERVAL`].

use std::time::Duration;

use meridian_node::server::Server;

use crate::limits::HOUSEKEEPING_IDLE_INTERVAL;

/// Numbers that stay the same while a node is idle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Activity {
    turns: u64,
    changes: u64,
    used_bytes: usize,
}

impl Activity {
    pub(super) fn of(server: &Server) -> Self {
        let store = &server.store;
        Self { turns: server.stats.turns(), changes: store.changes(), used_bytes: store.settings().used_bytes() }
    }
}

/// The activity before the last complete round, and until when the same activity needs no other.
#[derive(Debug, Default)]
pub(super) struct Idle {
    activity: Activity,
    until: Duration,
}

impl Idle {
    /// Returns whether a round at `now` may be incomplete.
    pub(super) fn skips(&self, activity: Activity, now: Duration) -> bool {
        activity == self.activity && now < self.until
    }

    /// Notes a complete round, and whether it has left work for the next.
    pub(super) fn note_round(&mut self, activity: Activity, has_more: bool, now: Duration) {
        *self = Self { activity, until: if has_more { now } else { now + HOUSEKEEPING_IDLE_INTERVAL } };
    }
}

#[cfg(test)]
mod tests {
    use super::{Activity, Duration, HOUSEKEEPING_IDLE_INTERVAL, Idle};

    #[test]
    fn rounds_are_skipped_for_a_while_unless_something_has_happened_or_is_left() {
        let (mut idle, same, now) = (Idle::default(), Activity::default(), Duration::from_secs(7));
        assert!(!idle.skips(same, now));
        idle.note_round(same, false, now);
        assert!(idle.skips(same, now + HOUSEKEEPING_IDLE_INTERVAL / 2));
        assert!(!idle.skips(same, now + HOUSEKEEPING_IDLE_INTERVAL));
        assert!(!idle.skips(Activity { changes: 1, ..same }, now));
        idle.note_round(same, true, now);
        assert!(!idle.skips(same, now));
    }
}
