//! A node has less than its region had, and removes and adds its only peer before it has caught up.

use clock::{Incarnation, Origin, Time};
use node_protocol::slot::{SlotRange, SlotSet};
use node_store::{Feed, Intake, Prefixes, Rule, Scope, Store, StoreOptions};

use super::{Link, members, node, replica_among, run, settle, settle_and_ask, tend};
use crate::support::{at_ms, options, origin, region};

/// Returns a region that has started again without data, and its peer, which has what this command has written.
fn restarted_after(line: &str) -> [Store; 2] {
    let [former, eu] = [1, 2].map(|id| node(id, 2, 100));
    run(&former, line, 1);
    settle(&[&former, &eu], 2);
    let (origin, start, peers) = (origin(1, 1), at_ms(5).wall, vec![region(2)]);
    [Store::new(&StoreOptions { origin, start, peers, ..options(2, 200) }), eu]
}

fn set_peer(us: &Store, is_member: bool) {
    us.update_matrix(|matrix| matrix.set_member(region(2), is_member));
}

#[test]
fn former_value_returns_although_the_base_has_risen_meanwhile() {
    let [us, eu] = &restarted_after("SET {t}old 1");
    set_peer(us, false);
    let rest = Origin::new(region(1), Incarnation::UNBORN);
    (0..us.stripes()).for_each(|index| us.lock(index).advance_seen(&SlotRange::ALL, rest, at_ms(8).wall));
    run(us, "DEL {t}other", 10);
    tend(us, 20);
    assert_eq!(us.census().tombstones, 0);
    set_peer(us, true);
    Link::new(eu, us, 30).flow(30);
    let ms = settle_and_ask(&[us, eu], 40);
    assert_eq!([us, eu].map(|store| run(store, "GET {t}old", ms)), [["1"]; 2]);
}

#[test]
fn trace_of_another_key_puts_no_member_in_doubt() {
    let [us, eu] = &restarted_after("SADD {t}k old");
    run(us, "DEL {t}other", 10);
    run(us, "SADD {t}k new", 11);
    Link::new(us, eu, 12).flow(12);
    set_peer(us, false);
    run(us, "SADD {t}k brief", 20);
    run(us, "SREM {t}k brief", 21);
    tend(us, 30);
    set_peer(us, true);
    Link::new(us, eu, 40).flow(40);
    let ms = settle_and_ask(&[us, eu], 50);
    assert_eq!([us, eu].map(|store| members(store, ms)), [["new", "old"]; 2]);
}

#[test]
fn bit_that_a_former_primary_returns_stays_while_the_region_that_has_it_is_removed() {
    let [former, eu] = &[1, 2].map(|id| node(id, 2, 100));
    let us = &replica_among(former, 2);
    run(former, "SETBIT {t}k 1 1", 1);
    Link::new(former, us, 2).flow(2);
    run(former, "SETBIT {t}k 2 1", 3);
    Link::new(former, eu, 4).flow(4);
    us.begin_incarnation(origin(1, 1), at_ms(10).wall, at_ms(10).wall);
    set_peer(us, false);
    tend(us, 20);
    assert!(us.settings().frontier() > at_ms(3).wall);
    former.begin_incarnation(Origin::new(region(1), Incarnation::UNBORN), Time::ZERO, Time::ZERO);
    let feed = Feed::of_returned(former, us.origin(), us.seen_table(at_ms(30)));
    Link { from: former, to: us, feed, intake: Intake::of_returned(SlotSet::all()), values: 0 }.flow(30);
    set_peer(us, true);
    let ms = settle_and_ask(&[us, eu], 40);
    assert_eq!([us, eu].map(|store| run(store, "BITCOUNT {t}k", ms)), [[":2"]; 2]);
}

#[test]
fn listed_value_of_an_unfinished_clone_comes_again_after_the_clone_of_an_unlisted_region() {
    let rule = Rule { regions: Some(vec![region(1), region(2)]), ..Rule::DEFAULT };
    let prefixes = Prefixes { rules: [(&b"{t}"[..], rule)].into_iter().collect(), checksum: 7 };
    let [former, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 100));
    let peers = [2, 3].map(region).into();
    let us = &Store::new(&StoreOptions { origin: origin(1, 1), peers, ..options(2, 200) });
    [former, us, eu, asia].iter().for_each(|store| store.set_prefixes(prefixes.clone()));
    run(eu, "SADD {t}k a", 1);
    run(eu, "SET {t}string b", 1);
    settle(&[former, eu, asia], 2);
    settle(&[former, eu, asia], 10_000);
    let clone =
        |from| Link { feed: Feed::clone_all(from, Scope::Everything, us.origin()), ..Link::new(from, us, 10_010) };
    let mut link = clone(eu);
    let (batch, _) = link.send(at_ms(10_010), usize::MAX);
    let end = batch.iter().rposition(|parcel| parcel.item().key().is_some()).unwrap() + 1;
    link.deliver(&batch[..end], at_ms(10_010), || {});
    clone(asia).flow(10_011);
    link.deliver(&batch[end..], at_ms(10_012), || {});
    let ms = settle_and_ask(&[us, eu, asia], 10_020);
    assert_eq!([members(us, ms), run(us, "GET {t}string", ms)], [["a"], ["b"]]);
}

#[test]
fn doubt_about_the_last_write_of_a_failed_primary_costs_a_returning_region_no_other_member() {
    let [former, eu] = &[1, 2].map(|id| node(id, 2, 100));
    let us = &replica_among(former, 2);
    run(former, "SADD {t}k old removed", 1);
    settle(&[former, eu], 2);
    Link::new(former, us, 5).flow(5);
    run(eu, "SADD {t}k unsent", 6);
    run(former, "SADD {t}k last", 7);
    Link::new(former, eu, 8).flow(8);
    us.begin_incarnation(origin(1, 1), at_ms(10).wall, at_ms(10).wall);
    run(us, "SET {t}other 1", 11);
    us.begin_incarnation(origin(1, 2), at_ms(12).wall, at_ms(12).wall);
    set_peer(us, false);
    run(us, "SREM {t}k removed", 20);
    tend(us, 30);
    set_peer(us, true);
    Link::new(us, eu, 40).flow(40);
    assert_eq!(members(eu, 40), ["old", "unsent"]);
    let ms = settle_and_ask(&[us, eu], 50);
    assert_eq!([us, eu].map(|store| members(store, ms)), [["old", "unsent"]; 2]);
}
