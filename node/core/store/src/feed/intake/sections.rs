//! Divides an intake, so that several threads can apply the [sections](crate::SectionWriter) of a batch.
//!
//! Nearly all that an intake keeps is about one slot, and goes with that slot. What waits for a replacement may concern
//! several, so an intake is not divided meanwhile.

use std::collections::BTreeMap;

use node_protocol::slot::{Slot, SlotRange};

use super::Intake;

impl Intake {
    /// Returns whether parts can be [split off](Self::split_off).
    pub fn is_divisible(&self) -> bool {
        self.stages.is_empty() && self.deletes.is_empty() && self.restamping.is_none()
    }

    /// Returns an intake for a section of these slots. [Join](Self::join) it before this one takes another item.
    #[must_use]
    pub fn split_off(&mut self, slots: &SlotRange) -> Self {
        Self {
            whole: extract(&mut self.whole, slots),
            scanning: extract(&mut self.scanning, slots),
            source_seen: self.source_seen.take_if(|(slot, _)| slots.contains(*slot)),
            behind: self.behind.ranges_in(slots).collect(),
            slots: self.slots.as_ref().map(|accepted| accepted.ranges_in(slots).collect()),
            source: self.source,
            region: self.region,
            is_repair: self.is_repair,
            is_unsent: self.is_unsent,
            prefixes: self.prefixes,
            ..Self::default()
        }
    }

    /// Takes back a part that was split off.
    pub fn join(&mut self, part: Self) {
        self.whole.extend(part.whole);
        self.scanning.extend(part.scanning);
        self.stages.extend(part.stages);
        self.deletes.extend(part.deletes);
        self.behind.add(&part.behind);
        self.source_seen = part.source_seen.or(self.source_seen.take());
        (self.prefixes, self.last_life) = (self.prefixes.or(part.prefixes), None);
        self.tally.applied += part.tally.applied;
        self.tally.stale += part.tally.stale;
        self.tally.refused += part.tally.refused;
    }
}

fn extract<T>(of_slots: &mut BTreeMap<Slot, T>, slots: &SlotRange) -> BTreeMap<Slot, T> {
    of_slots.extract_if(slots.first..=slots.last, |_, _| true).collect()
}
