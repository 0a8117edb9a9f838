//! Many readers of one key cause one recomputation.

use node_store::{Computed, Expiry, Freshness, Rule};

use crate::{
    fills::cache::{ALL, Cache, ms},
    world::timed::{DELAY_MS, SKEW_MS, TICK_MS},
};

const READERS: usize = 10_000;
/// The time that the database takes.
const COST_MS: u64 = 300;
const ELECTED: Rule = Rule { ships_fills: true, election: ms(DELAY_MS + SKEW_MS + 2 * TICK_MS), ..Rule::DEFAULT };

#[test]
fn each_region_recomputes_once() {
    assert_eq!(stampede(&mut Cache::new(Rule::DEFAULT), 0), [1, 1, 1]);
}

#[test]
fn one_region_recomputes_for_all_after_an_election() {
    let mut cache = Cache::new(ELECTED);
    for _ in 0..3 {
        assert_eq!(stampede(&mut cache, 0), [1, 0, 0], "the clock of the first region is the earliest");
        cache.pass(2_000);
    }
}

#[test]
fn region_that_is_cut_off_recomputes_for_itself() {
    let mut cache = Cache::new(ELECTED);
    [0, 1].into_iter().for_each(|from| cache.cut(from, 2, true));
    assert_eq!(stampede(&mut cache, 0), [1, 0, 1]);
}

#[test]
fn filler_that_dies_is_replaced_by_one_other() {
    assert_eq!(stampede(&mut Cache::new(Rule::DEFAULT), 1), [2, 1, 1]);
    assert_eq!(stampede(&mut Cache::new(ELECTED), 1).iter().sum::<usize>(), 2);
}

#[test]
fn filler_that_was_replaced_may_still_be_the_first() {
    let mut cache = Cache::new(Rule { fill_timeout: ms(100), ..Rule::DEFAULT });
    let slow = cache.token(0, "k");
    cache.pass(200);
    let tokens = [slow, cache.token(0, "k")];
    assert_eq!(tokens.map(|token| cache.fill(0, "k", token, 1, Computed::default())), [true, false]);
}

#[test]
fn stale_value_is_served_while_one_reader_refreshes_it() {
    let mut cache = Cache::new(Rule::DEFAULT);
    cache.fill(0, "k", cache.token(0, "k"), 1, Computed { stale_ms: 500, ..for_a_second(&cache, 0) });
    cache.pass(1_000);
    assert_eq!(cache.look_up(0, "k", 0.0), (Freshness::Hit, Some(1), None));
    cache.pass(TICK_MS);
    assert!(matches!(cache.look_up(0, "k", 0.0), (Freshness::Stale, Some(1), Some(_))));
    assert_eq!(cache.look_up(0, "k", 0.0), (Freshness::Stale, Some(1), None));
    cache.pass(500);
    assert_eq!(cache.look_up(0, "k", 0.0), (Freshness::Miss, None, None));
}

#[test]
fn refresh_comes_early_by_a_multiple_of_the_measured_cost() {
    let mut cache = Cache::new(Rule::DEFAULT);
    let token = cache.token(0, "k");
    cache.pass(COST_MS);
    cache.fill(0, "k", token, 1, for_a_second(&cache, 0));
    cache.pass(1_000 - 2 * COST_MS);
    assert_eq!(cache.look_up(0, "k", 1.99), (Freshness::Hit, Some(1), None));
    assert!(matches!(cache.look_up(0, "k", 2.01), (Freshness::Hit, Some(1), Some(_))));
    assert_eq!(cache.look_up(0, "k", 9.0), (Freshness::Hit, Some(1), None));
}

/// Lets readers in all regions ask for a key at once, until all have its value. The first `dying` fillers never return.
/// Returns how many went to the database in each region.
fn stampede(cache: &mut Cache, mut dying: usize) -> [usize; 3] {
    let (mut waiting, mut recomputed, mut fillers) = ([READERS; 3], [0; 3], Vec::new());
    let patience = cache.now(0).wall.after(ms(20_000));
    while waiting != [0; 3] {
        assert!(cache.now(0).wall < patience, "{waiting:?} readers still wait");
        for region in ALL {
            let waits = || cache.on(region, "k", |stripe, at, key, now| stripe.awaits_fill(at, key, now, patience));
            while waiting[region] > 0 && waits().is_none() {
                waiting[region] -= 1;
                let (_, row, token) = cache.look_up(region, "k", 0.0);
                recomputed[region] += usize::from(row.is_none());
                match token {
                    Some(_) if dying > 0 => dying -= 1,
                    token => fillers.extend(token.map(|token| (cache.world.ms() + COST_MS, region, token))),
                }
            }
        }
        cache.pass(TICK_MS);
        for (_, region, token) in fillers.extract_if(.., |(done, ..)| *done <= cache.world.ms()) {
            cache.fill(region, "k", token, 1, for_a_second(cache, region));
        }
    }
    recomputed
}

fn for_a_second(cache: &Cache, region: usize) -> Computed<'static> {
    Computed { fresh_until: Some(Expiry::at_unix_ms(cache.now(region).unix_ms() + 1_000)), ..Computed::default() }
}
