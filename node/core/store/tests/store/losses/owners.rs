//! A slot that changes its owner loses no write, and shows no part of a collection.

use std::sync::Arc;

use clock::Time;
use node_protocol::slot::{Slot, SlotSet};
use node_store::{Claim, Feed, Intake, Store, StoreOptions};

use super::{
    Link, copies::move_slot, evict, members, node, relays::relay, replica_of, run, send_all, settle, the_slot,
};
use crate::support::{at_ms, options, origin, region};

/// Returns a primary of region `id`, among regions 1 to `regions`.
fn primary(id: u8, incarnation: u16, regions: u8) -> Store {
    let peers = (1..=regions).filter(|peer| *peer != id).map(region).collect();
    Store::new(&StoreOptions { origin: origin(id, incarnation), peers, ..options(2, 200) })
}

/// Tells another region that a primary has got these slots.
fn announce(owner: &Store, slots: SlotSet, to: &Store) {
    let claim = Claim { epoch: 1, slots: Arc::new(slots) };
    assert!(to.update_matrix(|matrix| matrix.announce(owner.origin(), Time::ZERO, &claim)));
}

#[test]
fn slot_that_moves_back_does_not_serve_a_set_whose_first_members_were_evicted_meanwhile() {
    let (first, second, eu) = (primary(1, 0, 2), primary(1, 1, 2), node(2, 2, 100));
    run(&first, "SADD {t}k a", 1);
    Link::new(&first, &eu, 2).flow(2);
    move_slot(&first, &second, 3);
    first.clear_slots(&the_slot());
    evict(&second, "{t}k", 4);
    run(&eu, "SADD {t}k b", 5);
    Link::new(&eu, &second, 6).flow(6);
    move_slot(&second, &first, 7);
    assert_ne!(members(&first, 7), ["b"]);
}

#[test]
fn new_owner_counts_no_refusal_for_a_set_that_the_giver_does_not_serve() {
    let (giver, taker, eu) = (primary(1, 0, 2), primary(1, 1, 2), node(2, 2, 100));
    taker.settings().set_tombstone_budget(0);
    run(&eu, "SADD {t}k late", 1);
    run(&giver, "SADD {t}k a", 2);
    evict(&giver, "{t}k", 3);
    move_slot(&giver, &taker, 4);
    Link::new(&eu, &giver, 5).flow(5);
    move_slot(&giver, &taker, 6);
    assert_eq!([&giver, &taker].map(|store| (members(store, 6).len(), store.counters().refused_news)), [(0, 0); 2]);
}

#[test]
fn expiry_that_a_former_owner_has_set_costs_no_other_set_of_its_slot() {
    let (former, owner, eu) = (primary(1, 1, 2), primary(1, 0, 2), node(2, 2, 100));
    for line in ["SADD {t}k a", "SADD {t}session s", "PEXPIRE {t}session 10"] {
        run(&former, line, 1);
    }
    Link::new(&former, &eu, 2).flow(2);
    let (feed, intake) = (Feed::of_slots(&former, SlotSet::all()), Intake::of_slots(SlotSet::all()));
    Link { from: &former, to: &owner, feed, intake, values: 0 }.flow(2);
    announce(&owner, SlotSet::all(), &eu);
    settle(&[&owner, &eu], 20);
    evict(&owner, "{t}k", 30);
    run(&eu, "PEXPIRE {t}k 90000", 31);
    Link::new(&eu, &owner, 32).flow(32);
    send_all(&owner, &eu, 33);
    assert_eq!(members(&eu, 33), ["a"]);
}

#[test]
fn link_that_has_stopped_relaying_passes_on_the_last_write_of_a_former_owner() {
    let [us, eu, giver] = [1, 2, 3].map(|id| node(id, 3, 100));
    let (taker, mut rest) = (primary(3, 1, 3), SlotSet::all());
    run(&giver, "SET {t}k v", 1);
    move_slot(&giver, &taker, 2);
    rest.subtract(&the_slot());
    giver.set_owned(rest, 1);
    taker.set_owned(the_slot(), 1);
    announce(&taker, the_slot(), &eu);
    let (mut inward, mut onward) = (Link::new(&giver, &eu, 3), relay(&eu, &us, &giver, 3));
    onward.flow(3);
    inward.flow(4);
    // The relay ends in the middle of a backlog, with one key in each stripe.
    run(&eu, "MSET a v b v", 5);
    (0..2).for_each(|_| assert!(!onward.step(at_ms(6), 1, || {})));
    assert!(onward.feed.relay(&eu, &[].into()));
    onward.flow(7);
    Link::new(&taker, &eu, 8).flow(8);
    onward.flow(9);
    assert_eq!([&eu, &us].map(|store| run(store, "GET {t}k", 9)), [["v"]; 2]);
}

#[test]
fn group_gets_the_first_entry_of_a_new_primary_whose_clock_is_behind() {
    let (us, former) = (node(1, 2, 100), node(2, 2, 100));
    let heir = replica_of(&former);
    run(&former, "XGROUP CREATE jobs all $ MKSTREAM", 1);
    Link::new(&former, &heir, 2).flow(2);
    settle(&[&us, &former], 10_000);
    run(&us, "XADD jobs * job early", 10_002);
    let take = |ms| run(&us, "XREADGROUP GROUP all ann STREAMS jobs >", ms).pop();
    assert_eq!(take(10_003).as_deref(), Some("early"));
    heir.begin_incarnation(origin(2, 1), at_ms(9_800).wall, at_ms(9_800).wall);
    heir.update_matrix(|matrix| matrix.set_member(region(1), true));
    run(&heir, "XADD jobs * job late", 9_900);
    Link::new(&heir, &us, 10_004).flow(10_004);
    assert_eq!(take(10_005).as_deref(), Some("late"));
}

#[test]
fn report_covers_a_slot_that_its_giver_still_claims() {
    let (giver, taker, eu) = (primary(1, 0, 2), primary(1, 1, 2), node(2, 2, 100));
    giver.set_owned(SlotSet::all(), 0);
    let mut link = Link::new(&giver, &eu, 0);
    link.flow(1);
    run(&giver, "SET {t}k v", 2);
    let mut rest = SlotSet::all();
    rest.subtract(&the_slot());
    giver.set_owned(rest, 1);
    announce(&taker, the_slot(), &eu);
    link.flow(3);
    assert_eq!(run(&eu, "EXISTS {t}k", 4), [":0"]);
    assert!(eu.seen_minima(at_ms(4)).at(giver.origin()) < at_ms(2).wall);
}

#[test]
fn new_owner_that_evicts_a_counter_hides_it_in_no_region_that_is_behind_in_its_slot() {
    evict_after_move(true);
}

#[test]
fn new_owner_without_the_frontier_of_the_giver_hides_an_evicted_counter_in_no_region() {
    evict_after_move(false);
}

fn evict_after_move(knows_giver: bool) {
    let (giver, taker, eu) = (primary(1, 0, 2), primary(1, 1, 2), node(2, 2, 100));
    run(&giver, "INCR {t}k", 1);
    settle(&[&giver, &eu], 2);
    run(&giver, "INCR {t}k", 20);
    let mut rest = SlotSet::all();
    rest.subtract(&the_slot());
    taker.set_owned(rest, 0);
    taker.advance_frontier(at_ms(21));
    Link::new(&eu, &giver, 21).flow(21);
    move_slot(&giver, &taker, 22);
    if knows_giver {
        taker.note_giver_frontier(&the_slot(), giver.settings().frontier());
    }
    // The other regions are up to date in its other slots.
    taker.settings().set_frontier(at_ms(15).wall);
    taker.set_owned(SlotSet::all(), 1);
    taker.advance_frontier(at_ms(22));
    assert!(taker.frontier_of_owned() <= giver.settings().frontier());
    evict(&taker, "{t}k", 23);
    announce(&taker, SlotSet::all(), &eu);
    Link::new(&taker, &eu, 24).flow(24);
    assert_eq!(run(&eu, "GET {t}k", 25), ["2"]);
}

#[test]
fn report_of_a_region_that_knows_of_a_slot_move_first_hides_no_write_in_that_slot() {
    let [us, eu, giver] = [1, 2, 3].map(|id| node(id, 3, 100));
    let (taker, mut rest) = (primary(3, 1, 3), SlotSet::all());
    rest.subtract(&the_slot());
    let mut onward = Link::new(&eu, &us, 1);
    run(&giver, "SET {t}k v", 2);
    Link::new(&giver, &eu, 3).flow(3);
    announce(&taker, [Slot::of(b"other")].into_iter().collect(), &eu);
    giver.set_owned(rest.clone(), 1);
    announce(&giver, rest.clone(), &us);
    announce(&taker, the_slot(), &us);
    for index in 0..us.stripes() {
        rest.ranges().iter().for_each(|slots| us.lock(index).advance_seen(slots, giver.origin(), at_ms(4).wall));
    }
    for ms in 5..7 {
        onward.flow(ms);
        eu.update_matrix(|matrix| matrix.report(us.origin(), &us.seen_minima(at_ms(ms))));
    }
    // The giver's region ends before it has sent the write again.
    let claim = Claim { epoch: 2, ..Claim::all() };
    eu.update_matrix(|matrix| matrix.announce(origin(3, 2), at_ms(8).wall, &claim));
    (9..11).for_each(|ms| onward.flow(ms));
    assert_eq!(run(&us, "GET {t}k", 11), ["v"]);
}

#[test]
fn removed_members_of_a_slot_that_has_left_do_not_hold_back_those_of_others() {
    let [us, eu] = [1, 2].map(|id| node(id, 2, 100));
    let (left, stripe) = (Slot::of(b"t"), us.stripe_of(Slot::of(b"t")));
    let mut others = (0..).map(|number| format!("k{number}"));
    let other = others.find(|key| us.stripe_of(Slot::of(key.as_bytes())) == stripe).unwrap();
    for key in ["{t}k", &other] {
        run(&us, &format!("SADD {key} a b"), 1);
        run(&us, &format!("SREM {key} a"), 2);
    }
    let mut owned = SlotSet::all();
    owned.remove(left);
    us.set_owned(owned, 1);
    us.lock(stripe).clear_slot(left);
    eu.set_owned(us.owned().as_deref().cloned().unwrap(), 1);
    [10, 5_000].into_iter().for_each(|ms| settle(&[&us, &eu], ms));
    assert!(us.settings().frontier() > at_ms(2).wall);
    assert_eq!(us.settings().tombstone_bytes(), 0);
}

#[test]
fn new_owner_answers_a_remainder_before_its_next_periodic_work() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1 << 12));
    run(us, "SADD {t}k a", 1);
    settle(&[us, eu], 2);
    let mut others = SlotSet::all();
    others.subtract(&the_slot());
    eu.set_owned(others, 1);
    eu.advance_frontier(at_ms(5));
    eu.set_owned(SlotSet::all(), 2);
    evict(us, "{t}k", 6);
    run(us, "SADD {t}k b", 7);
    Link::new(us, eu, 8).flow(8);
    Link::new(eu, us, 9).flow(9);
    assert_eq!(members(us, 9), ["a", "b"]);
}

#[test]
fn frontier_of_replicas_waits_for_an_offered_slot_until_it_is_dropped_or_back() {
    let mut rest = SlotSet::all();
    rest.subtract(&the_slot());
    let ends: [fn(&Store); 3] =
        [|giver| giver.clear_slots(&the_slot()), |giver| giver.set_owned(SlotSet::all(), 2), |_| {}];
    for (end, ms) in ends.into_iter().zip([4_500, 20_000, 70_000]) {
        let giver = primary(1, 0, 2);
        let advance = |ms| {
            giver.advance_frontier(at_ms(ms));
            giver.settings().set_frontier(at_ms(ms).wall);
            giver.frontier_of_replicas()
        };
        giver.set_owned(SlotSet::all(), 0);
        advance(10);
        giver.set_owned(rest.clone(), 1);
        assert_eq!(advance(4_000), at_ms(10).wall);
        end(&giver);
        assert_eq!(advance(4_500) == at_ms(10).wall, ms > 4_500);
        assert_eq!(advance(ms), at_ms(ms).wall);
    }
}
