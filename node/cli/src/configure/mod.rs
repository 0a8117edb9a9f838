//! `meridian config`: writes and checks configuration files, and the certificates that go with them.
//!
//! ```text
//! check   finds mistakes in files                    fleet          regions, hosts and ports (pure)
//! new     writes the files of new regions            files          the content of each file (pure)
//! nodes   writes the files of new nodes              steps          the commands to run next (pure)
//! renew   replaces certificates before they expire   folder         where the files are
//! trust   finds certificates that others refuse      certificates   authorities, and the certificates of processes
//! import  translates a redis.conf
//! ```

mod access;
pub(crate) mod certificates;
mod check;
mod files;
mod fleet;
mod folder;
mod import;
mod new;
mod nodes;
mod renew;
mod steps;
mod trust;

use std::{fmt::Display, process::ExitCode};

use clap::Subcommand;

use crate::USAGE;

/// A command for configuration files.
#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    // The documentation of the arguments describes each subcommand, in `--help` too.
    New(new::NewArgs),
    AddNode(nodes::AddNodeArgs),
    ReplaceNode(nodes::ReplaceNodeArgs),
    Check(check::CheckArgs),
    Renew(renew::RenewArgs),
    Import(import::ImportArgs),
}

pub(super) fn run(command: &ConfigCommand) -> anyhow::Result<ExitCode> {
    match command {
        ConfigCommand::New(args) => new::run(args),
        ConfigCommand::AddNode(args) => nodes::add(args),
        ConfigCommand::ReplaceNode(args) => nodes::replace(args),
        ConfigCommand::Check(args) => check::run(args),
        ConfigCommand::Renew(args) => renew::run(args),
        ConfigCommand::Import(args) => import::run(args),
    }
}

/// Ends a command that has changed nothing, as wrong usage.
fn refuse(reason: impl Display) -> anyhow::Result<ExitCode> {
    eprintln!("error: {reason}");
    Ok(ExitCode::from(USAGE))
}
