//! A change of primary makes feeds send what their consumers lack, and not all the data again.

use clock::Time;
use node_protocol::slot::{SlotRange, SlotSet};
use node_store::{Claim, Feed, Intake, Store};

use crate::support::{
    at_ms,
    nodes::{Link, links, node, read, replica_of, run, settle, tend},
    origin,
};

const KEYS: usize = 50;

/// Writes keys that stay, and one that is deleted. All have the same slot.
fn write_keys(store: &Store, ms: u64) {
    (0..KEYS).for_each(|key| _ = run(store, &format!("SET {{t}}{key} value"), ms));
    run(store, "DEL {t}deleted", ms);
}

/// Lets the regions exchange everything over links that stay up, and forget what all have seen.
fn exchange(links: &mut [Link<'_>], ms: u64) {
    for ms in [ms, ms + 1] {
        (0..3).for_each(|_| links.iter_mut().for_each(|link| link.flow(ms)));
        links.iter().for_each(|link| tend(link.from, ms));
    }
}

fn link_between<'l, 's>(links: &'l mut [Link<'s>], from: &Store, to: &Store) -> &'l mut Link<'s> {
    links.iter_mut().find(|link| [link.from.origin(), link.to.origin()] == [from.origin(), to.origin()]).unwrap()
}

/// Tells a region that the first one has a new primary.
fn announce_successor(store: &Store, ms: u64) {
    store.update_matrix(|matrix| matrix.announce(origin(1, 1), at_ms(ms).wall, &Claim::all()));
}

#[test]
fn third_region_passes_on_only_the_last_writes_of_a_failed_primary() {
    let [us, eu, ap] = &[1, 2, 3].map(|id| node(id, 3, 1_000));
    let mut links = links(&[us, eu, ap], 0);
    write_keys(us, 1);
    exchange(&mut links, 2);
    assert_eq!(eu.census().tombstones, 0);
    run(us, "SET {t}last value", 5);
    link_between(&mut links, us, eu).flow(5);
    announce_successor(eu, 6);
    let link = link_between(&mut links, eu, ap);
    link.flow(7);
    assert_eq!((link.values, read(ap, b"{t}last", 7).is_some()), (1, true));
}

#[test]
fn link_that_its_log_has_overtaken_sends_no_writes_of_other_regions() {
    let [us, eu, ap] = &[1, 2, 3].map(|id| node(id, 3, 200));
    let mut links = links(&[us, eu, ap], 0);
    write_keys(us, 1);
    run(ap, "SET {t}own value", 1);
    exchange(&mut links, 2);
    (0..1_000).for_each(|value| _ = run(eu, &format!("SET {{t}}hot {value}"), 5));
    let link = link_between(&mut links, eu, ap);
    link.flow(6);
    assert_eq!((link.values, read(ap, b"{t}hot", 6)), (1, Some(b"999".to_vec())));
}

#[test]
fn report_from_before_a_feed_does_not_count() {
    let [us, eu, ap] = &[1, 2, 3].map(|id| node(id, 3, 1_000));
    write_keys(us, 1);
    settle(&[us, eu, ap], 2);
    // It has the origin of the primary that has reported: the claim of a successor may not have arrived.
    let successor = node(3, 3, 1_000);
    let mut link = Link::new(eu, &successor, 5);
    link.flow(5);
    announce_successor(eu, 6);
    link.flow(7);
    assert_eq!(link.values, KEYS);
}

#[test]
fn late_watermark_of_a_former_primary_makes_no_slot_whole() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    let former = us.origin();
    write_keys(us, 1);
    settle(&[us, eu], 2);
    us.begin_incarnation(origin(1, 1), at_ms(10).wall, at_ms(10).wall);
    let mut links = [Link::new(us, eu, 11), Link::new(eu, us, 11)];
    run(us, "DEL {t}later", 20);
    exchange(&mut links, 21);
    assert_eq!(eu.census().tombstones, 0);
    (0..eu.stripes()).for_each(|index| eu.lock(index).advance_seen(&SlotRange::ALL, former, at_ms(15).wall));
    let link = &mut links[1];
    link.feed.queue_orphans(eu);
    link.flow(30);
    assert!(link.feed.slots_scanned() > 0);
    assert_eq!(link.values, 0);
}

#[test]
fn former_primary_returns_only_what_its_successor_lacks() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    let heir = replica_of(us);
    write_keys(us, 1);
    let mut feed = Link::new(us, &heir, 1);
    feed.flow(1);
    settle(&[us, eu], 2);
    feed.flow(4);
    run(us, "SET {t}last value", 5);
    heir.begin_incarnation(origin(1, 1), at_ms(10).wall, Time::ZERO);
    us.follow(heir.origin(), at_ms(10).wall);
    let feed = Feed::of_returned(us, heir.origin(), heir.seen_table_at_home(at_ms(11)));
    let mut link = Link { from: us, to: &heir, feed, intake: Intake::of_returned(SlotSet::all()), values: 0 };
    while !link.step(at_ms(11), 64 * 1024, || {}) {}
    assert_eq!((link.values, read(&heir, b"{t}last", 12).is_some()), (1, true));
}
