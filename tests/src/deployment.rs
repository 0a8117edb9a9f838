//! A deployment on this machine, made by typing the commands of the guide and those that they print.
//!
//! Commands name hosts in 10.0.0.0/16, as the guide does. Each becomes a loopback address of its own, so the ports are
//! those of a real deployment.

use std::{
    collections::BTreeMap,
    env, fs,
    net::TcpStream,
    os::unix::fs::symlink,
    path::PathBuf,
    process::{self, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use anyhow::{Context, Result, ensure};
use redis::Connection;
use scenario::rules;
use tempfile::TempDir;

use crate::{ChildProcess, DEADLINE, Prometheus, kill, meridian, share::Share, until};

/// The printed commands that ask for confirmation.
const CHANGES: [&str; 5] =
    ["cluster create", "cluster add-node", "cluster replace-node", "cluster rebalance", "region add"];

/// How many deployments this process has made.
static MADE: AtomicU32 = AtomicU32::new(0);

/// See the module documentation.
#[derive(Debug)]
pub struct Deployment {
    /// By folder, such as `eu-west/node-1`. They end before the folder is removed.
    processes: BTreeMap<String, ChildProcess>,
    dir: TempDir,
    /// What stands in the place of `10.0.`.
    net: String,
}

/// Runs a test with an empty deployment, once there is room for the most `processes` that it runs at a time.
///
/// # Panics
/// If the test fails, with the last log lines of every process.
pub fn with_deployment(processes: usize, test: impl FnOnce(&mut Deployment) -> Result<()>) {
    let _share = Share::of(processes);
    let mut deployment = Deployment::new().expect("a deployment needs a folder");
    if let Err(error) = test(&mut deployment) {
        panic!("{error:#}\n{}", deployment.last_words());
    }
}

impl Deployment {
    fn new() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        fs::create_dir(dir.path().join("bin"))?;
        symlink(meridian()?, dir.path().join("bin/meridian"))?;
        // Tests of one process get different networks, and those of different processes usually do.
        let count = MADE.fetch_add(1, Relaxed);
        let net = format!("127.{}.", 1 + (process::id() * 16 + count) % 254);
        Ok(Self { processes: BTreeMap::new(), dir, net })
    }

    /// Returns a text with the addresses of this deployment in the place of the guide's.
    pub fn local(&self, text: &str) -> String {
        text.replace("10.0.", &self.net)
    }

    /// Returns the path of a file below the folder `meridian`.
    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join("meridian").join(file)
    }

    /// Runs a line in a shell. Returns its exit code and all that it has printed.
    ///
    /// # Errors
    /// If the shell cannot be started.
    pub fn attempt(&self, line: &str) -> Result<(Option<i32>, String)> {
        let output = self.shell(line).stdin(Stdio::null()).output()?;
        Ok((output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()))
    }

    /// Runs a line in a shell, and returns all that it has printed.
    ///
    /// # Errors
    /// If it fails.
    pub fn run(&self, line: &str) -> Result<String> {
        let (code, said) = self.attempt(line)?;
        ensure!(code == Some(0), "`{line}` ended with {code:?}: {said}");
        Ok(said)
    }

    /// Runs a line, and then each command that it prints.
    ///
    /// # Errors
    /// If one of them fails.
    pub fn follow(&mut self, line: &str) -> Result<()> {
        let printed = self.run(line)?;
        self.carry_out(&printed)
    }

    /// Runs each command in a printed text, and agrees where it would ask. Checks are repeated until they pass.
    ///
    /// # Errors
    /// If one of them fails.
    pub fn carry_out(&mut self, printed: &str) -> Result<()> {
        for line in printed.lines().filter(|line| line.starts_with("  ")).map(str::trim) {
            match line.split_once(":  ") {
                Some((host, command)) => {
                    self.start(command, &[])?;
                    let port = if command.starts_with("meridian node") { 9_379 } else { 7_379 };
                    until(line, || Ok(Some(TcpStream::connect((host, port))?)))?;
                }
                None if CHANGES.iter().any(|change| line.contains(change)) => drop(self.run(&format!("{line} --yes"))?),
                None => drop(until(line, || self.run(line).map(Some))?),
            }
        }
        Ok(())
    }

    /// Starts the process of a printed command, with these environment variables.
    ///
    /// # Errors
    /// If the command names no folder, or cannot be started.
    pub fn start(&mut self, command: &str, variables: &[(&str, PathBuf)]) -> Result<()> {
        let folder = command.split_once("--config meridian/").and_then(|(_, file)| file.rsplit_once('/'));
        let (folder, _) = folder.with_context(|| format!("`{command}` names no folder"))?;
        let mut shell = self.shell(&format!("exec {command} --until-stdin-closes"));
        shell.envs(variables.iter().cloned()).stdout(Stdio::null());
        self.processes.insert(folder.to_owned(), ChildProcess::start(&mut shell, &self.path(folder).join("log"))?);
        Ok(())
    }

    /// Starts Prometheus with the files of the deployment, and with rules that are ten times as fast.
    ///
    /// # Errors
    /// If the files are missing, or it cannot be started.
    pub fn watch(&mut self) -> Result<Prometheus> {
        let (folder, address) = (self.path("prometheus"), self.local("10.0.9.9:9090"));
        let [rules, scraping] = ["meridian.rules.yml", "prometheus.yml"].map(|name| folder.join(name));
        fs::write(&rules, rules::faster(&fs::read_to_string(&rules)?, 10)?)?;
        fs::write(&scraping, fs::read_to_string(&scraping)?.replace(": 5s", ": 1s").replace(": 2s", ": 1s"))?;
        // Prometheus does not end when its standard input closes, so the shell does that for it.
        let flags = format!("--config.file=prometheus.yml --storage.tsdb.path=data --web.listen-address={address}");
        let mut shell = self.shell(&format!("prometheus {flags} & read -r _; kill $!; wait"));
        let process = ChildProcess::start(shell.current_dir(&folder).stdout(Stdio::null()), &folder.join("log"))?;
        self.processes.insert("prometheus".to_owned(), process);
        Ok(Prometheus::at(&address))
    }

    /// Repeats a line until it has this exit code and prints all these texts.
    ///
    /// # Errors
    /// If it has not by the deadline.
    pub fn until_says(&self, line: &str, code: i32, texts: &[&str]) -> Result<()> {
        until(&format!("`{line}` says {texts:?}"), || {
            let (ended, said) = self.attempt(line)?;
            let has_all = texts.iter().all(|text| said.contains(&self.local(text)));
            ensure!(ended == Some(code) && has_all, "{ended:?}: {said}");
            Ok(Some(()))
        })
    }

    /// Returns the process id of a folder's process.
    ///
    /// # Errors
    /// If it was not started.
    pub fn pid(&self, folder: &str) -> Result<u32> {
        Ok(self.processes.get(folder).with_context(|| format!("{folder} was not started"))?.pid())
    }

    /// Kills the processes of these folders.
    ///
    /// # Errors
    /// If one of them does not run.
    pub fn kill(&self, folders: &[&str]) -> Result<()> {
        folders.iter().try_for_each(|folder| kill(self.pid(folder)?))
    }

    /// Returns the URL of the node at a host, with the password of its region.
    ///
    /// # Errors
    /// If there is no such region.
    pub fn url(&self, region: &str, host: &str) -> Result<String> {
        let password = fs::read_to_string(self.path(region).join("node-1/password"))?;
        Ok(format!("redis://:{}@{}:6379", password.trim(), self.local(host)))
    }

    /// Connects to the node at a host.
    ///
    /// # Errors
    /// If it does not answer.
    pub fn connect(&self, region: &str, host: &str) -> Result<Connection> {
        let connection = redis::Client::open(self.url(region, host)?)?.get_connection()?;
        connection.set_read_timeout(Some(DEADLINE))?;
        Ok(connection)
    }

    fn shell(&self, line: &str) -> Command {
        let path = format!("{}:{}", self.dir.path().join("bin").display(), env::var("PATH").unwrap_or_default());
        let mut shell = Command::new("sh");
        shell.args(["-c", &self.local(line)]).env("PATH", path).current_dir(self.dir.path());
        shell
    }

    fn last_words(&self) -> String {
        let last = |folder: &String| {
            let log = fs::read_to_string(self.path(folder).join("log")).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            format!("== {folder}\n{}\n", lines[lines.len().saturating_sub(8)..].join("\n"))
        };
        self.processes.keys().map(last).collect()
    }
}
