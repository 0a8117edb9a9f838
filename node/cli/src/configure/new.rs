//! `meridian config new`: writes a working set of files for new regions.

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, bail};
use clap::Args;
use daemon::authority::{Authority, write_secret};

use super::{
    USAGE,
    files::{self, BUS, GATEWAY, LINKS, NODE, PASSWORD, PROMETHEUS},
    fleet::{Fleet, Region, Wanted, bus},
};

/// Write all files that new regions need
///
/// Each node and each gateway gets a folder with its configuration, its certificates and, for nodes, the password of
/// clients. Prometheus gets its targets and the alert rules. A region of one node has its gateway inside; a region of
/// several nodes is a cluster with separate gateways.
///
/// Regions can be added later in the same folder: they get the next numbers, and certificates from the same authority.
/// Existing files of nodes and gateways are not changed.
#[derive(Debug, Args)]
pub(crate) struct NewArgs {
    /// Each region with the hosts of its nodes, and ports if several processes share a host
    #[arg(required = true, value_name = "NAME=HOST[:PORT],…")]
    regions: Vec<Wanted>,

    /// The hosts of a cluster's gateways; by default those of its first two nodes
    #[arg(long, value_name = "NAME=HOST[:PORT],…")]
    gateways: Vec<Wanted>,

    /// The folder to write to
    #[arg(long, value_name = "FOLDER", default_value = "meridian")]
    dir: PathBuf,

    /// The address of the alert pages that alerts link to: a folder with the pages of `docs/alerts`
    #[arg(long, value_name = "URL", default_value = config::ALERT_PAGES)]
    alert_pages: String,
}

/// The file that lists all regions, for the next run.
const FLEET: &str = "regions.toml";
/// The folder of the certificate authorities. Anyone who has it can create a region.
pub(super) const AUTHORITIES: &str = "authorities";
/// The authority for links between all regions.
pub(super) const REGIONS: &str = "regions";

pub(super) fn run(args: &NewArgs) -> anyhow::Result<ExitCode> {
    let mut fleet = read_fleet(&args.dir)?;
    let before = match fleet.add(&args.regions, &args.gateways) {
        Ok(before) => before,
        Err(error) => {
            eprintln!("error: {error}");
            return Ok(ExitCode::from(USAGE));
        }
    };
    let (former, new) = fleet.regions.split_at(before);
    for region in new {
        write_region(&args.dir, &fleet, region)
            .with_context(|| format!("cannot write the files of {}", region.name))?;
    }
    write_prometheus(&args.dir, &fleet, &args.alert_pages)?;
    // This file comes last: after an interruption the same regions can be added again, once their folders are removed.
    let text = toml::to_string(&fleet)?;
    write(
        &args.dir.join(FLEET),
        &format!("# Written by `meridian config new`, which reads it to add another region.\n\n{text}"),
    )?;
    print!("{}", next_steps(&args.dir, former, new));
    Ok(ExitCode::SUCCESS)
}

/// Returns the regions whose files are in a folder.
pub(super) fn read_fleet(dir: &Path) -> anyhow::Result<Fleet> {
    let file = dir.join(FLEET);
    if file.exists() { Ok(config::load(&file)?) } else { Ok(Fleet::default()) }
}

/// Returns the folders of a region's nodes, and of its gateways if those are separate processes.
pub(super) fn folders(dir: &Path, region: &Region) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let numbered = |what: &str, count| {
        (1..=count).map(|number| dir.join(region.name.as_str()).join(format!("{what}-{number}"))).collect()
    };
    (
        numbered("node", region.nodes.len()),
        numbered("gateway", if region.is_cluster() { region.gateways.len() } else { 0 }),
    )
}

fn write_region(dir: &Path, fleet: &Fleet, region: &Region) -> anyhow::Result<()> {
    let (nodes, gateways) = folders(dir, region);
    for folder in nodes.iter().chain(&gateways) {
        if folder.exists() {
            bail!("{} exists already; remove it, or write to another folder", folder.display());
        }
        fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))?;
    }
    for (folder, node) in nodes.iter().zip(&region.nodes) {
        write(&folder.join(NODE), &files::node(fleet, region, node)?)?;
    }
    for (index, (folder, gateway)) in gateways.iter().zip(&region.gateways).enumerate() {
        write(&folder.join(GATEWAY), &files::gateway(fleet, region, index + 1, gateway)?)?;
    }
    let password = rand::random_iter::<u8>().take(20).map(|byte| format!("{byte:02x}")).collect::<String>() + "\n";
    for folder in &nodes {
        write_secret(&folder.join(PASSWORD), &password)?;
    }
    certify(dir, region)
}

/// Makes the certificates of a region, and copies them to each process that needs them.
pub(super) fn certify(dir: &Path, region: &Region) -> anyhow::Result<()> {
    let (nodes, gateways) = folders(dir, region);
    let all: Vec<_> = nodes.iter().chain(&gateways).collect();
    let doors: Vec<_> = if region.is_cluster() { gateways.iter().collect() } else { nodes.iter().collect() };
    give(dir, region, REGIONS, LINKS, &doors)?;
    if region.is_cluster() {
        give(dir, region, &format!("{}-nodes", region.name), BUS, &all)?;
    }
    Ok(())
}

/// Makes a certificate signed by an authority, and writes it to these folders.
fn give(
    dir: &Path,
    region: &Region,
    authority: &str,
    [cert, key, ca]: [&str; 3],
    folders: &[&PathBuf],
) -> anyhow::Result<()> {
    let authority = authority_of(dir, authority)?;
    let Some((first, others)) = folders.split_first() else { return Ok(()) };
    authority.certify(region.name.as_str(), &first.join(cert), &first.join(key))?;
    write(&first.join(ca), authority.certificate())?;
    for folder in others {
        // Copies keep the file permissions.
        for file in [cert, key, ca] {
            fs::copy(first.join(file), folder.join(file))
                .with_context(|| format!("cannot write {}", folder.join(file).display()))?;
        }
    }
    Ok(())
}

/// Returns the authority of this name, and creates it if it does not exist.
fn authority_of(dir: &Path, name: &str) -> anyhow::Result<Authority> {
    let folder = dir.join(AUTHORITIES);
    let (cert, key) = (folder.join(format!("{name}.pem")), folder.join(format!("{name}.key")));
    let title = format!("Meridian {name}");
    if key.exists() {
        return Authority::open(&title, &cert, &key);
    }
    fs::create_dir_all(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
    Authority::create_to_keep(&title, &cert, &key)
}

fn write_prometheus(dir: &Path, fleet: &Fleet, alert_pages: &str) -> anyhow::Result<()> {
    let folder = dir.join("prometheus");
    fs::create_dir_all(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
    write(&folder.join("targets.yml"), &files::targets(fleet))?;
    let rules = config::ALERT_RULES.replace(config::ALERT_PAGES, alert_pages.trim_end_matches('/'));
    for (name, text) in [("prometheus.yml", PROMETHEUS), ("meridian.rules.yml", &rules)] {
        let file = folder.join(name);
        if !file.exists() {
            write(&file, text)?;
        }
    }
    Ok(())
}

fn write(file: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}

/// Returns the next steps for the operator, as commands.
fn next_steps(dir: &Path, former: &[Region], new: &[Region]) -> String {
    let mut lines = vec![
        "Each folder is for one process: copy it to its host, as /etc/meridian, and start the process there."
            .to_owned(),
    ];
    for region in new {
        let (nodes, gateways) = folders(dir, region);
        lines.push(format!("\n{} (id {}):", region.name, region.id));
        let mut start = |folder: &Path, kind: &str, file: &str, host: &str| {
            lines.push(format!("  {host}:  meridian {kind} --config {}", folder.join(file).display()));
        };
        nodes.iter().zip(&region.nodes).for_each(|(folder, node)| start(folder, "node", NODE, node.host()));
        gateways
            .iter()
            .zip(&region.gateways)
            .for_each(|(folder, gateway)| start(folder, "gateway", GATEWAY, gateway.host()));
        if region.is_cluster() {
            let buses = region.nodes.iter().map(|node| bus(node).to_string()).collect::<Vec<_>>().join(" ");
            let config = nodes[0].join(NODE);
            lines.push(format!(
                "  once, when its nodes run:  meridian cluster create --config {} {buses}",
                config.display()
            ));
        }
    }
    if !former.is_empty() {
        lines.push("\nAdd the new regions to those that run already, through one node of each:".to_owned());
        let nodes = former.iter().map(|region| region.nodes[0].to_string()).collect::<Vec<_>>().join(",");
        for region in new {
            let addrs: String = region.gateways.iter().map(|gateway| format!(" --addr {gateway}")).collect();
            lines.push(format!("  meridian region add {} --id {}{addrs} --nodes {nodes}", region.name, region.id));
        }
    }
    let all = former.iter().chain(new);
    let nodes = all.clone().map(|region| region.nodes[0].to_string()).collect::<Vec<_>>().join(",");
    let passwords: String =
        all.map(|region| format!(" --password-file {}", folders(dir, region).0[0].join(PASSWORD).display())).collect();
    lines.push(format!("\nTo see the links between the regions:\n  meridian region status --nodes {nodes}{passwords}"));
    lines.push(format!(
        "\n{} holds the keys of the authorities. Anyone who has them can add a region: keep that folder safe.",
        dir.join(AUTHORITIES).display()
    ));
    lines.join("\n") + "\n"
}
