//! `meridian certify`: writes the certificates of regions whose configuration comes from elsewhere, such as a Helm
//! chart or a compose file.
//!
//! Files have the names that Kubernetes uses in a secret. The authorities are those of `meridian config new`, so
//! regions of both commands can be linked.

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;
use clap::Args;
use config::RegionName;
use operator::authority::Authority;

use crate::{
    USAGE,
    configure::certificates::{REGIONS, authority_of, files_of, of_bus},
};

/// The files of a certificate: itself, its key, and its authority.
const FILES: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];

/// Write or renew the certificates of regions that run in containers
///
/// Each region gets the folders NAME/links and NAME/bus, each with tls.crt, tls.key and ca.crt, as in a secret of
/// Kubernetes. Keep the folder `authorities` safe: later runs sign with its keys, to renew certificates or add regions.
#[derive(Debug, Args)]
pub(super) struct CertifyArgs {
    /// The names of the regions
    #[arg(required = true, value_name = "NAME")]
    regions: Vec<RegionName>,

    /// The folder to write to
    #[arg(long, value_name = "FOLDER", default_value = "meridian")]
    dir: PathBuf,
}

pub(super) fn run(CertifyArgs { regions, dir }: &CertifyArgs) -> anyhow::Result<ExitCode> {
    let mut wanted = Vec::new();
    for region in regions.iter().map(RegionName::as_str) {
        let (links, bus) = (dir.join(region).join("links"), dir.join(region).join("bus"));
        // A new authority would sign what no running process trusts.
        let has_regions = fs::read_dir(dir).into_iter().flatten().flatten().any(|of| of.path().join("links").exists());
        wanted.push((region, REGIONS.to_owned(), has_regions, links));
        wanted.push((region, of_bus(region), bus.exists(), bus));
    }
    let needed = wanted.iter().filter(|(_, _, is_in_use, _)| *is_in_use).flat_map(|(_, name, ..)| files_of(dir, name));
    if let Some(missing) = needed.into_iter().find(|file| !file.exists()) {
        eprintln!("meridian: {} is missing: bring it back; running processes trust no other", missing.display());
        return Ok(ExitCode::from(USAGE));
    }
    for (region, authority, _, folder) in wanted {
        certify(&authority_of(dir, &authority)?, region, &folder)?;
        println!("{}", folder.display());
    }
    Ok(ExitCode::SUCCESS)
}

fn certify(authority: &Authority, region: &str, folder: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))?;
    let [cert, key, ca] = FILES.map(|name| folder.join(name));
    authority.certify(region, &cert, &key)?;
    fs::write(&ca, authority.certificate()).with_context(|| format!("cannot write {}", ca.display()))
}
