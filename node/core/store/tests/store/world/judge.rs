//! The checks after every step, and those for a restored world at rest.

use std::collections::BTreeMap;

use clock::Stamp;
use node_protocol::slot::Slot;
use node_store::{Expiry, limits::LACK_RETRY};
use rand::RngExt;

use super::{KEYS, Link, ROUND, ROUNDS_MAX, World, lives::held_life};
use crate::support::held;

impl World {
    /// Restores all links, and continues until nothing changes any more.
    pub(super) fn settle(&mut self) -> Result<(), String> {
        for _ in 0..self.regions.len() {
            let Some(id) = self.region_with_future_stamps() else { break };
            self.restamp(id);
        }
        self.note("everything is restored".to_owned());
        let anew = self.random.random_ratio(1, 2);
        // A region that may evict nothing only catches up once it has room.
        self.regions.values().for_each(|region| region.config.limit(&region.store, 0));
        for link in self.links.values_mut().filter(|link| anew || !link.up || link.intake.is_behind()) {
            *link = Link::new(true);
        }
        let (mut before, mut quiet) = (Vec::new(), 0);
        for _ in 0..ROUNDS_MAX {
            // A remainder may have to ask several regions, one after the other.
            let is_asking = quiet >= 3 && self.collections.is_some();
            self.wall = self.wall.after(if is_asking { LACK_RETRY } else { ROUND });
            let mut drained = true;
            for (from, to) in self.pairs() {
                if self.links[&(from, to)].feed.is_none() {
                    self.connect(from, to);
                }
                let feed = self.links.get_mut(&(from, to)).and_then(|link| link.feed.as_mut()).expect("connected");
                feed.queue_orphans(&self.regions[&from].store);
                drained &= self.poll(from, to, 100_000);
                self.deliver(from, to, usize::MAX);
                self.check_always()?;
            }
            let state: Vec<_> =
                self.regions.values().map(|region| KEYS.map(|name| held(&region.store, name))).collect();
            quiet = if drained && state == before { quiet + 1 } else { 0 };
            before = state;
            if self.forgets_incarnations {
                (1..=self.regions.len() as u8).for_each(|id| self.collect(id));
            }
            if quiet >= if self.collections.is_some() { 7 } else { 3 } && self.check_incarnations().is_ok() {
                return Ok(());
            }
        }
        self.check_incarnations()?;
        Err("the restored world does not come to rest".to_owned())
    }

    pub(super) fn check_always(&mut self) -> Result<(), String> {
        if let Some(wrong) = self.wrong.take() {
            return Err(wrong);
        }
        if self.collections.is_some() {
            return self.check_members();
        }
        if self.counters.is_some() {
            return self.check_sums();
        }
        for (id, region) in &mut self.regions {
            for (key, name) in KEYS.iter().enumerate() {
                let Some((stamp, ..)) = held_life(self.lives.as_ref(), &region.store, name) else { continue };
                let known = region.known.entry(key).or_insert(stamp);
                if stamp < *known {
                    return Err(format!("key {key}: region {id} serves {stamp} after {known}"));
                }
                *known = stamp;
                let slot = Slot::of(name);
                let stripe = region.store.lock(region.store.stripe_of(slot));
                let own = region.store.origin();
                let claims = |at: &Stamp| at.origin == own || stripe.seen().at(slot, at.origin) >= at.time;
                let newer = self.writes.iter().filter(|(written, at)| *written == key && *at > stamp);
                if let Some((_, missed)) = newer.clone().find(|(_, at)| claims(at)) {
                    return Err(format!("key {key}: region {id} serves {stamp} and claims to have seen {missed}"));
                }
            }
        }
        self.check_lives()
    }

    pub(super) fn check_at_rest(&self) -> Result<Summary, String> {
        if self.collections.is_some() {
            return self.check_members_at_rest();
        }
        if self.counters.is_some() {
            return self.check_sums_at_rest();
        }
        let pristine = self.is_pristine();
        let (lossy, restamped, incarnations) = (self.lossy, self.restamped, self.incarnations);
        let mut summary = Summary { pristine, lossy, restamped, incarnations, ..Summary::default() };
        let now_ms = self.wall.unix_ms();
        for (key, name) in KEYS.iter().enumerate() {
            let served = |(stamp, value, expiry): &(Stamp, Vec<u8>, Option<Expiry>)| {
                (!expiry.is_some_and(|expiry| expiry.has_passed(now_ms))).then(|| (*stamp, (value.clone(), *expiry)))
            };
            let copies: BTreeMap<u8, _> = self
                .regions
                .iter()
                .map(|(id, region)| {
                    (*id, held_life(self.lives.as_ref(), &region.store, name).as_ref().and_then(served))
                })
                .collect();
            let best = self.regions.values().filter_map(|region| region.known.get(&key)).max();
            let winner = self.winners.get(&key).and_then(|(stamp, value)| {
                let (value, expiry) = value.clone()?;
                served(&(*stamp, value, expiry))
            });
            let mut alive = copies.iter().filter_map(|(id, copy)| Some((id, copy.as_ref()?)));
            if let Some((id, copy)) = alive.clone().find(|(_, copy)| Some(&copy.0) < best) {
                return Err(format!("key {key}: region {id} serves {}, but {best:?} was known", copy.0));
            }
            if let Some((_, first)) = alive.next()
                && alive.any(|(_, copy)| copy != first)
            {
                return Err(format!("key {key}: regions hold different values {copies:?}"));
            }
            for (id, copy) in &copies {
                if !self.lossy && copy.is_some() && *copy != winner || pristine && *copy != winner {
                    return Err(format!("key {key}: region {id} holds {copy:?}, the winner is {winner:?}"));
                }
            }
            summary.winners += copies.len() * usize::from(winner.is_some());
            summary.misses += usize::from(winner.is_some()) * copies.values().filter(|copy| copy.is_none()).count();
        }
        Ok(summary)
    }
}

/// The result of a world.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Summary {
    /// Whether nothing was lost, dropped or discarded early.
    pub(crate) pristine: bool,
    /// Whether a region continued with less data than it had.
    pub(crate) lossy: bool,
    /// The number of records with future stamps that were restamped.
    pub(crate) restamped: usize,
    /// The number of incarnations that were started.
    pub(crate) incarnations: usize,
    /// The number of values that all regions together would have in the best case.
    pub(crate) winners: usize,
    /// The number of these values that are missing.
    pub(crate) misses: usize,
}
