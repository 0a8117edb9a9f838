//! Invariants: what must always hold, beyond what clients can see. Each file has one invariant.
//!
//! Oracles judge what clients saw, and so what a user would notice. Invariants check internal state that no client
//! sees, such as whether claims about `seen` are true and whether stamps increase. They are checked while the world
//! runs, so a violation is reported when it happens, and not only through its consequences.
//!
//! | invariant | what must hold |
//! |---|---|
//! | [`seen`] | records that count as seen are there |
//! | [`complete`] | a primary that is complete has what all other regions had when it started |
//! | [`primaries`] | a slot never has two primaries in a region |
//! | [`stamps`] | stamps increase, also across failovers and when clocks are set back |
//! | [`succession`] | a primary stamps above the watermarks of its predecessors |
//! | [`lag`] | no missing record is older than the reported lag, and at rest the lag is low |
//! | [`bounds`] | everything has a bound |
//! | [`frontier`] | only current regions hold the frontier back |
//! | [`greatest`] | at rest every region has the greatest stamp |
//! | [`replicas`] | every replica has the same data as its primary |
//! | [`saves`] | at rest every node can write a snapshot |

mod bounds;
mod complete;
mod frontier;
mod greatest;
mod lag;
mod primaries;
mod replicas;
mod saves;
mod seen;
mod stamps;
mod succession;

use std::collections::BTreeMap;

pub(super) use bounds::{BATCH_BYTES, WINDOW_BYTES};
use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::{World, verdict::Keys};
use crate::region::{Process, Written};

/// The state of all invariants.
#[derive(Debug, Default)]
pub(super) struct Invariants {
    pub(super) seen: seen::Claims,
    complete: complete::Owed,
    pub(super) stamps: stamps::Stamps,
    pub(super) lag: lag::Missing,
    pub(super) greatest: greatest::Greatest,
    /// The greatest stamp of a flush, by the number of its slot and database.
    flushed: BTreeMap<(u32, u8), Stamp>,
}

impl World {
    /// Records the writes of a region since the last call.
    pub(super) fn note_written(&mut self, region: usize, written: Vec<(usize, Written)>) -> Result<(), String> {
        for (index, one) in written {
            if one.is_flush {
                let flushed = self.invariants.flushed.entry((one.key.number, one.key.database)).or_insert(one.stamp);
                *flushed = one.stamp.max(*flushed);
            }
            self.invariants.seen.note(&one, &self.journal.load);
            self.invariants.lag.note(region, &one);
            self.invariants.greatest.note(region, &one);
            let broken = self.invariants.stamps.note(&self.regions[region], (region, index), &one);
            self.asks("stamps", || broken)?;
            self.asks("succession", || self.check_succession((region, index), &one))?;
        }
        Ok(())
    }

    /// Checks the invariants that must always hold.
    pub(super) fn check_invariants(&mut self) -> Result<(), String> {
        self.asks("seen", || self.check_seen())?;
        self.asks("bounds", || self.check_bounds())?;
        let complete = self.check_complete();
        self.asks("complete", || complete)?;
        let lag = self.check_lag();
        self.asks("lag", || lag)
    }

    /// Checks the invariant that must hold whenever a node has answered a client.
    pub(super) fn check_answered(&self, region: usize, index: usize, slot: Slot) -> Result<(), String> {
        self.asks("primaries", || self.check_primaries(region, index, slot))
    }

    /// Checks the invariants that must hold at rest.
    pub(super) fn check_at_rest(&self, keys: &Keys) -> Result<(), String> {
        self.asks("frontier", || self.check_frontier())?;
        self.asks("greatest", || self.check_greatest())?;
        self.asks("replicas", || self.check_replicas(keys))?;
        self.asks("saves", || self.check_saves())
    }

    /// Runs the check of an invariant or oracle, unless the options select another one.
    pub(super) fn asks(&self, name: &str, check: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
        if self.options.only.is_some_and(|only| only != name) {
            return Ok(());
        }
        check().map_err(|wrong| format!("{name}: {wrong}"))
    }

    /// Returns the greatest stamp that a node has or remembers at the key of a write. Records with this stamp or a
    /// lesser one are not new there. A key without a value may have gone with any flush of its database.
    fn held(&self, process: &Process, Written { key, name, address: at, .. }: &Written) -> Stamp {
        let store = &process.store;
        let mut stripe = store.lock(store.stripe_of(at.slot));
        let floor = stripe.floor(at.slot);
        if let Some(value) = stripe.probe(*at, name, Time::ZERO) {
            return value.stamp.max(floor);
        }
        if stripe.holds_collection(*at, name) == Some(true) {
            // A collection that readers do not see tells no stamp. The oracles judge whether they should see it.
            return Stamp { time: Time::MAX, ..floor };
        }
        let flushed = self.invariants.flushed.get(&(key.number, key.database)).copied();
        stripe.record(*at, name).map(|record| record.stamp).into_iter().chain(flushed).fold(floor, Stamp::max)
    }
}
