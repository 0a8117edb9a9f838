//! What has read a key removes only what it has read.

use node_store::{Sabotage, Store, Vocabulary};
use rand::RngExt;

use super::{
    agreed,
    regions::{Nodes, Regions},
    regions_with,
};
use crate::support::{
    at_ms,
    nodes::{Link, fill, read, run, settle, transact},
    seeds::{sample, variable},
};

#[test]
fn write_that_a_reader_has_not_got_outlasts_its_removal() {
    for (before, write, removal, look, left) in [
        ("INCRBY k 5", "INCRBY k 2", &["GETDEL k"][..], "GET k", "2"),
        ("SET k 5", "INCRBY k 2", &["GETDEL k"], "GET k", "2"),
        ("INCRBY k 5", "INCRBY k 2", &["GETSET k 0"], "GET k", "2"),
        ("INCRBY k 5", "INCRBY k 2", &["GET k", "SET k 0"], "GET k", "2"),
        ("INCRBY k 5", "INCRBY k 2", &["GET k", "SET k 0 EX 900"], "GET k", "2"),
        ("INCRBY k 5", "INCRBY k 2", &["GET k", "SETEX k 900 0"], "GET k", "2"),
        ("INCRBYFLOAT k 0.1", "INCRBYFLOAT k 0.2", &["GET k", "DEL k"], "GET k", "0.2"),
        ("SET k old", "SET k new", &["GETDEL k"], "GET k", "new"),
        ("SET k old", "SET k new", &["DELEX k IFEQ old"], "GET k", "new"),
        ("HINCRBY k n 5", "HINCRBY k n 2", &["HGETALL k", "DEL k"], "HGETALL k", "n 2"),
        ("HSET k f old", "HSET k f new", &["HGETALL k", "DEL k"], "HGETALL k", "f new"),
        ("HSET k f old", "HSET k f new", &["HGETDEL k FIELDS 1 f"], "HGETALL k", "f new"),
        ("HSET k f old", "HSET k g new", &["RENAME k other"], "HGETALL k", "g new"),
        ("RPUSH k old", "RPUSH k new", &["LRANGE k 0 -1", "DEL k"], "LRANGE k 0 -1", "new"),
        ("EXISTS k", "RPUSH k new", &["LRANGE k 0 -1", "DEL k"], "LRANGE k 0 -1", "new"),
        ("SADD k old again", "SADD k again", &["SMEMBERS k", "DEL k"], "SMEMBERS k", "again"),
        ("SADD k again", "SADD k again", &["SPOP k"], "SMEMBERS k", "again"),
        ("ZINCRBY k 5 m", "ZINCRBY k 2 m", &["ZPOPMIN k"], "ZSCORE k m", "2"),
        ("ZADD k 5 m", "ZADD k 2 m", &["ZRANGE k 0 -1", "ZREMRANGEBYRANK k 0 -1"], "ZSCORE k m", "2"),
        ("XADD k * a 1", "XADD k * a 2", &["XRANGE k - +", "DEL k"], "XLEN k", ":1"),
        ("PFADD k a b", "PFADD k c", &["PFCOUNT k", "DEL k"], "PFCOUNT k", ":1"),
        ("SETBIT k 1 1", "SETBIT k 2 1", &["BITCOUNT k", "DEL k"], "BITPOS k 1", ":2"),
    ] {
        let regions = regions_with(&[before]);
        run(&regions[0], write, 5);
        transact(&regions[1], removal, 20);
        assert_eq!(agreed(&regions, look, 30), left, "{write} and {removal:?}");
    }
}

#[test]
fn blind_delete_ends_all_earlier_writes() {
    for removal in [&["DEL k"][..], &["EXISTS k", "DEL k"], &["DEL k", "LLEN k"], &["LLEN other", "DEL k"]] {
        let regions = regions_with(&["RPUSH k old"]);
        run(&regions[0], "RPUSH k new", 10);
        transact(&regions[1], removal, 20);
        assert_eq!(agreed(&regions, "EXISTS k", 30), ":0", "{removal:?}");
    }
}

#[test]
fn two_regions_that_take_the_same_sum_take_it_once() {
    let regions = regions_with(&["INCRBY k 5"]);
    assert_eq!(regions.each_ref().map(|store| run(store, "GETDEL k", 10)), [["5"]; 2]);
    run(&regions[0], "INCR k", 11);
    assert_eq!(agreed(&regions, "GET k", 30), "1");
}

#[test]
fn large_list_that_is_renamed_leaves_the_elements_that_have_not_arrived() {
    let regions = regions_with(&[&format!("RPUSH {{t}}k{}", " old".repeat(1_000))]);
    run(&regions[0], "RPUSH {t}k new", 10);
    run(&regions[1], "RPUSH {t}k own", 11);
    run(&regions[1], "RENAME {t}k {t}taken", 20);
    assert_eq!([agreed(&regions, "LRANGE {t}k 0 -1", 30), agreed(&regions, "LLEN {t}taken", 40)], ["new", ":1001"]);
}

#[test]
fn delete_after_a_miss_ends_the_fills_of_other_regions() {
    let regions = regions_with(&[]);
    fill(&regions[0], b"k", 10);
    transact(&regions[1], &["GET k", "DEL k"], 20);
    settle(&regions.each_ref(), 30);
    assert_eq!(read(&regions[0], b"k", 40), None);
}

#[test]
fn reset_takes_a_later_increment_only_if_that_is_united_too_early() {
    for (broken, left) in [(None, "102"), (Some(Sabotage::EarlyFold), "100")] {
        let regions @ [us, eu] = &regions_with(&["INCR k"]);
        broken.into_iter().for_each(|rule| us.settings().sabotage(rule));
        run(eu, "SET k 100", 50);
        run(us, "INCRBY k 2", 100);
        assert_eq!(agreed(regions, "GET k", 200), left);
    }
}

#[test]
fn trim_up_to_an_entry_that_was_read_leaves_the_entries_that_came_later() {
    for arrives_before_the_trim in [false, true] {
        let regions @ [us, eu] = &regions_with(&[]);
        run(us, "XADD k * from us", 10);
        let (first, last) = (run(eu, "XADD k * from eu", 20), run(eu, "XADD k * from eu", 21));
        assert_eq!(run(eu, "XRANGE k - + COUNT 1", 22)[0], first[0]);
        if arrives_before_the_trim {
            Link::new(us, eu, 23).flow(23);
            // These readers do not get the late entry.
            ["XREVRANGE k + - COUNT 1", "XREAD STREAMS k $"].into_iter().for_each(|line| _ = run(eu, line, 23));
        }
        assert_eq!(run(eu, &format!("XTRIM k MINID {}", last[0]), 24), [":1"]);
        assert_eq!(agreed(regions, "XLEN k", 30), ":2");
    }
}

#[test]
fn what_one_region_drains_adds_up_to_what_all_have_written() {
    let first = variable("MERIDIAN_TEST_SEED").unwrap_or(0);
    for seed in first..first + variable("MERIDIAN_TEST_SEEDS").unwrap_or(120 / u64::from(sample())) {
        let nodes = Nodes::new();
        let (mut regions, mut left) = (Regions::new(&nodes, seed), [0; BUFFERS.len()]);
        for _ in 0..400 {
            let (store, index) = (regions.step(), regions.random.random_range(0..1 + seed as usize % BUFFERS.len()));
            if regions.random.random_ratio(1, 5) {
                left[index] -= drain(&nodes.primaries[0], index, regions.ms);
                continue;
            }
            for _ in 0..regions.random.random_range(1..4) {
                regions.ms += regions.random.random_range(1..15);
                run(store, BUFFERS[index].0, regions.ms);
                left[index] += 1;
            }
        }
        regions.rest(5);
        for (index, (_, lines)) in BUFFERS.into_iter().enumerate() {
            let look = lines[0].replace("GETDEL", "GET").replace("GETSET", "GET").replace("zero 0", "zero");
            let held: Vec<_> = nodes.all().map(|store| sum_of(&run(store, &look, regions.ms))).collect();
            assert_eq!(held, [left[index]; 6], "{look} with MERIDIAN_TEST_SEED={seed}");
        }
    }
}

/// For each buffer, a command that adds one, and the transaction that drains it.
const BUFFERS: [(&str, &[&str]); 6] = [
    ("INCR counter", &["GETDEL counter"]),
    ("INCR zero", &["GETSET zero 0"]),
    ("HINCRBY hash n 1", &["HVALS hash", "DEL hash"]),
    ("ZINCRBY scores 1 m", &["ZSCORE scores m", "ZREM scores m"]),
    ("RPUSH list 1", &["LRANGE list 0 -1", "DEL list"]),
    ("XADD stream * n 1", &["XRANGE stream - +", "XTRIM stream MAXLEN 0"]),
];

fn drain(store: &Store, index: usize, ms: u64) -> i64 {
    sum_of(&transact(store, BUFFERS[index].1, ms))
}

fn sum_of(lines: &[String]) -> i64 {
    lines.iter().filter_map(|line| line.parse::<i64>().ok()).sum()
}

#[test]
fn regions_agree_on_a_counter_that_was_drained_before_a_link_told_of_an_older_region() {
    for (later, expected) in [(0, &[][..]), (1, &["1"])] {
        let [us, eu] = &regions_with(&[]);
        run(eu, "INCRBY k 5", 100);
        // No watermark follows, so the drain has to take the share.
        Link::new(eu, us, 101).step(at_ms(101), 1, || {});
        assert_eq!(run(us, "GETDEL k", 102), ["5"]);
        (0..later).for_each(|_| _ = run(eu, "INCR k", 2_000));
        for mut link in [Link::new(us, eu, 2_001), Link::new(eu, us, 2_001)] {
            link.feed.set_vocabulary(Vocabulary::Collections);
            link.flow(2_001);
        }
        assert_eq!([us, eu].map(|store| run(store, "GET k", 2_002)), [expected; 2]);
    }
}
