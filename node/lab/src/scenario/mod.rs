//! `meridian lab --scenario FILE`: plays a scenario with real processes, and judges the result.
//!
//! The crate `scenario` defines what a scenario is, what its clients request, and whether the answers are possible.
//! This module carries it out: it starts the lab as always, the clients send requests, the director follows the
//! timeline, and the state is watched. When all is over and quiet, every key is read in every region, and the verdict
//! is printed. The exit code is 0 if all claims held, 1 if not, and 2 if the file is wrong.
//!
//! A failed run keeps its folder: the trace, the logs, the scenario, and the command that repeats the run ([`trace`]).
//!
//! # Modules
//! `run` has the shared state. `load`, `client` and `tracking` connect the clients. `director` carries out the
//! timeline: `targets` finds the processes, `wan`, `commands`, `slowness` and `flush` act on them, and `losses` records
//! what this may cost. `watch` follows lag and health, and [`prometheus`](super::prometheus) the alerts. `settle`
//! compares the regions at the end, `replicas` reads their replicas, `claims` checks the expectations, and `trace`
//! writes the files of a failed run.

mod claims;
mod client;
#[cfg(test)]
mod client_tests;
mod commands;
mod director;
mod flush;
mod limits;
mod load;
mod losses;
mod replicas;
mod run;
mod settle;
mod slowness;
mod subscriber;
mod targets;
mod trace;
mod tracking;
mod wan;
mod watch;

use std::{collections::BTreeMap, path::Path, process::ExitCode, time::Duration};

use config::RegionName;
use director::Director;
use node_store::Rule;
use operator::{
    USAGE,
    terminal::{Line, Screen, Style},
};
use run::Run;
use scenario::{
    Deed, Expectation, Scenario,
    key::Prefix,
    verdict::{Claim, Verdict},
};
use tokio::runtime;

use super::{
    Folder, Interrupted,
    args::{ClockOffset, FileSetting, LabArgs},
    cluster::Cluster,
    description::Pids,
    machines::{
        Machines, {self},
    },
    plan::Plan,
    processes::Processes,
    prometheus::{
        Prometheus, {self},
    },
    start, until_ready,
};

/// Plays a scenario.
///
/// # Errors
/// If the lab does not become ready. If an event of the timeline cannot be carried out, that is a failed claim instead.
pub(super) fn run(args: &LabArgs, file: &Path) -> anyhow::Result<ExitCode> {
    let mut scenario = match Scenario::load(file) {
        Ok(scenario) => scenario,
        Err(report) => {
            report.eprint()?;
            return Ok(ExitCode::from(USAGE));
        }
    };
    if scenario.needs_machines() && !args.inside_namespaces {
        match machines::enter()? {}
    }
    scenario.speed = args.speed.unwrap_or(scenario.speed);
    if expects_alerts(&scenario) {
        prometheus::check_installed()?;
    }
    let seed = args.seed.or(scenario.seed).unwrap_or_else(|| rand::random_range(0..1_000_000));
    let mut folder = Folder::open(args.dir.as_deref())?;
    let plan = match lab_of(args, &scenario).map(|lab| Plan::new(&lab, folder.path())) {
        Ok(Ok(plan)) => plan,
        Ok(Err(error)) => return usage(error),
        Err(error) => return usage(error),
    };
    let mut stage = Stage { file, args, scenario, seed, plan, screen: Screen::detect() };
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    let verdict = runtime.block_on(async {
        let mut interrupted = Interrupted::new()?;
        let mut processes = Processes::new()?;
        let has_full_disks = stage.scenario.timeline.iter().any(|event| matches!(event.deed, Deed::Fill(_)));
        processes.survive_full_disks(has_full_disks);
        let verdict = tokio::select! {
            verdict = stage.play(&mut processes) => verdict,
            () = interrupted.wait() => Err(anyhow::anyhow!("interrupted")),
        };
        processes.stop().await;
        verdict
    });
    let passed = verdict.as_ref().is_ok_and(Verdict::passed);
    if !passed {
        folder.keep();
        stage.print_replay();
    }
    verdict.map(|_| if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn expects_alerts(scenario: &Scenario) -> bool {
    scenario.expect.iter().any(|expectation| matches!(expectation, Expectation::Alert { .. }))
}

fn usage(error: impl std::fmt::Display) -> anyhow::Result<ExitCode> {
    eprintln!("error: {error}");
    Ok(ExitCode::from(USAGE))
}

/// Returns the options of the lab that a scenario needs.
fn lab_of(args: &LabArgs, scenario: &Scenario) -> Result<LabArgs, String> {
    let mut node_set = Vec::new();
    for region in &scenario.regions {
        for (path, value) in &region.set {
            let (section, key) =
                path.split_once('.').ok_or_else(|| format!("`{path}`: write SECTION.KEY, such as memory.maxmemory"))?;
            let (section, key) = (section.to_owned(), key.to_owned());
            node_set.push(FileSetting { region: Some(region.name().clone()), section, key, value: value.clone() });
        }
    }
    let offset = |(name, offset): (&RegionName, _)| ClockOffset { region: name.clone(), offset };
    let clocks = scenario.regions.iter().filter_map(|region| Some((region.name(), region.clock?)));
    Ok(LabArgs {
        regions: scenario.regions.iter().map(|region| region.name().clone()).collect(),
        primaries: scenario.lab.primaries,
        replicas: scenario.lab.replicas,
        gateways: scenario.lab.gateways,
        wan: scenario.lab.wan.clone(),
        node_set,
        prefix: args
            .prefix
            .iter()
            .cloned()
            .chain(scenario.load.rules().iter().map(|rule| prefix(scenario, rule)))
            .chain(scenario.load.has_rules().then(|| home(scenario)))
            .collect(),
        clock_offset: clocks.map(offset).collect(),
        prometheus: expects_alerts(scenario).then_some(limits::ALERTS_FASTER),
        ..args.clone()
    })
}

/// Returns a rule of the load as a table for the file of a node.
fn prefix(scenario: &Scenario, (starts_with, rule): &(String, Rule)) -> toml::Value {
    let ms = |time: Duration| format!("{}ms", time.as_millis());
    let mut table = toml::Table::from_iter([
        ("starts_with".to_owned(), starts_with.as_str().into()),
        ("reach".to_owned(), format!("{:?}", rule.reach).to_lowercase().into()),
        ("hold".to_owned(), ms(rule.hold).into()),
        ("fill_timeout".to_owned(), ms(rule.fill_timeout).into()),
        ("ship_fills".to_owned(), rule.ships_fills.into()),
    ]);
    if let Some(ids) = &rule.regions {
        let names = ids.iter().map(|id| scenario.regions[usize::from(id.number()) - 1].name().as_str());
        table.insert("regions".to_owned(), names.collect::<Vec<_>>().into());
    }
    table.into()
}

/// Returns the rule for the keys of the load that have a home.
fn home(scenario: &Scenario) -> toml::Value {
    let (starts_with, home) = (Prefix::Homed.text(), scenario.regions[0].name().as_str());
    toml::toml! { starts_with = starts_with home = home no_evict = true }.into()
}

/// All that a run needs before its first process starts.
struct Stage<'a> {
    file: &'a Path,
    args: &'a LabArgs,
    scenario: Scenario,
    seed: u64,
    plan: Plan,
    screen: Screen,
}

impl Stage<'_> {
    async fn play(&mut self, processes: &mut Processes) -> anyhow::Result<Verdict> {
        self.say(Style::Bold, format!("Scenario {}: {}", self.file.display(), self.scenario.about.trim()));
        let (nodes, gateways) = (self.plan.nodes().count(), self.plan.gateways().count());
        self.say(Style::Dim, format!("seed {}; starting {nodes} nodes and {gateways} gateways", self.seed));
        if self.scenario.needs_machines() {
            processes.start_on(Machines::lay(&self.plan).await?);
        }
        let pids = start(&self.plan, processes)?;
        let mut clusters = Cluster::all(&self.plan)?;
        until_ready(&self.plan, processes, &mut clusters).await?;
        let alerts = Prometheus::start(&self.plan)?;
        let run = Run::new(&self.scenario, &self.plan, &clusters, self.seed);
        run.show_on((!self.args.json).then(Screen::detect));
        let lived = live(&run, processes, names(&self.plan, &pids), alerts.as_ref()).await;
        if let Err(error) = &lived {
            run.say(Style::Bad, format!("{error:#}"));
            run.claims.borrow_mut().push(Claim::new("the timeline can be carried out", false, format!("{error:#}")));
        }
        let settled = settle::settle(&run).await;
        watch::look(&run).await;
        replicas::read(&run).await;
        watch::note_refusals(&run).await;
        watch::note_dropped_messages(&run).await;
        run.history.borrow_mut().close();
        let verified = verified(&run).await?;
        run.say(
            Style::Dim,
            match settled.after {
                Some(after) => format!("the regions agree after {:.1} s", after.as_secs_f64()),
                None => "the regions do not agree".to_owned(),
            },
        );
        let mut verdict = Verdict::of(&run.history.borrow());
        verdict.expected = claims::all(&run, &settled, verified.as_ref(), &verdict);
        if !verdict.passed() || self.args.dir.is_some() {
            trace::write(&run, self.file, &verdict, &self.replay())?;
        }
        drop(run);
        if let Some(alerts) = alerts {
            alerts.stop().await;
        }
        self.tell(&verdict)?;
        Ok(verdict)
    }

    /// Prints the verdict, for a person or as one line of JSON.
    fn tell(&mut self, verdict: &Verdict) -> anyhow::Result<()> {
        if self.args.json {
            let passed = verdict.passed();
            println!("{}", serde_json::json!({ "passed": passed, "seed": self.seed, "verdict": verdict }));
            return Ok(());
        }
        let style = |line: &str| if line.trim_start().starts_with("FAILED") { Style::Bad } else { Style::Plain };
        let text = verdict.to_string();
        let lines: Vec<_> = text.lines().map(|line| Line::default().with(style(line), line)).collect();
        self.screen.say(&lines)?;
        let (style, word) = if verdict.passed() { (Style::Good, "PASSED") } else { (Style::Bad, "FAILED") };
        self.say(style, format!("{word}: {}", self.file.display()));
        Ok(())
    }

    fn print_replay(&mut self) {
        let (dir, replay) = (self.plan.dir.display().to_string(), self.replay());
        let lines = [format!("trace and logs: {dir}"), format!("replay: {replay}")];
        if self.args.json {
            lines.iter().for_each(|line| eprintln!("{line}"));
        } else {
            lines.into_iter().for_each(|line| self.say(Style::Plain, line));
        }
    }

    /// Returns the command that repeats this run.
    fn replay(&self) -> String {
        let speed = self.args.speed.map(|speed| format!(" --speed {speed}")).unwrap_or_default();
        format!("meridian lab --scenario {} --seed {}{speed}", self.file.display(), self.seed)
    }

    fn say(&mut self, style: Style, text: String) {
        if !self.args.json {
            // The run continues even if the terminal is gone.
            let _ = self.screen.say(&[Line::default().with(style, text)]);
        }
    }
}

/// Runs the load, the timeline and the watch, until the first two are over.
async fn live(
    run: &Run<'_>,
    processes: &mut Processes,
    pids: BTreeMap<String, u32>,
    alerts: Option<&Prometheus>,
) -> anyhow::Result<()> {
    let mut director = Director::new(run, processes, pids);
    let acted = async {
        let (directed, ()) = tokio::join!(
            async {
                let directed = director.direct().await;
                run.is_over.set(true);
                directed
            },
            load::drive(run)
        );
        directed
    };
    tokio::select! {
        acted = acted => acted,
        () = watch::watch(run, alerts) => Ok(()),
    }
}

/// Compares the judged regions with `meridian region verify`, if the scenario expects it.
async fn verified(run: &Run<'_>) -> anyhow::Result<Option<commands::Said>> {
    if !run.scenario.expect.contains(&Expectation::Verified) {
        return Ok(None);
    }
    let judged = run.history.borrow().judged.clone();
    let nodes = judged.iter().map(|place| run.plan.regions[usize::from(place.0)].nodes[0].redis.to_string());
    commands::verify(&nodes.collect::<Vec<_>>()).await.map(Some)
}

/// Returns the process ids by the names of the processes.
fn names(plan: &Plan, pids: &Pids) -> BTreeMap<String, u32> {
    let nodes = plan.nodes().map(|node| &node.name).zip(&pids.nodes);
    let gateways = plan.gateways().map(|gateway| &gateway.name).zip(&pids.gateways);
    nodes.chain(gateways).map(|(name, pid)| (name.clone(), *pid)).collect()
}
