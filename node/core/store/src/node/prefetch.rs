//! Prefetching: loads what the next commands are about to read into the processor's cache, for several keys at once.
//!
//! A command on a key that is not in the cache waits for memory four times, since each load tells where the next one
//! is: the table of the slot, its line, the page, the entry. If commands arrive in a pipeline, or one command names
//! several keys, the next keys are known in advance. So they are looked up together, one step for all keys before the
//! next step for any, and the processor waits for all loads of a step as long as for one. Taking a lock would wait for
//! the loads before it, so the stripes are locked first. They are free again while the entries arrive.
//!
//! Prefetching is only a hint. It changes nothing, and an entry may be gone when its command runs.

use std::sync::MutexGuard;

use node_protocol::limits::PREFETCHED_KEYS;

use super::Store;
use crate::{
    limits::{PREFETCH_FROM_BYTES, STRIPES_MAX},
    records::Address,
    stripe::Stripe,
};

impl Store {
    /// Returns whether prefetching these keys pays off. It does not if the store fits into the cache, or if they are
    /// one key.
    #[inline]
    pub fn gains_by_prefetch(&self, keys: &[Address]) -> bool {
        matches!(keys, [first, .., last] if first != last) && self.settings().used_bytes() >= PREFETCH_FROM_BYTES
    }

    /// Loads the entries of the first [`PREFETCHED_KEYS`] keys. Skips stripes that are locked.
    pub fn prefetch(&self, keys: &[Address]) {
        let mut guards: [Option<MutexGuard<'_, Stripe>>; PREFETCHED_KEYS] = [const { None }; _];
        // For each stripe, the place of its first key.
        let (mut firsts, mut stripes) = ([u8::MAX; STRIPES_MAX], [None; PREFETCHED_KEYS]);
        for (place, (at, guard)) in keys.iter().zip(&mut guards).enumerate() {
            let index = self.stripe_of(at.slot) % STRIPES_MAX;
            stripes[place] = match stripes.get(usize::from(firsts[index])) {
                Some(first) => *first,
                None => {
                    firsts[index] = place as u8;
                    self.stripes[index].0.try_lock().ok().map(|free| &**guard.insert(free))
                }
            };
        }
        prefetch_in(&stripes, keys);
    }
}

/// Loads the entries of keys, each from the locked stripe at its index.
pub(crate) fn prefetch_in(stripes: &[Option<&Stripe>; PREFETCHED_KEYS], keys: &[Address]) {
    let (mut tables, mut entries) = ([None; PREFETCHED_KEYS], [None; PREFETCHED_KEYS]);
    for ((stripe, at), table) in stripes.iter().zip(keys).zip(&mut tables) {
        let Some(stripe) = stripe else { continue };
        table.insert((stripe.table(at.slot), &stripe.heap)).0.prefetch_buckets(at.hash);
    }
    for ((table, at), entry) in tables.iter().zip(keys).zip(&mut entries) {
        if let Some((table, heap)) = *table
            && let Some(handle) = table.guess(at.hash)
        {
            heap.prefetch_page(handle);
            *entry = Some((heap, handle));
        }
    }
    entries.iter().flatten().for_each(|(heap, handle)| heap.prefetch(*handle));
}

#[cfg(test)]
mod tests {
    use clock::{Incarnation, Origin, RegionId, Stamp, Time};
    use node_protocol::limits::PREFETCHED_KEYS;

    use crate::{Record, Seen, State, Store, StoreOptions, limits::PREFETCH_FROM_BYTES};

    fn store(bytes: usize) -> Store {
        const VALUE: &[u8] = &[0; 1_000];
        let origin = Origin::new(RegionId::new(1).unwrap(), Incarnation::new(1));
        let options =
            StoreOptions { origin, start: Time::ZERO, peers: Vec::new(), stripes: 4, log_records: 64, hash_seed: 1 };
        let store = Store::new(&options);
        for number in 1..=bytes / VALUE.len() {
            let (key, time) = (number.to_string(), Time::from_ntp64(number as u64));
            let at = store.address(key.as_bytes());
            let state = State::Value { bytes: VALUE, expiry: None };
            let record = Record { key: key.as_bytes(), stamp: Stamp { time, origin }, state };
            store.lock(store.stripe_of(at.slot)).apply(at, &record, &Seen::new(), Time::ZERO).unwrap();
        }
        store
    }

    #[test]
    fn prefetching_covers_present_and_absent_keys_and_changes_nothing() {
        let store = store(PREFETCH_FROM_BYTES);
        let before = (store.counters(), store.census());
        let keys: Vec<_> =
            (1..100).chain(5_000..5_100).map(|number: usize| store.address(number.to_string().as_bytes())).collect();
        keys.windows(PREFETCHED_KEYS + 1).for_each(|keys| store.prefetch(keys));
        // A locked stripe is skipped without waiting.
        let held = store.lock(0);
        store.prefetch(&keys);
        drop(held);
        assert_eq!((store.counters(), store.census()), before);
    }

    #[test]
    fn nothing_is_prefetched_without_a_benefit() {
        let (small, large) = (store(1_000), store(PREFETCH_FROM_BYTES));
        let [one, two] = [b"1", b"2"].map(|key| large.address(key));
        assert!(large.gains_by_prefetch(&[one, two]) && !small.gains_by_prefetch(&[one, two]));
        assert!(!large.gains_by_prefetch(&[one, one]) && !large.gains_by_prefetch(&[one]));
    }
}
