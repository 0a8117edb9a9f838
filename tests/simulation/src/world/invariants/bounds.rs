//! Everything has a bound.
//!
//! Nothing may queue without a limit. The bytes in flight on a stream never exceed its window and the batch that filled
//! it, whatever the other end does.

use geo_link_core::link::Branch;

use super::World;

/// The window of a stream: how many bytes may be in flight before the peer has applied them.
pub(in crate::world) const WINDOW_BYTES: usize = 4 * 1024;
/// The approximate size of the items in a batch.
pub(in crate::world) const BATCH_BYTES: usize = 1_024;
/// How much larger a batch may be, because of its last record, the end of a scan, and what its region has seen.
const BATCH_MORE: usize = 2 * 1_024;

impl World {
    pub(super) fn check_bounds(&self) -> Result<(), String> {
        let streams = self.outgoing.values().map(|end| &end.stream.sender);
        let branches = self.splits.values().flat_map(|split| split.split.branches().map(Branch::sender));
        let mut in_flight = streams.chain(branches).map(|sender| (sender.in_flight_bytes(), sender.newest_bytes()));
        match in_flight
            .find(|(all, newest)| all - newest >= WINDOW_BYTES || *all > WINDOW_BYTES + BATCH_BYTES + BATCH_MORE)
        {
            Some((all, newest)) => {
                Err(format!("{all} bytes are in flight on one stream, {newest} in its last batches"))
            }
            None => Ok(()),
        }
    }
}
