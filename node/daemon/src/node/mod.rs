//! A node: how the process runs and how it stops. `assembly` starts it.
//!
//! # Threads
//! N workers with the connections of clients, one for long scripts, one acceptor, one admin server, two for
//! housekeeping, one for snapshots and one for kept ones, one gateway with all links. Each ends when `stopping` is
//! cancelled, and each is joined.
//!
//! # Shutdown order
//! 1. `ending` is cancelled: /health/ready returns 503. A primary hands over to a replica while clients are still
//!    served, for `LEAVE_MAX` at most. A second signal skips this step.
//! 2. `stopping` is cancelled: the node accepts no connections, and the links say goodbye.
//! 3. Each connection finishes its current turn and writes the replies. A client that does not read them within
//!    [`DRAIN_MAX`](meridian_node::limits::DRAIN_MAX) is disconnected.
//! 4. The workers end, then housekeeping, which persists the mark as long as writes are possible.
//! 5. The admin server ends last, and responds until then.
//! 6. The snapshot is written, if one is wanted. That has no time limit; another signal gives it up.
//!
//! A script that has written is never stopped. If it outlasts `STOP_MAX`, the process exits while it holds its stripes.
//!
//! SIGHUP stops nothing: the node reads its configuration again, see `reload`. A lone node without a gateway
//! opens one then, because a restart would empty the only copy of its data.

mod assembly;
mod crew;
mod doors;

use std::{
    fmt, io,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread::{
        JoinHandle, {self},
    },
};

use anyhow::{Context as _, ensure};
use config::{NodeConfig, Report};
use meridian_node::{
    limits::FAREWELL,
    machine::process,
    parts::snapshots::GivenUp,
    server::{Server, links::Links},
};
use node_protocol::slot::SlotSet;
use tokio::{
    runtime::Builder,
    signal::unix::{Signal, SignalKind, signal},
    sync::oneshot,
    time::{interval, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    certificates::Certificates,
    cluster::start,
    housekeeping::Disk,
    limits::{CERTIFICATES_INTERVAL, LEAVE_MAX, SERVICE_CHECK_INTERVAL, STOP_MAX},
    reload::Reloading,
    service::{
        Service, {self},
    },
    snapshots,
};

/// A running node.
pub struct Node {
    server: Arc<Server>,
    addresses: Addresses,
    acceptor: Option<JoinHandle<()>>,
    workers: Vec<JoinHandle<()>>,
    housekeeping: JoinHandle<()>,
    sweeper: JoinHandle<()>,
    snapshots: Option<JoinHandle<()>>,
    merge: Option<JoinHandle<()>>,
    disk: Option<Arc<Disk>>,
    cluster: Option<start::Running>,
    admin: Option<(JoinHandle<()>, CancellationToken)>,
}

/// The addresses on which a node listens. Ports that the system chose are filled in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// For clients in plain text.
    pub redis: Option<SocketAddr>,
    /// For clients over TLS.
    pub tls: Option<SocketAddr>,
    /// For clients that do not support clusters.
    pub proxy: Option<SocketAddr>,
    /// The same over TLS.
    pub tls_proxy: Option<SocketAddr>,
    /// For clients of Sentinel.
    pub sentinel: Option<SocketAddr>,
    /// For metrics, health and status.
    pub admin: Option<SocketAddr>,
    /// For links from other regions.
    pub gateway: Option<SocketAddr>,
}

/// Starts a node, waits for a stop signal, and stops it. `load` reads the configuration again for a reload.
///
/// # Errors
/// Any error that prevents the start or ends the node.
pub fn run(
    config: NodeConfig,
    config_file: Option<String>,
    load: &dyn Fn() -> Result<NodeConfig, Report>,
) -> anyhow::Result<()> {
    let (files, wanted) = (process::raise_file_limit(), config.limits.maxclients);
    let fitting = |mut config: NodeConfig| {
        config.limits.maxclients = process::clients_within(files, config.limits.maxclients);
        config
    };
    let (config, load) = (fitting(config), || load().map(fitting));
    if config.limits.maxclients < wanted {
        let maxclients = config.limits.maxclients;
        tracing::warn!(
            maxclients,
            wanted,
            files,
            "maxclients is lowered to fit the number of files that this process may open"
        );
    }
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        // Installed first, so that a signal during the start also causes an orderly stop.
        let (mut signals, mut reloads) = (StopSignals::install()?, signal(SignalKind::hangup())?);
        let mut next = Some(config);
        while let Some(config) = next {
            next = serve(config, config_file.clone(), &load, &mut signals, &mut reloads).await?;
        }
        Ok(())
    })
}

/// Runs a node until it stops. Returns its configuration if it has to start again.
async fn serve(
    config: NodeConfig,
    config_file: Option<String>,
    load: &dyn Fn() -> Result<NodeConfig, Report>,
    signals: &mut StopSignals,
    reloads: &mut Signal,
) -> anyhow::Result<Option<NodeConfig>> {
    let interrupted = CancellationToken::new();
    let Some(node) = start(config, config_file, signals, &interrupted).await? else {
        tracing::info!("stopped before the snapshot had caught up");
        return Ok(None);
    };
    let server = node.server.clone();
    let (mut reloading, mut service) = (Reloading::new(server.clone()), Service::default());
    let (mut looks, mut renewals) = (interval(SERVICE_CHECK_INTERVAL), interval(CERTIFICATES_INTERVAL));
    // The certificates of a gateway that a reload has opened. Housekeeping watches those of the start.
    let mut opened: Option<Certificates> = None;
    let reason = loop {
        tokio::select! {
            _ = looks.tick(), if !service.is_ready() => {
                service.tell(server.readiness(server.clock.now()), server.cluster.awaits_operator());
            }
            _ = reloads.recv() => {
                let loaded = load();
                opened = opened.or_else(|| open_gateway(&server, loaded.as_ref().ok()?));
                reloading.reload(loaded);
            }
            _ = renewals.tick(), if opened.is_some() => opened.iter_mut().for_each(Certificates::look),
            given_up = server.snapshots.refusal.wait() => return give_up_snapshot(node, given_up).await,
            signal = signals.next() => break signal,
            () = interrupted.cancelled() => break "a signal during the start",
            () = server.ending.cancelled() => break "a client has sent SHUTDOWN",
            () = server.stopping.cancelled() => break "a part of the node has failed",
        }
    };
    tracing::info!(reason, "stopping");
    // A part that has failed may have left half of a change.
    let is_orderly = !server.stopping.is_cancelled();
    service::notify_stopping();
    tokio::select! {
        () = leave(&server) => {}
        _ = signals.next() => tracing::warn!("second stop signal: this node stops without handing over"),
    }
    let disk = node.disk.clone().filter(|_| is_orderly);
    if stop_in_time(node).await? {
        save_at_stop(server, disk, signals).await?;
        tracing::info!("stopped");
    }
    Ok(None)
}

/// Stops a node of a cluster that must not serve its snapshot. Returns the configuration for its next start.
async fn give_up_snapshot(node: Node, given_up: &GivenUp) -> anyhow::Result<Option<NodeConfig>> {
    let server = node.server.clone();
    snapshots::give_up(server.config.node.dir.as_ref().context("a snapshot has a directory")?, given_up)?;
    ensure!(stop_in_time(node).await?, "the node cannot start again");
    // The next store needs the memory, whatever still refers to this one.
    server.store.clear_slots(&SlotSet::all());
    Ok(Some(server.config.clone()))
}

/// Starts a node on another thread. A signal meanwhile cancels `interrupted`.
async fn start(
    config: NodeConfig,
    config_file: Option<String>,
    signals: &mut StopSignals,
    interrupted: &CancellationToken,
) -> anyhow::Result<Option<Node>> {
    let ((started, mut has_started), token) = (oneshot::channel(), interrupted.clone());
    spawn("start", move || _ = started.send(Node::start_unless(&token, config, config_file)))?;
    tokio::select! {
        outcome = &mut has_started => return outcome?,
        _ = signals.next() => interrupted.cancel(),
    }
    has_started.await?
}

/// Writes the snapshot of a node that has stopped, unless a signal comes first.
async fn save_at_stop(server: Arc<Server>, disk: Option<Arc<Disk>>, signals: &mut StopSignals) -> anyhow::Result<()> {
    let Some((disk, dir)) = disk.zip(server.config.node.dir.clone()) else { return Ok(()) };
    let (saved, has_saved) = oneshot::channel();
    spawn("snapshots", move || _ = saved.send(snapshots::save_at_stop(&server, &dir, disk.state())))?;
    tokio::select! {
        biased;
        outcome = has_saved => outcome?,
        _ = signals.next() => {
            tracing::warn!("another stop signal: this node does not wait for a snapshot");
            Ok(())
        }
    }
}

/// Opens the gateway of a reloaded configuration, if the node has none yet. Returns its certificates.
fn open_gateway(server: &Arc<Server>, loaded: &NodeConfig) -> Option<Certificates> {
    if Links::are_possible(server) || !loaded.gateway.listen.is_on() {
        return None;
    }
    let dir = server.config.node.dir.as_ref().context("this node was started without a state directory");
    match dir.and_then(|_| Links::open(server, &loaded.gateway)) {
        Ok(address) => tracing::info!(address = address.map(tracing::field::display), "the gateway is open"),
        Err(error) => {
            tracing::error!(error = format!("{error:#}"), "cannot open the gateway");
            return None;
        }
    }
    let mut certificates = Certificates::default();
    watch_links(server, &mut certificates);
    Some(certificates)
}

/// Stops a node, unless that takes too long. Returns whether it has stopped.
async fn stop_in_time(node: Node) -> anyhow::Result<bool> {
    let patience = if node.server.abandons_scripts.load(Relaxed) { FAREWELL } else { STOP_MAX };
    let (stopped, has_stopped) = oneshot::channel();
    let thread = spawn("stop", move || {
        node.stop();
        _ = stopped.send(());
    })?;
    let has_stopped = timeout(patience, has_stopped).await.is_ok();
    if has_stopped {
        join(thread);
    } else {
        tracing::warn!(after = ?patience, "a script or a thread does not end: the process exits without it");
    }
    Ok(has_stopped)
}

/// Lets the node hand over before it stops, if that is possible within the time limit.
async fn leave(server: &Server) {
    server.ending.cancel();
    server.homes.until_left().await;
    let left = timeout(LEAVE_MAX, server.cluster.until_handed_over());
    tokio::select! {
        () = server.stopping.cancelled() => {}
        left = left => if left.is_err() {
            tracing::warn!("no replica took over in time: this node stops without handing over");
        }
    }
}

/// SIGTERM and SIGINT; both request an orderly stop.
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Installs the handlers of both signals. Requires a runtime.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn install() -> io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for one of the signals.
    pub async fn told(mut self) {
        self.next().await;
    }

    /// Waits for the next signal, and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

impl Node {
    /// Returns the addresses on which the node listens.
    pub const fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Stops the node in the order that the module documentation describes, and waits for the end.
    pub fn stop(self) {
        self.server.stopping.cancel();
        self.acceptor.into_iter().for_each(join);
        self.server.clients.close_all();
        if let Some(merge) = self.merge {
            merge.thread().unpark();
            join(merge);
        }
        // It might start the links again.
        self.sweeper.thread().unpark();
        join(self.sweeper);
        self.server.links.stop();
        self.workers.into_iter().for_each(join);
        if let Some(cluster) = self.cluster {
            cluster.join();
        }
        if let Some(snapshots) = self.snapshots {
            snapshots.thread().unpark();
            join(snapshots);
        }
        self.housekeeping.thread().unpark();
        join(self.housekeeping);
        if let Some((admin, end)) = self.admin {
            end.cancel();
            join(admin);
        }
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// Watches the certificates of the embedded gateway, if there is one.
fn watch_links(server: &Arc<Server>, certificates: &mut Certificates) {
    if let (Some(files), false) = (Links::settings(server).files(), server.cluster.is_enabled) {
        let server = Arc::downgrade(server);
        certificates.watch("links", files, move |files| {
            let Some(server) = server.upgrade() else { return Ok(()) };
            Ok(server
                .links
                .reload_tls(&node_client::credentials::renewed(server.config.region.name.as_str(), files)?)?)
        });
    }
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> anyhow::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.to_owned()).spawn(run).with_context(|| format!("cannot start thread {name}"))
}

fn join(thread: JoinHandle<()>) {
    let name = thread.thread().name().unwrap_or_default().to_owned();
    if thread.join().is_err() {
        tracing::error!(thread = name, "thread panicked");
    }
}
