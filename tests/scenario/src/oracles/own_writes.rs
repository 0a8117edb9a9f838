//! A client that moves to another region with a token reads its own writes there.
//!
//! Checks `REGION TOKEN` and `REGION AWAIT`: once a region has reached a token, it has received the writes that the
//! token covers, in the slots of the node that was asked. So the following read returns the client's own write, or one
//! that is not certainly older. The key may be absent only if the value was deleted or has expired in the meantime, or
//! if the region evicts. If the primary that took the write failed before it had sent it to any other node, the write
//! can be found nowhere.

use super::Finding;
use crate::{
    history::{Action, History, Operation},
    order::Order,
};

/// Reports every client that does not find its own write after it has moved.
pub fn judge(history: &History, order: &Order<'_>) -> Finding {
    let mut finding = Finding::default();
    for read in &history.operations {
        let (Action::Follow(value), Some(found)) = (read.action, read.read()) else { continue };
        let Some(own) = order.write(value).filter(|own| own.key.is_register()) else { continue };
        let may_be_lost =
            |operation: &Operation| history.may_be_lost(operation.region, operation.called, operation.returned);
        if may_be_lost(own) || may_be_lost(read) {
            continue;
        }
        finding.judged += 1;
        match found.map(|found| order.write_of(found)) {
            Some(Some(written)) if order.is_before(written, own) => {
                let what = "a client that moved read a value older than its own write";
                finding.complain(read.key, what.to_owned(), &[written, own, read]);
            }
            None if !order.misses.may_lack(read.region, read.key) && !may_be_gone(order, own, read) => {
                let what = "a client that moved did not find the key that it had written";
                finding.complain(read.key, what.to_owned(), &[own, read]);
            }
            _ => {}
        }
    }
    finding
}

/// Returns whether another operation may have ended the value, or replaced it with one that has ended.
fn may_be_gone(order: &Order<'_>, own: &Operation, read: &Operation) -> bool {
    let ends = |other: &Operation| match other.action {
        Action::Delete | Action::Flush | Action::Expire(_) => true,
        Action::Set(_, ttl) => ttl.is_some(),
        _ => false,
    };
    let may_end = |other: &&Operation| {
        let is_possible = other.may_be_done() && other.called <= read.returned;
        is_possible && ends(other) && !order.is_before(other, own)
    };
    order.operations(own.key).iter().any(may_end)
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Action, Found, Loss, Outcome},
        oracles::testing::{HERE, HistoryBuilder, THERE, ms, value},
    };

    fn followed(scribe: &mut HistoryBuilder, own: u32, found: Option<u32>) {
        let found = found.map(|number| Found::Value(value(number)));
        scribe.note(THERE, 10..90, Action::Follow(value(own)), Outcome::Found(found));
    }

    #[test]
    fn a_client_that_misses_its_own_write_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.set(HERE, 2..3, 2);
        followed(&mut scribe, 2, Some(2));
        assert_eq!(scribe.complaints(judge), 0);
        followed(&mut scribe, 2, Some(1));
        assert_eq!(scribe.complaints(judge), 1);
        followed(&mut scribe, 2, None);
        assert_eq!(scribe.complaints(judge), 2);
        scribe.history.evicted = vec![THERE];
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn a_write_that_was_lost_with_its_primary_is_found_nowhere() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.set(HERE, 4..5, 2);
        followed(&mut scribe, 2, Some(1));
        followed(&mut scribe, 2, None);
        let loss = |from| Loss { region: HERE, from: ms(from), until: ms(8), whole: false };
        scribe.history.losses = vec![loss(6)];
        assert_eq!(scribe.complaints(judge), 2);
        scribe.history.losses = vec![loss(3)];
        assert_eq!(scribe.complaints(judge), 0);
    }

    #[test]
    fn a_later_write_or_delete_may_hide_the_own_write() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 2..3, 1);
        scribe.set(THERE, 1..4, 2);
        followed(&mut scribe, 1, Some(2));
        assert_eq!(scribe.complaints(judge), 0);
        scribe.delete(THERE, 5..6);
        followed(&mut scribe, 1, None);
        assert_eq!(scribe.complaints(judge), 0);
        let mut scribe = HistoryBuilder::default();
        scribe.delete(HERE, 0..1);
        scribe.set(HERE, 2..3, 1);
        followed(&mut scribe, 1, None);
        assert_eq!(scribe.complaints(judge), 1, "the delete came before the write");
    }
}
