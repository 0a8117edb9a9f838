//! Nothing of a [pattern](crate::key::Pattern) counts twice or after its delete, and no window loses its expiry.
//!
//! `sums` checks that nothing is lost.

use super::{Finding, sums::drained};
use crate::{
    history::{Action, Found, History, Kind, Operation},
    key::Pattern,
    order::Order,
};

/// Reports every such key that has too much at the end, or no expiry.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    for key in order.keys() {
        let (Kind::Pattern(pattern), all) = (key.kind, order.operations(key)) else { continue };
        let stays = |one: &Operation| {
            let is_kept = !history.may_be_forgotten(one.region, one.called, std::time::Duration::MAX)
                && !history.may_be_lost(one.region, one.called, one.returned);
            one.is_done() && is_kept && history.judged.contains(&one.region) && history.merges_patterns(one)
        };
        let is_deleted = |one: &Operation| {
            let is_later = |delete: &&Operation| delete.region == one.region && one.returned < delete.called;
            one.is_done()
                && stays(one)
                && all.iter().filter(|it| it.action == Action::Delete && stays(it)).any(is_later)
        };
        let increments = all.iter().filter(|one| one.action == Action::Increment && one.may_be_done());
        let most = increments.filter(|one| !is_deleted(one)).count() as i64;
        // A drain that is lost or dropped leaves its increments for the next one.
        let is_once = all.iter().filter(|one| one.action == Action::Drain && one.may_be_done()).all(|one| stays(one));
        let drained = drained(all).filter(|_| is_once && !order.misses.may_be_evicted(key)).unwrap_or(0);
        for last in order.copies(key) {
            let Some(Found::Number(left)) = last.found.clone().or(Some(Found::Number(0))) else { continue };
            finding.judged += 1;
            if drained + left > most {
                let what = format!("{} has {left} beside {drained} drained, of {most} increments", history.place(last));
                finding.complain(key, what, &[]);
            }
            // Real replicas are not asked for expiries.
            let has_no_end = last.replica.is_none() && last.expires_ms < 0;
            if pattern == Pattern::Window && left > 0 && has_no_end && !history.has_older_peer {
                finding.complain(key, format!("{} has a window that never ends", history.place(last)), &[]);
            }
        }
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Action, Outcome},
        key::Pattern,
        oracles::testing::{HERE, HistoryBuilder},
    };

    fn complaints(pattern: Pattern, then: Option<(Action, Outcome)>, left: i64) -> usize {
        let mut scribe = HistoryBuilder::default();
        scribe.counts_twice_as(pattern, left);
        then.into_iter().for_each(|(action, outcome)| scribe.note(HERE, 5..6, action, outcome));
        scribe.complaints(judge)
    }

    #[test]
    fn increment_counts_neither_after_its_delete_nor_after_its_drain() {
        for then in [(Action::Delete, Outcome::Was(true)), (Action::Drain, Outcome::Number(1))] {
            assert_eq!([1, 2].map(|left| complaints(Pattern::Buffer, Some(then.clone()), left)), [0, 1]);
        }
    }

    #[test]
    fn window_without_an_expiry_is_found() {
        assert_eq!([Pattern::Bits, Pattern::Window].map(|pattern| complaints(pattern, None, 2)), [0, 1]);
    }
}
