//! Records that are sent again, because consumers lack them although they count them as seen.
//!
//! - A value that was dropped or had expired here and has come back is *regained*. Replicas and the targets of slot
//!   moves get it. A replica notes its slot, and sends it whole if it is promoted.
//! - A record that other regions may lack is *resent*: they get its slot whole. The intake decides when that is so.

use std::{collections::BTreeMap, mem};

use clock::{Incarnation, Stamp, Time};
use node_protocol::slot::{Slot, SlotSet};

use super::Stripe;
use crate::{memory::Item, records::Address};

/// What a stripe has to send again.
#[derive(Debug, Default)]
pub(crate) struct Resends {
    /// When a slot last turned out to have a record that other regions may lack.
    slots: BTreeMap<Slot, Time>,
    /// The slots in which this node has regained values or dropped fills as a replica.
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
    /// Passes a record on to the nodes that copy this one.
    pub(super) fn note_regained(&mut self, at: Address, now: Time) {
        if self.origin().incarnation() == Incarnation::UNBORN {
            self.resends.note_differing(at.slot);
        } else {
            let stamp = self.log_again(at, now);
            // A replica that misses the item gets the slot whole. This must not count as an early drop: the next
            // refused record would reset the slot, and relays could pass it around without end.
            let table = self.table_mut(at.slot);
            table.fills_dropped = table.fills_dropped.max(stamp.time);
        }
    }

    /// Passes on what this node has regained as a replica, now that it is a primary. The other nodes of its shard may
    /// not have got it.
    pub(super) fn pass_on_regained(&mut self) {
        for slot in mem::take(&mut self.resends.regained).iter() {
            let unseen = self.knowledge.hlc.issue(Time::ZERO, Time::ZERO);
            self.note_fills_dropped(slot, unseen.time);
            self.log_reset(slot);
        }
    }

    /// Sends the slot of a record whole to the other regions.
    pub(crate) fn resend(&mut self, at: Address, now: Time) {
        let stamp = self.log_again(at, now);
        self.resends.add(at.slot, stamp.time);
    }

    /// Names a key in the log under a new stamp, which no consumer has seen.
    fn log_again(&mut self, at: Address, now: Time) -> Stamp {
        let stamp = self.knowledge.hlc.issue(now, Time::ZERO);
        self.log_change(at.slot, Item::regained(at, stamp));
        stamp
    }
}
