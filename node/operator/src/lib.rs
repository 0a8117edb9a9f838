//! Operates regions as a client of their nodes: founds, inspects and changes clusters, and asks and compares regions.
//!
//! [`cluster`] and [`region`] are the commands `meridian cluster` and `meridian region`, with their arguments. The lab
//! founds its clusters with the same code as the first. [`authority`] makes certificates.

pub mod authority;
pub mod cluster;
mod ports;
pub mod region;
pub mod terminal;

use std::{fmt::Display, process::ExitCode};

/// The exit code for wrong usage or configuration. It is the one that clap uses.
pub const USAGE: u8 = 2;

/// Wrong usage: the command ends with exit code 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(String);

impl UsageError {
    /// Wraps what is wrong.
    pub fn new(error: impl Display) -> Self {
        Self(error.to_string())
    }
}

/// Runs a command. If it fails by wrong usage, prints the error and returns the exit code [`USAGE`].
///
/// # Errors
/// Any other failure of the command.
pub fn run_to_end(work: impl Future<Output = anyhow::Result<ExitCode>>) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(work).or_else(|error| match error.downcast::<UsageError>() {
        Ok(usage) => {
            eprintln!("error: {usage}");
            Ok(ExitCode::from(USAGE))
        }
        Err(error) => Err(error),
    })
}
