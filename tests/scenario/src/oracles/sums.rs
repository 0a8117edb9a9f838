//! The increments of all regions add up.
//!
//! At the end a counter on every node has counted each acknowledged increment, unless that was lost with its primary.
//! `written` checks that it has counted no more. A counter is not judged after a flush, in a region that may lack it, or if
//! a region has added to it before it knew of any other: that is a plain write.

use super::Finding;
use crate::{
    history::{Action, Found, History, Kind, Operation},
    order::Order,
};

/// Reports every counter that has lost an increment.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    for key in order.keys().filter(|key| key.kind == Kind::Counter) {
        let all = order.operations(key);
        let is_alone = |one: &Operation| {
            let mut others = history.judged.iter().filter(|other| **other != one.region).peekable();
            let knows_all = history.joined.is_some_and(|(late, _)| late == one.region);
            !knows_all
                && others.peek().is_some()
                && others.all(|it| history.are_strangers([one.region, *it], one.called))
        };
        let resets = |one: &Operation| one.action == Action::Flush || one.action == Action::Increment && is_alone(one);
        if all.iter().any(|one| resets(one)) {
            continue;
        }
        let counts = |one: &&&Operation| {
            let is_sent = history.judged.contains(&one.region) && !history.outsiders.contains(&one.region);
            let is_kept = !history.may_be_lost(one.region, one.called, one.returned);
            one.action == Action::Increment && one.is_done() && is_sent && is_kept
        };
        let least = all.iter().filter(counts).count() as i64;
        for last in order.copies(key).iter().filter(|last| !order.misses.may_lack(last.region, key)) {
            finding.judged += 1;
            let sum = if let Some(Found::Number(sum)) = last.found { sum } else { 0 };
            if sum < least {
                finding.complain(key, format!("{} has counted {sum} of {least} increments", history.place(last)), &[]);
            }
        }
    }
    finding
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
