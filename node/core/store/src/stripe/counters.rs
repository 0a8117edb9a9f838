//! The short way for increments of a [complete counter](Counter). Each step returns `None`, and has changed no entry, if
//! the collection has to be opened.

use clock::{Stamp, Time};

use super::{Stripe, arrival::Arrival};
use crate::{
    collection::{Counter, Head, Shape},
    memory::{Entry, Handle, HeapFull},
    records::{Address, Expiry, Kind, Outcome, Record, Sabotage, State},
    types::sum::Amount,
};

impl Stripe {
    /// Counts a client's increment of a key that other regions get. Returns the sum.
    #[inline]
    pub(super) fn add_to_counter(
        &mut self,
        at: Address,
        key: &[u8],
        amount: &[u8],
        now: Time,
    ) -> Option<Result<Amount, HeapFull>> {
        let handle = self.find_value(at, key, now).filter(|_| self.settings.takes_remainders(now))?;
        let held = Entry::at(&self.heap, handle);
        let newest = self.stored(held).filter(|stored| stored.shape() == Shape::Counter).map(|_| held.newest())?;
        let times = (self.issue(at.slot, newest, now), now, self.settled_for(at.slot, Shape::Counter));
        let mut value = self.take_buffer();
        let added = self
            .counter(at, handle)
            .and_then(|mut counter| Some((counter.add(amount, times, &mut value)?, life_of(&counter.head))));
        let stored = added.map(|(sum, life)| {
            self.note_client_write(at, key, times.0);
            self.store_counter((at, handle), key, &value, life, now).map(|()| sum)
        });
        self.collections.value = value;
        stored
    }

    /// Merges a piece that only brings new increments to the counter at `handle`.
    #[inline]
    pub(super) fn follow_counter(
        &mut self,
        arrival: &Arrival<'_>,
        handle: Handle,
    ) -> Option<Result<Outcome, HeapFull>> {
        let &Arrival { at, key, content, now, .. } = arrival;
        let is_usual = content.shape == Shape::Counter
            && self.knowledge.is_news(at.slot, content.head.top)
            && self.settings.takes_remainders(now)
            && !self.collections.copying.contains_key(&at)
            && !self.settings.is_sabotaged(Sabotage::OneCreationWins);
        let mut value = is_usual.then(|| self.take_buffer())?;
        let followed = self.counter(at, handle).and_then(|mut counter| {
            let merged = counter.follow(content, |head| arrival.facts(self, head, false), &mut value)?;
            Some((merged, life_of(&counter.head)))
        });
        let stored = followed.map(|(merged, life)| {
            self.disturb_fill(at, key, arrival.written(), Outcome::Applied);
            self.note_merged(at, &merged, true, now);
            self.end_lack(at.slot, key);
            self.store_counter((at, handle), key, &value, life, now).map(|()| Outcome::Applied)
        });
        self.collections.value = value;
        stored
    }

    /// Returns the counter of an entry, if readers see it and it has taken note of the last flush.
    #[inline(always)]
    fn counter(&self, at: Address, handle: Handle) -> Option<Counter<'_>> {
        let held = Some(Entry::at(&self.heap, handle)).filter(|held| held.kind() == Kind::Value)?;
        let counter = Counter::of(self.stored(held)?)?;
        let has_flushed = self.table(at.slot).flushed > Time::ZERO;
        (!has_flushed || self.flushes.stamp(at.slot, held.key()) <= counter.head.cleared).then_some(counter)
    }

    fn store_counter(
        &mut self,
        (at, handle): (Address, Handle),
        key: &[u8],
        bytes: &[u8],
        (stamp, expiry): (Stamp, Option<Expiry>),
        now: Time,
    ) -> Result<(), HeapFull> {
        let record = Record { key, stamp, state: State::Value { bytes, expiry } };
        self.write_collection(at, Some(handle), &record, Kind::Value, Some(now))?;
        self.note_stored(at, stamp.time, expiry, None);
        Ok(())
    }
}

/// Returns the stamp and the expiry of the entry.
#[inline]
fn life_of(head: &Head) -> (Stamp, Option<Expiry>) {
    (head.greatest(), head.expiry)
}
