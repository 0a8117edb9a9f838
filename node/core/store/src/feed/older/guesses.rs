//! What a source is taken to have forgotten and had, if it sends a slot whole and does not say so.

use clock::{Stamp, Time};

use crate::{
    progress::{Forgotten, Known, Seen, all_of},
    records::regions_in,
};

/// Returns what a node before 0.3.0 may have forgotten: all that it has `seen`, up to its floor.
pub(crate) fn forgotten(floor: Stamp, seen: &Seen) -> Forgotten {
    let times = seen.iter().chain([(floor.origin, floor.time)]).filter(|(_, time)| *time > Time::ZERO);
    let latest = times.map(|(origin, time)| (all_of(origin.region()), time.min(floor.time))).collect();
    Forgotten { latest, withheld: floor.time, withheld_early: floor.time, regions: u64::MAX, lost: floor.time }
}

/// Returns what a node before 0.4.0 may have had: everything of the regions that it names.
pub(crate) fn had(forgotten: &Forgotten) -> Known {
    let mut known = Known::default();
    regions_in(forgotten.regions).for_each(|region| known.note(region, Time::MAX, false));
    known
}
