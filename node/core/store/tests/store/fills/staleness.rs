//! The promise: delete in one region, and no region serves the old row for longer than its lag plus twice the hold.
//!
//! Writers commit rows to a database and then delete their keys in any region. Readers miss, read a replica of the
//! database that lags, and store the row late. Meanwhile the world cuts and relays links, lets replicas fall
//! behind and promotes them, forgets tombstones early, and evicts values. The oracle judges every read.

use std::collections::BTreeSet;

use clock::{Origin, Stamp};
use node_store::{Computed, Reach, Rule, Sabotage};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use crate::{
    fills::cache::{ALL, Cache, id, ms},
    support::seeds::Seeds,
    world::{
        Broken, World,
        timed::{SKEW_MS, TICK_MS, slot},
    },
};

/// The greatest lag of a replica of the database.
const DATABASE_LAG_MS: u64 = 100;
/// The longest time from GET to SET of a reader without a token. Some readers with tokens take ten times as long.
const PATIENCE_MS: u64 = 200;
const HOLD_MS: u64 = 2 * SKEW_MS + DATABASE_LAG_MS;
const KEYS: usize = 24;
const TICKS: usize = 2_500;
const READS_PER_TICK: usize = 10;
/// Enough for a million reads.
const WORLDS: u64 = 40;

const TOKENS: Setup = Setup { tokens: true, reach: Reach::Values, hold_ms: HOLD_MS, ships: false, sabotage: None };
const SHIPPED: Setup = Setup { ships: true, ..TOKENS };
const PLAIN: Setup = Setup { tokens: false, reach: Reach::Deletes, hold_ms: HOLD_MS + PATIENCE_MS, ..TOKENS };

#[test]
fn readers_with_tokens_get_no_old_row() {
    assert_eq!(old_reads(TOKENS), 0);
}

#[test]
fn shipped_fills_bring_no_old_row() {
    assert_eq!(old_reads(SHIPPED), 0);
}

#[test]
fn plain_readers_get_no_old_row_where_only_deletes_travel() {
    assert_eq!(old_reads(PLAIN), 0);
}

#[test]
fn last_writer_wins_alone_serves_old_rows() {
    shows(PLAIN, &[Setup { reach: Reach::Values, ..PLAIN }]);
}

#[test]
fn each_broken_rule_serves_old_rows() {
    let broken = |sabotage, setup| Setup { sabotage: Some(sabotage), ..setup };
    shows(
        TOKENS,
        &[
            broken(Sabotage::TokensSurvive, TOKENS),
            broken(Sabotage::FillsIgnoreArrivals, TOKENS),
            broken(Sabotage::FillsIgnoreLosers, TOKENS),
            broken(Sabotage::FillsSurviveResets, TOKENS),
            broken(Sabotage::NoReset, TOKENS),
            broken(Sabotage::NoDeleteOfAbsent, TOKENS),
            Setup { hold_ms: 0, ..TOKENS },
            Setup { hold_ms: HOLD_MS - DATABASE_LAG_MS, ..TOKENS },
        ],
    );
    shows(SHIPPED, &[broken(Sabotage::ShipAsOfArrival, SHIPPED)]);
    shows(PLAIN, &[Setup { hold_ms: HOLD_MS, ..PLAIN }]);
}

/// Requires for each broken setup a world that serves old rows with it, and none with the intact one.
fn shows(intact: Setup, broken: &[Setup]) {
    let first = |setup: &Setup| {
        let seed = (1..=WORLDS).find(|seed| Application::run(*setup, *seed).old > 0);
        seed.unwrap_or_else(|| panic!("{setup:?} is not detected"))
    };
    for seed in broken.iter().map(first).collect::<BTreeSet<_>>() {
        assert_eq!(Application::run(intact, seed).old, 0, "world {seed} fails with {intact:?}, too");
    }
}

/// Returns how many reads were older than promised.
fn old_reads(setup: Setup) -> usize {
    let (mut reads, mut hits, mut old) = (0, 0, 0);
    for seed in Seeds::choose("", WORLDS).all() {
        let run = Application::run(setup, seed);
        if run.old > 0 && old == 0 {
            println!(
                "replay: MERIDIAN_TEST_SEED={seed} MERIDIAN_TEST_SEEDS=1 cargo test -p meridian-store \
                 --test store fills"
            );
        }
        (reads, hits, old) = (reads + TICKS * READS_PER_TICK, hits + run.hits, old + run.old);
    }
    println!("{setup:?}: {reads} reads, {hits} hits, {old} older than promised");
    assert!(hits > reads / 2, "a cache that serves nothing is never stale");
    old
}

#[derive(Clone, Copy, Debug)]
struct Setup {
    tokens: bool,
    reach: Reach,
    hold_ms: u64,
    ships: bool,
    sabotage: Option<Sabotage>,
}

/// The clients of the cache, and their database.
struct Application {
    setup: Setup,
    random: Pcg64,
    cache: Cache,
    /// For each key, the times of its commits. A row is the time of its commit.
    database: Vec<Vec<u64>>,
    /// For each key, its deletes.
    deletes: Vec<Vec<Delete>>,
    readers: Vec<Reader>,
    hits: usize,
    old: usize,
}

/// The delete that follows the commit of a row.
struct Delete {
    row: u64,
    ms: u64,
    stamp: Stamp,
}

/// A reader between its miss and its fill.
struct Reader {
    stores_at: u64,
    region: usize,
    key: usize,
    token: Option<Stamp>,
    row: u64,
}

impl Application {
    fn run(setup: Setup, seed: u64) -> Self {
        let (reach, hold, fill_timeout) = (setup.reach, ms(setup.hold_ms), ms(2 * PATIENCE_MS));
        let rule = Rule { reach, hold, fill_timeout, ships_fills: setup.ships, ..Rule::DEFAULT };
        let mut application = Self {
            setup,
            random: Pcg64::seed_from_u64(seed),
            cache: Cache { world: World::timed(seed, setup.sabotage.map(Broken::Rule), rule) },
            database: vec![vec![0]; KEYS],
            deletes: (0..KEYS).map(|_| Vec::new()).collect(),
            readers: Vec::new(),
            hits: 0,
            old: 0,
        };
        (0..TICKS).for_each(|_| application.tick());
        application
    }

    fn tick(&mut self) {
        self.cache.pass(TICK_MS);
        if let Some(failed) = self.cache.world.disturb() {
            self.repeat_lost_deletes(failed);
        }
        let now = self.cache.world.ms();
        if self.random.random_ratio(8, 100) {
            let (region, key) = self.pick();
            self.database[key].push(now);
            self.delete(region, key, now);
        }
        let lags = ALL.map(|region| self.cache.world.lag(id(region)).as_millis() as u64);
        for _ in 0..READS_PER_TICK {
            let (region, key) = self.pick();
            self.read(region, key, lags[region]);
        }
        for Reader { region, key, token, row, .. } in self.readers.extract_if(.., |of| of.stores_at <= now) {
            match token {
                Some(token) => _ = self.cache.fill(region, &key.to_string(), token, row, Computed::default()),
                None => self.cache.set(region, &key.to_string(), row),
            }
        }
    }

    fn pick(&mut self) -> (usize, usize) {
        (self.random.random_range(0..ALL.len()), self.random.random_range(0..KEYS))
    }

    fn delete(&mut self, region: usize, key: usize, row: u64) {
        self.cache.delete(region, &key.to_string());
        let store = self.cache.primary(region);
        let stamp = Stamp { time: store.last_stamp(), origin: store.origin() };
        self.deletes[key].push(Delete { row, ms: self.cache.world.ms(), stamp });
    }

    /// Writers WAIT for the replica, so they repeat the deletes that a failover loses.
    fn repeat_lost_deletes(&mut self, failed: Origin) {
        let region = usize::from(failed.region().number() - 1);
        let kept = self.cache.primary(region).lock(0).seen().at(slot(), failed);
        for key in 0..KEYS {
            let lost = self.deletes[key].extract_if(.., |of| of.stamp.origin == failed && of.stamp.time > kept);
            if let Some(row) = lost.map(|delete| delete.row).max() {
                self.delete(region, key, row);
            }
        }
    }

    fn read(&mut self, region: usize, key: usize, lag_ms: u64) {
        let (now, name) = (self.cache.world.ms(), key.to_string());
        let (found, token) = if self.setup.tokens {
            let (_, found, token) = self.cache.look_up(region, &name, 0.0);
            (found, token)
        } else {
            (self.cache.get(region, &name), None)
        };
        if let Some(row) = found {
            let promised_ms = lag_ms + 2 * self.setup.hold_ms.max(HOLD_MS);
            self.hits += 1;
            self.old += usize::from(self.deletes[key].iter().any(|of| of.row > row && now - of.ms > promised_ms));
        } else if token.is_some() || !self.setup.tokens {
            let as_of = now - self.random.random_range(0..=DATABASE_LAG_MS);
            let row = *self.database[key].iter().rfind(|commit| **commit <= as_of).expect("each key has a first row");
            let slowness = if token.is_some() && self.random.random_ratio(1, 10) { 10 } else { 1 };
            let stores_at = now + slowness * self.random.random_range(0..=PATIENCE_MS);
            self.readers.push(Reader { stores_at, region, key, token, row });
        }
    }
}
