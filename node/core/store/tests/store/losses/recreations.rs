//! A collection that is created again has neither the expiry nor the members of its predecessor, wherever that is still
//! held.

use node_protocol::slot::SlotSet;
use node_store::{Seen, Store};

use super::{Link, node, replica_of, run, settle, settle_first, tend};
use crate::support::{at_ms, origin, parcel::Parcel};

/// Creates the key after a removal, and sends each change on its own. So the creation is no whole copy.
fn create_again(from: &Store, to: &Store, lines: &[&str], ms: u64) {
    let mut link = Link::new(from, to, ms);
    link.flow(ms);
    for (ms, line) in (ms + 1..).zip(["SREM k other", "SADD k new"].iter().chain(lines)) {
        run(from, line, ms);
        link.flow(ms);
    }
}

#[test]
fn expiry_of_an_empty_predecessor_does_not_pass_to_the_new_collection() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    run(&us, "SADD k old", 1);
    settle(&[&us, &eu], 2);
    run(&us, "SREM k old", 5);
    run(&eu, "PEXPIRE k 5000", 6);
    settle_first(&us, &eu, 10);
    assert_eq!((us.census().tombstones, eu.census().tombstones > 0), (0, true));
    create_again(&us, &eu, &[], 20);
    assert_eq!([&us, &eu].map(|store| run(store, "PTTL k", 30)), [[":-1"], [":-1"]]);
}

#[test]
fn new_expiry_does_not_bring_back_expired_members() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    run(&us, "SADD k old", 1);
    run(&us, "PEXPIRE k 5", 1);
    settle(&[&us, &eu], 2);
    settle_first(&us, &eu, 10);
    create_again(&us, &eu, &["PEXPIRE k 5000"], 20);
    assert_eq!([&us, &eu].map(|store| run(store, "SMEMBERS k", 30)), [["new"], ["new"]]);
}

#[test]
fn replaced_primary_takes_an_extension_that_it_has_slept_through() {
    let former = node(1, 1, 100);
    former.set_owned(SlotSet::all(), 1);
    let heir = replica_of(&former);
    run(&former, "SADD k old", 1);
    run(&former, "PEXPIRE k 10", 1);
    Link::new(&former, &heir, 2).flow(2);
    tend(&former, 2);
    heir.begin_incarnation(origin(1, 1), at_ms(3).wall, at_ms(3).wall);
    run(&heir, "PEXPIRE k 5000", 5);
    assert!(run(&former, "SMEMBERS k", 20).is_empty());
    Link::new(&heir, &former, 21).flow(21);
    assert_eq!(run(&former, "SMEMBERS k", 22), ["old"]);
}

#[test]
fn batch_that_arrives_again_does_not_bring_back_the_members_of_a_predecessor() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    run(&eu, "SADD k first", 1);
    settle(&[&us, &eu], 2);
    run(&us, "SREM k first", 3);
    run(&us, "SADD k old", 4);
    let mut batch = Vec::new();
    Link::new(&us, &eu, 5).feed.poll(&us, at_ms(5), usize::MAX, |item| batch.push_mut(Parcel::of(item)).bytes());
    settle_first(&eu, &us, 6);
    run(&eu, "SREM k old", 10);
    settle_first(&eu, &us, 11);
    let mut link = Link::new(&us, &eu, 15);
    link.flow(15);
    run(&us, "SADD k new", 20);
    link.flow(21);
    for item in batch.iter().map(Parcel::item).filter(|item| item.key().is_some()) {
        link.intake.take(&eu, &item, &Seen::new(), at_ms(22)).unwrap();
    }
    assert_eq!(run(&eu, "SMEMBERS k", 23), ["new"]);
}
