//! A node: how the process is assembled and how it stops.
//!
//! # Threads
//! N workers with the connections of clients, one for long scripts, one acceptor, one admin server, two for
//! housekeeping, one for snapshots, one gateway with all links. Each ends when `stopping` is cancelled, and each is
//! joined.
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

use std::{
    fmt, io,
    net::{SocketAddr, TcpListener},
    path::Path,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread::{self, JoinHandle},
};

use anyhow::Context as _;
use clock::{Incarnation, Offset, Origin, OsClock, State, Time};
use config::{Listen, NodeConfig, Report};
use geo_link::tls::Credentials;
use meridian_node::{
    cluster::Cluster,
    limits::FAREWELL,
    links::{self, Links},
    mark::Mark,
    memory,
    parameters::Parameters,
    process,
    regions::OtherRegions,
    server::{
        Server, ServerParts,
        acceptor::{self, Listening},
        aside::Aside,
        tls,
        worker::Worker,
    },
};
use metrics_exporter_prometheus::PrometheusHandle;
use node_core::{
    cluster::{Founder, Id, NodeId, Regions, Run, SequencerOptions, ShardIncarnation, sequencer::limits::HOLD_BUDGET},
    store::{Store, StoreOptions},
};
use tokio::{
    runtime::Builder,
    signal::unix::{Signal, SignalKind, signal},
    sync::{mpsc, oneshot},
    time::{interval, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    admin,
    certificates::Certificates,
    cluster::start,
    housekeeping::{Disk, Housekeeping},
    limits::{ACCEPT_QUEUE, CERTIFICATES_INTERVAL, LEAVE_MAX, SERVICE_CHECK_INTERVAL, STOP_MAX},
    reload::Reloading,
    service::{self, Service},
    snapshots::{self, Found},
    state::StateDir,
};

/// A running node.
pub struct Node {
    server: Arc<Server>,
    addresses: Addresses,
    acceptor: JoinHandle<()>,
    workers: Vec<JoinHandle<()>>,
    housekeeping: JoinHandle<()>,
    sweeper: JoinHandle<()>,
    snapshots: Option<JoinHandle<()>>,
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
        let node = Node::start(config, config_file)?;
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
                signal = signals.next() => break signal,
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
            save_at_stop(server, disk, &mut signals).await?;
            tracing::info!("stopped");
        }
        Ok(())
    })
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
    /// Assembles a node from its configuration and starts it. When this returns, the node serves clients.
    ///
    /// # Errors
    /// Any error that prevents the start: the state directory, an address in use, certificates, threads.
    pub fn start(config: NodeConfig, config_file: Option<String>) -> anyhow::Result<Self> {
        let max_memory = memory::prepare(&config.memory)?;
        let clock = Arc::new(OsClock::with_offset(Offset::from_nanos(config.clock.offset.as_nanos())));
        let mut dir = config.node.dir.as_deref().map(|dir| StateDir::open(dir, config.node.disk_delay)).transpose()?;
        // In a cluster, the cluster map has the changes that operators made to the other regions.
        let said = match (&dir, config.cluster.listen) {
            (Some(dir), Listen::Off) => dir.regions()?,
            _ => Regions::new(),
        };
        let regions = OtherRegions::new(links::peers(&config.peers), &said);
        let membership = Membership::of(&config, dir.as_ref())?;
        let found = dir.as_mut().map(|dir| find_snapshot(&config, dir, &regions)).transpose()?.flatten();
        let state = dir.as_ref().map_or(State::FIRST, StateDir::state);
        let incarnation = ShardIncarnation::of_lone_node(config.region.id, state, clock.now().wall);
        let store = Arc::new(build_store(&config, max_memory, &regions, incarnation, found.is_some()));
        let recorder = admin::install_recorder()?;
        let (listening, mut addresses) = bind_client_sockets(&config)?;
        let admin = open_admin(&config)?;
        addresses.admin = admin.as_ref().map(TcpListener::local_addr).transpose()?;

        let mark = Arc::new(Mark::new(dir.as_ref().map_or(Time::MAX, |dir| dir.state().mark)));
        let parameters = Parameters::new(&config, config.auth.password().context("cannot read the password file")?);
        let address = addresses.redis.or(addresses.tls);
        let workers = config.node.worker_count();
        let cluster = Arc::new(build_cluster(&config, membership.as_ref()));
        let parts = ServerParts { config, config_file, store, clock, cluster, mark, parameters, regions, address };
        let server = Arc::new(Server::new(parts));
        server.apply_prefixes(Some(&server.config.prefixes));
        server.functions.restore(dir.as_ref().map(StateDir::libraries).unwrap_or_default());
        let path = dir.as_ref().map(|dir| dir.path().to_owned());

        let admin = admin.map(|listener| start_admin(&server, recorder, listener)).transpose()?;
        let credentials = meridian_node::credentials::of_node(&server.config)?;
        memory::note_start();
        let is_warm = found.is_some();
        if let Some((found, dir)) = found.zip(dir.as_mut()) {
            found.load(&server, dir)?;
            server.store.begin_incarnation(incarnation.origin, incarnation.birth, incarnation.birth);
        }
        server.snapshots.status().changes = server.store.log_end();
        let certificates =
            certificates(&server, credentials.clone(), listening.iter().find_map(|door| door.tls.clone()));
        let (housekeeping, sweeper) = Housekeeping::new(server.clone(), dir, certificates);
        let disk = housekeeping.disk();
        let snapshots = path.clone().map(|path| start_snapshots(&server, path)).transpose()?;
        let sweeper = spawn("sweeper", move || sweeper.run())?;
        let housekeeping = spawn("housekeeping", move || housekeeping.run())?;
        server.mark.kept_by(housekeeping.thread().clone());
        let (queues, workers) = start_workers(&server, workers)?;
        addresses.gateway = Links::start(&server)?;
        let cluster =
            membership.zip(path).map(|(own, path)| own.start(&server, &path, credentials, &addresses)).transpose()?;
        if !is_warm {
            // The loaded keys must not count as what an empty process holds.
            memory::note_start();
        }
        let acceptor = start_acceptor(&server, listening, queues)?;

        if let Some((key, address)) = server.config.open_to_all() {
            tracing::warn!(
                key,
                %address,
                "ANYONE who can reach this address can read and delete everything: set requirepass_file or \
                 protected_mode in [auth]"
            );
        }
        server.ready.store(true, Relaxed);
        let region = &server.config.region;
        tracing::info!(
            region = %region.name,
            id = %region.id,
            origin = %server.store.origin(),
            redis = addresses.redis.map(tracing::field::display),
            tls = addresses.tls.map(tracing::field::display),
            proxy = addresses.proxy.map(tracing::field::display),
            admin = addresses.admin.map(tracing::field::display),
            gateway = addresses.gateway.map(tracing::field::display),
            "node is up"
        );
        Ok(Self { server, addresses, acceptor, workers, housekeeping, sweeper, snapshots, disk, cluster, admin })
    }

    /// Returns the addresses on which the node listens.
    pub const fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Stops the node in the order that the module documentation describes, and waits for the end.
    pub fn stop(self) {
        self.server.stopping.cancel();
        join(self.acceptor);
        self.server.clients.close_all();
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

/// What makes this node a member of a cluster.
struct Membership {
    id: NodeId,
    run: Run,
    socket: TcpListener,
}

impl Membership {
    /// Returns the configured membership, if there is one. The socket listens, but no request is answered yet.
    fn of(config: &NodeConfig, dir: Option<&StateDir>) -> anyhow::Result<Option<Self>> {
        let (Listen::At(listen), Some(dir)) = (config.cluster.listen, dir) else { return Ok(None) };
        let (id, run) = (dir.node_id(|| Id::from_bytes(rand::random()))?, dir.next_run()?);
        let socket = acceptor::bind(listen).with_context(|| format!("cannot listen at {listen}"))?;
        Ok(Some(Self { id, run, socket }))
    }

    fn start(
        self,
        server: &Arc<Server>,
        dir: &Path,
        credentials: Option<Arc<Credentials>>,
        addresses: &Addresses,
    ) -> anyhow::Result<start::Running> {
        let bus = self.socket.local_addr()?;
        let addresses = start::addresses(&server.config.cluster, addresses.redis, addresses.tls, bus);
        let founder = Founder { id: self.id, run: self.run, addresses };
        start::start(server, dir, self.socket, credentials, founder)
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// Returns the certificate files that this node watches, with the code that applies each.
fn certificates(
    server: &Arc<Server>,
    bus: Option<Arc<Credentials>>,
    clients: Option<Arc<tls::Handshakes>>,
) -> Certificates {
    let (mut certificates, config) = (Certificates::default(), &server.config);
    watch_links(server, &mut certificates);
    if let (Some(files), Some(credentials)) = (config.cluster.files(), bus) {
        certificates.watch("bus", files, move |files| {
            Ok(credentials.reload(&meridian_node::credentials::renewed(credentials.region(), files)?)?)
        });
    }
    if let (Some(files), Some(clients)) = (config.tls.files(), clients) {
        certificates.watch("clients", files, move |files| Ok(clients.reload(files)?));
    }
    certificates
}

/// Watches the certificates of the embedded gateway, if there is one.
fn watch_links(server: &Arc<Server>, certificates: &mut Certificates) {
    if let (Some(files), false) = (Links::settings(server).files(), server.cluster.is_enabled) {
        let server = Arc::downgrade(server);
        certificates.watch("links", files, move |files| {
            let Some(server) = server.upgrade() else { return Ok(()) };
            Ok(server
                .links
                .reload_tls(&meridian_node::credentials::renewed(server.config.region.name.as_str(), files)?)?)
        });
    }
}

fn build_cluster(config: &NodeConfig, membership: Option<&Membership>) -> Cluster {
    let options =
        SequencerOptions { lease: config.cluster.lease, max_drift: config.clock.max_drift, hold_budget: HOLD_BUDGET };
    match membership {
        Some(own) => Cluster::new(own.id, own.run, options),
        None => Cluster::of_one(config.region.id, options),
    }
}

/// Opens the snapshot in a state directory, if there is one to load.
fn find_snapshot(config: &NodeConfig, dir: &mut StateDir, regions: &OtherRegions) -> anyhow::Result<Option<Found>> {
    let start = snapshot::Start {
        region: config.region.id,
        state: dir.state(),
        is_alone: !config.cluster.listen.is_on() && regions.all().is_empty(),
        accepts_loss: config.snapshot.accept_loss,
    };
    Found::open(dir, &start)
}

fn start_snapshots(server: &Arc<Server>, dir: std::path::PathBuf) -> anyhow::Result<JoinHandle<()>> {
    let shared = server.clone();
    let thread = spawn("snapshots", move || snapshots::run(&shared, &dir))?;
    server.snapshots.written_by(thread.thread().clone());
    Ok(thread)
}

/// Creates an empty store. That of a lone node begins its `incarnation` at once, unless it `loads` a snapshot first.
fn build_store(
    config: &NodeConfig,
    max_memory: usize,
    regions: &OtherRegions,
    incarnation: ShardIncarnation,
    loads: bool,
) -> Store {
    // With a Raft group, the map decides which nodes stamp writes, and under which incarnation.
    let unborn = Origin::new(config.region.id, Incarnation::UNBORN);
    let store = Store::new(&StoreOptions {
        origin: if config.cluster.listen.is_on() || loads { unborn } else { incarnation.origin },
        start: incarnation.birth,
        peers: regions.all().iter().map(|peer| peer.id).collect(),
        stripes: config.memory.stripes as usize,
        log_records: memory::log_records(&config.memory) as usize,
        hash_seed: rand::random(),
    });
    let (settings, memory) = (store.settings(), &config.memory);
    settings.set_max_memory(max_memory);
    settings.set_compress_from(memory.compress_from.as_usize());
    settings.set_policy(policy(memory.maxmemory_policy));
    settings.set_samples(memory.maxmemory_samples as usize);
    settings.set_lfu_log_factor(memory.lfu_log_factor);
    settings.set_lfu_decay_minutes((memory.lfu_decay_time.as_secs() / 60) as u32);
    settings.set_tombstone_budget(memory.tombstone_budget.as_usize());
    store
}

/// Returns the store's policy of the same name.
fn policy(configured: config::MaxmemoryPolicy) -> node_core::store::EvictionPolicy {
    let name = configured.to_string();
    node_core::store::EvictionPolicy::from_name(&name).expect("both lists have the same names")
}

/// Binds the sockets for clients before any thread starts, so that an address in use is reported at once.
fn bind_client_sockets(config: &NodeConfig) -> anyhow::Result<(Vec<Listening>, Addresses)> {
    let (mut listening, mut addresses) = (Vec::new(), Addresses::default());
    let bind = |listen: SocketAddr| acceptor::bind(listen).with_context(|| format!("cannot listen at {listen}"));
    if let Listen::At(listen) = config.node.listen {
        let listener = bind(listen)?;
        addresses.redis = Some(listener.local_addr()?);
        listening.push(Listening { listener, tls: None, proxied: false });
    }
    if let (Listen::At(listen), Some(files)) = (config.tls.listen, config.tls.files()) {
        let tls = Some(Arc::new(tls::Handshakes::new(files)?));
        let listener = bind(listen)?;
        addresses.tls = Some(listener.local_addr()?);
        listening.push(Listening { listener, tls, proxied: false });
    }
    if let Listen::At(listen) = config.cluster.proxy {
        let listener = bind(listen)?;
        addresses.proxy = Some(listener.local_addr()?);
        listening.push(Listening { listener, tls: None, proxied: true });
    }
    Ok((listening, addresses))
}

fn open_admin(config: &NodeConfig) -> anyhow::Result<Option<TcpListener>> {
    let Listen::At(listen) = config.node.admin else { return Ok(None) };
    Ok(Some(acceptor::bind(listen).with_context(|| format!("cannot listen at {listen}"))?))
}

fn start_admin(
    server: &Arc<Server>,
    recorder: PrometheusHandle,
    listener: TcpListener,
) -> anyhow::Result<(JoinHandle<()>, CancellationToken)> {
    let (server, closing) = (server.clone(), CancellationToken::new());
    let until = closing.clone();
    let thread = spawn("admin", move || {
        let run = || {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(admin::run(server.clone(), recorder, listener, until))
        };
        or_stop(&server, "admin", run());
    })?;
    Ok((thread, closing))
}

type Workers = (acceptor::Workers, Vec<JoinHandle<()>>);

fn start_workers(server: &Arc<Server>, count: usize) -> anyhow::Result<Workers> {
    let (mut queues, mut threads) = (Vec::new(), Vec::new());
    let ((aside, jobs), script_server) = (Aside::new(), server.clone());
    threads.push(spawn("long-scripts", move || {
        or_stop(&script_server.clone(), "worker", jobs.run(script_server, count + 1));
    })?);
    // The last one is the spare worker.
    for index in 0..=count {
        let (queue, arrivals) = mpsc::channel(ACCEPT_QUEUE);
        let (worker_server, aside) = (server.clone(), aside.clone());
        queues.push(queue);
        threads.push(spawn(&format!("worker-{index}"), move || {
            or_stop(&worker_server.clone(), "worker", Worker::run(worker_server, index, arrivals, aside));
        })?);
    }
    let spare = queues.pop().context("there is always a spare worker")?;
    Ok((acceptor::Workers { regular: queues, spare }, threads))
}

fn start_acceptor(
    server: &Arc<Server>,
    listening: Vec<Listening>,
    queues: acceptor::Workers,
) -> anyhow::Result<JoinHandle<()>> {
    let server = server.clone();
    spawn("acceptor", move || {
        let run = || {
            Builder::new_current_thread().enable_all().build()?.block_on(async {
                tokio::select! {
                    ended = acceptor::run(server.clone(), listening, queues) => ended,
                    () = server.spread_interests() => Ok(()),
                }
            })
        };
        or_stop(&server, "acceptor", run());
    })
}

/// Stops the whole node if one of its parts has failed: half a node is of no use.
fn or_stop(server: &Server, part: &str, outcome: io::Result<()>) {
    if let Err(error) = outcome {
        tracing::error!(%error, part, "a part of this node has failed");
        server.stopping.cancel();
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
