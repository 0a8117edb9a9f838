//! What clients and operators do in a timed [`World`]. Regions are numbered from 0 here, to index arrays.

use std::time::Duration;

use clock::{Now, Stamp, Time};
use node_store::{Address, Asking, Computed, Freshness, Rule, Store, Stripe};

use crate::world::{World, timed::TAG};

/// The regions.
pub(crate) const ALL: [usize; 3] = [0, 1, 2];

pub(crate) struct Cache {
    pub(crate) world: World,
}

impl Cache {
    /// Starts regions in which all keys have this rule.
    pub(crate) fn new(rule: Rule) -> Self {
        Self { world: World::timed(0, None, rule) }
    }

    pub(crate) fn now(&self, index: usize) -> Now {
        self.world.now(id(index))
    }

    pub(crate) fn primary(&self, index: usize) -> &Store {
        self.world.primary(id(index))
    }

    pub(crate) fn pass(&mut self, ms: u64) {
        self.world.pass(ms);
    }

    pub(crate) fn cut(&mut self, from: usize, to: usize, is_cut: bool) {
        self.world.cut(id(from), id(to), is_cut);
    }

    pub(crate) fn fail_over(&mut self, index: usize) {
        self.world.promote(id(index));
    }

    /// Acts on a key as a command does.
    pub(crate) fn on<T>(&self, index: usize, key: &str, act: impl FnOnce(&mut Stripe, Address, &[u8], Time) -> T) -> T {
        let (store, key) = (self.primary(index), [key.as_bytes(), TAG].concat());
        act(&mut store.lock(0), store.address(&key), &key, self.now(index).wall)
    }

    pub(crate) fn get(&self, index: usize, key: &str) -> Option<u64> {
        self.on(index, key, |stripe, at, key, now| stripe.read(at, key, now).map(|found| row(found.value)))
    }

    pub(crate) fn get_all(&self, key: &str) -> [Option<u64>; 3] {
        ALL.map(|index| self.get(index, key))
    }

    pub(crate) fn set(&self, index: usize, key: &str, row: u64) {
        self.on(index, key, |stripe, at, key, now| stripe.write(at, key, &row.to_le_bytes(), None, now)).unwrap();
    }

    pub(crate) fn delete(&self, index: usize, key: &str) {
        self.on(index, key, |stripe, at, key, now| stripe.delete(at, key, now)).unwrap();
    }

    pub(crate) fn look_up(&self, index: usize, key: &str, lead: f64) -> (Freshness, Option<u64>, Option<Stamp>) {
        self.on(index, key, |stripe, at, key, now| {
            let found = stripe.look_up(at, key, Asking { timeout: None, lead }, now);
            (found.freshness, found.value.map(row), found.token)
        })
    }

    #[track_caller]
    pub(crate) fn token(&self, index: usize, key: &str) -> Stamp {
        self.look_up(index, key, 0.0).2.expect("the reader is the filler")
    }

    pub(crate) fn fill(&self, index: usize, key: &str, token: Stamp, row: u64, terms: Computed<'_>) -> bool {
        let computed = Computed { value: Some(&row.to_le_bytes()), ..terms };
        self.on(index, key, |stripe, at, key, now| stripe.fill(at, key, token, computed, now)).unwrap()
    }

    /// Misses and fills a key without an expiry.
    #[track_caller]
    pub(crate) fn read_through(&self, index: usize, key: &str, row: u64) {
        assert!(self.fill(index, key, self.token(index, key), row, Computed::default()));
    }
}

/// Returns the id of a region in the world.
pub(crate) const fn id(index: usize) -> u8 {
    index as u8 + 1
}

pub(crate) const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn row(value: &[u8]) -> u64 {
    u64::from_le_bytes(value.try_into().expect("a row is a number"))
}
