//! What the policy protects is never dropped: not by a replica, a slot move or another region.

use node_store::{EvictionPolicy, Feed, Intake, Store, Vocabulary};

use super::relays::relay;
use super::{Link, ask, evict, forget_early, members, node, replica_among, replica_of, run, settle, tend, the_slot};
use crate::support::at_ms;

const LIMIT: usize = 256 * 1024;

fn limited(store: Store) -> Store {
    store.settings().set_max_memory(LIMIT);
    store
}

/// Pushes jobs that begin with a letter until the node is full. Returns them.
fn fill_queue(store: &Store, letter: char, ms: u64) -> Vec<String> {
    let jobs = (0..).map(|number| format!("{letter}{number:0>99}"));
    let has_room = |_: &String| store.make_room(at_ms(ms).wall).is_ok();
    jobs.take_while(has_room).inspect(|job| _ = run(store, &format!("RPUSH {{t}}q {job}"), ms)).collect()
}

fn queue(store: &Store, ms: u64) -> Vec<String> {
    run(store, "LRANGE {t}q 0 -1", ms)
}

#[test]
fn replica_and_new_owner_with_less_room_hold_all_of_a_full_queue() {
    let primary = limited(node(1, 1, 100));
    let (replica, owner) = (replica_of(&primary), replica_of(&primary));
    [&replica, &owner].iter().for_each(|copy| copy.settings().set_max_memory(LIMIT / 2));
    let (jobs, mut link) = (fill_queue(&primary, 'a', 1), Link::new(&primary, &replica, 1));
    link.flow(2);
    run(&primary, "LPOP {t}q", 3);
    run(&primary, "SET {t}state running", 3);
    link.flow(4);
    let mut moving = Link::new(&primary, &owner, 4);
    (moving.feed, moving.intake) = (Feed::of_slots(&primary, the_slot()), Intake::of_slots(the_slot()));
    moving.flow(4);
    for copy in [&replica, &owner] {
        assert_eq!((queue(copy, 5), run(copy, "GET {t}state", 5)), (jobs[1..].to_vec(), vec!["running".to_owned()]));
    }
}

#[test]
fn full_region_keeps_its_queue_and_catches_up_once_another_one_has_consumed() {
    let (us, eu) = (limited(node(1, 2, 100)), limited(node(2, 2, 100)));
    settle(&[&us, &eu], 0);
    let (first, second) = (fill_queue(&us, 'a', 5), fill_queue(&eu, 'b', 6));
    let mut link = Link::new(&us, &eu, 7);
    link.flow(7);
    assert!(link.intake.is_behind() && !eu.has_room_for_additions());
    assert!(eu.settings().used_bytes() < LIMIT + LIMIT / 4);
    assert!(queue(&eu, 7).ends_with(&second));
    assert!(eu.seen_minima(at_ms(7)).at(us.origin()) < at_ms(5).wall, "the lag has to show what is missing");

    // Only one region has consumers. Its pops reach the other although its pushes still wait.
    let (mut consumed, mut ms) = (Vec::new(), 10);
    while consumed.len() < first.len() + second.len() {
        assert!(ms < 500, "{} jobs have arrived", consumed.len());
        consumed.extend(run(&us, "LPOP {t}q 300", ms));
        settle(&[&us, &eu], ms + 1);
        ms += 10;
    }
    consumed.sort_unstable();
    assert_eq!(consumed, [first, second].concat());
    assert_eq!([queue(&us, ms), queue(&eu, ms)], [[""; 0]; 2]);
}

#[test]
fn full_region_takes_deletes_while_new_values_wait() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    run(&us, "MSET gone old shorter old longer old", 1);
    settle(&[&us, &eu], 2);
    eu.settings().set_limits(1 << 30, 1);
    for line in ["DEL gone", "SET shorter a", "SET longer newer", "SET fresh new"] {
        run(&us, line, 5);
    }
    let all = |ms| ["gone", "shorter", "longer", "fresh"].map(|key| run(&eu, &format!("GET {key}"), ms).concat());
    Link::new(&us, &eu, 6).flow(6);
    assert_eq!(all(6), ["", "old", "old", ""]);
    eu.settings().set_max_memory(0);
    Link::new(&us, &eu, 7).flow(7);
    assert_eq!(all(7), ["", "a", "newer", "new"]);
}

#[test]
fn replica_gets_back_an_evicted_key_that_loses_its_expiry() {
    for (write, read) in [("SET k v", "GET k"), ("SADD k v", "SMEMBERS k")] {
        let primary = limited(node(1, 1, 100));
        primary.settings().set_policy(EvictionPolicy::VolatileLru);
        let replica = replica_of(&primary);
        let mut link = Link::new(&primary, &replica, 0);
        [write, "EXPIRE k 100"].iter().for_each(|line| _ = run(&primary, line, 1));
        link.flow(2);
        evict(&replica, "k", 3);
        run(&primary, "PERSIST k", 4);
        link.flow(5);
        assert_eq!(run(&replica, read, 5), ["v"]);
    }
}

#[test]
fn region_that_may_evict_any_key_lets_nothing_wait() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    eu.settings().set_policy(EvictionPolicy::AllKeysLru);
    eu.settings().set_limits(1 << 30, 1);
    ["SET a 1", "SADD b 1", "SET c 1"].iter().for_each(|line| _ = run(&us, line, 5));
    let mut link = Link::new(&us, &eu, 6);
    link.flow(6);
    assert!(!link.intake.is_behind() && eu.counters().evicted > 0);
}

#[test]
fn tombstones_do_not_keep_a_full_region_from_catching_up() {
    let (us, eu) = (node(1, 2, 100), limited(node(2, 2, 100)));
    settle(&[&us, &eu], 0);
    let keys = || (0..2_000).map(|number| format!("{{t}}{number:0>40}"));
    keys().for_each(|key| _ = run(&us, &format!("DEL {key}"), 5));
    (0..1_600).for_each(|number| _ = run(&us, &format!("RPUSH {{t}}q {number:0>100}"), 6));
    // A third region that never answers would hold the frontier back in the same way.
    eu.settings().set_frontier_limit(at_ms(1).wall);
    (1..6).for_each(|round| settle(&[&us, &eu], 10 * round));
    assert_eq!(run(&eu, "LLEN {t}q", 60), [":1600"]);
}

#[test]
fn full_region_takes_expiries_of_fields_and_much_shorter_values() {
    let (us, eu, long) = (node(1, 2, 100), node(2, 2, 100), "v".repeat(100));
    [format!("HSET h expiring {long} shrinking {long}"), format!("SET s {long}")]
        .iter()
        .for_each(|it| _ = run(&us, it, 1));
    settle(&[&us, &eu], 2);
    eu.settings().set_limits(1 << 30, 1);
    for line in ["HPEXPIRE h 10 FIELDS 1 expiring", "HSET h shrinking a new b", "SET s a"] {
        run(&us, line, 5);
    }
    Link::new(&us, &eu, 6).flow(6);
    assert_eq!([run(&eu, "HGETALL h", 20), run(&eu, "GET s", 20)].concat(), ["shrinking", "a", "a"]);
}

#[test]
fn answer_that_finds_no_room_is_asked_for_again() {
    let [us, eu] = [1, 2].map(|id| node(id, 2, 100));
    run(&us, "SET {t}k value", 1);
    settle(&[&us, &eu], 2);
    evict(&eu, "{t}k", 5);
    run(&us, "EXPIRE {t}k 9999", 6);
    Link::new(&us, &eu, 7).flow(7);
    eu.settings().set_limits(1 << 40, 1);
    (1..=20).for_each(|attempt| ask(&eu, &us, attempt * 4_000));
    assert_eq!(run(&eu, "EXISTS {t}k", 90_000), [":0"]);
    eu.settings().set_max_memory(0);
    ask(&eu, &us, 90_000);
    assert_eq!(run(&eu, "GET {t}k", 90_000), ["value"]);
}

#[test]
fn floor_of_an_older_node_waits_with_the_additions_under_it() {
    for vocabulary in [Vocabulary::Collections, Vocabulary::All] {
        let [us, eu] = [1, 2].map(|id| node(id, 2, 100));
        run(&us, "SADD {t}k a b", 1);
        run(&eu, "SET {t}other v", 1);
        settle(&[&us, &eu], 2);
        run(&us, "SADD {t}k c", 5);
        run(&us, "SREM {t}k a", 6);
        forget_early(&us, 7);
        eu.settings().set_limits(1 << 40, 1);
        let mut link = Link::new(&us, &eu, 8);
        link.feed.set_vocabulary(vocabulary);
        link.flow(8);
        // Only traces show that the floor was early. The region then needs the removals under it to make room.
        let expected = if vocabulary == Vocabulary::All { &["b"][..] } else { &["a", "b"] };
        assert_eq!(members(&eu, 8), expected);
        eu.settings().set_max_memory(0);
        let mut link = Link::new(&us, &eu, 9);
        link.feed.set_vocabulary(vocabulary);
        link.flow(9);
        assert_eq!(members(&eu, 9), ["b", "c"]);
    }
}

#[test]
fn replica_drops_what_its_full_primary_has_dropped_in_doubt_without_the_floor() {
    let (us, eu) = (&node(1, 2, 100), &limited(node(2, 2, 100)));
    let replica = &replica_among(eu, 2);
    run(us, "SET {t}old v", 1);
    settle(&[us, eu], 2);
    let mut copy = Link::new(eu, replica, 4);
    fill_queue(eu, 'b', 5);
    copy.flow(5);
    eu.settings().set_max_memory(LIMIT / 2);
    us.update_matrix(|matrix| matrix.set_member(eu.origin().region(), false));
    run(us, "DEL {t}old", 10);
    tend(us, 20);
    us.update_matrix(|matrix| matrix.set_member(eu.origin().region(), true));
    run(us, "SET {t}new v", 30);
    let mut link = Link::new(us, eu, 31);
    link.flow(31);
    assert!(link.intake.is_behind());
    copy.flow(32);
    assert_eq!([eu, replica].map(|store| run(store, "EXISTS {t}old", 32)), [[":0"]; 2]);
}

#[test]
fn full_region_passes_on_a_forgotten_removal_of_which_it_has_taken_only_the_floor() {
    for (removal, rest) in [("SREM {t}k a", &["b", "c"][..]), ("DEL {t}k", &["c"])] {
        let [us, eu, dead] = [1, 2, 3].map(|id| node(id, 3, 100));
        run(&us, "SADD {t}k a b", 1);
        settle(&[&us, &eu, &dead], 2);
        run(&dead, removal, 5);
        forget_early(&dead, 6);
        run(&dead, "SET {t}other v", 6);
        eu.settings().set_limits(1 << 40, 1);
        let mut link = Link::new(&dead, &eu, 7);
        link.flow(7);
        assert!(link.intake.is_behind());
        eu.settings().set_max_memory(0);
        run(&eu, "SADD {t}k c", 8);
        for ms in 9..12 {
            [(&eu, &us), (&us, &eu)].iter().for_each(|(from, to)| relay(from, to, &dead, ms).flow(ms));
        }
        assert_eq!([&us, &eu].map(|store| members(store, 12)), [rest; 2], "{removal}");
    }
}
