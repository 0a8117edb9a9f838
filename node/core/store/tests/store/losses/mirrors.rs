//! A replica holds what its primary holds, although each expires and forgets in its own time.

use node_protocol::{
    database::Database,
    slot::{SlotRange, SlotSet},
};
use node_store::{EvictionPolicy, Feed, FeedItem, Intake, Scope, Store};

use super::{Link, evict, forget_early, members, node, replica_among, run, settle, tend};
use crate::support::{
    at_ms,
    nodes::{fill, read, send_all, the_slot},
    origin,
};

/// Returns the primary of the first of two regions, its replica, and the other region.
fn nodes() -> [Store; 3] {
    let primary = node(1, 2, 1 << 12);
    let replica = replica_among(&primary, 2);
    [primary, replica, node(2, 2, 1 << 12)]
}

fn add_many(store: &Store, key: &str, ms: u64) {
    let names: Vec<_> = (0..30_000).map(|number| number.to_string()).collect();
    run(store, &format!("SADD {key} {}", names.join(" ")), ms);
}

#[test]
fn collection_that_only_the_primary_has_forgotten_does_not_lose_its_expiry() {
    let [primary, replica, other] = &nodes();
    let mut feed = Link::new(primary, replica, 0);
    ["SADD {t}k old", "PEXPIRE {t}k 10"].iter().for_each(|line| _ = run(primary, line, 1));
    feed.flow(1);
    settle(&[primary, other], 2_000);
    tend(primary, 2_000);
    // This write leaves a head that names neither a creation nor an expiry.
    run(primary, "SREM {t}k other", 2_001);
    feed.flow(2_001);
    assert_eq!([primary, replica].map(|store| members(store, 2_002).len()), [0, 0]);
}

#[test]
fn removal_from_a_key_that_only_the_primary_has_evicted_outlasts_a_failover() {
    for [add, remove, ask] in [
        ["SADD {t}k ada eve", "SREM {t}k eve", "SISMEMBER {t}k eve"],
        ["HSET {t}k ada 1 eve 2", "HDEL {t}k eve", "HEXISTS {t}k eve"],
        ["ZADD {t}k 1 ada 2 eve", "ZREM {t}k eve", "ZCOUNT {t}k 2 2"],
    ] {
        let primary = &primary_among(1, 100);
        let replica = &replica_among(primary, 1);
        let mut feed = Link::new(primary, replica, 0);
        run(primary, add, 1);
        feed.flow(1);
        tend(primary, 600_000);
        evict(primary, "{t}k", 600_000);
        run(primary, remove, 600_001);
        feed.flow(600_001);
        promote(replica, 600_002);
        assert_eq!(run(replica, ask, 600_003), [":0"], "{remove}");
    }
}

/// Writes of each type to `{t}k`.
const WRITES: [&str; 5] = ["SET {t}k v", "INCR {t}k", "SETBIT {t}k 3 1", "SADD {t}k a b", "RPUSH {t}k a b"];

/// Returns a primary in a cluster, among so many regions.
fn primary_among(regions: u8, log_records: usize) -> Store {
    let primary = node(1, regions, log_records);
    primary.set_owned(SlotSet::all(), 1);
    primary
}

fn promote(replica: &Store, ms: u64) {
    replica.begin_incarnation(origin(1, 1), at_ms(ms).wall, at_ms(ms).wall);
}

#[test]
fn replica_drops_what_its_primary_evicts_without_a_scan() {
    for (write, regions) in WRITES.into_iter().flat_map(|write| [(write, 1), (write, 2)]) {
        let primary = &primary_among(regions, 100);
        let replica = &replica_among(primary, regions);
        let mut feed = Link::new(primary, replica, 0);
        [write, "SET {t}other v"].iter().for_each(|line| _ = run(primary, line, 1));
        feed.flow(1);
        tend(primary, 600_000);
        let scanned = feed.feed.slots_scanned();
        evict(primary, "{t}k", 600_000);
        feed.flow(600_001);
        assert_eq!(feed.feed.slots_scanned(), scanned, "{write}");
        promote(replica, 600_002);
        assert_eq!(["k", "other"].map(|key| run(replica, &format!("EXISTS {{t}}{key}"), 600_003)), [[":0"], [":1"]]);
    }
}

#[test]
fn replica_drops_an_evicted_key_that_the_log_no_longer_names() {
    // With a long key only the key is dropped from the log, and with later writes the item too.
    for (key, later) in [(format!("{{t}}{}", "k".repeat(5_000)), 0), ("{t}k".to_owned(), 200)] {
        let primary = &primary_among(1, 100);
        let replica = &replica_among(primary, 1);
        let mut feed = Link::new(primary, replica, 0);
        run(primary, &format!("SET {key} v"), 1);
        feed.flow(1);
        tend(primary, 600_000);
        feed.flow(600_000);
        evict(primary, &key, 600_001);
        (0..later).for_each(|number| _ = run(primary, &format!("SET {{t}}other {number}"), 600_002));
        feed.flow(600_003);
        assert_eq!(run(replica, &format!("EXISTS {key}"), 600_003), [":0"], "{later} later writes");
    }
}

#[test]
fn promoted_replica_passes_on_an_eviction_that_another_replica_has_missed() {
    for is_whole in [false, true] {
        let primary = &primary_among(1, 100);
        let [next, other] = &[(); 2].map(|()| replica_among(primary, 1));
        run(primary, "SET {t}k v", 1);
        let mut feeds = [next, other].map(|replica| Link::new(primary, replica, 2));
        feeds.iter_mut().for_each(|feed| feed.flow(2));
        tend(primary, 600_000);
        feeds.iter_mut().for_each(|feed| feed.flow(600_000));
        evict(primary, "{t}k", 600_001);
        (0..200).filter(|_| is_whole).for_each(|_| _ = run(primary, "SET {t}other v", 600_002));
        feeds[0].flow(600_003);
        promote(next, 600_004);
        other.follow(next.origin(), at_ms(600_004).wall);
        Link::new(next, other, 600_005).flow(600_005);
        assert_eq!(run(other, "EXISTS {t}k", 600_006), [":0"], "whole: {is_whole}");
    }
}

#[test]
fn primary_that_is_promoted_again_passes_on_the_eviction_that_its_successor_has_missed() {
    let first = &primary_among(1, 100);
    let second = &replica_among(first, 1);
    let mut feed = Link::new(first, second, 0);
    run(first, "SET {t}k v", 1);
    feed.flow(1);
    tend(first, 600_000);
    feed.flow(600_000);
    evict(first, "{t}k", 600_001);
    for (incarnation, former, next) in [(1, first, second), (2, second, first)] {
        let now = at_ms(600_000 + 10 * u64::from(incarnation));
        next.begin_incarnation(origin(1, incarnation), now.wall, now.wall);
        former.follow(next.origin(), now.wall);
        let returned = Feed::of_returned(former, next.origin(), next.seen_table_at_home(now));
        let intake = Intake::of_returned(SlotSet::all());
        Link { from: former, to: next, feed: returned, intake, values: 0 }.flow(600_001 + 10 * u64::from(incarnation));
        Link::new(next, former, 600_002 + 10 * u64::from(incarnation)).flow(600_002 + 10 * u64::from(incarnation));
    }
    assert_eq!(run(second, "EXISTS {t}k", 600_030), run(first, "EXISTS {t}k", 600_030));
}

#[test]
fn eviction_ends_no_later_write_at_a_replica() {
    for write in WRITES {
        let primary = &primary_among(1, 100);
        let replica = &replica_among(primary, 1);
        let mut feed = Link::new(primary, replica, 0);
        run(primary, write, 1);
        feed.flow(1);
        tend(primary, 600_000);
        evict(primary, "{t}k", 600_000);
        run(primary, write, 600_001);
        feed.flow(600_002);
        let [ours, theirs] = [primary, replica].map(|store| run(store, "DUMP {t}k", 600_003));
        assert_eq!((run(replica, "EXISTS {t}k", 600_003), theirs), (vec![":1".to_owned()], ours), "{write}");
    }
}

#[test]
fn replica_with_the_same_limit_holds_the_keys_that_its_primary_has_kept() {
    let primary = &primary_among(1, 10_000);
    let replica = &replica_among(primary, 1);
    for store in [primary, replica] {
        store.settings().set_policy(EvictionPolicy::AllKeysLru);
        store.settings().set_limits(1 << 40, 1 << 20);
    }
    let mut feed = Link::new(primary, replica, 0);
    let keys: Vec<_> = (0..4_000).map(|number| format!("{{t}}{number}")).collect();
    for (ms, key) in (1..).map(|step| 1_000 * step).zip(&keys) {
        primary.make_room(at_ms(ms).wall).expect("there is enough to drop");
        run(primary, &format!("SET {key} {}", "v".repeat(900)), ms);
        // Only the primary knows that the first keys are in use.
        run(primary, &format!("GET {}", keys[(ms / 1_000 % 50) as usize]), ms);
        feed.flow(ms);
        [primary, replica].iter().for_each(|store| tend(store, ms));
    }
    let held = |store| keys.iter().filter(|key| read(store, key.as_bytes(), 4_000_001).is_some()).count();
    let differs = |key: &&String| {
        let [ours, theirs] = [primary, replica].map(|store| read(store, key.as_bytes(), 4_000_001));
        ours != theirs
    };
    assert!(held(primary) < keys.len() / 2);
    assert_eq!(keys.iter().find(differs), None);
}

#[test]
fn former_primary_keeps_a_collection_although_it_names_a_write_that_its_successor_does_not() {
    let [former, next, other] = &nodes();
    let (mut feed, mut link) = (Link::new(former, next, 0), Link::new(other, former, 0));
    run(other, "SREM {t}k old", 1);
    let (batch, _) = link.send(at_ms(1), usize::MAX);
    link.deliver(&batch, at_ms(1), || {});
    feed.flow(1);
    settle(&[former, other], 2);
    next.settings().set_frontier(former.settings().frontier());
    feed.flow(4);
    tend(next, 4);
    run(former, "SADD {t}k first", 5);
    feed.flow(5);
    link.deliver(&batch, at_ms(6), || {});
    next.begin_incarnation(origin(1, 1), at_ms(7).wall, at_ms(7).wall);
    former.follow(next.origin(), at_ms(7).wall);
    let mut feed = Link::new(next, former, 8);
    feed.flow(8);
    run(next, "SADD {t}k second", 9);
    feed.flow(9);
    assert_eq!(members(former, 10), ["first", "second"]);
}

#[test]
fn field_that_has_lapsed_only_at_the_primary_reaches_other_regions_after_a_failover() {
    let [primary, replica, other] = &nodes();
    let mut feed = Link::new(primary, replica, 0);
    run(primary, "HSET {t}k short 1", 1);
    Link::new(primary, other, 1).flow(1);
    run(primary, "HPEXPIRE {t}k 10 FIELDS 1 short", 2);
    feed.flow(2);
    run(primary, "HSET {t}k long 2", 20);
    feed.flow(20);
    replica.begin_incarnation(origin(1, 1), at_ms(21).wall, at_ms(21).wall);
    Link::new(replica, other, 22).flow(22);
    assert_eq!(run(other, "HKEYS {t}k", 23), ["long"]);
}

#[test]
fn copy_with_a_field_that_has_lapsed_only_at_the_replica_does_not_show_it() {
    let [primary, replica, _] = &nodes();
    let fields: Vec<_> = (0..300).map(|number| format!("{number} 1")).collect();
    run(primary, &format!("HSET {{t}}k short 1 {}", fields.join(" ")), 1);
    run(primary, "HPEXPIRE {t}k 10 FIELDS 1 short", 2);
    Link::new(primary, replica, 2).flow(2);
    assert_eq!(run(replica, "HLEN {t}k", 20), [":300"]);
    let mut copy = Link::new(primary, replica, 21);
    copy.feed = Feed::clone_all(primary, Scope::Everything, replica.origin());
    copy.flow(21);
    assert_eq!(run(replica, "HLEN {t}k", 22), [":300"]);
}

#[test]
fn write_that_passes_a_crowded_replacement_stays_later_than_one_that_has_waited() {
    let [primary, replica, _] = &nodes();
    let mut feed = Link::new(primary, replica, 0);
    run(primary, "SADD {t}k old", 1);
    feed.flow(1);
    add_many(primary, "{t}next", 2);
    run(primary, "RENAME {t}next {t}k", 2);
    let large = (0..6).map(|number| format!("SET {{t}}{number} {}", "x".repeat(1 << 20)));
    for line in ["SET {t}x waits".to_owned()].into_iter().chain(large).chain(["SET {t}x passes".to_owned()]) {
        feed.step(at_ms(3), 1, || {});
        run(primary, &line, 3);
    }
    feed.step(at_ms(3), 1, || {});
    assert_eq!([run(replica, "GET {t}x", 3), members(replica, 3)], [["passes"], ["old"]]);
    feed.flow(4);
    assert_eq!([run(replica, "GET {t}x", 4), run(replica, "SCARD {t}k", 4)], [["passes"], [":30000"]]);
}

#[test]
fn write_stays_later_than_a_delete_that_waits_for_a_replacement_in_another_slot() {
    let [primary, replica, _] = &nodes();
    let mut feed = Link::new(primary, replica, 0);
    run(primary, "SADD {t}k old", 1);
    add_many(primary, "{u}next", 1);
    feed.flow(1);
    run(primary, "RENAME {u}next {t}k", 2);
    (0..3).for_each(|_| _ = feed.step(at_ms(3), 1, || {}));
    run(primary, "SET {u}next later", 3);
    feed.flow(4);
    assert_eq!([run(replica, "GET {u}next", 4), run(replica, "SCARD {t}k", 4)], [["later"], [":30000"]]);
}

#[test]
fn replica_drops_a_fill_although_the_log_has_overtaken_it() {
    for reconnects in [false, true] {
        let [primary, eu] = [1, 2].map(|id| node(id, 2, 8));
        let replica = replica_among(&primary, 2);
        run(&eu, "SET {t}k loser", 5);
        run(&primary, "DEL {t}k", 10);
        fill(&primary, b"{t}k", 5_000);
        let mut link = Link::new(&primary, &replica, 5_001);
        link.flow(5_001);
        assert!(read(&replica, b"{t}k", 5_001).is_some());
        Link::new(&eu, &primary, 5_002).flow(5_002);
        (0..100).for_each(|key| _ = run(&primary, &format!("SET {key} v"), 5_003));
        if reconnects {
            link = Link::new(&primary, &replica, 5_004);
        }
        link.flow(5_004);
        assert_eq!([&primary, &replica].map(|store| read(store, b"{t}k", 5_004)), [None, None]);
    }
}

#[test]
fn replica_gets_back_the_members_that_have_expired_only_by_the_stamps_of_its_primary() {
    let [primary, replica, other] = &nodes();
    let mut feed = Link::new(primary, replica, 0);
    ["SADD {t}k a", "PEXPIRE {t}k 10"].iter().for_each(|line| _ = run(primary, line, 1));
    Link::new(other, primary, 30).flow(30);
    feed.flow(30);
    // The wall clock of the primary is behind.
    run(primary, "SADD {t}k b", 5);
    feed.flow(30);
    tend(replica, 30);
    assert_eq!(run(primary, "PEXPIRE {t}k 1000", 6), [":1"]);
    feed.flow(30);
    assert_eq!(members(replica, 30), ["a", "b"]);
}

#[test]
fn replica_forgets_no_write_of_a_region_that_only_its_primary_has_added() {
    let [primary, new] = &[node(1, 1, 1 << 12), node(2, 2, 1 << 12)];
    let replica = &replica_among(primary, 1);
    run(new, "SET {t}k v", 5);
    tend(primary, 10_000);
    primary.set_peers(&[(new.origin().region(), None)], at_ms(10_000).wall);
    Link::new(new, primary, 10_001).flow(10_001);
    evict(primary, "{t}k", 10_002);
    replica.settings().set_newcomers_of_primary(primary.newcomers().map(|region| 1 << region.number()).sum());
    replica.settings().set_frontier(primary.settings().frontier());
    Link::new(primary, replica, 10_003).flow(10_003);
    tend(replica, 10_004);
    assert_eq!([primary, replica].map(|store| store.census().tombstones), [1, 1], "both keep the marker");
}

#[test]
fn replica_that_has_forgotten_an_empty_set_early_gets_the_members_of_another_region() {
    let all = |prefix: &str, count: usize| Vec::from_iter((0..count).map(|it| format!("{prefix}{it}"))).join(" ");
    for (removed, added) in [(1, 1), (1_000, 1), (1, 1_000), (1_000, 1_000)] {
        let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
        let replica = replica_among(&us, 2);
        let mut link = Link::new(&us, &replica, 1);
        run(&us, &format!("SADD {{t}}k {}", all("old", removed)), 1);
        run(&us, "SET {t}evicted v", 1);
        settle(&[&us, &eu], 2);
        evict(&us, "{t}evicted", 4);
        run(&us, &format!("SREM {{t}}k {}", all("old", removed)), 5);
        link.flow(6);
        forget_early(&replica, 7);
        run(&eu, &format!("SADD {{t}}k {}", all("new", added)), 8);
        Link::new(&eu, &us, 9).flow(9);
        link.flow(10);
        assert_eq!(run(&replica, "SCARD {t}k", 11), [format!(":{added}")], "{removed} removed");
    }
}

#[test]
fn replica_that_has_forgotten_a_lapsed_hash_gets_the_field_that_its_primary_adds() {
    let [primary, replica, other] = &nodes();
    let mut feed = Link::new(primary, replica, 0);
    ["HSETEX {t}k PX 10 FIELDS 1 old 1", "SET {t}evicted v"].iter().for_each(|line| _ = run(primary, line, 1));
    settle(&[primary, other], 2);
    evict(primary, "{t}evicted", 4);
    run(other, "SET {t}ahead v", 30);
    Link::new(other, primary, 30).flow(30);
    feed.flow(30);
    tend(replica, 30);
    forget_early(replica, 30);
    // The wall clock of the primary is behind, so the first field has not expired there.
    run(primary, "HSET {t}k new 2", 5);
    feed.flow(30);
    assert_eq!(run(replica, "HGETALL {t}k", 30), ["new", "2"]);
}

#[test]
fn flush_ends_a_fill_that_waits_for_a_replacement() {
    for (flushed, is_kept) in [(None, false), (Database::new(0), false), (Database::new(1), true)] {
        let [primary, replica, _] = &nodes();
        let mut feed = Link::new(primary, replica, 0);
        run(primary, "SADD {t}k old", 1);
        feed.flow(1);
        add_many(primary, "{t}next", 2);
        run(primary, "RENAME {t}next {t}k", 2);
        feed.step(at_ms(3), 1, || {});
        fill(primary, b"{t}row", 5_000);
        (0..3).for_each(|_| _ = feed.step(at_ms(3), 1, || {}));
        assert_eq!(read(replica, b"{t}row", 5_000), None, "the fill waits");
        primary.flush(flushed, at_ms(5_001).wall);
        feed.flow(5_002);
        assert_eq!([primary, replica].map(|store| read(store, b"{t}row", 5_002).is_some()), [is_kept; 2]);
    }
}

#[test]
fn replica_loses_nothing_while_its_clock_is_far_ahead() {
    const HOUR_MS: u64 = 3_600_000;
    for (writes, ask) in [
        (&["SET {t}k v EX 60"][..], "GET {t}k"),
        (&["SADD {t}k v", "EXPIRE {t}k 60"], "SMEMBERS {t}k"),
        (&["HSETEX {t}k EX 60 FIELDS 1 name v"], "HVALS {t}k"),
    ] {
        for regions in [1, 2] {
            let primary = &primary_among(regions, 100);
            let replica = &replica_among(primary, regions);
            let mut feed = Link::new(primary, replica, 0);
            writes.iter().for_each(|line| _ = run(primary, line, 1));
            feed.flow(2);
            assert_eq!(run(replica, "EXISTS {t}k", HOUR_MS), [":0"]);
            tend(replica, HOUR_MS);
            assert_eq!(run(replica, ask, 3), ["v"], "{writes:?}");
            feed.flow(HOUR_MS);
            tend(replica, HOUR_MS + 1_000);
            assert_eq!(replica.census().values, 0, "{writes:?}");
        }
    }
}

#[test]
fn primary_that_starts_from_a_snapshot_passes_on_the_eviction_that_its_replica_has_missed() {
    let former = &primary_among(2, 100);
    let [next, replica] = &[(); 2].map(|()| replica_among(former, 2));
    run(former, "SET {t}k v", 1);
    Link::new(former, replica, 2).flow(2);
    evict(former, "{t}k", 3);
    let (feed, intake) = (Feed::of_snapshot(former, SlotSet::all()), Intake::of_slots(SlotSet::all()));
    Link { from: former, to: next, feed, intake, values: 0 }.flow(4);
    promote(next, 5);
    replica.follow(next.origin(), at_ms(5).wall);
    Link::new(next, replica, 6).flow(6);
    assert_eq!(run(replica, "EXISTS {t}k", 7), [":0"]);
}

#[test]
fn replica_hides_a_bitmap_that_its_primary_has_evicted_with_all_its_parts() {
    let [primary, replica, _] = &nodes();
    ["SET {t}k base", "SETBIT {t}k 3 1"].iter().zip(1..).for_each(|(line, ms)| _ = run(primary, line, ms));
    evict(primary, "{t}k", 3);
    Link::new(primary, replica, 4).flow(4);
    assert_eq!(run(replica, "EXISTS {t}k", 5), [":0"]);
}

#[test]
fn replica_knows_that_its_new_primary_has_missed_a_value_that_came_back() {
    let [primary, next, other] = &nodes();
    let replica = &replica_among(primary, 2);
    run(other, "SET {t}k v", 1);
    Link::new(other, primary, 2).flow(2);
    evict(primary, "{t}k", 3);
    let mut feeds = [next, replica].map(|to| Link::new(primary, to, 4));
    feeds.iter_mut().for_each(|feed| feed.flow(4));
    send_all(other, primary, 5);
    feeds[1].flow(6);
    assert_eq!([next, replica].map(|store| run(store, "EXISTS {t}k", 6)), [[":0"], [":1"]]);
    promote(next, 7);
    assert_eq!(replica.slots_with_unseen_regains(next.origin(), &next.seen_table_at_home(at_ms(7))), the_slot());
}

#[test]
fn replica_follows_the_eviction_of_a_collection_that_waits_there_for_its_creation() {
    let [primary, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    let replica = replica_among(&primary, 3);
    primary.set_owned(SlotSet::all(), 1);
    settle(&[&primary, &eu, &asia], 1);
    let mut copy = Link::new(&primary, &replica, 2);
    copy.flow(2);
    asia.flush(None, at_ms(4).wall);
    run(&eu, "SADD {t}k a", 5);
    // The eviction keeps the member, so the older flush shows it again.
    for from in [&eu, &asia] {
        let mut link = Link::new(from, &primary, 6);
        let (mut batch, _) = link.send(at_ms(6), usize::MAX);
        batch.retain(|parcel| matches!(parcel.item(), FeedItem::Piece { .. } | FeedItem::Flush { .. }));
        link.deliver(&batch, at_ms(6), || {});
        evict(&primary, "{t}k", 6);
        copy.flow(6);
    }
    Link::new(&eu, &primary, 7).flow(7);
    copy.flow(7);
    tend(&replica, 8);
    assert_eq!(members(&replica, 8), members(&primary, 8));
}

#[test]
fn replica_drops_expired_members_that_have_outlived_a_flush() {
    let [primary, replica, other] = nodes();
    run(&primary, "SADD {t}k old", 1);
    settle(&[&primary, &other], 2);
    other.flush(None, at_ms(4).wall);
    run(&primary, "SADD {t}k a", 5);
    run(&primary, "PEXPIRE {t}k 10", 5);
    settle(&[&primary, &other], 6);
    let mut copy = Link::new(&primary, &replica, 7);
    copy.flow(7);
    assert_eq!(members(&replica, 7), ["a"]);
    settle(&[&primary, &other], 5_000);
    tend(&primary, 5_001);
    run(&primary, "SREM {t}k absent", 5_002);
    copy.flow(5_002);
    assert_eq!(members(&replica, 5_002), [""; 0]);
}

#[test]
fn replica_gets_an_old_expiry_that_comes_with_the_first_piece_of_a_copy() {
    let [primary, replica, other] = &nodes();
    add_many(other, "{t}k", 1);
    settle(&[primary, other], 2);
    run(other, "PEXPIRE {t}k 60000", 5);
    // A relay that has evicted the key passes on the watermark, but not the expiry.
    (0..primary.stripes()).for_each(|it| primary.lock(it).advance_seen(&SlotRange::ALL, other.origin(), at_ms(6).wall));
    Link::new(primary, replica, 7).flow(7);
    let mut copy = Link::new(primary, replica, 7);
    copy.flow(7);
    let mut link = Link::new(other, primary, 8);
    link.feed = Feed::clone_all(other, Scope::Region(other.origin().region()), primary.origin());
    while !link.step(at_ms(8), 1, || {}) {
        copy.flow(8);
    }
    copy.flow(9);
    assert_eq!([primary, replica].map(|store| run(store, "PTTL {t}k", 9)), [[":59996"]; 2]);
}

#[test]
fn replica_with_a_fast_clock_keeps_a_set_that_an_older_extension_reaches() {
    let [primary, replica, other] = &nodes();
    run(primary, "SADD {t}k old", 1);
    run(primary, "PEXPIRE {t}k 100", 1);
    settle(&[primary, other], 2);
    // The clock of the other region is behind. Its delete ends the expiry, which only the later write keeps.
    run(primary, "SADD {t}k a", 10);
    ["DEL {t}k", "SADD {t}k b"].iter().for_each(|line| _ = run(other, line, 3));
    let mut link = Link::new(other, primary, 4);
    link.flow(4);
    let mut copy = Link::new(primary, replica, 12);
    copy.flow(12);
    run(other, "PEXPIRE {t}k 60000", 5);
    link.flow(5);
    let (batch, _) = copy.send(at_ms(13), usize::MAX);
    copy.deliver(&batch, at_ms(200), || {});
    assert_eq!([primary, replica].map(|store| members(store, 201)), [["a", "b"]; 2]);
}
