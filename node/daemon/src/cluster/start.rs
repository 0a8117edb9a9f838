//! Starts and stops a node's part in its cluster.
//!
//! # Threads
//! One thread runs everything that has to respond in time (the bus, Raft, gossip, the agent, the control loop). Another
//! thread runs replication, which may keep a core busy.
//!
//! # Shutdown order
//! 1. `stopping` is cancelled: the listener, the agent, the control loop and gossip end. Gossip announces that this
//!    node leaves.
//! 2. Replication ends, after a chance to send what the last writes left in the log.
//! 3. Raft closes its file, and the bus closes its connections.
//!
//! All of this has [`END_MAX`]. Whatever has not ended by then is abandoned: a disk that hangs must not keep the
//! process from ending, and everything that was promised is safe.
//!
//! A disk failure ends the node, because a node that cannot record its vote must not vote. A primary hands over first.

mod newcomer;

use std::{
    net::{
        SocketAddr, {self},
    },
    num::NonZeroU16,
    path::Path,
    sync::{Arc, mpsc as blocking},
    thread::{
        JoinHandle, {self},
    },
};

use anyhow::Context as _;
use bus::{Arrival, Bus, Handlers, Malformed};
use config::{Announced, Cluster as Config};
use geo_link::tls::Credentials;
use meridian_node::{
    parts::cluster::{
        Cluster,
        gateways::Gateways,
        replication::{Handle, Links, Replication},
    },
    server::Server,
};
use node_cluster::{
    Addresses, Controller, ControllerOptions, Founder,
    control::Request,
    gossip::{Gossip, GossipOptions},
};
use raft::{ControlPlane, limits::END_MAX};
use tokio::{runtime::Builder, sync::mpsc, task::JoinSet, time::timeout};
use tokio_util::{bytes::Bytes, sync::CancellationToken};

use self::newcomer::Newcomer;
use super::{
    agent::{
        AgentParts, NodeAgent, {self},
    },
    control_loop::ControlLoop,
    gossip::{Gossiping, Suspects},
};
use crate::{
    limits::{EMPTY_AFTER, GOSSIP_WAITING, LEAVE_MAX},
    snapshots::Found,
};

/// The socket of the bus, and the way of the clients that connect there.
type Listener = (net::TcpListener, mpsc::Sender<Arrival>);

/// The running cluster tasks.
pub(crate) struct Running {
    thread: JoinHandle<()>,
}

impl Running {
    /// Waits for the cluster tasks to end, which happens when the server stops.
    pub(crate) fn join(self) {
        if self.thread.join().is_err() {
            tracing::error!("the cluster's thread panicked");
        }
    }
}

/// Returns the addresses at which other nodes and clients reach this node. It listens at `redis` and `tls` for clients,
/// and at `bus` for nodes.
pub(crate) fn addresses(
    config: &Config,
    redis: Option<SocketAddr>,
    tls: Option<SocketAddr>,
    bus: SocketAddr,
) -> Addresses {
    let announced = config.announce.as_ref();
    let host = announced.map_or_else(|| bus.ip().to_string(), |announced| announced.host().to_owned());
    // A port that is not open is not announced.
    let port = |mapped: Option<u16>, address: SocketAddr| mapped.unwrap_or_else(|| address.port());
    let [tls_port, bus_port] =
        [config.announce_tls_port, config.announce_bus_port].map(|port| port.map(NonZeroU16::get));
    Addresses {
        host,
        port: redis.map_or(0, |redis| port(announced.and_then(Announced::port), redis)),
        tls_port: tls.map_or(0, |tls| port(tls_port, tls)),
        bus_port: port(bus_port, bus),
    }
}

/// Starts a node's part in its cluster. When this returns, other nodes can reach it.
///
/// # Errors
/// If the certificates or the file of the cluster map cannot be used, or if a thread cannot start.
pub(crate) fn start(
    server: &Arc<Server>,
    dir: &Path,
    listener: Listener,
    credentials: Option<Arc<Credentials>>,
    founder: Founder,
    snapshot: Option<Found>,
) -> anyhow::Result<Running> {
    let cluster = server.cluster.clone();
    let (server, path) = (server.clone(), dir.to_owned());
    let (started, has_started) = blocking::sync_channel(1);
    let body = move || {
        let runtime = match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => return drop(started.send(Err(error.into()))),
        };
        let stopping = server.stopping.clone();
        runtime.block_on(async {
            let assembled = assemble(&server, &cluster, &path, credentials, founder, snapshot).await;
            match assembled {
                Err(error) => drop(started.send(Err(error))),
                Ok(assembly) => {
                    // The receiver waits for this message, so it still exists.
                    let _ = started.send(Ok(()));
                    assembly.run(&server, &cluster, listener, stopping).await;
                }
            }
        });
        // Do not wait for tasks that still wait for a disk.
        runtime.shutdown_background();
    };
    let thread = thread::Builder::new().name("cluster".to_owned()).spawn(body).context("cannot start a thread")?;
    has_started.recv().context("the cluster's thread ended at once")??;
    Ok(Running { thread })
}

/// All parts, assembled but not running yet.
struct Assembly {
    bus: Bus,
    credentials: Option<Arc<Credentials>>,
    plane: Arc<ControlPlane>,
    agent: Arc<NodeAgent>,
    control_loop: ControlLoop,
    gossiping: Gossiping,
    newcomer: Newcomer,
    packets: mpsc::Sender<Bytes>,
    replication: Replication,
    feeds: Handle,
}

async fn assemble(
    server: &Arc<Server>,
    cluster: &Arc<Cluster>,
    dir: &Path,
    credentials: Option<Arc<Credentials>>,
    founder: Founder,
    snapshot: Option<Found>,
) -> anyhow::Result<Assembly> {
    let config = &server.config.cluster;
    let bus = Bus::new(credentials.clone());
    let plane = Arc::new(ControlPlane::start(dir, server.config.node.disk_delay, founder.id, bus.clone()).await?);
    let parts = (server.store.clone(), server.clock.clone(), server.mark.clone());
    let gateways = Arc::new(Gateways::new(founder.id, server.config.region.id, bus.clone(), server.clock.clone()));
    let redial = meridian_node::server::links::Links::settings(server).reconnect_max;
    let links = server.links.streams().map(|streams| Links::new(&server.snapshots, streams, gateways.clone(), redial));
    let (replication, feeds) =
        Replication::new(founder.id, &server.config, parts, bus.clone(), cluster.share_sequencer(), links);
    if let Some(warm) = snapshot.as_ref().and_then(Found::warm) {
        replication.shared().expect_snapshot(warm);
    }
    let (packets, arrived) = mpsc::channel(GOSSIP_WAITING);
    let (reports, reported) = agent::reports();
    let suspects = Arc::new(Suspects::default());
    let gossiping = Gossiping {
        gossip: Gossip::new(founder.id, founder.run, gossip_options(config), rand::random()),
        bus: bus.clone(),
        clock: server.clock.clone(),
        cluster: cluster.clone(),
        suspects: suspects.clone(),
        maps: plane.map(),
        packets: arrived,
    };
    let newcomer = Newcomer::new(cluster.clone(), plane.clone(), bus.clone(), founder.clone(), &server.config, dir);
    let controller = Controller::new(controller_options(config));
    let control_loop = ControlLoop {
        controller,
        plane: plane.clone(),
        server: server.clone(),
        reports: reported,
        gateways: gateways.clone(),
    };
    let agent = Arc::new(NodeAgent::new(AgentParts {
        server: server.clone(),
        cluster: cluster.clone(),
        plane: plane.clone(),
        bus: bus.clone(),
        founder,
        suspects,
        replication: feeds.clone(),
        shared: replication.shared(),
        gateways: gateways.clone(),
        reports,
        snapshot: snapshot.into(),
    }));
    cluster.attach(replication.shared(), gateways, agent.takeover_trigger());
    Ok(Assembly { bus, credentials, plane, agent, control_loop, gossiping, newcomer, packets, replication, feeds })
}

fn gossip_options(config: &Config) -> GossipOptions {
    let probe_period = config.gossip_every;
    GossipOptions { probe_period, probe_rtt: probe_period * 3 / 10, ..GossipOptions::default() }
}

fn controller_options(config: &Config) -> ControllerOptions {
    ControllerOptions { lease: config.lease, fresh: config.lease, patience: EMPTY_AFTER }
}

impl Assembly {
    /// Runs until `stopping`, and then shuts down in the order described at the top of this file.
    async fn run(self, server: &Server, cluster: &Cluster, (socket, clients): Listener, stopping: CancellationToken) {
        let Self { bus, credentials, plane, agent, control_loop, gossiping, newcomer, packets, replication, feeds } =
            self;
        let replicating = CancellationToken::new();
        let thread = replication.start(replicating.clone());
        let handlers = Arc::new(Node { agent: agent.clone(), plane: plane.clone(), packets, feeds, clients });
        let mut tasks = JoinSet::new();
        let until = || stopping.clone();
        let (listening, failed) = (until(), plane.clone());
        tasks.spawn(async move {
            if let Err(error) = bus::listen(socket, credentials, handlers, listening).await {
                tracing::error!(%error, "cannot listen for other nodes");
            }
        });
        let (reporting, until_reporting) = (agent.clone(), until());
        tasks.spawn(async move { reporting.report_on(&until_reporting).await });
        tasks.spawn(agent.clone().follow(until()));
        let (comparing, until_comparing) = (agent.clone(), until());
        tasks.spawn(async move { comparing.compare_clocks(&until_comparing).await });
        let (aside, until_aside) = (agent.clone(), until());
        let (finding, until_finding) = (agent.clone(), until());
        tasks.spawn(async move { finding.find_others(&until_finding).await });
        let (changing, until_changing) = (agent.clone(), until());
        tasks.spawn(async move { changing.change_regions(&until_changing).await });
        let (spreading, until_spreading) = (agent.clone(), until());
        tasks.spawn(async move { spreading.spread_texts(&until_spreading).await });
        let (taking_over, until_taking_over) = (agent, until());
        tasks.spawn(async move { aside.step_aside(&until_aside).await });
        tasks.spawn(async move { taking_over.take_over(&until_taking_over).await });
        tasks.spawn(control_loop.run(until()));
        tasks.spawn(gossiping.run(until()));
        tasks.spawn(newcomer.run(until()));
        tokio::select! {
            () = stopping.cancelled() => {}
            reason = failed.failure() => {
                tracing::error!(%reason, "the control plane has failed: this node stops");
                server.ending.cancel();
                _ = stopping.run_until_cancelled(timeout(LEAVE_MAX, cluster.until_handed_over())).await;
                server.stopping.cancel();
            }
        }
        let end = async {
            while let Some(ended) = tasks.join_next().await {
                if let Err(error) = ended {
                    tracing::error!(%error, "a task of the cluster panicked");
                }
            }
            replicating.cancel();
            if let Some(thread) = thread {
                // The thread ends after its farewell messages; nothing else is left to do on the current thread.
                _ = tokio::task::spawn_blocking(move || thread.join()).await;
            }
            plane.shutdown().await;
            bus.shutdown().await;
        };
        if timeout(END_MAX, end).await.is_err() {
            tracing::warn!(after = ?END_MAX, "the cluster tasks of this node do not end in time, and are abandoned");
        }
    }
}

/// The handlers for requests of other nodes.
struct Node {
    agent: Arc<NodeAgent>,
    plane: Arc<ControlPlane>,
    packets: mpsc::Sender<Bytes>,
    feeds: Handle,
    clients: mpsc::Sender<Arrival>,
}

impl Handlers for Node {
    async fn raft(&self, request: Bytes) -> Result<Vec<u8>, Malformed> {
        self.plane.answer(request).await
    }

    async fn control(&self, request: Bytes) -> Result<Vec<u8>, Malformed> {
        let request: Request = rmp_serde::from_slice(&request)?;
        let response = self.agent.answer(request).await;
        // Encoded with field names, so that a node of an older version can ignore fields that it does not know.
        rmp_serde::to_vec_named(&response).map_err(|_| Malformed)
    }

    fn gossip(&self, _from: SocketAddr, message: Bytes) {
        // A message that does not fit is dropped: gossip repeats itself.
        let _ = self.packets.try_send(message);
    }

    fn published(&self, message: &[u8]) {
        self.agent.parts.server.receive_message(message);
    }

    fn announced(&self, interest: &[u8]) {
        self.agent.parts.server.receive_announcement(interest);
    }

    fn feed(&self, arrival: Arrival) {
        // A connection that does not fit is closed, and the other node dials again.
        let _ = self.feeds.arrivals.try_send(arrival);
    }

    fn client(&self, arrival: Arrival) {
        let _ = self.clients.try_send(arrival);
    }
}
