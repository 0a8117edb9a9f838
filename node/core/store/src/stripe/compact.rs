//! Compaction: empties sparse pages of the heap, so that their memory can be released.
//!
//! An eviction or a delete frees one entry and leaves a hole in a page, which the next entry of that size fills. When
//! the sizes in use change, nothing fills these holes, and memory stays tied to sizes that are not written any more.
//! Since a table's handle is the only one to its block, an entry can be moved: its key leads to the place of the
//! handle.
//!
//! Pages and large entries leave the same kind of holes in the memory of the allocator, and moving them helps in the
//! same way. No handle changes in that case.

use node_protocol::slot::Slot;

use super::Stripe;
use crate::{memory::Entry, records::KeyHash};

impl Stripe {
    /// Empties one sparse page of the heap, if there is one that is worth it. Returns whether there was; then there may
    /// be more.
    ///
    /// Moves at most one page of entries, 16 KiB. No readable data changes.
    pub fn compact(&mut self) -> bool {
        let Self { heap, tables, slots, hasher, .. } = self;
        heap.compact(|heap, old, new| {
            let key = Entry::at(heap, new).key();
            tables[slots.index(Slot::of(key))].exchange(KeyHash::of(hasher, key), old, new);
        })
    }

    /// Moves about `bytes_max` bytes of the heap to other places in memory, so that the allocator can release the
    /// memory that they leave. Successive calls cycle through the whole heap. No readable data changes.
    pub fn renew(&mut self, bytes_max: usize) {
        self.heap.renew(bytes_max);
    }
}

#[cfg(test)]
mod tests {
    use clock::{Incarnation, Origin, RegionId, Time};

    use crate::{Store, StoreOptions};

    const NOON: Time = Time::from_unix_ms(1_800_000_000_000);

    #[test]
    fn moved_entries_are_found_and_their_memory_is_released() {
        let origin = Origin::new(RegionId::MIN, Incarnation::FIRST);
        let options =
            StoreOptions { origin, start: Time::ZERO, peers: Vec::new(), stripes: 1, log_records: 1_024, hash_seed: 7 };
        let store = Store::new(&options);
        let mut stripe = store.lock(0);
        let keys: Vec<_> = (0..50_000).map(|number| format!("{{{}}}:{number}", number % 100).into_bytes()).collect();
        for key in &keys {
            stripe.write(store.address(key), key, key, None, NOON).unwrap();
        }
        for (number, key) in keys.iter().enumerate().filter(|(number, _)| number % 10 != 0) {
            // A size that was not in use before.
            stripe.write(store.address(key), key, &vec![7; 200 + number % 7], None, NOON).unwrap();
        }
        let (used, before) = (stripe.used_bytes(), stripe.idle_bytes());
        while stripe.compact() {
            stripe.renew(100_000);
        }
        assert_eq!(stripe.used_bytes(), used);
        assert!(stripe.idle_bytes() < before / 4, "{} of {before} bytes are left", stripe.idle_bytes());
        for (number, key) in keys.iter().enumerate() {
            let found = stripe.read(store.address(key), key, NOON).expect("the key exists").value;
            let is_as_written = if number % 10 == 0 { found == key } else { found == vec![7; 200 + number % 7] };
            assert!(is_as_written, "{number}");
        }
    }
}
