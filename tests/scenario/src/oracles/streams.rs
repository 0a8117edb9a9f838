//! The ids of a stream increase and never collide, its group skips no entry, and no entry is lost.
//!
//! - An id belongs to one value. In a region, a later entry has a greater id, also after a failover.
//! - When a consumer gets fewer entries than it has asked for, each entry of the stream has gone to some consumer, in
//!   any region. A read without a reply excuses as many entries as it may have taken.
//! - A region delivers no entry twice, unless it may have lost the first delivery with a primary.
//! - At the end every node has each acknowledged entry that no trim covers, unless that was lost with its primary.
//!   `equality` checks that the regions have the same entries.
//!
//! A stream is judged until its first flush. Ids and deliveries are not judged if a region of its clients may lack it.

use std::{collections::BTreeMap, time::Duration};

use node_store::types::stream::Id;

use super::Finding;
use crate::{
    history::{Found, History, Key, Kind, ValueId},
    order::Order,
    streams::{Step, TAKEN_MAX, What},
};

/// After this many steps a stream may need several pieces.
const LARGE: usize = 200;
/// How long an entry of such a stream may take to become due.
const ANNOUNCED: Duration = Duration::from_secs(1);

/// Reports every stream that has broken one of these promises.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    for key in order.keys().filter(|key| key.kind == Kind::Stream) {
        let flushed = order.first_flush(key);
        let steps: Vec<_> = history.streams.iter().filter(|step| step.key == key && step.returned < flushed).collect();
        if !steps.iter().any(|step| order.misses.may_lack(step.region, key)) {
            finding.judged += steps.len();
            judge_ids(history, &steps, &mut finding);
            judge_deliveries(history, &steps, &mut finding);
        }
        if flushed == Duration::MAX {
            judge_copies(history, order, key, &steps, &mut finding);
        }
    }
    finding
}

fn judge_ids(history: &History, steps: &[&Step], finding: &mut Finding) {
    let (mut values, mut added) = (BTreeMap::new(), Vec::<(&Step, Id)>::new());
    for step in steps {
        if let What::Add(_, Some(id)) = &step.what {
            // A region that starts empty before its first link has only its clock. And no successor can begin
            // above a lost entry if the clocks were set back by more than the drift.
            let is_alone = history.joined.is_some_and(|(_, at)| step.called < at);
            let may_repeat = is_alone || Duration::from_millis(history.skew(step.region).back_ms) > history.max_drift;
            let is_earlier = |other: &Step| {
                let is_lost = || may_repeat && history.may_be_forgotten(step.region, other.returned, step.called);
                other.region == step.region && other.returned < step.called && !is_lost()
            };
            if let Some((_, other)) = added.iter().find(|(earlier, other)| other >= id && is_earlier(earlier)) {
                complain(history, step, format!("{id} was generated after {other}"), finding);
            }
            added.push((step, *id));
        }
        for (id, value) in entries_in(step) {
            let first = *values.entry(id).or_insert(value);
            if value.is_none() || first != value && !are_of_strangers(history, [first, value]) {
                complain(history, step, format!("{id} has another value than it was given"), finding);
            }
        }
    }
}

fn judge_deliveries(history: &History, steps: &[&Step], finding: &mut Finding) {
    let mut deliveries = BTreeMap::<Id, Vec<&Step>>::new();
    for step in steps {
        let What::Take { taken, .. } = &step.what else { continue };
        for entry @ (id, _) in taken {
            let others = deliveries.entry(*id).or_default();
            let is_kept = |other: &&Step| {
                let (first, last) = (other.called.min(step.called), other.returned.max(step.returned));
                // Before their first link, two regions may give one id to different entries.
                let is_same = matches!(&other.what, What::Take { taken, .. } if taken.contains(entry));
                is_same && other.region == step.region && !history.may_be_lost(step.region, first, last)
            };
            if others.iter().any(is_kept) {
                complain(history, step, format!("{id} was delivered twice"), finding);
            }
            others.push(step);
        }
    }
    for step in steps {
        let What::Take { taken, shown } = &step.what else { continue };
        let is_before = |other: &&Step| other.called <= step.returned;
        let is_skipped = |id: &&Id| deliveries.get(id).is_none_or(|steps| !steps.iter().any(is_before));
        let is_due = |id: &&Id| !may_be_passed_over(history, steps, step, **id);
        let skipped: Vec<_> = shown.iter().map(|(id, _)| id).filter(is_skipped).filter(is_due).collect();
        let unanswered = steps.iter().filter(|other| other.what == What::MayTake && is_before(other)).count();
        if taken.len() < TAKEN_MAX && skipped.len() > unanswered * TAKEN_MAX {
            complain(
                history,
                step,
                format!("the group has skipped {} entries from {}", skipped.len(), skipped[0]),
                finding,
            );
        }
    }
}

fn judge_copies(history: &History, order: &Order<'_>, key: Key, steps: &[&Step], finding: &mut Finding) {
    let trimmed = steps.iter().filter_map(|step| if let What::Trim(id) = step.what { Some(id) } else { None }).max();
    for step in steps.iter().filter(|step| history.judged.contains(&step.region)) {
        let What::Add(value, id @ Some(_)) = step.what else { continue };
        if id < trimmed || history.may_be_forgotten(step.region, step.returned, Duration::MAX) {
            continue;
        }
        let owed =
            || order.copies(key).iter().filter(|last| !order.misses.may_lack_write(last.region, key, step.called));
        finding.judged += owed().count();
        let has_it = |found: &Option<Found>| matches!(found, Some(Found::Entries(values)) if values.contains(&value));
        let is_replaced = || id.is_some_and(|id| has_collided(history, steps, id, value));
        for last in owed().filter(|last| !has_it(&last.found) && !is_replaced()) {
            complain(history, step, format!("at the end {} lacks {value}", history.place(last)), finding);
        }
    }
}

/// Returns whether a read of the group need not get an entry that it shows.
fn may_be_passed_over(history: &History, steps: &[&Step], read: &Step, id: Id) -> bool {
    let Some(add) = steps.iter().find(|step| matches!(step.what, What::Add(_, Some(it)) if it == id)) else {
        return false;
    };
    // The group of a lone node has only a last id, as in Redis.
    let is_before_join = history.joined.is_some_and(|(_, at)| add.called < at + history.apart());
    // The pieces of a large copy are cut at different times, so an entry may be announced after its arrival.
    let is_large = steps.iter().filter(|step| step.called < read.called).count() > LARGE;
    is_before_join || is_large && add.region != read.region && read.called < add.returned + ANNOUNCED
}

/// Returns whether another region has generated the id of an entry as well, before they knew each other. A lone node has
/// the ids of Redis.
fn has_collided(history: &History, steps: &[&Step], id: Id, value: ValueId) -> bool {
    let mut entries = steps.iter().flat_map(|step| entries_in(step));
    entries.any(|(of, other)| of == id && are_of_strangers(history, [Some(value), other]))
}

/// Returns the entries that the reply to a step names.
fn entries_in(step: &Step) -> Vec<(Id, Option<ValueId>)> {
    match &step.what {
        What::Add(value, Some(id)) => vec![(*id, Some(*value))],
        What::Take { taken, shown } => [&taken[..], shown].concat(),
        What::Add(_, None) | What::Trim(_) | What::MayTake => Vec::new(),
    }
}

/// Returns whether two values were added by regions that did not know each other, with or without a reply.
fn are_of_strangers(history: &History, values: [Option<ValueId>; 2]) -> bool {
    let add = |value| history.streams.iter().find(|step| matches!(step.what, What::Add(it, _) if Some(it) == value));
    let [Some(one), Some(other)] = values.map(add) else { return false };
    history.are_strangers([one.region, other.region], one.called.max(other.called))
}

fn complain(history: &History, step: &Step, what: String, finding: &mut Finding) {
    let (region, seconds) = (history.name(step.region), step.called.as_secs_f64());
    finding.complain(step.key, format!("{what}; see the request in {region} at {seconds:.3} s"), &[]);
}

#[cfg(test)]
mod tests {
    use node_store::types::stream::Id;

    use super::judge;
    use crate::{
        oracles::testing::{HERE, HistoryBuilder, THERE, value},
        streams::What,
    };

    #[test]
    fn each_broken_promise_is_found() {
        let id = |ms| Id { ms, sequence: 1 };
        let entries = |all: &[u64]| all.iter().map(|ms| (id(*ms), Some(value(*ms as u32)))).collect();
        let take = |taken, shown| What::Take { taken: entries(taken), shown: entries(shown) };
        for (region, what, complaints) in [
            (HERE, take(&[4], &[4, 5]), 0),
            (THERE, take(&[5], &[5]), 0),
            (HERE, take(&[], &[4, 5]), 1),
            (HERE, take(&[5], &[5]), 1),
            // These are missing at the end, too.
            (THERE, What::Add(value(4), Some(id(4))), 2),
            (HERE, What::Add(value(4), Some(id(4))), 3),
            (THERE, What::Add(value(4), Some(id(5))), 3),
        ] {
            let mut scribe = HistoryBuilder::default();
            scribe.adds_and_takes(id(5), 5);
            scribe.step(region, 10, what.clone());
            assert_eq!(scribe.complaints(judge), complaints, "{what:?}");
        }
    }
}
