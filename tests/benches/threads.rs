//! Measures how the processor time of each process is divided among its threads, with 2, 4 and 16 workers.
//!
//! Two linked regions have a primary, a replica and a gateway each. One primary gets pipelines of 16. A thread that does
//! a share `s` of the work limits its process to `1 / s` times the speed of one core, however many cores there are. The
//! replication thread and the feeder wait for the crew, so the limit of each also counts one thread's part of the work
//! that the crew does for it. A second run without replicas shows how much of that is for the links.
//!
//! On a few cores the replication thread mostly keeps up without its crew. So each load also runs with a *backlog*: the
//! links are down until the writes are done.
//!
//! ```text
//! cargo bench -p meridian-tests --bench threads [-- WORKERS [MILLIONS]]
//! ```

#[allow(dead_code, reason = "another bench uses the rest")]
mod flood;

use std::{collections::BTreeMap, env, net::SocketAddr, thread, time::Duration};

use anyhow::{Result, ensure};
use flood::{Flood, Request};
use meridian_tests::{Lab, thread_times};
use redis::{Client, cmd};

/// The number of keys and of commands, unless an argument gives its millions.
const COMMANDS: u64 = 1_000_000;
const REQUESTS: [Request; 4] =
    [Request::SET, Request("SET key:# NOISE", 1), Request("INCR count:#", 1), Request("SET brief:# VALUE PX 100", 1)];
/// Some threads end when their work does, so they are looked at so often.
const LOOK: Duration = Duration::from_millis(40);

/// The kind of each thread, and its processor time in seconds.
type Threads = BTreeMap<u32, (String, f64)>;

/// What the primary, the other gateway and the other primary have used under a load.
type Load = (String, Vec<Threads>);

fn main() -> Result<()> {
    let mut numbers = env::args().filter_map(|argument| argument.parse::<u32>().ok());
    let (only, commands) = (numbers.next(), COMMANDS * u64::from(numbers.next().unwrap_or(1)));
    for workers in only.map_or(vec![2, 4, 16], |only| vec![only]) {
        for ((label, used), (_, for_links)) in run(workers, 1, commands)?.into_iter().zip(run(workers, 0, commands)?) {
            println!("{workers} workers, {label}");
            for (role, (used, for_links)) in
                ["primary", "other gateway", "other primary"].iter().zip(used.iter().zip(&for_links))
            {
                println!("  {role:<14}{}", shares(used, for_links, workers, commands));
            }
        }
    }
    Ok(())
}

fn run(workers: u32, replicas: u32, commands: u64) -> Result<Vec<Load>> {
    let numbers = [
        format!("--node-set=node.workers={workers}"),
        format!("--replicas={replicas}"),
        // A lone node has its gateway inside.
        if replicas == 0 {
            "--gateways=embedded".to_owned()
        } else {
            format!("--gateway-set=gateway.threads={workers}")
        },
    ];
    let shape = ["--regions=us-east,eu-west", "--primaries=1", "--node-set=gateway.reconnect_max=200ms"];
    let lab = Lab::start(&[&shape[..], &numbers.each_ref().map(String::as_str)].concat())?;
    let (from, to) = (&lab.regions[0], &lab.regions[1]);
    let (sender, receiver) = (from.primaries()?[0], to.primaries()?[0]);
    let (port, pids) = (
        sender.addr.parse::<SocketAddr>()?.port(),
        [sender.pid, to.gateways.first().map_or(receiver.pid, |it| it.pid), receiver.pid],
    );
    let mut loads = Vec::new();
    for request in REQUESTS {
        let flood = Flood::new(request, commands, 16);
        let write = || flood.send_all(port, commands);
        loads.push((
            format!("{}, keeping up", request.0),
            measure(&pids, || write().and_then(|()| until_copied(port)))?,
        ));
        let mut behind = Vec::new();
        let sending = measure(&pids[..1], || {
            set_links(&lab, "reset").and_then(|()| write())?;
            behind = measure(&pids[1..], || set_links(&lab, "up").and_then(|()| until_copied(port)))?;
            Ok(())
        })?;
        loads.push((format!("{}, with a backlog", request.0), [sending, behind].concat()));
    }
    Ok(loads)
}

fn set_links(lab: &Lab, state: &str) -> Result<()> {
    lab.pairs().try_for_each(|(from, to)| lab.wan.change(&from.name, &to.name, &serde_json::json!({ "state": state })))
}

/// Waits for the other region, without the work that its status would take.
fn until_copied(port: u16) -> Result<()> {
    let connection = &mut Client::open(("127.0.0.1", port))?.get_connection()?;
    cmd("SET").arg(&["last", "write"]).exec(connection)?;
    ensure!(cmd("REGION").arg("WAIT").arg(1).arg(60_000).query::<u64>(connection)? == 1, "the other region is behind");
    Ok(())
}

/// Returns the time that the threads of each process take during some work.
fn measure(pids: &[u32], work: impl FnOnce() -> Result<()> + Send) -> Result<Vec<Threads>> {
    let before = pids.iter().map(|pid| thread_times(*pid)).collect::<Result<Vec<_>>>()?;
    let mut used = vec![Threads::new(); pids.len()];
    thread::scope(|scope| {
        let (working, mut is_over) = (scope.spawn(work), false);
        while !is_over {
            is_over = working.is_finished();
            thread::sleep(LOOK);
            for ((pid, before), used) in pids.iter().zip(&before).zip(&mut used) {
                for (id, (name, time)) in thread_times(*pid)? {
                    let kind = name.trim_end_matches(|it: char| it.is_ascii_digit() || it == '-').to_owned();
                    let time = time.saturating_sub(before.get(&id).map_or(Duration::ZERO, |(_, time)| *time));
                    used.insert(id, (kind, time.as_secs_f64()));
                }
            }
        }
        working.join().expect("the work does not panic")
    })?;
    Ok(used)
}

/// Describes the time per command, the share of each kind of threads, and the limits that single threads set.
fn shares(used: &Threads, for_links: &Threads, workers: u32, commands: u64) -> String {
    let mut kinds = BTreeMap::<&str, f64>::new();
    used.values().for_each(|(kind, time)| *kinds.entry(kind).or_default() += time);
    let sum: f64 = kinds.values().sum();
    let notable = kinds.iter().filter(|(_, used)| **used >= sum / 100.0);
    let mut shares: Vec<_> = notable.map(|(kind, used)| format!("{kind} {:.1} %", 100.0 * used / sum)).collect();
    if let Some(alone) = kinds.get("replication") {
        let [crew, feeder] = ["crew", "feeder"].map(|kind| kinds.get(kind).copied().unwrap_or_default());
        let links: f64 = for_links.values().filter(|(kind, _)| kind == "crew").map(|(_, time)| time).sum();
        let [links, feeds] = [links.min(crew), (crew - links).max(0.0)].map(|time| time / f64::from(workers));
        shares.push(format!("limit {:.1} cores", sum / (alone + links).max(feeder + feeds)));
    }
    if let Some(busiest) = used.values().filter(|(kind, _)| kind == "pump").map(|(_, time)| *time).reduce(f64::max) {
        shares.push(format!("{:.1} by a pump", sum / busiest));
    }
    format!("{:>6.2} us  {}", sum * 1e6 / commands as f64, shares.join(", "))
}
