//! A region that starts from old or empty disks rejoins by itself. It gets back the keys of all its former
//! incarnations, and the other regions get what clients wrote before it knew.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Lab, Region, of_one_node, operate, read_json, until, until_same_entries, with_lab};
use serde_json::Value;

const CLUSTERS: &[&str] = &["--regions=us-east,eu-west", "--wan=lab", "--primaries=2", "--replicas=1", "--gateways=1"];
const KEYS: usize = 40;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn cluster_from_old_disks_rejoins() {
    with_lab(CLUSTERS, |lab| rejoins(lab, put_back));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn cluster_that_is_founded_anew_rejoins() {
    with_lab(CLUSTERS, |lab| {
        rejoins(lab, |lab| {
            start_empty(lab)?;
            let region = &lab.regions[0];
            let mut words = ["create", "--replicas=1", "--yes"].map(str::to_owned).to_vec();
            // In another order, so that the gateway needs the new map.
            for node in region.nodes.iter().rev() {
                let config: toml::Table =
                    fs::read_to_string(lab.dir.path().join(format!("{}.toml", node.name)))?.parse()?;
                words.push(config["cluster"]["listen"].as_str().context("no bus address")?.to_owned());
            }
            region.nodes.iter().try_for_each(|node| until("the node runs", || node.status().map(|_| Some(()))))?;
            operate(lab, &region.nodes[0].name, &words.iter().map(String::as_str).collect::<Vec<_>>()).map(drop)
        })
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn single_node_from_an_old_disk_rejoins() {
    with_lab(&of_one_node(&[]), |lab| rejoins(lab, put_back));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn single_node_from_an_empty_disk_rejoins() {
    with_lab(&of_one_node(&[]), |lab| rejoins(lab, start_empty));
}

/// Copies the disks of the first region, and restarts it twice. Then `start` starts it with other disks, behind a cut.
fn rejoins(lab: &mut Lab, start: impl Fn(&mut Lab) -> Result<()>) -> Result<()> {
    let mut keys = Vec::new();
    for incarnation in 0..3 {
        keys.extend(write(&lab.regions[0], &format!("incarnation-{incarnation}"))?);
        until_everywhere(lab, &keys)?;
        let region = &mut lab.regions[0];
        region.nodes.iter_mut().try_for_each(|node| node.kill())?;
        if incarnation == 0 {
            region
                .nodes
                .iter()
                .try_for_each(|node| copy(&node.state_dir(), &node.state_dir().with_extension("old")))?;
        }
        if incarnation < 2 {
            region.nodes.iter_mut().try_for_each(|node| node.launch())?;
        }
    }
    // Tombstones in the slots of old keys: forgetting them must not keep those keys out.
    let mut client = lab.regions[1].client();
    for key in keys.iter().map(|key| format!("{{{key}}}gone")) {
        client.run::<()>(&key, redis::cmd("DEL").arg(&key))?;
    }
    lab.wan.partition(&["us-east"])?;
    start(lab)?;
    keys.extend(write(&lab.regions[0], "meanwhile")?);
    lab.wan.heal()?;
    until_everywhere(lab, &keys)?;
    for node in &lab.regions[0].nodes {
        until("the node is ready", || read_json::<Value>(&format!("http://{}/health/ready", node.admin)).map(Some))?;
    }
    keys.extend(write(&lab.regions[0], "after")?);
    until_everywhere(lab, &keys)?;
    until("the replicas have all keys", || {
        let region = &lab.regions[0];
        let held = region.nodes.iter().map(|node| Ok(node.status()?.keys)).sum::<Result<u64>>()?;
        ensure!(held == (keys.len() * region.nodes.len().min(2)) as u64, "the nodes have {held} keys");
        Ok(Some(()))
    })
}

fn put_back(lab: &mut Lab) -> Result<()> {
    lab.regions[0].nodes.iter_mut().try_for_each(|node| {
        node.forget_state()?;
        copy(&node.state_dir().with_extension("old"), &node.state_dir())?;
        node.launch()
    })
}

fn start_empty(lab: &mut Lab) -> Result<()> {
    lab.regions[0].nodes.iter_mut().try_for_each(|node| node.forget_state().and_then(|()| node.launch()))
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    ensure!(Command::new("cp").arg("-a").args([from, to]).status()?.success(), "cannot copy {}", from.display());
    Ok(())
}

/// Writes keys whose values are their names, and returns them.
fn write(region: &Region, prefix: &str) -> Result<Vec<String>> {
    let (keys, mut client): (Vec<_>, _) = ((0..KEYS).map(|key| format!("{prefix}:{key}")).collect(), region.client());
    for key in &keys {
        until("a write is accepted", || Ok(Some(client.run::<()>(key, redis::cmd("SET").arg(key).arg(key))?)))?;
    }
    Ok(keys)
}

fn until_everywhere(lab: &Lab, keys: &[String]) -> Result<()> {
    let entries = until_same_entries(&lab.regions, keys)?;
    let lost: Vec<_> = keys.iter().zip(entries).filter(|(key, entry)| entry.value.as_ref() != Some(key)).collect();
    ensure!(lost.is_empty(), "these keys are lost in all regions: {lost:?}");
    Ok(())
}
