//! Follows the deployment guide and the pages of alerts through growth and outages. Every command that the program
//! prints is run as it is.

use std::{
    fs,
    os::unix::net::UnixDatagram,
    sync::{LazyLock, Mutex},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{DEADLINE, Deployment, meanwhile, until, with_deployment};
use redis::{Commands, cluster::ClusterClient};

/// The guide, with each command on one line.
static GUIDE: LazyLock<String> =
    LazyLock::new(|| include_str!("../../../docs/deploy.md").split("\\\n").map(str::trim_start).collect());

const CLUSTER_STATUS: &str = "meridian cluster status --config meridian/eu-west/node-1/node.toml";
const CHECK: &str = "meridian config check meridian/*/*/*.toml";
const PASSWORDS: &str = "--password-file meridian/us-east/node-1/password,meridian/eu-west/node-1/password";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn three_hosts_lose_a_primary_replace_it_and_grow_to_four_regions_without_losing_a_key() {
    with_deployment(10, |deployment| {
        deployment.follow(guide("meridian config new us-east")?)?;
        deployment.run(guide("meridian region status")?)?;
        deployment.run(guide("meridian region verify")?)?;
        deployment.until_says(CLUSTER_STATUS, 0, &["1 shard, 3 nodes", "any 1 of them"])?;

        let writer = Writer::new(deployment)?;
        let write = || writer.write();
        meanwhile(Duration::from_millis(10), write, || {
            writer.until_more()?;
            // The first host has the primary and a gateway.
            let role: Vec<redis::Value> = redis::cmd("ROLE").query(&mut deployment.connect("eu-west", "10.0.2.1")?)?;
            ensure!(role[0] == redis::Value::BulkString(b"master".to_vec()), "{role:?}");
            deployment.kill(&["eu-west/node-1", "eu-west/gateway-1"])?;
            writer.until_more()?;
            deployment.until_says(CLUSTER_STATUS, 0, &["failed"])?;

            deployment.follow(guide("meridian config replace-node")?)?;
            let status = deployment.run(CLUSTER_STATUS)?;
            ensure!(status.contains("1 shard, 3 nodes") && !status.contains("failed"), "{status}");
            writer.until_more()?;
            deployment.follow(guide("meridian config add-node")?)?;
            deployment.until_says(CLUSTER_STATUS, 0, &["2 shards, 5 nodes", "8,192", "any 1 of them"])?;
            writer.until_more()
        })?;

        // The links of eu-west now depend on the gateway that has moved.
        deployment.kill(&["eu-west/gateway-2"])?;
        deployment.follow(guide("meridian config new ap-south")?)?;
        deployment.follow("meridian config new sa-east=10.0.4.1")?;
        deployment.run(CHECK)?;
        let keys = writer.confirmed.into_inner()?;
        until_cluster_has(deployment, "10.0.2.4", &keys)?;
        let singles = [("us-east", "10.0.1.1"), ("ap-south", "10.0.3.1"), ("sa-east", "10.0.4.1")];
        singles.into_iter().try_for_each(|(region, host)| until_has(deployment, region, host, &keys))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn shard_without_a_working_node_is_reported_and_comes_back_with_the_keys_of_another_region() {
    with_deployment(6, |deployment| {
        let printed = deployment.run(guide("meridian config new us-east")?)?;
        deployment.carry_out(&printed.replace("--shards 1", "--replicas 0"))?;
        let keys = fill(deployment, "us-east", "10.0.1.1")?;
        until_cluster_has(deployment, "10.0.2.1", &keys)?;
        deployment.until_says(CLUSTER_STATUS, 0, &["3 voters", "none of them", "Shard 2 has no replica"])?;

        deployment.kill(&["eu-west/node-3"])?;
        deployment.until_says(CLUSTER_STATUS, 1, &["slots are down", "replace-node", "failed"])?;
        let links = ["us-east (id 1)", "eu-west (id 2)", "10.0.2.3:6379 does not answer"];
        deployment.until_says(guide("meridian region status")?, 1, &links)?;
        let remove = CLUSTER_STATUS.replace("status", "remove-node 10.0.2.3:6379 --yes");
        deployment.until_says(&remove, 1, &["replace-node"])?;

        // The host is set up anew, under its old address.
        deployment.follow("meridian config replace-node 10.0.2.3 10.0.2.3")?;
        deployment.until_says(CLUSTER_STATUS, 0, &["3 shards, 3 nodes"])?;
        until_cluster_has(deployment, "10.0.2.1", &keys)
    });
}

#[test]
fn nodes_that_run_are_replaced_without_a_loss() {
    with_deployment(5, |deployment| {
        deployment.follow("meridian config new eu-west=10.0.2.1,10.0.2.2")?;
        let keys = fill(deployment, "eu-west", "10.0.2.1")?;
        // First the replica, then the primary.
        deployment.follow("meridian config replace-node 10.0.2.2 10.0.2.3")?;
        deployment.kill(&["eu-west/node-2"])?;
        deployment.follow("meridian config replace-node 10.0.2.1 10.0.2.4")?;
        deployment.kill(&["eu-west/node-1"])?;
        until_cluster_has(deployment, "10.0.2.3", &keys)
    });
}

#[test]
fn single_node_gets_a_second_region_without_a_restart_and_outlives_it() {
    with_deployment(2, |deployment| {
        deployment.follow("meridian config new us-east=10.0.1.1")?;
        let keys = fill(deployment, "us-east", "10.0.1.1")?;
        deployment.follow("meridian config new eu-west=10.0.2.1")?;
        until_has(deployment, "eu-west", "10.0.2.1", &keys)?;

        deployment.kill(&["eu-west/node-1"])?;
        ensure!(deployment.run(CHECK)?.matches("1 peers").count() == 2, "the files do not name each other");
        let shown = ["us-east (id 1)", "down", "last error sending: ", "10.0.2.1:6379 does not answer"];
        deployment.until_says(guide("meridian region status")?, 1, &shown)?;
        deployment.follow("meridian config replace-node 10.0.2.1 10.0.2.2")?;
        until_has(deployment, "eu-west", "10.0.2.2", &keys)?;

        deployment.kill(&["eu-west/node-2"])?;
        deployment.run(&format!("meridian region remove eu-west --yes --nodes 10.0.1.1:6379 {PASSWORDS}"))?;
        deployment.until_says(&format!("meridian region status --nodes 10.0.1.1:6379 {PASSWORDS}"), 0, &["alone"])
    });
}

#[test]
fn single_node_without_a_gateway_opens_one_when_it_is_reloaded() {
    with_deployment(2, |deployment| {
        let printed = deployment.run("meridian config new us-east=10.0.1.1")?;
        let file = deployment.path("us-east/node-1/node.toml");
        fs::write(&file, fs::read_to_string(&file)?.split_once("[gateway]").context("no gateway")?.0)?;
        deployment.carry_out(&printed)?;
        let keys = fill(deployment, "us-east", "10.0.1.1")?;

        let printed = deployment.run("meridian config new eu-west=10.0.2.1")?;
        ensure!(printed.contains("reload that node"), "{printed}");
        deployment.run(&format!("kill -HUP {}", deployment.pid("us-east/node-1")?))?;
        let log = "cat meridian/us-east/node-1/log";
        deployment.until_says(log, 0, &["the configuration was reloaded"])?;
        deployment.carry_out(&printed)?;
        until_has(deployment, "eu-west", "10.0.2.1", &keys)?;
        deployment.run("meridian config renew us-east")?;
        deployment.until_says(log, 0, &["certificates renewed"])?;
        ensure!(!deployment.run(log)?.contains("at the next start"), "the log asks for a restart");
        Ok(())
    });
}

#[test]
fn gateway_counts_as_started_while_its_nodes_are_down_or_in_no_cluster() {
    with_deployment(5, |deployment| {
        let printed = deployment.run(guide("meridian config new us-east")?)?;
        until_gateway_is_ready(deployment, "gateway-1")?;
        let nodes = printed.lines().filter(|line| line.contains("meridian node --config meridian/eu-west"));
        deployment.carry_out(&nodes.collect::<Vec<_>>().join("\n"))?;
        until_gateway_is_ready(deployment, "gateway-2")
    });
}

/// Starts a gateway of eu-west as systemd does, and waits until it says that it is ready.
fn until_gateway_is_ready(deployment: &mut Deployment, name: &str) -> Result<()> {
    let path = deployment.path(name);
    let (manager, mut said) = (UnixDatagram::bind(&path)?, [0; 1_024]);
    manager.set_read_timeout(Some(DEADLINE))?;
    let command = format!("meridian gateway --config meridian/eu-west/{name}/gateway.toml");
    deployment.start(&command, &[("NOTIFY_SOCKET", path)])?;
    loop {
        let length = manager.recv(&mut said).context("the gateway does not say that it is ready")?;
        if String::from_utf8_lossy(&said[..length]).contains("READY=1") {
            return Ok(());
        }
    }
}

/// Returns the command of the guide that begins with these words.
fn guide(words: &str) -> Result<&'static str> {
    GUIDE
        .lines()
        .map(str::trim)
        .find(|line| line.starts_with(words))
        .with_context(|| format!("the guide lacks {words}"))
}

/// Writes keys at a node that has all slots. Each is its own value.
fn fill(deployment: &Deployment, region: &str, host: &str) -> Result<Vec<String>> {
    let keys: Vec<_> = (0..300).map(|number| format!("key:{number}")).collect();
    until("the node takes writes", || {
        let mut connection = deployment.connect(region, host)?;
        Ok(Some(keys.iter().try_for_each(|key| connection.set::<_, _, ()>(key, key))?))
    })?;
    Ok(keys)
}

fn until_has(deployment: &Deployment, region: &str, host: &str, keys: &[String]) -> Result<()> {
    until(&format!("{region} has all keys"), || has(&mut deployment.connect(region, host)?, keys).map(Some))
}

fn until_cluster_has(deployment: &Deployment, host: &str, keys: &[String]) -> Result<()> {
    let client = ClusterClient::new([deployment.url("eu-west", host)?])?;
    until("eu-west has all keys", || has(&mut client.get_connection()?, keys).map(Some))
}

fn has(connection: &mut impl Commands, keys: &[String]) -> Result<()> {
    for key in keys {
        ensure!(connection.get::<_, Option<String>>(key)?.as_ref() == Some(key), "{key} is missing");
    }
    Ok(())
}

/// A client of eu-west that writes new keys.
struct Writer {
    nodes: Vec<redis::Client>,
    /// The keys that were acknowledged, and that a replica had.
    confirmed: Mutex<Vec<String>>,
}

impl Writer {
    fn new(deployment: &Deployment) -> Result<Self> {
        let node = |host| Ok(redis::Client::open(deployment.url("eu-west", &format!("10.0.2.{host}"))?)?);
        Ok(Self { nodes: (1..=6).map(node).collect::<Result<_>>()?, confirmed: Mutex::default() })
    }

    /// Offers the next key to each node, until one confirms it.
    fn write(&self) -> Result<()> {
        let key = format!("key:{}", self.count());
        let confirms = |node: &redis::Client| -> Result<bool> {
            let mut connection = node.get_connection()?;
            connection.set_read_timeout(Some(DEADLINE))?;
            connection.set::<_, _, ()>(&key, &key)?;
            Ok(redis::cmd("WAIT").arg(1).arg(1_000).query::<u32>(&mut connection)? >= 1)
        };
        if self.nodes.iter().any(|node| confirms(node).unwrap_or(false)) {
            self.confirmed.lock().expect("no holder panics").push(key);
        }
        Ok(())
    }

    fn count(&self) -> usize {
        self.confirmed.lock().expect("no holder panics").len()
    }

    fn until_more(&self) -> Result<()> {
        let before = self.count();
        until("more writes are confirmed", || Ok((self.count() > before + 50).then_some(())))
    }
}
