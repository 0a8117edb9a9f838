//! What operators do after the first day: zones, settings, backups, and finding out who uses what.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Deployment, Node, of_one_node, operate, operate_regions, until, with_deployment, with_lab};
use redis::{Commands, Connection, cmd};

const STATUS: &str = "meridian cluster status --config meridian/eu-west/node-3/node.toml";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn zone_that_fails_takes_no_shard_and_no_key() {
    with_deployment(8, |deployment| {
        // Without zones, the first and the fourth host would make a shard.
        deployment.follow(
            "meridian config new eu-west=10.0.2.1,10.0.2.2,10.0.2.3,10.0.2.4,10.0.2.5,10.0.2.6 \
             --zone a=10.0.2.1,10.0.2.4 --zone b=10.0.2.2,10.0.2.5 --zone c=10.0.2.3,10.0.2.6",
        )?;
        let is_safe = format!("{STATUS} | grep -E 'in zone|if zone|no zone'");
        deployment.until_says(&is_safe, 1, &[])?;
        let mut client = proxy(deployment, "10.0.2.3")?;
        ensure!(cmd("INFO").arg("server").query::<String>(&mut client)?.contains("availability_zone:c\r\n"));
        let written: BTreeMap<_, _> = (0..300).map(|number| (format!("key:{number}"), number.to_string())).collect();
        cmd("MSET").arg(&written).exec(&mut client)?;
        ensure!(cmd("WAIT").arg(1).arg(0).query::<u32>(&mut client)? == 1);

        deployment.kill(&["eu-west/node-1", "eu-west/node-4", "eu-west/gateway-1"])?;
        deployment.until_says(STATUS, 0, &["failed", "All working copies of shard"])?;
        until_holds(deployment, &written)?;

        deployment.follow("meridian config replace-node 10.0.2.1 10.0.2.7 --zone d=10.0.2.7")?;
        deployment.follow("meridian config replace-node 10.0.2.4 10.0.2.8 --zone d=10.0.2.8")?;
        deployment.until_says(&is_safe, 1, &[])?;
        deployment.kill(&["eu-west/node-2", "eu-west/node-5", "eu-west/gateway-2"])?;
        deployment.until_says(STATUS, 0, &["failed"])?;
        until_holds(deployment, &written)
    });
}

#[test]
fn setting_holds_on_nodes_that_restart_were_away_or_are_new_until_it_is_removed() {
    with_lab(&["--regions=a", "--primaries=1", "--replicas=2", "--node-set=memory.maxmemory=300MiB"], |lab| {
        let has = |node: &Node, bytes: u64| {
            node.until_result(&["CONFIG", "GET", "maxmemory"], &("maxmemory".to_owned(), bytes))
        };
        lab.regions[0].nodes[2].terminate()?;
        operate_regions(&lab.regions, &["set", "maxmemory=200mb", "notify_keyspace_events=Ex", "--yes"])?;
        for wrong in ["maxmemory=much", "maxmemory=8"] {
            ensure!(operate_regions(&lab.regions, &["set", wrong, "--yes"]).is_err(), "{wrong}");
        }
        operate_regions(&lab.regions, &["set", "busy-reply-threshold=88", "--yes"])?;
        operate_regions(&lab.regions, &["set", "--unset", "lua-time-limit", "--yes"])?;
        lab.regions[0].nodes[2].restart()?;
        has(&lab.regions[0].nodes[2], 200 << 20)?;

        lab.regions[0].nodes.iter_mut().try_for_each(Node::kill)?;
        lab.regions[0].nodes.iter_mut().try_for_each(Node::launch)?;
        let (new, bus) = lab.start_new_node(0, "new")?;
        let first = &lab.regions[0].nodes[0];
        let joining = ["add-node", &bus.to_string(), "--replica-of", &first.addr, "--yes"];
        until("the node has joined", || operate(lab, &first.name, &joining).map(Some))?;
        let all = || lab.regions[0].nodes.iter().chain([&new]);
        all().try_for_each(|node| has(node, 200 << 20))?;

        let listed = operate_regions(&lab.regions, &["set", "--unset", "maxmemory", "--yes"])?;
        ensure!(listed.ends_with("a: notify-keyspace-events=Ex\n"), "{listed}");
        all().try_for_each(|node| has(node, 300 << 20))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn backup_of_the_manual_restores_what_is_missing_and_then_everything_in_both_regions() {
    let page = include_str!("../../../docs/backup.md").split("```shell\n").filter_map(|part| part.split_once("```"));
    let [login, export, missing, everything] = page.map(|(code, _)| code).collect::<Vec<_>>()[..] else {
        panic!("the page has four examples")
    };
    with_deployment(7, |deployment| {
        deployment.follow("meridian config new us-east=10.0.1.1 eu-west=10.0.2.1,10.0.2.2,10.0.2.3,10.0.2.4")?;
        let (mut far, mut near) = (deployment.connect("us-east", "10.0.1.1")?, proxy(deployment, "10.0.2.3")?);
        let saved: BTreeMap<_, _> = (0..2_000).map(|number| (format!("key:{number}"), number.to_string())).collect();
        cmd("MSET").arg(&saved).exec(&mut far)?;
        far.hset_multiple::<_, _, _, ()>("hash", &[("kept", 1), ("removed", 2)])?;
        far.expire::<_, ()>("hash", 10_000)?;
        until_holds(deployment, &saved)?;
        until("the hash has arrived", || Ok((near.ttl::<_, i64>("hash")? > 0).then_some(())))?;
        deployment.run(&format!("{login}{export}"))?;

        let mut later = saved.clone();
        later.extend([("key:1", "changed"), ("key:new", "added")].map(|(key, value)| (key.into(), value.into())));
        cmd("MSET").arg(&later).exec(&mut far)?;
        far.hdel::<_, _, ()>("hash", "removed")?;
        far.del::<_, ()>(Vec::from_iter((1_000..2_000).map(|number| format!("key:{number}"))))?;
        ensure!(cmd("REGION").arg(&["WAIT", "1", "0"]).query::<u32>(&mut far)? == 1);
        let said = deployment.run(&format!("{login}{missing}"))?;
        ensure!(said.contains("copied 1,000 of 2,001 keys; 1,001 were there already"), "{said}");
        for (expected, fields) in [(&later, &["kept"][..]), (&saved, &["kept", "removed"])] {
            if expected == &saved {
                deployment.run(&format!("{login}{everything}"))?;
            }
            for client in [&mut near, &mut far] {
                until("the region has these keys", || {
                    let held: BTreeSet<String> = client.hkeys("hash")?;
                    Ok((contents(client)? == *expected && held.iter().eq(fields)).then_some(()))
                })?;
                ensure!(client.ttl::<_, i64>("hash")? > 9_000);
            }
        }
        Ok(())
    });
}

#[test]
fn metrics_say_which_prefix_has_the_keys_the_memory_the_misses_and_the_writes() {
    with_lab(&of_one_node(&["--regions=a,b"]), |lab| {
        let (node, mut fill, mut work) = (lab.region("a"), redis::pipe(), redis::pipe());
        for number in 0..10_000 {
            fill.set(format!("small:{number}"), 1).set(format!("small:{number}:more"), 1);
            fill.set(format!("large:{number}"), "v".repeat(1_000)).set(format!("user{number}:cart"), 1);
            work.get(format!("small:{number}")).get(format!("large:none:{number}")).set("large:0", "v".repeat(1_000));
        }
        fill.exec(&mut node.connect()?)?;
        until("the figures are right", || {
            work.exec(&mut node.connect()?)?;
            let text = meridian_tests::read_text(&format!("http://{}/metrics", node.admin))?;
            let of = |name: &str, prefix: &str| -> Result<f64> {
                let start = format!("meridian_prefix_{name}{{prefix=\"{prefix}\"}} ");
                Ok(text.lines().find_map(|line| line.strip_prefix(&start)).context(start.clone())?.parse()?)
            };
            let keys = [of("keys", "small:")?, of("keys", "large:")?, of("keys", "other")?];
            ensure!(keys.iter().zip([2e4, 1e4, 1e4]).all(|(seen, all)| (seen / all - 1.0).abs() < 0.1), "{keys:?}");
            ensure!((0.9e7..1.3e7).contains(&of("memory_bytes", "large:")?) && of("memory_bytes", "small:")? < 2e6);
            ensure!(of("hits_total", "small:")? > 0.0 && of("misses_total", "small:")? == 0.0);
            ensure!(of("misses_total", "large:")? > 0.0 && of("hits_total", "large:")? == 0.0);
            ensure!(of("link_bytes_total", "large:")? > 5.0 * of("link_bytes_total", "small:")?);
            ensure!(!text.contains("prefix=\"user"), "a single key is named");
            Ok(Some(()))
        })
    });
}

fn proxy(deployment: &Deployment, host: &str) -> Result<Connection> {
    Ok(redis::Client::open(deployment.url("eu-west", host)?.replace(":6379", ":6479"))?.get_connection()?)
}

fn until_holds(deployment: &Deployment, expected: &BTreeMap<String, String>) -> Result<()> {
    until("eu-west has all keys", || Ok((contents(&mut proxy(deployment, "10.0.2.3")?)? == *expected).then_some(())))
}

fn contents(client: &mut Connection) -> Result<BTreeMap<String, String>> {
    let keys: Vec<String> = client.keys("key:*")?;
    let values: Vec<String> = cmd("MGET").arg(&keys).query(client)?;
    Ok(keys.into_iter().zip(values).collect())
}
