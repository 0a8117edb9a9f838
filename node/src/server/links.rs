//! A node's ends of its region's links: the configuration for `geo-link`, and the events that it reports.
//!
//! - The node of a single-node region has an embedded gateway.
//! - A cluster node has the ends of its streams. Replication opens and closes them as the node becomes primary of slots
//!   or loses them. Gateways are separate processes.
//! - A node without a cluster and without a gateway address has no links, until a reload gives it one.
//! - A region without peers has nothing to wait for: it is complete.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use clock::{Now, Origin, Time};
use config::{Listen, NodeConfig};
use geo_link::{
    Connect, Gateway, GatewayEvent, GatewayOptions, Host, LinkOptions, LinksStatus, Peer, Region, Streams, TlsError,
    TlsMaterial, line::Duplex,
};
use geo_link_core::stream::Message;
use node_cluster::{Refilling, RefillingOptions, Rejoin, Traffic};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    limits::{CATCH_UP_CHECK_INTERVAL, CATCH_UP_MAX, REFILL_CONTACT_MAX, REFILL_MAX, REGION_RECHECK},
    parts::{
        cluster::replication::{RegionRoute, catch_up_traffic, traffic},
        snapshots::Merge,
    },
    server::Server,
};

/// The links of a node's region, if there are any.
#[derive(Debug, Default)]
pub struct Links {
    was_complete: AtomicBool,
    ends: RwLock<Option<Ends>>,
    /// The settings of an embedded gateway that was opened after the start.
    opened: OnceLock<config::Gateway>,
    refilling: Mutex<Refilling>,
    rejoin: Mutex<Rejoin>,
    /// Notified when a peer refuses this node's incarnation.
    pub refused: Notify,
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
        Self::start_with(server, Self::settings(server))
    }

    /// Starts the embedded gateway of a lone node that has run without one. Returns the address on which it listens.
    ///
    /// # Errors
    /// As [`start`](Self::start); then the node goes on without a gateway.
    pub fn open(server: &Arc<Server>, settings: &config::Gateway) -> anyhow::Result<Option<SocketAddr>> {
        let address = Self::start_with(server, settings)?;
        server.links.opened.get_or_init(|| settings.clone());
        Ok(address)
    }

    /// Returns whether this node is in a cluster or has an embedded gateway.
    pub fn are_possible(server: &Server) -> bool {
        server.cluster.is_enabled || Self::settings(server).listen.is_on()
    }

    /// Returns the settings of links that are in effect.
    pub fn settings(server: &Server) -> &config::Gateway {
        server.links.opened.get().unwrap_or(&server.config.gateway)
    }

    fn start_with(server: &Arc<Server>, settings: &config::Gateway) -> anyhow::Result<Option<SocketAddr>> {
        let (config, process) = (&server.config, Process(Arc::downgrade(server), server.snapshots.merge.clone()));
        let (ends, address) = if server.cluster.is_enabled {
            let (region, peers) = (config.region.name.as_str(), server.regions.all());
            let (store, clock) = (server.store.clone(), server.clock.clone());
            let streams = Streams::new(region, &peers, link_options(config, settings), store, clock, process);
            (Ends { streams: Arc::new(streams), gateway: None }, None)
        } else {
            let Some(options) = options(server, settings)? else { return Ok(None) };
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

    /// Tells the streams that a client is about to wait in another region for the writes so far.
    pub(crate) fn note_awaited(&self) {
        self.with(Region::note_awaited);
    }

    /// Pauses before the next look at a token. One that comes with a reply from a home is about to be reached, and a
    /// timer would add a millisecond to that.
    pub(crate) async fn until_next_look(&self, waited: Duration, left: Duration) {
        let pause = (waited / 16).clamp(Duration::from_micros(1), REGION_RECHECK).min(left);
        match self.with(|region| region.arrivals.clone()).filter(|_| waited < 16 * Duration::from_millis(1)) {
            Some(arrivals) => _ = timeout(pause, arrivals.notified()).await,
            None => sleep(pause).await,
        }
    }

    /// Returns the ends of the streams, if this node has links.
    pub fn streams(&self) -> Option<Arc<Streams>> {
        self.ends().as_ref().map(|ends| ends.streams.clone())
    }

    /// Connects to a gateway of another region.
    ///
    /// # Errors
    /// Why that is not possible, for clients and operators.
    pub(crate) async fn dial(server: &Server, peer: &Peer) -> Result<Box<dyn Duplex>, String> {
        async fn by(way: impl Connect<Stream: Duplex + 'static>) -> Result<Box<dyn Duplex>, String> {
            Ok(Box::new(way.connect().await.map_err(|error| error.to_string())?))
        }
        if let Some(gateways) = server.cluster.gateways() {
            return by(RegionRoute { region: peer.id, gateways }).await;
        }
        let way = server.links.ends().as_ref().and_then(|ends| Some(ends.gateway.as_ref()?.way_to(peer)));
        by(way.ok_or("this node has no gateway")?).await
    }

    /// Returns whether this primary has what each other region has had since this process started.
    pub(crate) fn has_heard_all(&self, server: &Server, now: Now) -> bool {
        let uptime = now.monotonic.saturating_sub(server.started.monotonic);
        // The links learn of a region after the node does.
        let knows_all = self.status(now).r#in.len() == server.regions.all().len();
        knows_all && self.with(|region| region.has_heard_all(uptime, now)).unwrap_or(true)
    }

    /// Returns whether this node has received all data that the other regions had when it started.
    pub fn is_complete(&self) -> bool {
        let is_complete = self.with(Region::is_complete).unwrap_or(true);
        self.was_complete.store(is_complete, Relaxed);
        is_complete
    }

    /// Returns the last result of [`is_complete`](Self::is_complete), for a caller that holds stripes, or must not
    /// wait for them. The links may be waiting for a stripe.
    pub fn was_complete(&self) -> bool {
        self.was_complete.load(Relaxed)
    }

    /// Returns whether a stream of another region arrives at this node.
    pub fn has_contact(&self) -> bool {
        self.with(Region::has_contact).unwrap_or(false)
    }

    /// Returns the state of all links.
    pub(crate) fn status(&self, now: Now) -> LinksStatus {
        self.with(|region| region.status(now)).unwrap_or_default()
    }

    /// Updates the gauges of the links.
    pub fn refresh_metrics(&self, now: Now) {
        self.with(|region| region.refresh_metrics(now));
    }

    /// Locks what this node knows of peers that refuse its incarnation.
    pub fn rejoin(&self) -> MutexGuard<'_, Rejoin> {
        self.rejoin.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Finds out how far other regions have refilled this node. May wait for stripes.
    pub fn follow_refill(&self, server: &Server, now: Now) {
        let (is_complete, cluster) = (self.is_complete(), &server.cluster);
        if self.refilling().is_over() || !server.ready.load(Relaxed) {
            return;
        }
        let traffic = if cluster.is_replica() {
            cluster.has_copy().then_some(Traffic::Complete)
        } else {
            cluster.has_lease(now.monotonic).then(|| if is_complete { Traffic::Complete } else { self.traffic(now) })
        };
        if let Some(traffic) = traffic {
            self.note_traffic(server, now, traffic);
        }
    }

    /// Waits until other regions have sent all that a loaded snapshot lacks. Returns `false` if none can be reached, if
    /// that takes too long, or if the wait is `interrupted`.
    pub fn wait_until_caught_up(&self, server: &Server, interrupted: &CancellationToken) -> bool {
        let (mut wait, options) = (Refilling::default(), Self::catch_up_options(server));
        loop {
            let now = server.clock.now();
            match wait.poll(now.monotonic, self.catch_up_traffic(now), options) {
                None if !interrupted.is_cancelled() => thread::sleep(CATCH_UP_CHECK_INTERVAL),
                outcome => return outcome == Some(true),
            }
        }
    }

    /// Returns how long a snapshot may take to catch up.
    pub fn catch_up_options(server: &Server) -> RefillingOptions {
        refilling_options(server, CATCH_UP_MAX)
    }

    /// Returns what the links do for a snapshot that has to catch up.
    pub fn catch_up_traffic(&self, now: Now) -> Traffic {
        self.with(|region| catch_up_traffic(region, now)).unwrap_or(Traffic::Nothing)
    }

    fn note_traffic(&self, server: &Server, now: Now, traffic: Traffic) {
        self.refilling().poll(now.monotonic, traffic, refilling_options(server, REFILL_MAX));
    }

    fn traffic(&self, now: Now) -> Traffic {
        traffic(&self.status(now))
    }

    /// Checks that other regions accept the writes of this primary, and have sent it their data.
    ///
    /// # Errors
    /// The reason why not, for operators.
    pub(crate) fn readiness(&self, server: &Server, now: Duration) -> Result<(), String> {
        let (own, has_slots) = (server.store.origin(), server.store.owned().is_none_or(|owned| !owned.is_empty()));
        if server.cluster.is_replica() || server.regions.all().is_empty() || !has_slots {
            return Ok(());
        }
        let by = self.rejoin().refused_by(now, own.incarnation());
        if let Some(by) = by.map(|by| Origin::new(own.region(), by)) {
            return Err(format!(
                "writes do not leave this region: a peer refuses its incarnation {own}, because it knows {by}; \
                 the node will continue in a new incarnation"
            ));
        }
        if !self.refilling().is_over() {
            return Err("this node has just started, and waits for the data of the other regions".to_owned());
        }
        Ok(())
    }

    fn refilling(&self) -> MutexGuard<'_, Refilling> {
        self.refilling.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ends(&self) -> RwLockReadGuard<'_, Option<Ends>> {
        self.ends.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `act` with the region of the links, if there are any.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&Region) -> T) -> Option<T> {
        self.ends().as_ref().map(|ends| act(ends.streams.region()))
    }
}

/// Returns the limits of a wait for other regions that takes at `most` this long.
fn refilling_options(server: &Server, most: Duration) -> RefillingOptions {
    RefillingOptions { contact: REFILL_CONTACT_MAX, redial: Links::settings(server).reconnect_max, most }
}

/// This node, from the point of view of its gateway.
struct Process(Weak<Server>, Arc<Merge>);

impl Host for Process {
    fn on_event(&self, event: GatewayEvent) {
        if let Some(server) = self.0.upgrade() {
            heard(&server, event);
        }
    }

    fn on_fence_due(&self) {
        self.0.upgrade().inspect(|server| server.channels.fence_due.notify_one());
    }

    fn covers(&self, time: Time) -> bool {
        self.0.upgrade().is_some_and(|server| server.mark.covers_or_moves(time))
    }

    fn withholds(&self) -> bool {
        self.1.withholds()
    }

    fn on_line(&self, from: String, stream: Box<dyn Duplex>) {
        if let Some(server) = self.0.upgrade() {
            server.homes.let_in((from, stream));
        }
    }

    fn deliver(&self, message: Message<'_>) {
        self.0.upgrade().inspect(|server| server.receive_from_abroad(message));
    }
}

/// Handles an event of the gateway.
fn heard(server: &Server, event: GatewayEvent) {
    match event {
        // Streams that end are no longer waited for.
        GatewayEvent::Complete if server.stopping.is_cancelled() => {}
        GatewayEvent::Complete => {
            // At once: a script may delay the next look.
            server.links.note_traffic(server, server.clock.now(), Traffic::Complete);
            tracing::info!("this region has received all data that the others had when it started")
        }
        GatewayEvent::Superseded { by } => {
            let (own, now) = (server.store.origin(), server.clock.now().monotonic);
            server.links.rejoin().handle_refusal(now, own.incarnation(), by.incarnation());
            server.links.refused.notify_one();
        }
    }
}

/// Returns the options of the embedded gateway; `None` if the node has none.
fn options(server: &Server, gateway: &config::Gateway) -> anyhow::Result<Option<GatewayOptions>> {
    let config = &server.config;
    let (Listen::At(listen), Some(files)) = (gateway.listen, gateway.files()) else { return Ok(None) };
    let name = config.region.name.to_string();
    let tls = node_client::credentials::material(&name, files)?;
    Ok(Some(GatewayOptions {
        name,
        listen,
        peers: server.regions.all().to_vec(),
        tls,
        links: link_options(config, gateway),
    }))
}

/// Returns the peers of a configuration file.
pub fn peers(configured: &[config::Peer]) -> Vec<Peer> {
    let peer = |peer: &config::Peer| {
        let addrs = peer.addr.iter().map(ToString::to_string).collect();
        Peer::new(peer.region.as_str(), peer.id, addrs)
    };
    configured.iter().map(peer).collect()
}

fn link_options(config: &NodeConfig, gateway: &config::Gateway) -> LinkOptions {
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
            assert_eq!(link_options(&config, &config.gateway).heartbeat, Duration::from_millis(used));
        }
    }
}
