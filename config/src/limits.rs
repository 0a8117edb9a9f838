//! The limits of the configuration itself: the range of each setting.
//!
//! All settings have the same policy: a value outside its range is refused before the process starts, and the report
//! names the range.

use std::{ops::RangeInclusive, time::Duration};

use crate::Size;

/// The largest file that is read. That is a thousand times what people write by hand; a larger file means a wrong path.
pub const FILE_LEN_MAX: Size = Size::mib(1);

/// The maximum number of problems reported for one file, since people do not fix more at once. Further problems appear
/// when these are fixed. This also limits the time that a file full of mistakes can take.
pub const PROBLEMS: usize = 50;

/// The worker threads of a node, and the threads that carry the streams of a gateway.
pub const WORKERS: RangeInclusive<u16> = 1..=1_024;
/// Stripes of a node.
pub const STRIPES: RangeInclusive<u32> = 1..=256;
/// Unless their number is set, a node has at least so many stripes, and so many for each worker.
pub const USUAL_STRIPES: u32 = 64;
/// See [`USUAL_STRIPES`].
pub const STRIPES_PER_WORKER: u32 = 4;
/// Length of the log's ring, in records.
pub const LOG_RECORDS: RangeInclusive<u64> = 1_024..=1 << 32;
/// Keys sampled per eviction, as in Redis.
pub const MAXMEMORY_SAMPLES: RangeInclusive<u32> = 1..=64;
/// The unit of the decay time of access counters. Entries store the minute of their last access, as in Redis.
pub const LFU_DECAY_UNIT: Duration = Duration::from_secs(60);
/// The slowest decay that still has an effect: the minutes of an entry have 16 bits and wrap after 45 days.
pub const LFU_DECAY_TIME_MAX: Duration = Duration::from_secs(60 * 65_535);

/// Length of one argument. The minimum is that of Redis. A value above the maximum would not fit into a batch frame.
pub const PROTO_MAX_BULK_LEN: RangeInclusive<Size> = Size::mib(1)..=Size::mib(512);
/// Length of a key.
pub const MAX_KEY_LEN: RangeInclusive<Size> = Size::bytes(1)..=Size::mib(512);
/// Length of an inline command.
pub const PROTO_INLINE_MAX_SIZE: RangeInclusive<Size> = Size::kib(1)..=Size::mib(16);
/// Arguments of one command.
pub const MAX_MULTIBULK_LEN: RangeInclusive<u32> = 16..=1 << 30;
/// Connected clients.
pub const MAXCLIENTS: RangeInclusive<u32> = 1..=1_000_000;

/// How long a primary may continue without the leader. With less than the minimum, the pauses of an ordinary machine
/// would end leases.
pub const LEASE: RangeInclusive<Duration> = Duration::from_millis(200)..=Duration::from_secs(60);
/// The minimum number of reports per lease. One may be lost and one late, and the lease still continues.
pub const REPORTS_PER_LEASE: u32 = 4;
/// The interval of reports.
pub const REPORT_EVERY: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(15);
/// The interval of probes.
pub const GOSSIP_EVERY: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_secs(10);
/// How far behind a replica may be and still count for `min_replicas_to_write`.
pub const MIN_REPLICAS_MAX_LAG: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(3_600);

/// Size of one batch before compression.
pub const BATCH: RangeInclusive<Size> = Size::kib(1)..=Size::mib(16);
/// How long a record waits for others to fill a batch.
pub const BATCH_DELAY: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(1);
/// The interval of heartbeats.
pub const HEARTBEAT: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(60);
/// The interval of heartbeats while no region writes. After two seconds of silence a peer has the region relayed.
pub const IDLE_HEARTBEAT: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(1);
/// The interval at which regions are compared; zero means never.
pub const AUDIT_INTERVAL: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(86_400);
/// The first and the longest pause between connection attempts.
pub const RECONNECT: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(600);
/// Addresses of one peer. No region needs more gateways.
pub const PEER_ADDRESSES: usize = 16;
/// How far clocks may differ before a link holds.
pub const MAX_DRIFT: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(60);
/// The extra time that a write to the disk can be made to take, for tests.
pub const DISK_DELAY: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(10);

/// Entries of the slow log.
pub const SLOWLOG_MAX_LEN: RangeInclusive<u32> = 0..=1_000_000;

/// The hold of a prefix. Tombstones stay in memory for the longest hold.
pub const HOLD: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(60 * 60);

/// The time that a filler has.
pub const FILL_TIMEOUT: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(60 * 60);

/// The time of an election among regions: far more than any link takes.
pub const ELECTION: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(60);

/// The age of the proxy's copies, if it keeps any. It has to confirm each copy several times within this time.
pub const PROXY_MAX_AGE: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_secs(60 * 60);

/// The pause between two scheduled snapshots.
pub const SNAPSHOT_INTERVAL: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(7 * 24 * 60 * 60);
