//! After any fault, the regions end equal and hold correct data.
//!
//! Two regions, each with two shards of a primary and a replica and with two gateways, have the default load of
//! scenarios, with all its features. The test injects each fault at each place, and a few pairs of faults or of a fault
//! and an operator's command at once, and ends them four seconds later.
//! Then `meridian region verify` must find the
//! regions equal, and all oracles of `tests/scenario` must accept what was read and what remains. Among other things,
//! the greatest stamp must have won.
//!
//! Each combination is a scenario that is written from the table below and run by `meridian lab --scenario`. By default
//! a few run, chosen by the seed. `MERIDIAN_TEST_COMBINATIONS=all` runs all of them, and any other value runs those
//! whose names contain it.

use std::{env, fmt, fs, time::Instant};

use anyhow::{Result, ensure};
use meridian_tests::{Seed, has_namespaces, note, run_scenario};
use rand::{SeedableRng, seq::IndexedRandom};
use rand_pcg::Pcg64Mcg;
use scenario::Scenario;

/// The environment variable that selects combinations: `all`, or a part of their names.
const WHICH: &str = "MERIDIAN_TEST_COMBINATIONS";
/// How many combinations run by default.
const DEFAULT_COUNT: usize = 2;
const WHERE: &str = "us-east";
const ELSEWHERE: &str = "eu-west";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    Stop,
    CutIn,
    CutOut,
    CutBoth,
    Slow,
    /// Slots move to another shard, and back.
    Rebalance,
    /// A replica is promoted, and then its former primary.
    HandOver,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Site {
    Primary,
    Replica,
    Gateway,
    Region,
}

/// A fault, its place, and its region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FaultAt(Fault, Site, &'static str);

use Fault::{CutBoth, CutIn, CutOut, HandOver, Kill, Rebalance, Slow, Stop};
use Site::{Gateway, Primary, Region, Replica};

const FAULTS: [Fault; 6] = [Kill, Stop, CutIn, CutOut, CutBoth, Slow];
const PLACES: [Site; 4] = [Primary, Replica, Gateway, Region];

/// Pairs of faults that happen at the same time.
const PAIRS: [[FaultAt; 2]; 9] = [
    [FaultAt(Kill, Primary, WHERE), FaultAt(CutBoth, Region, ELSEWHERE)],
    [FaultAt(Stop, Gateway, WHERE), FaultAt(Kill, Primary, ELSEWHERE)],
    [FaultAt(CutOut, Primary, WHERE), FaultAt(Slow, Gateway, ELSEWHERE)],
    [FaultAt(CutBoth, Primary, WHERE), FaultAt(CutBoth, Primary, ELSEWHERE)],
    [FaultAt(Slow, Region, WHERE), FaultAt(CutIn, Replica, ELSEWHERE)],
    [FaultAt(CutBoth, Region, ELSEWHERE), FaultAt(Rebalance, Region, WHERE)],
    [FaultAt(CutBoth, Region, ELSEWHERE), FaultAt(HandOver, Replica, WHERE)],
    [FaultAt(Kill, Region, ELSEWHERE), FaultAt(Rebalance, Region, WHERE)],
    [FaultAt(Kill, Primary, ELSEWHERE), FaultAt(Rebalance, Region, WHERE)],
];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn regions_end_equal_and_correct_after_any_fault() -> Result<()> {
    let seed = Seed::choose()?;
    seed.announce("fault_combinations");
    let chosen = choose(seed, env::var(WHICH).ok().as_deref())?;
    let mut failed = Vec::new();
    for combination in &chosen {
        let started = Instant::now();
        let outcome = run(combination, seed);
        let how = if outcome.is_ok() { "passed" } else { "FAILED" };
        note(&format!("{how} after {:>4.1} s: {}", started.elapsed().as_secs_f64(), name(combination)));
        if let Err(error) = outcome {
            failed.push(format!("{}: {error:#}", name(combination)));
        }
    }
    ensure!(failed.is_empty(), "{} of {} failed\n{}", failed.len(), chosen.len(), failed.join("\n"));
    Ok(())
}

#[test]
fn every_combination_is_a_valid_scenario() -> Result<()> {
    let all = combinations();
    ensure!(all.len() >= 24, "there are only {}", all.len());
    for combination in &all {
        let scenario = Scenario::parse(&name(combination), &text(combination));
        let scenario = scenario.map_err(|report| anyhow::anyhow!("{}: {report:?}", name(combination)))?;
        ensure!(scenario.timeline.len() >= 2 * combination.len(), "a fault of {} does not end", name(combination));
        ensure!(scenario.needs_machines() == needs_machines(combination), "{}", name(combination));
    }
    Ok(())
}

/// Returns every fault at every place, followed by the pairs.
fn combinations() -> Vec<Vec<FaultAt>> {
    let single = FAULTS.iter().flat_map(|fault| PLACES.iter().map(|place| vec![FaultAt(*fault, *place, WHERE)]));
    single.chain(PAIRS.iter().map(|pair| pair.to_vec())).collect()
}

/// Returns the selected combinations that this machine can run.
fn choose(seed: Seed, which: Option<&str>) -> Result<Vec<Vec<FaultAt>>> {
    let mut all = combinations();
    if !has_namespaces("some combinations of faults")? {
        all.retain(|combination| !needs_machines(combination));
    }
    match which {
        None => Ok(all.sample(&mut Pcg64Mcg::seed_from_u64(seed.0), DEFAULT_COUNT).cloned().collect()),
        Some("all") => Ok(all),
        Some(part) => {
            all.retain(|combination| name(combination).contains(part));
            ensure!(!all.is_empty(), "{WHICH}={part}: no combination has this in its name");
            Ok(all)
        }
    }
}

/// Returns whether the combination cuts cables of single processes, which needs network namespaces.
fn needs_machines(combination: &[FaultAt]) -> bool {
    combination.iter().any(|FaultAt(fault, place, _)| matches!(fault, CutIn | CutOut | CutBoth) && *place != Region)
}

fn name(combination: &[FaultAt]) -> String {
    combination.iter().map(FaultAt::to_string).collect::<Vec<_>>().join(" and ")
}

fn run(combination: &[FaultAt], seed: Seed) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("combination.toml");
    fs::write(&file, text(combination))?;
    // A failed run leaves its folder, with a copy of the scenario.
    let outcome = run_scenario(&file, &["--seed", &seed.to_string()])?;
    ensure!(outcome.code == Some(0), "exit code {:?}\n{}", outcome.code, outcome.said);
    Ok(())
}

/// Returns the scenario of a combination.
fn text(combination: &[FaultAt]) -> String {
    let (begun, over): (Vec<_>, Vec<_>) = combination.iter().map(FaultAt::deeds).unzip();
    let begun = begun.iter().flatten().map(|deed| format!("2s {deed}"));
    let over = over.iter().map(|deed| format!("6s {deed}"));
    let timeline: Vec<_> = begun.chain(over).collect();
    format!(
        r#"about = "{}"
duration = "8s"
timeline = {timeline:?}
expect = ["converged within 45s", "verified", "no stale read", "no lost write", "serves 25%"]
[lab]
primaries = 2
replicas = 1
gateways = 2
[[region]]
name = "{WHERE}"
[[region]]
name = "{ELSEWHERE}"
[load]
rate = 100
"#,
        name(combination)
    )
}

impl FaultAt {
    /// Returns the commands that start the fault, and the command that ends it.
    fn deeds(&self) -> (Vec<String>, String) {
        let Self(fault, place, region) = *self;
        let other = if region == WHERE { ELSEWHERE } else { WHERE };
        let target = match place {
            Region => region.to_owned(),
            place => format!("{region}/{place}/1"),
        };
        let one = |deed: String, end: String| (vec![deed], end);
        match (fault, place) {
            (Kill, _) => one(format!("kill {target}"), format!("restart {target}")),
            (Rebalance, _) => one(format!("weigh {region} 1=40"), format!("weigh {region} 1=100")),
            (HandOver, _) => one(format!("failover {target}"), format!("failover {target}")),
            (Stop, _) => one(format!("stop {target}"), format!("continue {target}")),
            (CutIn, Region) => one(format!("cut {other} -> {region}"), format!("mend {other} -> {region}")),
            (CutOut, Region) => one(format!("cut {region} -> {other}"), format!("mend {region} -> {other}")),
            (CutBoth, Region) => one(format!("isolate {region}"), "heal".to_owned()),
            (Slow, Region) => {
                let link = format!("{region} <-> {other}");
                (vec![format!("slow {link} 400ms"), format!("rate {link} 2mbit")], format!("mend {link}"))
            }
            (CutIn, _) => one(format!("cut {target} in"), format!("mend {target}")),
            (CutOut, _) => one(format!("cut {target} out"), format!("mend {target}")),
            (CutBoth, _) => one(format!("cut {target}"), format!("mend {target}")),
            (Slow, _) => one(format!("slow {target} 10%"), format!("mend {target}")),
        }
    }
}

impl fmt::Display for FaultAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(fault, place, region) = self;
        let fault = match fault {
            Kill => "kill",
            Stop => "stop",
            CutIn => "cut what reaches",
            CutOut => "cut what leaves",
            CutBoth => "cut off",
            Slow => "slow",
            Rebalance => "rebalance",
            HandOver => "promote",
        };
        write!(f, "{fault} {place} in {region}")
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Primary => "primary",
            Replica => "replica",
            Gateway => "gateway",
            Region => "region",
        })
    }
}
