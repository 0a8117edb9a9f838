//! The settings that an operator may change while the store runs, and the few numbers that all stripes share.
//!
//! Nearly all are atomics with relaxed ordering: each value is independent of the others, and it is harmless
//! if a stripe sees a change a moment later.

mod budget;
mod older;
mod policy;
mod regions;

use std::sync::{
    Mutex, PoisonError,
    atomic::{
        AtomicBool, AtomicU8, AtomicU32, AtomicU64, AtomicUsize,
        Ordering::{Relaxed, Release},
    },
};

pub(crate) use self::budget::Footprint;
use self::older::Older;
pub use self::policy::{EvictionPolicy, Usage};
use crate::{
    cpu::Apart,
    limits::STREAM_BLOCK_ENTRIES,
    news::News,
    progress::Succession,
    records::Sabotage,
    ticks::{Ageing, UseClock},
};

/// The settings and totals that all stripes share.
#[derive(Debug)]
pub struct Settings {
    max_memory: AtomicUsize,
    pub(crate) use_clock: UseClock,
    pub(crate) ageing: Ageing,
    /// The part of the memory limit that entries may use.
    entries_max: AtomicUsize,
    /// Held while these two limits change.
    limits: Mutex<()>,
    policy: AtomicU8,
    /// What the policy and the limit need to know about the use of entries.
    usage: AtomicU8,
    /// How often the policy or `usage` has changed.
    pub(crate) policy_version: AtomicU32,
    /// The shortest value that is compressed, in bytes.
    compress_from: AtomicUsize,
    samples: AtomicUsize,
    stream_block_entries: AtomicUsize,
    lfu_log_factor: AtomicU32,
    lfu_decay_minutes: AtomicU32,
    tombstone_budget: AtomicUsize,
    free_tombstone_bytes: AtomicUsize,
    pub(crate) frontier: AtomicU64,
    /// How far the replicas of this node have followed; the frontier does not pass this time.
    frontier_limit: AtomicU64,
    /// See [`hold_frontier`](Self::hold_frontier).
    frontier_hold: AtomicU64,
    /// See [`copied_as_of`](Self::copied_as_of); in nanoseconds.
    copied_as_of: AtomicU64,
    /// Whether the speakers have changed since the frontier was last computed.
    pub(crate) has_new_speakers: AtomicBool,
    confirmed: AtomicU64,
    newcomers_of_primary: AtomicU64,
    exchanged: AtomicU64,
    batch_stretch: AtomicU32,
    /// The number of stripes if the totals may lag behind them, and else zero; and by how many bytes each.
    lax_stripes: AtomicUsize,
    slack: AtomicUsize,
    pub(crate) used_bytes: Apart<AtomicUsize>,
    tombstone_bytes: Apart<AtomicUsize>,
    /// The parts of that which removed members and traces take.
    removal_bytes: Apart<AtomicUsize>,
    pub(crate) trace_bytes: AtomicUsize,
    has_copied_traces: AtomicBool,
    /// The memory of the hidden collections beside their entries, in bytes.
    hidden_bytes: Apart<AtomicUsize>,
    /// How many slots may hold values that a flush has ended.
    pub(crate) sweeping: AtomicUsize,
    /// How many keys this node has noted as lacking.
    pub(crate) lacking: AtomicUsize,
    /// Whether another node is about to take slots over.
    is_leaving: AtomicBool,
    /// The limits on what is promised to other regions.
    pub succession: Succession,
    /// Whether expired values stay.
    keeps_expired: AtomicBool,
    /// The consumers that cannot hold collections, and those that know no remainders.
    pub(crate) without_collections: Older,
    pub(crate) without_remainders: Older,
    /// The other regions, with one bit for each id.
    peers: AtomicU64,
    /// Whether there are other regions, or ever were. One that was removed may return with what it has.
    pub(crate) has_known_peers: AtomicBool,
    /// The regions that were ever removed, with one bit for each id.
    pub(crate) former_peers: AtomicU64,
    /// The frontier when a region was last removed.
    pub(crate) absent_since: AtomicU64,
    /// The first frontier that was not zero.
    first_frontier: AtomicU64,
    /// The time of the latest write that has arrived while memory was full.
    full_until: AtomicU64,
    pub(crate) prefixes_checksum: AtomicU64,
    /// Whether a reader of the log waits for the next append.
    pub(crate) news: News,
    /// Whether one waits for the next change that this region has stamped.
    pub(crate) own_news: News,
    #[cfg(feature = "sabotage")]
    sabotage: AtomicU64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            max_memory: AtomicUsize::new(0),
            use_clock: UseClock::default(),
            ageing: Ageing::default(),
            entries_max: AtomicUsize::new(0),
            limits: Mutex::new(()),
            policy: AtomicU8::new(EvictionPolicy::default() as u8),
            usage: AtomicU8::new(Usage::Time as u8),
            policy_version: AtomicU32::new(0),
            compress_from: AtomicUsize::new(usize::MAX),
            samples: AtomicUsize::new(5),
            stream_block_entries: AtomicUsize::new(STREAM_BLOCK_ENTRIES),
            lfu_log_factor: AtomicU32::new(10),
            lfu_decay_minutes: AtomicU32::new(1),
            tombstone_budget: AtomicUsize::new(64 * 1024 * 1024),
            free_tombstone_bytes: AtomicUsize::new(0),
            frontier: AtomicU64::new(0),
            frontier_limit: AtomicU64::new(u64::MAX),
            frontier_hold: AtomicU64::new(0),
            copied_as_of: AtomicU64::new(u64::MAX),
            has_new_speakers: AtomicBool::new(false),
            confirmed: AtomicU64::new(0),
            newcomers_of_primary: AtomicU64::new(0),
            exchanged: AtomicU64::new(0),
            batch_stretch: AtomicU32::new(1),
            lax_stripes: AtomicUsize::new(0),
            slack: AtomicUsize::new(0),
            used_bytes: Apart::default(),
            tombstone_bytes: Apart::default(),
            removal_bytes: Apart::default(),
            hidden_bytes: Apart::default(),
            trace_bytes: AtomicUsize::new(0),
            has_copied_traces: AtomicBool::new(false),
            sweeping: AtomicUsize::new(0),
            lacking: AtomicUsize::new(0),
            is_leaving: AtomicBool::new(false),
            succession: Succession::default(),
            keeps_expired: AtomicBool::new(false),
            without_collections: Older::default(),
            without_remainders: Older::default(),
            peers: AtomicU64::new(0),
            has_known_peers: AtomicBool::new(false),
            former_peers: AtomicU64::new(0),
            absent_since: AtomicU64::new(0),
            first_frontier: AtomicU64::new(0),
            full_until: AtomicU64::new(0),
            prefixes_checksum: AtomicU64::new(0),
            news: News::new(),
            own_news: News::new(),
            #[cfg(feature = "sabotage")]
            sabotage: AtomicU64::new(0),
        }
    }
}

impl Settings {
    /// Returns the memory limit in bytes; zero means no limit.
    #[inline]
    pub fn max_memory(&self) -> usize {
        self.max_memory.load(Relaxed)
    }

    /// Sets the memory limit in bytes; zero means no limit. Entries may use all of it until
    /// [`set_entries_max`](Self::set_entries_max) sets a lower value.
    pub fn set_max_memory(&self, bytes: usize) {
        self.set_limits(bytes, bytes);
    }

    /// Sets the memory limit, and how much entries may use for now.
    pub fn set_limits(&self, bytes: usize, entries_max: usize) {
        let _limits = self.limits.lock().unwrap_or_else(PoisonError::into_inner);
        if (self.max_memory.swap(bytes, Relaxed) == 0) != (bytes == 0) {
            self.note_policy();
        }
        self.entries_max.store(entries_max, Relaxed);
        self.fit_slack();
    }

    /// Returns the bytes that entries, tables and tombstones may use: the memory limit less what is needed for other
    /// purposes. Zero means no limit.
    #[inline]
    pub fn entries_max(&self) -> usize {
        self.entries_max.load(Relaxed)
    }

    /// Sets how many `bytes` of the memory limit entries, tables and tombstones may use, if that limit is still
    /// `max_memory`. Returns whether it is.
    pub fn set_entries_max(&self, bytes: usize, max_memory: usize) -> bool {
        let _limits = self.limits.lock().unwrap_or_else(PoisonError::into_inner);
        let is_current = self.max_memory() == max_memory;
        if is_current {
            self.entries_max.store(bytes, Relaxed);
        }
        is_current
    }

    /// Returns the policy that decides which entries are evicted at the limit.
    #[inline]
    pub fn policy(&self) -> EvictionPolicy {
        EvictionPolicy::NAMES[usize::from(self.policy.load(Relaxed))].0
    }

    /// Sets the policy that decides which entries are evicted at the limit.
    pub fn set_policy(&self, policy: EvictionPolicy) {
        if self.policy.swap(policy as u8, Relaxed) != policy as u8 {
            self.note_policy();
        }
    }

    fn note_policy(&self) {
        let usage = match self.policy() {
            // Without a limit nothing is evicted, and queues would only take memory.
            EvictionPolicy::AllKeysS3Fifo if self.max_memory() != 0 => Usage::Queues,
            policy if policy.is_lfu() => Usage::Frequency,
            _ => Usage::Time,
        };
        self.usage.store(usage as u8, Relaxed);
        self.policy_version.fetch_add(1, Release);
    }

    /// Returns what the access bits of entries mean.
    #[inline]
    pub fn usage(&self) -> Usage {
        match self.usage.load(Relaxed) {
            0 => Usage::Time,
            1 => Usage::Queues,
            _ => Usage::Frequency,
        }
    }

    /// Returns the length from which values are compressed, in bytes; [`usize::MAX`] if none are.
    #[inline]
    pub fn compress_from(&self) -> usize {
        self.compress_from.load(Relaxed)
    }

    /// Sets the length from which values are compressed when they are written, in bytes; zero means never.
    pub fn set_compress_from(&self, bytes: usize) {
        self.compress_from.store(if bytes == 0 { usize::MAX } else { bytes }, Relaxed);
    }

    /// Returns how many candidates each eviction examines, at least 1.
    pub fn samples(&self) -> usize {
        self.samples.load(Relaxed)
    }

    /// Sets how many candidates each eviction examines.
    pub fn set_samples(&self, samples: usize) {
        self.samples.store(samples.max(1), Relaxed);
    }

    /// Returns the most entries in a block of a stream; zero for any number. Redis's `stream-node-max-entries`.
    pub fn stream_block_entries(&self) -> usize {
        self.stream_block_entries.load(Relaxed)
    }

    /// Sets the most entries in a block of a stream.
    pub fn set_stream_block_entries(&self, entries: usize) {
        self.stream_block_entries.store(entries, Relaxed);
    }

    /// Returns how slowly access counts saturate; Redis's `lfu-log-factor`.
    pub fn lfu_log_factor(&self) -> u32 {
        self.lfu_log_factor.load(Relaxed)
    }

    /// Sets `lfu-log-factor`.
    pub fn set_lfu_log_factor(&self, factor: u32) {
        self.lfu_log_factor.store(factor, Relaxed);
    }

    /// Returns the number of idle minutes after which an access count falls by one; zero means never. Redis's
    /// `lfu-decay-time`.
    pub fn lfu_decay_minutes(&self) -> u32 {
        self.lfu_decay_minutes.load(Relaxed)
    }

    /// Sets `lfu-decay-time`.
    pub fn set_lfu_decay_minutes(&self, minutes: u32) {
        self.lfu_decay_minutes.store(minutes, Relaxed);
    }

    /// Returns whether this rule is broken on purpose; always `false` without the feature `sabotage`.
    #[cfg(not(feature = "sabotage"))]
    pub(crate) const fn is_sabotaged(&self, _: Sabotage) -> bool {
        false
    }

    /// Returns whether this rule is broken on purpose.
    #[cfg(feature = "sabotage")]
    pub(crate) fn is_sabotaged(&self, rule: Sabotage) -> bool {
        self.sabotage.load(Relaxed) >> rule as u8 & 1 == 1
    }

    /// Breaks one more rule.
    #[cfg(feature = "sabotage")]
    pub fn sabotage(&self, rule: Sabotage) {
        self.sabotage.fetch_or(1 << rule as u8, Relaxed);
    }

    /// Returns whether expired values stay, although no reader sees them.
    pub(crate) fn keeps_expired(&self) -> bool {
        self.keeps_expired.load(Relaxed)
    }

    /// Returns the checksum of the rules for key prefixes.
    pub(crate) fn prefixes_checksum(&self) -> u64 {
        self.prefixes_checksum.load(Relaxed)
    }

    /// Returns whether another node is about to take slots over, so that batches of other regions have to wait.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving.load(Relaxed)
    }

    /// Returns the factor by which busy feeds lengthen the time between their batches.
    pub fn batch_stretch(&self) -> u32 {
        self.batch_stretch.load(Relaxed)
    }

    /// Sets the [`batch_stretch`](Self::batch_stretch).
    pub fn set_batch_stretch(&self, factor: u32) {
        self.batch_stretch.store(factor, Relaxed);
    }

    /// Sets whether another node is about to take slots over.
    pub fn set_leaving(&self, is_leaving: bool) {
        self.is_leaving.store(is_leaving, Relaxed);
    }

    /// Sets whether expired values stay: while clients are paused, nothing changes.
    pub fn set_keeps_expired(&self, keeps: bool) {
        self.keeps_expired.store(keeps, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::Settings;

    #[test]
    fn share_of_a_former_limit_never_outlasts_the_change() {
        let settings = Settings::default();
        for next in [0, 50, 200].repeat(100) {
            settings.set_max_memory(100);
            assert!(settings.set_entries_max(90, 100));
            assert_eq!(settings.entries_max(), 90);
            thread::scope(|scope| {
                scope.spawn(|| (0..1_000).all(|_| settings.set_entries_max(80, 100)));
                scope.spawn(|| settings.set_max_memory(next));
            });
            assert!(!settings.set_entries_max(80, 100));
            assert_eq!(settings.entries_max(), next);
        }
    }
}
