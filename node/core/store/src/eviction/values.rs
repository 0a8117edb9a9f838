//! What eviction sees of a stripe, and what it answers.

use clock::{RegionId, Time};
use foldhash::fast::FixedState;
use node_protocol::slot::{Slot, SlotRange};

use crate::{
    limits::EVICTION_WAIT_MAX,
    memory::{Census, Entry, Handle, Heap, SlotTable},
    records::{Address, KeyHash, Kind, Prefixes, Reach},
    settings::Settings,
};

/// The result of an attempt to evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eviction {
    /// A value was dropped.
    Dropped,
    /// No value was found within the limit of one attempt, but the stripe has some.
    NotYet,
    /// The value that was found stays, since other regions need its changes.
    Spared,
    /// The stripe holds no value that the policy allows to be dropped.
    NothingToDrop,
}

/// The value to evict, or why there is none.
pub(super) type Choice = Result<(Address, Handle), Eviction>;

/// The values of a stripe. Eviction changes only their access bits.
pub(crate) struct Values<'a> {
    pub(crate) slots: &'a SlotRange,
    pub(crate) tables: &'a [SlotTable],
    pub(crate) heap: &'a mut Heap,
    pub(crate) hasher: &'a FixedState,
    pub(crate) census: &'a Census,
    pub(crate) prefixes: &'a Prefixes,
    pub(crate) settings: &'a Settings,
    pub(crate) region: RegionId,
}

impl Values<'_> {
    pub(crate) fn table(&self, slot: Slot) -> &SlotTable {
        &self.tables[self.slots.index(slot)]
    }

    pub(crate) fn entry(&self, handle: Handle) -> Entry<'_> {
        Entry::at(self.heap, handle)
    }

    pub(crate) fn hash_of(&self, handle: Handle) -> KeyHash {
        KeyHash::of(self.hasher, self.entry(handle).key())
    }

    /// Returns whether an entry is a value that its prefix does not spare.
    pub(super) fn is_evictable(&self, entry: Entry<'_>) -> bool {
        entry.kind() == Kind::Value && self.prefixes.rule(entry.key()).is_evictable
    }

    /// Returns whether a value is a recent write of this region that other regions have yet to confirm.
    ///
    /// A write stays: if such a value is evicted before a feed has sent it, every region loses it.
    pub(super) fn is_on_its_way(&self, entry: Entry<'_>, now: Time) -> bool {
        let (settings, write) = (self.settings, entry.newest());
        settings.has_peers()
            && write.time > settings.confirmed().max(settings.frontier())
            && now < write.time.after(EVICTION_WAIT_MAX)
            && write.origin.region() == self.region
            && !entry.is_fill()
            && self.prefixes.rule(entry.key()).reach == Reach::Values
    }
}
