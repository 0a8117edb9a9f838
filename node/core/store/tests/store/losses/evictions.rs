//! A region that evicts a collection costs the others no member that they hold, and no reader gets a part of it.

use node_protocol::slot::SlotSet;
use node_store::{EvictionPolicy, Feed, Intake, Seen, Store};

use super::{Link, ask, evict, forget_early, members, node, run, send_all, settle, settle_and_ask, tend};
use crate::support::{
    at_ms,
    nodes::{replica_among, transact},
    origin,
    parcel::Parcel,
};

#[test]
fn set_that_its_writer_has_evicted_before_sending_a_change_is_fetched_from_a_third_region() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&us, "SADD {t}k a", 1);
    settle(&[&us, &eu, &asia], 2);
    run(&us, "SADD {t}k b", 5);
    Link::new(&us, &asia, 6).flow(6);
    evict(&us, "{t}k", 7);
    Link::new(&us, &eu, 8).flow(8);
    ask(&eu, &asia, 5_000);
    assert_eq!(members(&eu, 5_000), ["a", "b"]);
}

#[test]
fn set_that_has_arrived_stays_if_its_writer_evicts_it_before_the_next_watermark() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    settle(&[&us, &eu], 0);
    run(&us, "SADD {t}k a b", 5);
    // The link breaks after its first batch.
    assert!(!Link::new(&us, &eu, 6).step(at_ms(6), 1, || {}));
    assert_eq!(members(&eu, 6), ["a", "b"]);
    evict(&us, "{t}k", 7);
    Link::new(&us, &eu, 8).flow(8);
    assert_eq!(members(&eu, 8), ["a", "b"]);
}

#[test]
fn new_expiry_of_an_evicted_union_empties_it_in_no_region() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    // In any region but the first, the end of the former key has the same time as the write that replaces it.
    run(&eu, "SADD {b}source a b", 1);
    run(&eu, "SUNIONSTORE {t}k {b}source", 1);
    settle(&[&us, &eu], 2);
    evict(&us, "{t}k", 5);
    run(&eu, "PEXPIRE {t}k 90000", 6);
    Link::new(&eu, &us, 7).flow(7);
    send_all(&us, &eu, 8);
    assert_eq!(members(&eu, 8), ["a", "b"]);
    ask(&us, &eu, 9);
    assert_eq!(members(&us, 9), ["a", "b"]);
}

#[test]
fn session_that_a_region_has_dropped_during_a_cut_stays_at_home_when_that_region_has_a_new_primary() {
    for is_evicted in [false, true] {
        let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
        run(&us, "SADD {t}k a b", 1);
        run(&us, "PEXPIRE {t}k 1000", 1);
        settle(&[&us, &eu], 2);
        run(&us, "PEXPIRE {t}k 90000", 500);
        if is_evicted {
            evict(&eu, "{t}k", 600);
        }
        tend(&eu, 20_000);
        eu.begin_incarnation(origin(2, 1), at_ms(20_001).wall, at_ms(20_001).wall);
        Link::new(&us, &eu, 20_002).flow(20_002);
        send_all(&eu, &us, 20_003);
        assert_eq!(members(&us, 20_003), ["a", "b"], "evicted: {is_evicted}");
    }
}

#[test]
fn write_to_a_key_that_lacks_an_evicted_write_keeps_the_later_ones() {
    let set = (["SADD k a", "SADD k b", "SADD k c"], "SMISMEMBER k b c", &[":1", ":1"][..]);
    let counter = (["INCRBY k 1", "INCRBY k 10", "INCRBY k 100"], "GET k", &["110"][..]);
    for ([evicted, later, last], read, expected) in [set, counter] {
        let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
        settle(&[&us, &eu, &asia], 0);
        run(&asia, evicted, 5);
        // With more room, the marker would keep the write.
        (0..100).for_each(|number| _ = run(&asia, &format!("DEL other:{number}"), 5));
        asia.settings().set_tombstone_budget(2 * asia.settings().tombstone_bytes());
        evict(&asia, "k", 6);
        run(&us, later, 7);
        [&asia, &us].into_iter().for_each(|from| Link::new(from, &eu, 8).flow(8));
        run(&eu, last, 9);
        settle(&[&us, &eu, &asia], 10);
        assert_eq!([&us, &eu].map(|store| run(store, read, 20)), [expected; 2]);
    }
}

#[test]
fn old_copy_that_arrives_again_with_a_later_report_does_not_stand_for_an_evicted_set() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    settle(&[&us, &eu], 0);
    run(&us, "SADD {t}k a", 5);
    let mut batch = Vec::new();
    Link::new(&us, &eu, 6).feed.poll(&us, at_ms(6), usize::MAX, |item| batch.push_mut(Parcel::of(item)).bytes());
    let deliver = |report: &Seen, ms| {
        let mut intake = Intake::of_region(None).sent_by(us.origin().region());
        batch.iter().for_each(|parcel| intake.take(&eu, &parcel.item(), report, at_ms(ms)).unwrap());
    };
    deliver(&Seen::new(), 6);
    run(&eu, "SADD {t}k b", 7);
    Link::new(&eu, &us, 8).flow(8);
    evict(&eu, "{t}k", 9);
    deliver(&us.seen_minima(at_ms(10)), 10);
    assert_ne!(members(&eu, 10), ["a"]);
}

#[test]
fn member_from_the_tick_of_a_flush_stays_if_the_flushing_region_evicts_it() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    run(&us, "DEL {t}other", 1);
    settle(&[&us, &eu], 2);
    // At the same time, the region with the greater id is the later one.
    us.flush(None, at_ms(5).wall);
    run(&eu, "SADD {t}k a", 5);
    Link::new(&eu, &us, 6).flow(6);
    assert_eq!(members(&us, 6), ["a"]);
    evict(&us, "{t}k", 7);
    send_all(&us, &eu, 8);
    assert_eq!(members(&eu, 8), ["a"]);
}

/// Returns three regions. The first has had to end a member of the third, which it had never heard before.
fn regions_after_a_late_member() -> [Store; 3] {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&asia, "SADD {t}k late", 1);
    run(&us, "SADD {t}k a", 2);
    run(&us, "SREM {t}k late", 3);
    Link::new(&us, &eu, 4).flow(4);
    Link::new(&asia, &us, 10).flow(10);
    [us, eu, asia]
}

#[test]
fn region_that_has_ended_a_late_member_and_evicts_the_set_hides_it_nowhere_else() {
    let [us, eu, _] = regions_after_a_late_member();
    evict(&us, "{t}k", 11);
    Link::new(&us, &eu, 12).flow(12);
    assert_eq!(members(&eu, 12), ["a"]);
}

#[test]
fn string_replaces_a_set_although_a_late_member_has_arrived_since() {
    let [us, eu, asia] = regions_after_a_late_member();
    run(&eu, "SET {t}k v", 7);
    settle(&[&eu, &us, &asia], 11);
    assert_eq!([&us, &eu, &asia].map(|store| run(store, "GET {t}k", 20)), [["v"]; 3]);
}

#[test]
fn marker_of_a_third_region_does_not_make_its_value_count_as_seen() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[&us, &eu, &asia], 2);
    run(&us, "SET {t}k v", 5);
    Link::new(&us, &asia, 6).flow(6);
    evict(&asia, "{t}k", 7);
    send_all(&asia, &eu, 8);
    Link::new(&us, &eu, 9).flow(9);
    assert_eq!(run(&eu, "GET {t}k", 9), ["v"]);
}

#[test]
fn evicted_string_ends_only_the_members_before_it() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&us, "SADD {t}k old", 1);
    settle(&[&us, &eu, &asia], 2);
    run(&eu, "SET {t}k v", 5);
    run(&us, "SADD {t}k new", 6);
    evict(&eu, "{t}k", 7);
    Link::new(&eu, &us, 8).flow(8);
    assert_eq!(members(&us, 8), ["new"]);
}

#[test]
fn set_stays_although_a_region_that_has_restarted_during_a_cut_adds_to_it_and_evicts_it() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    run(&us, "SADD {t}k a b", 1);
    settle(&[&us, &eu], 2);
    let eu = node(2, 2, 100);
    eu.begin_incarnation(origin(2, 1), at_ms(1_000).wall, at_ms(1_000).wall);
    run(&eu, "SADD {t}k c", 2_000);
    evict(&eu, "{t}k", 2_001);
    let ms = settle_and_ask(&[&eu, &us], 3_000);
    assert_eq!(members(&us, ms), ["a", "b", "c"]);
}

#[test]
fn set_that_both_sides_of_a_cut_have_created_stays_although_one_evicts_it() {
    for [us_ms, eu_ms] in [[5, 6], [6, 5]] {
        let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
        settle(&[&us, &eu], 2);
        run(&us, "SADD {t}k a b", us_ms);
        run(&eu, "SADD {t}k c", eu_ms);
        evict(&eu, "{t}k", 7);
        let ms = settle_and_ask(&[&eu, &us], 10);
        assert_eq!(members(&us, ms), ["a", "b", "c"]);
    }
}

#[test]
fn set_with_many_changes_of_a_cut_is_evicted_last() {
    for policy in [EvictionPolicy::AllKeysLru, EvictionPolicy::AllKeysLfu, EvictionPolicy::AllKeysS3Fifo] {
        let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
        eu.settings().set_policy(policy);
        run(&us, "SADD {t}k old", 1);
        settle(&[&us, &eu], 2);
        let added: Vec<_> = (0..500).map(|number| number.to_string()).collect();
        run(&eu, &format!("SADD {{t}}k {}", added.join(" ")), 5);
        eu.settings().set_limits(1 << 30, eu.settings().used_bytes() + 400_000);
        for number in 0..2_000 {
            eu.make_room(at_ms(10 + number).wall).unwrap();
            run(&eu, &format!("SET other:{number} {}", "v".repeat(1_000)), 10 + number);
            (0..3).for_each(|_| _ = run(&eu, &format!("STRLEN other:{number}"), 10 + number));
        }
        assert!(eu.counters().evicted > 1_000, "{policy:?}");
        Link::new(&eu, &us, 3_000).flow(3_000);
        assert_eq!(run(&us, "SCARD {t}k", 3_000), [":501"], "{policy:?}");

        eu.settings().set_limits(1 << 30, 1);
        _ = eu.make_room(at_ms(3_001).wall);
        assert_eq!(eu.census().values, 0, "the limit holds under {policy:?}");
    }
}

#[test]
fn evicted_set_hides_no_copy_that_is_behind_the_frontier_and_has_all_members() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&us, "SADD {t}k old", 1);
    settle(&[&us, &eu, &asia], 2);
    let successor = replica_among(&us, 3);
    Link::new(&us, &successor, 4).flow(4);
    settle(&[&us, &eu, &asia], 10);
    run(&eu, "SADD {t}k new", 20);
    evict(&eu, "{t}k", 21);
    successor.begin_incarnation(origin(1, 1), at_ms(30).wall, at_ms(30).wall);
    send_all(&eu, &successor, 31);
    assert_eq!(members(&successor, 31), ["new", "old"]);
}

#[test]
fn evicted_changes_of_a_cut_outlast_the_markers_of_many_strings() {
    for (change, expected) in [("SADD {t}k c", &["a", "b", "c"][..]), ("SREM {t}k a", &["b"])] {
        let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
        run(&us, "SADD {t}k a b", 1);
        settle(&[&us, &eu], 2);
        eu.settings().set_tombstone_budget(64 << 10);
        run(&eu, change, 5);
        evict(&eu, "{t}k", 6);
        for key in (0..3_000).map(|number| format!("{{t}}other:{number}")) {
            run(&eu, &format!("SET {key} value"), 7);
            evict(&eu, &key, 7);
        }
        assert!(eu.counters().forgotten_early > 1_000);
        let ms = settle_and_ask(&[&eu, &us], 10);
        assert_eq!(members(&us, ms), expected);
    }
}

#[test]
fn members_after_a_replacement_that_its_region_has_evicted_in_a_cut_stay() {
    let many: Vec<_> = (0..500).map(|number| number.to_string()).collect();
    let large = format!("SADD {{t}}k {}", many.join(" "));
    for count in [2, 3] {
        let lost = ["DEL {t}k", &large];
        let regions: Vec<_> = (1..=count).map(|id| node(id, count, 100)).collect();
        let regions: Vec<_> = regions.iter().collect();
        let (small, large) = (regions[0], regions[1]);
        run(large, "SADD {t}k old", 1);
        settle(&regions, 2);
        small.settings().set_tombstone_budget(4_000);
        lost.iter().for_each(|line| _ = run(small, line, 5));
        evict(small, "{t}k", 6);
        run(large, "SADD {t}k later", 7);
        let ms = settle_and_ask(&regions, settle_and_ask(&regions, 10));
        regions.iter().for_each(|store| assert_eq!(members(store, ms), ["later"], "{count} regions"));
        assert_eq!(large.counters().conflicts, 1, "the loss is reported");
    }
}

#[test]
fn unsent_members_wait_for_the_third_region_that_has_an_evicted_write() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[&us, &eu, &asia], 2);
    let many: Vec<_> = (0..500).map(|number| number.to_string()).collect();
    run(&us, "SADD {t}k earlier", 4);
    run(&eu, &format!("SADD {{t}}k {}", many.join(" ")), 5);
    Link::new(&eu, &asia, 6).flow(6);
    evict(&eu, "{t}k", 6);
    run(&us, "SADD {t}k later", 7);
    let ms = settle_and_ask(&[&eu, &us, &asia], 10);
    assert_eq!([&us, &asia].map(|store| run(store, "SCARD {t}k", ms)), [[":502"]; 2]);
}

#[test]
fn evicted_changes_do_not_push_out_a_queue_that_has_run_empty() {
    let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
    let sets = || (0..2_000).map(|number| format!("{{t}}set:{number}"));
    sets().for_each(|key| _ = run(&us, &format!("SADD {key} a"), 1));
    run(&us, "RPUSH {t}queue done", 1);
    settle(&[&us, &eu], 2);
    run(&us, "RPUSH {t}queue waiting", 5);
    run(&eu, "LPOP {t}queue", 6);
    eu.settings().set_tombstone_budget(64 << 10);
    for key in sets() {
        run(&eu, &format!("SADD {key} b"), 7);
        evict(&eu, &key, 7);
    }
    assert!(eu.counters().forgotten_early > 1_000);
    let ms = settle_and_ask(&[&eu, &us], 10);
    assert_eq!(run(&us, "LRANGE {t}queue 0 -1", ms), ["waiting"]);
}

#[test]
fn set_that_is_rebuilt_and_evicted_in_a_cut_reaches_the_other_side() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    run(&us, "SADD {t}k old", 1);
    settle(&[&us, &eu], 2);
    transact(&eu, &["DEL {t}k", "SADD {t}k new"], 5);
    evict(&eu, "{t}k", 6);
    run(&us, "SADD {t}k later", 7);
    assert_eq!(members(&us, settle_and_ask(&[&eu, &us], 10)), ["later", "new"]);
}

#[test]
fn hash_that_two_regions_count_in_stays_whole_although_one_evicts_it() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    transact(&us, &["HSET k title home", "HINCRBY k views 100"], 1);
    settle(&[&us, &eu], 2);
    evict(&eu, "k", 5);
    run(&eu, "HINCRBY k views 1", 6);
    run(&us, "HINCRBY k views 10", 7);
    Link::new(&us, &eu, 8).flow(8);
    run(&eu, "HINCRBY k views 1", 9);
    let ms = settle_and_ask(&[&eu, &us], 10);
    assert_eq!([&us, &eu].map(|store| run(store, "HMGET k title views", ms)), [["home", "112"]; 2]);
}

#[test]
fn hash_that_is_evicted_with_large_unsent_changes_loses_no_field() {
    let many: Vec<_> = (0..2_000).map(|number| format!("{number} v")).collect();
    for (fields, length) in [(many.join(" "), ":2001"), (format!("blob {}", "v".repeat(500_000)), ":2")] {
        let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
        run(&us, "HSET h old 1 removed 1", 1);
        settle(&[&us, &eu], 2);
        let mut link = Link::new(&eu, &us, 4);
        link.flow(4);
        run(&eu, "HDEL h removed", 5);
        run(&eu, &format!("HSET h {fields}"), 5);
        evict(&eu, "h", 6);
        link.flow(7);
        assert_eq!([run(&us, "HLEN h", 8), run(&us, "HGET h old", 8)], [[length], ["1"]]);
    }
}

#[test]
fn unsent_changes_of_evicted_hashes_stay_within_their_share_and_give_it_back() {
    let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
    eu.settings().set_tombstone_budget(4 << 20);
    for round in [0, 100] {
        let keys: Vec<_> = (0..100).map(|number| format!("h{}", round + number)).collect();
        keys.iter().for_each(|key| _ = run(&us, &format!("HSET {key} old 1"), round + 1));
        settle(&[&us, &eu], round + 2);
        let before = eu.settings().used_bytes();
        for key in &keys {
            run(&eu, &format!("HSET {key} blob {}", "v".repeat(100_000)), round + 10);
            evict(&eu, key, round + 10);
        }
        assert!(eu.settings().used_bytes() < before + (2 << 20) + 100_000);
        settle(&[&us, &eu], round + 20);
        assert_eq!(run(&us, &format!("HLEN {}", keys[10]), round + 30), [":2"]);
    }
}

#[test]
fn replica_that_has_forgotten_an_empty_set_first_gets_the_next_member() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    let replica = replica_among(&eu, 2);
    let mut feed = Link::new(&eu, &replica, 0);
    run(&us, "SADD {t}k a", 1);
    settle(&[&us, &eu], 2);
    run(&eu, "SREM {t}k a", 5);
    run(&us, "SADD {t}k b", 6);
    feed.flow(6);
    forget_early(&replica, 7);
    eu.settings().set_tombstone_budget(eu.settings().tombstone_bytes());
    Link::new(&us, &eu, 8).flow(8);
    feed.flow(9);
    assert_eq!(members(&replica, 9), ["b"]);
}

#[test]
fn unsent_changes_outlast_a_full_graveyard_and_give_way_to_a_lower_limit() {
    let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
    eu.settings().set_policy(EvictionPolicy::AllKeysLru);
    eu.settings().set_tombstone_budget(1 << 20);
    run(&us, "HSET h old 1", 1);
    settle(&[&us, &eu], 2);
    run(&eu, &format!("HSET h blob {}", "v".repeat(450_000)), 10);
    evict(&eu, "h", 10);
    (0..40_000).for_each(|number| _ = run(&eu, &format!("DEL {{h}}{number}"), 11));
    assert!(eu.counters().forgotten_early > 0);
    Link::new(&eu, &us, 20).flow(20);
    assert_eq!(run(&us, "HLEN h", 20), [":2"]);

    let before = eu.settings().used_bytes();
    eu.settings().set_max_memory(1 << 20);
    _ = eu.make_room(at_ms(21).wall);
    assert!(eu.settings().used_bytes() < before - 450_000);
}

#[test]
fn large_set_that_is_created_and_evicted_in_a_cut_costs_the_other_side_no_member() {
    let many: Vec<_> = (0..500).map(|number| number.to_string()).collect();
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    settle(&[&us, &eu], 2);
    run(&eu, "DEL {t}k", 5);
    run(&us, "SADD {t}k concurrent", 6);
    run(&eu, &format!("SADD {{t}}k {}", many.join(" ")), 7);
    evict(&eu, "{t}k", 8);
    let ms = settle_and_ask(&[&us, &eu], 10);
    assert_eq!(run(&us, "SCARD {t}k", ms), [":501"]);
}

#[test]
fn unsent_changes_of_evicted_keys_outlast_a_snapshot_that_is_merged_later() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    ["SADD {t}k a", "INCRBY {t}count 100"].iter().for_each(|line| _ = run(us, line, 1));
    settle(&[us, eu], 2);
    let evict_both = |ms| ["{t}k", "{t}count"].iter().for_each(|key| evict(eu, key, ms));
    evict_both(5);
    ["SADD {t}k b", "INCR {t}count"].iter().for_each(|line| _ = run(eu, line, 10));
    evict_both(11);
    let next = &replica_among(eu, 2);
    next.begin_incarnation(origin(2, 1), at_ms(20).wall, at_ms(20).wall);
    let mut merge = Link::new(eu, next, 21);
    (merge.feed, merge.intake) = (Feed::of_snapshot(eu, SlotSet::all()), Intake::of_kept(SlotSet::all()));
    merge.flow(21);
    let ms = settle_and_ask(&[next, us], 30);
    assert_eq!(members(us, ms), ["a", "b"]);
    assert_eq!(run(us, "GET {t}count", ms), ["101"]);
}

#[test]
fn expiry_in_the_past_deletes_an_evicted_key_everywhere_unless_it_has_a_condition() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    ["SADD {t}set a", "MSET {t}string v {t}stays v"].iter().for_each(|line| _ = run(us, line, 1));
    settle(&[us, eu], 2);
    ["{t}set", "{t}string", "{t}stays"].iter().for_each(|key| evict(eu, key, 5));
    for line in ["EXPIRE {t}set 0", "PEXPIREAT {t}string 1", "EXPIRE {t}stays 0 XX"] {
        assert_eq!(run(eu, line, 6), [":0"]);
    }
    settle(&[us, eu], 7);
    assert_eq!([run(us, "EXISTS {t}set {t}string", 10), run(us, "GET {t}stays", 10)], [[":0"], ["v"]]);
}
