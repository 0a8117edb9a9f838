//! Tests lives and expiries of keys in random simulations ("worlds") of three regions, each from one seed.
//!
//! Regions set, delete, expire, evict and discard two keys while links between them come and go, and a region may
//! restart with the data of another. Each SET writes a unique value and each EXPIRE a unique expiry, so the data that a
//! region serves identifies the write. No region ever serves an older life, or an older expiry of the same life, than
//! it served or deleted before. At rest, a key whose latest change is a delete is gone everywhere, and every region
//! that serves a key serves its latest life with the latest expiry. If a region has lost its memory, and with it writes
//! that no other region had, all regions still serve the same.

use std::{collections::BTreeMap, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};
use node_core::store::{
    Claim, EvictionPolicy, Expiry, Feed, FeedItem, Intake, Polled, Record, Scope, SeenTable, State, Store, StoreOptions,
};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

const WORLDS: u64 = 150;
const STEPS: usize = 250;
const REGIONS: usize = 3;
const KEYS: [&[u8]; 2] = [b"{x}p", b"{x}q"];
const TICK: Duration = Duration::from_millis(1);
/// Later than all events in a world.
const FAR_MS: u64 = 2_000_000_000_000;

/// The stamp of a life, and that of its latest expiry change.
type Version = (Stamp, Stamp);

struct Region {
    store: Store,
    incarnation: u16,
    /// The latest version of each key that was served or deleted in this region.
    known: BTreeMap<usize, Version>,
}

#[derive(Default)]
struct Link {
    feed: Option<(Feed, Intake)>,
    is_cut: bool,
}

struct World {
    random: Pcg64Mcg,
    now: Now,
    regions: Vec<Region>,
    links: BTreeMap<(usize, usize), Link>,
    /// The stamp of the life for each value, and the stamp of the change for each expiry.
    lives: BTreeMap<u64, Stamp>,
    ends: BTreeMap<u64, Stamp>,
    /// The latest version of each key, and whether it is a delete.
    latest: BTreeMap<usize, (Version, bool)>,
    count: u64,
    /// A deliberate bug: EXPIRE writes the value again.
    expiry_writes: bool,
    /// Whether regions may lose their memory.
    is_lossy: bool,
}

fn id(region: usize) -> RegionId {
    RegionId::new(region as u8 + 1).unwrap()
}

fn store(region: usize, incarnation: u16, start: Time) -> Store {
    let origin = Origin::new(id(region), Incarnation::new(incarnation));
    let peers = (0..REGIONS).filter(|peer| *peer != region).map(id).collect();
    let store = Store::new(&StoreOptions { origin, start, peers, stripes: 1, log_records: 6, hash_seed: 7 });
    store.settings().set_policy(EvictionPolicy::AllKeysRandom);
    store
}

impl World {
    fn new(seed: u64, expiry_writes: bool) -> Self {
        let now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::from_secs(100) };
        let region = |region| Region { store: store(region, 0, now.wall), incarnation: 0, known: BTreeMap::new() };
        let pairs = (0..REGIONS).flat_map(|from| (0..REGIONS).map(move |to| (from, to)));
        let world = Self {
            random: Pcg64Mcg::seed_from_u64(seed),
            now,
            regions: (0..REGIONS).map(region).collect(),
            links: pairs.filter(|(from, to)| from != to).map(|pair| (pair, Link::default())).collect(),
            lives: BTreeMap::new(),
            ends: BTreeMap::new(),
            latest: BTreeMap::new(),
            count: 0,
            expiry_writes,
            is_lossy: seed.is_multiple_of(2),
        };
        (0..REGIONS).for_each(|region| world.announce(region));
        world
    }

    /// Announces a new incarnation of this region to all regions.
    fn announce(&self, region: usize) {
        let origin = self.regions[region].store.origin();
        for (other, to) in self.regions.iter().enumerate().filter(|(other, _)| *other != region) {
            to.store.update_matrix(|matrix| matrix.announce(origin, self.now.wall, &Claim::all()));
            let theirs = to.store.origin();
            let birth = to.store.matrix().birth(theirs);
            self.regions[region].store.update_matrix(|matrix| matrix.announce(theirs, birth, &Claim::all()));
            assert_ne!(other, region);
        }
    }

    fn step(&mut self) -> Result<(), String> {
        self.now = self.now.after(TICK);
        let (region, key) = (self.random.random_range(0..REGIONS), self.random.random_range(0..KEYS.len()));
        match self.random.random_range(0..100) {
            0..14 => self.set(region, key),
            14..32 => self.expire(region, key),
            32..38 => self.delete(region, key),
            38..42 => _ = self.regions[region].store.lock(0).evict_one(self.now.wall),
            42..50 => self.forget(region, usize::MAX),
            50..52 => self.forget(region, 0),
            52..56 => {
                let link = self.random.random_range(0..self.links.len());
                let link = self.links.values_mut().nth(link).expect("the index is in range");
                *link = Link { feed: None, is_cut: !link.is_cut };
            }
            56..57 if self.is_lossy => self.allow_going_back(region),
            _ => {
                let link = self.random.random_range(0..self.links.len());
                let (from, to) = *self.links.keys().nth(link).expect("the index is in range");
                _ = self.deliver(from, to, 40);
            }
        }
        self.check()
    }

    fn set(&mut self, region: usize, key: usize) {
        self.count += 1;
        let (store, name) = (&self.regions[region].store, KEYS[key]);
        let value = self.count.to_string();
        let stamp = store.lock(0).write(store.address(name), name, value.as_bytes(), None, self.now.wall).unwrap();
        self.lives.insert(self.count, stamp);
        self.note(key, (stamp, stamp), false);
    }

    fn expire(&mut self, region: usize, key: usize) {
        self.count += 1;
        let (store, name) = (&self.regions[region].store, KEYS[key]);
        let (at, ends) = (store.address(name), Some(Expiry::at_unix_ms(FAR_MS + self.count)));
        let mut stripe = store.lock(0);
        let Some(found) = stripe.peek(at, name, self.now.wall) else { return };
        let value = found.value.to_vec();
        if self.expiry_writes {
            let stamp = stripe.write(at, name, &value, ends, self.now.wall).unwrap();
            drop(stripe);
            self.ends.insert(self.count, stamp);
            return;
        }
        assert!(stripe.set_expiry(at, name, ends, self.now.wall).unwrap());
        let stamp = stripe.record(at, name).expect("the record was just changed").stamp;
        drop(stripe);
        self.ends.insert(self.count, stamp);
        let life = self.lives[&number(&value)];
        self.note(key, (life, stamp), false);
    }

    fn delete(&mut self, region: usize, key: usize) {
        let (store, name) = (&self.regions[region].store, KEYS[key]);
        let at = store.address(name);
        let mut stripe = store.lock(0);
        stripe.delete(at, name, self.now.wall).unwrap();
        let stamp = Stamp { time: stripe.issued(), origin: store.origin() };
        drop(stripe);
        self.note(key, (stamp, stamp), true);
        self.regions[region].known.insert(key, (stamp, stamp));
    }

    fn note(&mut self, key: usize, version: Version, is_delete: bool) {
        let latest = self.latest.entry(key).or_insert((version, is_delete));
        if version >= latest.0 {
            *latest = (version, is_delete);
        }
    }

    fn forget(&self, region: usize, budget: usize) {
        let store = &self.regions[region].store;
        store.advance_frontier(self.now);
        store.settings().set_tombstone_budget(budget);
        store.lock(0).collect(100);
        store.settings().set_tombstone_budget(usize::MAX);
    }

    /// Replaces a region by an empty one, which clones the data of another region.
    fn allow_going_back(&mut self, region: usize) {
        let from = (region + 1) % REGIONS;
        let incarnation = self.regions[region].incarnation + 1;
        self.regions[region] =
            Region { store: store(region, incarnation, self.now.wall), incarnation, known: BTreeMap::new() };
        self.announce(region);
        self.links.iter_mut().filter(|((a, b), _)| [*a, *b].contains(&region)).for_each(|(_, link)| link.feed = None);
        let store = &self.regions[region].store;
        let feed = Feed::clone_all(&self.regions[from].store, Scope::Everything, store.origin());
        self.links.insert((from, region), Link { feed: Some((feed, Intake::of_region(None))), is_cut: false });
        while self.deliver(from, region, 10_000) != Some(Polled::Drained) {}
        self.links.insert((from, region), Link::default());
    }

    /// Transfers about this many bytes over a link, unless it is cut.
    fn deliver(&mut self, from: usize, to: usize, bytes: usize) -> Option<Polled> {
        let link = self.links.get_mut(&(from, to)).filter(|link| !link.is_cut)?;
        let [from, to] = [from, to].map(|region| &self.regions[region].store);
        let (feed, intake) = link.feed.get_or_insert_with(|| {
            let seen: SeenTable = to.seen_table(self.now);
            (Feed::resume(from, Scope::Region(from.origin().region()), to.origin(), seen), Intake::of_region(None))
        });
        feed.queue_orphans(from);
        let sender_seen = from.seen_minima(self.now);
        let polled = feed.poll(from, self.now, bytes, |item: &FeedItem<'_>| {
            intake.take(to, item, &sender_seen, self.now).unwrap();
            10
        });
        to.update_matrix(|matrix| matrix.report(from.origin(), &sender_seen));
        Some(polled)
    }

    /// Returns the version of a key that a region serves.
    fn served(&self, region: usize, key: usize) -> Option<Version> {
        let (store, name) = (&self.regions[region].store, KEYS[key]);
        let mut stripe = store.lock(0);
        let found = stripe.peek(store.address(name), name, self.now.wall)?;
        let life = self.lives[&number(found.value)];
        let end = found.expiry.map_or(life, |expiry| self.ends[&(expiry.unix_ms() - FAR_MS)]);
        Some((life, end))
    }

    fn check(&mut self) -> Result<(), String> {
        for region in 0..REGIONS {
            for (key, name) in KEYS.iter().enumerate() {
                let store = &self.regions[region].store;
                let deleted = match store.lock(0).record(store.address(name), name) {
                    Some(Record { stamp, state: State::Tombstone, .. }) => Some((stamp, stamp)),
                    _ => None,
                };
                let Some(version) = deleted.or_else(|| self.served(region, key)) else { continue };
                let known = self.regions[region].known.entry(key).or_insert(version);
                if version < *known {
                    return Err(format!("region {region} serves {version:?} of key {key} after {known:?}"));
                }
                *known = version;
            }
        }
        Ok(())
    }

    /// Restores all links, delivers everything, and compares the regions.
    fn rest(&mut self) -> Result<usize, String> {
        self.links.values_mut().for_each(|link| *link = Link::default());
        let pairs: Vec<_> = self.links.keys().copied().collect();
        for _ in 0..12 {
            self.now = self.now.after(TICK);
            for (from, to) in &pairs {
                while self.deliver(*from, *to, 10_000) == Some(Polled::More) {}
            }
            self.check()?;
        }
        let mut served = 0;
        for key in 0..KEYS.len() {
            let Some((latest, is_delete)) = self.latest.get(&key).copied() else { continue };
            let versions: Vec<_> = (0..REGIONS).filter_map(|region| self.served(region, key)).collect();
            served += versions.len();
            let is_wrong = if self.is_lossy {
                versions.iter().any(|version| *version != versions[0])
            } else {
                versions.iter().any(|version| is_delete || *version != latest)
            };
            if is_wrong {
                return Err(format!("regions serve {versions:?} of key {key}, the latest is {latest:?}"));
            }
        }
        Ok(served)
    }

    fn run(&mut self) -> Result<usize, String> {
        (0..STEPS).try_for_each(|_| self.step())?;
        self.rest()
    }
}

fn number(value: &[u8]) -> u64 {
    std::str::from_utf8(value).unwrap().parse().unwrap()
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn regions_serve_the_latest_life_with_its_latest_expiry_or_nothing() {
    let mut served = 0;
    for seed in 0..WORLDS {
        served += World::new(seed, false).run().unwrap_or_else(|wrong| panic!("world {seed}: {wrong}"));
    }
    assert!(served > WORLDS as usize, "only {served} keys are served at rest");
}

#[test]
fn expiry_that_rewrites_the_value_revives_deleted_keys() {
    let wrong = |seed| World::new(seed, true).run().is_err();
    assert!((0..WORLDS).any(wrong), "no world detects the bug");
}
