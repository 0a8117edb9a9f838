//! The configuration of one node, section by section, with its defaults.
//!
//! Settings that Redis has use the names of Redis, with underscores, so that `CONFIG GET` and the file match. Units are
//! part of the types, not of the names. Defaults are those of Redis, with one exception: what Redis leaves unlimited by
//! default (the output buffer of a client) has a limit here.
//!
//! A default node is a region of its own, named `local`, and accepts connections only from this machine. So it can
//! start without a file, and nothing outside can reach it by accident. It has no peers, so it has no state to keep.
//!
//! The fields are public and accept any value. [`NodeConfig::load`] and [`Overrides`](crate::Overrides) check the
//! whole.

use std::{
    fmt, io,
    net::{Ipv4Addr, SocketAddr},
    num::{NonZero, NonZeroU16},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use clap::ValueEnum;
use clock::RegionId;
use serde::{Deserialize, Serialize};

use crate::{
    Allowance, Announced, Listen, Offset, PeerAddress, PeerAddresses, Prefix, RegionName, Report, Secret, Size,
    Threshold, limits,
    values::{duration, region_id},
};

/// One node, or an embedded region of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// The region of the node.
    pub region: Region,
    /// The process: its addresses and resources.
    pub node: Node,
    /// Limits for one client.
    pub limits: Limits,
    /// Memory limits and eviction.
    pub memory: Memory,
    /// Client authentication.
    pub auth: Auth,
    /// Encrypted client connections.
    pub tls: Tls,
    /// The port for clients that ask a Sentinel.
    pub sentinel: Sentinel,
    /// Copies of the data on disk.
    pub snapshot: Snapshot,
    /// How far clocks are trusted.
    pub clock: Clock,
    /// The connections between the nodes of this region.
    pub cluster: Cluster,
    /// This region's endpoint for links.
    pub gateway: Gateway,
    /// The other regions.
    #[serde(rename = "peer")]
    pub peers: Vec<Peer>,
    /// The rules for key prefixes.
    #[serde(rename = "prefix")]
    pub prefixes: Vec<Prefix>,
    /// The log of slow commands.
    pub slowlog: Slowlog,
    /// The log of slow events.
    pub latency: LatencyMonitor,
    /// Keys that take many requests.
    pub hotkeys: HotKeys,
    /// Logging.
    pub log: Log,
}

impl NodeConfig {
    /// Returns the number of stripes: the configured one, or one that fits the workers.
    pub fn stripe_count(&self) -> usize {
        let wanted = (limits::STRIPES_PER_WORKER * self.node.worker_count() as u32).next_power_of_two();
        self.memory.stripes.unwrap_or(wanted.clamp(limits::USUAL_STRIPES, *limits::STRIPES.end())) as usize
    }

    /// Loads and checks a file, without environment and flags. Relative paths in the file are relative to its folder.
    ///
    /// # Errors
    /// A [`Report`] of all problems.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, Report> {
        let path = path.as_ref();
        crate::load_with(path, |mut config: Self, problems| {
            config.rebase(path);
            config.check(problems);
            config
        })
    }

    /// Parses and checks a text. `file_name` is used in errors, and as the base for relative paths.
    ///
    /// # Errors
    /// A [`Report`] of all problems.
    pub fn parse(file_name: &str, text: &str) -> Result<Self, Report> {
        crate::parse_with(file_name, text, |mut config: Self, problems| {
            config.rebase(Path::new(file_name));
            config.check(problems);
            config
        })
    }

    /// Returns the listener that gives clients of any machine full access, if there is one: its key and its value.
    /// A file of users may still turn `default` off, or give it a password.
    pub fn open_to_all(&self) -> Option<(&'static str, Listen)> {
        let Auth { requirepass, requirepass_file, protected_mode, .. } = &self.auth;
        if *protected_mode || requirepass.is_some() || requirepass_file.is_some() {
            return None;
        }
        // Required client certificates protect as well as a password does.
        let tls = |listen| if self.tls.ca.is_some() { Listen::Off } else { listen };
        let doors = [
            ("node.listen", self.node.listen),
            ("tls.listen", tls(self.tls.listen)),
            ("cluster.proxy", self.cluster.proxy),
            ("tls.proxy", tls(self.tls.proxy)),
        ];
        let is_open = |listen: Listen| listen.address().is_some_and(|address| address.ip().is_unspecified());
        doors.into_iter().find(|(_, listen)| is_open(*listen))
    }

    /// Resolves relative paths against the folder of `file`.
    pub(crate) fn rebase(&mut self, file: &Path) {
        let Some(folder) = file.parent() else { return };
        let Self { node, auth, tls, cluster, gateway, .. } = self;
        let paths = [
            &mut node.dir,
            &mut node.unixsocket,
            &mut auth.requirepass_file,
            &mut auth.aclfile,
            &mut tls.cert,
            &mut tls.key,
            &mut tls.ca,
            &mut cluster.cert,
            &mut cluster.key,
            &mut cluster.ca,
            &mut gateway.cert,
            &mut gateway.key,
            &mut gateway.ca,
        ];
        for path in paths.into_iter().flatten() {
            *path = folder.join(&path);
        }
    }
}

/// `[region]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Region {
    /// The name, used in certificates, metrics and logs.
    pub name: RegionName,
    /// The number, part of every stamp. Unique among all regions, forever.
    #[serde(with = "region_id")]
    pub id: RegionId,
}

impl Default for Region {
    fn default() -> Self {
        Self { name: RegionName::local(), id: RegionId::MIN }
    }
}

/// `[node]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Node {
    /// The address for client connections in plain text.
    pub listen: Listen,
    /// The path of a Unix socket for clients. In a cluster it works as the proxy port does.
    pub unixsocket: Option<PathBuf>,
    /// The permissions of that socket, in octal digits.
    pub unixsocketperm: u16,
    /// The zone of the machine: what may fail together.
    pub zone: Option<String>,
    /// The address of the HTTP server for metrics, health and status, and for the console.
    pub admin: Listen,
    /// Whether that server requires TLS, with the certificate of `[tls]`. Health probes do not need it.
    pub admin_tls: bool,
    /// Whether that server requires the name and password of a user. Health probes do not need them.
    pub admin_login: bool,
    /// The folder for state that must survive a restart (clock, incarnation, cluster map). `None` stores nothing. Nodes
    /// with peers and nodes of a cluster need a folder.
    pub dir: Option<PathBuf>,
    /// An artificial delay for each write that must reach the disk, for tests.
    #[serde(with = "duration")]
    pub disk_delay: Duration,
    /// Refuses writes of clients, for a region that only follows the others.
    pub read_only: bool,
    /// Which changes of keys are published, and on which channels.
    pub notify_keyspace_events: crate::EventClasses,
    /// Whether workers use io_uring where the system allows it.
    pub io_uring: bool,
    /// The number of worker threads. `None` means one per core. See [`Node::worker_count`].
    pub workers: Option<u16>,
}

impl Node {
    /// The default port for clients, which is that of Redis.
    pub const PORT: u16 = 6379;
    /// The default port of the admin server. It lies in the range of Prometheus exporters. It is not 9121, because
    /// redis_exporter may listen there on a host that is moving from Redis.
    pub const ADMIN_PORT: u16 = 9379;
    /// The number of databases, as Redis has them by default.
    pub const DATABASES: u32 = 16;

    /// Returns whether a text can name a zone, or a region for Sentinel.
    pub fn is_name(text: &str) -> bool {
        (1..=63).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    }

    /// Returns the mode of the Unix socket; `None` if the digits are no permissions.
    pub fn unixsocket_mode(&self) -> Option<u32> {
        u32::from_str_radix(&self.unixsocketperm.to_string(), 8).ok().filter(|mode| *mode <= 0o777)
    }

    /// Returns the number of worker threads: the configured one, or one per core that this process may use.
    pub fn worker_count(&self) -> usize {
        let cores = || thread::available_parallelism().map_or(1, NonZero::get);
        self.workers.map_or_else(cores, usize::from)
    }
}

impl Default for Node {
    fn default() -> Self {
        let local = |port| Listen::At(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        Self {
            listen: local(Self::PORT),
            unixsocket: None,
            unixsocketperm: 700,
            zone: None,
            admin: local(Self::ADMIN_PORT),
            admin_tls: false,
            admin_login: false,
            dir: None,
            disk_delay: Duration::ZERO,
            read_only: false,
            notify_keyspace_events: crate::EventClasses::default(),
            io_uring: true,
            workers: None,
        }
    }
}

/// `[limits]`: limits for one client. A client beyond a limit gets an error or is disconnected, and other clients are
/// not affected.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// The longest key. A command with a longer one is refused.
    pub max_key_len: Size,
    /// The longest argument, and so the largest value. A client that announces a longer one is disconnected.
    pub proto_max_bulk_len: Size,
    /// The longest inline command. A client that sends more without a line break is disconnected.
    pub proto_inline_max_size: Size,
    /// The maximum number of arguments of one command. A client that announces more is disconnected.
    pub max_multibulk_len: u32,
    /// How much unparsed input of a client is kept. A client with more is disconnected.
    pub client_query_buffer_limit: Size,
    /// How much output may wait for a client. A client that leaves more unread is disconnected.
    pub client_output_buffer_limit: Size,
    /// The maximum number of connected clients. Further clients get an error and are disconnected.
    pub maxclients: u32,
    /// The time after which an idle client is disconnected; zero means never.
    #[serde(with = "duration")]
    pub timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_key_len: Size::mib(512),
            proto_max_bulk_len: Size::mib(512),
            proto_inline_max_size: Size::kib(64),
            max_multibulk_len: 1 << 20,
            client_query_buffer_limit: Size::gib(1),
            client_output_buffer_limit: Size::gib(1),
            maxclients: 10_000,
            timeout: Duration::ZERO,
        }
    }
}

/// `[memory]`: memory limits and eviction.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Memory {
    /// The memory limit of the process: its resident set stays below 1.1 times this, plus 64 MiB. Zero means no limit.
    /// A percentage is a share of the container's limit, or of the machine's memory.
    pub maxmemory: Allowance,
    /// The length from which values are compressed; zero means never.
    pub compress_from: Size,
    /// The memory limit for the buffers of all clients together, in bytes or as a share of `maxmemory`. Zero means no
    /// limit.
    pub maxmemory_clients: Allowance,
    /// Which keys are evicted at the limit.
    pub maxmemory_policy: MaxmemoryPolicy,
    /// How many keys are sampled to find the one to evict.
    pub maxmemory_samples: u32,
    /// How slowly the LFU access counter grows.
    pub lfu_log_factor: u32,
    /// The time without access after which the LFU counter falls by one, in whole minutes; zero means never.
    #[serde(with = "duration")]
    pub lfu_decay_time: Duration,
    /// The memory limit for tombstones and markers. Beyond it the oldest are discarded early.
    pub tombstone_budget: Size,
    /// The length of the log's ring for the whole node, in records.
    pub log_records: u64,
    /// The number of stripes, a power of two. See [`NodeConfig::stripe_count`].
    pub stripes: Option<u32>,
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            maxmemory: Allowance::Bytes(Size::ZERO),
            compress_from: Size::ZERO,
            maxmemory_clients: Allowance::Percent(10),
            maxmemory_policy: MaxmemoryPolicy::default(),
            maxmemory_samples: 5,
            lfu_log_factor: 10,
            lfu_decay_time: Duration::from_secs(60),
            tombstone_budget: Size::mib(64),
            log_records: 1 << 20,
            stripes: None,
        }
    }
}

/// Which keys are evicted when memory is full: the eight policies of Redis, with their names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum MaxmemoryPolicy {
    /// No eviction. Commands that need memory are refused.
    #[default]
    Noeviction,
    /// First the keys that were hardly used since they came. Recommended.
    AllkeysS3fifo,
    /// The least recently used of all keys.
    AllkeysLru,
    /// The least frequently used of all keys.
    AllkeysLfu,
    /// A random key.
    AllkeysRandom,
    /// The least recently used key with an expiry.
    VolatileLru,
    /// The least frequently used key with an expiry.
    VolatileLfu,
    /// A random key with an expiry.
    VolatileRandom,
    /// The key that expires soonest.
    VolatileTtl,
}

/// `[auth]`: client authentication.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Auth {
    /// The password of the default user. Without one, every client that can reach the port has access.
    pub requirepass: Option<Secret>,
    /// A file with the password, as an alternative for mounted secrets.
    pub requirepass_file: Option<PathBuf>,
    /// Accepts only clients of this machine while there is no password.
    pub protected_mode: bool,
    /// A file of users, in the format of Redis.
    pub aclfile: Option<PathBuf>,
    /// The channels that a new user may use.
    pub acl_pubsub_default: PubsubDefault,
    /// The number of entries in ACL LOG.
    pub acllog_max_len: u16,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            requirepass: None,
            requirepass_file: None,
            protected_mode: false,
            aclfile: None,
            acl_pubsub_default: PubsubDefault::Resetchannels,
            acllog_max_len: 128,
        }
    }
}

/// The channels that a new user may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PubsubDefault {
    /// None, as in Redis 7.
    Resetchannels,
    /// All, as in Redis 6.
    Allchannels,
}

impl Auth {
    /// Returns the password from either setting. A byte order mark and a line break at the end of the file are not
    /// part of it, since editors add them.
    ///
    /// # Errors
    /// Those of reading the file, and [`io::ErrorKind::InvalidData`] if it is empty.
    pub fn password(&self) -> io::Result<Option<Secret>> {
        let Some(file) = &self.requirepass_file else { return Ok(self.requirepass.clone()) };
        let text = crate::text::read_to_string(file)?;
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err(io::Error::new(io::ErrorKind::InvalidData, "the password file is empty")),
            password => Ok(Some(Secret::new(password))),
        }
    }
}

/// `[tls]`: encrypted client connections.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tls {
    /// The address for client connections over TLS.
    pub listen: Listen,
    /// The same for clients that do not support clusters.
    pub proxy: Listen,
    /// The server's certificate chain, PEM.
    pub cert: Option<PathBuf>,
    /// The private key, PEM.
    pub key: Option<PathBuf>,
    /// The certificate authorities of clients, PEM. If set, every client must present a certificate.
    pub ca: Option<PathBuf>,
    /// The field of a client's certificate that names its user.
    pub auth_clients_user: CertificateField,
}

/// The field of a client's certificate that names its user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CertificateField {
    /// None: clients log in with a password.
    #[default]
    #[serde(rename = "off")]
    Off,
    /// The common name of the subject.
    #[serde(rename = "CN")]
    CommonName,
    /// An alternative name that is a URI, such as a SPIFFE id.
    #[serde(rename = "URI")]
    Uri,
}

impl Tls {
    /// Returns the files if a certificate and a key are set.
    pub fn files(&self) -> Option<TlsFiles<'_>> {
        TlsFiles::new(&self.cert, &self.key, &self.ca)
    }
}

/// `[sentinel]`: the port for clients that ask a Sentinel for their server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Sentinel {
    /// The address.
    pub listen: Listen,
    /// The name under which clients ask for the region.
    pub master_name: String,
    /// Whether the port requires TLS, and names a port with TLS.
    pub tls: bool,
    /// Whether it requires the name and password of a user.
    pub login: bool,
}

impl Default for Sentinel {
    fn default() -> Self {
        Self { listen: Listen::Off, master_name: "mymaster".to_owned(), tls: false, login: false }
    }
}

/// The files for one end of a TLS connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TlsFiles<'a> {
    /// The certificate chain, PEM.
    pub cert: &'a Path,
    /// The private key, PEM.
    pub key: &'a Path,
    /// The authorities that must have issued the other end's certificate, PEM.
    pub ca: Option<&'a Path>,
}

impl<'a> TlsFiles<'a> {
    fn new(cert: &'a Option<PathBuf>, key: &'a Option<PathBuf>, ca: &'a Option<PathBuf>) -> Option<Self> {
        Some(Self { cert: cert.as_deref()?, key: key.as_deref()?, ca: ca.as_deref() })
    }

    /// Returns the files only if all three are set, as mutual authentication requires.
    pub(crate) fn all(cert: &'a Option<PathBuf>, key: &'a Option<PathBuf>, ca: &'a Option<PathBuf>) -> Option<Self> {
        Self::new(cert, key, ca).filter(|files| files.ca.is_some())
    }
}

/// `[clock]`: how far clocks are trusted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Clock {
    /// How far a stamp may lie ahead of this clock before its link holds.
    #[serde(with = "duration")]
    pub max_drift: Duration,
    /// An artificial error of this clock, for tests.
    pub offset: Offset,
}

impl Default for Clock {
    fn default() -> Self {
        Self { max_drift: Duration::from_millis(500), offset: Offset::ZERO }
    }
}

/// `[cluster]`: the connections between the nodes of this region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Cluster {
    /// The address of the bus, on which other nodes connect. `Off` means a region of one node, which is not a cluster.
    pub listen: Listen,
    /// The address that clients use to reach this node. Nodes use the same host with the port of the bus. `None` means
    /// the address of `listen`.
    pub announce: Option<Announced>,
    /// The TLS port that clients use, if it differs from the local one.
    pub announce_tls_port: Option<NonZeroU16>,
    /// The bus port that nodes use, if it differs from the local one.
    pub announce_bus_port: Option<NonZeroU16>,
    /// Nodes through which to find the cluster if the addresses in the cluster map are outdated.
    pub seeds: Vec<PeerAddress>,
    /// This node's certificate chain, PEM. The certificate contains the name of the region.
    pub cert: Option<PathBuf>,
    /// The private key, PEM.
    pub key: Option<PathBuf>,
    /// The certificate authorities of the nodes, PEM.
    pub ca: Option<PathBuf>,
    /// How long a primary may accept writes without contact to the leader.
    #[serde(with = "duration")]
    pub lease: Duration,
    /// How often a node reports to the leader, and a primary renews its lease.
    #[serde(with = "duration")]
    pub report_every: Duration,
    /// How often a node probes another one.
    #[serde(with = "duration")]
    pub gossip_every: Duration,
    /// How many replicas must follow a primary before it accepts writes; zero means none.
    pub min_replicas_to_write: u32,
    /// How far behind a replica may be and still count for that.
    #[serde(with = "duration")]
    pub min_replicas_max_lag: Duration,
    /// The address for clients that do not support clusters.
    pub proxy: Listen,
}

impl Cluster {
    /// The conventional distance between the client port and the bus port, as in Redis.
    pub const PORT_OFFSET: u16 = 10_000;

    /// Returns the certificate files if all three are set.
    pub fn files(&self) -> Option<TlsFiles<'_>> {
        TlsFiles::all(&self.cert, &self.key, &self.ca)
    }

    /// Returns the address that nodes use to reach the bus of this node. `None` if there is no cluster, or if the
    /// system chooses the port.
    pub fn bus_address(&self) -> Option<PeerAddress> {
        let listen = self.listen.address()?;
        let port = self.announce_bus_port.map_or_else(|| listen.port(), NonZeroU16::get);
        let host =
            self.announce.as_ref().map_or_else(|| listen.ip().to_string(), |announced| announced.host().to_owned());
        PeerAddress::new(host, port)
    }
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            listen: Listen::Off,
            announce: None,
            announce_tls_port: None,
            announce_bus_port: None,
            seeds: Vec::new(),
            cert: None,
            key: None,
            ca: None,
            lease: Duration::from_secs(1),
            report_every: Duration::from_millis(100),
            gossip_every: Duration::from_millis(200),
            min_replicas_to_write: 0,
            min_replicas_max_lag: Duration::from_secs(10),
            proxy: Listen::Off,
        }
    }
}

/// `[gateway]`: this region's endpoint for links. Both ends of a link always present a certificate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Gateway {
    /// The address on which links of other regions arrive.
    pub listen: Listen,
    /// The region's certificate chain, PEM. The certificate contains the name of the region.
    pub cert: Option<PathBuf>,
    /// The private key, PEM.
    pub key: Option<PathBuf>,
    /// The certificate authorities of the regions, PEM.
    pub ca: Option<PathBuf>,
    /// How often a link sends a heartbeat, even without writes. This is the resolution of lag.
    #[serde(with = "duration")]
    pub heartbeat: Duration,
    /// The same after no write has reached this node for five seconds. It has no effect unless it is longer.
    #[serde(with = "duration")]
    pub idle_heartbeat: Duration,
    /// How much unacknowledged data one link may have in flight. Beyond it the sender conflates.
    pub window: Size,
    /// The size of one batch before compression. A larger record is sent alone.
    pub batch: Size,
    /// How often this region's data is compared with that of other regions, in the background; zero means never. All
    /// regions need the same value, otherwise nothing is compared.
    #[serde(with = "duration")]
    pub audit_interval: Duration,
    /// How long a record waits for a batch to fill.
    #[serde(with = "duration")]
    pub batch_delay: Duration,
    /// The first pause before a lost link is dialled again. It doubles with each attempt.
    #[serde(with = "duration")]
    pub reconnect_min: Duration,
    /// The longest such pause.
    #[serde(with = "duration")]
    pub reconnect_max: Duration,
}

impl Gateway {
    /// Returns the certificate files if all three are set.
    pub fn files(&self) -> Option<TlsFiles<'_>> {
        TlsFiles::all(&self.cert, &self.key, &self.ca)
    }
}

impl Default for Gateway {
    fn default() -> Self {
        Self {
            listen: Listen::Off,
            cert: None,
            key: None,
            ca: None,
            heartbeat: Duration::from_millis(50),
            idle_heartbeat: Duration::ZERO,
            window: Size::mib(32),
            batch: Size::kib(64),
            audit_interval: Duration::from_secs(300),
            batch_delay: Duration::from_millis(1),
            reconnect_min: Duration::from_millis(50),
            reconnect_max: Duration::from_secs(5),
        }
    }
}

/// `[[peer]]`: another region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Peer {
    /// The name of the region, which its certificate must contain.
    pub region: RegionName,
    /// The number of the region.
    #[serde(with = "region_id")]
    pub id: RegionId,
    /// The addresses of the region's gateways. One reachable gateway is enough. A cluster node dials none and does not
    /// need them.
    #[serde(default, skip_serializing_if = "PeerAddresses::is_empty")]
    pub addr: PeerAddresses,
}

/// `[slowlog]`: the log of slow commands.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Slowlog {
    /// The duration from which a command is logged.
    pub log_slower_than: Threshold,
    /// The maximum number of entries. A new entry replaces the oldest.
    pub max_len: u32,
}

impl Default for Slowlog {
    fn default() -> Self {
        Self { log_slower_than: Threshold::from(Duration::from_millis(10)), max_len: 128 }
    }
}

/// `[snapshot]`: copies of the data in the state directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Snapshot {
    /// Whether one is written at a clean stop.
    pub at_stop: bool,
    /// The pause between two scheduled ones.
    pub interval: Threshold,
    /// Whether one is served although later changes may be lost.
    pub accept_loss: bool,
}

impl Snapshot {
    /// Returns whether one is written at a clean stop. As in Redis, a schedule implies that.
    pub const fn is_written_at_stop(&self) -> bool {
        self.at_stop || self.interval.duration().is_some()
    }
}

impl Default for Snapshot {
    fn default() -> Self {
        Self { at_stop: false, interval: Threshold::OFF, accept_loss: false }
    }
}

/// `[hotkeys]`: keys that take many requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HotKeys {
    /// The requests per second to one node from which a key is hot.
    pub threshold: NonZero<u32>,
    /// How old the proxy's copy of a hot key may be; zero means that it keeps none.
    #[serde(with = "duration")]
    pub proxy_max_age: Duration,
}

impl Default for HotKeys {
    fn default() -> Self {
        Self { threshold: NonZero::new(5_000).expect("not zero"), proxy_max_age: Duration::ZERO }
    }
}

/// `[latency]`: the log of slow events.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LatencyMonitor {
    /// The duration from which an event is logged.
    pub monitor_threshold: Threshold,
}

/// `[log]`: logging.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Log {
    /// The least severe level that is logged.
    pub level: LogLevel,
    /// The format of the messages.
    pub format: LogFormat,
}

/// The severity of log messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// The process must stop.
    Error,
    /// An operator should look.
    Warn,
    /// Normal events.
    #[default]
    Info,
    /// Causes and details; may contain keys.
    Debug,
    /// Everything.
    Trace,
}

/// The format of log messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One readable line per message.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Implements `Display` with the names that the file and the flags use.
macro_rules! display_by_name {
    ($($type:ty),*) => {$(
        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.to_possible_value().expect("no variant is skipped").get_name())
            }
        }
    )*};
}
display_by_name!(MaxmemoryPolicy, LogLevel, LogFormat);

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use clap::ValueEnum;

    use super::{Auth, MaxmemoryPolicy, NodeConfig};

    #[test]
    fn node_without_a_file_is_a_region_of_its_own() {
        let config = NodeConfig::parse("empty.toml", "").unwrap();
        assert_eq!(config, NodeConfig::default());
        assert_eq!((config.region.name.as_str(), config.region.id.number()), ("local", 1));
        assert!(config.node.worker_count() >= 1);
    }

    #[test]
    fn policies_have_the_same_name_in_file_and_flag() {
        for policy in MaxmemoryPolicy::value_variants() {
            let text = format!("[memory]\nmaxmemory_policy = \"{policy}\"");
            assert_eq!(NodeConfig::parse("x.toml", &text).unwrap().memory.maxmemory_policy, *policy);
        }
        assert_eq!(MaxmemoryPolicy::value_variants().len(), 9);
    }

    #[test]
    fn paths_are_relative_to_the_file() {
        let text = "[node]\ndir = \"state\"\n[tls]\ncert = \"/etc/cert.pem\"\nkey = \"key.pem\"";
        let config = NodeConfig::parse("/srv/meridian/node.toml", text).unwrap();
        assert_eq!(config.node.dir.as_deref(), Some(Path::new("/srv/meridian/state")));
        assert_eq!(config.tls.files().unwrap().cert, Path::new("/etc/cert.pem"));
    }

    #[test]
    fn password_file_may_have_a_byte_order_mark_and_a_line_break() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("pass");
        fs::write(&file, "hunter2\n").unwrap();
        let auth = Auth { requirepass_file: Some(file.clone()), ..Auth::default() };
        assert_eq!(auth.password().unwrap().unwrap().expose(), "hunter2");
        fs::write(&file, "\u{feff}hunter2\r\n").unwrap();
        assert_eq!(auth.password().unwrap().unwrap().expose(), "hunter2");
        for unusable in [&b"\n"[..], "\u{feff}".as_bytes(), b"\xff\xfeh\0"] {
            fs::write(&file, unusable).unwrap();
            assert!(auth.password().is_err(), "{unusable:?}");
        }
    }

    #[test]
    fn stripes_grow_with_the_workers_unless_they_are_set() {
        let count = |workers: u16, memory: &str| {
            let text = format!("[node]\nworkers = {workers}\n[memory]\n{memory}");
            NodeConfig::parse("x.toml", &text).unwrap().stripe_count()
        };
        assert_eq!([1, 16, 17, 64, 1_024].map(|workers| count(workers, "")), [64, 64, 128, 256, 256]);
        assert_eq!([count(64, "stripes = 8"), count(1, "stripes = 256")], [8, 256]);
    }
}
