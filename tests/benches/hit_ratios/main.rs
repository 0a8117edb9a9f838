//! Replays traces against a node with `allkeys-s3fifo`, and draws its hit ratios beside Redis's policies and the
//! optimum.
//!
//! ```text
//! cargo bench -p meridian-tests --bench hit_ratios [-- FOLDER [NAME…]]
//! ```
//! Each `NAME.u32.zst` in the folder is a trace: the little-endian number of an object for each request.
//! `NAME.sizes.u32.zst` has their sizes. Three synthetic loads are always replayed. Each run has room for 1 % or 10 %
//! of the objects. With a folder, the bench writes `docs/hit_ratios.svg`. It needs `zstd`.
//!
//! LFU counts minutes, so a fast replay would be unfair to it. The policies of Redis run in the store, with a virtual
//! clock by which each trace takes an hour.
//!
//! With names of traces, it compares [sizes of values](sizes) instead. `VALKEY_SERVER=PATH` replaces redis-server.

mod plot;
mod sizes;
mod traces;

use std::{
    collections::BTreeSet,
    env, fs,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    path::Path,
};

use anyhow::{Result, ensure};
use clock::{Incarnation, Origin, RegionId, Time};
use meridian_tests::LoneNode;
use node_protocol::slot::Slot;
use node_store::{EvictionPolicy, Store, StoreOptions};
use redis::cmd;
use traces::Trace;

/// Reads through without a round trip after a miss.
const READ_THROUGH: &str = "if redis.call('TOUCH', KEYS[1]) == 1 then return 1 end \
                            redis.call('SETRANGE', KEYS[1], ARGV[1] - 1, 'v') return 0";
/// The size of each value if a trace has no sizes.
const VALUE_BYTES: u32 = 1_000;
const PIPELINE: usize = 2_000;
const REDIS: [EvictionPolicy; 2] = [EvictionPolicy::AllKeysLru, EvictionPolicy::AllKeysLfu];

fn main() -> Result<()> {
    let mut words = env::args().skip(1).filter(|argument| !argument.starts_with('-'));
    let (folder, names) = (words.next(), Vec::from_iter(words));
    let recorded = folder.as_deref().map(Path::new).map(traces::read).transpose()?.unwrap_or_default();
    if !names.is_empty() {
        return recorded.iter().filter(|trace| names.contains(&trace.name)).try_for_each(sizes::compare);
    }
    let mut rows = Vec::new();
    println!("{:<34}{:?}", "percent of hits", plot::SERIES);
    for trace in recorded.into_iter().chain(traces::synthetic()) {
        for percent in [1, 10] {
            let (room, name) = (trace.objects() * percent / 100, format!("{}, {percent} %", trace.name));
            let [lru, lfu] =
                REDIS.map(|policy| in_store(&trace, policy, |_| 1, |store| store.lock(0).census().values > room));
            let all = [lru, lfu, on_node(&trace, None, memory_for(&trace, room)?)?, optimum(&trace, room)];
            let (name, ratios) = rows.push_mut((name, all.map(|hits| share(&hits, |_| 1))));
            println!("{name:<34}{ratios:5.1?}");
            let Some(sizes) = &trace.sizes else { continue };
            let (limit, size) = (trace.bytes() * percent / 100, |request: usize| sizes[request]);
            let [lru, lfu] =
                REDIS.map(|policy| in_store(&trace, policy, size, |store| store.settings().used_bytes() > limit));
            let all = [lru, lfu, on_node(&trace, Some(sizes), limit)?];
            println!("{:<34}{:5.1?}", "  with sizes: requests", all.each_ref().map(|hits| share(hits, |_| 1)));
            println!("{:<34}{:5.1?}", "  with sizes: bytes", all.each_ref().map(|hits| share(hits, size)));
        }
    }
    if folder.is_some() {
        fs::write(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/hit_ratios.svg"), plot::draw(&rows))?;
    }
    Ok(())
}

/// Returns the percentage of hits, where each request has a weight.
fn share(hits: &[bool], weight: impl Fn(usize) -> u32) -> f64 {
    let sum = |all: bool| (0..hits.len()).filter(|at| all || hits[*at]).map(|at| f64::from(weight(at))).sum::<f64>();
    100.0 * sum(false) / sum(true)
}

/// Returns the `maxmemory` with room for this many objects.
fn memory_for(trace: &Trace, room: usize) -> Result<usize> {
    let store = store(EvictionPolicy::AllKeysS3Fifo);
    store.settings().set_max_memory(usize::MAX);
    for object in 0..trace.objects().min(3 * room + 20_000) {
        if object >= room {
            let oldest = store.address((object - room).to_string().as_bytes());
            store.lock(store.stripe_of(oldest.slot)).evict_one(Time::ZERO);
        }
        let (key, at) = (object.to_string(), store.address(object.to_string().as_bytes()));
        store.lock(store.stripe_of(at.slot)).write(at, key.as_bytes(), &[0; VALUE_BYTES as usize], None, Time::ZERO)?;
    }
    Ok(store.settings().used_bytes())
}

fn on_node(trace: &Trace, sizes: Option<&[u32]>, limit: usize) -> Result<Vec<bool>> {
    // At this speed, the markers of a tenth of a second would fill the smaller caches.
    let rest = "maxmemory_policy = 'allkeys-s3fifo'\ntombstone_budget = 0";
    let node = LoneNode::start(&[], &format!("[memory]\nmaxmemory = {limit}\n{rest}"))?;
    let script: String = cmd("SCRIPT").arg(("LOAD", READ_THROUGH)).query(&mut node.connect()?)?;
    let (mut stream, mut hits) = (BufReader::new(TcpStream::connect(("127.0.0.1", node.port))?), Vec::new());
    for objects in trace.requests.chunks(PIPELINE) {
        let mut requests = Vec::new();
        for (request, object) in (hits.len()..).zip(objects) {
            writeln!(requests, "EVALSHA {script} 1 {object} {}", sizes.map_or(VALUE_BYTES, |sizes| sizes[request]))?;
        }
        stream.get_mut().write_all(&requests)?;
        for reply in (&mut stream).lines().take(objects.len()) {
            let reply = reply?;
            ensure!(reply.starts_with(':'), "{reply}");
            hits.push(reply == ":1");
        }
    }
    Ok(hits)
}

fn in_store(
    trace: &Trace,
    policy: EvictionPolicy,
    size: impl Fn(usize) -> u32,
    is_full: impl Fn(&Store) -> bool,
) -> Vec<bool> {
    let store = store(policy);
    let read_through = |(request, object): (usize, &u32)| {
        let now = Time::from_unix_ms((request * 3_600_000 / trace.requests.len()) as u64);
        // All in one stripe, as Redis has one pool of candidates.
        let key = object.to_le_bytes();
        let at = store.address_in(Slot::new((object % 256) as u16).expect("there are more slots"), &key);
        let is_hit = store.lock(0).note_access(at, &key, now);
        if !is_hit {
            store.lock(0).write(at, &key, &vec![0; size(request) as usize], None, now).expect("the heap has room");
        }
        while is_full(&store) {
            store.lock(0).evict_one(now);
        }
        is_hit
    };
    trace.requests.iter().enumerate().map(read_through).collect()
}

fn store(policy: EvictionPolicy) -> Store {
    let origin = Origin::new(RegionId::MIN, Incarnation::FIRST);
    let store = Store::new(&StoreOptions {
        origin,
        start: Time::ZERO,
        peers: vec![],
        stripes: 64,
        log_records: 64,
        hash_seed: 1,
    });
    store.settings().set_policy(policy);
    store.settings().set_frontier(Time::MAX);
    store
}

/// Belady's rule: evicts the object whose next request is furthest away.
fn optimum(trace: &Trace, room: usize) -> Vec<bool> {
    let (mut next, mut upcoming) = (vec![0; trace.requests.len()], vec![usize::MAX; trace.objects()]);
    for (request, object) in trace.requests.iter().enumerate().rev() {
        next[request] = std::mem::replace(&mut upcoming[*object as usize], request);
    }
    let mut held = BTreeSet::new();
    let read_through = |(request, object): (usize, &u32)| {
        let is_hit = held.remove(&(request, *object));
        if held.len() >= room {
            held.pop_last();
        }
        held.insert((next[request], *object));
        is_hit
    };
    trace.requests.iter().enumerate().map(read_through).collect()
}
