//! `meridian region`: manages regions and the links between them, as a client of each region.
//!
//! ```text
//! connection   one node, every byte counted             replies   parses the answers of nodes
//! contact      one region: its map, its primaries       limits    limits and timeouts
//! peers        add, remove, pause, resume, limit        home, restamp, set, status, verify: one subcommand each
//! ```

pub mod connection;
mod contact;
mod home;
mod limits;
mod peers;
mod replies;
mod restamp;
mod set;
mod status;
mod verify;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use config::PeerAddress;

use self::connection::ConnectionArgs;
use crate::{cluster::output::ChangeArgs, run_to_end};

/// A command for regions.
#[derive(Debug, Subcommand)]
#[expect(missing_docs, reason = "the arguments document each subcommand, and `--help` shows that")]
pub enum RegionCommand {
    Add(peers::AddArgs),
    Remove(peers::RemoveArgs),
    Pause(peers::PauseArgs),
    Resume(peers::ResumeArgs),
    Limit(peers::LimitArgs),
    Set(set::SetArgs),
    Home(home::HomeArgs),
    Restamp(restamp::RestampArgs),
    Status(status::StatusArgs),
    Verify(verify::VerifyArgs),
}

/// Where to make a change.
#[derive(Debug, Args)]
struct WhereArgs {
    /// Any node of each region in which to make the change, by its address for clients
    #[arg(long, value_name = "HOST:PORT", required = true, value_delimiter = ',')]
    nodes: Vec<PeerAddress>,

    #[command(flatten)]
    change: ChangeArgs,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs a command for regions.
///
/// # Errors
/// If the command fails. Wrong usage is reported here, and is an exit code.
pub fn run(command: RegionCommand) -> anyhow::Result<ExitCode> {
    run_to_end(async {
        match command {
            RegionCommand::Add(args) => peers::add(args).await,
            RegionCommand::Remove(args) => peers::remove(args).await,
            RegionCommand::Pause(args) => peers::pause(args).await,
            RegionCommand::Resume(args) => peers::resume(args).await,
            RegionCommand::Limit(args) => peers::limit(args).await,
            RegionCommand::Set(args) => set::run(args).await,
            RegionCommand::Home(args) => home::run(args).await,
            RegionCommand::Restamp(args) => restamp::run(args).await,
            RegionCommand::Status(args) => status::run(args).await,
            RegionCommand::Verify(args) => verify::run(args).await,
        }
    })
}
