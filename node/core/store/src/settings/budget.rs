//! The memory that all stripes use, and how the budget for tombstones is divided.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use clock::Time;

use super::{EvictionPolicy, Settings};
use crate::limits::{
    BUDGET_SHARES, HIDDEN_BUDGET_SHARES, LIMITED_TOMBSTONE_BYTES_MIN, REMOVAL_SPARED, SLACK_BYTES_MAX, SLACK_SHARES,
    SPARED_BUDGET_SHARES, TRACE_BYTES_MIN, TRACED_MEMBERS, TRACED_MEMBERS_SHARES,
};

/// The part of one stripe in the totals, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Footprint {
    pub(crate) used: usize,
    pub(crate) hidden: usize,
    pub(crate) tombstones: usize,
    pub(crate) removals: usize,
}

impl Footprint {
    fn is_within(&self, slack: usize, other: &Self) -> bool {
        self.used.abs_diff(other.used).max(self.tombstones.abs_diff(other.tombstones)) <= slack
            && self.hidden == other.hidden
    }
}

impl Settings {
    /// Returns by how many bytes the totals may miss the present memory of a stripe.
    #[inline]
    pub(crate) fn slack(&self) -> usize {
        self.slack.load(Relaxed)
    }

    pub(crate) fn allow_slack(&self, stripes: usize) {
        self.lax_stripes.store(stripes, Relaxed);
        self.fit_slack();
    }

    pub(super) fn fit_slack(&self) {
        let least = self.tombstone_budget().min(self.max_memory().wrapping_sub(1));
        let fitting = (least / SLACK_SHARES).checked_div(self.lax_stripes.load(Relaxed));
        self.slack.store(fitting.unwrap_or(0).min(SLACK_BYTES_MAX), Relaxed);
    }

    /// Replaces what a stripe has `published`, unless that is within a `slack`. Only totals that change are written, since
    /// all cores share them.
    #[inline]
    pub(crate) fn publish(&self, published: &mut Footprint, present: Footprint, slack: usize) {
        if slack > 0 && present.is_within(slack, published) {
            return;
        }
        let update = |total: &AtomicUsize, published: &mut usize, present: usize| {
            if present != *published {
                total.fetch_add(present.wrapping_sub(*published), Relaxed);
                *published = present;
            }
        };
        update(&self.used_bytes, &mut published.used, present.used);
        update(&self.hidden_bytes, &mut published.hidden, present.hidden);
        if present.tombstones != published.tombstones {
            update(&self.tombstone_bytes, &mut published.tombstones, present.tombstones);
            update(&self.removal_bytes, &mut published.removals, present.removals);
        }
    }

    /// Returns the bytes that entries, tables and tombstones use.
    #[inline]
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Relaxed)
    }

    /// Returns the used bytes that count against the memory limit.
    pub(crate) fn limited_bytes(&self) -> usize {
        self.used_bytes().saturating_sub(self.tombstone_bytes().min(self.free_tombstone_bytes.load(Relaxed)))
    }

    /// Returns the bytes that tombstones, markers, removed members and traces use.
    pub fn tombstone_bytes(&self) -> usize {
        self.tombstone_bytes.load(Relaxed)
    }

    /// Returns how many bytes tombstones and markers may use before the oldest are forgotten early.
    pub fn tombstone_budget(&self) -> usize {
        self.tombstone_budget.load(Relaxed)
    }

    /// Sets the budget for tombstones and markers, in bytes.
    pub fn set_tombstone_budget(&self, bytes: usize) {
        self.tombstone_budget.store(bytes, Relaxed);
        self.fit_slack();
    }

    /// Lets tombstones and markers take this many bytes beside the memory limit. Their number follows the rate of
    /// evictions, so they would take the room of a small cache's values.
    pub fn set_free_tombstone_bytes(&self, bytes: usize) {
        self.free_tombstone_bytes.store(bytes, Relaxed);
    }

    /// Returns the budget that applies: at most half of what entries may use, unless that is tiny.
    pub fn tombstone_bytes_max(&self) -> usize {
        self.tombstone_budget().min(self.half_of_room().max(LIMITED_TOMBSTONE_BYTES_MIN))
    }

    /// Returns half of what entries may use. Other uses of memory can take up to half of the limit from them.
    fn half_of_room(&self) -> usize {
        let limit = self.max_memory();
        self.entries_max().clamp(limit / 2, limit).wrapping_sub(1) / 2
    }

    /// Returns whether the oldest tombstones and markers have to be forgotten early.
    pub(crate) fn has_too_many_graves(&self) -> bool {
        let (all, most) = (self.tombstone_bytes(), self.tombstone_bytes_max());
        let others = || self.removal_bytes.load(Relaxed) + self.trace_bytes.load(Relaxed);
        all > most && all.saturating_sub(others()) > self.grave_bytes_min()
    }

    /// Returns how many bytes tombstones and markers may use in any case.
    pub(crate) fn grave_bytes_min(&self) -> usize {
        self.tombstone_bytes_max() / BUDGET_SHARES
    }

    /// Returns whether removed members alone exceed the budget.
    pub(crate) fn has_too_many_removals(&self) -> bool {
        self.removal_bytes.load(Relaxed) > self.tombstone_bytes_max()
    }

    /// Returns whether the members that were removed at a time have to be forgotten early.
    ///
    /// A write stays: the trace of a removal within the lag would end the writes that are on their way. The first stripe
    /// that finds the budget full would forget those too. So they wait until the others have forgotten older ones.
    pub(crate) fn must_forget_removals(&self, time: Time, now: Time) -> bool {
        let (removals, most, confirmed) =
            (self.removal_bytes.load(Relaxed), self.tombstone_bytes_max(), self.confirmed());
        if time.after(REMOVAL_SPARED) < now {
            return self.tombstone_bytes() > most && removals > most / BUDGET_SHARES;
        }
        let is_on_its_way = Time::ZERO < confirmed && confirmed < time;
        removals > most.saturating_add(if is_on_its_way { most / BUDGET_SHARES } else { 0 })
    }

    /// Returns how many bytes hidden collections take beside their entries.
    pub(crate) fn hidden_bytes(&self) -> usize {
        self.hidden_bytes.load(Relaxed)
    }

    /// Returns how many they may take.
    pub(crate) fn hidden_bytes_max(&self) -> usize {
        self.tombstone_bytes_max().min(self.half_of_room()) / HIDDEN_BUDGET_SHARES
    }

    /// Returns how many of those are free; `None` if they take more.
    pub(crate) fn hidden_room(&self) -> Option<usize> {
        self.hidden_bytes_max().checked_sub(self.hidden_bytes())
    }

    /// Notes that traces have come from a snapshot, or from another node of this region.
    pub(crate) fn note_copied_traces(&self) {
        self.has_copied_traces.store(true, Relaxed);
    }

    /// Returns whether such traces may stand for evictions. The node that left them had the same settings.
    pub(crate) fn may_have_copied_evictions(&self) -> bool {
        self.has_copied_traces.load(Relaxed) && self.max_memory() != 0 && self.policy() != EvictionPolicy::NoEviction
    }

    /// Returns how many bytes traces may use.
    pub(crate) fn trace_bytes_max(&self) -> usize {
        let least = TRACE_BYTES_MIN.min(self.max_memory().wrapping_sub(1) / 4);
        self.trace_share().max(least)
    }

    /// Returns how many live members of one collection may leave a trace now.
    pub(crate) fn traced_members_max(&self) -> usize {
        let free = (self.trace_bytes_max() / TRACED_MEMBERS_SHARES).saturating_sub(self.trace_bytes.load(Relaxed));
        (free / size_of::<u64>()).clamp(*TRACED_MEMBERS.start(), *TRACED_MEMBERS.end())
    }

    /// Returns the part of the budget that is reserved neither for tombstones nor for removed members.
    fn trace_share(&self) -> usize {
        self.tombstone_bytes_max() / BUDGET_SHARES * (BUDGET_SHARES - 2)
    }

    /// Returns how many bytes spared entries may use in any case.
    pub(crate) fn spared_bytes_min(&self) -> usize {
        self.tombstone_bytes_max() / SPARED_BUDGET_SHARES
    }

    /// Returns how many they may use now: the share of traces, as far as those and removed members leave it.
    pub(crate) fn spared_bytes_max(&self) -> usize {
        let others = self.removal_bytes.load(Relaxed) + self.trace_bytes.load(Relaxed);
        self.trace_share().saturating_sub(others).max(self.spared_bytes_min())
    }
}
