//! Simulates a few regions with all their faults, in one thread and from one seed.
//!
//! In a simulation, called a world, every region is a real [`Store`], and every ordered pair of regions has a link: a
//! [`Feed`] at one end, an [`Intake`] at the other, and a short queue between them. A world takes random steps: writes,
//! deletes, flushes, expiry, eviction, discarding at the frontier and before it, cuts, transfers from a third region, a
//! region that loses everything, and a failover to a copy that lags. In some worlds the clock of one region at a time
//! is an hour ahead, so that its links hold until the clock is corrected and the region is restamped. At the end the
//! links are restored, and the data of the regions is checked. In some worlds expiries change (see `lives`). In others
//! keys hold collections or counters (see `collections` and `counters`), or time passes in ticks, and tests bring their
//! own clients and checks (see `timed`).
//!
//! Checks after every step:
//! - A region never serves a value that is older than one that it had before.
//! - `seen` covers only data that is there: no region serves a value that is older than a write that it claims to have
//!   seen.
//!
//! Checks at rest:
//! - All regions with a value of a key have the same one.
//! - No region serves a value that is older than the newest that any region knew.
//! - If no region lost data, a key has the value of its latest write or none, and none if the latest write is a delete.
//! - If also nothing was dropped or discarded early, every region has the latest value of every key.

mod collections;
mod counters;
mod deeds;
mod incarnations;
mod judge;
mod links;
mod lives;
pub(crate) mod timed;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::LazyLock,
    time::Duration,
};

use clock::{Now, Offset, Origin, Stamp, Time};
use node_store::{
    Asker, EvictionPolicy, Expiry, Feed, FeedItem, Flush, Forgetting, Forgotten, Intake, Rule, Sabotage, Seen, Store,
    StoreOptions, Stripe,
};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

pub(crate) use self::judge::Summary;
use self::{
    collections::History,
    counters::Sums,
    lives::{Lives, Version},
};
use crate::support::{COLLIDING, HASH_SEED, START_MS, origin, parcel::Parcel, region};

/// Three keys of one slot, two of which collide, and two of another slot in the other half of the key space.
static KEYS: LazyLock<[&[u8]; 5]> = LazyLock::new(|| [&COLLIDING[0], &COLLIDING[1], b"{a}r", b"{c}p", b"{c}q"]);
const STEPS: usize = 120;
/// The number of steps in a world in which expiries change, or keys hold collections.
const STEPS_OF_LIVES: usize = 250;
/// The number of steps in a world in which regions often start new incarnations.
const STEPS_OF_INCARNATIONS: usize = 400;
/// The settings for forgetting ended incarnations in such a world: as early as possible.
const FORGETTING: Forgetting = Forgetting {
    after: Duration::ZERO,
    incarnations_max: 1,
    incarnations_kept: 0,
    incarnations_bound: 128,
    waits_for_round: true,
};
/// The number of parcels in a link above which the sender does not poll its feed.
const WINDOW: usize = 12;
/// The maximum number of rounds until a restored world is at rest.
const ROUNDS_MAX: usize = 60;
/// The time between two rounds of a restored world. It is longer than the difference between any two clocks.
const ROUND: Duration = Duration::from_millis(200);
/// How far a wrong clock is ahead. `MAX_DRIFT` is how far a stamp may be ahead.
const WRONG: Duration = Duration::from_secs(3_600);
const MAX_DRIFT: Duration = Duration::from_millis(500);
const HORIZON: Duration = node_store::limits::RESTAMP_HORIZON;

/// A rule that a world breaks on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// A rule of the store.
    Rule(Sabotage),
    /// A region that lost data continues under its old origin.
    SameOrigin,
    /// Ended incarnations are forgotten without a round.
    NoRound,
    /// A change of an expiry writes the value again.
    ExpiryWrites,
}

/// The severity of the faults in a world. Calm worlds get the strictest checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Weather {
    /// Cuts, but no eviction, early discarding or loss.
    Calm,
    /// Also evictions and early discarding.
    Rough,
    /// Also regions that lose data.
    Storm,
}

type Value = (Vec<u8>, Option<Expiry>);

/// A simulation of a few regions.
pub(crate) struct World {
    random: Pcg64Mcg,
    broken: Option<Broken>,
    wall: Time,
    regions: BTreeMap<u8, Region>,
    links: BTreeMap<(u8, u8), Link>,
    /// The key and stamp of every write.
    writes: Vec<(usize, Stamp)>,
    /// The value of each write, in a world with wrong clocks. Restamping may make another write the latest.
    written: BTreeMap<(usize, Stamp), Option<Value>>,
    /// The latest write of each key, and its value.
    winners: BTreeMap<usize, (Stamp, Option<Value>)>,
    /// The severity of the faults.
    weather: Weather,
    /// Whether a region continued with less data than it had.
    lossy: bool,
    /// Whether a region was made to forget early, or may have had to.
    forgets_early: bool,
    /// Whether clocks may be wrong. Nothing expires then, since a clock that is ahead expires values that others still
    /// have.
    drifts: bool,
    /// Whether ended incarnations are forgotten as early as the rule allows, and their numbers reused soon.
    forgets_incarnations: bool,
    /// Whether traces keep their times. In a long cut they do not.
    has_timed_traces: bool,
    /// The values and expiries so far, in a world in which expiries change.
    lives: Option<Lives>,
    /// The writes so far, in a world whose keys hold collections.
    collections: Option<History>,
    /// The same, if they hold counters.
    counters: Option<Sums>,
    /// The rule of all keys, in a timed world.
    rule: Option<Rule>,
    /// The region whose clock is wrong.
    ahead: Option<u8>,
    /// An error that restamping caused.
    wrong: Option<String>,
    /// The number of restamped records.
    restamped: usize,
    value: u64,
    /// The total number of incarnations that were started.
    incarnations: usize,
    /// The events so far, newest last.
    pub(crate) trace: Vec<String>,
}

struct Region {
    store: Store,
    birth: Time,
    offset: Offset,
    incarnations: u16,
    config: Config,
    /// The greatest stamp that this region ever had, by key.
    known: BTreeMap<usize, Stamp>,
    /// The latest life and expiry that this region served or deleted, by key.
    versions: BTreeMap<usize, Version>,
    copy: Option<Copy>,
    /// The number of values and tombstones that this region's former stores evicted or discarded early.
    dropped_before: u64,
}

#[derive(Clone)]
struct Config {
    stripes: usize,
    log_records: usize,
    policy: EvictionPolicy,
    max_memory: usize,
    budget: usize,
}

impl Config {
    /// Limits the memory of a node. Its tombstones get at most half of that, however little it is.
    fn limit(&self, store: &Store, max_memory: usize) {
        store.settings().set_tombstone_budget(self.budget.min(max_memory.wrapping_sub(1) / 2));
        store.settings().set_max_memory(max_memory);
    }
}

/// A replica that only follows when a step says so.
struct Copy {
    store: Store,
    feed: Feed,
    intake: Intake,
}

struct Link {
    up: bool,
    feed: Option<Feed>,
    queue: VecDeque<Sent>,
    intake: Intake,
    /// Asks the sender for the collections that the receiver lacks.
    asker: Asker,
    /// What the sender had seen, according to the latest header.
    seen: Seen,
    /// Everything about single keys that was sent on this connection, in a timed world.
    sent: Vec<Parcel>,
}

impl Link {
    fn new(up: bool) -> Self {
        let intake = Intake::of_region(None);
        Self {
            up,
            feed: None,
            queue: VecDeque::new(),
            intake,
            asker: Asker::new(Time::ZERO),
            seen: Seen::new(),
            sent: Vec::new(),
        }
    }
}

enum Sent {
    /// When the following items arrive, in milliseconds since the Unix epoch, and what their sender had seen. In worlds
    /// without headers, items arrive at once and receivers know nothing of the sender.
    Header(u64, Seen),
    Item(Parcel),
    Report(Origin, Seen),
}

impl Parcel {
    /// Returns whether the link has to hold before this parcel.
    fn is_too_far_ahead(&self, now: Now) -> bool {
        let latest_of = |seen: &Seen| seen.iter().map(|(_, time)| time).max().unwrap_or(Time::ZERO);
        let latest = match self.item() {
            FeedItem::Flush { flush: Flush { stamp, .. }, .. }
            | FeedItem::Bid { stamp, .. }
            | FeedItem::Lack { stamp, .. }
            | FeedItem::Eviction { stamp, .. } => stamp.time,
            FeedItem::SlotEnd { floor, seen, .. } => latest_of(&seen).max(floor.unwrap_or(Stamp::ZERO).time),
            FeedItem::SlotSeen { seen, .. }
            | FeedItem::SlotForgotten { forgotten: Forgotten { latest: seen, .. }, .. } => latest_of(&seen),
            FeedItem::Watermark { time, .. } => time,
            item => item.stamp().map_or(Time::ZERO, |stamp| stamp.time),
        };
        clock::too_far_ahead(latest, now.wall, MAX_DRIFT)
    }
}

impl World {
    /// Returns the world of a seed.
    pub(crate) fn new(seed: u64, broken: Option<Broken>) -> Self {
        Self::of(seed, broken, false)
    }

    /// Returns the world of a seed, in which regions often start new incarnations.
    pub(crate) fn that_restarts(seed: u64, broken: Option<Broken>) -> Self {
        let mut world = Self::of(seed, broken, false);
        world.forgets_incarnations = true;
        world.weather = Weather::Storm;
        world.regions.values().for_each(|region| world.forget_early_incarnations(&region.store));
        world
    }

    /// Returns the world of a seed, in which clocks may be wrong.
    pub(crate) fn that_drifts(seed: u64, broken: Option<Broken>) -> Self {
        Self::of(seed, broken, true)
    }

    /// Returns the world of a seed, in which expiries change.
    pub(crate) fn with_expiries(seed: u64, broken: Option<Broken>) -> Self {
        Self { lives: Some(Lives::default()), ..Self::of(seed, broken, false) }
    }

    /// Returns the world of a seed, whose keys hold collections.
    pub(crate) fn with_collections(seed: u64, broken: Option<Broken>) -> Self {
        Self { collections: Some(History::default()), ..Self::of(seed, broken, false) }
    }

    /// Returns the world of a seed, whose keys hold counters.
    pub(crate) fn with_counters(seed: u64, broken: Option<Broken>) -> Self {
        Self { counters: Some(Sums::default()), ..Self::of(seed, broken, false) }
    }

    const fn has_members(&self) -> bool {
        self.collections.is_some() || self.counters.is_some()
    }

    fn of(seed: u64, broken: Option<Broken>, drifts: bool) -> Self {
        let mut world = Self { drifts, ..Self::empty(seed, broken) };
        let random = &mut world.random;
        let count = if random.random_ratio(1, 2) { 3 } else { random.random_range(2..=4) };
        let skewed = random.random_ratio(1, 2);
        world.weather = [Weather::Calm, Weather::Rough, Weather::Storm, Weather::Storm][random.random_range(0..4)];
        for id in 1..=count {
            let config = world.config();
            let offset_ns = if skewed { world.random.random_range(-50_000_000..50_000_000) } else { 0 };
            world.add_region(id, count, config, Offset::from_nanos(offset_ns));
        }
        world
    }

    fn empty(seed: u64, broken: Option<Broken>) -> Self {
        Self {
            random: Pcg64Mcg::seed_from_u64(seed),
            broken,
            wall: Time::from_unix_ms(START_MS).after(Duration::from_secs(1)),
            regions: BTreeMap::new(),
            links: BTreeMap::new(),
            writes: Vec::new(),
            written: BTreeMap::new(),
            winners: BTreeMap::new(),
            weather: Weather::Calm,
            lossy: false,
            forgets_early: false,
            drifts: false,
            forgets_incarnations: false,
            has_timed_traces: seed % 2 == 1,
            lives: None,
            collections: None,
            counters: None,
            rule: None,
            ahead: None,
            wrong: None,
            restamped: 0,
            value: 0,
            incarnations: 0,
            trace: Vec::new(),
        }
    }

    /// Adds one of `count` regions, and its links to the others.
    fn add_region(&mut self, id: u8, count: u8, config: Config, offset: Offset) {
        let (birth, peers) = (Time::from_unix_ms(START_MS), (1..=count).filter(|peer| *peer != id));
        self.links.extend(peers.clone().map(|peer| ((id, peer), Link::new(true))));
        self.forgets_early |= config.max_memory > 0 || config.budget < 1 << 20;
        let region = Region {
            store: self.store(origin(id, 0), birth, &config, peers),
            birth,
            offset,
            incarnations: 0,
            config,
            known: BTreeMap::new(),
            versions: BTreeMap::new(),
            copy: None,
            dropped_before: 0,
        };
        self.regions.insert(id, region);
    }

    /// Runs the world, restores the links, and checks the result.
    ///
    /// # Errors
    /// The first failed check, and the events.
    pub(crate) fn run(mut self) -> Result<Summary, (String, Vec<String>)> {
        let steps = if self.lives.is_some() || self.has_members() { STEPS_OF_LIVES } else { STEPS };
        for _ in 0..if self.forgets_incarnations { STEPS_OF_INCARNATIONS } else { steps } {
            if self.forgets_incarnations {
                self.step_of_incarnations();
            }
            self.step();
            if let Err(wrong) = self.check_always() {
                return Err((wrong, self.trace));
            }
        }
        match self.settle().and_then(|()| self.check_at_rest()) {
            Ok(summary) => Ok(summary),
            Err(wrong) => Err((wrong, self.trace)),
        }
    }

    fn config(&mut self) -> Config {
        let (random, calm) = (&mut self.random, self.weather == Weather::Calm);
        let stripes = 1 << random.random_range(0..=2);
        let policy = EvictionPolicy::NAMES[random.random_range(0..8)].0;
        Config {
            stripes,
            log_records: stripes * random.random_range(3..=8),
            policy: if random.random_ratio(1, 2) { EvictionPolicy::AllKeysRandom } else { policy },
            max_memory: if !calm && random.random_ratio(1, 6) { random.random_range(60..400) } else { 0 },
            budget: if !calm && random.random_ratio(1, 5) { random.random_range(0..200) } else { 1 << 20 },
        }
    }

    fn store(&self, origin: Origin, start: Time, config: &Config, peers: impl Iterator<Item = u8>) -> Store {
        let store = Store::new(&StoreOptions {
            origin,
            start,
            peers: peers.map(region).collect(),
            stripes: config.stripes,
            log_records: config.log_records,
            hash_seed: HASH_SEED,
        });
        store.settings().set_policy(config.policy);
        config.limit(&store, config.max_memory);
        if let Some(rule) = &self.rule {
            store.set_owned(timed::slots(), 0);
            timed::set_rule(&store, rule.clone());
        }
        if let Some(Broken::Rule(rule)) = self.broken {
            store.settings().sabotage(rule);
        }
        if !self.has_timed_traces {
            store.settings().sabotage(Sabotage::UntimedTraces);
        }
        if self.forgets_incarnations {
            self.forget_early_incarnations(&store);
        }
        store
    }

    fn pairs(&self) -> Vec<(u8, u8)> {
        let ids: Vec<u8> = self.regions.keys().copied().collect();
        ids.iter().flat_map(|from| ids.iter().map(|to| (*from, *to))).filter(|(from, to)| from != to).collect()
    }

    fn region_mut(&mut self, id: u8) -> &mut Region {
        self.regions.get_mut(&id).expect("regions are never removed")
    }

    pub(crate) fn now(&self, id: u8) -> Now {
        let wall = self.wall.shifted(self.regions[&id].offset);
        let wall = if self.ahead == Some(id) { wall.after(WRONG) } else { wall };
        Now { wall, monotonic: wall.unix() }
    }

    fn pick(&mut self) -> u8 {
        self.random.random_range(1..=self.regions.len() as u8)
    }

    fn pick_other(&mut self, id: u8) -> u8 {
        (id + self.random.random_range(1..self.regions.len() as u8) - 1) % self.regions.len() as u8 + 1
    }

    fn note(&mut self, what: String) {
        self.trace.push(what);
    }

    fn step(&mut self) {
        if self.random.random_ratio(2, 3) {
            let ticks = if self.random.random_ratio(1, 3) { 1 << 24 } else { 1 << 4 };
            self.wall = Time::from_ntp64(self.wall.ntp64() + self.random.random_range(0..=ticks));
        }
        let (id, key) = (self.pick(), self.random.random_range(0..KEYS.len()));
        if self.drifts && self.random.random_ratio(1, 25) {
            match self.region_with_future_stamps() {
                None => {
                    self.ahead = Some(id);
                    self.note(format!("{id}'s clock is wrong"));
                }
                Some(id) => self.restamp(id),
            }
        }
        if self.lives.is_some() && self.random.random_ratio(1, 3) {
            return self.change_expiry(id, key);
        }
        match self.random.random_range(0..1_000) {
            0..200 => self.write(id, key),
            200..280 if self.has_members() => self.write(id, key),
            200..300 => self.delete(id, key),
            300..410 if self.weather == Weather::Calm => self.write(id, key),
            520..524 | 546..556 if self.weather != Weather::Storm => self.delete(id, key),
            300..370 => self.evict(id, key),
            370..410 => {
                let items = self.random.random_range(1..4);
                self.forget_early(id, items);
            }
            410..470 => self.collect(id),
            470..510 => self.toggle_link(),
            510..520 => self.resume_from_third(id),
            520..536 if !self.may_restart(id) => self.write(id, key),
            520..524 => self.lose_everything(id),
            524..536 => self.make_copy(id),
            536..546 => self.copy_follows(id),
            546..556 => self.fail_over(id),
            556..562 => self.flush(id),
            562..590 => self.expire(id),
            _ => {
                for _ in 0..3 {
                    let pairs = self.pairs();
                    let (from, to) = pairs[self.random.random_range(0..pairs.len())];
                    let (bytes, items) = (self.random.random_range(1..300), self.random.random_range(1..8));
                    self.poll(from, to, bytes);
                    self.deliver(from, to, items);
                }
            }
        }
    }
}

/// Tells two regions of each other, as in a handshake.
fn introduce(a: &Region, b: &Region) {
    a.store.update_matrix(|matrix| matrix.announce(b.store.origin(), b.birth, &b.store.claim()));
    b.store.update_matrix(|matrix| matrix.announce(a.store.origin(), a.birth, &a.store.claim()));
}

fn each_stripe(store: &Store, mut act: impl FnMut(&mut Stripe)) {
    (0..store.stripes()).for_each(|index| act(&mut store.lock(index)));
}

/// Returns how many values and tombstones a store has evicted or discarded early.
fn dropped(store: &Store) -> u64 {
    let counters = store.counters();
    counters.evicted + counters.forgotten_early
}
