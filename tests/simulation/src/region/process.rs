//! One process of a node: its state, and how it handles requests.
//!
//! All decisions are made by the real code in the cores. This file only applies them in the same order as a real node,
//! and adds the time that things take: a request has a duration, and some steps wait for running requests.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use clock::{HighWater, Incarnation, Now, Offset, Origin, Stamp, Time};
use node_cluster::{
    Access, Assignment, ClusterMap, Controller, ControllerOptions, Epoch, Followers, Founder, Held, Peer, Progress,
    Regions, Route, Routing, Sequencer, SequencerOptions, ShardIncarnation, SlotOverride,
    sequencer::{RequestId, WorkId},
};
use node_protocol::{resp::Value, slot::Slot};
use node_store::{Counters, Prefixes, Rule, Store, StoreOptions};

use super::{
    Load, Make,
    clients::{Command, Outcome, Request},
    commands::{Parsed, Written},
    feeds::{Sink, Source},
    members::peers,
    raft::ProcessId,
    reasons::Doubts,
    sequencer::HOLD_BUDGET,
};
use crate::Broken;

/// How many times a node reports within the length of a lease.
pub(crate) const REPORTS: u32 = 5;
/// How long a request is held at most.
pub(crate) const HOLD_MAX: Duration = Duration::from_millis(100);
/// How far two clocks may differ.
pub(crate) const DRIFT_MAX: Duration = Duration::from_millis(500);
const PATIENCE: Duration = Duration::from_secs(3);
/// The pause between two sweeps for expired values. Each visits all slots.
const SWEEP_EVERY: Duration = Duration::from_secs(2);
const STRIPES: usize = 2;
const HASH_SEED: u64 = 7;
/// The start time of all worlds, in milliseconds since the Unix epoch.
pub(crate) const START_MS: u64 = 1_800_000_000_000;

/// One process of a node.
pub(crate) struct Process {
    pub(crate) node: Founder,
    pub(crate) is_up: bool,
    pub(crate) is_stopped: bool,
    pub(crate) clock: Clock,
    /// The latest time that the wall clock has shown before it was set.
    pub(crate) set_from: Time,
    pub(crate) store: Store,
    pub(crate) controller: Controller,
    pub(crate) sequencer: Sequencer,
    pub(crate) progress: Progress,
    /// The map by which clients are routed.
    pub(crate) map: Arc<ClusterMap>,
    pub(crate) routing: Arc<Routing>,
    /// The map that was carried out last.
    pub(crate) carried: Arc<ClusterMap>,
    /// The end of the lease as requests see it, in local time.
    pub(crate) lease_until: Duration,
    /// The true time at which all running requests have ended.
    pub(crate) turns_until: Duration,
    pub(crate) assignment: Assignment,
    /// The latest assignment, until replication carries it out.
    pub(crate) next: Option<Assignment>,
    pub(crate) sources: Vec<Source>,
    pub(crate) sinks: BTreeMap<u64, Sink>,
    pub(crate) followers: Followers,
    pub(crate) movers: Followers,
    pub(crate) drops: node_cluster::feeds::Drops,
    /// The true time of the next look of the sequencer.
    pub(crate) looks_at: Option<Duration>,
    /// Requests of other nodes that the sequencer has not answered yet, and how many there were.
    pub(crate) asked: BTreeMap<RequestId, (ProcessId, WorkId)>,
    pub(crate) requests: u64,
    /// The epoch of the slots that were offered last.
    pub(crate) offered: Option<Epoch>,
    /// The other regions that the process knows.
    pub(crate) peers: Vec<Peer>,
    /// When the process began to hold taken slots that the map has not confirmed.
    pub(crate) taken_at: Option<Duration>,
    /// The incarnation that the process has begun as a primary, if any.
    pub(crate) speaks: Option<ShardIncarnation>,
    /// What its table of homes says; `false` in a world without homes.
    pub(crate) is_filling: bool,
    /// Whether the log has new records that were not looked at yet.
    pub(crate) has_news: Arc<AtomicBool>,
    /// The clock mark on the disk; only in a region without a cluster map.
    pub(super) marks: Option<HighWater>,
    /// The writes of the last request.
    pub(super) wrote: Vec<Written>,
    /// The counters when the region last looked at them.
    pub(super) counted: Counters,
    pub(super) doubts: RefCell<Doubts>,
    /// The local time of the next sweep.
    sweep_at: Duration,
    pub(super) load: Load,
    pub(crate) broken: Option<Broken>,
}

/// The clocks of a node. Each runs at its own rate, and the wall clock has an offset.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    pub(crate) began: Duration,
    /// The rate of the monotonic clock, in millionths of true time.
    pub(crate) rate: u32,
    /// The rate of the wall clock, which time synchronization keeps closer to true time.
    pub(crate) wall_rate: u32,
    pub(crate) offset: Offset,
}

impl Clock {
    /// Returns the clocks at a true time.
    pub(crate) fn at(self, now: Duration) -> Now {
        let wall = Time::from_unix_ms(START_MS).after(at_rate(now, self.wall_rate)).shifted(self.offset);
        Now { wall, monotonic: self.began + at_rate(now, self.rate) }
    }

    /// Returns the true time at which the monotonic clock reaches a value.
    pub(crate) fn true_time(self, local: Duration) -> Duration {
        let nanos = local.saturating_sub(self.began).as_nanos() * 1_000_000;
        let nanos = nanos.div_ceil(u128::from(self.rate));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX).saturating_add(1))
    }
}

/// Converts true time to the time on a clock with this rate, in millionths. Every event calls this, so it avoids the
/// slow division of [`Duration`].
fn at_rate(time: Duration, rate: u32) -> Duration {
    let nanos = u64::try_from(time.as_nanos()).expect("a world lasts less than 500 years");
    let (millions, rest) = (nanos / 1_000_000, nanos % 1_000_000);
    Duration::from_nanos(millions * u64::from(rate) + rest * u64::from(rate) / 1_000_000)
}

/// A request that is being handled, with the state at its start.
pub(crate) struct Turn {
    pub(crate) request: Request,
    pub(super) routing: Arc<Routing>,
    leased: bool,
    pub(super) now: Now,
}

impl Process {
    /// Creates a process that has just started, with an empty memory.
    ///
    /// `news` is set whenever the log of any process of its region has a new record.
    pub(crate) fn new(node: Founder, clock: Clock, make: &Make, news: &Arc<AtomicBool>) -> Self {
        let lease = make.lease;
        let waits = if make.broken == Some(Broken::NoWaitForLease) { lease / 10 } else { lease };
        let options = ControllerOptions { lease: waits, fresh: lease * 3 / REPORTS, patience: PATIENCE };
        let of_sequencer = SequencerOptions { lease, max_drift: DRIFT_MAX, hold_budget: HOLD_BUDGET };
        let sequencer = Sequencer::new(node.id, node.run, of_sequencer);
        let (store, has_news) = (store(make), Arc::new(AtomicBool::new(false)));
        let (told, news) = (has_news.clone(), news.clone());
        store.on_append(move || {
            told.store(true, Relaxed);
            news.store(true, Relaxed);
        });
        Self {
            node,
            is_up: true,
            is_stopped: false,
            clock,
            set_from: Time::ZERO,
            store,
            controller: Controller::new(options),
            routing: sequencer.routing().clone(),
            map: sequencer.map().clone(),
            sequencer,
            progress: Progress::default(),
            carried: Arc::default(),
            lease_until: Duration::ZERO,
            turns_until: Duration::ZERO,
            assignment: Assignment::Idle,
            next: None,
            sources: Vec::new(),
            sinks: BTreeMap::new(),
            followers: Followers::default(),
            movers: Followers::default(),
            drops: Default::default(),
            looks_at: None,
            asked: BTreeMap::new(),
            requests: 0,
            offered: None,
            peers: peers(&make.peers, &Regions::new()),
            taken_at: None,
            speaks: None,
            is_filling: false,
            has_news,
            marks: None,
            wrote: Vec::new(),
            counted: Counters::default(),
            doubts: RefCell::default(),
            sweep_at: Duration::ZERO,
            load: make.load.clone(),
            broken: make.broken,
        }
    }

    /// Lets requests see the map, the routing and the lease of the sequencer.
    pub(crate) fn publish(&mut self) {
        (self.map, self.routing) = (self.sequencer.map().clone(), self.sequencer.routing().clone());
        self.lease_until = self.sequencer.lease_until();
    }

    /// Returns whether requests may be answered.
    pub(crate) fn has_lease(&self, local: Duration) -> bool {
        let ever = self.broken == Some(Broken::ServesAfterLease) && !self.lease_until.is_zero();
        ever || local < self.lease_until
    }

    /// Returns how much of its shard's data the process has.
    pub(super) fn held(&self, now: Now) -> Option<Held> {
        self.progress.holding().map(|incarnation| Held::of(&self.store, incarnation, now))
    }

    /// Does periodic work: updates what may be forgotten, and forgets it.
    pub(crate) fn keep_house(&mut self, now: Now) {
        self.followers.hold_frontier(self.store.settings(), now.monotonic);
        if matches!(&self.load, Load::Mixed { journal, .. } if journal.skips_replicas) {
            self.store.settings().set_copied_as_of(Duration::MAX);
        }
        self.store.advance_frontier(now);
        if self.broken == Some(Broken::FrontierRunsAhead) && self.progress.serving().is_some() {
            self.store.settings().set_frontier(now.wall);
        }
        let sweeps = now.monotonic >= self.sweep_at;
        if sweeps {
            self.sweep_at = now.monotonic + SWEEP_EVERY;
        }
        for index in 0..self.store.stripes() {
            let mut stripe = self.store.lock(index);
            if sweeps {
                stripe.sweep(now.wall, usize::MAX);
            }
            stripe.tend_fills(now.wall);
            stripe.collect(100);
        }
    }

    /// Begins to handle a request.
    pub(crate) fn begin_turn(&self, request: Request, now: Now) -> Turn {
        Turn { request, routing: self.routing.clone(), leased: self.has_lease(now.monotonic), now }
    }

    /// Executes a request that ends at `end`, in local time, and returns its result.
    pub(crate) fn end_turn(&mut self, turn: &Turn, end: Duration) -> Outcome {
        let Turn { request, routing, leased, now } = turn;
        let writes = request.command.writes();
        let waited = request.held_since.is_some_and(|since| now.monotonic.saturating_sub(since) >= HOLD_MAX);
        let readonly_session = request.command.route() == scenario::load::Route::AnyCopy;
        let access = Access { writes, readonly_session, leased: *leased, waited, ..Access::default() };
        let parsed = if let Command::Load(parsed) = &request.command { Some(&**parsed) } else { None };
        if let Some((command, args)) = parsed.map(|parsed| &parsed.commands[0])
            && let Some(outcome) = self.wait_for_regions((command.id, args.as_args()), request.waiting.clone(), *now)
        {
            return outcome;
        }
        let is_flush = parsed.is_some_and(|parsed| parsed.request.is_flush());
        match if is_flush { routing.route_keyless(access) } else { self.decide(routing, Slot::of(request.key), access) }
        {
            Route::Here => {}
            Route::Hold => return Outcome::Held(now.monotonic),
            Route::Moved(to) => return Outcome::Elsewhere(place(to)),
            Route::TryAgain | Route::Unserved | Route::Down | Route::ReadOnly => return Outcome::Refused,
        }
        if parsed.is_some_and(Parsed::needs_memory) && self.store.make_room(now.wall).is_err() {
            return Outcome::Replied(Value::Error(b"OOM".to_vec()), None);
        }
        let outcome = self.execute(request, *now);
        if writes && !self.has_lease(end) { Outcome::Lost } else { outcome }
    }

    fn decide<'r>(&self, routing: &'r Routing, slot: Slot, access: Access) -> Route<'r> {
        let route = routing.route(slot, access);
        let shard = self.map.shard_of(self.node.id).map(|(id, _)| id);
        let is_owner = self.progress.serving().is_some() && shard.is_some() && self.map.owner(slot) == shard;
        let keeping = self.sequencer.transfers().keeping(slot);
        let serves_anyway = match self.broken {
            Some(Broken::ReadsHeldSlots) => {
                !access.writes && access.leased && route == Route::Hold && self.progress.serving().is_some()
            }
            Some(Broken::ReplicaAnswers) => {
                let replica = self.map.shard_of(self.node.id).filter(|(_, shard)| shard.primary != self.node.id);
                !access.writes && replica.is_some_and(|(id, _)| self.map.owner(slot) == Some(id))
            }
            Some(Broken::ServesWhatItGave) => {
                access.leased && is_owner && matches!(keeping, SlotOverride::Given | SlotOverride::Gone)
            }
            Some(Broken::ServesUntilGiven) => {
                let is_prepared = self.map.moving(slot).is_some_and(|moving| moving.prepared.is_some());
                access.leased && is_owner && is_prepared && keeping == SlotOverride::Plain
            }
            Some(Broken::ServesInDoubt) => {
                let is_in_doubt = self.map.moving(slot).is_some_and(|moving| moving.is_in_doubt());
                access.leased && is_owner && keeping == SlotOverride::Plain && is_in_doubt
            }
            Some(Broken::TargetServesEarly) => {
                access.leased && self.progress.serving().is_some() && self.map.target(slot) == shard && shard.is_some()
            }
            _ => false,
        };
        if serves_anyway { Route::Here } else { route }
    }

    fn execute(&mut self, request: &Request, now: Now) -> Outcome {
        if let Command::Load(parsed) = &request.command {
            return Outcome::Replied(self.run_commands(parsed, now), parsed.request.is_flush().then(|| self.owned()));
        }
        let (store, key) = (&self.store, request.key);
        let at = store.address(key);
        let mut stripe = store.lock(store.stripe_of(at.slot));
        let value = stripe.read(at, key, now.wall).map(|found| number(found.value));
        let mut put = |value: u64| {
            let stamp = stripe.write(at, key, value.to_string().as_bytes(), None, now.wall);
            Outcome::Written(value, stamp.expect("the heap has room"))
        };
        match request.command {
            Command::Set(value) => put(value),
            Command::Increment => put(value.unwrap_or(0) + 1),
            Command::Delete => {
                stripe.delete(at, key, now.wall).expect("the heap has room");
                Outcome::Changed(value.is_some(), Stamp { time: stripe.watermark(Time::ZERO), origin: store.origin() })
            }
            Command::Get | Command::Load(_) => Outcome::Read(value),
        }
    }

    /// Returns whether the process would accept a write in a slot at this local time.
    pub(crate) fn would_write(&self, slot: Slot, local: Duration) -> bool {
        let access = Access { writes: true, leased: self.has_lease(local), waited: false, ..Access::default() };
        matches!(self.decide(&self.routing, slot, access), Route::Here)
    }

    /// Returns whether enough replicas have everything that was stamped until then.
    pub(crate) fn is_replicated(&self, until: Time, local: Duration) -> bool {
        let is_unconfirmed = self.sequencer.transfers().is_unconfirmed();
        let has_it = !is_unconfirmed && self.followers.count(until) > 0;
        (has_it || self.broken == Some(Broken::WaitsForNobody)) && self.has_lease(local)
    }
}

/// Creates the store of a process that has just started.
fn store(make: &Make) -> Store {
    let store = Store::new(&StoreOptions {
        origin: Origin::new(make.id, Incarnation::UNBORN),
        start: Time::ZERO,
        peers: make.peers.clone(),
        stripes: STRIPES,
        log_records: make.log_records,
        hash_seed: HASH_SEED,
    });
    store.settings().succession.set_max_drift(DRIFT_MAX);
    if make.has_sections {
        store.set_crew(super::sections::InTurn);
    }
    make.broken.and_then(Broken::in_store).into_iter().for_each(|rule| store.settings().sabotage(rule));
    if let Load::Mixed { journal, .. } = &make.load
        && make.broken != Some(Broken::IgnoresReach)
    {
        let homed = ("homed:".to_owned(), Rule { has_home: true, hold: Duration::ZERO, ..Rule::DEFAULT });
        let rules = journal.load.rules().into_iter().chain(journal.has_homes.then_some(homed)).collect();
        store.set_prefixes(Prefixes { rules, checksum: 0 });
    }
    store
}

/// Returns the index of a node from its address.
pub(crate) fn place(address: &str) -> usize {
    let (_, port) = address.rsplit_once(':').expect("an address has a port");
    port.parse::<usize>().expect("a port is a number") - 1
}

fn number(value: &[u8]) -> u64 {
    std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()).expect("only numbers are written")
}
