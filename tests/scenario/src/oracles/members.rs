//! Collections hold what one server makes of all writes in the order of their stamps, and are served whole.
//!
//! Judges each reading of a key that all regions change: by a client, at a replica, and on every node at the end.
//!
//! - **Nothing comes back.** A batch that is there was added, and the region knew of nothing that has ended it since.
//! - **A miss needs a reason.** A batch that the region had, or has to have at the end, is there unless a removal, a
//!   delete, a flush, an expiry or another type may have ended it. A region that may have dropped the key may serve
//!   only what was written since, and may lose its own batches before it has sent them.
//! - **No gaps.** All of those but a removal end the older batches too. So they excuse nothing beside an older batch.
//! - **No part of a batch**, unless it may be arriving in steps.
//! - **Order.** The batches of a list line up by their stamps, and the member `last` has the latest value.
//!
//! In a simulation the order of all writes is known, so this leaves exactly one valid result wherever nothing was lost,
//! dropped or has expired.

use std::{collections::BTreeMap, time::Duration};

use node_store::limits::PIECE_MEMBERS;

use super::Finding;
use crate::{
    history::{Action, Found, History, Key, Kind, Operation, Outcome, RegionIndex, ValueId},
    limits,
    members::Type,
    order::Order,
};

/// Reports the first wrong reading of each collection.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    for key in order.keys().filter(|key| matches!(key.kind, Kind::Members(_))) {
        let (collection, readings) = (Collection::new(history, order, key), Reading::all(history, order, key));
        finding.judged += readings.len();
        let wrong = readings.iter().find_map(|reading| Some((reading, collection.check(reading).err()?)));
        if let Some((reading, (what, mut shown))) = wrong {
            shown.extend(reading.read);
            finding.complain(key, format!("{what}: {}", reading.show(history)), &shown);
        }
    }
    finding
}

/// What is wrong, and the operations that prove it.
type Wrong<'a> = (String, Vec<&'a Operation>);

/// What one node showed of a key.
struct Reading<'a> {
    region: RegionIndex,
    /// When the reply arrived; the greatest time for a final state.
    at: Duration,
    /// The operation, if a primary has answered it. Any other reading before the end may be behind its region.
    read: Option<&'a Operation>,
    found: Option<&'a Found>,
}

/// The writes of one key.
struct Collection<'a, 'o> {
    history: &'a History,
    order: &'o Order<'a>,
    key: Key,
    batches: BTreeMap<ValueId, Batch<'a>>,
    /// From when on the key has had so many members that its changes may arrive in steps.
    steps_from: Duration,
}

/// A batch or a string that may have been written, and what may have become of it.
struct Batch<'a> {
    write: &'a Operation,
    /// The writes that end it if they arrive, and those that replace it in the member `last`.
    ends: Vec<&'a Operation>,
    successors: Vec<&'a Operation>,
    /// The earliest times at which it may have been removed, its `last` may have been, and it may have been cleared.
    removed: Option<Duration>,
    last_removed: Option<Duration>,
    cleared: Option<Duration>,
    /// Whether a removal may take only the members of some steps.
    may_be_cut: bool,
    /// The earliest write that may have begun a remainder without it.
    dropped: Option<Duration>,
    /// The operations that show that a region had all of it, and the reads that found the key without it after that.
    shown: Vec<&'a Operation>,
    missed: Vec<&'a Operation>,
}

impl<'a> Reading<'a> {
    fn all(history: &'a History, order: &Order<'a>, key: Key) -> Vec<Self> {
        let reads = order.operations(key).iter().filter_map(|read| {
            Some(Self { region: read.region, at: read.returned, read: Some(read), found: read.read()? })
        });
        let views =
            history.views.iter().filter(|view| view.key == key).map(|view| (view.region, view.at, &view.found[0]));
        let copies = order.copies(key).iter().map(|last| (last.region, Duration::MAX, &last.found));
        let other =
            |(region, at, found): (_, _, &'a Option<Found>)| Self { region, at, read: None, found: found.as_ref() };
        reads.chain(views.chain(copies).map(other)).collect()
    }

    fn is_final(&self) -> bool {
        self.at == Duration::MAX
    }

    fn show(&self, history: &History) -> String {
        let found = self.found.map_or_else(|| "nothing".to_owned(), Found::to_string);
        let when = if self.is_final() { "the end".to_owned() } else { format!("{:.3} s", self.at.as_secs_f64()) };
        format!("{} has {found} at {when}", history.name(self.region))
    }
}

impl<'a, 'o> Collection<'a, 'o> {
    fn new(history: &'a History, order: &'o Order<'a>, key: Key) -> Self {
        let mut collection = Self { history, order, key, batches: BTreeMap::new(), steps_from: Duration::MAX };
        let mut writes: Vec<_> = order.operations(key).iter().filter(|write| write.may_be_done()).collect();
        writes.sort_by_key(|write| write.called);
        let mut members = 1;
        for write in writes {
            let (Action::Add(value, _) | Action::Remove(value, _) | Action::Set(value, _)) = write.action else {
                continue;
            };
            members += value.members();
            if members > PIECE_MEMBERS {
                collection.steps_from = collection.steps_from.min(write.called);
            }
            if write.value().is_some() {
                collection.batches.insert(value, collection.batch(write, value));
            }
        }
        collection
    }

    fn batch(&self, write: &'a Operation, value: ValueId) -> Batch<'a> {
        let (history, order, all) = (self.history, self.order, self.order.operations(self.key));
        let later = || all.iter().copied().filter(|it| it.may_have_written() && !order.is_before(it, write));
        let later: Vec<_> = later().filter(|other| !std::ptr::eq(*other, write)).collect();
        let clears = |other: &Operation| match other.action {
            Action::Add(_, of) | Action::Remove(_, of) => Some(of) != type_of(write),
            action => !matches!(action, Action::Expire(_)),
        };
        let removes = |other: &Operation| matches!(other.action, Action::Remove(removed, _) if removed == value);
        let removes_all = |other: &Operation| {
            type_of(write) != Some(Type::List) || other.outcome == Outcome::Number(value.members() as i64)
        };
        let may_clear_from = |other: &Operation| match other.action {
            Action::Expire(ttl) => Some((other.called + ttl).saturating_sub(history.apart() + limits::EXPIRY_SLACK)),
            _ => clears(other).then_some(other.called),
        };
        let is_expiry = |other: &&Operation| matches!(other.action, Action::Expire(_));
        let expiries = all.iter().copied().filter(is_expiry).filter(|expiry| expiry.may_have_written());
        let stays = |it: &&Operation| it.is_done() && !history.may_be_lost(it.region, it.called, it.returned);
        let successors = later.iter().copied().filter(|other| !is_expiry(other) && order.is_before(write, other));
        // What a region has ended and forgotten says nothing about the writes of a stranger.
        let is_linked = |it: &&Operation| {
            let is_foreign = history.are_strangers([write.region, it.region], write.called);
            // An eviction may take a removal before the first link is up.
            !(history.may_be_unknown(write, it) || is_foreign && order.misses.may_evict(it.region, self.key))
        };
        let successors: Vec<_> = successors.filter(stays).filter(is_linked).collect();
        let first =
            |is_one: &dyn Fn(&Operation) -> bool| later.iter().filter(|it| is_one(it)).map(|it| it.called).min();
        // The trace of a removal rounds its time up, so it also ends a write that comes just after it.
        let is_close = |it: &Operation| write.called <= it.returned + history.max_drift + history.apart();
        let first_removal = |is_one: &dyn Fn(&Operation) -> bool| {
            let any =
                all.iter().filter(|it| history.forgets_early && it.may_have_written() && is_close(it) && is_one(it));
            any.map(|it| it.called).chain(first(is_one)).min()
        };
        // So does a write that is evicted before it is sent.
        let is_unsent = |it: &&&Operation| matches!(it.action, Action::Add(..)) && order.misses.may_be_unsent(it);
        let unsent = all.iter().filter(is_unsent).map(|it| it.called).min();
        let cleared = later.iter().copied().chain(expiries).filter_map(may_clear_from).min();
        // A removed region brings the batch after the others have ended a later write of its `last`.
        let outlived = cleared.filter(|_| history.was_in_flight_at_removal(write));
        let count = |read: &Operation| read.read().flatten().map(|found| count_of(found, value));
        let shows = |it: &&Operation| std::ptr::eq(*it, write) || count(it) == Some(members_of(write, value));
        let is_owed =
            |it: &&Operation| !history.was_in_flight_at_removal(write) && !history.may_be_only_at_absent(write, it);
        let shown: Vec<_> = all.iter().copied().filter(is_owed).filter(shows).filter(stays).collect();
        let was_shown = |read: &Operation| shown.iter().any(|shown| self.is_known(shown, read));
        let removed = first_removal(&removes);
        // A removal from a list takes what has arrived of a batch. A stranger may forget a removal between two steps.
        let may_be_cut = type_of(write) == Some(Type::List) && removed.is_some()
            || later.iter().any(|it| removes(it) && history.may_be_unknown(write, it));
        Batch {
            write,
            ends: successors.iter().copied().filter(|it| clears(it) || removes(it) && removes_all(it)).collect(),
            successors,
            removed,
            last_removed: [first_removal(&|other| matches!(other.action, Action::Remove(..))), unsent, outlived]
                .into_iter()
                .flatten()
                .min(),
            cleared,
            may_be_cut,
            dropped: first(&|it| {
                let creates = matches!(it.action, Action::Add(..)) && it.outcome != Outcome::Was(true);
                creates && order.misses.may_lack(it.region, self.key)
            }),
            missed: all
                .iter()
                .copied()
                .filter(|read| count(read) == Some(0) && was_shown(read))
                .filter(|read| !order.misses.may_lack(read.region, self.key))
                .filter(stays)
                .collect(),
            shown,
        }
    }

    fn check(&self, reading: &Reading<'a>) -> Result<(), Wrong<'a>> {
        let (of, present, last) = match reading.found {
            None => (None, &[][..], None),
            Some(Found::Members(members)) => (Some(members.of), &members.batches[..], members.last),
            Some(Found::Value(value)) => (None, &[(*value, 1)][..], None),
            Some(_) => return Err(("no client has written this".to_owned(), Vec::new())),
        };
        let written = |value: ValueId| {
            let is_there = |batch: &&Batch<'_>| batch.write.called <= reading.at && type_of(batch.write) == of;
            self.batches.get(&value).filter(is_there).ok_or_else(|| (format!("nobody has added {value}"), Vec::new()))
        };
        let mut before: Option<&Operation> = None;
        for (value, count) in present {
            let batch = written(*value)?;
            self.check_present(reading, batch, *count == members_of(batch.write, *value))?;
            let former = before.replace(batch.write).filter(|_| of == Some(Type::List));
            if let Some(former) = former.filter(|former| self.order.is_before(batch.write, former)) {
                return Err(("the list is out of order".to_owned(), vec![batch.write, former]));
            }
            if of.is_some_and(Type::has_last) {
                self.check_last(reading, batch, last.map(written).transpose()?)?;
            }
        }
        let mut absent = self.batches.iter().filter(|(value, _)| present.iter().all(|(there, _)| there != *value));
        absent.try_for_each(|(_, batch)| self.check_absent(reading, batch, present))
    }

    fn check_present(&self, reading: &Reading<'a>, batch: &Batch<'a>, is_whole: bool) -> Result<(), Wrong<'a>> {
        let is_known = |end: &&&Operation| self.has_arrived(end, reading);
        let missed = batch.missed.iter().filter(|_| reading.read.is_some());
        if let Some(end) = batch.ends.iter().chain(missed).find(is_known) {
            return Err(("a batch is there after its end".to_owned(), vec![batch.write, end]));
        }
        // Doubt removes single members.
        let is_doubted = self.history.forgets_early && batch.removed.is_some();
        if !(is_whole || is_doubted || self.is_in_steps(reading) || batch.may_be_cut && self.steps_from < reading.at) {
            return Err(("a part of a batch is served".to_owned(), vec![batch.write]));
        }
        Ok(())
    }

    /// Checks the member `last`, beside a batch that is there.
    fn check_last(&self, reading: &Reading<'a>, batch: &Batch<'a>, last: Option<&Batch<'a>>) -> Result<(), Wrong<'a>> {
        let (what, shown) = match last {
            _ if self.is_in_steps(reading) => return Ok(()),
            None if batch.last_removed.is_some_and(|from| from <= reading.at) => return Ok(()),
            None => ("the member `last` is gone without a reason", vec![batch.write]),
            Some(last) => {
                let known = last.successors.iter().copied().find(|later| self.has_arrived(later, reading));
                let later = known.or(Some(batch.write).filter(|write| self.order.is_before(last.write, write)));
                let Some(later) = later else { return Ok(()) };
                ("the member `last` has an old value", vec![last.write, later])
            }
        };
        Err((what.to_owned(), shown))
    }

    fn check_absent(
        &self,
        reading: &Reading<'a>,
        batch: &Batch<'a>,
        present: &[(ValueId, usize)],
    ) -> Result<(), Wrong<'a>> {
        let (history, is_due) = (self.history, |from: Option<Duration>| from.is_some_and(|from| from <= reading.at));
        let is_owed = |shown: &&&Operation| self.has_arrived(shown, reading);
        let Some(shown) = batch.shown.iter().find(is_owed).filter(|_| !is_due(batch.removed)) else { return Ok(()) };
        let mut older = present.iter().map(|(value, _)| self.batches[value].write);
        if self.order.misses.may_be_unsent(batch.write) {
            return Ok(());
        }
        // An end that was forgotten in the absence of a region leaves the writes that this region brings later.
        let is_brought = |older: &Operation| {
            let written = if older.is_done() { older.returned } else { reading.at };
            let is_unknown = |end| history.may_not_know((older.region, written), (batch.write.region, end));
            batch.cleared.is_some_and(is_unknown)
        };
        let is_older = |it: &&Operation| self.order.is_before(it, batch.write) && !is_brought(it);
        if let Some(older) = older.find(is_older) {
            return Err(("there is a gap beside an older batch".to_owned(), vec![older, batch.write, shown]));
        }
        let is_refilled = reading.read.is_some_and(|read| history.may_be_lost(read.region, read.called, read.returned));
        let may_lack = self.order.misses.may_lack(reading.region, self.key);
        if reading.found.is_none() && (may_lack || is_refilled)
            || may_lack && is_due(batch.dropped)
            || may_lack && history.outsiders.iter().any(|it| self.order.misses.may_pass_for_deleted(*it, self.key))
            || self.may_await_creation(reading)
            || is_due(batch.cleared)
            || self.order.misses.may_be_in_doubt(self.key)
        {
            return Ok(());
        }
        Err(("a batch is gone without a reason".to_owned(), vec![batch.write, shown]))
    }

    /// Returns whether a read may have missed the key for a while: its creation has ended, and another region has named
    /// a new one that is still on its way.
    fn may_await_creation(&self, reading: &Reading<'_>) -> bool {
        let before = || self.order.operations(self.key).iter().filter(|it| it.called <= reading.at && it.may_be_done());
        let creates = |it: &&Operation| matches!(it.action, Action::Add(..)) && it.outcome != Outcome::Was(true);
        let ends = |it: &&Operation| matches!(it.action, Action::Delete | Action::Flush | Action::Set(..));
        reading.found.is_none()
            && !reading.is_final()
            && before().any(ends)
            && before().any(|it| it.region != reading.region && creates(it))
    }

    /// Returns whether the node of a reading must know of an operation, which was not lost.
    fn has_arrived(&self, operation: &Operation, reading: &Reading<'_>) -> bool {
        let (history, region) = (self.history, operation.region);
        if let Some(read) = reading.read {
            return self.is_known(operation, read);
        }
        let is_sent = history.judged.contains(&region);
        let is_kept = !history.may_be_forgotten(region, operation.returned, Duration::MAX);
        reading.is_final() && is_sent && is_kept
    }

    /// Returns whether a read came after an operation of its region, which still knew of that.
    fn is_known(&self, operation: &Operation, read: &Operation) -> bool {
        operation.region == read.region
            && operation.returned < read.called
            && !self.history.may_be_forgotten(read.region, operation.returned, read.returned)
    }

    /// Returns whether a reading may show a step of a large change. Its last step may be lost with a primary.
    fn is_in_steps(&self, reading: &Reading<'_>) -> bool {
        self.steps_from < reading.at && (!reading.is_final() || !self.history.losses.is_empty())
    }
}

/// Returns the type that a write gives its key; `None` for a string.
const fn type_of(write: &Operation) -> Option<Type> {
    if let Action::Add(_, of) = write.action { Some(of) } else { None }
}

/// Returns the number of members that a write has. A string counts as one.
const fn members_of(write: &Operation, value: ValueId) -> usize {
    if type_of(write).is_some() { value.members() } else { 1 }
}

/// Returns how many members of a value were found.
fn count_of(found: &Found, value: ValueId) -> usize {
    match found {
        Found::Members(members) => members.batches.iter().find(|(it, _)| *it == value).map_or(0, |(_, count)| *count),
        other => usize::from(*other == Found::Value(value)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{PIECE_MEMBERS, judge};
    use crate::{
        history::{Action, Found, Outcome},
        members::Type,
        misses::Victims,
        oracles::testing::{HERE, HistoryBuilder, MEMBERS, THERE, value},
    };

    /// Adds the batches 1 to 3 here, one after the other.
    fn added(of: Type) -> HistoryBuilder {
        let mut scribe = HistoryBuilder { key: MEMBERS, ..HistoryBuilder::default() };
        (1..=3).for_each(|number| scribe.add(HERE, u64::from(number) * 10, number, of));
        scribe
    }

    fn complaints_at_the_end(scribe: &mut HistoryBuilder, of: Type, numbers: &[u32]) -> usize {
        scribe.history.last.clear();
        scribe.ends_with_members(of, numbers);
        scribe.complaints(judge)
    }

    #[test]
    fn a_batch_is_gone_exactly_if_it_was_removed() {
        let mut scribe = added(Type::Set);
        assert_eq!([&[1, 2, 3][..], &[1, 3]].map(|end| complaints_at_the_end(&mut scribe, Type::Set, end)), [0, 1]);
        scribe.note(HERE, 40..41, Action::Remove(value(2), Type::Set), Outcome::Number(1));
        assert_eq!([&[1, 2, 3][..], &[1, 3]].map(|end| complaints_at_the_end(&mut scribe, Type::Set, end)), [1, 0]);
    }

    #[test]
    fn a_concurrent_delete_ends_only_the_oldest_batches() {
        let mut scribe = added(Type::Set);
        scribe.delete(THERE, 20..21);
        let ends = [&[][..], &[3], &[2, 3], &[1, 3], &[1, 2]];
        assert_eq!(ends.map(|end| complaints_at_the_end(&mut scribe, Type::Set, end)), [0, 0, 0, 1, 1]);
    }

    #[test]
    fn an_eviction_excuses_a_miss_but_no_rest() {
        let mut scribe = added(Type::Set);
        (scribe.history.evicted, scribe.history.victims) = (vec![HERE, THERE], Victims::Settled);
        assert_eq!([&[][..], &[3]].map(|end| complaints_at_the_end(&mut scribe, Type::Set, end)), [0, 1]);
        scribe.history.operations[2].outcome = Outcome::Was(false);
        assert_eq!(complaints_at_the_end(&mut scribe, Type::Set, &[3]), 0, "it is a remainder");
    }

    #[test]
    fn lists_and_contested_members_follow_the_order_of_writes() {
        for of in [Type::List, Type::Hash] {
            assert_eq!([[1, 2, 3], [1, 3, 2]].map(|end| complaints_at_the_end(&mut added(of), of, &end)), [0, 1]);
        }
    }

    #[test]
    fn a_part_of_a_batch_is_found() {
        let mut scribe = added(Type::Set);
        scribe.ends_with_members(Type::Set, &[1, 2, 3]);
        let Some(Found::Members(members)) = &mut scribe.history.last[0].found else { panic!("it has members") };
        members.batches[0].1 -= 1;
        assert_eq!(scribe.complaints(judge), 1);
    }

    #[test]
    fn a_part_of_a_large_batch_stays_only_if_it_was_removed_before_the_first_link() {
        let large = (1..1_000).find(|number| value(*number).members() > PIECE_MEMBERS).unwrap();
        let complaints = |joined_ms| {
            let mut scribe = HistoryBuilder { key: MEMBERS, ..HistoryBuilder::default() };
            scribe.history.joined = Some((THERE, Duration::from_millis(joined_ms)));
            scribe.add(HERE, 10, large, Type::Set);
            scribe.note(THERE, 40..41, Action::Remove(value(large), Type::Set), Outcome::Number(0));
            scribe.ends_with_members(Type::Set, &[large]);
            let Some(Found::Members(members)) = &mut scribe.history.last[0].found else { panic!("it has members") };
            members.batches[0].1 -= PIECE_MEMBERS;
            scribe.complaints(judge)
        };
        assert_eq!([30, 50].map(complaints), [1, 0]);
    }
}
