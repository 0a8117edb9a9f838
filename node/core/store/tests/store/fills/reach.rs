//! What of a key leaves its region, in tails, scans and relays.

use node_store::{Expiry, FeedItem, Reach, Record, Rule, ScanPosition, State};

use crate::{
    fills::cache::{ALL, Cache, id},
    support::region,
    world::timed::{set_rule, slot},
};

/// Enough for a relay, and for the frontier to follow.
const SETTLE_MS: u64 = 500;

#[test]
fn each_reach_sends_what_it_names_and_no_more() {
    for (reach, after_sets, after_delete) in [
        (Reach::Values, [Some(2); 3], [None; 3]),
        (Reach::Invalidations, [Some(2), None, None], [None; 3]),
        (Reach::Deletes, [Some(2), Some(1), None], [None; 3]),
        (Reach::Nothing, [Some(2), Some(1), None], [Some(2), Some(1), None]),
    ] {
        // More writes than the log holds make the links scan.
        for others in [0, 100] {
            let mut cache = Cache::new(rule(reach));
            cache.set(1, "k", 1);
            cache.pass(SETTLE_MS);
            cache.set(0, "k", 2);
            (0..others).for_each(|number| cache.set(0, "other", number));
            cache.pass(SETTLE_MS);
            assert_eq!(cache.get_all("k"), after_sets, "{reach:?}");
            assert_eq!(has_got_values(&cache, 2), reach == Reach::Values, "{reach:?}");
            assert_eq!(cache.world.link(id(0), id(2)).0.is_empty(), matches!(reach, Reach::Deletes | Reach::Nothing));
            assert_eq!(is_compared(&cache), reach == Reach::Values, "{reach:?}");
            cache.delete(2, "k");
            cache.pass(SETTLE_MS);
            assert_eq!(cache.get_all("k"), after_delete, "{reach:?}");
        }
    }
}

#[test]
fn values_do_not_pass_through_a_region_that_may_not_see_them_but_their_ends_do() {
    let mut cache =
        Cache::new(Rule { regions: Some(vec![region(id(0)), region(id(1))]), ships_fills: true, ..Rule::DEFAULT });
    ["replaced", "expired"].into_iter().for_each(|key| cache.set(0, key, 1));
    cache.read_through(0, "filled", 1);
    cache.pass(SETTLE_MS);
    assert_eq!(["replaced", "filled"].map(|key| cache.get_all(key)), [[Some(1), Some(1), None]; 2]);
    cache.cut(0, 1, true);
    cache.set(0, "replaced", 2);
    let soon = Some(Expiry::at_unix_ms(cache.now(0).unix_ms() + 1));
    cache.on(0, "expired", |stripe, at, key, now| stripe.set_expiry(at, key, soon, now)).unwrap();
    cache.pass(SETTLE_MS);
    assert_eq!(["replaced", "expired"].map(|key| cache.get_all(key)), [[Some(2), None, None], [None; 3]]);
    assert!(!has_got_values(&cache, 2));
}

#[test]
fn keys_that_stay_at_home_outlast_a_slot_that_arrives_whole() {
    let mut cache = Cache::new(rule(Reach::Nothing));
    cache.set(0, "lock", 1);
    cache.primary(1).settings().set_tombstone_budget(0);
    cache.delete(1, "other");
    cache.pass(SETTLE_MS);
    assert_eq!(cache.primary(0).lock(0).floor(slot()).origin.region(), region(id(1)));
    cache.fail_over(0);
    assert_eq!(cache.get(0, "lock"), Some(1));
}

#[test]
fn regions_that_disagree_show_it_and_the_narrower_rule_counts() {
    let mut cache = Cache::new(Rule::DEFAULT);
    cache.set(0, "k", 1);
    cache.pass(SETTLE_MS);
    set_rule(cache.primary(1), rule(Reach::Invalidations));
    set_rule(cache.primary(2), rule(Reach::Nothing));
    cache.set(0, "k", 2);
    cache.pass(SETTLE_MS);
    assert_eq!(cache.get_all("k"), [Some(2), None, Some(1)]);
    assert!(prefixes_differ(&cache, 0, 1) && prefixes_differ(&cache, 1, 0));
    set_rule(cache.primary(0), rule(Reach::Invalidations));
    cache.pass(SETTLE_MS);
    assert!(!prefixes_differ(&cache, 0, 1) && !prefixes_differ(&cache, 1, 0));
}

#[test]
fn first_set_under_reach_deletes_ends_an_earlier_value_everywhere() {
    let mut cache = Cache::new(Rule::DEFAULT);
    cache.set(0, "k", 1);
    cache.pass(SETTLE_MS);
    ALL.into_iter().for_each(|region| set_rule(cache.primary(region), rule(Reach::Deletes)));
    cache.set(1, "k", 2);
    cache.pass(SETTLE_MS);
    assert_eq!(cache.get_all("k"), [None, Some(2), None]);
}

fn rule(reach: Reach) -> Rule {
    Rule { reach, ..Rule::DEFAULT }
}

/// Returns whether a region shows that another one has other rules.
fn prefixes_differ(cache: &Cache, from: usize, to: usize) -> bool {
    cache.world.link(id(from), id(to)).1.prefixes_differ(cache.primary(to))
}

fn has_got_values(cache: &Cache, region: usize) -> bool {
    let mut sent = ALL.into_iter().flat_map(|from| cache.world.link(id(from), id(region)).0);
    sent.any(|parcel| {
        matches!(
            parcel.item(),
            FeedItem::Record { record: Record { state: State::Value { .. }, .. }, .. } | FeedItem::Fill { .. }
        )
    })
}

/// Returns whether digests and rows of the first region contain anything.
fn is_compared(cache: &Cache) -> bool {
    let mut is_compared = false;
    cache.primary(0).lock(0).walk_records(slot(), ScanPosition::default(), clock::Time::ZERO, &mut 1_000, |_| {
        is_compared = true;
        true
    });
    is_compared
}
