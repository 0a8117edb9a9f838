//! `meridian lab`: whole regions on one machine, as real processes, connected through a simulated WAN.
//!
//! A newcomer should see what Meridian does within a minute: three regions, the distance between them, writes that
//! arrive, and what happens when a cable is cut. Tests need exactly the same, since only regions that were really apart
//! can prove that regions converge again. Both get the same lab: processes that do not know that they are in one, and
//! that talk through the proxy of `sim-wan`, with certificates and all.
//!
//! # Guarantees
//! - It reports that it is ready only when every cluster serves all its slots and its replicas follow, every gateway is
//!   known to all nodes of its region, and every link is up at both ends, from each primary of one region to each of
//!   the other, and has transferred the existing data.
//! - If ports are taken, it uses others, unless `--port` names them.
//! - It leaves nothing behind. Its child processes stop when it is interrupted, and also when it is killed: see
//!   [`leash`]. Without `--dir` it removes its files too, except when it is killed.
//! - It never interferes. A child that dies is reported and not restarted, since a lab is there to kill nodes, among
//!   other things. `DIR/NAME.cmd` contains the command that starts the child by hand, on the same ports and with the
//!   same state. The lab keeps running, and ends with code 0 when it is told to end. It ends with code 1 if it did not
//!   become ready, or if no child is left.
//!
//! # Modules
//! `args` has the command-line options, `plan` turns them into processes, `files` writes their configuration, and
//! `ports` finds free ports. `processes` and `leash` run the children, and `machines` gives each its own network where
//! cables are to be cut. `look` reads the status of the processes, `cluster` treats the nodes of a region as one, and
//! `link` the ends of a link. `introduction`, `view` and `regions` produce the output for a person (on a
//! [`terminal`](operator::terminal)), and `description` that for a program. `page` serves the console with its
//! controls, `prometheus` runs a Prometheus with the alert rules, and `scenario` plays and judges a scenario.

mod args;
mod cluster;
mod description;
mod files;
mod introduction;
pub mod leash;
mod limits;
mod link;
mod look;
mod machines;
mod page;
mod plan;
mod ports;
mod processes;
mod prometheus;
mod regions;
mod scenario;
mod view;

use std::{
    fs::{
        File, {self},
    },
    io::{
        Write, {self},
    },
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, bail};
pub use args::LabArgs;
use cluster::Cluster;
use description::{Description, Pids};
use futures_util::future::join_all;
use look::Snapshot;
use operator::{
    USAGE,
    authority::Authority,
    terminal::{Line, Screen, Style},
};
use page::Restart;
use plan::Plan;
use processes::{Ended, Files, Processes};
use prometheus::Prometheus;
use tokio::{
    runtime,
    signal::unix::{Signal, SignalKind, signal},
    sync::mpsc,
    task::JoinSet,
    time::{
        Instant, {self},
    },
};

/// Runs a lab until it is told to end.
///
/// # Errors
/// If the lab does not become ready, or can no longer write its output. All children have ended by then.
pub fn run(args: LabArgs) -> anyhow::Result<ExitCode> {
    if let Some(file) = &args.scenario {
        return scenario::run(&args, file);
    }
    if args.prometheus.is_some() {
        prometheus::check_installed()?;
    }
    let folder = Folder::open(args.dir.as_deref())?;
    let plan = match Plan::new(&args, folder.path()) {
        Ok(plan) => plan,
        Err(error) => {
            eprintln!("error: {error}");
            return Ok(ExitCode::from(USAGE));
        }
    };
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut interrupted = Interrupted::new()?;
        let mut processes = Processes::new()?;
        let mut lab =
            Lab { plan, json: args.json, screen: Screen::detect(), started: Instant::now(), prometheus: None };
        let ended = tokio::select! {
            ended = lab.live(&mut processes) => ended,
            () = interrupted.wait() => Ok(ExitCode::SUCCESS),
        };
        lab.say(Line::default().with(Style::Dim, "  ending all"));
        processes.stop().await;
        if let Some(prometheus) = lab.prometheus.take() {
            prometheus.stop().await;
        }
        ended
    })
}

/// A lab that is running.
struct Lab {
    plan: Plan,
    json: bool,
    screen: Screen,
    started: Instant,
    prometheus: Option<Prometheus>,
}

impl Lab {
    /// Starts everything, waits until it is ready, and shows its state until no process is left.
    async fn live(&mut self, processes: &mut Processes) -> anyhow::Result<ExitCode> {
        let (nodes, gateways) = (self.plan.nodes().count(), self.plan.gateways().count());
        let gateways = if gateways == 0 { String::new() } else { format!(" and {gateways} gateways") };
        self.say(Line::default().with(Style::Dim, format!("  starting {nodes} nodes{gateways}")));
        let pids = start(&self.plan, processes)?;
        let mut clusters = Cluster::all(&self.plan)?;
        until_ready(&self.plan, processes, &mut clusters).await?;
        // Prometheus starts when all is up, so that the start itself fires no alerts.
        self.prometheus = Prometheus::start(&self.plan)?;
        let ((restarts, mut wanted), mut page) = (mpsc::channel(1), JoinSet::new());
        page.spawn(page::serve(&self.plan, self.plan.ports.page()?, processes.switches(), restarts)?);
        let first = self.look(&clusters).await;
        if self.json {
            let line = serde_json::to_string(&Description::new(&self.plan, &pids, &first))?;
            writeln!(io::stdout(), "{line}")?;
        } else {
            self.screen.say(&introduction::lines(&self.plan, &pids))?;
        }
        let in_place = !self.json && self.live_view(&first).is_some();
        let mut tick = time::interval(if in_place { limits::REFRESH } else { limits::LINE_EVERY });
        while processes.running() > 0 {
            tokio::select! {
                ended = processes.next_ended() => self.report(&ended),
                Some(Restart { name, subcommand, done }) = wanted.recv() => {
                    let (files, runs) = (files_of(&self.plan, &name), processes.switches().is_on(&name));
                    let started = (!runs).then(|| processes.start_again(&name, subcommand, &files));
                    _ = done.send(started.transpose().map(drop));
                }
                _ = tick.tick(), if !self.json => self.show(in_place, &clusters).await?,
            }
        }
        bail!("no process of the lab is left");
    }

    /// Reads the state of all processes, and the alerts that fire.
    async fn look(&self, clusters: &[Option<Cluster>]) -> Snapshot {
        let alerts = async { self.prometheus.as_ref()?.firing().await };
        let (snapshot, alerts) = tokio::join!(Snapshot::take(&self.plan, clusters), alerts);
        Snapshot { alerts, ..snapshot }
    }

    /// Shows the present state, in place or as a line.
    async fn show(&mut self, in_place: bool, clusters: &[Option<Cluster>]) -> io::Result<()> {
        let snapshot = self.look(clusters).await;
        // The terminal may have become too small since the start.
        if let Some(lines) = self.live_view(&snapshot).filter(|_| in_place) {
            return self.screen.draw(&lines);
        }
        let uptime: Duration = self.started.elapsed();
        self.screen.say(&[Line::default().with(Style::Plain, view::summary(&self.plan, &snapshot, uptime))])
    }

    /// Returns as much of the view as can be drawn in place; `None` if nothing fits.
    fn live_view(&self, snapshot: &Snapshot) -> Option<Vec<Line>> {
        view::live(&self.plan, snapshot, |lines| self.screen.has_room_for(lines))
    }

    /// Reports that a child has died, even if nothing else is printed.
    fn report(&mut self, ended: &Ended) {
        let lines: Vec<_> = describe_ended(ended).lines().map(|line| Line::default().with(Style::Bad, line)).collect();
        if self.json || self.screen.say(&lines).is_err() {
            lines.iter().for_each(|line| eprintln!("{}", line.print(usize::MAX, false)));
        }
    }

    /// Prints a message that is not essential.
    fn say(&mut self, line: Line) {
        if !self.json {
            // If the terminal is gone, drawing the view reports it.
            let _ = self.screen.say(&[line]);
        }
    }
}

fn describe_ended(Ended { name, pid, status, log, .. }: &Ended) -> String {
    let how = status.map_or_else(|| "its exit status is unknown".to_owned(), |status| status.to_string());
    format!("{name} (pid {pid}) ended: {how}; end of its log ({}):\n{}", log.display(), processes::tail(log))
}

/// Founds the clusters, and waits until they serve and every link is up at both ends.
async fn until_ready(plan: &Plan, processes: &mut Processes, clusters: &mut [Option<Cluster>]) -> anyhow::Result<()> {
    let mut poll = time::interval(limits::READY_POLL);
    let mut missing = Vec::new();
    let ready = async {
        loop {
            poll.tick().await;
            missing = Snapshot::take(plan, clusters).await.missing(plan);
            missing.extend(prepare(plan, clusters).await);
            if missing.is_empty() {
                return;
            }
        }
    };
    let in_time = tokio::select! {
        ready = time::timeout(limits::READY, ready) => ready.is_ok(),
        ended = processes.next_ended() => bail!("{}", describe_ended(&ended)),
    };
    if in_time {
        return Ok(());
    }
    let logs = plan.names().map(|name| (name, plan.file(name, "log")));
    let logs = logs.map(|(name, log)| format!("\n  end of the log of {name}:\n{}", processes::tail(&log)));
    let missing = missing.join("\n  ");
    bail!("not ready after {} s:\n  {missing}{}", limits::READY.as_secs(), logs.collect::<String>());
}

/// Takes each cluster as far as it can go now, and returns what is still missing.
async fn prepare(plan: &Plan, clusters: &mut [Option<Cluster>]) -> Vec<String> {
    let prepared = plan.regions.iter().zip(clusters).map(async |(region, cluster)| {
        let Some(cluster) = cluster else { return Vec::new() };
        match cluster.found().await {
            Ok(()) => cluster.missing(&region.nodes).await,
            Err(error) => vec![format!("{} is no cluster yet: {error}", region.name)],
        }
    });
    join_all(prepared).await.concat()
}

/// Writes all files and starts all children. The WAN comes first, so that no first attempt to connect fails.
fn start(plan: &Plan, processes: &mut Processes) -> anyhow::Result<Pids> {
    let certs = plan.dir.join("certs");
    fs::create_dir_all(&certs).with_context(|| format!("cannot make {}", certs.display()))?;
    let authority = Authority::create("Meridian lab", &certs.join("ca.pem"))?;
    for region in &plan.regions {
        let [cert, key] = ["pem", "key"].map(|extension| certs.join(format!("{}.{extension}", region.name)));
        authority.certify(&region.name, &cert, &key)?;
    }
    let mut child = |name: &str, subcommand, config: &str| {
        let files = files_of(plan, name);
        fs::write(&files.config, config).with_context(|| format!("cannot write {}", files.config.display()))?;
        processes.start(name, subcommand, &files)
    };
    let wan = match &plan.topology {
        Some(topology) => Some(child(plan.wan_name(), "wan", &toml::to_string(topology)?)?),
        None => None,
    };
    let nodes = plan.nodes().map(|node| {
        let state = plan.file(&node.name, "state");
        fs::create_dir_all(&state).with_context(|| format!("cannot make {}", state.display()))?;
        child(&node.name, "node", &node.config)
    });
    let nodes = nodes.collect::<Result<_, _>>()?;
    let gateways = plan.gateways().map(|gateway| child(&gateway.name, "gateway", &gateway.config));
    Ok(Pids { nodes, gateways: gateways.collect::<Result<_, _>>()?, wan })
}

/// Returns the files of a process.
fn files_of(plan: &Plan, name: &str) -> Files {
    let [config, log, command] = ["toml", "log", "cmd"].map(|extension| plan.file(name, extension));
    Files { config, log, command }
}

/// The folder with the files of a lab.
enum Folder {
    /// The folder is kept, and locked while the lab runs.
    Kept { path: PathBuf, _lock: File },
    /// The folder is removed when this is dropped.
    Temporary(tempfile::TempDir),
}

impl Folder {
    fn open(dir: Option<&Path>) -> anyhow::Result<Self> {
        let Some(dir) = dir else {
            let folder = tempfile::Builder::new().prefix("meridian-lab-").tempdir();
            return Ok(Self::Temporary(folder.context("cannot make a folder for temporary files")?));
        };
        fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
        // Children resolve relative paths from another working directory.
        let path = dir.canonicalize()?;
        let lock = File::create(path.join("lock"))?;
        if let Err(error) = lock.try_lock() {
            bail!("{} is used by another lab ({error})", path.display());
        }
        Ok(Self::Kept { path, _lock: lock })
    }

    fn path(&self) -> &Path {
        match self {
            Self::Kept { path, .. } => path,
            Self::Temporary(folder) => folder.path(),
        }
    }

    /// Keeps the files, even in a temporary folder.
    fn keep(&mut self) {
        if let Self::Temporary(folder) = self {
            folder.disable_cleanup(true);
        }
    }
}

/// The signals that end a lab: SIGINT, SIGTERM, and SIGHUP, which a closed terminal sends.
struct Interrupted {
    signals: [Signal; 3],
}

impl Interrupted {
    fn new() -> io::Result<Self> {
        let [int, term, hup] = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()].map(signal);
        Ok(Self { signals: [int?, term?, hup?] })
    }

    async fn wait(&mut self) {
        let [int, term, hup] = &mut self.signals;
        tokio::select! {
            _ = int.recv() => {}
            _ = term.recv() => {}
            _ = hup.recv() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Folder;

    #[test]
    fn folder_belongs_to_one_lab_at_a_time() {
        let outer = tempfile::tempdir().unwrap();
        let dir = outer.path().join("kept");
        let first = Folder::open(Some(&dir)).unwrap();
        assert!(Folder::open(Some(&dir)).is_err());
        drop(first);
        assert!(Folder::open(Some(&dir)).is_ok());
    }

    #[test]
    fn temporary_folder_is_removed_with_its_lab() {
        let folder = Folder::open(None).unwrap();
        let path = folder.path().to_owned();
        assert!(path.is_dir());
        drop(folder);
        assert!(!path.exists());
    }
}
