//! A change of incarnations loses no key: failovers, restarts, added regions, and incarnations that are forgotten under
//! the base.

use clock::{Incarnation, Origin, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};
use node_store::{Claim, Feed, FeedItem, Forgotten, Intake, Prefixes, Rule, Scope, Seen, Store, StoreOptions};

use super::{
    Link, evict, fill, forget_early, members, node, read, replica_among, replica_of, run, send_all, settle, tend,
};
use crate::support::{at_ms, delete, nodes::settle_first, options, origin, region, write};

const KEY: &[u8] = b"{t}key";

fn has_key(store: &Store) -> bool {
    read(store, KEY, 0).is_some()
}

/// Returns a vector in which all origins are seen up to a time.
fn base_at(ms: u64) -> Seen {
    let mut seen = Seen::new();
    seen.raise_base(at_ms(ms).wall);
    seen
}

/// Tells a node that the slot of [`KEY`] has seen this.
fn claim(store: &Store, seen: Seen) {
    let end = FeedItem::SlotEnd { slot: Slot::of(KEY), floor: None, seen };
    Intake::of_region(None).take(store, &end, &Seen::new(), at_ms(0)).unwrap();
}

fn seen_of(store: &Store, origin: Origin) -> Time {
    store.lock(store.stripe_of(Slot::of(KEY))).seen().at(Slot::of(KEY), origin)
}

#[test]
fn region_that_starts_empty_is_refilled_whatever_its_former_incarnation_has_reported() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    write(&us, KEY, b"v", None, at_ms(1));
    settle(&[&us, &eu], 2);
    us.update_matrix(|matrix| matrix.report(eu.origin(), &base_at(2)));
    let empty = node(2, 2, 100);
    Link::new(&us, &empty, 5).flow(5);
    assert!(has_key(&empty));
}

#[test]
fn first_write_of_a_successor_whose_clock_is_behind_is_accepted() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    let heir = Store::new(&StoreOptions { origin: origin(1, 1), peers: vec![region(2)], ..options(2, 100) });
    settle(&[&us, &eu], 0);
    delete(&us, b"{t}gone", at_ms(1_000));
    settle(&[&us, &eu], 1_001);
    assert_eq!(eu.census().tombstones, 0);
    claim(&heir, [(us.origin(), at_ms(1_001).wall)].into_iter().collect());
    let mut link = Link::new(&heir, &eu, 900);
    link.flow(900);
    assert!(write(&heir, KEY, b"v", None, at_ms(901)).time < at_ms(1_000).wall);
    link.flow(902);
    assert_eq!((has_key(&eu), eu.counters().refused_news), (true, 0));
}

#[test]
fn former_base_in_the_vector_of_another_region_is_no_gap_in_the_writes_of_this_one() {
    let us = Store::new(&StoreOptions { origin: origin(1, 2), peers: vec![region(2)], ..options(2, 100) });
    let seen = |first| {
        [(origin(1, 0), first), (origin(1, 1), 5_000), (origin(2, 0), 5_000)].map(|(of, ms)| (of, at_ms(ms).wall))
    };
    write(&us, KEY, b"v", None, at_ms(1));
    claim(&us, seen(100).into_iter().collect());
    us.begin_incarnation(origin(1, 3), at_ms(6_000).wall, at_ms(6_000).wall);
    us.update_matrix(|matrix| matrix.announce(origin(1, 3), at_ms(6_000).wall, &Claim::all()));
    let (slot, floor) = (Slot::of(KEY), Stamp { time: at_ms(4_000).wall, origin: origin(1, 1) });
    let latest = [(Origin::new(region(1), Incarnation::UNBORN), floor.time)].into_iter().collect();
    let mut intake = Intake::of_region(None);
    for item in [
        FeedItem::SlotBegin { slot, whole: true },
        FeedItem::SlotForgotten { slot, forgotten: Forgotten { latest, regions: u64::MAX, ..Forgotten::default() } },
        FeedItem::SlotEnd { slot, floor: Some(floor), seen: seen(200).into_iter().collect() },
    ] {
        intake.take(&us, &item, &Seen::new(), at_ms(6_001)).unwrap();
    }
    assert!(has_key(&us));
}

#[test]
fn base_of_other_slots_does_not_erase_what_a_slot_has_seen() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    write(&eu, KEY, b"v", None, at_ms(1));
    Link::new(&eu, &us, 2).flow(2);
    let (seen, neighbour) = (seen_of(&us, eu.origin()), Slot::new(Slot::of(KEY).number() ^ 1).unwrap());
    let rest = Origin::new(region(1), Incarnation::UNBORN);
    let slots: SlotSet = [neighbour].into_iter().collect();
    us.lock(us.stripe_of(neighbour)).advance_seen(&slots.ranges()[0], rest, at_ms(10).wall);
    assert_eq!(seen_of(&us, eu.origin()), seen);
}

#[test]
fn added_region_delivers_its_data_although_another_one_still_claims_a_base() {
    let (us, asia) = (node(1, 2, 100), node(3, 3, 100));
    write(&asia, KEY, b"v", None, at_ms(1));
    claim(&us, base_at(10));
    us.update_matrix(|matrix| matrix.set_member(region(3), true));
    claim(&us, base_at(10));
    Link::new(&asia, &us, 20).flow(20);
    assert!(has_key(&us));
}

#[test]
fn base_does_not_cover_a_region_that_only_a_peer_has_added() {
    let [us, eu, asia] = &[node(1, 2, 100), node(2, 2, 100), node(3, 3, 100)];
    run(asia, "INCRBY {t}n 100", 1);
    run(us, "DEL {t}other", 5);
    settle(&[us, eu], 20);
    claim(us, base_at(10));
    eu.update_matrix(|matrix| matrix.set_member(region(3), true));
    Link::new(asia, eu, 30).flow(30);
    run(eu, "INCRBY {t}n 7", 31);
    send_all(eu, us, 32);
    assert_eq!(run(us, "GET {t}n", 33), ["107"]);
}

#[test]
fn returning_region_loses_its_old_row_although_the_other_has_restarted_meanwhile() {
    let (us, eu) = (node(1, 1, 100), node(2, 2, 100));
    fill(&eu, KEY, 1);
    claim(&eu, [(origin(1, 7), at_ms(1).wall)].into_iter().collect());
    delete(&us, KEY, at_ms(2));
    tend(&us, 3);
    assert_eq!(us.census().tombstones, 0);
    us.update_matrix(|matrix| {
        matrix.set_member(region(2), true);
        matrix.retire(region(2), Incarnation::new(1_000));
    });
    Link::new(&us, &eu, 10).flow(10);
    assert_eq!((has_key(&eu), eu.counters().dropped_in_doubt), (false, 1));
}

#[test]
fn region_that_joins_keeps_the_fills_that_come_with_its_clone() {
    let (us, eu) = (node(1, 1, 100), node(2, 2, 100));
    let rules = [(&b""[..], Rule { ships_fills: true, ..Rule::DEFAULT })];
    let prefixes = Prefixes { rules: rules.into_iter().collect(), checksum: 7 };
    [&us, &eu].iter().for_each(|store| store.set_prefixes(prefixes.clone()));
    fill(&us, KEY, 10_000);
    delete(&us, b"{t}gone", at_ms(10_001));
    (0..2).for_each(|_| tend(&us, 100_000));
    assert_eq!(us.census().tombstones, 0);
    us.update_matrix(|matrix| matrix.set_member(region(2), true));
    let mut link = Link::new(&us, &eu, 100_001);
    link.feed = Feed::clone_all(&us, Scope::Region(region(1)), eu.origin());
    link.flow(100_001);
    assert_eq!((has_key(&eu), eu.counters().dropped_in_doubt), (true, 0));
}

#[test]
fn slot_that_was_taken_over_forgets_only_after_later_reports() {
    let (giver, eu) = (node(1, 2, 100), node(2, 2, 100));
    let taker = Store::new(&StoreOptions { origin: origin(1, 1), peers: vec![region(2)], ..options(2, 100) });
    taker.update_matrix(|matrix| matrix.announce(eu.origin(), Time::ZERO, &Claim::all()));
    taker.set_owned(SlotSet::new(), 1);
    tend(&taker, 0);
    delete(&giver, KEY, at_ms(1));
    Link::new(&eu, &giver, 2).flow(2);
    super::copies::move_slot(&giver, &taker, 3);
    let tombstones_at = |ms| {
        taker.settings().set_frontier(at_ms(ms).wall);
        tend(&taker, ms);
        taker.census().tombstones
    };
    assert_eq!(tombstones_at(1_000), 1, "it is not owned yet");
    taker.set_owned([Slot::of(KEY)].into_iter().collect(), 2);
    assert_eq!([1_001, 1_500, 4_000].map(tombstones_at), [1, 1, 0]);
}

#[test]
fn replica_drops_the_fills_that_its_new_primary_never_got() {
    let former = node(1, 1, 100);
    let heir = replica_of(&former);
    fill(&former, b"{t}copied", 1);
    Link::new(&former, &heir, 2).flow(2);
    fill(&former, KEY, 3);
    heir.begin_incarnation(origin(1, 1), at_ms(4).wall, Time::ZERO);
    former.follow(heir.origin(), at_ms(4).wall);
    let slots = former.drop_unseen_fills(heir.origin(), &heir.seen_table_at_home(at_ms(5)));
    assert_eq!(slots.iter().collect::<Vec<_>>(), [Slot::of(KEY)]);
    assert_eq!((has_key(&former), read(&former, b"{t}copied", 5).is_some()), (false, true));
}

#[test]
fn replica_that_has_missed_an_incarnation_returns_a_value_of_which_its_primary_has_only_the_marker() {
    let (former, eu) = (node(1, 2, 100), node(2, 2, 100));
    let primary = replica_of(&former);
    run(&former, "SET {t}key value", 3);
    Link::new(&former, &eu, 3).flow(3);
    evict(&eu, "{t}key", 4);
    [(1, 5), (2, 7)]
        .into_iter()
        .for_each(|(number, ms)| primary.begin_incarnation(origin(1, number), at_ms(ms).wall, at_ms(ms).wall));
    send_all(&eu, &primary, 8);
    former.follow(primary.origin(), at_ms(7).wall);
    let mut seen = primary.seen_table(at_ms(9));
    former.distrust_other_regions(primary.origin(), &mut seen);
    let (feed, intake) = (Feed::of_returned(&former, primary.origin(), seen), Intake::of_returned(SlotSet::all()));
    assert!(!has_key(&primary));
    Link { from: &former, to: &primary, feed, intake, values: 0 }.flow(9);
    assert!(has_key(&primary));
}

#[test]
fn replica_that_has_missed_an_incarnation_keeps_no_fill() {
    let former = node(1, 1, 100);
    fill(&former, KEY, 3);
    let [missed, primary] = [origin(1, 1), origin(1, 2)];
    // Other regions have vouched for the former primary, but fills do not reach them.
    let mut seen = node_store::SeenTable::new(SlotRange::ALL);
    seen.join(Slot::of(KEY), &[(former.origin(), at_ms(4).wall), (missed, at_ms(5).wall)].into_iter().collect());
    former.follow(primary, at_ms(6).wall);
    assert_eq!(former.drop_unseen_fills(primary, &seen).iter().collect::<Vec<_>>(), [Slot::of(KEY)]);
    assert!(!has_key(&former));
}

#[test]
fn what_other_regions_claim_of_a_former_primary_does_not_keep_its_records_from_returning() {
    let former = node(1, 2, 100);
    let heir = replica_of(&former);
    Link::new(&former, &heir, 2).flow(2);
    heir.begin_incarnation(origin(1, 1), at_ms(4).wall, Time::ZERO);
    let copied = seen_of(&heir, former.origin());
    claim(&heir, [(former.origin(), at_ms(3).wall)].into_iter().collect());
    assert!(seen_of(&heir, former.origin()) > copied);
    assert_eq!(heir.seen_table_at_home(at_ms(5)).at(Slot::of(KEY), former.origin()), copied);
}

#[test]
fn replica_learns_what_single_slots_have_seen() {
    let us = node(1, 2, 100);
    let replica = replica_of(&us);
    write(&us, KEY, b"v", None, at_ms(1));
    let mut follow = Link::new(&us, &replica, 1);
    follow.flow(1);
    claim(&us, [(origin(2, 0), at_ms(2).wall)].into_iter().collect());
    follow.flow(3);
    assert_eq!((seen_of(&replica, origin(2, 0)), follow.values), (at_ms(2).wall, 1));
}

#[test]
fn base_does_not_reach_the_token_of_a_region_that_is_not_linked() {
    let (us, asia) = (node(1, 2, 100), node(3, 3, 100));
    write(&asia, KEY, b"v", None, at_ms(1));
    let rest = Origin::new(region(1), Incarnation::UNBORN);
    (0..us.stripes()).for_each(|index| us.lock(index).advance_seen(&SlotRange::ALL, rest, at_ms(10).wall));
    assert!(!asia.token().is_reached(&us));
}

#[test]
fn node_that_gets_the_base_before_it_learns_of_a_removal_doubts_nothing_at_the_return() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    write(&us, KEY, b"v", None, at_ms(1));
    write(&eu, b"{t}other", b"v", None, at_ms(2));
    settle(&[&us, &eu], 3);
    ["{t}key", "{t}other"].into_iter().for_each(|key| evict(&eu, key, 6));
    let rest = Origin::new(region(1), Incarnation::UNBORN);
    us.lock(us.stripe_of(Slot::of(KEY))).advance_seen(&SlotRange::ALL, rest, at_ms(10).wall);
    [false, true].into_iter().for_each(|is_member| us.update_matrix(|matrix| matrix.set_member(region(2), is_member)));
    send_all(&eu, &us, 20);
    assert!(has_key(&us));
}

#[test]
fn replica_that_learns_of_a_removal_and_a_return_at_once_keeps_no_base() {
    for is_base_late in [false, true] {
        let (us, eu) = (node(1, 2, 100), Store::new(&StoreOptions { origin: origin(2, 1), ..options(2, 100) }));
        let replica = replica_among(&us, 2);
        Link::new(&us, &replica, 1).flow(1);
        write(&eu, KEY, b"v", None, at_ms(5));
        let follow = || {
            let rest = Origin::new(region(1), Incarnation::UNBORN);
            replica.settings().set_frontier(at_ms(60_000).wall);
            replica.lock(replica.stripe_of(Slot::of(KEY))).advance_seen(&SlotRange::ALL, rest, at_ms(10).wall);
        };
        (!is_base_late).then(follow);
        replica.set_peers(&[(region(2), Some(Incarnation::FIRST))], at_ms(60_000).wall);
        is_base_late.then(follow);
        replica.begin_incarnation(origin(1, 1), at_ms(60_001).wall, at_ms(60_001).wall);
        Link::new(&eu, &replica, 60_002).flow(60_002);
        assert!(has_key(&replica), "late: {is_base_late}");
    }
}

#[test]
fn returned_delete_is_not_forgotten_for_a_report_that_came_before_it() {
    let (former, eu) = (node(1, 2, 100), node(2, 2, 100));
    let primary = replica_among(&former, 2);
    run(&former, "SET {t}key value", 3);
    [&primary, &eu].into_iter().for_each(|to| Link::new(&former, to, 3).flow(3));
    run(&former, "DEL {t}key", 4);
    primary.begin_incarnation(origin(1, 1), at_ms(5).wall, at_ms(5).wall);
    former.begin_incarnation(Origin::new(region(1), Incarnation::UNBORN), Time::ZERO, Time::ZERO);
    former.follow(primary.origin(), at_ms(5).wall);
    let mut links = [Link::new(&primary, &eu, 6), Link::new(&eu, &primary, 6)];
    tend(&primary, 6);
    (0..3).for_each(|_| links.iter_mut().for_each(|link| link.flow(8)));
    let feed = Feed::of_returned(&former, primary.origin(), primary.seen_table_at_home(at_ms(9)));
    Link { from: &former, to: &primary, feed, intake: Intake::of_returned(SlotSet::all()), values: 0 }.flow(9);
    tend(&primary, 10);
    settle(&[&primary, &eu], 11);
    assert_eq!([&primary, &eu].map(|store| (has_key(store), store.census().tombstones)), [(false, 0); 2]);
}

#[test]
fn write_that_a_failed_primary_returns_under_the_base_reaches_the_other_region() {
    for (late, ask, expected) in [("HSET {t}k late 1", "HGET {t}k late", "1"), ("HINCRBY {t}k n 2", "HGET {t}k n", "2")]
    {
        let (us, former) = (&node(1, 2, 100), &node(2, 2, 100));
        let heir = &replica_among(former, 2);
        run(former, "HSET {t}k a 1 b 1", 1);
        settle(&[us, former], 2);
        Link::new(former, heir, 4).flow(4);
        run(former, late, 5);
        heir.begin_incarnation(origin(2, 1), at_ms(10).wall, Time::ZERO);
        run(us, "HDEL {t}k a", 20);
        settle_first(us, heir, 21);
        claim(us, base_at(10));
        let mut returning = Link::new(former, heir, 30);
        returning.intake = Intake::of_returned(SlotSet::all());
        returning.flow(30);
        send_all(heir, us, 31);
        assert_eq!([heir, us].map(|store| run(store, ask, 31)), [[expected]; 2], "{late}");
    }
}

#[test]
fn last_write_of_a_failed_primary_outlasts_the_copy_of_a_region_that_never_got_it() {
    let [us, eu, first] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&us, "SADD {t}k a b", 1);
    settle(&[&us, &eu, &first], 2);
    let [failed, heir] = [1, 2].map(|incarnation| {
        let successor = replica_among(&first, 3);
        Link::new(&first, &successor, 4).flow(4);
        successor.begin_incarnation(origin(3, incarnation), at_ms(5 * u64::from(incarnation)).wall, Time::ZERO);
        successor
    });
    run(&failed, "SADD {t}k last", 6);
    let mut link = Link::new(&failed, &eu, 7);
    let (mut batch, _) = link.send(at_ms(7), usize::MAX);
    batch.retain(|parcel| parcel.item().key().is_some());
    link.deliver(&batch, at_ms(7), || {});
    Link::new(&heir, &us, 20).flow(20);
    run(&us, "SREM {t}k a", 15);
    forget_early(&us, 21);
    send_all(&us, &eu, 22);
    assert_eq!(members(&eu, 22), ["b", "last"]);
}
