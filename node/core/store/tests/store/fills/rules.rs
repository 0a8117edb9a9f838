//! Fills are kept for as long as that is safe: the other half of what `staleness` checks.

use node_store::{Computed, Reach, Rule};

use crate::{
    fills::cache::{Cache, ms},
    world::timed::{TICK_MS, slot},
};

const HOLD_MS: u64 = 500;
const RULE: Rule = Rule { hold: ms(HOLD_MS), ..Rule::DEFAULT };
const DELETES: Rule = Rule { reach: Reach::Deletes, ..RULE };

#[test]
fn fill_within_a_hold_ends_with_it_and_other_keys_are_not_held() {
    let mut cache = Cache::new(DELETES);
    cache.delete(1, "k");
    cache.pass(HOLD_MS - 100);
    ["k", "other"].into_iter().for_each(|key| cache.set(0, key, 1));
    assert_eq!(cache.on(0, "k", |stripe, at, key, now| stripe.set_expiry(at, key, None, now)), Ok(true));
    cache.pass(200);
    assert_eq!([cache.get(0, "k"), cache.get(0, "other")], [None, Some(1)]);
    cache.set(0, "k", 2);
    cache.pass(4 * HOLD_MS);
    assert_eq!((cache.get(0, "k"), cache.primary(0).census().tombstones), (Some(2), 0));
}

#[test]
fn fills_outlast_failovers_and_moves_but_tokens_do_not() {
    let mut cache = Cache::new(RULE);
    // While the frontier stands still, each fill has a tombstone beside it.
    [0, 1].into_iter().for_each(|from| cache.cut(from, 2, true));
    let keys: Vec<_> = (0..20).map(|number| number.to_string()).collect();
    keys.iter().for_each(|key| cache.delete(1, key));
    cache.pass(2 * HOLD_MS);
    keys.iter().for_each(|key| cache.read_through(0, key, 7));
    for region in [0, 1, 0, 0] {
        let token = cache.token(region, "late");
        cache.pass(200);
        cache.fail_over(region);
        assert!(!cache.fill(region, "late", token, 1, Computed::default()));
    }
    cache.pass(HOLD_MS);
    keys.iter().for_each(|key| assert_eq!(cache.get_all(key), [Some(7), None, None]));
}

#[test]
fn replaced_fill_does_not_return_from_a_replica_that_missed_its_successor() {
    let mut cache = Cache::new(DELETES);
    cache.set(0, "k", 1);
    cache.pass(TICK_MS);
    cache.set(0, "k", 2);
    let store = cache.primary(0);
    store.lock(0).evict_one(cache.now(0).wall);
    assert_eq!(store.census().tombstones, 0, "a fill leaves no marker");
    assert_eq!(store.lock(0).floor(slot()), clock::Stamp::ZERO);
    cache.set(0, "other", 3);
    cache.pass(TICK_MS);
    cache.fail_over(0);
    assert_eq!([cache.get(0, "k"), cache.get(0, "other")], [None, Some(3)]);
}

#[test]
fn flush_ends_later_fills_of_other_regions_once() {
    let mut cache = Cache::new(RULE);
    cache.primary(0).flush(None, cache.now(0).wall);
    cache.read_through(2, "k", 1);
    let token = cache.token(2, "late");
    cache.pass(2 * HOLD_MS);
    assert!(!cache.fill(2, "late", token, 1, Computed::default()));
    cache.read_through(2, "k", 2);
    cache.cut(0, 2, false);
    cache.pass(HOLD_MS);
    assert_eq!(cache.get(2, "k"), Some(2), "a link that resumes repeats the flush");
}

#[test]
fn flush_that_loses_against_a_later_one_still_ends_fills() {
    let mut cache = Cache::new(Rule { hold: ms(0), ..RULE });
    cache.pass(10 * TICK_MS);
    // The clock of the third region is ahead.
    cache.primary(2).flush(None, cache.now(2).wall.after(ms(100)));
    cache.read_through(2, "k", 1);
    let token = cache.token(2, "late");
    cache.cut(2, 0, true);
    cache.cut(1, 0, true);
    cache.pass(TICK_MS);
    cache.primary(0).flush(None, cache.now(0).wall);
    cache.pass(HOLD_MS);
    assert!(!cache.fill(2, "late", token, 1, Computed::default()));
    assert_eq!(cache.get(2, "k"), None);
    cache.fail_over(2);
    assert_eq!(cache.get(2, "k"), None, "the replica has kept the fill");
}

#[test]
fn unused_tokens_are_bounded_and_end() {
    let mut cache = Cache::new(RULE);
    cache.primary(0).settings().set_max_memory(16 << 20);
    (0..20_000).for_each(|number| _ = cache.token(0, &number.to_string()));
    assert!((1_000_000..1_100_000).contains(&cache.primary(0).settings().used_bytes()));
    cache.pass(70_000);
    assert_eq!(cache.primary(0).settings().used_bytes(), 0);
}
