//! The settings that an operator may change while the store runs, and the few numbers that all stripes share.
//!
//! Nearly all are atomics with relaxed ordering: each value is independent of the others, and it is harmless
//! if a stripe sees a change a moment later.

use std::sync::{
    Mutex, PoisonError,
    atomic::{
        AtomicBool, AtomicU8, AtomicU32, AtomicU64, AtomicUsize,
        Ordering::{Relaxed, Release},
    },
};

use clock::{RegionId, Time};

use super::{
    news::News,
    records::{Sabotage, bit},
};
use crate::{
    cpu::Apart,
    limits::{
        BUDGET_SHARES, HIDDEN_BUDGET_SHARES, LIMITED_TOMBSTONE_BYTES_MIN, OLDER_NODE_MEMORY, SPARED_BUDGET_SHARES,
        STREAM_BLOCK_ENTRIES, TRACE_BYTES_MIN,
    },
    progress::Succession,
    ticks::{Ageing, UseClock},
};

/// The policy that decides which entries are evicted when memory is full. All but the last are those of Redis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EvictionPolicy {
    /// No entry is evicted: writes that need memory are refused.
    #[default]
    NoEviction,
    /// Among all entries, the least recently used.
    AllKeysLru,
    /// Among all entries, the least frequently used.
    AllKeysLfu,
    /// Among all entries, any one.
    AllKeysRandom,
    /// Among the entries with an expiry, the least recently used.
    VolatileLru,
    /// Among the entries with an expiry, the least frequently used.
    VolatileLfu,
    /// Among the entries with an expiry, any one.
    VolatileRandom,
    /// Among the entries with an expiry, the one that expires first.
    VolatileTtl,
    /// Among all entries, first those that were hardly used since they came.
    AllKeysS3Fifo,
}

impl EvictionPolicy {
    /// All policies, with their names in the configuration of Redis.
    pub const NAMES: [(Self, &'static str); 9] = [
        (Self::NoEviction, "noeviction"),
        (Self::AllKeysLru, "allkeys-lru"),
        (Self::AllKeysLfu, "allkeys-lfu"),
        (Self::AllKeysRandom, "allkeys-random"),
        (Self::VolatileLru, "volatile-lru"),
        (Self::VolatileLfu, "volatile-lfu"),
        (Self::VolatileRandom, "volatile-random"),
        (Self::VolatileTtl, "volatile-ttl"),
        (Self::AllKeysS3Fifo, "allkeys-s3fifo"),
    ];

    /// Returns the name in the configuration of Redis.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Returns the policy with that name; upper and lower case are equivalent.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(_, known)| known.eq_ignore_ascii_case(name)).map(|(policy, _)| *policy)
    }

    /// Returns whether access counts are kept instead of access times.
    pub const fn is_lfu(self) -> bool {
        matches!(self, Self::AllKeysLfu | Self::VolatileLfu)
    }

    /// Returns whether only entries with an expiry are evicted.
    pub const fn is_volatile(self) -> bool {
        matches!(self, Self::VolatileLru | Self::VolatileLfu | Self::VolatileRandom | Self::VolatileTtl)
    }

    /// Returns whether the policy may evict any key.
    pub const fn evicts_any(self) -> bool {
        !self.is_volatile() && !matches!(self, Self::NoEviction)
    }
}

/// What the access bits of entries mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// The time of the last use.
    Time = 0,
    /// A place in the queues of S3-FIFO.
    Queues = 1,
    /// How often the entry was used.
    Frequency = 2,
}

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
    pub(super) policy_version: AtomicU32,
    /// The shortest value that is compressed, in bytes.
    compress_from: AtomicUsize,
    samples: AtomicUsize,
    stream_block_entries: AtomicUsize,
    lfu_log_factor: AtomicU32,
    lfu_decay_minutes: AtomicU32,
    tombstone_budget: AtomicUsize,
    free_tombstone_bytes: AtomicUsize,
    pub(super) frontier: AtomicU64,
    /// How far the replicas of this node have followed; the frontier does not pass this time.
    frontier_limit: AtomicU64,
    exchanged: AtomicU64,
    batch_stretch: AtomicU32,
    pub(super) used_bytes: Apart<AtomicUsize>,
    pub(super) tombstone_bytes: Apart<AtomicUsize>,
    /// The parts of that which removed members and traces take.
    pub(super) removal_bytes: Apart<AtomicUsize>,
    pub(super) trace_bytes: AtomicUsize,
    /// The memory of the hidden collections beside their entries, in bytes.
    pub(super) hidden_bytes: Apart<AtomicUsize>,
    /// How many slots may hold values that a flush has ended.
    pub(super) sweeping: AtomicUsize,
    /// How many keys are noted whose values this node lacks.
    pub(super) lacking: AtomicUsize,
    /// Whether another node is about to take slots over.
    is_leaving: AtomicBool,
    /// The limits on what is promised to other regions.
    pub succession: Succession,
    /// Whether expired values stay.
    keeps_expired: AtomicBool,
    /// The consumers that cannot hold collections, and those that know no remainders.
    pub(super) without_collections: Older,
    pub(super) without_remainders: Older,
    /// The other regions, with one bit for each id.
    peers: AtomicU64,
    /// Whether there are other regions, or ever were. One that was removed may return with what it has.
    pub(super) has_known_peers: AtomicBool,
    /// The regions that were ever removed, with one bit for each id.
    pub(super) former_peers: AtomicU64,
    /// The frontier when a region was last removed.
    pub(super) absent_since: AtomicU64,
    /// The time of the latest write that has arrived while memory was full.
    full_until: AtomicU64,
    pub(super) prefixes_checksum: AtomicU64,
    /// Whether a reader of the log waits for the next append.
    pub(super) news: News,
    /// Whether one waits for the next change that this region has stamped.
    pub(super) own_news: News,
    #[cfg(feature = "sabotage")]
    sabotage: AtomicU8,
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
            exchanged: AtomicU64::new(0),
            batch_stretch: AtomicU32::new(1),
            used_bytes: Apart::default(),
            tombstone_bytes: Apart::default(),
            removal_bytes: Apart::default(),
            hidden_bytes: Apart::default(),
            trace_bytes: AtomicUsize::new(0),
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
            full_until: AtomicU64::new(0),
            prefixes_checksum: AtomicU64::new(0),
            news: News::new(),
            own_news: News::new(),
            #[cfg(feature = "sabotage")]
            sabotage: AtomicU8::new(0),
        }
    }
}

/// The consumers of feeds that are too old for something.
#[derive(Debug, Default)]
pub(super) struct Older {
    /// Other regions, with one bit for each id.
    regions: AtomicU64,
    /// Until when a node of this region counts.
    node_until: AtomicU64,
}

impl Older {
    /// Notes whether the consumer of a feed is too old. It is another region, or else a node of this one.
    pub(super) fn note(&self, region: Option<RegionId>, is_older: bool, now: Time) {
        match region.map(bit) {
            Some(bit) if is_older != (self.regions.load(Relaxed) & bit != 0) => {
                _ = self
                    .regions
                    .fetch_update(Relaxed, Relaxed, |all| Some(if is_older { all | bit } else { all & !bit }));
            }
            None if is_older => self.node_until.store(now.after(OLDER_NODE_MEMORY).ntp64(), Relaxed),
            _ => {}
        }
    }

    fn are_gone(&self, peers: u64, now: Time) -> bool {
        self.regions.load(Relaxed) & peers == 0 && self.node_until.load(Relaxed) <= now.ntp64()
    }
}

impl Settings {
    /// Returns whether clients may create collections. They may not while an older node could get one: it could not
    /// hold it, and would still count it as seen.
    pub(super) fn takes_collections(&self, now: Time) -> bool {
        self.without_collections.are_gone(self.peers(), now)
    }

    /// Returns whether a write to a collection that was dropped here may leave its older members to other regions. An
    /// older node would end them.
    pub(super) fn takes_remainders(&self, now: Time) -> bool {
        self.without_remainders.are_gone(self.peers(), now) && !self.is_sabotaged(Sabotage::EndsDropped)
    }

    /// Returns whether a region knows neither remainders nor patches.
    pub(super) fn is_older(&self, region: RegionId) -> bool {
        self.without_remainders.regions.load(Relaxed) & bit(region) != 0
    }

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

    /// Returns how many bytes tombstones and markers may use before the oldest are forgotten early.
    pub fn tombstone_budget(&self) -> usize {
        self.tombstone_budget.load(Relaxed)
    }

    /// Returns the budget that applies: at most half of the memory limit, unless that is tiny.
    pub fn tombstone_bytes_max(&self) -> usize {
        self.tombstone_budget().min((self.max_memory().wrapping_sub(1) / 2).max(LIMITED_TOMBSTONE_BYTES_MIN))
    }

    /// Returns whether the oldest tombstones and markers have to be forgotten early.
    pub(super) fn has_too_many_graves(&self) -> bool {
        let (all, most) = (self.tombstone_bytes(), self.tombstone_bytes_max());
        let others = || self.removal_bytes.load(Relaxed) + self.trace_bytes.load(Relaxed);
        all > most && all.saturating_sub(others()) > most / BUDGET_SHARES
    }

    /// Returns whether the oldest removed members have to be forgotten early, and whether even recent ones have to.
    pub(super) fn has_too_many_removals(&self) -> (bool, bool) {
        let (removals, most) = (self.removal_bytes.load(Relaxed), self.tombstone_bytes_max());
        (self.tombstone_bytes() > most && removals > most / BUDGET_SHARES, removals > most)
    }

    /// Returns how many bytes hidden collections take beside their entries.
    pub(super) fn hidden_bytes(&self) -> usize {
        self.hidden_bytes.load(Relaxed)
    }

    /// Returns how many they may take.
    pub(super) fn hidden_bytes_max(&self) -> usize {
        self.tombstone_bytes_max().min(self.max_memory().wrapping_sub(1) / 2) / HIDDEN_BUDGET_SHARES
    }

    /// Returns how many of those are free; `None` if they take more.
    pub(super) fn hidden_room(&self) -> Option<usize> {
        self.hidden_bytes_max().checked_sub(self.hidden_bytes())
    }

    /// Returns how many bytes traces may use.
    pub(super) fn trace_bytes_max(&self) -> usize {
        let least = TRACE_BYTES_MIN.min(self.max_memory().wrapping_sub(1) / 4);
        self.trace_share().max(least)
    }

    /// Returns the part of the budget that is reserved neither for tombstones nor for removed members.
    fn trace_share(&self) -> usize {
        self.tombstone_bytes_max() / BUDGET_SHARES * (BUDGET_SHARES - 2)
    }

    /// Returns how many bytes spared entries may use in any case.
    pub(super) fn spared_bytes_min(&self) -> usize {
        self.tombstone_bytes_max() / SPARED_BUDGET_SHARES
    }

    /// Returns how many they may use now: the share of traces, as far as those and removed members leave it.
    pub(super) fn spared_bytes_max(&self) -> usize {
        let others = self.removal_bytes.load(Relaxed) + self.trace_bytes.load(Relaxed);
        self.trace_share().saturating_sub(others).max(self.spared_bytes_min())
    }

    /// Sets the budget for tombstones and markers, in bytes.
    pub fn set_tombstone_budget(&self, bytes: usize) {
        self.tombstone_budget.store(bytes, Relaxed);
    }

    /// Lets tombstones and markers take this many bytes beside the memory limit. Their number follows the rate of
    /// evictions, so they would take the room of a small cache's values.
    pub fn set_free_tombstone_bytes(&self, bytes: usize) {
        self.free_tombstone_bytes.store(bytes, Relaxed);
    }

    /// Returns the used bytes that count against the memory limit.
    pub(super) fn limited_bytes(&self) -> usize {
        self.used_bytes().saturating_sub(self.tombstone_bytes().min(self.free_tombstone_bytes.load(Relaxed)))
    }

    /// Sets how far the replicas of this node have followed. The frontier does not pass this time, so that nothing is
    /// forgotten that a replica still has to receive. [`Time::MAX`] if there are no replicas.
    pub fn set_frontier_limit(&self, limit: Time) {
        self.frontier_limit.store(limit.ntp64(), Relaxed);
    }

    /// Advances the frontier. It never goes back.
    pub(super) fn advance_frontier(&self, frontier: Time) {
        let limited = frontier.ntp64().min(self.frontier_limit.load(Relaxed));
        self.frontier.fetch_max(limited, Relaxed);
    }

    /// Takes over the frontier of the primary that this node follows. It may go back, since another primary has other
    /// information.
    pub fn set_frontier(&self, frontier: Time) {
        self.frontier.store(frontier.ntp64(), Relaxed);
    }

    /// Returns the time up to which every region is known to have seen every origin.
    pub fn frontier(&self) -> Time {
        Time::from_ntp64(self.frontier.load(Relaxed))
    }

    /// Returns whether this rule is broken on purpose; always `false` without the feature `sabotage`.
    #[cfg(not(feature = "sabotage"))]
    pub(super) const fn is_sabotaged(&self, _: Sabotage) -> bool {
        false
    }

    /// Returns whether this rule is broken on purpose.
    #[cfg(feature = "sabotage")]
    pub(super) fn is_sabotaged(&self, rule: Sabotage) -> bool {
        self.sabotage.load(Relaxed) == rule as u8
    }

    /// Breaks a rule.
    #[cfg(feature = "sabotage")]
    pub fn sabotage(&self, rule: Sabotage) {
        self.sabotage.store(rule as u8, Relaxed);
    }

    /// Returns whether expired values stay, although no reader sees them.
    pub(super) fn keeps_expired(&self) -> bool {
        self.keeps_expired.load(Relaxed)
    }

    /// Returns whether there are other regions, which may extend a value that has just expired here.
    pub fn has_peers(&self) -> bool {
        self.peers() != 0
    }

    /// Returns whether the store has had another region at any time since its start.
    pub fn has_known_peers(&self) -> bool {
        self.has_known_peers.load(Relaxed)
    }

    /// Returns whether a region is removed. The frontier does not wait for it, but it may return.
    pub(super) fn has_absent_peers(&self) -> bool {
        self.former_peers() & !self.peers() != 0
    }

    /// Returns a time up to which the region that was removed last has seen everything; zero if none is known.
    pub(super) fn absent_since(&self) -> Time {
        Time::from_ntp64(self.absent_since.load(Relaxed))
    }

    /// Returns a time after which no write was passed over for lack of room, here or by the primary of this replica.
    pub(super) fn full_until(&self) -> Time {
        Time::from_ntp64(self.full_until.load(Relaxed))
    }

    /// Lowers [`full_until`](Self::full_until) to `limit` at most, after a clock has been ahead.
    pub(super) fn lower_full_until(&self, limit: Time) {
        self.full_until.fetch_min(limit.ntp64(), Relaxed);
    }

    /// Notes that a write of this time has arrived while memory was full.
    pub(super) fn note_full(&self, write: Time) {
        self.full_until.fetch_max(write.ntp64(), Relaxed);
    }

    /// Returns the regions that were ever removed, with one bit for each id.
    pub(super) fn former_peers(&self) -> u64 {
        self.former_peers.load(Relaxed)
    }

    /// Returns the other regions, with one bit for each id.
    pub(super) fn peers(&self) -> u64 {
        self.peers.load(Relaxed)
    }

    /// Returns the checksum of the rules for key prefixes.
    pub(super) fn prefixes_checksum(&self) -> u64 {
        self.prefixes_checksum.load(Relaxed)
    }

    /// Sets the other regions, with one bit for each id.
    pub(super) fn set_peers(&self, peers: u64) {
        self.peers.store(peers, Relaxed);
        self.has_known_peers.fetch_or(peers != 0, Relaxed);
    }

    /// Returns the time up to which every record that any region has is known to have arrived here.
    pub(super) fn exchanged(&self) -> Time {
        Time::from_ntp64(self.exchanged.load(Relaxed))
    }

    /// Raises that time, after a [round](crate::progress::incarnations) of reports.
    pub(super) fn raise_exchanged(&self, time: Time) {
        self.exchanged.fetch_max(time.ntp64(), Relaxed);
    }

    /// Lowers that time to `limit` at most.
    pub(super) fn lower_exchanged(&self, limit: Time) {
        self.exchanged.fetch_min(limit.ntp64(), Relaxed);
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

    /// Returns the bytes that entries, tables and tombstones use.
    #[inline]
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Relaxed)
    }

    /// Returns the bytes that tombstones, markers, removed members and traces use.
    pub fn tombstone_bytes(&self) -> usize {
        self.tombstone_bytes.load(Relaxed)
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
