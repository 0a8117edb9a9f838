//! Removing the last member is no delete, even if the empty collection has to be forgotten early.

use node_store::Store;

use super::{Link, digest, evict, forget_early, node, replica_of, run, settle, settle_and_ask, tend};
use crate::support::{at_ms, nodes::try_to_evict};

/// For each type, how clients add the member `#` to the key `$`, take it out if it is the first, and read all.
const TYPES: [[&str; 3]; 4] = [
    ["HSET $ # 1", "HDEL $ #", "HKEYS $"],
    ["SADD $ #", "SREM $ #", "SMEMBERS $"],
    ["ZADD $ 1 #", "ZREM $ #", "ZRANGE $ 0 -1"],
    ["RPUSH $ #", "LPOP $", "LRANGE $ 0 -1"],
];

/// Runs a command of `TYPES`, and returns its sorted reply.
fn on(store: &Store, command: &str, member: &str, ms: u64) -> Vec<String> {
    let mut reply = run(store, &command.replace('$', "{t}k").replace('#', member), ms);
    reply.sort();
    reply
}

/// Returns each order in which two of the six links between three regions can be the first.
fn orders() -> impl Iterator<Item = [(usize, usize); 2]> {
    let links = || [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)].into_iter();
    links().flat_map(move |first| links().map(move |second| [first, second]))
}

/// Ends a cut, with these links first. Returns the time after that.
fn heal(regions: &[Store; 3], order: [(usize, usize); 2]) -> u64 {
    order.into_iter().for_each(|(from, to)| Link::new(&regions[from], &regions[to], 50).flow(50));
    settle_and_ask(&regions.each_ref(), 60)
}

#[test]
fn members_that_other_regions_have_added_meanwhile_stay() {
    for [add, take, read] in TYPES {
        for (order, is_filled_again) in orders().flat_map(|order| [(order, false), (order, true)]) {
            let regions @ [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
            on(us, add, "done", 1);
            settle(&[us, eu, asia], 2);
            on(eu, add, "eu", 5);
            on(asia, add, "asia", 6);
            on(us, take, "done", 10);
            forget_early(us, 11);
            assert!(us.counters().forgotten_early > 0);
            if is_filled_again {
                on(us, add, "us", 20);
            }
            let (ms, expected) = (heal(regions, order), &["asia", "eu", "us"][..2 + usize::from(is_filled_again)]);
            assert_eq!(regions.each_ref().map(|it| on(it, read, "", ms)), [expected; 3], "{add} {order:?}");
        }
    }
}

#[test]
fn member_that_only_the_emptying_region_has_got_does_not_come_back() {
    for ([add, take, read], order) in TYPES.into_iter().flat_map(|kind| orders().map(move |order| (kind, order))) {
        let regions @ [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
        settle(&[us, eu, asia], 2);
        on(asia, add, "done", 5);
        Link::new(asia, us, 6).flow(6);
        on(eu, add, "eu", 7);
        on(us, take, "done", 10);
        forget_early(us, 11);
        let ms = heal(regions, order);
        assert_eq!(regions.each_ref().map(|it| on(it, read, "", ms)), [["eu"]; 3], "{add} {order:?}");
    }
}

#[test]
fn member_that_is_added_again_stays_if_the_emptying_region_gets_it_and_evicts() {
    for [add, take, read] in &TYPES[..3] {
        let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
        ["done", "again"].into_iter().for_each(|member| _ = on(us, add, member, 1));
        settle(&[us, eu], 2);
        on(eu, take, "again", 5);
        Link::new(eu, us, 6).flow(6);
        on(eu, add, "again", 8);
        on(us, take, "done", 10);
        forget_early(us, 11);
        Link::new(eu, us, 12).flow(12);
        try_to_evict(us, "{t}k", 13);
        let ms = settle_and_ask(&[us, eu], 20);
        assert_eq!(on(eu, read, "", ms), ["again"], "{add}");
    }
}

#[test]
fn emptied_remainder_ends_neither_the_older_members_nor_their_expiry() {
    for ([add, take, read], order) in TYPES.into_iter().flat_map(|kind| orders().map(move |order| (kind, order))) {
        let regions @ [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
        on(us, add, "old", 1);
        run(us, "EXPIRE {t}k 1000", 1);
        settle(&[us, eu, asia], 2);
        evict(us, "{t}k", 5);
        on(us, add, "done", 6);
        on(us, take, "done", 10);
        forget_early(us, 11);
        let ms = heal(regions, order);
        for store in [eu, asia] {
            assert_eq!(on(store, read, "", ms), ["old"], "{add} {order:?}");
            assert_ne!(run(store, "TTL {t}k", ms), [":-1"]);
        }
    }
}

#[test]
fn earlier_value_of_another_type_is_replaced() {
    for (other, order) in
        ["SET {t}k v", "RPUSH {t}k v"].into_iter().flat_map(|it| orders().map(move |order| (it, order)))
    {
        let regions @ [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
        settle(&[us, eu, asia], 2);
        run(eu, other, 5);
        ["SADD {t}k a", "SREM {t}k a"].into_iter().for_each(|line| _ = run(us, line, 10));
        forget_early(us, 11);
        let ms = heal(regions, order);
        assert_eq!(regions.each_ref().map(|it| run(it, "EXISTS {t}k", ms)), [[":0"]; 3], "{other} {order:?}");
    }
}

#[test]
fn delete_or_expiry_before_the_last_removal_stays_final() {
    for (end, order) in
        ["DEL {t}k", "PEXPIRE {t}k 30"].into_iter().flat_map(|it| orders().map(move |order| (it, order)))
    {
        let regions @ [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
        run(us, "SADD {t}k a", 1);
        settle(&[us, eu, asia], 2);
        run(eu, "SADD {t}k b", 5);
        (10..).zip([end, "SADD {t}k a", "SREM {t}k a"]).for_each(|(ms, line)| _ = run(us, line, ms));
        forget_early(us, 15);
        let ms = heal(regions, order);
        assert_eq!(regions.each_ref().map(|it| run(it, "EXISTS {t}k", ms)), [[":0"]; 3], "{end} {order:?}");
    }
}

#[test]
fn replicas_of_both_sides_end_as_their_primaries() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    let replicas = [us, eu].map(replica_of);
    let mut feeds = [Link::new(us, &replicas[0], 0), Link::new(eu, &replicas[1], 0)];
    run(us, "RPUSH {t}k done", 1);
    settle(&[us, eu], 2);
    run(eu, "RPUSH {t}k waiting", 5);
    run(us, "LPOP {t}k", 10);
    feeds.iter_mut().for_each(|feed| while !feed.step(at_ms(10), usize::MAX, || {}) {});
    [us, &replicas[0]].into_iter().for_each(|store| forget_early(store, 11));
    let ms = settle_and_ask(&[us, eu], 50);
    feeds.iter_mut().for_each(|feed| while !feed.step(at_ms(ms), usize::MAX, || {}) {});
    assert_eq!(replicas.each_ref().map(|store| run(store, "LRANGE {t}k 0 -1", ms)), [["waiting"]; 2]);
}

#[test]
fn no_job_is_lost_although_far_more_queues_run_empty_than_fit_into_the_budget() {
    // Under a smaller budget, the least room for traces would exceed their share.
    const BUDGET: usize = 1_536 * 1024;
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    let queues = || (0..60_000).map(|queue| format!("{{{}}}{queue}", queue % 64));
    queues().for_each(|queue| _ = run(us, &format!("RPUSH {queue} done"), 1));
    settle(&[us, eu], 2);
    us.settings().set_tombstone_budget(BUDGET);
    queues().for_each(|queue| _ = run(eu, &format!("RPUSH {queue} waiting"), 5));
    queues().for_each(|queue| _ = run(us, &format!("LPOP {queue}"), 10));
    tend(us, 10_000);
    assert!(us.counters().forgotten_early > 45_000 && us.settings().tombstone_bytes() <= BUDGET);
    let ms = settle_and_ask(&[us, eu], 20_000);
    for store in [us, eu] {
        assert_eq!(queues().filter(|queue| run(store, &format!("LRANGE {queue} 0 -1"), ms) != ["waiting"]).count(), 0);
    }
}

#[test]
fn regions_agree_on_the_expiry_whenever_the_emptied_collection_is_forgotten() {
    for ([add, take, read], order) in TYPES.into_iter().flat_map(|kind| orders().map(move |order| (kind, order))) {
        for (is_sent_first, is_filled_again) in [(false, false), (true, false), (false, true), (true, true)] {
            let regions @ [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
            on(us, add, "done", 1);
            run(us, "PEXPIREAT {t}k 1900000000000", 1);
            settle(&[us, eu, asia], 2);
            on(eu, add, "eu", 5);
            on(us, take, "done", 10);
            if is_sent_first {
                Link::new(us, eu, 11).flow(11);
            }
            // The floor rises above all that the other regions have seen.
            run(us, "DEL {t}other", 12);
            forget_early(us, 13);
            if is_filled_again {
                on(us, add, "us", 20);
            }
            let ms = heal(regions, order);
            let served = regions.each_ref().map(|it| [on(it, read, "", ms), run(it, "PEXPIRETIME {t}k", ms)].concat());
            assert!(served.iter().all(|reply| *reply == served[0]), "{served:?} {add} {order:?} {is_sent_first}");
            if is_filled_again {
                assert_eq!(served[0][..2], ["eu", "us"], "{add} {order:?} {is_sent_first}");
            } else {
                assert_eq!(served[0], ["eu", ":1900000000000"], "{add} {order:?} {is_sent_first}");
            }
        }
    }
}

#[test]
fn equal_hashes_have_equal_digests_although_one_region_has_forgotten_the_latest_removal() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    settle(&[&us, &eu], 2);
    let (mut east, mut west) = (Link::new(&us, &eu, 4), Link::new(&eu, &us, 4));
    run(&eu, "HSET {t}k stays 1", 5);
    let (batch, _) = west.send(at_ms(5), 1 << 20);
    run(&us, "HSET {t}k goes 1", 6);
    run(&us, "HDEL {t}k goes", 7);
    east.flow(7);
    forget_early(&us, 8);
    west.deliver(&batch, at_ms(9), || {});
    let ms = settle_and_ask(&[&us, &eu], 10);
    assert_eq!([&us, &eu].map(|store| run(store, "HGETALL {t}k", ms)), [["stays", "1"]; 2]);
    assert_ne!(digest(&us, true, ms), digest(&eu, true, ms), "the stamps differ");
    assert_eq!(digest(&us, false, ms), digest(&eu, false, ms));
}
