//! Compares the estimates of `meridian plan` with a lab: regions of one primary, one replica and one gateway.

mod paced;

use std::{process::Command, thread, time::Duration};

use anyhow::{Context, Result};
use meridian_tests::{Lab, Region, meridian};
use paced::{cores, pace};
use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64;

const DURATION: Duration = Duration::from_secs(8);

/// The load of each region. A pipeline has only reads or only writes.
#[derive(Clone, Copy, Debug)]
struct Load {
    regions: usize,
    keys: u32,
    value: usize,
    reads: u32,
    writes: u32,
    pipeline: u32,
    /// The fields of each key, if the keys are hashes.
    fields: Option<u32>,
}

fn main() -> Result<()> {
    let first =
        Load { regions: 2, keys: 500_000, value: 100, reads: 40_000, writes: 10_000, pipeline: 20, fields: None };
    compare(first)?;
    compare(Load { regions: 3, keys: 100_000, value: 1_000, reads: 2_000, writes: 500, pipeline: 1, ..first })?;
    compare(Load { keys: 300_000, value: 400, reads: 15_000, writes: 5_000, pipeline: 5, ..first })?;
    compare(Load { keys: 50_000, value: 50, fields: Some(10), ..first })
}

fn compare(load: Load) -> Result<()> {
    let Load { regions, keys, value, reads, writes, pipeline, fields } = load;
    let flags = format!("plan --json --regions={regions} --keys={keys} --key-size=16 --value-size={value}");
    let flags = format!("{flags} --reads={reads} --writes={writes} --pipeline={pipeline}");
    let flags = flags + &fields.map(|fields| format!(" --type=hash --members={fields}")).unwrap_or_default();
    let planned: serde_json::Value =
        serde_json::from_slice(&Command::new(meridian()?).args(flags.split(' ')).output()?.stdout)?;

    let names = format!("--regions={}", ["a", "b", "c"][..regions].join(","));
    let memory = ["--node-set=memory.maxmemory=4gb", "--node-set=memory.maxmemory_policy=allkeys-s3fifo"];
    let lab = Lab::start(&[&[&names, "--primaries=1", "--replicas=1", "--wan=none"], &memory[..]].concat())?;
    let (first, mut client) = (&lab.regions[0], lab.regions[0].connect()?);
    for start in (0..keys).step_by(1_000) {
        let mut sets = redis::pipe();
        for (number, field) in (start..start + 1_000).flat_map(|key| (0..fields.unwrap_or(1)).map(move |it| (key, it)))
        {
            write(&mut sets, number, fields.map(|_| field), &vec![0; value]);
        }
        sets.exec(&mut client)?;
    }
    lab.until_settled("filled")?;
    let sent = || first.metric(r#"meridian_link_bytes_total{from="a",to="b",kind="wire"}"#);
    let before = sent()?;
    let busy = thread::scope(|scope| {
        let clients: Vec<_> = lab.regions.iter().map(|region| scope.spawn(move || send(region, load))).collect();
        let busy = cores(&[first.pid, first.gateways[0].pid], DURATION);
        clients.into_iter().try_for_each(|client| client.join().expect("no client panics")).and(busy)
    })?;
    println!("{load:?}\n{:<24}{:>10}{:>10}", "", "planned", "measured");
    for (name, unit, measured) in [
        ("maxmemory_bytes", 1e6, first.metric("meridian_memory_used_bytes")?),
        ("memory_bytes", 1e6, first.metric("meridian_memory_resident_bytes")?),
        ("link_bytes_per_second", 1e6, (sent()? - before) / DURATION.as_secs_f64()),
        ("primary_cores", 1.0, busy[0]),
        ("gateway_cores", 1.0, busy[1]),
    ] {
        println!("{name:<24}{:>10.2}{:>10.2}", planned[name].as_f64().context(name)? / unit, measured / unit);
    }
    Ok(())
}

fn send(region: &Region, load: Load) -> Result<()> {
    let (mut client, mut random, all) =
        (region.connect()?, Pcg64::seed_from_u64(region.id.into()), load.reads + load.writes);
    let mut value = vec![0; load.value];
    let sent = pace(all / load.pipeline, DURATION, |number| {
        let mut pipeline = redis::pipe();
        for _ in 0..load.pipeline {
            let (place, field) =
                (random.random_range(0..load.keys), load.fields.map(|all| random.random_range(0..all)));
            if number.is_multiple_of(all / load.writes) {
                random.fill_bytes(&mut value);
                write(&mut pipeline, place, field, &value);
            } else if let Some(field) = field {
                pipeline.hget(key(place), field);
            } else {
                pipeline.get(key(place));
            }
        }
        Ok(pipeline.exec(&mut client)?)
    });
    sent.map(drop)
}

/// Adds the write of a string, or of a field whose name takes the first byte of the value.
fn write(pipeline: &mut redis::Pipeline, number: u32, field: Option<u32>, value: &[u8]) {
    match field {
        Some(field) => pipeline.hset(key(number), field, &value[1..]),
        None => pipeline.set_ex(key(number), value, 3_600),
    };
}

fn key(number: u32) -> String {
    format!("key:{number:012}")
}
