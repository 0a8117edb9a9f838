//! The changes of a stripe's [knowledge](crate::knowledge) that also concern its tables or its log.

use clock::{Incarnation, Origin, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange};

use super::Stripe;
use crate::progress::Seen;

impl Stripe {
    /// Raises what is seen of `origin` to `time` in the part of `slots` that is here.
    pub fn advance_seen(&mut self, slots: &SlotRange, origin: Origin, time: Time) {
        if origin != self.knowledge.rest() {
            self.knowledge.advance(slots, origin, time);
        } else if !self.knowledge.is_welcoming() {
            self.knowledge.advance_base(slots, time);
            self.drop_covered();
        }
    }

    /// Completes a slot of which a source has sent everything that this stripe lacked.
    pub(crate) fn finish_slot(&mut self, slot: Slot, seen: &Seen) {
        self.knowledge.end_scan(slot, seen);
        self.publish();
    }

    /// Records that everything up to `base` has arrived from all origins, in the slots that the frontier is about.
    pub(crate) fn raise_base(&mut self, base: Time) {
        self.knowledge.covered_slots().ranges().iter().for_each(|slots| self.knowledge.advance_base(slots, base));
        self.drop_covered();
    }

    /// Stops listing the origins that the base covers completely.
    pub(crate) fn drop_covered(&mut self) {
        let is_used = |index: usize| self.tables[index].latest() > Time::ZERO;
        let listed = self.knowledge.drop_covered(is_used, |index| self.tables[index].newest);
        let base = self.seen().base_maximum();
        self.log.forget_lost(|origin, time| time > base || listed.contains(&origin));
    }

    /// See [`Store::disown`](crate::Store::disown).
    pub(crate) fn disown(&mut self) {
        self.knowledge.disown(|index| self.tables[index].newest);
    }

    /// Stamps as `origin` from this call on, above `start`.
    pub(crate) fn begin_incarnation(&mut self, origin: Origin, start: Time) {
        self.knowledge.begin_incarnation(origin, start);
        if origin.incarnation() != Incarnation::UNBORN {
            self.pass_on_regained();
        }
        // Another node may have served these keys in the meantime.
        self.fills.tokens = Default::default();
    }

    /// Issues only stamps above `start` from this call on.
    pub(crate) fn stamp_above(&mut self, start: Time) {
        self.knowledge.hlc.observe(start);
    }

    /// Issues only stamps above every time that a slot holds or has held from this call on.
    pub(crate) fn stamp_above_slot(&mut self, slot: Slot) {
        self.knowledge.hlc.observe(self.table(slot).latest());
    }

    /// Drops a slot with everything that is known about it, as if it had never been here: it has moved to another
    /// shard, or is about to arrive again. Nothing is stamped and nothing is logged. Replicas of this stripe learn of
    /// a move from the map, and copy a slot that has arrived again whole.
    pub fn clear_slot(&mut self, slot: Slot) {
        let had_entries = self.table(slot).handles().next().is_some();
        self.remove_all(slot);
        self.flushes.clear(slot);
        self.clear_lacks(slot);
        self.resends.clear(slot);
        self.knowledge.clear(slot);
        self.fills.tokens.void_slot(slot);
        let table = self.table_mut(slot);
        (table.floor, table.evicted) = (Stamp::ZERO, Stamp::ZERO);
        table.has_early_drops |= had_entries;
        [table.newest, table.flushed, table.differs_until, table.joint] = [Time::ZERO; 4];
        self.publish();
    }

    /// Returns the floor of a slot. If a write lies under it, returns the part that counts for this write to this key.
    #[inline]
    pub(crate) fn floor_over(&self, slot: Slot, key: &[u8], write: Stamp) -> Stamp {
        let floor = self.floor(slot);
        if write <= floor { self.knowledge.floor_over(slot, key, write, floor) } else { floor }
    }
}
