//! A node's ends of its region's links: the configuration for `geo-link`, and the events that it reports.
//!
//! - The node of a single-node region has an embedded gateway.
//! - A cluster node has the ends of its streams. Replication opens and closes them as the node becomes primary of slots
//!   or loses them. Gateways are separate processes.
//! - A node without a cluster and without a gateway address has no links.
//! - A region without peers has nothing to wait for: it is complete.

use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use clock::{Now, Origin, Time};
use config::{Listen, NodeConfig};
use geo_link::{
    Gateway, GatewayEvent, GatewayOptions, Host, LinkOptions, LinksStatus, Peer, Region, Streams, TlsError, TlsMaterial,
};

use crate::server::Server;

/// The links of a node's region, if there are any.
#[derive(Debug, Default)]
pub struct Links {
    was_complete: AtomicBool,
    ends: RwLock<Option<Ends>>,
    superseded: OnceLock<Origin>,
}

/// A node's ends of links.
#[derive(Debug)]
struct Ends {
    streams: Arc<Streams>,
    /// The gateway of a lone node, which connects the streams.
    gateway: Option<Gateway>,
}

impl Links {
    /// Starts the embedded gateway if one is configured, or the streams of a cluster node. Returns the address on which
    /// the gateway listens.
    ///
    /// # Errors
    /// Any error that prevents the start: the address, the certificates, the thread.
    pub fn start(server: &Arc<Server>) -> anyhow::Result<Option<SocketAddr>> {
        let (config, process) = (&server.config, Process(Arc::downgrade(server)));
        let (ends, address) = if server.cluster.is_enabled {
            let (region, peers) = (config.region.name.as_str(), server.regions.all());
            let (store, clock) = (server.store.clone(), server.clock.clone());
            let streams = Streams::new(region, &peers, link_options(config), store, clock, process);
            (Ends { streams: Arc::new(streams), gateway: None }, None)
        } else {
            let Some(options) = options(server)? else { return Ok(None) };
            let gateway = Gateway::start(&options, server.store.clone(), server.clock.clone(), process)?;
            let address = gateway.local_addr();
            (Ends { streams: gateway.streams().clone(), gateway: Some(gateway) }, Some(address))
        };
        *server.links.ends.write().unwrap_or_else(PoisonError::into_inner) = Some(ends);
        Ok(address)
    }

    /// Uses other certificates for the future links of an embedded gateway.
    ///
    /// # Errors
    /// [`TlsError`]; then the previous certificates stay in use.
    pub fn reload_tls(&self, material: &TlsMaterial) -> Result<(), TlsError> {
        match &*self.ends() {
            Some(Ends { gateway: Some(gateway), .. }) => gateway.reload_tls(material),
            _ => Ok(()),
        }
    }

    /// Replaces the other regions.
    pub(crate) fn set_peers(&self, peers: &[Peer]) {
        self.with(|region| region.set_peers(peers));
    }

    /// Closes all links of an embedded gateway, and waits until they are closed.
    pub fn stop(&self) {
        let ends = self.ends.write().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(Ends { gateway: Some(gateway), .. }) = ends {
            gateway.shutdown();
        }
    }

    /// Returns the ends of the streams, if this node has links.
    pub fn streams(&self) -> Option<Arc<Streams>> {
        self.ends().as_ref().map(|ends| ends.streams.clone())
    }

    /// Returns whether this node has received all data that the other regions had when it started.
    pub fn is_complete(&self) -> bool {
        let is_complete = self.with(Region::is_complete).unwrap_or(true);
        self.was_complete.store(is_complete, Relaxed);
        is_complete
    }

    /// Returns the last result of [`is_complete`](Self::is_complete), for a caller that holds stripes. It must not wait
    /// for the links, which may be waiting for a stripe.
    pub(crate) fn was_complete(&self) -> bool {
        self.was_complete.load(Relaxed)
    }

    /// Returns the state of all links.
    pub(crate) fn status(&self, now: Now) -> LinksStatus {
        self.with(|region| region.status(now)).unwrap_or_default()
    }

    /// Updates the gauges of the links.
    pub fn refresh_metrics(&self, now: Now) {
        self.with(|region| region.refresh_metrics(now));
    }

    /// Returns the younger life of this region that a peer knows, if there is one. Then this process must stop.
    pub fn superseded_by(&self) -> Option<Origin> {
        self.superseded.get().copied()
    }

    fn ends(&self) -> RwLockReadGuard<'_, Option<Ends>> {
        self.ends.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `act` with the region of the links, if there are any.
    fn with<T>(&self, act: impl FnOnce(&Region) -> T) -> Option<T> {
        self.ends().as_ref().map(|ends| act(ends.streams.region()))
    }
}

/// This node, from the point of view of its gateway.
struct Process(Weak<Server>);

impl Host for Process {
    fn on_event(&self, event: GatewayEvent) {
        if let Some(server) = self.0.upgrade() {
            heard(&server, event);
        }
    }

    fn covers(&self, time: Time) -> bool {
        self.0.upgrade().is_some_and(|server| server.mark.covers_or_moves(time))
    }
}

/// Handles an event of the gateway.
fn heard(server: &Server, event: GatewayEvent) {
    match event {
        GatewayEvent::Complete => {
            tracing::info!("this region has received all data that the others had when it started")
        }
        GatewayEvent::Superseded { by } if server.cluster.is_enabled => {
            // The cluster map decides which node speaks for a slot, and a replaced primary learns that from its own
            // region. Otherwise the peer remembers an earlier cluster of this region, and the present one continues
            // with a younger incarnation.
            let own = server.store.origin();
            tracing::warn!(%own, %by, "a peer knows a younger primary of these slots");
            server.cluster.note_superseded(by.incarnation());
        }
        GatewayEvent::Superseded { by } => {
            let own = server.store.origin();
            tracing::error!(%own, %by, "a peer knows a younger life of this region: was its state directory lost? \
                                        stopping; the next start begins a younger life");
            let _ = server.links.superseded.set(by);
            server.stopping.cancel();
        }
    }
}

/// Returns the options of the embedded gateway; `None` if the node has none.
fn options(server: &Server) -> anyhow::Result<Option<GatewayOptions>> {
    let config = &server.config;
    let (Listen::At(listen), Some(files)) = (config.gateway.listen, config.gateway.files()) else { return Ok(None) };
    let name = config.region.name.to_string();
    let tls = crate::credentials::material(&name, files)?;
    Ok(Some(GatewayOptions { name, listen, peers: server.regions.all().to_vec(), tls, links: link_options(config) }))
}

/// Returns the peers of a configuration file.
pub fn peers(configured: &[config::Peer]) -> Vec<Peer> {
    let peer = |peer: &config::Peer| {
        let addrs = peer.addr.iter().map(ToString::to_string).collect();
        Peer::new(peer.region.as_str(), peer.id, addrs)
    };
    configured.iter().map(peer).collect()
}

fn link_options(config: &NodeConfig) -> LinkOptions {
    let gateway = &config.gateway;
    LinkOptions {
        // The peer ends a link that is silent for the timeout.
        heartbeat: gateway.heartbeat.min(LinkOptions::default().timeout / 2),
        idle_heartbeat: gateway.idle_heartbeat,
        window_bytes: gateway.window.as_usize(),
        batch_bytes: gateway.batch.as_usize(),
        batch_delay: gateway.batch_delay,
        audit_interval: gateway.audit_interval,
        reconnect_min: gateway.reconnect_min,
        reconnect_max: gateway.reconnect_max,
        max_drift: config.clock.max_drift,
        ..LinkOptions::default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{NodeConfig, link_options};

    #[test]
    fn slow_heartbeat_is_still_sent_within_the_timeout() {
        for (configured, used) in [(50, 50), (2_500, 2_500), (60_000, 2_500)] {
            let mut config = NodeConfig::default();
            config.gateway.heartbeat = Duration::from_millis(configured);
            assert_eq!(link_options(&config).heartbeat, Duration::from_millis(used));
        }
    }
}
