//! Links connect at the longest delay that the protocol allows, between single nodes and between clusters.

use anyhow::{Result, ensure};
use meridian_tests::{Lab, of_one_node, until, with_lab};
use redis::cmd;
use serde_json::json;

const REGIONS: &str = "--regions=us-east,eu-west";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn single_nodes_connect_again_at_two_seconds_each_way() {
    with_lab(&of_one_node(&[REGIONS]), |lab| connects_again(lab));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn clusters_connect_again_at_two_seconds_each_way() {
    with_lab(&[REGIONS, "--replicas=0"], |lab| connects_again(lab));
}

fn connects_again(lab: &Lab) -> Result<()> {
    for change in [json!({"state": "reset", "delay_ms": 2_000}), json!({"state": "up"})] {
        lab.pairs().try_for_each(|(from, to)| lab.wan.change(&from.name, &to.name, &change))?;
    }
    let keys = |region: &str| ["a", "b", "c", "d"].map(|tag| format!("{{{tag}}}{region}"));
    for region in &lab.regions {
        let mut writer = region.client();
        keys(&region.name).iter().try_for_each(|key| writer.run(key, cmd("SET").arg((key, 1))))?;
    }
    for (from, to) in lab.pairs() {
        let mut reader = to.client();
        for key in keys(&from.name) {
            until(&format!("{key} is in {}", to.name), || Ok((reader.number(&key)? == 1).then_some(())))?;
        }
        ensure!(lab.wan.delay_ms(&from.name, &to.name)? == 2_000.0);
    }
    Ok(())
}
