//! Users in a region of several nodes.

use std::fs;

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    Lab, Region, Release, key_of, members, operate, until, until_members, with_lab, with_released_lab,
};
use sim_wan::free_address;

use super::{TWO_SHARDS, Wire};

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn users_reach_every_node_and_outlast_a_crash_of_all() {
    with_lab(&["--regions=us-east", "--primaries=1", "--replicas=2"], |lab| {
        let region = &mut lab.regions[0];
        let mut admin = Wire::connect(&region.nodes[1].addr)?;
        admin.gives("ACL SETUSER app on >old +@connection", "OK")?;
        admin.gives("ACL SETUSER gone on >pw", "OK")?;
        until_all_give(region, "AUTH gone pw", "OK")?;

        let mut client = Wire::log_in(&region.nodes[0].addr, "gone pw")?;
        region.nodes[2].kill()?;
        admin.gives("ACL DELUSER gone", "1")?;
        client.until_closed()?;
        // As tools for Redis Cluster do it.
        for node in &region.nodes[..2] {
            Wire::connect(&node.addr)?.gives("ACL SETUSER app >new <old", "OK")?;
            until("the first node has told the other", || Ok(Wire::log_in(&region.nodes[1].addr, "app new").ok()))?;
        }

        region.nodes[..2].iter_mut().try_for_each(|node| node.kill())?;
        region.nodes.iter_mut().try_for_each(|node| node.launch())?;
        until_all_give(region, "AUTH app new", "OK")?;
        until_all_give(region, "AUTH app old", "-WRONGPASS")?;
        until_all_give(region, "AUTH gone pw", "-WRONGPASS")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn new_node_gets_the_users_and_closes_clients_that_came_before_them() {
    with_lab(&["--regions=us-east", "--primaries=1", "--replicas=1"], |lab| {
        let region = &lab.regions[0];
        Wire::connect(&region.addr)?.gives("ACL SETUSER default -keys", "OK")?;
        let (node, bus) = lab.start_new_node(0, "us-east-new")?;
        let mut early = Wire::connect(&node.addr)?;
        early.gives("ACL DRYRUN default KEYS *", "OK")?;
        operate(lab, &region.nodes[0].name, &["add-node", &bus.to_string(), "--yes"])?;
        until_members(region, "the node has joined", |members| members.len() == 3)?;
        early.until_closed()?;
        Wire::connect(&node.addr)?.gives("KEYS *", "-NOPERM")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn proxy_serves_users_without_the_default_user_and_follows_their_changes() {
    with_lab(TWO_SHARDS, |lab| {
        let (proxy, key) = proxy_and_far_key(lab)?;
        let mut admin = Wire::connect(&proxy)?;
        admin.gives(&format!("ACL SETUSER app on >pw ~{key} &news +@all -@dangerous"), "OK")?;
        admin.gives("ACL SETUSER default off", "OK")?;
        until_all_give(&lab.regions[0], "PING", "-NOAUTH")?;
        let mut app = Wire::log_in(&proxy, "app pw")?;
        app.gives("MGET other", "-NOPERM")?;
        app.gives(&format!("EVAL return(redis.call('rpush',KEYS[1],'x')) 1 {key}"), "1")?;
        app.gives(&format!("EVAL return(redis.call('publish','sport','x')) 1 {key}"), "-ERR ACL failure in script")?;
        app.gives(&format!("BLPOP {key} 0"), &format!("{key} x"))?;

        app.send(&[vec!["BLPOP", &key, "0"]])?;
        until("the client waits", || Ok(admin.ask("CLIENT LIST")?.contains("flags=b").then_some(())))?;
        admin.gives("ACL SETUSER app ~more", "OK")?;
        admin.gives(&format!("RPUSH {key} y"), "1")?;
        ensure!(super::text(&app.receive()?) == format!("{key} y"));
        app.send(&[vec!["BLPOP", &key, "0"]])?;
        until("the client waits again", || Ok(admin.ask("CLIENT LIST")?.contains("flags=b").then_some(())))?;
        admin.gives("ACL SETUSER app resetkeys", "OK")?;
        app.until_closed()
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn released_node_runs_no_script_of_a_restricted_user_and_gets_the_users_when_it_is_upgraded() {
    with_released_lab(Release::Second, &TWO_SHARDS[..3], |lab, builds| {
        let proxy = free_address()?.to_string();
        let region = &mut lab.regions[0];
        let far =
            members(region)?.into_iter().find(|member| member.addr != region.addr).context("there is one node")?;
        let (key, file) = (key_of(&far, "key")?, lab.dir.path().join(format!("{}.toml", region.nodes[0].name)));
        let mut config: toml::Table = fs::read_to_string(&file)?.parse()?;
        config["cluster"].as_table_mut().context("no cluster")?.insert("proxy".to_owned(), proxy.as_str().into());
        fs::write(&file, toml::to_string(&config)?)?;
        builds.new.replace(&mut region.nodes[0])?;

        Wire::connect(&proxy)?.gives("ACL SETUSER app on >pw ~key* +@all", "OK")?;
        let (mut app, script) =
            (Wire::log_in(&proxy, "app pw")?, format!("EVAL return(redis.call('incr',KEYS[1])) 1 {key}"));
        app.gives(&script, "-ERR unknown command")?;
        app.gives(&format!("INCR {key}"), "1")?;

        builds.new.replace(&mut region.nodes[1])?;
        until_all_give(region, "AUTH app pw", "OK")?;
        until("the script runs", || Ok(app.ask(&script)?.parse::<u64>().ok())).map(drop)
    });
}

/// Returns the proxy port of the first node, and a key of another one.
fn proxy_and_far_key(lab: &Lab) -> Result<(String, String)> {
    let region = &lab.regions[0];
    let other = members(region)?.into_iter().find(|member| member.addr != region.addr);
    Ok((lab.proxy_of(region)?, key_of(&other.context("there is one node")?, "key")?))
}

/// Waits until a new connection to each node gets this reply.
fn until_all_give(region: &Region, request: &str, start: &str) -> Result<()> {
    let gives = |address: &str| Wire::connect(address)?.gives(request, start).map(Some);
    region.nodes.iter().try_for_each(|node| until(&format!("{} knows the change", node.name), || gives(&node.addr)))
}
