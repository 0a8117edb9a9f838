//! The nodes of a cluster start from their snapshots, and no deleted key returns.

use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, ensure};
use meridian_tests::{Keys, Lab, Node, Region, kill, operate, terminate, until, with_lab};

use super::{ACCEPT_LOSS, AT_STOP, OUTDATED, READS, WRITES, first, has, has_logged, run, second, stop_and_start};

const ALONE: [&str; 3] = ["--regions=a", "--primaries=1", "--replicas=2"];
const LINKED: [&str; 4] = ["--regions=a,b", "--primaries=1", "--replicas=1", AT_STOP];
const LOADED: &str = "meridian_snapshot_loaded_keys";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_keeps_its_keys_through_a_rolling_restart_and_a_stop_of_all_nodes() {
    with_lab(&[&ALONE[..], &[AT_STOP]].concat(), |lab| {
        let region = &mut lab.regions[0];
        run(primary(region)?, &per_key(WRITES))?;
        for place in 0..region.nodes.len() {
            run(primary(region)?, "SET deleted 1; WAIT 2 0")?;
            region.nodes[place].terminate()?;
            until("a key is deleted", || Ok(Some(run(primary(region)?, "DEL deleted; INCR counter")?)))?;
            region.nodes[place].restart()?;
            until_all_have(region, &run(primary(region)?, &per_key(READS))?)?;
            ensure!(region.nodes[place].metric(LOADED)? > 0.0, "{} has loaded nothing", region.nodes[place].name);
        }
        let before = run(primary(region)?, &per_key(READS))?;
        restart_all(region, terminate)?;
        until_all_have(region, &before)?;
        for node in &region.nodes {
            ensure!(node.metric(LOADED)? > 0.0, "{} has loaded nothing", node.name);
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn primary_that_is_stopped_while_it_loads_keeps_its_keys() {
    with_lab(&[&ALONE[..], &[AT_STOP]].concat(), |lab| {
        let region = &mut lab.regions[0];
        let fill = "for n = 1, 50000 do redis.call('SADD', '{a}' .. n, n) end return 1";
        primary(region)?.run::<u8>(&["EVAL", fill, "1", "{a}"])?;
        restart_all(region, terminate)?;
        let loads = |node: &Node| has_logged(node, "loading the snapshot").unwrap_or(false);
        until("a node loads", || Ok(region.nodes.iter().position(loads)))?;
        restart_all(region, terminate)?;
        ensure!(primary(region)?.run::<u64>(&["DBSIZE"])? == 50_000, "keys are lost");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn old_snapshots_are_only_served_if_that_is_accepted() {
    for flags in [&[][..], &[ACCEPT_LOSS]] {
        with_lab(&[&ALONE[..], flags].concat(), |lab| {
            let region = &mut lab.regions[0];
            run(primary(region)?, "SET deleted 1; WAIT 2 0")?;
            region.nodes.iter().try_for_each(|node| run(node, "SAVE").map(drop))?;
            run(primary(region)?, "DEL deleted")?;
            restart_all(region, kill)?;
            for node in &region.nodes {
                let found = until("the node serves", || Ok(Some(run(node, "READONLY; EXISTS deleted")?)))?;
                ensure!(found[1] == redis::Value::Int(flags.len() as i64), "{found:?} at {} with {flags:?}", node.name);
                ensure!(!flags.is_empty() || node.metric(OUTDATED)? == 1.0, "{} shows no reason", node.name);
            }
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn schedule_keeps_the_keys_of_moved_slots_through_a_crash_of_all_nodes() {
    with_lab(
        &["--regions=a", "--primaries=2", "--replicas=0", ACCEPT_LOSS, "--node-set=snapshot.interval=1h"],
        |lab| {
            let (keys, region) = (Keys::new("key", 200), &lab.regions[0]);
            keys.write(region)?;
            region.nodes.iter().try_for_each(|node| run(node, "SAVE").map(drop))?;
            operate(lab, &region.nodes[0].name, &["rebalance", "--weight=0=300", "--yes"])?;
            let moved = UNIX_EPOCH.elapsed()?.as_secs_f64();
            let has_saved = |node: &Node| node.metric("meridian_snapshot_timestamp_seconds").is_ok_and(|at| at > moved);
            until("the new owner has saved", || Ok(region.nodes.iter().any(has_saved).then_some(())))?;
            restart_all(&mut lab.regions[0], kill)?;
            keys.until_held(&lab.regions[0])
        },
    );
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn linked_region_serves_its_snapshots_only_after_they_have_caught_up() {
    with_lab(&LINKED, |lab| {
        run(second(lab), "MSET {1}deleted 1 {1}kept 1")?;
        lab.until_caught_up()?;
        lab.wan.partition(&["a"])?;
        run(first(lab), "SET {1}unsent 1")?;
        run(second(lab), "DEL {1}deleted")?;
        let waiting = restart_cut_off(lab)?;
        for command in ["GET {1}deleted", "READONLY; GET {1}deleted", "KEYS *", "SCAN 0", "RANDOMKEY"] {
            for node in &lab.regions[0].nodes {
                let reply = format!("{:?}", run(node, command));
                ensure!(!reply.contains("deleted\"") && !reply.contains("\"1\""), "{command} is answered: {reply}");
            }
        }
        lab.wan.heal()?;
        let all = ["MGET", "{1}deleted", "{1}kept", "{1}unsent"];
        let node = &lab.regions[0].nodes[waiting];
        let found: Vec<Option<u8>> = until("the primary serves", || node.run(&all).map(Some))?;
        // On a slow machine the wait may end before the link is up.
        let is_kept = has_logged(node, "the snapshot is kept")?;
        ensure!(found[0].is_none() && (is_kept || found[1..] == [Some(1); 2]), "{found:?}");
        second(lab).until_result(&all, &[None, Some(1), Some(1)])
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_that_is_cut_off_starts_again_without_its_snapshots() {
    with_lab(&LINKED, |lab| {
        run(second(lab), "MSET {1}deleted 1 {1}kept 1")?;
        lab.until_caught_up()?;
        lab.wan.partition(&["a"])?;
        run(second(lab), "DEL {1}deleted")?;
        let waiting = restart_cut_off(lab)?;
        let region = &mut lab.regions[0];
        let found = until("the region serves", || has(primary(region)?, "{1}deleted").map(Some))?;
        ensure!(!found && region.nodes[waiting].metric("meridian_snapshots_kept")? == 1.0, "the snapshot is served");
        let replica = &mut region.nodes[1 - waiting];
        for _ in 0..2 {
            let keys = until("the replica serves", || replica.run::<u64>(&["DBSIZE"]).map(Some))?;
            ensure!(keys == 0, "the replica has kept {keys} keys");
            stop_and_start(replica)?;
        }
        lab.wan.heal()?;
        primary(&lab.regions[0])?.until_result(&["MGET", "{1}deleted", "{1}kept"], &[None, Some(1)])
    });
}

/// Restarts the first region while it is cut off. Returns the place of the primary that waits for the other region.
fn restart_cut_off(lab: &mut Lab) -> Result<usize> {
    let region = &mut lab.regions[0];
    restart_all(region, terminate)?;
    let waits = |node: &Node| has_logged(node, "clients wait until").unwrap_or(false);
    until("the primary waits", || Ok(region.nodes.iter().position(waits)))
}

fn restart_all(region: &mut Region, end: fn(u32) -> Result<()>) -> Result<()> {
    region.nodes.iter().try_for_each(|node| end(node.pid))?;
    region.nodes.iter_mut().try_for_each(Node::until_gone)?;
    region.nodes.iter_mut().try_for_each(Node::launch)
}

/// Waits for the primary of a region with one shard.
fn primary(region: &Region) -> Result<&Node> {
    let serves = |node: &&Node| node.run::<u8>(&["EXISTS", "any"]).is_ok();
    until("a primary serves", || region.nodes.iter().find(serves).context("none does").map(Some))
}

fn until_all_have(region: &Region, expected: &[redis::Value]) -> Result<()> {
    region.nodes.iter().try_for_each(|node| {
        let reads = format!("READONLY; {}", per_key(READS));
        until(&format!("{} has all keys", node.name), || Ok((run(node, &reads)?[1..] == *expected).then_some(())))
    })
}

/// Replaces the command with keys of several slots.
fn per_key(commands: &str) -> String {
    commands.replace("MGET flushed string ends counter deleted", "GET flushed; GET string; GET counter; GET deleted")
}
