//! The owners of this region's slots.

use std::{collections::BTreeSet, sync::Arc};

use node_protocol::slot::{Slot, SlotRange, SlotSet};

/// A primary and its slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Its address.
    pub address: Arc<str>,
    /// The slots that it owns. No slot has two owners.
    pub slots: Arc<SlotSet>,
}

/// The owners of a region's slots. A slot may have no owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owners {
    owners: Vec<Owner>,
    /// The runs of slots that have an owner, in order, each with the index of its owner.
    runs: Vec<(SlotRange, usize)>,
}

impl Owners {
    /// Creates the set of these owners.
    pub fn new(owners: Vec<Owner>) -> Self {
        let mut runs = Vec::new();
        for (place, owner) in owners.iter().enumerate() {
            runs.extend(owner.slots.ranges().iter().map(|slots| (slots.clone(), place)));
        }
        runs.sort_unstable_by_key(|(slots, _)| slots.first);
        Self { owners, runs }
    }

    /// Returns all owners, in the order of their indexes.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Owner> {
        self.owners.iter()
    }

    /// Returns the indexes of those that own any of these slots.
    pub(super) fn indexes_in(&self, slots: &SlotRange) -> BTreeSet<usize> {
        let runs = &self.runs[self.runs.partition_point(|(run, _)| run.last < slots.first)..];
        runs.iter().take_while(|(run, _)| run.first <= slots.last).map(|(_, place)| *place).collect()
    }

    /// Returns the index of a slot's owner.
    pub fn index_of(&self, slot: Slot) -> Option<usize> {
        let run = self.runs.partition_point(|(slots, _)| slots.last < slot);
        self.runs.get(run).filter(|(slots, _)| slots.first <= slot).map(|(_, place)| *place)
    }
}
