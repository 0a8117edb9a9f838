//! What arrives twice, or by a detour, brings nothing back and makes no region send its slot again.

use clock::{Incarnation, Origin, Time};
use node_store::{Feed, FeedItem, Intake, OwnedItem, Polled, Scope, Seen};

use super::{Link, members, node, replica_among, replica_of, run, settle, tend, the_slot};
use crate::support::{at_ms, origin, region};

#[test]
fn piece_of_a_new_region_that_arrives_twice() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&asia, "SADD {t}k a", 1);
    run(&us, "SADD {t}k b", 2);
    run(&us, "SET {t}other v", 2);
    let mut onward = Link::new(&us, &eu, 3);
    onward.flow(3);
    for _ in 0..2 {
        assert!(!Link::new(&asia, &us, 4).step(at_ms(4), 1, || {}), "the watermark comes after the piece");
    }
    assert_eq!(run(&us, "SCARD {t}k", 5), [":2"]);
    onward.flow(5);
    assert_eq!(onward.values, 1);
}

#[test]
fn writes_of_another_region_that_a_former_primary_returns() {
    let [former, eu] = [1, 2].map(|id| node(id, 2, 100));
    run(&former, "SET {t}old v", 1);
    settle(&[&former, &eu], 2);
    let next = replica_of(&former);
    next.update_matrix(|matrix| matrix.set_member(region(2), true));
    Link::new(&former, &next, 4).flow(4);
    run(&eu, "SET {t}string v", 5);
    run(&eu, "SADD {t}set a", 5);
    Link::new(&eu, &former, 6).flow(6);
    next.begin_incarnation(origin(1, 1), at_ms(7).wall, at_ms(7).wall);
    former.follow(next.origin(), Time::ZERO);
    let mut onward = Link::new(&next, &eu, 8);
    onward.flow(8);
    let before = onward.values;
    let mut back = Link::new(&former, &next, 9);
    let consumer = Origin::new(region(1), Incarnation::UNBORN);
    back.feed = Feed::resume(&former, Scope::Everything, consumer, next.seen_table(at_ms(9)));
    back.intake = Intake::of_returned(the_slot());
    back.flow(9);
    assert_eq!(run(&next, "EXISTS {t}string {t}set", 10), [":2"]);
    onward.flow(10);
    assert_eq!(onward.values, before);
}

#[test]
fn write_of_another_region_that_only_a_replica_has() {
    let [former, eu] = [1, 2].map(|id| node(id, 2, 100));
    settle(&[&former, &eu], 2);
    let [next, other] = [(); 2].map(|()| replica_of(&former));
    for replica in [&other, &next] {
        replica.update_matrix(|matrix| matrix.set_member(region(2), true));
        Link::new(&former, replica, 4).flow(4);
    }
    run(&eu, "SET {t}k v", 5);
    Link::new(&eu, &former, 6).flow(6);
    assert!(!Link::new(&former, &other, 6).step(at_ms(6), 1, || {}), "the watermark comes after the record");
    next.begin_incarnation(origin(1, 1), at_ms(7).wall, at_ms(7).wall);
    other.follow(next.origin(), Time::ZERO);
    let mut back = Link::new(&other, &next, 9);
    back.feed = Feed::of_returned(&other, next.origin(), next.seen_table_at_home(at_ms(9)));
    back.intake = Intake::of_returned(the_slot());
    back.flow(9);
    assert_eq!(run(&next, "EXISTS {t}k", 10), [":1"]);
}

#[test]
fn patch_and_its_fold_that_arrive_again_after_a_forgotten_delete() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    let mut items = Vec::new();
    let mut keep = |mut feed: Feed, ms| {
        let mut keep = |item: &FeedItem<'_>| items.extend(item.key().map(|_| OwnedItem::of(item)));
        while feed.poll(us, at_ms(ms), usize::MAX, |item| (keep(item), 1).1) == Polled::More {}
    };
    run(us, "SET {t}k a", 1);
    settle(&[us, eu], 2);
    run(us, "APPEND {t}k b", 10);
    keep(Link::new(us, eu, 11).feed, 11);
    (1..20).for_each(|second| settle(&[us, eu], 1_000 * second));
    keep(Feed::clone_all(us, Scope::Region(region(1)), eu.origin()), 20_000);
    let items: Vec<_> = items.iter().map(OwnedItem::item).collect();
    assert!(matches!(items[..], [FeedItem::Piece { .. }, FeedItem::Record { .. }]), "{items:?}");
    run(eu, "DEL {t}k", 20_001);
    settle(&[us, eu], 21_000);
    Intake::of_region(None).take_change(eu, &items, &Seen::new(), at_ms(22_000)).unwrap();
    assert_eq!(run(eu, "EXISTS {t}k", 22_001), [":0"]);
}

#[test]
fn copy_that_arrives_again_brings_no_own_member_into_the_key_of_a_newcomer() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    run(eu, "SADD {t}k first", 1);
    settle(&[us, eu], 2);
    run(us, "SADD {t}k old", 5);
    settle(&[us, eu], 6);
    let (mut feed, mut copy) = (Feed::clone_all(eu, Scope::Region(region(2)), us.origin()), Vec::new());
    let mut keep = |item: &FeedItem<'_>| copy.extend(item.key().map(|_| OwnedItem::of(item)));
    while feed.poll(eu, at_ms(8), usize::MAX, |item| (keep(item), 1).1) == Polled::More {}
    run(us, "SREM {t}k first old", 10);
    settle(&[us, eu], 11);
    assert_eq!(us.census().tombstones, 0);

    let asia = node(3, 3, 100);
    run(&asia, "SADD {t}k new", 20);
    us.update_matrix(|matrix| matrix.set_member(region(3), true));
    Link::new(&asia, us, 21).flow(21);
    let copy: Vec<_> = copy.iter().map(OwnedItem::item).collect();
    Intake::of_region(None).sent_by(region(2)).take_change(us, &copy, &Seen::new(), at_ms(22)).unwrap();
    assert_eq!(members(us, 23), ["new"]);
}

#[test]
fn last_write_of_a_failed_primary_that_another_region_returns_twice() {
    let [former, eu] = &[1, 2].map(|id| node(id, 2, 100));
    let us = &replica_among(former, 2);
    run(former, "SADD {t}k a", 1);
    settle(&[former, eu], 2);
    Link::new(former, us, 5).flow(5);
    run(former, "SADD {t}k last", 6);
    Link::new(former, eu, 7).flow(7);
    us.begin_incarnation(origin(1, 1), at_ms(10).wall, at_ms(10).wall);
    let mut link = Link::new(eu, us, 20);
    let (scan, _) = link.send(at_ms(20), usize::MAX);
    link.deliver(&scan, at_ms(20), || {});
    link.flow(21);
    assert_eq!(run(us, "SREM {t}k last", 22), [":1"]);
    us.update_matrix(|matrix| matrix.set_member(region(2), false));
    tend(us, 30);
    link.deliver(&scan, at_ms(31), || {});
    assert_eq!(members(us, 31), ["a"]);
}
