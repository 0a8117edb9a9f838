//! Incarnations whose number was used twice.
//!
//! A store counts everything of its own origin as seen. That is wrong in a region that started from old or empty disks:
//! other regions may hold records of an earlier incarnation with the same number, and would never send them. So a store
//! claims nothing of its origin when it asks for a clone. And when it learns that its incarnation was refused, it
//! withdraws its claims in the slots that no other region has sent yet. Its replicas withdraw theirs in all slots: the
//! primary has not passed on such records, since its watermarks seemed to cover them.

use clock::{Now, Origin, Time};

use super::Store;
use crate::progress::SeenTable;

impl Store {
    /// Returns what this node has seen, slot by slot, of all origins but its own.
    pub fn seen_table_of_others(&self, now: Now) -> SeenTable {
        let (mut table, own) = (self.seen_table(now), self.origin());
        table.retain(|origin| origin != own);
        table
    }

    /// Continues as `next` with all data, because other regions refuse the present incarnation. Clients may write
    /// meanwhile; no feed may run.
    pub fn outlive(&self, next: Origin) {
        self.begin_incarnation(next, self.matrix().birth(self.origin()), Time::ZERO);
        self.disown();
    }

    /// Withdraws claims to have seen the incarnations of this region. Their records count as heard, so feeds still pass
    /// them on.
    pub fn disown(&self) {
        (0..self.stripes()).for_each(|index| self.lock(index).disown());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::{Incarnation, Now, Origin, RegionId, Time};
    use node_protocol::slot::{Slot, SlotRange};

    use crate::{Store, StoreOptions};

    #[test]
    fn refused_incarnation_counts_as_seen_only_at_a_primary_in_slots_that_another_region_has_sent() {
        let origin = |region, incarnation| Origin::new(RegionId::new(region).unwrap(), Incarnation::new(incarnation));
        let (refused, next, foreign, time) = (origin(1, 0), origin(1, 5), origin(2, 0), Time::from_ntp64(1 << 40));
        let (now, sent) = (Now { wall: time, monotonic: Duration::ZERO }, SlotRange::new(0..100).unwrap());
        let seen = |continues: &dyn Fn(&Store)| {
            let peers = vec![foreign.region()];
            let options =
                StoreOptions { origin: refused, start: time, peers, stripes: 1, log_records: 1_024, hash_seed: 1 };
            let store = Store::new(&options);
            assert_eq!(store.seen_table_of_others(now).at(sent.first, refused), Time::ZERO);
            store.lock(0).advance_seen(&sent, foreign, time);
            continues(&store);
            let table = store.seen_table(now);
            [(sent.first, foreign), (sent.first, refused), (Slot::of(b"key"), refused)]
                .map(|(slot, of)| table.at(slot, of))
        };
        assert_eq!(seen(&|store| store.outlive(next)), [time, time, Time::ZERO]);
        let follows = |store: &Store| {
            store.follow(next, time);
            store.disown();
        };
        assert_eq!(seen(&follows), [time, Time::ZERO, Time::ZERO]);
    }
}
