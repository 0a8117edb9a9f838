//! Everything has a bound.
//!
//! Nothing may queue without a limit. The bytes in flight on a stream never exceed its window and the batch that filled
//! it, whatever the other end does.

use geo_link_core::link::Branch;
use node_store::{Feed, FeedItem, OwnedItem, Polled};

use super::World;
use crate::{
    names::{SLOTS, slot},
    region::Process,
};

/// The window of a stream: how many bytes may be in flight before the peer has applied them.
pub(in crate::world) const WINDOW_BYTES: usize = 4 * 1024;
/// The approximate size of the items in a batch.
pub(in crate::world) const BATCH_BYTES: usize = 1_024;
/// How much larger a batch may be, because of what its region has seen, and of its last run. That may be all of a slot,
/// with about 100 keys.
const BATCH_MORE: usize = 6 * 1_024;
/// The same in a world with collections or patterns, where the last run has a piece of each one in its slot.
const PIECES_MORE: usize = 64 * 1_024;

impl World {
    pub(super) fn check_bounds(&self) -> Result<(), String> {
        let streams = self.outgoing.values().map(|end| &end.stream.sender);
        let branches = self.splits.values().flat_map(|split| split.split.branches().map(Branch::sender));
        let mut in_flight = streams.chain(branches).map(|sender| (sender.in_flight_bytes(), sender.newest_bytes()));
        let more = if self.options.has_collections || self.options.has_patterns { PIECES_MORE } else { BATCH_MORE };
        // A batch may have a section of each of the two stripes before its body, and each is like two batches.
        let more = if self.options.has_sections { more + 2 * (2 * BATCH_BYTES + more) } else { more };
        let [window, more] = [WINDOW_BYTES, more].map(|bytes| self.options.crowded(bytes));
        let is_over = |all: usize, more: usize| all > window + BATCH_BYTES + more;
        let is_too_much = |all| is_over(all, more) && is_over(all, self.largest_stripe_bytes());
        match in_flight.find(|(all, newest)| all - newest >= window || is_too_much(*all)) {
            Some((all, newest)) => {
                Err(format!("{all} bytes are in flight on one stream, {newest} in its last batches"))
            }
            None => Ok(()),
        }
    }

    /// Returns what a whole copy of the fullest stripe takes. A feed sends that much in one visit, since a world has
    /// fewer records than the limit of a visit.
    fn largest_stripe_bytes(&self) -> usize {
        let processes = self.regions.iter().flat_map(|region| &region.processes);
        let bytes = |(process, stripe): (&Process, usize)| {
            let (store, mut bytes) = (&process.store, 0);
            let slots = (0..SLOTS).map(slot).filter(|slot| store.stripe_of(*slot) == stripe);
            let mut feed = Feed::of_snapshot(store, slots.collect());
            let mut count = |item: &FeedItem<'_>| {
                bytes += OwnedItem::of(item).bytes();
                1
            };
            while feed.poll(store, process.clock.at(self.now), usize::MAX, &mut count) == Polled::More {}
            bytes
        };
        let stripes = processes.flat_map(|process| (0..process.store.stripes()).map(move |stripe| (process, stripe)));
        stripes.map(bytes).max().unwrap_or(0)
    }
}
