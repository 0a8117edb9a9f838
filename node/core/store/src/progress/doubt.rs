//! Doubt: what one node has forgotten that another may not have seen.
//!
//! A floor says that something was forgotten, but not whether that matters. It matters only between two nodes of which
//! one has forgotten a record that the other has not seen. Then the other may hold an older value of that key.
//! Values up to the time of such a record are *in doubt*; later ones are not. A record that is forgotten early leaves a
//! [trace](super::traces) of its key, which limits the doubt to that key and to its own time.
//!
//! Both ends of a feed ask this question:
//! - A slot arrives whole. The receiver drops the values in doubt that the source did not send (`whole`).
//! - A value arrives that lies under the floor. The receiver accepts it if it is not in doubt (`intake`).
//!
//! # Early, and behind the frontier
//! A record that is forgotten early is noted under its origin, and causes doubt at each node that has not seen that
//! origin so far. A record behind the frontier had reached every region. It is noted under its region, and causes doubt
//! only at a node that has fallen behind that region as a whole: one that was promoted with less data, or was removed
//! for a while. So in a healthy deployment neither a floor nor a whole slot costs a key.
//!
//! A record behind the frontier causes no doubt about writes that had not arrived: see [`known`](super::known).

use clock::{Incarnation, Origin, RegionId, Time};

use super::{floor::Untraced, seen::Seen};

/// What a node has forgotten in a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// The time of the latest forgotten record of each origin, or of each region: an origin without an incarnation
    /// stands for its region.
    pub latest: Seen,
    /// The latest forgotten record of a key whose values do not reach all regions.
    pub withheld: Time,
    /// The latest of those that was forgotten early.
    pub withheld_early: Time,
    /// The regions whose records may have been replaced by forgotten ones, with one bit for each id. Only nodes before
    /// 0.4.0 rely on it.
    pub regions: u64,
    /// The latest write of a value that was dropped, and not deleted.
    pub lost: Time,
}

/// Returns the origin that stands for all origins of a region.
pub(crate) const fn all_of(region: RegionId) -> Origin {
    Origin::new(region, Incarnation::UNBORN)
}

/// Returns whether a primary stamps as this origin. Otherwise it stands for a whole region.
pub(crate) fn is_real(origin: Origin) -> bool {
    origin.incarnation() != Incarnation::UNBORN
}

impl Forgotten {
    /// Returns the time up to which values are in doubt at a node that has `seen` this; zero if none is.
    pub(crate) fn doubt(&self, seen: &Seen) -> Time {
        self.doubt_until(Time::MAX, seen)
    }

    /// As [`doubt`](Self::doubt), for the records up to a time.
    pub(crate) fn doubt_until(&self, until: Time, seen: &Seen) -> Time {
        self.doubt_under(|_| until, seen)
    }

    /// Returns whether some record was forgotten early, and is still noted under its origin.
    pub(crate) fn is_early(&self) -> bool {
        self.latest.iter().any(|(origin, _)| origin != all_of(origin.region()))
    }

    /// Returns the regions with forgotten records between `seen` and a time, with one bit for each id.
    pub(crate) fn unseen_regions(&self, seen: &Seen, until: Time) -> u64 {
        let unseen = self.latest.iter().filter(|(origin, time)| until.min(*time) > seen.at(*origin));
        unseen.fold(0, |regions, (origin, _)| regions | 1 << origin.region().number())
    }

    /// Returns what was forgotten without a trace.
    pub(crate) fn untraced(&self, Untraced { stamp, early, .. }: Untraced) -> Self {
        let limit = |origin: Origin| if origin == all_of(origin.region()) { stamp.time } else { stamp.time.min(early) };
        let latest = self.latest.with(|origin, time| Some(time.min(limit(origin))));
        Self { latest, lost: self.lost.min(stamp.time), ..*self }
    }

    /// As [`doubt`](Self::doubt), for keys whose values do not reach all regions.
    pub(crate) fn doubt_of_withheld(&self, seen: &Seen) -> Time {
        self.doubt_under(|of| if of == all_of(of.region()) { self.withheld } else { self.withheld_early }, seen)
    }

    fn doubt_under(&self, limit: impl Fn(Origin) -> Time, seen: &Seen) -> Time {
        let latest = self.latest.iter().map(|(origin, time)| (origin, time.min(limit(origin))));
        latest.filter(|(origin, time)| *time > seen.at(*origin)).map(|(_, time)| time).max().unwrap_or(Time::ZERO)
    }
}
