//! What a replica returns to a new primary: the records of the former primary that only the replica has.
//!
//! The new primary says what it has seen, and the replica sends the rest. That `seen` can claim too much in two ways.
//! Other regions may have sent the former incarnation meanwhile, without the values that do not reach them. And the
//! replica may have been away so long that the incarnation was forgotten under the base.

use std::{sync::PoisonError, time::Duration};

use clock::{Now, Origin, Stamp, Time};
use node_protocol::slot::{Slot, SlotSet};

use super::Store;
use crate::{
    memory::Entry,
    progress::{Seen, SeenTable, all_of, is_real},
};

/// For calls that must not advance the clocks of the stripes.
const NO_TIME: Now = Now { wall: Time::ZERO, monotonic: Duration::ZERO };

impl Store {
    /// As [`seen_table`](Self::seen_table), for a replica that returns records. What other regions have sent of the
    /// former primary does not count: they never had its values with a limited reach.
    pub fn seen_table_at_home(&self, now: Now) -> SeenTable {
        let mut table = self.seen_table(now);
        if let Some(Stamp { time, origin }) = *self.predecessor.lock().unwrap_or_else(PoisonError::into_inner)
            && let Some(mut times) = table.unlist(origin)
        {
            times.lower(time);
            table.join_column(origin, &times);
        }
        table
    }

    /// Notes how far a replica that is promoted has seen its primary.
    pub(super) fn note_predecessor(&self) {
        let (matrix, own) = (self.matrix(), self.origin());
        let Some((origin, _)) = matrix.speakers(own.region()).find(|(origin, _)| *origin != own) else { return };
        let time = self.seen_minima(NO_TIME).at(origin);
        *self.predecessor.lock().unwrap_or_else(PoisonError::into_inner) = Some(Stamp { time, origin });
    }

    /// Lowers the base of what a primary has `seen` to the base of this replica.
    pub fn distrust_base(&self, seen: &mut SeenTable) {
        let base = self.seen_minima(NO_TIME).base();
        if seen.base_maximum() > base {
            seen.drop_covered(|_| false);
            seen.lower_base_and_raised(base);
        }
    }

    /// Notes the slots in which this replica has returned records. Its primary sends them whole to other regions, and
    /// if the primary fails first, this node has to.
    pub fn resend_if_promoted(&self, slots: &SlotSet, now: Time) {
        slots.iter().for_each(|slot| self.lock(self.stripe_of(slot)).resends.add(slot, now));
    }

    /// Lowers what a `primary` has `seen` to the frontier of this replica, where that has missed an incarnation. The
    /// primary may have got later writes only as markers, from a region that has evicted them or may not have them.
    pub fn distrust_other_regions(&self, primary: Origin, seen: &mut SeenTable) {
        let frontier = self.settings.frontier();
        for slot in self.owned_or_all().iter() {
            let there = seen.of(slot);
            if has_missed_incarnation(&self.lock(self.stripe_of(slot)).seen().of(slot), primary, &there) {
                seen.clear(slot);
                seen.join(slot, &there.with(|of, time| Some(if of == primary { time } else { time.min(frontier) })));
            }
        }
    }

    /// Returns the slots in which this node has regained a value later than a `primary` has `seen` any predecessor.
    ///
    /// Finality: a primary evicts a key, gets it back, and is replaced before its replica has it again. No feed returns
    /// that old stamp. Unless the slot is copied whole, this node keeps a key that no command can change.
    pub fn slots_with_unseen_regains(&self, primary: Origin, seen: &SeenTable) -> SlotSet {
        let is_predecessor = |of: Origin| of.region() == primary.region() && of != primary && is_real(of);
        let is_unseen = |slot: &Slot| {
            let regained = self.lock(self.stripe_of(*slot)).table(*slot).differs_until;
            regained > Time::ZERO && seen.of(*slot).iter().all(|(of, time)| !is_predecessor(of) || time < regained)
        };
        self.owned_or_all().iter().filter(is_unseen).collect()
    }

    /// Drops the fills that a `primary` has not `seen`. Returns their slots.
    ///
    /// A primary corrects `seen` only for its predecessor. So after an incarnation that this replica has missed, all
    /// fills count as unseen.
    pub fn drop_unseen_fills(&self, primary: Origin, seen: &SeenTable) -> SlotSet {
        let mut slots = SlotSet::new();
        for slot in self.owned_or_all().iter() {
            let mut stripe = self.lock(self.stripe_of(slot));
            if stripe.census.fills == 0 {
                continue;
            }
            let (there, newest) = (seen.of(slot), stripe.table(slot).newest);
            let here = stripe.seen().of(slot);
            let has_missed_one = has_missed_incarnation(&here, primary, &there);
            let is_unseen = |entry: Entry<'_>| {
                entry.is_fill() && (has_missed_one || entry.stamp().time > there.at(entry.stamp().origin))
            };
            let is_ahead = |(origin, time): (_, Time)| time.min(newest) > there.at(origin);
            let may_have =
                has_missed_one || here.iter().any(is_ahead) || stripe.knowledge.heard().of(slot).iter().any(is_ahead);
            if may_have && stripe.drop_where(slot, is_unseen) {
                stripe.resends.note_differing(slot);
                stripe.publish();
                slots.insert(slot);
            }
        }
        slots
    }
}

/// Returns whether a `primary` has seen a predecessor `there` that a replica has not seen `here`.
fn has_missed_incarnation(here: &Seen, primary: Origin, there: &Seen) -> bool {
    there.iter().any(|(origin, time)| {
        let is_former = origin.region() == primary.region() && ![primary, all_of(origin.region())].contains(&origin);
        is_former && time > there.base() && here.at(origin) <= here.base()
    })
}
