//! A change of several slots reaches a replica in one batch, so the replica may be promoted after any batch.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
};

use node_protocol::slot::{SlotRange, SlotSet};
use node_store::{Feed, Intake, Polled, Scope, Seen, SeenTable, Store, keyspace::Keyspace, limits::SPAN_BYTES_MAX};

use crate::support::{at_ms, held, options, parcel::Parcel, write};

/// A primary, its replica, and the feed between them.
struct Shard<'p> {
    primary: &'p Store,
    replica: Store,
    feed: Feed,
    intake: Intake,
}

#[test]
fn no_batch_ends_within_a_change_however_small_batches_are() {
    // With one stripe, the changes span slots but not stripes.
    for stripes in [1, 8] {
        let primary = primary(stripes);
        let mut shard = Shard::new(&primary);
        for round in 0..25 {
            (0..round * 20).for_each(|step| rename(&primary, step % 300, step + round));
            while shard.send_batch(1) == Polled::More {
                shard.check_values_are_in_one_place(300);
            }
            shard.check_values_are_in_one_place(300);
        }
    }
}

#[test]
fn no_batch_ends_within_a_change_that_is_made_while_the_feed_walks() {
    let (primary, has_ended) = (primary(64), AtomicBool::new(false));
    let mut shard = Shard::new(&primary);
    thread::scope(|scope| {
        scope.spawn(|| {
            (0..20_000).for_each(|step| rename(&primary, step % 8, step / 8));
            has_ended.store(true, Relaxed);
        });
        while !has_ended.load(Relaxed) {
            shard.send_batch(64 * 1024);
            shard.check_values_are_in_one_place(8);
        }
    });
}

#[test]
fn batches_stay_small_for_changes_of_one_slot_and_for_a_replica_that_is_far_behind() {
    static VALUE: [u8; 64 * 1024] = [7; _];
    let primary = primary(8);
    let mut shard = Shard::new(&primary);
    let count_batches = |shard: &mut Shard<'_>| (1..).find(|_| shard.send_batch(1) != Polled::More).unwrap();
    let fill =
        |count| (0..count).for_each(|key| _ = write(&primary, key.to_string().as_bytes(), &VALUE, None, at_ms(1)));
    fill(20);
    change(&primary, b"{t}old", &[b"{t}new"]);
    assert!(count_batches(&mut shard) >= 20);
    fill(20);
    rename(&primary, 0, 0);
    assert_eq!(count_batches(&mut shard), 1);
    fill(SPAN_BYTES_MAX / VALUE.len() + 30);
    rename(&primary, 0, 1);
    assert!(count_batches(&mut shard) >= 20);
    shard.check_values_are_in_one_place(1);
}

impl<'p> Shard<'p> {
    fn new(primary: &'p Store) -> Self {
        let replica = Store::new(&options(2, 64));
        replica.follow(primary.origin(), clock::Time::ZERO);
        let feed = Feed::resume(primary, Scope::Everything, replica.origin(), SeenTable::new(SlotRange::ALL));
        Self { primary, replica, feed, intake: Intake::default() }
    }

    fn send_batch(&mut self, bytes_max: usize) -> Polled {
        self.feed.poll(self.primary, at_ms(1), bytes_max, |item| {
            self.intake.take(&self.replica, item, &Seen::new(), at_ms(1)).unwrap();
            Parcel::of(item).bytes()
        })
    }

    /// Checks that the replica has each value under one of its two names, once it has heard of the value.
    fn check_values_are_in_one_place(&self, values: usize) {
        for value in 0..values {
            let places = [0, 1].into_iter().filter(|side| held(&self.replica, &name(value, *side)).is_some()).count();
            let is_known = held(&self.replica, &name(value, 2)).is_some();
            assert_eq!(places, usize::from(is_known), "value {value}");
        }
    }
}

fn primary(stripes: usize) -> Store {
    let store = Store::new(&options(stripes, 1 << 20));
    store.set_owned(SlotSet::all(), 1);
    store
}

fn name(value: usize, side: usize) -> Vec<u8> {
    format!("value:{value}:{side}").into_bytes()
}

/// Moves a value to one of its two names. A third key says that it exists.
fn rename(store: &Store, value: usize, step: usize) {
    let [from, to, mark] = [(step + 1) % 2, step % 2, 2].map(|side| name(value, side));
    change(store, &from, &[&to, &mark]);
}

/// Deletes a key and writes others, in one change.
fn change(store: &Store, deleted: &[u8], written: &[&[u8]]) {
    let mut keyspace = Keyspace::new(store, at_ms(1));
    keyspace.hold(written.iter().copied().chain([deleted]));
    for key in written {
        keyspace.with(key, |mut key| key.set_string(b"1", None)).unwrap();
    }
    keyspace.with(deleted, |mut key| key.delete()).unwrap();
}
