//! Longer histories, drawn at random, in which no write is lost. So the oracle has no excuse: a region that has evicted
//! nothing ends as one server does, and any other one serves the same or nothing.
//!
//! The first region never evicts. The others do at any time, once the first one has their writes or as far as an eviction
//! keeps those. Each step is done to a key of every type. A failing history is shrunk before it is shown.

use clock::Time;
use node_protocol::slot::Slot;
use node_store::{Claim, Store};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use crate::support::{
    at_ms,
    nodes::{
        Link, WATCHED, ask, forget_early, node, read, replica_among, run, send_all, settle, settle_and_ask, tend,
        transact, try_to_evict,
    },
    origin,
    seeds::Seeds,
};

const HISTORIES: u64 = 1_000;
const STEPS: usize = 30;

/// Seeds that have revealed a bug.
const ONCE_FAILED: &str = include_str!("../../../../../../tests/seeds/histories.txt");

/// Each key with its read, and its command for each [`Deed`]. `#` stands for the number of the step. No write depends on
/// what its region holds. Sums have no reset, since that may take concurrent increments with it.
const KEYS: [(&str, &str, [&str; 4]); 15] = [
    ("string", "GET", ["SET #", "SET #", "DEL", "DEL"]),
    ("hash", "HGETALL", ["HSET f# #", "HSET a #", "HDEL a", "DEL"]),
    ("row", "HGETALL", ["HSET f# #;EXPIRE 9999", "DEL;HSET a #;EXPIRE 9999", "HDEL a", "HSET a #"]),
    ("set", "SMEMBERS", ["SADD #", "SADD a", "SREM a", "SREM a"]),
    ("list", "LRANGE 0 -1", ["RPUSH #", "LPUSH #", "RPUSH #", "DEL"]),
    ("stream", "XLEN", ["XADD * f #", "XADD * f #", "XADD * f #", "DEL"]),
    ("counter", "GET", ["INCRBY #"; 4]),
    ("sums", "HGETALL", ["HINCRBY n #", "HSET a #", "HDEL a", "HINCRBY m #"]),
    ("large", "HGETALL", ["HINCRBY n #", "HSET f# #", "HSET a #", "HINCRBY m #"]),
    ("fields", "HGETALL", ["HINCRBY n #", "HSETEX EX 9999 FIELDS 1 a #", "HDEL a", "HSET a #"]),
    ("scores", "ZRANGE 0 -1 WITHSCORES", ["ZADD # m#", "ZADD # a", "ZINCRBY # n", "ZADD # b"]),
    ("lines", "GET", ["APPEND #,"; 4]),
    ("log", "GET", ["APPEND #,", "SET #:", "APPEND #,", "DEL"]),
    ("bits", "GET", ["SETBIT # 1", "SETBIT 0 1", "SETBIT 0 0", "SET #"]),
    ("sketch", "PFCOUNT", ["PFADD #", "PFADD a", "PFADD #", "DEL"]),
];

#[derive(Clone, Copy, Debug)]
enum Deed {
    Add,
    Set,
    Remove,
    Delete,
}

/// Regions are named by their index.
#[derive(Clone, Copy, Debug)]
enum Step {
    Write(usize, Deed),
    /// A region sends everything to the first, and evicts all keys.
    Evict(usize),
    /// It sends nothing, and evicts the keys that no write replaces.
    EvictUnsent(usize),
    /// It sends everything to the first, and starts again empty.
    Restart(usize),
    Send(usize, usize),
    /// The first asks the second for what it lacks.
    Ask(usize, usize),
    /// A primary does its periodic work.
    Tend(usize),
    /// A replica catches up.
    Copy(usize),
    /// A replica catches up and takes over.
    HandOver(usize),
    /// Some seconds pass, and all regions exchange everything.
    Settle,
    /// The same, and then a region has no room for its tombstones. Only a dead one has missed them.
    Overflow(usize),
}

impl Step {
    fn draw(random: &mut Pcg64Mcg, regions: usize) -> Self {
        let one = random.random_range(0..regions);
        let other = (one + random.random_range(1..regions)) % regions;
        match random.random_range(0..32) {
            0..6 => Self::Write(one, Deed::Add),
            6..8 => Self::Write(one, Deed::Set),
            8..10 => Self::Write(one, Deed::Remove),
            10 => Self::Write(one, Deed::Delete),
            11..14 => Self::Evict(one.max(other)),
            14 => Self::EvictUnsent(one.max(other)),
            29 if random.random_ratio(1, 3) => Self::Restart(one.max(other)),
            15..23 => Self::Send(one, other),
            23 => Self::Ask(one, other),
            24..26 => Self::Tend(one),
            26..28 => Self::Copy(one),
            28 => Self::HandOver(one),
            30 => Self::Overflow(one),
            _ => Self::Settle,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Start {
    regions: u8,
    /// Whether one more region is never heard again, so that the frontier stands still.
    has_dead_region: bool,
    has_keys: bool,
}

struct Regions {
    primaries: Vec<Store>,
    replicas: Vec<Store>,
    have_evicted: Vec<bool>,
    /// The number of regions, with a dead one.
    members: u8,
    /// One server that gets all writes.
    alone: Store,
    ms: u64,
}

impl Regions {
    fn new(Start { regions, has_dead_region, has_keys }: Start) -> Self {
        let (members, alone) = (regions + u8::from(has_dead_region), node(1, 1, 1));
        let primaries: Vec<_> = (1..=members).map(|id| with_few_slots(node(id, members, 1_000))).collect();
        let mut new =
            Self { primaries, replicas: Vec::new(), have_evicted: vec![false; regions.into()], members, alone, ms: 1 };
        new.write(0, "large", &format!("HSET padding {}", "-".repeat(2_000)));
        if has_keys {
            new.take(100, Step::Write(0, Deed::Add));
        }
        new.take(0, Step::Settle);
        new.primaries.truncate(regions.into());
        new.replicas = (0..regions.into()).map(|at| new.new_replica(at)).collect();
        new
    }

    /// Runs commands on a key, in one transaction.
    fn write(&self, at: usize, key: &str, commands: &str) {
        let lines: Vec<_> = commands.split(';').map(|command| with_key(command, key)).collect();
        let lines: Vec<_> = lines.iter().map(String::as_str).collect();
        [&self.primaries[at], &self.alone].into_iter().for_each(|store| _ = transact(store, &lines, self.ms));
    }

    fn take(&mut self, number: u16, step: Step) {
        WATCHED.iter().for_each(|_| println!("{step:?} at {}", self.ms));
        let (stores, ms) = (&self.primaries, self.ms);
        match step {
            Step::Write(at, deed) => {
                for (key, _, writes) in KEYS {
                    self.write(at, key, &writes[deed as usize].replace('#', &number.to_string()));
                }
            }
            Step::Evict(at) => {
                Link::new(&stores[at], &stores[0], ms).flow(ms);
                KEYS.iter().for_each(|(key, ..)| self.have_evicted[at] |= try_to_evict(&stores[at], key, ms));
            }
            // Without a frontier, a node cannot tell its changes from the rest.
            Step::EvictUnsent(at) if stores[at].settings().frontier() == Time::ZERO => {}
            Step::EvictUnsent(at) => {
                let replaces = |write: &&str| write.starts_with("DEL") || write.starts_with("SET ");
                for (key, ..) in KEYS.iter().filter(|(.., writes)| !writes.iter().any(replaces)) {
                    self.have_evicted[at] |= try_to_evict(&stores[at], key, ms);
                }
            }
            Step::Restart(at) => {
                Link::new(&stores[at], &stores[0], ms).flow(ms);
                self.replicas[at] = self.new_replica(at);
                self.promote(at, number);
                send_all(&self.primaries[0], &self.primaries[at], ms + 2);
            }
            Step::Send(from, to) => Link::new(&stores[from], &stores[to], ms).flow(ms),
            Step::Ask(asking, asked) => ask(&stores[asking], &stores[asked], ms),
            Step::Tend(at) => tend(&stores[at], ms),
            Step::Copy(at) => self.copy(at),
            Step::HandOver(at) => {
                self.copy(at);
                self.promote(at, number);
            }
            Step::Overflow(at) => {
                self.take(number, Step::Settle);
                forget_early(&self.primaries[at], self.ms);
            }
            Step::Settle => {
                self.ms += 1_500;
                settle(&Vec::from_iter(stores), self.ms);
            }
        }
        self.ms += 10;
    }

    fn copy(&self, at: usize) {
        let (primary, replica) = (&self.primaries[at], &self.replicas[at]);
        Link::new(primary, replica, self.ms).flow(self.ms);
        replica.settings().set_frontier(primary.settings().frontier());
        (0..replica.stripes()).for_each(|index| while replica.lock(index).collect(100) {});
    }

    fn new_replica(&self, at: usize) -> Store {
        with_few_slots(replica_among(&self.primaries[at], self.members))
    }

    fn promote(&mut self, at: usize, incarnation: u16) {
        let (heir, birth) = (origin(at as u8 + 1, incarnation), at_ms(self.ms + 1).wall);
        self.replicas[at].begin_incarnation(heir, birth, birth);
        std::mem::swap(&mut self.primaries[at], &mut self.replicas[at]);
        self.replicas[at] = self.new_replica(at);
        for other in self.primaries.iter().filter(|other| other.origin() != heir) {
            other.update_matrix(|matrix| matrix.announce(heir, birth, &Claim::all()));
        }
    }

    /// Lets all links work. Returns the keys that some node serves wrongly then, each with what is served.
    fn wrong_keys(mut self) -> Vec<(&'static str, String)> {
        WATCHED.iter().for_each(|_| println!("the end"));
        self.ms = settle_and_ask(&Vec::from_iter(&self.primaries), self.ms);
        (0..self.primaries.len()).for_each(|at| self.copy(at));
        let judge = |(key, read, _): (&'static str, &str, _)| {
            let expected = served(&self.alone, key, read, self.ms);
            let nodes = self.primaries.iter().chain(&self.replicas);
            let all: Vec<_> = nodes.map(|store| served(store, key, read, self.ms)).collect();
            let mut judged = all.iter().zip(self.have_evicted.iter().cycle());
            let is_right = judged.all(|(served, has_evicted)| *served == expected || *has_evicted && served.is_empty());
            (!is_right).then(|| (key, format!("{all:?} for {expected:?}")))
        };
        KEYS.into_iter().filter_map(judge).collect()
    }
}

/// Lets a node own only the slots of the keys. Scans of the others would take nearly all the time.
fn with_few_slots(store: Store) -> Store {
    store.set_owned(KEYS.iter().map(|(key, ..)| Slot::of(key.as_bytes())).collect(), 0);
    store
}

fn with_key(command: &str, key: &str) -> String {
    let mut words: Vec<_> = command.split(' ').collect();
    words.insert(1, key);
    words.join(" ")
}

/// Returns what a reader gets, in any order of members; nothing for a miss.
fn served(store: &Store, key: &str, command: &str, ms: u64) -> String {
    if command == "GET" {
        return read(store, key.as_bytes(), ms).unwrap_or_default().escape_ascii().to_string();
    }
    let mut lines = run(store, &with_key(command, key), ms);
    lines.retain(|line| line != ":0");
    lines.iter_mut().for_each(|line| line.truncate(8));
    lines.sort_unstable();
    lines.join(" ")
}

fn wrong_keys(start: Start, steps: &[(u16, Step)]) -> Vec<(&'static str, String)> {
    let mut regions = Regions::new(start);
    steps.iter().for_each(|&(number, step)| regions.take(number, step));
    regions.wrong_keys()
}

/// Returns the history of a seed if it ends wrongly, without the steps that are not needed for that.
fn violation(seed: u64) -> Option<String> {
    let (mut random, count) = (Pcg64Mcg::seed_from_u64(seed), 2 + u8::from(!seed.is_multiple_of(3)));
    let start = Start { regions: count, has_dead_region: random.random_ratio(1, 4), has_keys: random.random() };
    let mut steps: Vec<_> = (1..).take(STEPS).map(|number| (number, Step::draw(&mut random, count.into()))).collect();
    let (key, _) = wrong_keys(start, &steps).into_iter().next()?;
    for number in (0..2).flat_map(|_| (1..=STEPS as u16).rev()) {
        let fewer: Vec<_> = steps.iter().copied().filter(|(other, _)| *other != number).collect();
        if fewer.len() < steps.len() && wrong_keys(start, &fewer).iter().any(|(wrong, _)| *wrong == key) {
            steps = fewer;
        }
    }
    WATCHED.iter().for_each(|_| println!("the shortest history"));
    let wrong = wrong_keys(start, &steps).into_iter().map(|(key, served)| format!("\n  {key}: {served}"));
    Some(format!("seed {seed}, {start:?}: {steps:?}{}", wrong.collect::<String>()))
}

#[test]
fn region_that_evicts_nothing_ends_as_one_server() {
    let violations: Vec<_> = Seeds::choose(ONCE_FAILED, HISTORIES).all().filter_map(violation).take(8).collect();
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}
