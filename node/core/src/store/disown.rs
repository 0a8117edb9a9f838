//! Lives whose number was used twice.
//!
//! A store counts everything of its own origin as seen. That is wrong in a region that started from old or empty disks:
//! other regions may hold records of an earlier life with the same number, and would never send them. So a store claims
//! nothing of its origin when it asks for a clone. And when it learns that its life was refused, it withdraws its
//! claims in the slots that no other region has sent yet.

use clock::{Now, Origin, Time};

use super::{SeenTable, Store, Stripe};

impl Store {
    /// Returns what this node has seen, slot by slot, of all origins but its own.
    pub fn seen_table_of_others(&self, now: Now) -> SeenTable {
        let (mut table, own) = (self.seen_table(now), self.origin());
        table.retain(|origin| origin != own);
        table
    }

    /// Continues as `life` with all data, because other regions refuse the present life. Clients may write meanwhile;
    /// no feed may run.
    pub fn outlive(&self, life: Origin) {
        self.begin_life(life, self.matrix().birth(self.origin()), Time::ZERO);
        self.disown();
    }

    /// Counts nothing as seen in the slots that no other region has sent. Their records count as heard, so feeds still
    /// pass them on.
    pub(crate) fn disown(&self) {
        (0..self.stripes()).for_each(|index| self.lock(index).disown());
    }
}

impl Stripe {
    fn disown(&mut self) {
        let region = self.hlc.origin().region();
        for slot in self.slots.clone().iter() {
            let (seen, newest) = (self.seen.of(slot), self.table(slot).newest);
            if seen.is_empty() || seen.iter().any(|(origin, time)| origin.region() != region && time > Time::ZERO) {
                continue;
            }
            for (origin, time) in seen.iter().filter(|_| newest > Time::ZERO) {
                self.heard.advance_slot(slot, origin, time.min(newest));
            }
            self.seen.clear(slot);
        }
    }
}
