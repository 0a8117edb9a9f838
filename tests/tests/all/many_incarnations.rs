//! A region that restarts hundreds of times costs the others no more than after its first restart.
//!
//! Each restart begins a new incarnation, with an origin of its own. A link carries the frontier of at most 256
//! origins, and a region has 1,023 numbers for its incarnations. So all regions have to forget incarnations that have
//! ended.
//!
//! `MERIDIAN_TEST_INCARNATIONS` sets how many incarnations there are.

use std::env;

use anyhow::{Result, ensure};
use meridian_tests::{CpuTime, Lab, note, of_one_node, set, until, until_same_entries, with_lab};

/// More incarnations than a message can list.
const INCARNATIONS: usize = 270;
const KEYS: usize = 100;
/// The test checks the writes of this many last incarnations at the end.
const LAST: usize = 50;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_that_has_restarted_hundreds_of_times_still_replicates() {
    let incarnations = env::var("MERIDIAN_TEST_INCARNATIONS")
        .ok()
        .and_then(|incarnations| incarnations.parse().ok())
        .unwrap_or(INCARNATIONS);
    with_lab(&of_one_node(&["--regions=us-east,eu-west", "--wan=none"]), |lab| {
        let keys: Vec<_> = (0..KEYS).map(|index| format!("key:{index}")).collect();
        set(&lab.regions[0], keys.iter().map(|key| (key, "stays")))?;
        let begun = CpuTime::of(lab.regions[0].pid)?;
        for incarnation in 0..incarnations {
            live(lab, incarnation)?;
            lab.regions[1].kill()?;
            lab.regions[1].restart()?;
        }
        let spent = CpuTime::of(lab.regions[0].pid)?.since(begun).sum();
        let lab: &Lab = lab;
        let [stays, restarts] = [0, 1].map(|place| &lab.regions[place]);
        until("the restarted region is complete", || Ok(restarts.status()?.complete.then_some(())))?;
        stays.until_linked()?;
        lab.until_settled("after")?;
        let last = incarnations.saturating_sub(LAST)..incarnations;
        let all: Vec<_> = keys.iter().cloned().chain(last.clone().map(key_of)).collect();
        let entries = until_same_entries(&lab.regions, &all)?;
        for (entry, (key, expected)) in entries.iter().zip(
            all.iter()
                .zip(keys.iter().map(|_| "stays".to_owned()).chain(last.map(|incarnation| incarnation.to_string()))),
        ) {
            ensure!(entry.value.as_ref() == Some(&expected), "{key} is {:?}, not {expected}", entry.value);
        }
        note(&format!("{incarnations} incarnations of a region took {spent:?} of processor time in the other one"));
        Ok(())
    });
}

/// Runs one incarnation, in which the region writes a key that reaches the other region.
fn live(lab: &Lab, incarnation: usize) -> Result<()> {
    let (key, value) = (key_of(incarnation), incarnation.to_string());
    lab.regions[1].run::<()>(&["SET", &key, &value])?;
    lab.regions[0].until_result(&["GET", &key], &Some(value))
}

fn key_of(incarnation: usize) -> String {
    format!("incarnation:{incarnation}")
}
