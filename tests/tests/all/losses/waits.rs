//! WAIT, REGION WAIT and REGION AWAIT never say yes early, wherever the slots have moved, and they finish once the
//! writes are there.

use anyhow::{Context, Result, ensure};
use clock::{Stamp, Time};
use meridian_tests::{
    Frozen, Lab, Node, Region, fail_over, key_of, kill, members, operate, until, until_feeds, until_follows, with_lab,
};
use node_protocol::slot::Slot;
use redis::{Connection, cmd};
use serde_json::json;

const LAB: [&str; 3] = ["--regions=us-east,eu-west", "--primaries=2", "--node-set=cluster.proxy=127.0.0.1:0"];
const KEYS: usize = 300;
/// Timeouts in milliseconds: for a wait that must not end well, and for one that must.
const BRIEFLY: u64 = 200;
const PATIENTLY: u64 = 25_000;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn waits_say_no_until_the_new_owner_has_sent_the_moved_slots() {
    with_lab(&[&LAB[..], &["--replicas=0"]].concat(), |lab| {
        let (us, eu) = (lab.region("us-east"), lab.region("eu-west"));
        let (giver, taker) = (primary_of_first_slot(us, true)?, primary_of_first_slot(us, false)?);
        let mut at_proxy = lab.connect_to_proxy(giver)?;
        cut(lab)?;
        write(&mut at_proxy, "1")?;
        let before: String = giver.run(&["REGION", "TOKEN"])?;
        let of_earlier_version = before.split(',').next().context("no token")?.to_owned();
        rebalance(lab, us, "0=50")?;
        let kept = members(giver)?.into_iter().find(|member| member.addr == giver.addr).context("no member")?;
        let marker = key_of(&kept, "marker")?;
        giver.run::<()>(&["SET", &marker, "1"])?;
        let tokens = [before, of_earlier_version, giver.run(&["REGION", "TOKEN"])?];
        let frozen = Frozen::freeze(taker.pid)?;
        lab.wan.heal()?;
        let mut reader = eu.client();
        until("the slots that stayed have arrived", || Ok((reader.number(&marker)? == 1).then_some(())))?;
        for token in &tokens {
            ensure!(!all_have(eu, token, BRIEFLY)?, "{token} is reached early");
            ensure!(wait(&mut lab.connect_to_proxy(eu)?, &["REGION", "AWAIT", token], BRIEFLY)? == 0, "{token}");
        }
        ensure!(wait(&mut giver.connect()?, &["REGION", "WAIT", "1"], 1_000)? == 0);
        ensure!(wait(&mut at_proxy, &["REGION", "WAIT", "1"], BRIEFLY)? == 0);
        drop(frozen);
        ensure!(wait(&mut giver.connect()?, &["REGION", "WAIT", "1"], PATIENTLY)? == 1);
        for token in &tokens {
            ensure!(all_have(eu, token, PATIENTLY)?, "{token} is not reached");
        }
        has_all(lab, eu, "1")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn waits_finish_with_the_writes_after_moves_in_both_regions_and_failovers() {
    with_lab(&LAB, |lab| {
        let (us, eu) = (lab.region("us-east"), lab.region("eu-west"));
        let mut at_proxy = lab.connect_to_proxy(&us.nodes[3])?;
        cut(lab)?;
        write(&mut at_proxy, "1")?;
        let token: String = cmd("REGION").arg("TOKEN").query(&mut at_proxy)?;
        rebalance(lab, us, "0=80")?;
        for replica in us.nodes_of_role("replica") {
            fail_over(lab, us, replica)?;
        }
        us.nodes_of_role("primary").try_for_each(until_follows)?;
        rebalance(lab, us, "0=90")?;
        ensure!(wait(&mut at_proxy, &["WAIT", "1"], PATIENTLY)? == 1);
        ensure!(wait(&mut at_proxy, &["REGION", "WAIT", "1"], BRIEFLY)? == 0);
        std::thread::scope(|scope| {
            let waiter = scope.spawn(|| {
                ensure!(wait(&mut lab.connect_to_proxy(eu)?, &["REGION", "AWAIT", &token], 0)? == 1);
                has_all(lab, eu, "1")
            });
            rebalance(lab, eu, "1=80")?;
            lab.wan.heal()?;
            waiter.join().expect("the waiter does not panic")
        })?;
        ensure!(all_have(eu, &token, PATIENTLY)?);
        write(&mut at_proxy, "2")?;
        ensure!(wait(&mut at_proxy, &["REGION", "WAIT", "1"], PATIENTLY)? == 1);
        has_all(lab, eu, "2")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn wait_counts_the_replicas_of_the_shard_that_has_the_write() {
    with_lab(&["--regions=us-east", LAB[1], LAB[2]], |lab| {
        let us = lab.region("us-east");
        let (giver, taker) = (primary_of_first_slot(us, true)?, primary_of_first_slot(us, false)?);
        let all = members(giver)?;
        let member = |node: &Node| all.iter().find(|member| member.addr == node.addr).context("no member");
        let replica = all.iter().find(|other| other.follows.as_ref() == member(taker).ok().map(|taker| &taker.id));
        let replica = &us.nodes[us.place(&replica.context("no replica")?.addr)];
        let [mut early, mut late] = [giver.connect()?, giver.connect()?];
        // A tag of the last slot of the first shard, which is among the first to leave.
        let tags = (0..).map(|number: u32| format!("{{{number}}}"));
        let last = *member(giver)?.slots[0].end();
        let key = tags.take(1_000_000).find(|tag| Slot::of(tag.as_bytes()).number() == last).context("no tag")?;
        cmd("SET").arg((&key, 1)).exec(&mut early)?;
        cmd("SET").arg((&key, 2)).exec(&mut late)?;
        rebalance(lab, us, "0=90")?;
        ensure!(taker.run::<u64>(&["GET", &key])? == 2, "the slot has moved");
        ensure!(wait(&mut early, &["WAIT", "1"], PATIENTLY)? == 1);
        operate(lab, &giver.name, &["remove-node", &member(replica)?.id, "--yes"])?;
        until("the taker has no replica", || Ok((wait(&mut taker.connect()?, &["WAIT", "1"], 1)? == 0).then_some(())))?;
        ensure!(wait(&mut late, &["WAIT", "1"], BRIEFLY)? == 0, "no replica has the write");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn first_wait_after_a_kill_counts_replicas_if_the_new_primary_has_the_earlier_writes() {
    with_lab(&["--regions=us-east", "--primaries=1", "--replicas=2", LAB[2]], |lab| {
        let [primary, replicas @ ..] = &lab.regions[0].nodes[..] else { panic!("three nodes") };
        replicas.iter().try_for_each(|replica| until_feeds(primary, replica))?;
        let mut client = lab.connect_to_proxy(&replicas[0])?;
        write(&mut client, "1")?;
        let (seconds, _): (u64, u64) = cmd("TIME").query(&mut client)?;
        let token: String = primary.run(&["REGION", "TOKEN"])?;
        // Beyond three times `max_drift`.
        let (time, origin) = (Time::from_unix_ms((seconds + 3) * 1_000), token.split('@').next().context("no origin")?);
        let stamp = Stamp { time, origin: origin.parse()? }.to_string();
        for replica in replicas {
            let has_seen = || Ok(replica.run::<Vec<i64>>(&["REGION", "CONFIRM", "STAMP", &stamp, "0"])?.len() > 2);
            until("the replica has seen well beyond the writes", || has_seen().map(|it| it.then_some(())))?;
        }
        kill(primary.pid)?;
        until("a new primary takes writes", || Ok(write(&mut client, "2").ok()))?;
        ensure!(wait(&mut client, &["WAIT", "1"], PATIENTLY)? == 1);
        Ok(())
    });
}

fn primary_of_first_slot(region: &Region, owns: bool) -> Result<&Node> {
    let member = members(region)?.into_iter().find(|member| member.is_primary && member.owns(0) == owns);
    Ok(&region.nodes[region.place(&member.context("no such primary")?.addr)])
}

/// Breaks the links, so that no write waits in a connection for the end of the cut.
fn cut(lab: &Lab) -> Result<()> {
    lab.pairs().try_for_each(|(from, to)| lab.wan.change(&from.name, &to.name, &json!({"state": "reset"})))
}

fn rebalance(lab: &Lab, region: &Region, weight: &str) -> Result<()> {
    operate(lab, &region.nodes[0].name, &["rebalance", "--weight", weight, "--yes"]).map(drop)
}

fn keys() -> Vec<String> {
    (0..KEYS).map(|number| format!("key:{number}")).collect()
}

fn write(proxy: &mut Connection, value: &str) -> Result<()> {
    Ok(cmd("MSET").arg(keys().into_iter().map(|key| (key, value)).collect::<Vec<_>>()).exec(proxy)?)
}

fn has_all(lab: &Lab, region: &Region, value: &str) -> Result<()> {
    let values: Vec<Option<String>> = cmd("MGET").arg(keys()).query(&mut lab.connect_to_proxy(region)?)?;
    let missing = values.iter().filter(|found| found.as_deref() != Some(value)).count();
    ensure!(missing == 0, "{missing} keys are missing after the wait");
    Ok(())
}

fn wait(connection: &mut Connection, words: &[&str], timeout_ms: u64) -> Result<u64> {
    connection.set_read_timeout(Some(meridian_tests::DEADLINE))?;
    Ok(redis::Cmd::new().arg(words).arg(timeout_ms).query(connection)?)
}

/// Returns whether all primaries of a region say that a token is reached.
fn all_have(region: &Region, token: &str, timeout_ms: u64) -> Result<bool> {
    let has = |node: &Node| wait(&mut node.connect()?, &["REGION", "AWAIT", token], timeout_ms);
    Ok(region.nodes_of_role("primary").map(has).collect::<Result<Vec<_>>>()?.iter().all(|count| *count == 1))
}
