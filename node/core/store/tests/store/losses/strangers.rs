//! A region joins with a value that is older than a delete in the others. Either may win, but everywhere alike.

use clock::Stamp;
use node_protocol::slot::{SlotRange, SlotSet};
use node_store::{EvictionPolicy, FeedItem, Intake, Record, Seen, State, Store, Vocabulary};

use super::{Link, evict, forget_early, members, node, read, replica_of, run, settle, settle_and_ask, tend};
use crate::support::{at_ms, delete, region, write};

const KEY: &[u8] = b"{t}key";

/// Returns two linked regions, the stamp of a delete in the second, and a stranger that has an older value.
fn regions() -> (Store, Store, Stamp, Store) {
    let (us, eu, asia) = (node(1, 2, 100), node(2, 2, 100), node(3, 3, 100));
    settle(&[&us, &eu], 0);
    write(&asia, KEY, b"v", None, at_ms(1));
    delete(&eu, KEY, at_ms(2));
    let at = eu.address(KEY);
    let stamp = eu.lock(eu.stripe_of(at.slot)).record(at, KEY).unwrap().stamp;
    (us, eu, stamp, asia)
}

fn join(us: &Store, asia: &Store, ms: u64) {
    us.update_matrix(|matrix| matrix.set_member(region(3), true));
    Link::new(asia, us, ms).flow(ms);
    assert!(read(us, KEY, ms).is_some());
}

#[test]
fn replica_that_still_has_the_tombstone_takes_the_value_as_its_primary_did() {
    let (us, eu, _, asia) = regions();
    let replica = replica_of(&us);
    let mut follow = Link::new(&us, &replica, 3);
    Link::new(&eu, &us, 3).flow(3);
    follow.flow(3);
    settle(&[&us, &eu], 4);
    replica.settings().set_frontier(us.settings().frontier());
    assert_eq!((us.census().tombstones, replica.census().tombstones), (0, 1));
    join(&us, &asia, 10);
    // The change of members makes the replica's forgetting wait.
    replica.update_matrix(|matrix| matrix.set_member(region(3), true));
    replica.advance_frontier(at_ms(10));
    follow.flow(11);
    assert!(read(&replica, KEY, 11).is_some());
}

#[test]
fn delete_that_arrives_twice_ends_the_value_in_its_own_region_too() {
    let (us, eu, stamp, asia) = regions();
    settle(&[&us, &eu], 4);
    join(&us, &asia, 10);
    let mut onward = Link::new(&us, &asia, 11);
    onward.flow(11);
    let record = Record { key: KEY, stamp, state: State::Tombstone };
    let again = FeedItem::Record { slot: us.address(KEY).slot, record };
    Intake::of_region(None).take(&us, &again, &Seen::new(), at_ms(12)).unwrap();
    onward.flow(13);
    assert_eq!([&us, &asia].map(|store| read(store, KEY, 13)), [None, None]);
}

#[test]
fn delete_that_only_one_region_still_has_ends_the_value_everywhere() {
    let (us, eu, _, asia) = regions();
    let mut links = [Link::new(&us, &eu, 4), Link::new(&eu, &us, 4)];
    for ms in [4, 5] {
        (0..3).for_each(|_| links.iter_mut().for_each(|link| link.flow(ms)));
        tend(&us, ms);
    }
    assert_eq!((us.census().tombstones, eu.census().tombstones), (0, 1));
    join(&us, &asia, 10);
    // The stranger counts the delete as seen from here on.
    Link::new(&us, &asia, 10).flow(10);
    (0..asia.stripes()).for_each(|index| asia.lock(index).advance_seen(&SlotRange::ALL, eu.origin(), at_ms(5).wall));
    eu.update_matrix(|matrix| matrix.set_member(region(3), true));
    eu.advance_frontier(at_ms(10));
    Link::new(&asia, &eu, 11).flow(11);
    [&us, &asia].into_iter().for_each(|to| Link::new(&eu, to, 12).flow(12));
    assert_eq!([&us, &eu, &asia].map(|store| read(store, KEY, 13)), [None, None, None]);
}

#[test]
fn stranger_gets_an_increment_that_an_evicting_region_has_reported_as_seen() {
    let (us, eu, asia) = (node(1, 2, 100), node(2, 2, 100), node(3, 3, 100));
    settle(&[&us, &eu], 0);
    run(&us, "INCR n", 2);
    run(&asia, "INCR n", 3);
    settle(&[&us, &eu], 4);
    eu.settings().set_policy(EvictionPolicy::AllKeysRandom);
    eu.lock(eu.stripe_of(eu.address(b"n").slot)).evict_one(at_ms(6).wall);
    assert_eq!((eu.census().values, eu.census().tombstones), (0, 0));
    [&us, &eu].into_iter().for_each(|store| store.update_matrix(|matrix| matrix.set_member(region(3), true)));
    let mut to_us = Link::new(&asia, &us, 10);
    to_us.flow(10);
    Link::new(&eu, &asia, 11).flow(11);
    to_us.flow(12);
    Link::new(&us, &asia, 13).flow(13);
    assert_eq!([&us, &asia].map(|store| run(store, "GET n", 14)), [["2"], ["2"]]);
}

#[test]
fn replica_takes_a_member_whose_removal_only_its_primary_has_forgotten() {
    let (us, eu, asia) = (node(1, 2, 100), node(2, 2, 100), node(3, 3, 100));
    let next = replica_of(&us);
    run(&asia, "SADD {t}k older", 1);
    run(&us, "SADD {t}k older kept", 2);
    run(&us, "SREM {t}k older", 3);
    let mut feed = Link::new(&us, &next, 3);
    feed.flow(3);
    settle(&[&us, &eu], 4);
    us.update_matrix(|matrix| matrix.set_member(region(3), true));
    Link::new(&asia, &us, 10).flow(10);
    feed.flow(11);
    assert_eq!([&us, &next].map(|store| members(store, 11)), [["kept", "older"]; 2]);
}

#[test]
fn forgotten_removal_ends_no_member_of_a_newcomer_in_the_previous_protocol() {
    let (us, eu, asia) = (node(1, 2, 100), node(2, 2, 100), node(3, 3, 100));
    run(&asia, "SADD {t}k own", 1);
    run(&us, "SADD {t}k removed kept", 2);
    run(&us, "SREM {t}k removed", 3);
    settle(&[&us, &eu], 4);
    us.update_matrix(|matrix| matrix.set_member(region(3), true));
    let mut link = Link::new(&us, &asia, 10);
    link.feed.set_vocabulary(Vocabulary::Collections);
    link.flow(10);
    assert_eq!(members(&asia, 10), ["kept", "own"]);
}

#[test]
fn write_after_an_eviction_without_peers_ends_no_member_of_a_later_peer() {
    for (is_cluster, is_settled) in [(false, true), (true, true), (true, false)] {
        let (us, eu) = (node(1, 1, 100), node(2, 2, 100));
        if is_cluster {
            us.set_owned(SlotSet::all(), 1);
        }
        us.settings().set_policy(EvictionPolicy::AllKeysRandom);
        let copy = replica_of(&us);
        let mut follow = Link::new(&us, &copy, 0);
        run(&eu, "SADD {t}k a", 1);
        run(&us, "SADD {t}k evicted", 2);
        run(&us, "PEXPIRE {t}k 1000", 2);
        follow.flow(3);
        (4..7).filter(|_| is_settled).for_each(|ms| tend(&us, ms));
        evict(&us, "{t}k", 7);
        run(&us, "SADD {t}k b", 8);
        follow.flow(9);
        assert_eq!(members(&copy, 9), ["b"]);
        assert_eq!([&us, &copy].map(|store| run(store, "PTTL {t}k", 9)), [[":-1"]; 2]);
        us.update_matrix(|matrix| matrix.set_member(region(2), true));
        let ms = settle_and_ask(&[&us, &eu], 10);
        assert_eq!([&us, &eu].map(|store| members(store, ms)), [["a", "b"]; 2]);
    }
}

#[test]
fn node_without_peers_keeps_nothing_of_a_remainder_that_runs_empty() {
    let us = node(1, 1, 100);
    us.settings().set_policy(EvictionPolicy::AllKeysRandom);
    run(&us, "RPUSH {t}k evicted", 1);
    run(&us, "PEXPIRE {t}k 1000", 1);
    evict(&us, "{t}k", 2);
    for ms in [3, 4] {
        assert_eq!(run(&us, "RPUSH {t}k job", ms), [":1"]);
        assert_eq!(run(&us, "PTTL {t}k", ms), [":-1"]);
        assert_eq!(run(&us, "LPOP {t}k", ms), ["job"]);
    }
    (5..8).for_each(|ms| tend(&us, ms));
    assert_eq!(us.census(), node(1, 1, 100).census());
}

#[test]
fn increment_stays_although_a_newcomer_has_evicted_and_forgotten_other_keys() {
    for count in [2, 3] {
        let (us, others) = (node(1, 1, 100), (2..=count).map(|id| node(id, count, 100)).collect::<Vec<_>>());
        us.settings().set_policy(EvictionPolicy::AllKeysRandom);
        run(&others[0], "INCR {t}n", 1);
        run(&us, "SADD {t}evicted a", 2);
        evict(&us, "{t}evicted", 3);
        (4..7).for_each(|ms| tend(&us, ms));
        settle(&others.iter().collect::<Vec<_>>(), 7);
        (2..=count).for_each(|id| us.update_matrix(|matrix| matrix.set_member(region(id), true)));
        run(&us, "INCR {t}n", 10);
        run(&us, "DEL {t}deleted", 11);
        forget_early(&us, 12);
        Link::new(&others[0], &us, 13).flow(13);
        let all: Vec<_> = [&us].into_iter().chain(&others).collect();
        let ms = settle_and_ask(&all, 20);
        all.iter().for_each(|store| assert_eq!(run(store, "GET {t}n", ms), ["2"], "{count} regions"));
    }
}
