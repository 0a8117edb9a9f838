//! A message arrives at most once, in the order of its node, and behind the writes before it. A dropped one is counted.
//!
//! A subscription takes a while to reach other regions, and ends with its connection. So a message is known to be
//! dropped only if the same subscription has heard an earlier and a later one of its publisher and node.

use std::collections::{BTreeMap, BTreeSet};

use super::{Finding, Violation, reasons::Bystander};
use crate::{
    history::{ClientId, History, ValueId},
    messages::{Sent, Subscription},
    order::Order,
};

/// Reports every message that nobody has sent, that has arrived twice, or that has arrived after a later one.
pub fn judge(history: &History, _: &Order<'_>) -> Finding {
    let (mut finding, sent) = (Finding::default(), by_value(history));
    for Subscription { region, heard } in &history.messages.subscriptions {
        let (mut seen, mut latest) = (BTreeSet::new(), BTreeMap::new());
        for (value, at) in heard {
            finding.judged += 1;
            let what = match value.and_then(|value| sent.get(&value)) {
                None => "a message has arrived that nobody has sent".to_owned(),
                Some(Sent { value, .. }) if !seen.insert(value) => format!("the message {value} has arrived twice"),
                Some(sent) => match source(sent).and_then(|source| latest.insert(source, sent.value)) {
                    Some(before) if before > sent.value => format!("the message {before} has overtaken {}", sent.value),
                    _ => continue,
                },
            };
            let about = format!("{} at {:.3} s", history.name(*region), at.as_secs_f64());
            finding.violations.push(Violation { about, what, operations: Vec::new() });
        }
    }
    finding
}

/// Reports every bystander that was missing in a region after the message about it had arrived there.
pub fn judge_announced<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let (mut finding, sent) = (Finding::default(), by_value(history));
    let bystanders: BTreeMap<_, _> = Bystander::all(history, order).map(|it| (it.write.key, it)).collect();
    let announced = |value: &Option<ValueId>| bystanders.get(&sent.get(value.as_ref()?)?.announces?);
    for Subscription { region, heard } in &history.messages.subscriptions {
        for (bystander, at) in heard.iter().filter_map(|(value, at)| Some((announced(value)?, *at))) {
            let (write, has_moved) = (bystander.write, history.messages.moved.contains(&bystander.write.region));
            let later = bystander.operations().filter(|read| read.region == *region && read.called >= at);
            for read in later.filter(|read| read.read().is_some() && !has_moved && !bystander.may_miss(read)) {
                finding.judged += 1;
                if read.read() == Some(None) {
                    finding.complain(write.key, "its message has arrived before it".to_owned(), &[write, read]);
                }
            }
        }
    }
    finding
}

/// Reports if subscribers have missed more messages than were counted as dropped.
pub fn judge_drops(history: &History, _: &Order<'_>) -> Finding {
    let Some(dropped) = history.messages.dropped else { return Finding::default() };
    let (mut finding, mut missed, sent) = (Finding::default(), Vec::new(), by_value(history));
    for subscription in &history.messages.subscriptions {
        let mut heard = BTreeMap::<_, BTreeSet<_>>::new();
        for sent in subscription.heard.iter().filter_map(|(value, _)| sent.get(value.as_ref()?)) {
            source(sent).into_iter().for_each(|source| _ = heard.entry(source).or_default().insert(sent.value));
        }
        for (from, values) in heard {
            let Some((first, last)) = values.first().zip(values.last()) else { continue };
            for (value, _) in sent.range(first..=last).filter(|(_, sent)| source(sent) == Some(from)) {
                finding.judged += 1;
                missed.extend((!values.contains(value)).then_some((value, subscription.region)));
            }
        }
    }
    if let Some((value, region)) = missed.first().filter(|_| missed.len() as u64 > dropped) {
        let what = format!("{} messages are missing, such as {value}, but {dropped} were counted", missed.len());
        finding.violations.push(Violation { about: history.name(*region).to_owned(), what, operations: Vec::new() });
    }
    finding
}

fn by_value(history: &History) -> BTreeMap<ValueId, &Sent> {
    history.messages.sent.iter().map(|sent| (sent.value, sent)).collect()
}

/// Returns the publisher and the node of a message that was certainly published.
fn source(sent: &Sent) -> Option<(ClientId, u64)> {
    Some((sent.value.client, sent.node?.0))
}

#[cfg(test)]
mod tests {
    use super::{judge, judge_announced, judge_drops};
    use crate::{
        key::Prefix,
        load::Node,
        oracles::testing::{HERE, HistoryBuilder, THERE},
    };

    fn hearing(numbers: &[u32]) -> HistoryBuilder {
        let mut scribe = HistoryBuilder::default();
        scribe.bystander(Prefix::Plain, 0..1, 9);
        scribe.publishes(1..4, 5, numbers);
        scribe
    }

    #[test]
    fn a_message_that_is_repeated_overtaken_or_invented_is_found() {
        for (numbers, complaints) in [(&[1, 3][..], 0), (&[1, 1], 1), (&[2, 1], 1), (&[7], 1)] {
            assert_eq!(hearing(numbers).complaints(judge), complaints, "{numbers:?}");
        }
        let mut scribe = hearing(&[2, 1]);
        scribe.history.messages.sent[0].node = Some(Node(1));
        assert_eq!(scribe.complaints(judge), 0, "two nodes have no common order");
    }

    #[test]
    fn a_miss_after_the_message_is_found_unless_slots_have_moved() {
        let mut scribe = hearing(&[1]);
        scribe.read(THERE, 4..6, None);
        assert_eq!(scribe.complaints(judge_announced), 0);
        scribe.read(THERE, 6..7, None);
        assert_eq!(scribe.complaints(judge_announced), 1);
        scribe.history.messages.moved.push(HERE);
        assert_eq!(scribe.complaints(judge_announced), 0);
    }

    #[test]
    fn a_gap_needs_a_counted_drop() {
        assert_eq!(hearing(&[2]).complaints(judge_drops), 0);
        let mut scribe = hearing(&[1, 3]);
        assert_eq!(scribe.complaints(judge_drops), 1);
        scribe.history.messages.dropped = Some(1);
        assert_eq!(scribe.complaints(judge_drops), 0);
    }
}
