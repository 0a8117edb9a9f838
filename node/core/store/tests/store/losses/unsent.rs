//! A region that cannot keep its unsent changes of a collection costs the others only the members that it has changed.

use std::collections::BTreeMap;

use node_store::Store;

use super::{Link, evict, forget_early, node, run, settle, settle_and_ask, tend};
use crate::support::{
    at_ms,
    nodes::{replica_among, try_to_evict},
    origin,
};

/// What the small region does to a hash. `#` stands for a value that is too large for an entry.
const WRITES: [&str; 5] = ["HSET $ set new", "HSET $ set #", "HSET $ added new", "HDEL $ removed", "HINCRBY $ sum 1"];

/// What becomes of its keys after a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    Evict,
    EvictWithoutRoom,
    Forget,
    EvictAndForget,
}

const LOSSES: [Loss; 4] = [Loss::Evict, Loss::EvictWithoutRoom, Loss::Forget, Loss::EvictAndForget];

/// The links that are the first after a cut. The small region has the index 0.
const ORDERS: [[(usize, usize); 2]; 4] = [[(0, 1), (1, 2)], [(0, 1), (0, 2)], [(1, 0), (0, 2)], [(0, 2), (1, 2)]];

fn triples<T: Copy>(choices: &[T]) -> Vec<[T; 3]> {
    let count = choices.len();
    (0..count.pow(3)).map(|number| [1, count, count * count].map(|unit| choices[number / unit % count])).collect()
}

fn fields(store: &Store, key: &str, ms: u64) -> BTreeMap<String, String> {
    run(store, &format!("HGETALL {key}"), ms).chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect()
}

fn undergo(small: &Store, loss: Loss, keys: &[String], ms: u64) {
    if loss == Loss::EvictWithoutRoom {
        small.settings().set_tombstone_budget(small.settings().tombstone_bytes() + 1_000);
    }
    if loss != Loss::Forget {
        keys.iter().for_each(|key| _ = try_to_evict(small, key, ms));
    }
    if matches!(loss, Loss::Forget | Loss::EvictAndForget) {
        forget_early(small, ms);
    }
    small.settings().set_tombstone_budget(usize::MAX);
}

/// Runs all sequences of three writes side by side, with these losses. The region with the index 1 hears the first
/// write if it `is_heard`. Returns what is wrong after the cut.
fn wrong_hashes(losses: [Loss; 3], order: [(usize, usize); 2], is_heard: bool) -> Vec<String> {
    let regions @ [small, large, third] = &[1, 2, 3].map(|id| node(id, 3, 1_000));
    let plots = triples(&WRITES);
    let keys: Vec<_> = (0..plots.len()).map(|number| format!("{{t}}{number}")).collect();
    let on_all = |store, line: &str, ms| keys.iter().for_each(|key| _ = run(store, &line.replace('$', key), ms));
    on_all(large, "HSET $ other old set old removed old sum 100", 1);
    settle(&regions.each_ref(), 2);
    on_all(large, "HSET $ early new", 5);
    for (turn, loss) in losses.into_iter().enumerate() {
        let ms = 10 + 10 * turn as u64;
        for (key, writes) in keys.iter().zip(&plots) {
            run(small, &writes[turn].replace('$', key).replace('#', &"v".repeat(3_000)), ms);
        }
        if is_heard && turn == 0 {
            Link::new(small, large, ms + 1).flow(ms + 1);
        }
        undergo(small, loss, &keys, ms + 2);
    }
    on_all(third, "HSET $ late new", 45);
    [(large, third), (third, large)].into_iter().for_each(|(from, to)| Link::new(from, to, 46).flow(46));
    order.into_iter().for_each(|(from, to)| Link::new(&regions[from], &regions[to], 50).flow(50));
    let ms = settle_and_ask(&regions.each_ref(), 60);

    let judge = |(key, writes): (&String, &[&str; 3])| {
        let served = regions.each_ref().map(|store| fields(store, key, ms));
        let [of_small, of_large, of_third] = &served;
        let is_old = |field: &str| of_large.get(field).is_some_and(|value| value == "old");
        let is_written = |field: &str| writes.iter().any(|write| write.contains(field));
        let is_right = ["other", "early", "late", "sum"].iter().all(|field| of_large.contains_key(*field))
            && ["set", "removed"].into_iter().all(|field| is_old(field) != is_written(field))
            && of_large["sum"].starts_with("10")
            && of_large == of_third
            && (of_small == of_large || of_small.is_empty());
        let shown =
            || served.each_ref().map(|it| Vec::from_iter(it.iter().map(|(name, it)| format!("{name} {it:.3}"))));
        (!is_right).then(|| format!("{key} {writes:?} {losses:?} {order:?} {is_heard}: {:?}", shown()))
    };
    keys.iter().zip(&plots).filter_map(judge).collect()
}

#[test]
fn fields_that_the_small_region_has_not_changed_stay_everywhere() {
    let runs = triples(&LOSSES).into_iter().enumerate().flat_map(|(number, losses)| {
        [false, true].map(|is_heard| wrong_hashes(losses, ORDERS[(number + number / 4) % ORDERS.len()], is_heard))
    });
    let wrong: Vec<_> = runs.filter_map(|found| Some(format!("{} of {}", found.first()?, found.len()))).collect();
    assert!(wrong.is_empty(), "{} runs:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn lost_additions_cost_nothing_else() {
    for (first, lost, read, expected) in [
        ("SADD {t}k a", "SADD {t}k a b", "SMEMBERS {t}k", "a"),
        ("RPUSH {t}k a", "LPUSH {t}k b", "LRANGE {t}k 0 -1", "a"),
        ("ZADD {t}k 1 a", "ZINCRBY {t}k 1 a", "ZSCORE {t}k a", "1"),
        ("INCRBY {t}k 100", "INCR {t}k", "GET {t}k", "100"),
    ] {
        let regions @ [small, large, third] = &[1, 2, 3].map(|id| node(id, 3, 100));
        run(large, first, 1);
        settle(&regions.each_ref(), 2);
        for ms in [5, 10] {
            run(small, lost, ms);
            evict(small, "{t}k", ms);
            forget_early(small, ms);
        }
        let ms = settle_and_ask(&regions.each_ref(), 20);
        assert_eq!([large, third].map(|store| run(store, read, ms)), [[expected]; 2], "{lost}");
    }
}

#[test]
fn lost_expiry_ends_the_key_unless_it_has_only_renewed_it() {
    for (first, lost, stays) in [
        ("EXPIRE {t}k 1800", &["EXPIRE {t}k 1800", "EXPIRE {t}k 1800"][..], true),
        ("EXPIRE {t}k 1800", &["PERSIST {t}k"], true),
        ("EXPIRE {t}k 1800", &["EXPIRE {t}k 1799"], false),
        ("EXPIRE {t}k 1800", &["EXPIRE {t}k 1800", "EXPIRE {t}k 600"], false),
        ("EXPIRE {t}k 1800", &["EXPIRE {t}k 600", "EXPIRE {t}k 1800"], false),
        ("PERSIST {t}k", &["EXPIRE {t}k 1800"], false),
    ] {
        for (order, writes_again) in ORDERS.into_iter().flat_map(|order| [(order, false), (order, true)]) {
            let regions @ [small, large, third] = &[1, 2, 3].map(|id| node(id, 3, 100));
            ["HSET {t}k user ada", first].into_iter().for_each(|line| _ = run(large, line, 1));
            settle(&regions.each_ref(), 2);
            for (ms, line) in (10..).zip(lost) {
                ["HSET {t}k seen 1", line].into_iter().for_each(|line| _ = run(small, line, ms));
                evict(small, "{t}k", ms);
                forget_early(small, ms);
            }
            if writes_again {
                ["HSET {t}k seen 2", "EXPIRE {t}k 1800"].into_iter().for_each(|line| _ = run(small, line, 20));
            }
            order.into_iter().for_each(|(from, to)| Link::new(&regions[from], &regions[to], 50).flow(50));
            let ms = settle_and_ask(&regions.each_ref(), 60);
            let served = [large, third].map(|it| (fields(it, "{t}k", ms), run(it, "PEXPIRETIME {t}k", ms)));
            assert_eq!(served[0], served[1], "{lost:?} {order:?} {writes_again}");
            assert_eq!(served[0].0.contains_key("user"), stays, "{lost:?} {order:?} {writes_again}");
            assert_ne!(served[0].1, [":-1"]);
        }
    }
}

#[test]
fn lost_addition_that_one_region_has_got_reaches_the_other() {
    for order in ORDERS {
        let regions @ [small, large, third] = &[1, 2, 3].map(|id| node(id, 3, 100));
        run(large, "RPUSH {t}k old", 1);
        settle(&regions.each_ref(), 2);
        run(small, "RPUSH {t}k new", 5);
        Link::new(small, large, 6).flow(6);
        evict(small, "{t}k", 7);
        forget_early(small, 8);
        order.into_iter().for_each(|(from, to)| Link::new(&regions[from], &regions[to], 50).flow(50));
        let ms = settle_and_ask(&regions.each_ref(), 60);
        assert_eq!([large, third].map(|store| run(store, "LRANGE {t}k 0 -1", ms)), [["old", "new"]; 2], "{order:?}");
    }
}

#[test]
fn replica_that_takes_over_in_a_cut_costs_no_other_field() {
    let [small, large] = &[1, 2].map(|id| node(id, 2, 100));
    let replica = &replica_among(small, 2);
    let mut feed = Link::new(small, replica, 0);
    run(large, "HSET {t}k user ada seen 1", 1);
    settle(&[small, large], 2);
    replica.settings().set_frontier(small.settings().frontier());
    for ms in [10, 20] {
        run(small, &format!("HSET {{t}}k seen {ms}"), ms);
        feed.flow(ms);
        evict(small, "{t}k", ms);
        forget_early(small, ms);
    }
    replica.begin_incarnation(origin(1, 1), at_ms(30).wall, at_ms(30).wall);
    evict(replica, "{t}k", 31);
    forget_early(replica, 32);
    let ms = settle_and_ask(&[replica, large], 40);
    assert_eq!(run(large, "HGETALL {t}k", ms), ["user", "ada"]);
}

#[test]
fn replica_gives_up_an_expiry_that_its_primary_has_lost() {
    let [small, large] = &[1, 2].map(|id| node(id, 2, 100));
    let replica = &replica_among(small, 2);
    let mut feed = Link::new(small, replica, 0);
    ["HSET {t}k user ada", "EXPIRE {t}k 1800"].into_iter().for_each(|line| _ = run(large, line, 1));
    settle(&[small, large], 2);
    run(small, "EXPIRE {t}k 1800", 10);
    feed.flow(10);
    evict(small, "{t}k", 11);
    forget_early(small, 11);
    let ms = settle_and_ask(&[small, large], 20);
    while !feed.step(at_ms(ms), usize::MAX, || {}) {}
    assert_eq!(run(replica, "PEXPIRETIME {t}k", ms), run(large, "PEXPIRETIME {t}k", ms));
    assert_eq!(run(replica, "HGET {t}k user", ms), ["ada"]);
}

#[test]
fn changes_of_a_stream_and_a_sketch_outlast_those_of_many_hashes() {
    let [small, large] = &[1, 2].map(|id| node(id, 2, 1_000));
    let write = |store, member: &str, ms| {
        let mut lines = vec![format!("XADD {{t}}stream * {member} 1"), format!("PFADD {{t}}sketch {member}")];
        lines.splice(1..1, (0..2_000).map(|number| format!("HSET {{t}}{number} {member} 1")));
        lines.into_iter().inspect(move |line| _ = run(store, line, ms))
    };
    write(large, "old", 1).for_each(drop);
    settle(&[small, large], 2);
    small.settings().set_tombstone_budget(128 << 10);
    write(small, "new", 10).for_each(|line| evict(small, line.split(' ').nth(1).unwrap(), 10));
    (0..10_000).for_each(|number| _ = run(small, &format!("DEL {{t}}other:{number}"), 11));
    tend(small, 10_000);
    assert!(small.counters().forgotten_early > 10_000);
    let ms = settle_and_ask(&[small, large], 20_000);
    assert_eq!(["XLEN {t}stream", "PFCOUNT {t}sketch"].map(|line| run(large, line, ms)), [[":2"]; 2]);
}

#[test]
fn no_hash_loses_another_field_although_far_more_are_changed_and_evicted_than_fit_into_the_budget() {
    let [small, large] = &[1, 2].map(|id| node(id, 2, 1_000));
    let keys = || (0..24_000).map(|number| format!("session:{number}"));
    let touch = |store, key: &str, fields: &str, ms| {
        [format!("HSET {key} {fields}"), format!("EXPIRE {key} 1800")].iter().for_each(|line| _ = run(store, line, ms));
    };
    keys().for_each(|key| touch(large, &key, "user ada seen 1", 1));
    settle(&[small, large], 2);
    small.settings().set_tombstone_budget(1 << 20);
    for key in keys() {
        touch(small, &key, "seen 2", 10);
        evict(small, &key, 10);
    }
    tend(small, 10_000);
    assert!(small.counters().forgotten_early > 22_000);
    let ms = settle_and_ask(&[small, large], 20_000);
    let is_right = |key: &String| {
        let fields = fields(large, key, ms);
        fields.contains_key("user") && fields.get("seen").is_none_or(|seen| seen == "2")
    };
    assert_eq!(keys().filter(is_right).count(), 24_000);
}
