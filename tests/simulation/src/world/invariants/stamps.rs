//! Stamps increase.
//!
//! A local write gets a greater stamp than everything that its node could have seen. No restart, promotion or clock
//! that is set back repeats a stamp or returns to a lesser one. So the stamps of each origin increase in each stripe of
//! its node. The stamps of a key in a region increase across all failovers, except for writes that were lost with a
//! primary.

use std::{collections::BTreeMap, time::Duration};

use clock::{Origin, Stamp, Time};
use scenario::history::Key;

use crate::region::{Region, Written};

/// The latest stamps.
#[derive(Debug, Default)]
pub(in crate::world) struct Stamps {
    /// The latest time of each origin, by stripe of its node.
    of_origins: BTreeMap<(Origin, usize), Time>,
    /// The latest stamp of each key in each region, with the time of the write.
    of_keys: BTreeMap<(usize, Key), (Stamp, Duration)>,
}

impl Stamps {
    pub(super) fn note(
        &mut self,
        region: &Region,
        (place, index): (usize, usize),
        written: &Written,
    ) -> Result<(), String> {
        let Written { key, stamp, address, at, is_joint, .. } = *written;
        let store = &region.processes[index].store;
        let stripe = store.stripe_of(address.slot);
        let last = self.of_origins.insert((stamp.origin, stripe), stamp.time);
        // A flush or a transaction has one stamp for all its keys.
        let is_above = |last: Time| stamp.time > last || is_joint && stamp.time == last;
        if let Some(last) = last.filter(|last| !is_above(*last)) {
            return Err(format!("{stamp:?} of {key} comes after {last:?} of the same origin"));
        }
        let former = self.of_keys.insert((place, key), (stamp, at));
        match former {
            Some((former, at)) if former >= stamp && !region.may_have_lost(at) => {
                Err(format!("{stamp:?} of {key} comes after {former:?} of the same region"))
            }
            _ => Ok(()),
        }
    }
}
