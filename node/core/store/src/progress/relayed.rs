//! Origins that this node hears only through a third region.
//!
//! An origin that began during a cut has never announced itself here, nor has one of a region that returns during a
//! cut. Replicas and new owners still have to learn how far it was seen, or they would doubt what they hold.

use std::collections::BTreeMap;

use clock::Origin;
use node_protocol::slot::SlotSet;

/// The slots in which each such origin was last reported. Those of one region do not overlap.
#[derive(Clone, Debug, Default)]
pub(super) struct Relayed(BTreeMap<Origin, SlotSet>);

impl Relayed {
    pub(crate) fn slots(&self, origin: Origin) -> Option<&SlotSet> {
        self.0.get(&origin)
    }

    pub(crate) fn origins(&self) -> impl Iterator<Item = Origin> {
        self.0.keys().copied()
    }

    /// Notes that `origin` speaks for these slots. `is_heard` says that it has said so itself.
    pub(crate) fn note(&mut self, origin: Origin, slots: &SlotSet, is_heard: bool) {
        let mut own = self.0.remove(&origin).unwrap_or_default();
        self.0.retain(|other, its| {
            if other.region() == origin.region() {
                its.subtract(slots);
            }
            !its.is_empty()
        });
        if !is_heard {
            own.add(slots);
            self.0.insert(origin, own);
        }
    }
}
