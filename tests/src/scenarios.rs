//! Runs a scenario file with `meridian lab --scenario`, when the machine has room for its processes.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result};
use scenario::Scenario;

use crate::{meridian, share::Share};

/// The result of a scenario run.
#[derive(Debug)]
pub struct ScenarioRun {
    /// The exit code, unless a signal has ended the lab.
    pub code: Option<i32>,
    /// The standard output, followed by the standard error.
    pub said: String,
}

/// Runs a scenario with these flags of the lab. Every step of a run has a time limit.
///
/// # Errors
/// If the program cannot be started.
pub fn run_scenario(file: &Path, flags: &[&str]) -> Result<ScenarioRun> {
    // An invalid scenario starts no process.
    let _share = Scenario::load(file).ok().map(|scenario| Share::for_scenario(&scenario));
    let mut command = Command::new(meridian()?);
    command.args(["lab", "--scenario"]).arg(file).args(flags).stdin(Stdio::null());
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let said = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
    Ok(ScenarioRun { code: output.status.code(), said })
}
