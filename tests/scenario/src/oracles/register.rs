//! A key that only one region uses is linearizable.
//!
//! Checks promise 2: in a region, single-key operations on the primary are linearizable, except for writes that a
//! failed primary lost. So the history of such a key must be that of a register ([`linearizable`]), up to the first
//! failure in its region. Where a region evicts, a key may be absent at any time, so there is nothing to judge.
//!
//! A miss of a key that may be in doubt proves nothing (promise 6).

use std::{collections::BTreeMap, time::Duration};

use super::Finding;
use crate::{
    history::{Action, Found, History, Key, Kind, Operation, Outcome, RegionIndex, ValueId},
    linearizable::{self, is_linearizable},
    order::Order,
};

/// Reports every such key whose history is not linearizable.
pub fn judge(history: &History, order: &Order<'_>) -> Finding {
    let mut keys: BTreeMap<Key, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        if let Kind::Own(region) = operation.key.kind
            && !order.misses.may_evict(region, operation.key)
            && operation.called < first_death(history, region)
        {
            keys.entry(operation.key).or_default().push(operation);
        }
    }
    let mut finding = Finding::default();
    for (key, operations) in keys {
        let Kind::Own(region) = key.kind else { continue };
        let death = first_death(history, region);
        let is_miss = |operation: &Operation| matches!(operation.outcome, Outcome::Found(None) | Outcome::Was(false));
        let judged = operations.iter().filter(|operation| !is_miss(operation) || !order.misses.may_be_in_doubt(key));
        let told: Vec<_> = judged.filter_map(|operation| told(operation, region, death)).collect();
        finding.judged += told.len();
        if !is_linearizable(&told) {
            let what = format!("no order of its {} operations explains the results", told.len());
            finding.complain(key, what, &operations);
        }
    }
    finding
}

/// Returns the first time at which a region may have lost a write.
fn first_death(history: &History, region: RegionIndex) -> Duration {
    let deaths = history.losses.iter().filter(|loss| loss.region == region).map(|loss| loss.from);
    deaths.min().unwrap_or(Duration::MAX)
}

/// Converts an operation for the search; `None` if it proves nothing. A failure may undo an operation that returned
/// after it, so that operation counts as unanswered. A FLUSHALL of another region takes effect when its link delivers
/// it, or never, if the value here is newer.
fn told(operation: &Operation, region: RegionIndex, death: Duration) -> Option<linearizable::Operation> {
    let is_known = operation.is_done() && operation.returned < death && operation.region == region;
    let action = match (&operation.action, &operation.outcome) {
        (_, Outcome::Refused(_)) => return None,
        (Action::Set(value, _), _) => linearizable::Action::Set(number(*value)),
        (Action::Delete, Outcome::Was(was)) if is_known => linearizable::Action::Delete(Some(*was)),
        (Action::Delete | Action::Flush, _) => linearizable::Action::Delete(None),
        (Action::Get, Outcome::Found(None)) if is_known => linearizable::Action::Read(None),
        (Action::Get, Outcome::Found(Some(Found::Value(value)))) if is_known => {
            linearizable::Action::Read(Some(number(*value)))
        }
        _ => return None,
    };
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    let returned = is_known.then(|| nanos(operation.returned));
    Some(linearizable::Operation { called: nanos(operation.called), returned, action })
}

/// Returns a unique number for a value.
fn number(ValueId { client, number }: ValueId) -> u64 {
    u64::from(client.0) << 32 | u64::from(number)
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Action, Loss, Outcome},
        oracles::testing::{HERE, HistoryBuilder, OWN, THERE, ms},
    };

    fn scribe() -> HistoryBuilder {
        HistoryBuilder { key: OWN, ..HistoryBuilder::default() }
    }

    #[test]
    fn a_lost_write_is_found_unless_its_primary_died() {
        let mut scribe = scribe();
        scribe.set(HERE, 0..1, 1);
        scribe.read(HERE, 2..3, None);
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.losses = vec![Loss { region: HERE, from: ms(0), until: ms(2), whole: false }];
        assert_eq!(scribe.complaints(judge), 0);
    }

    #[test]
    fn a_miss_is_excused_only_by_early_forgetting_beside_an_older_peer() {
        for (has_older_peer, complaints) in [(true, 0), (false, 1)] {
            let mut scribe = scribe();
            scribe.set(HERE, 0..1, 1);
            scribe.read(HERE, 4..5, None);
            (scribe.history.forgets_early, scribe.history.has_older_peer) = (true, has_older_peer);
            assert_eq!(scribe.complaints(judge), complaints);
        }
    }

    #[test]
    fn operations_before_a_failure_are_still_judged() {
        let mut scribe = scribe();
        scribe.set(HERE, 0..1, 1);
        scribe.read(HERE, 2..3, None);
        scribe.set(HERE, 20..21, 2);
        scribe.history.losses = vec![Loss { region: HERE, from: ms(10), until: ms(30), whole: true }];
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn a_remote_flush_may_take_effect_late_but_a_local_one_is_immediate() {
        let mut scribe = scribe();
        scribe.set(HERE, 0..1, 1);
        scribe.note(THERE, 2..3, Action::Flush, Outcome::Done);
        scribe.read(HERE, 4..5, Some(1));
        scribe.read(HERE, 60..61, None);
        assert_eq!(scribe.complaints(judge), 0);
        scribe.set(HERE, 62..63, 2);
        scribe.note(HERE, 64..65, Action::Flush, Outcome::Done);
        scribe.read(HERE, 66..67, Some(2));
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn a_write_without_a_reply_may_take_effect_late_or_never() {
        let mut scribe = scribe();
        scribe.lost_set(HERE, 0..1, 1);
        scribe.refused_set(HERE, 0..1, 2);
        scribe.read(HERE, 2..3, None);
        scribe.read(HERE, 4..5, Some(1));
        assert_eq!(scribe.complaints(judge), 0);
        scribe.read(HERE, 6..7, Some(2));
        assert_eq!(scribe.complaints(judge), 1);
    }
}
