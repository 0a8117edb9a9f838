//! The holds on slots. A move and a hand-over may hold the same slots, and ending one hold does not end the other.

use std::collections::{BTreeMap, BTreeSet};

use node_protocol::slot::SlotSet;

/// See the head of this file.
#[derive(Debug, Default)]
pub(super) struct Holds {
    begun: u64,
    held: BTreeMap<u64, SlotSet>,
    /// The holds during which another node catches up, to take the slots over.
    leaving: BTreeSet<u64>,
}

/// One hold. It lasts until it is released.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "the slots stay held until this is released"]
pub struct Hold(u64);

impl Holds {
    pub(super) fn begin(&mut self, slots: SlotSet) -> Hold {
        self.begun += 1;
        self.held.insert(self.begun, slots);
        Hold(self.begun)
    }

    /// Begins the hold of slots that another node is about to take over.
    pub(super) fn begin_leaving(&mut self, slots: SlotSet) -> Hold {
        let hold = self.begin(slots);
        self.leaving.insert(hold.0);
        hold
    }

    /// Returns whether slots are held that another node is about to take over.
    pub(super) fn is_leaving(&self) -> bool {
        self.leaving.iter().any(|number| self.held.get(number).is_some_and(|slots| !slots.is_empty()))
    }

    pub(super) fn end(&mut self, Hold(number): Hold) {
        self.leaving.remove(&number);
        self.held.remove(&number);
    }

    /// Releases slots from all holds.
    pub(super) fn forget(&mut self, slots: &SlotSet) {
        for held in self.held.values_mut() {
            slots.iter().for_each(|slot| _ = held.remove(slot));
        }
    }

    /// Returns all slots that are held.
    pub(super) fn all(&self) -> SlotSet {
        self.held.values().flat_map(SlotSet::iter).collect()
    }
}

#[cfg(test)]
mod tests {
    use node_protocol::slot::{SlotRange, SlotSet};

    use super::Holds;

    fn range(first: u16, end: u16) -> SlotSet {
        SlotRange::new(first..end).into_iter().flat_map(|range| range.iter()).collect()
    }

    #[test]
    fn ending_one_hold_does_not_end_another() {
        let mut holds = Holds::default();
        let (move_, hand_over) = (holds.begin(range(0, 10)), holds.begin(range(5, 20)));
        assert_eq!(holds.all(), range(0, 20));
        holds.end(hand_over);
        assert_eq!(holds.all(), range(0, 10));
        holds.forget(&range(0, 5));
        assert_eq!(holds.all(), range(5, 10));
        holds.end(move_);
        assert!(holds.all().is_empty());
    }
}
