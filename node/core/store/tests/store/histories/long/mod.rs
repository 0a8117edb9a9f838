//! Longer histories, drawn at random, in which no write is lost. So the oracle has no excuse: a region that has evicted
//! nothing ends as one server does, and any other one serves the same or nothing.
//!
//! The first region never evicts. The others do at any time, once the first one has their writes or as far as an eviction
//! keeps those. Each step is done to a key of every type. A failing history is shrunk before it is shown.

mod history;

use std::collections::BTreeSet;

use clock::Time;
use node_protocol::slot::{Slot, SlotSet};
use node_store::{Claim, Feed, Intake, Store};

use self::history::{History, Step};
use crate::support::{
    at_ms,
    nodes::{
        Link, WATCHED, ask, forget_early, links, node, read, replica_among, run, send_all, settle, settle_and_ask,
        tend, transact, try_to_evict,
    },
    origin,
    seeds::Seeds,
};

const HISTORIES: u64 = 1_000;

const ONCE_FAILED: &str = include_str!("../../../../../../../tests/seeds/histories.txt");

/// Each key with its read, and its four [writes](Step::Write). `#` stands for the number of the step. No write depends on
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

struct Regions {
    primaries: Vec<Store>,
    replicas: Vec<Store>,
    /// The keys that each region has evicted.
    evicted: Vec<BTreeSet<&'static str>>,
    /// The number of regions, with a dead one.
    members: u8,
    /// One server that gets all writes.
    alone: Store,
    ms: u64,
}

impl Regions {
    fn new(&History { regions, has_dead_region, has_keys, .. }: &History) -> Self {
        let (members, alone) = (regions + u8::from(has_dead_region), node(1, 1, 1));
        let primaries: Vec<_> = (1..=members).map(|id| with_few_slots(node(id, members, 1_000))).collect();
        let mut new = Self {
            primaries,
            replicas: Vec::new(),
            evicted: vec![BTreeSet::new(); regions.into()],
            members,
            alone,
            ms: 1,
        };
        new.write(0, "large", &format!("HSET padding {}", "-".repeat(2_000)));
        if has_keys {
            new.take(100, Step::Write(0), [0; 2]);
        }
        new.take(0, Step::Settle, [0; 2]);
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

    fn take(&mut self, number: u16, step: Step, [at, other]: [usize; 2]) {
        WATCHED.iter().for_each(|_| println!("{step:?} {at} {other} at {}", self.ms));
        let (stores, ms) = (&self.primaries, self.ms);
        match step {
            Step::Write(index) => {
                for (key, _, writes) in KEYS {
                    self.write(at, key, &writes[index].replace('#', &number.to_string()));
                }
            }
            Step::Evict => {
                Link::new(&stores[at], &stores[0], ms).flow(ms);
                self.evict(at, |_| true);
            }
            // Without a frontier, a node cannot tell its changes from the rest.
            Step::EvictUnsent if stores[at].settings().frontier() == Time::ZERO => {}
            Step::EvictUnsent => self.evict(at, |write| !write.starts_with("DEL") && !write.starts_with("SET ")),
            Step::Restart => {
                Link::new(&stores[at], &stores[0], ms).flow(ms);
                self.replicas[at] = self.new_replica(at);
                self.promote(at, number);
                send_all(&self.primaries[0], &self.primaries[at], ms + 2);
            }
            Step::Reload => {
                self.replicas[at] = self.new_replica(at);
                let (feed, intake) = (Feed::of_snapshot(&stores[at], slots()), Intake::of_slots(slots()));
                Link { feed, intake, ..Link::new(&stores[at], &self.replicas[at], ms) }.flow(ms);
                self.promote(at, number);
            }
            Step::Send => Link::new(&stores[at], &stores[other], ms).flow(ms),
            Step::SendToFull => {
                stores[other].settings().set_limits(1 << 40, 1);
                Link::new(&stores[at], &stores[other], ms).flow(ms);
                stores[other].settings().set_max_memory(0);
            }
            Step::SendSome => _ = Link::new(&stores[at], &stores[other], ms).step(at_ms(ms), 1, || {}),
            Step::Ask => ask(&stores[at], &stores[other], ms),
            Step::Tend => tend(&stores[at], ms),
            Step::Copy => self.copy(at),
            Step::HandOver => {
                self.copy(at);
                self.promote(at, number);
            }
            Step::Overflow => {
                self.take(number, Step::Settle, [0; 2]);
                forget_early(&self.primaries[at], self.ms);
            }
            Step::Stall => {
                for _ in 0..3 {
                    self.ms += 1_500;
                    let mut links = links(&Vec::from_iter(stores), self.ms);
                    (0..3).for_each(|_| links.iter_mut().for_each(|link| link.flow(self.ms)));
                    (0..stores.len()).filter(|index| *index != at).for_each(|index| tend(&stores[index], self.ms));
                }
            }
            Step::Settle => {
                self.ms += 1_500;
                settle(&Vec::from_iter(stores), self.ms);
            }
        }
        self.ms += 10;
    }

    /// Evicts each key if all its writes meet a condition.
    fn evict(&mut self, at: usize, condition: fn(&str) -> bool) {
        let keys = KEYS.into_iter().filter(|(.., writes)| writes.iter().copied().all(condition)).map(|(key, ..)| key);
        self.evicted[at].extend(keys.filter(|key| try_to_evict(&self.primaries[at], key, self.ms)));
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
            let mut judged = all.iter().zip(self.evicted.iter().cycle());
            let is_right =
                judged.all(|(served, evicted)| *served == expected || evicted.contains(key) && served.is_empty());
            (!is_right).then(|| (key, format!("{all:?} for {expected:?}")))
        };
        KEYS.into_iter().filter_map(judge).collect()
    }
}

/// Lets a node own only the slots of the keys. Scans of the others would take nearly all the time.
fn with_few_slots(store: Store) -> Store {
    store.set_owned(slots(), 0);
    store
}

fn slots() -> SlotSet {
    KEYS.iter().map(|(key, ..)| Slot::of(key.as_bytes())).collect()
}

fn with_key(command: &str, key: &str) -> String {
    let mut words: Vec<_> = command.split(' ').collect();
    words.insert(1, key);
    words.join(" ")
}

/// Returns what a reader gets, with sets and hashes sorted; nothing for a miss.
fn served(store: &Store, key: &str, command: &str, ms: u64) -> String {
    if command == "GET" {
        return read(store, key.as_bytes(), ms).unwrap_or_default().escape_ascii().to_string();
    }
    let mut lines = run(store, &with_key(command, key), ms);
    lines.retain(|line| line != ":0");
    lines.iter_mut().for_each(|line| line.truncate(8));
    match command {
        "SMEMBERS" => lines.sort_unstable(),
        "HGETALL" => lines.as_chunks_mut::<2>().0.sort_unstable(),
        _ => {}
    }
    lines.join(" ")
}

fn wrong_keys(history: &History) -> Vec<(&'static str, String)> {
    let mut regions = Regions::new(history);
    (1..).zip(&history.steps).for_each(|(number, &(step, places))| regions.take(number, step, places));
    regions.wrong_keys()
}

/// Describes a history that ends wrongly, without the steps that are not needed for that.
fn violation(mut history: History) -> Option<String> {
    let (key, _) = wrong_keys(&history).into_iter().next()?;
    for _ in 0..2 {
        for index in (0..history.steps.len()).rev() {
            let step = history.steps.remove(index);
            if wrong_keys(&history).iter().all(|(wrong, _)| *wrong != key) {
                history.steps.insert(index, step);
            }
        }
    }
    WATCHED.iter().for_each(|_| println!("the shortest history"));
    let wrong = wrong_keys(&history).into_iter().map(|(key, served)| format!("\n  {key}: {served}"));
    Some(format!("{history}{}", wrong.collect::<String>()))
}

#[test]
fn region_that_evicts_nothing_ends_as_one_server() {
    let of_seed = |seed| Some(format!("seed {seed}, {}", violation(History::draw(seed))?));
    let violations: Vec<_> = Seeds::choose("", HISTORIES).all().filter_map(of_seed).take(8).collect();
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn histories_that_once_failed_end_as_one_server() {
    let lines = ONCE_FAILED.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let violations: Vec<_> = lines.map(History::parse).filter_map(violation).collect();
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}
