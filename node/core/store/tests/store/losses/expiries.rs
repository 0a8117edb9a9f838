//! An expiry for a value that a region does not hold brings that value.

use node_store::{Asker, EvictionPolicy, Expiry, Store, Vocabulary, limits::LACK_ATTEMPTS_MAX};

use super::{Link, node, read, replica_of, run, settle, tend};
use crate::support::{START_MS, at_ms, delete, held, origin, region, write};

const KEY: &[u8] = b"{t}session";

fn at(ms: u64) -> Option<Expiry> {
    Some(Expiry::at_unix_ms(START_MS + ms))
}

fn expire(store: &Store, expiry: Option<Expiry>, ms: u64) {
    let at = store.address(KEY);
    assert_eq!(store.lock(store.stripe_of(at.slot)).set_expiry(at, KEY, expiry, at_ms(ms).wall), Ok(true));
}

/// Lets the receiver of a link ask for what it lacks. Returns the number of keys.
fn ask(link: &mut Link<'_>, ms: u64) -> usize {
    let keys = Asker::new(at_ms(0).wall).poll(link.to, link.from.origin().region(), |_| true, at_ms(ms).wall);
    let count = keys.len();
    link.feed.send_again(keys);
    link.flow(ms);
    count
}

fn evict(store: &Store, ms: u64) {
    store.settings().set_policy(EvictionPolicy::AllKeysRandom);
    store.lock(store.stripe_of(store.address(KEY).slot)).evict_one(at_ms(ms).wall);
    assert_eq!((store.census().values, store.census().tombstones), (0, 0));
}

fn expiry(store: &Store) -> Option<Option<Expiry>> {
    held(store, KEY).map(|(.., expiry)| expiry)
}

#[test]
fn session_that_expired_during_a_cut_returns_with_the_first_batch() {
    for (log_records, last) in [(2, at(63_000)), (1_000, at(63_000)), (1_000, None)] {
        let (us, eu) = (node(1, 2, log_records), node(2, 2, 100));
        let replica = replica_of(&eu);
        write(&us, KEY, b"v", at(3_000), at_ms(0));
        settle(&[&us, &eu], 1_000);
        let mut follow = Link::new(&eu, &replica, 1_000);
        follow.flow(1_000);
        (1..60).for_each(|second| expire(&us, at(1_000 * second + 3_500), 1_000 * second + 500));
        expire(&us, last, 60_000);
        follow.flow(60_000);
        [&eu, &replica].iter().for_each(|store| tend(store, 60_000));
        assert_eq!((expiry(&eu), expiry(&replica)), (None, None));
        follow.flow(60_000);
        let mut link = Link::new(&us, &eu, 60_000);
        link.flow(60_000);
        follow.flow(60_000);
        assert_eq!((expiry(&eu), expiry(&replica), ask(&mut link, 60_000)), (Some(last), Some(last), 0));
    }
}

#[test]
fn evicted_value_is_asked_for_once_and_other_expiries_travel_alone() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    write(&us, KEY, b"v", None, at_ms(0));
    settle(&[&us, &eu], 10);
    evict(&eu, 10);
    let mut link = Link::new(&us, &eu, 10);
    for ms in 11..20 {
        expire(&us, at(100_000 + ms), ms);
        link.flow(ms);
        assert_eq!((ask(&mut link, ms), expiry(&eu)), (usize::from(ms == 11), Some(at(100_000 + ms))));
    }
    assert_eq!(link.values, 1);
}

#[test]
fn other_regions_are_asked_if_the_first_does_not_answer() {
    let [us, eu, ap] = [1, 2, 3].map(|id| node(id, 3, 100));
    write(&us, KEY, b"v", None, at_ms(0));
    settle(&[&us, &eu, &ap], 10);
    evict(&eu, 10);
    expire(&us, at(100_000), 11);
    settle(&[&us, &eu, &ap], 12);
    let mut link = Link::new(&ap, &eu, 12);
    assert_eq!((ask(&mut link, 13), expiry(&eu)), (0, None));
    assert_eq!((ask(&mut link, 2_000), expiry(&eu)), (1, Some(at(100_000))));
}

#[test]
fn answer_does_not_bring_back_a_value_whose_delete_was_forgotten() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    write(&us, KEY, b"v", None, at_ms(0));
    settle(&[&us, &eu], 10);
    eu.settings().set_tombstone_budget(0);
    delete(&eu, KEY, at_ms(11));
    eu.settings().set_tombstone_budget(usize::MAX);
    expire(&us, at(100_000), 12);
    let mut link = Link::new(&us, &eu, 13);
    link.flow(13);
    assert_eq!((ask(&mut link, 13), link.values, read(&eu, KEY, 13)), (1, 1, None));
    settle(&[&us, &eu], 14);
    assert_eq!((read(&us, KEY, 14), read(&eu, KEY, 14)), (None, None));
}

/// Returns three regions of which the second has got an expiry as a peer of protocol 3 does.
fn after_mixed_versions() -> [Store; 3] {
    let [us, eu, ap] = [1, 2, 3].map(|id| node(id, 3, 100));
    write(&us, KEY, b"v", None, at_ms(0));
    expire(&us, at(100_000), 1);
    let mut old = Link::new(&us, &eu, 2);
    old.feed.set_vocabulary(Vocabulary::Records);
    old.flow(2);
    Link::new(&us, &ap, 2).flow(2);
    [us, eu, ap]
}

#[test]
fn life_that_an_old_peer_got_under_another_stamp_takes_later_expiries_of_any_region() {
    for (author, new) in [(0, None), (0, at(50)), (1, at(50)), (2, at(50)), (2, None)] {
        let regions = after_mixed_versions();
        expire(&regions[author], new, 3);
        for to in regions.iter().filter(|to| to.origin() != regions[author].origin()) {
            let mut link = Link::new(&regions[author], to, 4);
            link.flow(4);
            let asked = ask(&mut link, 4);
            assert_eq!((expiry(to), asked > 0), (Some(new), author == 2 && to.origin() == regions[1].origin()));
        }
    }
}

#[test]
fn expiry_of_an_earlier_life_does_not_end_a_value_that_was_set_at_the_same_time() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    write(&us, KEY, b"old", None, at_ms(0));
    settle(&[&us, &eu], 10);
    write(&eu, KEY, b"new", None, at_ms(11));
    expire(&us, at(50), 12);
    let mut link = Link::new(&us, &eu, 13);
    link.flow(13);
    ask(&mut link, 13);
    settle(&[&us, &eu], 14);
    assert_eq!((ask(&mut link, 9_000), expiry(&us), expiry(&eu)), (0, Some(None), Some(None)));
}

#[test]
fn value_that_a_relay_has_evicted_is_asked_of_its_own_region() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    write(&asia, KEY, b"v", None, at_ms(1));
    Link::new(&asia, &eu, 1).flow(1);
    eu.settings().set_policy(EvictionPolicy::AllKeysRandom);
    eu.lock(eu.stripe_of(eu.address(KEY).slot)).evict_one(at_ms(2).wall);
    let mut relay = Link::new(&eu, &us, 3);
    assert!(relay.feed.relay(&eu, &[asia.origin().region()].into()));
    relay.flow(3);
    // A replica takes over, and the cut lasts.
    let heir = replica_of(&us);
    Link::new(&us, &heir, 3).flow(3);
    heir.begin_incarnation(origin(1, 1), at_ms(4).wall, at_ms(4).wall);
    [2, 3].into_iter().for_each(|id| heir.update_matrix(|matrix| matrix.set_member(region(id), true)));
    let mut relay = Link::new(&eu, &heir, 5);
    assert_eq!((1..100).map(|round| ask(&mut relay, round * 5_000)).sum::<usize>(), usize::from(LACK_ATTEMPTS_MAX));
    let mut direct = Link::new(&asia, &heir, 600_000);
    direct.flow(600_000);
    assert_eq!(read(&heir, KEY, 0), None);
    assert_eq!((ask(&mut direct, 600_001), read(&heir, KEY, 0)), (1, Some(b"v".to_vec())));
}

#[test]
fn replica_that_has_dropped_an_expired_value_gets_it_with_a_late_extension() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    let replica = replica_of(&eu);
    write(&us, KEY, b"v", at(1_000), at_ms(0));
    let (mut link, mut follow) = (Link::new(&us, &eu, 1), Link::new(&eu, &replica, 1));
    link.flow(1);
    follow.flow(1);
    expire(&us, at(90_000), 900);
    follow.flow(12_000);
    tend(&replica, 12_000);
    assert_eq!(read(&replica, KEY, 0), None);
    link.flow(12_001);
    follow.flow(12_001);
    assert_eq!(expiry(&replica), Some(at(90_000)));
}

#[test]
fn promoted_replica_passes_on_a_value_that_only_it_had_kept_until_a_late_extension() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    let (replica, former) = (replica_of(&eu), eu.origin());
    write(&us, KEY, b"v", at(1_000), at_ms(0));
    let (mut link, mut follow) = (Link::new(&us, &eu, 1), Link::new(&eu, &replica, 1));
    link.flow(1);
    follow.flow(1);
    expire(&us, at(9_000), 900);
    tend(&eu, 12_000);
    link.flow(2_000);
    follow.flow(2_000);
    assert_eq!([&eu, &replica].map(|store| read(store, KEY, 2_000).is_some()), [false, true]);
    let (next, birth) = (origin(former.region().number(), 1), at_ms(2_001).wall);
    replica.begin_incarnation(next, birth, birth);
    eu.follow(next, birth);
    Link::new(&replica, &eu, 2_002).flow(2_002);
    assert_eq!(expiry(&eu), Some(at(9_000)));
}

#[test]
fn replica_gets_a_value_again_that_is_extended_after_the_clock_has_gone_back() {
    let primary = node(1, 1, 100);
    let replica = replica_of(&primary);
    run(&primary, "SET session v PX 1000", 0);
    let mut follow = Link::new(&primary, &replica, 1);
    follow.flow(1);
    follow.flow(12_000);
    tend(&replica, 12_000);
    assert_eq!(run(&replica, "EXISTS session", 500), [":0"]);
    assert_eq!(run(&primary, "PEXPIRE session 60000", 500), [":1"]);
    follow.flow(501);
    assert_eq!(run(&replica, "GET session", 13_000), ["v"]);
}
