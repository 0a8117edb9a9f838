//! No wait says yes early.
//!
//! A client writes a bystander and waits: with `REGION AWAIT` in another region, or with `REGION WAIT` for all of them.
//! After a yes it reads the key there. Nothing else writes that key, so a miss without a reason proves that the yes was
//! early, wherever the slots have moved meanwhile.

use super::{Finding, reasons::Bystander};
use crate::{
    history::{Action, History, Operation},
    order::Order,
};

/// Reports every bystander that was missing after a wait had said that it is there.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    for bystander in Bystander::all(history, order) {
        let write = bystander.write;
        let follows_wait = |read: &&Operation| matches!(read.action, Action::Follow(_) | Action::Confirm(_));
        for (read, found) in bystander.operations().filter(follows_wait).filter_map(|read| Some((read, read.read()?))) {
            let is_excused = bystander.may_miss(read);
            finding.judged += usize::from(!is_excused);
            if found.is_none() && !is_excused {
                finding.complain(write.key, "a wait said yes before the write was there".to_owned(), &[write, read]);
            }
        }
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Action, Loss, Outcome},
        key::Prefix,
        oracles::testing::{HERE, HistoryBuilder, THERE, ms, value},
    };

    #[test]
    fn a_miss_after_a_wait_is_found_unless_the_write_may_be_lost() {
        for action in [Action::Follow(value(1)), Action::Confirm(value(1))] {
            let mut scribe = HistoryBuilder::default();
            scribe.bystander(Prefix::Plain, 0..1, 1);
            scribe.read(THERE, 2..3, None);
            assert_eq!(scribe.complaints(judge), 0);
            scribe.note(THERE, 4..5, action, Outcome::Found(None));
            assert_eq!(scribe.complaints(judge), 1);
            scribe.history.losses = vec![Loss { region: HERE, from: ms(0), until: ms(2), whole: false }];
            assert_eq!(scribe.complaints(judge), 0);
        }
    }
}
