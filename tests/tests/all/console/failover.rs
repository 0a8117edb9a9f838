//! Clients choose a region by the availability routes.

use anyhow::{Result, ensure};
use meridian_tests::{Driven, Lab, Node, is_installed, is_missing, of_one_node, program, python, until, with_lab};
use serde_json::json;

use super::curl;

const WITH_LAG: &str = "?extend_check=lag&availability_lag_tolerance_ms=1000";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn redis_py_leaves_a_dead_or_lagging_region_returns_and_works_on_both_sides_of_a_cut() {
    let mut probe = python();
    probe.args(["-c", "import redis.multidb.client"]);
    if is_missing(probe, "redis-py with pybreaker") || !is_installed("curl") {
        return;
    }
    with_lab(&of_one_node(&["--regions=a,b,c"]), |lab| {
        let mut client = multi_client(lab, &["a", "b", "c"])?;
        // These reach only their side of the cut.
        let (mut left, mut right) = (multi_client(lab, &["a"])?, multi_client(lab, &["b", "c"])?);
        client.until("SET key first", "a True")?;

        lab.regions[0].kill()?;
        client.until("SET key second", "b True")?;
        lab.regions[0].restart()?;
        client.until("GET key", "a second")?;

        // The region serves, but receives late what the others exchange at once.
        delay_to(lab, "a", 1_500)?;
        client.until("GET key", "b second")?;
        until_says(lab.region("a"), WITH_LAG, 503, "lags behind b, c")?;
        until_says(lab.region("a"), "", 200, "")?;

        lab.wan.partition(&["a"])?;
        delay_to(lab, "a", 10)?;
        until("the cut is noticed", || {
            let links = lab.region("a").status()?.links;
            Ok((links.incoming.iter().all(|link| !link.up) && links.out.iter().all(|link| !link.up)).then_some(()))
        })?;
        for region in &lab.regions {
            until_says(region, WITH_LAG, 200, "")?;
        }
        left.until("SET left 1", "a True")?;
        right.until("SET right 2", "b True")?;

        lab.wan.heal()?;
        client.until("GET right", "a 2")?;
        right.until("GET left", "b 1")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn any_node_of_a_cluster_answers_for_all_its_shards() {
    if !is_installed("curl") {
        return;
    }
    with_lab(&["--regions=a,b,c", "--primaries=2", "--replicas=0"], |lab| {
        delay_to(lab, "a", 1_500)?;
        for (region, status) in [("a", 503), ("b", 200), ("c", 200)] {
            lab.region(region).nodes.iter().try_for_each(|node| until_says(node, WITH_LAG, status, ""))?;
        }
        lab.regions[1].nodes[1].kill()?;
        until_says(&lab.regions[1].nodes[0], "", 503, "shard 1: its primary does not respond")?;

        let databases = curl(&format!("http://{}/v1/bdbs", lab.region("c").admin), &["-H", "Host: c.example:9443"])?.1;
        ensure!(databases.contains(r#""c.example""#) && databases.contains(r#"["127.0.0.1"]"#), "{databases}");
        until_says(lab.region("c"), "?extend_check=lag&availability_lag_tolerance_ms=soon", 400, "tolerance_ms must")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_that_has_restarted_during_a_cut_is_unavailable_while_it_is_refilled() {
    if !is_installed("curl") {
        return;
    }
    with_lab(&of_one_node(&["--regions=a,b"]), |lab| {
        let fill = "for n = 1, 20000 do redis.call('SET', n, redis.sha1hex(n)) end return 1";
        lab.region("b").run::<u8>(&["EVAL", fill, "0"])?;
        lab.until_caught_up()?;
        lab.wan.partition(&["a"])?;
        lab.regions[0].kill()?;
        lab.regions[0].restart()?;
        until_says(lab.region("a"), "", 200, "")?;

        lab.wan.change("b", "a", &json!({ "rate_mbit": 0.1 }))?;
        lab.wan.heal()?;
        until_says(lab.region("a"), "", 503, "the data of the other regions")?;
        until_says(lab.region("b"), "", 200, "")?;

        lab.wan.change("b", "a", &json!({ "rate_mbit": 1_000 }))?;
        until_says(lab.region("a"), "", 200, "")?;
        ensure!(lab.region("a").run::<u64>(&["DBSIZE"])? == 20_000, "the region is available without all keys");
        Ok(())
    });
}

fn delay_to(lab: &Lab, to: &str, delay_ms: u32) -> Result<()> {
    let mut others = lab.regions.iter().filter(|region| region.name != to);
    others.try_for_each(|from| lab.wan.change(&from.name, to, &json!({ "delay_ms": delay_ms })))
}

fn until_says(node: &Node, query: &str, status: u16, words: &str) -> Result<()> {
    until(&format!("{} says {status} {words}", node.name), || {
        let said = curl(&format!("http://{}/v1/bdbs/1/availability{query}", node.admin), &[])?;
        ensure!(said.0 == status && said.1.contains(words), "it says {said:?}");
        Ok(Some(()))
    })
}

/// Starts redis-py's multi-database client.
fn multi_client(lab: &Lab, regions: &[&str]) -> Result<Driven> {
    let mut command = python();
    command.arg(program("failover/client.py"));
    command.args(regions.iter().map(|name| format!("{name},{},{}", lab.region(name).addr, lab.region(name).admin)));
    Driven::start(&mut command, &lab.dir.path().join(format!("client-{}.log", regions.concat())))
}
