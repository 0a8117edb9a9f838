//! Statistics: counted by each worker, added up on demand.
//!
//! On the hot path, an atomic addition for each command on a cache line that all cores share would be too slow. So each
//! worker has its own numbers, which only this worker writes, with a plain load and a plain store of an atomic
//! ([`Counter`]). INFO and /metrics add up the numbers of all workers. Consecutive calls of one command are recorded
//! together ([`Run`]), at the latest when the turn of their connection ends. A reset does not change the numbers of the
//! workers: it stores the present totals, which are subtracted from then on.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use node_protocol::command_table::{CommandId, TABLE};
use node_store::Counters;

use crate::{limits::ERROR_KINDS, parts::rates::Traffic};

/// A number that one thread writes and any thread may read.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    /// Adds to the number. Only its single writer may call this.
    #[inline]
    pub(crate) fn add(&self, more: u64) {
        self.0.store(self.0.load(Relaxed).wrapping_add(more), Relaxed);
    }

    /// Returns the present value.
    pub(crate) fn value(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// The number of buckets of a latency histogram. Bucket `i` counts calls that took up to 2^i microseconds and did not
/// fit into bucket `i - 1`. The last bucket begins at 9 minutes and has no upper end.
pub(crate) const BUCKETS: usize = 31;

/// The numbers of one worker for one command.
#[derive(Debug, Default)]
struct CommandTally {
    calls: Counter,
    nanos: Counter,
    /// Calls that replied with an error.
    failed: Counter,
    /// Calls that were refused before their execution.
    rejected: Counter,
    buckets: [Counter; BUCKETS],
}

/// The numbers of one worker.
#[derive(Debug)]
pub(crate) struct WorkerStats {
    commands: Box<[CommandTally]>,
    pub(crate) read_bytes: Counter,
    pub(crate) written_bytes: Counter,
    pub(crate) protocol_errors: Counter,
    /// Turns of connections: reads that returned data.
    pub(crate) turns: Counter,
}

impl WorkerStats {
    fn new() -> Self {
        Self {
            commands: TABLE.iter().map(|_| CommandTally::default()).collect(),
            read_bytes: Counter::default(),
            written_bytes: Counter::default(),
            protocol_errors: Counter::default(),
            turns: Counter::default(),
        }
    }

    /// Records a call that took `nanos`.
    #[inline]
    pub(crate) fn note_call(&self, id: CommandId, nanos: u64, failed: bool) {
        let tally = &self.commands[id as usize];
        tally.calls.add(1);
        tally.nanos.add(nanos);
        tally.buckets[bucket(nanos)].add(1);
        if failed {
            tally.failed.add(1);
        }
    }

    /// Records several calls of one command that took `nanos` together. Each belongs to the first bucket.
    fn note_short_calls(&self, id: CommandId, calls: u64, nanos: u64) {
        let tally = &self.commands[id as usize];
        tally.calls.add(calls);
        tally.nanos.add(nanos);
        tally.buckets[0].add(calls);
    }

    /// Records a refused request.
    pub(crate) fn note_rejected(&self, id: CommandId) {
        self.commands[id as usize].rejected.add(1);
    }
}

/// The longest call that can be part of a [`Run`]: the end of the first bucket.
pub(crate) const SHORT_NANOS_MAX: u64 = 1 << 10;

/// Returns the smallest number of ticks that is longer than [`SHORT_NANOS_MAX`].
pub(crate) fn long_ticks(clock: &quanta::Clock) -> u64 {
    let (mut short, mut long) = (0, u64::from(u32::MAX));
    while long - short > 1 {
        let middle = short + (long - short) / 2;
        if clock.delta_as_nanos(0, middle) > SHORT_NANOS_MAX { long = middle } else { short = middle }
    }
    long
}

/// Consecutive calls of one command, each short and without an error, as in a pipeline. Recorded when dropped.
#[derive(Debug)]
pub(crate) struct Run<'w> {
    stats: &'w WorkerStats,
    clock: &'w quanta::Clock,
    /// The number of ticks from which on a call is recorded on its own.
    long: u64,
    id: CommandId,
    calls: u64,
    ticks: u64,
}

impl<'w> Run<'w> {
    /// Creates a run without calls. `long` is the number of ticks from which on a call is recorded on its own, at most
    /// [`long_ticks`].
    #[inline]
    pub(crate) fn new(stats: &'w WorkerStats, clock: &'w quanta::Clock, long: u64) -> Self {
        Self { stats, clock, long, id: CommandId::Ping, calls: 0, ticks: 0 }
    }

    /// Begins a run of this command, unless the current run is one already.
    #[inline]
    pub(crate) fn begin(&mut self, id: CommandId) {
        if self.id != id {
            self.end();
            self.id = id;
        }
    }

    /// Adds a call that took this many ticks. Returns `false`, and does nothing, if the call has to be recorded on its
    /// own.
    #[inline]
    pub(crate) fn takes(&mut self, ticks: u64) -> bool {
        let short = ticks < self.long;
        if short {
            self.calls += 1;
            self.ticks += ticks;
        }
        short
    }

    /// Records the calls of the run.
    fn end(&mut self) {
        if self.calls > 0 {
            self.stats.note_short_calls(self.id, self.calls, self.clock.delta_as_nanos(0, self.ticks));
            (self.calls, self.ticks) = (0, 0);
        }
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        self.end();
    }
}

/// Returns the bucket for a duration. A microsecond counts as 1,024 ns, so that a shift replaces the division.
#[inline]
fn bucket(nanos: u64) -> usize {
    let microseconds = nanos.saturating_sub(1) >> 10;
    ((u64::BITS - microseconds.leading_zeros()) as usize).min(BUCKETS - 1)
}

/// The numbers of all workers for one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommandTotals {
    pub(crate) calls: u64,
    pub(crate) nanos: u64,
    pub(crate) failed: u64,
    pub(crate) rejected: u64,
    pub(crate) buckets: [u64; BUCKETS],
}

impl CommandTotals {
    const ZERO: Self = Self { calls: 0, nanos: 0, failed: 0, rejected: 0, buckets: [0; BUCKETS] };

    fn add(&mut self, tally: &CommandTally) {
        self.calls += tally.calls.value();
        self.nanos += tally.nanos.value();
        self.failed += tally.failed.value();
        self.rejected += tally.rejected.value();
        self.buckets.iter_mut().zip(&tally.buckets).for_each(|(sum, bucket)| *sum += bucket.value());
    }

    fn since(&self, base: &Self) -> Self {
        Self {
            calls: self.calls.saturating_sub(base.calls),
            nanos: self.nanos.saturating_sub(base.nanos),
            failed: self.failed.saturating_sub(base.failed),
            rejected: self.rejected.saturating_sub(base.rejected),
            buckets: std::array::from_fn(|index| self.buckets[index].saturating_sub(base.buckets[index])),
        }
    }

    /// Returns an upper bound for the duration of this `share` of the calls: the end of the bucket.
    pub(crate) fn percentile(&self, share: f64) -> Duration {
        let wanted = (self.calls as f64 * share).ceil() as u64;
        let mut seen = 0;
        for (index, count) in self.buckets.iter().enumerate() {
            seen += count;
            if seen >= wanted && seen > 0 {
                return Duration::from_micros(1 << index);
            }
        }
        Duration::ZERO
    }
}

/// The numbers of all workers.
#[derive(Clone, Debug)]
pub struct Totals {
    /// Indexed by command.
    pub(crate) commands: Vec<CommandTotals>,
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub protocol_errors: u64,
    pub(crate) turns: u64,
}

impl Totals {
    fn zero() -> Self {
        let commands = vec![CommandTotals::ZERO; TABLE.len()];
        Self { commands, read_bytes: 0, written_bytes: 0, protocol_errors: 0, turns: 0 }
    }

    /// Returns how many commands were executed.
    pub fn calls(&self) -> u64 {
        self.commands.iter().map(|command| command.calls).sum()
    }

    /// Returns the durations of each command that was called.
    pub fn durations(&self) -> impl Iterator<Item = Durations> {
        let called = TABLE.iter().map(|command| (command.name, &self.commands[command.id as usize]));
        called.filter(|(_, totals)| totals.calls > 0).map(|(command, totals)| {
            let within = |index: usize| totals.buckets[..=index].iter().sum();
            let bound = |index: usize| Duration::from_nanos(SHORT_NANOS_MAX << index);
            Durations {
                command,
                within: EXPORTED_BUCKETS.step_by(2).map(|index| (bound(index), within(index))).collect(),
                // Not `calls`: a worker may have counted a call there and not yet in its bucket.
                calls: within(BUCKETS - 1),
                sum: Duration::from_nanos(totals.nanos),
            }
        })
    }
}

/// The buckets of which every second one is exported: twelve series for a command, from a microsecond to 4.3 s.
const EXPORTED_BUCKETS: Range<usize> = 0..23;

/// How long the calls of one command took.
#[derive(Debug)]
pub struct Durations {
    /// The name of the command.
    pub command: &'static str,
    /// Ascending bounds, each with the number of calls that took no longer.
    pub within: Vec<(Duration, u64)>,
    /// The number of all calls.
    pub calls: u64,
    /// The time of all calls together.
    pub sum: Duration,
}

/// The numbers of all workers, and numbers that change too rarely to be kept per worker.
#[derive(Debug)]
pub struct Stats {
    workers: Vec<Arc<WorkerStats>>,
    /// The totals at the last reset, and the counters of the store.
    base: Mutex<(Totals, Counters)>,
    /// Error replies by their first word.
    errors: Mutex<BTreeMap<String, u64>>,
    /// Replies `OOM`. Unlike `errors`, never reset.
    memory_refusals: AtomicU64,
    panics: AtomicU64,
}

impl Stats {
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            workers: (0..workers).map(|_| Arc::new(WorkerStats::new())).collect(),
            base: Mutex::new((Totals::zero(), Counters::default())),
            errors: Mutex::default(),
            memory_refusals: AtomicU64::new(0),
            panics: AtomicU64::new(0),
        }
    }

    /// Returns the numbers that the worker with this index writes.
    pub(crate) fn of_worker(&self, index: usize) -> Arc<WorkerStats> {
        self.workers[index].clone()
    }

    /// Returns how many turns all connections have had.
    pub fn turns(&self) -> u64 {
        self.workers.iter().map(|worker| worker.turns.value()).sum()
    }

    /// Returns the traffic of all workers since the start.
    pub fn traffic(&self) -> Traffic {
        let sum = |of: fn(&WorkerStats) -> u64| self.workers.iter().map(|worker| of(worker)).sum();
        Traffic {
            calls: sum(|worker| worker.commands.iter().map(|tally| tally.calls.value()).sum()),
            read_bytes: sum(|worker| worker.read_bytes.value()),
            written_bytes: sum(|worker| worker.written_bytes.value()),
        }
    }

    /// Returns the sum over all workers since the start.
    pub fn since_start(&self) -> Totals {
        let mut totals = Totals::zero();
        for worker in &self.workers {
            totals.commands.iter_mut().zip(&worker.commands).for_each(|(sum, tally)| sum.add(tally));
            totals.read_bytes += worker.read_bytes.value();
            totals.written_bytes += worker.written_bytes.value();
            totals.protocol_errors += worker.protocol_errors.value();
            totals.turns += worker.turns.value();
        }
        totals
    }

    /// Returns the sum over all workers since the last reset.
    pub(crate) fn totals(&self) -> Totals {
        // Locked first, so that no reset can happen in between.
        let (base, _) = &*self.base.lock().unwrap_or_else(PoisonError::into_inner);
        let mut totals = self.since_start();
        totals.commands.iter_mut().zip(&base.commands).for_each(|(sum, base)| *sum = sum.since(base));
        totals.read_bytes -= base.read_bytes;
        totals.written_bytes -= base.written_bytes;
        totals.protocol_errors -= base.protocol_errors;
        totals.turns -= base.turns;
        totals
    }

    /// Returns the counters of the store since the last reset, given those since the start.
    pub(crate) fn since_reset(&self, counters: &Counters) -> Counters {
        counters.since(&self.base.lock().unwrap_or_else(PoisonError::into_inner).1)
    }

    /// Resets the statistics, for CONFIG RESETSTAT. `counters` are those of the store since the start.
    pub(crate) fn reset(&self, counters: Counters) {
        *self.base.lock().unwrap_or_else(PoisonError::into_inner) = (self.since_start(), counters);
        self.errors.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Counts an error reply by its first word. `reply` has the format of the protocol.
    pub(crate) fn note_error(&self, reply: &[u8]) {
        let line = reply.strip_prefix(b"-").unwrap_or(reply);
        let word = line.split(|byte| matches!(byte, b' ' | b'\r')).next().unwrap_or_default();
        let word = str::from_utf8(word).unwrap_or("ERR");
        if word == "OOM" {
            self.memory_refusals.fetch_add(1, Relaxed);
        }
        let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = errors.get_mut(word) {
            *count += 1;
        } else {
            let kind = if errors.len() < ERROR_KINDS { word } else { "OTHER" };
            *errors.entry(kind.to_owned()).or_default() += 1;
        }
    }

    /// Returns the number of error replies by their first word.
    pub(crate) fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns how many commands were refused for lack of memory since the start.
    pub fn memory_refusals(&self) -> u64 {
        self.memory_refusals.load(Relaxed)
    }

    /// Counts a command that panicked.
    pub(crate) fn note_panic(&self) {
        self.panics.fetch_add(1, Relaxed);
    }

    /// Returns how many commands panicked since the start.
    pub fn panics(&self) -> u64 {
        self.panics.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use node_protocol::command_table::CommandId;
    use node_store::Counters;

    use super::{BUCKETS, Run, SHORT_NANOS_MAX, Stats, bucket, long_ticks};

    #[test]
    fn a_bucket_ends_at_a_power_of_two() {
        for (nanos, index) in [(0, 0), (1_024, 0), (1_025, 1), (2_048, 1), (2_049, 2), (u64::MAX, BUCKETS - 1)] {
            assert_eq!(bucket(nanos), index, "{nanos}");
        }
    }

    #[test]
    fn a_reset_hides_earlier_calls_and_loses_none() {
        let stats = Stats::new(2);
        let get = CommandId::Get;
        stats.of_worker(0).note_call(get, 1_000, false);
        stats.of_worker(1).note_call(get, 1_000, true);
        assert_eq!(stats.totals().commands[get as usize].calls, 2);
        let counted = |hits| Counters { hits, ..Counters::default() };
        stats.reset(counted(3));
        assert_eq!(stats.since_reset(&counted(5)), counted(2));
        stats.of_worker(1).note_call(get, 5_000, false);
        let totals = stats.totals().commands[get as usize];
        assert_eq!((totals.calls, totals.failed, totals.nanos), (1, 0, 5_000));
        assert_eq!(totals.percentile(0.5), Duration::from_micros(8));
        assert_eq!(stats.since_start().commands[get as usize].calls, 3);
    }

    #[test]
    fn a_run_is_noted_when_another_begins_and_when_it_is_dropped() {
        // The ticks of this clock are nanoseconds.
        let (clock, _) = quanta::Clock::mock();
        let (stats, get, set) = (Stats::new(1), CommandId::Get, CommandId::Set);
        let worker = stats.of_worker(0);
        let long = long_ticks(&clock);
        assert_eq!(long, SHORT_NANOS_MAX + 1);
        let mut run = Run::new(&worker, &clock, long);
        run.begin(get);
        assert!(run.takes(600) && run.takes(SHORT_NANOS_MAX) && !run.takes(long));
        run.begin(set);
        let noted = stats.totals().commands[get as usize];
        assert_eq!((noted.calls, noted.nanos, noted.buckets[0]), (2, 600 + SHORT_NANOS_MAX, 2));
        assert!(run.takes(5));
        assert_eq!(stats.totals().commands[set as usize].calls, 0);
        drop(run);
        assert_eq!(stats.totals().commands[set as usize].calls, 1);
    }

    #[test]
    fn exported_durations_are_cumulative_and_add_up_all_workers() {
        let stats = Stats::new(2);
        stats.of_worker(0).note_short_calls(CommandId::Get, 3, 900);
        for nanos in [1_025, 4_096, 4_097, 9_000_000_000] {
            stats.of_worker(1).note_call(CommandId::Get, nanos, false);
        }
        let all: Vec<_> = stats.since_start().durations().collect();
        let [get] = &all[..] else { panic!("{all:?}") };
        assert_eq!((get.command, get.calls, get.sum.as_nanos()), ("get", 7, 9_000_010_118));
        let within: Vec<_> = get.within.iter().map(|(bound, calls)| (bound.as_nanos(), *calls)).collect();
        assert_eq!(within[..3], [(1_024, 3), (4_096, 5), (16_384, 6)]);
        assert_eq!(within[11..], [(1 << 32, 6)]);
    }

    #[test]
    fn errors_are_counted_by_their_first_word() {
        let stats = Stats::new(1);
        for reply in [&b"-ERR unknown\r\n"[..], b"-WRONGTYPE\r\n", b"-ERR\r\n"] {
            stats.note_error(reply);
        }
        assert_eq!(
            stats.errors().into_iter().collect::<Vec<_>>(),
            [("ERR".to_owned(), 2), ("WRONGTYPE".to_owned(), 1)]
        );
    }
}
