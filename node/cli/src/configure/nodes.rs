//! `meridian config add-node` and `replace-node`: write the folders of new nodes for a region that exists.
//!
//! A new node gets the password, the users and the certificates of another one, so the folder of the authorities can
//! stay in its safe place. Only the certificate for clients is new.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;
use clap::Args;

use super::{
    access,
    files::{
        BUS, GATEWAY, LINKS, NODE, PASSWORD, USERS, quoted, {self},
    },
    fleet::{Fleet, Region, Replacement, Wanted, ZoneArgs, bus},
    folder::{
        folders, read_fleet, write, {self},
    },
    refuse, steps,
};

/// Write the files of further nodes of a cluster, and print the commands that add them
///
/// Each two nodes become a new shard: a primary and its replica. A node that is left over becomes a further replica.
#[derive(Debug, Args)]
pub(crate) struct AddNodeArgs {
    /// The region with the hosts of its new nodes, and ports if several processes share a host
    #[arg(value_name = "NAME=HOST[:PORT],…")]
    nodes: Wanted,

    #[command(flatten)]
    zones: ZoneArgs,

    /// The folder with the files
    #[arg(long, value_name = "FOLDER", default_value = "meridian")]
    dir: PathBuf,
}

/// Write the files of a node that replaces another, and print the commands that put it in its place
///
/// The old node may be dead or alive. If it is the last node on its host, a gateway of that host moves along, and its
/// file is written anew.
#[derive(Debug, Args)]
pub(crate) struct ReplaceNodeArgs {
    /// The host of the old node, as it was named before
    #[arg(value_name = "OLD[:PORT]")]
    old: String,

    /// The host of the new node, which may be the same
    #[arg(value_name = "NEW[:PORT]")]
    new: String,

    #[command(flatten)]
    zones: ZoneArgs,

    /// The folder with the files
    #[arg(long, value_name = "FOLDER", default_value = "meridian")]
    dir: PathBuf,
}

pub(super) fn add(args: &AddNodeArgs) -> anyhow::Result<ExitCode> {
    let (dir, before) = (&args.dir, read_fleet(&args.dir)?);
    let mut fleet = before.clone();
    fleet.add_zones(&args.zones);
    let region = match fleet.add_nodes(&args.nodes) {
        Ok(region) => region,
        Err(error) => return refuse(error),
    };
    let former = before.region(&region.name)?;
    write_nodes(dir, &fleet, former, &region, former.nodes.len())?;
    folder::write_fleet(dir, &fleet)?;
    print!("{}", steps::for_nodes(dir, &fleet, &region, former.nodes.len()));
    Ok(ExitCode::SUCCESS)
}

pub(super) fn replace(args: &ReplaceNodeArgs) -> anyhow::Result<ExitCode> {
    let (dir, before) = (&args.dir, read_fleet(&args.dir)?);
    let mut fleet = before.clone();
    fleet.add_zones(&args.zones);
    let replacement = match fleet.replace_node(&args.old, &args.new) {
        Ok(replacement) => replacement,
        Err(error) => return refuse(error),
    };
    let Replacement { region, old, gateway } = &replacement;
    let last = region.nodes.len() - 1;
    write_nodes(dir, &fleet, before.region(&region.name)?, region, last)?;
    folder::write_fleet(dir, &fleet)?;

    let (from, to) = (quoted(&bus(old)), quoted(&bus(&region.nodes[last])));
    folder::edit(dir, region, |text| Ok(text.replace(&from, &to)));
    if let Some((index, former)) = gateway {
        let moved = &region.gateways[*index];
        if let Some(folder) = folders(dir, region).1.get(*index) {
            write(&folder.join(GATEWAY), &files::gateway(&fleet, region, index + 1, moved)?)?;
        }
        for other in fleet.others(region) {
            folder::edit(dir, other, |text| Ok(text.replace(&quoted(former), &quoted(moved))));
        }
    }
    print!("{}", steps::for_replacement(dir, &fleet, &replacement));
    Ok(ExitCode::SUCCESS)
}

/// Writes the folders of a region's nodes from the index `first` on, with the secrets of a node of the `former` region.
fn write_nodes(dir: &Path, fleet: &Fleet, former: &Region, region: &Region, first: usize) -> anyhow::Result<()> {
    access::check_authority(dir, [region])?;
    let logins = if region.has_tls() { &[PASSWORD, USERS][..] } else { &[PASSWORD] };
    let secrets = [logins, if region.is_cluster() { &BUS } else { &LINKS }].concat();
    let source =
        folders(dir, former).0.into_iter().find(|folder| secrets.iter().all(|name| folder.join(name).exists()));
    let source =
        source.with_context(|| format!("no folder of a node of {} has {}", region.name, secrets.join(", ")))?;
    for (new, node) in folders(dir, region).0.iter().zip(&region.nodes).skip(first) {
        folder::create(new)?;
        write(&new.join(NODE), &files::node(fleet, region, node)?)?;
        folder::copy(&secrets, &source, new)?;
    }
    access::certify(dir, region, first)
}
