//! `meridian gateway`: the process that connects a clustered region to the other regions.
//!
//! A gateway stores nothing: no records and no cursors. It may die at any moment, and any other gateway of its region
//! takes over. Its work has two halves:
//! - *Sending*: primaries connect to the gateway over the bus and get a tunnel to a gateway of another region
//!   ([`geo_link::tunnel`]). Each primary chooses its gateway itself (`node_cluster::gateways`).
//! - *Receiving*: streams of other regions arrive here, and each primary of the region gets its part of them
//!   ([`geo_link::Splitter`]).
//!
//! While exactly two nodes of the region respond, a gateway also votes in the region's Raft group, so that the region
//! survives the failure of either node (`node_cluster::voters`). The gateway joins the group as a new member at
//! each start, so it needs no disk.
//!
//! ```text
//! attaching   announces this gateway to every node of the region, several times a second; follows the cluster map
//! owners      keeps the owners of slots in line with the cluster map
//! peers       keeps the other regions in line with the cluster map
//! status      reports the state of the gateway over HTTP
//! ```
//!
//! # Threads
//! One thread for what must respond in time (the bus, attaching, HTTP), and `gateway.threads` for the streams, which
//! TLS may keep busy.
//!
//! # Shutdown order
//! 1. `stopping` is cancelled: the nodes learn that this gateway leaves, it accepts no connections, /health/ready
//!    returns 503, and each stream is closed at both ends. Primaries find the other gateways within one call.
//! 2. The threads of the streams end, then the bus closes the connections that it opened.
//! 3. The admin server ends last, and responds until then.

mod attaching;
mod owners;
mod peers;
mod status;
#[cfg(test)]
mod tests;

use std::{
    net::{
        SocketAddr, {self},
    },
    sync::Arc,
};

use anyhow::Context as _;
use bus::{Arrival, Bus, Handlers, Malformed};
use clock::{Offset, OsClock};
use config::{Announced, GatewayConfig, Listen, Report};
use geo_link::{
    LinkOptions, Peer, Splitter,
    tls::{
        Credentials, {self},
    },
    tunnel::{TunnelOptions, Tunnels},
};
use meridian_node::{
    limits::FEEDS_WAITING,
    machine::process,
    parts::gateway_streams::{
        Reach, Receiving, {self},
    },
    server::links,
    serving::acceptor,
};
use node_cluster::{
    Addresses as Reached, Id, NodeId,
    control::{Request, Response},
    gateways::Attachment,
};
use raft::ControlPlane;
use tokio::{
    runtime::Builder,
    signal::unix::{SignalKind, signal},
    sync::{Notify, mpsc, oneshot, watch},
    task::{JoinHandle, JoinSet},
    time::interval,
};
use tokio_util::{
    bytes::Bytes,
    sync::{CancellationToken, DropGuard},
};

use self::{attaching::Attaching, status::Looks};
use crate::{
    admin::{
        Subject, {self},
    },
    certificates::Certificates,
    limits::{CERTIFICATES_INTERVAL, SERVICE_CHECK_INTERVAL},
    logging,
    node::StopSignals,
    reload,
    service::{
        Service, {self},
    },
};

/// A running gateway.
pub(crate) struct Gateway {
    addresses: Addresses,
    stopping: CancellationToken,
    tasks: JoinSet<()>,
    /// The gateway's vote in the Raft group of its region.
    witness: Arc<ControlPlane>,
    bus: Bus,
    tunnelling: oneshot::Receiver<()>,
    admin: Option<(JoinHandle<()>, CancellationToken)>,
    looks: Arc<Looks>,
    /// The other regions in the configuration file.
    peers: watch::Sender<Vec<Peer>>,
    /// Triggers a check of the certificates.
    renewal: Arc<Notify>,
    /// Stops the gateway if it is dropped without a call of [`stop`](Self::stop).
    _stopped_in_the_end: DropGuard,
}

/// The addresses on which a gateway listens. Ports that the system chose are filled in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Addresses {
    /// For nodes of the region.
    pub(crate) bus: SocketAddr,
    /// For links from other regions.
    pub(crate) links: Option<SocketAddr>,
    /// For metrics, health and status.
    pub(crate) admin: Option<SocketAddr>,
}

/// The configuration keys that a running gateway reloads.
const TAKEN: &[&str] = &["log.level", "peer"];

/// Starts a gateway, waits for a stop signal, and stops it. `load` reads the configuration again for a reload.
///
/// # Errors
/// Any error that prevents the start or ends the gateway.
pub fn run(config: &GatewayConfig, load: &dyn Fn() -> Result<GatewayConfig, Report>) -> anyhow::Result<()> {
    logging::install(&config.log);
    process::raise_file_limit();
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        // Installed first, so that a signal during the start also causes an orderly stop.
        let (mut signals, mut reloads) = (StopSignals::install()?, signal(SignalKind::hangup())?);
        let gateway = Gateway::start(config).await?;
        let (region, name) = (&config.region.name, &config.gateway.name);
        let Addresses { bus, links, admin } = gateway.addresses();
        let [links, admin] = [links, admin].map(|address| address.map(tracing::field::display));
        tracing::info!(%region, %name, %bus, links, admin, "gateway is up");
        let (mut service, mut looks) = (Service::default(), interval(SERVICE_CHECK_INTERVAL));
        let reason = loop {
            tokio::select! {
                _ = looks.tick(), if !service.is_ready() => {
                    service.tell(gateway.looks.readiness().map(drop), gateway.looks.has_tried_all_nodes());
                }
                _ = reloads.recv() => if let Some(loaded) = reload::usable(load()) {
                    gateway.reload(&loaded);
                    reload::report(config, &loaded, TAKEN);
                },
                signal = signals.next() => break signal,
                () = gateway.stopping.cancelled() => break "a part of the gateway has failed",
            }
        };
        tracing::info!(reason, "stopping");
        service::notify_stopping();
        gateway.stop().await;
        tracing::info!("stopped");
        Ok(())
    })
}

impl Gateway {
    /// Assembles a gateway from its configuration and starts it on the current runtime.
    ///
    /// # Errors
    /// Any error that prevents the start: an address in use, certificates, threads.
    pub(crate) async fn start(config: &GatewayConfig) -> anyhow::Result<Self> {
        let region = config.region.name.as_str();
        let recorder = admin::install_recorder()?;
        let credentials = config.cluster.files().map(|files| node_client::credentials::from_files(region, files));
        let credentials = credentials.transpose().context("cannot use the certificates of the bus")?;
        let material =
            config.gateway.files().map(|files| node_client::credentials::material(region, files)).transpose()?;
        let peers = links::peers(&config.peers);
        let options = TunnelOptions { region: region.to_owned(), peers: peers.clone(), tls: material.clone() };
        let tunnels = Arc::new(Tunnels::new(&options).context("cannot use the certificates of links")?);
        let links = material.map(|material| Credentials::new(region, tls::LINK, &material)).transpose();
        let links = links.context("cannot use the certificates of links")?.map(Arc::new);
        let door = bind(config.gateway.listen)?;
        let listener = bind(config.cluster.listen)?.context("no address for nodes to connect to")?;
        let admin = bind(config.admin.listen)?;
        let addresses = Addresses {
            bus: listener.local_addr()?,
            links: door.as_ref().map(net::TcpListener::local_addr).transpose()?,
            admin: admin.as_ref().map(net::TcpListener::local_addr).transpose()?,
        };
        let (stopping, bus) = (CancellationToken::new(), Bus::new(credentials.clone()));
        let voter = NodeId(Id::from_bytes(rand::random()));
        let witness = Arc::new(ControlPlane::start_witness(voter, bus.clone()).await?);
        let (known, configured) = watch::channel(peers.clone());
        let (attaching, view) = Attaching::new(
            attachment(config, addresses.bus, voter),
            configured.clone(),
            &config.cluster.seeds,
            bus.clone(),
        );
        let (owners, owned) = watch::channel(Arc::default());
        let mut tasks = JoinSet::new();
        tasks.spawn(owners::follow(view.maps.clone(), owners, stopping.clone()));
        let reach = Reach::new(&config.gateway.name.to_string(), bus.clone(), owned);
        let clock = Arc::new(OsClock::with_offset(Offset::from_nanos(config.clock.offset.as_nanos())));
        let options = LinkOptions { max_drift: config.clock.max_drift, ..LinkOptions::default() };
        let splitter = Splitter::new(region, config.region.id, &peers, options, clock, reach);
        let splitter = Arc::new(splitter);
        tasks.spawn(peers::follow(configured, view.maps.clone(), tunnels.clone(), splitter.clone(), stopping.clone()));
        let looks = Looks::new(config, addresses, stopping.clone(), view, tunnels.clone(), splitter.clone());
        let looks = Arc::new(looks);
        let (arrivals, arrived) = mpsc::channel(FEEDS_WAITING);
        let certificates = certificates(config, (tunnels.clone(), links.clone()), credentials.clone());
        let receiving = door.zip(links).map(|(listener, credentials)| Receiving { splitter, credentials, listener });
        let tunnelling =
            gateway_streams::start(config.gateway.thread_count(), tunnels, arrived, receiving, stopping.clone())?;
        let (until, broken) = (stopping.clone(), stopping.clone());
        let door = Arc::new(BusHandlers { arrivals, witness: witness.clone() });
        tasks.spawn(async move {
            if let Err(error) = bus::listen(listener, credentials, door, until).await {
                tracing::error!(%error, "cannot listen to nodes");
                broken.cancel();
            }
        });
        tasks.spawn(attaching.run(stopping.clone()));
        let renewal = Arc::<Notify>::default();
        tasks.spawn(look_after(certificates, renewal.clone(), stopping.clone()));
        let admin = admin.map(|listener| {
            let (closing, looks, broken) = (CancellationToken::new(), looks.clone(), stopping.clone());
            let until = closing.clone();
            let serving = tokio::spawn(async move {
                if let Err(error) = admin::run(looks, recorder, listener, until).await {
                    tracing::error!(%error, "cannot serve metrics and status");
                    broken.cancel();
                }
            });
            (serving, closing)
        });
        let _stopped_in_the_end = stopping.clone().drop_guard();
        let peers = known;
        Ok(Self {
            addresses,
            stopping,
            tasks,
            witness,
            bus,
            tunnelling,
            admin,
            looks,
            peers,
            renewal,
            _stopped_in_the_end,
        })
    }

    /// Applies the parts of a configuration that a running gateway can change.
    fn reload(&self, config: &GatewayConfig) {
        logging::set_level(&config.log);
        self.peers.send_replace(links::peers(&config.peers));
        self.renewal.notify_one();
    }

    /// Returns the addresses on which the gateway listens.
    pub(crate) const fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Stops the gateway in the order that the module documentation describes, and waits for the end.
    pub(crate) async fn stop(mut self) {
        self.stopping.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            if let Err(error) = ended {
                tracing::error!(%error, "a task of the gateway panicked");
            }
        }
        // An error means that the thread panicked, which is logged already.
        _ = self.tunnelling.await;
        self.witness.shutdown().await;
        self.bus.shutdown().await;
        if let Some((serving, closing)) = self.admin {
            closing.cancel();
            _ = serving.await;
        }
    }
}

fn bind(listen: Listen) -> anyhow::Result<Option<net::TcpListener>> {
    let Listen::At(listen) = listen else { return Ok(None) };
    Ok(Some(acceptor::bind(listen).with_context(|| format!("cannot listen at {listen}"))?))
}

/// Returns the certificate files that this gateway watches, with the code that applies each.
fn certificates(
    config: &GatewayConfig,
    (tunnels, own): (Arc<Tunnels>, Option<Arc<Credentials>>),
    bus: Option<Arc<Credentials>>,
) -> Certificates {
    let mut certificates = Certificates::default();
    if let (Some(files), Some(own)) = (config.gateway.files(), own) {
        certificates.watch("links", files, move |files| {
            let material = node_client::credentials::renewed(own.region(), files)?;
            tunnels.reload_tls(&material)?;
            Ok(own.reload(&material)?)
        });
    }
    if let (Some(files), Some(credentials)) = (config.cluster.files(), bus) {
        certificates.watch("bus", files, move |files| {
            Ok(credentials.reload(&node_client::credentials::renewed(credentials.region(), files)?)?)
        });
    }
    certificates
}

/// Applies renewed certificates until `stopping` is cancelled.
async fn look_after(mut certificates: Certificates, renewal: Arc<Notify>, stopping: CancellationToken) {
    let mut due = interval(CERTIFICATES_INTERVAL);
    loop {
        tokio::select! {
            () = stopping.cancelled() => return,
            _ = due.tick() => {}
            () = renewal.notified() => {}
        }
        certificates.look();
    }
}

/// Returns the announcement of this gateway to the nodes of its region, with the address of its bus.
fn attachment(config: &GatewayConfig, bus: SocketAddr, voter: NodeId) -> Attachment {
    let announced = config.cluster.announce.as_ref();
    let host = announced.map_or_else(|| bus.ip().to_string(), |announced| announced.host().to_owned());
    let bus_port = announced.and_then(Announced::port).unwrap_or_else(|| bus.port());
    Attachment {
        region: config.region.id,
        name: config.gateway.name.to_string(),
        instance: rand::random(),
        address: Reached { host, port: 0, tls_port: 0, bus_port }.bus(),
        peers: config.peers.iter().map(|peer| peer.id).collect(),
        voter: Some(voter),
        leaves: false,
    }
}

/// The gateway's handlers for the bus: it accepts streams and votes.
struct BusHandlers {
    arrivals: mpsc::Sender<Arrival>,
    witness: Arc<ControlPlane>,
}

impl Handlers for BusHandlers {
    async fn raft(&self, request: Bytes) -> Result<Vec<u8>, Malformed> {
        self.witness.answer(request).await
    }

    async fn control(&self, request: Bytes) -> Result<Vec<u8>, Malformed> {
        let answer = match rmp_serde::from_slice(&request)? {
            // A witness can be the leader for a moment.
            Request::Report(_) => Response::NotHere(None),
            _ => Response::Failed("this is a gateway: ask a node".to_owned()),
        };
        rmp_serde::to_vec_named(&answer).map_err(|_| Malformed)
    }

    fn gossip(&self, _from: SocketAddr, _message: Bytes) {}

    fn feed(&self, arrival: Arrival) {
        // If the queue is full, the stream is closed and its primary chooses another gateway.
        let _ = self.arrivals.try_send(arrival);
    }
}
