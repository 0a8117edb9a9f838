//! While one region cannot reach another, a third region relays its writes.

use anyhow::{Result, ensure};
use meridian_tests::{Lab, Region, of_one_node, until, until_same_entries, with_lab};
use serde_json::json;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn writes_are_relayed_around_a_cut_and_sent_directly_again_after_it() {
    for shape in [of_one_node(&["--wan=none"]), vec!["--wan=none", "--replicas=0"]] {
        with_lab(&shape, |lab| {
            let keys = ["before", "around", "own"].map(str::to_owned);
            let [us, eu] = ["us-east", "eu-west"].map(|name| lab.region(name));
            write(us, "SET", &["before", "the cut"])?;
            until_same_entries(&lab.regions, &keys)?;
            lab.wan.change("us-east", "ap-south", &json!({"state": "reset"}))?;
            write(us, "SET", &["around", "by eu-west"])?;
            write(us, "DEL", &["before"])?;
            write(eu, "SET", &["own", "of eu-west"])?;
            until_same_entries(&lab.regions, &keys)?;
            lab.wan.heal()?;
            write(us, "SET", &["around", "straight"])?;
            until_same_entries(&lab.regions, &keys).map(drop)
        });
    }
}

#[test]
fn writes_of_a_lost_region_spread_from_the_one_survivor_that_has_them() {
    with_lab(&of_one_node(&["--wan=none"]), |lab| {
        lab.wan.change("us-east", "ap-south", &json!({"state": "reset"}))?;
        let place = lab.regions.iter().position(|region| region.name == "us-east").expect("the lab has this region");
        write(&lab.regions[place], "SET", &["last", "words"])?;
        lab.region("eu-west").until_result(&["GET", "last"], &Some("words".to_owned()))?;
        lab.regions[place].nodes[0].kill()?;
        lab.wan.heal()?;
        lab.region("ap-south").until_result(&["GET", "last"], &Some("words".to_owned()))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn each_record_arrives_once_directly_and_once_around_a_cut() {
    const KEYS: u64 = 500;
    with_lab(&["--wan=none", "--replicas=0"], |lab| {
        let lab: &Lab = lab;
        let [us, eu, ap] = ["us-east", "eu-west", "ap-south"].map(|name| lab.region(name));
        // Writes new keys in us-east, and counts the records that arrive in each of the other regions.
        let arriving = |batch: &str| {
            let [before_eu, before_ap] = [records(eu)?, records(ap)?];
            for index in 0..KEYS {
                write(us, "SET", &[&format!("{batch}:{index}"), "value"])?;
            }
            let keys: Vec<_> = (0..KEYS).map(|index| format!("{batch}:{index}")).collect();
            until_same_entries(&lab.regions, &keys)?;
            anyhow::Ok((records(eu)? - before_eu, records(ap)? - before_ap))
        };
        arriving("warm")?;
        let straight = arriving("straight")?;
        ensure!(straight == (KEYS, KEYS), "{straight:?} records of {KEYS} writes crossed two links");
        lab.wan.change("us-east", "ap-south", &json!({ "state": "reset" }))?;
        arriving("cut")?;
        // ap-south already receives the relayed writes, from one region. It does not send them back there.
        let around = arriving("around")?;
        ensure!(around == (KEYS, KEYS), "{around:?} records of {KEYS} writes around a cut");
        lab.wan.heal()?;
        // The direct route starts before the relay ends; until then each record arrives twice.
        let mut batch = 0;
        until("each record comes once", || {
            batch += 1;
            let healed = arriving(&format!("healed {batch}"))?;
            let most = (healed.0.max(healed.1)) / KEYS;
            ensure!(most <= 2, "{healed:?} records of {KEYS} writes");
            Ok((healed == (KEYS, KEYS)).then_some(()))
        })
    });
}

/// Returns how many records have arrived at a region, whether they won or not.
fn records(region: &Region) -> Result<u64> {
    let sum: f64 = region.nodes.iter().map(|node| node.metric("meridian_link_records_total")).sum::<Result<f64>>()?;
    Ok(sum as u64)
}

/// Writes to a region of any shape. The first argument is the key.
fn write(region: &Region, command: &str, args: &[&str]) -> Result<()> {
    let mut client = region.client();
    let _: redis::Value = client.run(args[0], redis::cmd(command).arg(args))?;
    Ok(())
}
