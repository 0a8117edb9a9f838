//! Measures the costs of empty nodes while nothing is written.
//!
//! First the wake-ups and the processor time of two linked clusters, each with a primary, a replica and a gateway. A
//! wake-up is a voluntary context switch. Further options go to `meridian lab`.
//!
//! Then how the costs grow with the number of regions: the time until all are linked, and the processor time. Each
//! region is one node from `meridian config new`, on a loopback address of its own.
//!
//! ```text
//! cargo bench -p meridian-tests --bench idle [-- clusters [--node-set=KEY=VALUE] | REGIONS]
//! ```
//! It asserts nothing.

use std::{
    collections::BTreeMap,
    env, fs,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use geo_link_core::limits::IDLE_AFTER;
use meridian_tests::{ChildProcess, CpuTime, Lab, Status, meridian, read_json, thread_times, until};

/// The number of regions, and their settings.
const ROWS: [(u8, Settings); 6] = [(2, &[]), (16, &[]), (2, FAST), (16, FAST), (32, SMALL), (63, SMALL)];
/// The default of files that `meridian config new` has not written.
const FAST: Settings = &[("idle_heartbeat = \"500ms\"", "")];
/// Lets the most regions share two cores.
const SMALL: Settings = &[("[gateway]", "[gateway]\nheartbeat = '2500ms'"), ("[memory]", "[memory]\nstripes = 4")];
const TIME: Duration = Duration::from_secs(10);
const NET: &str = "127.0.63";

/// Texts of the configuration, each with its replacement.
type Settings = &'static [(&'static str, &'static str)];

fn main() -> Result<()> {
    let only: Option<u8> = env::args().find_map(|argument| argument.parse().ok());
    if only.is_none() {
        clusters()?;
    }
    if env::args().any(|argument| argument == "clusters") {
        return Ok(());
    }
    println!("regions  linked after  ms/s per node  settings");
    for (regions, settings) in ROWS.into_iter().filter(|(regions, _)| only.is_none_or(|only| only == *regions)) {
        let (dir, hosts) = (tempfile::tempdir()?, (1..=regions).map(|number| format!("r{number}={NET}.{number}")));
        let written = Command::new(meridian()?).args(["config", "new"]).args(hosts).current_dir(&dir).output()?;
        ensure!(written.status.success(), "{written:?}");
        let began = Instant::now();
        let nodes = (1..=regions).map(|number| start(dir.path(), number, settings)).collect::<Result<Vec<_>>>()?;
        (1..=regions).try_for_each(until_linked)?;
        let linked = began.elapsed();

        let used = || nodes.iter().map(|node| Ok(CpuTime::of(node.pid())?.sum())).sum::<Result<Duration>>();
        thread::sleep(2 * IDLE_AFTER);
        let before = used()?;
        thread::sleep(TIME);
        let each = (used()? - before).div_duration_f64(TIME) * 1e3 / f64::from(regions);
        println!("{regions:>7}{linked:>14.1?}{each:>15.1}  {settings:?}");
    }
    Ok(())
}

fn clusters() -> Result<()> {
    let options: Vec<_> = env::args().filter(|argument| argument.starts_with("--") && argument != "--bench").collect();
    let shape = ["--regions=us-east,eu-west", "--primaries=1", "--replicas=1", "--gateways=1"];
    let lab = Lab::start(&shape.into_iter().chain(options.iter().map(String::as_str)).collect::<Vec<_>>())?;
    let processes = lab.regions.iter().flat_map(|region| {
        [("primary", region.nodes[0].pid), ("replica", region.nodes[1].pid), ("gateway", region.gateways[0].pid)]
    });
    let processes: Vec<_> = processes.collect();
    let read = || processes.iter().map(|(_, pid)| costs(*pid)).collect::<Result<Vec<_>>>();
    thread::sleep(2 * IDLE_AFTER);
    let before = read()?;
    thread::sleep(TIME);
    println!("process  wake-ups/s   ms/s  by thread");
    let mut all = [0.0; 2];
    for (((role, _), before), after) in processes.iter().zip(before).zip(read()?) {
        let (mut sum, mut threads) = ([0.0; 2], Vec::new());
        for (name, after) in after {
            let rates = [0, 1].map(|it| (after[it] - before.get(&name).map_or(0.0, |at| at[it])) / TIME.as_secs_f64());
            sum = [0, 1].map(|it| sum[it] + rates[it]);
            threads.extend((rates[0] >= 1.0).then(|| format!("{name} {:.0} ({:.1})", rates[0], rates[1])));
        }
        all = [0, 1].map(|it| all[it] + sum[it]);
        println!("{role:<7}{:>12.0}{:>7.1}  {}", sum[0], sum[1], threads.join(", "));
    }
    println!("{:<7}{:>12.0}{:>7.1}", "all", all[0], all[1]);
    Ok(())
}

/// Returns the wake-ups of a process so far, and its processor time in milliseconds, by the names of its threads.
fn costs(pid: u32) -> Result<BTreeMap<String, [f64; 2]>> {
    let mut costs = BTreeMap::<_, [f64; 2]>::new();
    for (id, (name, time)) in thread_times(pid)? {
        // A thread may end meanwhile.
        let Ok(status) = fs::read_to_string(format!("/proc/{pid}/task/{id}/status")) else { continue };
        let switches = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        let sum = costs.entry(name.trim_end_matches(|it: char| it == '-' || it.is_numeric()).to_owned()).or_default();
        sum[0] += switches.context("the kernel counts no context switches")?.trim().parse::<f64>()?;
        sum[1] += time.as_secs_f64() * 1e3;
    }
    Ok(costs)
}

fn start(dir: &Path, number: u8, settings: Settings) -> Result<ChildProcess> {
    let file = dir.join(format!("meridian/r{number}/node-1/node.toml"));
    for (text, replacement) in settings {
        fs::write(&file, fs::read_to_string(&file)?.replace(text, replacement))?;
    }
    let mut command = Command::new(meridian()?);
    command.args(["--until-stdin-closes", "node", "--config"]).arg(&file);
    ChildProcess::start(&mut command, &file.with_extension("log"))
}

fn until_linked(number: u8) -> Result<()> {
    until(&format!("region {number} has the data of all others"), || {
        let Status { complete, links, .. } = read_json(&format!("http://{NET}.{number}:9379/status"))?;
        Ok((complete && links.incoming.iter().all(|link| link.state == "streaming")).then_some(()))
    })
}
