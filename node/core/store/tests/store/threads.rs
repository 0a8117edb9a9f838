//! One thread applies a link while another one feeds a replica, as on a node with a crew.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
};

use node_protocol::slot::Slot;
use node_store::Store;

use crate::support::{
    at_ms,
    nodes::{Link, node, replica_among, run, settle, tend},
};

const KEYS: u64 = 24;
const ROUNDS: u64 = 400;

/// Returns the round of the last write to a set, and its members.
fn state(store: &Store, key: u64) -> (u64, Vec<String>) {
    let members = run(store, &format!("SMEMBERS {key}"), 0);
    (members.iter().map(|member| member.parse().unwrap()).max().unwrap_or(0), members)
}

#[test]
fn replica_has_all_that_it_has_seen_of_a_link_that_is_applied_meanwhile() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 64));
    let (replica, has_ended) = (&replica_among(us, 2), AtomicBool::new(false));
    settle(&[us, eu], 0);
    let mut feed = Link::new(us, replica, 0);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut links = [Link::new(eu, us, 0), Link::new(us, eu, 0)];
            for round in 1..=ROUNDS {
                for key in 0..KEYS {
                    run(eu, &format!("SADD {key} {round}"), round * 10);
                    run(eu, &format!("SREM {key} {}", round - 1), round * 10);
                }
                links.iter_mut().for_each(|link| link.flow(round * 10 + 5));
                tend(us, round * 10 + 5);
            }
            has_ended.store(true, Relaxed);
        });
        while !has_ended.load(Relaxed) {
            feed.step(at_ms(0), 512, || {});
            for key in 0..KEYS {
                let slot = Slot::of(key.to_string().as_bytes());
                let seen = replica.lock(replica.stripe_of(slot)).seen().at(slot, eu.origin());
                let (round, members) = state(replica, key);
                assert!(seen < at_ms((round + 1) * 10 + 5).wall, "{key} has {members:?} at {seen:?}");
                assert!(members.len() <= 2, "{key} has {members:?}");
            }
        }
    });
    feed.flow(ROUNDS * 10 + 6);
    assert!((0..KEYS).all(|key| state(replica, key).1 == [ROUNDS.to_string()]));
}
