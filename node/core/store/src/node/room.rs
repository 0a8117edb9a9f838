//! Keeps the entries of all stripes under the memory limit.

use std::sync::atomic::Ordering::Relaxed;

use clock::{Incarnation, Time};

use super::Store;
use crate::{
    eviction::Eviction,
    limits::{
        ENTRY_BYTES_MIN, EVICTION_SPARED_MAX, EVICTION_STEPS_MAX, FULL_MARGIN_SHARE, PURGE_STEPS_MAX,
        PURGED_LEAVES_PER_HOLD, REPLICA_MARGIN_SHARE,
    },
    settings::Usage,
    stripe_set::StripeSet,
};

/// Memory is full, and the eviction policy allows nothing to be dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("command not allowed when used memory > 'maxmemory'")]
pub struct OutOfMemory;

impl Store {
    /// Returns whether entries take more memory than they may.
    pub fn is_full(&self) -> bool {
        let limit = self.settings.entries_max();
        limit != 0 && self.is_over(limit)
    }

    /// Returns whether entries exceed their limit so far that the additions of other regions have to wait.
    pub(crate) fn is_over_margin(&self) -> bool {
        self.exceeds_by(FULL_MARGIN_SHARE)
    }

    /// Returns whether it is worth asking for the additions that have had to wait.
    pub fn has_room_for_additions(&self) -> bool {
        !self.exceeds_by(2 * FULL_MARGIN_SHARE)
    }

    /// Returns whether entries exceed their limit by more than one part in this many. Tombstones do not count: they
    /// only go when the additions have arrived, since those hold back the frontier.
    fn exceeds_by(&self, share: usize) -> bool {
        let (settings, limit) = (&self.settings, self.settings.entries_max());
        limit != 0 && settings.used_bytes().saturating_sub(settings.tombstone_bytes()) > limit + limit / share
    }

    /// Returns whether entries exceed a limit, or not even one would fit.
    #[inline]
    fn is_over(&self, limit: usize) -> bool {
        let exceeds = |bytes: usize| bytes.max(ENTRY_BYTES_MIN) > limit;
        exceeds(self.settings.used_bytes()) && exceeds(self.settings.limited_bytes())
    }

    /// Drops values until memory is under its limit.
    ///
    /// # Errors
    /// [`OutOfMemory`] if the eviction policy allows nothing to be dropped.
    #[inline]
    pub fn make_room(&self, now: Time) -> Result<(), OutOfMemory> {
        let limit = self.settings.entries_max();
        if limit == 0 || !self.is_over(limit) {
            return Ok(());
        }
        self.evict_down_to(limit, now)
    }

    /// Returns whether some traces may stand for evicted values, which other regions still hold.
    pub fn may_trace_evictions(&self) -> bool {
        self.settings.trace_bytes.load(Relaxed) > 0
            && (self.counters().evicted > 0 || self.settings.may_have_copied_evictions())
    }

    /// Makes room at the cost of a hidden collection, if those exceed their share. Returns whether it has.
    fn evict_hidden(&self) -> bool {
        self.settings.policy().evicts_any()
            && self.settings.hidden_room().is_none()
            && (0..self.stripes()).any(|index| self.lock(index).evict_hidden())
    }

    /// Forgets the removed members beyond their budget. A burst would otherwise evict all values before the next sweep.
    fn forget_excess_removals(&self) {
        let mut index = 0;
        for _ in 0..PURGE_STEPS_MAX {
            if index == self.stripes() || !self.settings.has_too_many_removals() {
                return;
            }
            index += usize::from(!self.lock(index).tidy(PURGED_LEAVES_PER_HOLD));
        }
    }

    #[cold]
    fn evict_down_to(&self, limit: usize, now: Time) -> Result<(), OutOfMemory> {
        self.sweep_flushed_down_to(limit);
        self.forget_excess_removals();
        let is_replica = self.origin().incarnation() == Incarnation::UNBORN;
        let limit = if is_replica { limit + limit / REPLICA_MARGIN_SHARE } else { limit };
        if self.order.begins(self.settings.policy_version.load(Relaxed)) {
            // Queues with only a few of the present values would evict the newest, and adapt their sizes to that.
            (0..self.stripes()).for_each(|index| _ = self.lock(index).tend_queues());
        }
        let (mut hopeless, mut steps) = (StripeSet::NONE, 0);
        while self.is_over(limit) {
            let next = || self.evict_hand.fetch_add(1, Relaxed) % self.stripes();
            let wait_for = |index| (index, self.lock(index));
            let (index, mut stripe) = if self.settings.usage() == Usage::Queues {
                let free = self.order.due_stripes().find_map(|index| Some((index, self.try_lock(index)?)));
                free.unwrap_or_else(|| wait_for(self.order.due_stripes().next().unwrap_or_else(next)))
            } else {
                let sampled = next();
                self.lock(sampled).sample_for_eviction(now);
                self.settings.ageing.tend(|| {
                    let census = self.census();
                    if self.settings.policy().is_volatile() { census.volatile } else { census.values }
                });
                // Another worker may be evicting in the best stripe.
                let best = self.order.scores.best(sampled);
                let other = || Some((sampled, self.try_lock(sampled).filter(|it| it.may_evict_in_bulk())?));
                self.try_lock(best).map(|stripe| (best, stripe)).or_else(other).unwrap_or_else(|| wait_for(best))
            };
            match stripe.evict_some(now, steps >= EVICTION_STEPS_MAX) {
                Eviction::Dropped => (hopeless, steps) = (StripeSet::NONE, 0),
                Eviction::NotYet => steps += 1,
                Eviction::Spared => steps += EVICTION_STEPS_MAX / EVICTION_SPARED_MAX,
                Eviction::NothingToDrop => hopeless.insert(index),
            }
            drop(stripe);
            if hopeless.len() == self.stripes() && !self.evict_hidden() {
                return Err(OutOfMemory);
            }
        }
        Ok(())
    }
}
