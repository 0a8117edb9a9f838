//! Deleted, flushed and expired values do not return.
//!
//! Checks promise 5: a delete, an expiry or a FLUSHALL is final for every write that it has seen, in every region. A
//! read after an acknowledged delete in the same region must not return a value that is certainly older, no matter
//! where it came from. And no region returns a value after its expiry, within the accuracy of the clocks.

use super::{
    Finding,
    sweep::{Bar, older_reads},
};
use crate::{
    history::{Action, History, Operation},
    limits,
    order::Order,
};

/// Reports reads of deleted, flushed or expired values.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let bar = |shown: &'a Operation| is_end(shown).then_some(Bar { known: shown.returned, write: shown, shown });
    let mut finding = older_reads(history, order, bar, "a read returned a value that its region had deleted");
    let slack = limits::EXPIRY_SLACK + history.apart();
    for read in &history.operations {
        let Some(written) = read.read_value().and_then(|value| order.write(value)) else { continue };
        let Action::Set(_, Some(ttl)) = written.action else { continue };
        finding.judged += 1;
        // Without a reply the time of the write is unknown.
        if written.is_done() && read.called > written.returned + ttl + slack {
            finding.complain(read.key, "a read returned a value that has expired".to_owned(), &[written, read]);
        }
    }
    finding
}

fn is_end(operation: &Operation) -> bool {
    operation.is_done() && matches!(operation.action, Action::Delete | Action::Flush)
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Action, Loss, Outcome, Skew},
        oracles::testing::{HERE, HistoryBuilder, THERE, ms},
    };

    #[test]
    fn a_value_that_comes_back_after_its_delete_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.delete(HERE, 2..3);
        scribe.read(HERE, 4..5, None);
        assert_eq!(scribe.complaints(judge), 0);
        scribe.read(HERE, 6..7, Some(1));
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn an_older_write_of_another_region_that_arrives_after_the_delete_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(THERE, 0..1, 1);
        scribe.delete(HERE, 2_000..2_001);
        scribe.read(HERE, 2_100..2_101, Some(1));
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.joined = Some((THERE, ms(2_050)));
        assert_eq!(scribe.complaints(judge), 0, "the regions were not linked yet");
        scribe.history.joined = Some((THERE, ms(1_950)));
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.operations[0].returned = ms(1_000);
        assert_eq!(scribe.complaints(judge), 0, "the write may be later than the delete");
    }

    #[test]
    fn a_flush_is_final_for_everything_that_it_has_seen() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(THERE, 0..1, 1);
        scribe.note(HERE, 2_000..2_001, Action::Flush, Outcome::Done);
        scribe.read(HERE, 2_100..2_101, Some(1));
        assert_eq!(scribe.complaints(judge), 0, "the write may have arrived after the flush");
        scribe.read(HERE, 60..61, Some(1));
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn a_value_may_return_if_its_delete_may_be_lost() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.delete(HERE, 20..21);
        scribe.read(HERE, 40..41, Some(1));
        scribe.history.losses = vec![Loss { region: HERE, from: ms(10), until: ms(30), whole: false }];
        assert_eq!(scribe.complaints(judge), 0);
        scribe.history.losses.clear();
        scribe.history.operations[1].outcome = Outcome::Unknown("gone".to_owned());
        assert_eq!(scribe.complaints(judge), 0);
    }

    #[test]
    fn a_value_that_is_read_after_its_expiry_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.set_for(HERE, 0..10, 1, 100);
        scribe.read(THERE, 355..356, Some(1));
        assert_eq!(scribe.complaints(judge), 0);
        scribe.read(THERE, 361..362, Some(1));
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.skews = vec![Skew { most_ms: 50, ..Skew::default() }, Skew::default()];
        assert_eq!(scribe.complaints(judge), 0, "the expiry follows the clock of the writing region");
    }
}
