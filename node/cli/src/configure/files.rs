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
/// The file with the password of the user `default`.
pub(super) const PASSWORD: &str = "password";
/// The file of users.
pub(super) const USERS: &str = "users.acl";
/// The certificate that a node shows to clients, and its key.
pub(super) const TLS: [&str; 2] = ["tls.pem", "tls.key"];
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
    let zone = fleet.zone(node).map(|zone| format!("zone = \"{zone}\"\n")).unwrap_or_default();
    let proxy = |address: &PeerAddress| region.proxy(address).map(|proxy| ("proxy", format!("\"{}\"", listen(&proxy))));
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
{zone}
[memory]
# The memory limit of the process: a share of its machine or container, or a size such as \"4GiB\".
maxmemory = \"{}%\"
maxmemory_policy = \"allkeys-s3fifo\"

[auth]
requirepass_file = \"{PASSWORD}\"
protected_mode = true
",
        listen(node),
        listen(&admin(node)),
        fleet.memory_percent(node),
    );
    if let Some(tls) = region.tls(node) {
        let ([cert, key], address) = (TLS, listen(&tls));
        _ = write!(
            text,
            "aclfile = \"{USERS}\"\n\n[tls]\nlisten = \"{address}\"\ncert = \"{cert}\"\nkey = \"{key}\"\n"
        );
        text.extend(proxy(&tls).map(|(key, value)| format!("{key} = {value}\n")));
    }
    if region.is_cluster() {
        let others = region.nodes.iter().filter(|other| *other != node).map(|other| quoted(&bus(other)));
        let keys = [
            ("listen", format!("\"{}\"", listen(&bus(node)))),
            ("announce", format!("\"{}\"", node.host())),
            ("seeds", list(others)),
        ];
        section(&mut text, "cluster", &Vec::from_iter(keys.into_iter().chain(proxy(node))), BUS);
    } else {
        // Also without other regions, so that one can be added while this node runs.
        gateway_inside(&mut text, region);
    }
    peers(&mut text, fleet.others(region), !region.is_cluster());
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
    peers(&mut text, fleet.others(region), true);
    GatewayConfig::parse(GATEWAY, &text)?;
    Ok(text)
}

/// Returns the text of an existing file of `region`, followed by what it lacks for links with the `new` regions.
///
/// # Errors
/// If the file is not TOML, before or after.
pub(super) fn linked(text: &str, region: &Region, new: &[Region]) -> Result<String, toml::de::Error> {
    let (table, mut text) = (toml::from_str::<toml::Table>(text)?, text.to_owned());
    if !region.is_cluster() && !has_gateway(&text) {
        gateway_inside(&mut text, region);
    }
    let known = table.get("peer").and_then(toml::Value::as_array).into_iter().flatten();
    let known: Vec<_> = known.filter_map(|peer| peer.get("region")?.as_str()).collect();
    let dials = has_gateway(&text);
    peers(&mut text, new.iter().filter(|other| !known.contains(&other.name.as_str())), dials);
    toml::from_str::<toml::Table>(&text)?;
    Ok(text)
}

/// Returns whether a file is that of a gateway, or of a node with one inside.
pub(super) fn has_gateway(text: &str) -> bool {
    toml::from_str::<toml::Table>(text).is_ok_and(|table| table.contains_key("gateway"))
}

/// Returns the list of processes that Prometheus scrapes, for its file-based discovery.
pub(super) fn targets(fleet: &Fleet) -> String {
    let mut text = "# Written by `meridian config`, which rewrites it each time regions or nodes change.\n".to_owned();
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

/// Adds the gateway of a single node.
fn gateway_inside(text: &mut String, region: &Region) {
    let Some(address) = region.gateways.first() else { return };
    let keys = [("listen", format!("\"{}\"", listen(address))), ("idle_heartbeat", "\"500ms\"".to_owned())];
    section(text, "gateway", &keys, LINKS);
}

/// Adds the other regions, with the addresses of their gateways if this process dials them.
fn peers<'a>(text: &mut String, others: impl Iterator<Item = &'a Region>, dials: bool) {
    for other in others {
        // Writing to a string cannot fail.
        let _ = write!(text, "\n[[peer]]\nregion = \"{}\"\nid = {}\n", other.name, other.id);
        if dials {
            let _ = writeln!(text, "addr = {}", list(other.gateways.iter().map(quoted)));
        }
    }
}

/// Returns an address as the files have it.
pub(super) fn quoted(address: &PeerAddress) -> String {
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
        let proxies = [member.cluster.proxy, member.tls.proxy, alone.tls.proxy].map(|port| port.to_string());
        assert_eq!(proxies, ["0.0.0.0:6479", "0.0.0.0:8479", "off"]);
        let door = GatewayConfig::parse(GATEWAY, &gateway(&fleet, eu, 2, &eu.gateways[1]).unwrap()).unwrap();
        assert_eq!((door.gateway.name.to_string(), door.cluster.seeds.len()), ("gateway-2".to_owned(), 3));
        assert_eq!(door.peers[0].addr.single().unwrap().to_string(), "10.0.1.1:7379");
        assert!(targets(&fleet).contains("\"b.eu:10379\"]\n  labels: { region: eu-west }"), "{}", targets(&fleet));
    }

    #[test]
    fn port_for_tls_gives_way_to_other_processes_and_older_regions_get_none() {
        let tls = |fleet: &Fleet| {
            let text = node(fleet, &fleet.regions[0], &fleet.regions[0].nodes[0]).unwrap();
            NodeConfig::parse(NODE, &text).unwrap().tls.listen.to_string()
        };
        assert_eq!(tls(&fleet(&["us-east=a"])), "0.0.0.0:8379");
        assert_eq!(tls(&fleet(&["us-east=a:7000,b:7000", "eu-west=c,d,a:9000"])), "0.0.0.0:9001");
        let older = "[[region]]\nname = 'us-east'\nid = 1\nnodes = ['a:6379']\ngateways = ['a:7379']";
        assert_eq!(tls(&toml::from_str(older).unwrap()), "off");
    }

    #[test]
    fn the_nodes_of_a_machine_share_three_quarters_of_its_memory() {
        let fleet = fleet(&["us-east=a", "eu-west=b,b:6389,b:6399", "ap-south=127.0.0.1,127.0.0.2"]);
        let limits = fleet.regions.iter().map(|region| {
            let config = NodeConfig::parse(NODE, &node(&fleet, region, &region.nodes[0]).unwrap()).unwrap();
            config.memory.maxmemory.to_string()
        });
        assert_eq!(limits.collect::<Vec<_>>(), ["75%", "25%", "37%"]);
    }
}
