//! A script that holds its keys for seconds costs no lease, runs to its end, and is never kept in part.

use std::{
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    DEADLINE, Frozen, Node, Region, key_of, members, operate, read_json, terminate, until, until_feeds, until_gone,
    with_lab,
};
use redis::{Connection, RedisResult};
use serde_json::Value;

const CLUSTER: &[&str] = &["--regions=us-east", "--primaries=1", "--replicas=2"];

/// Sets one key, runs until a client has sent ECHO, and sets another.
const SCRIPT: &str = "redis.call('SET', ARGV[1], 'new') \
    repeat for _ = 1, 1e6 do end until string.find(redis.call('INFO', 'commandstats'), 'cmdstat_echo') \
    redis.call('SET', ARGV[2], 'new') return 'done'";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn long_script_costs_no_lease_and_reaches_replicas_and_regions_whole() {
    with_lab(&["--regions=us-east,eu-west", "--wan=none", "--primaries=1", "--replicas=2"], |lab| {
        let region = &lab.regions[0];
        let ready = format!("http://{}/health/ready", region.admin);
        until("the primary is ready", || read_json::<Value>(&ready).map(Some))?;
        let (before, origin, mut other) = (members(region)?, region.status()?.region.origin, region.connect()?);
        let mut script = Script::begin(region, region, "t")?;
        script.outlast_leases()?;
        read_json::<Value>(&ready)?;
        ensure!(operate(lab, &region.nodes[1].name, &["status"]).is_ok(), "the cluster does not answer");
        ensure!(script.end()?? == "done");
        redis::cmd("SET").arg("after").arg(1).exec(&mut other)?;
        ensure!(redis::cmd("WAIT").arg(2).arg(0).query::<u32>(&mut other)? == 2);
        ensure!(members(region)? == before && region.status()?.region.origin == origin, "the primary was replaced");
        lab.regions.iter().flat_map(|region| &region.nodes).try_for_each(|node| until_both(node, "t", "new"))
    });
}

#[test]
fn script_runs_to_its_end_although_the_lease_is_lost() {
    with_lab(CLUSTER, |lab| {
        let region = &lab.regions[0];
        let script = Script::begin(region, region, "t")?;
        let frozen = Frozen::freeze(region.pid)?;
        until("a replica has taken over", || {
            let members = members(&region.nodes[1])?;
            Ok(members.iter().any(|member| member.is_primary && member.addr != region.addr).then_some(()))
        })?;
        drop(frozen);
        let mut watcher = region.connect()?;
        until("the node knows that it was replaced", || {
            let read = redis::cmd("GET").arg(&script.key).exec(&mut watcher);
            Ok(read.is_err_and(|error| error.code() == Some("MOVED")).then_some(()))
        })?;
        ensure!(script.end()?.is_err(), "a node without a lease has acknowledged a write");
        // The former primary returns what its successor lacks.
        region.nodes.iter().try_for_each(|node| until_both(node, "t", "new"))
    });
}

#[test]
fn primary_that_is_told_to_end_lets_its_script_finish() {
    with_lab(CLUSTER, |lab| {
        let region = &lab.regions[0];
        let mut script = Script::begin(region, region, "t")?;
        terminate(region.pid)?;
        script.outlast_leases()?;
        ensure!(script.end()?? == "done");
        until_gone(region.pid)?;
        region.nodes[1..].iter().try_for_each(|node| until_both(node, "t", "new"))
    });
}

#[test]
fn nothing_is_kept_of_a_script_that_ends_with_its_node() {
    with_lab(CLUSTER, |lab| {
        let region = &lab.regions[0];
        let mut script = Script::begin(region, region, "t")?;
        ensure!(redis::cmd("SHUTDOWN").arg("NOSAVE").exec(&mut script.beside).is_err());
        until_gone(region.pid)?;
        region.client().run::<()>("after", redis::cmd("SET").arg("after").arg(1))?;
        region.nodes[1..].iter().try_for_each(|node| until_both(node, "t", "old"))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn slot_moves_with_all_of_a_script_that_ran_meanwhile() {
    with_lab(&["--regions=us-east", "--primaries=3", "--replicas=0"], |lab| {
        let (region, members) = (&lab.regions[0], members(&lab.regions[0])?);
        let giver = &region.nodes[2];
        let member = members.iter().find(|member| member.addr == giver.addr).context("no such member")?;
        let tag = key_of(member, "tag")?;
        let mut script = Script::begin(region, giver, &tag)?;
        thread::scope(|scope| {
            let removal = scope.spawn(|| operate(lab, &region.nodes[0].name, &["remove-node", &member.id, "--yes"]));
            let waited = script.outlast_leases();
            ensure!(script.end()?? == "done");
            waited.and(removal.join().expect("the operator does not panic"))
        })?;
        let keys = keys(&tag);
        let values: [String; 2] = region.client().run(&keys[0], redis::cmd("MGET").arg(&keys))?;
        ensure!(values == ["new", "new"], "the new owner has {values:?}");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn proxy_waits_for_a_long_script_unless_its_node_fails() {
    with_lab(&[CLUSTER, &["--node-set=cluster.proxy=127.0.0.1:0"]].concat(), |lab| {
        let region = &lab.regions[0];
        let through_proxy = || {
            let connection = lab.connect_to_proxy(&region.nodes[1])?;
            connection.set_read_timeout(Some(DEADLINE))?;
            Script::begin_on(connection, region, 1, "t")
        };
        let mut script = through_proxy()?;
        script.until_busy_after("6000")?;
        ensure!(script.end()?? == "done");
        region.run::<()>(&["CONFIG", "RESETSTAT"])?;
        let script = through_proxy()?;
        let _frozen = Frozen::freeze(region.pid)?;
        let reply = script.reply.join().expect("a client does not panic");
        ensure!(reply.as_ref().is_err_and(|error| error.code() == Some("UNCERTAIN")), "the reply is {reply:?}");
        Ok(())
    });
}

/// A running script that has written its first key.
struct Script {
    reply: JoinHandle<RedisResult<String>>,
    /// A connection that the script does not block.
    beside: Connection,
    key: String,
}

impl Script {
    fn begin(region: &Region, primary: &Node, tag: &str) -> Result<Self> {
        let replicas: Vec<_> = region.nodes_of_role("replica").collect();
        replicas.iter().try_for_each(|replica| until_feeds(primary, replica))?;
        let (keys, mut connection) = (keys(tag), primary.connect()?);
        redis::cmd("MSET").arg(&[&keys[0], "old", &keys[1], "old"]).exec(&mut connection)?;
        redis::cmd("WAIT").arg(replicas.len()).arg(0).exec(&mut connection)?;
        Self::begin_on(connection, primary, 0, tag)
    }

    /// Sends the script on a connection, and names this many of its keys.
    fn begin_on(mut connection: Connection, primary: &Node, named: usize, tag: &str) -> Result<Self> {
        let (keys, mut eval) = (keys(tag), redis::cmd("EVAL"));
        eval.arg(SCRIPT).arg(named).arg(&keys[..named]).arg(&keys);
        let (key, reply) = (keys[0].clone(), thread::spawn(move || eval.query(&mut connection)));
        let client = redis::Client::open(format!("redis://{}", primary.addr))?;
        let beside = until("the script has written", || {
            // The worker of the script does not answer.
            let mut connection = client.get_connection_with_timeout(Duration::from_millis(250))?;
            connection.set_read_timeout(Some(Duration::from_millis(250)))?;
            let killed = redis::cmd("SCRIPT").arg("KILL").exec(&mut connection);
            Ok(killed.is_err_and(|error| error.code() == Some("UNKILLABLE")).then_some(()))
        })
        .and_then(|()| primary.connect())?;
        Ok(Self { reply, beside, key })
    }

    /// Waits until the script has run for longer than a lease, the clock's mark and the patience of a replica last.
    fn outlast_leases(&mut self) -> Result<()> {
        self.until_busy_after("4000")
    }

    fn until_busy_after(&mut self, milliseconds: &str) -> Result<()> {
        redis::cmd("CONFIG").arg(&["SET", "busy-reply-threshold", milliseconds]).exec(&mut self.beside)?;
        let read = redis::cmd("GET").arg(&self.key).query::<String>(&mut self.beside);
        ensure!(read.as_ref().is_err_and(|error| error.code() == Some("BUSY")), "a read gives {read:?}");
        Ok(())
    }

    /// Lets the script end, and returns its reply.
    fn end(mut self) -> Result<RedisResult<String>> {
        redis::cmd("ECHO").arg("end").exec(&mut self.beside)?;
        Ok(self.reply.join().expect("a client does not panic"))
    }
}

fn keys(tag: &str) -> [String; 2] {
    ["a", "b"].map(|name| format!("{{{tag}}}{name}"))
}

/// Waits until a node has this value in both keys.
fn until_both(node: &Node, tag: &str, value: &str) -> Result<()> {
    let mut connection = node.connect()?;
    redis::cmd("READONLY").exec(&mut connection)?;
    let values = until(&format!("{} has the value {value}", node.name), || {
        let values: [String; 2] = redis::cmd("MGET").arg(&keys(tag)).query(&mut connection)?;
        Ok(values.iter().any(|held| held == value).then_some(values))
    })?;
    ensure!(values == [value, value], "{} has {values:?}", node.name);
    Ok(())
}
