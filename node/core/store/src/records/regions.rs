//! Sets of regions, with one bit for each id.

use clock::RegionId;

/// Returns the bit of a region in a set of regions.
pub(crate) const fn bit(region: RegionId) -> u64 {
    1 << region.number()
}

/// In the regions for which an untraced floor counts: a record was forgotten early without a trace. No region has this bit.
pub(crate) const EARLY: u64 = 1;
