//! Linked regions keep their promises, in random simulated worlds with virtual time, each from one seed.
//!
//! No seed may fail. If any one rule is broken on purpose, the oracle or invariant for that rule reports a violation in
//! some worlds, which shows that it can detect the fault. A failing seed is printed with the command that replays it;
//! see `seeds`.

use std::collections::BTreeMap;

use simulation::{Broken, World, WorldOptions};

use crate::seeds::{self, Seeds};

/// How many worlds of each weather one run has, unless the environment says otherwise.
const SEEDS: u64 = 40;
/// How many worlds with links under strain one run has.
const SEEDS_STRAINED: u64 = 24;
/// How many worlds with collections one run has. Each takes as long as two others.
const SEEDS_WITH_COLLECTIONS: u64 = 32;
/// How many worlds with streams one run has.
const SEEDS_WITH_STREAMS: u64 = 12;
/// How many worlds with fields that expire one run has.
const SEEDS_WITH_FIELDS: u64 = 16;
/// How many worlds with patterns one run has.
const SEEDS_WITH_PATTERNS: u64 = 16;
/// How many worlds with exchanges one run has.
const SEEDS_WITH_EXCHANGES: u64 = 22;
/// How many worlds with homes one run has.
const SEEDS_WITH_HOMES: u64 = 28;
/// How many worlds with busy feeds one run has.
const SEEDS_WITH_BUSY_FEEDS: u64 = 16;
/// How many worlds with sections one run has.
const SEEDS_WITH_SECTIONS: u64 = 26;
/// How many worlds with elections one run has.
const SEEDS_WITH_ELECTIONS: u64 = 17;
/// How many worlds with overtaking one run has.
const SEEDS_WITH_OVERTAKING: u64 = 12;
/// How many worlds with warm restarts one run has.
const SEEDS_WITH_WARM_RESTARTS: u64 = 16;
/// How many worlds that are short of memory one run has.
const SEEDS_PRESSED: u64 = 40;
/// In how many worlds a broken rule must be detected.
const SEEDS_TO_SHOW: u64 = 200;
/// Seeds that have revealed a bug.
const ONCE_FAILED: &str = include_str!("../../../seeds/worlds.txt");
const ONCE_FAILED_WITH_OVERTAKING: &str = include_str!("../../../seeds/overtaking.txt");
const ONCE_FAILED_BUSY: &str = include_str!("../../../seeds/busy.txt");
const ONCE_FAILED_WITH_SECTIONS: &str = include_str!("../../../seeds/sections.txt");
const ONCE_FAILED_WITH_ELECTIONS: &str = include_str!("../../../seeds/elections.txt");
const ONCE_FAILED_STRAINED: &str = include_str!("../../../seeds/strained.txt");
const ONCE_FAILED_WITH_COLLECTIONS: &str = include_str!("../../../seeds/members.txt");
const ONCE_FAILED_WITH_FIELDS: &str = include_str!("../../../seeds/fields.txt");
const ONCE_FAILED_WITH_PATTERNS: &str = include_str!("../../../seeds/patterns.txt");
const ONCE_FAILED_WITH_EXCHANGES: &str = include_str!("../../../seeds/exchanges.txt");
const ONCE_FAILED_WITH_HOMES: &str = include_str!("../../../seeds/homes.txt");
const ONCE_FAILED_WITH_STREAMS: &str = include_str!("../../../seeds/streams.txt");
const ONCE_FAILED_SNAPSHOTS: &str = include_str!("../../../seeds/snapshots.txt");
const ONCE_FAILED_PRESSED: &str = include_str!("../../../seeds/pressed.txt");
const ONCE_FAILED_WARM: &str = include_str!("../../../seeds/warm.txt");
const ONCE_FAILED_LINKED: &str = include_str!("../../../seeds/linked.txt");
const ONCE_FAILED_WITH_NEWCOMERS: &str = include_str!("../../../seeds/newcomers.txt");

#[test]
fn regions_keep_their_promises_in_calm_weather() {
    run_all(false);
}

#[test]
fn regions_keep_their_promises_whatever_goes_wrong() {
    run_all(true);
}

#[test]
fn regions_keep_their_promises_with_links_under_strain() {
    let mut busy_turns = 0;
    for options in Seeds::choose(ONCE_FAILED_STRAINED, SEEDS_STRAINED).all().map(strained) {
        busy_turns += World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong)).busy_turns;
    }
    println!("streams were busy in {busy_turns} turns");
    assert!(busy_turns > 0 || seeds::variable::<u64>("MERIDIAN_TEST_SEEDS").is_some(), "no stream was ever busy");
}

#[test]
fn regions_keep_their_promises_with_collections() {
    let mut readings = 0;
    for seed in Seeds::choose(ONCE_FAILED_WITH_COLLECTIONS, SEEDS_WITH_COLLECTIONS).all() {
        let options = WorldOptions::with_collections(seed);
        let verdict = World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong));
        assert!(!options.is_cramped || verdict.evicted > 0, "the small region of world {seed} has evicted nothing");
        readings += verdict.judged["members"];
    }
    println!("{readings} readings of collections were judged");
    assert!(readings > 0);
}

#[test]
fn regions_keep_their_promises_with_streams() {
    let mut steps = 0;
    for options in Seeds::choose(ONCE_FAILED_WITH_STREAMS, SEEDS_WITH_STREAMS).all().map(WorldOptions::with_streams) {
        steps += World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong)).judged["streams"];
    }
    println!("{steps} steps with streams were judged");
}

#[test]
fn streams_detects_lost_pieces() {
    shows(Broken::LosesRecords, "streams", WorldOptions::with_streams, 2);
}

#[test]
fn regions_keep_their_promises_with_fields() {
    let mut readings = 0;
    for options in Seeds::choose(ONCE_FAILED_WITH_FIELDS, SEEDS_WITH_FIELDS).all().map(WorldOptions::with_fields) {
        readings += World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong)).judged["fields"];
    }
    println!("{readings} readings of fields were judged");
}

#[test]
fn regions_keep_their_promises_with_overtaking() {
    for options in
        Seeds::choose(ONCE_FAILED_WITH_OVERTAKING, SEEDS_WITH_OVERTAKING).all().map(WorldOptions::with_overtaking)
    {
        World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong));
    }
}

#[test]
fn regions_keep_their_promises_with_busy_feeds() {
    for options in Seeds::choose(ONCE_FAILED_BUSY, SEEDS_WITH_BUSY_FEEDS).all().map(WorldOptions::with_busy_feeds) {
        World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong));
    }
}

#[test]
fn regions_keep_their_promises_with_sections() {
    for options in Seeds::choose(ONCE_FAILED_WITH_SECTIONS, SEEDS_WITH_SECTIONS).all().map(WorldOptions::with_sections)
    {
        World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong));
    }
}

#[test]
fn regions_keep_their_promises_with_elections() {
    for seed in Seeds::choose(ONCE_FAILED_WITH_ELECTIONS, SEEDS_WITH_ELECTIONS).all() {
        let options = WorldOptions::with_elections(seed);
        World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong));
    }
}

#[test]
fn ready_detects_an_election_that_hangs() {
    shows(Broken::ElectionHangs, "ready", WorldOptions::with_elections, 1);
}

#[test]
fn regions_keep_their_promises_under_pressure() {
    for options in Seeds::choose(ONCE_FAILED_PRESSED, SEEDS_PRESSED).all().map(WorldOptions::with_pressure) {
        World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong));
    }
}

#[test]
fn bystanders_detects_doubt_of_a_whole_slot() {
    shows(Broken::DoubtsSlot, "bystanders", WorldOptions::with_pressure, 14);
}

#[test]
fn streams_detects_a_write_that_ends_what_was_evicted() {
    // These worlds are calm, have streams, and evict only what all regions have.
    shows(Broken::EndsDropped, "streams", |seed| WorldOptions::with_pressure(420 * seed + 117), 11);
}

#[test]
fn ledger_detects_a_full_region_that_loses_additions() {
    shows(Broken::SkipsAdditions, "ledger", WorldOptions::with_pressure, 9);
}

#[test]
fn regions_keep_their_promises_with_warm_restarts() {
    let mut starts = 0;
    for options in Seeds::choose(ONCE_FAILED_WARM, SEEDS_WITH_WARM_RESTARTS).all().map(WorldOptions::with_warm_restarts)
    {
        let mut world = World::new(options);
        world.run().unwrap_or_else(|wrong| fail(options, &wrong));
        assert!(options.is_stormy || world.warm_starts() > 0, "world {} has loaded no snapshot", options.seed);
        starts += world.warm_starts();
    }
    println!("{starts} snapshots were loaded");
}

#[test]
fn regions_keep_their_promises_with_linked_restarts() {
    let mut starts = 0;
    for seed in Seeds::choose(ONCE_FAILED_LINKED, SEEDS_WITH_WARM_RESTARTS).all() {
        let options = WorldOptions::with_linked_restarts(seed);
        let mut world = World::new(options);
        world.run().unwrap_or_else(|wrong| fail(options, &wrong));
        assert!(options.is_stormy || world.warm_starts() > 0, "world {seed} has loaded no snapshot");
        starts += world.warm_starts();
    }
    println!("{starts} snapshots were loaded");
}

#[test]
fn regions_keep_their_promises_with_snapshots_in_clusters() {
    let mut starts = 0;
    for options in
        Seeds::choose(ONCE_FAILED_SNAPSHOTS, SEEDS_WITH_WARM_RESTARTS).all().map(WorldOptions::with_snapshots)
    {
        let mut world = World::new(options);
        world.run().unwrap_or_else(|wrong| fail(options, &wrong));
        starts += world.warm_starts();
    }
    assert!(starts > 0, "no snapshot was loaded");
}

#[test]
fn regions_keep_their_promises_with_patterns() {
    let (seeds, mut keys) = (Seeds::choose(ONCE_FAILED_WITH_PATTERNS, SEEDS_WITH_PATTERNS), 0);
    for options in seeds.all().map(WorldOptions::with_patterns) {
        keys += World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong)).judged["patterns"];
    }
    println!("{keys} keys of patterns were judged");
}

#[test]
fn regions_keep_their_promises_with_exchanges() {
    for seed in Seeds::choose(ONCE_FAILED_WITH_EXCHANGES, SEEDS_WITH_EXCHANGES).all() {
        let options = WorldOptions::with_exchanges(seed);
        World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong));
    }
}

#[test]
fn regions_keep_their_promises_with_newcomers() {
    for line in ONCE_FAILED_WITH_NEWCOMERS.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split(' ');
        let (seed, kind) = (words.next().unwrap().parse().unwrap(), format!("{}-newcomer", words.next().unwrap()));
        let verdict = World::new(WorldOptions::of_kind(&kind, seed).unwrap()).run();
        assert_eq!(verdict.err(), None, "replay: cargo run -p meridian-simulation --example sweep {seed} 0 {kind}");
    }
}

#[test]
fn patterns_detects_lost_pieces() {
    shows(Broken::LosesRecords, "patterns", WorldOptions::with_patterns, 36);
}

#[test]
fn regions_keep_their_promises_with_homes() {
    let mut replies = 0;
    for options in Seeds::choose(ONCE_FAILED_WITH_HOMES, SEEDS_WITH_HOMES).all().map(WorldOptions::with_homes) {
        replies += World::new(options).run().unwrap_or_else(|wrong| fail(options, &wrong)).judged["homes"];
    }
    println!("{replies} replies of homes were judged");
    assert!(replies > 0);
}

#[test]
fn homes_detects_each_broken_rule() {
    shows(Broken::HomeWaitsForNobody, "homes", WorldOptions::with_homes, 16);
    shows(Broken::HomeServesEmpty, "homes", WorldOptions::with_homes, 93);
    shows(Broken::HomeBeginsEarly, "homes", WorldOptions::with_homes, 13);
}

#[test]
fn bystanders_detects_a_snapshot_that_is_not_loaded() {
    shows(Broken::LoadsNoSnapshot, "bystanders", WorldOptions::with_warm_restarts, 1);
}

#[test]
fn fields_detects_lost_pieces() {
    shows(Broken::LosesRecords, "fields", WorldOptions::with_fields, 8);
}

#[test]
fn members_detects_lost_pieces() {
    shows(Broken::LosesRecords, "members", WorldOptions::with_collections, 1);
}

#[test]
fn members_detects_a_removal_that_deletes() {
    shows(Broken::RemovalDeletes, "members", WorldOptions::with_collections, 2);
}

#[test]
fn relay_detects_a_region_that_relays_nothing() {
    shows(Broken::RelaysNothing, "relay", strained, 8);
}

#[test]
fn same_seed_makes_the_same_world_byte_for_byte() {
    for options @ WorldOptions { seed, .. } in
        [WorldOptions::new(3, false), WorldOptions::with_collections(3), strained(7)]
    {
        let traces = [(); 2].map(|()| {
            let mut world = World::new(WorldOptions { is_traced: true, ..options });
            let verdict = world.run();
            (world.trace(), verdict)
        });
        assert!(traces[0].0.len() > 1_000, "world {seed} has an almost empty trace");
        assert_eq!(traces[0], traces[1], "world {seed}");
    }
}

fn run_all(is_stormy: bool) {
    let seeds = Seeds::choose(ONCE_FAILED, SEEDS);
    let (mut operations, mut faults, mut judged) = (0, 0, BTreeMap::new());
    let (mut bystanders, mut thorough) = ((0, 0), 0);
    for seed in seeds.all() {
        match World::new(WorldOptions::new(seed, is_stormy)).run() {
            Ok(verdict) => {
                (operations, faults) = (operations + verdict.operations, faults + verdict.faults);
                let (owed, all) = verdict.bystanders;
                (bystanders, thorough) =
                    ((bystanders.0 + owed, bystanders.1 + all), thorough + u64::from(owed * 2 > all));
                verdict.judged.into_iter().for_each(|(name, count)| *judged.entry(name).or_insert(0) += count);
            }
            Err(wrong) => fail(WorldOptions::new(seed, is_stormy), &wrong),
        }
    }
    let Seeds { first, count, .. } = seeds;
    println!("{count} worlds from seed {first}: {operations} operations, {faults} faults, judged {judged:?}");
    let worlds = seeds.all().count() as u64;
    println!(
        "{} of {} bystanders were judged, and most of them in {thorough} of {worlds} worlds",
        bystanders.0, bystanders.1
    );
    assert!(seeds.are_few(SEEDS) || thorough * 2 > worlds, "too many bystanders are excused");
}

fn strained(seed: u64) -> WorldOptions {
    WorldOptions { is_strained: true, pace: Some(1), ..WorldOptions::new(seed, true) }
}

fn fail(options: WorldOptions, wrong: &str) -> ! {
    let mut world = World::new(WorldOptions { is_traced: true, ..options });
    let _ = world.run();
    let (seed, test) = match options {
        WorldOptions { seed, has_elections: true, .. } => (seed, "with_elections"),
        WorldOptions { seed, has_exchanges: true, .. } => (seed, "with_exchanges"),
        WorldOptions { seed, has_sections: true, .. } => (seed, "with_sections"),
        WorldOptions { seed, is_busy: true, .. } => (seed, "with_busy_feeds"),
        WorldOptions { seed, has_homes: true, .. } => (seed, "with_homes"),
        WorldOptions { seed, has_patterns: true, .. } => (seed, "with_patterns"),
        WorldOptions { seed, is_pressed: true, .. } => (seed, "under_pressure"),
        WorldOptions { seed, has_snapshots: true, .. } => (seed, "with_snapshots"),
        WorldOptions { seed, restarts_linked: true, .. } => (seed, "with_linked_restarts"),
        WorldOptions { seed, has_warm_restarts: true, .. } => (seed, "with_warm_restarts"),
        WorldOptions { seed, has_overtaking: true, .. } => (seed, "with_overtaking"),
        WorldOptions { seed, has_fields: true, .. } => (seed, "with_fields"),
        WorldOptions { seed, has_streams: true, .. } => (seed, "with_streams"),
        WorldOptions { seed, has_collections: true, .. } => (seed, "with_collections"),
        WorldOptions { seed, is_strained: true, .. } => (seed, "under_strain"),
        WorldOptions { seed, is_stormy: true, .. } => (seed, "whatever_goes_wrong"),
        WorldOptions { seed, .. } => (seed, "in_calm_weather"),
    };
    let replay = format!("MERIDIAN_TEST_SEED={seed} MERIDIAN_TEST_SEEDS=1 cargo test -p meridian-simulation {test}");
    panic!("{}\nseed {seed}, at {:?}: {wrong}\nreplay: {replay}", world.trace().join("\n"), world.now());
}

/// Checks that each oracle and each invariant detects a broken rule. The number is the seed of a world that did so when
/// the test was written.
macro_rules! shows {
    ($($test:ident: $broken:ident to $only:literal $is_stormy:literal $seed:literal,)*) => {$(
        #[test]
        fn $test() {
            shows(Broken::$broken, $only, |seed| WorldOptions::new(seed, $is_stormy), $seed);
        }
    )*};
}

shows! {
    written_detects_partial_values: TornValues to "written" false 1,
    monotone_detects_answers_of_replicas: ReplicaAnswers to "monotone" false 3,
    stale_detects_answers_of_replicas: ReplicaAnswers to "stale" false 2,
    register_detects_answers_of_replicas: ReplicaAnswers to "register" false 2,
    finality_detects_winning_by_arrival: ArrivalDecides to "finality" false 1,
    own_writes_detects_a_token_that_does_not_wait: AwaitsNothing to "own-writes" false 1,
    equality_detects_lost_records: LosesRecords to "equality" false 1,
    winner_detects_winning_by_arrival: ArrivalDecides to "winner" false 1,
    ledger_detects_lost_records: LosesRecords to "ledger" false 3,
    seen_detects_lost_records: LosesRecords to "seen" false 1,
    primaries_detects_a_primary_without_a_lease: ServesAfterLease to "primaries" true 12,
    stamps_detects_a_primary_that_stamps_by_wall_clock: StampsByTheWall to "stamps" true 1,
    succession_detects_promises_without_a_lease: PromisesWithoutLease to "succession" true 4,
    succession_detects_a_successor_that_ignores_promises: IgnoresPromises to "succession" false 1,
    lag_detects_a_lag_that_is_reported_too_small: ReportsNoLag to "lag" true 2,
    bounds_detects_a_sender_without_a_window: NoWindow to "bounds" true 9,
    greatest_detects_lost_records: LosesRecords to "greatest" false 2,
    frontier_detects_waiting_for_a_removed_region: WaitsForTheRemoved to "frontier" false 5,
    finality_detects_a_flush_of_one_stripe: FlushesOneStripe to "finality" false 14,
    equality_detects_a_flush_that_stays_in_its_region: FlushStaysHome to "equality" false 1,
    winner_detects_a_flush_that_stays_in_its_region: FlushStaysHome to "winner" false 1,
    seen_detects_a_flush_that_stays_in_its_region: FlushStaysHome to "seen" false 2,
    seen_detects_feeding_a_replica_that_drops_slots: FeedsDroppedSlots to "seen" false 47,
    seen_detects_a_replay_that_claims_too_much: ReplaysClaimMore to "seen" false 3,
    seen_detects_a_watermark_that_counts_for_all_slots: WatermarkOfAll to "seen" true 2,
    seen_detects_slots_that_are_dropped_before_they_are_given_up: DropsBeforeGivingUp to "seen" true 71,
    frontier_detects_owners_that_never_end: OwnersNeverEnd to "frontier" true 1,
    seen_detects_a_primary_that_assumes_what_others_have: AssumesSeen to "seen" false 1,
    complete_detects_a_primary_that_assumes_what_others_have: AssumesSeen to "complete" true 120,
    replicas_detects_a_replica_that_loses_records: ReplicaLosesRecords to "replicas" false 1,
    saves_detects_a_primary_that_awaits_a_copy: PrimaryAwaitsCopy to "saves" false 1,
    bystanders_detects_a_move_that_loses_records: MoveLosesRecords to "bystanders" false 3,
    bystanders_detects_a_replica_that_loses_records: ReplicaLosesRecords to "bystanders" false 1,
    sums_detects_lost_pieces: LosesRecords to "sums" false 15,
    flushes_detects_a_flush_of_other_databases: FlushesAllDatabases to "flushes" false 1,
    flushes_detects_a_flush_that_stays_in_its_region: FlushStaysHome to "flushes" false 1,
    whole_detects_a_transaction_in_parts: SplitsTransactions to "whole" false 86,
    waits_detects_a_token_that_does_not_wait: AwaitsNothing to "waits" false 1,
    waits_detects_a_wait_for_no_region: WaitsForNoRegion to "waits" false 1,
    sessions_detects_lost_expiries: LosesExpiries to "sessions" false 1,
    fills_detects_a_fill_without_a_token: FillsWithoutToken to "fills" false 2,
    reach_detects_nodes_without_rules: IgnoresReach to "reach" false 2,
    refusals_detects_a_frontier_that_runs_ahead: FrontierRunsAhead to "refusals" false 1,
}

fn shows(broken: Broken, only: &'static str, options: impl Fn(u64) -> WorldOptions, likely: u64) {
    let world = |seed, broken| World::new(WorldOptions { broken, only: Some(only), ..options(seed) }).run();
    let breaks = |seed| {
        let wrong = world(seed, Some(broken)).err().filter(|wrong| wrong.starts_with(only))?;
        // The same world must pass with the rule intact, so that the failure is due to the broken rule.
        world(seed, None).is_ok().then_some(wrong)
    };
    let (seed, wrong) = seeds::detect(broken, likely, 1..SEEDS_TO_SHOW, breaks);
    let lines: Vec<_> = wrong.lines().take(2).collect();
    println!("{only} detects {broken:?} in world {seed}: {}", lines.join(" "));
}
