//! Regions that lose nodes or whose nodes move: a region of two nodes, a region without a majority, and a region whose
//! nodes all have new addresses.

use std::fs;

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    Client, Lab, Node, members, operate, until, until_follows, until_members, until_status, with_lab,
};

const OF_TWO: [&str; 3] = ["--regions=us-east", "--primaries=1", "--replicas=1"];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_of_two_survives_the_death_of_either() {
    for victim in [0, 1] {
        with_lab(&OF_TWO, |lab| {
            until_follows(&lab.regions[0].nodes[1])?;
            until_status(lab, "any 1 of them")?;
            let region = &mut lab.regions[0];
            region.client().run::<()>("key", redis::cmd("SET").arg("key").arg("before"))?;
            region.nodes[victim].kill()?;
            let other = &region.nodes[1 - victim];
            until_written(std::slice::from_ref(other), "while one is dead")?;
            // With one node dead, nothing depends on the gateway: the other node decides alone.
            until_members(other, "the other node counts as failed", |members| {
                members.iter().any(|member| member.has_failed)
            })?;
            until("the node decides alone", || {
                ensure!(operate(lab, &lab.regions[0].nodes[1 - victim].name, &["status"])?.contains("decides alone"));
                Ok(Some(()))
            })?;
            let region = &mut lab.regions[0];
            region.nodes[victim].restart()?;
            until_follows(&region.nodes[victim])?;
            // Then the same with the other node.
            until_status(lab, "any 1 of them")?;
            let region = &mut lab.regions[0];
            region.nodes[1 - victim].kill()?;
            until_written(std::slice::from_ref(&region.nodes[victim]), "while the other is dead")
        });
    }
}

#[test]
fn dead_node_of_two_can_be_removed() {
    with_lab(&OF_TWO, |lab| {
        until_follows(&lab.regions[0].nodes[1])?;
        until_status(lab, "any 1 of them")?;
        let dead = lab.regions[0].nodes[1].addr.clone();
        let id =
            members(&lab.regions[0].nodes[0])?.into_iter().find(|member| member.addr == dead).context("no member")?.id;
        lab.regions[0].nodes[1].kill()?;
        operate(lab, &lab.regions[0].nodes[0].name, &["remove-node", &id, "--yes"])?;
        until_members(&lab.regions[0].nodes[0], "one node is left", |members| members.len() == 1)?;
        until_written(&lab.regions[0].nodes[..1], "alone")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_continues_without_a_majority_when_its_operator_recovers_it() {
    let lab = ["--regions=us-east", "--primaries=1", "--replicas=2"];
    with_lab(&lab, |lab| {
        for replica in &lab.regions[0].nodes[1..] {
            until_follows(replica)?;
        }
        until_status(lab, "any 1 of them")?;
        let name = lab.regions[0].nodes[2].name.clone();
        let refused = operate(lab, &name, &["recover", "--yes"]).expect_err("the region still has a leader");
        ensure!(format!("{refused:#}").contains("has a leader"), "{refused:#}");
        lab.regions[0].client().run::<()>("kept", redis::cmd("SET").arg("kept").arg("value"))?;
        let region = &mut lab.regions[0];
        until("the replica has the key", || Ok((region.nodes[2].run::<usize>(&["DBSIZE"])? == 1).then_some(())))?;
        region.nodes[0].kill()?;
        region.nodes[1].kill()?;
        let said = operate(lab, &name, &["recover", "--yes"])?;
        ensure!(said.contains("goes on with 1 node"), "{said}");
        let region = &mut lab.regions[0];
        let left = &region.nodes[2];
        until_written(std::slice::from_ref(left), "after the recovery")?;
        ensure!(left.run::<Option<String>>(&["GET", "kept"])?.as_deref() == Some("value"), "a key is lost");
        // One of the lost nodes returns with its old disk. It changes nothing, and can join again once its disk is
        // empty.
        let former = members(left)?;
        region.nodes[0].restart()?;
        until("the returned node is ignored", || Ok(has_logged(lab, "given up for lost runs again")?.then_some(())))?;
        ensure!(members(&lab.regions[0].nodes[2])? == former, "the returned node has changed the cluster");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_recovers_when_the_addresses_of_all_nodes_have_changed() {
    let lab = ["--regions=us-east", "--primaries=1", "--replicas=2"];
    with_lab(&lab, |lab| {
        for replica in &lab.regions[0].nodes[1..] {
            until_follows(replica)?;
        }
        let region = &mut lab.regions[0];
        for node in &mut region.nodes {
            node.kill()?;
        }
        for node in &mut region.nodes {
            let file = lab.dir.path().join(format!("{}.toml", node.name));
            fs::write(&file, fs::read_to_string(&file)?.replace("127.0.0.1:", "127.0.0.2:"))?;
            node.addr = node.addr.replace("127.0.0.1:", "127.0.0.2:");
            node.admin = node.admin.replace("127.0.0.1:", "127.0.0.2:");
        }
        for node in &mut region.nodes {
            node.launch()?;
        }
        until_written(&region.nodes, "at its new place")?;
        for node in &region.nodes {
            until_members(node, "all are known at their new addresses", |members| {
                members.iter().all(|member| member.addr.starts_with("127.0.0.2:") && !member.has_failed)
            })?;
        }
        Ok(())
    });
}

/// Waits until one of these nodes accepts a write.
fn until_written(nodes: &[Node], value: &str) -> Result<()> {
    let mut client = Client::new(nodes.iter().map(|node| node.addr.clone()));
    until(&format!("a write is accepted {value}"), || {
        Ok(Some(client.run::<()>("key", redis::cmd("SET").arg("key").arg(value))?))
    })
}

/// Returns whether a process of the lab has logged this text.
fn has_logged(lab: &Lab, text: &str) -> Result<bool> {
    for file in fs::read_dir(lab.dir.path())? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "log")
            && String::from_utf8_lossy(&fs::read(&path)?).contains(text)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
