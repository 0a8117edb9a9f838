//! The oracles that judge a history, with one promise in each file.
//!
//! An oracle reports only results that are impossible if the promise was kept. Where the order of two writes is
//! uncertain ([`Order`]), a reply was lost or a primary died, it reports nothing. So every violation is a bug, in the
//! product or in the oracle. The tests of each file use handwritten histories that break the promise, to show that the
//! oracle detects it. The verdict says how much each oracle has judged, because an oracle without anything to judge
//! proves nothing.
//!
//! | oracle | what it checks (the numbers are those of the promises in `docs/consistency.md`) |
//! |---|---|
//! | [`written`] | every value that is read was written by a client, as a whole |
//! | [`monotone`] | 3: in a region a key never goes back to an older stamp |
//! | [`stale`] | 3: no read is older than the writes that its region had seen |
//! | [`finality`] | 5: a delete, an expiry or a FLUSHALL is final |
//! | [`own_writes`] | after its token was reached, a client that moves reads its own writes |
//! | [`register`] | 2: in a region a key is linearizable |
//! | [`equality`] | 4: when links are up and writes have stopped, regions hold the same data |
//! | [`winner`] | 4: the greatest stamp wins |
//! | [`ledger`] | 2, 4 and 6: every acknowledged write is accounted for |
//! | [`bystanders`] | a miss needs a reason |
//! | [`members`] | collections are served whole, and hold what one server makes of all writes |
//! | [`streams`] | ids increase and never collide, a group skips no entry, and none is lost |
//! | [`messages`] | a message arrives at most once, in order and behind its writes; a dropped one is counted |
//! | [`fields`] | a field lives as long as its latest expiry says, and an expiry undoes no other write |
//! | [`sums`] | 10: the increments of all regions add up |
//! | [`patterns`] | bitmaps, logs, HyperLogLogs and buffers count nothing twice; a window keeps its expiry |
//! | [`homes`] | a counter with a home gives no id twice |
//! | [`flushes`] | 5: a flush ends its database, and nothing else |
//! | [`whole`] | a transaction or a script is seen whole |
//! | [`waits`] | no wait says yes early |
//! | [`sessions`] | a session that is extended all the time lives in every region |
//! | [`fills`] | the old row never returns, and no value leaves its reach |
//! | [`told`] | each change of a tracked key is announced; no new value is refused |

pub mod bystanders;
pub mod equality;
pub mod fields;
pub mod fills;
pub mod finality;
pub mod flushes;
pub mod homes;
pub mod ledger;
pub mod members;
pub mod messages;
pub mod monotone;
pub mod own_writes;
pub mod patterns;
mod reasons;
pub mod register;
pub mod sessions;
pub mod stale;
pub mod streams;
pub mod sums;
mod sweep;
#[cfg(test)]
pub(crate) mod testing;
pub mod told;
pub mod waits;
pub mod whole;
pub mod winner;
pub mod written;

use serde::Serialize;

use crate::{
    history::{History, Key, Operation},
    order::Order,
};

/// A result that is impossible if the promise was kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The affected key or region.
    pub about: String,
    /// A description, in one sentence.
    pub what: String,
    /// The operations that prove it.
    pub operations: Vec<Operation>,
}

/// The result of an oracle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// How many operations or keys it has judged.
    pub judged: usize,
    /// What it has found.
    pub violations: Vec<Violation>,
}

/// An oracle.
#[derive(Clone, Copy, Debug)]
pub struct Oracle {
    /// Its name.
    pub name: &'static str,
    /// The promise that it checks.
    pub claim: &'static str,
    /// Whether it judges reads. Otherwise it judges what became of writes.
    pub of_reads: bool,
    judge: for<'a> fn(&'a History, &Order<'a>) -> Finding,
}

/// All oracles.
pub const ALL: [Oracle; 27] = [
    Oracle::of_reads("written", "every value read was really written", written::judge),
    Oracle::of_reads("monotone", "in a region no key goes back", monotone::judge),
    Oracle::of_reads("stale", "no read is older than what its region had seen", stale::judge),
    Oracle::of_reads("finality", "deleted, flushed and expired values do not return", finality::judge),
    Oracle::of_reads("own-writes", "a client that moves with a token reads its own writes", own_writes::judge),
    Oracle::of_reads("register", "a key of one region is linearizable", register::judge),
    Oracle::of_reads("whole", "a change is seen whole", whole::judge),
    Oracle::of_reads("waits", "no wait says yes early", waits::judge),
    Oracle::of_reads("fills", "the old row never returns", fills::judge),
    Oracle::of_reads("reach", "no value leaves its reach", fills::judge_reach),
    Oracle::of_reads("tracking", "each change of a tracked key is announced", told::judge_tracking),
    Oracle::of_reads("messages", "a message arrives at most once, and in order", messages::judge),
    Oracle::of_reads("announced", "no message overtakes a write", messages::judge_announced),
    Oracle::of_writes("drops", "each message that is dropped is counted", messages::judge_drops),
    Oracle::of_writes("bystanders", "no key is gone without a reason", bystanders::judge),
    Oracle::of_writes("members", "collections are whole, and hold what one server would", members::judge),
    Oracle::of_writes("streams", "ids increase and differ, and no entry is lost or skipped", streams::judge),
    Oracle::of_writes("fields", "the expiry of a field ends its value, and nothing else", fields::judge),
    Oracle::of_writes("sums", "the increments of all regions add up", sums::judge),
    Oracle::of_writes("patterns", "nothing counts twice or after its delete, and expiries stay", patterns::judge),
    Oracle::of_writes("ids", "a counter with a home gives no id twice", homes::judge),
    Oracle::of_writes("flushes", "a flush ends its database and nothing else", flushes::judge),
    Oracle::of_writes("sessions", "a session that is extended lives in every region", sessions::judge),
    Oracle::of_writes("refusals", "no new value is refused", told::judge_refusals),
    Oracle::of_writes("equality", "at rest the regions hold the same data", equality::judge),
    Oracle::of_writes("winner", "the greatest stamp wins", winner::judge),
    Oracle::of_writes("ledger", "an acknowledged write stays in every region that had room", ledger::judge),
];

impl Oracle {
    const fn of_reads(
        name: &'static str,
        claim: &'static str,
        judge: for<'a> fn(&'a History, &Order<'a>) -> Finding,
    ) -> Self {
        Self { name, claim, of_reads: true, judge }
    }

    const fn of_writes(
        name: &'static str,
        claim: &'static str,
        judge: for<'a> fn(&'a History, &Order<'a>) -> Finding,
    ) -> Self {
        Self { name, claim, of_reads: false, judge }
    }

    /// Judges a history.
    pub fn judge<'a>(&self, history: &'a History, order: &Order<'a>) -> Finding {
        (self.judge)(history, order)
    }
}

impl Finding {
    fn complain(&mut self, key: Key, what: String, operations: &[&Operation]) {
        let operations = operations.iter().map(|operation| (*operation).clone()).collect();
        self.violations.push(Violation { about: key.to_string(), what, operations });
    }
}

#[cfg(test)]
mod tests {
    use super::{ALL, testing};

    #[test]
    fn no_oracle_reports_a_violation_in_a_correct_history() {
        let scribe = testing::well();
        for oracle in ALL {
            let finding = testing::judge(oracle.judge, &scribe.history);
            assert_eq!(finding.violations, [], "{}", oracle.name);
            assert!(finding.judged > 0, "{} had nothing to judge", oracle.name);
        }
    }
}
