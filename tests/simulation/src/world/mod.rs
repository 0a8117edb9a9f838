//! Simulates several linked regions, in one thread and in virtual time, from one seed.
//!
//! Each region is a [`Region`] with nodes, replicas, clients, clocks and a control plane. This module connects them:
//! with gateways, and with streams from each primary of a region to every other region. The cores without side effects
//! are the same as in a real process (`Sender`, `Receiver`, `Split`, `Admission`, `Refill`, feeds and intakes, frames
//! as bytes), and the model of `sim-wan` carries the bytes. These files replace the code around the cores that waits
//! for bytes, records and timers.
//!
//! ```text
//! outgoing   the start of a stream, at the primary whose writes it carries (geo-link's `outgoing`)
//! gateways   gateways, and streams that are split there (geo-link's `split`)
//! incoming   the end of a part of a stream, at an owner of slots (geo-link's `incoming`)
//! inbound    the state that all ends at one primary share (geo-link's `region`)
//! wires      connections between regions
//! faults     faults between regions
//! replays    records and batches that arrive twice
//! strain     links under strain: bursts of writes, further welcomes, and a cut that lasts
//! members    regions that are added and removed
//! warm       restarts from snapshots
//! workers    the clients of the shared load
//! homes      keys with a home, and its moves
//! misrule    rules that are broken on purpose
//! verdict    the final state, and the judgement of the oracles
//! ```
//!
//! # The order of events
//! Each region, the links and the network have their own queue of events. The earliest event happens first. At the same
//! moment the links come first, then the network, then the regions in order. So a world depends only on its seed.

mod alarm;
mod faults;
mod gateways;
mod homes;
mod inbound;
mod incoming;
mod invariants;
mod members;
mod misrule;
mod options;
mod outgoing;
mod pressure;
mod replays;
mod strain;
mod verdict;
mod warm;
mod wires;
mod workers;

use std::{
    collections::BTreeMap,
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use clock::RegionId;
use geo_link_core::link::{BranchId, Owners, SplitOptions};
use node_store::Forgetting;
use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use scenario::history::RegionIndex;
use sim_wan::model::{Bounds, ConnectionId, Delay, Direction, Event as Carried, Frame, LineId, LineSettings, Network};

pub(crate) use self::pressure::Pressure;
use self::{
    gateways::{Gateway, Splitting},
    homes::Homes,
    inbound::Inbound,
    incoming::IncomingEnd,
    invariants::{BATCH_BYTES, Invariants, WINDOW_BYTES},
    members::Plan,
    outgoing::Outgoing,
    replays::Replays,
    wires::Wire,
    workers::{Workers, draw_load},
};
pub use self::{options::WorldOptions, verdict::Verdict};
use crate::{
    Broken,
    agenda::Agenda,
    journal::Journal,
    names::REGIONS_MAX,
    region::{Load, Make, Region},
    watch::Watch,
};

/// The names of the regions.
const NAMES: [&str; REGIONS_MAX as usize] = ["a", "b", "c", "d", "e"];
/// The one-way delay between two processes of a region.
const LOCAL: Duration = Duration::from_micros(300);
/// How long the other end of a link may be silent. This is longer than the pause between two acknowledgements.
const TIMEOUT: Duration = Duration::from_millis(1_800);
/// How long a world may take until all regions are ready and linked.
const REST: Duration = Duration::from_secs(20);
/// How long clients run before the first fault, so that their first bystanders are everywhere.
const HEAD_START: Duration = Duration::from_millis(250);
/// The pause between two searches for bystanders that have arrived, in a world that is not slow.
const SIGHT: Duration = Duration::from_millis(500);
/// No single node fails in one of this many stormy worlds, so that few losses have a reason.
const ONLY_LINKS: u32 = 3;
/// Clocks jump ahead in one of this many stormy worlds. The order of writes is mostly uncertain there.
const JUMPS: u32 = 4;
/// The range of the one-way delay of a line, and that of its jitter, in milliseconds.
const DELAY_MS: std::ops::Range<u32> = 2..80;
const JITTER_MS: std::ops::Range<u32> = 0..5;
/// The pause between two checks of the invariants, in a world that is not slow.
const LOOK: Duration = Duration::from_millis(50);
/// The settings for forgetting ended incarnations, in worlds that forget them early.
const FORGETTING: Forgetting = Forgetting {
    after: Duration::from_secs(1),
    incarnations_max: 3,
    incarnations_kept: 2,
    incarnations_bound: 64,
    waits_for_round: true,
};
/// How many events may happen between two checks. With more the simulation counts as stuck.
const STEPS_MAX: u32 = 1_000_000;

/// Several linked regions.
pub struct World {
    options: WorldOptions,
    now: Duration,
    random: Pcg64Mcg,
    regions: Vec<Region>,
    journal: Rc<Journal>,
    workers: Workers,
    homes: Option<Homes>,
    network: Network<Frame<Vec<u8>>>,
    lines: BTreeMap<(usize, usize), LineId>,
    /// The longest one-way delay of a line without faults.
    delay_max: Duration,
    gateways: Vec<Gateway>,
    /// The slot owners of each region, by its newest map.
    owners: Vec<Arc<Owners>>,
    /// The state that the ends of streams share at each node of each region, if the node is a primary.
    inbound: Vec<Vec<Option<Inbound>>>,
    /// Boxed, because each turn takes them out and puts them back.
    outgoing: BTreeMap<EndId, Box<Outgoing>>,
    splits: BTreeMap<EndId, Box<Splitting>>,
    incoming: BTreeMap<EndId, Box<IncomingEnd>>,
    wires: BTreeMap<ConnectionId, Wire>,
    agenda: Agenda<Event>,
    ends_made: EndId,
    invariants: Invariants,
    replays: Replays,
    /// The first violation since the last check.
    wrong: Option<String>,
    trace: Vec<String>,
    /// The output buffer of turns. It is reused, because most turns write nothing.
    out: Vec<u8>,
    /// Faults between regions.
    faults: u64,
    are_faults_suspended: bool,
    /// A link on which no connection can be made, while the way back works.
    cut_link: Option<(usize, usize)>,
    /// In how many turns a stream was busy.
    busy_turns: u64,
    /// Whether clocks may jump ahead.
    has_jumps: bool,
    /// What happens to the last region, and how many steps of that are done.
    plan: Plan,
    steps_done: usize,
    /// When it was linked for the first time, if that was after the start.
    joined: Option<Duration>,
    /// From its removal until the others knew it again, if it returns.
    absence: Option<std::ops::Range<Duration>>,
    /// From its first write that had not reached all others until its death, if it dies.
    last_writes: Option<std::ops::Range<Duration>>,
    /// The index of the loss that its removal may cause, while some of its writes still arrive.
    removal: Option<usize>,
}

/// The id of one end of a stream. Ids are never reused.
type EndId = u64;

/// An event between regions.
enum Event {
    /// An end of a stream has to run its timers.
    WakeOutgoing(EndId),
    WakeSplit(EndId),
    WakeIncoming(EndId),
    /// A primary has waited too long for a connection.
    DialTimeout(EndId, ConnectionId),
    /// A primary learns that its gateway has ended.
    Broken(EndId, ConnectionId),
    /// A gateway connects to a slot owner.
    Connect {
        end: EndId,
        split: EndId,
        branch: BranchId,
        region: usize,
        index: usize,
    },
    /// The gateway is connected.
    Connected {
        end: EndId,
        split: EndId,
        branch: BranchId,
    },
    /// The gateway learns that the connection failed or has broken.
    BranchLost {
        end: EndId,
        split: EndId,
        branch: BranchId,
    },
    ToOwner(EndId, Vec<u8>),
    ToGateway(EndId, Vec<u8>),
    /// A slot owner learns that the gateway has closed a connection.
    GatewayLeft(EndId),
    /// A gateway learns the owners of all slots.
    Owners(usize, Arc<Owners>),
    /// The pause of a client ends.
    WakeWorker(usize),
    /// A region evicts a settled key.
    Evict,
    /// Keys with a home take a step.
    Homes,
    /// Bystanders are looked for.
    Sight,
    /// Slots move in a region whose writes cannot leave it.
    Rebalance(usize),
    /// A fault starts or ends.
    Fault,
    Mend(faults::Fault),
    /// The first region restarts from a snapshot.
    WarmRestart,
    /// Primaries that catch up after a snapshot look whether they are done.
    CatchUp,
    /// A sender asks for a further welcome.
    Ask,
    /// A record or batch is applied again.
    Replay,
    /// An operator continues with this step of the plan for the last region.
    Membership(usize),
    /// A line may accept more bytes from a socket.
    Socket(ConnectionId, Direction),
}

impl World {
    /// Creates the world of a seed.
    pub fn new(options: WorldOptions) -> Self {
        let mut random = Pcg64Mcg::seed_from_u64(options.seed);
        let drawn = (random.random_range(2..=3), 2, 1 + u16::from(random.random_ratio(1, 5)));
        let (count, shards, replicas) = options.shape.unwrap_or(drawn);
        let count = if options.is_cramped {
            3
        } else if options.restarts_alone() {
            2
        } else if options.is_pressed {
            random.random_range(2 + u8::from(options.has_dying_region)..=REGIONS_MAX)
        } else {
            count
        };
        let ids: Vec<RegionId> = (1..=count).filter_map(|id| RegionId::new(id).ok()).collect();
        // In a few worlds one region evicts, or forgets stamps early.
        let pressed = (random.random_range(0..12_usize), Pressure::ALL[random.random_range(0..2_i32) as usize]);
        let pressed = match options {
            WorldOptions { is_cramped: true, .. } => (2, Pressure::Evicts),
            WorldOptions { is_pressed: true, seed, .. } => {
                (pressed.0 % 2, Pressure::ALL[seed as usize % Pressure::ALL.len()])
            }
            WorldOptions { has_homes: true, .. } => (usize::MAX, pressed.1),
            _ => pressed,
        };
        // A dead region or a long cut fills the budgets of all others.
        let do_all_forget = options.has_dying_region || options.is_pressed && pressed.1 == Pressure::ForgetsEarly;
        let is_stormy = options.is_stormy && !options.is_cramped;
        let has_jumps = is_stormy && random.random_ratio(1, JUMPS);
        let do_nodes_fail = is_stormy && !random.random_ratio(1, ONLY_LINKS);
        let mut load = draw_load(&mut random, &options);
        // The invariants do not follow flushes into the databases of bursts.
        load.mix.flushall = if options.is_strained || options.has_homes { 0 } else { load.mix.flushall };
        // A stale successor would take evictions for deletes.
        let skips_replicas = options.seed % 17 < 8 && !(pressed.0 < count.into() && pressed.1.evicts());
        let journal = Rc::new(Journal {
            has_homes: options.has_homes,
            skips_replicas,
            ..Journal::new(load, count, options.watched.and_then(Watch::new))
        });
        let stays = options.shape.is_some() || options.is_strained || options.is_cramped || options.has_homes;
        let plan = if stays { Plan::Stays } else { Plan::of(random.random_range(0..10)) };
        let plan = if options.has_newcomer && !stays { plan.with_newcomer(options.seed) } else { plan };
        let plan = if options.restarts_alone() { Plan::Joins } else { plan };
        let plan = if options.has_dying_region { Plan::Dies } else { plan };
        let late = ids.last().copied().filter(|_| plan == Plan::Joins);
        // In every third world one region is a single node without a cluster map.
        let single = (options.shape.is_none() && options.seed.is_multiple_of(3))
            .then(|| if options.is_strained { 0 } else { (options.seed / 3 % u64::from(count)) as usize });
        let single = if options.has_warm_restarts { Some(0) } else { single };
        let make = |random: &mut Pcg64Mcg, (place, id): (usize, &RegionId)| Make {
            is_busy: options.is_busy,
            has_sections: options.has_sections,
            id: *id,
            peers: ids.iter().copied().filter(|other| other != id && Some(*other) != late).collect(),
            shards: match options.shape {
                Some(_) => shards,
                None if single == Some(place) => 1,
                None => 1 + u16::from(random.random_ratio(2, 5)),
            },
            replicas: if single == Some(place) { 0 } else { replicas },
            lease: Duration::from_millis([1_000, 400][random.random_range(0..2)]),
            offset_max: [1_000, 100_000_000, 240_000_000][random.random_range(0..3)],
            load: Load::Mixed { place: RegionIndex(place as u8), journal: journal.clone() },
            is_stormy: do_nodes_fail,
            broken: options.broken,
            log_records: [64, 10_000][random.random_range(0..2)],
            pressure: (pressed.0 == place).then_some(pressed.1).or(do_all_forget.then_some(Pressure::ForgetsEarly)),
            is_single: single == Some(place),
            has_snapshots: options.has_snapshots && single != Some(place),
            accepts_loss: (options.restarts_linked || options.has_snapshots) && options.seed.is_multiple_of(5),
            pace: u64::from(options.pace()),
        };
        let regions: Vec<Region> = ids
            .iter()
            .enumerate()
            .map(|place| {
                let make = make(&mut random, place);
                let mut region = Region::new(make, Pcg64Mcg::seed_from_u64(random.next_u64()));
                region.is_traced = options.is_traced;
                if options.has_elections && !region.make.is_single {
                    region.begin_elections();
                }
                region
            })
            .collect();
        let inbound = regions.iter().map(|region| region.processes.iter().map(|_| None).collect()).collect();
        let mut world = Self {
            options,
            now: Duration::ZERO,
            network: Network::new(random.next_u64(), Bounds::default()),
            lines: BTreeMap::new(),
            delay_max: Duration::ZERO,
            gateways: Vec::new(),
            owners: regions.iter().map(|region| Arc::new(gateways::owners_by(region))).collect(),
            inbound,
            outgoing: BTreeMap::new(),
            splits: BTreeMap::new(),
            incoming: BTreeMap::new(),
            wires: BTreeMap::new(),
            agenda: Agenda::new(),
            ends_made: 0,
            invariants: Invariants::default(),
            replays: Replays::default(),
            wrong: None,
            trace: Vec::new(),
            out: Vec::new(),
            faults: 0,
            cut_link: None,
            busy_turns: 0,
            are_faults_suspended: false,
            has_jumps,
            plan,
            steps_done: 0,
            joined: None,
            absence: None,
            last_writes: None,
            removal: None,
            regions,
            journal,
            workers: Workers::default(),
            homes: options.has_homes.then(|| Homes::new(options.seed)),
            random,
        };
        world.lay_lines();
        world.place_gateways();
        world
    }

    /// Runs the world, and judges it.
    ///
    /// # Errors
    /// What is wrong.
    pub fn run(&mut self) -> Result<Verdict, String> {
        self.rest()?;
        self.set_to_work()?;
        self.pass((self.options.time * self.options.pace()).saturating_sub(HEAD_START))?;
        if self.options.is_abrupt {
            self.end_load();
        }
        self.mend_all();
        self.make_room();
        self.outlast_cut()?;
        self.rest()?;
        self.pass(Duration::from_millis(300))?;
        self.recover()?;
        self.end_load();
        self.pass(Duration::from_millis(500))?;
        let keys = self.settle()?;
        self.check_at_rest(&keys)?;
        let mut verdict = self.judge(&keys)?;
        verdict.judged.extend(self.judge_homes()?.map(|judged| ("homes", judged)));
        self.end_idleness();
        self.wait_for("lag", |world| world.check_low_lag(1))?;
        self.check_relayed_lag()?;
        Ok(verdict)
    }

    /// Starts the clients, the operators and the faults, once all regions are ready.
    fn set_to_work(&mut self) -> Result<(), String> {
        self.start_workers();
        self.tend_homes();
        self.pass(HEAD_START)?;
        self.handle(Event::Sight);
        for region in &mut self.regions {
            region.now = self.now;
            region.set_to_work();
        }
        self.after(replays::EVERY, Event::Replay);
        self.begin_plan();
        self.begin_strain();
        self.evict_settled();
        if self.options.is_stormy {
            self.after(faults::EVERY * self.options.pace(), Event::Fault);
        }
        Ok(())
    }

    /// Runs the world for this long without judging it, to measure its speed. Returns how many operations have
    /// finished.
    ///
    /// # Errors
    /// What is wrong.
    pub fn work(&mut self, time: Duration) -> Result<usize, String> {
        self.rest()?;
        self.set_to_work()?;
        self.pass(time)?;
        Ok(self.journal.history.borrow().operations.len())
    }

    /// Returns everything that has happened, one event per line, sorted by time.
    pub fn trace(&self) -> Vec<String> {
        let own = self.trace.iter().map(|line| line.to_owned());
        let of_regions = self.regions.iter().zip(NAMES);
        let of_regions = of_regions.flat_map(|(region, name)| {
            region.trace.iter().map(move |line| format!("{} {name}: {}", &line[..9], &line[10..]))
        });
        let mut all: Vec<String> = own.chain(of_regions).collect();
        all.sort_by(|one, other| one[..9].cmp(&other[..9]));
        all
    }

    /// Returns the virtual time since the start.
    pub const fn now(&self) -> Duration {
        self.now
    }

    /// Runs the world for this long.
    fn pass(&mut self, time: Duration) -> Result<(), String> {
        let until = self.now + time;
        while self.now < until {
            let look = (self.now + self.options.leisurely(LOOK)).min(until);
            if (0..STEPS_MAX).all(|_| self.step(look)) {
                return Err(format!("the simulation is stuck: {STEPS_MAX} events within {LOOK:?}"));
            }
            self.now = look;
            self.journal.now.set(look);
            self.look()?;
        }
        Ok(())
    }

    /// Handles the next event, if it is due by then. Returns whether it was.
    fn step(&mut self, until: Duration) -> bool {
        let own = self.agenda.next_at();
        let network = self.network.poll_timeout();
        let regions = self.regions.iter().enumerate().filter_map(|(index, region)| Some((region.next_at()?, index)));
        let region = regions.min();
        let [own, carried] = [own, network].map(|at| at.unwrap_or(Duration::MAX));
        let next = own.min(carried).min(region.map_or(Duration::MAX, |(at, _)| at));
        if next > until {
            return false;
        }
        self.now = self.now.max(next);
        self.journal.now.set(self.now);
        if own == next {
            if let Some((_, event)) = self.agenda.pop() {
                self.handle(event);
            }
        } else if carried == next {
            self.carry();
        } else if let Some((_, index)) = region {
            self.regions[index].step();
            self.follow_region(index);
        }
        self.watch();
        true
    }

    /// Adds to the trace what has happened to the watched key, if there is one.
    fn watch(&mut self) {
        let Some(watch) = &self.journal.watch else { return };
        let processes = self.regions.iter().flat_map(|region| &region.processes);
        processes.for_each(|process| watch.look(&process.label(), &process.store));
        watch.lines.take().into_iter().for_each(|line| self.note(|| line));
    }

    /// Applies the effects of a region's event on the rest of the world.
    fn follow_region(&mut self, index: usize) {
        if std::mem::take(&mut self.regions[index].has_changed) {
            self.follow_incarnations(index);
        }
        let written = std::mem::take(&mut self.regions[index].written);
        let noted = self.note_written(index, written);
        let answered = std::mem::take(&mut self.regions[index].answered_by);
        let checked = answered.into_iter().try_for_each(|(node, slot)| self.check_answered(index, node, slot));
        let difference = self.regions[index].difference.take();
        let compared = self.asks("replicas", || difference.map_or(Ok(()), Err));
        self.wrong = self.wrong.take().or(noted.and(checked).and(compared).err());
        self.wake_for_news(index);
        self.pass_replies(index);
    }

    /// Passes the replies of a region to their clients.
    fn pass_replies(&mut self, index: usize) {
        for (worker, reply) in std::mem::take(&mut self.regions[index].replies) {
            self.resume(worker, Some(reply));
        }
    }

    /// Wakes the streams of nodes whose logs have new records.
    fn wake_for_news(&mut self, index: usize) {
        let has_news = &self.regions[index].has_news;
        if !has_news.load(Relaxed) {
            return;
        }
        has_news.store(false, Relaxed);
        for node in 0..self.regions[index].processes.len() {
            let has_news = &self.regions[index].processes[node].has_news;
            if has_news.load(Relaxed) {
                has_news.store(false, Relaxed);
                self.tell_news(index, node);
            }
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::WakeOutgoing(end) => self.wake_outgoing(end),
            Event::WakeSplit(end) => self.wake_split(end),
            Event::WakeIncoming(end) => self.wake_incoming(end),
            Event::DialTimeout(end, connection) => self.give_up_dialling(end, connection),
            Event::Broken(end, connection) => self.break_outgoing(end, connection),
            Event::Connect { end, split, branch, region, index } => self.accept(end, split, branch, region, index),
            Event::Connected { end, split, branch } => self.branch_connected(end, split, branch),
            Event::BranchLost { end, split, branch } => self.branch_lost(end, split, branch),
            Event::ToOwner(end, bytes) => self.bytes_to_owner(end, &bytes),
            Event::ToGateway(end, bytes) => self.bytes_to_gateway(end, &bytes),
            Event::GatewayLeft(end) => self.lose_incoming(end),
            Event::Owners(gateway, owners) => self.hear_owners(gateway, owners),
            Event::WakeWorker(worker) => self.wake_worker(worker),
            Event::Homes => self.tend_homes(),
            Event::Evict => self.evict_settled(),
            Event::Sight => {
                self.sight_bystanders();
                self.after(SIGHT * self.options.pace(), Event::Sight);
            }
            Event::Rebalance(region) => {
                self.regions[region].now = self.now;
                self.regions[region].rebalance();
            }
            Event::CatchUp => self.follow_catch_ups(),
            Event::WarmRestart => self.restart_warm(),
            Event::Fault => self.fault(),
            Event::Mend(fault) => self.mend(fault),
            Event::Ask => self.ask_for_welcome(),
            Event::Replay => self.replay(),
            Event::Membership(step) => self.look_at_plan(step),
            Event::Socket(connection, way) => self.look_at_socket(connection, way),
        }
        for region in 0..self.regions.len() {
            self.wake_for_news(region);
            self.pass_replies(region);
        }
    }

    /// Waits until every region is ready and all links are up.
    fn rest(&mut self) -> Result<(), String> {
        let until = self.now + REST;
        loop {
            let is_ready = self.regions.iter().all(Region::is_well)
                && self.is_linked()
                && (self.is_plan_done() || !self.are_faults_suspended);
            // Each hand-over begins new streams. They may need longer to catch up than the operator pauses.
            // Beside a dead region, each new primary also waits for that region.
            let is_late = !is_ready && (self.now + REST / 2 > until || self.has_dead_region());
            self.regions.iter_mut().for_each(|region| region.is_operator_waiting = is_late);
            if is_ready {
                return Ok(());
            }
            if self.now > until && self.now > until + self.copy_time() {
                let regions: String = self.regions.iter().map(Region::describe).collect();
                return Err(format!(
                    "ready: after {REST:?} not all regions are ready and linked: {regions}\n{}",
                    self.describe_links()
                ));
            }
            self.pass(LOOK)?;
        }
    }

    /// Returns how long the slowest link takes to carry all data of a node, with one window in each round trip. A region
    /// that is short of memory can cause that much before each watermark.
    fn copy_time(&self) -> Duration {
        let short = self.regions.iter().filter(|region| region.make.pressure.is_some());
        let bytes = short.flat_map(|region| &region.processes).map(|process| process.store.settings().used_bytes());
        2 * self.delay_max * (bytes.max().unwrap_or(0) / WINDOW_BYTES) as u32
    }

    /// Waits until the check of an invariant passes, at most for [`REST`].
    fn wait_for(&mut self, name: &str, check: impl Fn(&Self) -> Result<(), String>) -> Result<(), String> {
        let until = self.now + REST;
        while let Some(wrong) = self.asks(name, || check(self)).err().filter(|_| self.now < until) {
            self.note(|| format!("waits for {wrong}"));
            self.pass(LOOK)?;
        }
        self.asks(name, || check(self))
    }

    /// Checks everything that must always hold.
    fn look(&mut self) -> Result<(), String> {
        self.look_at_removed();
        for (region, inbound) in self.regions.iter_mut().zip(&mut self.inbound) {
            for (process, inbound) in region.processes.iter().zip(inbound) {
                inbound.iter_mut().for_each(|inbound| inbound.links.follow_owned(&process.store));
            }
            region.now = self.now;
            region.look_at_injuries();
            (0..region.processes.len()).for_each(|index| region.count_reasons(index));
        }
        let behind_since = self.regions.iter().filter_map(|region| region.reasons.behind_since).max();
        // Links may be up, and still send a slot that has just moved to its former owner.
        if behind_since.is_some_and(|since| self.is_linked() && self.has_arrived(since)) {
            let well = self.regions.iter_mut().filter(|region| region.is_well());
            well.for_each(|region| region.reasons.behind_since = None);
        }
        self.forget_incarnations_early();
        self.wrong.take().map_or(Ok(()), Err)?;
        self.check_invariants()
    }

    /// In every second world ended incarnations are forgotten almost immediately, because a world is short.
    fn forget_incarnations_early(&self) {
        if !self.options.seed.is_multiple_of(2) {
            return;
        }
        for process in self.regions.iter().flat_map(|region| &region.processes) {
            if process.store.matrix().forgetting() != FORGETTING {
                process.store.update_matrix(|matrix| matrix.set_forgetting(FORGETTING));
            }
        }
    }

    /// Returns the bytes that a turn has written, and keeps the buffer for the next turn.
    fn take_written(&mut self, mut out: Vec<u8>) -> Option<Vec<u8>> {
        let written = (!out.is_empty()).then(|| out.as_slice().to_vec());
        out.clear();
        self.out = out;
        written
    }

    fn next_end(&mut self) -> EndId {
        self.ends_made += 1;
        self.ends_made
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.at(self.now + delay, event);
    }

    fn at(&mut self, at: Duration, event: Event) {
        self.agenda.add(at.max(self.now), event);
    }

    fn note(&mut self, what: impl FnOnce() -> String) {
        if self.options.is_traced {
            let line = format!("{:>9.4} {}", self.now.as_secs_f64(), what());
            self.trace.push(line);
        }
    }

    /// Adds one line for each ordered pair of regions.
    fn lay_lines(&mut self) {
        let count = self.regions.len();
        let pairs = (0..count).flat_map(|from| (0..count).filter(move |to| *to != from).map(move |to| (from, to)));
        for (from, to) in pairs {
            let ms = [DELAY_MS, JITTER_MS].map(|range| self.random.random_range(range));
            self.delay_max = self.delay_max.max(Duration::from_millis((ms[0] + ms[1]).into()));
            let [delay, jitter] = ms.map(|ms| Delay::from_ms(ms.into()).expect("a delay is in bounds"));
            let settings = LineSettings { jitter, ..LineSettings::with_delay(delay) };
            let line = self.network.add_line(NAMES[from], NAMES[to], settings).expect("each pair is added once");
            self.lines.insert((from, to), line);
        }
    }

    /// Returns the options for splitting streams in a region.
    fn split_options(&self, region: usize) -> SplitOptions {
        SplitOptions {
            heartbeat: self.options.heartbeat(),
            timeout: TIMEOUT,
            window_bytes: self.window_bytes(),
            batch_bytes: BATCH_BYTES,
            ..SplitOptions::new(self.regions[region].make.id)
        }
    }

    /// Returns how many bytes may be in flight on a stream.
    fn window_bytes(&self) -> usize {
        if self.options.broken == Some(Broken::NoWindow) { usize::MAX } else { self.options.crowded(WINDOW_BYTES) }
    }

    /// Handles what the network has delivered.
    fn carry(&mut self) {
        match self.network.poll(self.now) {
            Some(Carried::Delivered { connection, way, size, payload }) => {
                self.network.release(connection, way, size);
                self.deliver(connection, way, payload);
            }
            Some(Carried::Closed { connection, .. }) => self.close_both(connection),
            None => {}
        }
    }
}
