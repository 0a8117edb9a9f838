//! When the links are up and writes have stopped, the regions hold the same data.
//!
//! Checks promise 4: every key that is present in two regions has the same winning value in both, with the same expiry,
//! which is an absolute time and part of the record. A key is present in all regions or in none, except in those that
//! [may lack it](crate::misses).
//!
//! The links of a dead region are not up. A region that has evicted one of its last changes of a collection cannot take
//! the older members back, since that change may have removed them. The oracle of each type still judges what it has.

use std::collections::BTreeMap;

use super::Finding;
use crate::{
    history::{Action, Found, History, Key, Last, Operation},
    order::Order,
};

/// Reports every key whose final state differs between regions.
pub fn judge(history: &History, order: &Order<'_>) -> Finding {
    let mut keys: BTreeMap<Key, Vec<&Last>> = BTreeMap::new();
    for last in history.last.iter().filter(|last| last.key.is_everywhere() && history.judged.contains(&last.region)) {
        keys.entry(last.key).or_default().push(last);
    }
    let mut finding = Finding::default();
    for (key, mut lasts) in keys {
        lasts.retain(|last| !may_await_dead_region(history, order, last));
        finding.judged += 1;
        let present = |last: &&&Last| last.found.is_some();
        let held = |last: &Last| (last.found.clone(), last.expires_ms);
        let some = lasts.iter().find(present);
        let differs = |last: &&&Last| {
            let is_missing = last.found.is_none() && order.misses.may_lack(last.region, key);
            some.is_some_and(|some| held(some) != held(last)) && !is_missing
        };
        if lasts.iter().any(|last| differs(&last)) {
            let written: Vec<_> = lasts.iter().filter_map(|last| order.write_of(last.found.as_ref()?)).collect();
            finding.complain(key, format!("the regions differ: {}", show(history, &lasts)), &written);
        }
    }
    finding
}

fn may_await_dead_region(history: &History, order: &Order<'_>, &Last { region, key, .. }: &Last) -> bool {
    let Some((dead, time)) = &history.last_writes else { return false };
    let is_last_change = |write: &&Operation| {
        let is_last = write.region == *dead && write.called <= time.end && write.returned >= time.start;
        is_last && matches!(write.action, Action::Add(..) | Action::Remove(..)) && write.may_have_written()
    };
    order.misses.may_evict(region, key) && order.operations(key).iter().any(is_last_change)
}

fn show(history: &History, lasts: &[&Last]) -> String {
    let one = |last: &&Last| {
        let found = last.found.as_ref().map_or_else(|| "nothing".to_owned(), Found::to_string);
        let expires = if last.expires_ms < 0 { String::new() } else { format!(" until {} ms", last.expires_ms) };
        format!("{} has {found}{expires}", history.name(last.region))
    };
    lasts.iter().map(one).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::judge;
    use crate::{
        history::{Action, Outcome, RegionIndex},
        members::Type,
        oracles::testing::{HERE, HistoryBuilder, THERE, value},
    };

    #[test]
    fn regions_that_differ_are_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.set(THERE, 0..1, 2);
        scribe.ends([Some(1), Some(2)]);
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.judged = vec![HERE];
        assert_eq!(scribe.complaints(judge), 0, "regions that are not judged may differ");
    }

    #[test]
    fn a_missing_key_is_found_unless_its_region_evicts() {
        let mut scribe = HistoryBuilder::default();
        scribe.ends([Some(1), None]);
        assert_eq!(scribe.complaints(judge), 1);
        scribe.history.evicted = vec![HERE];
        assert_eq!(scribe.complaints(judge), 1, "the other region is missing the key");
        scribe.history.evicted = vec![THERE];
        assert_eq!(scribe.complaints(judge), 0);
    }

    #[test]
    fn only_a_region_that_may_have_evicted_a_last_change_of_a_dead_one_may_differ() {
        let (mut scribe, dead, ms) = (HistoryBuilder::default(), RegionIndex(2), Duration::from_millis);
        scribe.history.regions.push("dead".to_owned());
        scribe.note(dead, 10..11, Action::Remove(value(1), Type::Set), Outcome::Number(1));
        scribe.ends([Some(1), Some(2)]);
        for (evicted, from, complaints) in [(&[THERE][..], 5, 0), (&[], 5, 1), (&[THERE], 15, 1)] {
            (scribe.history.evicted, scribe.history.last_writes) = (evicted.to_vec(), Some((dead, ms(from)..ms(20))));
            assert_eq!(scribe.complaints(judge), complaints);
        }
    }

    #[test]
    fn a_different_expiry_is_found() {
        let mut scribe = HistoryBuilder::default();
        scribe.ends([Some(1), Some(1)]);
        assert_eq!(scribe.complaints(judge), 0);
        scribe.history.last[1].expires_ms = 1_700_000_000_000;
        assert_eq!(scribe.complaints(judge), 1);
    }
}
