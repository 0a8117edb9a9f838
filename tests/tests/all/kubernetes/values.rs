//! What the chart makes of its values, without a cluster.

use std::{fs, process::Command};

use anyhow::{Context, Result, ensure};
use config::{GatewayConfig, NodeConfig};
use meridian_tests::is_installed;

use super::{deployed, succeed};

/// Turns on everything that is off by default.
pub(super) const EVERYTHING: &str = "--set=secrets.clients=tls,image.pullSecrets={registry},node.storage.className=fast,\
    node.podLabels.a=b,node.podAnnotations.a=b,node.nodeSelector.a=b,node.tolerations[0].operator=Exists,\
    clients.service.admin=true,gateway.priorityClassName=high,links.service.loadBalancerSourceRanges={10.0.0.0/8},\
    monitoring.podMonitor.enabled=true,monitoring.rules.enabled=true,monitoring.rules.labels.a=b,\
    monitoring.rules.alertPages=https://example.com/alerts/,monitoring.dashboard.enabled=true,\
    clients.sentinel=true,commonLabels.team=cache,serviceAccount.create=true,links.service.nodePort=30379,\
    links.service.loadBalancerClass=example.com/fast,spread.copies=zone,node.extraEnv[0].name=A,\
    node.extraVolumes[0].name=more,node.extraVolumes[0].configMap.name=more,node.extraVolumeMounts[0].name=more,\
    node.extraVolumeMounts[0].mountPath=/more,gateway.sidecars[0].name=side,gateway.sidecars[0].image=side,\
    gateway.sidecars[0].securityContext.allowPrivilegeEscalation=false,\
    gateway.sidecars[0].securityContext.capabilities.drop={ALL},\
    invalidate.secret=database,invalidate.rules[0].table=users,invalidate.rules[0].key=user:{id}";

#[test]
fn chart_and_compose_file_have_the_version_of_the_program() -> Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    let chart = fs::read_to_string(deployed("helm/meridian/Chart.yaml"))?;
    ensure!(chart.contains(&format!("\nversion: {version}\nappVersion: {version}\n")), "{chart}");
    ensure!(fs::read_to_string(deployed("compose/compose.yaml"))?.contains(&format!("meridian:{version}}}")));
    Ok(())
}

#[test]
fn chart_has_its_own_copies_of_rules_and_dashboard() -> Result<()> {
    for (name, folder) in [("meridian.rules.yml", "prometheus"), ("meridian.json", "grafana")] {
        let (copy, source) =
            (deployed(&format!("helm/meridian/files/{name}")), deployed(&format!("../{folder}/{name}")));
        let is_current = !copy.is_symlink() && fs::read(&copy)? == fs::read(&source)?;
        ensure!(is_current, "run: cp {} {}", source.display(), copy.display());
    }
    Ok(())
}

#[test]
fn values_reach_their_objects() -> Result<()> {
    if !is_installed("helm") {
        return Ok(());
    }
    let digest = format!("sha256:{}", "0".repeat(64));
    let more = format!("--set=image.digest={digest},node.config.snapshot.at_stop=true,node.storage.size=3Gi");
    let objects =
        render(&[&format!("--values={}", deployed("helm/regions/us-east.yaml").display()), EVERYTHING, &more])?;
    ensure!(objects.matches("image: ").count() == objects.matches(&format!("meridian@{digest}")).count());
    ensure!(objects.split("\n---\n").all(|object| object.contains("team: cache") || !object.contains("kind: ")));
    let headless = objects.split("\n---\n").filter(|object| object.contains("clusterIP: None")).collect::<String>();
    ensure!([6379, 6381, 8379, 8381, 26379].iter().all(|port| headless.contains(&format!("port: {port} "))));
    for text in ["nodePort: 30379", "loadBalancerClass", "\"/more\"", "\"image\":\"side\"", "serviceAccountName"] {
        ensure!(objects.contains(text), "{text} is missing");
    }
    let (node, _) = files(&render(&[EVERYTHING, "--set=clients.plainText=false"])?)?;
    ensure!(!node.node.listen.is_on() && !node.cluster.proxy.is_on() && node.tls.proxy.is_on() && node.sentinel.tls);
    for (version, source) in [("1.34.0", "spec.nodeName"), ("1.35.0", "labels['topology.kubernetes.io/zone']")] {
        ensure!(render(&["--kube-version", version])?.contains(source), "the zone in {version}");
    }
    Ok(())
}

#[test]
fn examples_name_each_other_and_make_valid_files() -> Result<()> {
    if !is_installed("helm") {
        return Ok(());
    }
    let regions = [("us-east", 1), ("eu-west", 2), ("ap-south", 3)];
    for (name, id) in regions {
        let example = format!("--values={}", deployed(&format!("helm/regions/{name}.yaml")).display());
        let (node, gateway) = files(&render(&[&example, EVERYTHING])?)?;
        ensure!((node.region.name.as_str(), node.region.id.number()) == (name, id) && node.tls.listen.is_on());
        for peers in [&node.peers, &gateway.peers] {
            let peers = peers.iter().map(|peer| (peer.region.as_str(), peer.id.number()));
            ensure!(peers.eq(regions.into_iter().filter(|(other, _)| *other != name)), "the peers of {name}");
        }
    }
    Ok(())
}

#[test]
fn settings_keep_their_types_and_their_text() -> Result<()> {
    if !is_installed("helm") {
        return Ok(());
    }
    let settings = r#"--set-json=node.config={"memory":{"maxmemory":8589934592},"node":{"io_uring":false,"dir":"/x"},
        "prefix":[{"starts_with":"a\"\n<é>\\"}]}"#;
    let (node, _) = files(&render(&[settings, "--set=ipv6=true,secrets.bus=,secrets.password="])?)?;
    ensure!(node.memory.maxmemory.to_string() == "8GiB" && !node.node.io_uring, "{node:?}");
    ensure!(node.prefixes[0].starts_with == "a\"\n<é>\\", "{node:?}");
    ensure!(node.node.dir == Some("/var/lib/meridian".into()) && node.node.listen.to_string() == "[::]:6379");
    Ok(())
}

#[test]
fn wrong_values_are_refused_with_the_reason() -> Result<()> {
    if !is_installed("helm") {
        return Ok(());
    }
    let peer = "peers[0].name=b,peers[0].id=2,peers[0].addresses={b:7379}";
    for (values, reason) in [
        ("replicas=3", "replicas"),
        ("shards=0", "shards"),
        ("shards=501", "at most 1000 nodes"),
        ("region.name=US", "name"),
        ("clients.plainText=false", "no port"),
        ("node.config.snapshot.at_stop=true,node.storage.size=3G", "at least 3072Mi"),
        ("node.config.snapshot.interval=1m,node.config.memory.maxmemory=600mb", "at least 1200Mi"),
        (&format!("{peer},region.id=2"), "the same id"),
        (&format!("{peer},gateway.replicas=0"), "peers need"),
    ] {
        let error = render(&["--set", values]).err().with_context(|| format!("{values} is accepted"))?.to_string();
        ensure!(error.split_once("Error:").is_some_and(|(_, said)| said.contains(reason)), "{error}");
    }
    Ok(())
}

#[test]
fn an_empty_list_of_sources_admits_nobody() -> Result<()> {
    if is_installed("helm") {
        let values = r#"--set-json=networkPolicy={"clients":[],"admin":[]}"#;
        let policy = render(&[values, "--show-only=templates/networkpolicy.yaml"])?;
        ensure!(policy.matches("- from:").count() == 1 && policy.matches("ports:").count() == 1, "{policy}");
    }
    Ok(())
}

#[test]
fn prometheus_accepts_the_rules_of_the_chart() -> Result<()> {
    if !is_installed("helm") || !is_installed("promtool") {
        return Ok(());
    }
    let objects = render(&[EVERYTHING, "--show-only=templates/monitoring.yaml"])?;
    let object = objects.split("\n---\n").find(|object| object.contains("kind: PrometheusRule")).context("no rules")?;
    let (rules, file) = (block(object, "spec:")?, tempfile::NamedTempFile::new()?);
    fs::write(&file, &rules)?;
    succeed(Command::new("promtool").args(["check", "rules"]).arg(file.path()))?;
    let pages = rules.matches("https://example.com/alerts/Meridian").count();
    ensure!(pages == config::ALERT_RULES.matches("- alert:").count(), "{pages} alerts link to their page");
    Ok(())
}

fn render(args: &[&str]) -> Result<String> {
    succeed(Command::new("helm").args(["template", "meridian"]).arg(deployed("helm/meridian")).args(args))
}

/// Returns the files of nodes and gateways. Those of nodes are complete only with the flag of their pod.
fn files(objects: &str) -> Result<(NodeConfig, GatewayConfig)> {
    let node = block(objects, "  node.toml: |")?.replace("[cluster]\n", "[cluster]\nannounce = \"pod\"\n");
    let gateway = block(objects, "  gateway.toml: |")?;
    Ok((NodeConfig::parse("node.toml", &node)?, GatewayConfig::parse("gateway.toml", &gateway)?))
}

/// Returns the indented lines after this one, without their indentation.
fn block(yaml: &str, line: &str) -> Result<String> {
    let (_, rest) = yaml.split_once(&format!("\n{line}\n")).with_context(|| format!("no {line}"))?;
    let indentation = " ".repeat(line.len() - line.trim_start().len() + 2);
    Ok(rest.lines().map_while(|line| line.strip_prefix(&indentation)).flat_map(|line| [line, "\n"]).collect())
}
