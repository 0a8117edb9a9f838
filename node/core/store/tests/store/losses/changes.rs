//! Receivers only show states that the slot had.

use std::collections::BTreeSet;

use node_store::{
    Claim, Feed, Sabotage, Scope, Store, StoreOptions,
    keyspace::Keyspace,
    limits::{RUN_KEYS_MAX, SCAN_ENTRIES_PER_HOLD},
};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::{Link, node, read, replica_of, run, settle, tend};
use crate::support::{at_ms, options, origin, region, write};

const KEYS: [&[u8]; 4] = [b"{t}a", b"{t}b", b"{t}c", b"{t}d"];

type State = [Option<String>; 4];

fn state(store: &Store) -> State {
    KEYS.map(|key| read(store, key, 0).map(|value| String::from_utf8(value).unwrap()))
}

/// Writes or deletes keys in one transaction.
fn change(store: &Store, keys: &[(&[u8], Option<u64>)], ms: u64) {
    let (mut keyspace, now) = (Keyspace::new(store, at_ms(ms)), at_ms(ms).wall);
    keyspace.hold(keys.iter().map(|(key, _)| *key));
    for (key, value) in keys {
        keyspace.on(key, |stripe, at| match value {
            Some(value) => _ = stripe.write(at, key, value.to_string().as_bytes(), None, now).unwrap(),
            None => _ = stripe.delete(at, key, now).unwrap(),
        });
    }
}

/// Sends everything. Returns the states that the receiver shows meanwhile, other than the one that it had.
fn states_shown(link: &mut Link<'_>, ms: u64) -> BTreeSet<State> {
    let (to, before, mut shown) = (link.to, state(link.to), BTreeSet::new());
    while !link.step(at_ms(ms), 1, || _ = shown.insert(state(to))) {}
    shown.remove(&before);
    shown
}

/// Runs random changes past a replica, another region and its replica, over links that lag and break. The slot has
/// `bystanders` further keys. Returns the first state that a receiver shows and the sender never had.
fn first_wrong_state(seed: u64, bystanders: usize, broken: Option<Sabotage>) -> Option<State> {
    let mut random = Pcg64Mcg::seed_from_u64(seed);
    let log_records = if bystanders > 0 { 600 } else { [4, 40, 4_000][random.random_range(0..3)] };
    let (source, other) = (node(1, 2, log_records), node(2, 2, log_records));
    let (replica, far_replica) = (replica_of(&source), replica_of(&other));
    broken.into_iter().for_each(|rule| source.settings().sabotage(rule));
    let pairs = [(&source, &replica), (&source, &other), (&other, &far_replica)];
    (0..bystanders).for_each(|number| _ = write(&source, format!("{{t}}{number}").as_bytes(), b"v", None, at_ms(0)));
    let mut links = pairs.map(|(from, to)| Link::new(from, to, 0));
    links.iter_mut().for_each(|link| link.flow(0));
    let (mut states, mut wrong) = (BTreeSet::from([state(&source)]), None);
    for ms in 1..60 {
        for number in 0..[1, 3, 700][random.random_range(0..20) / 9] {
            let mut keys = Vec::new();
            for key in KEYS {
                let value = random.random_ratio(5, 6).then_some(1_000 * ms + number);
                keys.extend(random.random_ratio(1, 2).then_some((key, value)));
            }
            // A key of another slot of the stripe.
            keys.insert(keys.len() / 2, (b"a", Some(ms)));
            change(&source, &keys, ms);
            states.insert(state(&source));
        }
        let place = random.random_range(0..links.len());
        let (from, to) = pairs[place];
        if random.random_ratio(1, 8) {
            links[place] = Link::new(from, to, ms);
        }
        if random.random_ratio(1, 10) {
            source.settings().set_tombstone_budget(0);
            tend(&source, ms);
            source.settings().set_tombstone_budget(usize::MAX);
        }
        for _ in 0..random.random_range(1..4) {
            links[place].step(at_ms(ms), 1, || {
                wrong = wrong.take().or_else(|| Some(state(to)).filter(|state| !states.contains(state)));
            });
        }
    }
    links.iter_mut().for_each(|link| link.flow(60));
    pairs.iter().for_each(|(_, to)| assert_eq!(state(to), state(&source), "seed {seed}"));
    wrong
}

#[test]
fn receivers_only_show_states_that_the_slot_had() {
    (0..40).for_each(|seed| assert_eq!(first_wrong_state(seed, 0, None), None, "seed {seed}"));
}

#[test]
fn slot_that_takes_several_holds_to_walk_catches_up_at_once_as_well() {
    (0..6).for_each(|seed| assert_eq!(first_wrong_state(seed, 3 * SCAN_ENTRIES_PER_HOLD, None), None, "seed {seed}"));
}

#[test]
fn detects_a_tail_that_passes_over_overwritten_records() {
    assert!((0..40).any(|seed| first_wrong_state(seed, 0, Some(Sabotage::SkipOverwritten)).is_some()));
}

#[test]
fn slot_beyond_the_limits_of_a_run_arrives_in_pieces() {
    for (keys, bytes) in [(RUN_KEYS_MAX + 1, 1), (200, 50_000)] {
        for log_records in [4, 2 * keys] {
            let (source, other) = (node(1, 2, log_records), node(2, 2, 4));
            let mut link = Link::new(&source, &other, 0);
            let names: Vec<_> = (0..keys).map(|number| format!("{{t}}{number}").into_bytes()).collect();
            // The first item of the log is overwritten by the last.
            names.iter().chain(&names[..1]).for_each(|key| _ = write(&source, key, &vec![7; bytes], None, at_ms(1)));
            let mut counts = BTreeSet::new();
            while !link.step(at_ms(2), 1, || _ = counts.insert(other.census().values)) {}
            assert_eq!(counts.last(), Some(&keys));
            assert!(bytes == 1 || counts.len() > 2, "{counts:?}");
        }
    }
}

#[test]
fn last_change_of_an_ended_incarnation_does_not_overtake_the_one_before() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    let (mut onward, mut inward) = (Link::new(&eu, &us, 0), Link::new(&asia, &eu, 0));
    change(&asia, &[(KEYS[0], Some(1)), (KEYS[1], Some(1))], 1);
    inward.flow(1);
    onward.flow(1);
    write(&eu, b"{t}own", b"v", None, at_ms(2));
    change(&asia, &[(KEYS[1], Some(2)), (KEYS[2], Some(2))], 3);
    inward.flow(3);
    eu.update_matrix(|matrix| matrix.announce(origin(3, 1), at_ms(4).wall, &Claim::all()));
    assert_eq!(states_shown(&mut onward, 5), [state(&asia)].into());
}

#[test]
fn change_of_a_third_region_that_has_overwritten_a_write_is_not_passed_on_in_part() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&us, "SET {t}a 1", 1);
    run(&asia, "MSET {t}a 2 {t}b 2", 2);
    run(&asia, "MSET {t}b 3 {t}c 3", 3);
    Link::new(&asia, &us, 4).flow(4);
    assert_eq!(states_shown(&mut Link::new(&us, &eu, 5), 5), [state(&asia)].into());
}

#[test]
fn new_primary_does_not_get_a_lost_change_of_its_predecessor_in_part() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    let heir = Store::new(&StoreOptions { origin: origin(2, 1), peers: vec![region(1)], ..options(2, 100) });
    run(&us, "SET {t}a 1", 1);
    run(&eu, "MSET {t}a 2 {t}b 2", 2);
    run(&eu, "MSET {t}b 3 {t}c 3", 3);
    Link::new(&eu, &us, 4).flow(4);
    // The sender has not heard of the failover yet.
    let feed = Feed::resume(&us, Scope::Region(region(1)), heir.origin(), heir.seen_table(at_ms(5)));
    let mut link = Link { to: &heir, feed, ..Link::new(&us, &eu, 5) };
    assert_eq!(states_shown(&mut link, 5), [state(&eu)].into());
}

#[test]
fn replica_shows_a_change_at_once_although_its_delete_was_forgotten_before_it_was_sent() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    let replica = replica_of(&eu);
    run(&us, "MSET {t}a 1 {t}b 1", 1);
    settle(&[&us, &eu], 2);
    let mut follow = Link::new(&eu, &replica, 4);
    follow.flow(4);
    us.settings().set_tombstone_budget(0);
    change(&us, &[(KEYS[0], Some(2)), (KEYS[1], None)], 5);
    Link::new(&us, &eu, 6).flow(6);
    // A key of another slot of the stripe.
    run(&eu, "SET a 1", 7);
    assert_eq!(states_shown(&mut follow, 8), [state(&us)].into());
}
