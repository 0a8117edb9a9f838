//! Elections without a region, so that many seeds can have very slow disks.

use std::time::Duration;

use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;
use simulation::voters::{Condition, TICK, Voters};

const PATIENCE: Duration = Duration::from_secs(60);
/// The place of a witness among three voters.
const WITNESS: usize = 2;

fn voters(seed: u64, count: usize, has_witness: bool, pace_ms_max: u64) -> Voters {
    Voters::new(count, has_witness, Duration::from_millis(pace_ms_max), Pcg64Mcg::seed_from_u64(seed))
}

/// Runs until these voters follow one of them that `may_lead`. Returns that one.
fn until_led(voters: &mut Voters, well: &[usize], may_lead: impl Fn(usize) -> bool) -> Option<usize> {
    (0..PATIENCE.div_duration_f64(TICK) as u32).find_map(|_| {
        voters.tick();
        let (leader, vote) = voters.leader()?;
        let is_agreed = well.contains(&leader) && well.iter().all(|voter| voters.vote(*voter) == vote);
        (is_agreed && may_lead(leader)).then_some(leader)
    })
}

#[test]
fn each_lost_leader_is_replaced_although_disks_are_slower_than_any_election_timeout() {
    for (seed, pace_ms_max) in (0..300).flat_map(|seed| [(seed, 5), (seed, 1_500)]) {
        let (count, has_witness) = [(3, false), (5, false), (3, true)][seed as usize % 3];
        let (mut voters, mut well) = (voters(seed, count, has_witness, pace_ms_max), Vec::from_iter(0..count));
        let faults = [Condition::CutOff, Condition::Down, Condition::Stopped];
        for (committed, fault) in (0..6).zip(faults.into_iter().cycle()) {
            let leader = until_led(&mut voters, &well, |leader| !has_witness || leader != WITNESS);
            let leader = leader.unwrap_or_else(|| panic!("seed {seed} has no leader with disks of {pace_ms_max} ms"));
            assert_eq!(voters.entries(leader), committed, "seed {seed}");
            voters.append(leader, committed + 1);
            assert!(voters.reach_majority(leader), "seed {seed}");
            well = (0..count).filter(|voter| *voter != leader).collect();
            well.iter().for_each(|voter| voters.set_condition(*voter, Condition::Well));
            voters.set_condition(leader, fault);
        }
    }
}

#[test]
fn voter_that_was_cut_off_begins_no_term() {
    for seed in 0..20 {
        let mut voters = voters(seed, 3, false, 5);
        let leader = until_led(&mut voters, &[0, 1, 2], |_| true).unwrap();
        let (vote, other) = (voters.vote(leader), (leader + 1) % 3);
        voters.set_condition(other, Condition::CutOff);
        (0..800).for_each(|_| voters.tick());
        assert!(voters.rounds(other) > 2, "it has stood");
        assert!((0..3).all(|voter| voters.vote(voter) == vote), "seed {seed}");
    }
}

#[test]
fn witness_stands_after_the_others() {
    for seed in 0..20 {
        let mut voters = voters(seed, 3, true, 5);
        until_led(&mut voters, &[0, 1, 2], |_| true).unwrap();
        assert_eq!(voters.rounds(WITNESS), 0, "seed {seed}");
    }
}
