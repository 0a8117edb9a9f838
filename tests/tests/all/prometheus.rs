//! The alerts and the dashboard in a real Prometheus. Each alert fires in a lab with the fault that its page describes,
//! and the alerts of a cut resolve when the cut is healed. Each panel of the dashboard has data.
//!
//! `config/prometheus/meridian.rules.test.yml` tests on made-up series when each alert fires. This test shows that the
//! real series exist, with the names and labels that the rules use, and that they change. The rules are the shipped
//! ones, except that every `for:` and `interval:` is divided ([`FASTER`]); thresholds and ranges stay. Prometheus
//! scrapes faster by the same factor. It is started by the lab, with `--prometheus`.
//!
//! On a machine without Prometheus the tests print a message and pass, unless `CI` is set: there they fail.

mod inhibition;
pub(crate) mod pages;

use std::{collections::BTreeSet, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Alert, ChildProcess, Lab, Prometheus, of_one_node, until, with_lab};
use serde_json::Value;

/// Starts a Prometheus in the lab, with rules that are five times as fast as the shipped ones.
const FASTER: &str = "--prometheus=5";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn alerts_fire_when_a_link_is_cut_and_resolve_when_it_is_healed() {
    if !Prometheus::is_installed() {
        return;
    }
    with_lab(&of_one_node(&["--regions=us-east,eu-west", FASTER]), |lab| {
        let lab: &Lab = lab;
        let prometheus = watching(lab)?;
        for (from, _) in lab.pairs() {
            from.run::<()>(&["SET", "written in", &from.name])?;
        }
        for healthy in ["meridian:link_up:max == 1", "meridian:replication_lag_seconds:max < 1"] {
            until(&format!("{healthy} for both links"), || Ok((prometheus.query(healthy)? == 2).then_some(())))?;
        }
        ensure!(prometheus.firing()?.is_empty(), "{:?} fire although nothing is wrong", prometheus.firing()?);

        lab.wan.partition(&["us-east"])?;
        let expected = ["MeridianLinkDown", "MeridianReplicationLagHigh"].into_iter().flat_map(|name| {
            let links = lab.pairs();
            links.map(move |(from, to)| (name.to_owned(), from.name.clone(), to.name.clone()))
        });
        let expected: BTreeSet<Alert> = expected.collect();
        until("the alerts fire", || {
            let firing = prometheus.firing()?;
            ensure!(firing.is_superset(&expected), "these fire: {firing:?}");
            Ok(Some(()))
        })?;
        ensure!(prometheus.firing()? == expected, "other alerts fire too: {:?}", prometheus.firing()?);

        lab.wan.heal()?;
        until("the alerts resolve", || {
            let firing = prometheus.firing()?;
            ensure!(firing.is_empty(), "these fire: {firing:?}");
            Ok(Some(()))
        })
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn every_panel_of_the_dashboard_has_data() {
    if !Prometheus::is_installed() {
        return;
    }
    with_lab(&["--regions=us-east,eu-west", "--primaries=1", FASTER], |lab| {
        let prometheus = watching(lab)?;
        for region in &lab.regions {
            region.run::<()>(&["SET", &region.name, "read here"])?;
            region.until_result(&["GET", &region.name], &Some("read here".to_owned()))?;
        }
        for (title, queries) in panels()? {
            // Panels with a single number show zero if a metric is missing, so each metric is also queried by itself.
            for metric in queries.iter().flat_map(|query| metrics(query)) {
                until(&format!("{metric} exists for {title}"), || Ok((prometheus.query(metric)? > 0).then_some(())))?;
            }
            until(&format!("{title} has data"), || {
                let shown: Result<Vec<_>> = queries.iter().map(|query| prometheus.query(query)).collect();
                Ok(shown?.into_iter().any(|series| series > 0).then_some(()))
            })?;
        }
        Ok(())
    });
}

/// Returns the Prometheus of a lab.
fn watching(lab: &Lab) -> Result<Prometheus> {
    let address = lab.prometheus.as_ref().context("the lab does not say where its Prometheus is")?;
    Ok(Prometheus::at(address))
}

/// Starts Prometheus or Alertmanager in a folder. A shell ends it when its standard input closes.
fn start_server(program: &str, address: &str, folder: &Path, arguments: &[&str]) -> Result<ChildProcess> {
    let mut command = Command::new("sh");
    command.args(["-c", r#""$0" "$@" & read -r _; kill $!; wait"#, program, "--web.listen-address", address]);
    ChildProcess::start(command.args(arguments).current_dir(folder), &folder.join("log"))
}

/// Returns the panels of the dashboard, with their titles and their queries for all regions.
fn panels() -> Result<Vec<(String, Vec<String>)>> {
    let dashboard: Value = serde_json::from_str(include_str!("../../../config/grafana/meridian.json"))?;
    let panels = dashboard["panels"].as_array().context("no panels")?.iter().filter(|panel| panel["type"] != "row");
    let panels = panels.map(|panel| {
        let title = panel["title"].as_str().context("a panel without a title")?;
        let queries = panel["targets"].as_array().into_iter().flatten().map(|target| {
            ensure!(target["datasource"]["uid"] == "${datasource}", "{title} has a data source of its own");
            let query = target["expr"].as_str().context("no query")?;
            Ok(query.replace("$__rate_interval", "20s").replace("$region", ".*"))
        });
        Ok((title.to_owned(), queries.collect::<Result<_>>()?))
    });
    panels.collect()
}

/// Returns the names of the metrics in a query.
fn metrics(query: &str) -> impl Iterator<Item = &str> {
    let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("meridian_") || *word == "up")
}
