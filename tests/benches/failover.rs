//! Measures how a shard recovers from the loss of its primary: the time until its replica accepts writes, and the time
//! until the restarted node has copied all keys. Then it moves slots, and measures how long writes take meanwhile.
//!
//! The lab is one region of two primaries with a replica each, under a light load of about 3,000 writes/s.
//!
//! ```text
//! cargo bench -p meridian-tests --bench failover [-- KILLS]
//! ```
//! It asserts nothing.

use std::{
    env, thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use meridian_tests::{
    Lab, ListedNode, Load, Node, Promise, key_of, members, operate, until, until_feeds, until_follows,
};
use node_protocol::slot::Slot;

const KILLS: usize = 10;
/// The keys of the shard, with values of 100 bytes.
const KEYS: usize = 1_000_000;

fn main() -> Result<()> {
    let kills = env::args().find_map(|argument| argument.parse().ok()).unwrap_or(KILLS).max(1);
    let mut lab = Lab::start(&["--regions=us-east", "--primaries=2", "--replicas=1"])?;
    let region = &mut lab.regions[0];
    let all = members(region)?;
    let shard = all.iter().find(|member| member.is_primary).context("there is no primary")?;
    let replica = all.iter().find(|member| member.follows.as_ref() == Some(&shard.id)).context("it has no replica")?;
    let (mut primary, mut replica) = (region.place(&shard.addr), region.place(&replica.addr));
    fill(&region.nodes[primary], shard)?;
    let probe = key_of(shard, "probe")?;
    let load = Load::start(&region.addresses(), "load", 2, 50, Promise::Replicated);
    let (mut failovers, mut copies) = (Vec::new(), Vec::new());
    for _ in 0..kills {
        until_feeds(&region.nodes[primary], &region.nodes[replica])?;
        load.until_promised(1_000)?;
        let mut client = region.nodes[replica].connect()?;
        let killed = Instant::now();
        region.nodes[primary].kill()?;
        until("the replica accepts a write", || Ok(Some(redis::cmd("SET").arg(&probe).arg(1).exec(&mut client)?)))?;
        failovers.push(killed.elapsed());
        (primary, replica) = (replica, primary);
        let started = Instant::now();
        region.nodes[replica].launch()?;
        until_follows(&region.nodes[replica])?;
        until("the keys are copied", || Ok((region.nodes[replica].status()?.keys >= KEYS as u64).then_some(())))?;
        copies.push(started.elapsed());
    }
    println!("{:<40}{:>9}{:>9}", "", "median", "longest");
    show("writes again after kill -9", failovers);
    show(&format!("restarted with a copy of {KEYS} keys"), copies);
    show("a write while slots move", writes_during_a_move(&lab)?);
    Ok(())
}

/// Returns the times of writes to all slots, one after another, while slots move.
fn writes_during_a_move(lab: &Lab) -> Result<Vec<Duration>> {
    let region = &lab.regions[0];
    thread::scope(|scope| {
        let moving = scope.spawn(|| operate(lab, &region.nodes[0].name, &["rebalance", "--weight", "0=50", "--yes"]));
        let (mut client, mut times) = (region.client(), Vec::new());
        while times.is_empty() || !moving.is_finished() {
            let (key, asked) = (format!("moved:{}", times.len()), Instant::now());
            client.run::<()>(&key, redis::cmd("SET").arg(&key).arg(1))?;
            times.push(asked.elapsed());
        }
        moving.join().expect("an operator's command does not panic")?;
        Ok(times)
    })
}

fn fill(primary: &Node, shard: &ListedNode) -> Result<()> {
    let keys = (0..).map(|number| format!("key:{number:012}"));
    let keys: Vec<_> = keys.filter(|key| shard.owns(Slot::of(key.as_bytes()).number())).take(KEYS).collect();
    let (mut client, value) = (primary.connect()?, "v".repeat(100));
    for keys in keys.chunks(1_000) {
        let mut pipeline = redis::pipe();
        keys.iter().for_each(|key| _ = pipeline.set(key, &value));
        pipeline.exec(&mut client)?;
    }
    Ok(())
}

fn show(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    println!("{what:<40}{:>9.2?}{:>9.2?}", times[times.len() / 2], times[times.len() - 1]);
}
