//! A flush ends its database, and nothing else.
//!
//! Checks promise 5 with bystanders. One that was certainly written before a flush of its database and slot is gone
//! from every node of every region, whatever its reach, and even if it is a fill. One that shares only the slot with a
//! `FLUSHDB` stays.

use super::{Finding, bystanders, reasons::Bystander};
use crate::{
    history::{Flush, History},
    order::Order,
};

/// Reports every bystander that has outlived a flush, or has gone with that of another database.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    for bystander in Bystander::all(history, order) {
        let key = bystander.write.key;
        let is_beside = |flush: &Flush| flush.covers_slot(key) && !flush.covers(key);
        if let Some(flush) = bystander.ended_by() {
            finding.judged += bystander.copies().count();
            let left = bystander.copies().filter(|last| last.found.is_some());
            let left: Vec<_> = left.map(|last| history.place(last)).collect();
            if !left.is_empty() {
                let what = format!("it has outlived a flush of its database in {}", left.join(", "));
                finding.complain(key, what, &[bystander.write, flush]);
            }
        } else if history.flushes.iter().any(is_beside) {
            let known = finding.violations.len();
            bystanders::judge_one(history, bystander, &mut finding);
            finding.violations[known..].iter_mut().for_each(|it| it.what += ", beside a flush of another database");
        }
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Loss, RegionIndex},
        key::Prefix,
        oracles::testing::{HERE, HistoryBuilder, THERE, ms},
    };

    fn flushed(prefix: Prefix, by: RegionIndex, database: u8, ends: [Option<u32>; 2]) -> HistoryBuilder {
        let mut scribe = HistoryBuilder::default();
        scribe.bystander(prefix, 0..1, 1);
        scribe.ends(ends);
        scribe.flush(by, 20..21, database);
        scribe
    }

    #[test]
    fn a_key_that_outlives_the_flush_of_its_database_is_found() {
        assert_eq!(flushed(Prefix::Plain, HERE, 0, [None, None]).complaints(judge), 0);
        let mut scribe = flushed(Prefix::Plain, HERE, 0, [None, Some(1)]);
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.losses = vec![Loss { region: HERE, from: ms(10), until: ms(30), whole: false }];
        assert_eq!(scribe.complaints(judge), 0, "the flush may be lost");
    }

    #[test]
    fn a_flush_of_another_region_ends_fills_whatever_the_clocks_say() {
        assert_eq!(flushed(Prefix::Deletes, THERE, 0, [Some(1), None]).complaints(judge), 1);
        assert_eq!(flushed(Prefix::Nothing, THERE, 0, [Some(1), None]).complaints(judge), 0);
    }

    #[test]
    fn a_key_that_goes_with_another_database_is_found() {
        assert_eq!(flushed(Prefix::Plain, THERE, 1, [Some(1), Some(1)]).complaints(judge), 0);
        assert_eq!(flushed(Prefix::Plain, THERE, 1, [None, None]).complaints(judge), 1);
    }
}
