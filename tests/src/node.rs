//! A node of a lab, as its clients and operators see it.

use std::{
    fs,
    path::PathBuf,
    process::{Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context, Result};
use redis::{Connection, FromRedisValue};
use serde::Deserialize;

use crate::{http, process, process::ChildProcess, until};

/// How long a command may take before the client gives up the connection.
const PATIENCE: Duration = Duration::from_secs(30);

/// A node of a lab.
#[derive(Debug)]
pub struct Node {
    /// The id in the lab: the region, and the number of the node in it.
    pub id: String,
    /// The name of its files: its id, or the region if it is the only node there.
    pub name: String,
    /// `primary` or `replica`, as it was when the lab was ready.
    pub role: String,
    /// Where clients connect.
    pub addr: String,
    /// The address of its metrics and its status.
    pub admin: String,
    /// The process id.
    pub pid: u32,
    /// The folder of the lab.
    pub(crate) dir: PathBuf,
    /// The process, if a test started it and not the lab.
    pub(crate) restarted: Option<ChildProcess>,
}

/// The part of a node's status that tests read.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    /// Which node this is.
    pub region: Identity,
    /// Whether the node has recovered what its region lost when it started empty.
    pub complete: bool,
    /// How many keys the node has.
    pub keys: u64,
    /// How many tombstones and markers the node has.
    pub tombstones: u64,
    /// How many stamps the node forgot before every region had passed them.
    pub forgotten_early: u64,
    /// The ends of links at this node.
    pub links: Links,
}

/// Which node this is.
#[derive(Clone, Debug, Deserialize)]
pub struct Identity {
    /// Region and incarnation, as in the stamps of the node.
    pub origin: String,
}

/// The ends of links at one node.
#[derive(Clone, Debug, Deserialize)]
pub struct Links {
    /// Links on which the node sends.
    pub out: Vec<LinkOut>,
    /// Links on which the node receives.
    #[serde(rename = "in")]
    pub incoming: Vec<LinkIn>,
}

/// The sending end of a link.
#[derive(Clone, Debug, Deserialize)]
pub struct LinkOut {
    /// The region that the link leads to.
    pub to: String,
    /// Whether the link is connected.
    pub up: bool,
    /// The state of the link.
    pub state: String,
}

/// The receiving end of a link.
#[derive(Clone, Debug, Deserialize)]
pub struct LinkIn {
    /// The region that the link comes from.
    pub from: String,
    /// Whether the link is connected.
    pub up: bool,
    /// The state of the link.
    pub state: String,
    /// How far this region is behind the other, in seconds.
    pub lag_seconds: Option<f64>,
    /// How many records of the link won here.
    pub applied: u64,
}

impl Node {
    /// Connects as a client.
    ///
    /// # Errors
    /// If the node does not accept the connection.
    pub fn connect(&self) -> Result<Connection> {
        let client = redis::Client::open(format!("redis://{}/", self.addr))?;
        let connection = client.get_connection_with_timeout(PATIENCE);
        let connection = connection.with_context(|| format!("cannot connect to {}", self.name))?;
        connection.set_read_timeout(Some(PATIENCE))?;
        Ok(connection)
    }

    /// Runs one command, given as words, on a new connection.
    ///
    /// # Errors
    /// If the command fails.
    pub fn run<T: FromRedisValue>(&self, words: &[&str]) -> Result<T> {
        run(&mut self.connect()?, words).with_context(|| format!("at {}", self.name))
    }

    /// Waits until a command gives this result at the node.
    ///
    /// # Errors
    /// If it does not by the deadline.
    pub fn until_result<T>(&self, words: &[&str], expected: &T) -> Result<()>
    where
        T: FromRedisValue + PartialEq + std::fmt::Debug,
    {
        let mut connection = self.connect()?;
        let what = format!("{words:?} gives {expected:?} at {}", self.name);
        until(&what, || {
            let got: T = run(&mut connection, words)?;
            anyhow::ensure!(got == *expected, "the result is {got:?}");
            Ok(Some(()))
        })
    }

    /// Returns the status of the node.
    ///
    /// # Errors
    /// If the node does not answer.
    pub fn status(&self) -> Result<Status> {
        http::read_json(&format!("http://{}/status", self.admin))
    }

    /// Returns the sum of all samples of a metric; zero if there are none.
    ///
    /// # Errors
    /// If the node does not answer, or not with metrics.
    pub fn metric(&self, name: &str) -> Result<f64> {
        http::metric(&self.admin, name)
    }

    /// Waits until all links that the node sends or receives on are up.
    ///
    /// # Errors
    /// If they are not by the deadline.
    pub fn until_linked(&self) -> Result<()> {
        until(&format!("all links of {} are up", self.name), || {
            let Links { out, incoming } = self.status()?.links;
            Ok((out.iter().all(|link| link.up) && incoming.iter().all(|link| link.up)).then_some(()))
        })
    }

    /// Kills the node, as a power cut would.
    ///
    /// # Errors
    /// If the node cannot be killed.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(restarted) = &mut self.restarted {
            restarted.child().kill()?;
            restarted.until_ended()?;
            return Ok(());
        }
        process::kill(self.pid)
    }

    /// Asks the node to end, and waits until it has.
    ///
    /// # Errors
    /// If the signal cannot be sent, or the node does not end.
    pub fn terminate(&mut self) -> Result<()> {
        process::terminate(self.pid)?;
        self.until_gone()
    }

    /// Waits until the process has ended, whoever has started it.
    ///
    /// # Errors
    /// If the node does not end.
    pub fn until_gone(&mut self) -> Result<()> {
        match &mut self.restarted {
            Some(restarted) => restarted.until_ended().map(drop),
            None => process::until_gone(self.pid),
        }
    }

    /// Starts the node again, with the command that the lab wrote to a file, and waits until the node serves clients
    /// and reports its status.
    ///
    /// A replica that has lost its data serves once it has followed its primary. If several nodes are down,
    /// [launch](Self::launch) all of them.
    ///
    /// # Errors
    /// If the node does not start.
    pub fn restart(&mut self) -> Result<()> {
        self.launch()?;
        until(&format!("{} serves again", self.name), || {
            self.run::<()>(&["PING"])?;
            self.status().map(|_| Some(()))
        })
    }

    /// Starts the node again, without waiting for it.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn launch(&mut self) -> Result<()> {
        let file = self.dir.join(format!("{}.cmd", self.name));
        let written = fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("exec {} --until-stdin-closes", written.trim())).stdout(Stdio::null());
        let restarted = ChildProcess::start(&mut command, &self.dir.join(format!("{}.restarted.log", self.name)))?;
        self.pid = restarted.pid();
        self.restarted = Some(restarted);
        Ok(())
    }

    /// Sets the clock offset in the node's configuration file. It takes effect at the next start.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn set_clock_offset(&self, offset: &str) -> Result<()> {
        let file = self.dir.join(format!("{}.toml", self.name));
        let mut config: toml::Table = fs::read_to_string(&file)?.parse()?;
        let clock = config.entry("clock").or_insert_with(|| toml::Table::new().into());
        clock.as_table_mut().context("`clock` is not a section")?.insert("offset".to_owned(), offset.into());
        Ok(fs::write(&file, toml::to_string(&config)?)?)
    }

    /// Waits until a node that a test has started ends by itself.
    ///
    /// # Errors
    /// If the lab started the node, or it has not ended by the deadline.
    pub fn until_ended(&mut self) -> Result<ExitStatus> {
        self.restarted.as_mut().context("the lab started this node")?.until_ended()
    }

    /// Returns the folder with the state that the node keeps between starts.
    pub fn state_dir(&self) -> PathBuf {
        self.dir.join(format!("{}.state", self.name))
    }

    /// Deletes the state that the node keeps between starts, as a lost disk would. Only while the node is not running.
    ///
    /// # Errors
    /// If there is no state to delete.
    pub fn forget_state(&self) -> Result<()> {
        let state = self.state_dir();
        fs::remove_dir_all(&state).with_context(|| format!("cannot remove {}", state.display()))
    }
}

/// Runs one command, given as words.
pub(crate) fn run<T: FromRedisValue>(connection: &mut Connection, words: &[&str]) -> Result<T> {
    redis::Cmd::new().arg(words).query(connection).with_context(|| format!("{words:?}"))
}
