//! Records that are sent again, because consumers lack them although they count them as seen.
//!
//! - A value that was dropped or had expired here and has come back is *regained*. Replicas and the targets of slot
//!   moves get it. A replica notes its slot, and sends it whole if it is promoted.
//! - A record that other regions may lack is *resent*: they get its slot whole. The intake decides when that is so.

use std::{collections::BTreeMap, mem};

use clock::{Incarnation, Stamp, Time};
use node_protocol::slot::{Slot, SlotSet};

use super::{Stripe, fields::STAMP_LEAD_MAX};
use crate::{
    memory::Item,
    records::{Address, Expiry},
};

/// What a stripe has to send again.
#[derive(Debug, Default)]
pub(crate) struct Resends {
    /// When a slot last turned out to have a record that other regions may lack.
    slots: BTreeMap<Slot, Time>,
    /// The slots in which the other nodes of the shard may differ from this replica: it has regained or dropped values.
    regained: SlotSet,
}

impl Resends {
    /// Returns the time that another region must have seen, or else it gets the slot whole.
    pub(crate) fn due(&self, slot: Slot) -> Time {
        self.slots.get(&slot).copied().unwrap_or_default()
    }

    pub(crate) fn add(&mut self, slot: Slot, time: Time) {
        self.slots.insert(slot, time);
    }

    /// Notes that the other replicas may differ from this one in a slot.
    pub(crate) fn note_differing(&mut self, slot: Slot) {
        self.regained.insert(slot);
    }

    pub(crate) fn clear(&mut self, slot: Slot) {
        self.slots.remove(&slot);
        self.regained.remove(slot);
    }

    /// Lowers all times to `limit` at most.
    pub(crate) fn lower(&mut self, limit: Time) {
        self.slots.values_mut().for_each(|time| *time = limit.min(*time));
    }
}

impl Stripe {
    /// Returns whether a new expiry keeps a value that a mirror may have dropped under the `former` one. A mirror
    /// cannot ask for it.
    ///
    /// A write stays: a primary's stamps are ahead of its wall clock, and its replica sees them pass an expiry. A
    /// client then extends the key, which the primary still serves.
    #[inline]
    pub(super) fn is_renewed(&self, former: Option<Expiry>, expiry: Option<Expiry>, now: Time) -> bool {
        let has_passed = |expiry: Option<Expiry>, time: Time| expiry.is_some_and(|it| it.has_passed(time.unix_ms()));
        let is_late = || has_passed(former, now.max(self.knowledge.hlc.last())) && !has_passed(expiry, now);
        former.is_some() && former != expiry && (is_late() || self.protects(expiry))
    }

    /// Passes a record on to the nodes that copy this one.
    pub(super) fn note_regained(&mut self, at: Address, now: Time) {
        if self.origin().incarnation() == Incarnation::UNBORN {
            self.resends.note_differing(at.slot);
            // The primary has stamped this soon after its last watermark. A successor that is behind it lacks the value.
            self.raise_differs_until(at.slot, self.knowledge.copied_until(at.slot).after(STAMP_LEAD_MAX));
        } else {
            let stamp = self.knowledge.hlc.issue(now, Time::ZERO);
            self.log_regained(at, stamp);
        }
    }

    /// As [`note_regained`](Self::note_regained), under a stamp that this primary has just issued.
    ///
    /// It must not count as an early drop: the next refused record would reset the slot, and relays could pass it
    /// around without end.
    pub(super) fn log_regained(&mut self, at: Address, stamp: Stamp) {
        self.log_change(at.slot, Item::regained(at, stamp));
        self.raise_differs_until(at.slot, stamp.time);
    }

    /// Makes the consumers that follow this node in everything copy a slot whole.
    ///
    /// The log may drop the items before a consumer has read them. Their stamps then show that they were missed: the
    /// floor does for the consumer of a relay, and a new stamp for a mirror.
    ///
    /// Finality: a primary drops a fill, and the log overtakes its replica. Without the new stamp, the replica would
    /// keep the old row.
    pub(super) fn log_reset(&mut self, slot: Slot) {
        self.append(Item::reset(slot, self.floor(slot)));
        if self.origin().incarnation() != Incarnation::UNBORN {
            let stamp = self.knowledge.hlc.issue(Time::ZERO, Time::ZERO);
            self.log_change(slot, Item::reset(slot, stamp));
            self.raise_differs_until(slot, stamp.time);
        }
        self.publish();
    }

    /// Notes that a mirror which has not seen this time needs a slot whole.
    pub(super) fn raise_differs_until(&mut self, slot: Slot, time: Time) {
        let table = self.table_mut(slot);
        table.differs_until = table.differs_until.max(time);
    }

    /// Passes on what this node has regained as a replica, now that it is a primary. The other nodes of its shard may
    /// not have got it.
    pub(super) fn pass_on_regained(&mut self) {
        mem::take(&mut self.resends.regained).iter().for_each(|slot| self.log_reset(slot));
    }

    /// Sends the slot of a record whole to the other regions.
    pub(crate) fn resend(&mut self, at: Address, now: Time) {
        let stamp = self.knowledge.hlc.issue(now, Time::ZERO);
        self.log_change(at.slot, Item::regained(at, stamp));
        self.resends.add(at.slot, stamp.time);
    }
}
