//! What the regions of a history have to serve, after each step and in the end.

use std::collections::BTreeSet;

use super::{
    Regions,
    history::Step,
    keys::{KEYS, LOOSE, Value, WIDE, served, values},
};
use crate::support::nodes::{WATCHED, run, settle_and_ask};

/// A value that a client's write has ended.
pub(super) struct Ended {
    pub(super) value: Value,
    /// The region of that client, unless its primary has failed since.
    pub(super) by: Option<usize>,
    /// Whether that region served the value. Beside a removed region, a write ends only what has arrived.
    pub(super) was_served: bool,
}

impl Regions {
    /// Returns a key of which the first region does not serve the members that it always has on one server.
    pub(super) fn missing_key(&self) -> Option<&'static str> {
        let count = |line| run(&self.primaries[0], line, self.ms)[0][1..].parse::<usize>().unwrap();
        let least = [("large", "HEXISTS large padding", 1), ("wide", "SCARD wide", WIDE - 1)];
        least.into_iter().find(|(_, line, least)| !self.may_miss && count(line) < *least).map(|(key, ..)| key)
    }

    /// Returns a value that a region serves although one of its clients has ended it.
    pub(super) fn risen_value(&self) -> Option<Value> {
        let served: Vec<_> = self.primaries.iter().map(|store| values(store, self.ms)).collect();
        self.ended.iter().find(|it| it.by.is_some_and(|by| served[by].contains(&it.value))).map(|it| it.value)
    }

    /// Lets all links work. Returns the keys that some node serves wrongly then, each with what is served.
    pub(super) fn wrong_keys(mut self) -> Vec<(&'static str, String)> {
        WATCHED.iter().for_each(|_| println!("the end"));
        self.deliver(|_| true);
        self.take(0, Step::Join, [0; 2]);
        self.ms = settle_and_ask(&Vec::from_iter(&self.primaries), self.ms);
        (0..self.primaries.len()).for_each(|at| self.copy(at));
        let left: BTreeSet<_> = self.primaries.iter().flat_map(|store| values(store, self.ms)).collect();
        let judge = |(key, read, _): (&'static str, &str, _)| {
            let expected = served(&self.alone, key, read, self.ms);
            let nodes = self.primaries.iter().chain(&self.replicas);
            let all: Vec<_> = nodes.map(|store| served(store, key, read, self.ms)).collect();
            let mut judged = all.iter().zip(self.evicted.iter().cycle());
            let is_right = if self.has_doubt || LOOSE.contains(&key) {
                let kinds = BTreeSet::from_iter(all.iter().filter(|served| !served.is_empty()));
                kinds.len() <= 1 && self.ended.iter().all(|it| it.value.0 != key || !left.contains(&it.value))
            } else {
                judged.all(|(served, evicted)| *served == expected || evicted.contains(key) && served.is_empty())
            };
            (!is_right).then(|| (key, format!("{all:?} for {expected:?}")))
        };
        KEYS.into_iter().filter_map(judge).collect()
    }
}
