//! Derives from a history which of two writes certainly has the greater stamp.
//!
//! Clients do not see stamps. But for many pairs of writes to one key the order is certain:
//!
//! 1. In a region a write gets a greater stamp than everything that the key had there. So a write that was acknowledged
//!    in a region has a lesser stamp than every write that was called there later.
//! 2. The same holds for every value that was read in that region before the later write was called.
//! 3. Stamps follow clocks. A write that was acknowledged in one region has a lesser stamp than a write that was called
//!    in another region so much later that clocks cannot explain it: by more than the difference of the clocks, and by
//!    more than a region may follow clocks or predecessors that are ahead of its own.
//!
//! A simulation also tells the stamps themselves. They decide for the collections that all regions change.
//!
//! Where the order is uncertain the oracles report nothing: either of two concurrent writes may win. A write whose
//! reply was lost may be executed late, so only a read proves that it was earlier. Each change of an expiry gives a
//! value a new stamp, so nothing is known about [`Kind::Expiring`] keys, nor about counters.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    history::{Action, Found, History, Key, Kind, Last, Operation, RegionIndex, ValueId},
    misses::Misses,
};

/// How far stamps may be ahead of their own clock: after a restart they begin above the persisted clock mark, which is
/// 400 ms ahead.
const RESTART: Duration = Duration::from_millis(500);

/// The order of the writes of a history.
#[derive(Debug)]
pub struct Order<'a> {
    history: &'a History,
    /// Which keys may be missing.
    pub misses: Misses<'a>,
    writes: BTreeMap<ValueId, &'a Operation>,
    /// The earliest time at which each region had certainly seen each value.
    seen: BTreeMap<(RegionIndex, ValueId), Duration>,
    /// The operations on each key, and its final states in the judged regions.
    keys: BTreeMap<Key, (Vec<&'a Operation>, Vec<&'a Last>)>,
}

impl<'a> Order<'a> {
    /// Reads the writes and reads of a history.
    pub fn new(history: &'a History) -> Self {
        let mut writes = BTreeMap::new();
        let mut seen = BTreeMap::new();
        let mut keys = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
        for last in history.last.iter().chain(&history.on_replicas).filter(|last| history.judged.contains(&last.region))
        {
            keys.entry(last.key).or_default().1.push(last);
        }
        for operation in &history.operations {
            keys.entry(operation.key).or_default().0.push(operation);
            if let Some(value) = operation.value() {
                writes.insert(value, operation);
            }
            let done = operation.value().filter(|_| operation.is_done());
            let batches =
                if let Some(Some(Found::Members(members))) = operation.read() { &members.batches[..] } else { &[] };
            for value in
                done.or_else(|| operation.read_value()).into_iter().chain(batches.iter().map(|(value, _)| *value))
            {
                let first = seen.entry((operation.region, value)).or_insert(operation.returned);
                *first = operation.returned.min(*first);
            }
        }
        Self { history, misses: Misses::new(history), writes, seen, keys }
    }

    /// Returns all keys.
    pub fn keys(&self) -> impl Iterator<Item = Key> {
        self.keys.keys().copied()
    }

    /// Returns the operations on a key.
    pub fn operations(&self, key: Key) -> &[&'a Operation] {
        self.keys.get(&key).map_or(&[], |(operations, _)| operations)
    }

    /// Returns when the first flush of a key was called; the greatest time if none was.
    pub fn first_flush(&self, key: Key) -> Duration {
        let flushes = self.operations(key).iter().filter(|one| one.action == Action::Flush);
        flushes.map(|flush| flush.called).min().unwrap_or(Duration::MAX)
    }

    /// Returns the final states of a key on all nodes of the judged regions.
    pub fn copies(&self, key: Key) -> &[&'a Last] {
        self.keys.get(&key).map_or(&[], |(_, copies)| copies)
    }

    /// Returns the other write of a transaction that wrote two pieces. Their values have consecutive numbers.
    pub fn partner(&self, write: &Operation) -> Option<&'a Operation> {
        let value = write.value()?;
        let beside = [value.number - 1, value.number + 1].map(|number| self.write(ValueId { number, ..value }));
        beside.into_iter().flatten().find(|other| other.called == write.called)
    }

    /// Returns the operation that wrote a value.
    pub fn write(&self, value: ValueId) -> Option<&'a Operation> {
        self.writes.get(&value).copied()
    }

    /// Returns the operation that wrote a value that was found.
    pub fn write_of(&self, found: &Found) -> Option<&'a Operation> {
        match found {
            Found::Value(value) => self.write(*value),
            Found::Members(members) => self.later_of_strangers(&members.batches),
            Found::Number(_) | Found::Entries(_) | Found::Fields(_) | Found::Unexpected(_) => None,
        }
    }

    /// Returns the later write if a typed key has two whole values that were written before their regions were linked.
    /// They unite, since the delete before the later one was forgotten.
    fn later_of_strangers(&self, batches: &[(ValueId, usize)]) -> Option<&'a Operation> {
        let whole = |(value, count): (ValueId, usize)| self.write(value).filter(|_| count == value.members());
        let &[one, other] = batches else { return None };
        let (one, other) = (whole(one)?, whole(other)?);
        let (earlier, later) = if one.called > other.called { (other, one) } else { (one, other) };
        let are_strangers = self.history.may_be_unknown(earlier, later);
        (one.key == other.key && one.key.is_typed && are_strangers).then_some(later)
    }

    /// Returns whether the first of two writes or deletes of one key certainly has the lesser stamp, provided that the
    /// second was executed.
    pub fn is_before(&self, first: &Operation, second: &Operation) -> bool {
        let has_members = matches!(first.key.kind, Kind::Members(_));
        if !(first.key.is_register() || has_members || matches!(first.key.kind, Kind::Bystander(_)))
            || !first.may_be_done()
        {
            return false;
        }
        let are_strangers = self.history.may_be_unknown(first, second);
        if has_members && self.history.is_stranger_to_absent(second.region, second.called) {
            return false;
        }
        let stamp = |write: &Operation| self.history.stamps.get(&(write.client, write.called));
        if has_members
            && !are_strangers
            && let Some((first, second)) = stamp(first).zip(stamp(second))
        {
            return first < second;
        }
        // A flush promises to remove what its region has seen, however late it is called. So does a delete in a region
        // that was never linked with the other one, and a write that may have ended before they met.
        let ends = |it: &&Operation| {
            matches!(it.action, Action::Delete | Action::Set(_, Some(_)) | Action::Expire(_))
                && it.may_have_written()
                && it.returned >= second.called
                && self.history.may_be_unknown(first, it)
        };
        let may_leave_no_trace = are_strangers && self.operations(first.key).iter().any(ends)
            || has_members
            || self.history.evicted.contains(&second.region);
        let ends_only_seen = second.action == Action::Flush || are_strangers && may_leave_no_trace;
        let is_earlier = || !ends_only_seen && self.is_earlier_by_clocks(first, second);
        self.is_before_in_region(first, second) || self.was_seen_before(first, second) || is_earlier()
    }

    fn is_before_in_region(&self, first: &Operation, second: &Operation) -> bool {
        first.region == second.region && first.is_done() && first.returned + self.set_back(first) < second.called
    }

    /// Returns for how long a write may have a greater stamp than a later one in its region. The successor of a lost
    /// primary assigns greater stamps than that primary, including for writes that it never received, as long as the
    /// clocks stay within the allowed drift. This is not guaranteed if the clocks were set back by more than that.
    fn set_back(&self, write: &Operation) -> Duration {
        let back = Duration::from_millis(self.history.skew(write.region).back_ms);
        let may_have_an_heir = || self.history.may_be_lost(write.region, write.called, write.returned);
        if back > self.history.max_drift && may_have_an_heir() { back } else { Duration::ZERO }
    }

    fn was_seen_before(&self, first: &Operation, second: &Operation) -> bool {
        let seen = first.value().and_then(|value| self.seen.get(&(second.region, value)));
        // A region that restarted empty may have forgotten what it had shown.
        let is_known = |seen: Duration| !self.history.may_be_forgotten(second.region, seen, second.called);
        seen.is_some_and(|&seen| seen < second.called && is_known(seen))
    }

    /// Returns whether the second operation was called so much later that clocks cannot explain a lesser stamp.
    pub fn is_earlier_by_clocks(&self, first: &Operation, second: &Operation) -> bool {
        if !first.is_done() {
            return false;
        }
        let (ahead, behind) = (self.history.skew(first.region).most_ms, self.history.skew(second.region).least_ms);
        let slack = 2 * self.history.max_drift + RESTART;
        let [returned, slack, called] = [first.returned, slack, second.called].map(|time| time.as_millis() as i64);
        returned + ahead + slack < called + behind
    }
}

#[cfg(test)]
mod tests {
    use super::{Operation, Order};
    use crate::{
        history::{History, Loss, RegionIndex, Skew},
        oracles::testing::{HERE, HistoryBuilder, THERE},
    };

    /// Returns whether the first write of a history is certainly before the second.
    fn is_before(history: &History) -> bool {
        let order = Order::new(history);
        let writes: Vec<_> = history.operations.iter().filter(|operation| operation.value().is_some()).collect();
        order.is_before(writes[0], writes[1])
    }

    #[test]
    fn clocks_that_are_set_back_affect_the_order_only_after_a_lost_primary() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 1..2, 1);
        scribe.set(HERE, 3..4, 2);
        scribe.history.skews = vec![Skew { least_ms: 0, most_ms: 5_000, back_ms: 5_000 }];
        assert!(is_before(&scribe.history));
        let Operation { called: from, returned: until, .. } = scribe.history.operations[0];
        scribe.history.losses = vec![Loss { region: HERE, from, until, whole: false }];
        assert!(!is_before(&scribe.history));
        scribe.history.skews[0].back_ms = 1;
        scribe.history.max_drift = std::time::Duration::from_millis(1);
        assert!(is_before(&scribe.history));
        scribe.history.skews[0].back_ms = 5_000;
        scribe.history.operations[1].called += std::time::Duration::from_secs(10);
        assert!(is_before(&scribe.history), "the write came later than the clocks were set back");
    }

    #[test]
    fn writes_of_one_region_are_in_order_unless_they_overlap_or_one_was_lost() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.set(HERE, 2..3, 2);
        assert!(is_before(&scribe.history));
        scribe.history.operations[0].returned = scribe.history.operations[1].called;
        assert!(!is_before(&scribe.history));
        let mut scribe = HistoryBuilder::default();
        scribe.lost_set(HERE, 0..1, 1);
        scribe.set(HERE, 2..3, 2);
        assert!(!is_before(&scribe.history));
        scribe.read(HERE, 1..2, Some(1));
        scribe.history.operations[1].called += std::time::Duration::from_millis(1);
        assert!(is_before(&scribe.history), "the first value was read before the second write was called");
    }

    #[test]
    fn a_value_that_was_read_is_before_later_writes_of_the_region() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.read(THERE, 2..3, Some(1));
        scribe.set(THERE, 4..5, 2);
        assert!(is_before(&scribe.history));
        let whole = |whole| Loss { region: THERE, from: scribe_time(3), until: scribe_time(3), whole };
        scribe.history.losses = vec![whole(true)];
        assert!(!is_before(&scribe.history), "a region that restarted empty does not know the value");
    }

    #[test]
    fn clocks_decide_the_order_only_beyond_their_possible_error() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..1, 1);
        scribe.set(THERE, 1_000..1_001, 2);
        assert!(!is_before(&scribe.history));
        scribe.history.operations[1].called = scribe_time(1_502);
        assert!(is_before(&scribe.history));
        scribe.history.skews = vec![Skew { most_ms: 10, ..Skew::default() }, Skew::default()];
        assert!(!is_before(&scribe.history));
        assert_eq!(scribe.history.skew(RegionIndex(7)), Skew::default());
    }

    fn scribe_time(ms: u64) -> std::time::Duration {
        std::time::Duration::from_millis(ms)
    }
}
