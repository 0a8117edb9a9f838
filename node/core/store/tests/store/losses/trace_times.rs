//! A trace ends nothing that was written after the write that it stands for.

use node_protocol::slot::{Slot, SlotSet};
use node_store::Store;

use super::{Link, evict, forget_early, members, node, run, send_all, settle, settle_and_ask, tend};

/// Runs a cut between two regions that share what `before` writes. The first one runs `ending` and forgets it early,
/// together with a much later `last`. The second one runs its commands just before and after `ending`. Returns both
/// regions, and the time at which they have exchanged everything again.
fn cut(before: &[&str], [ending, last]: [&str; 2], [earlier, later]: [&[&str]; 2], first: usize) -> ([Store; 2], u64) {
    let regions = [1, 2].map(|id| node(id, 2, 1_000));
    let [us, eu] = &regions;
    let run_all = |store, lines: &[&str], ms| lines.iter().for_each(|line| _ = run(store, line, ms));
    run_all(us, before, 1);
    settle(&[us, eu], 2);
    run_all(eu, earlier, 990);
    run_all(us, &[ending], 1_000);
    run_all(eu, later, 1_010);
    run_all(us, &[last], 5_000);
    forget_early(us, 20_000);
    assert!(us.counters().forgotten_early > 0);
    let ms = settle_and_ask(&[&regions[first], &regions[1 - first]], 21_000);
    (regions, ms)
}

#[test]
fn string_stays_that_was_set_after_a_forgotten_delete() {
    for first in [0, 1] {
        let (regions, ms) = cut(&[], ["DEL {t}a {t}b", "DEL {t}c"], [&["SET {t}a v"], &["SET {t}b v"]], first);
        for store in &regions {
            assert_eq!(["a", "b"].map(|key| run(store, &format!("EXISTS {{t}}{key}"), ms)), [[":0"], [":1"]]);
        }
    }
}

#[test]
fn member_stays_that_was_added_after_its_forgotten_removal() {
    for first in [0, 1] {
        let (regions, ms) = cut(
            &["SADD {t}k a b c last"],
            ["SREM {t}k a b", "SREM {t}k last"],
            [&["SADD {t}k a"], &["SADD {t}k b"]],
            first,
        );
        regions.iter().for_each(|store| assert_eq!(members(store, ms), ["b", "c"]));
    }
}

#[test]
fn member_stays_that_was_added_after_its_set_ran_empty() {
    for first in [0, 1] {
        let (regions, ms) = cut(
            &["SADD {t}k a b last"],
            ["SREM {t}k a b", "SREM {t}k last"],
            [&["SADD {t}k a"], &["SADD {t}k b"]],
            first,
        );
        regions.iter().for_each(|store| assert_eq!(members(store, ms), ["b"]));
    }
}

#[test]
fn members_stay_that_were_added_after_a_forgotten_delete_of_their_set() {
    for first in [0, 1] {
        let (regions, ms) =
            cut(&["SADD {t}k a b"], ["DEL {t}k", "DEL {t}c"], [&["SADD {t}k c"], &["SADD {t}k d"]], first);
        regions.iter().for_each(|store| assert_eq!(members(store, ms), ["d"]));
    }
}

#[test]
fn increments_stay_that_were_made_after_a_forgotten_delete_of_their_counter() {
    for first in [0, 1] {
        let (regions, ms) = cut(&["INCRBY {t}n 10"], ["DEL {t}n", "DEL {t}c"], [&[], &["INCRBY {t}n 3"]], first);
        regions.iter().for_each(|store| assert_eq!(run(store, "GET {t}n", ms), ["3"]));
    }
}

#[test]
fn times_stay_exact_for_as_many_traces_as_the_default_budget_promises() {
    // The default budget has 4 KiB for each slot, and 6 million traces are 366 in each.
    const SLOTS: usize = 352;
    let mut taken = SlotSet::new();
    let tags = (0..).map(|number| format!("{{{number}}}")).filter(|tag| taken.insert(Slot::of(tag.as_bytes())));
    let tags: Vec<_> = tags.take(SLOTS).collect();
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    settle(&[us, eu], 2);
    us.settings().set_tombstone_budget(SLOTS * 4_096);
    for (ms, number) in (1_000..).step_by(100).zip(0..366) {
        tags.iter().for_each(|tag| _ = run(us, &format!("DEL {tag}{number}"), ms));
    }
    tags.iter().for_each(|tag| _ = run(eu, &format!("SET {tag}0 v"), 1_004));
    tend(us, 50_000);
    assert!(us.counters().forgotten_early > 300 * SLOTS as u64);
    let ms = settle_and_ask(&[us, eu], 51_000);
    assert_eq!(tags.iter().filter(|tag| run(us, &format!("EXISTS {tag}0"), ms) == [":1"]).count(), SLOTS);
}

#[test]
fn forgotten_drain_costs_a_busy_counter_only_the_first_seconds_of_a_cut() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    run(eu, "INCR {t}k", 1);
    settle(&[us, eu], 2);
    run(eu, "INCR {t}k", 100);
    send_all(eu, us, 100);
    assert_eq!(run(us, "GETDEL {t}k", 200), ["2"]);
    (1..=3_600).for_each(|second| _ = run(eu, "INCR {t}k", second * 1_000));
    forget_early(us, 3_600_000);
    let ms = settle_and_ask(&[us, eu], 3_601_000);
    assert_eq!([us, eu].map(|store| run(store, "GET {t}k", ms)), [["3595"]; 2]);
}

#[test]
fn drained_string_stays_ended_if_the_next_counter_is_evicted() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    run(us, "SET {t}k 500", 1);
    settle(&[us, eu], 2);
    run(eu, "INCRBY {t}k 10", 100);
    (200..).zip(["GETDEL {t}k", "INCR {t}k"]).for_each(|(ms, line)| _ = run(us, line, ms));
    evict(us, "{t}k", 300);
    forget_early(us, 20_000);
    let ms = settle_and_ask(&[us, eu], 21_000);
    assert_eq!(run(eu, "GET {t}k", ms), ["10"]);
}

#[test]
fn counter_that_is_evicted_keeps_its_base_elsewhere() {
    for (writer, evictions) in [(0, 1), (1, 1), (1, 3)] {
        let regions = &[1, 2].map(|id| node(id, 2, 1_000));
        let (small, other) = (&regions[writer], &regions[1 - writer]);
        (1..).zip(["SET {t}k 500", "INCR {t}k"]).for_each(|(ms, line)| _ = run(small, line, ms));
        settle(&[small, other], 10);
        for ms in (100..).step_by(100).take(evictions) {
            run(small, "INCR {t}k", ms);
            evict(small, "{t}k", ms + 1);
        }
        forget_early(small, 20_000);
        let ms = settle_and_ask(&[small, other], 21_000);
        assert_eq!(run(other, "GET {t}k", ms), ["501"], "{writer} {evictions}");
    }
}

#[test]
fn deleted_member_stays_away_after_a_remainder_is_completed() {
    let regions @ [us, eu, ap] = &[1, 2, 3].map(|id| node(id, 3, 1_000));
    run(us, "SADD {t}k a", 1);
    settle(&regions.each_ref(), 2);
    run(us, "SADD {t}k deleted", 1_000);
    run(eu, "DEL {t}k", 1_100);
    run(eu, "SADD {t}k a", 1_200);
    evict(eu, "{t}k", 1_200);
    forget_early(eu, 10_000);
    run(eu, "SADD {t}k a", 11_000);
    let ms = settle_and_ask(&[eu, ap], 12_000);
    send_all(us, ap, ms);
    let ms = settle_and_ask(&regions.each_ref(), ms);
    assert_eq!(regions.each_ref().map(|store| members(store, ms)), [["a"]; 3]);
}

#[test]
fn extension_does_not_bring_back_a_field_of_a_deleted_hash() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    run(eu, "HSETEX {t}k EX 100 FIELDS 1 a 1", 1);
    settle(&[us, eu], 2);
    run(us, "DEL {t}k", 1_000);
    forget_early(us, 10_000);
    run(eu, "HPERSIST {t}k FIELDS 1 a", 11_000);
    Link::new(eu, us, 11_000).flow(11_000);
    assert_eq!(run(us, "HLEN {t}k", 11_000), [":0"]);
    let ms = settle_and_ask(&[us, eu], 12_000);
    assert_eq!([us, eu].map(|store| run(store, "HLEN {t}k", ms)), [[":0"]; 2]);
}
