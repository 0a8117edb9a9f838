//! The merge of kept snapshots. The role, the links and the clients of the node change at random.

use std::time::Duration;

use node_cluster::{RefillingOptions, Traffic};
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_pcg::Pcg64Mcg;
use snapshot::{KeptFacts, KeptMerge, KeptRole, KeptStep};

const SEEDS: u64 = 5_000;
const CATCH_UP: RefillingOptions =
    RefillingOptions { contact: Duration::from_secs(2), redial: Duration::from_secs(1), most: Duration::from_secs(6) };
/// After so many polls, one in each second, the node stays a primary that a region has greeted.
const STORMY: u64 = 40;

#[test]
fn files_go_only_after_a_merge_that_no_client_and_no_link_has_seen() {
    let ends: Vec<_> = (0..SEEDS).map(run).collect();
    for end in [KeptStep::GiveUp, KeptStep::Remove { has_caught_up: true }, KeptStep::Remove { has_caught_up: false }] {
        assert!(ends.contains(&end), "no node has ended with {end:?}");
    }
}

/// Returns what has become of the files.
fn run(seed: u64) -> KeptStep {
    let (mut random, mut core) = (Pcg64Mcg::seed_from_u64(seed), KeptMerge::new(CATCH_UP));
    // Whether the files were merged in the present term as a primary, and other regions have sent everything since.
    let (mut role, mut is_merged, mut is_complete, mut fate) = (KeptRole::Primary, false, false, None);
    for second in 0..STORMY + 2 * CATCH_UP.most.as_secs() + 2 {
        let facts = draw(&mut random, role, second >= STORMY);
        role = facts.role;
        is_merged &= matches!(role, KeptRole::Alone | KeptRole::Primary);
        is_complete = is_merged
            && (is_complete || role == KeptRole::Alone || facts.traffic == Traffic::Complete && !core.withholds());
        let (was_held, step) = (core.holds(), core.poll(facts, Duration::from_secs(second)));
        let is_safe = match step {
            KeptStep::Wait => true,
            KeptStep::Merge => was_held && facts.is_quiet && core.withholds(),
            KeptStep::Remove { has_caught_up } => is_merged && !facts.is_loaded && (is_complete || !has_caught_up),
            KeptStep::GiveUp => role == KeptRole::LinkedReplica && !facts.is_loaded,
            KeptStep::End => {
                assert!(!core.holds() && !core.withholds(), "seed {seed}: the node stays closed");
                return fate.expect("the files are gone");
            }
        };
        is_merged |= step == KeptStep::Merge;
        fate = matches!(step, KeptStep::Remove { .. } | KeptStep::GiveUp).then_some(step);
        assert!(is_safe, "seed {seed}: {step:?} with {facts:?}");
        assert!(if is_merged { core.holds() } else { core.withholds() }, "seed {seed}: {core:?} with {facts:?}");
    }
    panic!("seed {seed}: the merge does not end: {core:?}");
}

fn draw(random: &mut Pcg64Mcg, role: KeptRole, is_calm: bool) -> KeptFacts {
    let roles = [KeptRole::Alone, KeptRole::Primary, KeptRole::Replica, KeptRole::LinkedReplica];
    let role = if random.random_ratio(1, 6) { *roles.choose(random).unwrap() } else { role };
    KeptFacts {
        role: if is_calm { KeptRole::Primary } else { role },
        has_contact: is_calm || random.random(),
        is_loaded: !is_calm && random.random(),
        is_quiet: is_calm || random.random(),
        traffic: *[Traffic::Nothing, Traffic::Sending, Traffic::Receiving, Traffic::Complete].choose(random).unwrap(),
    }
}
