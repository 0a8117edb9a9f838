//! A region that was down as a whole recovers by itself.
//!
//! All its nodes end, by a signal or a power cut, and restart in any order. Their keys are gone, because they are a
//! cache. But the members of the cluster, the owners of the slots and the primary of each replica are on their disks,
//! so no operator has to repair the region. Its functions are on the disks too.

use std::{fs, ops::RangeInclusive};

use anyhow::{Result, ensure};
use meridian_tests::{
    Client, ListedNode, Region, Seed, key_of, members, terminate, until, until_follows, until_gone, with_lab,
};
use rand::{SeedableRng, seq::SliceRandom};
use rand_pcg::Pcg64Mcg;

const CLUSTER: &[&str] = &["--regions=us-east", "--primaries=2", "--replicas=1"];
const EPOCH: &str = "meridian_cluster_epoch";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_that_was_terminated_recovers_its_cluster_map() {
    // A primary may still hand over while the others end.
    comes_back(terminate_all, false);
}

#[test]
fn region_that_was_killed_recovers_its_cluster_map() {
    comes_back(|region| region.nodes.iter_mut().try_for_each(|node| node.kill()), true);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn functions_reach_every_node_and_outlast_a_restart_of_all() {
    const CODE: &str = "#!lua name=lib\n\
        redis.register_function{function_name='seven', callback=function() return 7 end, flags={'no-writes'}}";
    let until_all_know = |region: &Region| {
        let mut call = redis::pipe();
        call.cmd("READONLY").ignore().cmd("FCALL_RO").arg("seven").arg(0);
        region.nodes.iter().try_for_each(|node| {
            let what = format!("{} knows the function", node.name);
            until(&what, || Ok((call.query::<(i64,)>(&mut node.connect()?)? == (7,)).then_some(())))
        })
    };
    with_lab(CLUSTER, |lab| {
        let region = &mut lab.regions[0];
        ensure!(region.primaries()?[0].run::<String>(&["FUNCTION", "LOAD", CODE])? == "lib");
        until_all_know(region)?;
        terminate_all(region)?;
        // This node gets the library from the others.
        fs::remove_file(region.nodes[0].state_dir().join("libraries"))?;
        region.nodes.iter_mut().try_for_each(|node| node.launch())?;
        until_all_know(region)
    });
}

fn terminate_all(region: &mut Region) -> Result<()> {
    region.nodes.iter().try_for_each(|node| terminate(node.pid))?;
    region.nodes.iter().try_for_each(|node| until_gone(node.pid))
}

fn comes_back(end: impl Fn(&mut Region) -> Result<()>, keeps_roles: bool) {
    with_lab(CLUSTER, |lab| {
        let seed = Seed::choose()?;
        seed.announce("region_restart");
        let mut random = Pcg64Mcg::seed_from_u64(seed.0);
        let region = &mut lab.regions[0];
        let before = members(region)?;
        ensure!(before.len() == 4, "the region has {before:?}");
        let epoch = region.metric(EPOCH)?;
        end(region)?;
        let mut order: Vec<_> = (0..region.nodes.len()).collect();
        order.shuffle(&mut random);
        order.iter().try_for_each(|&place| region.nodes[place].launch())?;
        let region: &Region = region;
        for node in &region.nodes {
            until(&format!("{} knows the former members and slots", node.name), || {
                let after = members(node)?;
                let is_same = shards(&after) == shards(&before) && (!keeps_roles || layout(&after) == layout(&before));
                ensure!(is_same, "it knows {after:?} instead of {before:?}");
                ensure!(!after.iter().any(|member| member.has_failed), "it knows {after:?}");
                Ok(Some(()))
            })?;
        }
        for former in before.iter().filter(|member| member.is_primary) {
            let (key, mut client) = (key_of(former, "key")?, Client::new(region.addresses()));
            until(&format!("the shard of {} accepts writes", former.addr), || {
                client.run::<()>(&key, redis::cmd("SET").arg(&key).arg("again"))?;
                ensure!(!keeps_roles || client.last_node() == former.addr, "{} accepted it", client.last_node());
                Ok(Some(()))
            })?;
        }
        let after = members(region)?;
        let mut replicas = after.iter().filter(|member| !member.is_primary);
        replicas.try_for_each(|replica| until_follows(&region.nodes[region.place(&replica.addr)]))?;
        until("the map has a later epoch", || Ok((region.metric(EPOCH)? > epoch).then_some(())))
    });
}

/// Returns the members without their health.
fn layout(members: &[ListedNode]) -> Vec<ListedNode> {
    members.iter().map(|member| ListedNode { has_failed: false, ..member.clone() }).collect()
}

/// Returns the id of each member, with the slots of its shard.
fn shards(members: &[ListedNode]) -> Vec<(&str, &[RangeInclusive<u16>])> {
    let primary = |of: &ListedNode| members.iter().find(|member| member.id == *of.follows.as_ref().unwrap_or(&of.id));
    members.iter().map(|member| (&*member.id, primary(member).map_or(&[][..], |primary| &primary.slots))).collect()
}
