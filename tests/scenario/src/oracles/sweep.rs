//! The search that two oracles share: it finds reads that are older than what their region had seen.
//!
//! Each write or delete that a region has certainly seen sets a bar: a later read must not return a value that is
//! certainly older. Bars never expire, so it is enough to remember the latest one of each region and kind, and a single
//! pass in order of time finds all such reads.

use std::{collections::BTreeMap, time::Duration};

use super::Finding;
use crate::{
    history::{Action, History, Key, Operation, RegionIndex},
    order::Order,
};

/// A write that a region had seen by a given time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bar<'a> {
    /// The latest time at which the region had seen the write.
    pub(super) known: Duration,
    /// The write or delete.
    pub(super) write: &'a Operation,
    /// The operation that proves it.
    pub(super) shown: &'a Operation,
}

/// Reports each read that is older than a bar. `bars_of` returns the bar that an operation sets, if any.
pub(super) fn older_reads<'a>(
    history: &'a History,
    order: &Order<'a>,
    bars_of: impl Fn(&'a Operation) -> Option<Bar<'a>>,
    what: &str,
) -> Finding {
    let mut finding = Finding::default();
    let mut groups: BTreeMap<(RegionIndex, Key), Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        groups.entry((operation.region, operation.key)).or_default().push(operation);
    }
    for ((region, _), operations) in groups {
        let mut bars: Vec<_> = operations.iter().filter_map(|operation| bars_of(operation)).collect();
        bars.sort_by_key(|bar| bar.known);
        let mut reads: Vec<_> = operations.into_iter().filter(|operation| operation.read().is_some()).collect();
        reads.sort_by_key(|read| read.called);
        let mut bars = bars.into_iter().peekable();
        let mut best: BTreeMap<(RegionIndex, bool), Bar<'_>> = BTreeMap::new();
        for read in reads {
            while let Some(bar) = bars.next_if(|bar| bar.known < read.called) {
                let kept = best.entry((bar.write.region, bar.write.action == Action::Flush)).or_insert(bar);
                if bar.write.called > kept.write.called || history.may_be_forgotten(region, kept.known, bar.known) {
                    *kept = bar;
                }
            }
            finding.judged += 1;
            let Some(written) = read.read_value().and_then(|value| order.write(value)) else { continue };
            let holds = |bar: &&Bar<'_>| !history.may_be_forgotten(region, bar.known, read.called);
            if let Some(bar) = best.values().filter(holds).find(|bar| order.is_before(written, bar.write)) {
                finding.complain(read.key, what.to_owned(), &[written, bar.write, bar.shown, read]);
            }
        }
    }
    finding
}
