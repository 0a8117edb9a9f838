//! Several threads send and apply a backlog, between two clusters of three shards.

use anyhow::{Result, ensure};
use meridian_tests::{Lab, Node, thread_times, until, with_lab};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use redis::pipe;
use serde_json::json;

const KEYS: usize = 10_000;
const LAB: &[&str] = &[
    "--regions=us-east,eu-west",
    "--primaries=3",
    "--node-set=node.workers=4",
    // The regions may differ in their stripes.
    "--node-set=eu-west:memory.stripes=256",
    "--node-set=cluster.proxy=127.0.0.1:0",
];

#[test]
fn backlog_of_a_cut_reaches_primaries_and_replicas_through_the_crews() {
    with_lab(LAB, |lab| {
        copy_backlog(lab)?;
        ensure!(has_crew(lab, "us-east")? && has_crew(lab, "eu-west")?, "one thread has done all the work");
        Ok(())
    });
}

/// The buffers of a crew would take the room of the keys.
#[test]
fn nodes_with_a_small_memory_limit_take_a_backlog_without_a_crew() {
    with_lab(&[LAB, &["--node-set=eu-west:memory.maxmemory=100mb"]].concat(), |lab| {
        copy_backlog(lab)?;
        ensure!(has_crew(lab, "us-east")? && !has_crew(lab, "eu-west")?);
        Ok(())
    });
}

fn copy_backlog(lab: &Lab) -> Result<()> {
    let (us, eu) = (lab.region("us-east"), lab.region("eu-west"));
    let mut writer = lab.connect_to_proxy(&us.nodes[0])?;
    // In a silent cut the sender would go on sending, as far as its window goes.
    lab.pairs().try_for_each(|(from, to)| lab.wan.change(&from.name, &to.name, &json!({ "state": "reset" })))?;
    for keys in (0..KEYS).collect::<Vec<_>>().chunks(500) {
        let mut writes = pipe();
        for key in keys {
            writes
                .set(key, value(*key))
                .incr(format!("count:{}", key % 100), key)
                .sadd(format!("set:{}", key % 7), key);
        }
        writes.exec(&mut writer)?;
    }
    lab.wan.heal()?;
    lab.until_caught_up()?;
    check_keys(lab, &eu.nodes[0])?;
    let count = |role| eu.nodes_of_role(role).map(|node| node.metric("meridian_keys")).sum::<Result<f64>>();
    until("the replicas have all keys", || Ok((count("replica")? == (KEYS + 107) as f64).then_some(())))?;
    lab.check_no_counted_loss()
}

/// Returns whether a primary of a region has started its crew.
fn has_crew(lab: &Lab, region: &str) -> Result<bool> {
    let threads = lab.region(region).primaries()?.into_iter().map(|node| thread_times(node.pid));
    Ok(threads.collect::<Result<Vec<_>>>()?.iter().flatten().any(|(_, (name, _))| name.starts_with("crew")))
}

fn check_keys(lab: &Lab, node: &Node) -> Result<()> {
    let mut reader = lab.connect_to_proxy(node)?;
    for keys in (0..KEYS).collect::<Vec<_>>().chunks(500) {
        let values: Vec<String> = keys.iter().fold(&mut pipe(), |reads, key| reads.get(key)).query(&mut reader)?;
        ensure!(values.into_iter().eq(keys.iter().copied().map(value)), "a key from {} on differs", keys[0]);
    }
    let counts = (0..100).map(|number| format!("count:{number}"));
    let counts: Vec<usize> = counts.fold(&mut pipe(), |reads, key| reads.get(key)).query(&mut reader)?;
    ensure!(counts.iter().sum::<usize>() == (0..KEYS).sum::<usize>(), "{counts:?}");
    let sizes: Vec<usize> =
        (0..7).fold(&mut pipe(), |reads, it| reads.scard(format!("set:{it}"))).query(&mut reader)?;
    ensure!(sizes.iter().sum::<usize>() == KEYS, "{sizes:?}");
    Ok(())
}

/// Returns a value that does not compress, so that connections are busy enough for pumps.
fn value(key: usize) -> String {
    let mut random = Pcg64Mcg::seed_from_u64(key as u64);
    [(); 125].map(|()| format!("{:016x}", random.random::<u64>())).concat()
}
