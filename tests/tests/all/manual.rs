//! The manual's pages of commands and metrics list what the program has, and nothing else.
//!
//! Both pages consist of tables whose first column has the names, each in backticks. Commands come from a running node.
//! Some metrics appear only after a fault, so their names come from the source text; running processes show types and
//! labels.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{LoneNode, read_text, with_lab};

const COMMANDS: &str = include_str!("../../../docs/commands.md");
const METRICS: &str = include_str!("../../../docs/metrics.md");

type Names = BTreeSet<String>;

#[test]
fn page_of_commands_lists_those_of_a_node() -> Result<()> {
    let node = LoneNode::start(&[], "")?;
    let listed: Vec<String> = redis::cmd("COMMAND").arg("LIST").query(&mut node.connect()?)?;
    // The page says once that each family has HELP.
    let listed = listed.iter().filter(|name| !name.ends_with("|help"));
    let present: Names = listed.map(|name| name.to_uppercase().replace('|', " ")).collect();

    let (supported, missing) = COMMANDS.split_once("\n## Missing commands\n").context("no section of missing ones")?;
    let mut documented = names_in(supported);
    // A subcommand documents its family as well.
    let families: Vec<_> = documented.iter().filter_map(|name| Some(name.split_once(' ')?.0.to_owned())).collect();
    documented.extend(families);
    ensure_equal("docs/commands.md", &documented, &present)?;

    let missing = names_in(missing);
    let wrong: Vec<_> = missing.intersection(&present).collect();
    ensure!(wrong.is_empty(), "docs/commands.md says that {wrong:?} are missing");
    Ok(())
}

#[test]
fn page_of_metrics_lists_those_of_the_source() -> Result<()> {
    let mut declared = Names::new();
    for folder in ["../node", "../geo-link"] {
        collect_declared(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), &mut declared)?;
    }
    ensure_equal("docs/metrics.md", &names_in(METRICS), &declared)
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn nodes_and_gateways_export_the_types_and_labels_on_the_page_of_metrics() {
    with_lab(&["--regions=us-east,eu-west", "--primaries=1", "--replicas=1", "--wan=none"], |lab| {
        let region = &lab.regions[0];
        region.nodes.iter().try_for_each(|node| check_export(&node.admin, "node"))?;
        region.gateways.iter().try_for_each(|gateway| check_export(&gateway.admin, "gateway"))
    });
}

/// Compares each sample of a node or a gateway with its row: name, type, labels, process.
fn check_export(admin: &str, process: &str) -> Result<()> {
    let page: BTreeMap<_, _> = rows(METRICS).map(|row| (row[0].trim_matches('`'), row)).collect();
    let text = read_text(&format!("http://{admin}/metrics"))?;
    let mut family = None;
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with("# HELP")) {
        if let Some(declaration) = line.strip_prefix("# TYPE ") {
            family = declaration.split_once(' ');
            continue;
        }
        let (name, kind) = family.with_context(|| format!("{line} has no type"))?;
        let row = page.get(name).with_context(|| format!("docs/metrics.md lacks {name}"))?;
        ensure!(row[1] == kind, "{name} is a {kind}, but docs/metrics.md says {}", row[1]);
        let labels = line.split(['{', ',']).filter_map(|label| Some(label.split_once("=\"")?.0));
        let labels: BTreeSet<_> = labels.filter(|label| *label != "le").collect();
        ensure!(labels == quoted(row[2]).collect(), "{name} has the labels {labels:?}, not {:?}", row[2]);
        ensure!([process, "both"].contains(&row[3]), "a {process} has {name}, but docs/metrics.md says {}", row[3]);
    }
    ensure!(family.is_some(), "the {process} has no metrics");
    Ok(())
}

/// Adds the value of each public constant below this folder that is the name of a metric.
fn collect_declared(folder: &Path, names: &mut Names) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_declared(&path, names)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path)?;
            let constants = text.lines().filter(|line| line.trim_start().starts_with("pub const "));
            let values = constants.filter_map(|line| line.split('"').nth(1));
            names.extend(values.filter(|value| value.starts_with("meridian_")).map(str::to_owned));
        }
    }
    Ok(())
}

fn ensure_equal(page: &str, documented: &Names, present: &Names) -> Result<()> {
    let lacking: Vec<_> = present.difference(documented).collect();
    let surplus: Vec<_> = documented.difference(present).collect();
    ensure!(documented == present, "{page} lacks {lacking:?}, and lists {surplus:?}, which do not exist");
    Ok(())
}

/// Returns the names in the first column of all tables.
fn names_in(page: &str) -> Names {
    rows(page).flat_map(|row| quoted(row[0])).map(str::to_owned).collect()
}

/// Returns the cells of the rows that begin with a name.
fn rows(page: &str) -> impl Iterator<Item = Vec<&str>> {
    page.lines().filter(|line| line.starts_with("| `")).map(|line| line.split('|').skip(1).map(str::trim).collect())
}

/// Returns the words in backticks.
fn quoted(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}
