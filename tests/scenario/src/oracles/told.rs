//! What nodes must tell: invalidations to clients that track a key, and refusals of new values to the operator.

use super::{Finding, Violation};
use crate::{
    history::{Action, History, Outcome},
    order::Order,
};

/// Reports every tracked key whose node showed a new value, but sent no invalidation.
pub fn judge_tracking(history: &History, _: &Order<'_>) -> Finding {
    let mut finding = Finding::default();
    for tracked in history.operations.iter().filter(|operation| operation.action == Action::Track) {
        finding.judged += 1;
        if tracked.outcome == Outcome::Was(false) {
            finding.complain(tracked.key, "it changed without an invalidation".to_owned(), &[tracked]);
        }
    }
    finding
}

/// Reports new values that were refused, and values that were dropped in doubt. Only forgetting before all regions have
/// seen a stamp can lead to that, and a region that was not linked has not seen it. So a region that joins may doubt
/// what others had deleted or evicted before. The other oracles demand what was not deleted.
pub fn judge_refusals(history: &History, _: &Order<'_>) -> Finding {
    if history.forgets_early
        || history.has_failover_doubts
        || history.doubts_whole_slots()
        || !history.outsiders.is_empty()
    {
        return Finding::default();
    }
    let violation = |(region, count): (&_, &u64)| Violation {
        about: history.name(*region).to_owned(),
        what: format!("{count} values were refused or dropped at a floor, although no node forgot early"),
        operations: Vec::new(),
    };
    let is_excused = |region| history.joined.is_some_and(|(late, _)| late == region);
    let counted = history.refused_news.iter().filter(|(region, count)| **count > 0 && !is_excused(**region));
    let violations = counted.map(violation).collect();
    Finding { judged: history.refused_news.len(), violations }
}

#[cfg(test)]
mod tests {
    use super::{judge_refusals, judge_tracking};
    use crate::{
        history::{Action, Outcome},
        oracles::testing::{HERE, HistoryBuilder},
    };

    #[test]
    fn a_change_without_an_invalidation_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.note(HERE, 0..1, Action::Track, Outcome::Was(true));
        scribe.note(HERE, 2..3, Action::Track, Outcome::Was(false));
        assert_eq!(scribe.complaints(judge_tracking), 1);
    }

    #[test]
    fn refused_news_needs_early_forgetting() {
        let mut scribe = HistoryBuilder::default();
        scribe.history.refused_news.insert(HERE, 1);
        assert_eq!(scribe.complaints(judge_refusals), 1);
        scribe.history.forgets_early = true;
        assert_eq!(scribe.complaints(judge_refusals), 0);
    }
}
