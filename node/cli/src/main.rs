//! The program `meridian`: its subcommands and exit codes (0 success, 1 failure, 2 wrong usage or configuration).
//!
//! The libraries define the arguments of what they do: [`config`] those of a node, [`lab`] and [`operator`] those of
//! their commands.
//!
//! This package is built without optimisation, so nothing on the path of a request belongs here.

#[cfg(target_os = "linux")]
mod before_main;
mod certify;
mod configure;
mod gateway;
mod health;
mod node;
mod plan;
mod shipped;
mod wan;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use lab::{LabArgs, leash};
use meridian_node::server::memory::allow_huge_pages;
use operator::{USAGE, cluster, cluster::ClusterCommand, region, region::RegionCommand};
use transfer::{ExportArgs, ImportArgs, invalidate::InvalidateArgs};

/// A geo-replicated, multi-region cache that speaks the Redis protocol.
#[derive(Debug, Parser)]
#[command(name = "meridian", version, about, max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    command: Command,

    /// Stop when standard input closes: so the child processes of a lab end with it, even if it is killed
    #[arg(long, global = true, hide = true)]
    until_stdin_closes: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node: a region of its own, or part of a cluster
    Node(Box<config::Overrides>),
    /// Run a gateway for a region that is a cluster
    ///
    /// It connects the nodes of its region to the gateways of other regions, and stores no keys. Run several: if one
    /// dies, the others carry on.
    Gateway(gateway::GatewayArgs),
    /// Simulate the WAN between regions on one machine
    Wan(wan::WanArgs),
    /// Run several regions on this machine, and show how far they lag behind one another
    Lab(Box<LabArgs>),
    /// Manage the cluster of a region: create, inspect and change it
    ///
    /// Commands reach a node at its bus address: `listen` in the section [cluster] of its configuration file. Any node
    /// of a cluster will do, because changes are passed on to the leader. Every change shows its plan first and asks
    /// for confirmation; --yes skips the question, and --dry-run only shows the plan. Exit codes: 0 success, 1 failure,
    /// 2 wrong usage.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Manage the links between regions, and check their data
    #[command(subcommand)]
    Region(RegionCommand),
    Import(ImportArgs),
    Export(ExportArgs),
    Invalidate(InvalidateArgs),
    /// Write configuration files and certificates, and check them
    #[command(subcommand)]
    Config(configure::ConfigCommand),
    Certify(certify::CertifyArgs),
    /// Estimate the nodes, memory, cores and bandwidth that a load needs
    Plan(plan::PlanArgs),
    Health(health::HealthArgs),
    #[command(hide = true)]
    CheckUpgrade(health::UpgradeArgs),
    #[command(hide = true)]
    Generate(shipped::GenerateArgs),
}

fn main() -> ExitCode {
    let Arguments { command, until_stdin_closes } = Arguments::parse();
    if !matches!(command, Command::Node(_) | Command::Gateway(_)) {
        // Huge pages are off from the start, and the nodes of a lab would inherit that.
        allow_huge_pages(true);
    }
    let outcome = run(command, until_stdin_closes);
    outcome.unwrap_or_else(|error| {
        eprintln!("meridian: {error:#}");
        ExitCode::FAILURE
    })
}

fn run(command: Command, until_stdin_closes: bool) -> anyhow::Result<ExitCode> {
    if until_stdin_closes {
        leash::until_stdin_closes()?;
    }
    match command {
        Command::Node(overrides) => node::run(&overrides),
        Command::Gateway(args) => gateway::run(&args),
        Command::Wan(args) => wan::run(&args),
        Command::Lab(args) => lab::run(*args),
        Command::Cluster(command) => cluster::run(command),
        Command::Region(command) => region::run(command),
        Command::Import(args) => transfer::import(args),
        Command::Export(args) => transfer::export(args),
        Command::Invalidate(args) => {
            daemon::logging::install(&config::Log::default());
            transfer::invalidate::run(args)
        }
        Command::Config(command) => configure::run(&command),
        Command::Certify(args) => certify::run(&args),
        Command::Plan(args) => plan::run(&args),
        Command::Health(args) => health::run(&args),
        Command::CheckUpgrade(args) => health::check_upgrade(&args),
        Command::Generate(args) => shipped::run(&args),
    }
}
