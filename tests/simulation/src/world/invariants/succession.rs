//! A primary stamps above every watermark that other regions have of its predecessors in the slot.
//!
//! That holds as long as clocks differ by no more than the allowed drift.

use super::World;
use crate::region::Written;

impl World {
    pub(super) fn check_succession(&self, (region, index): (usize, usize), written: &Written) -> Result<(), String> {
        let Written { key, stamp, address: at, .. } = written;
        let writer = &self.regions[region].processes[index];
        // A write without a lease is not acknowledged, and may be that of a predecessor.
        if self.has_jumps
            || stamp.origin != writer.store.origin()
            || !writer.has_lease(writer.clock.at(self.now).monotonic)
        {
            return Ok(());
        }
        let others = self.regions.iter().enumerate().filter(|(place, _)| *place != region);
        for process in others.flat_map(|(_, other)| &other.processes).filter(|process| process.speaks.is_some()) {
            let stripe = process.store.lock(process.store.stripe_of(at.slot));
            let mut of_region = stripe.seen().origins().filter(|origin| origin.region() == stamp.origin.region());
            if let Some(origin) = of_region.find(|origin| stripe.seen().at(at.slot, *origin) >= stamp.time) {
                return Err(format!("{stamp:?} of {key} lies under what {} has seen of {origin}", process.label()));
            }
        }
        Ok(())
    }
}
