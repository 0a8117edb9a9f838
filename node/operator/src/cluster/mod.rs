//! `meridian cluster`: manages the cluster of a region.
//!
//! Every command talks to nodes over their bus, as nodes do among themselves, with a certificate of the region if the
//! region uses any. The map itself ([`node_cluster`]) decides which changes are valid, and its refusals are
//! reported in its own words. These commands add the plan that is shown first, the order of steps, retries, and a way
//! to resume after an interruption.
//!
//! ```text
//! connection  credentials, and requests to one node         operator   reads the map, sends changes to the leader
//! layout      groups nodes into shards (pure)               moves      moves slots (`Mover` is pure)
//! founding    makes a cluster of empty nodes; for the lab   output     plans, consent, progress, results
//! survival    how many nodes may fail (pure)
//! create, status, add_node, remove_node, replace_node, rebalance, failover, recover: one subcommand each
//! converge    chooses among those until the cluster consists of given nodes (`decision` is pure)
//! ```
//!
//! Not included: anything that needs a node's disk or process. Nodes are started and stopped by a service manager.

mod add_node;
mod connection;
mod converge;
mod create;
mod failover;
mod founding;
mod layout;
mod limits;
mod moves;
mod operator;
pub(crate) mod output;
mod rebalance;
mod recover;
mod remove_node;
mod replace_node;
mod status;
mod survival;
mod table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::Subcommand;

pub use self::{
    connection::{Caller, OperateError},
    founding::{Founding, FoundingError},
};
use crate::run_to_end;

/// A command for a cluster.
#[derive(Debug, Subcommand)]
#[expect(missing_docs, reason = "the arguments document each subcommand, and `--help` shows that")]
pub enum ClusterCommand {
    Create(create::CreateArgs),
    Status(status::StatusArgs),
    AddNode(add_node::AddNodeArgs),
    RemoveNode(remove_node::RemoveNodeArgs),
    ReplaceNode(replace_node::ReplaceNodeArgs),
    Rebalance(rebalance::RebalanceArgs),
    Failover(failover::FailoverArgs),
    Recover(recover::RecoverArgs),
    Converge(converge::ConvergeArgs),
}

/// Runs a command for a cluster.
///
/// # Errors
/// If the command fails. Wrong usage is reported here, and is an exit code.
pub fn run(command: ClusterCommand) -> anyhow::Result<ExitCode> {
    run_to_end(async {
        match command {
            ClusterCommand::Create(args) => create::run(args).await,
            ClusterCommand::Status(args) => status::run(args).await,
            ClusterCommand::AddNode(args) => add_node::run(args).await,
            ClusterCommand::RemoveNode(args) => remove_node::run(args).await,
            ClusterCommand::ReplaceNode(args) => replace_node::run(args).await,
            ClusterCommand::Rebalance(args) => rebalance::run(args).await,
            ClusterCommand::Failover(args) => failover::run(args).await,
            ClusterCommand::Recover(args) => recover::run(args).await,
            ClusterCommand::Converge(args) => converge::run(args).await,
        }
    })
}
