//! Disk failures that affect a region's Raft group: slow disks, and a disk that has lost its node's votes.
//!
//! On a slow disk every durable write takes long: votes, the Raft log, and clock marks. This delays the decisions of
//! the region. It must not leave the region without a leader or keep a node from ending, and a region that grew on slow
//! disks must not depend on its first node forever. The tests print how long things took, but do not assert it.

use std::{fs, time::Instant};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Client, Lab, Node, members, note, operate, until, until_follows, until_members, with_lab};

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_on_slow_disks_replaces_a_primary_that_dies() {
    let lab = ["--regions=us-east", "--primaries=1", "--replicas=2", "--node-set=node.disk_delay=400ms"];
    with_lab(&lab, |lab| {
        let region = &mut lab.regions[0];
        for replica in &region.nodes[1..] {
            until_follows(replica)?;
        }
        region.client().run::<()>("key", redis::cmd("SET").arg("key").arg("before"))?;
        let killed = Instant::now();
        region.nodes[0].kill()?;
        until_written(&region.nodes[1..])?;
        note(&format!("killed; writes were accepted again after {:?}", killed.elapsed()));
        for node in &mut region.nodes[1..] {
            let told = Instant::now();
            node.terminate()?;
            note(&format!("{} ended {:?} after SIGTERM", node.name, told.elapsed()));
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_that_grew_on_slow_disks_survives_the_loss_of_its_first_node() {
    // The new nodes use the certificates of the lab's region, but form a cluster of their own.
    with_lab(&["--regions=us-east", "--primaries=1", "--replicas=1"], |lab| {
        let (mut first, bus) = lab.start_new_node(0, "first")?;
        operate(lab, &first.name, &["create", &bus.to_string(), "--yes"])?;
        let primary =
            until_members(&first, "the first node has founded a cluster", |members| members.len() == 1)?[0].id.clone();
        let mut newcomers = Vec::new();
        for name in ["second", "third"] {
            let (mut node, bus) = lab.start_new_node(0, name)?;
            node.terminate()?;
            set_disk_delay(lab, &node, "4500ms")?;
            node.restart()?;
            operate(lab, &first.name, &["add-node", &bus.to_string(), "--replica-of", &primary, "--yes"])?;
            newcomers.push(node);
        }
        // During this change both sets of voters must agree: the first node alone, and all three nodes.
        until_logged(lab, "first.", "the change of the voters is not finished")?;
        for node in &mut newcomers {
            node.kill()?;
            set_disk_delay(lab, node, "0s")?;
            node.restart()?;
            until_follows(node)?;
        }
        until_logged(lab, "first.", "voters=3")?;
        let killed = Instant::now();
        first.kill()?;
        until_written(&newcomers)?;
        note(&format!("killed; writes were accepted again after {:?}", killed.elapsed()));
        Ok(())
    });
}

#[test]
fn node_that_lost_its_votes_joins_as_a_new_voter() {
    with_lab(&["--regions=us-east", "--primaries=1", "--replicas=2"], |lab| {
        let region = &mut lab.regions[0];
        let before = members(region)?;
        for node in &mut region.nodes {
            node.kill()?;
        }
        let forgetful = region.nodes[1].addr.clone();
        let state = lab.dir.path().join(format!("{}.state", region.nodes[1].name));
        ensure!(state.join("node-id").exists(), "the node has no id file");
        fs::write(state.join("raft.redb"), "")?;
        for place in [1, 2, 0] {
            region.nodes[place].launch()?;
        }
        let is_new = |member: &meridian_tests::ListedNode| {
            member.addr == forgetful && !member.has_failed && before.iter().all(|former| former.id != member.id)
        };
        until_members(&region.nodes[2], "the node without its votes has a new id", |members| {
            members.len() == before.len() && members.iter().any(is_new)
        })?;
        until_written(&region.nodes)?;
        until_logged(lab, ".restarted.", "voters=3")?;
        // Two of three voters decide, and the new one is among them.
        lab.regions[0].nodes[2].kill()?;
        until_written(&lab.regions[0].nodes[..2])
    });
}

/// Waits until one of these nodes accepts a write.
fn until_written(nodes: &[Node]) -> Result<()> {
    let mut client = Client::new(nodes.iter().map(|node| node.addr.clone()));
    until("a write is accepted", || Ok(Some(client.run::<()>("key", redis::cmd("SET").arg("key").arg("after"))?)))
}

/// Waits until a log with `name` in its file name has this text. The lab's own region logs the same lines.
fn until_logged(lab: &Lab, name: &str, text: &str) -> Result<()> {
    until(&format!("a log has {text:?}"), || {
        for file in fs::read_dir(lab.dir.path())? {
            let path = file?.path();
            if path.extension().is_some_and(|extension| extension == "log")
                && path.file_name().is_some_and(|file| file.to_string_lossy().contains(name))
                && String::from_utf8_lossy(&fs::read(&path)?).contains(text)
            {
                return Ok(Some(()));
            }
        }
        Ok(None)
    })
}

/// Sets in the node's configuration file how much longer durable writes take. It takes effect at the next start.
fn set_disk_delay(lab: &Lab, node: &Node, delay: &str) -> Result<()> {
    let file = lab.dir.path().join(format!("{}.toml", node.name));
    let mut config: toml::Table = fs::read_to_string(&file)?.parse()?;
    let section =
        config.get_mut("node").and_then(toml::Value::as_table_mut).context("the file has no section `node`")?;
    section.insert("disk_delay".to_owned(), delay.into());
    Ok(fs::write(&file, toml::to_string(&config)?)?)
}
