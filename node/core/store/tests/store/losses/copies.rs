//! Copying a slot loses no key, and a slot that arrives whole removes only what is in doubt.

use clock::{Incarnation, Origin};
use node_protocol::slot::{Slot, SlotSet};
use node_store::{
    EvictionPolicy, Expiry, Feed, FeedItem, Intake, Prefixes, Reach, Rule, Sabotage, Scope, Store, StoreOptions,
    Vocabulary,
    limits::{PIECE_MEMBERS, RUN_KEYS_MAX},
};

use super::{
    Link, evict, fill, forget_early, members, node, read, replica_among, replica_of, run, send_all, settle,
    settle_and_ask, tend, the_slot,
};
use crate::support::{at_ms, delete, options, origin, region, write};

/// Writes keys of one slot, and then deletes as many others of it. Returns the written ones.
fn bystanders_and_deletes(store: &Store, count: usize) -> Vec<Vec<u8>> {
    let keys: Vec<_> = (0..count).map(|number| format!("{{t}}{number}").into_bytes()).collect();
    keys.iter().for_each(|key| _ = write(store, key, b"v", None, at_ms(1)));
    (0..count).for_each(|number| _ = delete(store, format!("{{t}}gone{number}").as_bytes(), at_ms(2)));
    keys
}

fn missing(store: &Store, keys: &[Vec<u8>]) -> usize {
    keys.iter().filter(|key| read(store, key, 0).is_none()).count()
}

/// Returns a second primary of region 1, which owns no slot and whose frontier is far ahead.
fn taker(regions: u8) -> Store {
    let peers = (2..=regions).map(region).collect();
    let store = Store::new(&StoreOptions { origin: origin(1, 1), peers, ..options(2, 100) });
    store.set_owned(SlotSet::new(), 1);
    tend(&store, 0);
    store.settings().set_frontier(at_ms(1_000).wall);
    store
}

pub(super) fn move_slot(from: &Store, to: &Store, ms: u64) {
    let (feed, intake) = (Feed::of_slots(from, the_slot()), Intake::of_slots(the_slot()));
    Link { from, to, feed, intake, values: 0 }.flow(ms);
}

#[test]
fn copies_of_a_slot_lose_no_key_whatever_they_forget_meanwhile() {
    for count in [50, RUN_KEYS_MAX] {
        let source = node(1, 2, 4);
        let keys = bystanders_and_deletes(&source, count);
        for budget in [usize::MAX, 0] {
            let (taker, replica, clone) = (taker(1), replica_of(&source), node(2, 2, 4));
            replica.settings().set_frontier(at_ms(1_000).wall);
            [&taker, &replica, &clone].iter().for_each(|store| store.settings().set_tombstone_budget(budget));
            move_slot(&source, &taker, 3);
            Link::new(&source, &replica, 3).flow(3);
            Link::new(&source, &clone, 3).flow(3);
            for store in [&taker, &replica, &clone] {
                assert_eq!(
                    (missing(store, &keys), store.counters().refused_news),
                    (0, 0),
                    "{count} {budget} {store:?}"
                );
            }
        }
    }
}

#[test]
fn owed_slot_stays_owed_if_its_giver_drops_it_before_the_feed_ends() {
    let (giver, taker) = (node(1, 2, 4), taker(2));
    giver.set_owed(&the_slot(), &the_slot());
    let (feed, intake) = (Feed::of_slots(&giver, the_slot()), Intake::of_slots(the_slot()));
    let mut link = Link { from: &giver, to: &taker, feed, intake, values: 0 };
    link.flow(1);
    giver.clear_slots(&the_slot());
    link.flow(2);
    assert_eq!(*taker.owed(), the_slot());
}

#[test]
fn slot_that_moves_during_a_cut_accepts_the_writes_of_that_time() {
    let (giver, taker, other) = (node(1, 2, 100), taker(2), node(2, 2, 100));
    settle(&[&giver, &other], 0);
    write(&other, b"{t}far", b"v", None, at_ms(1));
    delete(&giver, b"{t}near", at_ms(2));
    move_slot(&giver, &taker, 3);
    taker.set_owned(the_slot(), 2);
    tend(&taker, 2_000);
    taker.settings().set_frontier(at_ms(3_000).wall);
    tend(&taker, 3_000);
    Link::new(&other, &taker, 3_000).flow(3_000);
    assert_eq!(read(&taker, b"{t}far", 0), Some(b"v".to_vec()));
    assert_eq!(taker.counters().forgotten_early, 0);
}

/// The keys of region 2 that no other region has: by their reach, a fill, and one that the others have evicted.
const OWN: [&[u8]; 6] = [b"eu:{t}", b"inv:{t}", b"del:{t}", b"none:{t}", b"fill:{t}", b"evicted:{t}"];

/// Returns two regions that have seen and forgotten a delete in the slot of [`OWN`].
fn regions_with_own_keys() -> [Store; 2] {
    let rule = |reach| Rule { reach, ..Rule::DEFAULT };
    let rules = [
        (&b"eu:"[..], Rule { regions: Some(vec![region(2)]), ..Rule::DEFAULT }),
        (b"inv:", rule(Reach::Invalidations)),
        (b"del:", rule(Reach::Deletes)),
        (b"none:", rule(Reach::Nothing)),
    ];
    let [us, eu] = [1, 2].map(|id| node(id, 2, 100));
    let prefixes = Prefixes { rules: rules.into_iter().collect(), checksum: 7 };
    [&us, &eu].iter().for_each(|store| store.set_prefixes(prefixes.clone()));
    for key in OWN {
        if key.starts_with(b"fill") { fill(&eu, key, 10_000) } else { _ = write(&eu, key, b"v", None, at_ms(10_000)) }
    }
    delete(&eu, b"{t}gone", at_ms(10_001));
    settle(&[&us, &eu], 20_000);
    us.settings().set_policy(EvictionPolicy::AllKeysRandom);
    us.lock(us.stripe_of(Slot::of(b"t"))).evict_one(at_ms(20_000).wall);
    assert_eq!((us.census().values, us.census().tombstones), (0, 0));
    [us, eu]
}

fn lost(store: &Store) -> Vec<&'static str> {
    OWN.into_iter().filter(|key| read(store, key, 30_000).is_none()).map(|key| str::from_utf8(key).unwrap()).collect()
}

/// Sends the slots whole, as a sender does that knows little of what the receiver has seen.
fn send_whole(from: &Store, to: &Store, vocabulary: Vocabulary) {
    let gateway = Origin::new(to.origin().region(), Incarnation::UNBORN);
    let mut link = Link::new(from, to, 30_000);
    link.feed = Feed::clone_all(from, Scope::Region(from.origin().region()), gateway);
    link.feed.set_vocabulary(vocabulary);
    link.flow(30_000);
}

#[test]
fn whole_slot_removes_nothing_from_a_region_that_has_seen_what_was_forgotten() {
    for (vocabulary, expected) in [(Vocabulary::All, &[][..]), (Vocabulary::Parts, &["evicted:{t}"])] {
        let [us, eu] = regions_with_own_keys();
        send_whole(&us, &eu, vocabulary);
        assert_eq!(lost(&eu), expected);
    }
}

#[test]
fn detects_a_whole_slot_that_removes_what_its_sender_could_not_have() {
    let [us, eu] = regions_with_own_keys();
    eu.settings().sabotage(Sabotage::DoubtsAll);
    send_whole(&us, &eu, Vocabulary::All);
    assert!(lost(&eu).contains(&"eu:{t}"));
}

#[test]
fn delete_that_was_forgotten_early_puts_only_its_key_in_doubt() {
    for (deleted, expected) in [(&b"{t}other"[..], &[][..]), (b"none:{t}", &[]), (b"inv:{t}", &["inv:{t}"])] {
        assert_eq!(lost_after_forgetting(deleted, Vocabulary::All), expected);
    }
}

#[test]
fn without_traces_it_puts_the_keys_of_its_kind_in_doubt() {
    let ordinary = &["fill:{t}", "evicted:{t}"][..];
    let all = &["eu:{t}", "inv:{t}", "del:{t}", "fill:{t}", "evicted:{t}"][..];
    for (deleted, expected) in [(&b"{t}other"[..], ordinary), (b"none:{t}", ordinary), (b"inv:{t}", all)] {
        assert_eq!(lost_after_forgetting(deleted, Vocabulary::Collections), expected);
    }
}

fn lost_after_forgetting(deleted: &[u8], vocabulary: Vocabulary) -> Vec<&'static str> {
    let [us, eu] = regions_with_own_keys();
    us.settings().set_tombstone_budget(0);
    delete(&us, deleted, at_ms(25_000));
    let mut link = Link::new(&us, &eu, 30_000);
    link.feed.set_vocabulary(vocabulary);
    link.flow(30_000);
    assert_eq!(us.counters().forgotten_early, 1);
    lost(&eu)
}

#[test]
fn whole_slot_leaves_the_later_expiries_of_dropped_values_under_any_budget() {
    let [us, eu] = [1, 2].map(|id| node(id, 2, 1_000));
    settle(&[&us, &eu], 0);
    let keys = bystanders_and_deletes(&eu, 50);
    Link::new(&eu, &us, 3).flow(3);
    us.settings().set_tombstone_budget(0);
    keys.iter().for_each(|key| _ = delete(&us, key, at_ms(4)));
    tend(&us, 5);
    for key in &keys {
        let at = eu.address(key);
        let expiry = Some(Expiry::at_unix_ms(u64::MAX / 4));
        eu.lock(eu.stripe_of(at.slot)).set_expiry(at, key, expiry, at_ms(6).wall).unwrap();
    }
    eu.settings().set_tombstone_budget(eu.settings().tombstone_bytes());
    Link::new(&us, &eu, 7).flow(7);
    assert_eq!((missing(&eu, &keys), eu.counters().dropped_in_doubt), (50, 50));
}

#[test]
fn giver_that_sends_a_taken_slot_again_changes_no_fill_of_the_new_owner() {
    let (giver, taker) = (node(1, 1, 100), taker(1));
    write(&giver, b"{t}other", b"v", None, at_ms(1));
    delete(&giver, b"{t}other", at_ms(1));
    tend(&giver, 2);
    [b"{t}old", b"{t}yet"].into_iter().for_each(|key| fill(&giver, key, 10_000));
    move_slot(&giver, &taker, 10_001);
    taker.set_owned(the_slot(), 2);
    delete(&taker, b"{t}old", at_ms(10_002));
    fill(&taker, b"{t}new", 20_000);
    move_slot(&giver, &taker, 20_001);
    assert_eq!([b"{t}old", b"{t}yet", b"{t}new"].map(|key| read(&taker, key, 20_002).is_some()), [false, true, true]);
}

#[test]
fn giver_that_sends_a_taken_slot_again_ends_no_write_of_the_new_owner() {
    let (giver, taker) = (node(1, 1, 100), taker(1));
    let names: Vec<_> = (0..1_000).map(|number| number.to_string()).collect();
    run(&giver, &format!("SADD {{t}}large {}", names.join(" ")), 1);
    run(&giver, "MSET {t}other v {t}changed old {t}evicted old", 1);
    run(&giver, "DEL {t}other", 2);
    tend(&giver, 3);
    move_slot(&giver, &taker, 4);
    taker.set_owned(the_slot(), 2);
    run(&taker, "MSET {t}changed new {t}added new", 5);
    evict(&giver, "{t}evicted", 6);
    tend(&giver, 7);
    move_slot(&giver, &taker, 8);
    assert_eq!(run(&taker, "MGET {t}changed {t}added {t}evicted", 9), ["new", "new", "old"]);
}

#[test]
fn replica_drops_a_fill_that_a_late_delete_has_ended_at_its_primary() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    let replica = replica_of(&eu);
    // The first delete loses against the second, so it does not travel on to the replica.
    run(&us, "DEL row", 1);
    run(&eu, "DEL row", 2);
    fill(&eu, b"row", 10_000);
    let mut follow = Link::new(&eu, &replica, 10_000);
    follow.flow(10_000);
    assert_eq!(run(&replica, "GET row", 10_000), ["row"]);
    Link::new(&us, &eu, 10_001).flow(10_001);
    follow.flow(10_002);
    assert_eq!([&eu, &replica].map(|store| run(store, "EXISTS row", 10_002)), [[":0"], [":0"]]);
}

#[test]
fn region_behind_a_relay_keeps_no_value_whose_successor_the_relay_has_refused() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&asia, "SET {t}key old", 1);
    settle(&[&us, &eu, &asia], 2);
    let (mut inward, mut relay) = (Link::new(&asia, &eu, 4), Link::new(&eu, &us, 4));
    assert!(relay.feed.relay(&eu, &[region(3)].into()));
    eu.settings().set_policy(EvictionPolicy::AllKeysRandom);
    eu.lock(eu.stripe_of(Slot::of(b"t"))).evict_one(at_ms(4).wall);
    // The relay's clock is ahead, so the writes that follow are older than the delete that it forgets.
    run(&eu, "DEL {t}gone", 400);
    relay.flow(400);
    eu.settings().set_tombstone_budget(0);
    tend(&eu, 401);
    // The first write that the relay refuses still arrives directly.
    run(&asia, "SET {t}first v", 10);
    Link::new(&asia, &us, 10).flow(10);
    inward.flow(10);
    relay.flow(410);
    assert_eq!(run(&us, "GET {t}key", 10), ["old"]);
    run(&asia, "SET {t}key new", 20);
    inward.flow(20);
    relay.flow(420);
    assert_ne!(run(&us, "GET {t}key", 20), ["old"]);
}

#[test]
fn copy_gets_the_floor_of_a_collection_whose_write_was_only_named() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    run(eu, "SADD {t}k a", 1);
    settle(&[us, eu], 2);
    run(eu, "SADD {t}k b", 10);
    Link::new(eu, us, 11).flow(11);
    us.settings().set_tombstone_budget(1_000);
    evict(us, "{t}k", 12);
    let heir = &replica_among(us, 2);
    Link::new(us, heir, 13).flow(13);
    heir.begin_incarnation(origin(1, 1), at_ms(20).wall, at_ms(20).wall);
    settle(&[heir, eu], 30);
    let floor = |store: &Store| store.lock(store.stripe_of(Slot::of(b"t"))).floor(Slot::of(b"t"));
    let copy = &replica_among(heir, 2);
    Link { feed: Feed::of_slots(heir, the_slot()), ..Link::new(heir, copy, 40) }.flow(40);
    assert!(floor(heir).time >= at_ms(10).wall);
    assert_eq!(floor(copy), floor(heir));
}

#[test]
fn replica_that_is_behind_leaves_no_trace_of_what_its_primary_has_evicted_behind_the_frontier() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    run(eu, "SADD {t}k a b", 1);
    settle(&[us, eu], 2);
    run(us, "SREM {t}k b", 10);
    let replica = &replica_among(us, 2);
    Link::new(us, replica, 11).flow(11);
    settle(&[us, eu], 20);
    evict(us, "{t}k", 30);
    run(us, "SADD {t}k c", 31);
    Link::new(us, replica, 32).flow(32);
    assert_eq!([us, replica].map(|store| members(store, 32)), [["c"]; 2]);
    assert_eq!([us, replica].map(|store| store.counters().forgotten_early), [0; 2]);
}

#[test]
fn promoted_replica_sends_all_removals_of_a_large_hidden_collection() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    let names = (0..600).map(|number| format!("m{number}")).collect::<Vec<_>>().join(" ");
    run(eu, &format!("SADD {{t}}k kept brief {names}"), 1);
    settle(&[us, eu], 2);
    let heir = &replica_among(us, 2);
    Link::new(us, heir, 5).flow(5);
    run(eu, "SREM {t}k brief", 6);
    settle(&[us, eu], 7);
    run(us, &format!("SREM {{t}}k {names}"), 20);
    evict(us, "{t}k", 21);
    Link::new(us, heir, 22).flow(22);
    heir.begin_incarnation(origin(1, 1), at_ms(30).wall, at_ms(30).wall);
    let ms = settle_and_ask(&[heir, eu], 40);
    assert_eq!(members(eu, ms), ["kept"]);
}

#[test]
fn delete_that_is_forgotten_during_a_scan_stays_final_among_three_regions() {
    let [us, eu, ap] = &[1, 2, 3].map(|id| node(id, 3, 1_000));
    run(us, "SADD {t}k old", 1);
    settle(&[us, eu, ap], 2);
    let large: Vec<_> = (0..4 * PIECE_MEMBERS).map(|number| number.to_string()).collect();
    run(us, &format!("SADD {{t}}large {}", large.join(" ")), 10);
    run(us, "DEL {t}other", 11);
    forget_early(us, 12);
    // Each scan pauses when it has sent the keys of the slot, and only the rest of the large set is left.
    let begin_scan = |to, ms| {
        let mut link = Link::new(us, to, ms);
        loop {
            let (batch, is_all) = link.send(at_ms(ms), 1);
            link.deliver(&batch, at_ms(ms), || {});
            assert!(!is_all);
            if batch.iter().any(|parcel| matches!(parcel.item(), FeedItem::SlotForgotten { .. })) {
                return link;
            }
        }
    };
    let end_scan = |mut link: Link<'_>, ms| {
        loop {
            let (batch, _) = link.send(at_ms(ms), 1);
            let end = batch.iter().position(|parcel| matches!(parcel.item(), FeedItem::SlotEnd { .. }));
            link.deliver(&batch[..end.map_or(batch.len(), |end| end + 1)], at_ms(ms), || {});
            if end.is_some() {
                break;
            }
        }
    };
    let to_ap = begin_scan(ap, 20);
    run(us, "DEL {t}k", 30);
    forget_early(us, 31);
    run(us, "SADD {t}k new", 40);
    end_scan(to_ap, 41);
    let to_eu = begin_scan(eu, 50);
    assert_eq!(members(eu, 50), ["new"]);
    send_all(eu, ap, 60);
    send_all(ap, eu, 70);
    end_scan(to_eu, 80);
    assert_eq!(members(eu, 80), ["new"]);
    let ms = settle_and_ask(&[us, eu, ap], 90);
    [us, eu, ap].iter().for_each(|store| assert_eq!(members(store, ms), ["new"]));
}
