//! A removal or a delete stays final if a region has to forget it before all others have seen it.

use std::collections::BTreeSet;

use node_store::{Store, limits::PIECE_MEMBERS};

use super::{Link, ask, evict, forget_early, members, node, replica_of, run, send_all, settle, settle_and_ask};
use crate::support::{
    COLLIDING, at_ms,
    nodes::{transact, try_to_evict},
};

/// Returns three regions that all hold the set `{t}k`, with the members `a` and `b`.
fn regions() -> [Store; 3] {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&us, "SADD {t}k a b", 1);
    settle(&[&us, &eu, &asia], 2);
    [us, eu, asia]
}

#[test]
fn set_that_was_dropped_in_doubt_does_not_return_from_a_region_that_has_missed_the_removal() {
    let [us, eu, asia] = regions();
    run(&us, "SREM {t}k a", 5);
    evict(&us, "{t}k", 6);
    forget_early(&us, 6);
    run(&eu, "SADD {t}k c", 7);
    Link::new(&eu, &asia, 8).flow(8);
    Link::new(&us, &eu, 9).flow(9);
    ask(&eu, &asia, 5_000);
    assert_eq!(run(&eu, "SISMEMBER {t}k a", 5_000), [":0"]);
}

#[test]
fn removal_ends_the_member_of_a_region_that_was_never_heard() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    run(&eu, "SADD {t}k old", 1);
    run(&us, "SADD {t}k new", 2);
    run(&us, "SREM {t}k old", 3);
    forget_early(&us, 4);
    Link::new(&us, &eu, 5).flow(5);
    assert_eq!(run(&eu, "SISMEMBER {t}k old", 5), [":0"]);
}

#[test]
fn forgotten_removal_ends_a_late_member_in_a_region_that_has_forgotten_nothing_itself() {
    let [us, eu, asia] = regions();
    run(&asia, "SADD {t}k c", 6);
    run(&us, "SREM {t}k c", 7);
    forget_early(&us, 8);
    [&us, &asia].into_iter().for_each(|from| Link::new(from, &eu, 9).flow(9));
    assert_eq!(run(&eu, "SISMEMBER {t}k c", 9), [":0"]);
    settle(&[&us, &eu, &asia], 10);
    assert_eq!([&us, &eu, &asia].map(|store| run(store, "SISMEMBER {t}k c", 20)), [[":0"]; 3]);
}

#[test]
fn earlier_removal_does_not_admit_a_member_whose_later_removal_is_forgotten() {
    let [us, eu, asia] = regions();
    run(&eu, "SREM {t}k a", 5);
    run(&asia, "SADD {t}k a", 6);
    run(&us, "SREM {t}k a", 7);
    forget_early(&us, 8);
    [&us, &asia].into_iter().for_each(|from| Link::new(from, &eu, 9).flow(9));
    assert_eq!(run(&eu, "SISMEMBER {t}k a", 9), [":0"]);
}

#[test]
fn removal_that_is_forgotten_with_a_later_write_of_another_region_still_ends_its_member() {
    let [us, eu, asia] = regions();
    run(&us, "SREM {t}k a", 5);
    Link::new(&us, &eu, 5).flow(5);
    run(&eu, "SADD {t}k c", 6);
    Link::new(&eu, &asia, 7).flow(7);
    evict(&eu, "{t}k", 8);
    forget_early(&eu, 8);
    send_all(&eu, &asia, 9);
    Link::new(&us, &asia, 10).flow(10);
    assert_eq!(run(&asia, "SISMEMBER {t}k a", 10), [":0"]);
}

#[test]
fn region_that_has_evicted_a_removal_does_not_bring_its_member_back() {
    let [us, eu, asia] = regions();
    run(&us, "SADD {t}k c", 5);
    run(&eu, "SREM {t}k c", 6);
    Link::new(&eu, &asia, 7).flow(7);
    forget_early(&eu, 8);
    evict(&asia, "{t}k", 8);
    Link::new(&us, &asia, 9).flow(9);
    send_all(&asia, &eu, 10);
    assert_eq!(run(&eu, "SISMEMBER {t}k c", 10), [":0"]);
}

#[test]
fn regions_agree_on_a_counter_of_which_a_third_one_has_evicted_and_forgotten_an_increment() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[&us, &eu, &asia], 0);
    run(&asia, "INCRBY n 1", 5);
    Link::new(&asia, &us, 5).flow(5);
    evict(&us, "n", 6);
    forget_early(&us, 6);
    run(&eu, "INCRBY n 10", 7);
    [&us, &asia].into_iter().for_each(|to| Link::new(&eu, to, 8).flow(8));
    send_all(&us, &eu, 9);
    settle(&[&us, &eu, &asia], 10);
    let [here, there] = [&eu, &asia].map(|store| run(store, "GET n", 20));
    assert!(here == there && (here == ["10"] || here == ["11"]), "{here:?} {there:?}");
}

#[test]
fn replica_drops_a_deleted_string_although_an_older_member_of_its_key_has_arrived() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    let replica = replica_of(&us);
    settle(&[&us, &eu], 0);
    run(&eu, "SADD k old", 3);
    run(&us, "SET k v", 5);
    Link::new(&us, &replica, 5).flow(5);
    run(&us, "DEL k", 6);
    forget_early(&us, 7);
    Link::new(&eu, &us, 8).flow(8);
    Link::new(&us, &replica, 9).flow(9);
    assert_eq!([&us, &replica].map(|store| run(store, "EXISTS k", 9)), [[":0"]; 2]);
}

#[test]
fn delete_arrives_although_a_collection_has_the_hash_of_its_key() {
    let [string, set] = COLLIDING.each_ref().map(|key| str::from_utf8(key).unwrap());
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    run(&us, &format!("SET {string} v"), 1);
    settle(&[&us, &eu], 2);
    run(&us, &format!("DEL {string}"), 5);
    run(&us, &format!("SADD {set} a"), 6);
    forget_early(&us, 7);
    Link::new(&us, &eu, 8).flow(8);
    assert_eq!([string, set].map(|key| run(&eu, &format!("EXISTS {key}"), 8)), [[":0"], [":1"]]);
}

#[test]
fn delete_shows_with_the_next_write_of_its_slot_while_a_large_collection_is_still_arriving() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    run(&us, "MSET {t}a old {t}b old", 1);
    settle(&[&us, &eu], 2);
    run(&us, "DEL {t}a", 5);
    run(&us, "SET {t}b new", 5);
    let many: Vec<_> = (0..3 * PIECE_MEMBERS).map(|number| number.to_string()).collect();
    run(&us, &format!("SADD {{t}}k {}", many.join(" ")), 6);
    forget_early(&us, 7);
    let (mut link, mut shown) = (Link::new(&us, &eu, 8), BTreeSet::new());
    while !link.step(at_ms(8), 1, || _ = shown.insert(run(&eu, "MGET {t}a {t}b", 8).join(" "))) {}
    shown.remove("old old");
    assert_eq!(Vec::from_iter(shown), ["new"]);
}

#[test]
fn set_counts_as_dropped_in_doubt_only_if_it_has_not_expired() {
    for (ttl_ms, dropped) in [(90_000, 1), (10, 0)] {
        let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
        run(&us, "SADD {t}k a b", 1);
        run(&us, &format!("PEXPIRE {{t}}k {ttl_ms}"), 1);
        settle(&[&us, &eu], 2);
        run(&us, "DEL {t}k", 5);
        forget_early(&us, 6);
        run(&us, "SADD {t}k c", 6);
        evict(&us, "{t}k", 7);
        Link::new(&us, &eu, 20).flow(20);
        assert_eq!(
            (members(&eu, 20).iter().filter(|it| *it != "c").count(), eu.counters().dropped_in_doubt),
            (0, dropped),
            "{ttl_ms} ms"
        );
    }
}

#[test]
fn member_that_the_first_piece_of_a_copy_removes_does_not_return_from_a_third_region() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 1_000));
    let names = |step| (0..2_000).step_by(step).map(|number| format!(" {number}")).collect::<String>();
    run(&us, &format!("SADD {{t}}k{}", names(1)), 1);
    settle(&[&us, &eu, &asia], 2);
    run(&us, &format!("SREM {{t}}k{}", names(10)), 10);
    forget_early(&us, 11);
    let mut link = Link::new(&us, &eu, 20);
    while run(&eu, "SCARD {t}k", 20) == [":2000"] {
        assert!(!link.step(at_ms(20), 1, || {}));
    }
    assert_ne!(run(&eu, "SCARD {t}k", 20), [":1800"], "the copy has not ended");
    send_all(&asia, &eu, 21);
    link.flow(22);
    assert_eq!(run(&eu, "SCARD {t}k", 22), [":1800"]);
}

#[test]
fn removal_that_arrives_ahead_of_its_watermark_stays_final_when_it_is_forgotten() {
    let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
    run(us, "SADD {t}k a b", 1);
    settle(&[us, eu, asia], 2);
    run(eu, "SADD {t}k a", 10);
    run(us, "SREM {t}k a", 11);
    let mut link = Link::new(us, asia, 12);
    let (mut batch, _) = link.send(at_ms(12), usize::MAX);
    batch.retain(|parcel| parcel.item().key().is_some());
    link.deliver(&batch, at_ms(12), || {});
    forget_early(asia, 13);
    Link::new(asia, eu, 14).flow(14);
    send_all(eu, asia, 15);
    assert_eq!(members(asia, 15), ["b"]);
}

#[test]
fn removed_members_that_a_third_region_sends_between_the_pieces_of_a_copy_do_not_stay() {
    let all = |prefix: &str, count: usize| Vec::from_iter((0..count).map(|it| format!("{prefix}{it}"))).join(" ");
    for steps in 1..6 {
        let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
        run(us, &format!("SADD {{t}}k {}", all("stays", 1_000)), 1);
        settle(&[us, eu, asia], 2);
        run(asia, &format!("SADD {{t}}k {}", all("removed", 20)), 5);
        Link::new(asia, us, 6).flow(6);
        run(us, &format!("SREM {{t}}k {}", all("removed", 20)), 7);
        forget_early(us, 8);
        let mut link = Link::new(us, eu, 9);
        (0..steps).for_each(|_| _ = link.step(at_ms(9), 1, || {}));
        Link::new(asia, eu, 9).flow(9);
        link.flow(9);
        let ms = settle_and_ask(&[us, eu, asia], 10);
        assert_eq!([us, eu, asia].map(|store| run(store, "SCARD {t}k", ms)), [[":1000"]; 3], "after {steps} steps");
    }
}

#[test]
fn removed_member_that_a_third_region_sends_while_another_key_delays_the_scan_is_never_served() {
    let many = Vec::from_iter((0..1_000).map(|it| format!("member{it}"))).join(" ");
    for (steps, large) in (1..6).flat_map(|steps| ["{t}a", "{t}b", "{t}c"].map(|large| (steps, large))) {
        let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
        run(us, "SADD {t}k stays", 1);
        settle(&[us, eu, asia], 2);
        run(asia, "SADD {t}k removed", 5);
        Link::new(asia, us, 6).flow(6);
        transact(us, &["SREM {t}k removed", "SADD {t}k later", &format!("SADD {large} {many}")], 7);
        forget_early(us, 8);
        let mut link = Link::new(us, eu, 9);
        (0..steps).for_each(|_| _ = link.step(at_ms(9), 1, || {}));
        Link::new(asia, eu, 9).flow(9);
        assert_ne!(members(eu, 9), ["later", "removed", "stays"], "after {steps} steps");
        link.flow(9);
        let ms = settle_and_ask(&[us, eu, asia], 10);
        assert_eq!([us, eu, asia].map(|store| members(store, ms)), [["later", "stays"]; 3], "after {steps} steps");
    }
}

#[test]
fn removal_that_a_hidden_collection_has_forgotten_ends_the_member_of_a_third_region() {
    // The key stays in the first case. In the second, it is forgotten with the removal and written again.
    for is_emptied in [false, true] {
        let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
        run(us, "SADD {t}k old", 1);
        settle(&[us, eu, asia], 2);
        run(asia, "SADD {t}k removed", 10);
        run(us, if is_emptied { "SREM {t}k removed old" } else { "SREM {t}k removed" }, 20);
        forget_early(us, 21);
        run(eu, "SADD {t}k new", 30);
        if is_emptied {
            Link::new(eu, us, 31).flow(31);
        }
        _ = try_to_evict(us, "{t}k", 32);
        Link::new(us, eu, 40).flow(40);
        Link::new(asia, eu, 41).flow(41);
        let expected = &["new", "old"][..if is_emptied { 1 } else { 2 }];
        assert_eq!(members(eu, 41), expected, "{is_emptied}");
        let ms = settle_and_ask(&[us, eu, asia], 50);
        assert_eq!([eu, asia].map(|store| members(store, ms)), [expected; 2], "{is_emptied}");
    }
}

#[test]
fn member_that_its_remover_adds_again_in_a_cut_stays() {
    let [us, eu, _] = &regions();
    run(us, "SREM {t}k a", 10);
    Link::new(us, eu, 11).flow(11);
    run(us, "SADD {t}k a", 20);
    run(eu, "SREM {t}k other", 30);
    forget_early(eu, 31);
    Link::new(us, eu, 40).flow(40);
    let ms = settle_and_ask(&[us, eu], 50);
    assert_eq!([us, eu].map(|store| members(store, ms)), [["a", "b"]; 2]);
}

#[test]
fn removal_that_has_come_as_a_trace_ends_the_member_of_a_third_region() {
    let [us, eu, asia] = &regions();
    run(asia, "SADD {t}k removed", 10);
    evict(us, "{t}k", 19);
    run(us, "SREM {t}k removed", 20);
    forget_early(us, 21);
    Link::new(us, eu, 30).flow(30);
    Link::new(asia, eu, 40).flow(40);
    assert_eq!(members(eu, 40), ["a", "b"]);
}

#[test]
fn removal_in_doubt_does_not_end_a_concurrent_write_of_its_member() {
    let [us, eu, asia] = regions();
    run(&eu, "SADD {t}k c", 6);
    run(&us, "SREM {t}k c", 7);
    forget_early(&us, 8);
    let mut link = Link::new(&eu, &us, 9);
    let (batch, _) = link.send(at_ms(9), usize::MAX);
    run(&eu, "SREM {t}k c", 10);
    run(&eu, "SADD {t}k c", 11);
    link.deliver(&batch, at_ms(12), || {});
    assert_eq!(members(&us, 12), ["a", "b"]);
    settle(&[&us, &eu, &asia], 20);
    assert_eq!([&us, &eu, &asia].map(|store| members(store, 30)), [["a", "b", "c"]; 3]);
}

#[test]
fn forgotten_delete_stays_final_in_a_region_that_held_only_removed_members() {
    let [us, eu, asia] = regions();
    run(&eu, "SREM {t}k a b", 5);
    run(&asia, "SADD {t}k c", 6);
    run(&us, "DEL {t}k", 7);
    forget_early(&us, 8);
    run(&us, "SADD {t}k d", 9);
    for (from, to) in [(&us, &eu), (&eu, &us), (&asia, &eu), (&asia, &us)] {
        Link::new(from, to, 10).flow(10);
    }
    assert_eq!([&us, &eu].map(|store| run(store, "SISMEMBER {t}k c", 10)), [[":0"]; 2]);
    let ms = settle_and_ask(&[&us, &eu, &asia], 20);
    assert_eq!([&us, &eu, &asia].map(|store| members(store, ms)), [["d"]; 3]);
}

#[test]
fn members_that_are_removed_and_forgotten_during_a_copy_end_however_many_traces_there_are() {
    let all = |prefix: &str, count: usize| Vec::from_iter((0..count).map(|it| format!("{prefix}{it}"))).join(" ");
    let ([us, eu], kept) = (&[1, 2].map(|id| node(id, 2, 100)), 3 * PIECE_MEMBERS / 2);
    run(us, &format!("RPUSH {{t}}k first {}", all("stays", kept)), 1);
    settle(&[us, eu], 2);
    run(eu, "RPUSH {t}k last", 5);
    let mut link = Link::new(eu, us, 6);
    let (mut batch, _) = link.send(at_ms(6), usize::MAX);
    batch.retain(|parcel| parcel.item().key().is_some());
    link.deliver(&batch, at_ms(6), || {});
    run(us, "LPOP {t}k", 7);
    run(us, &format!("DEL {}", all("{t}deleted", 10_000)), 7);
    forget_early(us, 8);
    assert_eq!(run(us, "RPOP {t}k", 8), ["last"]);
    let mut link = Link::new(us, eu, 9);
    while run(eu, "LINDEX {t}k 0", 9) == ["first"] {
        assert!(!link.step(at_ms(9), 1, || {}));
    }
    assert_eq!(run(eu, "LINDEX {t}k -1", 9), ["last"], "the copy has not ended");
    forget_early(us, 11);
    link.flow(12);
    assert_eq!(run(eu, "LLEN {t}k", 12), [format!(":{kept}")]);
}
