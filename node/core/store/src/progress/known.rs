//! What a slot has had of each region. That limits what its forgotten deletes can have ended.
//!
//! Finality: a delete that was forgotten behind the frontier ends only writes that had arrived. For a member of the
//! deployment these are all older writes, since the frontier waits for it. It does not wait for a region that is not
//! linked yet, or is removed. So what such a region writes meanwhile is accepted later, and stays.
//!
//! `seen` says what has arrived, except for a removed region. Its last writes have come without a watermark, and its
//! incarnations may leave the list. So a slot notes how far it has had such an *absent* region, and tells the others.
//! That time still counts just after the region is added again, although `seen` may already have passed it.

use clock::{RegionId, Time};

use super::{doubt::all_of, seen::Seen};
use crate::records::bit;

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Known {
    /// A time for each region.
    times: Seen,
    /// The regions whose time is not in `seen`, with one bit for each id.
    absent: u64,
}

impl Known {
    pub(crate) fn note(&mut self, region: RegionId, time: Time, is_absent: bool) {
        if time > Time::ZERO {
            self.times.advance(all_of(region), time);
            self.absent |= if is_absent { bit(region) } else { 0 };
        }
    }

    /// Returns the time up to which the writes of a region have arrived.
    pub(crate) fn of(&self, region: RegionId) -> Time {
        self.times.at(all_of(region))
    }

    /// Returns each region with its time, and whether it is absent.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (RegionId, Time, bool)> {
        self.times.iter().map(|(of, time)| (of.region(), time, self.absent & bit(of.region()) != 0))
    }

    pub(crate) fn absent(&self) -> impl Iterator<Item = (RegionId, Time)> {
        self.iter().filter(|(.., is_absent)| *is_absent).map(|(region, time, _)| (region, time))
    }

    pub(crate) const fn as_seen(&self) -> &Seen {
        &self.times
    }
}
