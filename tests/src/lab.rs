//! The lab of one test. The program under test starts it and describes it in one line of JSON; it ends with the test.

use std::{
    fs,
    io::{BufRead, BufReader},
    net::{SocketAddr, TcpListener},
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use tempfile::TempDir;

use crate::{Gateway, Node, Region, Wan, meridian, process::ChildProcess, share::Share, until};

/// How many lines of each log the message of a failed test includes.
const LOG_LINES: usize = 25;

/// The distance of the WAN's control port from the first port of a lab; see `meridian lab --help`.
const WAN_CONTROL: u16 = 300;

/// Running regions, with the WAN between them.
#[derive(Debug)]
pub struct Lab {
    /// The regions, in the order of the arguments.
    pub regions: Vec<Region>,
    /// The WAN between them.
    pub wan: Wan,
    /// The process of the WAN; `None` if there is only one region.
    pub wan_pid: Option<u32>,
    /// The address of the lab's Prometheus; `None` if it was started without.
    pub prometheus: Option<String>,
    /// The process of the lab. It is dropped before the folder with all files.
    pub process: ChildProcess,
    /// The folder of all files.
    pub dir: TempDir,
    _ports: Option<TcpListener>,
    _share: Share,
}

/// Starts a lab with these arguments and runs a test in it. The lab ends with the test.
///
/// # Panics
/// If the lab does not start or the test fails. The message has the error and the last log lines of every process.
pub fn with_lab(arguments: &[&str], test: impl FnOnce(&mut Lab) -> Result<()>) {
    let mut lab = Lab::start(arguments).unwrap_or_else(|error| panic!("the lab does not start: {error:#}"));
    if let Err(error) = test(&mut lab) {
        panic!("{error:#}\n{}", lab.last_words());
    }
}

/// Returns the arguments of a lab whose regions have one node each, with an embedded gateway, followed by these
/// arguments.
pub fn of_one_node<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    [&["--primaries=1", "--replicas=0", "--gateways=embedded"], arguments].concat()
}

/// The JSON line that `meridian lab --json` prints.
#[derive(Deserialize)]
struct Description {
    regions: Vec<DescribedRegion>,
    wan: Option<DescribedWan>,
    prometheus: Option<String>,
}

#[derive(Deserialize)]
struct DescribedRegion {
    name: String,
    id: u8,
    nodes: Vec<DescribedNode>,
    gateways: Vec<Gateway>,
}

#[derive(Deserialize)]
struct DescribedNode {
    id: String,
    role: String,
    addr: String,
    admin: String,
    pid: u32,
}

#[derive(Deserialize)]
struct DescribedWan {
    control: String,
    pid: u32,
}

impl DescribedRegion {
    fn started(self, dir: &Path) -> Result<Region> {
        let Self { name, id, nodes, gateways } = self;
        ensure!(!nodes.is_empty(), "region {name} has no node");
        // If the gateway is embedded in the node, the files are named after the region.
        let is_alone = gateways.first().is_some_and(|gateway| gateway.id == nodes[0].id);
        let node = |DescribedNode { id, role, addr, admin, pid }: DescribedNode| {
            let name = if is_alone { name.clone() } else { id.clone() };
            Node { id, name, role, addr, admin, pid, dir: dir.to_owned(), restarted: None }
        };
        Ok(Region { id, nodes: nodes.into_iter().map(node).collect(), name, gateways })
    }
}

impl Lab {
    /// Starts a lab with these arguments, and returns when all its links are up.
    ///
    /// # Errors
    /// If the lab does not start; the error has its log.
    pub fn start(arguments: &[&str]) -> Result<Self> {
        Self::start_by(meridian()?, arguments)
    }

    /// As [`start`](Self::start). `wrapper` is the command that runs the lab.
    ///
    /// # Errors
    /// As for [`Lab::start`].
    pub fn start_under(wrapper: &[&str], arguments: &[&str]) -> Result<Self> {
        let mut command = Command::new("env");
        command.args(wrapper).arg(meridian()?);
        Self::start_as(command, arguments)
    }

    /// Starts a lab with another program, which then runs all processes of the lab.
    ///
    /// # Errors
    /// As for [`Lab::start`].
    pub fn start_by(program: &Path, arguments: &[&str]) -> Result<Self> {
        Self::start_as(Command::new(program), arguments)
    }

    fn start_as(mut command: Command, arguments: &[&str]) -> Result<Self> {
        let share = Share::wait_for(arguments);
        let dir = tempfile::tempdir()?;
        command.args(["lab", "--json", "--until-stdin-closes", "--dir"]).arg(dir.path()).args(arguments);
        let log = dir.path().join("lab.log");
        let mut process = ChildProcess::start(command.stdout(Stdio::piped()), &log)?;
        let stdout = process.child().stdout.take().context("the lab has no standard output")?;
        let mut line = String::new();
        // The lab itself limits how long it takes to start, and says what is missing.
        BufReader::new(stdout).read_line(&mut line)?;
        if line.is_empty() {
            process.until_ended()?;
            bail!("{}", fs::read_to_string(&log).unwrap_or_default());
        }
        let Description { regions, wan, prometheus } =
            serde_json::from_str(&line).with_context(|| format!("not JSON: {line}"))?;
        let regions: Vec<_> = regions.into_iter().map(|region| region.started(dir.path())).collect::<Result<_>>()?;
        let ports = wan.is_none().then(|| hold_ports(&regions)).transpose()?;
        let (control, wan_pid) = wan.map(|wan| (wan.control, wan.pid)).unzip();
        Ok(Self {
            regions,
            wan: Wan::at(control.as_deref()),
            wan_pid,
            prometheus,
            process,
            dir,
            _ports: ports,
            _share: share,
        })
    }

    /// Returns a region by name.
    ///
    /// # Panics
    /// If the lab has no region of that name.
    pub fn region(&self, name: &str) -> &Region {
        let region = self.regions.iter().find(|region| region.name == name);
        region.unwrap_or_else(|| panic!("the lab has no region {name}"))
    }

    /// Connects to the proxy port of a node.
    ///
    /// # Errors
    /// If it has none, or does not answer there.
    pub fn connect_to_proxy(&self, node: &crate::Node) -> Result<redis::Connection> {
        Ok(redis::Client::open(format!("redis://{}", self.proxy_of(node)?))?.get_connection()?)
    }

    /// Returns the address of a node's proxy port, which the node has chosen and logged.
    ///
    /// # Errors
    /// If it has none.
    pub fn proxy_of(&self, node: &crate::Node) -> Result<String> {
        let run = if node.restarted.is_some() { ".restarted" } else { "" };
        let log = self.dir.path().join(format!("{}{run}.log", node.name));
        let log = fs::read_to_string(&log).with_context(|| format!("cannot read {}", log.display()))?;
        // The second form is that of versions before 0.3.0.
        let field = log.split_once(" proxy=").or_else(|| log.split_once("proxy: Some("));
        let port = field.and_then(|(_, rest)| rest.split_once([' ', '\n', ')']));
        Ok(port.context("the node's log names no proxy port")?.0.to_owned())
    }

    /// Returns the address of the lab's page, which has the port below that of the first node.
    ///
    /// # Errors
    /// If that node has no address of this machine.
    pub fn page(&self) -> Result<String> {
        Ok(format!("127.0.0.1:{}", self.regions[0].addr.parse::<std::net::SocketAddr>()?.port() - 1))
    }

    /// Returns all ordered pairs of regions.
    pub fn pairs(&self) -> impl Iterator<Item = (&Region, &Region)> {
        let pairs = self.regions.iter().flat_map(|from| self.regions.iter().map(move |to| (from, to)));
        pairs.filter(|(from, to)| from.id != to.id)
    }

    /// Writes a new value in every region and waits until all others have it. Earlier writes have usually arrived by
    /// then. But a link that scans sends slots in any order, so a test still has to wait for the writes that it needs.
    ///
    /// # Errors
    /// If a value does not arrive by the deadline.
    pub fn until_settled(&self, marker: &str) -> Result<()> {
        let key = |region: &Region| format!("settled:{marker}:{}", region.name);
        for region in &self.regions {
            region.run::<()>(&["SET", &key(region), marker])?;
        }
        for (from, to) in self.pairs() {
            to.until_result(&["GET", &key(from)], &Some(marker.to_owned()))?;
        }
        Ok(())
    }

    /// Waits until every region is complete, and has all that the others had written when this was called.
    ///
    /// # Errors
    /// If a region is still behind at the deadline.
    pub fn until_caught_up(&self) -> Result<()> {
        // Just after a restart or a promotion, stamps lie up to so far ahead, and the lag of older versions omits that.
        let (start, ahead) = (Instant::now(), clock::limits::MAX_DRIFT_DEFAULT.as_secs_f64());
        for region in &self.regions {
            for primary in region.primaries()? {
                until(&format!("{} has caught up", primary.name), || {
                    let (waited, status) = (start.elapsed().as_secs_f64(), primary.status()?);
                    let links = &status.links.incoming;
                    let current =
                        links.iter().filter(|link| link.up && link.lag_seconds.is_some_and(|lag| lag + ahead < waited));
                    ensure!(status.complete && current.count() == self.regions.len() - 1, "{status:?}");
                    Ok(Some(()))
                })?;
            }
        }
        Ok(())
    }

    /// Checks that no node counts a loss: none has forgotten early, or refused a value that it had not seen before.
    ///
    /// # Errors
    /// If one has, or does not answer.
    pub fn check_no_counted_loss(&self) -> Result<()> {
        for node in self.regions.iter().flat_map(|region| &region.nodes) {
            for name in ["meridian_forgotten_early_total", "meridian_refused_news_total"] {
                let count = node.metric(name)?;
                ensure!(count == 0.0, "{name} is {count} at {}", node.name);
            }
        }
        Ok(())
    }

    /// Returns the last log lines of every process.
    pub fn last_words(&self) -> String {
        last_words(self.dir.path())
    }
}

/// Keeps other labs out of the ports of a lab without a WAN, by taking the control port that the WAN would have.
///
/// Such a lab ends with its last node and releases its ports, although the test may start the nodes again.
fn hold_ports(regions: &[Region]) -> Result<TcpListener> {
    let addresses = regions.iter().flat_map(|region| &region.nodes).map(|node| node.addr.parse::<SocketAddr>());
    let first = addresses.flatten().map(|address| address.port()).min().context("no node has an address")?;
    TcpListener::bind(("127.0.0.1", first - 1 + WAN_CONTROL)).context("cannot hold the ports of the lab")
}

/// Returns the last log lines of every process whose log is in this folder.
pub(crate) fn last_words(dir: &Path) -> String {
    let mut words = String::new();
    let mut logs: Vec<_> = fs::read_dir(dir).into_iter().flatten().flatten().collect();
    logs.sort_by_key(|entry| entry.file_name());
    for log in logs.iter().map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|e| e == "log")) {
        let text = fs::read(&log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<_> = text.lines().collect();
        words.push_str(&format!("\n== {} ==\n", log.display()));
        words.extend(lines[lines.len().saturating_sub(LOG_LINES)..].iter().map(|line| format!("{line}\n")));
    }
    words
}
