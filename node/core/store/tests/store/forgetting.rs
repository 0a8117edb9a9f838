//! Tests replication in random simulations: merge, `seen`, frontier, floor and feed. No region may go back to an older
//! value.
//!
//! A seed determines a simulation, called a world (see `world`), of two to four regions and all their
//! faults. With the designed rules no seed fails. With any single rule broken some seeds do, which shows that the
//! checks work.
//!
//! A failing seed is printed with the command that replays it; see `support::seeds`.

use node_store::Sabotage;

use crate::{
    support::seeds::{Seeds, detect, variable},
    world::{Broken, Summary, World},
};

/// Seeds that once found a bug.
const ONCE_FAILED: &str = include_str!("../../../../../tests/seeds/forgetting.txt");
/// Seeds that once found a bug, for worlds with wrong clocks.
const ONCE_FAILED_DRIFTING: &str = include_str!("../../../../../tests/seeds/drifting.txt");
/// Seeds that once found a bug, for worlds in which regions often start new incarnations.
const ONCE_FAILED_RESTARTING: &str = include_str!("../../../../../tests/seeds/restarting.txt");
/// Seeds that once found a bug, for worlds in which expiries change.
const ONCE_FAILED_EXPIRIES: &str = include_str!("../../../../../tests/seeds/expiries.txt");
/// Seeds that once found a bug, for worlds with collections and with counters.
const ONCE_FAILED_COLLECTIONS: &str = include_str!("../../../../../tests/seeds/collections.txt");
const ONCE_FAILED_COUNTERS: &str = include_str!("../../../../../tests/seeds/counters.txt");
/// The default number of worlds in one run, which takes some seconds.
const SEEDS: u64 = 30;
/// The number of worlds with wrong clocks. It is low, because links scan every slot after each clock error.
const SEEDS_THAT_DRIFT: u64 = 10;
/// The number of worlds in which regions often start new incarnations. It is low, because each incarnation starts with
/// a clone.
const SEEDS_THAT_RESTART: u64 = 4;
/// The number of worlds in which expiries change.
const SEEDS_WITH_EXPIRIES: u64 = 60;
/// The number of worlds with collections, and of those with counters.
const SEEDS_WITH_COLLECTIONS: u64 = 20;
/// The number of worlds in which a broken rule must be detected.
const SEEDS_TO_SHOW: u64 = 4_000;

#[test]
fn no_value_ever_comes_back_and_regions_agree_at_rest() {
    let seeds = Seeds::choose(ONCE_FAILED, SEEDS);
    let (mut worlds, mut pristine, mut lossy, mut winners, mut misses) = (0, 0, 0, 0, 0);
    for seed in seeds.all() {
        let summary = judge(World::new, seed, "no_value_ever");
        worlds += 1;
        pristine += u64::from(summary.pristine);
        lossy += u64::from(summary.lossy);
        winners += summary.winners;
        misses += summary.misses;
    }
    let first = seeds.first;
    println!(
        "{worlds} worlds, new ones from seed {first}: {pristine} pristine, {lossy} lossy, {misses} misses of {winners}"
    );
    assert!(seeds.are_few(SEEDS) || pristine > 0 && lossy > 0, "the worlds do not exercise every check");
}

#[test]
fn detects_a_missing_floor() {
    shows(Broken::Rule(Sabotage::NoFloor), 4);
}

#[test]
fn detects_missing_transfers_of_whole_slots() {
    shows(Broken::Rule(Sabotage::NoReset), 16);
}

#[test]
fn detects_early_discards_that_do_not_raise_the_floor() {
    shows(Broken::Rule(Sabotage::FreeForget), 1);
}

#[test]
fn detects_missing_tombstones_for_absent_keys() {
    shows(Broken::Rule(Sabotage::NoDeleteOfAbsent), 7);
}

#[test]
fn detects_scans_of_a_single_origin() {
    shows(Broken::Rule(Sabotage::OriginScan), 6);
}

#[test]
fn detects_reuse_of_the_old_origin() {
    shows(Broken::SameOrigin, 4);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn detects_incarnations_that_are_forgotten_without_a_round() {
    shows_in(Broken::NoRound, 11, World::that_restarts);
}

#[test]
fn thousands_of_incarnations_are_forgotten_and_their_numbers_used_again() {
    let seeds = Seeds::choose(ONCE_FAILED_RESTARTING, SEEDS_THAT_RESTART);
    let (mut worlds, mut incarnations) = (0, 0);
    for seed in seeds.all() {
        let summary = judge(World::that_restarts, seed, "thousands_of_incarnations");
        (worlds, incarnations) = (worlds + 1, incarnations + summary.incarnations);
    }
    println!("{worlds} worlds that restart, new ones from seed {}: {incarnations} incarnations", seeds.first);
    assert!(
        seeds.are_few(SEEDS_THAT_RESTART) || incarnations > 10 * worlds,
        "regions rarely started another incarnation"
    );
}

#[test]
fn a_region_comes_back_from_the_future_and_takes_nothing_with_it() {
    let seeds = Seeds::choose(ONCE_FAILED_DRIFTING, SEEDS_THAT_DRIFT);
    let (mut worlds, mut pristine, mut lossy, mut restamped) = (0, 0, 0, 0);
    for seed in seeds.all() {
        let summary = judge(World::that_drifts, seed, "from_the_future");
        worlds += 1;
        pristine += u64::from(summary.pristine);
        lossy += u64::from(summary.lossy);
        restamped += summary.restamped;
    }
    let first = seeds.first;
    println!(
        "{worlds} worlds that drift, new ones from seed {first}: {pristine} pristine, {lossy} lossy, {restamped} \
         records restamped"
    );
    assert!(seeds.are_few(SEEDS_THAT_DRIFT) || restamped > 0, "no record was ever stamped in the future");
}

#[test]
fn regions_serve_the_latest_life_with_its_latest_expiry_or_nothing() {
    let seeds = Seeds::choose(ONCE_FAILED_EXPIRIES, SEEDS_WITH_EXPIRIES);
    let summaries = seeds.all().map(|seed| judge(World::with_expiries, seed, "the_latest_life"));
    let served: usize = summaries.map(|summary| summary.winners - summary.misses).sum();
    assert!(seeds.are_few(SEEDS_WITH_EXPIRIES) || served as u64 > seeds.count, "only {served} keys are served at rest");
}

#[test]
fn detects_an_expiry_that_rewrites_the_value() {
    shows_in(Broken::ExpiryWrites, 3, World::with_expiries);
}

#[test]
fn collections_are_served_whole_and_end_where_one_server_would() {
    judge_members(ONCE_FAILED_COLLECTIONS, World::with_collections, "served_whole");
}

/// Checks that the worlds with collections detect each broken rule. The number is a world that does so.
macro_rules! shows_in_collections {
    ($($test:ident: $rule:ident $seed:literal,)*) => {$(
        #[test]
        fn $test() {
            shows_in(Broken::Rule(Sabotage::$rule), $seed, World::with_collections);
        }
    )*};
}

shows_in_collections! {
    detects_a_creation_that_replaces_another: OneCreationWins 6,
    detects_a_last_removal_that_deletes: EmptyDeletes 10,
    detects_a_write_that_takes_a_dropped_key_for_a_new_one: IgnoresDrop 235,
    detects_an_absent_key_that_lacks_nothing: NoLost 23,
    detects_trust_in_any_whole_copy: AnySource 4,
    detects_changes_that_are_served_before_their_creation: ServesTail 24,
    detects_a_key_without_a_floor: NoGone 18,
    detects_members_that_outlive_another_type: TwoTypes 3,
    detects_a_drop_that_is_not_reported: SilentDrop 2,
    detects_missing_transfers_of_whole_slots_with_collections: NoReset 4,
    detects_missing_transfers_of_whole_collections: NoWhole 18,
}

#[test]
fn increments_of_all_regions_add_up() {
    judge_members(ONCE_FAILED_COUNTERS, World::with_counters, "add_up");
}

fn judge_members(once_failed: &str, world: fn(u64, Option<Broken>) -> World, test: &str) {
    let seeds = Seeds::choose(once_failed, SEEDS_WITH_COLLECTIONS);
    let summaries: Vec<_> = seeds.all().map(|seed| judge(world, seed, test)).collect();
    let sum = |of: fn(&Summary) -> usize| summaries.iter().map(of).sum::<usize>();
    let (pristine, winners, misses) = (sum(|it| it.pristine.into()), sum(|it| it.winners), sum(|it| it.misses));
    println!("{} worlds from seed {}: {pristine} pristine, {misses} misses of {winners}", summaries.len(), seeds.first);
    assert!(seeds.are_few(SEEDS_WITH_COLLECTIONS) || pristine > 0 && misses < winners / 2);
}

/// Runs a world with all rules intact. `test` selects the test that replays it.
fn judge(world: impl Fn(u64, Option<Broken>) -> World, seed: u64, test: &str) -> Summary {
    world(seed, None).run().unwrap_or_else(|(wrong, trace)| {
        let replay = format!(
            "MERIDIAN_TEST_SEED={seed} MERIDIAN_TEST_SEEDS=1 cargo test -p meridian-store --test store \
             {test} -- --nocapture"
        );
        panic!("seed {seed}: {wrong}\n{}\nreplay: {replay}", trace.join("\n"));
    })
}

/// Requires a world that fails with a broken rule, and passes without. `likely` is a world that did so before.
fn shows(broken: Broken, likely: u64) {
    shows_in(broken, likely, World::new);
}

fn shows_in(broken: Broken, likely: u64, world: impl Fn(u64, Option<Broken>) -> World) {
    let first = variable("MERIDIAN_TEST_SEED").unwrap_or(1);
    let breaks = |seed| world(seed, Some(broken)).run().err().map(|(wrong, _)| wrong);
    let (seed, wrong) = detect(broken, likely, first..first + SEEDS_TO_SHOW, breaks);
    assert!(world(seed, None).run().is_ok(), "world {seed} fails with all rules intact, too");
    println!("{broken:?} is detected in world {seed}: {wrong}");
}
