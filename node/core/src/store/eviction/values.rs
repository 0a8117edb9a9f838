//! What eviction sees of a stripe, and what it answers.

use foldhash::fast::FixedState;

use crate::{
    slot::{Slot, SlotRange},
    store::{
        memory::{Census, Entry, Handle, Heap, SlotTable},
        records::{Address, KeyHash, Kind, Prefixes},
        settings::Settings,
    },
};

/// The result of an attempt to evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eviction {
    /// A value was dropped.
    Dropped,
    /// No value was found within the limit of one attempt, but the stripe has some.
    NotYet,
    /// The stripe holds no value that the policy allows to be dropped.
    NothingToDrop,
}

/// The value to evict, or why there is none.
pub(super) type Choice = Result<(Address, Handle), Eviction>;

/// The values of a stripe. Eviction changes only their access bits.
pub(in crate::store) struct Values<'a> {
    pub(in crate::store) slots: &'a SlotRange,
    pub(in crate::store) tables: &'a [SlotTable],
    pub(in crate::store) heap: &'a mut Heap,
    pub(in crate::store) hasher: &'a FixedState,
    pub(in crate::store) census: &'a Census,
    pub(in crate::store) prefixes: &'a Prefixes,
    pub(in crate::store) settings: &'a Settings,
}

impl Values<'_> {
    pub(in crate::store) fn table(&self, slot: Slot) -> &SlotTable {
        &self.tables[self.slots.index(slot)]
    }

    pub(in crate::store) fn entry(&self, handle: Handle) -> Entry<'_> {
        Entry::at(self.heap, handle)
    }

    pub(in crate::store) fn hash_of(&self, handle: Handle) -> KeyHash {
        KeyHash::of(self.hasher, self.entry(handle).key())
    }

    /// Returns whether an entry is a value that its prefix does not spare.
    pub(super) fn is_evictable(&self, entry: Entry<'_>) -> bool {
        entry.kind() == Kind::Value && self.prefixes.rule(entry.key()).is_evictable
    }
}
