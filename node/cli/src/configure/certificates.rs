//! The authorities of a deployment, and the certificates in the folders of its processes.
//!
//! One authority signs for the links of all regions, and one of each cluster for its bus. An authority is made with the
//! first process that needs it, and never again: running processes would refuse what a new one signs.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context;
use operator::authority::Authority;

use super::{
    access,
    files::{BUS, LINKS},
    fleet::Region,
    folder::{
        folders, write, {self},
    },
};

/// The folder of the certificate authorities. Anyone who has it can create a region.
pub(super) const AUTHORITIES: &str = "authorities";
/// The authority for links between all regions.
pub(crate) const REGIONS: &str = "regions";

/// Why no certificate can be made that the existing processes would accept.
#[derive(Debug, thiserror::Error)]
pub(super) enum AuthorityError {
    #[error("{} is missing: bring the folder `{AUTHORITIES}` back; running processes trust no other", .0.display())]
    Missing(PathBuf),
    #[error("no process trusts {}: is the folder `{AUTHORITIES}` that of another deployment?", .0.display())]
    Foreign(PathBuf),
    #[error("{} is missing: bring it back; clients trust no other authority", .0.display())]
    MissingForClients(PathBuf),
}

/// Checks that the authorities are at hand for links with the `existing` regions, and for the buses of the `renewed`.
///
/// # Errors
/// [`AuthorityError`]
pub(super) fn check_authorities(dir: &Path, existing: &[Region], renewed: &[&Region]) -> Result<(), AuthorityError> {
    if !existing.is_empty() {
        let doors: Vec<_> = existing.iter().flat_map(|region| doors(dir, region)).collect();
        check(dir, REGIONS, LINKS, &doors)?;
    }
    access::check_authority(dir, existing)?;
    let mut clusters = renewed.iter().filter(|region| region.is_cluster());
    clusters.try_for_each(|region| check(dir, &of_bus(region.name.as_str()), BUS, &all(dir, region)))
}

fn check(dir: &Path, name: &str, [_, _, ca]: [&str; 3], folders: &[PathBuf]) -> Result<(), AuthorityError> {
    let [cert, key] = files_of(dir, name);
    let Ok(own) = config::text::read_to_string(&cert) else { return Err(AuthorityError::Missing(cert)) };
    if !key.exists() {
        return Err(AuthorityError::Missing(key));
    }
    let trusted: Vec<_> =
        folders.iter().filter_map(|folder| config::text::read_to_string(&folder.join(ca)).ok()).collect();
    let is_trusted = trusted.is_empty() || trusted.iter().any(|trusted| trusted.contains(own.trim()));
    if is_trusted { Ok(()) } else { Err(AuthorityError::Foreign(cert)) }
}

/// Makes the certificates of a region, and copies them to each process that needs them. Creates missing authorities.
pub(super) fn certify(dir: &Path, region: &Region) -> anyhow::Result<()> {
    give(dir, region, REGIONS, LINKS, &doors(dir, region))?;
    if region.is_cluster() {
        give(dir, region, &of_bus(region.name.as_str()), BUS, &all(dir, region))?;
    }
    access::certify(dir, region, 0)
}

/// Makes a certificate signed by an authority, and writes it to these folders.
fn give(dir: &Path, region: &Region, authority: &str, names: [&str; 3], folders: &[PathBuf]) -> anyhow::Result<()> {
    let authority = authority_of(dir, authority)?;
    let Some((first, others)) = folders.split_first() else { return Ok(()) };
    let [cert, key, ca] = names.map(|name| first.join(name));
    authority.certify(region.name.as_str(), &cert, &key)?;
    write(&ca, authority.certificate())?;
    others.iter().try_for_each(|other| folder::copy(&names, first, other))
}

/// Returns the authority of this name, and creates it if it does not exist.
pub(crate) fn authority_of(dir: &Path, name: &str) -> anyhow::Result<Authority> {
    let ([cert, key], title) = (files_of(dir, name), format!("Meridian {name}"));
    if cert.exists() || key.exists() {
        return Authority::open(&title, &cert, &key);
    }
    let folder = dir.join(AUTHORITIES);
    fs::create_dir_all(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
    Authority::create_to_keep(&title, &cert, &key)
}

/// Returns the files of an authority: its certificate and its key.
pub(crate) fn files_of(dir: &Path, name: &str) -> [PathBuf; 2] {
    ["pem", "key"].map(|kind| dir.join(AUTHORITIES).join(format!("{name}.{kind}")))
}

/// Returns the name of the authority for the bus of a cluster.
pub(crate) fn of_bus(region: &str) -> String {
    format!("{region}-nodes")
}

/// Returns the folders of the processes at which the links of a region end.
fn doors(dir: &Path, region: &Region) -> Vec<PathBuf> {
    let (nodes, gateways) = folders(dir, region);
    if region.is_cluster() { gateways } else { nodes }
}

fn all(dir: &Path, region: &Region) -> Vec<PathBuf> {
    let (nodes, gateways) = folders(dir, region);
    [nodes, gateways].concat()
}
