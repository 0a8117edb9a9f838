//! A change is seen whole.
//!
//! What one transaction or script changes in a slot is seen completely or not at all: on replicas, after a promotion
//! and in other regions, while they follow and while they catch up. The oracle judges each [`View`], and the final
//! state of each node.
//!
//! - **Accounts** begin at zero and only exchange money, so their sum is zero. That holds while each region that
//!   writes them has one line of writes. A transfer that was lost with its primary and returns later, or a flush from another region, is merged
//!   key by key, and ends the proof. So does a transfer among shared accounts before the first link, or beside an older
//!   version.
//! - **Pieces** have no such limit. A view that shows one write of a transaction shows the other too, or a value that
//!   is not certainly older.

use std::{collections::BTreeMap, time::Duration};

use super::Finding;
use crate::{
    history::{Action, Found, History, Key, Kind, Operation, RegionIndex, View},
    order::Order,
};

/// Reports every view that shows a part of a change.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let (mut finding, mut ends) = (Finding::default(), BTreeMap::new());
    for view in history.views.iter().chain(&last_views(history, order)) {
        // A value that a relay has evicted arrives later than the rest of its change.
        let may_lack = |key| order.misses.may_be_evicted(key) || order.misses.may_be_in_doubt(key);
        let may_lack = view.key.set().into_iter().chain([view.key]).any(may_lack);
        // A full region takes the removals of a change before its additions.
        let may_lack = may_lack || history.has_full_region && view.at < Duration::MAX;
        match view.key.kind {
            Kind::Account(home, _) => {
                let end = *ends.entry(view.key).or_insert_with(|| end_of_sum(history, order, view.key, home));
                if !may_lack && end.is_none_or(|end| view.at < end) {
                    judge_sum(history, view, &mut finding);
                }
            }
            Kind::Piece(_) => judge_pieces(history, order, view, may_lack, &mut finding),
            _ => {}
        }
    }
    finding
}

/// Returns the final state of each set on each node.
fn last_views<'a>(history: &'a History, order: &Order<'a>) -> Vec<View> {
    let is_first = |key: &Key| matches!(key.kind, Kind::Account(_, 0) | Kind::Piece(0));
    let firsts = history.last.iter().chain(&history.on_replicas).filter(|last| is_first(&last.key));
    let views = firsts.filter_map(|first| {
        let beside =
            |key| order.copies(key).iter().find(|last| (last.region, &last.replica) == (first.region, &first.replica));
        let found = first.key.set().into_iter().map(|key| Some(beside(key)?.found.clone())).collect::<Option<_>>()?;
        Some(View { region: first.region, key: first.key, at: Duration::MAX, found })
    });
    views.collect()
}

/// Returns from when on the accounts may have more than one line of writes.
fn end_of_sum(history: &History, order: &Order<'_>, key: Key, home: Option<RegionIndex>) -> Option<Duration> {
    if home.is_none() && history.forgets_early {
        // A slot that has forgotten early is not scanned for the creation of an account.
        return Some(Duration::ZERO);
    }
    let forks = |one: &&&Operation| {
        let is_abroad = one.action == Action::Flush && Some(one.region) != home;
        let is_plain = home.is_none() && !history.merges_patterns(one);
        one.may_be_done() && (is_abroad || is_plain || history.may_be_lost(one.region, one.called, one.returned))
    };
    let forks = key.set().into_iter().flat_map(|key| order.operations(key).iter().filter(forks));
    // A region that lost its memory begins again from whatever it is sent.
    let losses = history.losses.iter().filter(|loss| loss.whole && home.is_none_or(|home| loss.region == home));
    let losses = losses.map(|loss| loss.from);
    forks.map(|one| one.called).chain(losses).min()
}

fn judge_sum(history: &History, view: &View, finding: &mut Finding) {
    finding.judged += 1;
    let balance = |found: &Option<Found>| match found {
        None => Some(0),
        Some(Found::Number(number)) => Some(*number),
        Some(_) => None,
    };
    if view.found.iter().map(balance).sum::<Option<i64>>() != Some(0) {
        finding.complain(view.key, format!("the sum is not zero {}", history.show_view(view)), &[]);
    }
}

fn judge_pieces<'a>(history: &History, order: &Order<'a>, view: &View, may_lack: bool, finding: &mut Finding) {
    finding.judged += 1;
    let shown: Vec<_> = view.found.iter().map(|found| order.write_of(found.as_ref()?)).collect();
    for one in shown.iter().flatten() {
        let Some(other) = order.partner(one) else { continue };
        let Kind::Piece(index) = other.key.kind else { continue };
        let is_missing = match shown[usize::from(index)] {
            Some(there) => there != other && order.is_before(there, other),
            None => !may_lack,
        };
        if is_missing {
            let what = format!("one write of a transaction is seen without the other {}", history.show_view(view));
            return finding.complain(view.key, what, &[one, other]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Action, Found, Key, Kind, Loss, Outcome},
        oracles::testing::{HERE, HistoryBuilder, ms, value},
    };

    #[test]
    fn a_wrong_sum_is_found_until_a_transfer_may_be_lost() {
        let mut scribe = HistoryBuilder { key: Key::new(Kind::Account(Some(HERE), 0), 0), ..HistoryBuilder::default() };
        scribe.note(HERE, 0..1, Action::Transfer, Outcome::Done);
        scribe.view(10, [Some(-5), Some(5), None, None].map(|number| number.map(Found::Number)));
        assert_eq!(scribe.complaints(judge), 0);
        scribe.view(20, [Some(-5), None, None, None].map(|number| number.map(Found::Number)));
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.losses = vec![Loss { region: HERE, from: ms(0), until: ms(5), whole: false }];
        assert_eq!(scribe.complaints(judge), 0);
    }

    #[test]
    fn half_a_transaction_is_found() {
        for (shown, complaints) in [
            ([Some(1), Some(2), None], 0),
            ([Some(1), Some(3), Some(4)], 0),
            ([Some(1), None, None], 1),
            ([Some(1), Some(2), Some(4)], 1),
        ] {
            let mut scribe = HistoryBuilder::default();
            for (piece, at, number) in [(0, 0, 1), (1, 0, 2), (1, 5, 3), (2, 5, 4)] {
                scribe.key = Key::new(Kind::Piece(piece), 0);
                scribe.set(HERE, at..at + 1, number);
            }
            let [first, second, third] = shown.map(|number| number.map(|number| Found::Value(value(number))));
            scribe.view(10, [first, second, third, None]);
            assert_eq!(scribe.complaints(judge), complaints, "{shown:?}");
        }
    }
}
