//! A cluster grows and shrinks under load, and its clients see only redirections.
//!
//! A third primary is added, gets its share of the slots, gives them back and leaves. Meanwhile writers count up, and a
//! reader checks that no value goes back. No node dies, so every acknowledged write is promised. After each step
//! `redis-cli --cluster` finds no problem. Slots that leave a shard and return must also return to its replicas.

use std::{env, io, process::Command};

use anyhow::{Context, Result, bail, ensure};
use meridian_tests::{
    Lab, ListedNode, Load, Node, Promise, Region, check_redirections_alone, note, operate, until_members, with_lab,
};

const CLUSTER: &[&str] = &["--regions=us-east", "--primaries=2", "--replicas=1"];
const WRITERS: usize = 2;
const KEYS_EACH: usize = 200;
/// How many writes are promised before and after each step.
const PROMISED: u64 = 1_000;
/// The number of slots.
const SLOTS: usize = 16_384;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn primary_is_added_and_removed_under_load_without_losing_a_write() {
    with_lab(CLUSTER, |lab| {
        let lab: &Lab = lab;
        let (region, load) = loaded(lab)?;
        let name = &region.nodes[0].name;

        let (newcomer, bus) = lab.start_new_node(0, "us-east-5")?;
        operate(lab, name, &["add-node", &bus.to_string(), "--yes"])?;
        note(&operate(lab, name, &["rebalance", "--yes"])?);
        load.until_promised(PROMISED)?;
        let with_three = until_members(region, "each of three primaries has a third", |members| {
            let shares: Vec<_> = members.iter().filter(|member| member.is_primary).map(slots).collect();
            shares.len() == 3 && shares.iter().all(|share| share.abs_diff(SLOTS / 3) <= SLOTS / 50)
        })?;
        until_all_agree(region.nodes.iter().chain([&newcomer]), &with_three)?;
        check_with_redis_cli(region)?;

        let added = with_three
            .iter()
            .find(|member| member.addr == newcomer.addr)
            .context("the new node is not in the cluster")?;
        note(&operate(lab, name, &["remove-node", &added.id, "--yes"])?);
        load.until_promised(PROMISED)?;
        let with_two = until_members(region, "two primaries have all slots", |members| {
            members.len() == 4 && members.iter().map(slots).sum::<usize>() == SLOTS
        })?;
        until_all_agree(region.nodes.iter(), &with_two)?;
        check_with_redis_cli(region)?;

        let written = load.finish()?;
        note(&format!("{} promised; {:?}", written.promised(), written.errors));
        written.check()?;
        ensure!(written.lost == 0 && written.refused == 0, "{} lost, {} refused", written.lost, written.refused);
        check_redirections_alone(&written.errors)?;
        let held = held_by_primaries(region, &with_two)?;
        ensure!(held == WRITERS * KEYS_EACH, "the primaries have {held} keys of {}", WRITERS * KEYS_EACH);
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn slots_that_return_to_a_shard_also_return_to_its_replica() {
    with_lab(CLUSTER, |lab| {
        let lab: &Lab = lab;
        let (region, load) = loaded(lab)?;
        let name = &region.nodes[0].name;
        // No writes follow from here on, so no later write can hide a record that a replica is missing.
        let written = load.finish()?;

        let founded = until_members(region, "there are two primaries", |members| members.len() == 4)?;
        // Weights stay in effect: first nearly all slots go to one shard, then half to each, then nearly all to the
        // other.
        for (weights, most) in [("0=1", SLOTS * 99 / 100), ("1=1", SLOTS / 2), ("0=100", SLOTS * 99 / 100)] {
            note(&operate(lab, name, &["rebalance", "--weight", weights, "--yes"])?);
            until_members(region, "all slots have moved", |members| {
                let shares = || members.iter().filter(|member| member.is_primary).map(slots);
                shares().sum::<usize>() == SLOTS
                    && shares().max().is_some_and(|share| share.abs_diff(most) <= SLOTS / 50)
            })?;
        }
        written.check()?;
        for replica in founded.iter().filter(|member| !member.is_primary) {
            operate(lab, name, &["failover", &replica.id, "--yes"])?;
            until_members(region, "the replica is the primary", |members| {
                members.iter().any(|member| member.id == replica.id && member.is_primary)
            })?;
        }
        written.check()
    });
}

/// Returns the region of a lab, and starts a load on it.
fn loaded(lab: &Lab) -> Result<(&Region, Load)> {
    let region = &lab.regions[0];
    let load = Load::start(&region.addresses(), "key", WRITERS, KEYS_EACH, Promise::Acknowledged);
    load.until_promised(PROMISED)?;
    Ok((region, load))
}

fn slots(member: &ListedNode) -> usize {
    member.slots.iter().map(|range| range.clone().count()).sum()
}

fn until_all_agree<'a>(nodes: impl Iterator<Item = &'a Node>, expected: &[ListedNode]) -> Result<()> {
    for node in nodes {
        until_members(node, &format!("{} knows the same members", node.name), |members| members == expected)?;
    }
    Ok(())
}

/// Returns how many keys all primaries have together.
fn held_by_primaries(region: &Region, known: &[ListedNode]) -> Result<usize> {
    let primaries = known.iter().filter(|member| member.is_primary);
    primaries.map(|member| region.nodes[region.place(&member.addr)].run::<usize>(&["DBSIZE"])).sum()
}

/// Checks the cluster with `redis-cli --cluster`. If redis-cli is not installed, prints a message, or fails where `CI`
/// is set.
fn check_with_redis_cli(region: &Region) -> Result<()> {
    for (command, words) in [("check", "[OK] All 16384 slots covered."), ("info", "keys in")] {
        let output = match Command::new("redis-cli").args(["--cluster", command, &region.addr]).output() {
            Ok(output) => output,
            Err(error) if error.kind() == io::ErrorKind::NotFound && env::var_os("CI").is_none() => {
                note(
                    "SKIPPED: redis-cli is not installed, so it does not check the cluster (Debian: package \
                     redis-tools)",
                );
                return Ok(());
            }
            Err(error) => bail!("cannot run redis-cli: {error}"),
        };
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(output.status.success() && text.contains(words), "redis-cli --cluster {command}: {text}");
        ensure!(!text.contains("[ERR]") && !text.contains("[WARNING]"), "redis-cli --cluster {command}: {text}");
    }
    Ok(())
}
