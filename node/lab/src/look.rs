//! Reads the state of the processes of a lab: the status of each node and gateway, and the links of the WAN.
//!
//! The lab uses the same HTTP endpoints as any other client, with one short connection per request, all at once. A
//! process counts as not answering if its answer is late or has another form. Only the fields that the lab shows are
//! parsed, so a status may gain new ones.

use std::net::SocketAddr;

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request, StatusCode,
    client::conn::http1,
    header::{AUTHORIZATION, HOST},
};
use hyper_util::rt::TokioIo;
use node_cluster::{ClusterMap, Role};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::{net::TcpStream, time};

use super::{
    cluster::{
        Cluster, {self},
    },
    limits,
    link::Link,
    plan::{NodePlan, Plan, RegionPlan},
    prometheus::Alert,
};

/// The state of everything at about the same moment.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    /// The nodes, in the order of the plan; `None` for one that did not answer.
    pub(super) nodes: Vec<Option<Status>>,
    /// The gateways that are processes, in the order of the plan; `None` for one that did not answer.
    pub(super) gateways: Vec<Option<GatewayStatus>>,
    /// The cluster maps, in the order of the regions; `None` if a region has none, or none could be read.
    pub(super) maps: Vec<Option<ClusterMap>>,
    /// The links of the WAN; `None` if it did not answer.
    pub(super) wan: Option<Vec<WanLink>>,
    /// The alerts that fire; `None` if there is no Prometheus, or it did not answer.
    pub(super) alerts: Option<Vec<Alert>>,
}

/// The status that a node reports.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Status {
    /// Whether the node again holds everything that its region lost when it started empty.
    pub(super) complete: bool,
    /// The number of its keys.
    pub(super) keys: u64,
    /// The memory that the keys take.
    pub(super) used_memory_bytes: u64,
    /// Stamps that were forgotten before all regions had seen them.
    #[serde(default)]
    pub(super) forgotten_early: u64,
    /// The ends of links at this node.
    pub(super) links: Links,
    /// The rules that name a home.
    #[serde(default)]
    pub(super) homes: Homes,
}

/// The rules of a node that name a home.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Homes {
    rules: Vec<Home>,
}

#[derive(Debug, Deserialize)]
struct Home {
    /// Why writes wait or are refused.
    problem: Option<String>,
}

/// The ends of links at one node.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Links {
    /// The links that the node sends on.
    pub(super) out: Vec<LinkOut>,
    /// The links that the node receives from.
    #[serde(rename = "in")]
    pub(super) incoming: Vec<LinkIn>,
}

/// The sending end of a link.
#[derive(Debug, Default, Deserialize)]
pub(super) struct LinkOut {
    /// The region that it leads to.
    pub(super) to: String,
    /// Whether it is connected.
    pub(super) up: bool,
    /// What it is doing.
    pub(super) state: String,
    /// The last error.
    pub(super) last_error: Option<String>,
}

/// The receiving end of a link.
#[derive(Debug, Default, Deserialize)]
pub(super) struct LinkIn {
    /// The region that it starts from.
    pub(super) from: String,
    /// Whether it is connected.
    pub(super) up: bool,
    /// What it is doing.
    pub(super) state: String,
    /// The number of its streams.
    pub(super) streams: usize,
    /// How far this region lags behind the other; decades if it never received anything.
    lag_seconds: Option<f64>,
    /// The last error.
    pub(super) last_error: Option<String>,
}

impl LinkIn {
    /// Returns how far this region lags behind the other, in seconds; `None` if it never received anything.
    pub(super) fn lag(&self) -> Option<f64> {
        // A region that has seen nothing reports that it has seen everything up to 1970.
        self.lag_seconds.filter(|&seconds| seconds < limits::UNKNOWN_LAG.as_secs_f64())
    }
}

/// The status that a gateway reports.
#[derive(Debug, Default, Deserialize)]
pub(super) struct GatewayStatus {
    /// The nodes that it connects to.
    pub(super) nodes: Vec<CalledNode>,
    /// The sending half.
    pub(super) tunnels: Tunnels,
    /// The streams that it receives.
    pub(super) arriving: Vec<LinkStream>,
}

impl GatewayStatus {
    /// Returns how many nodes know the gateway.
    pub(super) fn attached(&self) -> usize {
        self.nodes.iter().filter(|node| node.attached).count()
    }
}

/// A node that a gateway connects to.
#[derive(Debug, Default, Deserialize)]
pub(super) struct CalledNode {
    /// Whether the node knows the gateway.
    pub(super) attached: bool,
}

/// The sending half of a gateway.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Tunnels {
    /// The streams that it sends.
    pub(super) streams: Vec<LinkStream>,
}

/// A stream through a gateway. The lab shows only how many there are.
#[derive(Debug, Default, Deserialize)]
pub(super) struct LinkStream {}

/// A link of the WAN.
#[derive(Debug, Deserialize)]
pub(super) struct WanLink {
    /// The region that it starts from.
    pub(super) from: String,
    /// The region that it leads to.
    pub(super) to: String,
    /// Its one-way delay.
    pub(super) delay_ms: f64,
    /// `up`, `blackhole` or `reset`.
    pub(super) state: String,
}

impl Snapshot {
    /// Reads the state of everything.
    pub(super) async fn take(plan: &Plan, clusters: &[Option<Cluster>]) -> Self {
        #[derive(Deserialize)]
        struct All {
            links: Vec<WanLink>,
        }
        let nodes = join_all(plan.nodes().map(|node| read_json(node.admin, "/status")));
        let gateways = join_all(plan.gateways().map(|gateway| read_json(gateway.admin, "/status")));
        let maps = join_all(clusters.iter().map(async |cluster| cluster.as_ref()?.map().await));
        let wan = async { read_json::<All>(plan.topology.as_ref()?.control, "/links").await };
        let (nodes, gateways, maps, wan) = tokio::join!(nodes, gateways, maps, wan);
        Self { nodes, gateways, maps, wan: wan.map(|all| all.links), alerts: None }
    }

    /// Returns the statuses of a region's nodes, in the order of the plan, by the index of the region.
    pub(super) fn nodes_of<'a>(&'a self, plan: &'a Plan, region: usize) -> &'a [Option<Status>] {
        let first = plan.first_node(region);
        self.nodes.get(first..first + plan.regions[region].nodes.len()).unwrap_or_default()
    }

    /// Returns the statuses of a region's gateways that are processes, in the order of the plan, by the index of the
    /// region.
    pub(super) fn gateways_of(&self, plan: &Plan, region: usize) -> &[Option<GatewayStatus>] {
        let first: usize = plan.regions.iter().take(region).map(|region| region.gateways.len()).sum();
        self.gateways.get(first..first + plan.regions[region].gateways.len()).unwrap_or_default()
    }

    /// Returns the status of each primary of a region, by the index of the region; empty if the region's map is
    /// unknown.
    pub(super) fn primaries<'a>(&'a self, plan: &'a Plan, region: usize) -> Vec<Option<&'a Status>> {
        self.named_primaries(plan, region).into_iter().map(|(_, status)| status).collect()
    }

    /// Returns the same, each with the plan of its node.
    pub(super) fn named_primaries<'a>(
        &'a self,
        plan: &'a Plan,
        region: usize,
    ) -> Vec<(&'a NodePlan, Option<&'a Status>)> {
        let RegionPlan { nodes, .. } = &plan.regions[region];
        let statuses = self.nodes_of(plan, region);
        if plan.regions[region].is_cluster() && self.maps.get(region).is_none_or(Option::is_none) {
            return Vec::new();
        }
        let primaries = nodes.iter().zip(statuses).filter(|(node, _)| self.role(region, node) == Role::Primary);
        primaries.map(|(node, status)| (node, status.as_ref())).collect()
    }

    /// Returns the role of a node by the map of its region. A node outside the map counts as a primary.
    pub(super) fn role(&self, region: usize, node: &NodePlan) -> Role {
        let map = self.maps.get(region).and_then(Option::as_ref);
        map.zip(node.bus).and_then(|(map, bus)| map.role(cluster::node_at(map, bus)?)).unwrap_or(Role::Primary)
    }

    /// Returns the link of the WAN between two regions, by their indices.
    pub(super) fn wan_link(&self, plan: &Plan, from: usize, to: usize) -> Option<&WanLink> {
        let [from, to] = [from, to].map(|index| &plan.regions[index].name);
        self.wan.as_ref()?.iter().find(|link| link.from == *from && link.to == *to)
    }

    /// Describes what is not up yet; empty when all is.
    pub(super) fn missing(&self, plan: &Plan) -> Vec<String> {
        let silent = plan.nodes().zip(&self.nodes).filter(|(_, status)| status.is_none());
        let mut missing: Vec<_> = silent.map(|(node, _)| format!("{} does not answer", node.name)).collect();
        let has_wan = plan.topology.is_some();
        missing.extend((has_wan && self.wan.is_none()).then(|| "the wan does not answer".to_owned()));
        for (index, region) in plan.regions.iter().enumerate() {
            for (gateway, status) in region.gateways.iter().zip(self.gateways_of(plan, index)) {
                let nodes = region.nodes.len();
                let what = match status.as_ref().map(GatewayStatus::attached) {
                    None => "does not answer".to_owned(),
                    Some(attached) if attached < nodes => format!("is known to {attached} of {nodes} nodes"),
                    Some(_) => continue,
                };
                missing.push(format!("{} {what}", gateway.name));
            }
        }
        let links = plan.pairs().map(|(from, to)| Link::between(plan, self, from, to));
        missing.extend(links.filter_map(|link| link.missing()));
        missing.extend(self.nodes.iter().flatten().filter_map(|status| status.homes.rules.first()?.problem.clone()));
        missing
    }
}

/// Reads JSON from an address. Returns `None` if it is late, incomplete or of another form.
pub(super) async fn read_json<T: DeserializeOwned>(address: SocketAddr, path: &str) -> Option<T> {
    let body = read(address, path).await?;
    serde_json::from_slice(&body).ok()
}

/// Reads text from an address. Returns `None` if it is late or incomplete.
pub(super) async fn read_text(address: SocketAddr, path: &str) -> Option<String> {
    String::from_utf8(read(address, path).await?.into()).ok()
}

async fn read(address: SocketAddr, path: &str) -> Option<Bytes> {
    let read = exchange(address, Method::GET, path, Bytes::new());
    time::timeout(limits::LOOK, read).await.ok()?.ok()
}

/// Sends JSON to an address.
///
/// # Errors
/// If the request is refused, with the reason from the answer; or if no answer comes in time.
pub(super) async fn send_json(
    address: SocketAddr,
    method: Method,
    path: &str,
    body: &serde_json::Value,
) -> anyhow::Result<()> {
    let sent = exchange(address, method, path, body.to_string().into());
    time::timeout(limits::LOOK, sent).await?.map(drop)
}

async fn exchange(address: SocketAddr, method: Method, path: &str, body: Bytes) -> anyhow::Result<Bytes> {
    let stream = TokioIo::new(TcpStream::connect(address).await?);
    let (mut sender, connection) = http1::handshake(stream).await?;
    let request = Request::builder().method(method).uri(path).header(HOST, address.to_string());
    // Lists of keys need a log-in. This is the user `default` without a password.
    let request = request.header(AUTHORIZATION, "Basic ZGVmYXVsdDo=").body(Full::new(body))?;
    let exchange = async {
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), limits::ANSWER_LEN).collect().await;
        let body = body.map_err(anyhow::Error::from_boxed)?.to_bytes();
        anyhow::ensure!(status == StatusCode::OK, "{status}: {}", String::from_utf8_lossy(&body));
        Ok(body)
    };
    // The connection transfers the bytes of the exchange, and ends only when the sender is dropped.
    tokio::select! {
        body = exchange => body,
        Err(error) = connection => Err(error.into()),
    }
}
