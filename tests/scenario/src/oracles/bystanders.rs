//! A miss needs a reason.
//!
//! Busy keys are written again and again, which hides their loss. A bystander is written once, in a slot whose other
//! keys are deleted. At the end every node that it reaches must hold it, replicas too, and no read in between may miss
//! it in a region that had it. `reasons` has the exceptions.

use super::{Finding, reasons::Bystander};
use crate::{history::History, order::Order};

/// Reports every bystander that is gone without a reason.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    Bystander::all(history, order).for_each(|bystander| judge_one(history, bystander, &mut finding));
    finding
}

/// Returns how many bystanders must be on some node at the end, or on none, and how many there are.
pub fn coverage<'a>(history: &'a History, order: &Order<'a>) -> (usize, usize) {
    let is_judged = |bystander: &Bystander<'_, '_>| {
        bystander.ended_by().is_some() || history.judged.iter().any(|region| bystander.owed_to(*region).is_some())
    };
    (Bystander::all(history, order).filter(is_judged).count(), Bystander::all(history, order).count())
}

pub(super) fn judge_one(history: &History, bystander: Bystander<'_, '_>, finding: &mut Finding) {
    let (write, mut gone, mut proof) = (bystander.write, Vec::new(), None);
    for region in &history.judged {
        let Some(owed) = bystander.owed_to(*region) else { continue };
        for last in bystander.copies().filter(|last| last.region == *region) {
            finding.judged += 1;
            if last.found.is_none() {
                gone.push(history.place(last));
                proof = Some(owed);
            }
        }
    }
    if let Some(proof) = proof {
        let what = format!("it is gone without a reason from {}", gone.join(", "));
        let shown = if proof == write { &[write][..] } else { &[write, proof] };
        return finding.complain(write.key, what, shown);
    }
    for read in bystander.operations().filter(|read| read.read() == Some(None)) {
        let is_excused = bystander.may_be_dropped(read.region, read.returned)
            || history.may_be_lost(read.region, read.called, read.returned);
        if let Some(kept) = bystander.kept_by(read.region, read.called).filter(|_| !is_excused) {
            return finding.complain(write.key, "a read missed it without a reason".to_owned(), &[kept, read]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::{
        history::{Action, Loss, Outcome},
        key::Prefix,
        oracles::testing::{HERE, HistoryBuilder, THERE, ms},
    };

    fn gone(prefix: Prefix, ends: [Option<u32>; 2]) -> HistoryBuilder {
        let mut scribe = HistoryBuilder::default();
        scribe.bystander(prefix, 10..11, 1);
        scribe.ends(ends);
        scribe
    }

    #[test]
    fn a_bystander_must_be_on_every_node_that_it_reaches() {
        assert_eq!(gone(Prefix::Plain, [Some(1), Some(1)]).complaints(judge), 0);
        assert_eq!(gone(Prefix::Plain, [Some(1), None]).complaints(judge), 1);
        assert_eq!(gone(Prefix::Invalidations, [Some(1), None]).complaints(judge), 0);
        assert_eq!(gone(Prefix::Invalidations, [None, None]).complaints(judge), 1);
        let mut scribe = gone(Prefix::Plain, [Some(1), Some(1)]);
        scribe.ends_on_replica(THERE, None);
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn a_failure_excuses_only_what_no_other_region_had() {
        let mut scribe = gone(Prefix::Plain, [None, None]);
        scribe.history.losses = vec![Loss { region: HERE, from: ms(20), until: ms(90), whole: false }];
        assert_eq!(scribe.complaints(judge), 1, "a replica had it");
        scribe.history.losses[0].from = ms(5);
        assert_eq!(scribe.complaints(judge), 0);
        scribe.read(THERE, 40..41, Some(1));
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn an_eviction_excuses_its_region_and_early_forgetting_only_beside_an_older_peer() {
        let mut scribe = gone(Prefix::Plain, [None, None]);
        scribe.history.evicted = vec![THERE];
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.evicted = vec![HERE];
        assert_eq!(scribe.complaints(judge), 0, "it may have been evicted before it was sent");
        scribe.history.evicted.clear();
        (scribe.history.forgets_early, scribe.history.has_failover_doubts) = (true, true);
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.has_older_peer = true;
        assert_eq!(scribe.complaints(judge), 0);
    }

    #[test]
    fn a_flush_excuses_unless_it_came_first() {
        let mut scribe = gone(Prefix::Plain, [None, None]);
        scribe.note(HERE, 0..1, Action::Flush, Outcome::Done);
        assert_eq!(scribe.complaints(judge), 1);
        scribe.note(THERE, 0..1, Action::Flush, Outcome::Done);
        assert_eq!(scribe.complaints(judge), 0, "the clocks of the other region may be ahead");
    }

    #[test]
    fn a_miss_in_between_is_found() {
        let mut scribe = gone(Prefix::Plain, [Some(1), Some(1)]);
        scribe.read(THERE, 20..21, None);
        assert_eq!(scribe.complaints(judge), 0, "it was on its way");
        scribe.read(HERE, 20..21, None);
        assert_eq!(scribe.complaints(judge), 1);
    }
}
