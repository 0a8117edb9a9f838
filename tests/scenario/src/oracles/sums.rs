//! The increments of all regions add up.
//!
//! At the end a counter on every node has counted each acknowledged increment, unless that was lost with its primary.
//! `written` checks that it has counted no more. A counter is not judged in a region that may lack it. A flush is a reset,
//! and so is an increment in a region that knows no other. After a reset, only the increments of its region must count,
//! until all regions have caught up.
//!
//! The same holds for each [pattern](crate::key::Pattern). What was drained of a buffer counts as well.

use std::time::Duration;

use super::Finding;
use crate::{
    history::{Action, Found, History, Kind, Operation, Outcome},
    order::Order,
};

/// A reset has arrived when the regions have caught up, if it is older by this much.
const ARRIVAL: Duration = Duration::from_millis(300);

/// Reports every counter that has lost an increment.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    for key in order.keys().filter(|key| matches!(key.kind, Kind::Counter | Kind::Pattern(_))) {
        let all = order.operations(key);
        let is_alone = |one: &Operation| {
            let mut others = history.judged.iter().filter(|other| **other != one.region).peekable();
            let knows_all = history.joined.is_some_and(|(late, _)| late == one.region);
            !knows_all
                && others.peek().is_some()
                && others.all(|it| history.are_strangers([one.region, *it], one.called))
        };
        let resets = |one: &Operation| match one.action {
            Action::Flush | Action::Delete => true,
            // Beside an older node or a stranger, these are plain writes.
            Action::Increment if key.kind == Kind::Counter => is_alone(one),
            Action::Increment | Action::Drain => !history.merges_patterns(one),
            _ => false,
        };
        let Some(drained) = drained(all) else { continue };
        let resets: Vec<_> = all.iter().filter(|one| resets(one) && one.may_be_done()).collect();
        let counts = |one: &&&Operation| {
            let is_sent = history.judged.contains(&one.region);
            let is_kept = !history.may_be_lost(one.region, one.called, one.returned);
            let is_before = |it: &&&Operation| {
                let has_arrived = |at| it.returned + history.apart() + ARRIVAL < at && at < one.called;
                it.is_done() && it.region == one.region && it.returned < one.called
                    || history.recovered.is_some_and(has_arrived)
            };
            let is_later = resets.iter().all(is_before);
            one.action == Action::Increment && one.is_done() && is_sent && is_kept && is_later
        };
        for last in order.copies(key) {
            let is_owed = |one: &&&Operation| !order.misses.may_lack_write(last.region, key, one.called);
            let least = all.iter().filter(counts).filter(is_owed).count() as i64;
            finding.judged += usize::from(least > 0);
            let sum = drained + if let Some(Found::Number(sum)) = last.found { sum } else { 0 };
            if least > 0 && sum < least {
                finding.complain(key, format!("{} has counted {sum} of {least} increments", history.place(last)), &[]);
            }
        }
    }
    finding
}

/// Returns the sum of what was drained, unless a reply was lost.
pub(super) fn drained(all: &[&Operation]) -> Option<i64> {
    let drains = all.iter().filter(|one| one.action == Action::Drain && one.may_be_done());
    drains.map(|one| if let Outcome::Number(number) = one.outcome { Some(number) } else { None }).sum()
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::oracles::testing::HistoryBuilder;

    #[test]
    fn concurrent_increments_both_count() {
        for (sum, complaints) in [(2, 0), (1, 1)] {
            let mut scribe = HistoryBuilder::default();
            scribe.counts_twice(sum);
            assert_eq!(scribe.complaints(judge), complaints);
        }
    }
}
