//! Tests conflicts: two writes of one key whose writers did not know of each other. Each conflict is counted and
//! reported once.

use node_store::{Clash, FeedItem, Intake, Record, Seen, State, Store};

use crate::support::{
    at_ms,
    nodes::{Link, node, run, settle},
    options, origin, write,
};

/// Returns a region with one local write, and the stamp of that write.
fn holding() -> (Store, clock::Stamp) {
    let store = Store::new(&options(1, 100));
    let stamp = write(&store, b"key", b"ours", None, at_ms(10));
    (store, stamp)
}

/// Delivers a write of another region. `sender_seen` is what the sender had seen.
fn arrive(store: &Store, ms: u64, sender_seen: &Seen) {
    let stamp = clock::Stamp { time: at_ms(ms).wall, origin: origin(2, 0) };
    let state = State::Value { bytes: b"theirs", expiry: None };
    let slot = store.address(b"key").slot;
    let item = FeedItem::Record { slot, record: Record { key: b"key", stamp, state } };
    Intake::of_region(None).take(store, &item, sender_seen, at_ms(1_000)).expect("the heap has room");
}

#[test]
fn write_without_knowledge_of_the_other_is_a_conflict_whichever_wins() {
    for (ms, ours_wins) in [(5, true), (20, false)] {
        let (store, ours) = holding();
        arrive(&store, ms, &Seen::new());
        assert_eq!(store.counters().conflicts, 1);
        let [conflict] = &store.ledger().latest(10)[..] else { panic!("expected one conflict") };
        assert_eq!(
            (&*conflict.key, conflict.winner == ours, conflict.loser == ours),
            (&b"key"[..], ours_wins, !ours_wins)
        );
    }
}

#[test]
fn write_with_knowledge_of_the_other_is_an_overwrite() {
    let (store, ours) = holding();
    arrive(&store, 20, &[(ours.origin, ours.time)].into_iter().collect());
    assert_eq!(store.counters().conflicts, 0);
    assert!(store.ledger().latest(10).is_empty());
}

#[test]
fn repeated_record_is_not_counted_again() {
    let (store, _) = holding();
    arrive(&store, 5, &Seen::new());
    let watermark = FeedItem::Watermark { origin: origin(2, 0), time: at_ms(6).wall };
    Intake::default().take(&store, &watermark, &Seen::new(), at_ms(1_000)).expect("a watermark takes no room");
    arrive(&store, 5, &Seen::new());
    assert_eq!(store.counters().conflicts, 1);
}

#[test]
fn region_that_hears_first_after_a_cut_reports_the_conflict() {
    let cases = [
        (Clash::Value, "DEL k", ["SETNX k a", "SETNX k b"]),
        (Clash::Member, "HSET k other 1", ["HSETNX k owner a", "HSETNX k owner b"]),
        (Clash::Member, "ZADD k 1 m", ["ZADD k GT 100 m", "ZADD k GT 5 m"]),
        (Clash::Delete, "RPUSH k first second", ["DEL k", "LSET k 1 new"]),
        (Clash::Removal, "RPUSH k first second", ["LPOP k", "LPOP k"]),
        (Clash::Type, "DEL k", ["SADD k a", "RPUSH k b"]),
        (Clash::Increment, "INCR k", ["SET k 100", "INCR k"]),
    ];
    for ((clash, before, during), first) in cases.into_iter().flat_map(|case| [(case, 0), (case, 1)]) {
        let regions = [1, 2].map(|id| node(id, 2, 100));
        run(&regions[1], before, 1);
        settle(&regions.each_ref(), 10);
        run(&regions[0], during[0], 100);
        run(&regions[1], during[1], 200);
        Link::new(&regions[1 - first], &regions[first], 300).flow(300);
        let reported: Vec<_> = regions[first].ledger().latest(10).iter().map(|conflict| conflict.clash).collect();
        assert_eq!(reported, [clash], "{during:?} in region {first}");
    }
}
