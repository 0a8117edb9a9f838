//! Clients and libraries in other languages, which tests run as programs of their own.
//!
//! Where one is missing, its tests print a message and pass. [`CLIENTS`] names a folder that contains them, and then
//! they must be there: `python/` as for PYTHONPATH, `node_modules/` as npm creates it.

use std::{
    env,
    io::{BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
    process::{ChildStdout, Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use crate::{ChildProcess, note, until};

/// The environment variable with the folder of the clients.
const CLIENTS: &str = "MERIDIAN_TEST_CLIENTS";

/// A client in a process of its own, which answers each line of its input with a line.
#[derive(Debug)]
pub struct Driven {
    process: ChildProcess,
    replies: BufReader<ChildStdout>,
}

impl Driven {
    /// Starts the client.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let mut process = ChildProcess::start(command.env("no_proxy", "*").stdout(Stdio::piped()), log)?;
        let replies = BufReader::new(process.child().stdout.take().context("no output")?);
        Ok(Self { process, replies })
    }

    /// Repeats a line until it gets the expected reply.
    ///
    /// # Errors
    /// If it has not by the deadline.
    pub fn until(&mut self, command: &str, expected: &str) -> Result<()> {
        until(&format!("{command} gets {expected}"), || {
            writeln!(self.process.child().stdin.as_mut().context("no input")?, "{command}")?;
            let mut line = String::new();
            self.replies.read_line(&mut line)?;
            ensure!(line.trim_end() == expected, "it gets {line}");
            Ok(Some(()))
        })
    }
}

/// Returns the path of a program in tests/libraries.
pub fn program(path: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "libraries", path].iter().collect()
}

/// Returns a command that runs Python with the clients that were prepared.
pub fn python() -> Command {
    let mut command = Command::new("python3");
    // The tests' own programs leave nothing in the checkout.
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    if let Some(clients) = clients() {
        command.env("PYTHONPATH", clients.join("python"));
    }
    command
}

/// Returns a command that runs Node.js with the clients that were prepared.
pub fn node_js() -> Command {
    let mut command = Command::new("node");
    if let Some(clients) = clients() {
        command.env("NODE_PATH", clients.join("node_modules"));
    }
    command
}

/// Returns whether a client is missing, and prints a message if so.
///
/// # Panics
/// If it is missing although clients were prepared.
pub fn is_missing(mut probe: Command, what: &str) -> bool {
    let found = probe.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
    let is_there = found.is_ok_and(|status| status.success());
    assert!(is_there || clients().is_none(), "{what} is missing, although {CLIENTS} is set");
    if !is_there {
        note(&format!("SKIPPED: {what} is not installed, so it is not tested"));
    }
    !is_there
}

/// Returns the folder in which the clients are installed, if one is named.
pub fn clients() -> Option<PathBuf> {
    env::var_os(CLIENTS).map(PathBuf::from)
}
