//! A first deployment from the files that `meridian config new` writes: three regions, one of them a cluster of three
//! with two gateways. The generated Prometheus configuration watches them, and the tests take the steps of the pages
//! that need these files.

use anyhow::{Result, ensure};
use meridian_tests::{Deployment, Frozen, Prometheus, terminate, until, until_gone, with_deployment};
use redis::Commands;

use crate::prometheus::pages::Alerts;

const NEW: &str = "meridian config new us-east=10.0.1.1 eu-west=10.0.2.1,10.0.2.2,10.0.2.3 ap-south=10.0.3.1";
const CLUSTER_STATUS: &str = "meridian cluster status --config meridian/eu-west/node-1/node.toml";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn generated_files_start_three_regions_that_converge_and_are_monitored() {
    if !Prometheus::is_installed() {
        return;
    }
    with_deployment(8, |deployment| {
        found(deployment)?;
        let alerts = Alerts(deployment.watch()?, None);
        alerts.has("count(meridian:link_up:max == 1) == 6")?;
        until_silent(&alerts)?;
        cut_the_cluster_off(deployment, &alerts)?;
        lose_gateways(deployment, &alerts)?;

        deployment.run(&region("pause ap-south --yes", &[1]))?;
        deployment.until_says(
            &format!("{} | grep ap-south", region("status", &[1])),
            0,
            &["paused", "region pause"],
        )?;
        deployment.run(&region("resume ap-south --yes", &[1]))?;
        deployment.until_says(&format!("{} | grep paused", region("status", &[1, 2, 3])), 1, &[])
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn pages_of_an_ending_certificate_and_of_a_node_that_does_not_return_help() {
    if !Prometheus::is_installed() {
        return;
    }
    with_deployment(4, |deployment| {
        deployment.follow("meridian config new us-east=10.0.1.1 eu-west=10.0.2.1")?;
        deployment.connect("eu-west", "10.0.2.1")?.set::<_, _, ()>("hello", "from eu-west")?;
        let alerts = Alerts(deployment.watch()?, None);
        deployment.run(
            "cd meridian && links=us-east/node-1/links \
             && openssl x509 -x509toreq -copy_extensions copy -in $links.pem -signkey $links.key -out request \
             && openssl x509 -req -copy_extensions copy -in request -days 7 -CA authorities/regions.pem \
             -CAkey authorities/regions.key -out short.pem && mv short.pem $links.pem",
        )?;
        alerts.fires("MeridianCertificateEnds")?;
        deployment.run("meridian config renew")?;
        until_silent(&alerts)?;

        let live = "curl --silent --fail --noproxy '*' http://10.0.2.1:9379/health/live";
        deployment.run(live)?;
        terminate(deployment.pid("eu-west/node-1")?)?;
        alerts.fires("MeridianNodeDown")?;
        deployment.until_says(live, 7, &[])?;
        deployment.until_says("cat meridian/eu-west/node-1/log", 0, &["SIGTERM"])?;
        alerts.fires("MeridianLinkDown")?;
        deployment.until_says("cat meridian/us-east/node-1/log", 0, &["link is down", "eu-west"])?;
        deployment.follow("meridian config replace-node 10.0.2.1 10.0.2.2")?;
        until_silent(&alerts)?;
        until_reads(deployment, ("eu-west", "10.0.2.2"), "from eu-west")
    });
}

/// Starts the processes, and founds the cluster.
fn found(deployment: &mut Deployment) -> Result<()> {
    let printed = deployment.run(NEW)?;
    let checked = deployment.run("meridian config check meridian/*/*/*.toml")?;
    ensure!(!checked.contains("hint"), "{checked}");
    let (starts, others): (Vec<_>, Vec<_>) = printed.lines().partition(|line| line.contains(":  "));
    deployment.carry_out(&starts.join("\n"))?;
    // A node without a cluster is not ready, and its status says so.
    let admin = "curl --silent --fail --noproxy '*' http://10.0.2.1:9379";
    deployment.until_says(&format!("{admin}/status | tr -d ' '"), 0, &[r#""role":"none""#])?;
    deployment.until_says(&format!("{admin}/health/ready"), 22, &[])?;
    // The command expects bus ports. Given the ports of clients, it finds the buses by itself.
    deployment.carry_out(&others.join("\n").replace(":16379", ":6379"))?;
    deployment.connect("us-east", "10.0.1.1")?.set::<_, _, ()>("hello", "from us-east")?;
    until_reads(deployment, ("ap-south", "10.0.3.1"), "from us-east")
}

/// The gateways of eu-west hang, and their connections stay open.
fn cut_the_cluster_off(deployment: &Deployment, alerts: &Alerts) -> Result<()> {
    let freeze = |folder| Frozen::freeze(deployment.pid(folder)?);
    let frozen = [freeze("eu-west/gateway-1")?, freeze("eu-west/gateway-2")?];
    ["MeridianLinkDown", "MeridianReplicationLagHigh"].iter().try_for_each(|name| alerts.fires(name))?;
    deployment.connect("us-east", "10.0.1.1")?.set::<_, _, ()>("hello", "during the cut")?;
    drop(frozen);
    until_silent(alerts)?;
    deployment.until_says(&region("verify", &[1, 2, 3]), 0, &[])
}

/// One of two gateways dies, and an operator can see that. The other is stopped properly, and does not count as lost.
fn lose_gateways(deployment: &mut Deployment, alerts: &Alerts) -> Result<()> {
    deployment.kill(&["eu-west/gateway-1"])?;
    alerts.fires("MeridianGatewayLost")?;
    deployment.until_says(&format!("{CLUSTER_STATUS} | grep gateway-1"), 0, &["lost"])?;
    deployment.until_says(&format!("{CLUSTER_STATUS} | grep 'gateway-2.* up$'"), 0, &[])?;
    deployment.start("meridian gateway --config meridian/eu-west/gateway-1/gateway.toml", &[])?;
    until_silent(alerts)?;
    let gateway = deployment.pid("eu-west/gateway-2")?;
    terminate(gateway)?;
    until_gone(gateway)?;
    let status = deployment.run(CLUSTER_STATUS)?;
    ensure!(!status.contains("gateway-2"), "{status}");
    Ok(())
}

/// Returns a command of `meridian region` for the regions with these ids. It names admin ports, which work as well as
/// the ports of clients.
fn region(words: &str, ids: &[u8]) -> String {
    let nodes: Vec<_> = ids.iter().map(|id| format!("10.0.{id}.1:9379")).collect();
    let passwords = ["us-east", "eu-west", "ap-south"].map(|name| format!("meridian/{name}/node-1/password"));
    format!("meridian region {words} --nodes {} --password-file {}", nodes.join(","), passwords.join(","))
}

fn until_reads(deployment: &Deployment, (region, host): (&str, &str), value: &str) -> Result<()> {
    until(&format!("{region} reads {value}"), || {
        let read: Option<String> = deployment.connect(region, host)?.get("hello")?;
        Ok(read.filter(|read| read == value).map(drop))
    })
}

fn until_silent(alerts: &Alerts) -> Result<()> {
    until("no alert fires", || {
        let firing = alerts.0.firing()?;
        ensure!(firing.is_empty(), "these fire: {firing:?}");
        Ok(Some(()))
    })
}
