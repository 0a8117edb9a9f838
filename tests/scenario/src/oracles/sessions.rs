//! A session that is extended all the time lives in every region.
//!
//! An extension travels without the value. A region that was cut off for longer than the session had to live has
//! dropped the value, and must get it again. So at the end every node holds what the session's own region holds. And in
//! that region an extension that comes in time finds the session.

use std::time::Duration;

use node_store::limits::CREATION_SPAN;

use super::Finding;
use crate::{
    history::{Action, History, Key, Kind, Operation, Outcome, RegionIndex},
    limits,
    order::Order,
};

/// Reports every session that has ended early, or that a node lacks at the end.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    for key in order.keys() {
        let Kind::Session(home) = key.kind else { continue };
        // A session that has expired elsewhere in the absence of its region passes for deleted.
        let may_pass_for_deleted = |former: &Operation, next: &Operation| {
            let Some((_, absence)) = history.absence.as_ref().filter(|(absent, _)| *absent == home) else {
                return false;
            };
            let sets = order.operations(key).iter().filter(|it| it.value().is_some() && it.called <= former.called);
            let was_sent = |set: &&Operation| set.called <= absence.start || history.was_in_flight_at_removal(set);
            absence.start <= next.returned && sets.max_by_key(|set| set.called).is_none_or(was_sent)
        };
        // Only its own region writes a string, so early forgetting concerns it there only after a loss in that region.
        let may_be_dropped = |former: &Operation, next: &Operation| {
            let has_lost = || history.losses.iter().any(|loss| loss.region == home && loss.from <= next.returned);
            let may_doubt = history.doubts_whole_slots() || history.forgets_early && (key.is_typed || has_lost());
            // An extension succeeds for a collection that was written and evicted a moment ago.
            let span = if key.is_typed { CREATION_SPAN + history.apart() } else { Duration::ZERO };
            order.misses.is_at_risk(former.called.saturating_sub(span))
                && (may_doubt || order.misses.may_evict(home, key))
                || may_pass_for_deleted(former, next)
        };
        judge_touches(history, order.operations(key), home, may_be_dropped, &mut finding);
        if history.judged.contains(&home) && !order.misses.may_be_in_doubt(key) && !order.misses.may_evict(home, key) {
            judge_copies(history, order, key, home, &mut finding);
        }
    }
    finding
}

fn judge_touches(
    history: &History,
    operations: &[&Operation],
    home: RegionIndex,
    may_be_dropped: impl Fn(&Operation, &Operation) -> bool,
    finding: &mut Finding,
) {
    let (flushes, touches): (Vec<&Operation>, Vec<_>) = operations.iter().partition(|one| one.action == Action::Flush);
    for pair in touches.windows(2) {
        let (former, next) = (pair[0], pair[1]);
        let (Action::Set(_, Some(ttl)) | Action::Expire(ttl)) = former.action else { continue };
        let is_due = matches!(former.outcome, Outcome::Done | Outcome::Was(true))
            && next.returned + history.apart() + limits::EXPIRY_SLACK < former.called + ttl
            && !history.may_be_lost(home, former.called, next.returned)
            && !may_be_dropped(former, next)
            && !may_name_older_life(history, &touches, former)
            && flushes.iter().all(|flush| flush.called > next.returned);
        finding.judged += usize::from(is_due);
        if is_due && next.outcome == Outcome::Was(false) {
            finding.complain(next.key, "the session ended before its time".to_owned(), &[former, next]);
        }
    }
}

/// Returns whether an extension may be for an older value, because its region had lost the latest one. That one can
/// return with its own expiry.
fn may_name_older_life(history: &History, touches: &[&Operation], touch: &Operation) -> bool {
    let mut sets = touches.iter().rev().filter(|set| set.value().is_some() && set.called < touch.called);
    let is_lost = |set: &&Operation| history.may_be_lost(set.region, set.called, set.returned);
    touch.value().is_none() && sets.next().is_some_and(is_lost) && sets.next().is_some()
}

fn judge_copies(history: &History, order: &Order<'_>, key: Key, home: RegionIndex, finding: &mut Finding) {
    let copies = order.copies(key);
    let held = copies.iter().find(|last| last.region == home && last.replica.is_none() && last.found.is_some());
    let Some(held) = held else { return };
    let owed = || copies.iter().filter(|last| !order.misses.may_evict(last.region, key));
    finding.judged += owed().count();
    let lacking: Vec<_> = owed().filter(|last| last.found != held.found).map(|last| history.place(last)).collect();
    if !lacking.is_empty() {
        let write = held.found.as_ref().and_then(|found| order.write_of(found));
        let shown: Vec<_> = write.into_iter().chain(order.operations(key).last().copied()).collect();
        finding.complain(key, format!("the session lives, but not in {}", lacking.join(", ")), &shown);
    }
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Action, Key, Kind, Outcome},
        oracles::testing::{HERE, HistoryBuilder, THERE, ms},
    };

    fn begun() -> HistoryBuilder {
        let mut scribe = HistoryBuilder { key: Key::new(Kind::Session(HERE), 0), ..HistoryBuilder::default() };
        scribe.set_for(HERE, 0..1, 1, 1_000);
        scribe
    }

    #[test]
    fn a_region_that_lacks_a_living_session_is_found_unless_it_evicts() {
        let mut scribe = begun();
        scribe.ends([Some(1), None]);
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.evicted = vec![THERE];
        assert_eq!(scribe.complaints(judge), 0);
    }

    #[test]
    fn a_session_may_end_only_when_its_time_is_over() {
        for (at, complaints) in [(500, 1), (900, 0)] {
            let mut scribe = begun();
            scribe.note(HERE, at..at + 1, Action::Expire(ms(1_000)), Outcome::Was(false));
            assert_eq!(scribe.complaints(judge), complaints);
        }
    }
}
