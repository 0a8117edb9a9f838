//! At rest every region has the greatest stamp.
//!
//! Clients see no stamps, so the oracle `winner` reports only certain violations. This invariant knows all stamps. Of
//! all writes that were not lost with a primary, no region may hold less than the greatest stamp, and a region that
//! holds exactly this stamp must hold its value.

use std::{collections::BTreeMap, time::Duration};

use clock::Stamp;
use scenario::history::Key;

use super::World;
use crate::region::{Process, Written};

/// All writes, by key.
#[derive(Debug, Default)]
pub(in crate::world) struct Greatest(BTreeMap<Key, Vec<(usize, Written)>>);

impl Greatest {
    pub(super) fn note(&mut self, region: usize, written: &Written) {
        self.0.entry(written.key).or_default().push((region, written.clone()));
    }
}

impl World {
    /// Returns the time of the oldest write of a region that other regions do not have, or may not have.
    pub(in crate::world) fn oldest_lacking(&self, place: usize) -> Option<Duration> {
        let others = || (0..self.regions.len()).filter(|other| *other != place).map(|other| &self.regions[other]);
        let is_there = |written: &Written| {
            let (slot, Stamp { time, origin }) = (written.address.slot, written.stamp);
            // The stamp of a collection says nothing about its other members.
            let has_seen =
                |Process { store, .. }: &Process| store.lock(store.stripe_of(slot)).seen().at(slot, origin) >= time;
            let holds = |process: &Process| {
                process.is_up
                    && if written.key.may_have_members() {
                        has_seen(process)
                    } else {
                        self.held(process, written) >= written.stamp
                    }
            };
            others().all(|region| region.owner(&written.name).is_some_and(holds))
        };
        let of_region = self.invariants.greatest.0.values().flatten().filter(|(from, _)| *from == place);
        of_region.map(|(_, written)| written).filter(|written| !is_there(written)).map(|written| written.at).min()
    }

    pub(in crate::world) fn check_greatest(&self) -> Result<(), String> {
        for (key, all) in self.invariants.greatest.0.iter().filter(|(key, _)| key.is_register()) {
            let stays = all.iter().filter(|(from, written)| !self.regions[*from].may_have_lost(written.at));
            let Some((_, greatest)) = stays.max_by_key(|(_, written)| written.stamp) else { continue };
            for region in self.members().map(|place| &self.regions[place]) {
                let Some(process) = region.owner(&greatest.name) else { continue };
                let held = self.held(process, greatest);
                if held < greatest.stamp {
                    let id = region.make.id;
                    return Err(format!("{id} holds {held:?} of {key}, but {greatest:?} was written"));
                }
                let standing = self
                    .key_state(region, greatest.key, &greatest.name)
                    .filter(|(stamp, ..)| *stamp == Some(greatest.stamp));
                if let Some((_, found, _)) = standing.filter(|(_, found, _)| Some(found) != greatest.value.as_ref()) {
                    return Err(format!("{key} has the value {found} instead of {greatest:?}"));
                }
            }
        }
        Ok(())
    }
}
