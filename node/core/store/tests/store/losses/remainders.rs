//! A write to a collection that its region has dropped ends nothing, and the region gets the rest.

use std::collections::BTreeSet;

use clock::{Stamp, Time};
use node_store::{Asker, EvictionPolicy, Store, Vocabulary, limits::KEPT_CHANGE_BYTES_MAX};

use super::{
    Link, ask, evict, forget_early, links, members, node, replica_of, run, send_all, settle, settle_and_ask,
    settle_first, tend,
};
use crate::support::{at_ms, nodes::transact, parcel::Parcel};

/// Returns three regions that hold what these commands write.
fn regions(lines: &[&str]) -> [Store; 3] {
    let [large, small, third] = [1, 2, 3].map(|id| node(id, 3, 1_000));
    lines.iter().for_each(|line| _ = run(&large, line, 1));
    settle(&[&large, &small, &third], 2);
    [large, small, third]
}

#[test]
fn field_that_is_written_to_an_evicted_hash_joins_the_others_and_their_expiry() {
    let [large, small, third] = regions(&["HSET s user ada", "PEXPIRE s 90000"]);
    evict(&small, "s", 5);
    evict(&third, "s", 5);
    run(&small, "HSET s last_seen 6", 6);
    assert_eq!(run(&small, "HGETALL s", 6), ["last_seen", "6"]);
    settle(&[&small, &third, &large], 7);
    for store in [&large, &small, &third] {
        assert_eq!(run(store, "HMGET s user last_seen", 11), ["ada", "6"]);
        assert_eq!(run(store, "PTTL s", 11), [":89990"]);
    }
}

#[test]
fn increments_of_an_evicted_counter_add_to_its_sum_each_time() {
    for start in ["INCRBY n 1000", "SET n 1000"] {
        let [large, small, third] = regions(&[start]);
        for ms in (10..50).step_by(10) {
            evict(&small, "n", ms);
            assert_eq!(run(&small, "INCR n", ms + 1), [":1"]);
            run(&large, "INCRBY n 10", ms + 2);
            settle(&[&large, &small, &third], ms + 3);
        }
        assert_eq!([&large, &small, &third].map(|store| run(store, "GET n", 60)), [["1044"]; 3]);
    }
}

#[test]
fn full_region_evicts_something_else_for_a_hash_that_gets_a_new_expiry() {
    let [large, small, _] = regions(&["HSET s user ada"]);
    evict(&small, "s", 5);
    (0..100).for_each(|number| _ = run(&small, &format!("SET other:{number} value"), 5));
    small.settings().set_policy(EvictionPolicy::AllKeysLru);
    small.settings().set_limits(1 << 30, small.settings().used_bytes());
    run(&large, "EXPIRE s 100", 5_000);
    Link::new(&large, &small, 5_001).flow(5_001);
    ask(&small, &large, 5_002);
    assert_eq!(run(&small, "HGET s user", 5_002), ["ada"]);
}

#[test]
fn changes_that_were_evicted_before_they_were_sent_still_arrive() {
    let [large, small, third] = regions(&["SADD {t}k a b"]);
    ["SADD {t}k c", "SREM {t}k a"].iter().for_each(|line| _ = run(&small, line, 5));
    evict(&small, "{t}k", 6);
    settle(&[&large, &small, &third], 7);
    assert_eq!(members(&large, 9), ["b", "c"]);
}

#[test]
fn new_key_of_regions_that_all_evict_is_served_everywhere_without_a_question() {
    let [us, eu, asia] = regions(&["SADD {t}other a"]);
    [&us, &eu, &asia].iter().for_each(|store| evict(store, "{t}other", 5));
    run(&us, "SADD {t}k a", 6);
    links(&[&us, &eu, &asia], 7).iter_mut().for_each(|link| link.flow(7));
    for store in [&us, &eu, &asia] {
        assert_eq!(members(store, 7), ["a"]);
        assert!(
            node_store::Asker::new(at_ms(0).wall)
                .poll(store, us.origin().region(), |_| true, at_ms(9_000).wall)
                .is_empty()
        );
    }
}

#[test]
fn readers_of_a_region_and_its_replica_get_the_rest_of_a_large_set_at_once() {
    let many: Vec<_> = (0..2_000).map(|number| number.to_string()).collect();
    let [large, small, _] = regions(&[&format!("SADD k {}", many.join(" "))]);
    let replica = replica_of(&small);
    let mut copy = Link::new(&small, &replica, 4);
    copy.flow(4);
    evict(&small, "k", 5);
    run(&small, "SADD k new", 6);
    copy.flow(6);
    Link::new(&small, &large, 7).flow(7);
    for (mut link, reader) in [(Link::new(&large, &small, 8), &small), (copy, &replica)] {
        let mut shown = BTreeSet::from([run(reader, "SCARD k", 8).concat()]);
        while !link.step(at_ms(8), 1, || _ = shown.insert(run(reader, "SCARD k", 8).concat())) {}
        assert_eq!(Vec::from_iter(shown), [":1", ":2001"]);
    }
}

#[test]
fn write_ends_what_was_evicted_while_a_region_without_remainders_is_linked() {
    let [large, small, old] = regions(&["SADD {t}k a"]);
    let mut link = Link::new(&small, &old, 4);
    link.feed.set_vocabulary(Vocabulary::Collections);
    link.flow(4);
    evict(&small, "{t}k", 5);
    run(&small, "SADD {t}k b", 6);
    link.flow(7);
    Link::new(&small, &large, 7).flow(7);
    assert_eq!([&large, &small, &old].map(|store| members(store, 8)), [["b"]; 3]);
}

#[test]
fn write_on_a_miss_keeps_an_increment_that_is_not_sent_yet() {
    let regions @ [us, eu, _] = &regions(&["HSET h old 1", "HINCRBY h n 7"]);
    evict(eu, "h", 10);
    run(eu, "HINCRBY h n 1", 11);
    evict(eu, "h", 12);
    run(us, "HINCRBY h n 1", 13);
    Link::new(us, eu, 14).flow(14);
    run(eu, "HINCRBY h n 1", 15);
    let ms = settle_and_ask(&regions.each_ref(), 16);
    assert_eq!(regions.each_ref().map(|store| run(store, "HMGET h old n", ms)), [["1", "10"]; 3]);
}

#[test]
fn writes_before_and_after_a_lost_one_stay() {
    let regions @ [large, small, _] = &regions(&["SADD {t}k old"]);
    run(small, &format!("SADD {{t}}k {}", "m".repeat(KEPT_CHANGE_BYTES_MAX)), 5);
    evict(small, "{t}k", 6);
    run(small, "SADD {t}k b", 7);
    run(large, "SADD {t}k a", 8);
    Link::new(small, large, 9).flow(9);
    let ms = settle_and_ask(&regions.each_ref(), 10);
    assert_eq!(regions.each_ref().map(|store| members(store, ms)), [["a", "b", "old"]; 3]);
}

#[test]
fn removal_that_was_forgotten_early_ends_a_member_of_a_remainder_with_the_same_floor() {
    let [us, eu, _] = regions(&["SADD {t}k old"]);
    [&us, &eu].iter().for_each(|store| evict(store, "{t}k", 3));
    run(&us, "SADD {t}k a b c", 4);
    Link::new(&us, &eu, 5).flow(5);
    run(&eu, "SREM {t}k a", 6);
    run(&us, "SREM {t}k b", 7);
    [&us, &eu].iter().for_each(|store| forget_early(store, 8));
    Link::new(&us, &eu, 9).flow(9);
    evict(&eu, "{t}k", 10);
    Link::new(&eu, &us, 11).flow(11);
    run(&us, "SADD {t}k d", 12);
    assert!(!members(&us, 12).contains(&"a".to_owned()));
}

#[test]
fn readers_get_no_part_of_a_copy_that_has_begun_during_another_one() {
    let many: Vec<_> = (0..2_000).map(|number| number.to_string()).collect();
    let [large, small, _] = regions(&[&format!("SADD k {}", many.join(" "))]);
    evict(&small, "k", 5);
    let mut link = Link::new(&large, &small, 6);
    link.flow(6);
    link.feed.send_again(vec![b"k"[..].into()]);
    (0..3).for_each(|_| _ = link.step(at_ms(6), 1, || {}));
    run(&small, "SADD k new", 7);
    run(&large, "SADD k last", 8);
    Link::new(&small, &large, 8).flow(8);
    let mut shown = BTreeSet::new();
    while !link.step(at_ms(9), 1, || _ = shown.insert(run(&small, "SCARD k", 9).concat())) {}
    assert!(shown.contains(":2002") && shown.iter().all(|it| [":1", ":2", ":2002"].contains(&&**it)), "{shown:?}");
}

#[test]
fn readers_get_no_part_of_a_copy_whose_sender_evicts_and_takes_over_their_remainder() {
    let many: Vec<_> = (0..2_000).map(|number| number.to_string()).collect();
    let [large, small, _] = regions(&[&format!("SADD k {}", many.join(" "))]);
    evict(&small, "k", 5);
    run(&small, "SADD k new", 6);
    let mut link = Link::new(&large, &small, 7);
    link.flow(7);
    Link::new(&small, &large, 7).flow(7);
    (0..3).for_each(|_| _ = link.step(at_ms(8), 1, || {}));
    evict(&large, "k", 9);
    send_all(&small, &large, 10);
    assert_eq!(run(&large, "SMEMBERS k", 10), ["new"]);
    let mut shown = BTreeSet::new();
    while !link.step(at_ms(11), 1, || _ = shown.insert(run(&small, "SCARD k", 11).concat())) {}
    assert!(shown.contains(":1") && shown.iter().all(|it| [":0", ":1"].contains(&&**it)), "{shown:?}");
}

#[test]
fn region_stops_asking_for_the_rest_once_all_others_have_sent_the_same_remainder() {
    let [us, eu, asia] = regions(&["SADD {t}k old"]);
    [&us, &eu, &asia].iter().for_each(|store| evict(store, "{t}k", 5));
    run(&us, "SADD {t}k new", 6);
    settle(&[&us, &eu, &asia], 7);
    let (at, stamp) = (eu.address(b"{t}k"), Stamp { time: at_ms(6).wall, origin: us.origin() });
    assert!(eu.lock(eu.stripe_of(at.slot)).ask_for_collection(
        at,
        b"{t}k",
        stamp,
        stamp.origin.region(),
        at_ms(10).wall
    ));
    let asks = |ms| Asker::new(at_ms(0).wall).poll(&eu, stamp.origin.region(), |_| true, at_ms(ms).wall).len();
    ask(&eu, &us, 10_000);
    assert_eq!(asks(20_000), 1);
    ask(&eu, &asia, 30_000);
    assert_eq!((asks(40_000), members(&eu, 40_000)), (0, vec!["new".to_owned()]));
}

#[test]
fn node_without_a_frontier_folds_its_patches_when_it_hears_of_the_fold() {
    let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
    eu.settings().set_frontier_limit(Time::ZERO);
    let mut links = links(&[&us, &eu], 1);
    for bit in 0..20 {
        let ms = 1 + 500 * bit;
        run(&us, &format!("SETBIT {{t}}k {} 1", 100 * bit), ms);
        (0..3).for_each(|_| links.iter_mut().for_each(|link| link.flow(ms + 1)));
        assert_eq!(run(&eu, "BITCOUNT {t}k", ms + 1), [format!(":{}", bit + 1)]);
        tend(&us, ms + 1);
    }
}

#[test]
fn expiry_that_follows_a_write_counts_although_the_key_is_hidden() {
    let [large, small, third] = regions(&["HSET s user ada"]);
    run(&small, "HSET s code 7", 10);
    evict(&small, "s", 11);
    assert_eq!(run(&small, "HPEXPIRE s 60000 FIELDS 2 code user", 12), [":1", ":-2"]);
    assert!(run(&small, "HGETEX s PERSIST FIELDS 1 code", 12).is_empty());
    assert_eq!(run(&small, "PEXPIRE s 90000 NX", 12), [":1"]);
    assert_eq!(run(&small, "PEXPIRE s 10 NX", 12), [":0"]);
    assert_eq!(run(&small, "PEXPIRE s 10", 2_000), [":0"], "no write has come just before");
    let ms = settle_and_ask(&[&large, &small, &third], 2_010);
    let left = ["PTTL s", "HPTTL s FIELDS 2 code user"].map(|line| run(&large, line, ms)).concat();
    assert_eq!(left, [format!(":{}", 90_012 - ms), format!(":{}", 60_012 - ms), ":-1".to_owned()]);
}

#[test]
fn remainder_takes_no_deleted_base_from_a_copy_that_is_repeated() {
    let [large, small, third] = regions(&[]);
    run(&large, "MSET {t}log old, {t}other 1", 10);
    run(&large, "APPEND {t}log more,", 11);
    let (copy, _) = Link::new(&large, &small, 12).send(at_ms(12), usize::MAX);
    run(&large, "DEL {t}log", 13);
    settle(&[&large, &small, &third], 20);
    evict(&small, "{t}other", 30);
    run(&small, "APPEND {t}log new,", 40);
    [50, 51].into_iter().for_each(|ms| Link::new(&large, &small, ms).deliver(&copy, at_ms(ms), || {}));
    let ms = settle_and_ask(&[&large, &small, &third], 60);
    assert_eq!([&large, &small].map(|store| run(store, "GET {t}log", ms)), [["new,"]; 2]);
}

#[test]
fn string_that_was_patched_before_an_older_region_was_heard_is_the_same_there() {
    let [new, _, old] = regions(&["SET k a"]);
    run(&old, "DEL k", 4);
    run(&new, "APPEND k b", 5);
    let sent = [Link::new(&old, &new, 6), Link::new(&new, &old, 6)].map(|mut link| {
        link.feed.set_vocabulary(Vocabulary::Collections);
        (link.send(at_ms(6), usize::MAX).0, link)
    });
    sent.into_iter().for_each(|(batch, mut link)| link.deliver(&batch, at_ms(7), || {}));
    Link::new(&new, &old, 8).flow(8);
    assert_eq!([&new, &old].map(|store| run(store, "GET k", 8)), [["b"]; 2]);
}

#[test]
fn increments_after_a_lost_write_stay_although_an_earlier_one_was_drained() {
    let regions @ [us, eu, _] = &regions(&["HSET h old 1"]);
    run(eu, "HINCRBY h n 5", 4);
    Link::new(eu, us, 5).flow(5);
    assert_eq!(transact(us, &["HGET h n", "HDEL h n"], 6), ["5"]);
    run(us, "HINCRBY h n 10", 7);
    run(eu, &format!("HSET h lost {}", "v".repeat(KEPT_CHANGE_BYTES_MAX)), 8);
    evict(eu, "h", 9);
    Link::new(eu, us, 10).flow(10);
    (11..14).for_each(|ms| _ = run(us, "HINCRBY h n 1", ms));
    let ms = settle_and_ask(&regions.each_ref(), settle_and_ask(&regions.each_ref(), 20));
    assert_eq!(regions.each_ref().map(|store| run(store, "HGET h n", ms)), [["13"]; 3]);
}

#[test]
fn remainder_of_an_expired_key_leaves_no_gap_where_a_slower_clock_has_extended_it() {
    let [us, eu] = [1, 2].map(|id| node(id, 2, 100));
    settle(&[&us, &eu], 0);
    run(&eu, "SADD {t}k a", 5);
    run(&eu, "SADD {t}other x", 6);
    run(&eu, "SADD {t}k b", 7);
    run(&eu, "PEXPIRE {t}k 100", 7);
    settle(&[&us, &eu], 8);
    evict(&us, "{t}other", 20);
    settle_first(&us, &eu, 110);
    assert_eq!(run(&us, "EXISTS {t}k", 113), [":0"]);
    assert_eq!(run(&eu, "PEXPIRE {t}k 100000", 100), [":1"]);
    run(&us, "SADD {t}k c", 114);
    Link::new(&us, &eu, 115).flow(115);
    let ms = settle_and_ask(&[&us, &eu], 116);
    assert_eq!([&us, &eu].map(|region| members(region, ms)), [["a", "b", "c"]; 2]);
}

#[test]
fn new_expiry_in_a_removed_region_keeps_no_member_that_a_remainder_has_removed() {
    let [us, eu] = [1, 2].map(|id| node(id, 2, 100));
    let set_members = |is_member| {
        us.update_matrix(|matrix| matrix.set_member(eu.origin().region(), is_member));
        eu.update_matrix(|matrix| matrix.set_member(us.origin().region(), is_member));
    };
    run(&us, "SADD {t}other x", 1);
    settle(&[&us, &eu], 2);
    evict(&us, "{t}other", 5);
    run(&us, "SADD {t}k a b", 6);
    settle(&[&us, &eu], 7);
    set_members(false);
    run(&us, "SREM {t}k b", 10);
    (11..14).for_each(|ms| tend(&us, ms));
    run(&eu, "PEXPIRE {t}k 100000", 15);
    set_members(true);
    Link::new(&us, &eu, 16).flow(16);
    let ms = settle_and_ask(&[&us, &eu], 17);
    assert_eq!([&us, &eu].map(|region| members(region, ms)), [["a"]; 2]);
}

#[test]
fn queue_that_is_a_remainder_does_not_send_all_its_removals_with_each_job() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    us.settings().set_policy(EvictionPolicy::AllKeysRandom);
    run(&us, "SADD {t}other a", 1);
    settle(&[&us, &eu], 2);
    evict(&us, "{t}other", 4);
    let (replica, mut largest) = (replica_of(&us), 0);
    let mut links = [Link::new(&us, &eu, 5), Link::new(&us, &replica, 5)];
    links.iter_mut().for_each(|link| link.flow(5));
    for round in 0..600 {
        for (line, length) in [("RPUSH {t}k job", ":1"), ("LPOP {t}k", ":0")] {
            run(&us, line, 10);
            for link in &mut links {
                let (batch, _) = link.send(at_ms(10), usize::MAX);
                link.deliver(&batch, at_ms(10), || {});
                assert_eq!(run(link.to, "LLEN {t}k", 10), [length]);
                if round > 500 {
                    largest = largest.max(batch.iter().map(Parcel::bytes).sum());
                }
            }
        }
    }
    assert!(largest < 1_000, "{largest} bytes for one job");
}

#[test]
fn remainder_gets_the_rest_although_a_dead_region_has_written_before_the_last_delete() {
    let [us, eu, dead] = regions(&["SADD {t}k old"]);
    run(&dead, "SADD {t}k last", 4);
    for store in [&us, &eu] {
        let mut link = Link::new(&dead, store, 4);
        let (mut batch, _) = link.send(at_ms(4), usize::MAX);
        batch.retain(|parcel| parcel.item().key().is_some());
        link.deliver(&batch, at_ms(4), || {});
    }
    ["DEL {t}k", "SADD {t}k a"].iter().for_each(|line| _ = run(&us, line, 6));
    settle(&[&us, &eu], 7);
    evict(&eu, "{t}k", 10);
    forget_early(&eu, 11);
    run(&eu, "SADD {t}k b", 12);
    let ms = settle_and_ask(&[&us, &eu], 13);
    assert_eq!([&us, &eu].map(|store| members(store, ms)), [["a", "b"]; 2]);
}

#[test]
fn replica_that_has_forgotten_an_emptied_remainder_gets_its_next_members() {
    let [_large, small, _third] = regions(&["RPUSH queue old"]);
    let replica = replica_of(&small);
    let mut feed = Link::new(&small, &replica, 4);
    evict(&small, "queue", 5);
    run(&small, "RPUSH queue 1 2 3 4 5 6 7 8 9 10", 6);
    feed.flow(6);
    run(&small, "LPOP queue 10", 7);
    feed.flow(7);
    forget_early(&replica, 8);
    assert_eq!(replica.census().tombstones, 0);
    run(&small, "RPUSH queue job", 9);
    feed.flow(9);
    assert_eq!(run(&replica, "LRANGE queue 0 -1", 9), ["job"]);
}
