//! Each key of a region is a linearizable register, in random simulated worlds with virtual time, each from one seed.
//!
//! Stores, feeds, intakes, the cluster map, the controller, tenure, assignment and routing are the real code; the
//! network, the clocks and the Raft log are simulated. Clients set, count, delete and read a few keys, while an
//! operator promotes replicas and moves slots. [`scenario::linearizable`] judges what they have seen.
//!
//! No seed may fail. If any one rule is broken on purpose some seeds fail, which shows that the check can detect it. A
//! failing seed is printed with the command that replays it; see `seeds`. The crate `simulation` has the details of
//! these worlds.

use simulation::{Broken, Region};

use crate::seeds::{self, Seeds};

/// How many worlds of each weather one run has, unless the environment says otherwise.
const SEEDS: u64 = 100;
/// Worlds with restarts take longer, since they write snapshots.
const SEEDS_WITH_RESTARTS: u64 = 20;
/// Seeds that have revealed a bug.
const ONCE_FAILED: &str = include_str!("../../../seeds/register.txt");
/// In how many worlds a broken rule must be detected.
const SEEDS_TO_SHOW: u64 = 1_000;

#[test]
fn key_is_linearizable_across_failovers_and_slot_moves() {
    run_all(Weather::Calm);
}

#[test]
fn replicated_writes_are_never_lost_or_undone_by_failures() {
    run_all(Weather::Stormy);
}

#[test]
fn freshly_moved_slots_survive_the_loss_of_their_new_primary() {
    run_all(Weather::ReplicasAway);
}

#[test]
fn unrest_among_leaders_gives_no_slot_two_primaries_and_loses_no_replicated_write() {
    run_all(Weather::Restless);
}

#[test]
fn elected_leaders_give_no_slot_two_primaries_and_lose_no_replicated_write() {
    run_all(Weather::Elections);
}

#[test]
fn clean_stops_of_all_nodes_lose_nothing() {
    run_all(Weather::Restarts);
}

#[test]
fn old_snapshots_undo_no_replicated_write() {
    run_all(Weather::StormyRestarts);
}

#[test]
fn rolling_restart_without_snapshots_loses_nothing() {
    run_all(Weather::Rolling);
}

#[test]
fn same_seed_makes_the_same_world() {
    for (seed, weather) in
        [(1, Weather::Calm), (2, Weather::Stormy), (3, Weather::Restless), (4, Weather::ReplicasAway)]
    {
        let traces = [(); 2].map(|()| {
            let mut region = weather.region(seed, None);
            let _ = region.run();
            region.trace().to_vec()
        });
        assert_eq!(traces[0], traces[1], "world {seed}");
    }
}

/// Which faults a world has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Weather {
    /// No faults.
    Calm,
    /// Processes fail, one at a time.
    Stormy,
    /// Shards that take slots lose their replicas for a while, and then their primaries.
    ReplicasAway,
    /// Processes fail, leaders are deposed for no reason, and messages are late or lost.
    Restless,
    /// The same unrest, and voters with slow disks elect each leader.
    Elections,
    /// Replicas, or all nodes at once, stop with snapshots.
    Restarts,
    /// Any node stops with a snapshot, or fails and finds an old one.
    StormyRestarts,
    /// One node after the other shuts down in order, and starts empty.
    Rolling,
}

impl Weather {
    fn region(self, seed: u64, broken: Option<Broken>) -> Region {
        match self {
            Self::Rolling => Region::with_rolling_restarts(seed),
            Self::Calm => Region::alone(seed, false, broken),
            Self::Stormy => Region::alone(seed, true, broken),
            Self::ReplicasAway => Region::with_replicas_away(seed, broken),
            Self::Restless => Region::restless(seed, broken),
            Self::Elections => Region::with_elections(seed, broken),
            Self::Restarts => Region::with_snapshots(seed, false, broken),
            Self::StormyRestarts => Region::with_snapshots(seed, true, broken),
        }
    }

    /// Returns a prefix of the test's name, for the command that replays a seed.
    const fn test(self) -> &'static str {
        match self {
            Self::Rolling => "rolling_restart",
            Self::Calm => "key_is_linearizable",
            Self::Stormy => "replicated_writes",
            Self::ReplicasAway => "freshly_moved_slots",
            Self::Restless => "unrest_among_leaders",
            Self::Elections => "elected_leaders",
            Self::Restarts => "clean_stops",
            Self::StormyRestarts => "old_snapshots",
        }
    }
}

fn run_all(weather: Weather) {
    let has_restarts = matches!(weather, Weather::Restarts | Weather::StormyRestarts);
    let seeds = if has_restarts { Seeds::choose("", SEEDS_WITH_RESTARTS) } else { Seeds::choose(ONCE_FAILED, SEEDS) };
    let (mut operations, mut faults, mut moved, mut undone, mut bystanders) = (0, 0, 0, 0, 0);
    for seed in seeds.all() {
        let mut region = weather.region(seed, None);
        if let Err(wrong) = region.run() {
            fail(seed, weather, &wrong, &region);
        }
        operations += region.operations();
        faults += region.faults();
        bystanders += region.bystanders();
        let count =
            |what: &str| region.trace().iter().filter(|line| line.contains(what) && line.contains("Ok(")).count();
        (moved, undone) = (moved + count("Moved {"), undone + count("Unprepare {"));
    }
    let Seeds { first, count, .. } = seeds;
    println!(
        "{count} worlds from seed {first}: {operations} operations, {faults} faults, {moved} moves confirmed, \
         {undone} undone, {bystanders} copies of bystanders judged"
    );
}

fn fail(seed: u64, weather: Weather, wrong: &str, region: &Region) -> ! {
    let test = weather.test();
    let replay = format!("MERIDIAN_TEST_SEED={seed} MERIDIAN_TEST_SEEDS=1 cargo test -p meridian-simulation {test}");
    panic!("{}\nseed {seed}, at {:?}: {wrong}\nreplay: {replay}", region.trace().join("\n"), region.now());
}

/// Checks that a rule is needed: without it, a history is wrong. The number is the seed of a world that detected the
/// broken rule when the test was written.
macro_rules! shows {
    ($($test:ident: $broken:ident $weather:ident $seed:literal,)*) => {$(
        #[test]
        fn $test() {
            shows(Broken::$broken, Weather::$weather, $seed);
        }
    )*};
}

shows! {
    // Requests, replicas and slot moves.
    serving_after_the_lease_is_detected: ServesAfterLease Stormy 3,
    succeeding_before_catching_up_is_detected: SucceedsTooSoon Calm 28,
    giving_slots_before_the_target_has_caught_up_is_detected: GivesTooSoon ReplicasAway 536,
    reading_held_slots_is_detected: ReadsHeldSlots Calm 31,
    answering_as_a_replica_is_detected: ReplicaAnswers Calm 1,
    transferring_slots_without_holding_them_is_detected: ServesUntilGiven Calm 356,
    serving_slots_after_giving_them_is_detected: ServesWhatItGave Calm 3,
    serving_slots_before_taking_them_is_detected: TargetServesEarly Calm 1,
    serving_slots_in_doubt_is_detected: ServesInDoubt ReplicasAway 1,
    taking_incomplete_slots_is_detected: TakesParts Calm 20,
    feeding_slots_again_that_were_taken_is_detected: FeedsWhatItTook Calm 13,
    withdrawing_slots_that_were_given_is_detected: WithdrawsWhatItGave Calm 1,
    resigning_with_unconfirmed_slots_is_detected: ResignsThoughItTook Calm 25,
    losing_records_in_a_move_is_detected: MoveLosesRecords Calm 1,
    moving_slots_without_replicas_is_detected: MovesWithoutReplicas ReplicasAway 4,
    acknowledging_wait_without_a_replica_is_detected: WaitsForNobody Stormy 2,
    acknowledging_wait_with_unconfirmed_slots_is_detected: ConfirmsTooSoon ReplicasAway 24,
    trusting_an_old_snapshot_is_detected: TrustsOldSnapshots StormyRestarts 32,

    // The leader, its reports and leases.
    missing_wait_for_the_lease_is_detected: NoWaitForLease Restless 60,
    counting_a_lease_from_the_reply_is_detected: LeaseFromReply Restless 51,
    granting_a_lease_during_a_promotion_is_detected: GrantsWhilePending Restless 51,
    replying_without_confirmation_is_detected: RepliesUnconfirmed Restless 1808,
    replying_by_an_old_map_is_detected: RepliesByOldMap Restless 1,
    ignoring_terms_is_detected: IgnoresTerms Restless 43,
    proposing_in_another_term_is_detected: ProposesInAnyTerm Restless 286,
    using_reports_from_before_the_end_of_the_lease_is_detected: AnyReportCounts Restless 13,
    using_overtaken_reports_is_detected: OvertakenReportsCount Restless 362,
    promoting_a_restarted_successor_is_detected: SuccessorInAnyRun Restless 135,
    acknowledging_wait_after_the_lease_is_detected: ConfirmsAfterLease Restless 439,
}

fn shows(broken: Broken, weather: Weather, likely: u64) {
    let breaks = |seed| {
        let wrong = weather.region(seed, Some(broken)).run().err()?;
        // The same world must pass with the rule intact, so that the failure is due to the broken rule.
        weather.region(seed, None).run().is_ok().then_some(wrong)
    };
    let (seed, wrong) = seeds::detect(broken, likely, 1..SEEDS_TO_SHOW, breaks);
    let line = wrong.lines().next().unwrap_or_default();
    println!("{broken:?} is detected in world {seed}: {line}");
}
