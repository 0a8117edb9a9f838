//! `meridian config new`: writes a working set of files for new regions.

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;
use clap::Args;
use operator::authority::write_secret;

use super::{
    access, certificates,
    files::{
        GATEWAY, NODE, PASSWORD, PROMETHEUS, {self},
    },
    fleet::{Fleet, Region, Wanted, ZoneArgs},
    folder::{
        folders, read_fleet, write, {self},
    },
    refuse, steps,
};

/// Write all files that new regions need
///
/// Each node and each gateway gets a folder with its configuration, its certificates and, for nodes, the users of
/// applications, operators and monitoring. Prometheus gets its targets and the alert rules. A region of one node has
/// its gateway inside; a region of several nodes is a cluster with separate gateways.
///
/// Regions can be added later in the same folder: they get the next numbers, and certificates from the same authority.
/// They are appended to the existing files of nodes and gateways, which otherwise stay as they are.
#[derive(Debug, Args)]
pub(crate) struct NewArgs {
    /// Each region with the hosts of its nodes, and ports if several processes share a host
    #[arg(required = true, value_name = "NAME=HOST[:PORT],…")]
    regions: Vec<Wanted>,

    /// The hosts of a cluster's gateways; by default those of its first two nodes
    #[arg(long, value_name = "NAME=HOST[:PORT],…")]
    gateways: Vec<Wanted>,

    #[command(flatten)]
    zones: ZoneArgs,

    /// The folder to write to
    #[arg(long, value_name = "FOLDER", default_value = "meridian")]
    dir: PathBuf,

    /// The address of the alert pages that alerts link to: a folder with the pages of `config/prometheus/alerts`
    #[arg(long, value_name = "URL", default_value = config::ALERT_PAGES)]
    alert_pages: String,
}

pub(super) fn run(args: &NewArgs) -> anyhow::Result<ExitCode> {
    let (dir, mut fleet) = (&args.dir, read_fleet(&args.dir)?);
    fleet.add_zones(&args.zones);
    let (former, new) = match fleet.add(&args.regions, &args.gateways) {
        Ok(before) => fleet.regions.split_at(before),
        Err(error) => return refuse(error),
    };
    if let Err(error) = certificates::check_authorities(dir, former, &[]) {
        return refuse(error);
    }
    for region in new {
        write_region(dir, &fleet, region).with_context(|| format!("cannot write the files of {}", region.name))?;
    }
    write_prometheus(dir, &args.alert_pages)?;
    folder::write_fleet(dir, &fleet)?;

    let singles = former.iter().filter(|region| !region.is_cluster());
    let lacks_gateway = |file: &PathBuf| fs::read_to_string(file).is_ok_and(|text| !files::has_gateway(&text));
    let to_reload: Vec<_> = singles.flat_map(|region| folder::files(dir, region)).filter(lacks_gateway).collect();
    for region in former {
        folder::edit(dir, region, |text| Ok(files::linked(text, region, new)?));
    }
    print!("{}", steps::for_regions(dir, &fleet, former.len(), &to_reload));
    Ok(ExitCode::SUCCESS)
}

fn write_region(dir: &Path, fleet: &Fleet, region: &Region) -> anyhow::Result<()> {
    let (nodes, gateways) = folders(dir, region);
    nodes.iter().chain(&gateways).try_for_each(|new| folder::create(new))?;
    let password = access::password();
    for (folder, node) in nodes.iter().zip(&region.nodes) {
        write(&folder.join(NODE), &files::node(fleet, region, node)?)?;
        write_secret(&folder.join(PASSWORD), &password)?;
    }
    for (index, (folder, gateway)) in gateways.iter().zip(&region.gateways).enumerate() {
        write(&folder.join(GATEWAY), &files::gateway(fleet, region, index + 1, gateway)?)?;
    }
    access::write_users(dir, region)?;
    certificates::certify(dir, region)
}

fn write_prometheus(dir: &Path, alert_pages: &str) -> anyhow::Result<()> {
    let folder = dir.join("prometheus");
    fs::create_dir_all(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
    let rules = config::ALERT_RULES.replace(config::ALERT_PAGES, alert_pages.trim_end_matches('/'));
    let files =
        [("prometheus.yml", PROMETHEUS), ("meridian.rules.yml", &rules), ("alertmanager.yml", config::ALERTMANAGER)];
    for (name, text) in files {
        let file = folder.join(name);
        if !file.exists() {
            write(&file, text)?;
        }
    }
    Ok(())
}
