//! Measures what it costs that workers share a store: one node with two workers beside two nodes with one each.
//!
//! Both have one worker on each of two cores, and get the same pipelines of 16 from the same client. A ratio of 1 means
//! that the throughput of a node grows with its cores as if they shared nothing.

#[allow(dead_code, reason = "another bench uses the rest")]
mod flood;

use std::time::Duration;

use anyhow::Result;
use flood::{CONNECTIONS, Flood, Request};
use meridian_tests::{CpuTime, LoneNode, pin_threads};

const KEYS: u64 = 1_000_000;
const COMMANDS: u64 = 2_000_000;
const ROUNDS: usize = 5;

fn main() -> Result<()> {
    let (apart, shared) = ([start(&[0])?, start(&[1])?], [start(&[0, 1])?]);
    println!("us per command  two nodes  two workers  ratio");
    for request in [Request::GET, Request::SET] {
        let (flood, mut rounds) = (Flood::new(request, KEYS, 16), [Vec::new(), Vec::new()]);
        for _ in 0..ROUNDS {
            rounds[0].push(measure(&apart, &flood)?);
            rounds[1].push(measure(&shared, &flood)?);
        }
        let [apart, shared] = rounds.map(|mut times| {
            times.sort_unstable();
            times[ROUNDS / 2].as_secs_f64() * 1e6 / COMMANDS as f64
        });
        println!("{:<14}{apart:>11.2}{shared:>13.2}{:>7.2}", &request.0[..3], shared / apart);
    }
    Ok(())
}

/// Starts a node with all keys, and with one worker on each of these cores.
fn start(cores: &[usize]) -> Result<LoneNode> {
    let node = LoneNode::with_workers(cores.len(), &[], "")?;
    node.connect()?;
    Flood::of_each(Request::SET, KEYS).send_all(node.port, KEYS)?;
    for (worker, core) in cores.iter().enumerate() {
        pin_threads(node.process.pid(), &format!("worker-{worker}"), *core)?;
    }
    Ok(node)
}

/// Returns the processor time of these nodes together. Connections alternate between the workers.
fn measure(nodes: &[LoneNode], flood: &Flood) -> Result<Duration> {
    let mut streams = Vec::new();
    for node in nodes.iter().cycle().take(CONNECTIONS as usize) {
        streams.extend(flood::connect(node.port, 1)?);
    }
    let used = || nodes.iter().map(|node| Ok(CpuTime::of(node.process.pid())?.sum())).sum::<Result<Duration>>();
    let before = used()?;
    flood.send_on(&streams, COMMANDS)?;
    Ok(used()? - before)
}
