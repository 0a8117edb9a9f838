//! In a region no key goes back to an older value.
//!
//! Checks promise 3: within a region a key never goes back to an older stamp, and neither do replicated writes after a
//! failover. This oracle needs neither clocks nor the order of writes. Each value is written once, so it has one stamp:
//! if a region shows a value, then another one, and then the first again, its stamps have gone back. The same holds if
//! the key is absent in between, unless the region evicts or was being refilled, and so had lost the value only for a
//! while. Each node decides by its own clock whether a value has expired. So after a failover an expired value may be
//! visible again, for as long as the clocks differ.

use std::{collections::BTreeMap, time::Duration};

use super::Finding;
use crate::{
    history::{Action, Found, History, Key, Operation, Outcome, RegionIndex, ValueId},
    order::Order,
};

/// Reports every value that returns after another one in the same region.
pub fn judge(history: &History, order: &Order<'_>) -> Finding {
    let mut groups: BTreeMap<(RegionIndex, Key), Vec<Observation<'_>>> = BTreeMap::new();
    for operation in &history.operations {
        if let Some(found) = sight(operation) {
            groups.entry((operation.region, operation.key)).or_default().push(Observation { found, operation });
        }
    }
    let expiring = history.operations.iter().filter_map(|operation| match operation.action {
        Action::Set(value, Some(ttl)) => Some((value, (operation.called + ttl).saturating_sub(history.apart()))),
        _ => None,
    });
    let expiries: BTreeMap<ValueId, Duration> = expiring.collect();
    let mut finding = Finding::default();
    for ((region, key), sights) in groups {
        if key.is_register() {
            finding.judged += sights.len();
            judge_one(history, order, region, sights, &expiries, &mut finding);
        }
    }
    finding
}

/// A value that a client read or wrote; `None` if the key was absent.
#[derive(Clone, Copy, Debug)]
struct Observation<'a> {
    found: Option<ValueId>,
    operation: &'a Operation,
}

fn sight(operation: &Operation) -> Option<Option<ValueId>> {
    match (operation.value(), &operation.outcome) {
        (Some(value), Outcome::Done) => Some(Some(value)),
        (_, Outcome::Found(None)) => Some(None),
        (_, Outcome::Found(Some(Found::Value(value)))) => Some(Some(*value)),
        _ => None,
    }
}

/// Judges one key in one region. `expiries` has the earliest time at which a value may have expired on any node.
fn judge_one(
    history: &History,
    order: &Order<'_>,
    region: RegionIndex,
    mut sights: Vec<Observation<'_>>,
    expiries: &BTreeMap<ValueId, Duration>,
    finding: &mut Finding,
) {
    sights.sort_by_key(|sight| sight.operation.called);
    // For each value, the observation that ended first and the one that began last. A value that only a failed primary
    // had may return later; then its first observation is after the return.
    let mut lasts: BTreeMap<_, &Operation> = BTreeMap::new();
    for Observation { found, operation } in &sights {
        if let Some(value) = *found {
            lasts.insert(value, operation);
        }
    }
    let mut ends: BTreeMap<_, (&Operation, &Operation)> = BTreeMap::new();
    for Observation { found, operation } in &sights {
        let Some((value, last)) = found.and_then(|value| Some((value, *lasts.get(&value)?))) else { continue };
        if history.may_be_forgotten(region, operation.returned, last.called) {
            continue;
        }
        let (first, _) = ends.entry(value).or_insert((operation, last));
        if operation.returned < first.returned {
            *first = operation;
        }
    }
    for (value, (first, last)) in ends {
        let misses_excused = order.misses.may_lack(region, last.key);
        let start = sights.partition_point(|sight| sight.operation.called <= first.returned);
        let end = sights.partition_point(|sight| sight.operation.called < last.called);
        let has_expired = |other: &Observation<'_>| {
            other.found.is_none() && expiries.get(&value).is_some_and(|from| other.operation.returned >= *from)
        };
        let is_between = |other: &&Observation<'_>| {
            other.found != Some(value)
                && !has_expired(other)
                && other.operation.returned < last.called
                && !is_excused(history, region, other, misses_excused, last.called)
        };
        if let Some(other) = sights.get(start..end).unwrap_or_default().iter().find(is_between) {
            let what = format!("{value} was seen, then something else, then {value} again");
            finding.complain(last.key, what, &[first, other.operation, last]);
        }
    }
}

/// Returns whether the observation in between proves nothing.
fn is_excused(history: &History, region: RegionIndex, sight: &Observation<'_>, misses: bool, later: Duration) -> bool {
    let Operation { called, returned, .. } = *sight.operation;
    match sight.found {
        None => misses || history.may_be_lost(region, called, returned),
        Some(_) => history.may_be_forgotten(region, returned, later),
    }
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Loss, Skew},
        oracles::testing::{HERE, HistoryBuilder, THERE, ms},
    };

    #[test]
    fn a_value_that_returns_after_another_is_found_regardless_of_clocks() {
        let mut scribe = HistoryBuilder::default();
        scribe.read(HERE, 0..1, Some(1));
        scribe.read(HERE, 2..3, Some(2));
        assert_eq!(scribe.complaints(judge), 0);
        scribe.read(THERE, 4..5, Some(1));
        assert_eq!(scribe.complaints(judge), 0, "in the other region the newer value may still be on its way");
        scribe.read(HERE, 4..5, Some(1));
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn a_value_that_has_expired_on_one_clock_only_may_be_read_again() {
        let mut scribe = HistoryBuilder::default();
        scribe.set_for(THERE, 0..1, 1, 100);
        scribe.read(HERE, 20..21, Some(1));
        scribe.read(HERE, 70..71, None);
        scribe.read(HERE, 90..91, Some(1));
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.skews = vec![Skew { least_ms: -10, most_ms: 20, back_ms: 0 }, Skew::default()];
        assert_eq!(scribe.complaints(judge), 0);
        scribe.read(HERE, 60..61, None);
        assert_eq!(scribe.complaints(judge), 1, "no clock was so far ahead");
    }

    #[test]
    fn an_own_write_counts_as_an_observation() {
        let mut scribe = HistoryBuilder::default();
        scribe.read(HERE, 0..1, Some(1));
        scribe.set(HERE, 2..3, 2);
        scribe.read(HERE, 4..5, Some(1));
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.operations.clear();
        scribe.read(HERE, 0..1, Some(1));
        scribe.lost_set(HERE, 2..3, 2);
        scribe.read(HERE, 4..5, Some(1));
        assert_eq!(scribe.complaints(judge), 0, "the write may never have been executed");
    }

    #[test]
    fn overlapping_observations_prove_nothing() {
        let mut scribe = HistoryBuilder::default();
        scribe.read(HERE, 0..3, Some(1));
        scribe.read(HERE, 2..5, Some(2));
        scribe.read(HERE, 4..6, Some(1));
        assert_eq!(scribe.complaints(judge), 0);
    }

    #[test]
    fn a_value_that_returns_after_a_miss_is_found_unless_the_miss_is_excused() {
        let mut scribe = HistoryBuilder::default();
        scribe.read(HERE, 0..1, Some(1));
        scribe.read(HERE, 2..3, None);
        scribe.read(HERE, 4..5, Some(1));
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.evicted = vec![HERE];
        assert_eq!(scribe.complaints(judge), 0);
        scribe.history.evicted.clear();
        scribe.history.losses = vec![Loss { region: HERE, from: ms(1), until: ms(3), whole: true }];
        assert_eq!(scribe.complaints(judge), 0);
    }

    #[test]
    fn a_failed_primary_excuses_only_its_last_writes() {
        let mut scribe = HistoryBuilder::default();
        scribe.read(HERE, 0..1, Some(1));
        scribe.set(HERE, 20..21, 2);
        scribe.read(HERE, 40..41, Some(1));
        scribe.history.losses = vec![Loss { region: HERE, from: ms(15), until: ms(30), whole: false }];
        assert_eq!(scribe.complaints(judge), 0);
        scribe.history.losses[0].from = ms(22);
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn a_write_that_returns_from_a_failed_primary_is_a_new_observation() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 20..21, 2);
        scribe.read(HERE, 40..41, Some(1));
        scribe.read(HERE, 60..61, Some(2));
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.losses = vec![Loss { region: HERE, from: ms(15), until: ms(30), whole: false }];
        assert_eq!(scribe.complaints(judge), 0);
        scribe.read(HERE, 80..81, Some(1));
        assert_eq!(scribe.complaints(judge), 1, "the returned value must stay");
    }
}
