//! Shared helpers of the store tests: short functions for regions and times, and feed items that own their bytes.

pub(crate) mod nodes;
pub(crate) mod parcel;
pub(crate) mod seeds;

use std::{collections::HashMap, sync::LazyLock, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};
use node_store::{Expiry, Store, StoreOptions};
use proptest::prelude::ProptestConfig;

/// The time at which the tests' clocks start: noon of some day, in milliseconds since the Unix epoch.
pub(crate) const START_MS: u64 = 1_800_000_000_000;

/// The seed for the hash of keys. With it, the keys of [`COLLIDING`] collide.
pub(crate) const HASH_SEED: u64 = 7;

/// Two keys of the slot of `{a}` with the same 32-bit hash. The log cannot distinguish them.
pub(crate) static COLLIDING: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
    let store = Store::new(&options(1, 1));
    let mut known = HashMap::new();
    let mut names = (0..).map(|number| format!("{{a}}{number}").into_bytes());
    // Among some hundred thousand keys, two have the same hash. Only the debug output of an address shows the hash.
    names
        .find_map(|name| known.insert(format!("{:?}", store.address(&name)), name.clone()).map(|other| [other, name]))
        .expect("two of the names collide")
});

/// Returns the region with this number.
pub(crate) fn region(id: u8) -> RegionId {
    RegionId::new(id).expect("tests use region ids from 1 to 63")
}

/// Returns the origin of a region in one of its incarnations.
pub(crate) fn origin(id: u8, incarnation: u16) -> Origin {
    Origin::new(region(id), Incarnation::new(incarnation))
}

/// Returns the time `ms` milliseconds after noon.
pub(crate) fn at_ms(ms: u64) -> Now {
    Now { wall: Time::from_unix_ms(START_MS + ms), monotonic: Duration::from_millis(ms) }
}

/// Returns the options for a store of region 1 that knows no other region.
pub(crate) fn options(stripes: usize, log_records: usize) -> StoreOptions {
    StoreOptions {
        origin: origin(1, 0),
        start: Time::ZERO,
        peers: Vec::new(),
        stripes,
        log_records,
        hash_seed: HASH_SEED,
    }
}

/// Writes a value as a client does.
pub(crate) fn write(store: &Store, key: &[u8], value: &[u8], expiry: Option<Expiry>, now: Now) -> Stamp {
    let at = store.address(key);
    store.lock(store.stripe_of(at.slot)).write(at, key, value, expiry, now.wall).expect("the heap has room")
}

/// Deletes a key as a client does.
pub(crate) fn delete(store: &Store, key: &[u8], now: Now) -> bool {
    let at = store.address(key);
    store.lock(store.stripe_of(at.slot)).delete(at, key, now.wall).expect("the heap has room")
}

/// Returns the stamp, value and expiry of a key, even if it has expired.
pub(crate) fn held(store: &Store, key: &[u8]) -> Option<(Stamp, Vec<u8>, Option<Expiry>)> {
    let at = store.address(key);
    let mut stripe = store.lock(store.stripe_of(at.slot));
    let found = stripe.peek(at, key, Time::ZERO)?;
    Some((found.stamp, found.value.to_vec(), found.expiry))
}

/// Returns the settings of a property with long cases. A quick run tries a tenth of them.
pub(crate) fn sampled() -> ProptestConfig {
    ProptestConfig::with_cases(seeds::variable("PROPTEST_CASES").unwrap_or(256_u32.div_ceil(seeds::sample())))
}
