//! A collection that replaces another one is seen whole, whatever its size.

use std::collections::BTreeSet;

use node_store::{Sabotage, Store};

use super::{Link, node, replica_of, run, settle};
use crate::support::at_ms;

fn add_many(store: &Store, key: &str, count: usize, ms: u64) {
    let names: Vec<_> = (0..count).map(|number| format!("{count}:{number}")).collect();
    run(store, &format!("SADD {key} {}", names.join(" ")), ms);
}

/// Returns the sizes of `next` and `{t}live` that a receiver has after each batch, while `replace` arrives.
fn states(to_replica: bool, next: &str, replace: &str, broken: Option<Sabotage>) -> Vec<String> {
    let us = node(1, 2, 1_000);
    let other = if to_replica { replica_of(&us) } else { node(2, 2, 1_000) };
    broken.inspect(|rule| other.settings().sabotage(*rule));
    us.set_owned(node_protocol::slot::SlotSet::all(), 1);
    add_many(&us, "{t}live", 1_000, 1);
    add_many(&us, next, 3_000, 1);
    let mut link = Link::new(&us, &other, 2);
    link.flow(2);
    let state = || [next, "{t}live"].map(|key| run(&other, &format!("SCARD {key}"), 6).concat()).concat();
    let mut states = vec![state()];
    run(&us, replace, 5);
    while !(link.step(at_ms(6), 1, || {}), states.push(state())).0 {}
    states.dedup();
    states
}

#[test]
fn receivers_have_both_old_sets_until_a_renamed_one_is_complete() {
    for to_replica in [false, true] {
        assert_eq!(states(to_replica, "{t}next", "RENAME {t}next {t}live", None), [":3000:1000", ":0:3000"]);
    }
    assert!(
        states(true, "{t}next", "RENAME {t}next {t}live", Some(Sabotage::NoStaging))
            .iter()
            .any(|it| it.ends_with(":0"))
    );
}

#[test]
fn replica_keeps_a_set_that_moves_to_another_slot_until_it_has_arrived_there() {
    // These lie in both stripes.
    for next in ["{a}next", "{b}next"] {
        assert_eq!(states(true, next, &format!("RENAME {next} {{t}}live"), None), [":3000:1000", ":0:3000"]);
    }
}

#[test]
fn stored_result_replaces_a_set_at_once() {
    assert_eq!(states(false, "{t}next", "SUNIONSTORE {t}live {t}next", None), [":3000:1000", ":3000:3000"]);
}

#[test]
fn changes_of_all_regions_during_a_replacement_stay() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 1_000));
    add_many(&us, "{t}live", 1_000, 1);
    add_many(&us, "{t}next", 3_000, 1);
    settle(&[&us, &eu, &asia], 2);
    run(&us, "RENAME {t}next {t}live", 5);
    let (mut slow, mut third) = (Link::new(&us, &eu, 6), Link::new(&asia, &eu, 6));
    assert!(!slow.step(at_ms(6), 1, || {}));
    Link::new(&us, &asia, 6).flow(6);
    for (store, line) in [(&eu, "SADD {t}live eu"), (&asia, "SADD {t}live asia"), (&us, "SREM {t}live 3000:7")] {
        run(store, line, 7);
    }
    run(&eu, "SREM {t}live 3000:8", 7);
    third.flow(8);
    let mut shown = BTreeSet::from([run(&eu, "SCARD {t}live", 8).concat()]);
    while !slow.step(at_ms(8), 1, || _ = shown.insert(run(&eu, "SCARD {t}live", 8).concat())) {}
    assert_eq!(Vec::from_iter(shown), [":1002", ":3000"]);
    assert_eq!(run(&eu, "SMISMEMBER {t}live eu asia 3000:7 3000:8 1000:0", 9), [":1", ":1", ":0", ":0", ":0"]);
}

#[test]
fn replacement_that_is_cut_off_leaves_the_old_set_and_arrives_with_the_next_feed() {
    let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
    add_many(&us, "{t}live", 1_000, 1);
    add_many(&us, "{t}next", 3_000, 1);
    settle(&[&us, &eu], 2);
    let used = eu.settings().used_bytes();
    run(&us, "RENAME {t}next {t}live", 5);
    let mut link = Link::new(&us, &eu, 6);
    (0..3).for_each(|_| assert!(!link.step(at_ms(6), 1, || {})));
    assert!(eu.settings().used_bytes() > used);
    drop(link);
    assert_eq!((run(&eu, "SCARD {t}live", 7).concat(), eu.settings().used_bytes()), (":1000".to_owned(), used));
    Link::new(&us, &eu, 8).flow(8);
    assert_eq!(run(&eu, "SCARD {t}live", 9), [":3000"]);
}
