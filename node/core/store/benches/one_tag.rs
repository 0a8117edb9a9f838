//! Measures how long the slowest write and the slowest delete of many keys with one hash tag block the other clients of
//! the stripe.
//!
//! `cargo bench -p meridian-store --bench one_tag` writes a million keys of one slot, reads them in another order
//! and deletes them. For each operation it prints the mean, the 99.9th percentile and the longest time. If a table
//! moves its entries, that shows in the last column. `KEYS=100000` in the environment sets another number of keys.

#![allow(clippy::disallowed_methods, reason = "it measures time")]

use std::{
    env,
    time::{Duration, Instant},
};

use clock::{Incarnation, Origin, RegionId, Time};
use mimalloc::MiMalloc;
use node_store::{Store, StoreOptions};
use rand::{SeedableRng, seq::SliceRandom};
use rand_pcg::Pcg64Mcg;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

const KEYS: usize = 1_000_000;
const VALUE: [u8; 100] = [b'v'; 100];
const NOON: Time = Time::from_unix_ms(1_800_000_000_000);

fn main() {
    let count = env::var("KEYS").ok().and_then(|keys| keys.parse().ok()).unwrap_or(KEYS);
    let origin = Origin::new(RegionId::MIN, Incarnation::FIRST);
    let options = StoreOptions {
        origin,
        start: NOON,
        peers: vec![RegionId::MAX],
        stripes: 64,
        log_records: 1 << 20,
        hash_seed: 7,
    };
    let store = Store::new(&options);
    let mut keys: Vec<String> = (0..count).map(|number| format!("{{tag}}{number:011}")).collect();
    println!("{count} keys of one slot  {:>10} {:>10} {:>10}", "mean", "p99.9", "longest");
    measure("write", &keys, |key| {
        let at = store.address(key);
        store.lock(store.stripe_of(at.slot)).write(at, key, &VALUE, None, NOON).expect("the heap has room");
    });
    keys.shuffle(&mut Pcg64Mcg::seed_from_u64(7));
    measure("read", &keys, |key| {
        let at = store.address(key);
        assert!(store.lock(store.stripe_of(at.slot)).read(at, key, NOON).is_some());
    });
    // All regions count as having seen these keys, so that deletes leave no tombstones.
    store.settings().set_frontier(NOON.after(Duration::from_secs(60)));
    measure("delete", &keys, |key| {
        let at = store.address(key);
        store.lock(store.stripe_of(at.slot)).delete(at, key, NOON).expect("the heap has room");
    });
}

fn measure(what: &str, keys: &[String], mut act: impl FnMut(&[u8])) {
    let mut times: Vec<Duration> = keys
        .iter()
        .map(|key| {
            let began = Instant::now();
            act(key.as_bytes());
            began.elapsed()
        })
        .collect();
    let mean = times.iter().sum::<Duration>() / times.len() as u32;
    times.sort_unstable();
    let at = |share: f64| times[((times.len() - 1) as f64 * share) as usize];
    println!("  {what:20} {mean:>12.2?} {:>10.2?} {:>10.2?}", at(0.999), at(1.0));
}
