//! Measures how the processor time of each process is divided among its threads, with 2, 4 and 16 workers.
//!
//! Two linked regions have a primary, a replica and a gateway each. One primary gets pipelines of 16. A thread that does
//! a share `s` of the work limits its process to `1 / s` times the speed of one core, however many cores there are.

#[allow(dead_code, reason = "another bench uses the rest")]
mod flood;

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use anyhow::{Context, Result};
use flood::{Flood, Request};
use meridian_tests::{Lab, Node, Region, members, thread_times};

const KEYS: u64 = 1_000_000;
const COMMANDS: u64 = 1_000_000;
const REQUESTS: [Request; 3] = [Request::SET, Request::GET, Request("SET brief:# VALUE PX 100", 1)];

type Threads = BTreeMap<u32, (String, Duration)>;

fn main() -> Result<()> {
    for workers in [2, 4, 16] {
        let threads =
            [format!("--node-set=node.workers={workers}"), format!("--gateway-set=gateway.threads={workers}")];
        let shape = ["--regions=us-east,eu-west", "--primaries=1", "--replicas=1", "--gateways=1", "--wan=none"];
        let lab = Lab::start(&[&shape[..], &threads.each_ref().map(String::as_str)].concat())?;
        let (from, to) = (&lab.regions[0], &lab.regions[1]);
        let (sender, receiver) = (primary(from)?, primary(to)?);
        let processes =
            [("primary", sender.pid), ("other gateway", to.gateways[0].pid), ("other primary", receiver.pid)];
        let times = || processes.iter().map(|(_, pid)| thread_times(*pid)).collect::<Result<Vec<_>>>();
        for request in REQUESTS {
            let (flood, before) = (Flood::new(request, KEYS, 16), times()?);
            flood.send_all(sender.addr.parse::<SocketAddr>()?.port(), COMMANDS)?;
            lab.until_caught_up()?;
            println!("{workers} workers, {}", request.0);
            for (((role, _), before), after) in processes.iter().zip(before).zip(times()?) {
                println!("  {role:<14}{}", shares(&before, &after));
            }
        }
    }
    Ok(())
}

fn primary(region: &Region) -> Result<&Node> {
    let primary = members(region)?.into_iter().find(|member| member.is_primary).context("there is no primary")?;
    Ok(&region.nodes[region.place(&primary.addr)])
}

/// Describes the time per command, and the share of the busiest thread of each kind. Threads that have ended meanwhile
/// do not count.
fn shares(before: &Threads, after: &Threads) -> String {
    let (mut busiest, mut sum) = (BTreeMap::<&str, f64>::new(), 0.0);
    for (id, (name, time)) in after {
        let used = time.saturating_sub(before.get(id).map_or(Duration::ZERO, |(_, time)| *time)).as_secs_f64();
        let most = busiest.entry(name.trim_end_matches(|it: char| it.is_ascii_digit() || it == '-')).or_default();
        (*most, sum) = (most.max(used), sum + used);
    }
    let notable = busiest.iter().filter(|(_, used)| **used >= sum / 100.0);
    let shares: Vec<_> = notable.map(|(kind, used)| format!("{kind} {:.0} %", 100.0 * used / sum)).collect();
    format!("{:>6.2} us  {}", sum * 1e6 / COMMANDS as f64, shares.join(", "))
}
