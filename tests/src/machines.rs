//! A region in which each node is a machine of its own: a network namespace, connected by a bridge.
//!
//! On loopback a process can be ended or stopped, but not cut off. Here each node has an address and a cable, and a
//! cable can be cut *one way*: packets from one machine to another are lost silently, while packets in the other
//! direction still arrive. The test itself is one more machine, which all nodes can always reach.
//!
//! # How it works
//! A user without privileges may have them in a user namespace. So [`with_machines`] runs the test a second time in new
//! namespaces (`unshare`), as root there. A machine is a process in one more network namespace, with one end of a veth
//! pair; the other end is connected to the bridge. A cut is a neighbour entry with a hardware address that does not
//! exist.
//!
//! Where namespaces cannot be created (not Linux, or not allowed) the test prints a message and passes, unless
//! `MERIDIAN_TEST_MACHINES=required`.

use std::{
    env, fs,
    io::Write,
    net::Ipv4Addr,
    path::Path,
    process::{Command, Stdio},
    thread,
};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::{Node, Region, lab::last_words, meridian, note, process::ChildProcess, until};

/// The environment variable that tells a test that it runs in its own namespaces.
const INSIDE: &str = "MERIDIAN_TEST_INSIDE";
const REQUIRED: &str = "MERIDIAN_TEST_MACHINES";
const BRIDGE: &str = "bridge";
/// The last byte of the test's own address.
const SELF: u8 = 254;
/// A hardware address that no machine has.
const NOWHERE: &str = "02:00:00:00:00:fe";

const REDIS: u16 = 7000;
const ADMIN: u16 = 7100;
const BUS: u16 = 17000;

/// A region with one node per machine.
#[derive(Debug)]
pub struct Machines {
    /// The region.
    pub region: Region,
}

/// A cable that is cut in one direction, until this is dropped.
#[derive(Debug)]
pub struct OneWayCut {
    from: u32,
    to: Ipv4Addr,
}

/// Runs a test on a region of this many shards with one replica each.
///
/// # Panics
/// If the region does not start, or the test fails.
pub fn with_machines(shards: u8, test: impl FnOnce(&mut Machines) -> Result<()>) {
    Network::with(|network| {
        let mut machines = Machines::start(shards, network).context("the machines do not start")?;
        test(&mut machines)
    });
}

/// The network of a test that runs as root in namespaces of its own, where it may also mount files.
#[derive(Debug)]
pub struct Network {
    dir: TempDir,
}

impl Network {
    /// The address at which machines reach the test.
    pub const OWN_ADDRESS: Ipv4Addr = address(SELF);

    /// Runs a test in a new network. If it fails, the message includes the end of each `*.log` in [`dir`](Self::dir).
    ///
    /// # Panics
    /// If the test fails.
    pub fn with(test: impl FnOnce(&Self) -> Result<()>) {
        if env::var_os(INSIDE).is_none() {
            // The harness names each thread after its test, with the module.
            let test = thread::current();
            return run_inside(test.name().expect("a test has a name")).unwrap_or_else(|error| panic!("{error:#}"));
        }
        let network = Self::start().unwrap_or_else(|error| panic!("the network does not start: {error:#}"));
        if let Err(error) = test(&network) {
            panic!("{error:#}\n{}", last_words(network.dir()));
        }
    }

    fn start() -> Result<Self> {
        ip(&["link", "set", "lo", "up"])?;
        ip(&["link", "add", BRIDGE, "type", "bridge"])?;
        // Otherwise the bridge takes the hardware address of a cable, and changes it when that cable goes.
        ip(&["link", "set", BRIDGE, "address", "02:00:00:00:00:01"])?;
        ip(&["address", "add", &format!("{}/24", Self::OWN_ADDRESS), "dev", BRIDGE])?;
        ip(&["link", "set", BRIDGE, "up"])?;
        Ok(Self { dir: tempfile::tempdir()? })
    }

    /// Returns the folder for all files of the test.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Connects the machine of a process, once the process has its own network namespace, and returns its address.
    /// `number` is from 1 to 253, and not that of another machine.
    ///
    /// # Errors
    /// If the cable cannot be laid.
    pub fn plug(&self, number: u8, pid: u32) -> Result<Ipv4Addr> {
        plug(number, pid).map(|()| address(number))
    }
}

/// Returns whether this machine can create network namespaces. If not, prints which test does not run.
///
/// # Errors
/// If namespaces are required and cannot be created.
pub fn has_namespaces(what: &str) -> Result<bool> {
    let Err(error) = unshared("ip").arg("link").stdout(Stdio::null()).run() else { return Ok(true) };
    ensure!(env::var_os(REQUIRED).is_none_or(|what| what != "required"), "no namespaces: {error:#}");
    note(&format!("{what}: NOT RUN, because this machine cannot create network namespaces: {error:#}"));
    Ok(false)
}

fn run_inside(name: &str) -> Result<()> {
    if !has_namespaces(name)? {
        return Ok(());
    }
    let program = env::current_exe()?;
    let mut command = unshared(program.to_str().context("the path of the test is not valid UTF-8")?);
    command
        .args(["--exact", name, "--nocapture", "--include-ignored"])
        .stderr(Stdio::inherit())
        .env(INSIDE, "1")
        .env("MERIDIAN_TEST_BINARY", meridian()?);
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let said = String::from_utf8_lossy(&output.stdout);
    // A name that matches no test is a success for the harness.
    ensure!(output.status.success() && said.contains(" 1 passed;"), "{name} has not passed: {said}");
    Ok(())
}

/// Returns a command that runs a program as root in new namespaces.
fn unshared(program: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--net", "--mount", "--kill-child", program]);
    command
}

impl Machines {
    fn start(shards: u8, network: &Network) -> Result<Self> {
        let nodes = (1..=2 * shards).map(|number| start(number, network.dir())).collect::<Result<Vec<_>>>()?;
        for node in &nodes {
            until(&format!("{} reports its status", node.name), || node.status().map(Some))?;
        }
        let buses = (1..=2 * shards).map(|number| format!("{}:{BUS}", address(number)));
        let mut create = Command::new(meridian()?);
        create.args(["cluster", "create", "--replicas", "1", "--yes"]).args(buses).stdout(Stdio::null());
        create.run()?;
        let region = Region { name: "us-east".to_owned(), id: 1, nodes, gateways: Vec::new() };
        for node in &region.nodes {
            let is_whole = || {
                let text: String = node.run(&["CLUSTER", "INFO"])?;
                ensure!(text.contains("cluster_state:ok"), "CLUSTER INFO says {text:?}");
                Ok(Some(()))
            };
            until(&format!("{} sees a complete cluster", node.name), is_whole)?;
        }
        Ok(Self { region })
    }

    /// Drops all packets from the machines in `from` to those in `to`. Both are indexes of nodes in the region.
    ///
    /// # Errors
    /// If a cable cannot be cut.
    pub fn cut(&self, from: &[usize], to: &[usize]) -> Result<Vec<OneWayCut>> {
        let pairs = from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to)));
        let cut = |(from, to): (usize, usize)| OneWayCut::make(self.region.nodes[from].pid, address(to as u8 + 1));
        pairs.map(cut).collect()
    }
}

impl OneWayCut {
    fn make(from: u32, to: Ipv4Addr) -> Result<Self> {
        let cut = Self { from, to };
        cut.neighbour(&["replace", "lladdr", NOWHERE, "nud", "permanent"])?;
        Ok(cut)
    }

    fn neighbour(&self, words: &[&str]) -> Result<()> {
        let (what, of) = words.split_first().context("nothing to do")?;
        let to = self.to.to_string();
        at(self.from, &[&["ip", "neighbour", what, &to, "dev", "eth0"], of].concat())
    }
}

impl Drop for OneWayCut {
    fn drop(&mut self) {
        if let Err(error) = self.neighbour(&["delete"]) {
            note(&format!("a cut cable cannot be restored: {error:#}"));
        }
    }
}

fn start(number: u8, dir: &Path) -> Result<Node> {
    let (name, address) = (format!("node-{number}"), address(number));
    let config = format!(
        "[region]\nname = \"us-east\"\nid = 1\n[node]\nlisten = \"{address}:{REDIS}\"\nadmin = \"{address}:{ADMIN}\"\n\
         dir = \"{name}.state\"\nworkers = 1\n[cluster]\nlisten = \"{address}:{BUS}\"\n"
    );
    let file = dir.join(format!("{name}.toml"));
    fs::write(&file, config)?;
    // The node starts only when its cable is connected.
    let script =
        format!("read -r _; exec {} node --until-stdin-closes --config {}", meridian()?.display(), file.display());
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", &script]).stdout(Stdio::null());
    let mut process = ChildProcess::start(&mut command, &dir.join(format!("{name}.log")))?;
    plug(number, process.pid())?;
    process.child().stdin.as_mut().context("the node has no standard input")?.write_all(b"\n")?;
    Ok(Node {
        id: name.clone(),
        name,
        role: "none".to_owned(),
        addr: format!("{address}:{REDIS}"),
        admin: format!("{address}:{ADMIN}"),
        pid: process.pid(),
        dir: dir.to_owned(),
        restarted: Some(process),
    })
}

/// Connects the machine of a process to the bridge, once the process has its own network namespace.
fn plug(number: u8, pid: u32) -> Result<()> {
    let network = |pid: &str| fs::read_link(format!("/proc/{pid}/ns/net"));
    let (own, pid) = (network("self")?, pid.to_string());
    until("the process has its own network namespace", || Ok((network(&pid)? != own).then_some(())))?;
    let (cable, address) = (format!("cable{number}"), format!("{}/24", address(number)));
    ip(&["link", "add", &cable, "type", "veth", "peer", "name", "eth0", "netns", &pid])?;
    ip(&["link", "set", &cable, "master", BRIDGE, "up"])?;
    let pid = pid.parse()?;
    at(pid, &["ip", "link", "set", "lo", "up"])?;
    at(pid, &["ip", "address", "add", &address, "dev", "eth0"])?;
    at(pid, &["ip", "link", "set", "eth0", "up"])
}

const fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, number)
}

fn ip(words: &[&str]) -> Result<()> {
    Command::new("ip").args(words).run()
}

/// Runs a command on the machine of a process.
fn at(pid: u32, words: &[&str]) -> Result<()> {
    Command::new("nsenter").args(["--net", "--target", &pid.to_string()]).args(words).run()
}

/// A command that must succeed.
trait Run {
    fn run(&mut self) -> Result<()>;
}

impl Run for Command {
    fn run(&mut self) -> Result<()> {
        let status = self.status().with_context(|| format!("cannot start {self:?}"))?;
        ensure!(status.success(), "{self:?} ended with {status}");
        Ok(())
    }
}
