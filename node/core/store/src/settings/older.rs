//! Which nodes run an older version, and what this node therefore does not use yet.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use clock::{RegionId, Time};

use super::Settings;
use crate::{
    limits::OLDER_NODE_MEMORY,
    records::{Sabotage, bit},
};

/// The consumers of feeds that are too old for something.
#[derive(Debug, Default)]
pub(crate) struct Older {
    /// Other regions, with one bit for each id.
    regions: AtomicU64,
    /// Until when a node of this region counts.
    node_until: AtomicU64,
}

impl Older {
    /// Notes whether the consumer of a feed is too old. It is another region, or else a node of this one.
    pub(crate) fn note(&self, region: Option<RegionId>, is_older: bool, now: Time) {
        match region.map(bit) {
            Some(bit) if is_older != (self.regions.load(Relaxed) & bit != 0) => {
                _ = self
                    .regions
                    .try_update(Relaxed, Relaxed, |all| Some(if is_older { all | bit } else { all & !bit }));
            }
            None if is_older => self.node_until.store(now.after(OLDER_NODE_MEMORY).ntp64(), Relaxed),
            _ => {}
        }
    }

    fn are_gone(&self, peers: u64, now: Time) -> bool {
        self.regions.load(Relaxed) & peers == 0 && self.node_until.load(Relaxed) <= now.ntp64()
    }
}

impl Settings {
    /// Returns whether clients may create collections. They may not while an older node could get one: it could not
    /// hold it, and would still count it as seen.
    pub(crate) fn takes_collections(&self, now: Time) -> bool {
        self.without_collections.are_gone(self.peers(), now)
    }

    /// Returns whether a feed goes to a region that runs a version before 0.4.0.
    pub fn has_older_region(&self) -> bool {
        self.without_remainders.regions.load(Relaxed) & self.peers() != 0
    }

    /// Returns whether a write to a collection that was dropped here may leave its older members to other regions. An
    /// older node would end them.
    pub(crate) fn takes_remainders(&self, now: Time) -> bool {
        self.without_remainders.are_gone(self.peers(), now) && !self.is_sabotaged(Sabotage::EndsDropped)
    }
}
