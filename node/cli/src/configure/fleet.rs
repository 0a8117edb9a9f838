//! The layout of regions for `meridian config new`: which process runs on which host, and on which ports.
//!
//! A process is given one port: a node's port for clients, or a gateway's port for links. Its other ports are a fixed
//! distance above. So several processes can share a host without anyone counting ports, and a single node gets the
//! default ports.

use std::{collections::BTreeMap, str::FromStr};

use clap::Args;
use clock::RegionId;
use config::{Listen, PeerAddress, RegionName};
use serde::{Deserialize, Serialize};

/// The distance from the port of a process to its bus port, by the convention of Redis.
const BUS: u16 = config::Cluster::PORT_OFFSET;
/// The distance to the port of metrics, health and status.
const ADMIN: u16 = config::Node::ADMIN_PORT - config::Node::PORT;
/// The distance from a node's port to the port for links: that of the gateway inside the node, or of the one that runs
/// on the same host.
const LINKS: u16 = 1_000;
/// The distances to a node's port for clients over TLS. A region takes the first with which no address is used twice.
const TLS: std::ops::Range<u16> = 2_000..2_100;
/// The distances from a port for clients of a cluster to its proxy port, chosen in the same way.
const PROXY: std::ops::Range<u16> = 100..200;

/// The share of a machine's memory that its nodes get together. A node may exceed its limit by a tenth, and a gateway
/// and the system need the rest.
const MEMORY_PERCENT: usize = 75;

/// All regions, as saved in a file for the next run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Fleet {
    /// The zones of hosts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    zones: BTreeMap<String, String>,
    /// The regions, in the order of their numbers.
    #[serde(rename = "region", default)]
    pub(super) regions: Vec<Region>,
}

/// A region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Region {
    pub(super) name: RegionName,
    pub(super) id: u8,
    /// The addresses where clients connect.
    pub(super) nodes: Vec<PeerAddress>,
    /// The addresses where links arrive.
    pub(super) gateways: Vec<PeerAddress>,
    /// The numbers of nodes that were replaced. No other node gets them, or their folders.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaced: Vec<usize>,
    /// The distance to the TLS ports. A region from before 0.3.0 has none, and no file of users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tls_offset: Option<u16>,
    /// The distance to the proxy ports. A single node has none, nor has a cluster from before 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    proxy_offset: Option<u16>,
}

/// The zones of new hosts.
#[derive(Debug, Args)]
pub(super) struct ZoneArgs {
    /// A zone with its hosts; repeat it for each zone. The copies of a shard are placed in different zones
    #[arg(long, value_name = "ZONE=HOST,…", value_parser = zone)]
    zone: Vec<(String, String)>,
}

fn zone(text: &str) -> Result<(String, String), &'static str> {
    let (zone, hosts) = text.split_once('=').ok_or("write ZONE=HOST,HOST,… such as eu-west-1a=10.0.2.1,10.0.2.4")?;
    let is_name = config::Node::is_name(zone);
    is_name.then(|| (zone.to_owned(), hosts.to_owned())).ok_or("a zone has 1 to 63 letters, digits and -_.")
}

/// What the replacement of a node has changed. The new node is the last of its region.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Replacement {
    /// The region afterwards.
    pub(super) region: Region,
    pub(super) old: PeerAddress,
    /// The index and the former address of a gateway that has moved with the node.
    pub(super) gateway: Option<(usize, PeerAddress)>,
}

/// A region as given on the command line: `NAME=HOST[:PORT],...`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Wanted {
    pub(super) name: RegionName,
    hosts: Vec<String>,
}

/// Why regions cannot be laid out.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FleetError {
    #[error("write a region as NAME=HOST,HOST,… such as us-east=10.0.1.1,10.0.1.2,10.0.1.3")]
    Syntax,
    #[error("{0} is not a host, with or without a port")]
    Host(String),
    #[error("there is a region {0} already; its files stay as they are")]
    Exists(RegionName),
    #[error("the largest possible number of regions exists already")]
    Full,
    #[error("region {0} is not among the new regions")]
    Unknown(RegionName),
    #[error("{0} is a single node with its gateway inside: only a cluster has separate gateways")]
    GatewayInside(RegionName),
    #[error("there are no files of region {0}: see --dir")]
    NoRegion(RegionName),
    #[error("there are no files of a node at {0}: see --dir")]
    NoNode(PeerAddress),
    #[error("{0} is a single node, which cannot become a cluster: add a cluster as a new region, then remove this one")]
    NoCluster(RegionName),
    #[error("two processes would listen at {0}: give them other ports, such as {1}")]
    Taken(PeerAddress, String),
    #[error("the port of {0} is too high: its other ports are up to {BUS} above it")]
    TooHigh(PeerAddress),
}

impl FromStr for Wanted {
    type Err = FleetError;

    fn from_str(text: &str) -> Result<Self, FleetError> {
        let (name, hosts) = text.split_once('=').ok_or(FleetError::Syntax)?;
        let name = name.parse().map_err(|_| FleetError::Syntax)?;
        let hosts: Vec<_> = hosts.split(',').map(|host| host.trim().to_owned()).collect();
        if hosts.iter().any(String::is_empty) { Err(FleetError::Syntax) } else { Ok(Self { name, hosts }) }
    }
}

impl Wanted {
    /// Returns the addresses of the processes on its hosts. Those without a port get `port`.
    fn places(&self, port: u16) -> Result<Vec<PeerAddress>, FleetError> {
        self.hosts.iter().map(|host| place(host, port)).collect()
    }
}

/// Returns the address of a process on a host, with `port` unless the text has one.
fn place(host: &str, port: u16) -> Result<PeerAddress, FleetError> {
    let is_ipv6 = host.parse::<std::net::Ipv6Addr>().is_ok();
    let with_port = if is_ipv6 { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    host.parse().or_else(|_| with_port.parse()).map_err(|_| FleetError::Host(host.to_owned()))
}

impl Region {
    /// Returns whether its nodes are a cluster. Otherwise it is a single node with its gateway inside.
    pub(super) const fn is_cluster(&self) -> bool {
        self.nodes.len() > 1
    }

    /// Returns whether its nodes have a TLS port and a file of users.
    pub(super) const fn has_tls(&self) -> bool {
        self.tls_offset.is_some()
    }

    /// Returns the address of a node for clients over TLS, if there is one.
    pub(super) fn tls(&self, node: &PeerAddress) -> Option<PeerAddress> {
        Some(port_of(node, self.tls_offset?))
    }

    /// Returns the proxy port that goes with a node's address for clients, plain or over TLS, if there is one.
    pub(super) fn proxy(&self, address: &PeerAddress) -> Option<PeerAddress> {
        Some(port_of(address, self.proxy_offset?))
    }

    /// Returns the numbers of its nodes, in their order.
    pub(super) fn numbers(&self) -> impl Iterator<Item = usize> {
        (1..).filter(|number| !self.replaced.contains(number)).take(self.nodes.len())
    }
}

impl Fleet {
    /// Notes the zones of hosts.
    pub(super) fn add_zones(&mut self, ZoneArgs { zone }: &ZoneArgs) {
        for (zone, hosts) in zone {
            self.zones.extend(hosts.split(',').map(|host| (host.trim().to_owned(), zone.clone())));
        }
    }

    /// Returns the zone of a process.
    pub(super) fn zone(&self, process: &PeerAddress) -> Option<&String> {
        self.zones.get(process.host())
    }

    /// Adds regions. `gateways` names the hosts of the gateways of clusters. If it does not name a cluster, its
    /// gateways run on the hosts of its first two nodes, so that the links survive the loss of either. Returns how many
    /// regions there were before.
    ///
    /// # Errors
    /// [`FleetError`]; nothing has changed then.
    pub(super) fn add(&mut self, wanted: &[Wanted], gateways: &[Wanted]) -> Result<usize, FleetError> {
        let (before, mut next) = (self.regions.len(), self.clone());
        if let Some(stray) = gateways.iter().find(|gateway| !wanted.iter().any(|region| region.name == gateway.name)) {
            return Err(FleetError::Unknown(stray.name.clone()));
        }
        for region in wanted {
            if next.regions.iter().any(|known| known.name == region.name) {
                return Err(FleetError::Exists(region.name.clone()));
            }
            // A number is never reused for another region.
            let id = next.regions.iter().map(|region| region.id).max().unwrap_or(0) + 1;
            RegionId::new(id).map_err(|_| FleetError::Full)?;
            let nodes = region.places(config::Node::PORT)?;
            let own = gateways.iter().find(|gateway| gateway.name == region.name);
            let gateways = match own {
                Some(_) if nodes.len() == 1 => return Err(FleetError::GatewayInside(region.name.clone())),
                Some(own) => own.places(config::Node::PORT + LINKS)?,
                None => nodes.iter().take(2).map(|node| above(node, LINKS)).collect::<Result<_, _>>()?,
            };
            next.regions.push(Region {
                name: region.name.clone(),
                id,
                nodes,
                gateways,
                replaced: Vec::new(),
                tls_offset: None,
                proxy_offset: None,
            });
        }
        for index in before..next.regions.len() {
            next.fit(TLS, |fleet| &mut fleet.regions[index].tls_offset);
            if next.regions[index].is_cluster() {
                next.fit(PROXY, |fleet| &mut fleet.regions[index].proxy_offset);
            }
        }
        next.check()?;
        *self = next;
        Ok(before)
    }

    /// Adds nodes at the end of a cluster. Returns the region afterwards.
    ///
    /// # Errors
    /// [`FleetError`]; nothing has changed then.
    pub(super) fn add_nodes(&mut self, wanted: &Wanted) -> Result<Region, FleetError> {
        let mut region = self.region(&wanted.name)?.clone();
        if !region.is_cluster() {
            return Err(FleetError::NoCluster(region.name));
        }
        region.nodes.extend(wanted.places(config::Node::PORT)?);
        self.update(&region)?;
        Ok(region)
    }

    /// Replaces the node at one host with a node at another. A gateway moves along if no node stays on its host.
    ///
    /// # Errors
    /// [`FleetError`]; nothing has changed then.
    pub(super) fn replace_node(&mut self, old: &str, new: &str) -> Result<Replacement, FleetError> {
        let (old, new) = (place(old, config::Node::PORT)?, place(new, config::Node::PORT)?);
        let found = self.regions.iter().find_map(|region| {
            let (index, number) = region.numbers().enumerate().find(|(index, _)| region.nodes[*index] == old)?;
            Some((region.clone(), index, number))
        });
        let (mut region, index, number) = found.ok_or_else(|| FleetError::NoNode(old.clone()))?;
        let beside = above(&new, LINKS)?;
        region.replaced.push(number);
        region.nodes.remove(index);
        region.nodes.push(new);
        let is_given_up = !region.is_cluster() || region.nodes.iter().all(|node| node.host() != old.host());
        let moves = |gateway: &PeerAddress| is_given_up && gateway.host() == old.host() && *gateway != beside;
        let gateway = region.gateways.iter().position(moves);
        let gateway = gateway.map(|index| (index, std::mem::replace(&mut region.gateways[index], beside)));
        self.update(&region)?;
        Ok(Replacement { region, old, gateway })
    }

    /// Returns the region of this name.
    ///
    /// # Errors
    /// [`FleetError::NoRegion`]
    pub(super) fn region(&self, name: &RegionName) -> Result<&Region, FleetError> {
        self.regions.iter().find(|region| region.name == *name).ok_or_else(|| FleetError::NoRegion(name.clone()))
    }

    /// Returns the nodes of all regions on the machine of this one, which is among them.
    pub(super) fn on_machine_of<'a>(&'a self, node: &'a PeerAddress) -> impl Iterator<Item = &'a PeerAddress> {
        let is_local =
            |host: &str| host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let nodes = self.regions.iter().flat_map(|region| &region.nodes);
        nodes.filter(move |other| other.host() == node.host() || is_local(other.host()) && is_local(node.host()))
    }

    /// Returns the percentage of its machine's memory that a node gets.
    pub(super) fn memory_percent(&self, node: &PeerAddress) -> usize {
        (MEMORY_PERCENT / self.on_machine_of(node).count().max(1)).max(1)
    }

    /// Sets a distance to the first of these with which no address is used twice, or to the last.
    fn fit(&mut self, offsets: std::ops::Range<u16>, field: impl Fn(&mut Self) -> &mut Option<u16>) {
        _ = offsets.into_iter().any(|offset| {
            *field(self) = Some(offset);
            self.check().is_ok()
        });
    }

    /// Takes a changed region, unless processes would then share an address.
    fn update(&mut self, changed: &Region) -> Result<(), FleetError> {
        let regions = self.regions.iter().map(|region| if region.name == changed.name { changed } else { region });
        let next = Self { regions: regions.cloned().collect(), zones: self.zones.clone() };
        next.check()?;
        *self = next;
        Ok(())
    }

    /// Checks that no two processes share an address.
    fn check(&self) -> Result<(), FleetError> {
        let mut taken = BTreeMap::new();
        for region in &self.regions {
            let processes = region.nodes.iter().chain(region.gateways.iter().filter(|_| region.is_cluster()));
            let inside = region.gateways.iter().filter(|_| !region.is_cluster()).cloned().map(Ok);
            let all = processes.flat_map(|process| [0, ADMIN, BUS].map(|offset| above(process, offset))).chain(inside);
            let (tls, proxy) = (region.tls_offset, region.proxy_offset);
            let offsets = [tls, proxy, tls.zip(proxy).map(|(tls, proxy)| tls + proxy)].into_iter().flatten();
            let further = offsets.flat_map(|offset| region.nodes.iter().map(move |node| above(node, offset)));
            for address in all.chain(further) {
                let address = address?;
                if taken.insert(address.clone(), ()).is_some() {
                    let other = format!("{}:{}", address.host(), address.port().saturating_add(10));
                    return Err(FleetError::Taken(address, other));
                }
            }
        }
        Ok(())
    }

    /// Returns all regions except this one.
    pub(super) fn others<'a>(&'a self, region: &'a Region) -> impl Iterator<Item = &'a Region> {
        self.regions.iter().filter(move |other| other.name != region.name)
    }
}

/// Returns the address on the same host with a port `offset` above.
fn above(process: &PeerAddress, offset: u16) -> Result<PeerAddress, FleetError> {
    let port = process.port().checked_add(offset).ok_or_else(|| FleetError::TooHigh(process.clone()))?;
    PeerAddress::new(process.host().to_owned(), port).ok_or_else(|| FleetError::TooHigh(process.clone()))
}

/// Returns an address of a process whose ports have been checked.
fn port_of(process: &PeerAddress, offset: u16) -> PeerAddress {
    above(process, offset).unwrap_or_else(|_| process.clone())
}

/// Returns the bus address of a process.
pub(super) fn bus(process: &PeerAddress) -> PeerAddress {
    port_of(process, BUS)
}

/// Returns the address of a process for metrics, health and status.
pub(super) fn admin(process: &PeerAddress) -> PeerAddress {
    port_of(process, ADMIN)
}

/// Returns where to listen so that others reach this address. A loopback address is used as it is. For any other, the
/// process listens at all addresses of the machine, since a host may know itself by another address than others do.
pub(super) fn listen(address: &PeerAddress) -> Listen {
    let ip = address.host().parse::<std::net::IpAddr>().ok();
    let all = if ip.is_some_and(|ip| ip.is_ipv6()) { "::" } else { "0.0.0.0" };
    let ip = ip.filter(std::net::IpAddr::is_loopback).unwrap_or_else(|| all.parse().expect("it is an address"));
    Listen::At((ip, address.port()).into())
}

#[cfg(test)]
mod tests {
    use super::{Fleet, FleetError, Wanted, admin, bus, listen};

    fn add(fleet: &mut Fleet, regions: &[&str], gateways: &[&str]) -> Result<usize, FleetError> {
        let wanted = |texts: &[&str]| texts.iter().map(|text| text.parse()).collect::<Result<Vec<Wanted>, _>>();
        fleet.add(&wanted(regions)?, &wanted(gateways)?)
    }

    fn texts(addresses: &[config::PeerAddress]) -> Vec<String> {
        addresses.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_single_node_gets_the_default_ports_and_a_cluster_two_gateways() {
        let mut fleet = Fleet::default();
        assert_eq!(add(&mut fleet, &["us-east=10.0.1.1", "eu-west=a.eu,b.eu,c.eu"], &[]), Ok(0));
        let [us, eu] = &fleet.regions[..] else { panic!("there are two regions") };
        assert_eq!(
            (us.id, texts(&us.nodes), texts(&us.gateways)),
            (1, vec!["10.0.1.1:6379".to_owned()], vec!["10.0.1.1:7379".to_owned()])
        );
        assert_eq!((admin(&us.nodes[0]).port(), bus(&us.nodes[0]).port()), (config::Node::ADMIN_PORT, 16_379));
        assert_eq!((eu.id, texts(&eu.gateways)), (2, vec!["a.eu:7379".to_owned(), "b.eu:7379".to_owned()]));
        assert_eq!(add(&mut fleet, &["ap-south=::1"], &[]), Ok(2));
        assert_eq!((fleet.regions[2].id, fleet.regions[2].nodes[0].to_string()), (3, "[::1]:6379".to_owned()));
        assert_eq!(fleet.others(&fleet.regions[0]).count(), 2);
    }

    #[test]
    fn invalid_regions_are_refused_and_change_nothing() {
        let mut fleet = Fleet::default();
        add(&mut fleet, &["us-east=10.0.1.1"], &[]).unwrap();
        let before = fleet.clone();
        let name = |name: &str| name.parse().unwrap();
        for (regions, gateways, error) in [
            (&["eu-west"][..], &[][..], FleetError::Syntax),
            (&["eu-west=a,,b"], &[], FleetError::Syntax),
            (&["eu-west=a b"], &[], FleetError::Host("a b".to_owned())),
            (&["us-east=10.0.1.2"], &[], FleetError::Exists(name("us-east"))),
            (&["eu-west=a"], &["ap-south=b"], FleetError::Unknown(name("ap-south"))),
            (&["eu-west=a"], &["eu-west=b"], FleetError::GatewayInside(name("eu-west"))),
            (&["eu-west=a,a"], &[], FleetError::Taken("a:6379".parse().unwrap(), "a:6389".to_owned())),
            (&["eu-west=a:60000"], &[], FleetError::TooHigh("a:60000".parse().unwrap())),
        ] {
            assert_eq!(add(&mut fleet, regions, gateways), Err(error));
            assert_eq!(fleet, before);
        }
    }

    #[test]
    fn a_new_node_gets_a_new_number_and_the_gateway_of_a_host_that_is_given_up() {
        let mut fleet = Fleet::default();
        add(&mut fleet, &["eu-west=a,b,c", "us-east=u"], &[]).unwrap();
        let moved = fleet.replace_node("a", "d").unwrap();
        assert_eq!(moved.gateway, Some((0, "a:7379".parse().unwrap())));
        assert_eq!(texts(&moved.region.gateways), ["d:7379", "b:7379"]);
        assert_eq!(fleet.replace_node("b", "b").unwrap().gateway, None);
        let region = fleet.add_nodes(&"eu-west=e".parse().unwrap()).unwrap();
        assert_eq!(texts(&region.nodes), ["c:6379", "d:6379", "b:6379", "e:6379"]);
        assert_eq!(region.numbers().collect::<Vec<_>>(), [3, 4, 5, 6]);
        assert_eq!(texts(&fleet.replace_node("u", "u:6389").unwrap().region.gateways), ["u:7389"]);

        let before = fleet.clone();
        assert!(matches!(fleet.replace_node("a", "f"), Err(FleetError::NoNode(_))));
        assert!(matches!(fleet.replace_node("c", "d"), Err(FleetError::Taken(..))));
        assert!(matches!(fleet.add_nodes(&"us-east=v".parse().unwrap()), Err(FleetError::NoCluster(_))));
        assert!(matches!(fleet.add_nodes(&"ap-south=v".parse().unwrap()), Err(FleetError::NoRegion(_))));
        assert_eq!(fleet, before);
    }

    #[test]
    fn only_loopback_addresses_are_listened_at_as_given() {
        for (address, expected) in [
            ("127.0.0.2:7001", "127.0.0.2:7001"),
            ("10.0.0.1:7001", "0.0.0.0:7001"),
            ("node.example:1", "0.0.0.0:1"),
            ("[fd00::1]:1", "[::]:1"),
        ] {
            assert_eq!(listen(&address.parse().unwrap()).to_string(), expected);
        }
    }
}
