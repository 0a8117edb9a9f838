//! Shortages of memory. A region evicts, is full or forgets early, perhaps beside a dead region or an older peer.

use std::{ops::RangeInclusive, time::Duration};

use geo_link_core::limits::{PROTOCOL_VERSION, PROTOCOL_VERSION_MIN};
use node_store::{EvictionPolicy, Store};
use rand::RngExt;
use scenario::history::Key;

use super::{Event, World};
use crate::{names::stored, region::Region};

/// The tombstone budget of a node that forgets early, in bytes.
const TOMBSTONE_BYTES: usize = 512;
/// The memory for entries of a primary that evicts, and of a node that becomes full, in bytes.
const EVICTING_BYTES: usize = 4_096;
const FULL_BYTES: usize = 24 * 1_024;
/// The pause between two evictions of a settled key.
const EVICTS_EVERY: Duration = Duration::from_millis(10);
/// How long regions get to fetch what they have dropped, and how long clients work after that.
const RECOVERY: Duration = Duration::from_millis(600);

/// What a region is short of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pressure {
    /// Its budget for tombstones is small.
    ForgetsEarly,
    /// Its primaries evict all the time.
    Evicts,
    /// Its primaries evict keys of which every region has all writes, as a larger cache does.
    EvictsSettled,
    /// Its nodes become full under `volatile-lru`.
    EvictsExpiring,
    /// Its nodes become full under `noeviction`.
    IsFull,
}

impl Pressure {
    pub(super) const ALL: [Self; 5] =
        [Self::ForgetsEarly, Self::Evicts, Self::EvictsSettled, Self::EvictsExpiring, Self::IsFull];

    pub(crate) const fn evicts(self) -> bool {
        matches!(self, Self::Evicts | Self::EvictsSettled | Self::EvictsExpiring)
    }

    pub(crate) const fn fills(self) -> bool {
        matches!(self, Self::EvictsExpiring | Self::IsFull)
    }

    /// Sets the limits of a node.
    pub(crate) fn limit(self, store: &Store, is_primary: bool) {
        let (policy, bytes) = match self {
            Self::ForgetsEarly => return store.settings().set_tombstone_budget(TOMBSTONE_BYTES),
            Self::EvictsSettled => return,
            Self::Evicts if !is_primary => return store.settings().set_max_memory(0),
            Self::Evicts => (EvictionPolicy::AllKeysLru, EVICTING_BYTES),
            Self::EvictsExpiring => (EvictionPolicy::VolatileLru, FULL_BYTES),
            Self::IsFull => (EvictionPolicy::NoEviction, FULL_BYTES),
        };
        store.settings().set_policy(policy);
        // Only entries are short of room, not tombstones.
        store.settings().set_limits(1 << 40, bytes);
    }
}

impl World {
    /// Evicts some key in each region that evicts settled ones.
    pub(super) fn evict_settled(&mut self) {
        let is_small = |place: &usize| self.regions[*place].make.pressure == Some(Pressure::EvictsSettled);
        let Some(place) = (0..self.regions.len()).find(is_small).filter(|_| !self.are_faults_suspended) else { return };
        self.after(EVICTS_EVERY * self.options.pace(), Event::Evict);
        let Some(key) = self.used_key() else { return };
        let name = stored(key);
        let Some(process) = self.regions[place].owner(&name).filter(|process| process.is_up) else { return };
        let (store, at, now) = (&process.store, process.store.address(&name), process.clock.at(self.now).wall);
        let mut stripe = store.lock(store.stripe_of(at.slot));
        if stripe.probe(at, &name, now).is_some_and(|held| held.stamp.time <= store.settings().frontier()) {
            stripe.evict_key(at, &name, now);
        }
    }

    /// Returns the key of some operation or step.
    fn used_key(&mut self) -> Option<Key> {
        let history = self.journal.history.borrow();
        let mut keys = history.operations.iter().map(|it| it.key);
        let (streams, fields) = (history.streams.iter().map(|it| it.key), history.fields.iter().map(|it| it.key));
        let nth = self.random.random_range(0..=keys.len() + streams.len() + fields.len());
        keys.by_ref().chain(streams).chain(fields).nth(nth)
    }

    /// Gives full regions room, as consumers or an operator would. Beside a dead region, a budget that is full all the
    /// time makes more scans than the thin links of a world can carry.
    pub(super) fn make_room(&mut self) {
        let is_due = |region: &&mut Region| region.fills() || self.options.has_dying_region;
        self.regions.iter_mut().filter(is_due).for_each(lift_limits);
    }

    /// Ends all shortages, and lets clients work on. Oracles excuse no loss of what they write from then on.
    pub(super) fn recover(&mut self) -> Result<(), String> {
        if self.regions.iter().any(|region| region.make.pressure.is_some() && !region.has_room) {
            self.regions.iter_mut().for_each(lift_limits);
            self.pass(RECOVERY * self.options.pace())?;
            self.rest()?;
        }
        self.journal.history.borrow_mut().recovered = (!self.options.has_older_peer).then_some(self.now);
        self.pass(RECOVERY * self.options.pace())
    }

    /// Returns the versions of the protocol that a link may use.
    pub(super) const fn versions(&self, from: usize, to: usize) -> RangeInclusive<u16> {
        let is_older = self.options.has_older_peer && (from == 0 || to == 0);
        PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION - is_older as u16
    }
}

fn lift_limits(region: &mut Region) {
    region.has_room = true;
    for settings in region.processes.iter().map(|process| process.store.settings()) {
        settings.set_max_memory(0);
        settings.set_tombstone_budget(usize::MAX);
    }
}
