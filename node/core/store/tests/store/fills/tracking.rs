//! Clients that keep a copy of a value are told once when it ends, whatever ends it.

use std::sync::mpsc;

use node_store::{Expiry, Reach, Rule};

use crate::{fills::cache::Cache, world::timed::slots};

#[test]
fn readers_are_told_of_every_end_of_a_value_or_a_fill() {
    type End = fn(&mut Cache);
    let ends: [(&str, End); 4] = [
        ("a delete in another region", |cache| {
            cache.delete(1, "k");
            cache.pass(200);
        }),
        ("an expiry during a cut", |cache| {
            [1, 2].into_iter().for_each(|from| cache.cut(from, 0, true));
            cache.pass(2_000);
            cache.primary(0).lock(0).sweep(cache.now(0).wall, usize::MAX);
        }),
        ("an eviction", |cache| _ = cache.primary(0).lock(0).evict_one(cache.now(0).wall)),
        ("a slot that leaves", |cache| cache.primary(0).clear_slots(&slots())),
    ];
    for (what, end) in ends {
        for (reach, follows_prefix) in [(Reach::Values, false), (Reach::Values, true), (Reach::Deletes, false)] {
            let (mut cache, (tell, told)) = (Cache::new(Rule { reach, ..Rule::DEFAULT }), mpsc::channel());
            let expiry = Some(Expiry::at_unix_ms(cache.now(0).unix_ms() + 1_000));
            cache.on(0, "k", |stripe, at, key, now| stripe.write(at, key, &[0; 8], expiry, now)).unwrap();
            cache.primary(0).on_invalidation(Box::new(move |changed| _ = tell.send(changed.key.map(<[u8]>::to_vec))));
            if follows_prefix {
                cache.primary(0).follow_prefixes([("k", ())].into_iter().collect());
            } else {
                cache.on(0, "k", |stripe, at, key, _| stripe.note_reader(at.slot, key, 1, 10));
            }
            end(&mut cache);
            assert_eq!(told.try_iter().collect::<Vec<_>>(), [Some(b"k{a}".to_vec())], "{what}, {reach:?}");
        }
    }
}

#[test]
fn full_table_tells_the_readers_of_other_keys() {
    let (cache, (tell, told)) = (Cache::new(Rule::DEFAULT), mpsc::channel());
    cache.primary(0).on_invalidation(Box::new(move |_| _ = tell.send(())));
    for number in 0..25 {
        cache.on(0, &number.to_string(), |stripe, at, key, _| stripe.note_reader(at.slot, key, 1, 10));
    }
    assert_eq!((told.try_iter().count(), cache.primary(0).lock(0).count_readers()), (15, (10, 10)));
}
