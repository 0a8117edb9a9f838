//! Tests of single feeds: what a replica, another region or the new owner of slots receives, and what it may then claim
//! to have seen.
//!
//! Each test has the smallest case that shows its claim. The crate `simulation` tests feeds in whole regions.

use std::{collections::BTreeSet, sync::Arc};

use clock::{Incarnation, Now, Origin, Stamp, Time};
use node_protocol::slot::{SLOTS, Slot, SlotRange, SlotSet};
use node_store::{
    Claim, Eviction, EvictionPolicy, Feed, FeedItem, Intake, Outcome, Polled, Record, Scope, Seen, SeenTable, State,
    Store, StoreOptions, limits::RUN_KEYS_MAX,
};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use crate::support::{at_ms, delete, held, options, origin, parcel::Parcel, region, write};

const KEYS: [&[u8]; 6] = [b"{a}1", b"{a}2", b"{a}3", b"{c}1", b"{c}2", b"x"];

#[test]
fn slot_that_moves_during_writes_arrives_complete_and_alone() {
    for seed in 0..60 {
        let mut random = Pcg64Mcg::seed_from_u64(seed);
        let source = Store::new(&StoreOptions { origin: origin(1, 2), ..options(4, random.random_range(4..40)) });
        let target = Store::new(&StoreOptions { origin: origin(1, 1), ..options(2, 40) });
        // Every slot has records of a former incarnation of the source, which issues no more stamps.
        KEYS.iter().for_each(|key| _ = write(&source, key, b"former", None, at_ms(1)));
        source.begin_incarnation(origin(1, 0), at_ms(1).wall, at_ms(1).wall);
        let moving: SlotSet = [Slot::of(b"{a}")].into_iter().collect();
        let mut ms = 1;
        let change = |random: &mut Pcg64Mcg, ms: u64| {
            let key = KEYS[random.random_range(0..KEYS.len())];
            match random.random_range(0..10) {
                0..6 => drop(write(&source, key, ms.to_string().as_bytes(), None, at_ms(ms))),
                6..9 => drop(delete(&source, key, at_ms(ms))),
                _ => drop(source.flush(None, at_ms(ms).wall)),
            }
        };
        (0..30).for_each(|_| {
            ms += 1;
            change(&mut random, ms);
        });
        // The target still has data from an earlier stay of the slot.
        write(&target, b"{a}1", b"old", None, at_ms(0));
        target.clear_slots(&moving);
        let mut feed = Feed::of_slots(&source, moving.clone());
        let mut intake = Intake::of_slots(moving.clone());
        for _ in 0..random.random_range(5..40) {
            ms += 1;
            change(&mut random, ms);
            feed.queue_orphans(&source);
            pump(&mut feed, &source, &target, &mut intake, at_ms(ms), random.random_range(1..200));
        }
        assert!(pump(&mut feed, &source, &target, &mut intake, at_ms(ms + 1), usize::MAX), "seed {seed}");
        assert_eq!(target.census().values, moving_keys(&source, &moving), "seed {seed}");
        for key in KEYS {
            let expected = held(&source, key).filter(|_| moving.contains(Slot::of(key)));
            assert_eq!(held(&target, key), expected, "seed {seed} {key:?}");
        }
        let seen = target.seen_table(at_ms(ms));
        assert!(seen.at(Slot::of(b"{a}"), origin(1, 0)) > Time::ZERO);
        assert_eq!(seen.at(Slot::of(b"x"), origin(1, 0)), Time::ZERO);
    }
}

/// The slot has so many keys that its table is split during the transfer, and merged again when most keys are deleted.
#[test]
fn large_slot_arrives_complete_while_its_table_changes() {
    let (source, target) = (Store::new(&options(1, 40)), replica(2, 40));
    let key = |number: usize| format!("{{a}}{number}").into_bytes();
    let mut ms = 1;
    let mut set = |numbers: std::ops::Range<usize>| {
        ms += 1;
        numbers.for_each(|number| _ = write(&source, &key(number), &ms.to_string().into_bytes(), None, at_ms(ms)));
        ms
    };
    // More keys stay than fit into one run, so the slot is always sent in pieces.
    let kept = RUN_KEYS_MAX + 4_000;
    set(0..kept + 50_000);
    // All regions count as having seen the deletes, so that they leave no tombstones.
    source.settings().set_frontier(at_ms(1_000_000).wall);
    let (mut feed, mut intake) = (Feed::clone_all(&source, Scope::Everything, target.origin()), Intake::default());
    let mut under_way = 0;
    let mut has_all = |ms, bytes| pump(&mut feed, &source, &target, &mut intake, at_ms(ms), bytes);
    for to in (55_000..=90_000).step_by(5_000) {
        let ms = set(kept + to - 5_000..kept + to);
        under_way += (0..10).filter(|_| !has_all(ms, 9_000)).count();
        if to % 10_000 == 0 {
            (kept..kept + to).for_each(|number| _ = delete(&source, &key(number), at_ms(ms)));
        }
    }
    let ms = set(0..100);
    while !has_all(ms, usize::MAX) {}
    assert!(under_way > 50, "the transfer was rarely in progress: {under_way}");
    assert_eq!(source.census().values, kept);
    assert_eq!(target.census().values, kept);
    assert!((0..kept).all(|number| held(&target, &key(number)) == held(&source, &key(number))));
}

#[test]
fn returning_slot_brings_back_records_of_the_node_it_returns_to() {
    let first = Store::new(&StoreOptions { origin: origin(1, 1), ..options(1, 100) });
    let second = Store::new(&StoreOptions { origin: origin(1, 2), ..options(1, 100) });
    let slots: SlotSet = [Slot::of(b"{a}")].into_iter().collect();
    write(&first, b"{a}1", b"v", None, at_ms(1));
    let bring = |from: &Store, to: &Store, ms| {
        to.clear_slots(&slots);
        let mut feed = Feed::of_slots(from, slots.clone());
        pump(&mut feed, from, to, &mut Intake::of_slots(slots.clone()), at_ms(ms), usize::MAX);
        from.clear_slots(&slots);
    };
    bring(&first, &second, 2);
    bring(&second, &first, 3);
    assert_eq!(held(&first, b"{a}1").map(|(stamp, ..)| stamp.origin), Some(origin(1, 1)));
}

#[test]
fn former_primary_claims_nothing_of_slots_that_it_gave_up() {
    let (store, own) = (Store::new(&options(2, 100)), origin(1, 0));
    let [given, kept] = [b"{a}1", b"{c}1"].map(|key| {
        write(&store, key, b"v", None, at_ms(1));
        Slot::of(key)
    });
    store.set_owned([kept].into_iter().collect(), 1);
    store.clear_slots(&[given].into_iter().collect());
    // The slot returns to the shard, but not to this node, before this node learns of either move.
    store.set_owned([given, kept].into_iter().collect(), 3);
    store.follow(origin(1, 1), at_ms(2).wall);
    let seen = |slot| store.lock(store.stripe_of(slot)).seen().at(slot, own);
    assert!(seen(kept) >= at_ms(1).wall);
    assert_eq!(seen(given), Time::ZERO, "a returning slot must be sent completely");
}

#[test]
fn flush_spares_slots_that_are_not_owned_also_on_replicas() {
    for (stripes, others) in [(1, 4), (4, 1), (2, 2)] {
        let primary = Store::new(&StoreOptions { origin: origin(1, 0), ..options(stripes, 100) });
        let follower = replica(others, 100);
        follower.follow(origin(1, 0), Time::ZERO);
        KEYS.iter().for_each(|key| _ = write(&primary, key, b"v", None, at_ms(1)));
        let mut feed = Feed::clone_all(&primary, Scope::Everything, follower.origin());
        let mut intake = Intake::default();
        pump(&mut feed, &primary, &follower, &mut intake, at_ms(2), usize::MAX);
        primary.set_owned([Slot::of(b"{a}")].into_iter().collect(), 1);
        primary.flush(None, at_ms(3).wall);
        pump(&mut feed, &primary, &follower, &mut intake, at_ms(4), usize::MAX);
        for key in KEYS {
            let stays = Slot::of(key) != Slot::of(b"{a}");
            assert_eq!(held(&primary, key).is_some(), stays);
            assert_eq!(held(&follower, key).is_some(), stays);
        }
    }
}

/// The primary has evicted an old value, and has discarded a later delete of another key in the slot. So it refuses a
/// record with a stamp between the two.
#[test]
fn replica_does_not_serve_an_older_value_than_one_its_primary_refused() {
    let (primary, follower) =
        (Store::new(&StoreOptions { peers: vec![region(3)], ..options(1, 100) }), replica(1, 100));
    let arrives = |ms| {
        let (key, stamp) = (b"{a}1", Stamp { time: at_ms(ms).wall, origin: origin(3, 0) });
        let record = Record { key, stamp, state: State::Value { bytes: b"v", expiry: None } };
        primary.lock(0).apply(primary.address(key), &record, &Seen::new(), at_ms(ms).wall).expect("the heap has room")
    };
    let mut feed = Feed::clone_all(&primary, Scope::Everything, follower.origin());
    let mut intake = Intake::default();
    assert_eq!(arrives(1), Outcome::Applied);
    // A trace counts up to the latest forgotten write of its region.
    let later =
        Record { key: b"{a}2", stamp: Stamp { time: at_ms(5).wall, origin: origin(3, 0) }, state: State::Tombstone };
    primary.lock(0).apply(primary.address(later.key), &later, &Seen::new(), at_ms(5).wall).unwrap();
    pump(&mut feed, &primary, &follower, &mut intake, at_ms(6), usize::MAX);
    assert!(held(&follower, b"{a}1").is_some());
    primary.settings().set_tombstone_budget(0);
    primary.settings().set_policy(EvictionPolicy::AllKeysRandom);
    assert_eq!(primary.lock(0).evict_one(at_ms(7).wall), Eviction::Dropped);
    while primary.lock(0).collect(100) {}
    assert_eq!(arrives(3), Outcome::Refused);
    pump(&mut feed, &primary, &follower, &mut intake, at_ms(8), usize::MAX);
    assert_eq!(held(&follower, b"{a}1"), None);
}

/// Same as above, but without an eviction. Here a relay refuses the record, because its floor rose before all regions
/// had seen the discarded record, either on the relay itself or where the slot came from.
#[test]
fn consumer_of_a_relay_does_not_serve_an_older_value_than_one_the_relay_refused() {
    for comes_whole in [false, true] {
        let (slot, speaker) = (Slot::of(b"{a}1"), origin(2, 0));
        let peers = vec![region(2), region(3)];
        let relay = Store::new(&StoreOptions { origin: origin(1, 0), peers, ..options(1, 1) });
        let consumer = Store::new(&StoreOptions { origin: origin(3, 0), ..options(1, 100) });
        relay.update_matrix(|matrix| matrix.announce(speaker, Time::ZERO, &Claim::all()));
        let arrives = |store: &Store, ms| {
            let (key, stamp) = (b"{a}1", Stamp { time: at_ms(ms).wall, origin: speaker });
            let record = Record { key, stamp, state: State::Value { bytes: b"v", expiry: None } };
            let outcome = store.lock(0).apply(store.address(key), &record, &Seen::new(), at_ms(ms).wall);
            store.lock(0).advance_seen(&SlotRange::ALL, speaker, at_ms(ms).wall);
            outcome.expect("the heap has room")
        };
        assert_eq!(arrives(&consumer, 1), Outcome::Applied);
        if comes_whole {
            let floor = Stamp { time: at_ms(5).wall, origin: origin(2, 0) };
            let end = FeedItem::SlotEnd { slot, floor: Some(floor), seen: Seen::new() };
            Intake::of_region(None).take(&relay, &end, &Seen::new(), at_ms(5)).unwrap();
        } else {
            delete(&relay, b"{a}1", at_ms(5));
            relay.settings().set_tombstone_budget(0);
            while relay.lock(0).collect(100) {}
        }
        // The log no longer contains the delete.
        write(&relay, b"x", b"v", None, at_ms(6));
        consumer.lock(0).advance_seen(&SlotRange::ALL, relay.origin(), at_ms(6).wall);
        let scope = Scope::Region(relay.origin().region());
        let mut feed = Feed::resume(&relay, scope, consumer.origin(), consumer.seen_table(at_ms(6)));
        assert!(feed.relay(&relay, &[region(2)].into()));
        let mut intake = Intake::default();
        pump(&mut feed, &relay, &consumer, &mut intake, at_ms(7), usize::MAX);
        // The log, or the part that it has lost, records a completely sent slot under the origin of its floor.
        assert_eq!(held(&consumer, b"{a}1").is_some(), !comes_whole);
        assert_eq!((arrives(&relay, 1), arrives(&relay, 3)), (Outcome::Refused, Outcome::Refused));
        pump(&mut feed, &relay, &consumer, &mut intake, at_ms(8), usize::MAX);
        let claims = consumer.lock(0).seen().at(slot, speaker) >= at_ms(3).wall;
        assert!(claims && held(&consumer, b"{a}1").is_none(), "{claims} {comes_whole}");
    }
}

#[test]
fn primary_without_slots_still_sends_watermarks_to_its_replica() {
    let primary = Store::new(&StoreOptions { origin: origin(1, 0), ..options(2, 100) });
    primary.update_matrix(|matrix| matrix.announce(origin(1, 0), Time::ZERO, &Claim::all()));
    primary.set_owned(SlotSet::new(), 1);
    let follower = replica(2, 100);
    let mut feed = Feed::clone_all(&primary, Scope::Everything, follower.origin());
    let mut told = Vec::new();
    while feed.poll(&primary, at_ms(2), usize::MAX, |item| {
        if let FeedItem::Watermark { origin, time } = item {
            told.push((*origin, *time));
        }
        1
    }) == Polled::More
    {}
    assert_eq!(told, [(origin(1, 0), at_ms(2).wall)]);
}

/// A write of the source is replaced by a write of a failed primary in the consumer's region, which that primary's
/// successor never had. Until the source knows of the successor, the second write counts as the consumer's own. But the
/// first write may only count as seen if the second one arrives.
#[test]
fn scan_sends_records_that_the_consumers_region_has_lost_without_notice() {
    let source = Store::new(&StoreOptions { peers: vec![region(3)], ..options(1, 100) });
    let (dead, gateway) = (origin(3, 1), Origin::new(region(3), Incarnation::UNBORN));
    source.update_matrix(|matrix| matrix.announce(dead, Time::ZERO, &Claim::all()));
    let replaced = write(&source, b"{a}1", b"replaced", None, at_ms(10));
    let (at, last) = (source.address(b"{a}1"), Stamp { time: at_ms(20).wall, origin: dead });
    let record = Record { key: b"{a}1", stamp: last, state: State::Value { bytes: b"last", expiry: None } };
    source.lock(0).apply(at, &record, &Seen::new(), at_ms(20).wall).expect("the heap has room");
    let mut seen = SeenTable::new(SlotRange::ALL);
    seen.advance(&SlotRange::ALL, dead, at_ms(15).wall);
    let mut feed = Feed::clone_rest(&source, Scope::Region(region(1)), gateway, seen);
    let (mut sent, mut claimed) = (Vec::new(), Time::ZERO);
    while feed.poll(&source, at_ms(30), usize::MAX, |item| {
        match item {
            FeedItem::Record { record, .. } => sent.push(record.stamp),
            FeedItem::SlotEnd { slot, seen, .. } if *slot == at.slot => claimed = seen.at(replaced.origin),
            _ => {}
        }
        1
    }) == Polled::More
    {}
    assert!(claimed >= replaced.time);
    assert_eq!(sent, [last]);
}

/// A node owns some slots, and has seen everything in them up to a base. Then it learns of an ended incarnation, in all
/// slots.
#[test]
fn slots_scanned_for_a_replica_are_not_scanned_again() {
    let primary = Store::new(&StoreOptions { peers: vec![region(2)], ..options(1, 40) });
    let (dead, heir, rest) = (origin(2, 1), origin(2, 2), Origin::new(region(1), Incarnation::UNBORN));
    primary.update_matrix(|matrix| matrix.announce(dead, Time::ZERO, &Claim::all()));
    primary.update_matrix(|matrix| matrix.announce(heir, at_ms(9).wall, &Claim::all()));
    let slots = Arc::new(SlotRange::new(0..100).expect("slots").iter().collect());
    let mut intake = Intake::default();
    for item in [
        FeedItem::Speaks { origin: rest, epoch: 0, slots },
        FeedItem::Watermark { origin: rest, time: at_ms(8).wall },
        FeedItem::Watermark { origin: dead, time: at_ms(7).wall },
    ] {
        intake.take(&primary, &item, &Seen::new(), at_ms(10)).expect("the heap has room");
    }
    let mut feed = Feed::resume(&primary, Scope::Everything, rest, SeenTable::new(SlotRange::ALL));
    while feed.poll(&primary, at_ms(11), usize::MAX, |_| 1) == Polled::More {}
    assert_eq!(feed.slots_scanned(), u64::from(SLOTS));
    feed.queue_orphans(&primary);
    assert_eq!(feed.slots_waiting(), 0);
}

#[test]
fn records_dropped_by_a_whole_slot_are_also_dropped_behind_a_relay() {
    let [source, relay, deaf] = [1, 2, 3].map(|id| a_region(id, 100));
    relay.update_matrix(|matrix| matrix.announce(source.origin(), Time::ZERO, &Claim::all()));
    let mut to_relay = all_of(&source, Scope::Region(region(1)), &relay);
    let mut to_deaf = all_of(&relay, Scope::Region(region(2)), &deaf);
    assert!(to_deaf.0.relay(&relay, &BTreeSet::from([region(1)])));
    write(&source, b"{a}1", b"old", None, at_ms(1));
    flow(&mut to_relay, &source, &relay, 2);
    flow(&mut to_deaf, &relay, &deaf, 2);
    assert!(held(&deaf, b"{a}1").is_some());
    delete(&source, b"{a}1", at_ms(10));
    forget_all(&source);
    flow(&mut to_relay, &source, &relay, 20);
    flow(&mut to_deaf, &relay, &deaf, 20);
    assert_eq!(held(&relay, b"{a}1"), None);
    assert_eq!(held(&deaf, b"{a}1"), None);
}

#[test]
fn relay_sends_only_missing_records() {
    let [source, relay, deaf] = [1, 2, 3].map(|id| a_region(id, 100));
    relay.update_matrix(|matrix| matrix.announce(source.origin(), Time::ZERO, &Claim::all()));
    let mut to_relay = all_of(&source, Scope::Region(region(1)), &relay);
    let mut directly = all_of(&source, Scope::Region(region(1)), &deaf);
    let mut to_deaf = all_of(&relay, Scope::Region(region(2)), &deaf);
    for number in 0..20 {
        write(&source, format!("{{a}}{number}").as_bytes(), b"value", None, at_ms(1 + number));
    }
    flow(&mut to_relay, &source, &relay, 30);
    flow(&mut directly, &source, &deaf, 30);
    flow(&mut to_deaf, &relay, &deaf, 30);
    write(&source, b"{a}missed", b"value", None, at_ms(40));
    flow(&mut to_relay, &source, &relay, 50);
    let regions = BTreeSet::from([region(1)]);
    assert!(!to_deaf.0.relay(&relay, &regions), "the feed does not know which records arrived since it started");
    let mut anew = Feed::resume(&relay, Scope::Region(region(2)), deaf.origin(), deaf.seen_table(at_ms(50)));
    assert!(anew.relay(&relay, &regions));
    let mut records = 0;
    anew.poll(&relay, at_ms(50), usize::MAX, |item| {
        records += usize::from(matches!(item, FeedItem::Record { .. }));
        1
    });
    assert_eq!((records, anew.slots_scanned()), (1, 0));
}

#[test]
fn feed_lacks_slots_that_its_node_takes_later() {
    let [source, peer] = [1, 2].map(|id| a_region(id, 100));
    source.set_owned([Slot::of(b"a")].into_iter().collect(), 1);
    let feed = Feed::resume(&source, Scope::Region(region(1)), peer.origin(), peer.seen_table(at_ms(1)));
    assert!(!feed.lacks_slots(&source));
    source.set_owned([Slot::of(b"a"), Slot::of(b"b")].into_iter().collect(), 2);
    assert!(feed.lacks_slots(&source));
}

#[test]
fn report_covers_a_slot_that_was_given_away_until_its_new_owner_is_heard() {
    let (peer, [giver, taker]) = (a_region(2, 100), [1, 2].map(|incarnation| origin(1, incarnation)));
    let ([kept, given], mut intake) =
        ([b"a", b"b"].map(|key| Slot::of(key)), Intake::of_region(None).sent_by(region(1)));
    let mut hear = |origin, epoch, slots: &[Slot], ms| {
        let slots = Arc::new(slots.iter().copied().collect::<SlotSet>());
        peer.update_matrix(|matrix| matrix.announce(origin, Time::ZERO, &Claim { epoch, slots: slots.clone() }));
        for item in [FeedItem::Speaks { origin, epoch, slots }, FeedItem::Watermark { origin, time: at_ms(ms).wall }] {
            intake.take(&peer, &item, &Seen::new(), at_ms(ms)).unwrap();
        }
        peer.seen_minima(at_ms(ms)).at(giver)
    };
    assert_eq!(hear(giver, 1, &[kept, given], 10), at_ms(10).wall);
    assert_eq!(hear(giver, 2, &[kept], 20), at_ms(10).wall);
    assert_eq!(hear(taker, 2, &[given], 30), at_ms(20).wall);
}

#[test]
fn node_repeats_its_claim_for_each_newer_map() {
    let [source, peer] = [1, 2].map(|id| a_region(id, 100));
    source.set_owned([Slot::of(b"a")].into_iter().collect(), 18);
    let mut feed = Feed::resume(&source, Scope::Region(region(1)), peer.origin(), peer.seen_table(at_ms(1)));
    let mut said = |ms| {
        let mut epochs = Vec::new();
        feed.poll(&source, at_ms(ms), usize::MAX, |item| {
            epochs.extend(if let FeedItem::Speaks { epoch, .. } = item { Some(*epoch) } else { None });
            1
        });
        epochs
    };
    assert_eq!((said(1), said(2)), (vec![18], vec![]));
    // In epoch 19 another node may have claimed the slot and lost it again.
    source.set_owned([Slot::of(b"a")].into_iter().collect(), 20);
    assert_eq!((said(3), said(4)), (vec![20], vec![]));
}

#[test]
fn link_that_never_drains_sends_watermarks_for_what_has_arrived() {
    // The small log overtakes its reader, and the large one holds all that is missing.
    for log_records in [16, 100_000] {
        let store = |id, peer| {
            Store::new(&StoreOptions { origin: origin(id, 1), peers: vec![region(peer)], ..options(4, log_records) })
        };
        let (source, peer, mut intake) = (store(1, 2), store(2, 1), Intake::default());
        let mut feed = Feed::resume(&source, Scope::Region(region(1)), peer.origin(), peer.seen_table(at_ms(0)));
        let (mut random, mut unconfirmed) = (Pcg64Mcg::seed_from_u64(1), Vec::new());
        for now in (1..=400).map(|step| at_ms(10 * step)) {
            for key in (0..20).map(|_| random.random_range(0..40).to_string().into_bytes()) {
                unconfirmed.push((write(&source, &key, b"value", None, now), key));
            }
            assert!(!pump(&mut feed, &source, &peer, &mut intake, now, 1));
            let seen = peer.seen_table(now).at(Slot::of(b"never written"), source.origin());
            for (stamp, key) in unconfirmed.extract_if(.., |(stamp, _)| stamp.time <= seen) {
                assert!(held(&peer, &key).is_some_and(|(held, ..)| held >= stamp), "{key:?} at {now:?}");
            }
        }
        assert!(unconfirmed[0].0.time > at_ms(2_000).wall, "{:?}, log of {log_records}", unconfirmed[0]);
    }
}

#[test]
fn watermark_is_repeated_only_for_the_same_slots_and_while_records_follow() {
    let ([source, peer], mut intake) = ([1, 2].map(|id| a_region(id, 100)), Intake::default());
    let [a, b] = [b"a", b"b"].map(|key| Slot::of(key));
    source.set_owned([a, b].into_iter().collect(), 1);
    let mut feed = Feed::resume(&source, Scope::Region(region(1)), peer.origin(), peer.seen_table(at_ms(1)));
    // Returns the result, and the millisecond up to which the peer has then seen the slot `a`.
    let mut poll = |ms, keys: &[&[u8]]| {
        keys.iter().for_each(|key| _ = write(&source, key, b"value", None, at_ms(ms)));
        let polled = feed.poll_records(&source, at_ms(ms + 1), usize::MAX, |item| {
            intake.take(&peer, item, &Seen::new(), at_ms(ms + 1)).map(|()| 1).unwrap()
        });
        keys.iter().for_each(|key| assert_eq!(held(&peer, key), held(&source, key)));
        let seen = peer.seen_table(at_ms(ms + 1)).at(a, source.origin());
        (polled, (0..100).find(|ms| at_ms(*ms).wall == seen).unwrap())
    };
    assert_eq!(poll(10, &[b"a"]), (Polled::Drained, 11), "there is none to repeat");
    assert_eq!(poll(20, &[b"a", b"b"]), (Polled::Drained, 11));
    assert_eq!(poll(30, &[]), (Polled::Drained, 31), "the records have ended");
    assert_eq!(poll(40, &[]), (Polled::Idle, 31));
    source.set_owned([a].into_iter().collect(), 2);
    assert_eq!(poll(50, &[b"a"]), (Polled::Drained, 51), "the slots have changed");
}

#[test]
fn drops_of_a_whole_slot_reach_a_replica_after_the_ring_has_lost_them() {
    for connects_anew in [false, true] {
        let (source, primary, replica) = (a_region(2, 100), a_region(1, 2), replica(1, 100));
        let [mut there, mut back, mut follow] = chain(&source, &primary, &replica);
        write(&source, b"{a}1", b"old", None, at_ms(1));
        flow(&mut there, &source, &primary, 2);
        flow(&mut follow, &primary, &replica, 2);
        assert!(held(&replica, b"{a}1").is_some());
        // The floor at the source comes from a stamp that the replica has seen.
        delete(&source, b"{a}1", at_ms(10));
        delete(&primary, b"{a}2", at_ms(20));
        flow(&mut back, &primary, &source, 21);
        flow(&mut follow, &primary, &replica, 30);
        forget_all(&source);
        flow(&mut there, &source, &primary, 31);
        (0..3).for_each(|ms| _ = write(&primary, b"x", b"new", None, at_ms(32 + ms)));
        if connects_anew {
            let feed = Feed::resume(&primary, Scope::Everything, replica.origin(), replica.seen_table(at_ms(40)));
            follow = (feed, Intake::default());
        }
        flow(&mut follow, &primary, &replica, 40);
        assert_eq!(held(&primary, b"{a}1"), None);
        assert_eq!(held(&replica, b"{a}1"), None, "reconnects: {connects_anew}");
    }
}

#[test]
fn drops_of_a_whole_slot_reach_a_replica_without_a_higher_floor() {
    let (source, primary, replica) = (a_region(2, 100), a_region(1, 100), replica(1, 100));
    let [mut there, mut back, mut follow] = chain(&source, &primary, &replica);
    write(&source, b"{a}1", b"old", None, at_ms(1));
    flow(&mut there, &source, &primary, 2);
    delete(&source, b"{a}1", at_ms(10));
    delete(&primary, b"{a}2", at_ms(20));
    flow(&mut back, &primary, &source, 21);
    flow(&mut follow, &primary, &replica, 30);
    assert!(held(&replica, b"{a}1").is_some());
    // Both have discarded the second delete, so their floors are equal.
    forget_all(&source);
    forget_all(&primary);
    flow(&mut there, &source, &primary, 31);
    flow(&mut follow, &primary, &replica, 40);
    assert_eq!(held(&primary, b"{a}1"), None);
    assert_eq!(held(&replica, b"{a}1"), None);
}

#[test]
fn drops_of_a_whole_slot_reach_a_replica_that_has_not_seen_the_origin_of_the_floor() {
    let (primary, replica) = (a_region(1, 100), replica(1, 100));
    let mut follow = all_of(&primary, Scope::Everything, &replica);
    write(&primary, b"{a}1", b"old", None, at_ms(1));
    // The replica has seen everything up to a time after that of the floor.
    flow(&mut follow, &primary, &replica, 20);
    assert!(held(&replica, b"{a}1").is_some());
    let (slot, floor) = (Slot::of(b"a"), Stamp { time: at_ms(10).wall, origin: origin(3, 1) });
    let mut intake = Intake::default();
    for item in
        [FeedItem::SlotBegin { slot, whole: true }, FeedItem::SlotEnd { slot, floor: Some(floor), seen: Seen::new() }]
    {
        intake.take(&primary, &item, &Seen::new(), at_ms(20)).expect("the heap has room");
    }
    flow(&mut follow, &primary, &replica, 21);
    assert_eq!(held(&primary, b"{a}1"), None);
    assert_eq!(held(&replica, b"{a}1"), None);
}

#[test]
fn records_of_a_lost_region_return_if_its_successor_is_announced_after_the_clone() {
    let (survivor, lost) = (a_region(2, 100), a_region(1, 100));
    survivor.update_matrix(|matrix| matrix.announce(lost.origin(), Time::ZERO, &Claim::all()));
    let mut there = all_of(&lost, Scope::Region(region(1)), &survivor);
    write(&lost, b"{a}1", b"shipped", None, at_ms(1));
    flow(&mut there, &lost, &survivor, 2);
    drop(lost);
    let successor = Store::new(&StoreOptions { origin: origin(1, 2), ..options(1, 100) });
    let unborn = Origin::new(region(1), Incarnation::UNBORN);
    let mut back = (Feed::clone_all(&survivor, Scope::Region(region(2)), unborn), Intake::default());
    flow(&mut back, &survivor, &successor, 3);
    survivor.update_matrix(|matrix| matrix.announce(successor.origin(), at_ms(4).wall, &Claim::all()));
    back.0.queue_orphans(&survivor);
    flow(&mut back, &survivor, &successor, 5);
    assert!(held(&successor, b"{a}1").is_some());
}

/// Returns how many keys of these slots a store has.
fn moving_keys(store: &Store, slots: &SlotSet) -> usize {
    KEYS.iter().filter(|key| slots.contains(Slot::of(key)) && held(store, key).is_some()).count()
}

/// Returns the only node of a region.
fn a_region(id: u8, log_records: usize) -> Store {
    let peers = (1..=3).filter(|peer| *peer != id).map(region).collect();
    Store::new(&StoreOptions { origin: origin(id, 1), peers, ..options(1, log_records) })
}

fn all_of(from: &Store, scope: Scope, to: &Store) -> (Feed, Intake) {
    (Feed::resume(from, scope, to.origin(), SeenTable::new(SlotRange::ALL)), Intake::default())
}

/// Returns feeds from a region to the primary of another, from there back, and from that primary to its replica.
fn chain(source: &Store, primary: &Store, replica: &Store) -> [(Feed, Intake); 3] {
    [
        all_of(source, Scope::Region(source.origin().region()), primary),
        all_of(primary, Scope::Region(primary.origin().region()), source),
        all_of(primary, Scope::Everything, replica),
    ]
}

/// Returns a replica in region 1, which issues no stamps.
fn replica(stripes: usize, log_records: usize) -> Store {
    Store::new(&StoreOptions { origin: Origin::new(region(1), Incarnation::UNBORN), ..options(stripes, log_records) })
}

/// Transfers all pending data.
fn flow((feed, intake): &mut (Feed, Intake), from: &Store, to: &Store, ms: u64) {
    assert!(pump(feed, from, to, intake, at_ms(ms), usize::MAX));
}

/// Transfers about this many bytes from one store to another. Returns whether the feed is drained.
fn pump(feed: &mut Feed, from: &Store, to: &Store, intake: &mut Intake, now: Now, bytes: usize) -> bool {
    loop {
        let mut parcels = Vec::new();
        let polled = feed.poll(from, now, bytes.min(10_000), |item| {
            parcels.push(Parcel::of(item));
            parcels[parcels.len() - 1].bytes()
        });
        for parcel in &parcels {
            intake.take(to, &parcel.item(), &Seen::new(), now).expect("the heap has room");
        }
        if polled == Polled::Drained || bytes < 10_000 {
            return polled == Polled::Drained;
        }
    }
}

fn forget_all(store: &Store) {
    store.settings().set_tombstone_budget(0);
    (0..store.stripes()).for_each(|index| _ = store.lock(index).collect(100));
}
