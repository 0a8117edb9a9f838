//! A primary or a replica has everything that it claims to have seen.
//!
//! `seen` means that every record of an origin up to a stamp, or its replacement, has arrived. This can be checked for
//! strings that are never deleted and never expire: for each origin the node must have the last write up to the claimed
//! stamp, or one with a greater stamp.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use clock::{Origin, Time};
use node_cluster::Assignment;
use node_protocol::slot::SlotSet;
use node_store::Store;
use scenario::{
    history::{Key, Kind},
    load::Load,
};

use super::World;
use crate::region::{Process, Region, Written};

/// The stamps and true times of writes, in the order of stamps.
type Times = Vec<(Time, Duration)>;

/// All writes to such keys, by key and origin: the first write, and the times of all.
#[derive(Debug, Default)]
pub(in crate::world) struct Claims(BTreeMap<(Key, Origin), (Written, Times)>);

impl Claims {
    /// Returns a write to each key, for each origin that has written it.
    pub(super) fn writes(&self) -> impl Iterator<Item = &Written> {
        self.0.values().map(|(first, _)| first)
    }

    pub(super) fn note(&mut self, written: &Written, load: &Load) {
        let is_lasting =
            written.key.kind == Kind::Shared && !written.key.is_typed && written.key.number >= load.mortal();
        if is_lasting {
            let claims = self.0.entry((written.key, written.stamp.origin));
            claims.or_insert_with(|| (written.clone(), Vec::new())).1.push((written.stamp.time, written.at));
        }
    }
}

impl World {
    pub(super) fn check_seen(&self) -> Result<(), String> {
        self.regions
            .iter()
            .flat_map(|region| region.processes.iter().map(move |process| (region, process)))
            .try_for_each(|(region, process)| if process.is_up { self.check_claims(region, process) } else { Ok(()) })
    }

    fn check_claims(&self, region: &Region, process: &Process) -> Result<(), String> {
        let store = &process.store;
        let Some(owned) = claimed_slots(process) else { return Ok(()) };
        let matrix = store.matrix();
        for ((key, origin), (first, times)) in &self.invariants.seen.0 {
            let at = first.address;
            // A claim about unlisted origins covers only linked regions. A region that is not linked may continue to
            // write.
            if *origin == store.origin() || !owned.contains(at.slot) || matrix.has_left(origin.region()) {
                continue;
            }
            let seen = store.lock(store.stripe_of(at.slot)).seen().at(at.slot, *origin);
            let claimed = times.partition_point(|(time, _)| *time <= seen).checked_sub(1).map(|last| times[last]);
            // A base covers all that exists anywhere, and a write that was lost with its primary does not. Other nodes
            // take over what a base claims of the listed origins.
            let is_gone = |(time, written): &(Time, Duration)| {
                let base = |store: &Store| store.lock(store.stripe_of(at.slot)).seen().of(at.slot).base();
                self.regions[usize::from(origin.region().number()) - 1].may_have_lost(*written)
                    && self.regions.iter().flat_map(|region| &region.processes).any(|any| *time <= base(&any.store))
            };
            let claimed = claimed.filter(|claimed| !is_gone(claimed)).map(|(time, _)| time);
            let held = self.held(process, first);
            if let Some(time) = claimed.filter(|time| (held.time, held.origin) < (*time, *origin)) {
                let (id, node) = (region.make.id, process.node.id);
                return Err(format!(
                    "{node:?} of {id} has seen {origin} up to {seen:?} in {key}, but holds {held:?}, not {time:?}"
                ));
            }
        }
        Ok(())
    }
}

/// Returns the slots in which a process must have what it claims: those that a primary owns, or those that a replica is
/// fed.
fn claimed_slots(process: &Process) -> Option<Arc<SlotSet>> {
    if process.speaks.is_some() {
        return process.store.owned();
    }
    let Assignment::Replica { .. } = process.assignment else { return None };
    let (shard, _) = process.carried.shard_of(process.node.id)?;
    let mut slots = process.carried.slots(shard);
    slots.subtract(process.progress.unsure());
    Some(Arc::new(slots))
}
