//! Gateway processes next to a real cluster: nodes and gateways stay connected to each other when one of them dies,
//! hangs or returns. The gateways here have a peer region that does not exist; other tests cover the streams through
//! them.

use std::{fs, net::SocketAddr, process::Command};

use anyhow::{Context, Result, ensure};
use meridian_tests::{ChildProcess, Frozen, Lab, Node, kill, meridian, read_json, until, with_lab};
use serde_json::Value;
use sim_wan::free_address;

/// The name of the gateway that the lab starts itself.
const LABS: &str = "gateway-1";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn nodes_know_only_the_gateways_that_are_running() {
    with_lab(&["--regions=us-east", "--primaries=2", "--replicas=0"], |lab| {
        let [mut one, two] = [Gateway::start(lab, "one")?, Gateway::start(lab, "two")?];
        one.until_attached_to(2)?;
        two.until_attached_to(2)?;
        until_known(lab, &[LABS, "one", "two"])?;

        // A gateway that hangs is removed from the list, and returns when it continues.
        let frozen = Frozen::freeze(two.process.pid())?;
        until_known(lab, &[LABS, "one"])?;
        drop(frozen);
        until_known(lab, &[LABS, "one", "two"])?;

        // A gateway that is killed is removed from the list, and is accepted again as a new process.
        kill(two.process.pid())?;
        until_known(lab, &[LABS, "one"])?;
        drop(two);
        let two = Gateway::start(lab, "two")?;
        until_known(lab, &[LABS, "one", "two"])?;
        two.until_attached_to(2)?;

        // A node that has restarted learns of both gateways.
        let last = lab.regions[0].nodes.len() - 1;
        kill(lab.regions[0].nodes[last].pid)?;
        one.until_attached_to(1)?;
        lab.regions[0].nodes[last].restart()?;
        one.until_attached_to(2)?;
        until_known(lab, &[LABS, "one", "two"])?;

        // A gateway that is told to end does so in order.
        meridian_tests::terminate(one.process.pid())?;
        ensure!(one.process.until_ended()?.success(), "the gateway ended with an error");
        until_known(lab, &[LABS, "two"])
    });
}

#[test]
fn a_second_gateway_with_the_same_name_is_refused_and_reports_it() {
    with_lab(&["--regions=us-east", "--primaries=2", "--replicas=0"], |lab| {
        let first = Gateway::start(lab, "same")?;
        first.until_attached_to(2)?;
        let second = Gateway::start_as(lab, "second", "same")?;
        until("the second gateway reports why it is refused", || {
            Ok(second.status()?.to_string().contains("another gateway with that name").then_some(()))
        })?;
        let Gateway { admin, .. } = &second;
        ensure!(
            read_json::<Value>(&format!("http://{admin}/health/ready")).is_err(),
            "a refused gateway reports that it is ready"
        );
        first.until_attached_to(2)?;
        drop(first);
        second.until_attached_to(2)
    });
}

#[test]
fn a_gateway_with_an_invalid_configuration_does_not_start() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("gateway.toml");
    fs::write(&file, "[region]\nname = \"us-east\"\n[gateway]\nname = \"One\"\n")?;
    let output = Command::new(meridian()?).args(["gateway", "--config"]).arg(&file).output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(2), "{}: {said}", output.status);
    ensure!(said.contains("not a gateway's name"), "{said}");
    Ok(())
}

/// A gateway next to the first region of a lab.
struct Gateway {
    admin: SocketAddr,
    process: ChildProcess,
}

impl Gateway {
    fn start(lab: &Lab, name: &str) -> Result<Self> {
        Self::start_as(lab, name, name)
    }

    /// Starts a gateway whose files have another name than the gateway itself.
    fn start_as(lab: &Lab, file_name: &str, name: &str) -> Result<Self> {
        let (region, dir) = (&lab.regions[0], lab.dir.path());
        let node: toml::Table = fs::read_to_string(dir.join(format!("{}.toml", region.nodes[0].name)))?.parse()?;
        let seed = node["cluster"]["listen"].as_str().context("a node has no bus")?.to_owned();
        let [bus, admin, unused] = [free_address()?, free_address()?, free_address()?];
        let files = format!("cert = \"certs/{0}.pem\"\nkey = \"certs/{0}.key\"\nca = \"certs/ca.pem\"\n", region.name);
        let config = format!(
            "region = {{ name = \"{}\", id = {} }}\n\
             [gateway]\nname = \"{name}\"\n{files}\
             [cluster]\nlisten = \"{bus}\"\nseeds = [\"{seed}\"]\n{files}\
             [admin]\nlisten = \"{admin}\"\n\
             [[peer]]\nregion = \"elsewhere\"\nid = 9\naddr = \"{unused}\"\n",
            region.name, region.id
        );
        let file = dir.join(format!("gateway-{file_name}.toml"));
        fs::write(&file, config)?;
        let mut command = Command::new(meridian()?);
        command.args(["gateway", "--until-stdin-closes", "--config"]).arg(&file);
        let process = ChildProcess::start(&mut command, &file.with_extension("log"))?;
        Ok(Self { admin, process })
    }

    fn status(&self) -> Result<Value> {
        read_json(&format!("http://{}/status", self.admin))
    }

    fn until_attached_to(&self, count: usize) -> Result<()> {
        until(&format!("a gateway is attached to {count} nodes"), || {
            let status = self.status()?;
            let nodes = status["nodes"].as_array().context("no list of nodes")?;
            let attached = nodes.iter().filter(|node| node["attached"] == true).count();
            ensure!(attached == count, "{status}");
            read_json::<Value>(&format!("http://{}/health/ready", self.admin)).map(|_| Some(()))
        })
    }
}

/// Waits until every running node knows exactly these gateways.
fn until_known(lab: &Lab, names: &[&str]) -> Result<()> {
    let known = |node: &Node| -> Result<Vec<String>> {
        let status: Value = read_json(&format!("http://{}/status", node.admin))?;
        let gateways = status["cluster"]["gateways"].as_array().context("no list of gateways")?;
        Ok(gateways.iter().filter_map(|gateway| gateway["name"].as_str().map(str::to_owned)).collect())
    };
    until(&format!("nodes know {names:?}"), || {
        for node in &lab.regions[0].nodes {
            let known = known(node)?;
            ensure!(known == names, "{} knows {known:?}", node.name);
        }
        Ok(Some(()))
    })
}
