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
use daemon::authority::Authority;

use crate::USAGE;

/// The folder of the certificate authorities.
const AUTHORITIES: &str = "authorities";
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
        wanted.push((region, "regions".to_owned(), has_regions, links));
        wanted.push((region, format!("{region}-nodes"), bus.exists(), bus));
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
    create(folder)?;
    let [cert, key, ca] = FILES.map(|name| folder.join(name));
    authority.certify(region, &cert, &key)?;
    fs::write(&ca, authority.certificate()).with_context(|| format!("cannot write {}", ca.display()))
}

/// Returns the authority of this name, and creates it if it does not exist.
fn authority_of(dir: &Path, name: &str) -> anyhow::Result<Authority> {
    let ([cert, key], title) = (files_of(dir, name), format!("Meridian {name}"));
    if cert.exists() || key.exists() {
        return Authority::open(&title, &cert, &key);
    }
    create(&dir.join(AUTHORITIES))?;
    Authority::create_to_keep(&title, &cert, &key)
}

/// Returns the files of an authority: its certificate and its key.
fn files_of(dir: &Path, name: &str) -> [PathBuf; 2] {
    ["pem", "key"].map(|kind| dir.join(AUTHORITIES).join(format!("{name}.{kind}")))
}

fn create(folder: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))
}
