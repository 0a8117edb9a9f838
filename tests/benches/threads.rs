//! Measures how the processor time of each process is divided among its threads, with 2, 4 and 16 workers.
//!
//! Two linked regions have a primary, a replica and a gateway each. One primary gets pipelines of 16. A thread that does
//! a share `s` of the work limits its process to `1 / s` times the speed of one core, however many cores there are. The
//! replication thread waits for its crew, so its limit also counts one thread's part of that work.
//!
//! On a few cores the replication thread mostly keeps up without its crew. So each load also runs with a *backlog*: the
//! links are down until the writes are done.

#[allow(dead_code, reason = "another bench uses the rest")]
mod flood;

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use anyhow::Result;
use flood::{Flood, Request};
use meridian_tests::{Lab, thread_times};

const KEYS: u64 = 1_000_000;
const COMMANDS: u64 = 800_000;
const REQUESTS: [Request; 3] = [Request::SET, Request("INCR count:#", 1), Request("SET brief:# VALUE PX 100", 1)];

type Threads = BTreeMap<u32, (String, Duration)>;

fn main() -> Result<()> {
    for workers in [2, 4, 16] {
        let threads =
            [format!("--node-set=node.workers={workers}"), format!("--gateway-set=gateway.threads={workers}")];
        let shape = ["--regions=us-east,eu-west", "--primaries=1", "--replicas=1", "--gateways=1"];
        let lab = Lab::start(&[&shape[..], &threads.each_ref().map(String::as_str)].concat())?;
        let (from, to) = (&lab.regions[0], &lab.regions[1]);
        let (sender, receiver) = (from.primaries()?[0], to.primaries()?[0]);
        let processes =
            [("primary", sender.pid), ("other gateway", to.gateways[0].pid), ("other primary", receiver.pid)];
        let times = || processes.iter().map(|(_, pid)| thread_times(*pid)).collect::<Result<Vec<_>>>();
        for request in REQUESTS {
            let flood = Flood::new(request, KEYS, 16);
            for (state, label) in [("up", "keeping up"), ("reset", "with a backlog")] {
                let before = times()?;
                set_links(&lab, state)?;
                let sent = flood.send_all(sender.addr.parse::<SocketAddr>()?.port(), COMMANDS);
                set_links(&lab, "up").and(sent)?;
                lab.until_caught_up()?;
                println!("{workers} workers, {}, {label}", request.0);
                for (((role, _), before), after) in processes.iter().zip(before).zip(times()?) {
                    println!("  {role:<14}{}", shares(&before, &after, workers));
                }
            }
        }
    }
    Ok(())
}

fn set_links(lab: &Lab, state: &str) -> Result<()> {
    lab.pairs().try_for_each(|(from, to)| lab.wan.change(&from.name, &to.name, &serde_json::json!({ "state": state })))
}

/// Describes the time per command, the share of each kind of threads, and the limit that replication sets. Threads that
/// have ended meanwhile do not count.
fn shares(before: &Threads, after: &Threads, workers: u32) -> String {
    let mut kinds = BTreeMap::<&str, f64>::new();
    for (id, (name, time)) in after {
        let used = time.saturating_sub(before.get(id).map_or(Duration::ZERO, |(_, time)| *time)).as_secs_f64();
        *kinds.entry(name.trim_end_matches(|it: char| it.is_ascii_digit() || it == '-')).or_default() += used;
    }
    let sum: f64 = kinds.values().sum();
    let notable = kinds.iter().filter(|(_, used)| **used >= sum / 100.0);
    let mut shares: Vec<_> = notable.map(|(kind, used)| format!("{kind} {:.1} %", 100.0 * used / sum)).collect();
    if let Some(alone) = kinds.get("replication") {
        let helped = kinds.get("crew").map_or(0.0, |crew| crew / f64::from(workers));
        shares.push(format!("limit {:.1} cores", sum / (alone + helped)));
    }
    format!("{:>6.2} us  {}", sum * 1e6 / COMMANDS as f64, shares.join(", "))
}
