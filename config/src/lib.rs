//! Configuration, parsed into types before a socket opens.
//!
//! One file describes one node, which may be an embedded region of one node, or one gateway that runs as a separate
//! process. A node needs no file: every key has a default, and the environment and the flags override the file
//! ([`Overrides`]). The result, a [`NodeConfig`], has been checked as a whole, so no later code has to validate a value
//! again.
//!
//! An invalid configuration is refused with all its problems at once, each with its line and a correction ([`Report`]).
//! Unknown keys are refused too: most are typing errors, and a silently ignored setting is worse than a process that
//! does not start.
//!
//! [`load`] and [`parse`] accept any type, so that other files (such as the topology of a simulated WAN) get the same
//! errors. Includes, templates and reloading are deliberately left out. `CONFIG SET` changes settings at run time.

mod check;
mod compare;
mod document;
mod fault;
mod gateway;
pub mod limits;
mod node;
mod overrides;
mod prefix;
mod process;
mod redact;
mod report;
pub mod text;
mod validate;
pub mod values;

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

pub use check::{Checked, Found, Kind, check, report_open};
use document::Document;
pub use gateway::{Admin, Bus, GatewayConfig, LinkEnd};
pub use node::{
    Auth, CertificateField, Clock, Cluster, Gateway, HotKeys, LatencyMonitor, Limits, Log, LogFormat, LogLevel,
    MaxmemoryPolicy, Memory, Node, NodeConfig, Peer, PubsubDefault, Region, Sentinel, Slowlog, Snapshot, Tls, TlsFiles,
};
pub use overrides::{Overrides, PeerArg};
pub use prefix::{Prefix, Reach, Reads};
pub use process::Process;
pub use report::{Problem, Problems, Report};
use serde::de::DeserializeOwned;
pub use values::{
    Allowance, Announced, EventClasses, GatewayName, Listen, Offset, PeerAddress, PeerAddresses, RegionName, Secret,
    Size, Threshold,
};

/// Every key of a node's file with its default, its unit and the reason for it.
pub const REFERENCE: &str = include_str!("../reference.toml");

/// The folder that the shipped alert rules link to. It has a page for each alert.
pub const ALERT_PAGES: &str = "file:///usr/share/doc/meridian/alerts";

/// The shipped alert rules.
pub const ALERT_RULES: &str = include_str!("../prometheus/meridian.rules.yml");

/// A configuration of Alertmanager with the inhibition rules for [`ALERT_RULES`].
pub const ALERTMANAGER: &str = include_str!("../prometheus/alertmanager.example.yml");

/// Loads a file into any type. Unknown keys are refused.
///
/// Use [`NodeConfig::load`] for a node and [`GatewayConfig::load`] for a gateway. They also check that the values are
/// consistent.
///
/// # Errors
/// A [`Report`] of all problems, including a file that cannot be read.
pub fn load<T: DeserializeOwned>(path: impl AsRef<Path>) -> Result<T, Report> {
    load_with(path, |value, _| value)
}

/// Parses a text into any type. `file_name` is used in errors.
///
/// # Errors
/// A [`Report`] of all problems.
pub fn parse<T: DeserializeOwned>(file_name: &str, text: &str) -> Result<T, Report> {
    parse_with(file_name, text, |value, _| value)
}

/// Runs [`load`] and then `finish`. `finish` checks what types alone cannot express, adds the problems that it finds,
/// and may convert the value.
///
/// # Errors
/// A [`Report`] of all problems, including those that `finish` added.
pub fn load_with<T: DeserializeOwned, U>(
    path: impl AsRef<Path>,
    finish: impl FnOnce(T, &mut Problems) -> U,
) -> Result<U, Report> {
    let path = path.as_ref();
    let text = read(path)?;
    parse_with(&path.display().to_string(), &text, finish)
}

/// Runs [`parse`] and then `finish`, as in [`load_with`].
///
/// # Errors
/// A [`Report`] of all problems, including those that `finish` added.
pub fn parse_with<T: DeserializeOwned, U>(
    file_name: &str,
    text: &str,
    finish: impl FnOnce(T, &mut Problems) -> U,
) -> Result<U, Report> {
    let mut problems = Problems::default();
    let document = Document::parse(text, &mut problems);
    let value = document.as_ref().and_then(|document| document.read(&mut problems));
    let finished = value.map(|value| finish(value, &mut problems));
    problems.into_report(file_name, text, document.as_ref())?;
    Ok(finished.expect("a value that cannot be parsed or read adds a problem"))
}

/// Returns the text of a file.
fn read(path: &Path) -> Result<String, Report> {
    read_to_string(path).map_err(|error| {
        let problem = Problem::new("cannot read this file").label(error.to_string());
        Report::of_file(&path.display().to_string(), problem)
    })
}

/// Reads a file of at most [`limits::FILE_LEN_MAX`].
fn read_to_string(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    let max = limits::FILE_LEN_MAX.as_u64();
    let read = File::open(path)?.take(max + 1).read_to_string(&mut text)?;
    if read as u64 > max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("larger than {}", limits::FILE_LEN_MAX)));
    }
    Ok(text)
}
