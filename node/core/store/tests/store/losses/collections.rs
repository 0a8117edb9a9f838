//! Large collections: what is done in steps, or without a copy, ends as if it had been done plainly.

use node_store::{Feed, Polled, Scope, Store, limits::PIECE_MEMBERS};

use super::{Link, node, replica_of, run, settle};
use crate::support::{at_ms, parcel::Parcel};

/// Several pieces, and several steps of sifting.
const MEMBERS: usize = 1_500;

/// For each type: how a member is added, and how all are read.
const TYPES: [(&str, &str); 4] = [
    ("HSET @ m# #", "HGETALL @"),
    ("SADD @ m#", "SMEMBERS @"),
    ("ZADD @ # m#", "ZRANGE @ 0 -1 WITHSCORES"),
    ("RPUSH @ m#", "LRANGE @ 0 -1"),
];

fn add(store: &Store, command: &str, key: &str, numbers: impl IntoIterator<Item = usize>, ms: u64) {
    for number in numbers {
        run(store, &command.replace('@', key).replace('#', &number.to_string()), ms);
    }
}

/// Returns the numbers of a key's members. They are sorted, unless the type has an order.
fn members(store: &Store, read: &str, key: &str, ms: u64) -> Vec<usize> {
    let lines = run(store, &read.replace('@', key), ms);
    let mut numbers: Vec<_> = lines.iter().filter_map(|line| line.strip_prefix('m')?.parse().ok()).collect();
    if !read.contains("RANGE") {
        numbers.sort_unstable();
    }
    numbers
}

#[test]
fn renamed_collection_replaces_older_writes_and_takes_later_ones() {
    for (command, read) in TYPES {
        let (us, eu) = (node(1, 2, 10_000), node(2, 2, 10_000));
        let replica = replica_of(&us);
        let mut to_replica = Link::new(&us, &replica, 0);
        add(&us, command, "from", 0..MEMBERS, 1);
        run(&us, "PEXPIRE from 90000", 1);
        settle(&[&us, &eu], 2);
        to_replica.flow(4);
        add(&eu, command, "to", [9_000], 5);
        run(&us, "RENAME from to", 6);
        add(&eu, command, "to", [9_001], 7);
        add(&eu, command, "from", [9_002], 7);
        add(&us, command, "to", [9_003], 8);
        settle(&[&us, &eu], 10);
        to_replica.flow(12);
        for store in [&us, &eu, &replica] {
            assert_eq!(members(store, read, "to", 20), Vec::from_iter((0..MEMBERS).chain([9_001, 9_003])), "{command}");
            assert_eq!(members(store, read, "from", 20), [9_002], "{command}");
            assert_eq!(run(store, "PTTL to", 20), [":89981"], "{command}");
        }
    }
}

#[test]
fn increments_of_a_renamed_hash_count_once() {
    let (us, eu) = (node(1, 2, 10_000), node(2, 2, 10_000));
    add(&us, "HINCRBY @ m# 2", "from", 0..MEMBERS, 1);
    add(&eu, "HINCRBY @ m# 3", "from", 0..MEMBERS, 1);
    settle(&[&us, &eu], 2);
    run(&us, "RENAME from to", 5);
    settle(&[&us, &eu], 6);
    run(&us, "HINCRBY to m7 10", 10);
    run(&eu, "HINCRBY to m7 100", 10);
    settle(&[&us, &eu], 11);
    for store in [&us, &eu] {
        assert_eq!(run(store, "HMGET to m6 m7", 20), ["5", "115"]);
    }
}

#[test]
fn many_later_members_outlast_a_delete_a_flush_and_a_string() {
    for ((command, read), end) in TYPES.into_iter().flat_map(|it| ["DEL k", "FLUSHALL", "SET k v"].map(|end| (it, end)))
    {
        let (us, eu) = (node(1, 2, 10_000), node(2, 2, 10_000));
        add(&us, command, "k", 0..MEMBERS, 1);
        settle(&[&us, &eu], 2);
        run(&eu, end, 5);
        add(&us, command, "k", MEMBERS..2 * MEMBERS, 6);
        settle(&[&eu, &us], 10);
        for store in [&us, &eu] {
            assert_eq!(members(store, read, "k", 20), Vec::from_iter(MEMBERS..2 * MEMBERS), "{command}, {end}");
        }
    }
}

#[test]
fn many_later_members_outlast_an_expiry_that_their_region_did_not_know() {
    for (command, read) in TYPES {
        let (us, eu) = (node(1, 2, 10_000), node(2, 2, 10_000));
        add(&us, command, "k", 0..MEMBERS, 1);
        settle(&[&us, &eu], 2);
        run(&eu, "PEXPIRE k 10", 5);
        add(&us, command, "k", MEMBERS..2 * MEMBERS, 50);
        [100, 100_000, 200_000].into_iter().for_each(|ms| settle(&[&eu, &us], ms));
        for store in [&us, &eu] {
            assert_eq!(members(store, read, "k", 300_000), Vec::from_iter(MEMBERS..2 * MEMBERS), "{command}");
        }
    }
}

#[test]
fn large_change_is_taken_in_steps_that_readers_can_pass() {
    for is_replica in [true, false] {
        let us = node(1, 2, 10_000);
        let (other, mut lengths) = (if is_replica { replica_of(&us) } else { node(2, 2, 10_000) }, vec![1]);
        let mut link = Link::new(&us, &other, 0);
        add(&us, "SADD @ m#", "k", [0], 1);
        link.flow(2);
        add(&us, "SADD @ m#", "k", 1..MEMBERS, 3);
        while !link.step(at_ms(4), usize::MAX, || lengths.push(members(&other, "SMEMBERS @", "k", 4).len())) {}
        let are_short = lengths.array_windows().all(|[before, after]| after - before < 2 * PIECE_MEMBERS);
        assert!(lengths.last() == Some(&MEMBERS) && are_short, "{lengths:?}");
    }
}

/// The bytes are those of a batch before its compression.
#[test]
fn changed_member_costs_that_member_in_the_tail_and_after_a_cut() {
    for (command, _) in TYPES {
        let (us, eu) = (node(1, 2, 16), node(2, 2, 16));
        add(&us, command, "k", 0..10 * MEMBERS, 1);
        settle(&[&us, &eu], 2);
        let resume = |ms| Feed::resume(&us, Scope::Region(us.origin().region()), eu.origin(), eu.seen_table(at_ms(ms)));
        let sent = |feed: &mut Feed, ms| {
            let mut parcels = Vec::new();
            while feed.poll(&us, at_ms(ms), 64 * 1024, |item| parcels.push_mut(Parcel::of(item)).bytes())
                != Polled::Drained
            {}
            parcels
                .iter()
                .filter(|it| matches!(it.item(), node_store::FeedItem::Piece { .. }))
                .map(Parcel::bytes)
                .sum::<usize>()
        };
        let mut tail = resume(5);
        assert_eq!(sent(&mut tail, 5), 0);
        add(&us, command, "k", [99_999], 6);
        let in_tail = sent(&mut tail, 7);
        // The log forgets the change.
        (0..100).for_each(|_| _ = run(&us, "SET {k}other v", 8));
        let after_cut = sent(&mut resume(9), 9);
        assert!([in_tail, after_cut].iter().all(|bytes| (1..100).contains(bytes)), "{command}: {in_tail} {after_cut}");
    }
}
