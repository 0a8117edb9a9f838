//! Changes to one region by clients, operators and time.

use clock::{Stamp, Time};
use node_protocol::slot::Slot;
use node_store::{Expiry, Sabotage};
use rand::RngExt;

use super::{Broken, KEYS, Value, World, each_stripe};
use crate::support::held;

impl World {
    pub(super) fn write(&mut self, id: u8, key: usize) {
        if self.collections.is_some() {
            return self.write_members(id, key);
        }
        if self.counters.is_some() {
            return self.write_number(id, key);
        }
        let (now, name) = (self.now(id), KEYS[key]);
        self.value += 1;
        let mut value = self.value.to_string().into_bytes();
        // Where expiries change, each value identifies its write.
        let is_plain = self.lives.is_some();
        if self.random.random_ratio(1, 10) {
            value.resize(self.random.random_range(if is_plain { value.len() } else { 0 }..5_000), b'.');
        }
        let expires = !self.drifts && !is_plain && self.random.random_ratio(1, 6);
        let expiry = expires.then(|| self.random.random_range(1..300));
        let expiry = expiry.map(|ms| Expiry::at_unix_ms(now.unix_ms() + ms));
        let how = self.random.random_range(if is_plain { 2 } else { 0 }..8);
        let store = &self.regions[&id].store;
        if store.make_room(now.wall).is_err() {
            return;
        }
        let at = store.address(name);
        let mut stripe = store.lock(store.stripe_of(at.slot));
        let done = match how {
            // Writes the same value with another expiry. `lives` has changes within a life.
            0 => {
                let found = stripe.peek(at, name, now.wall).map(|found| found.value.to_vec());
                found.is_some_and(|value| stripe.write(at, name, &value, expiry, now.wall).is_ok())
            }
            1 => stripe.overwrite(at, name, value.len() % 9, &value, now.wall).is_ok(),
            _ => stripe.write(at, name, &value, expiry, now.wall).is_ok(),
        };
        drop(stripe);
        if !done {
            return;
        }
        let (stamp, value, expiry) = held(&self.regions[&id].store, name).expect("the value was just written");
        self.note(format!("{id} writes {key} {stamp} expiry {expiry:?}"));
        self.lives.iter_mut().for_each(|lives| _ = lives.values.insert(value.clone(), stamp));
        self.wrote(id, key, stamp, Some((value, expiry)));
    }

    pub(super) fn delete(&mut self, id: u8, key: usize) {
        let (now, name) = (self.now(id), KEYS[key]);
        let store = &self.regions[&id].store;
        let at = store.address(name);
        let mut stripe = store.lock(store.stripe_of(at.slot));
        let existed = stripe.delete(at, name, now.wall).expect("the heap has room");
        let silent = !existed && self.broken == Some(Broken::Rule(Sabotage::NoDeleteOfAbsent));
        // The client's assumption if the store issued no stamp, otherwise the stamp that was just issued.
        let above = if silent { stripe.floor(at.slot).time.max(now.wall).next() } else { Time::ZERO };
        let stamp = Stamp { time: stripe.watermark(Time::ZERO).max(above), origin: store.origin() };
        drop(stripe);
        self.note(format!("{id} deletes {key} {stamp}"));
        if silent {
            let winner = self.winners.entry(key).or_insert((Stamp::ZERO, None));
            *winner = if stamp > winner.0 { (stamp, None) } else { winner.clone() };
        } else {
            self.wrote(id, key, stamp, None);
        }
    }

    pub(super) fn flush(&mut self, id: u8) {
        let stamp = self.regions[&id].store.flush(None, self.now(id).wall);
        self.note(format!("{id} flushes {stamp}"));
        (0..KEYS.len()).for_each(|key| self.wrote(id, key, stamp, None));
    }

    pub(super) fn wrote(&mut self, id: u8, key: usize, stamp: Stamp, value: Option<Value>) {
        self.note_cleared(key, stamp);
        self.note_reset(key, stamp);
        self.writes.push((key, stamp));
        if self.drifts {
            self.written.insert((key, stamp), value.clone());
        }
        self.knows(id, key, stamp);
        let winner = self.winners.entry(key).or_insert((Stamp::ZERO, None));
        if stamp > winner.0 {
            *winner = (stamp, value);
        }
    }

    pub(super) fn knows(&mut self, id: u8, key: usize, stamp: Stamp) {
        let region = self.region_mut(id);
        let known = region.known.entry(key).or_insert(stamp);
        *known = stamp.max(*known);
    }

    pub(super) fn evict(&mut self, id: u8, key: usize) {
        let (now, store) = (self.now(id), &self.regions[&id].store);
        let evicted = store.lock(store.stripe_of(Slot::of(KEYS[key]))).evict_one(now.wall);
        self.note(format!("{id} evicts near {key}: {evicted:?}"));
    }

    pub(super) fn forget_early(&mut self, id: u8, items: usize) {
        self.forgets_early = true;
        let region = &self.regions[&id];
        region.store.settings().set_tombstone_budget(0);
        each_stripe(&region.store, |stripe| _ = stripe.collect(items));
        region.config.limit(&region.store, region.store.settings().max_memory());
        self.note(format!("{id} forgets early"));
    }

    pub(super) fn collect(&mut self, id: u8) {
        let (now, store) = (self.now(id), &self.regions[&id].store);
        let frontier = store.advance_frontier(now);
        each_stripe(store, |stripe| _ = stripe.collect(100));
        self.note(format!("{id} collects up to {frontier:?}"));
    }

    pub(super) fn expire(&mut self, id: u8) {
        let visits = self.random.random_range(1..5);
        let (now, store) = (self.now(id), &self.regions[&id].store);
        each_stripe(store, |stripe| _ = stripe.sweep(now.wall, visits));
        self.note(format!("{id} sweeps"));
    }
}
