//! `meridian config renew`: makes new certificates for running regions.

use std::{path::PathBuf, process::ExitCode};

use clap::Args;
use config::RegionName;
use operator::authority::CERTIFICATE_DAYS;

use super::{
    certificates::{certify, check_authorities},
    folder::{folders, read_fleet},
    refuse,
};

/// Replace the certificates of regions before they expire
///
/// Works on the folders that `meridian config new` has written. Copy the new files over the old ones on each host:
/// processes load them within seconds, and no connection breaks. It needs the folder `authorities`.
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
    if fleet.regions.is_empty() {
        return refuse(format!("there are no files of regions in {}: see --dir", args.dir.display()));
    }
    if let Some(error) = args.regions.iter().find_map(|name| fleet.region(name).err()) {
        return refuse(error);
    }
    let renewed = fleet.regions.iter().filter(|region| args.regions.is_empty() || args.regions.contains(&region.name));
    let renewed: Vec<_> = renewed.collect();
    if let Err(error) = check_authorities(&args.dir, &fleet.regions, &renewed) {
        return refuse(error);
    }
    for region in renewed {
        certify(&args.dir, region)?;
        let (nodes, gateways) = folders(&args.dir, region);
        let count = nodes.len() + gateways.len();
        println!("{}: new certificates in {count} folders, valid for {CERTIFICATE_DAYS} days", region.name);
    }
    Ok(ExitCode::SUCCESS)
}
