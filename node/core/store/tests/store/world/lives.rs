//! Changes of expiries, which travel without their values, and the checks for them.
//!
//! In these worlds each write has a value of its own and each change an expiry of its own. So what a region serves
//! identifies the life of the key and its latest change, whatever stamps the store has given them.

use std::collections::{BTreeMap, BTreeSet};

use clock::Stamp;
use node_store::{Expiry, Record, State, Store};

use super::{Broken, KEYS, Region, World};
use crate::support::held;

/// Later than all events in a world.
const FAR_MS: u64 = 2_000_000_000_000;

/// The stamp of a life, and that of its latest change.
pub(super) type Version = (Stamp, Stamp);

/// The stamps of all values and expiries.
#[derive(Default)]
pub(super) struct Lives {
    pub(super) values: BTreeMap<Vec<u8>, Stamp>,
    ends: BTreeMap<u64, Stamp>,
    /// The changes within a life: its stamp, and theirs.
    changes: BTreeSet<Version>,
}

impl Lives {
    fn version(&self, value: &[u8], expiry: Option<Expiry>) -> Version {
        let life = self.values[value];
        (life, expiry.map_or(life, |expiry| self.ends[&expiry.unix_ms()]))
    }
}

/// Returns what [`held`] does, but with the stamp of the life instead of that of its latest change.
pub(super) fn held_life(lives: Option<&Lives>, store: &Store, name: &[u8]) -> Option<(Stamp, Vec<u8>, Option<Expiry>)> {
    let (stamp, value, expiry) = held(store, name)?;
    let change = lives.and_then(|lives| lives.changes.get(&(lives.values[&value], stamp)));
    Some((change.map_or(stamp, |(life, _)| *life), value, expiry))
}

impl World {
    /// Gives a key a new expiry, if the region has its value.
    pub(super) fn change_expiry(&mut self, id: u8, key: usize) {
        let (now, name, store) = (self.now(id).wall, KEYS[key], &self.regions[&id].store);
        let (Some(lives), Some((_, value, _))) = (&mut self.lives, held(store, name)) else { return };
        let (at, ms) = (store.address(name), FAR_MS + lives.ends.len() as u64);
        let (mut stripe, expiry) = (store.lock(store.stripe_of(at.slot)), Some(Expiry::at_unix_ms(ms)));
        let writes = self.broken == Some(Broken::ExpiryWrites);
        if writes {
            stripe.write(at, name, &value, expiry, now).expect("the heap has room");
        } else {
            assert_eq!(stripe.set_expiry(at, name, expiry, now), Ok(true));
        }
        let stamp = stripe.record(at, name).expect("the record was just changed").stamp;
        drop(stripe);
        lives.ends.insert(ms, stamp);
        self.trace.push(format!("{id} gives {key} the expiry {ms} at {stamp}"));
        if writes {
            return self.wrote(id, key, stamp, Some((value, expiry)));
        }
        lives.changes.insert((lives.values[&value], stamp));
        if let Some((_, Some((latest, end)))) = self.winners.get_mut(&key)
            && *latest == value
            && lives.version(latest, *end).1 < stamp
        {
            *end = expiry;
        }
    }

    /// Checks that no region serves an older life, or an older expiry of the same life, than it served or deleted.
    pub(super) fn check_lives(&mut self) -> Result<(), String> {
        let Some(lives) = &self.lives else { return Ok(()) };
        for (id, Region { store, versions, .. }) in &mut self.regions {
            for (key, name) in KEYS.iter().enumerate() {
                let at = store.address(name);
                let deleted = match store.lock(store.stripe_of(at.slot)).record(at, name) {
                    Some(Record { stamp, state: State::Tombstone, .. }) => Some((stamp, stamp)),
                    _ => None,
                };
                let served = || held(store, name).map(|(_, value, expiry)| lives.version(&value, expiry));
                let Some(version) = deleted.or_else(served) else { continue };
                if let Some(known) = versions.insert(key, version).filter(|known| *known > version) {
                    return Err(format!(
                        "key {key}: region {id} serves the life and expiry {version:?} after {known:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}
