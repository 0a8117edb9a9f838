//! Merging never takes an expiry away.

use rand::RngExt;

use super::{
    agreed,
    regions::{Nodes, Regions},
    regions_with,
};
use crate::support::{
    nodes::{run, settle},
    seeds::{sample, variable},
};

#[test]
fn write_that_outlasts_a_removal_keeps_the_expiry_that_it_saw() {
    for (before, removal, write) in [
        ("INCR k", "DEL k", "INCR k"),
        ("SET k 5", "DEL k", "INCR k"),
        ("INCR k", "GETDEL k", "INCR k"),
        ("HSET k a 1", "DEL k", "HSET k b 2"),
        ("SADD k a", "SREM k a", "SADD k b"),
        ("RPUSH k a", "LPOP k", "RPUSH k b"),
        ("PFADD k a", "DEL k", "PFADD k b"),
    ] {
        let regions = regions_with(&[before, "PEXPIREAT k 1900000000000"]);
        run(&regions[0], removal, 10);
        run(&regions[1], write, 40);
        assert_eq!(agreed(&regions, "PEXPIRETIME k", 50), ":1900000000000", "{removal} and {write}");
    }
}

#[test]
fn write_does_not_undo_a_change_of_the_expiry() {
    for (change, reply) in [("PERSIST k", ":-1"), ("PEXPIREAT k 1950000000000", ":1950000000000")] {
        let regions = regions_with(&["SADD k a", "PEXPIREAT k 1900000000000"]);
        run(&regions[0], change, 10);
        run(&regions[1], "SADD k b", 20);
        assert_eq!(agreed(&regions, "PEXPIRETIME k", 30), reply);
    }
}

#[test]
fn collection_that_is_created_again_has_no_expiry() {
    for removal in ["DEL k", "SREM k a", "SPOP k"] {
        let regions = regions_with(&["SADD k a", "PEXPIREAT k 1900000000000"]);
        [removal, "SADD k b"].into_iter().for_each(|line| _ = run(&regions[0], line, 10));
        assert_eq!(agreed(&regions, "PTTL k", 30), ":-1", "{removal}");
    }
}

#[test]
fn counter_expires_although_a_cut_fell_between_its_creation_and_its_expiry() {
    let regions @ [us, eu] = &regions_with(&["INCR k"]);
    run(us, "PEXPIRE k 1000", 5);
    run(eu, "INCR k", 5_000);
    settle(&[us, eu], 6_000);
    assert_eq!([agreed(regions, "GET k", 6_100), agreed(regions, "EXISTS k", 7_200)], ["1", ":0"]);
}

#[test]
fn write_after_an_expiry_that_is_still_on_its_way_has_none() {
    for write in ["INCR k", "SETBIT k 7 1", "APPEND k 1", "PFADD k a"] {
        let regions @ [us, eu] = &regions_with(&[write]);
        (1..6).for_each(|second| settle(&[us, eu], 1_000 * second));
        run(us, "PEXPIRE k 1000", 6_000);
        run(eu, write, 7_500);
        settle(&[us, eu], 8_000);
        assert_eq!(agreed(regions, "PTTL k", 9_000), ":-1", "{write}");
    }
}

#[test]
fn every_window_of_a_limiter_ends() {
    let first = variable("MERIDIAN_TEST_SEED").unwrap_or(0);
    for seed in first..first + variable("MERIDIAN_TEST_SEEDS").unwrap_or(120 / u64::from(sample())) {
        let nodes = Nodes::new();
        let mut regions = Regions::new(&nodes, seed);
        for _ in 0..200 {
            let (store, key) = (regions.step(), regions.random.random_range(0..4));
            if run(store, &format!("INCR {key}"), regions.ms) == [":1"] {
                run(store, &format!("PEXPIRE {key} 3000"), regions.ms);
            }
            if regions.random.random_ratio(1, 10) {
                run(store, &format!("DEL {key}"), regions.ms);
            }
        }
        regions.rest(20);
        let left: Vec<_> = nodes.all().flat_map(|store| run(store, "EXISTS 0 1 2 3", regions.ms)).collect();
        assert_eq!(left, [":0"; 6], "MERIDIAN_TEST_SEED={seed}");
    }
}
