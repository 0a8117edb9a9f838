//! Tokens and waits while slots move: they never say yes early, and they finish once the writes are there.

use clock::Time;
use node_protocol::slot::{Slot, SlotSet};
use node_store::{Feed, FeedItem, Intake, Polled, Reached, Scope, Seen, Store, StoreOptions, Token, Wait};

use crate::support::{at_ms, held, options, origin, parcel::Parcel, region, write};

/// A time at which every slot that is heard has overtaken the writes of a test.
const LATER: u64 = 5_000;

#[test]
fn token_is_reached_when_the_new_owner_has_sent_the_slot() {
    let (one, other, far) = regions();
    write(&one, b"a", b"1", None, at_ms(10));
    let before = one.token();
    give(&one, &other, "a", 20);
    write(&one, b"b", b"1", None, at_ms(30));
    let tokens = [as_of_earlier_version(&before), before, one.token(), other.token()];
    link(&one, &far, LATER);
    assert!(held(&far, b"a").is_none() && held(&far, b"b").is_some());
    assert!(tokens.iter().all(|token| !token.is_reached(&far)));
    link(&other, &far, LATER);
    assert!(held(&far, b"a").is_some() && tokens.iter().all(|token| token.is_reached(&far)));
}

#[test]
fn token_does_not_wait_for_other_shards() {
    let (one, _, far) = regions();
    write(&one, b"a", b"1", None, at_ms(10));
    let token: Token = one.token().to_string().parse().unwrap();
    assert!(!token.is_reached(&far));
    link(&one, &far, 11);
    assert!(token.is_reached(&far));
}

#[test]
fn watermark_of_a_former_owner_whose_clock_is_ahead_does_not_count() {
    let (one, other, far) = regions();
    link(&one, &far, 10);
    link(&other, &far, 900);
    give(&other, &one, "c", 20);
    write(&one, b"c", b"1", None, at_ms(30));
    let token = one.token();
    assert!(!token.is_reached(&far) && !as_of_earlier_version(&token).is_reached(&far));
    link(&one, &far, 40);
    assert!(token.is_reached(&far));
}

#[test]
fn token_of_a_lost_write_is_never_reached() {
    let (one, other, far) = regions();
    link(&one, &far, 5);
    write(&one, b"a", b"1", None, at_ms(10));
    let (token, successor) = (one.token(), primary(1, 2, &["a", "b"]));
    [&successor, &other].into_iter().for_each(|store| _ = link(store, &far, LATER));
    assert!(!token.is_reached(&far) && !as_of_earlier_version(&token).is_reached(&far));
}

#[test]
fn token_of_a_primary_that_has_given_all_slots_away_is_reached() {
    let (one, other, far) = regions();
    link(&one, &far, 5);
    write(&one, b"a", b"1", None, at_ms(10));
    give(&one, &other, "a", 20);
    write(&one, b"b", b"1", None, at_ms(30));
    let tokens = [one.token(), as_of_earlier_version(&one.token())];
    give(&one, &other, "b", 40);
    link(&one, &far, LATER);
    assert!(tokens.iter().all(|token| !token.is_reached(&far)));
    link(&other, &far, LATER);
    assert!(tokens.iter().all(|token| token.is_reached(&far)));
}

#[test]
fn wait_for_regions_needs_the_answer_of_the_new_owner() {
    let (one, other, far) = regions();
    write(&one, b"a", b"1", None, at_ms(10));
    let during = Wait::for_regions(&one);
    give(&one, &other, "a", 20);
    let after = Wait::for_regions(&one);
    link(&one, &far, 30);
    report(&far, &one, 30);
    for mut wait in [during, after] {
        assert_eq!((wait.reached(&one, |_| 0), wait.elsewhere()), (0, &slots(&["a"])));
        // Another region has that slot.
        wait.handle_answer(&one, Reached { regions: 1 << 3, most: 1 });
        assert_eq!(wait.reached(&one, |_| 0), 0);
        wait.handle_answer(&one, Reached { regions: 1 << 2, most: 1 });
        assert_eq!(wait.reached(&one, |_| 0), 1);
    }
}

#[test]
fn primary_that_has_handed_over_counts_no_region_that_lacks_its_writes() {
    let (one, _, far) = regions();
    link(&one, &far, 5);
    report(&far, &one, 5);
    write(&one, b"a", b"1", None, at_ms(10));
    let during = Wait::for_regions(&one);
    one.narrow_owned(&SlotSet::new());
    assert_eq!([during, Wait::for_regions(&one)].map(|mut wait| wait.reached(&one, |_| 0)), [0, 0]);
}

#[test]
fn report_of_a_feed_that_lacks_a_taken_slot_does_not_count() {
    let (one, other, far) = regions();
    let mut feed = link(&other, &far, 5);
    write(&one, b"a", b"1", None, at_ms(10));
    give(&one, &other, "a", 20);
    let mut wait = Wait::for_regions(&other);
    drain(&mut feed, &other, &mut Intake::of_region(None), &far, 30);
    report(&far, &other, 30);
    assert_eq!((wait.reached(&other, |_| 0), held(&far, b"a").is_some()), (0, false));
    link(&other, &far, 40);
    report(&far, &other, 40);
    assert_eq!((wait.reached(&other, |_| 0), held(&far, b"a").is_some()), (1, true));
}

#[test]
fn watermark_stands_still_until_the_feed_has_a_taken_slot() {
    let (one, other, far) = regions();
    let mut feed = link(&other, &far, 5);
    give(&one, &other, "a", 20);
    drain(&mut feed, &other, &mut Intake::of_region(None).sent_by(region(1)), &far, 30);
    assert!(far.seen_minima(at_ms(30)).at(other.origin()) < at_ms(20).wall);
    link(&other, &far, 40);
    assert!(far.seen_minima(at_ms(40)).at(other.origin()) >= at_ms(40).wall);
}

#[test]
fn report_of_a_relayed_speaker_goes_no_further_than_its_whole_region() {
    let (one, other, far) = regions();
    link(&other, &far, 5);
    link(&one, &far, 10);
    // The second primary may have taken a slot of the first one by now.
    let relayed = |from: &Store, ms| {
        let speaks = FeedItem::Speaks { origin: from.origin(), epoch: 0, slots: from.claim().slots };
        let mut intake = Intake::of_region(None).sent_by(region(3));
        for item in [speaks, FeedItem::Watermark { origin: from.origin(), time: at_ms(ms).wall }] {
            intake.take(&far, &item, &Seen::new(), at_ms(ms)).unwrap();
        }
        far.seen_minima(at_ms(ms)).at(other.origin()).unix_ms()
    };
    assert_eq!([relayed(&other, 50), relayed(&one, 60)], [10, 50].map(|ms| at_ms(ms).wall.unix_ms()));
}

#[test]
fn wait_for_replicas_follows_the_slot() {
    let (one, other, far) = regions();
    // The new owner has promised this much to its replica before it had the slot.
    link(&other, &far, 900);
    let gives = one.gives();
    write(&one, b"a", b"1", None, at_ms(10));
    give(&one, &other, "a", 20);
    assert_eq!(Wait::for_replicas(&one, Some(gives)).reached(&one, |_| 1), 0);
    assert_eq!(Wait::for_replicas(&one, Some(one.gives())).reached(&one, |_| 1), 1, "a later client");
    let acknowledged = |ms| move |until: Time| usize::from(at_ms(ms).wall >= until);
    let mut wait = Wait::for_replicas(&other, None);
    assert_eq!([900, 901].map(|ms| wait.reached(&other, acknowledged(ms))), [0, 1]);
}

#[test]
fn wait_for_a_token_follows_a_slot_that_moves_in_the_receiving_region() {
    let (one, other, far) = regions();
    write(&far, b"a", b"1", None, at_ms(10));
    let during = Wait::for_token(&one, far.token());
    give(&one, &other, "a", 20);
    link(&far, &one, 30);
    for mut wait in [during, Wait::for_token(&one, far.token())] {
        assert_eq!((wait.reached(&one, |_| 0), wait.elsewhere()), (0, &slots(&["a"])));
        wait.handle_answer(&one, Reached::of_count(1));
        assert_eq!(wait.reached(&one, |_| 0), 1);
    }
    assert!(!far.token().is_reached(&other));
}

/// Returns two primaries of region 1, and the only one of region 2.
fn regions() -> (Store, Store, Store) {
    (primary(1, 0, &["a", "b"]), primary(1, 1, &["c"]), primary(2, 0, &["a", "b", "c"]))
}

fn primary(id: u8, incarnation: u16, keys: &[&str]) -> Store {
    let store =
        Store::new(&StoreOptions { origin: origin(id, incarnation), peers: vec![region(3 - id)], ..options(4, 64) });
    store.set_owned(slots(keys), 1);
    store
}

fn slots(keys: &[&str]) -> SlotSet {
    keys.iter().map(|key| Slot::of(key.as_bytes())).collect()
}

fn as_of_earlier_version(token: &Token) -> Token {
    token.to_string().split(',').next().unwrap().parse().unwrap()
}

/// Moves the slot of a key, in the epoch `ms`.
fn give(from: &Store, to: &Store, key: &str, ms: u64) {
    let (moving, mut left, mut more) = (slots(&[key]), (*from.claim().slots).clone(), (*to.claim().slots).clone());
    drain(&mut Feed::of_slots(from, moving.clone()), from, &mut Intake::of_slots(moving.clone()), to, ms);
    left.subtract(&moving);
    more.add(&moving);
    to.stamp_above_slots(&moving);
    to.set_owned(more, ms);
    from.set_owned(left, ms);
    from.clear_slots(&moving);
}

/// Connects a stream, and sends everything.
fn link(from: &Store, to: &Store, ms: u64) -> Feed {
    let scope = Scope::Region(from.origin().region());
    let mut feed = Feed::resume(from, scope, to.origin(), to.seen_table(at_ms(0)));
    to.update_matrix(|matrix| matrix.announce(from.origin(), at_ms(0).wall, &from.claim()));
    let mut intake = Intake::of_region(Some((*to.claim().slots).clone())).sent_by(from.origin().region());
    drain(&mut feed, from, &mut intake, to, ms);
    report(from, to, ms);
    feed
}

fn report(from: &Store, to: &Store, ms: u64) {
    let seen = from.seen_minima(at_ms(ms));
    to.update_matrix(|matrix| {
        matrix.announce(from.origin(), at_ms(0).wall, &from.claim());
        matrix.report(from.origin(), &seen);
    });
}

fn drain(feed: &mut Feed, from: &Store, intake: &mut Intake, to: &Store, ms: u64) {
    let mut parcels = Vec::new();
    while feed.poll(from, at_ms(ms), usize::MAX, |item| {
        parcels.push(Parcel::of(item));
        1
    }) == Polled::More
    {}
    parcels.iter().for_each(|parcel| intake.take(to, &parcel.item(), &Seen::new(), at_ms(ms)).unwrap());
}
