//! Longer histories, drawn at random, in which no write is lost. So the oracle has no excuse: a region that has evicted
//! nothing ends as one server does, and any other one serves the same or nothing.
//!
//! In some histories regions also forget early, or are removed. They only have to agree, and to serve nothing that has
//! ended.
//!
//! The first region never evicts. The others do at any time, once the first one has their writes or as far as an eviction
//! keeps those. Each step is done to a key of every type. A failing history is shrunk before it is shown.

mod history;
mod keys;
mod oracle;

use std::collections::{BTreeMap, BTreeSet};

use clock::{Incarnation, Origin, Time};
use node_protocol::slot::{Slot, SlotSet};
use node_store::{Claim, Feed, Forgetting, Intake, Scope, Store, StoreOptions};

use self::{
    history::{History, Step},
    keys::{KEYS, LOOSE, WIDE, values},
    oracle::Ended,
};
use crate::support::{
    at_ms,
    nodes::{Link, WATCHED, ask, forget_early, links, node, run, send_all, settle, tend, try_to_evict},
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
    /// What has arrived of that, from one present primary to another.
    delivered: BTreeMap<[usize; 2], Vec<Parcel>>,
    ended: Vec<Ended>,
    /// Whether a region has been removed.
    has_left: bool,
    /// Whether a region has forgotten what a living one had not seen.
    has_doubt: bool,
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
            delivered: BTreeMap::new(),
            ended: Vec::new(),
            has_left: false,
            has_doubt: false,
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

    /// Runs the write with an index on each key, and notes what it ends.
    fn write_all(&mut self, number: u16, index: usize, at: usize) {
        let look = |regions: &Self| [&regions.primaries[at], &regions.alone].map(|store| values(store, regions.ms));
        let ([here, alone], bit) = (look(self), 1_u64 << (number % 64));
        for (key, _, writes) in KEYS.into_iter().filter(|(key, _, it)| !self.is_spared(key, it[index])) {
            self.write(at, key, &writes[index].replace('#', &number.to_string()).replace('^', &bit.to_string()));
        }
        let [left_here, left_alone] = look(self);
        let are_all_linked = self.late.is_none() && !self.has_left;
        let unseen = alone.difference(&left_alone).filter(|(key, ..)| are_all_linked && !LOOSE.contains(key));
        let ended = here.difference(&left_here).map(|value| (*value, true)).chain(unseen.map(|value| (*value, false)));
        self.ended.extend(ended.map(|(value, was_served)| Ended { value, by: Some(at), was_served }));
    }

    fn take(&mut self, number: u16, step: Step, [at, other]: [usize; 2]) {
        if !self.allows(step, [at, other]) {
            return;
        }
        WATCHED.iter().for_each(|_| println!("{step:?} {at} {other} at {}", self.ms));
        self.deliver(|link| match step {
            Step::Write(_) | Step::EvictUnsent | Step::Tend | Step::Copy | Step::Forget => false,
            Step::DeleteNeighbors | Step::EvictNeighbors | Step::Join | Step::JoinAndCopy => false,
            Step::Send | Step::Scan | Step::Post | Step::Repeat | Step::SendToFull | Step::SendSome => {
                link == [at, other]
            }
            Step::Ask => link == [other, at],
            Step::Evict => link == [at, 0],
            Step::Restart | Step::Reload | Step::FailOver | Step::HandOver | Step::Leave => link.contains(&at),
            Step::Settle | Step::Stall | Step::Overflow => true,
        });
        let (stores, ms) = (&self.primaries, self.ms);
        let linked: Vec<_> = (0..stores.len()).filter(|it| Some(*it) != self.late).map(|it| &stores[it]).collect();
        // A new key that is evicted before it is sent may be lost, as a string is.
        let is_shared = |key: &str| run(&stores[0], &format!("EXISTS {key}"), ms) == [":1"];
        match step {
            Step::Write(index) => self.write_all(number, index, at),
            Step::Evict => {
                Link::new(&stores[at], &stores[0], ms).flow(ms);
                let members = |store| BTreeSet::from_iter(run(store, "SMEMBERS wide", ms));
                self.may_miss |= members(&self.alone).difference(&members(&stores[0])).count() >= WIDE;
                // A primary with less data may write to a key that has ended. That makes a new one, which is not sent yet.
                let keys = KEYS.iter().map(|(key, ..)| *key).filter(|key| !self.has_failed_over || is_shared(key));
                self.evict(at, &keys.collect::<Vec<_>>());
            }
            // Without a frontier, a node cannot tell its changes from the rest.
            Step::EvictUnsent if stores[at].settings().frontier() <= self.joined => {}
            Step::EvictUnsent => {
                let keeps = |write: &&str| !write.starts_with("DEL") && !write.starts_with("SET ");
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
            Step::Send | Step::Scan => {
                let (mut link, mut is_all) = (Link::new(&stores[at], &stores[other], ms), false);
                if step == Step::Scan {
                    let (scope, seen) = (Scope::Region(link.from.origin().region()), link.to.seen_table(at_ms(ms)));
                    link.feed = Feed::clone_rest(link.from, scope, link.to.origin(), seen);
                }
                while !is_all {
                    let batch;
                    (batch, is_all) = link.send(at_ms(ms), 64 * 1024);
                    link.deliver(&batch, at_ms(ms), || {});
                    self.delivered.entry([at, other]).or_default().extend(batch);
                }
                link.report(ms);
            }
            Step::Post => {
                let (batch, _) = Link::new(&stores[at], &stores[other], ms).send(at_ms(ms), usize::MAX);
                self.posted.insert([at, other], batch);
            }
            Step::Repeat => {
                let batch = self.delivered.get(&[at, other]).map_or(&[][..], Vec::as_slice);
                Link::new(&stores[at], &stores[other], ms).deliver(batch, at_ms(ms), || {});
            }
            Step::Forget => {
                (self.has_doubt, self.may_miss) = (true, true);
                forget_early(&stores[at], ms);
            }
            Step::FailOver => {
                self.ended.iter_mut().for_each(|ended| _ = ended.by.take_if(|by| *by == at));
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
            Step::Leave => {
                (self.late, self.has_left, self.has_doubt, self.may_miss) = (Some(at), true, true, true);
                self.ended.retain(|ended| ended.was_served);
                self.delivered.retain(|link, _| !link.contains(&at));
                self.set_member(at, false);
            }
            Step::Join => _ = self.join(),
            Step::JoinAndCopy => {
                if let Some(late) = self.join().filter(|_| !self.has_left) {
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
        self.set_member(late, true);
        self.joined = at_ms(self.ms).wall.after(Forgetting::DEFAULT.after);
        self.evicted[late].extend(KEYS.iter().map(|(key, ..)| key).filter(|_| late > 0));
        Some(late)
    }

    fn set_member(&self, at: usize, is_member: bool) {
        let speaker = self.primaries[at].origin();
        let (id, birth) = (speaker.region(), self.primaries[at].matrix().birth(speaker));
        for store in self.primaries.iter().chain(&self.replicas).filter(|store| store.origin().region() != id) {
            store.update_matrix(|matrix| matrix.set_member(id, is_member));
            if self.has_left {
                store.update_matrix(|matrix| matrix.announce(speaker, birth, &Claim::all()));
            }
        }
    }

    /// Returns whether a step can do without the links of a late region.
    fn allows(&self, step: Step, places @ [at, _]: [usize; 2]) -> bool {
        self.late.is_none_or(|late| match step {
            Step::Write(index) => index == 0 || self.has_left,
            Step::Overflow | Step::Leave => false,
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
            self.delivered.entry([from, to]).or_default().extend(batch);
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
        let unknown = self.late.filter(|_| !self.has_left);
        let replica = new_node(Origin::new(primary.region(), Incarnation::UNBORN), self.members, unknown);
        if let Some(removed) = self.late.filter(|late| self.has_left && *late != at) {
            replica.update_matrix(|matrix| matrix.set_member(region(removed as u8 + 1), false));
        }
        replica.follow(primary, Time::ZERO);
        replica
    }

    fn promote(&mut self, at: usize, incarnation: u16) {
        let (heir, birth) = (origin(at as u8 + 1, incarnation), at_ms(self.ms + 1).wall);
        self.delivered.retain(|link, _| !link.contains(&at));
        self.replicas[at].begin_incarnation(heir, birth, birth);
        std::mem::swap(&mut self.primaries[at], &mut self.replicas[at]);
        self.replicas[at] = self.new_replica(at);
        for other in self.primaries.iter().filter(|other| other.origin() != heir) {
            other.update_matrix(|matrix| matrix.announce(heir, birth, &Claim::all()));
        }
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
        if let Some((key, _, value)) = regions.risen_value() {
            return vec![(key, format!("{value} is back in the region that has ended it"))];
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
