//! A node with a wrong clock refuses writes, says why, and accepts them again once its clock is right.
//!
//! A primary hands over, restarts with a wrong clock, and becomes the primary again. It then refuses writes but still
//! answers reads, until its clock is corrected. Other regions hold the links of a region whose clock is ahead.

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    Lab, Node, Region, fail_over, key_of, members, of_one_node, read_json, until, until_follows, with_lab,
};
use serde_json::Value;

const CLUSTER: &[&str] = &["--regions=us-east", "--primaries=2", "--replicas=1"];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn node_with_a_wrong_clock_refuses_writes_until_it_agrees() {
    with_lab(CLUSTER, |lab| {
        let members = members(&lab.regions[0])?;
        let replica = members.iter().find(|member| !member.is_primary).context("there is no replica")?;
        let primary = members.iter().find(|member| replica.follows.as_ref() == Some(&member.id));
        let primary = primary.context("the replica follows no member")?.clone();
        let place = lab.regions[0].place(&replica.addr);
        for (offset, is_off) in [("-2s", true), ("0s", false)] {
            let region = &mut lab.regions[0];
            let epoch = cluster_status(&region.nodes[place])?["epoch"].as_u64();
            region.nodes[place].set_clock_offset(offset)?;
            region.nodes[place].kill()?;
            region.nodes[place].restart()?;
            until_follows(&region.nodes[place])?;
            let node = &region.nodes[place];
            until(&format!("{} has compared clocks", node.name), || {
                let status = cluster_status(node)?;
                let known = status["clock_offsets"].as_array().map_or(0, Vec::len);
                // A failover is undone if it comes before the map has the restart.
                let is_in_map = status["epoch"].as_u64() > epoch;
                Ok((is_in_map && known == 3 && status["clock_outvoted"] == is_off).then_some(()))
            })?;
            check_as_primary(lab, place, &primary.addr, is_off)?;
        }
        Ok(())
    });
}

#[test]
fn a_clock_that_is_ahead_holds_only_the_links_of_its_own_region() {
    with_lab(&of_one_node(&["--wan=none"]), |lab| {
        // All clocks agree at first, because the lab would not start otherwise. Then one region restarts with a wrong
        // clock.
        lab.regions[0].set_clock_offset("5s")?;
        lab.regions[0].kill()?;
        lab.regions[0].restart()?;
        let lab: &Lab = lab;
        let [us, eu, ap] = ["us-east", "eu-west", "ap-south"].map(|name| lab.region(name));
        us.run::<()>(&["SET", "key", "from the future"])?;
        until("eu-west holds the link", || {
            let status = eu.status()?;
            Ok(status.links.incoming.iter().any(|link| link.from == "us-east" && link.state == "held").then_some(()))
        })?;
        eu.run::<()>(&["SET", "key", "now"])?;
        ap.until_result(&["GET", "key"], &Some("now".to_owned()))?;
        ensure!(eu.run::<Option<String>>(&["GET", "key"])?.as_deref() == Some("now"), "a held record was applied");
        Ok(())
    });
}

/// Makes the node the primary, checks whether it accepts writes, and hands back to the former primary.
fn check_as_primary(lab: &Lab, place: usize, former: &str, is_off: bool) -> Result<()> {
    let region = &lab.regions[0];
    let (node, former) = (&region.nodes[place], &region.nodes[region.place(former)]);
    fail_over(lab, region, node)?;
    let key = key_of(&members(region)?[index_of(region, node)?], "clock")?;
    let answer = until("the new primary has a lease", || {
        let answer = node.run::<()>(&["SET", &key, "v"]);
        let text = answer.as_ref().err().map(|error| format!("{error:#}"));
        let is_early = |text: &String| text.contains("The cluster is down") || text.contains("being handed over");
        ensure!(!text.as_ref().is_some_and(is_early), "the node says {text:?}");
        Ok(Some(text))
    })?;
    node.run::<Option<String>>(&["GET", &key])?;
    let gauge = node.metric("meridian_cluster_clock_outvoted")?;
    match answer {
        Some(why) if is_off => ensure!(why.contains("disagrees with most of its region"), "the node says {why}"),
        answer => ensure!(answer.is_none() && !is_off, "the node answered {answer:?}"),
    }
    ensure!((gauge - f64::from(u8::from(is_off))).abs() < f64::EPSILON, "the gauge is {gauge}");
    until_follows(former)?;
    fail_over(lab, region, former)?;
    until_follows(node)
}

fn index_of(region: &Region, node: &Node) -> Result<usize> {
    members(region)?.iter().position(|member| member.addr == node.addr).context("the node is not in the cluster")
}

fn cluster_status(node: &Node) -> Result<Value> {
    let status: Value = read_json(&format!("http://{}/status", node.admin))?;
    Ok(status["cluster"].clone())
}
