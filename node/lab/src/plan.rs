//! The plan of a lab: which processes there are, where each listens, and the content of its configuration file.
//!
//! All decisions are made here and nothing is started, so that errors in the options are reported before the first
//! process runs. The files contain what the lab decides, and leave the rest at its defaults. Each can be read, changed
//! and used by hand.
//!
//! ```text
//! DIR/us-east-1.toml     configuration of a node    DIR/wan.toml         configuration of the WAN
//! DIR/us-east-1.cmd      command that starts it     DIR/wan.cmd          command that starts it
//! DIR/us-east-1.log      its log                    DIR/wan.log          its log
//! DIR/us-east-1.state/   its state directory        DIR/certs/           certificates, new in each run
//! DIR/us-east-gw-1.toml  and so on for a gateway    DIR/prometheus.yml   configuration of Prometheus
//!                                                   DIR/rules.yml        its alert rules
//! ```
//! A region is either a cluster with separate gateways, or one node with its gateway inside. The files of a single node
//! are named after its region. A single region has no other region to link with, and then there is no WAN.

use std::{
    collections::HashSet,
    fmt::Display,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use config::RegionName;
use sim_wan::{
    presets,
    topology::{LinkSpec, RouteSpec, Topology},
};

use super::{
    args::LabArgs,
    files::Planner,
    limits,
    ports::{Block, Layout, Wanted},
};

/// The names of the files of the WAN, and of those of Prometheus. No region can have these names.
const WAN: &str = "wan";
pub(super) const PROMETHEUS: &str = "prometheus";

/// The plan of a whole lab.
#[derive(Debug)]
pub(super) struct Plan {
    /// The regions, in the order of their numbers.
    pub(super) regions: Vec<RegionPlan>,
    /// The WAN between the regions; `None` if there is only one.
    pub(super) topology: Option<Topology>,
    /// The Prometheus that watches the lab, if requested.
    pub(super) prometheus: Option<PrometheusPlan>,
    /// The folder of all files.
    pub(super) dir: PathBuf,
    /// The ports.
    pub(super) ports: Block,
}

/// The plan of a region.
#[derive(Clone, Debug)]
pub(super) struct RegionPlan {
    /// Its name.
    pub(super) name: String,
    /// Its number, from 1.
    pub(super) id: u8,
    /// Its nodes: one with the gateway inside, or those of a cluster, the primaries first.
    pub(super) nodes: Vec<NodePlan>,
    /// Its gateways that are processes.
    pub(super) gateways: Vec<GatewayPlan>,
    /// The number of replicas of each primary.
    pub(super) replicas: u16,
}

/// The plan of a node.
#[derive(Clone, Debug)]
pub(super) struct NodePlan {
    /// Its id: the name of its region, and its number there.
    pub(super) id: String,
    /// The name of its files.
    pub(super) name: String,
    /// The address for clients.
    pub(super) redis: SocketAddr,
    /// The address for clients that do not support clusters; only in a cluster of a scenario.
    pub(super) proxy: Option<SocketAddr>,
    /// The address for metrics, health and status.
    pub(super) admin: SocketAddr,
    /// The address for links from other regions; `None` in a cluster.
    pub(super) gateway: Option<SocketAddr>,
    /// The bus address; `None` if it is the only node of its region.
    pub(super) bus: Option<SocketAddr>,
    /// The text of its configuration file.
    pub(super) config: String,
}

/// The plan of a gateway that is a process.
#[derive(Clone, Debug)]
pub(super) struct GatewayPlan {
    /// Its name in this lab, and that of its files.
    pub(super) name: String,
    /// The address for links from other regions.
    pub(super) links: SocketAddr,
    /// The address for metrics, health and status.
    pub(super) admin: SocketAddr,
    /// The text of its configuration file.
    pub(super) config: String,
}

/// The plan of a Prometheus.
#[derive(Clone, Copy, Debug)]
pub(super) struct PrometheusPlan {
    /// Its address.
    pub(super) address: SocketAddr,
    /// How many times faster than normal its rules and its scraping are.
    pub(super) faster: u64,
}

impl RegionPlan {
    /// Returns whether the region is a cluster.
    pub(super) fn is_cluster(&self) -> bool {
        self.nodes.iter().any(|node| node.bus.is_some())
    }
}

/// The number of processes in each region.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    /// The number of nodes; the primaries come first.
    pub(super) nodes: u16,
    /// The number of gateways that are processes.
    pub(super) gateways: u16,
}

impl Shape {
    /// Returns whether the nodes are a cluster. Otherwise there is one node, with its gateway inside.
    pub(super) fn is_cluster(self) -> bool {
        self.nodes > 1
    }

    /// Returns the number of gateways to which other regions connect, inside nodes or not.
    pub(super) fn doors(self) -> u16 {
        if self.is_cluster() { self.gateways } else { self.nodes }
    }
}

/// Options that make no valid lab.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct UsageError(String);

impl UsageError {
    pub(super) fn new(error: impl Display) -> Self {
        Self(error.to_string())
    }
}

impl Plan {
    /// Plans a lab whose files are in `dir`, and reserves its ports.
    ///
    /// # Errors
    /// [`UsageError`] if the options make no valid lab. Nothing is written or started then.
    pub(super) fn new(args: &LabArgs, dir: &Path) -> Result<Self, UsageError> {
        let names = check_names(&args.regions)?;
        for region in args.clock_offset.iter().map(|offset| &offset.region).chain(settings_regions(args)) {
            if !args.regions.contains(region) {
                return Err(UsageError(format!("there is no region {region}; there are {}", names.join(", "))));
            }
        }
        let shape = shape(args)?;
        let regions = u16::try_from(names.len()).expect("limits::REGIONS fits");
        let wanted = Wanted {
            nodes: regions * shape.nodes,
            gateways: regions * shape.doors(),
            routes: regions * (regions - 1) * shape.doors(),
            has_bus: shape.is_cluster(),
            has_proxies: args.scenario.is_some(),
            has_prometheus: args.prometheus.is_some(),
            are_machines: args.inside_namespaces,
        };
        let ports = Block::take(args.port, wanted).map_err(UsageError::new)?;
        let layout = ports.layout();
        let topology = (regions > 1).then(|| topology(&args.wan, &names, shape, layout)).transpose()?;
        let planner = Planner { args, names: &names, shape, layout, topology: topology.as_ref(), dir };
        let regions = (0..regions).map(|index| planner.region(index)).collect::<Result<_, _>>()?;
        let prometheus = args.prometheus.map(|faster| PrometheusPlan { address: layout.prometheus(), faster });
        Ok(Self { regions, topology, prometheus, dir: dir.to_owned(), ports })
    }

    /// Returns all nodes, in the order of their regions.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &NodePlan> {
        self.regions.iter().flat_map(|region| &region.nodes)
    }

    /// Returns all gateways that are processes, in the order of their regions.
    pub(super) fn gateways(&self) -> impl Iterator<Item = &GatewayPlan> {
        self.regions.iter().flat_map(|region| &region.gateways)
    }

    /// Returns the names of the files of all processes except the WAN.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let gateways = self.gateways().map(|gateway| gateway.name.as_str());
        self.nodes().map(|node| node.name.as_str()).chain(gateways)
    }

    /// Returns the index of a region's first node among all nodes, by the index of the region.
    pub(super) fn first_node(&self, region: usize) -> usize {
        self.regions.iter().take(region).map(|region| region.nodes.len()).sum()
    }

    /// Returns the path of a file of the lab.
    pub(super) fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.dir.join(format!("{name}.{extension}"))
    }

    /// Returns the link of the WAN from one region to another.
    pub(super) fn link(&self, from: &str, to: &str) -> Option<&LinkSpec> {
        self.topology.as_ref()?.links.iter().find(|link| (link.from.as_str(), link.to.as_str()) == (from, to))
    }

    /// Returns all ordered pairs of regions, by index.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        pairs(self.regions.len())
    }

    /// Returns the name of the files of the WAN.
    pub(super) const fn wan_name(&self) -> &'static str {
        WAN
    }
}

fn settings_regions(args: &LabArgs) -> impl Iterator<Item = &RegionName> {
    args.node_set.iter().chain(&args.gateway_set).filter_map(|setting| setting.region.as_ref())
}

/// Returns the number of processes in each region, if the options are valid.
fn shape(args: &LabArgs) -> Result<Shape, UsageError> {
    let regions = u16::try_from(args.regions.len()).expect("limits::REGIONS fits");
    let nodes = args.primaries.saturating_mul(args.replicas.saturating_add(1));
    let is_alone = regions == 1;
    let why_not = match (nodes, args.gateways) {
        (1, _) if is_alone => {
            "a single region must have several nodes, such as --primaries 3; or name two regions".to_owned()
        }
        (1, Some(1..)) => {
            "the gateway of a region of one node runs inside it: give --gateways embedded, or more nodes".to_owned()
        }
        (_, Some(1..)) if is_alone => "gateways join regions, and there is but one: leave --gateways out".to_owned(),
        (2.., Some(0)) if !is_alone => format!(
            "the gateways of a region of {nodes} nodes are processes of their own: give --gateways 1 or more, \
             or --primaries 1 --replicas 0"
        ),
        _ => String::new(),
    };
    if !why_not.is_empty() {
        return Err(UsageError(why_not));
    }
    let gateways = match nodes {
        1 => 0,
        // The gateway votes: without it the region would depend on one of the two nodes.
        2 if is_alone => 1,
        _ if is_alone => 0,
        _ => args.gateways.unwrap_or(1),
    };
    if gateways == 0 && !args.gateway_set.is_empty() {
        return Err(UsageError(
            "--gateway-set needs gateway processes, and this lab has none: use --node-set".to_owned(),
        ));
    }
    for (what, count) in [("nodes", regions.saturating_mul(nodes)), ("gateways", regions.saturating_mul(gateways))] {
        if count > limits::NODES_MAX {
            return Err(UsageError(format!("a lab has at most {} {what}, not {count}", limits::NODES_MAX)));
        }
    }
    let routes = (regions * (regions - 1)).saturating_mul(gateways);
    if routes > limits::ROUTES_MAX {
        return Err(UsageError(format!(
            "the wan of a lab has at most {} routes, and {regions} regions of {gateways} gateways would take {routes}",
            limits::ROUTES_MAX
        )));
    }
    Ok(Shape { nodes, gateways })
}

fn check_names(regions: &[RegionName]) -> Result<Vec<String>, UsageError> {
    let count = regions.len();
    if !limits::REGIONS.contains(&count) {
        let (min, max) = (limits::REGIONS.start(), limits::REGIONS.end());
        return Err(UsageError(format!("a lab has {min} to {max} regions, not {count}")));
    }
    let mut seen = HashSet::from([WAN, PROMETHEUS]);
    for name in regions {
        if !seen.insert(name.as_str()) {
            let why = match name.as_str() {
                WAN | PROMETHEUS => "is the name of one of the lab's own processes",
                _ => "is named twice",
            };
            return Err(UsageError(format!("{name} {why}; give each region a name of its own")));
        }
    }
    Ok(regions.iter().map(RegionName::to_string).collect())
}

fn pairs(regions: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..regions).flat_map(move |from| (0..regions).filter(move |&to| to != from).map(move |to| (from, to)))
}

/// Returns the topology of the WAN: the links come from the preset or the file, the routes and the control address from
/// the lab. Each gateway of each other region has its own route, so that no traffic bypasses the WAN.
fn topology(wan: &str, names: &[String], shape: Shape, layout: Layout) -> Result<Topology, UsageError> {
    let (seed, links) = if presets::NAMES.contains(&wan) {
        (0, presets::preset(wan, names).map_err(UsageError::new)?)
    } else {
        let file = Path::new(wan);
        if !file.exists() {
            let presets = presets::NAMES.join(", ");
            return Err(UsageError(format!("--wan {wan} is neither a preset ({presets}) nor a file")));
        }
        let Topology { seed, links, .. } = config::load(file).map_err(UsageError::new)?;
        (seed, links.into_iter().flat_map(one_way).collect())
    };
    let doors = |(from, to)| (0..shape.doors()).map(move |door| (from, to, door));
    let routes = pairs(names.len()).flat_map(doors).zip(0u16..).map(|((from, to, door), index)| {
        let region = u16::try_from(to).expect("limits::REGIONS fits");
        let target = layout.gateway(region * shape.doors() + door).into();
        RouteSpec { from: names[from].clone(), to: names[to].clone(), listen: layout.route(index), target }
    });
    let topology = Topology { seed, control: layout.control(), links, routes: routes.collect() };
    topology.validate().map_err(|error| UsageError(format!("--wan {wan}: {error}")))?;
    Ok(topology)
}

/// Returns a link, and the link back if there is one, as separate one-way links.
fn one_way(link: LinkSpec) -> Vec<LinkSpec> {
    let there = LinkSpec { both_ways: false, ..link.clone() };
    let back = LinkSpec { from: link.to, to: link.from, ..there.clone() };
    if link.both_ways { vec![there, back] } else { vec![there] }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
