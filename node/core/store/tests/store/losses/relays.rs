//! What a region passes on for a third one arrives completely, and hides nothing that is later.

use node_store::{EvictionPolicy, Store};
use proptest::{collection::vec, prelude::proptest};

use super::{Link, ask, evict, forget_early, links, members, node, replica_among, replica_of, run, send_all, settle};
use crate::support::{
    at_ms,
    nodes::{fill, read, settle_and_ask, transact},
};

/// Returns a link that also carries the writes of a `third` region.
pub(super) fn relay<'s>(from: &'s Store, to: &'s Store, third: &Store, ms: u64) -> Link<'s> {
    let mut link = Link::new(from, to, ms);
    assert!(link.feed.relay(from, &[third.origin().region()].into()));
    link
}

#[test]
fn relay_sends_all_members_of_a_change_whose_beginning_the_receiver_has() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&asia, "SADD {t}k a", 1);
    settle(&[&us, &eu, &asia], 2);
    run(&asia, "SADD {t}k b", 5);
    Link::new(&asia, &us, 5).flow(5);
    run(&asia, "SADD {t}k c", 6);
    run(&asia, "SADD {t}k d", 7);
    Link::new(&asia, &eu, 8).flow(8);
    relay(&eu, &us, &asia, 9).flow(9);
    assert_eq!(members(&us, 9), ["a", "b", "c", "d"]);
}

#[test]
fn string_that_a_relay_has_evicted_does_not_hide_a_later_set() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[&us, &eu, &asia], 0);
    run(&asia, "SET {t}k v", 5);
    Link::new(&asia, &eu, 5).flow(5);
    evict(&eu, "{t}k", 6);
    run(&us, "SADD {t}k a", 7);
    relay(&eu, &us, &asia, 8).flow(8);
    assert_eq!(members(&us, 8), ["a"]);
}

#[test]
fn answer_with_a_write_of_a_third_region_brings_the_rest_of_its_change() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&asia, "SET {t}a old", 1);
    settle(&[&us, &eu, &asia], 2);
    evict(&us, "{t}a", 5);
    run(&asia, "SET {t}b old", 6);
    run(&eu, "PEXPIRE {t}a 90000", 6);
    settle(&[&us, &eu, &asia], 7);
    run(&asia, "MSET {t}a new {t}b new", 10);
    Link::new(&asia, &eu, 11).flow(11);
    ask(&us, &eu, 12);
    assert_eq!(run(&us, "MGET {t}a {t}b", 12), ["new", "new"]);
}

#[test]
fn answer_with_an_increment_of_a_third_region_brings_the_rest_of_its_change() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[&us, &eu, &asia], 0);
    transact(&asia, &["INCRBY {t}a 10", "DECRBY {t}b 10"], 1);
    settle(&[&us, &eu, &asia], 2);
    let mut link = Link::new(&eu, &us, 4);
    link.flow(4);
    transact(&asia, &["INCR {t}a", "DECR {t}b"], 10);
    run(&asia, "INCR {t}a", 11);
    Link::new(&asia, &eu, 11).flow(11);
    link.feed.send_again([b"{t}a"[..].into()]);
    link.flow(12);
    assert_eq!(run(&us, "MGET {t}a {t}b", 12), ["12", "-11"]);
}

#[test]
fn answers_bring_each_string_of_a_slot_once() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[&us, &eu, &asia], 0);
    let mut link = Link::new(&eu, &us, 4);
    link.flow(4);
    let keys = (10..50).map(|number| format!("{{t}}{number}"));
    (10..).zip(keys.clone()).for_each(|(ms, key)| _ = run(&asia, &format!("SET {key} v"), ms));
    Link::new(&asia, &eu, 60).flow(60);
    link.feed.send_again(keys.map(|key| key.into_bytes().into()));
    link.flow(61);
    assert_eq!((link.values, us.census().values), (40, 40));
}

#[test]
fn region_takes_over_no_traces_of_writes_that_it_has_seen() {
    let [large, small, far] = [1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[&large, &small, &far], 0);
    run(&large, "SET {t}k v", 5);
    Link::new(&large, &small, 5).flow(5);
    evict(&small, "{t}k", 6);
    forget_early(&small, 7);
    run(&small, "SET {t}other v", 8);
    let before = large.settings().tombstone_bytes();
    Link::new(&small, &large, 9).flow(9);
    assert_eq!(large.settings().tombstone_bytes(), before);
}

#[test]
fn only_a_region_that_has_evicted_may_have_traces_of_evictions() {
    let [large, small] = [1, 2].map(|id| node(id, 2, 100));
    run(&large, "DEL {t}gone", 5);
    run(&small, "SET {t}k v", 5);
    evict(&small, "{t}k", 6);
    assert!(!small.may_trace_evictions());
    [&large, &small].into_iter().for_each(|region| forget_early(region, 7));
    assert_eq!([&large, &small].map(Store::may_trace_evictions), [false, true]);
    let replicas = [&large, &small].map(replica_of);
    replicas[1].settings().set_max_memory(1 << 30);
    replicas[1].settings().set_policy(EvictionPolicy::AllKeysLru);
    [&large, &small].into_iter().zip(&replicas).for_each(|(primary, replica)| Link::new(primary, replica, 8).flow(8));
    assert_eq!(replicas.each_ref().map(Store::may_trace_evictions), [false, true]);
}

#[test]
fn relay_sends_a_change_with_the_write_that_has_won_against_a_part_of_it() {
    let [us, eu, asia, africa] = [1, 2, 3, 4].map(|id| node(id, 4, 100));
    run(&asia, "MSET {t}a old {t}b old", 1);
    settle(&[&us, &eu, &asia, &africa], 2);
    let mut link = relay(&eu, &us, &asia, 4);
    link.flow(4);
    run(&asia, "MSET {t}a new {t}b new", 10);
    run(&africa, "SET {t}b newest", 11);
    [&africa, &asia].into_iter().for_each(|region| Link::new(region, &eu, 12).flow(12));
    link.flow(13);
    assert_eq!(run(&us, "MGET {t}a {t}b", 13), ["new", "newest"]);
}

#[test]
fn copy_that_answers_a_remainder_brings_a_third_region_the_rest_of_its_change() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[&us, &eu, &asia], 0);
    transact(&eu, &["INCRBY {t}a 10", "DECRBY {t}b 10"], 1);
    settle(&[&us, &eu, &asia], 2);
    let mut link = Link::new(&eu, &us, 4);
    link.flow(4);
    evict(&asia, "{t}a", 5);
    transact(&asia, &["INCR {t}a", "DECR {t}b"], 10);
    Link::new(&asia, &eu, 11).flow(11);
    link.flow(12);
    assert_eq!(run(&us, "MGET {t}a {t}b", 12), ["11", "-11"]);
}

#[test]
fn region_that_doubts_its_members_still_lacks_all_that_a_relayed_remainder_leaves_out() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[&us, &eu, &asia], 0);
    run(&us, "SADD {t}k a", 5);
    Link::new(&us, &asia, 5).flow(5);
    run(&us, "SADD {t}k b", 7);
    Link::new(&us, &eu, 7).flow(7);
    evict(&eu, "{t}k", 8);
    forget_early(&eu, 8);
    run(&eu, "SADD {t}k c", 9);
    Link::new(&eu, &us, 9).flow(9);
    relay(&eu, &asia, &us, 10).flow(10);
    Link::new(&asia, &us, 11).flow(11);
    let ms = settle_and_ask(&[&us, &eu, &asia], 12);
    assert_eq!([&us, &eu, &asia].map(|region| members(region, ms)), [["a", "b", "c"]; 3]);
}

#[test]
fn relayed_write_brings_no_part_of_a_later_change_of_a_large_set() {
    let [us, eu, asia, far] = &[1, 2, 3, 4].map(|id| node(id, 4, 100));
    let names = |step| (0..2_000).step_by(step).map(|number| format!("m{number}")).collect::<Vec<_>>().join(" ");
    run(us, &format!("SADD {{t}}k {}", names(1)), 1);
    settle(&[us, eu, asia, far], 2);
    let mut link = relay(eu, us, asia, 5);
    link.flow(5);
    run(asia, "SADD {t}k new", 10);
    run(far, &format!("SREM {{t}}k {}", names(10)), 11);
    for writer in [far, asia] {
        Link::new(writer, eu, 12).flow(12);
        // The log moves on, so that the leaves of the first change no longer count as touched.
        for _ in 0..200 {
            link.flow(12);
            run(eu, "SET {t}other v", 12);
        }
    }
    assert_eq!(run(us, "SCARD {t}k", 12), [":1801"]);
}

#[test]
fn change_that_has_overtaken_its_creation_is_not_forgotten_for_lack_of_room() {
    let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[us, eu, asia], 0);
    let (mut link, replica) = (Link::new(eu, us, 2), &replica_among(us, 3));
    link.flow(2);
    run(asia, "SADD {t}k a", 10);
    Link::new(asia, eu, 11).flow(11);
    run(eu, "SADD {t}k b", 12);
    link.flow(13);
    assert_eq!(run(us, "EXISTS {t}k", 13), [":0"]);
    Link::new(us, replica, 13).flow(13);
    for store in [us, replica] {
        forget_early(store, 14);
        assert_eq!(store.counters().forgotten_early, 0);
    }
    Link::new(asia, us, 15).flow(15);
    assert_eq!(members(us, 15), ["a", "b"]);
    let ms = settle_and_ask(&[us, eu, asia], 20);
    assert_eq!([us, eu, asia].map(|store| members(store, ms)), [["a", "b"]; 3]);
}

#[test]
fn new_collection_that_a_relay_has_evicted_is_served_as_soon_as_it_counts_as_seen() {
    let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[us, eu, asia], 0);
    transact(asia, &["DEL {t}k", "SADD {t}k a b"], 10);
    Link::new(asia, eu, 11).flow(11);
    evict(eu, "{t}k", 12);
    send_all(eu, us, 13);
    assert_eq!(members(us, 13), ["a", "b"]);
}

#[test]
fn replica_keeps_an_awaited_marker_until_the_frontier_has_passed_it() {
    let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[us, eu, asia], 0);
    let replica = &replica_among(us, 3);
    run(eu, "SET {t}k 1", 10);
    evict(eu, "{t}k", 10);
    Link::new(eu, us, 11).flow(11);
    Link::new(us, replica, 12).flow(12);
    forget_early(replica, 13);
    assert_eq!(replica.census().tombstones, 1);
    settle(&[us, eu, asia], 20);
    Link::new(us, replica, 30).flow(30);
    replica.settings().set_frontier(us.settings().frontier());
    (0..2).for_each(|_| (0..replica.stripes()).for_each(|index| _ = replica.lock(index).collect(100)));
    assert_eq!((replica.census().tombstones, replica.counters().forgotten_early), (0, 0));
}

#[test]
fn delete_that_was_forgotten_early_passes_a_region_that_held_only_a_removed_member() {
    let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
    run(us, "SADD {t}k removed", 1);
    settle(&[us, eu, asia], 2);
    run(asia, "SADD {t}k deleted", 10);
    for (ms, line) in (20..).zip(["SADD {t}k brief", "SREM {t}k removed", "DEL {t}k", "SADD {t}k later"]) {
        run(us, line, ms);
        forget_early(us, ms);
    }
    Link::new(us, eu, 30).flow(30);
    send_all(eu, asia, 31);
    let ms = settle_and_ask(&[us, eu, asia], 40);
    assert_eq!([us, eu, asia].map(|store| members(store, ms)), [["later"]; 3]);
}

/// Returns three regions that share a set. The first and the last have each added 200 members, and sent those only to
/// the second. That one has evicted the set, with this budget for tombstones.
fn evicting_relay(budget: usize) -> [Store; 3] {
    let regions = [1, 2, 3].map(|id| node(id, 3, 100));
    let [us, eu, asia] = &regions;
    run(us, "SADD {t}k old", 1);
    settle(&[us, eu, asia], 2);
    for (writer, name) in [(us, "u"), (asia, "a")] {
        let names: Vec<_> = (0..200).map(|number| format!("{name}{number}")).collect();
        run(writer, &format!("SADD {{t}}k {}", names.join(" ")), 10);
        Link::new(writer, eu, 11).flow(11);
    }
    eu.settings().set_tombstone_budget(budget);
    evict(eu, "{t}k", 12);
    eu.settings().set_tombstone_budget(usize::MAX);
    regions
}

#[test]
fn relay_that_evicts_a_set_passes_on_the_large_changes_of_both_sides() {
    let [us, eu, asia] = &evicting_relay(1 << 20);
    relay(eu, us, asia, 13).flow(13);
    relay(eu, asia, us, 13).flow(13);
    assert_eq!([us, asia].map(|store| run(store, "SCARD {t}k", 13)), [[":401"]; 2]);
}

#[test]
fn relay_that_has_lost_changes_leaves_them_to_their_writers() {
    // A marker is left, or only a trace.
    for (budget, traced) in [(1_000, 0), (0, 1)] {
        let [us, eu, asia] = &evicting_relay(budget);
        assert_eq!(eu.counters().forgotten_early, traced);
        let mut links = [relay(eu, us, asia, 13), relay(eu, asia, us, 13)];
        links.iter_mut().for_each(|link| link.flow(13));
        run(eu, "SADD {t}k own", 14);
        links.iter_mut().for_each(|link| link.flow(15));
        assert_eq!([us, asia].map(|store| run(store, "SCARD {t}k", 15)), [[":202"]; 2], "budget {budget}");
        let seen = us.seen_minima(at_ms(15));
        assert_eq!([asia, eu].map(|of| seen.at(of.origin()) > at_ms(9).wall), [false, true]);
        [(us, asia), (asia, us)].into_iter().for_each(|(from, to)| Link::new(from, to, 20).flow(20));
        let ms = settle_and_ask(&[us, eu, asia], 21);
        assert_eq!([us, asia].map(|store| run(store, "SCARD {t}k", ms)), [[":402"]; 2], "budget {budget}");
    }
}

#[test]
fn traces_of_a_small_region_cost_no_key_of_a_third_one_that_arrives_later() {
    let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
    run(us, "SADD {t}k old", 1);
    run(us, "SET {t}deleted v", 1);
    settle(&[us, eu, asia], 2);
    ["SADD {t}k new", "SET {t}string v"].iter().for_each(|line| _ = run(asia, line, 10));
    Link::new(asia, eu, 11).flow(11);
    ["{t}k", "{t}string"].iter().for_each(|key| evict(eu, key, 12));
    run(eu, "DEL {t}deleted", 13);
    forget_early(eu, 14);
    Link::new(eu, us, 15).flow(15);
    assert_eq!([members(us, 15), run(us, "EXISTS {t}deleted", 15)], [["old"], [":0"]]);
    Link::new(asia, us, 20).flow(20);
    assert_eq!([members(us, 20), run(us, "GET {t}string", 20)].concat(), ["new", "old", "v"]);
}

#[test]
fn member_that_is_added_after_its_removal_stays_in_a_region_that_misses_only_a_third_one() {
    for is_relay_first in [false, true] {
        let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
        run(us, "SADD {t}k again other stays", 1);
        settle(&[us, eu, asia], 2);
        run(eu, "SREM {t}k again", 10);
        Link::new(eu, us, 11).flow(11);
        run(us, "SADD {t}k again", 12);
        run(asia, "SREM {t}k other", 13);
        [(eu, us), (asia, eu)].into_iter().for_each(|(from, to)| Link::new(from, to, 14).flow(14));
        forget_early(eu, 10_000);
        if is_relay_first {
            relay(eu, us, asia, 10_001).flow(10_001);
        }
        send_all(us, eu, 10_002);
        let ms = settle_and_ask(&[us, eu, asia], 10_003);
        assert_eq!([us, eu, asia].map(|store| members(store, ms)), [["again", "stays"]; 3], "{is_relay_first}");
    }
}

#[test]
fn removal_that_a_relay_has_got_as_a_trace_ends_the_member_behind_it() {
    let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
    run(us, "SADD {t}k old", 1);
    settle(&[us, eu, asia], 2);
    run(asia, "SADD {t}k removed", 10);
    evict(us, "{t}k", 19);
    run(us, "SREM {t}k removed", 20);
    forget_early(us, 21);
    Link::new(us, eu, 31).flow(31);
    relay(eu, asia, us, 40).flow(40);
    assert_eq!(members(asia, 40), ["old"]);
}

/// The commands that add to an account, and read it.
const ACCOUNTS: [[&str; 2]; 4] = [
    ["INCRBY {t}a #", "GET {t}a"],
    ["INCRBY {t}b #", "GET {t}b"],
    ["HINCRBY {t}c sum #", "HGET {t}c sum"],
    ["ZINCRBY {t}d # sum", "ZSCORE {t}d sum"],
];

proptest! {
    #[test]
    fn transfers_of_all_regions_arrive_whole_whichever_link_is_fastest(
        steps in vec((0..10_usize, 0..ACCOUNTS.len(), 1..ACCOUNTS.len()), 1..40),
    ) {
        let regions = [1, 2, 3].map(|id| node(id, 3, 1_000));
        settle(&regions.each_ref(), 0);
        let replica = replica_among(&regions[0], 3);
        let mut links = links(&regions.each_ref(), 2);
        links.push(Link::new(&regions[0], &replica, 2));
        for ((what, from, further), ms) in steps.into_iter().zip(3..) {
            if let Some(link) = links.get_mut(what) {
                let to = link.to;
                let read = |[_, read]: [&str; 2]| run(to, read, ms).concat().parse().unwrap_or(0);
                let look = || assert_eq!(ACCOUNTS.map(read).iter().sum::<i64>(), 0);
                while !link.step(at_ms(ms), 1, look) {}
                link.report(ms);
            } else {
                let add = |account: usize, amount: String| ACCOUNTS[account % ACCOUNTS.len()][0].replace('#', &amount);
                transact(&regions[what % 3], &[&add(from, format!("-{ms}")), &add(from + further, ms.to_string())], ms);
            }
        }
    }
}

#[test]
fn transfer_leaves_out_the_increments_of_a_third_region_without_a_scan() {
    let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
    run(us, "MSET {t}a 0 {t}b 0 {t}c 0", 1);
    settle(&[us, eu, asia], 2);
    let (mut first, mut second) = (Link::new(us, asia, 10), Link::new(asia, eu, 10));
    second.flow(10);
    let scanned = second.feed.slots_scanned();
    for ms in 11..14 {
        transact(us, &["DECR {t}a", "INCR {t}b"], ms);
        first.flow(ms);
        transact(asia, &["DECRBY {t}b 10", "INCRBY {t}c 10"], ms);
        second.flow(ms);
    }
    assert_eq!(run(eu, "MGET {t}a {t}b {t}c", 14), ["0", "-30", "30"]);
    assert_eq!(second.feed.slots_scanned(), scanned);
    send_all(us, eu, 15);
    assert_eq!(run(eu, "MGET {t}a {t}b {t}c", 15), ["-3", "-27", "30"]);
}

#[test]
fn fill_ends_if_the_write_of_a_declined_region_has_replaced_its_delete() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&eu, "SADD {t}evicted a", 1);
    settle(&[&us, &eu, &asia], 2);
    fill(&us, b"{t}k", 5);
    run(&eu, "DEL {t}k", 10);
    Link::new(&asia, &us, 5_000).flow(5_000);
    ["DEL {t}k", "SADD {t}evicted b"].into_iter().for_each(|line| _ = run(&asia, line, 6_000));
    Link::new(&asia, &eu, 6_000).flow(6_000);
    evict(&eu, "{t}evicted", 6_001);
    forget_early(&eu, 6_002);
    Link::new(&eu, &us, 6_003).flow(6_003);
    assert_eq!(read(&us, b"{t}k", 6_003), None);
}

#[test]
fn string_ends_if_the_write_of_a_declined_region_has_replaced_its_delete() {
    for write in ["DEL {t}k", "SET {t}k new"] {
        let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
        ["SADD {t}evicted a", "SET {t}k old", "SET {t}base 1"].into_iter().for_each(|line| _ = run(&eu, line, 1));
        settle(&[&us, &eu, &asia], 2);
        run(&eu, "DEL {t}k", 10);
        [write, "SADD {t}evicted b", "INCR {t}base"].into_iter().for_each(|line| _ = run(&asia, line, 20));
        Link::new(&asia, &eu, 20).flow(20);
        ["{t}evicted", "{t}base"]
            .into_iter()
            .chain((write != "DEL {t}k").then_some("{t}k"))
            .for_each(|key| evict(&eu, key, 21));
        forget_early(&eu, 22);
        Link::new(&eu, &us, 23).flow(23);
        assert_eq!([b"{t}k", &b"{t}base"[..]].map(|key| read(&us, key, 23)), [None, Some(b"1".to_vec())], "{write}");
        let ms = settle_and_ask(&[&us, &eu, &asia], 30);
        assert_eq!(read(&us, b"{t}k", ms), read(&asia, b"{t}k", ms));
    }
}

#[test]
fn collection_ends_if_the_delete_of_a_declined_region_has_replaced_its_removal() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    ["SADD {t}evicted a", "SADD {t}k a b"].into_iter().for_each(|line| _ = run(&eu, line, 1));
    settle(&[&us, &eu, &asia], 2);
    run(&eu, "SREM {t}k a", 10);
    ["DEL {t}k", "SADD {t}evicted b"].into_iter().for_each(|line| _ = run(&asia, line, 20));
    Link::new(&asia, &eu, 20).flow(20);
    evict(&eu, "{t}evicted", 21);
    forget_early(&eu, 22);
    Link::new(&eu, &us, 23).flow(23);
    assert_eq!(members(&us, 23), [""; 0]);
    let ms = settle_and_ask(&[&us, &eu, &asia], 30);
    assert_eq!([&us, &eu, &asia].map(|store| run(store, "EXISTS {t}k", ms)), [[":0"]; 3]);
}
