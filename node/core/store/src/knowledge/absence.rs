//! The keys that a stripe has forgotten while a region was absent.
//!
//! The frontier does not wait for a removed region. If that returns, it drops the older keys that the others no longer
//! have, since they may be deleted. A session that it has kept alive, and that has expired elsewhere, looks the same.
//!
//! So a slot lists a key's hash when it forgets a write that the absent region has not seen. Only those keys are in
//! doubt. An evicted key has another hash than one that has ended, since only the first may lack a part.
//!
//! A list can be given up at any time: the floor then counts for all keys. The list follows its slot to replicas, new
//! owners and snapshots.

use std::collections::BTreeMap;

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::Knowledge;
use crate::{
    limits::{ABSENCE_BUDGET_SHARES, ABSENCE_LISTED_MAX},
    progress::{Told, Trace, Traces},
};

/// The lists of the slots that have one.
#[derive(Debug, Default)]
pub(super) struct Lists {
    slots: BTreeMap<Slot, Traces>,
    /// Their memory, in bytes.
    pub(super) bytes: usize,
}

impl Knowledge {
    /// Returns the list of a slot, if it has one.
    #[inline]
    pub(crate) fn list(&self, slot: Slot) -> Option<&Traces> {
        self.lists.slots.get(&slot)
    }

    /// Returns what stands for a key on the list, if its slot has to list it when it forgets a write. The key `is_lost`
    /// if other regions may still hold what is forgotten.
    #[inline]
    pub(crate) fn to_list(&self, slot: Slot, key: &[u8], write: Stamp, is_lost: bool) -> Option<Trace> {
        let is_useful = || self.floor_parts(slot).untraced().unlisted.time <= self.absence_start();
        (self.keeps_lists() && is_useful() && self.settings.absent_since() < write.time)
            .then(|| if is_lost { Trace::of_key(key).of_loss() } else { Trace::of_key(key) })
    }

    /// Notes that a slot has forgotten a write behind the frontier, of a key that it may have [to list](Self::to_list).
    #[inline]
    pub(crate) fn note_settled(&mut self, slot: Slot, write: Stamp, listed: Option<Trace>) {
        match listed {
            Some(key) => self.extend_list(slot, write, |list| list.add(key, Time::ZERO)),
            None => self.floor_mut(slot).note_untraced(write),
        }
    }

    /// Notes that a collection has forgotten removed members behind the frontier, up to a stamp.
    pub(crate) fn note_settled_removals(&mut self, slot: Slot, key: &[u8], gone: Stamp) {
        self.note_settled(slot, gone, self.to_list(slot, key, gone, false));
        self.note_absent(slot);
    }

    /// Takes over what the node that a slot is copied from has forgotten without a trace, and goes on with its list.
    pub(super) fn inherit_list(&mut self, slot: Slot, Told { untraced, list, listed_since, .. }: &Told) {
        self.settings.raise_absent_since(*listed_since);
        let Some(list) = list else { return self.floor_mut(slot).note_untraced(untraced.stamp) };
        self.floor_mut(slot).note_untraced(untraced.unlisted);
        self.extend_list(slot, untraced.stamp, |held| _ = held.join(list, u64::MAX));
    }

    /// Gives up all lists once no region is left that could use them. Returns whether it has.
    pub(crate) fn tend_lists(&mut self) -> bool {
        let are_over = !self.lists.slots.is_empty() && !self.keeps_lists() && !self.is_welcoming();
        if are_over {
            self.lists.slots.keys().copied().collect::<Vec<_>>().into_iter().for_each(|slot| self.drop_list(slot));
        }
        are_over
    }

    /// Gives up the list of a slot.
    pub(super) fn drop_list(&mut self, slot: Slot) {
        if let Some(list) = self.lists.slots.remove(&slot) {
            self.lists.bytes -= list.bytes() + size_of::<Traces>();
            let floor = self.floor_mut(slot);
            floor.note_untraced(floor.untraced().stamp);
        }
    }

    /// Returns when the region that was removed last was last heard. A node that had no frontier then does not know,
    /// and takes its own start, or its first frontier.
    pub(crate) fn absence_start(&self) -> Time {
        Some(self.settings.absent_since())
            .filter(|since| *since > Time::ZERO)
            .unwrap_or_else(|| self.birth.max(self.settings.first_frontier()))
    }

    /// Returns whether a removed region may be expected back.
    #[inline]
    pub(crate) fn keeps_lists(&self) -> bool {
        (self.settings.has_absent_peers() || self.newcomers() & self.settings.former_peers() != 0)
            && self.settings.frontier() < self.absence_start().after(ABSENCE_LISTED_MAX)
    }

    /// Lists keys that were forgotten up to a `write`. A list that outgrows its share of the budget is given up.
    #[cold]
    fn extend_list(&mut self, slot: Slot, write: Stamp, add: impl FnOnce(&mut Traces)) {
        self.floor_mut(slot).note_listed(write);
        let Lists { slots, bytes } = &mut self.lists;
        let list = slots.entry(slot).or_insert_with(|| {
            *bytes += size_of::<Traces>();
            Traces::untimed()
        });
        *bytes -= list.bytes();
        add(list);
        list.version += 1;
        *bytes += list.bytes();
        if self.lists.bytes > self.share_of(self.settings.tombstone_bytes_max() / ABSENCE_BUDGET_SHARES) {
            self.drop_list(slot);
        }
    }
}
