//! A node without a lab around it, or a Redis in its place.

use std::{env, fs, path::PathBuf, process::Command};

use anyhow::{Context, Result};
use redis::{Connection, InfoDict};
use sim_wan::free_address;
use tempfile::TempDir;

use crate::{ChildProcess, meridian, until};

/// A node without peers. It ends when it is dropped.
#[derive(Debug)]
pub struct LoneNode {
    /// The process.
    pub process: ChildProcess,
    /// The port for clients.
    pub port: u16,
    /// Its working directory.
    pub dir: TempDir,
}

impl LoneNode {
    /// Starts a node with one worker and this configuration. `wrapper` is the command that runs it, if any.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start(wrapper: &[&str], configuration: &str) -> Result<Self> {
        Self::with_workers(1, wrapper, configuration)
    }

    /// As [`start`](Self::start), with this many workers.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn with_workers(workers: usize, wrapper: &[&str], configuration: &str) -> Result<Self> {
        let (dir, port) = (tempfile::tempdir()?, free_address()?.port());
        fs::write(dir.path().join("node.toml"), configuration)?;
        let mut command = Command::new("env");
        command.args(wrapper).arg(meridian()?).arg("--until-stdin-closes").current_dir(&dir);
        command.args([
            "node",
            "--config=node.toml",
            &format!("--workers={workers}"),
            "--admin=off",
            &format!("--listen=127.0.0.1:{port}"),
        ]);
        Ok(Self { process: ChildProcess::start(&mut command, &dir.path().join("log"))?, port, dir })
    }

    /// Starts the first program in `VALKEY_SERVER`, or else `redis-server`. It saves nothing.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn peer() -> Result<Self> {
        Self::peer_with(&[])
    }

    /// As [`peer`](Self::peer), with further options.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn peer_with(options: &[&str]) -> Result<Self> {
        let named = env::var_os("VALKEY_SERVER").and_then(|paths| env::split_paths(&paths).next());
        let (dir, port) = (tempfile::tempdir()?, free_address()?.port());
        let mut command = Command::new(named.unwrap_or_else(|| PathBuf::from("redis-server")));
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""]).current_dir(&dir);
        command.args(["--repl-diskless-sync-delay", "0", "--logfile", "server.log"]).args(options);
        let mut process = ChildProcess::start(&mut command, &dir.path().join("log"))?;
        process.is_foreign = true;
        Ok(Self { process, port, dir })
    }

    /// Connects as soon as the node is up.
    ///
    /// # Errors
    /// If it is not by the deadline.
    pub fn connect(&self) -> Result<Connection> {
        until("the node is up", || Ok(Some(redis::Client::open(("127.0.0.1", self.port))?.get_connection()?)))
    }
}

/// Returns a number of a node's INFO.
///
/// # Errors
/// If the node does not answer, or has no such field.
pub fn info(node: &mut Connection, field: &str) -> Result<f64> {
    redis::cmd("INFO").query::<InfoDict>(node)?.get(field).with_context(|| format!("INFO has no {field}"))
}
