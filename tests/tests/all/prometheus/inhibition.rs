//! The shipped inhibition rules in a real Alertmanager, with the alerts that a real Prometheus raises.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use meridian_tests::{ChildProcess, is_installed, of_one_node, read_json, until};
use serde_json::{Value, json};
use sim_wan::free_address;
use tempfile::TempDir;

use super::{pages::monitored, start_server};

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn dead_region_notifies_once_and_hides_no_other_fault() {
    if !is_installed(PROGRAM) {
        return;
    }
    monitored(&of_one_node(&["--regions=a,b,c"]), |lab, alerts| {
        alerts.has("count(meridian:replication_lag_seconds:max) == 6")?;
        lab.regions[1].kill()?;
        let symptoms = ["RegionDown", "NodeDown", "LinkDown", "ReplicationLagHigh", "MetricMissing"];
        symptoms.iter().try_for_each(|name| alerts.fires(&format!("Meridian{name}")))?;
        let address = lab.prometheus.as_ref().context("no Prometheus")?;
        let manager = Alertmanager::start()?;
        let raised: Value = read_json(&format!("http://{address}/api/v1/alerts"))?;
        let firing = raised["data"]["alerts"].as_array().context("no alerts")?.iter().map(|alert| &alert["labels"]);
        // On a busy machine the link between the other two may lag as well.
        let of_b = firing.filter(|labels| ["region", "from", "to"].iter().any(|name| labels[name] == "b"));
        manager.send(of_b)?;
        manager.until_notifies(&["MeridianRegionDown critical b"])?;

        let alert = |name: &str, severity: &str, from: &str, to: &str| {
            let name = format!("Meridian{name}");
            json!({ "alertname": name, "severity": severity, "from": from, "to": to })
        };
        let mut staging = alert("LinkDown", "critical", "b", "a");
        staging["env"] = "staging".into();
        manager.send(&[
            alert("LinkDown", "critical", "a", "c"),
            alert("ReplicationLagHigh", "critical", "a", "c"),
            alert("ReplicationLagHigh", "critical", "c", "a"),
            alert("ReplicationLagHigh", "warning", "c", "a"),
            json!({ "alertname": "MeridianNodeDown", "severity": "critical", "region": "a" }),
            staging,
        ])?;
        manager.until_notifies(&[
            "MeridianRegionDown critical b",
            "MeridianLinkDown critical a",
            "MeridianReplicationLagHigh critical c",
            "MeridianNodeDown critical a",
            "MeridianLinkDown critical b",
        ])
    });
}

/// Debian's name of the program.
const PROGRAM: &str = "prometheus-alertmanager";

/// An Alertmanager with the shipped configuration. It ends when it is dropped.
struct Alertmanager {
    alerts: String,
    _process: ChildProcess,
    _dir: TempDir,
}

impl Alertmanager {
    fn start() -> Result<Self> {
        let (dir, address) = (tempfile::tempdir()?, free_address()?.to_string());
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../config/prometheus/alertmanager.example.yml");
        // Without a cluster address it opens no other port.
        let arguments = ["--config.file", file, "--storage.path=data", "--cluster.listen-address="];
        let process = start_server(PROGRAM, &address, dir.path(), &arguments)?;
        let alerts = format!("http://{address}/api/v2/alerts");
        until("Alertmanager answers", || read_json::<Value>(&alerts).map(Some))?;
        Ok(Self { alerts, _process: process, _dir: dir })
    }

    /// Raises alerts with these labels.
    fn send<'a>(&self, labels: impl IntoIterator<Item = &'a Value>) -> Result<()> {
        let alerts: Vec<_> = labels.into_iter().map(|labels| json!({ "labels": labels })).collect();
        Ok(ureq::post(&self.alerts).config().proxy(None).build().send_json(alerts).map(drop)?)
    }

    /// Waits until exactly these alerts are not inhibited, each given by its name, its severity and its first region.
    fn until_notifies(&self, expected: &[&str]) -> Result<()> {
        until("the other alerts are inhibited", || {
            let alerts: Vec<Value> = read_json(&format!("{}?inhibited=false", self.alerts))?;
            let describe = |alert: &Value| {
                let labels = ["alertname", "severity", "from", "region"].iter();
                labels.filter_map(|name| alert["labels"][name].as_str()).take(3).collect::<Vec<_>>().join(" ")
            };
            let left: BTreeSet<_> = alerts.iter().map(describe).collect();
            ensure!(alerts.len() == expected.len() && expected.iter().all(|alert| left.contains(*alert)), "{left:?}");
            Ok(Some(()))
        })
    }
}
