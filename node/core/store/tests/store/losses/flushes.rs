//! A flush ends its database everywhere, and nothing else.

use std::collections::BTreeSet;

use node_protocol::database::Database;
use node_store::{EvictionPolicy, Store, Vocabulary};
use proptest::prelude::{prop_assert_eq, proptest};

use super::{Link, fill, node, read, replica_of, tend};
use crate::support::{at_ms, delete, write};

fn database(number: i64) -> Database {
    Database::new(number).unwrap()
}

fn key(number: i64, name: impl ToString) -> Vec<u8> {
    database(number).stored(name.to_string().as_bytes())
}

fn flush(store: &Store, number: i64, ms: u64) {
    store.flush(Some(database(number)), at_ms(ms).wall);
}

proptest! {
    #![proptest_config(crate::support::sampled())]

    #[test]
    fn primary_and_replica_hold_and_count_what_a_plain_map_does(
        steps in proptest::collection::vec((0..12_u8, 0..3_i64, 0..8_u8), 1..60),
    ) {
        let primary = node(1, 1, 16);
        let replica = replica_of(&primary);
        let (mut model, mut follow) = (BTreeSet::new(), Link::new(&primary, &replica, 0));
        // Each step has its own hold.
        for ((what, number, name), ms) in steps.into_iter().zip((1..).map(|step| step * 10_000)) {
            let stored = key(number, name);
            match what {
                0..4 => _ = (write(&primary, &stored, b"v", None, at_ms(ms)), model.insert((number, name))),
                4 if !model.contains(&(number, name)) => _ = (fill(&primary, &stored, ms), model.insert((number, name))),
                4 | 5 => prop_assert_eq!(delete(&primary, &stored, at_ms(ms)), model.remove(&(number, name))),
                6 | 7 => _ = (flush(&primary, number, ms), model.retain(|(of, _)| *of != number)),
                8 => _ = primary.lock(usize::from(name % 2)).collect(1),
                _ => {
                    follow.flow(ms);
                    prop_assert_eq!(read(&replica, &stored, ms).is_some(), model.contains(&(number, name)));
                }
            }
            let count = model.iter().filter(|(of, _)| *of == number).count();
            prop_assert_eq!((primary.census().of(database(number)).values, primary.census().values), (count, model.len()));
        }
        follow.flow(1_000_000);
        for store in [&primary, &replica] {
            let all = (0..3).flat_map(|number| (0..8).map(move |name| (number, name)));
            let held: BTreeSet<_> = all.filter(|(number, name)| read(store, &key(*number, name), 0).is_some()).collect();
            prop_assert_eq!(&held, &model);
            tend(store, 1_000_000);
            prop_assert_eq!(store.census().values, model.len());
        }
    }
}

#[test]
fn flush_ends_what_its_region_never_held_and_spares_later_writes_and_other_databases() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    for number in [0, 1] {
        write(&eu, &key(number, "before"), b"v", None, at_ms(1));
    }
    for number in [0, 1] {
        write(&eu, &key(number, "after"), b"v", None, at_ms(3));
        fill(&eu, &key(number, "fill"), 4);
    }
    flush(&us, 1, 2);
    Link::new(&eu, &us, 5).flow(5);
    Link::new(&us, &eu, 5).flow(5);
    let held = |store, number| ["before", "after", "fill"].map(|name| read(store, &key(number, name), 5).is_some());
    assert_eq!([held(&eu, 0), held(&eu, 1)], [[true, true, true], [false, true, false]]);
    assert_eq!([held(&us, 0), held(&us, 1)], [[true, true, false], [false, true, false]]);
    assert_eq!((us.census().tombstones, us.counters().refused_news), (0, 0));
}

#[test]
fn older_peer_keeps_every_database_and_gets_the_flush_after_its_upgrade() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    [0, 1].into_iter().for_each(|number| _ = write(&eu, &key(number, "k"), b"v", None, at_ms(1)));
    flush(&us, 1, 2);
    for (vocabulary, expected) in [(Vocabulary::Parts, [true, true]), (Vocabulary::All, [true, false])] {
        let mut link = Link::new(&us, &eu, 3);
        link.feed.set_vocabulary(vocabulary);
        link.flow(3);
        assert_eq!([0, 1].map(|number| read(&eu, &key(number, "k"), 3).is_some()), expected);
    }
}

#[test]
fn flushed_entries_are_removed_later_and_make_room_before_any_live_key() {
    for policy in [EvictionPolicy::NoEviction, EvictionPolicy::AllKeysLru] {
        let store = node(1, 1, 16);
        for name in 0..10_000 {
            write(&store, &key(i64::from(name % 10 != 0), name), &[7; 100], None, at_ms(1));
        }
        let before = store.settings().used_bytes();
        store.settings().set_policy(policy);
        store.settings().set_max_memory(before / 2);
        flush(&store, 1, 2);
        assert_eq!((store.census().values, store.settings().used_bytes()), (1_000, before));
        assert_eq!((store.make_room(at_ms(3).wall), store.counters().evicted), (Ok(()), 0));
        tend(&store, 4);
        assert_eq!(store.census().values, 1_000);
        assert!(store.settings().used_bytes() < before / 5);
    }
}
