//! Measures the memory of an entry beyond its bytes: fills a store with 5 million keys of 16 bytes and values of 32 or
//! 100, and reads from the system how much the process grew.
//!
//! `cargo bench -p meridian-store --bench memory` prints the resident bytes per entry beyond key and
//! value, and their parts, without and with an expiry on every key, and for tombstones.
//! `KEYS=1000000` in the environment sets another number of keys.

use std::{env, fs, io, process::Command};

use clock::{Incarnation, Origin, RegionId, Time};
use mimalloc::MiMalloc;
use node_store::{Expiry, Store, StoreOptions};

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

const KEYS: usize = 5_000_000;
const KEY_BYTES: usize = 16;
/// The bytes of a value, and whether it expires. Without bytes the key is deleted.
const CASES: [(usize, bool); 4] = [(32, false), (100, false), (100, true), (0, false)];
/// Tells a child process the index of its case.
const CASE: &str = "CASE";
/// The defaults of the product.
const STRIPES: usize = 64;
const LOG_RECORDS: usize = 1 << 20;
const NOON: Time = Time::from_unix_ms(1_800_000_000_000);

fn main() -> io::Result<()> {
    let keys = env::var("KEYS").ok().and_then(|keys| keys.parse().ok()).unwrap_or(KEYS);
    if let Some(case) = env::var(CASE).ok().and_then(|case| CASES.get(case.parse::<usize>().ok()?)) {
        return measure(keys, *case);
    }
    // Each case runs in its own process, because an allocator keeps freed memory.
    for case in 0..CASES.len() {
        Command::new(env::current_exe()?).env(CASE, case.to_string()).status()?;
    }
    Ok(())
}

fn measure(keys: usize, (length, expires): (usize, bool)) -> io::Result<()> {
    let payload = (KEY_BYTES + length) as f64;
    let before = resident_bytes()?;
    let store = fill(keys, length, expires);
    let grown = resident_bytes()?.saturating_sub(before);
    let per_entry = |bytes: usize| bytes as f64 / keys as f64;
    let overhead = per_entry(grown) - payload;
    let (mut used, mut idle, mut log) = (0, 0, 0);
    for index in 0..store.stripes() {
        let stripe = store.lock(index);
        used += stripe.used_bytes();
        idle += stripe.idle_bytes();
        log += stripe.log_bytes();
    }
    let entries = store.lock(0).entries_bytes();
    let census = store.lock(0).census();
    let entries_there = census.values + census.tombstones;
    let block = entries as f64 / entries_there as f64;
    let header = if expires { 20.0 } else { 16.0 };
    let kind = if length == 0 { "tombstones".to_owned() } else { format!("values of {length} bytes") };
    println!("{keys} {kind}{}", if expires { ", each with an expiry" } else { "" });
    println!("  resident beyond key and value  {overhead:6.2} bytes per entry");
    println!("    header                       {header:6.2}");
    println!("    rounding to a size class     {:6.2}", block - header - payload);
    println!("    table, queue of tombstones   {:6.2}", per_entry(used) - block);
    println!("    room in pages                {:6.2}", per_entry(idle));
    println!("    ring of the log              {:6.2}", per_entry(log));
    println!("    rest                         {:6.2}", per_entry(grown) - per_entry(used + idle + log));
    Ok(())
}

fn fill(keys: usize, length: usize, expires: bool) -> Store {
    let origin = Origin::new(RegionId::MIN, Incarnation::FIRST);
    let options = StoreOptions {
        origin,
        start: NOON,
        peers: Vec::new(),
        stripes: STRIPES,
        log_records: LOG_RECORDS,
        hash_seed: 7,
    };
    let store = Store::new(&options);
    store.settings().set_tombstone_budget(usize::MAX);
    let (value, expiry) = (vec![b'v'; length], expires.then(|| Expiry::at_unix_ms(NOON.unix_ms() + 3_600_000)));
    for number in 0..keys {
        let key = format!("key:{number:012}");
        let at = store.address(key.as_bytes());
        let mut stripe = store.lock(store.stripe_of(at.slot));
        let written = match length {
            0 => stripe.delete(at, key.as_bytes(), NOON).map(drop),
            _ => stripe.write(at, key.as_bytes(), &value, expiry, NOON).map(drop),
        };
        written.expect("the heap has room for all entries");
    }
    store
}

/// Returns the resident memory of the process, in bytes.
fn resident_bytes() -> io::Result<usize> {
    // proc(5): the second number of statm is the resident set, in pages.
    const PAGE_BYTES: usize = 4_096;
    let statm = fs::read_to_string("/proc/self/statm")?;
    let pages = statm.split_whitespace().nth(1).and_then(|pages| pages.parse::<usize>().ok());
    pages.map(|pages| pages * PAGE_BYTES).ok_or_else(|| io::Error::other("statm contains no resident set"))
}
