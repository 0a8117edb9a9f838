//! [Flushes](crate::stripe::flush) of all stripes at once.

use std::sync::atomic::Ordering::Relaxed;

use clock::{Stamp, Time};
use node_protocol::{database::Database, slot::SlotSet};

use super::Store;
use crate::{limits::SWEEP_VISITS, records::Flush, stripe::Stripe};

impl Store {
    /// Ends a database, or all of them, in the slots that this node owns, here and in every region. Atomic within this
    /// node.
    pub fn flush(&self, database: Option<Database>, now: Time) -> Stamp {
        let mut stripes: Vec<_> = (0..self.stripes()).map(|index| self.lock(index)).collect();
        self.flush_held(stripes.iter_mut().map(|stripe| &mut **stripe), database, now)
    }

    /// As [`flush`](Self::flush), for a caller that already holds the locks of all stripes.
    ///
    /// # Panics
    /// If there is no stripe.
    pub fn flush_held<'a>(
        &self,
        stripes: impl Iterator<Item = &'a mut Stripe>,
        database: Option<Database>,
        now: Time,
    ) -> Stamp {
        let mut stripes: Vec<_> = stripes.collect();
        let stamp =
            stripes.iter_mut().map(|stripe| stripe.issue_flush(now)).max().expect("a store has at least one stripe");
        let owned = self.owned().unwrap_or_else(|| SlotSet::all().into());
        for stripe in stripes {
            stripe.knowledge.hlc.observe(stamp.time);
            stripe.renew_joint();
            stripe.flush(owned.ranges(), Flush { database, stamp });
        }
        stamp
    }

    /// Removes entries that a flush has ended, until at most `limit` bytes are in use.
    pub(super) fn sweep_flushed_down_to(&self, limit: usize) {
        let is_due = || self.settings.sweeping.load(Relaxed) > 0 && self.settings.used_bytes() > limit;
        for index in 0..self.stripes() {
            while is_due() && self.lock(index).sweep_flushed(SWEEP_VISITS) {}
        }
    }
}
