//! A primary that is complete has what all other regions had when it started.
//!
//! It may clone any of them, so it is owed the least stamp that they had. Nothing is owed once one of them may have
//! lost data itself. Like `seen`, this is checked for keys that are never deleted and never expire.

use std::{collections::BTreeMap, time::Duration};

use clock::{Stamp, Time};

use super::{
    super::{NAMES, members::Plan},
    World,
};
use crate::region::{Process, Region, Written};

/// What primaries are owed until they are complete, by the indexes of their region and process: the time of their
/// start, and a stamp for each key.
#[derive(Debug, Default)]
pub(super) struct Owed(BTreeMap<(usize, usize), (Duration, Stamps)>);

type Stamps = Vec<(Written, Stamp)>;

impl World {
    /// Notes what the other regions have when a primary begins an incarnation.
    pub(in crate::world) fn note_start(&mut self, region: usize, index: usize) {
        // A successor that has heard another region clones none, even if it has evicted all its values. It does not
        // wait long for links that are down.
        let process = &self.regions[region].processes[index];
        let has_heard = |index| {
            let (stripe, own) = (process.store.lock(index), self.regions[region].make.id);
            stripe.seen().origins().any(|origin| origin.region() != own && stripe.seen().maximum(origin) > Time::ZERO)
        };
        let is_empty = !(0..process.store.stripes()).any(has_heard)
            && process.store.census().values == 0
            && self.invariants.seen.writes().all(|written| self.held(process, written) == Stamp::ZERO);
        let is_judged =
            (is_empty || !self.options.is_stormy) && self.plan == Plan::Stays && !self.regions[region].fills();
        let least = |written: &Written| {
            // A primary that has handed over speaks for its region until it gets the map.
            let speaks = |process: &&Process| {
                let owns = process.store.owned().is_some_and(|owned| owned.contains(written.address.slot));
                process.is_up && process.speaks.is_some() && owns
            };
            let held = |other: &Region| {
                let sources = other.processes.iter().filter(speaks).chain([other.owner(&written.name)?]);
                sources.map(|process| Self::stamp_at(process, written)).min()
            };
            Some((written.clone(), self.others(region).map(held).min()??))
        };
        let owed = self.invariants.seen.writes().filter(|_| is_judged).filter_map(least).collect();
        self.invariants.complete.0.insert((region, index), (self.now, owed));
    }

    pub(super) fn check_complete(&mut self) -> Result<(), String> {
        for ((region, index), (since, mut owed)) in std::mem::take(&mut self.invariants.complete.0) {
            let (process, Some(inbound)) = (&self.regions[region].processes[index], &self.inbound[region][index])
            else {
                continue;
            };
            if self
                .others(region)
                .flat_map(|other| &other.injuries)
                .any(|injury| injury.until.is_none_or(|until| until >= since))
            {
                continue;
            }
            let owned = process.store.owned();
            owed.retain(|(written, _)| owned.as_ref().is_none_or(|owned| owned.contains(written.address.slot)));
            if !inbound.links.is_complete() {
                self.invariants.complete.0.insert((region, index), (since, owed));
            } else if let Some((written, stamp)) = owed.iter().find(|(key, stamp)| self.held(process, key) < *stamp) {
                return Err(format!("{}{index} is complete without {stamp:?} of {}", NAMES[region], written.key));
            }
        }
        Ok(())
    }

    /// Returns the stamp of the string or the tombstone that a node holds. A floor may stem from any key of the slot.
    fn stamp_at(process: &Process, Written { name, address: at, .. }: &Written) -> Stamp {
        let mut stripe = process.store.lock(process.store.stripe_of(at.slot));
        let is_string = stripe.holds_collection(*at, name) == Some(false);
        stripe.record(*at, name).filter(|_| is_string).map_or(Stamp::ZERO, |record| record.stamp)
    }

    fn others(&self, region: usize) -> impl Iterator<Item = &Region> {
        self.regions.iter().enumerate().filter(move |(place, _)| *place != region).map(|(_, other)| other)
    }
}
