//! `meridian config renew`: makes new certificates for running regions.

use std::{path::PathBuf, process::ExitCode};

use clap::Args;
use config::RegionName;
use daemon::authority::CERTIFICATE_DAYS;

use super::{
    USAGE,
    new::{certify, folders, read_fleet},
};

/// Replace the certificates of regions before they expire
///
/// Works on the folders that `meridian config new` has written. Copy the new files over the old ones on each host:
/// processes load them within seconds, and no connection breaks.
#[derive(Debug, Args)]
pub(crate) struct RenewArgs {
    /// The regions; all of them if none is named
    #[arg(value_name = "REGION")]
    regions: Vec<RegionName>,

    /// The folder with the files
    #[arg(long, value_name = "FOLDER", default_value = "meridian")]
    dir: PathBuf,
}

pub(super) fn run(args: &RenewArgs) -> anyhow::Result<ExitCode> {
    let fleet = read_fleet(&args.dir)?;
    let unknown = args.regions.iter().find(|name| !fleet.regions.iter().any(|region| region.name == **name));
    if let Some(unknown) = unknown {
        eprintln!("error: there are no files of region {unknown} in {}", args.dir.display());
        return Ok(ExitCode::from(USAGE));
    }
    for region in fleet.regions.iter().filter(|region| args.regions.is_empty() || args.regions.contains(&region.name)) {
        certify(&args.dir, region)?;
        let (nodes, gateways) = folders(&args.dir, region);
        let count = nodes.len() + gateways.len();
        println!("{}: new certificates in {count} folders, valid for {CERTIFICATE_DAYS} days", region.name);
    }
    Ok(ExitCode::SUCCESS)
}
