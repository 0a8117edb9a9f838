//! Memory: how the process keeps to `maxmemory`.
//!
//! The store knows exactly how many bytes its entries use. The process uses more: free space in pages, the log,
//! buffers, memory that the allocator holds back, and the program itself. No sum of estimates is as accurate as the
//! kernel's number for the process. So every round of housekeeping reads the resident set size, and entries get what
//! remains of the limit (`entries_max`). The resident set stays below 110% of `maxmemory`, plus `PROCESS_BYTES`.
//!
//! An eviction alone returns no memory to the system: it leaves a hole, which the next entry fills. So the limit for
//! entries depends on how far the resident set is over `maxmemory`, not on how long it has been. It settles where new
//! entries fit into the holes of old ones.
//!
//! A limit that was just lowered is an exception. The process is then over it by the holes of the evicted entries, so
//! entries get the whole limit until the heap has been moved together once. The excess that is left then has not come
//! from new entries, so entries give way to it by its size and no more.
//!
//! This module also returns memory that is no longer needed, since nothing else may trigger that for a long time:
//! - It empties pages of the heap that are mostly unused ([`Stripe::compact`]).
//! - It moves the heap together when the allocator holds much more than is in use ([`Stripe::renew`]).
//! - It makes the allocator return freed memory (`give_back`).

use std::{
    mem,
    sync::{
        LazyLock, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use clock::Time;
use config::{Allowance, Memory};
use node_store::{Census, Stripe, keyspace::Keyspace, limits::MOVED_PER_HOLD};

use crate::{
    machine::{
        allocator::{
            give_back, {self},
        },
        container, process,
        rests::Rests,
    },
    server::Server,
};

/// The memory of an empty process: program, runtimes, tables of 16,384 slots and stacks, with some room for variation.
/// The configuration reference states it.
const PROCESS_BYTES: usize = 64 * 1024 * 1024;

/// The part of that in which tombstones and markers take no room from values.
pub const FREE_TOMBSTONE_BYTES: usize = 1024 * 1024;

/// The least [`room`] in which `maxmemory` may be a percentage. Policy: it is refused with [`NO_ROOM`].
const SHARE_ROOM_MIN: usize = 16 * 1024 * 1024;

const NO_ROOM: &str = "a percentage needs a container of at least 82MiB, since the process itself may take 64MiB";
const NO_CAPACITY: &str =
    "a percentage needs /proc/meminfo or the limit of a container, and neither can be read: set a size instead";

/// Entries begin to give way when this much of that room is left, because other memory use grows faster than memory can
/// be returned.
const YIELD_MARGIN: usize = 16 * 1024 * 1024;

/// The default log has at most one record for this many bytes of the limit, and so takes 1/32 of it. At its full length
/// it would cost a cache of 80 MB a quarter of its entries.
const BYTES_PER_LOG_RECORD: usize = 512;

/// The default log is not shortened below this length, which takes 1 MiB.
pub const LOG_RECORDS_MIN: u64 = 1 << 16;

/// For each byte that the resident set is over, entries get this many bytes less. With 8, the resident set settles 2%
/// over the limit if the process holds a fifth more memory than it uses.
const YIELD_FACTOR: usize = 8;

/// About what each thread of a crew holds in buffers during a backlog.
const CREW_BUFFER_BYTES: usize = 2 * 1024 * 1024;

/// The minimum share of the limit for entries, as a divisor. Policy: if the process needs more than the rest for other
/// purposes, it exceeds the limit instead of losing the cache.
const ENTRIES_SHARE_MIN: usize = 2;

/// The step by which the limit for entries falls. The excess is evicted before the next step, so no write waits for
/// more than that.
const EVICTION_STEP_BYTES: usize = 64 * 1024;

/// How much of the excess the next write may evict after a limit was lowered.
const EVICTED_AT_ONCE_BYTES: usize = 1024 * 1024;

/// The time limits of a round for compacting, for moving and for evicting, each. Policy: the next round continues.
const TEND_MAX: Duration = Duration::from_millis(10);

/// The maximum number of heap bytes that a round moves.
const MOVED_PER_ROUND: usize = 8 * 1024 * 1024;

/// The heap bytes that a round compacts even on a slow machine. It bounds the wait after a limit was lowered, since
/// writes may keep compaction busy for good.
const COMPACTED_PER_ROUND_MIN: usize = 256 * 1024;

/// The heap is moved again when the memory held in addition to entries has grown, since the last time, by the memory in
/// use divided by this number.
const OVERHEAD_GROWTH: usize = 32;

/// How many bytes a worker reads from its clients between two calls of [`relieve`].
pub(crate) const RELIEVE_EVERY_BYTES: u64 = 4 * 1024 * 1024;

/// The rounds that a worker runs in one such call, while the heap is being moved. So it moves eight times what it has
/// read. Policy: the next call continues.
const RELIEF_ROUNDS_MAX: usize = 4;

/// How long `MEMORY PURGE` may compact, while other clients of its worker wait. Policy: housekeeping does the rest.
const PURGE_MAX: Duration = Duration::from_millis(100);

/// The minimum that a percentage in `maxmemory-clients` stands for: enough for some replies of a mebibyte.
const CLIENT_BUFFERS_MIN: usize = 16 * 1024 * 1024;

/// From this many bytes of entries on, a node without a limit uses huge pages. Each thread and each size of block would
/// take one in an empty process.
const HUGE_PAGES_FROM: usize = 8 * 1024 * 1024;

/// The allocator leaves gaps after values of 2^n bytes or more. They cost no memory unless they lie in a huge page.
const GAPS_FROM_BITS: usize = 16;

/// The resident set of the process when it had started: program, runtimes and empty tables.
static START_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Runs one round of keeping the process within its memory limit. Returns whether the next one may have work even if
/// nothing changes.
pub fn tend(server: &Server, now: Time) -> bool {
    server.limiter.lock().unwrap_or_else(PoisonError::into_inner).tend(server, now)
}

/// What one such round leaves to the next.
#[derive(Debug, Default)]
pub(super) struct MemoryLimiter {
    /// The number of heap bytes that still have to be moved.
    to_move: usize,
    /// The memory held in addition to entries after the heap was last moved, or less if some was returned since.
    settled: usize,
    /// Whether pages were emptied since the heap last began to move.
    has_compacted: bool,
    /// The next stripe to move.
    stripe: usize,
    /// The limit of the last round.
    limit: usize,
    lowering: Option<Lowering>,
    /// The excess of the resident set when the last lowering ended, or less if some was returned since.
    left_over: usize,
    has_huge_pages: bool,
}

/// The steps after the limit was lowered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lowering {
    /// The entries over the limit are evicted, and their pages emptied, for at most this many more rounds.
    Compacting(usize),
    /// The heap is moved together.
    Moving,
}

impl MemoryLimiter {
    fn tend(&mut self, server: &Server, now: Time) -> bool {
        let limit = server.store.settings().max_memory();
        let buffers_max = client_buffers_max(server.parameters.maxmemory_clients(), limit);
        let value_max = if limit == 0 { usize::MAX } else { limit };
        server.clients.limit_buffers(buffers_max, value_max, server.clock.now().monotonic);
        let is_calm = limit == 0 || entries_max(limit, counted_bytes(), 0) == limit;
        // Far over the limit, memory matters more than latency.
        let rest_max = if is_pressing(server) { Duration::ZERO } else { 2 * TEND_MAX };
        let compact_one = |index| server.store.lock(index).compact();
        let has_compacted = compact(server.store.stripes(), TEND_MAX, Rests::of(rest_max), compact_one);
        self.has_compacted |= has_compacted;
        let (used, is_evicting) = (server.store.settings().used_bytes(), server.store.settings().entries_max() > limit);
        self.follow_limit(limit, used, has_compacted || is_evicting);
        self.move_together(server, Rests::of(rest_max));
        give_back();
        let wants_huge_pages = limit == 0 && gains_by_huge_pages(used, || server.store.census());
        if mem::replace(&mut self.has_huge_pages, wants_huge_pages) != wants_huge_pages {
            allow_huge_pages(wants_huge_pages);
        }
        if limit != 0 {
            let of_crew = server.store.crew().map_or(0, |crew| crew.threads() * CREW_BUFFER_BYTES);
            if self.lowering.is_some() {
                // The first step.
                _ = server.store.make_room(now);
            }
            let wanted = self.entries_max(counted_bytes(), server.clients.buffer_bytes() + of_crew);
            evict_to(wanted, limit, server, Rests::of(rest_max), now);
        }
        has_compacted || self.to_move > 0 || self.lowering.is_some() || !is_calm
    }

    /// Returns how many bytes entries may use in a process that holds `resident` bytes, including `buffers`.
    fn entries_max(&mut self, resident: usize, buffers: usize) -> usize {
        let excess = excess(self.limit, resident);
        if self.lowering.is_some() {
            self.left_over = excess;
            return self.limit;
        }
        self.left_over = self.left_over.min(excess);
        entries_max(self.limit, resident, buffers + self.left_over)
    }

    /// Takes the next step after a limit was lowered, given the bytes that entries use, and whether entries are
    /// still being evicted or their pages emptied.
    fn follow_limit(&mut self, limit: usize, used: usize, is_shrinking: bool) {
        let before = mem::replace(&mut self.limit, limit);
        self.lowering = match self.lowering {
            _ if limit == 0 => None,
            _ if limit < before || before == 0 => {
                Some(Lowering::Compacting(process::resident_bytes() as usize / COMPACTED_PER_ROUND_MIN))
            }
            Some(Lowering::Compacting(rounds @ 1..)) if is_shrinking => Some(Lowering::Compacting(rounds - 1)),
            Some(Lowering::Compacting(_)) => {
                self.to_move = used;
                Some(Lowering::Moving)
            }
            Some(Lowering::Moving) => self.lowering.filter(|_| self.to_move > 0),
            None => None,
        };
    }

    /// Moves a part of the heap, if moving all of it once is worthwhile.
    fn move_together(&mut self, server: &Server, mut rests: Rests) {
        let used = server.store.settings().used_bytes();
        self.note_overhead(counted_bytes().saturating_sub(used + server.clients.buffer_bytes()), used);
        let mut moved = 0;
        while self.to_move > 0 && moved < MOVED_PER_ROUND && rests.worked() < TEND_MAX {
            rests.take(give_back);
            server.store.lock(self.stripe).renew(MOVED_PER_HOLD);
            self.stripe = (self.stripe + 1) % server.store.stripes();
            self.to_move = self.to_move.saturating_sub(MOVED_PER_HOLD);
            moved += MOVED_PER_HOLD;
        }
    }

    /// Decides whether to move the heap, given that the process holds `beside` bytes in addition to the `used` bytes of
    /// entries.
    fn note_overhead(&mut self, beside: usize, used: usize) {
        if self.to_move > 0 {
            (self.settled, self.to_move) = (beside, self.to_move.min(used));
            return;
        }
        self.settled = self.settled.min(beside);
        let growth = used / OVERHEAD_GROWTH;
        // Emptied pages leave holes in the allocator without any growth.
        let has_holes = self.has_compacted && beside > PROCESS_BYTES + used / 4;
        if beside > PROCESS_BYTES - YIELD_MARGIN + growth && beside > self.settled + growth || has_holes {
            (self.to_move, self.has_compacted) = (used, false);
        }
    }
}

/// Configures the allocator, and keeps huge pages out of what a process needs to start. Call it before the allocator
/// starts.
#[cfg(target_os = "linux")]
pub fn begin() {
    allow_huge_pages(false);
    allocator::configure();
    allocator::begin_with_small_pages();
}

/// Sets up the memory of the process. Call it before the store is built and threads start, since each of them would
/// take huge pages. Returns the [`limit`].
///
/// # Errors
/// As [`limit`].
pub fn prepare(config: &Memory) -> anyhow::Result<usize> {
    let maxmemory = config.maxmemory;
    let limit = limit(maxmemory).map_err(|why| anyhow::anyhow!("memory.maxmemory is {maxmemory}, but {why}"))?;
    allow_huge_pages(false);
    if let Some(fitting_bytes) = container::capacity_bytes().map(room).filter(|room| limit > *room) {
        tracing::warn!(%maxmemory, fitting_bytes, "maxmemory does not fit into the container or machine");
    }
    Ok(limit)
}

/// Notes that the process has started. What it holds now does not count as fragmentation.
pub fn note_start() {
    START_BYTES.store(process::resident_bytes() as usize, Relaxed);
}

/// Returns the bytes that a value of `maxmemory` stands for; 0 is no limit. A percentage is a share of the
/// [capacity](container::capacity_bytes), but no more than lets the whole process fit into it.
///
/// # Errors
/// The reason why a percentage cannot be used: the capacity is unknown or too small.
pub fn limit(maxmemory: Allowance) -> Result<usize, &'static str> {
    match maxmemory {
        Allowance::Bytes(size) => Ok(size.as_usize()),
        Allowance::Percent(0) => Ok(0),
        Allowance::Percent(percent) => share(percent, container::capacity_bytes().ok_or(NO_CAPACITY)?),
    }
}

fn share(percent: u8, capacity: usize) -> Result<usize, &'static str> {
    let room = room(capacity);
    if room < SHARE_ROOM_MIN { Err(NO_ROOM) } else { Ok(room.min(capacity / 100 * usize::from(percent))) }
}

/// Returns the greatest limit under which the resident set stays within `capacity`.
const fn room(capacity: usize) -> usize {
    capacity.saturating_sub(PROCESS_BYTES) / 11 * 10
}

/// Returns the length of the log: as configured, but the default is shortened for a small limit.
pub fn log_records(config: &Memory) -> u64 {
    // A process whose limit is refused does not start.
    let limit = limit(config.maxmemory).unwrap_or_default();
    if limit == 0 || config.log_records != Memory::default().log_records {
        return config.log_records;
    }
    let fitting = LOG_RECORDS_MIN.max((limit / BYTES_PER_LOG_RECORD) as u64);
    config.log_records.min(1 << fitting.ilog2())
}

/// Returns the part of the resident set that counts against the limit. Lua has a limit of its own.
fn counted_bytes() -> usize {
    (process::resident_bytes() as usize).saturating_sub(script::memory_in_use())
}

/// Sets the limit while the node runs. Housekeeping evicts a large excess in steps, so that no write waits for it.
pub(crate) fn set_limit(server: &Server, limit: usize) {
    let settings = server.store.settings();
    let first_step = settings.used_bytes().saturating_sub(EVICTED_AT_ONCE_BYTES);
    settings.set_limits(limit, if limit == 0 { 0 } else { limit.max(first_step) });
}

/// Returns whether the resident set is further over the limit than where it settles.
pub fn is_pressing(server: &Server) -> bool {
    let limit = server.store.settings().max_memory();
    limit != 0 && entries_max(limit, counted_bytes(), 0) <= limit / ENTRIES_SHARE_MIN
}

/// Lets a worker between two turns do the work of housekeeping, if the process is far over its limit. Large values cannot
/// use the holes of the small ones that they evict, and can fill a whole cache between two rounds.
#[cold]
pub(crate) fn relieve(server: &Server, worker: usize) {
    if !is_pressing(server) {
        return;
    }
    give_back();
    // A long script waits for this turn before it takes stripes.
    let _turn = server.turns.begin(worker);
    if server.scripts.is_any_long() {
        return;
    }
    let mut limiter = server.limiter.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in (0..RELIEF_ROUNDS_MAX).take_while(|_| is_pressing(server)) {
        limiter.tend(server, server.clock.now().wall);
        if limiter.to_move == 0 {
            return;
        }
    }
}

/// Returns unused memory at once, for `MEMORY PURGE`.
pub(crate) fn purge(keyspace: &mut Keyspace<'_>) {
    // Goes through the keyspace, because a transaction may hold all stripes.
    let (stripes, began) = (keyspace.store().stripes(), Instant::now());
    compact(stripes, PURGE_MAX, Rests::of(Duration::ZERO), |index| keyspace.on_stripe(index, Stripe::compact));
    let holds = keyspace.store().settings().used_bytes() / MOVED_PER_HOLD;
    for index in (0..stripes).cycle().take(holds).take_while(|_| began.elapsed() < PURGE_MAX) {
        keyspace.on_stripe(index, |stripe| stripe.renew(MOVED_PER_HOLD));
    }
    give_back();
}

/// Empties mostly unused pages of the heap. `compact_one` empties one page of a stripe, which bounds the delay of
/// commands, and returns whether there was one. So does this function.
fn compact(stripes: usize, time_max: Duration, mut rests: Rests, mut compact_one: impl FnMut(usize) -> bool) -> bool {
    let (mut sparse, mut has_compacted) = (Vec::from_iter(0..stripes), false);
    while !sparse.is_empty() && rests.worked() < time_max {
        // Stripes take turns: locks are not fair, and a waiting command would not get one between two pages.
        sparse.retain(|index| {
            rests.take(give_back);
            compact_one(*index)
        });
        has_compacted |= !sparse.is_empty();
    }
    has_compacted
}

/// Returns whether huge pages make access to so many `used` bytes faster, and waste little.
fn gains_by_huge_pages(used: usize, census: impl FnOnce() -> Census) -> bool {
    let large_bytes_min = |sizes: &[usize]| -> usize {
        (GAPS_FROM_BITS..).zip(&sizes[GAPS_FROM_BITS + 1..]).map(|(bits, count)| count << bits).sum()
    };
    used >= HUGE_PAGES_FROM && large_bytes_min(&census().sizes) < used / 4
}

/// Sets whether the kernel may give the process 2 MiB where it asks for 4 KiB. That makes access faster, but at a limit
/// of 256 MiB it added 70 MiB. Huge pages stay off if they were when the process started.
pub fn allow_huge_pages(allow: bool) {
    #[cfg(target_os = "linux")]
    {
        use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
        static WERE_OFF: LazyLock<bool> = LazyLock::new(|| transparent_huge_pages_are_disabled().unwrap_or(false));
        if !*WERE_OFF && let Err(error) = disable_transparent_huge_pages(!allow) {
            tracing::warn!(%error, "transparent huge pages stay on, so the process may exceed its memory limit");
        }
    }
}

/// Sets the limit for entries, and evicts the excess. Stops if a client has changed `limit` meanwhile.
fn evict_to(wanted: usize, limit: usize, server: &Server, mut rests: Rests, now: Time) {
    let settings = server.store.settings();
    // No steps are needed down to the present memory use.
    let mut entries_max = settings.entries_max().min(settings.used_bytes().max(wanted));
    while entries_max > wanted && rests.worked() < TEND_MAX {
        rests.take(|| ());
        entries_max = wanted.max(entries_max.saturating_sub(EVICTION_STEP_BYTES));
        if !settings.set_entries_max(entries_max, limit) {
            return;
        }
        // If the policy does not allow evictions, writes are refused.
        _ = server.store.make_room(now);
    }
    settings.set_entries_max(entries_max.max(wanted), limit);
}

/// Returns how many bytes of `limit` entries may use in a process that holds `resident` bytes. Entries give way to the
/// `temporary` ones among them, such as buffers, by their size and no more.
fn entries_max(limit: usize, resident: usize, temporary: usize) -> usize {
    let lasting = excess(limit, resident).saturating_sub(temporary);
    let yielded = lasting.saturating_mul(YIELD_FACTOR - 1).saturating_add(excess(limit, resident));
    limit.saturating_sub(yielded).max(limit / ENTRIES_SHARE_MIN)
}

/// Returns by how many bytes a resident set is over the size at which entries begin to give way.
fn excess(limit: usize, resident: usize) -> usize {
    // A small cache varies less, and the process alone would cost it half of its entries.
    let margin = YIELD_MARGIN.min(limit / 2);
    resident.saturating_sub(limit.saturating_add(PROCESS_BYTES - margin))
}

/// Returns the limit for the buffers of all clients together, in bytes.
fn client_buffers_max(allowance: Allowance, limit: usize) -> usize {
    // Read once, since housekeeping asks in every round.
    static CAPACITY: LazyLock<Option<usize>> = LazyLock::new(container::capacity_bytes);
    let percent = match allowance {
        Allowance::Percent(0) => return usize::MAX,
        Allowance::Bytes(size) if size.as_u64() == 0 => return usize::MAX,
        Allowance::Bytes(size) => return size.as_usize(),
        Allowance::Percent(percent) => usize::from(percent),
    };
    let whole = if limit == 0 { *CAPACITY } else { Some(limit) };
    whole.map_or(usize::MAX, |whole| (whole / 100 * percent).max(CLIENT_BUFFERS_MIN))
}

/// The use of memory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// Entries, including rounding.
    pub(crate) entries: usize,
    /// Tables, and the queue of tombstones.
    pub(crate) tables: usize,
    /// Free space in pages of the heap.
    pub(crate) idle: usize,
    pub(crate) log: usize,
    /// Buffers of clients.
    pub(crate) clients: usize,
}

impl Usage {
    /// Returns everything except entries.
    pub(crate) const fn overhead(&self) -> usize {
        self.tables + self.idle + self.log + self.clients
    }

    /// Returns the sum of all fields.
    pub(crate) const fn total(&self) -> usize {
        self.entries + self.overhead()
    }

    /// Returns by which factor, and by how many bytes, a resident set exceeds this use and the empty process together.
    pub(crate) fn fragmentation(&self, resident: usize) -> (f64, usize) {
        let needed = self.total() + START_BYTES.load(Relaxed);
        (resident as f64 / needed.max(1) as f64, resident.saturating_sub(needed))
    }

    /// Returns the highest memory use so far, including this one.
    pub(crate) fn peak(&self, server: &Server) -> usize {
        let total = self.total();
        total.max(server.peak_bytes.fetch_max(total as u64, Relaxed) as usize)
    }
}

#[cfg(test)]
mod tests {
    use config::{Allowance, Memory, Size};
    use proptest::prelude::{prop_assert, proptest};

    use super::{
        CLIENT_BUFFERS_MIN, MemoryLimiter, NO_ROOM, PROCESS_BYTES, YIELD_MARGIN, client_buffers_max, entries_max,
        log_records, share,
    };

    const MIB: usize = 1024 * 1024;
    const FREE: usize = PROCESS_BYTES - YIELD_MARGIN;

    #[test]
    fn entries_get_the_whole_limit_until_the_process_exceeds_it() {
        assert_eq!(entries_max(256 * MIB, 256 * MIB + FREE, 0), 256 * MIB);
        assert_eq!(entries_max(256 * MIB, 260 * MIB + FREE, 0), 224 * MIB);
        assert_eq!(entries_max(6 * MIB, 60 * MIB, 0), 6 * MIB);
        // Buffers reduce the limit by their size only.
        assert_eq!(entries_max(256 * MIB, 260 * MIB + FREE, 10 * MIB), 252 * MIB);
        assert_eq!(entries_max(256 * MIB, usize::MAX, 0), 128 * MIB);
    }

    #[test]
    fn excess_that_a_lowered_limit_leaves_costs_entries_only_its_size() {
        let (mut limiter, limit) = (MemoryLimiter::default(), 256 * MIB);
        limiter.follow_limit(limit, limit, false);
        assert_eq!(limiter.entries_max(280 * MIB + FREE, 0), limit);
        limiter.lowering = None;
        assert_eq!(limiter.entries_max(280 * MIB + FREE, 0), 232 * MIB);
        assert_eq!(limiter.entries_max(260 * MIB + FREE, 0), 252 * MIB);
        // Growth counts in full again.
        assert_eq!(limiter.entries_max(261 * MIB + FREE, 0), 244 * MIB);
    }

    #[test]
    fn small_limit_shortens_only_the_default_log() {
        let with = |mib| Memory { maxmemory: Allowance::Bytes(Size::mib(mib)), ..Memory::default() };
        let lengths = [0, 1, 80, 512, 9_000].map(|mib| log_records(&with(mib)));
        assert_eq!(lengths, [1 << 20, 1 << 16, 1 << 17, 1 << 20, 1 << 20]);
        assert_eq!(log_records(&Memory { log_records: 500_000, ..with(1) }), 500_000);
    }

    #[test]
    fn percentage_is_lowered_only_where_the_process_would_not_fit() {
        assert_eq!(share(75, 4_000 * MIB), Ok(3_000 * MIB));
        assert_eq!(share(75, 130 * MIB), Ok(60 * MIB));
        assert_eq!(share(100, 1_164 * MIB), Ok(1_000 * MIB));
        assert!(share(75, 82 * MIB).is_ok() && NO_ROOM.contains("82MiB"));
        assert_eq!(share(75, 81 * MIB), Err(NO_ROOM));
    }

    proptest! {
        /// Holds for any share of additional memory.
        #[test]
        fn the_resident_set_settles_within_a_tenth_of_the_limit(
            limit in 16 * MIB..4_096 * MIB,
            held_percent in 0..60_usize,
            process in 20 * MIB..PROCESS_BYTES,
        ) {
            // The store fills up, and the process never returns memory.
            let (mut used, mut resident) = (0, process);
            for _ in 0..4_000 {
                let most = entries_max(limit, resident, 0);
                used = (used + limit / 1_000).min(most);
                resident = resident.max(process + used + used / 100 * held_percent);
            }
            prop_assert!(resident <= limit + limit / 10 + PROCESS_BYTES, "{resident} of {limit}");
            prop_assert!(used >= limit / 2);
        }
    }

    #[test]
    fn the_heap_is_moved_once_for_each_growth_of_held_memory() {
        let (mut keeper, used) = (MemoryLimiter::default(), 320 * MIB);
        keeper.note_overhead(FREE, used);
        assert_eq!(keeper.to_move, 0);
        keeper.note_overhead(FREE + 100 * MIB, used);
        assert_eq!(keeper.to_move, used);
        // The move is done, and has returned only a part of the memory.
        keeper.note_overhead(FREE + 60 * MIB, used);
        keeper.to_move = 0;
        keeper.note_overhead(FREE + 50 * MIB, used);
        keeper.note_overhead(FREE + 60 * MIB, used);
        assert_eq!(keeper.to_move, 0);
        keeper.note_overhead(FREE + 61 * MIB, used);
        assert_eq!(keeper.to_move, used);
    }

    #[test]
    fn buffers_of_clients_have_a_limit_unless_it_is_zero() {
        let max = client_buffers_max;
        assert_eq!(max(Allowance::Percent(10), 1_000 * MIB), 1_000 * MIB / 100 * 10);
        assert_eq!(max(Allowance::Percent(10), 10 * MIB), CLIENT_BUFFERS_MIN);
        assert!((CLIENT_BUFFERS_MIN..usize::MAX).contains(&max(Allowance::Percent(10), 0)));
        assert_eq!(max(Allowance::Bytes(Size::bytes(1_000)), 10 * MIB), 1_000);
        assert_eq!(max(Allowance::Bytes(Size::ZERO), 10 * MIB), usize::MAX);
        assert_eq!(max(Allowance::Percent(0), 10 * MIB), usize::MAX);
    }
}
