//! Another region never removes what it could not have had.
//!
//! A region that has restarted sends slots whole: "this is all that I have up to my floor". That says nothing about
//! fills, or about values that their reach keeps from it.

use anyhow::Result;
use meridian_tests::{Keys, Lab, of_one_node, until, with_lab};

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
fn values_with_a_limited_reach_survive_the_restart_of_another_region() {
    with_lab(&of_one_node(&RULES), |lab| {
        let own = ["listed", "large", "local", "shared"].map(|prefix| Keys::new(prefix, KEYS));
        let own = [own.each_ref().map(|keys| keys.in_database(1)), own].concat();
        own.iter().try_for_each(|keys| keys.write(&lab.regions[1]))?;
        survive_restarts(lab, &own)
    });
}

#[test]
fn fills_survive_the_restart_of_another_region() {
    with_lab(&of_one_node(&RULES), |lab| {
        let [plain, with_tokens] = ["row", "page"].map(|prefix| Keys::new(prefix, KEYS));
        lab.until_caught_up()?;
        plain.write(&lab.regions[1])?;
        with_tokens.fill(&lab.regions[1])?;
        survive_restarts(lab, &[plain, with_tokens])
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
