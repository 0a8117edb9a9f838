//! After a forced move, all regions end with what the new home has, whatever the former one writes.

use node_store::{Prefixes, Rule, Store};
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_pcg::Pcg64Mcg;

use crate::support::{
    at_ms,
    nodes::{Link, forget_early, node, replica_of, run, settle, settle_and_ask, tend},
    region,
    seeds::{sample, variable},
};

/// For each type its writes, and the command that reads it. `#` stands for the number of the turn.
const TYPES: [(&[&str], &str); 7] = [
    (&["SET k #", "SET k # PX 900000", "SET k # NX"], "GET k"),
    (&["INCR k", "INCRBY k #", "SET k #"], "GET k"),
    (&["SETBIT k # 1", "APPEND k x", "SET k y"], "BITCOUNT k"),
    (&["HSET k # 1", "HSET k a #", "HDEL k a", "HINCRBY k n 1"], "HGETALL k"),
    (&["RPUSH k #", "LPUSH k #", "LPOP k"], "LRANGE k 0 -1"),
    (&["ZADD k # #", "ZPOPMIN k", "ZINCRBY k 1 a"], "ZRANGE k 0 -1 WITHSCORES"),
    (&["XADD k * n #", "XTRIM k MAXLEN 1"], "XRANGE k - +"),
];
const OF_ANY_TYPE: [&str; 3] = ["DEL k", "PEXPIRE k 800000", "PERSIST k"];
const KEYS: usize = 4 * TYPES.len();

#[test]
fn former_home_overwrites_nothing() {
    let first = variable("MERIDIAN_TEST_SEED").unwrap_or(0);
    for seed in first..first + variable("MERIDIAN_TEST_SEEDS").unwrap_or(200 / u64::from(sample())) {
        let random = &mut Pcg64Mcg::seed_from_u64(seed);
        let log_records = [64, 10_000][random.random_range(0..2)];
        let stores @ [former, home, _] = &[1, 2, 3].map(|id| node(id, 3, log_records));
        // It gets the writes of whichever region is the home by right.
        let alone = node(4, 1, 64);
        let write = |random: &mut Pcg64Mcg, at: &[&Store], ms: u64| {
            let key = random.random_range(0..KEYS);
            let lines = if random.random_ratio(1, 4) { &OF_ANY_TYPE[..] } else { TYPES[key % TYPES.len()].0 };
            let line = named(lines.choose(random).unwrap(), key)
                .replace('#', &ms.to_string())
                .replace('*', &format!("{ms}-1"));
            at.iter().for_each(|store| _ = run(store, &line, ms));
        };
        (1..100).for_each(|ms| write(random, &[former, &alone], ms));
        settle(&stores.each_ref(), 100);
        let rule = Rule { deposed: Some([1, 3].map(|id| (region(id), at_ms(200).wall)).into()), ..Rule::DEFAULT };
        home.set_prefixes(Prefixes { rules: [("", rule)].into_iter().collect(), checksum: 0 });
        for ms in (300..3_300).step_by(10) {
            match random.random_range(0..20) {
                0 if ms > 1_000 => {
                    let (from, step) = (random.random_range(0..3), random.random_range(1..3));
                    Link::new(&stores[from], &stores[(from + step) % 3], ms).flow(ms);
                }
                1 => stores.iter().for_each(|store| tend(store, ms)),
                2..11 => write(random, &[former], ms),
                _ => write(random, &[home, &alone], ms),
            }
        }
        let (ms, copy) = (settle_and_ask(&stores.each_ref(), 4_000), replica_of(home));
        Link::new(home, &copy, ms).flow(ms);
        for key in 0..KEYS {
            let state =
                |store| [TYPES[key % TYPES.len()].1, "PEXPIRETIME k"].map(|line| read(store, &named(line, key), ms));
            for (place, store) in stores.iter().chain([&copy]).enumerate() {
                assert_eq!(state(store), state(&alone), "MERIDIAN_TEST_SEED={seed}: key {key} at {place}");
            }
        }
    }
}

#[test]
fn counter_takes_no_expiry_that_the_former_home_gives_its_base() {
    let stores @ [former, home] = &[1, 2].map(|id| node(id, 2, 64));
    let rule = Rule { deposed: Some([(region(1), at_ms(200).wall)].into()), ..Rule::DEFAULT };
    home.set_prefixes(Prefixes { rules: [("", rule)].into_iter().collect(), checksum: 0 });
    run(home, "SET k 1", 300);
    Link::new(home, former, 310).flow(310);
    run(home, "INCR k", 320);
    // The floor makes the former home send the slot whole.
    run(former, "DEL {k}other", 325);
    forget_early(former, 325);
    run(former, "PEXPIRE k 800000", 330);
    Link::new(former, home, 340).flow(340);
    let ms = settle_and_ask(&stores.each_ref(), 400);
    for store in stores {
        assert_eq!(["GET k", "PEXPIRETIME k"].map(|line| run(store, line, ms).concat()), ["2", ":-1"]);
    }
}

fn named(line: &str, key: usize) -> String {
    line.replacen(" k", &format!(" {{k}}{key}"), 1)
}

/// The fields of a hash have no order.
fn read(store: &Store, line: &str, ms: u64) -> Vec<Vec<String>> {
    let mut pairs: Vec<_> = run(store, line, ms).chunks(2).map(<[_]>::to_vec).collect();
    pairs.sort_by_key(|pair| line.starts_with("HGETALL").then(|| pair[0].clone()));
    pairs
}
