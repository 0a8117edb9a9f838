//! Counters with a home behave as on one server: no id is given twice, and a later request gets a greater one.
//!
//! A failover with a replica keeps them. They may begin again only after `FLUSHALL`, or if a primary was lost together
//! with its replicas.

use super::Finding;
use crate::{
    history::{History, Operation, Outcome},
    order::Order,
};

/// Reports every id that contradicts one that was returned before it.
pub fn judge(history: &History, _: &Order<'_>) -> Finding {
    let id = |taken: &Operation| if let Outcome::Number(id) = taken.outcome { id } else { 0 };
    let may_restart = |first: &Operation, next: &Operation| {
        let is_flushed = history.flushes.iter().any(|flush| flush.covers(next.key) && flush.called <= next.returned);
        let began = first.called.min(next.called);
        is_flushed || history.losses.iter().any(|loss| loss.whole && loss.from <= next.returned && began <= loss.until)
    };
    let mut finding = Finding { judged: history.ids.len(), ..Finding::default() };
    for (index, next) in history.ids.iter().enumerate() {
        let contradicts = |first: &&Operation| {
            let is_wrong = id(first) == id(next) || first.returned < next.called && id(first) > id(next);
            first.key == next.key && is_wrong && !may_restart(first, next)
        };
        if let Some(first) = history.ids[..index].iter().find(contradicts) {
            finding.complain(next.key, "an id is not greater than an earlier one".to_owned(), &[first, next]);
        }
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::Loss,
        oracles::testing::{HERE, HistoryBuilder, THERE, ms},
    };

    #[test]
    fn only_the_loss_of_all_copies_excuses_a_repeated_id() {
        let mut scribe = HistoryBuilder::default();
        scribe.id(HERE, 0..5, 2);
        scribe.id(THERE, 0..9, 1);
        assert_eq!(scribe.complaints(judge), 0);
        scribe.id(THERE, 20..29, 2);
        scribe.history.losses.push(Loss { region: HERE, from: ms(10), until: ms(15), whole: false });
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.losses[0].whole = true;
        assert_eq!(scribe.complaints(judge), 0);
        scribe.id(HERE, 30..31, 1);
        assert_eq!(scribe.complaints(judge), 1);
    }
}
