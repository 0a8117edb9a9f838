//! Sets of regions, with one bit for each id.

use clock::{Origin, RegionId};

/// Returns the bit of a region in a set of regions.
pub(crate) const fn bit(region: RegionId) -> u64 {
    1 << region.number()
}

/// Returns the regions of some origins, with one bit for each id.
pub(crate) fn regions_of(origins: impl Iterator<Item = Origin>) -> u64 {
    origins.fold(0, |regions, origin| regions | bit(origin.region()))
}

/// Returns the regions of a set that has one bit for each id.
pub(crate) fn regions_in(regions: u64) -> impl Iterator<Item = RegionId> {
    let ids = 1..=regions.checked_ilog2().unwrap_or(0) as u8;
    ids.filter(move |id| regions >> id & 1 == 1).flat_map(RegionId::new)
}
