//! The short way for increments of a [complete counter](Counter). Each step returns `None`, and has changed no entry, if
//! the collection has to be opened.

use clock::Time;

use super::{Stripe, arrival::Arrival};
use crate::{
    collection::{Collection, Counter, Head, Merged, Shape},
    knowledge::Source,
    memory::{Entry, Handle, HeapFull},
    records::{Address, Kind, Outcome, Record, Sabotage, State},
    types::sum::Amount,
};

impl Stripe {
    /// Counts a client's increment of a key that other regions get, if the present value `takes` it. Returns the sum.
    #[inline]
    pub(crate) fn add_to_counter(
        &mut self,
        at: Address,
        key: &[u8],
        amount: &[u8],
        takes: &dyn Fn(&[u8]) -> bool,
        now: Time,
    ) -> Option<Result<Amount, HeapFull>> {
        let is_shared = self.fetches(key, now) && self.settings.takes_collections(now);
        let handle = is_shared.then(|| self.find_value(at, key, now))??;
        let held = Entry::at(&self.heap, handle);
        let counter = self.stored(held).filter(|stored| stored.shape() == Shape::Counter && takes(stored.string()));
        let newest = counter.map(|_| held.newest())?;
        let times = (self.issue(at.slot, newest, now), now, self.settled_for(at.slot, Shape::Counter));
        let (mut value, mut head) = (self.take_buffer(), Head::EMPTY);
        let counter = self.counter(at, handle, &mut head);
        let sum = counter.and_then(|mut counter| counter.add(amount, times, (&self.knowledge, at.slot), &mut value));
        let stored = sum.map(|sum| {
            self.note_client_write(at, key, times.0);
            self.store_counter((at, handle), key, &value, &head, now).map(|()| sum)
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
        let (mut head, mut merged) = (Head::EMPTY, Merged::default());
        let is_mirror = arrival.sender.source == Source::Original;
        let followed = self.counter(at, handle, &mut head).and_then(|mut counter| {
            let in_general = |it: &mut Collection| {
                if is_mirror {
                    it.mirror(content, None)
                } else {
                    it.merge(content, &arrival.facts(self, &it.head, false))
                }
            };
            counter.follow(content, is_mirror, in_general, &mut value, &mut merged)
        });
        let stored = followed.map(|()| {
            self.disturb_fill(at, key, arrival.written(), Outcome::Applied);
            self.note_merged(at, &merged, now);
            self.end_lack(at.slot, key);
            self.store_counter((at, handle), key, &value, &head, now).map(|()| Outcome::Applied)
        });
        self.collections.value = value;
        stored
    }

    /// Returns the counter of an entry, if readers see it and it has taken note of the last flush.
    #[inline(always)]
    fn counter<'s>(&'s self, at: Address, handle: Handle, head: &'s mut Head) -> Option<Counter<'s>> {
        let held = Some(Entry::at(&self.heap, handle)).filter(|held| held.kind() == Kind::Value)?;
        let counter = Counter::of(self.stored(held)?, head)?;
        let has_flushed = self.table(at.slot).flushed > Time::ZERO;
        (!has_flushed || counter.is_cleared_by(self.flushes.stamp(at.slot, held.key()))).then_some(counter)
    }

    fn store_counter(
        &mut self,
        (at, handle): (Address, Handle),
        key: &[u8],
        bytes: &[u8],
        head: &Head,
        now: Time,
    ) -> Result<(), HeapFull> {
        let (stamp, expiry) = (head.greatest(), head.expiry);
        let record = Record { key, stamp, state: State::Value { bytes, expiry } };
        self.write_collection(at, Some(handle), &record, Kind::Value, Some(now))?;
        self.note_stored(at, stamp.time, expiry, None);
        Ok(())
    }
}
