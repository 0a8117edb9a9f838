//! The old row never returns, and no value leaves its reach.
//!
//! A reader misses, loads a row and fills the key. A delete or a flush that is called after the miss ends that fill,
//! even if the fill is stored later: at once in the region of the delete, and in all others by the end. And a value is
//! found outside the region that stored it only if the rule of its prefix sends it there.

use std::time::Duration;

use super::Finding;
use crate::{
    history::{Action, Found, History, Key, Operation, RegionIndex},
    key::{LISTED, Prefix},
    order::Order,
};

/// A value that a region showed.
struct Sight<'a> {
    region: RegionIndex,
    write: &'a Operation,
    /// `None` at the end.
    read: Option<&'a Operation>,
}

/// Reports every fill that has outlived a delete or a flush of its key.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    for Sight { region, write, read } in sights(history, order).filter(|sight| sight.region == sight.write.region) {
        let missed = match write.action {
            Action::Fill(_, missed) => missed,
            _ if write.key.is_filled() && write.is_done() => write.returned,
            _ => continue,
        };
        finding.judged += 1;
        let at = read.map_or(Duration::MAX, |read| read.called);
        let has_arrived = |end: &Operation| {
            let travels = end.action == Action::Flush || write.key.prefix != Prefix::Nothing;
            let travels = travels && !history.are_strangers([region, end.region], end.called);
            let is_sent = travels && read.is_none() && history.judged.contains(&end.region);
            let stays = !history.may_be_lost(end.region, end.called, end.returned)
                && !history.may_be_forgotten(end.region, end.returned, at);
            stays && (end.region == region && end.returned < at || is_sent)
        };
        let ends = |end: &&&Operation| {
            matches!(end.action, Action::Delete | Action::Flush)
                && end.is_done()
                && end.called > missed
                && has_arrived(end)
                && !(history.hold < history.apart() && may_be_hidden(order, end, missed))
        };
        if let Some(end) = order.operations(write.key).iter().find(ends) {
            let shown: Vec<_> = [write, end].into_iter().chain(read).collect();
            finding.complain(write.key, format!("{} serves an old row", history.name(region)), &shown);
        }
    }
    finding
}

/// Returns whether another region's write from before a miss may have a greater stamp than a later delete or flush,
/// which then never leaves its region. Only a hold that is longer than the clocks differ covers that case.
fn may_be_hidden(order: &Order<'_>, end: &Operation, missed: Duration) -> bool {
    order.operations(end.key).iter().any(|other| {
        let is_write = matches!(other.action, Action::Delete | Action::Flush | Action::Set(..));
        let is_rival = is_write && other.region != end.region && other.called < missed;
        is_rival && !order.is_before(other, end) && !order.is_earlier_by_clocks(other, end)
    })
}

/// Reports every value that is found in a region which it may not reach.
pub fn judge_reach<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    for Sight { region, write, read } in sights(history, order) {
        let is_fill = matches!(write.action, Action::Fill(..));
        let is_sent = match write.key.prefix {
            Prefix::Plain => !is_fill,
            Prefix::Shipped | Prefix::Homed => true,
            Prefix::Listed => !is_fill && region == LISTED,
            Prefix::Invalidations | Prefix::Deletes | Prefix::Nothing | Prefix::Filled => false,
        };
        finding.judged += 1;
        if region != write.region && !is_sent {
            let shown: Vec<_> = [write].into_iter().chain(read).collect();
            finding.complain(write.key, format!("its value has reached {}", history.name(region)), &shown);
        }
    }
    finding
}

/// Returns all values that were read, or remain, at keys that are not the same everywhere.
fn sights<'a>(history: &'a History, order: &Order<'a>) -> impl Iterator<Item = Sight<'a>> {
    let write = |key: Key, found: Option<&Found>| order.write_of(found.filter(|_| !key.is_everywhere())?);
    let read = history.operations.iter().filter_map(move |read| {
        Some(Sight { region: read.region, write: write(read.key, read.read()?)?, read: Some(read) })
    });
    let left = history.last.iter().chain(&history.on_replicas).filter(|last| history.judged.contains(&last.region));
    read.chain(left.filter_map(move |last| {
        Some(Sight { region: last.region, write: write(last.key, last.found.as_ref())?, read: None })
    }))
}

#[cfg(test)]
mod tests {
    use super::{judge, judge_reach};
    use crate::{
        history::{Action, Key, Kind, Outcome, Skew},
        oracles::testing::{HERE, HistoryBuilder, THERE, ms, value},
    };

    fn filled() -> HistoryBuilder {
        let mut scribe = HistoryBuilder { key: Key::new(Kind::Row, 0), ..HistoryBuilder::default() };
        scribe.note(HERE, 20..21, Action::Fill(value(1), ms(10)), Outcome::Done);
        scribe
    }

    #[test]
    fn a_fill_that_outlives_a_delete_after_its_miss_is_found() {
        for (region, at, complaints) in [(HERE, 5, 0), (HERE, 15, 2), (THERE, 15, 1)] {
            let mut scribe = filled();
            scribe.delete(region, at..at + 1);
            scribe.read(HERE, 30..31, Some(1));
            scribe.ends([Some(1), None]);
            assert_eq!(scribe.complaints(judge), complaints);
        }
    }

    #[test]
    fn a_delete_may_be_hidden_by_a_concurrent_one_only_if_the_hold_is_too_short() {
        let mut scribe = filled();
        scribe.delete(HERE, 5..6);
        scribe.delete(THERE, 15..16);
        scribe.ends([Some(1), None]);
        scribe.history.skews = vec![Skew { least_ms: 0, most_ms: 100, back_ms: 0 }];
        assert_eq!(scribe.complaints(judge), 0);
        scribe.history.hold = ms(100);
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn a_fill_in_another_region_is_found() {
        let mut scribe = filled();
        scribe.read(HERE, 30..31, Some(1));
        assert_eq!(scribe.complaints(judge_reach), 0);
        scribe.read(THERE, 30..31, Some(1));
        assert_eq!(scribe.complaints(judge_reach), 1);
    }
}
