//! The greatest stamp wins.
//!
//! Checks that the greater stamp always wins, in every region. The final value of a key must not be certainly older
//! than any acknowledged write, delete or FLUSHALL, unless that was lost with its primary. The ledger judges keys that
//! are absent at the end.

use std::collections::BTreeMap;

use super::Finding;
use crate::{
    history::{Action, History, Key, Operation},
    order::Order,
};

/// Reports every final value that is older than an acknowledged write or delete.
pub fn judge(history: &History, order: &Order<'_>) -> Finding {
    let mut finding = Finding::default();
    let mut newest = newest_by_region(history);
    for last in history.last.iter().filter(|last| history.judged.contains(&last.region)) {
        let Some(standing) = last.found.as_ref().and_then(|found| order.write_of(found)) else { continue };
        finding.judged += 1;
        let rivals = newest.entry(last.key).or_default();
        if let Some(rival) = rivals.iter().find(|rival| order.is_before(standing, rival)) {
            let what = format!("{} has an older value than one that was acknowledged", history.name(last.region));
            finding.complain(last.key, what, &[standing, rival]);
        }
    }
    finding
}

/// Returns for each key and judged region the acknowledged write or delete that was called last, and the last FLUSHALL,
/// ignoring those that may be lost.
fn newest_by_region(history: &History) -> BTreeMap<Key, Vec<&Operation>> {
    let mut newest = BTreeMap::<_, Vec<&Operation>>::new();
    let is_rival = |operation: &&Operation| {
        let Operation { region, called, returned, .. } = **operation;
        let is_change = matches!(operation.action, Action::Set(..) | Action::Delete | Action::Flush);
        let stays = history.judged.contains(&region) && !history.may_be_lost(region, called, returned);
        is_change && operation.key.is_register() && operation.is_done() && stays
    };
    for operation in history.operations.iter().filter(is_rival) {
        let rivals = newest.entry(operation.key).or_default();
        let is_flush = |operation: &Operation| operation.action == Action::Flush;
        let is_alike = |rival: &Operation| (rival.region, is_flush(rival)) == (operation.region, is_flush(operation));
        match rivals.iter_mut().find(|rival| is_alike(rival)) {
            Some(rival) if rival.called < operation.called => *rival = operation,
            Some(_) => {}
            None => rivals.push(operation),
        }
    }
    newest
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Action, Loss, Outcome},
        oracles::testing::{HERE, HistoryBuilder, THERE, ms},
    };

    #[test]
    fn a_lesser_stamp_that_wins_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.read(THERE, 60..61, Some(1));
        scribe.set(THERE, 62..63, 2);
        scribe.ends([Some(2), Some(2)]);
        assert_eq!(scribe.complaints(judge), 0);
        scribe.history.last.clear();
        scribe.ends([Some(1), Some(1)]);
        assert_eq!(scribe.complaints(judge), 2);
    }

    #[test]
    fn a_value_that_is_older_than_a_delete_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(THERE, 0..1, 1);
        scribe.delete(HERE, 2_000..2_001);
        scribe.ends([None, Some(1)]);
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn a_value_that_a_flush_had_seen_but_another_region_keeps_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(THERE, 0..1, 1);
        scribe.note(HERE, 2_000..2_001, Action::Flush, Outcome::Done);
        scribe.ends([None, Some(1)]);
        assert_eq!(scribe.complaints(judge), 0, "the write may have arrived after the flush");
        scribe.read(HERE, 60..61, Some(1));
        assert_eq!(scribe.complaints(judge), 1);
        scribe.set(HERE, 2_002..2_003, 2);
        assert_eq!(scribe.complaints(judge), 1, "the write after the flush is one more rival");
        scribe.history.losses = vec![Loss { region: HERE, from: ms(1_999), until: ms(2_004), whole: false }];
        assert_eq!(scribe.complaints(judge), 0);
    }

    #[test]
    fn either_of_two_concurrent_writes_may_win() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.set(THERE, 2..3, 2);
        scribe.ends([Some(1), Some(1)]);
        assert_eq!(scribe.complaints(judge), 0);
    }

    #[test]
    fn a_write_that_was_lost_with_its_primary_is_ignored() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.set(HERE, 20..21, 2);
        scribe.ends([Some(1), Some(1)]);
        assert_eq!(scribe.complaints(judge), 2);
        scribe.history.losses = vec![Loss { region: HERE, from: ms(15), until: ms(30), whole: false }];
        assert_eq!(scribe.complaints(judge), 0);
    }
}
