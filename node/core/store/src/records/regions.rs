//! Sets of regions, with one bit for each id.

use clock::RegionId;

/// Returns the bit of a region in a set of regions.
pub(crate) const fn bit(region: RegionId) -> u64 {
    1 << region.number()
}

/// Returns the regions of a set that has one bit for each id.
pub(crate) fn regions_in(regions: u64) -> impl Iterator<Item = RegionId> {
    let ids = 1..=regions.checked_ilog2().unwrap_or(0) as u8;
    ids.filter(move |id| regions >> id & 1 == 1).flat_map(RegionId::new)
}
