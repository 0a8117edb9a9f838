//! Tests parts of lives: a change by EXPIRE is sent on its own, merges within its life, and ends with it.

use std::time::Duration;

use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};
use node_store::{
    Change, EvictionPolicy, Expiry, Feed, FeedItem, Flush, Intake, Outcome, Part, Polled, Record, Scope, Seen, State,
    Store, StoreOptions, Vocabulary,
};
use proptest::prelude::{Strategy, any, prop_assert_eq, prop_oneof, proptest};

const START: Now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::from_secs(100) };
const KEY: &[u8] = b"session";

fn region(id: u8) -> RegionId {
    RegionId::new(id).unwrap()
}

fn origin(id: u8) -> Origin {
    Origin::new(region(id), Incarnation::FIRST)
}

/// Returns the store of a region with one node and two peer regions.
fn store(id: u8) -> Store {
    let peers = (1..4).filter(|peer| *peer != id).map(region).collect();
    let options =
        StoreOptions { origin: origin(id), start: START.wall, peers, stripes: 1, log_records: 64, hash_seed: 1 };
    Store::new(&options)
}

fn expiry(seconds: u64) -> Expiry {
    Expiry::at_unix_ms(START.wall.unix_ms() + seconds * 1_000)
}

fn set(store: &Store, value: &[u8], ends: Option<Expiry>, now: Now) {
    store.lock(0).write(store.address(KEY), KEY, value, ends, now.wall).unwrap();
}

fn expire(store: &Store, ends: Option<Expiry>, now: Now) {
    assert!(store.lock(0).set_expiry(store.address(KEY), KEY, ends, now.wall).unwrap());
}

/// Returns the value and its expiry, as a reader sees them.
fn read(store: &Store, now: Now) -> Option<(Vec<u8>, Option<Expiry>)> {
    let mut stripe = store.lock(0);
    stripe.peek(store.address(KEY), KEY, now.wall).map(|found| (found.value.to_vec(), found.expiry))
}

/// Sends the records of `from`'s region that `to` is missing, as a link does. Returns the kinds of the sent items.
fn sync(from: &Store, to: &Store, now: Now, parts: bool) -> Vec<&'static str> {
    let scope = Scope::Region(from.origin().region());
    let mut feed = Feed::resume(from, scope, to.origin(), to.seen_table(now));
    feed.set_vocabulary(if parts { Vocabulary::All } else { Vocabulary::Records });
    let (mut intake, mut kinds) = (Intake::default(), Vec::new());
    let mut take = |item: &FeedItem<'_>| {
        match item {
            FeedItem::Record { .. } => kinds.push("record"),
            FeedItem::Part { .. } => kinds.push("part"),
            _ => {}
        }
        intake.take(to, item, &Seen::new(), now).unwrap();
        1
    };
    while feed.poll(from, now, 1_000, &mut take) == Polled::More {}
    kinds
}

#[test]
fn concurrent_expiry_does_not_undo_a_delete() {
    let [a, b] = [1, 2].map(store);
    set(&a, b"token", Some(expiry(100)), START);
    sync(&a, &b, START, true);
    let later = START.after(Duration::from_millis(10));
    assert!(a.lock(0).delete(a.address(KEY), KEY, START.wall).unwrap());
    expire(&b, Some(expiry(1_000)), later);
    for _ in 0..2 {
        sync(&a, &b, later, true);
        sync(&b, &a, later, true);
        assert_eq!([read(&a, later), read(&b, later)], [None, None]);
    }
}

#[test]
fn only_the_change_is_sent_however_large_the_value() {
    let [a, b] = [1, 2].map(store);
    let value = vec![7; 1_000_000];
    set(&a, &value, None, START);
    assert_eq!(sync(&a, &b, START, true), ["record"]);
    for ends in [Some(expiry(50)), None, Some(expiry(9))] {
        expire(&a, ends, START);
        assert_eq!(sync(&a, &b, START, true), ["part"]);
        assert_eq!(read(&b, START), Some((value.clone(), ends)));
    }
}

#[test]
fn later_of_two_concurrent_expiries_wins() {
    let [a, b] = [1, 2].map(store);
    set(&a, b"token", None, START);
    sync(&a, &b, START, true);
    expire(&a, Some(expiry(50)), START);
    expire(&b, Some(expiry(9)), START.after(Duration::from_millis(5)));
    sync(&a, &b, START, true);
    sync(&b, &a, START, true);
    assert_eq!([read(&a, START), read(&b, START)], [(); 2].map(|()| Some((b"token".to_vec(), Some(expiry(9))))));
}

#[test]
fn value_extended_elsewhere_just_before_its_expiry_survives() {
    let [a, b] = [1, 2].map(store);
    set(&a, b"token", Some(expiry(10)), START);
    sync(&a, &b, START, true);
    sync(&b, &a, START, true);
    expire(&b, Some(expiry(500)), START.after(Duration::from_millis(9_990)));
    let after_its_end = START.after(Duration::from_millis(10_090));
    assert_eq!(read(&a, after_its_end), None);
    a.lock(0).sweep(after_its_end.wall, 100);
    sync(&b, &a, after_its_end, true);
    assert_eq!(read(&a, after_its_end), Some((b"token".to_vec(), Some(expiry(500)))));
    // A value that expired long ago cannot be extended.
    let long_after = START.after(Duration::from_secs(600));
    a.lock(0).sweep(long_after.wall, 100);
    assert_eq!(a.census().values, 0);
}

#[test]
fn expired_value_whose_event_is_wanted_waits_for_all_regions_and_not_for_the_frontier() {
    let [a, b, c] = [1, 2, 3].map(store);
    a.events().set_classes("Ex".parse().unwrap());
    set(&a, b"token", Some(expiry(10)), START);
    let later = START.after(Duration::from_secs(12));
    for (peer, values) in [(&b, 1), (&c, 0)] {
        sync(peer, &a, later, true);
        a.lock(0).sweep(later.wall, 100);
        assert_eq!((a.census().values, a.settings().frontier()), (values, Time::ZERO));
    }
}

#[test]
fn consumer_without_support_for_parts_gets_whole_records() {
    let [a, old, b] = [1, 2, 3].map(store);
    set(&a, b"token", None, START);
    sync(&a, &b, START, true);
    sync(&a, &old, START, false);
    expire(&a, Some(expiry(50)), START);
    assert_eq!(sync(&a, &old, START, false), ["record"]);
    sync(&a, &b, START, true);
    let held = |store: &Store| {
        let mut stripe = store.lock(0);
        let record = stripe.record(store.address(KEY), KEY).unwrap();
        (record.stamp, format!("{:?}", record.state))
    };
    assert_eq!([held(&old), held(&b)], [held(&a), held(&a)]);
    // A record that it sends back is stale, and later changes still arrive everywhere.
    let (stamp, _) = held(&a);
    let record = Record { key: KEY, stamp, state: State::Value { bytes: b"token", expiry: Some(expiry(50)) } };
    assert_eq!(b.lock(0).apply(b.address(KEY), &record, &Seen::new(), START.wall), Ok(Outcome::Stale));
    expire(&a, Some(expiry(70)), START);
    assert_eq!((sync(&a, &b, START, true), sync(&a, &old, START, false)), (vec!["part"], vec!["record"]));
    assert_eq!([held(&old), held(&b)], [held(&a), held(&a)]);
}

/// An item that may arrive for one key.
#[derive(Clone, Copy, Debug)]
enum News {
    Life(Stamp),
    Part(Stamp, Stamp),
}

fn stamp(time: u64, region: u8) -> Stamp {
    Stamp { time: Time::from_ntp64(time), origin: origin(region) }
}

/// Returns whether the life with this stamp is a delete.
fn is_delete(life: Stamp) -> bool {
    life.time.ntp64().is_multiple_of(6)
}

/// Each stamp belongs to one write, so the content follows from the stamp. Lives have even times, parts of values odd
/// ones.
fn news() -> impl Strategy<Value = News> {
    let life = (1..6_u64, 2..4_u8).prop_map(|(time, region)| News::Life(stamp(time * 2, region)));
    let part = (1..6_u64, 2..4_u8, 0..6_u64, 2..4_u8)
        .prop_map(|(time, region, after, by)| (stamp(time * 2, region), stamp((time + after) * 2 + 1, by)))
        .prop_filter_map("a deleted key has no parts", |(life, part)| {
            (!is_delete(life)).then_some(News::Part(life, part))
        });
    prop_oneof![life, part]
}

fn apply(store: &Store, news: News) {
    let at = store.address(KEY);
    let ends = |stamp: Stamp| Some(Expiry::at_unix_ms(u64::MAX / 2 + stamp.time.ntp64()));
    match news {
        News::Life(stamp) => {
            let state = if is_delete(stamp) { State::Tombstone } else { State::Value { bytes: b"v", expiry: None } };
            store.lock(0).apply(at, &Record { key: KEY, stamp, state }, &Seen::new(), Time::ZERO).unwrap();
        }
        News::Part(life, stamp) => {
            let part = Part { key: KEY, life, stamp, change: Change::Expiry(ends(stamp)) };
            store.lock(0).apply_part(at, &part, START.wall).unwrap();
        }
    }
}

/// Returns the record of the key.
fn held(store: &Store) -> Option<(Stamp, String)> {
    let mut stripe = store.lock(0);
    stripe.record(store.address(KEY), KEY).map(|record| (record.stamp, format!("{:?}", record.state)))
}

proptest! {
    #![proptest_config(crate::support::sampled())]

    #[test]
    fn order_and_repetition_of_lives_and_parts_do_not_change_the_result(
        news in proptest::collection::vec(news(), 1..9),
        order in proptest::collection::vec(any::<u32>(), 9),
        floor in 0..8_u64,
    ) {
        let stores = [1, 1].map(store);
        let mut shuffled: Vec<_> = news.iter().copied().zip(&order).collect();
        shuffled.sort_by_key(|(_, place)| **place);
        let shuffled: Vec<_> = shuffled.into_iter().map(|(news, _)| news).collect();
        for store in &stores {
            let slots = node_protocol::slot::SlotRange::ALL;
            store.lock(0).flush(&[slots], Flush { database: None, stamp: stamp(floor, 1) });
        }
        news.iter().for_each(|news| apply(&stores[0], *news));
        shuffled.iter().chain(&news).for_each(|news| apply(&stores[1], *news));
        prop_assert_eq!(held(&stores[0]), held(&stores[1]));
        prop_assert_eq!(read(&stores[0], START), read(&stores[1], START));
    }

    #[test]
    fn returning_evicted_value_has_the_latest_known_expiry(seconds in 1..1_000_u64) {
        let [a, b] = [1, 2].map(store);
        a.settings().set_policy(EvictionPolicy::AllKeysRandom);
        set(&b, b"token", None, START);
        sync(&b, &a, START, true);
        while a.census().values > 0 {
            a.lock(0).evict_one(START.wall);
        }
        expire(&b, Some(expiry(seconds)), START);
        let life = b.lock(0).record(b.address(KEY), KEY).map(|record| record.stamp).unwrap();
        sync(&b, &a, START, true);
        prop_assert_eq!(read(&a, START), None);
        // A clone brings the value back.
        let mut intake = Intake::default();
        let mut feed = Feed::clone_all(&b, Scope::Everything, a.origin());
        let mut take = |item: &FeedItem<'_>| {
            intake.take(&a, item, &Seen::new(), START).unwrap();
            1
        };
        while feed.poll(&b, START, 1_000, &mut take) == Polled::More {}
        prop_assert_eq!(read(&a, START), Some((b"token".to_vec(), Some(expiry(seconds)))));
        prop_assert_eq!(held(&a).map(|held| held.0), Some(life));
    }
}
