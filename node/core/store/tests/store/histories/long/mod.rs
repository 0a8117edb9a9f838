//! Longer histories, drawn at random, in which no write is lost. So the oracle has no excuse: a region that has evicted
//! nothing ends as one server does, and any other one serves the same or nothing.
//!
//! The first region never evicts. The others do at any time, once the first one has their writes or as far as an eviction
//! keeps those. Each step is done to a key of every type. A failing history is shrunk before it is shown.

mod history;
mod keys;

use std::collections::{BTreeMap, BTreeSet};

use clock::{Incarnation, Origin, Time};
use node_protocol::slot::{Slot, SlotSet};
use node_store::{Claim, Feed, Forgetting, Intake, Store, StoreOptions};

use self::{
    history::{History, Step},
    keys::{KEYS, WIDE, served},
};
use crate::support::{
    at_ms,
    nodes::{Link, WATCHED, ask, forget_early, links, node, run, send_all, settle, settle_and_ask, tend, try_to_evict},
    options, origin,
    parcel::Parcel,
    region,
    seeds::{Seeds, variable},
};

const HISTORIES: u64 = 1_000;

const ONCE_FAILED: &str = include_str!("../../../../../../../tests/seeds/histories.txt");

struct Regions {
    primaries: Vec<Store>,
    replicas: Vec<Store>,
    /// The keys that each region has evicted, or may have copied from a region that had: after a join or a failover.
    evicted: Vec<BTreeSet<&'static str>>,
    /// What is on its way from one region to another.
    posted: BTreeMap<[usize; 2], Vec<Parcel>>,
    /// A drain may then get what the failed primary has drained already.
    has_failed_over: bool,
    /// Whether the first region was full, or a key was evicted while its replacement was on its way there.
    may_miss: bool,
    /// The region that has not joined yet.
    late: Option<usize>,
    /// When its welcome ends.
    joined: Time,
    /// The number of regions, with a dead one.
    members: u8,
    /// One server that gets all writes.
    alone: Store,
    ms: u64,
}

impl Regions {
    fn new(&History { regions, has_dead_region, has_keys, late, .. }: &History) -> Self {
        let (members, alone) = (regions + u8::from(has_dead_region), node(1, 1, 1));
        let primaries: Vec<_> = (1..=members).map(|id| new_node(origin(id, 0), members, late)).collect();
        let mut new = Self {
            primaries,
            replicas: Vec::new(),
            evicted: vec![BTreeSet::new(); regions.into()],
            posted: BTreeMap::new(),
            has_failed_over: false,
            may_miss: false,
            late,
            joined: Time::ZERO,
            members,
            alone,
            ms: 1,
        };
        new.write(0, "large", &format!("HSET padding {}", "-".repeat(2_000)));
        new.write(0, "wide", "SADD 0..");
        if has_keys {
            new.take(100, Step::Write(0), [0; 2]);
        }
        new.take(0, Step::Settle, [0; 2]);
        new.primaries.truncate(regions.into());
        new.replicas = (0..regions.into()).map(|at| new.new_replica(at)).collect();
        (0..regions.into()).for_each(|at| new.copy(at));
        new
    }

    fn write(&self, at: usize, key: &str, commands: &str) {
        keys::write((at, &self.primaries[at]), &self.alone, key, commands, self.ms);
    }

    fn take(&mut self, number: u16, step: Step, [at, other]: [usize; 2]) {
        if !self.allows(step, [at, other]) {
            return;
        }
        WATCHED.iter().for_each(|_| println!("{step:?} {at} {other} at {}", self.ms));
        self.deliver(|link| match step {
            Step::Write(_) | Step::EvictUnsent | Step::Tend | Step::Copy => false,
            Step::DeleteNeighbors | Step::EvictNeighbors | Step::Join | Step::JoinAndCopy => false,
            Step::Send | Step::Post | Step::SendToFull | Step::SendSome => link == [at, other],
            Step::Ask => link == [other, at],
            Step::Evict => link == [at, 0],
            Step::Restart | Step::Reload | Step::FailOver | Step::HandOver => link.contains(&at),
            Step::Settle | Step::Stall | Step::Overflow => true,
        });
        let (stores, ms) = (&self.primaries, self.ms);
        let linked: Vec<_> = (0..stores.len()).filter(|it| Some(*it) != self.late).map(|it| &stores[it]).collect();
        match step {
            Step::Write(index) => {
                for (key, _, writes) in KEYS.into_iter().filter(|(key, _, it)| !self.is_spared(key, it[index])) {
                    self.write(at, key, &writes[index].replace('#', &number.to_string()));
                }
            }
            Step::Evict => {
                Link::new(&stores[at], &stores[0], ms).flow(ms);
                let members = |store| BTreeSet::from_iter(run(store, "SMEMBERS wide", ms));
                self.may_miss |= members(&self.alone).difference(&members(&stores[0])).count() >= WIDE;
                self.evict(at, &KEYS.map(|(key, ..)| key));
            }
            // Without a frontier, a node cannot tell its changes from the rest.
            Step::EvictUnsent if stores[at].settings().frontier() <= self.joined => {}
            Step::EvictUnsent => {
                let keeps = |write: &&str| !write.starts_with("DEL") && !write.starts_with("SET ");
                // A new key that is evicted before it is sent may be lost, as a string is.
                let is_shared = |key: &str| run(&stores[0], &format!("EXISTS {key}"), ms) == [":1"];
                let keys = KEYS.iter().filter(|(key, _, writes)| writes.iter().all(keeps) && is_shared(key));
                self.evict(at, &keys.map(|(key, ..)| *key).collect::<Vec<_>>());
            }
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
            Step::Post => {
                let (batch, _) = Link::new(&stores[at], &stores[other], ms).send(at_ms(ms), usize::MAX);
                self.posted.insert([at, other], batch);
            }
            Step::FailOver => {
                Link::new(&stores[at], &stores[0], ms).flow(ms);
                self.promote(at, number);
                self.has_failed_over = true;
                self.evicted[at].extend(KEYS.map(|(key, ..)| key));
            }
            Step::SendToFull => {
                self.may_miss |= other == 0;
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
            Step::DeleteNeighbors | Step::EvictNeighbors => {
                for neighbor in KEYS.map(|(key, ..)| format!("{{{key}}}{number}")) {
                    run(&stores[at], &format!("SET {neighbor} 1"), ms);
                    if step == Step::DeleteNeighbors || !try_to_evict(&stores[at], &neighbor, ms) {
                        run(&stores[at], &format!("DEL {neighbor}"), ms);
                    }
                }
            }
            Step::Join => _ = self.join(),
            Step::JoinAndCopy => {
                if let Some(late) = self.join() {
                    send_all(&self.primaries[at], &self.primaries[late], ms);
                }
            }
            Step::Overflow => {
                self.take(number, Step::Settle, [0; 2]);
                forget_early(&self.primaries[at], self.ms);
            }
            Step::Stall => {
                for _ in 0..3 {
                    self.ms += 1_500;
                    let mut links = links(&linked, self.ms);
                    (0..3).for_each(|_| links.iter_mut().for_each(|link| link.flow(self.ms)));
                    (0..stores.len()).filter(|index| *index != at).for_each(|index| tend(&stores[index], self.ms));
                }
            }
            Step::Settle => {
                self.ms += 1_500;
                settle(&linked, self.ms);
            }
        }
        self.ms += 10;
    }

    /// Makes the late region a member, and returns its index.
    fn join(&mut self) -> Option<usize> {
        let late = self.late.take()?;
        let id = self.primaries[late].origin().region();
        for store in self.primaries.iter().chain(&self.replicas).filter(|store| store.origin().region() != id) {
            store.update_matrix(|matrix| matrix.set_member(id, true));
        }
        self.joined = at_ms(self.ms).wall.after(Forgetting::DEFAULT.after);
        self.evicted[late].extend(KEYS.iter().map(|(key, ..)| key).filter(|_| late > 0));
        Some(late)
    }

    /// Returns whether a step can do without the links of a late region.
    fn allows(&self, step: Step, places @ [at, _]: [usize; 2]) -> bool {
        self.late.is_none_or(|late| match step {
            Step::Write(index) => index == 0,
            Step::Overflow => false,
            Step::JoinAndCopy => late != at,
            _ if step.drops() => late != at && late != 0,
            _ => step.regions() < 2 || !places.contains(&late),
        })
    }

    /// Returns whether a write to a key would end otherwise than on one server.
    fn is_spared(&self, key: &str, write: &str) -> bool {
        // Regions that do not know of each other fold patches apart, and the expiry of a field ends older sums.
        let needs_all = ["APPEND", "SETBIT", "PFADD", "HEXPIREAT"].iter().any(|command| write.contains(command));
        self.has_failed_over && key == "clicks1" || self.late.is_some() && needs_all
    }

    /// Delivers what is on its way on some links.
    fn deliver(&mut self, is_due: impl Fn([usize; 2]) -> bool) {
        for ([from, to], batch) in self.posted.extract_if(.., |link, _| is_due(*link)) {
            Link::new(&self.primaries[from], &self.primaries[to], self.ms).deliver(&batch, at_ms(self.ms), || {});
        }
    }

    fn evict(&mut self, at: usize, keys: &[&'static str]) {
        self.evicted[at].extend(keys.iter().filter(|key| try_to_evict(&self.primaries[at], key, self.ms)));
    }

    fn copy(&self, at: usize) {
        let (primary, replica) = (&self.primaries[at], &self.replicas[at]);
        Link::new(primary, replica, self.ms).flow(self.ms);
        replica.settings().set_frontier(primary.settings().frontier());
        (0..replica.stripes()).for_each(|index| while replica.lock(index).collect(100) {});
    }

    fn new_replica(&self, at: usize) -> Store {
        let primary = self.primaries[at].origin();
        let replica = new_node(Origin::new(primary.region(), Incarnation::UNBORN), self.members, self.late);
        replica.follow(primary, Time::ZERO);
        replica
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

    /// Returns a key of which the first region does not serve the members that it always has on one server.
    fn missing_key(&self) -> Option<&'static str> {
        let count = |line| run(&self.primaries[0], line, self.ms)[0][1..].parse::<usize>().unwrap();
        let least = [("large", "HEXISTS large padding", 1), ("wide", "SCARD wide", WIDE - 1)];
        least.into_iter().find(|(_, line, least)| !self.may_miss && count(line) < *least).map(|(key, ..)| key)
    }

    /// Lets all links work. Returns the keys that some node serves wrongly then, each with what is served.
    fn wrong_keys(mut self) -> Vec<(&'static str, String)> {
        WATCHED.iter().for_each(|_| println!("the end"));
        self.deliver(|_| true);
        self.take(0, Step::Join, [0; 2]);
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

/// Returns a node that owns only the slots of the keys. Scans of the others would take nearly all the time.
fn new_node(origin: Origin, members: u8, late: Option<usize>) -> Store {
    let known = (1..=members).filter(|id| Some(usize::from(id - 1)) != late).map(region);
    let peers = known.filter(|peer| *peer != origin.region()).collect();
    let store = Store::new(&StoreOptions { origin, peers, ..options(2, 2_000) });
    store.set_owned(slots(), 0);
    store
}

fn slots() -> SlotSet {
    KEYS.iter().map(|(key, ..)| Slot::of(key.as_bytes())).collect()
}

fn wrong_keys(history: &History) -> Vec<(&'static str, String)> {
    let mut regions = Regions::new(history);
    for (number, &(step, places)) in (1..).zip(&history.steps) {
        regions.take(number, step, places);
        if let Some(key) = regions.missing_key() {
            return vec![(key, "readers of the first region miss members".to_owned())];
        }
    }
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
    let given: Option<String> = variable("MERIDIAN_TEST_HISTORY");
    let kept = || ONCE_FAILED.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    // An open history is listed as a comment.
    let lines = given.as_deref().map_or_else(kept, |line| vec![line.trim_start_matches("# ")]);
    let violations: Vec<_> = lines.into_iter().map(History::parse).filter_map(violation).collect();
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}
