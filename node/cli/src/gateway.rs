//! `meridian gateway`: loads the configuration and runs a gateway until it is told to stop.

use std::{path::PathBuf, process::ExitCode};

use clap::Args;
use config::{Announced, GatewayConfig, GatewayName, Offset};
use daemon::gateway;

use crate::USAGE;

#[derive(Debug, Args)]
pub(super) struct GatewayArgs {
    /// The configuration file; `config/deploy/gateway.toml` is an example with every key
    #[arg(long, value_name = "FILE", env = "MERIDIAN_CONFIG")]
    config: PathBuf,

    /// The name of this gateway, in place of that in the file; for gateways that share a file
    #[arg(long, value_name = "NAME")]
    name: Option<GatewayName>,

    /// The host that nodes use to reach this gateway, in place of that in the file
    #[arg(long, value_name = "HOST[:PORT]")]
    cluster_announce: Option<Announced>,

    /// Offset this gateway's clock on purpose, such as -250ms; for tests
    #[arg(long, value_name = "DURATION", env = "MERIDIAN_CLOCK_OFFSET", allow_hyphen_values = true)]
    clock_offset: Option<Offset>,
}

pub(super) fn run(args: &GatewayArgs) -> anyhow::Result<ExitCode> {
    let load = || {
        GatewayConfig::load(&args.config).map(|mut config| {
            config.gateway.name = args.name.clone().unwrap_or(config.gateway.name);
            config.cluster.announce = args.cluster_announce.clone().or(config.cluster.announce);
            config.clock.offset = args.clock_offset.unwrap_or(config.clock.offset);
            config
        })
    };
    let config = match load() {
        Ok(config) => config,
        Err(report) => {
            report.eprint()?;
            return Ok(ExitCode::from(USAGE));
        }
    };
    gateway::run(&config, &load)?;
    Ok(ExitCode::SUCCESS)
}
