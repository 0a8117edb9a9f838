//! The content of the configuration files of a region's processes.
//!
//! A file contains what a deployment decides, and leaves the rest at its defaults. Each process has its own folder with
//! exactly the files that it needs. Paths are relative, so the folder works where it was written and where it is copied
//! to. Each text is checked in the same way as the process itself checks it.

use std::fmt::Write as _;

use config::{GatewayConfig, NodeConfig, PeerAddress, Report};

use super::fleet::{Fleet, Region, admin, bus, listen};

/// The configuration file of a node, in its folder.
pub(super) const NODE: &str = "node.toml";
/// The configuration file of a gateway, in its folder.
pub(super) const GATEWAY: &str = "gateway.toml";
/// The file with the password of clients.
pub(super) const PASSWORD: &str = "password";
/// The files for links to other regions: the certificate, its key, and the authorities.
pub(super) const LINKS: [&str; 3] = ["links.pem", "links.key", "regions.pem"];
/// The files for the bus, in the same order.
pub(super) const BUS: [&str; 3] = ["bus.pem", "bus.key", "nodes.pem"];

/// Returns the text of a node's configuration file.
///
/// # Errors
/// A [`Report`], if the node would refuse the text.
pub(super) fn node(fleet: &Fleet, region: &Region, node: &PeerAddress) -> Result<String, Report> {
    let Region { name, id, .. } = region;
    let mut text = format!(
        "# A node of the region {name}. All keys, with defaults and reasons: reference.toml in the documentation.

[region]
name = \"{name}\"
id = {id}

[node]
listen = \"{}\"
# Metrics, health and status, open to everyone who can reach this port.
admin = \"{}\"
dir = \"state\"

[memory]
# The memory limit of the process. Set it to what the machine or the container can spare, or to a percentage of it.
#maxmemory = \"4GiB\"
maxmemory_policy = \"allkeys-s3fifo\"

[auth]
requirepass_file = \"{PASSWORD}\"
protected_mode = true
",
        listen(node),
        listen(&admin(node)),
    );
    if region.is_cluster() {
        let others = region.nodes.iter().filter(|other| *other != node).map(|other| quoted(&bus(other)));
        section(
            &mut text,
            "cluster",
            &[
                ("listen", format!("\"{}\"", listen(&bus(node)))),
                ("announce", format!("\"{}\"", node.host())),
                ("seeds", list(others)),
            ],
            BUS,
        );
    } else if let (Some(address), false) = (region.gateways.first(), fleet.regions.len() == 1) {
        let keys = [("listen", format!("\"{}\"", listen(address))), ("idle_heartbeat", "\"500ms\"".to_owned())];
        section(&mut text, "gateway", &keys, LINKS);
    }
    peers(&mut text, fleet, region, !region.is_cluster());
    NodeConfig::parse(NODE, &text)?;
    Ok(text)
}

/// Returns the text of a gateway's configuration file. `number` is its number in the region, from 1.
///
/// # Errors
/// A [`Report`], if the gateway would refuse the text.
pub(super) fn gateway(fleet: &Fleet, region: &Region, number: usize, gateway: &PeerAddress) -> Result<String, Report> {
    let Region { name, id, nodes, .. } = region;
    let mut text = format!(
        "# A gateway of the region {name}: it connects the nodes to the other regions, and stores no keys.

[region]
name = \"{name}\"
id = {id}
"
    );
    let (address, nodes) = (listen(gateway), list(nodes.iter().map(|node| quoted(&bus(node)))));
    section(
        &mut text,
        "gateway",
        &[("name", format!("\"gateway-{number}\"")), ("listen", format!("\"{address}\""))],
        LINKS,
    );
    let own = [
        ("listen", format!("\"{}\"", listen(&bus(gateway)))),
        ("announce", format!("\"{}\"", gateway.host())),
        ("seeds", nodes),
    ];
    section(&mut text, "cluster", &own, BUS);
    let _ = write!(text, "\n[admin]\nlisten = \"{}\"\n", listen(&admin(gateway)));
    peers(&mut text, fleet, region, true);
    GatewayConfig::parse(GATEWAY, &text)?;
    Ok(text)
}

/// Returns the list of processes that Prometheus scrapes, for its file-based discovery.
pub(super) fn targets(fleet: &Fleet) -> String {
    let mut text = "# Written by `meridian config new`, which rewrites it each time a region is added.\n".to_owned();
    for region in &fleet.regions {
        let gateways = region.gateways.iter().filter(|_| region.is_cluster());
        let targets = list(region.nodes.iter().chain(gateways).map(|process| quoted(&admin(process))));
        // Writing to a string cannot fail.
        let _ = write!(text, "- targets: {targets}\n  labels: {{ region: {} }}\n", region.name);
    }
    text
}

/// The configuration of a Prometheus that watches these processes with the included alert rules.
pub(super) const PROMETHEUS: &str = "\
global:
  scrape_interval: 5s
  scrape_timeout: 2s
  evaluation_interval: 5s

rule_files:
  - meridian.rules.yml

scrape_configs:
  - job_name: meridian
    file_sd_configs:
      - files: [targets.yml]
";

/// Adds a section with these keys and the files of its certificate.
fn section(text: &mut String, name: &str, keys: &[(&str, String)], [cert, key, ca]: [&str; 3]) {
    // Writing to a string cannot fail.
    let _ = write!(text, "\n[{name}]\n");
    keys.iter().for_each(|(key, value)| _ = writeln!(text, "{key} = {value}"));
    let _ = write!(text, "cert = \"{cert}\"\nkey = \"{key}\"\nca = \"{ca}\"\n");
}

/// Adds the other regions, with the addresses of their gateways if this process dials them.
fn peers(text: &mut String, fleet: &Fleet, region: &Region, dials: bool) {
    for other in fleet.others(region) {
        // Writing to a string cannot fail.
        let _ = write!(text, "\n[[peer]]\nregion = \"{}\"\nid = {}\n", other.name, other.id);
        if dials {
            let _ = writeln!(text, "addr = {}", list(other.gateways.iter().map(quoted)));
        }
    }
}

fn quoted(address: &PeerAddress) -> String {
    format!("\"{address}\"")
}

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use config::{GatewayConfig, NodeConfig};

    use super::{Fleet, GATEWAY, NODE, gateway, node, targets};

    fn fleet(regions: &[&str]) -> Fleet {
        let mut fleet = Fleet::default();
        let wanted: Vec<_> = regions.iter().map(|text| text.parse().unwrap()).collect();
        fleet.add(&wanted, &[]).unwrap();
        fleet
    }

    #[test]
    fn the_files_of_two_regions_name_each_other() {
        let fleet = fleet(&["us-east=10.0.1.1", "eu-west=a.eu,b.eu,c.eu"]);
        let [us, eu] = &fleet.regions[..] else { panic!("there are two regions") };
        let alone = NodeConfig::parse(NODE, &node(&fleet, us, &us.nodes[0]).unwrap()).unwrap();
        assert_eq!(alone.gateway.listen.to_string(), "0.0.0.0:7379");
        assert!(alone.auth.protected_mode && alone.open_to_all().is_none());
        let addrs: Vec<_> = alone.peers[0].addr.iter().map(ToString::to_string).collect();
        assert_eq!(addrs, ["a.eu:7379", "b.eu:7379"]);
        let member = NodeConfig::parse(NODE, &node(&fleet, eu, &eu.nodes[1]).unwrap()).unwrap();
        assert_eq!((member.cluster.seeds.len(), member.peers[0].addr.is_empty()), (2, true));
        let door = GatewayConfig::parse(GATEWAY, &gateway(&fleet, eu, 2, &eu.gateways[1]).unwrap()).unwrap();
        assert_eq!((door.gateway.name.to_string(), door.cluster.seeds.len()), ("gateway-2".to_owned(), 3));
        assert_eq!(door.peers[0].addr.single().unwrap().to_string(), "10.0.1.1:7379");
        assert!(targets(&fleet).contains("\"b.eu:10379\"]\n  labels: { region: eu-west }"), "{}", targets(&fleet));
    }

    #[test]
    fn a_single_region_has_no_gateway() {
        let fleet = fleet(&["us-east=10.0.1.1"]);
        let config =
            NodeConfig::parse(NODE, &node(&fleet, &fleet.regions[0], &fleet.regions[0].nodes[0]).unwrap()).unwrap();
        assert!(!config.gateway.listen.is_on() && config.peers.is_empty());
    }
}
