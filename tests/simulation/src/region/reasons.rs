//! Collects the counters that give a miss its reason. A process takes its own with it when it ends.

use std::{collections::BTreeSet, time::Duration};

use clock::{Origin, Stamp};
use node_store::FeedItem;

use super::{Load, Process, Region};

/// What the processes of a region have counted.
#[derive(Debug, Default)]
pub(crate) struct Reasons {
    pub(crate) evicted: u64,
    /// Values that were refused or dropped in doubt while the region was not behind.
    pub(crate) refused_news: u64,
    /// Whether any was while the region was behind, or was a write that only a failed primary had.
    pub(crate) has_failover_doubts: bool,
    /// When a primary has last continued with less data than its predecessor had, until the region has caught up.
    pub(crate) behind_since: Option<Duration>,
}

/// The values that a process has refused or dropped in doubt.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    count: (u64, u64),
    /// Whether one of them was a write that a failed primary had not passed on.
    has_lost_write: bool,
}

impl Process {
    /// Notes a change that has just arrived, if it made the store refuse or drop a value.
    pub(super) fn note_doubts(&self, change: &[FeedItem<'_>], cut_short: &BTreeSet<Origin>) {
        let (counters, doubts) = (self.store.counters(), &mut *self.doubts.borrow_mut());
        let count = (counters.refused_news, counters.dropped_in_doubt);
        let before = std::mem::replace(&mut doubts.count, count);
        if before != count {
            if let Load::Mixed { journal, .. } = &self.load {
                journal.watch.iter().for_each(|watch| watch.note_doubted(&self.label(), change));
            }
            let is_lost = |stamp: Stamp| cut_short.contains(&stamp.origin);
            doubts.has_lost_write |= before.0 != count.0 && change.iter().filter_map(FeedItem::stamp).any(is_lost);
        }
    }
}

impl Region {
    /// Notes that a process ends. If it is a primary and no replica outlives it, no successor knows its incarnation.
    pub(super) fn note_end(&self, index: usize, ends_with_all: bool) {
        let process = &self.processes[index];
        if let Load::Mixed { journal, .. } = &self.load
            && process.speaks.is_some()
            && (ends_with_all || process.sources.is_empty())
        {
            journal.cut_short.borrow_mut().insert(process.store.origin());
        }
    }

    /// Notes that a process is about to continue with less data than its predecessor may have had.
    pub(super) fn note_heir(&mut self, index: usize) {
        if let Load::Mixed { journal, .. } = &self.load
            && self.injuries.iter().any(|injury| injury.until.is_none())
        {
            self.reasons.behind_since = Some(self.now);
            let matrix = self.processes[index].store.matrix();
            journal.cut_short.borrow_mut().extend(matrix.speakers(self.make.id).map(|(origin, _)| origin));
        }
    }

    /// Adds what a process has counted since the last call. Call it often, and before the process drops slots.
    pub(crate) fn count_reasons(&mut self, index: usize) {
        let process = &mut self.processes[index];
        let counters = process.store.counters();
        let more = counters.since(&process.counted);
        self.reasons.evicted += more.evicted;
        let doubted = more.refused_news + more.dropped_in_doubt;
        if std::mem::take(&mut process.doubts.get_mut().has_lost_write) || self.reasons.behind_since.is_some() {
            self.reasons.has_failover_doubts |= doubted > 0;
        } else {
            self.reasons.refused_news += doubted;
        }
        process.counted = counters;
    }
}
