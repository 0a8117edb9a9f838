//! Parameters that an operator can change at run time, except those that the store keeps in its own settings.
//!
//! The hot path reads them, so all are relaxed atomics. Each is independent of the others, and it does no harm if a
//! connection sees a change one turn later. One has a lock instead: the limit for the buffers of clients, which
//! housekeeping reads.

use std::{
    sync::{
        PoisonError, RwLock,
        atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use config::{Allowance, NodeConfig, Secret, Threshold};
use node_protocol::resp::Limits;

/// The parameters of a node. See the module documentation.
#[derive(Debug)]
pub struct Parameters {
    pub(crate) max_clients: AtomicU32,
    /// Seconds of silence after which a client is closed; zero disables this.
    pub(crate) timeout_seconds: AtomicU64,
    pub(crate) bulk_bytes_max: AtomicU32,
    pub(crate) inline_bytes_max: AtomicU32,
    pub(crate) key_bytes_max: AtomicU64,
    pub(crate) arguments_max: AtomicU32,
    pub(crate) query_bytes_max: AtomicU64,
    pub(crate) output_bytes_max: AtomicU64,
    /// Microseconds from which on a command is recorded in the slow log; `NEVER` disables it.
    slowlog_microseconds: AtomicU64,
    pub(crate) slowlog_max: AtomicU32,
    pub(crate) acl_log_max: AtomicU32,
    /// Milliseconds from which on an event is recorded; zero disables the monitor, as in Redis.
    pub(crate) latency_ms: AtomicU64,
    /// How many keys may have readers that track them; zero disables the limit.
    pub(crate) tracked_keys_max: AtomicU64,
    /// Milliseconds after which a script that still runs is reported as busy.
    pub(crate) busy_ms: AtomicU64,
    /// Whether expired values are removed even if no client reads them.
    pub active_expire: AtomicBool,
    /// Whether writes of clients are refused, because the region only follows the others.
    pub read_only: AtomicBool,
    /// Whether clients on other machines are refused while there is no password.
    pub protected_mode: AtomicBool,
    /// Redis's settings for the encodings of collections. They have no effect.
    pub(crate) encodings: [AtomicI64; ENCODINGS.len()],
    maxmemory_clients: RwLock<Allowance>,
}

/// The defaults of [`Parameters::encodings`]. CONFIG has their names.
const ENCODINGS: [i64; 10] = [128, 64, 512, 128, 64, 128, 64, -2, 0, 3_000];

/// The value of `slowlog_microseconds` for "never".
const NEVER: u64 = u64::MAX;

impl Parameters {
    /// Returns how many keys may have readers that track them.
    pub fn tracked_keys_max(&self) -> usize {
        Some(self.tracked_keys_max.load(Relaxed) as usize).filter(|keys| *keys > 0).unwrap_or(usize::MAX)
    }

    /// Creates the parameters from the configuration.
    pub fn new(config: &NodeConfig) -> Self {
        let limits = &config.limits;
        let micros = |threshold: Threshold| threshold.duration().map(|duration| duration.as_micros() as u64);
        let latency_ms = config.latency.monitor_threshold.duration().map_or(0, |least| least.as_millis().max(1) as u64);
        Self {
            max_clients: AtomicU32::new(limits.maxclients),
            timeout_seconds: AtomicU64::new(limits.timeout.as_secs()),
            bulk_bytes_max: AtomicU32::new(limits.proto_max_bulk_len.as_u64().try_into().unwrap_or(u32::MAX)),
            inline_bytes_max: AtomicU32::new(limits.proto_inline_max_size.as_u64().try_into().unwrap_or(u32::MAX)),
            key_bytes_max: AtomicU64::new(limits.max_key_len.as_u64()),
            arguments_max: AtomicU32::new(limits.max_multibulk_len),
            query_bytes_max: AtomicU64::new(limits.client_query_buffer_limit.as_u64()),
            output_bytes_max: AtomicU64::new(limits.client_output_buffer_limit.as_u64()),
            slowlog_microseconds: AtomicU64::new(micros(config.slowlog.log_slower_than).unwrap_or(NEVER)),
            slowlog_max: AtomicU32::new(config.slowlog.max_len),
            acl_log_max: AtomicU32::new(config.auth.acllog_max_len.into()),
            latency_ms: AtomicU64::new(latency_ms),
            tracked_keys_max: AtomicU64::new(1_000_000),
            busy_ms: AtomicU64::new(5_000),
            active_expire: AtomicBool::new(true),
            read_only: AtomicBool::new(config.node.read_only),
            protected_mode: AtomicBool::new(config.auth.protected_mode),
            encodings: ENCODINGS.map(AtomicI64::new),
            maxmemory_clients: RwLock::new(config.memory.maxmemory_clients),
        }
    }

    /// Returns the limits of a request, for an authenticated client.
    #[inline]
    pub(crate) fn request_limits(&self) -> Limits {
        Limits {
            arguments_max: self.arguments_max.load(Relaxed),
            bulk_bytes_max: self.bulk_bytes_max.load(Relaxed),
            inline_bytes_max: self.inline_bytes_max.load(Relaxed),
            request_bytes_max: self.query_bytes_max.load(Relaxed).try_into().unwrap_or(u32::MAX),
            authenticated: true,
        }
    }

    /// Returns the maximum length of a key, in bytes.
    #[inline]
    pub(crate) fn key_bytes_max(&self) -> usize {
        self.key_bytes_max.load(Relaxed) as usize
    }

    /// Returns how many bytes of output may wait for a client.
    #[inline]
    pub(crate) fn output_bytes_max(&self) -> usize {
        self.output_bytes_max.load(Relaxed) as usize
    }

    /// Returns from how many nanoseconds on a command is recorded, in the slow log or by the latency monitor.
    #[inline]
    pub(crate) fn note_from_nanos(&self) -> u64 {
        let slow = self.slowlog_microseconds.load(Relaxed).saturating_mul(1_000);
        match self.latency_ms.load(Relaxed) {
            0 => slow,
            ms => slow.min(ms.saturating_mul(1_000_000)),
        }
    }

    /// Returns from which duration on a command is recorded in the slow log; `None` stands for never.
    pub(crate) fn slowlog_from(&self) -> Option<Duration> {
        Some(self.slowlog_microseconds.load(Relaxed)).filter(|micros| *micros != NEVER).map(Duration::from_micros)
    }

    /// Sets from how many microseconds on a command is recorded in the slow log; `None` stands for never.
    pub(crate) fn set_slowlog_from(&self, microseconds: Option<u64>) {
        self.slowlog_microseconds.store(microseconds.unwrap_or(NEVER), Relaxed);
    }

    /// Returns from which duration on the latency monitor records an event; `None` stands for never.
    pub(crate) fn latency_from(&self) -> Option<Duration> {
        Some(self.latency_ms.load(Relaxed)).filter(|ms| *ms != 0).map(Duration::from_millis)
    }

    /// Returns how long a client may be silent; `None` stands for no limit.
    pub fn timeout(&self) -> Option<Duration> {
        Some(self.timeout_seconds.load(Relaxed)).filter(|seconds| *seconds != 0).map(Duration::from_secs)
    }

    /// Returns the limit for the buffers of all clients together.
    pub(crate) fn maxmemory_clients(&self) -> Allowance {
        *self.maxmemory_clients.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the limit for the buffers of all clients together.
    pub(crate) fn set_maxmemory_clients(&self, allowance: Allowance) {
        *self.maxmemory_clients.write().unwrap_or_else(PoisonError::into_inner) = allowance;
    }
}

/// Compares `given` with a secret. The duration does not depend on where they differ.
pub(crate) fn is_secret(secret: &Secret, given: &[u8]) -> bool {
    let expected = secret.expose().as_bytes();
    let differing = (0..expected.len().max(given.len()))
        .fold(0, |sum, index| sum | (expected.get(index).unwrap_or(&0) ^ given.get(index).unwrap_or(&0)));
    differing == 0 && expected.len() == given.len()
}
