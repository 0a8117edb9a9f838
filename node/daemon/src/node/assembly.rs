//! Assembles a node from its configuration: the store, the sockets and the threads.

use std::{
    io,
    net::TcpListener,
    path::Path,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread::JoinHandle,
};

use anyhow::Context as _;
use clock::{Incarnation, Offset, Origin, OsClock, State, Time};
use config::{Listen, NodeConfig};
use geo_link::tls::Credentials;
use meridian_node::{
    parts::{cluster::Cluster, mark::Mark, parameters::Parameters, regions::OtherRegions},
    server::{
        Server, ServerParts,
        links::{
            Links, {self},
        },
        memory,
    },
    serving::{
        acceptor::{
            Door, {self},
        },
        aside::Aside,
        tls,
        worker::Worker,
    },
};
use metrics_exporter_prometheus::PrometheusHandle;
use node_cluster::{
    Founder, Id, NodeId, Regions, Run, SequencerOptions, ShardIncarnation, sequencer::limits::HOLD_BUDGET,
};
use node_store::{Store, StoreOptions};
use tokio::{runtime::Builder, sync::mpsc};
use tokio_util::sync::CancellationToken;

use super::{
    Addresses, Node,
    crew::Pool,
    doors::{self, Doors},
    spawn, watch_links,
};
use crate::{
    admin,
    certificates::Certificates,
    cluster::start,
    housekeeping::Housekeeping,
    limits::ACCEPT_QUEUE,
    snapshots::{
        Fate, Found, Kept, {self},
    },
    state::StateDir,
};

impl Node {
    /// Assembles a node from its configuration and starts it. When this returns, the node serves clients.
    ///
    /// # Errors
    /// Any error that prevents the start: the state directory, an address in use, certificates, threads.
    pub fn start(config: NodeConfig, config_file: Option<String>) -> anyhow::Result<Self> {
        Self::start_unless(&CancellationToken::new(), config, config_file)?.context("nothing interrupts this start")
    }

    /// As [`start`](Self::start). Returns `None` if it is `interrupted` while a snapshot catches up. If the node must not
    /// serve the snapshot, it starts once more, with an empty store.
    pub(super) fn start_unless(
        interrupted: &CancellationToken,
        config: NodeConfig,
        config_file: Option<String>,
    ) -> anyhow::Result<Option<Self>> {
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
        let id = membership.as_ref().map(|own| own.id);
        let mut found = dir.as_mut().map(|dir| find_snapshot(&config, dir, &regions, id)).transpose()?.flatten();
        let has_snapshot = found.is_some();
        let in_cluster = found.take_if(|_| id.is_some());
        let state = dir.as_ref().map_or(State::FIRST, StateDir::state);
        let incarnation = ShardIncarnation::of_lone_node(config.region.id, state, clock.now().wall);
        let store = Arc::new(build_store(&config, max_memory, &regions, incarnation, found.is_some()));
        let recorder = admin::install_recorder()?;
        let Doors { all: listening, mut addresses, tls, from_bus } = Doors::open(&config)?;
        let admin = open_admin(&config)?;
        addresses.admin = admin.as_ref().map(TcpListener::local_addr).transpose()?;

        let mark = Arc::new(Mark::new(dir.as_ref().map_or(Time::MAX, |dir| dir.state().mark)));
        let parameters = Parameters::new(&config);
        let address = addresses.redis.or(addresses.tls);
        let workers = config.node.worker_count();
        let cluster = Arc::new(build_cluster(&config, membership.as_ref()));
        let parts = ServerParts {
            config,
            config_file: config_file.clone(),
            store,
            clock,
            cluster,
            mark,
            parameters,
            regions,
            address,
        };
        let server = Arc::new(Server::new(parts));
        if let Some(dir) = dir.as_ref().filter(|_| id.is_none()) {
            server.homes.follow(&dir.titles()?);
        }
        server.apply_prefixes(Some(&server.config.prefixes));
        server.functions.restore(dir.as_ref().map(StateDir::libraries).unwrap_or_default());
        server.users.restore(dir.as_ref().map(StateDir::users).transpose()?.unwrap_or_default());
        server.users.configure(&server.config.auth, server.clock.now().wall)?;
        let settings = dir.as_ref().map(StateDir::settings).transpose()?.unwrap_or_default();
        server.restore_settings(settings, doors::profile(&server.config, &addresses));
        let path = dir.as_ref().map(|dir| dir.path().to_owned());

        let admin = admin.map(|listener| start_admin(&server, recorder, listener)).transpose()?;
        let credentials = node_client::credentials::of_node(&server.config)?;
        memory::note_start();
        let loaded = found.zip(dir.as_mut()).map(|(found, dir)| found.load(&server, dir)).transpose()?;
        if loaded.is_some() {
            server.store.begin_incarnation(incarnation.origin, incarnation.birth, incarnation.birth);
        }
        server.snapshots.status().changes = server.store.log_end();
        server.snapshots.status().refused = path.as_deref().map_or(0, snapshots::count_refused);
        server.snapshots.status().is_unfit = !has_snapshot && path.as_deref().is_some_and(snapshots::exists);
        let certificates = certificates(&server, credentials.clone(), tls);
        let (housekeeping, sweeper) = Housekeeping::new(server.clone(), dir, certificates);
        let disk = housekeeping.disk();
        let sweeper = spawn("sweeper", move || sweeper.run())?;
        let housekeeping = spawn("housekeeping", move || housekeeping.run())?;
        server.mark.kept_by(housekeeping.thread().clone());
        server.users.settling.kept_by(housekeeping.thread().clone());
        server.settings.settling.kept_by(housekeeping.thread().clone());
        let (queues, workers) = start_workers(&server, workers)?;
        let kept = path.as_deref().and_then(|dir| Kept::find(&server, dir));
        addresses.gateway = Links::start(&server)?;
        let cluster = membership
            .zip(path.as_ref())
            .map(|(own, path)| own.start(&server, path, credentials, &addresses, in_cluster, from_bus))
            .transpose()?;
        if !has_snapshot {
            // The loaded keys must not count as what an empty process holds.
            memory::note_start();
        }
        let (acceptor, snapshots, merge) = (None, None, kept.map(|kept| start_merge(&server, kept)).transpose()?);
        let mut node = Self {
            server,
            addresses,
            acceptor,
            workers,
            housekeeping,
            sweeper,
            snapshots,
            merge,
            disk,
            cluster,
            admin,
        };
        let fate = loaded.map_or(Ok(Fate::Served), |loaded| loaded.catch_up(&node.server, interrupted))?;
        if fate != Fate::Served {
            let config = node.server.config.clone();
            drop((listening, queues));
            node.stop();
            return if fate == Fate::Refused { Self::start_unless(interrupted, config, config_file) } else { Ok(None) };
        }
        // Not earlier: a schedule would replace a final snapshot with one that is not.
        if path.is_none() && node.server.config.snapshot.is_written_at_stop() {
            tracing::warn!(reason = node.server.may_save().err(), "the section [snapshot] has no effect");
        }
        node.snapshots = path.map(|path| start_snapshots(&node.server, path)).transpose()?;
        node.acceptor = Some(start_acceptor(&node.server, listening, queues)?);
        node.announce();
        Ok(Some(node))
    }

    /// Marks the node as ready, and logs where it listens.
    fn announce(&self) {
        let Self { server, addresses, .. } = self;
        let default = server.users.default_user();
        if let Some((key, address)) =
            server.config.open_to_all().filter(|_| default.is_open() && default.is_unrestricted())
        {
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
            tls_proxy = addresses.tls_proxy.map(tracing::field::display),
            sentinel = addresses.sentinel.map(tracing::field::display),
            admin = addresses.admin.map(tracing::field::display),
            gateway = addresses.gateway.map(tracing::field::display),
            "node is up"
        );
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
        snapshot: Option<Found>,
        clients: mpsc::Sender<bus::Arrival>,
    ) -> anyhow::Result<start::Running> {
        let bus = self.socket.local_addr()?;
        let addresses = start::addresses(&server.config.cluster, addresses.redis, addresses.tls, bus);
        let founder = Founder { id: self.id, run: self.run, addresses };
        start::start(server, dir, (self.socket, clients), credentials, founder, snapshot)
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
            Ok(credentials.reload(&node_client::credentials::renewed(credentials.region(), files)?)?)
        });
    }
    if let (Some(files), Some(clients)) = (config.tls.files(), clients) {
        certificates.watch("clients", files, move |files| Ok(clients.reload(files)?));
    }
    certificates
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
fn find_snapshot(
    config: &NodeConfig,
    dir: &mut StateDir,
    regions: &OtherRegions,
    node: Option<NodeId>,
) -> anyhow::Result<Option<Found>> {
    let start = snapshot::Start {
        region: config.region.id,
        state: dir.state(),
        unserved: snapshots::unserved(dir.path()),
        node,
        has_peers: !regions.all().is_empty(),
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

fn start_merge(server: &Arc<Server>, kept: Kept) -> anyhow::Result<JoinHandle<()>> {
    let server = server.clone();
    spawn("merge", move || {
        or_stop(&server, "merge", kept.run(&server).map_err(|error| io::Error::other(format!("{error:#}"))));
    })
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
        stripes: config.stripe_count(),
        log_records: memory::log_records(&config.memory) as usize,
        hash_seed: rand::random(),
    });
    store.note_removed(regions.changes().removed());
    if let Some(pool) = Pool::of(config.node.worker_count().min(store.stripes())) {
        store.set_crew(pool);
        store.allow_slack();
    }
    if !config.cluster.listen.is_on() && !config.gateway.listen.is_on() {
        store.shorten_log(memory::LOG_RECORDS_MIN as usize);
    }
    let (settings, memory) = (store.settings(), &config.memory);
    settings.set_max_memory(max_memory);
    settings.succession.set_max_drift(config.clock.max_drift);
    settings.set_compress_from(memory.compress_from.as_usize());
    settings.set_policy(policy(memory.maxmemory_policy));
    settings.set_samples(memory.maxmemory_samples as usize);
    settings.set_lfu_log_factor(memory.lfu_log_factor);
    settings.set_lfu_decay_minutes((memory.lfu_decay_time.as_secs() / 60) as u32);
    settings.set_tombstone_budget(memory.tombstone_budget.as_usize());
    settings.set_free_tombstone_bytes(memory::FREE_TOMBSTONE_BYTES);
    store
}

/// Returns the store's policy of the same name.
fn policy(configured: config::MaxmemoryPolicy) -> node_store::EvictionPolicy {
    let name = configured.to_string();
    node_store::EvictionPolicy::from_name(&name).expect("both lists have the same names")
}

fn open_admin(config: &NodeConfig) -> anyhow::Result<Option<TcpListener>> {
    let Listen::At(listen) = config.node.admin else { return Ok(None) };
    // A bad certificate fails the start.
    config.tls.files().filter(|_| config.node.admin_tls).map(tls::Handshakes::new).transpose()?;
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
    let (home_server, home_aside) = (server.clone(), aside.clone());
    threads.push(spawn("homes", move || {
        or_stop(&home_server.clone(), "worker", Worker::run_for_homes(home_server, count + 2, home_aside));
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
    listening: Vec<Door>,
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
