//! The state of a gateway, for its admin server.

use std::{net::SocketAddr, sync::Arc, time::Instant};

use config::GatewayConfig;
use geo_link::{
    SplitStatus, Splitter,
    tunnel::{Tunnels, TunnelsStatus},
};
use meridian_node::parts::{gateway_streams::Reach, names};
use metrics::gauge;
use serde::Serialize;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{Addresses, attaching::View};
use crate::admin::{Subject, metrics::publish_process};

/// The sources of a gateway's state.
#[derive(Debug)]
pub(super) struct Looks {
    region: Region,
    gateway: Own,
    started: Instant,
    stopping: CancellationToken,
    view: View,
    tunnels: Arc<Tunnels>,
    splitter: Arc<Splitter<Reach>>,
}

/// The state of a gateway, as shown by `/status`.
#[derive(Clone, Debug, Serialize)]
pub(super) struct GatewayStatus {
    version: &'static str,
    region: Region,
    gateway: Own,
    uptime_seconds: f64,
    /// The epoch of the cluster map on this gateway.
    epoch: u64,
    /// The nodes that the gateway calls.
    pub(super) nodes: Vec<NodeStatus>,
    /// The sending half of links.
    pub(super) tunnels: TunnelsStatus,
    /// The receiving half of links: the streams that arrive, one from each primary of other regions.
    pub(super) arriving: Vec<SplitStatus>,
}

#[derive(Clone, Debug, Serialize)]
struct Region {
    name: String,
    id: u8,
}

#[derive(Clone, Debug, Serialize)]
struct Own {
    name: String,
    /// The address for nodes.
    bus: SocketAddr,
    /// The address for other regions, if there is one.
    links: Option<SocketAddr>,
}

/// A node that a gateway calls.
#[derive(Clone, Debug, Serialize)]
pub(super) struct NodeStatus {
    /// The address of the node's bus.
    addr: String,
    /// Whether the node knows this gateway.
    pub(super) attached: bool,
    /// Why the last call to the node failed, if it did.
    last_error: Option<String>,
}

impl Looks {
    pub(super) fn new(
        config: &GatewayConfig,
        addresses: Addresses,
        stopping: CancellationToken,
        view: View,
        tunnels: Arc<Tunnels>,
        splitter: Arc<Splitter<Reach>>,
    ) -> Self {
        Self {
            region: Region { name: config.region.name.to_string(), id: config.region.id.number() },
            gateway: Own { name: config.gateway.name.to_string(), bus: addresses.bus, links: addresses.links },
            started: Instant::now(),
            stopping,
            view,
            tunnels,
            splitter,
        }
    }

    /// Returns whether every node has answered or failed to. A gateway that is not ready then can only wait.
    pub(super) fn has_tried_all_nodes(&self) -> bool {
        let nodes = self.view.nodes();
        !nodes.is_empty() && nodes.iter().all(|(_, called)| called.is_attached() || called.error.is_some())
    }

    /// Collects the present state.
    pub(super) fn look(&self) -> GatewayStatus {
        let node = |(addr, called): (Arc<str>, super::attaching::Called)| NodeStatus {
            addr: addr.to_string(),
            attached: called.is_attached(),
            last_error: called.error,
        };
        GatewayStatus {
            version: env!("CARGO_PKG_VERSION"),
            region: self.region.clone(),
            gateway: self.gateway.clone(),
            uptime_seconds: self.started.elapsed().as_secs_f64(),
            epoch: self.view.maps.borrow().epoch().0,
            nodes: self.view.nodes().into_iter().map(node).collect(),
            tunnels: self.tunnels.status(),
            arriving: self.splitter.status(),
        }
    }
}

impl Subject for Looks {
    fn publish(&self) {
        publish_process();
        let status = self.look();
        gauge!(names::CLUSTER_EPOCH, "region" => status.region.name).set(status.epoch as f64);
        gauge!(names::GATEWAY_NODES).set(status.nodes.len() as f64);
        let attached = status.nodes.iter().filter(|node| node.attached).count();
        gauge!(names::GATEWAY_NODES_ATTACHED).set(attached as f64);
        for peer in status.tunnels.peers {
            gauge!(geo_link::names::TUNNELS, "to" => peer.region).set(peer.streams as f64);
        }
    }

    fn readiness(&self) -> Result<Value, String> {
        if self.stopping.is_cancelled() {
            return Err("the gateway is stopping".to_owned());
        }
        if !self.view.nodes().iter().any(|(_, called)| called.is_attached()) {
            return Err("no node of the region knows this gateway".to_owned());
        }
        let epoch = self.view.maps.borrow().epoch().0;
        if epoch == 0 {
            return Err("the region is not a cluster yet".to_owned());
        }
        Ok(json!({ "ready": true, "epoch": epoch }))
    }

    fn status(&self) -> impl Serialize {
        self.look()
    }
}
