//! The folder of a deployment: the list of its regions, and a folder for each process.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};

use super::{
    files::{
        GATEWAY, NODE, {self},
    },
    fleet::{Fleet, Region},
};

/// The file that lists all regions, for the next run.
const FLEET: &str = "regions.toml";

/// Returns the regions whose files are in a folder.
pub(super) fn read_fleet(dir: &Path) -> anyhow::Result<Fleet> {
    let file = dir.join(FLEET);
    if file.exists() { Ok(config::load(&file)?) } else { Ok(Fleet::default()) }
}

/// Writes the list of regions, and the targets of Prometheus. Call it after the folders of processes are written: then
/// an interrupted command can be repeated, once its folders are removed.
pub(super) fn write_fleet(dir: &Path, fleet: &Fleet) -> anyhow::Result<()> {
    let prometheus = dir.join("prometheus");
    fs::create_dir_all(&prometheus).with_context(|| format!("cannot make {}", prometheus.display()))?;
    write(&prometheus.join("targets.yml"), &files::targets(fleet))?;
    let text = toml::to_string(fleet)?;
    write(
        &dir.join(FLEET),
        &format!("# Written by `meridian config`, which reads it to add regions and nodes.\n\n{text}"),
    )
}

/// Returns the folders of a region's nodes, and of its gateways if those are separate processes.
pub(super) fn folders(dir: &Path, region: &Region) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let folder = |kind: &str, number: usize| dir.join(region.name.as_str()).join(format!("{kind}-{number}"));
    let gateways = if region.is_cluster() { region.gateways.len() } else { 0 };
    (
        region.numbers().map(|number| folder("node", number)).collect(),
        (1..=gateways).map(|number| folder("gateway", number)).collect(),
    )
}

/// Returns the configuration files of a region's processes.
pub(super) fn files(dir: &Path, region: &Region) -> Vec<PathBuf> {
    let (nodes, gateways) = folders(dir, region);
    nodes.iter().map(|folder| folder.join(NODE)).chain(gateways.iter().map(|folder| folder.join(GATEWAY))).collect()
}

/// Changes the text of each configuration file of a region. A file that cannot be changed gets a warning: running
/// processes do not depend on the change.
pub(super) fn edit(dir: &Path, region: &Region, change: impl Fn(&str) -> anyhow::Result<String>) {
    for file in files(dir, region) {
        let edit = || write(&file, &change(&fs::read_to_string(&file)?)?);
        if let Err(error) = edit() {
            eprintln!("warning: {} stays as it is: {error:#}", file.display());
        }
    }
}

/// Makes the folder of a new process.
pub(super) fn create(folder: &Path) -> anyhow::Result<()> {
    ensure!(!folder.exists(), "{} exists already; remove it, or write to another folder", folder.display());
    fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))
}

/// Copies files from one folder to another, with their permissions.
pub(super) fn copy(names: &[&str], from: &Path, to: &Path) -> anyhow::Result<()> {
    for name in names {
        let (from, to) = (from.join(name), to.join(name));
        fs::copy(&from, &to).with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))?;
    }
    Ok(())
}

pub(super) fn write(file: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}
