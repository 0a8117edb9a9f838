//! A new owner stamps above every watermark that its predecessor has sent to other regions.

use std::time::Duration;

use clock::{Incarnation, Origin, Time};
use node_protocol::slot::{Slot, SlotRange};
use node_store::{Claim, Feed, Intake, Scope, Store};

use super::{Link, copies::move_slot, forget_early, members, node, replica_of, run, send_all, settle, settle_and_ask};
use crate::support::{at_ms, nodes::replica_among, origin, region, write};

const KEY: &[u8] = b"{t}key";

fn watermark_at(receiver: &Store, sender: &Store) -> Time {
    receiver.lock(receiver.stripe_of(Slot::of(KEY))).seen().at(Slot::of(KEY), sender.origin())
}

#[test]
fn only_replicas_get_watermarks_beyond_the_lease() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    let replica = replica_of(&us);
    us.settings().succession.promise_until(at_ms(1_000).monotonic);
    let seen_at = |ms| {
        send_all(&us, &eu, ms);
        Link::new(&us, &replica, ms).flow(ms);
        [&eu, &replica].map(|store| watermark_at(store, &us).unix_ms() - at_ms(0).wall.unix_ms())
    };
    assert_eq!([seen_at(500), seen_at(5_000)], [[500, 500], [1_000, 5_000]]);
    us.settings().succession.promise_until(at_ms(7_000).monotonic);
    assert_eq!(seen_at(6_000), [6_000, 6_000]);
}

#[test]
fn primary_that_has_resigned_passes_on_no_later_watermark_of_its_predecessor() {
    let (former, us, eu) = (node(1, 2, 100), node(1, 2, 100), node(2, 2, 100));
    us.begin_incarnation(origin(1, 1), at_ms(500).wall, at_ms(500).wall);
    us.settings().succession.promise_until(at_ms(1_000).monotonic);
    us.lock(us.stripe_of(Slot::of(KEY))).advance_seen(&SlotRange::ALL, former.origin(), at_ms(1_200).wall);
    // The slot changes afterwards, as when a replica returns a record. The next owner does not learn of that.
    write(&us, KEY, b"v", None, at_ms(1_100));
    send_all(&us, &eu, 2_000);
    assert_eq!(watermark_at(&eu, &former).unix_ms(), at_ms(1_000).wall.unix_ms());
}

/// Returns the first stamps of a promoted replica and of a new owner, whose clocks show 1 s while that of their
/// predecessor shows `former_ms`.
fn first_stamps(former_ms: u64) -> [Time; 2] {
    let former = node(1, 2, 100);
    let (heir, taker) = (replica_of(&former), replica_of(&former));
    former.stamp_above(at_ms(former_ms).wall);
    [&heir, &taker].iter().for_each(|store| store.settings().succession.set_max_drift(Duration::from_millis(500)));
    taker.begin_incarnation(origin(1, 2), at_ms(1).wall, Time::ZERO);
    Link::new(&former, &heir, 1_000).flow(1_000);
    heir.begin_incarnation(origin(1, 1), at_ms(1_000).wall, Time::ZERO);
    move_slot(&former, &taker, 1_000);
    [&heir, &taker].map(|store| write(store, KEY, b"v", None, at_ms(1_001)).time)
}

#[test]
fn successor_with_a_slower_clock_stamps_above_the_last_watermark() {
    assert!(first_stamps(1_400).iter().all(|time| *time > at_ms(1_400).wall));
}

#[test]
fn successor_does_not_follow_a_clock_that_is_wrong() {
    assert!(first_stamps(3_600_000).iter().all(|time| *time < at_ms(1_002).wall));
}

#[test]
fn primaries_that_come_and_go_during_a_cut_cause_no_full_copy() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    (0..20).for_each(|number| _ = run(us, &format!("SET {{t}}{number} old"), 1));
    run(us, "DEL {t}0", 2);
    settle(&[us, eu], 10);
    assert_eq!(us.census().tombstones, 0, "the slot has a floor");
    for (incarnation, ms) in [(1, 100), (2, 200)] {
        us.begin_incarnation(origin(1, incarnation), at_ms(ms).wall, at_ms(ms).wall);
        run(us, &format!("SET {{t}}{incarnation} new"), ms + 1);
    }
    let mut link = Link::new(us, eu, 300);
    link.flow(300);
    assert_eq!(["GET {t}1", "GET {t}2", "GET {t}3"].map(|line| run(eu, line, 300)), [["new"], ["new"], ["old"]]);
    assert_eq!(link.values, 2);
}

#[test]
fn stale_successor_gets_the_deletes_of_its_predecessor_before_its_claim_is_known() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    let heir = &replica_among(us, 2);
    ["MSET {t}kept v {t}deleted v", "SADD {t}k a b"].iter().for_each(|line| _ = run(us, line, 1));
    settle(&[us, eu], 2);
    Link::new(us, heir, 4).flow(4);
    ["DEL {t}deleted", "SREM {t}k b"].iter().for_each(|line| _ = run(us, line, 10));
    settle(&[us, eu], 20_000);
    heir.begin_incarnation(origin(1, 1), at_ms(25_000).wall, at_ms(25_000).wall);
    let feed = Feed::resume(eu, Scope::Region(region(2)), heir.origin(), heir.seen_table(at_ms(25_001)));
    Link { from: eu, to: heir, feed, intake: Intake::of_region(None).sent_by(region(2)), values: 0 }.flow(25_001);
    assert_eq!(run(heir, "MGET {t}kept {t}deleted", 25_001), ["v"]);
    assert_eq!(members(heir, 25_001), ["a"]);
}

#[test]
fn successor_that_has_forgotten_another_member_takes_the_last_writes_of_its_predecessor() {
    let [former, eu, heir] = &[1, 2, 1].map(|id| node(id, 2, 100));
    run(former, "SADD {t}k a", 1);
    Link::new(former, eu, 2).flow(2);
    heir.begin_incarnation(origin(1, 1), at_ms(10).wall, at_ms(10).wall);
    ["SADD {t}k b c", "SREM {t}k b"].iter().zip(11..).for_each(|(line, ms)| _ = run(heir, line, ms));
    forget_early(heir, 20);
    eu.update_matrix(|matrix| matrix.announce(heir.origin(), at_ms(10).wall, &Claim::all()));
    Link::new(eu, heir, 30).flow(30);
    let ms = settle_and_ask(&[heir, eu], 40);
    assert_eq!([heir, eu].map(|store| members(store, ms)), [["a", "c"]; 2]);
}

#[test]
fn counter_keeps_all_increments_and_begins_few_shares_through_many_failovers() {
    let (mut primary, eu, mut sizes) = (node(1, 2, 100), &node(2, 2, 100), Vec::new());
    for incarnation in 1..=20 {
        let (ms, heir) = (10_000 * u64::from(incarnation), replica_among(&primary, 2));
        Link::new(&primary, &heir, ms).flow(ms);
        run(&primary, "INCR {t}n", ms + 1);
        send_all(&primary, eu, ms + 2);
        assert_eq!(run(eu, "GET {t}n", ms + 2), [incarnation.to_string()]);
        sizes.push(eu.settings().used_bytes());
        // The fifth increment reaches only the other region, which is then not heard for three failovers.
        if !(5..8).contains(&incarnation) {
            settle(&[&primary, eu], ms + 3);
        }
        if incarnation != 5 {
            Link::new(&primary, &heir, ms + 10).flow(ms + 10);
            heir.settings().set_frontier(primary.settings().frontier());
        }
        heir.begin_incarnation(origin(1, incarnation), at_ms(ms + 50).wall, at_ms(ms + 50).wall);
        eu.update_matrix(|matrix| matrix.announce(heir.origin(), at_ms(ms + 50).wall, &Claim::all()));
        primary = heir;
    }
    // The head names each of five further writers. A share for each would take over twice as much.
    assert!(sizes[19] - sizes[14] <= 5 * 12, "{sizes:?}");
}

#[test]
fn successor_gets_the_last_writes_of_its_predecessor_before_its_claim_is_known() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    let heir = &replica_among(us, 2);
    run(us, "INCR {t}id", 1);
    settle(&[us, eu], 2);
    Link::new(us, heir, 4).flow(4);
    run(us, "INCR {t}id", 10);
    Link::new(us, eu, 11).flow(11);
    heir.begin_incarnation(origin(1, 1), at_ms(20).wall, at_ms(20).wall);
    // A gateway answers for a cluster.
    let gateway = Origin::new(region(1), Incarnation::UNBORN);
    let feed = Feed::resume(eu, Scope::Region(region(2)), gateway, heir.seen_table(at_ms(21)));
    Link { from: eu, to: heir, feed, intake: Intake::of_region(None).sent_by(region(2)), values: 0 }.flow(21);
    assert_eq!(run(heir, "INCR {t}id", 22), [":3"]);
}

#[test]
fn primary_with_all_its_writes_gets_no_scan_for_those_that_follow_its_welcome() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    settle(&[us, eu], 2);
    let (gateway, seen) = (Origin::new(region(1), Incarnation::UNBORN), us.seen_table(at_ms(5)));
    run(us, "INCR {t}id", 10);
    Link::new(us, eu, 11).flow(11);
    assert_eq!(Feed::resume(eu, Scope::Region(region(2)), gateway, seen).slots_waiting(), 0);
}
