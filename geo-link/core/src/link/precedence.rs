//! After a long cut, a region that has evicted and forgotten early *yields* to the others.
//!
//! Its slots would come whole, with traces that look the same for a delete and for an eviction. They would put keys in
//! doubt here, and its watermarks would cover values that it no longer has. So its streams wait, and the other regions
//! relay its writes. When they have caught up, it has forgotten nothing that is missing here.
//!
//! Such a region also lets a returning one wait for some seconds. Otherwise it would refuse the writes to its evicted
//! keys, and relay that doubt to the regions that have not connected again yet.

use std::{collections::BTreeSet, time::Duration};

use clock::RegionId;

use crate::limits::{YIELD_FOR_DIAL, YIELD_FOR_RELAY, YIELD_MAX};

/// The regions that yield. All times are monotonic.
#[derive(Clone, Debug, Default)]
pub(super) struct Precedence {
    yielding: BTreeSet<RegionId>,
    /// When the first of them greeted.
    since: Duration,
    /// Whether connections between other regions are awaited, which this one does not see.
    awaits_others: bool,
    /// Until when other regions may still connect, or begin to relay.
    awaited: Option<Duration>,
}

impl Precedence {
    /// Lets a region yield. If it `has_to_dial`, the wait is for its connections to third regions.
    pub(super) fn add(&mut self, region: RegionId, has_to_dial: bool, now: Duration) {
        if self.yielding.is_empty() {
            (self.since, self.awaits_others) = (now, false);
        }
        self.awaits_others |= has_to_dial;
        self.yielding.insert(region);
    }

    pub(super) fn yields(&self, region: RegionId) -> bool {
        self.yielding.contains(&region)
    }

    /// Notes the greeting of any region, after which `all_are_connected` or not.
    pub(super) fn greeted(&mut self, all_are_connected: bool, now: Duration) {
        let dialled = if all_are_connected && !self.awaits_others { now } else { self.since + YIELD_FOR_DIAL };
        self.awaited = Some(dialled.max(now + YIELD_FOR_RELAY));
    }

    /// Ends the wait, unless another region `is_catching_up` or may begin to.
    pub(super) fn poll(&mut self, is_catching_up: bool, now: Duration) {
        self.awaited.take_if(|until| *until <= now);
        if self.awaited.is_none() && !is_catching_up || now >= self.since + YIELD_MAX {
            self.yielding.clear();
        }
    }

    /// Returns when to [`poll`](Self::poll) again, if any region yields.
    pub(super) fn timeout(&self) -> Option<Duration> {
        (!self.yielding.is_empty()).then(|| self.awaited.unwrap_or(self.since + YIELD_MAX))
    }
}
