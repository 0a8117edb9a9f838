//! Runs a real Prometheus with the included alert rules, to show which alerts an operator would get.
//!
//! It scrapes every node and gateway, each labelled with its region. For runs that take only seconds, the rules are
//! copied with every `for:` and `interval:` divided, and scraping is as much faster. Thresholds stay the same.

use std::{
    cmp::Reverse,
    fs::{
        File, {self},
    },
    net::SocketAddr,
    process::Stdio,
};

use anyhow::{Context, bail};
use scenario::rules;
use serde_json::Value;
use tokio::{
    process::{Child, Command},
    time,
};

use super::{
    limits, look,
    plan::{PROMETHEUS, Plan, PrometheusPlan},
};

/// An alert that fires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Alert {
    /// Its name.
    pub(super) name: String,
    /// Whether it needs attention at once.
    pub(super) is_critical: bool,
    /// What it says, and about what.
    pub(super) summary: String,
}

/// A running Prometheus: see the module documentation.
#[derive(Debug)]
pub(super) struct Prometheus {
    address: SocketAddr,
    /// The process ends when its standard input closes, however this process ends.
    process: Child,
}

/// Checks that Prometheus is installed.
///
/// # Errors
/// If it cannot be run.
pub(super) fn check_installed() -> anyhow::Result<()> {
    let mut command = std::process::Command::new("prometheus");
    let status = command.arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    match status {
        Ok(status) if status.success() => Ok(()),
        _ => bail!("no `prometheus` can be run here: install it (Debian: package prometheus), or do without alerts"),
    }
}

impl Prometheus {
    /// Starts Prometheus, if the plan has one.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(super) fn start(plan: &Plan) -> anyhow::Result<Option<Self>> {
        let Some(PrometheusPlan { address, faster }) = plan.prometheus else { return Ok(None) };
        let file = |extension| plan.file(PROMETHEUS, extension);
        fs::write(plan.dir.join("rules.yml"), rules::faster(config::ALERT_RULES, faster)?)?;
        let targets = plan.regions.iter().flat_map(|region| {
            let admins = region.nodes.iter().map(|node| node.admin);
            let admins = admins.chain(region.gateways.iter().map(|gateway| gateway.admin));
            admins.map(|admin| (&region.name, admin))
        });
        fs::write(file("yml"), rules::scraping(targets, faster))?;
        let mut command = Command::new("sh");
        // Prometheus does not watch its standard input, so a shell does that for it.
        command.args(["-c", r#""$@" & child=$!; read -r _; kill "$child"; wait "$child""#, "sh", "prometheus"]);
        command.arg(format!("--config.file={}", file("yml").display()));
        command.arg(format!("--storage.tsdb.path={}", file("data").display()));
        command.arg(format!("--web.listen-address={address}")).arg("--log.level=warn");
        let log = File::create(file("log"))?;
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log).process_group(0);
        Ok(Some(Self { address, process: command.spawn().context("cannot start prometheus")? }))
    }

    /// Ends Prometheus, before its files are removed.
    pub(super) async fn stop(mut self) {
        drop(self.process.stdin.take());
        let _ = time::timeout(limits::GRACE, self.process.wait()).await;
    }

    /// Returns the alerts that fire, the critical ones first; `None` if Prometheus does not answer.
    pub(super) async fn firing(&self) -> Option<Vec<Alert>> {
        let answer: Value = look::read_json(self.address, "/api/v1/alerts").await?;
        Some(firing(&answer))
    }
}

/// Returns the alerts that fire from an answer of Prometheus.
fn firing(answer: &Value) -> Vec<Alert> {
    let alerts = answer["data"]["alerts"].as_array().into_iter().flatten();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let alert = |alert: &Value| Alert {
        name: text(&alert["labels"]["alertname"]),
        is_critical: alert["labels"]["severity"] == "critical",
        summary: text(&alert["annotations"]["summary"]),
    };
    let mut firing: Vec<_> = alerts.filter(|alert| alert["state"] == "firing").map(alert).collect();
    firing.sort_by(|a, b| {
        (Reverse(a.is_critical), &a.name, &a.summary).cmp(&(Reverse(b.is_critical), &b.name, &b.summary))
    });
    firing
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::firing;

    #[test]
    fn critical_alerts_come_first() {
        let alert = |name: &str, severity: &str, state: &str| {
            let labels = json!({"alertname": name, "severity": severity});
            json!({"labels": labels, "annotations": {"summary": "it is so"}, "state": state})
        };
        let answer = json!({"data": {"alerts": [
            alert("A", "warning", "firing"), alert("B", "critical", "firing"), alert("C", "critical", "pending"),
        ]}});
        let told: Vec<_> = firing(&answer).into_iter().map(|alert| (alert.name, alert.is_critical)).collect();
        assert_eq!(told, [("B".to_owned(), true), ("A".to_owned(), false)]);
        assert!(firing(&json!({"status": "error"})).is_empty());
    }
}
