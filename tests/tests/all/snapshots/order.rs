//! Regions that have stopped with snapshots start in any order. Nothing is lost, and no deleted key returns.

use anyhow::{Context, Result, ensure};
use meridian_tests::{Lab, Node, Region, of_one_node, operate_regions, terminate, until, with_lab};

use super::{AT_STOP, first, has, run, stop_and_start};

const KEPT: &str = "meridian_snapshots_kept";
const REGIONS: [&str; 3] = ["--regions=a,b", "--wan=none", AT_STOP];

const BEFORE: &str =
    "MSET {1}logout 1 {1}stays 1 {1}later 1; RPUSH {1}jobs done open; INCRBY {1}count 5; HSET {1}hash a 1";
/// Only the region that stops last has these.
const LAST: &str = "DEL {1}logout; SET {1}session 1; LPOP {1}jobs; INCR {1}count; HSET {1}hash b 2; SET {1}changed old";
/// That region takes these while it serves without its snapshot.
const MEANWHILE: &str = "DEL {1}later; SET {1}changed new; RPUSH {1}jobs next; INCR {1}count; HSET {1}hash c 3";

#[test]
fn region_that_stopped_last_may_start_first() {
    with_lab(&of_one_node(&REGIONS), |lab| {
        stop_one_after_the_other(lab)?;
        start_alone(&mut lab.regions[1])?;
        run(primary(&lab.regions[1])?, MEANWHILE)?;
        launch(&mut lab.regions[0])?;
        until_merged(lab)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn cluster_that_stopped_last_may_start_first() {
    with_lab(&[&REGIONS[..], &["--primaries=1", "--replicas=1"]].concat(), |lab| {
        stop_one_after_the_other(lab)?;
        start_alone(&mut lab.regions[1])?;
        run(primary(&lab.regions[1])?, MEANWHILE)?;
        launch(&mut lab.regions[0])?;
        until_merged(lab)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn kept_snapshots_outlast_restarts_and_two_regions_merge_theirs_at_once() {
    with_lab(&of_one_node(&["--regions=a,b", AT_STOP]), |lab| {
        stop_one_after_the_other(lab)?;
        lab.wan.partition(&["a"])?;
        lab.regions.iter_mut().try_for_each(start_alone)?;
        let node = &mut lab.regions[1].nodes[0];
        node.kill()?;
        node.restart()?;
        run(node, MEANWHILE)?;
        stop_and_start(node)?;
        ensure!(node.metric(KEPT)? == 2.0, "a snapshot is not kept");
        lab.wan.heal()?;
        for region in &lab.regions {
            until("the files are merged", || Ok((region.nodes[0].metric(KEPT)? == 0.0).then_some(())))?;
        }
        until_merged(lab)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn kept_snapshot_is_served_when_the_last_other_region_is_removed() {
    with_lab(&of_one_node(&REGIONS), |lab| {
        stop_one_after_the_other(lab)?;
        start_alone(&mut lab.regions[0])?;
        operate_regions(&lab.regions[..1], &["remove", "b", "--yes"])?;
        until("the snapshot is served", || Ok(has(first(lab), "{1}stays")?.then_some(())))
    });
}

fn stop_one_after_the_other(lab: &mut Lab) -> Result<()> {
    run(primary(&lab.regions[0])?, BEFORE)?;
    lab.until_caught_up()?;
    stop(&mut lab.regions[0])?;
    run(primary(&lab.regions[1])?, LAST)?;
    stop(&mut lab.regions[1])
}

/// Starts a region that reaches no other, and waits until it serves.
fn start_alone(region: &mut Region) -> Result<()> {
    launch(region)?;
    let node = primary(region)?;
    ensure!(!has(node, "{1}stays")?, "a snapshot is served that has not caught up");
    Ok(())
}

/// Checks that no node ever serves the deleted key, and that all end with every write.
fn until_merged(lab: &Lab) -> Result<()> {
    const READS: &str = "MGET {1}logout {1}later {1}stays {1}session {1}changed {1}count; LRANGE {1}jobs 0 -1; \
        HMGET {1}hash a b c";
    let expected = [&["", "", "1", "1", "new", "7"][..], &["open", "next"], &["1", "2", "3"]];
    for node in lab.regions.iter().flat_map(|region| &region.nodes) {
        let mut has_returned = false;
        let reads = if lab.regions[0].nodes.len() > 1 { format!("READONLY; {READS}") } else { READS.to_owned() };
        let merged = until(&format!("{} has every write", node.name), || {
            let mut found = Vec::new();
            for reply in run(node, &reads)?.iter().filter(|reply| **reply != redis::Value::Okay) {
                let values: Vec<Option<String>> = redis::from_redis_value_ref(reply)?;
                found.push(values.into_iter().map(Option::unwrap_or_default).collect::<Vec<_>>());
            }
            has_returned |= !found[0][0].is_empty();
            ensure!(found == expected || has_returned, "{found:?}");
            Ok(Some(()))
        });
        ensure!(!has_returned, "{} serves a deleted key", node.name);
        merged?;
        until("no file is kept", || Ok((node.metric(KEPT)? == 0.0).then_some(())))?;
        ensure!(!node.state_dir().join("snapshot.kept.1").exists(), "the merged file takes space");
    }
    Ok(())
}

fn stop(region: &mut Region) -> Result<()> {
    region.nodes.iter().try_for_each(|node| terminate(node.pid))?;
    region.nodes.iter_mut().try_for_each(Node::until_gone)
}

fn launch(region: &mut Region) -> Result<()> {
    region.nodes.iter_mut().try_for_each(Node::launch)
}

/// Waits for the primary of a region with one shard.
fn primary(region: &Region) -> Result<&Node> {
    let serves = |node: &&Node| has(node, "any").is_ok();
    until("a primary serves", || region.nodes.iter().find(serves).context("none does").map(Some))
}
