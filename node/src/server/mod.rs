//! The [`Server`]: the [parts](crate::parts) of a node put together, and the work that takes several of them.

mod interests;
pub mod links;
pub mod memory;
mod messages;
pub(crate) mod parameters;
mod prefixes;
pub mod settings;
pub mod status;
pub mod survey;
pub mod waiting;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use clock::{Now, OsClock};
use config::{NodeConfig, Secret};
use geo_link_core::stream::next_stretch;
use node_cluster::{Place, limits::MARK_OVERDUE};
use node_commands::swap::Swap;
use node_store::{
    Store,
    turns::{PendingTurns, Turns},
};
use tokio::{
    sync::watch,
    task::yield_now,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    limits::{TURN_CHECKS, TURN_PAUSE, WAIT_CHECK_INTERVAL},
    machine::crowding::Crowding,
    machine::process,
    parts::{
        channels::Channels,
        clients::Clients,
        cluster::Cluster,
        copies::Copies,
        functions::Functions,
        homes::Homes,
        hot_keys::HotKeys,
        latency::LatencyMonitor,
        mark::{Failure, Mark},
        monitor::Monitors,
        notifications,
        parameters::Parameters,
        pause::Pause,
        rates::Rates,
        regions::OtherRegions,
        scripts::Scripts,
        slowlog::Slowlog,
        snapshots::Snapshots,
        stats::Stats,
        tracking::Tracking,
        usage::Usage,
        users::Users,
    },
    server::{interests::Interests, links::Links, settings::Settings},
};

/// State that all threads of a node share.
#[derive(Debug)]
pub struct Server {
    /// The configuration at the start.
    pub config: NodeConfig,
    /// The data.
    pub store: Arc<Store>,
    /// The clock of the process.
    pub clock: Arc<OsClock>,
    /// The node's state in its cluster.
    pub cluster: Arc<Cluster>,
    /// Which workers are inside a turn.
    pub(crate) turns: Turns,
    /// The settings that can change at run time.
    pub parameters: Parameters,
    /// The values of those that hold for the whole region.
    pub settings: Settings,
    /// The open connections.
    pub clients: Arc<Clients>,
    /// The counters of the workers.
    pub stats: Stats,
    pub(crate) slowlog: Slowlog,
    pub(crate) latency: LatencyMonitor,
    /// The persisted mark, which limits stamps.
    pub mark: Arc<Mark>,
    /// The state of CLIENT PAUSE.
    pub pause: Pause,
    pub(crate) scripts: Scripts,
    /// The versions of the scripts and of the libraries. Each change makes the workers free what was removed.
    pub(crate) script_removals: watch::Sender<[u64; 2]>,
    /// The exchange of two databases that is under way.
    pub(crate) swap: Swap,
    /// The copies of the data on disk.
    pub snapshots: Snapshots,
    /// The libraries of functions.
    pub functions: Functions,
    /// The users and their permissions.
    pub users: Users,
    /// The clients that track keys.
    pub tracking: Arc<Tracking>,
    /// The subscriptions of the clients.
    pub channels: Arc<Channels>,
    /// What the clients of the other nodes listen to.
    pub(crate) interests: Interests,
    pub(crate) monitors: Arc<Monitors>,
    /// The links to other regions.
    pub links: Links,
    /// The other regions.
    pub regions: OtherRegions,
    /// The rules for key prefixes, as they are configured.
    pub(crate) prefixes: std::sync::Mutex<Vec<config::Prefix>>,
    /// Which region carries out the writes of which keys.
    pub homes: Homes,
    /// The traffic per second.
    pub rates: Rates,
    /// How long workers wait for a processor.
    pub(crate) crowding: Crowding,
    /// The keys that are used most.
    pub hot_keys: HotKeys,
    /// The figures by prefix.
    pub usage: Usage,
    pub(crate) history: survey::History,
    /// The proxy's copies of hot keys.
    pub(crate) copies: Copies,
    limiter: std::sync::Mutex<memory::MemoryLimiter>,
    /// The highest memory use of entries, tables and tombstones so far.
    pub peak_bytes: AtomicU64,
    /// How many files the process may open; `None` if there is no limit.
    pub(crate) file_limit: Option<u64>,
    /// When the process started.
    pub(crate) started: Now,
    /// 40 hexadecimal digits, new at each start, so that clients can detect a restart.
    pub(crate) run_id: String,
    /// The secret with which the proxies of other nodes log in.
    pub admission: Secret,
    /// The address for clients, once it is known.
    pub(crate) address: Option<SocketAddr>,
    /// The path of the configuration file.
    pub(crate) config_file: Option<String>,
    /// Whether the node serves clients: it has started and is not stopping.
    pub ready: AtomicBool,
    /// Whether workers use io_uring.
    pub(crate) has_ring: AtomicBool,
    /// Whether the next round of housekeeping checks the certificates.
    pub renew_certificates: AtomicBool,
    /// Whether the process ends without waiting for scripts that have written.
    pub abandons_scripts: AtomicBool,
    /// Cancelled when the node is asked to stop. It hands over to a replica first.
    pub ending: CancellationToken,
    /// Cancelled when the node stops.
    pub stopping: CancellationToken,
}

/// The parts of a [`Server`].
pub struct ServerParts {
    /// The configuration at the start.
    pub config: NodeConfig,
    /// The path of the configuration file, if there is one.
    pub config_file: Option<String>,
    /// The data.
    pub store: Arc<Store>,
    /// The clock of the process.
    pub clock: Arc<OsClock>,
    /// The persisted mark, which limits stamps.
    pub mark: Arc<Mark>,
    /// The node's state in its cluster.
    pub cluster: Arc<Cluster>,
    /// The settings that can change at run time.
    pub parameters: Parameters,
    /// The other regions.
    pub regions: OtherRegions,
    /// Where clients connect, in plain text or else over TLS.
    pub address: Option<SocketAddr>,
}

impl Server {
    /// Creates a server without clients and links.
    pub fn new(parts: ServerParts) -> Self {
        let clients = Arc::new(if parts.cluster.is_enabled { Clients::in_cluster() } else { Clients::default() });
        let tracking = Arc::<Tracking>::default();
        tracking.listen(&parts.store, &clients);
        let ServerParts { config, config_file, store, clock, cluster, mark, parameters, regions, address } = parts;
        let channels = Arc::<Channels>::default();
        notifications::configure(&store, &config.node.notify_keyspace_events);
        notifications::listen(&store, &channels, &cluster, &clock);
        Self {
            // The last three are those of the spare worker, and of the workers for long scripts and for homes.
            stats: Stats::new(config.node.worker_count() + 3),
            turns: Turns::new(config.node.worker_count() + 3),
            hot_keys: HotKeys::new(config.node.worker_count() + 3),
            usage: Usage::default(),
            history: Default::default(),
            copies: Copies::default(),
            started: clock.now(),
            homes: Homes::new(config.region.name.as_str(), clock.now().wall),
            prefixes: Default::default(),
            run_id: random_digits(),
            admission: Secret::new(random_digits()),
            settings: Settings::new(&config),
            users: Users::new(&config, clients.clone(), channels.clone()),
            clients,
            tracking,
            channels,
            monitors: Arc::default(),
            interests: Interests::default(),
            slowlog: Slowlog::default(),
            latency: LatencyMonitor::default(),
            pause: Pause::default(),
            scripts: Scripts::default(),
            script_removals: watch::Sender::default(),
            swap: Swap::default(),
            snapshots: Snapshots::default(),
            functions: Functions::default(),
            rates: Rates::default(),
            crowding: Crowding::default(),
            limiter: Default::default(),
            peak_bytes: AtomicU64::new(0),
            file_limit: process::file_limit(),
            links: Links::default(),
            ready: AtomicBool::new(false),
            has_ring: AtomicBool::new(false),
            renew_certificates: AtomicBool::new(false),
            abandons_scripts: AtomicBool::new(false),
            ending: CancellationToken::new(),
            stopping: CancellationToken::new(),
            config,
            config_file,
            store,
            clock,
            cluster,
            mark,
            parameters,
            regions,
            address,
        }
    }

    /// Wakes the workers if scripts or libraries may have been removed since the last call.
    pub fn announce_script_removals(&self) {
        let present = [self.scripts.generation(), self.functions.version()];
        self.script_removals.send_if_modified(|known| std::mem::replace(known, present) != present);
    }

    /// Returns whether SWAPDB is being carried out.
    pub fn is_swapping(&self) -> bool {
        self.swap.is_running()
    }

    /// Makes batches larger or smaller, by how long workers have waited for a processor since the last call.
    pub fn stretch_batches(&self, elapsed: Duration) {
        let settings = self.store.settings();
        settings.set_batch_stretch(next_stretch(settings.batch_stretch(), self.crowding.take_longest(), elapsed));
    }

    /// Returns the turns that are under way.
    pub fn pending_turns(&self) -> PendingTurns<'_> {
        self.turns.passing()
    }

    /// Waits until every turn that may still rely on the cluster state from before this call has ended.
    pub async fn until_turns_passed(&self) {
        let (mut passing, mut glances) = (self.turns.passing(), 0..TURN_CHECKS);
        while !passing.is_over() {
            match glances.next() {
                Some(_) => yield_now().await,
                None => sleep(TURN_PAUSE).await,
            }
        }
    }

    /// Waits until a write is possible: the cluster does not hold writes back, and the persisted mark covers the
    /// current time. Also returns when the write is going to be refused.
    pub(crate) async fn until_writable(&self) {
        self.cluster.until_rerouted().await;
        let covered = self.mark.until_covers(self.clock.now().wall);
        if self.cluster.is_enabled {
            // If the disk fails, another node takes over. So the request is checked again: it may have to go elsewhere
            // by then.
            _ = timeout(WAIT_CHECK_INTERVAL, covered).await;
        } else if timeout(MARK_OVERDUE, covered).await.is_err() {
            self.refuse_uncovered_writes();
        }
    }

    /// Refuses writes that the mark does not cover, until the mark advances. Nothing else can be done about a failed
    /// disk.
    pub fn refuse_uncovered_writes(&self) {
        let known = self.mark.failure().map(|failure| failure.reason.clone());
        let reason = known.unwrap_or_else(|| format!("it has not responded for {} s", MARK_OVERDUE.as_secs()));
        if self.mark.fail(Failure { reason, refuses: true }) {
            tracing::error!("the disk of the state directory does not respond: this node refuses writes until it does");
        }
    }

    /// Returns whether clients are served from the store, apart from a [merge](crate::parts::snapshots::Merge).
    pub fn serves_its_store(&self) -> bool {
        self.ready.load(SeqCst) && !self.cluster.is_loaded()
    }

    /// Checks whether this node can write a snapshot. Returns its place, in a cluster. Locks no stripe.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn may_save(&self) -> Result<Option<Place>, &'static str> {
        if self.config.node.dir.is_none() {
            Err("this node has no state directory, see dir in its file")
        } else if self.cluster.is_enabled {
            self.cluster.place(self.clock.now().wall).map(Some).ok_or("this node does not have the data of a shard")
        } else {
            Ok(None)
        }
    }

    /// Checks whether this node does its work, such as taking writes.
    ///
    /// # Errors
    /// The reason why it does not, for operators.
    pub fn readiness(&self, now: Now) -> Result<(), String> {
        if self.ending.is_cancelled() || self.stopping.is_cancelled() {
            return Err("the node is stopping".to_owned());
        }
        if !self.ready.load(Relaxed) {
            return Err("the node is starting".to_owned());
        }
        if let Some(failure) = self.mark.failure().filter(|_| !self.mark.covers(now.wall)) {
            return Err(format!("the state directory cannot be written: {}", failure.reason));
        }
        self.cluster.readiness(now.monotonic)?;
        if self.snapshots.merge.held().is_some() {
            return Err("this node merges a snapshot, and waits for what that lacks".to_owned());
        }
        self.links.readiness(self, now.monotonic)
    }
}

/// Returns 40 hexadecimal digits that cannot be guessed.
fn random_digits() -> String {
    rand::random_iter::<u8>().take(20).map(|byte| format!("{byte:02x}")).collect()
}
