//! Another region never removes what it could not have had.
//!
//! A region that has restarted sends slots whole: "this is all that I have up to my floor". That says nothing about
//! fills, or about values that their reach keeps from it.

use anyhow::Result;
use meridian_tests::{Keys, Lab, Node, fail_over, of_one_node, operate, until, with_lab};

const KEYS: usize = 500;
const RULES: [&str; 6] = [
    "--regions=us-east,eu-west,ap-south",
    "--wan=none",
    "--prefix=listed,regions=eu-west",
    "--prefix=large,reach=invalidations",
    "--prefix=row,reach=deletes",
    "--prefix=local,reach=nothing",
];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn values_with_a_limited_reach_survive_the_restart_of_another_region() {
    with_lab(&of_one_node(&RULES), |lab| {
        let own = ["listed", "large", "local", "shared"].map(|prefix| Keys::new(prefix, KEYS));
        let own = [own.each_ref().map(|keys| keys.in_database(1)), own].concat();
        own.iter().try_for_each(|keys| keys.write(&lab.regions[1]))?;
        survive_restarts(lab, &own)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn fills_survive_the_restart_of_another_region() {
    with_lab(&of_one_node(&RULES), |lab| {
        let [plain, with_tokens] = ["row", "page"].map(|prefix| Keys::new(prefix, KEYS));
        lab.until_caught_up()?;
        plain.write(&lab.regions[1])?;
        with_tokens.fill(&lab.regions[1])?;
        survive_restarts(lab, &[plain, with_tokens])
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn listed_values_come_back_although_slots_change_hands_during_the_refill() {
    let regions = ["--regions=a,b,c", "--primaries=2", "--replicas=1", "--wan=none", "--prefix=listed,regions=b+c"];
    with_lab(&regions, |lab| {
        let [listed, shared] = ["listed", "shared"].map(|prefix| Keys::new(prefix, KEYS));
        [&listed, &shared].into_iter().try_for_each(|keys| keys.write(&lab.regions[2]))?;
        lab.until_caught_up()?;
        for node in &lab.regions[0].nodes {
            until("the unlisted region has forgotten them", || Ok((node.status()?.tombstones == 0).then_some(())))?;
        }
        lab.wan.partition(&["c"])?;
        lab.regions[1].nodes.iter_mut().try_for_each(Node::kill)?;
        lab.regions[1].nodes.iter_mut().try_for_each(Node::launch)?;
        let region = &lab.regions[1];
        shared.until_held(region)?;

        let primaries: Vec<_> = region.primaries()?.iter().map(|node| node.name.clone()).collect();
        let rebalance = || operate(lab, &primaries[0], &["rebalance", "--weight", "0=50", "--yes"]).map(Some);
        until("slots have moved", rebalance)?;
        let mut heirs = region.nodes.iter().filter(|node| !primaries.contains(&node.name));
        heirs.try_for_each(|heir| fail_over(lab, region, heir))?;
        lab.wan.heal()?;
        listed.until_held(region)
    });
}

/// Raises the floors above these keys of eu-west, and restarts each of the other regions.
fn survive_restarts(lab: &mut Lab, own: &[Keys]) -> Result<()> {
    lab.until_caught_up()?;
    Keys::new("deleted", KEYS).delete(&lab.regions[1])?;
    lab.until_caught_up()?;
    for region in &lab.regions {
        until("the deletes are forgotten", || Ok((region.status()?.tombstones == 0).then_some(())))?;
    }
    own.iter().try_for_each(|keys| keys.check_held(&lab.regions[1]))?;
    for other in [0, 2] {
        lab.regions[other].kill()?;
        lab.regions[other].restart()?;
        // The second time, for what the region has sent since it is complete.
        lab.until_caught_up()?;
        lab.until_caught_up()?;
        own.iter().try_for_each(|keys| keys.check_held(&lab.regions[1]))?;
    }
    lab.check_no_counted_loss()
}
