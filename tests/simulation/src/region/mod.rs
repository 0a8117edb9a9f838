//! Simulates a region with its clients, in one thread and in virtual time, from one seed.
//!
//! Stores, feeds, intakes, the cluster map, the controller, tenure, assignment and routing are the real code; the
//! network, the clocks and the Raft log are simulated. Clients use a few keys, while an operator promotes replicas and
//! moves slots.
//!
//! In calm weather no process fails. An operator changes primaries and moves slots, and every key is strictly
//! linearizable. In stormy weather processes also end, hang for longer than a lease, or are cut off, but only one at a
//! time, because a shard with a single replica survives only one failure. A third weather tests slots that have just
//! moved: the replicas of their new shard are away when its primary fails ([`Region::with_replicas_away`]). A fourth
//! adds unrest to the storm: leaders are deposed for no reason, and messages are late or lost ([`Region::restless`]).
//! In a fifth, voters elect those leaders ([`Region::with_elections`]).
//!
//! A region can be alone ([`Region::alone`]) and judge itself, or it is one of several linked regions that a
//! [`World`](crate::World) runs.

macro_rules! note {
    ($region:expr, $($what:tt)*) => {
        if $region.is_traced {
            let what = format!($($what)*);
            $region.trace.push(format!("{:>9.4} {what}", $region.now.as_secs_f64()));
        }
    };
}

mod bystanders;
mod clients;
mod commands;
mod control;
mod elections;
mod events;
mod feeds;
mod leaving;
mod load;
mod members;
mod mirrors;
mod misrule;
mod orders;
mod primaries;
mod process;
mod raft;
mod reasons;
mod register;
mod sections;
mod sequencer;
mod single;
mod snapshots;
mod unrest;
pub mod voters;
mod waits;
mod weather;

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use clock::{Offset, RegionId, State, Time};
use node_cluster::{
    Addresses, ClusterMap, Epoch, FoundShard, Founder, Id, MapCommand, NodeId, Run, Shard, ShardId, Unused,
    sequencer::RequestId, step_aside::Leaving,
};
use node_protocol::slot::{Slot, SlotRange, SlotSet};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use scenario::load::{Failure, Reply};

use self::{
    clients::{CLIENTS, Client},
    elections::Elections,
    events::{Asked, Event, What},
    feeds::Frame,
    primaries::may_change_primary,
    raft::{ProcessId, Raft},
    reasons::Reasons,
    register::History,
    snapshots::SAVE_MS,
    unrest::DISTURB_MS,
    weather::FAULT_MS,
};
pub(crate) use self::{
    commands::Written,
    load::Load,
    process::{Clock, DRIFT_MAX, Process, START_MS, place},
    weather::PossibleLoss,
};
use crate::{Broken, agenda::Agenda, world::Pressure};

/// How long the clients of a single region run.
const TIME: Duration = Duration::from_secs(3);
/// How long a region may take until all its nodes are up and follow.
const REST: Duration = Duration::from_secs(12);
/// The pause between two commands of the operator, at most.
const ORDER_MS: u64 = 500;

/// The parameters of a region.
#[derive(Clone, Debug)]
pub(crate) struct Make {
    pub(crate) id: RegionId,
    /// The other regions.
    pub(crate) peers: Vec<RegionId>,
    pub(crate) shards: u16,
    /// The number of replicas of each shard.
    pub(crate) replicas: u16,
    /// The length of a lease.
    pub(crate) lease: Duration,
    /// How far the clocks may be off, in nanoseconds.
    pub(crate) offset_max: i64,
    pub(crate) load: Load,
    pub(crate) is_stormy: bool,
    pub(crate) broken: Option<Broken>,
    /// How many records a node's log holds.
    pub(crate) log_records: usize,
    /// What the region is short of, if anything.
    pub(crate) pressure: Option<Pressure>,
    /// Whether the region is a single node without a cluster map, which begins its incarnations by itself.
    pub(crate) is_single: bool,
    /// Whether the nodes of a cluster save snapshots, and stop with them.
    pub(crate) has_snapshots: bool,
    /// Whether a primary loads an old snapshot after a crash.
    pub(crate) accepts_loss: bool,
    /// A factor for the pauses of clients, the operator and faults.
    pub(crate) pace: u64,
    /// Whether half of the batches to replicas repeat the last watermark.
    pub(crate) is_busy: bool,
    /// Whether stores have a crew, and half of the batches to replicas have sections.
    pub(crate) has_sections: bool,
}

/// A simulated region.
pub struct Region {
    pub(crate) make: Make,
    pub(crate) now: Duration,
    pub(crate) is_stormy: bool,
    pub(crate) broken: Option<Broken>,
    /// The length of a lease.
    pub(crate) lease: Duration,
    pub(crate) random: Pcg64Mcg,
    pub(crate) processes: Vec<Process>,
    pub(crate) raft: Raft,
    /// The voters, if they elect the leaders.
    elections: Option<Elections>,
    pub(crate) clients: Vec<Client>,
    pub(crate) load: Load,
    pub(crate) history: History,
    /// Replies that the world has not passed to its clients yet.
    pub(crate) replies: Vec<(usize, Result<Reply, Failure>)>,
    /// Writes that the world has not processed yet, with the index of their node.
    pub(crate) written: Vec<(usize, Written)>,
    pub(crate) reasons: Reasons,
    /// How many copies of bystanders a single region has judged.
    bystanders: usize,
    /// Nodes that have answered a client, with the slot, until the world has checked them.
    pub(crate) answered_by: Vec<(usize, Slot)>,
    /// The first difference between a mirror and its original, until the world has taken it.
    pub(crate) difference: Option<String>,
    /// Whether the other regions were told to remove this one.
    pub(crate) is_removed: bool,
    /// Whether its limit of memory was lifted.
    pub(crate) has_room: bool,
    /// Possible losses through faults, and whether each fault has ended.
    pub(crate) injuries: Vec<PossibleLoss>,
    /// Whether the log of any process has new records that were not looked at yet.
    pub(crate) has_news: Arc<AtomicBool>,
    /// Whether a process has started, ended, or changed its role.
    pub(crate) has_changed: bool,
    pub(crate) trace: Vec<String>,
    pub(crate) is_traced: bool,
    pub(crate) connections: u64,
    pub(crate) faults: u64,
    values: u64,
    attempts: u64,
    /// Whether shards that take slots lose their replicas for a while, and then their primaries.
    loses_replicas: bool,
    /// Whether nodes are restarted in order.
    is_rolling: bool,
    /// The shutdown that is going on, and the request of its node for a hand-over.
    leaving: Option<Leaving>,
    leaving_request: Option<(usize, RequestId)>,
    /// Whether there is unrest in the control plane.
    is_restless: bool,
    /// The node whose messages are held back, and until when; only in unrest.
    slow: Option<(usize, Duration)>,
    /// The first violation of what a single region checks at every event.
    wrong: Option<String>,
    /// The index of the last map that was checked.
    maps_checked: usize,
    /// Whether clients delete keys. If they do not, every missing value was lost.
    deletes: bool,
    /// Whether clients have stopped sending new requests.
    pub(crate) is_over: bool,
    /// Whether the operator gives no orders for the moment.
    pub(crate) is_operator_waiting: bool,
    /// Connections that have lost a frame, and so are broken.
    pub(crate) lost: BTreeSet<u64>,
    /// The arrival time of the last frame of a connection, by direction.
    pub(crate) last: BTreeMap<(u64, usize), Duration>,
    /// The node that is cut off, and when the cut began.
    pub(crate) cut_off: Option<(usize, Duration)>,
    /// When each silent node stopped answering.
    pub(crate) silent: BTreeMap<usize, Duration>,
    agenda: Agenda<Event>,
    /// The slots that the operator moved last.
    moved_last: SlotSet,
    runs: u64,
    /// Events for stopped processes, in order.
    waiting: Vec<(usize, Event)>,
    /// The index of a map, and the other regions by that map, as bits.
    known: Cell<(Option<usize>, u64)>,
    /// Whether faults are suspended.
    pub(crate) are_faults_suspended: bool,
    /// The disk contents of a region without a cluster map, once it has run.
    disk: Option<State>,
    /// The snapshots on the disks of the processes.
    snapshots: BTreeMap<usize, Vec<u8>>,
    /// The notes beside them.
    unused: BTreeMap<usize, Unused>,
    /// How many starts have loaded one.
    pub(crate) warm_starts: u64,
}

impl Region {
    /// Creates a single region from a seed, optionally with a broken rule.
    pub fn alone(seed: u64, is_stormy: bool, broken: Option<Broken>) -> Self {
        Self::of_registers(seed, &[(2, 1), (2, 2), (3, 1)], is_stormy, broken)
    }

    /// Creates a single region from a seed, in which shards that take slots lose their replicas for a while, and then
    /// their primaries.
    pub fn with_replicas_away(seed: u64, broken: Option<Broken>) -> Self {
        let mut region = Self::of_registers(seed, &[(2, 1), (3, 1)], true, broken);
        let deletes = region.random.random_ratio(1, 2);
        Self { loses_replicas: true, deletes, ..region }
    }

    /// Creates a single region from a seed, whose nodes start from snapshots.
    pub fn with_snapshots(seed: u64, is_stormy: bool, broken: Option<Broken>) -> Self {
        let mut region = Self::alone(seed, is_stormy, broken);
        region.make.has_snapshots = true;
        region
    }

    /// Returns how many starts have loaded a snapshot.
    pub const fn warm_starts(&self) -> u64 {
        self.warm_starts
    }

    /// Creates a single region. `sizes` lists the possible numbers of shards and of replicas per shard.
    fn of_registers(seed: u64, sizes: &[(u16, u16)], is_stormy: bool, broken: Option<Broken>) -> Self {
        let mut random = Pcg64Mcg::seed_from_u64(seed);
        let (shards, replicas) = sizes[random.random_range(0..sizes.len())];
        let make = Make {
            is_busy: false,
            has_sections: false,
            id: RegionId::MIN,
            peers: Vec::new(),
            shards,
            replicas,
            lease: Duration::from_millis([1_000, 400][random.random_range(0..2)]),
            offset_max: 240_000_000,
            load: Load::Registers,
            is_stormy,
            broken,
            log_records: 64,
            pressure: None,
            is_single: false,
            has_snapshots: false,
            accepts_loss: false,
            pace: 1,
        };
        Self::new(make, random)
    }

    /// Creates a region with these parameters.
    pub(crate) fn new(make: Make, random: Pcg64Mcg) -> Self {
        let Make { shards, replicas, lease, is_stormy, broken, offset_max, .. } = make;
        let (load, is_traced) = (make.load.clone(), make.load.is_of_registers());
        let nodes: Vec<_> =
            (0..shards * (replicas + 1)).map(|index| founder(index, Run(u64::from(index) + 1))).collect();
        let map = founded(make.id, &nodes, (shards, replicas), load.slots());
        let mut region = Self {
            make,
            now: Duration::ZERO,
            lease,
            is_stormy,
            broken,
            raft: Raft::new(map, (0, nodes[0].run)),
            elections: None,
            processes: Vec::new(),
            clients: (0..CLIENTS).map(|_| Client::default()).collect(),
            load,
            history: History::default(),
            replies: Vec::new(),
            reasons: Reasons::default(),
            bystanders: 0,
            written: Vec::new(),
            answered_by: Vec::new(),
            difference: None,
            is_removed: false,
            has_room: false,
            injuries: Vec::new(),
            has_news: Arc::new(AtomicBool::new(false)),
            has_changed: true,
            trace: Vec::new(),
            is_traced,
            connections: 0,
            faults: 0,
            values: 0,
            attempts: 0,
            loses_replicas: false,
            is_rolling: false,
            leaving: None,
            leaving_request: None,
            is_restless: false,
            slow: None,
            wrong: None,
            maps_checked: 0,
            deletes: true,
            is_over: false,
            is_operator_waiting: false,
            lost: BTreeSet::new(),
            last: BTreeMap::new(),
            cut_off: None,
            silent: BTreeMap::new(),
            agenda: Agenda::new(),
            moved_last: SlotSet::new(),
            runs: nodes.len() as u64,
            waiting: Vec::new(),
            are_faults_suspended: false,
            known: Cell::default(),
            disk: None,
            snapshots: BTreeMap::new(),
            unused: BTreeMap::new(),
            warm_starts: 0,
            random,
        };
        for node in nodes {
            let clock = Clock {
                began: Duration::from_millis(region.random.random_range(1_000..1_000_000)),
                rate: region.random.random_range(995_000..=1_005_000),
                wall_rate: region.random.random_range(999_500..=1_000_500),
                offset: Offset::from_nanos(region.random.random_range(-offset_max..offset_max)),
            };
            region.processes.push(Process::new(node, clock, &region.make, &region.has_news));
            region.begin(region.processes.len() - 1);
        }
        region.soon(0, 1, What::Leadership);
        region
    }

    /// Runs a single region, and judges what its clients have seen.
    ///
    /// # Errors
    /// What is wrong.
    pub fn run(&mut self) -> Result<(), String> {
        self.rest()?;
        let written = self.place_bystanders()?;
        (0..CLIENTS).for_each(|client| self.after_ms(50, Event::Ask(client)));
        self.set_to_work();
        // Each fault takes two nodes here, one after the other.
        self.pass(if self.loses_replicas { TIME * 2 } else { TIME })?;
        self.are_faults_suspended = true;
        self.rest()?;
        self.pass(Duration::from_millis(300))?;
        self.is_over = true;
        self.pass(Duration::from_millis(700))?;
        self.history.check(self.is_stormy)?;
        self.bystanders = self.check_bystanders(written)?;
        if self.is_restless {
            self.restart_all();
            self.rest()?;
        }
        Ok(())
    }

    /// Returns everything that has happened, one event per line.
    pub fn trace(&self) -> &[String] {
        &self.trace
    }

    /// Returns the virtual time since the start.
    pub const fn now(&self) -> Duration {
        self.now
    }

    /// Returns how many client operations have finished.
    pub fn operations(&self) -> usize {
        self.history.len()
    }

    /// Returns how many copies of bystanders were judged.
    pub const fn bystanders(&self) -> usize {
        self.bystanders
    }

    /// Returns how many faults have happened.
    pub const fn faults(&self) -> u64 {
        self.faults
    }

    /// Starts the operator and the faults.
    pub(crate) fn set_to_work(&mut self) {
        self.after_ms(ORDER_MS * self.make.pace, Event::Operate);
        if self.is_stormy && !self.loses_replicas {
            self.after_ms(FAULT_MS * self.make.pace, Event::Fault);
        }
        if self.make.has_snapshots {
            self.after_ms(SAVE_MS * self.make.pace, Event::Save);
        }
        if self.is_rolling {
            self.after_ms(leaving::STOP_MS, Event::Stop);
        }
        if self.is_restless {
            self.after_ms(DISTURB_MS, Event::Disturb);
        }
    }

    /// Returns the time of the next event.
    pub(crate) fn next_at(&self) -> Option<Duration> {
        self.agenda.next_at()
    }

    /// Handles the next event.
    pub(crate) fn step(&mut self) {
        if let Some((now, event)) = self.agenda.pop() {
            self.now = now;
            self.handle(event);
        }
    }

    /// Runs the region for this long, or until something is wrong.
    fn pass(&mut self, time: Duration) -> Result<(), String> {
        let until = self.now + time;
        while self.next_at().is_some_and(|at| at <= until) {
            self.step();
            self.wrong.take().map_or(Ok(()), Err)?;
        }
        self.now = until;
        Ok(())
    }

    /// Waits until every shard serves and every replica follows.
    fn rest(&mut self) -> Result<(), String> {
        let until = self.now + REST;
        while !self.is_well() {
            if self.now > until {
                return Err(format!("after {REST:?} the region is not ready: {}", self.describe()));
            }
            self.pass(Duration::from_millis(20))?;
        }
        Ok(())
    }

    pub(crate) fn is_well(&self) -> bool {
        if self.make.is_single {
            return self.is_well_alone();
        }
        self.cut_off.is_none()
            && self.leaving.is_none()
            && self.silent.is_empty()
            && self.processes.iter().all(|process| process.is_up && !process.is_stopped)
            && self.shards().all(|(id, shard)| {
                let primary = self.processes.iter().find(|process| process.node.id == shard.primary);
                primary.is_some_and(|primary| {
                    primary.node.run == shard.run
                        && primary.progress.serving() == Some(shard.incarnation)
                        && primary.has_lease(primary.clock.at(self.now).monotonic)
                        && self.raft.map().replicas(id).all(|(replica, _)| {
                            let replica = &self.processes[self.index_of(replica)];
                            primary.followers.is_online(replica.node.id, Epoch::default())
                                && replica.progress.holding() == Some(shard.incarnation)
                        })
                })
            })
    }

    /// Returns the shards with running nodes. Slots that no client uses belong to a shard whose node does not exist;
    /// see `load`.
    pub(crate) fn shards(&self) -> impl Iterator<Item = (ShardId, &Shard)> {
        self.raft.map().shards().filter(|(_, shard)| self.is_here(shard.primary))
    }

    /// Returns whether a shard has any slots.
    pub(crate) fn has_slots(&self, shard: ShardId) -> bool {
        !self.raft.map().slots(shard).is_empty()
    }

    /// Returns whether a node with this id exists.
    fn is_here(&self, id: NodeId) -> bool {
        self.processes.iter().any(|process| process.node.id == id)
    }

    pub(crate) fn describe(&self) -> String {
        let process = |process: &Process| {
            format!(
                "\n{:?} {:?} by map {:?}, carried out {:?}, owner of {:?}: {:?}, lease left {:?}, followers {:?}",
                process.node.id,
                process.node.run,
                process.map.epoch(),
                process.carried.epoch(),
                process.store.owned().map(|owned| owned.len()),
                process.progress,
                process.lease_until.saturating_sub(process.clock.at(self.now).monotonic),
                process.followers,
            )
        };
        self.processes.iter().map(process).collect()
    }

    fn handle(&mut self, event: Event) {
        let confirmed = match event {
            Event::For(index, _, What::Confirmed(_, map)) => Some((index, map)),
            _ => None,
        };
        if let Some(event) = self.distort(event) {
            self.handle_distorted(event);
        }
        confirmed.into_iter().for_each(|(index, map)| self.check_reply(index, map));
    }

    fn handle_distorted(&mut self, event: Event) {
        match event {
            Event::For(index, run, what) => {
                let process = &self.processes[index];
                if process.is_up && process.node.run == run {
                    if process.is_stopped {
                        self.waiting.push((index, Event::For(index, run, what)));
                    } else {
                        let is_checked = may_change_primary(&what);
                        self.handle_for(index, what);
                        if is_checked {
                            self.check_primaries();
                        }
                    }
                }
            }
            Event::Frame((index, run), connection, frame) => {
                let process = &self.processes[index];
                if process.is_up && process.is_stopped {
                    // The frame waits in the socket, behind earlier ones.
                    self.waiting.push((index, Event::Frame((index, run), connection, frame)));
                } else if process.is_up && process.node.run == run {
                    self.receive(index, connection, *frame);
                }
            }
            Event::Ask(client) => self.ask(client),
            Event::TryAgain(client, attempt) => self.try_again(client, attempt),
            Event::Patience(client, attempt) => self.lose(client, attempt),
            Event::Answer(client, attempt, outcome) => self.answered(client, attempt, outcome),
            Event::Append(proposer, command) => self.append(proposer, command),
            Event::Commit(number) => {
                self.commit(number);
                self.check_primaries();
            }
            Event::Elect => self.elect(),
            Event::Vote => self.vote(),
            Event::Confirm(asked) => self.confirm(asked),
            Event::Operate => {
                if !self.is_over {
                    if !self.is_operator_waiting {
                        self.operate();
                    }
                    let often = if self.are_faults_suspended { 8 } else { 2 };
                    self.after_ms(ORDER_MS * self.make.pace * often, Event::Operate);
                }
            }
            Event::Fault => self.fault(),
            Event::FailNow(index) => self.fail_now(index),
            Event::LoseReplica(index) => self.lose_replica(index),
            Event::FailParty(index) => self.fail_party(index),
            Event::Heal(index) => self.heal(index),
            Event::Stop => self.stop_in_order(),
            Event::Save => self.save_or_stop(),
            Event::Disturb => self.disturb(),
            Event::Trust(index) => _ = self.silent.remove(&index),
        }
    }

    /// Starts the periodic events of a process.
    fn begin(&mut self, index: usize) {
        if self.make.is_single {
            return self.begin_alone();
        }
        self.find_snapshot(index);
        self.soon(index, 50, What::Tick);
        let newest = self.raft.newest();
        self.soon(index, 20, What::Map(newest));
    }

    /// Schedules an event for a process within this many milliseconds.
    pub(crate) fn soon(&mut self, index: usize, most: u64, what: What) {
        let run = self.processes[index].node.run;
        self.after_ms(most, Event::For(index, run, what));
    }

    /// Returns whether the connection between two nodes is cut.
    pub(crate) fn is_cut(&self, from: usize, to: usize) -> bool {
        from != to && self.cut_off.is_some_and(|(index, _)| index == from || index == to)
    }

    /// Sends a message that may be lost.
    pub(crate) fn send(&mut self, from: usize, to: ProcessId, what: What) {
        if self.is_cut(from, to.0) {
            return;
        }
        if self.is_in_unrest() {
            return self.send_in_unrest(from, to, what);
        }
        self.after_ms(12, Event::For(to.0, to.1, what));
    }

    /// Sends a frame over a connection. If the frame cannot be sent, the connection breaks.
    pub(crate) fn transmit(&mut self, from: ProcessId, to: ProcessId, connection: u64, frame: Frame) {
        if self.is_cut(from.0, to.0) {
            self.lost.insert(connection);
        }
        if self.lost.contains(&connection) {
            return;
        }
        let delay = Duration::from_micros(self.random.random_range(0..10_000)) + self.more_delay();
        let last = self.last.entry((connection, to.0)).or_default();
        *last = (*last).max(self.now + delay);
        let delay = *last - self.now;
        self.after(delay, Event::Frame(to, connection, Box::new(frame)));
    }

    pub(crate) fn index_of(&self, id: NodeId) -> usize {
        self.processes.iter().position(|process| process.node.id == id).expect("no node joins later")
    }

    pub(crate) fn after(&mut self, delay: Duration, event: Event) {
        self.agenda.add(self.now + delay, event);
    }

    pub(crate) fn after_ms(&mut self, most: u64, event: Event) {
        let most = self.delay_ms(most, &event);
        let delay = Duration::from_micros(self.random.random_range(0..=most * 1_000));
        self.after(delay, event);
    }
}

fn founder(index: u16, run: Run) -> Founder {
    let mut bytes = [0; Id::BYTES];
    bytes[..2].copy_from_slice(&index.to_be_bytes());
    let addresses = Addresses { host: "node".into(), port: index + 1, tls_port: 0, bus_port: index + 1 };
    Founder { id: NodeId(Id::from_bytes(bytes)), run, addresses }
}

/// Returns the map of a new region. The nodes are in the order of their shards, primaries first.
fn founded(region: RegionId, nodes: &[Founder], (shards, replicas): (u16, u16), slots: &SlotSet) -> ClusterMap {
    // Every shard gets a part of each run of neighbouring slots.
    let part = |run: &SlotRange, number: usize| {
        let bound = |number: usize| run.first.number() + (run.count() * number / usize::from(shards)) as u16;
        SlotRange::new(bound(number)..bound(number + 1))
    };
    let served = nodes.chunks(usize::from(replicas) + 1).enumerate().map(|(number, nodes)| FoundShard {
        label: nodes[0].id.0,
        nodes: nodes.to_vec(),
        slots: slots.ranges().iter().filter_map(|run| part(run, number)).collect(),
        weight: 100,
    });
    let mut rest = SlotSet::all();
    rest.subtract(slots);
    let absent = founder(nodes.len() as u16, Run(0));
    let unserved = FoundShard { label: absent.id.0, nodes: vec![absent], slots: rest, weight: 100 };
    let shards = served.chain(Some(unserved).filter(|shard| !shard.slots.is_empty()));
    let mut map = ClusterMap::new();
    let found = MapCommand::Found { region, shards: shards.collect(), at: Time::from_unix_ms(START_MS) };
    map.apply(&found).expect("a cluster can be founded");
    map
}
