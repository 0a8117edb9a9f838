//! Every value that is read was written by a client.
//!
//! A record is a state, which a merge accepts or rejects as a whole. This oracle checks that from the side of clients.
//! Every value that is read must have been written, to the same key, by a command that was sent before the read ended
//! and was not refused. A counter is at least 1 and at most the number of INCR commands, including those without a
//! reply. A typed key has all members of one value, and no others.

use std::{collections::BTreeMap, time::Duration};

use super::Finding;
use crate::{
    history::{Action, Found, History, Key, Kind, Operation, Outcome},
    order::Order,
};

/// Reports every value that no client can have written.
pub fn judge(history: &History, order: &Order<'_>) -> Finding {
    let mut finding = Finding::default();
    let counted = increments(history);
    for read in &history.operations {
        let found = match &read.outcome {
            Outcome::Found(Some(found)) => found.clone(),
            Outcome::Number(number) if read.action == Action::Increment => Found::Number(*number),
            _ => continue,
        };
        finding.judged += 1;
        if let Some((what, written)) = complaint(order, &counted, read.key, &found, read.returned) {
            let shown: Vec<_> = written.into_iter().chain([read]).collect();
            finding.complain(read.key, what, &shown);
        }
    }
    for last in history.last.iter().chain(&history.on_replicas) {
        let Some(found) = &last.found else { continue };
        finding.judged += 1;
        if let Some((what, written)) = complaint(order, &counted, last.key, found, Duration::MAX) {
            let what = format!("at the end, in {}: {what}", history.name(last.region));
            finding.complain(last.key, what, &written.into_iter().collect::<Vec<_>>());
        }
    }
    for view in history.views.iter().filter(|view| view.key.is_typed) {
        let Some(found) = &view.found[0] else { continue };
        finding.judged += 1;
        if let Some((what, _)) = complaint(order, &counted, view.key, found, view.at) {
            finding.complain(view.key, format!("{what} {}", history.show_view(view)), &[]);
        }
    }
    finding
}

/// Returns the times at which INCR was called for each key, sorted.
fn increments(history: &History) -> BTreeMap<Key, Vec<Duration>> {
    let mut counted: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let may_count = |operation: &&Operation| operation.action == Action::Increment && operation.may_be_done();
    for operation in history.operations.iter().filter(may_count) {
        counted.entry(operation.key).or_default().push(operation.called);
    }
    counted.values_mut().for_each(|times| times.sort());
    counted
}

/// Returns what is wrong with a value that was found at a key by this time, and the operation that wrote the value.
fn complaint<'a>(
    order: &Order<'a>,
    counted: &BTreeMap<Key, Vec<Duration>>,
    key: Key,
    found: &Found,
    by: Duration,
) -> Option<(String, Option<&'a Operation>)> {
    // These have an oracle of their own.
    if matches!(key.kind, Kind::Members(_) | Kind::Stream | Kind::Fields) {
        return None;
    }
    if let Found::Number(number) = found {
        if matches!(key.kind, Kind::Account(..)) {
            return None;
        }
        let times = counted.get(&key).map_or(&[][..], Vec::as_slice);
        let most = times.partition_point(|called| *called <= by) as i64;
        let what = format!("the counter is {number}, but INCR was called {most} times");
        return (!(1..=most).contains(number)).then_some((what, None));
    }
    let Some(written) = order.write_of(found) else { return Some((format!("no client has written {found}"), None)) };
    let what = match written {
        _ if written.key != key => format!("{found} was written to {}", written.key),
        _ if !written.may_be_done() || written.outcome == Outcome::Was(false) => {
            format!("{found} was refused, but is there")
        }
        _ if written.called > by => format!("{found} was read before it was written"),
        _ => return None,
    };
    Some((what, Some(written)))
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Action, Found, Outcome},
        oracles::testing::{self, COUNTER, HERE, HistoryBuilder, OWN, THERE},
    };

    /// Returns the first violation in a history.
    fn complaint(scribe: &HistoryBuilder) -> Option<String> {
        testing::judge(judge, &scribe.history).violations.into_iter().next().map(|violation| violation.what)
    }

    #[test]
    fn a_value_that_no_client_wrote_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.lost_set(HERE, 0..1, 2);
        scribe.read(THERE, 2..3, Some(1));
        scribe.read(THERE, 2..3, Some(2));
        assert_eq!(complaint(&scribe), None);
        scribe.read(THERE, 2..3, Some(3));
        assert_eq!(complaint(&scribe).as_deref(), Some("no client has written c1.3"));
    }

    #[test]
    fn torn_bytes_are_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.note(HERE, 0..1, Action::Get, Outcome::Found(Some(Found::Unexpected("c1.1..x".to_owned()))));
        assert_eq!(complaint(&scribe).as_deref(), Some("no client has written \"c1.1..x\""));
    }

    #[test]
    fn a_refused_write_that_takes_effect_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.refused_set(HERE, 0..1, 1);
        scribe.ends([None, Some(1)]);
        assert!(complaint(&scribe).unwrap().contains("at the end, in there: c1.1 was refused"));
    }

    #[test]
    fn a_value_of_another_key_or_from_the_future_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 5..6, 1);
        scribe.read(HERE, 2..3, Some(1));
        assert!(complaint(&scribe).unwrap().contains("before it was written"));
        scribe.history.operations.pop();
        scribe.key = OWN;
        scribe.read(HERE, 7..8, Some(1));
        assert!(complaint(&scribe).unwrap().contains("was written to shared{0}"));
    }

    #[test]
    fn a_counter_above_the_number_of_increments_is_found() {
        let mut scribe = HistoryBuilder { key: COUNTER, ..HistoryBuilder::default() };
        scribe.note(HERE, 0..1, Action::Increment, Outcome::Number(1));
        scribe.note(HERE, 0..1, Action::Increment, Outcome::Unknown("gone".to_owned()));
        scribe.note(THERE, 2..3, Action::Get, Outcome::Found(Some(Found::Number(2))));
        assert_eq!(complaint(&scribe), None);
        scribe.note(THERE, 2..3, Action::Get, Outcome::Found(Some(Found::Number(3))));
        assert!(complaint(&scribe).unwrap().contains("the counter is 3"));
    }
}
