//! A region that was down as a whole recovers by itself.
//!
//! All its nodes end, by a signal or a power cut, and restart in any order. Their keys are gone, because they are a
//! cache. But the members of the cluster, the owners of the slots and the primary of each replica are on their disks,
//! so no operator has to repair the region.

use anyhow::{Result, ensure};
use meridian_tests::{
    Client, ListedNode, Region, Seed, key_of, members, terminate, until, until_follows, until_gone, with_lab,
};
use rand::{SeedableRng, seq::SliceRandom};
use rand_pcg::Pcg64Mcg;

const CLUSTER: &[&str] = &["--regions=us-east", "--primaries=2", "--replicas=1"];

#[test]
fn region_that_was_terminated_recovers_its_cluster_map() {
    comes_back(|region| {
        let pids: Vec<_> = region.nodes.iter().map(|node| node.pid).collect();
        pids.iter().try_for_each(|&pid| terminate(pid))?;
        pids.into_iter().try_for_each(until_gone)
    });
}

#[test]
fn region_that_was_killed_recovers_its_cluster_map() {
    comes_back(|region| region.nodes.iter_mut().try_for_each(|node| node.kill()));
}

fn comes_back(end: impl Fn(&mut Region) -> Result<()>) {
    with_lab(CLUSTER, |lab| {
        let seed = Seed::choose()?;
        seed.announce("region_restart");
        let mut random = Pcg64Mcg::seed_from_u64(seed.0);
        let region = &mut lab.regions[0];
        let before = members(region)?;
        ensure!(before.len() == 4, "the region has {before:?}");
        end(region)?;
        let mut order: Vec<_> = (0..region.nodes.len()).collect();
        order.shuffle(&mut random);
        order.iter().try_for_each(|&place| region.nodes[place].launch())?;
        let region: &Region = region;
        for node in &region.nodes {
            until(&format!("{} knows the former members and slots", node.name), || {
                let after = members(node)?;
                ensure!(layout(&after) == layout(&before), "it knows {after:?} instead of {before:?}");
                ensure!(!after.iter().any(|member| member.has_failed), "it knows {after:?}");
                Ok(Some(()))
            })?;
        }
        for member in &before {
            let node = &region.nodes[region.place(&member.addr)];
            if !member.is_primary {
                until_follows(node)?;
                continue;
            }
            let key = key_of(region, member, "key")?;
            let mut client = Client::new(region.addresses());
            until(&format!("{} accepts writes", node.name), || {
                client.run::<()>(&key, redis::cmd("SET").arg(&key).arg("again"))?;
                ensure!(client.last_node() == member.addr, "{} accepted it instead", client.last_node());
                Ok(Some(()))
            })?;
        }
        Ok(())
    });
}

/// Returns the members without their health.
fn layout(members: &[ListedNode]) -> Vec<ListedNode> {
    members.iter().map(|member| ListedNode { has_failed: false, ..member.clone() }).collect()
}
