//! `meridian node`: loads the configuration and runs a node until it is told to stop.

use std::process::ExitCode;

use config::Overrides;
use daemon::{logging, node};

use crate::USAGE;

pub(super) fn run(overrides: &Overrides) -> anyhow::Result<ExitCode> {
    let config = match overrides.load() {
        Ok(config) => config,
        Err(report) => {
            report.eprint()?;
            return Ok(ExitCode::from(USAGE));
        }
    };
    logging::install(&config.log);
    let file = overrides.config.as_ref().map(|path| path.display().to_string());
    node::run(config, file, &|| overrides.load())?;
    Ok(ExitCode::SUCCESS)
}
