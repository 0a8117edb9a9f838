//! The pages of the alerts. Each test causes a fault, waits for the alert, and takes the steps of its page: first those
//! under "Look at", which have to show the fault, then those under "Do", which have to end it.

use std::{
    fs,
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    path::Path,
    process::Command,
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    ChildProcess, Lab, Node, Prometheus, is_installed, kill, members, node_js, of_one_node, operate, operate_regions,
    program, until, until_follows, verify, with_lab,
};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use scenario::rules;
use serde_json::json;
use sim_wan::free_address;

use super::{start_server, watching};
use crate::container::container;

/// Starts a Prometheus in the lab, with rules that are ten times as fast as the shipped ones.
const FASTEST: &str = "--prometheus=10";

/// The alerts about the set-up of Prometheus, of which a console knows nothing.
const ABOUT_PROMETHEUS: [&str; 2] = ["MeridianNothingScraped", "MeridianMetricMissing"];

#[test]
fn console_has_a_finding_for_every_alert() {
    let findings = [
        include_str!("../../../../node/daemon/src/admin/console/findings.js"),
        include_str!("../../../../node/daemon/src/admin/findings.rs"),
    ];
    for name in config::ALERT_RULES.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        // A node knows nothing of its clients' databases either.
        let is_foreign = ABOUT_PROMETHEUS.contains(&name) || name.starts_with("MeridianInvalidation");
        assert!(is_foreign || findings.concat().contains(&format!("\"{name}\"")), "{name}");
    }
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn page_of_a_region_in_one_zone_helps() {
    monitored(&["--regions=a", "--primaries=1", "--replicas=2", "--node-set=node.zone=one"], |lab, alerts| {
        alerts.fires("MeridianZoneRisk")?;
        shows(|| operate(lab, &lab.regions[0].nodes[0].name, &["status"]), &["shard 0", "zone one"])?;
        for (place, zone) in [(1, "two"), (2, "three")] {
            let node = &mut lab.regions[0].nodes[place];
            let file = lab.dir.path().join(format!("{}.toml", node.name));
            fs::write(&file, fs::read_to_string(&file)?.replace("\"one\"", &format!("\"{zone}\"")))?;
            node.terminate()?;
            node.restart()?;
        }
        alerts.resolves("MeridianZoneRisk")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn pages_of_wrong_clocks_long_pauses_and_lag_help() {
    monitored(&of_one_node(&["--regions=us-east,eu-west", "--clock-offset=us-east=-5h"]), |lab, alerts| {
        alerts.fires("MeridianClockSkew")?;
        operate_regions(&lab.regions[..1], &["pause", "eu-west", "--yes"])?;
        alerts.fires("MeridianLinkPaused")?;
        shows(|| operate_regions(&lab.regions, &["status"]), &["eu-west", "paused", "region pause"])?;
        alerts.has("meridian_tombstone_bytes")?;
        operate_regions(&lab.regions[..1], &["resume", "eu-west", "--yes"])?;
        alerts.resolves("MeridianLinkPaused")?;

        alerts.fires("MeridianReplicationLagHigh")?;
        shows(|| operate_regions(&lab.regions, &["status"]), &["held"])?;
        let wrong = &mut lab.regions[0];
        wrong.set_clock_offset("0s")?;
        wrong.terminate()?;
        wrong.restart()?;
        alerts.resolves("MeridianClockSkew")?;
        alerts.resolves("MeridianReplicationLagHigh")?;

        lab.wan.change("us-east", "eu-west", &json!({ "delay_ms": 1_500 }))?;
        alerts.fires("MeridianReplicationLagHigh")?;
        shows(|| operate_regions(&lab.regions, &["status"]), &["us-east", "up"])?;
        alerts.has("meridian_link_records_to_go")?;
        alerts.has("rate(meridian_link_bytes_total{kind=\"wire\"}[1m]) > 0")?;
        lab.regions[0].run::<()>(&["CONFIG", "SET", "tombstone-budget", "1gb"])?;
        lab.wan.change("us-east", "eu-west", &json!({ "delay_ms": 1 }))?;
        alerts.resolves("MeridianReplicationLagHigh")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn pages_of_differing_regions_early_forgetting_and_a_dead_region_help() {
    let regions =
        ["--regions=a,b,c", "--node-set=gateway.audit_interval=1s", "--node-set=memory.tombstone_budget=4KiB"];
    monitored(&of_one_node(&regions), |lab, alerts| {
        let [a, _, c] = &lab.regions[..] else { panic!("three regions") };
        // The record has the origin of c, and a stamp that the other regions have already passed. So no link sends it,
        // and the regions differ.
        c.run::<()>(&["SET", "written", "by c"])?;
        a.until_result(&["GET", "written"], &Some("by c".to_owned()))?;
        let fetched: Vec<String> = c.run(&["REGION", "FETCH", "written"])?;
        a.run::<()>(&["REGION", "MERGE", "another", &fetched[0], "VALUE", "of a alone"])?;
        alerts.fires("MeridianRegionsDiffer")?;
        let verified = verify(&lab.regions, &[])?.verified()?;
        ensure!(verified.found().contains(&("another", "missing", "b")), "{verified:?}");
        let repair = verify(&lab.regions, &["--repair", "--yes"])?;
        ensure!(repair.code == Some(0), "{}", repair.complaints);
        alerts.resolves("MeridianRegionsDiffer")?;

        lab.wan.partition(&["c"])?;
        let late = "{deleted 0}late";
        c.run::<()>(&["SET", late, "older than a delete that is forgotten"])?;
        a.run::<()>(&["DEL", late])?;
        churn(a, "deleted")?;
        alerts.fires("MeridianForgottenEarly")?;
        alerts.has("meridian_replication_lag_seconds{from=\"c\"} > 1")?;
        alerts.has("meridian_tombstone_bytes{region=\"a\"} > 0")?;
        a.run::<()>(&["CONFIG", "SET", "tombstone-budget", "10mb"])?;
        let forgotten = a.metric("meridian_forgotten_early_total")?;
        churn(a, "kept")?;
        ensure!(a.metric("meridian_forgotten_early_total")? == forgotten, "the greater budget does not help");
        lab.wan.heal()?;
        alerts.fires("MeridianNewsRefused")?;
        alerts.has("meridian_forgotten_early_total > 0")?;
        alerts.has("meridian_refused_news_total > 0")?;
        alerts.has("meridian_dropped_in_doubt_total")?;
        // The key may survive or not, but in all regions alike.
        until("the regions agree", || {
            Ok(verify(&lab.regions, &["--repair", "--yes"])?.code.filter(|code| *code == 0))
        })?;
        let held = lab.regions.iter().map(|region| region.run(&["EXISTS", late])).collect::<Result<Vec<bool>>>()?;
        ensure!(held == [held[0]; 3], "the regions that hold the key: {held:?}");
        c.run::<()>(&["SET", late, "again"])?;
        a.until_result(&["GET", late], &Some("again".to_owned()))?;

        lab.regions[2].kill()?;
        ["MeridianNodeDown", "MeridianRegionDown"].iter().try_for_each(|name| alerts.fires(name))?;
        shows(|| operate_regions(&lab.regions[..2], &["status"]), &["c", "down"])?;
        lab.regions[2].restart()?;
        alerts.resolves("MeridianRegionDown")?;
        lab.regions[2].until_result(&["GET", late], &Some("again".to_owned()))?;

        lab.regions[2].kill()?;
        alerts.fires("MeridianMetricMissing")?;
        alerts.has("ALERTS{alertname=\"MeridianMetricMissing\", to=\"c\"}")?;
        operate_regions(&lab.regions[..2], &["remove", "c", "--yes"])?;
        ["MeridianMetricMissing", "MeridianLinkDown"].iter().try_for_each(|name| alerts.resolves(name))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn pages_of_lost_gateways_replicas_and_voters_help() {
    monitored(&["--regions=a,b", "--primaries=1", "--replicas=1", "--gateways=2"], |lab, alerts| {
        let [in_a, in_b] = [0, 1].map(|region| lab.regions[region].nodes[0].name.clone());
        let gateways = &lab.regions[0].gateways;
        kill(gateways[0].pid)?;
        alerts.fires("MeridianGatewayLost")?;
        shows(|| operate(lab, &in_a, &["status"]), &["gateway-1", "lost"])?;
        kill(gateways[1].pid)?;
        alerts.fires("MeridianNoGateway")?;
        shows(|| operate(lab, &in_a, &["status"]), &["gateway-2", "lost"])?;
        let _first = start_gateway(lab.dir.path(), &gateways[0].id)?;
        alerts.resolves("MeridianNoGateway")?;
        let _second = start_gateway(lab.dir.path(), &gateways[1].id)?;
        alerts.resolves("MeridianGatewayLost")?;

        lab.regions[0].nodes[1].kill()?;
        alerts.fires("MeridianReplicaDown")?;
        shows(|| operate(lab, &in_a, &["status"]), &[&lab.regions[0].nodes[1].addr, "failed"])?;
        lab.regions[0].nodes[1].restart()?;
        alerts.resolves("MeridianReplicaDown")?;

        // This removes two of the three votes at once: those of the replica and of a gateway.
        shows(|| operate(lab, &in_b, &["status"]), &["any 1 of them"])?;
        lab.regions[1].gateways.iter().try_for_each(|gateway| kill(gateway.pid))?;
        lab.regions[1].nodes[1].kill()?;
        alerts.fires("MeridianPrimaryWithoutLease")?;
        shows(|| operate(lab, &in_b, &["status"]), &["no leader"])?;
        operate(lab, &in_b, &["recover", "--yes"])?;
        alerts.resolves("MeridianPrimaryWithoutLease")?;
        until("the region takes writes", || lab.regions[1].run::<()>(&["SET", "key", "value"]).map(Some))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn pages_of_a_dead_shard_and_of_a_replica_that_does_not_return_help() {
    monitored(&["--regions=a", "--primaries=3", "--replicas=0"], |lab, alerts| {
        let first = lab.regions[0].nodes[0].name.clone();
        lab.regions[0].nodes[2].kill()?;
        alerts.fires("MeridianSlotsWithoutPrimary")?;
        shows(|| operate(lab, &first, &["status"]), &[&lab.regions[0].nodes[2].addr, "failed"])?;
        lab.regions[0].nodes[2].restart()?;
        alerts.resolves("MeridianSlotsWithoutPrimary")?;

        let add_replica = |name: &str| -> Result<Node> {
            let (node, bus) = lab.start_new_node(0, name)?;
            operate(lab, &first, &["add-node", &bus.to_string(), "--replica-of", &lab.regions[0].addr, "--yes"])?;
            until_follows(&node).map(|()| node)
        };
        let mut lost = add_replica("lost")?;
        lost.kill()?;
        alerts.fires("MeridianReplicaDown")?;
        let _new = add_replica("new")?;
        operate(lab, &first, &["remove-node", &lost.addr, "--yes"])?;
        ensure!(members(&lab.regions[0])?.iter().all(|member| member.addr != lost.addr));
        alerts.resolves("MeridianReplicaDown")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn page_of_a_lost_home_helps() {
    monitored(&of_one_node(&["--regions=a,b", "--prefix=lock:,home=a"]), |lab, alerts| {
        lab.regions[0].kill()?;
        alerts.fires("MeridianHomeUnavailable")?;
        shows(|| operate_regions(&lab.regions[1..], &["status"]), &["there is no way to a"])?;
        operate_regions(&lab.regions[1..], &["home", "lock:", "--to=b", "--force", "--yes"])?;
        lab.regions[1].run::<()>(&["SET", "lock:report", "1"])?;
        alerts.resolves("MeridianHomeUnavailable")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn page_of_a_clock_that_was_ahead_helps() {
    monitored(&of_one_node(&["--regions=a,b", "--clock-offset=a=1h"]), |lab, alerts| {
        alerts.fires("MeridianClockSkew")?;
        let wrong = &mut lab.regions[0];
        wrong.set_clock_offset("0s")?;
        wrong.terminate()?;
        wrong.restart()?;
        alerts.resolves("MeridianClockSkew")?;
        // Its stamps continue from where the wrong clock has left them.
        wrong.run::<()>(&["SET", "key", "value"])?;
        alerts.fires("MeridianReplicationLagHigh")?;
        shows(|| operate_regions(&lab.regions, &["status"]), &["held"])?;
        operate_regions(&lab.regions[..1], &["restamp", "--yes"])?;
        lab.regions[1].until_result(&["GET", "key"], &Some("value".to_owned()))?;
        alerts.resolves("MeridianReplicationLagHigh")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn page_of_a_replica_that_lags_helps() {
    monitored(&["--regions=a", "--primaries=3", "--replicas=0"], |lab, alerts| {
        let (primary, line) = (&lab.regions[0].nodes[0], TcpListener::bind("127.0.0.1:0")?);
        let port = line.local_addr()?;
        let (slow, bus) = lab.start_new_node_with(0, "slow", &[("announce_bus_port", port.port().into())])?;
        thread::spawn(move || line.incoming().flatten().take(1_000).try_for_each(|from| trickle(from, bus)));
        operate(lab, &primary.name, &["add-node", &port.to_string(), "--replica-of", &primary.addr, "--yes"])?;
        until_follows(&slow)?;
        let (mut client, mut random) = (primary.connect()?, Pcg64Mcg::seed_from_u64(1));
        for key in 0..1_000 {
            let value: Vec<u8> = (0..8_192).map(|_| random.random()).collect();
            redis::cmd("SET").arg(format!("{{b}}{key}")).arg(value).exec(&mut client)?;
        }
        alerts.fires("MeridianReplicaLagHigh")?;
        operate(lab, &primary.name, &["rebalance", "--weight", "1=90", "--yes"])?;
        let (new, bus) = lab.start_new_node(0, "new")?;
        operate(lab, &primary.name, &["replace-node", &slow.addr, &bus.to_string(), "--yes"])?;
        alerts.resolves("MeridianReplicaLagHigh")?;
        new.until_result(&["DBSIZE"], &primary.run::<u32>(&["DBSIZE"])?)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn page_of_a_full_node_helps_with_another_shard() {
    monitored(&["--regions=a", "--primaries=1", "--replicas=2", "--node-set=memory.maxmemory=8MiB"], |lab, alerts| {
        let node = &lab.regions[0].nodes[0];
        ensure!(fill(node, "key", 16).is_err(), "the limit is 8 MiB");
        alerts.fires("MeridianMemoryFull")?;
        let keys: usize = node.run(&["DBSIZE"])?;
        let (new, bus) = lab.start_new_node(0, "new")?;
        operate(lab, &node.name, &["add-node", &bus.to_string(), "--yes"])?;
        operate(lab, &node.name, &["rebalance", "--yes"])?;
        until("the shards share all keys", || {
            let held: [usize; 2] = [node.run(&["DBSIZE"])?, new.run(&["DBSIZE"])?];
            Ok((held[0] + held[1] == keys && held[1] > keys / 3).then_some(()))
        })?;
        alerts.has("absent(ALERTS{alertname=\"MeridianMemoryFull\", severity=\"warning\"})")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn pages_of_full_memory_and_of_early_eviction_help() {
    monitored(&of_one_node(&["--regions=a,b", "--wan=none", "--node-set=a:memory.maxmemory=8MiB"]), |lab, alerts| {
        let node = lab.region("a");
        let refusal = fill(node, "first", 16).expect_err("the limit is 8 MiB");
        ensure!(format!("{refusal:#}").contains("maxmemory"), "{refusal:#}");
        alerts.has("ALERTS{alertname=\"MeridianMemoryFull\", severity=\"critical\"}")?;
        alerts.has("meridian_memory_evicts == 0")?;
        shows(|| node.run(&["MEMORY", "DOCTOR"]), &["noeviction"])?;
        node.run::<()>(&["CONFIG", "SET", "maxmemory-policy", "allkeys-s3fifo"])?;
        fill(node, "second", 32)?;

        alerts.fires("MeridianEvictsRecentKeys")?;
        let largest: Vec<redis::Value> = node.run(&["CACHE", "LARGEST"])?;
        ensure!(!largest.is_empty(), "no large value is named");
        node.run::<()>(&["CONFIG", "SET", "maxmemory", "200mb"])?;
        fill(node, "third", 80)?;
        alerts.resolves("MeridianEvictsRecentKeys")
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn page_of_a_process_that_outgrows_its_container_helps() -> Result<()> {
    let wrapper = container("echo 160M | numfmt --from=iec >memory.max")?;
    let Some(wrapper) = wrapper.filter(|_| Prometheus::is_installed()) else { return Ok(()) };
    let lab = Lab::start_under(&wrapper, &of_one_node(&["--regions=a,b", "--wan=none", FASTEST]))?;
    let (alerts, node) = (Alerts(watching(&lab)?, Some(lab.page()?)), lab.region("a"));
    fill(node, "key", 90)?;
    alerts.fires("MeridianMemoryHigh")?;
    alerts.has("meridian_memory_max_bytes == 0")?;
    shows(|| node.run(&["MEMORY", "DOCTOR"]), &["no limit"])?;
    for node in &lab.regions {
        node.run::<()>(&["CONFIG", "SET", "maxmemory-policy", "allkeys-s3fifo", "maxmemory", "75%"])?;
    }
    alerts.resolves("MeridianMemoryHigh")
}

#[test]
fn page_of_a_job_with_another_name_helps() -> Result<()> {
    const ARGUMENTS: [&str; 2] = ["--config.file=prometheus.yml", "--storage.tsdb.path=data"];
    if !Prometheus::is_installed() {
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("rules.yml"), rules::faster(config::ALERT_RULES, 20)?)?;
    let start = |job: &str| -> Result<_> {
        // Prometheus is its own target: the alert asks only whether there is one.
        let address = free_address()?.to_string();
        let scraping = rules::scraping([("a", &address)], 20).replace("job_name: meridian", job);
        fs::write(dir.path().join("prometheus.yml"), scraping)?;
        let process = start_server("prometheus", &address, dir.path(), &ARGUMENTS)?;
        Ok((Alerts(Prometheus::at(&address), None), process))
    };
    let misnamed = start("job_name: cache")?;
    misnamed.0.fires("MeridianNothingScraped")?;
    misnamed.0.has("up{job=\"cache\"}")?;
    drop(misnamed);
    let (alerts, _process) = start("job_name: meridian")?;
    alerts.has("up{job=\"meridian\"} unless on () ALERTS{alertname=\"MeridianNothingScraped\"}")
}

/// The alerts of a lab, and the address of its console if it has one. Each method waits for its condition.
pub(crate) struct Alerts(pub(crate) Prometheus, pub(crate) Option<String>);

impl Alerts {
    /// Also waits until the console shows the same fault.
    pub(crate) fn fires(&self, name: &str) -> Result<()> {
        self.until(name, true)?;
        let Some(console) = self.1.as_ref().filter(|_| !ABOUT_PROMETHEUS.contains(&name)) else { return Ok(()) };
        until(&format!("the console agrees with {name}"), || {
            let output = node_js().arg(program("console/findings.js")).arg(console).output()?;
            let found = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            ensure!(found.contains(name) && !found.starts_with("good"), "it has {found}");
            Ok(Some(()))
        })
    }

    pub(crate) fn resolves(&self, name: &str) -> Result<()> {
        self.until(name, false)
    }

    /// Waits until a query has a result.
    pub(crate) fn has(&self, query: &str) -> Result<()> {
        until(query, || Ok((self.0.query(query)? > 0).then_some(())))
    }

    fn until(&self, name: &str, fires: bool) -> Result<()> {
        until(&format!("{name} {}", if fires { "fires" } else { "resolves" }), || {
            let firing = self.0.firing()?;
            ensure!(firing.iter().any(|(alert, ..)| alert == name) == fires, "these fire: {firing:?}");
            Ok(Some(()))
        })
    }
}

/// Runs a test in a monitored lab. Pages send operators to the logs, so those are checked afterwards.
pub(crate) fn monitored(arguments: &[&str], test: impl FnOnce(&mut Lab, &Alerts) -> Result<()>) {
    if !Prometheus::is_installed() {
        return;
    }
    with_lab(&[arguments, &[FASTEST]].concat(), |lab| {
        let alerts = Alerts(watching(lab)?, is_installed("node").then_some(lab.page()?));
        let counts = "meridian_forgotten_early_total == 0";
        until("Prometheus has seen the counters at zero", || {
            Ok((alerts.0.query(counts)? >= lab.regions.len()).then_some(()))
        })?;
        test(lab, &alerts)?;
        check_logs_show_no_types(lab.dir.path())
    });
}

/// Checks that no log has the debug form of a Rust value, such as `Some(2)`, `RegionId(2)` or `Peer { id: 2 }`.
fn check_logs_show_no_types(folder: &Path) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let file = entry?.path();
        if file.extension().is_none_or(|ending| ending != "log") || file.ends_with("prometheus.log") {
            continue;
        }
        for line in fs::read_to_string(&file)?.lines() {
            let mut words = line.split_inclusive(|c: char| !c.is_alphanumeric());
            let has_type = words.any(|word| word.starts_with(char::is_uppercase) && word.ends_with('('));
            ensure!(!has_type && !line.contains(" { ") && !line.contains("=None"), "{}: {line}", file.display());
        }
    }
    Ok(())
}

/// Waits until a command prints a line with all these parts. During an outage it may do so and end with an error.
fn shows(command: impl Fn() -> Result<String>, parts: &[&str]) -> Result<()> {
    until(&format!("a line has {parts:?}"), || {
        let said = command().or_else(|error| {
            let text = error.to_string();
            text.split_once(" ended with ").map(|(_, said)| said.to_owned()).context(text.clone())
        })?;
        ensure!(said.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{said}");
        Ok(Some(()))
    })
}

/// Starts a gateway of the lab again.
fn start_gateway(folder: &Path, name: &str) -> Result<ChildProcess> {
    let written = fs::read_to_string(folder.join(format!("{name}.cmd")))?;
    let mut command = Command::new("sh");
    command.arg("-c").arg(format!("exec {} --until-stdin-closes", written.trim()));
    ChildProcess::start(&mut command, &folder.join(format!("{name}.restarted.log")))
}

/// Carries a connection to an address at 100 kB a second, and the answers at full speed.
fn trickle(mut from: TcpStream, to: SocketAddr) -> io::Result<()> {
    let mut to = TcpStream::connect(to)?;
    let (mut answers, mut back) = (to.try_clone()?, from.try_clone()?);
    thread::spawn(move || io::copy(&mut answers, &mut back).and(back.shutdown(Shutdown::Both)));
    thread::spawn(move || {
        let mut bytes = [0; 4_096];
        while let Ok(count @ 1..) = from.read(&mut bytes) {
            to.write_all(&bytes[..count])?;
            thread::sleep(Duration::from_micros(10 * count as u64));
        }
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}

/// Writes and deletes a thousand keys.
fn churn(node: &Node, prefix: &str) -> Result<()> {
    let mut pipeline = redis::pipe();
    for key in (0..1_000).map(|key| format!("{prefix} {key}")) {
        pipeline.set(&key, "value").del(&key);
    }
    Ok(pipeline.exec(&mut node.connect()?)?)
}

/// Writes this many mebibytes.
fn fill(node: &Node, prefix: &str, mib: usize) -> Result<()> {
    let (mut client, value) = (node.connect()?, "v".repeat(32 * 1024));
    Ok((0..mib * 32)
        .try_for_each(|key| redis::cmd("SET").arg(format!("{prefix} {key}")).arg(&value).exec(&mut client))?)
}
