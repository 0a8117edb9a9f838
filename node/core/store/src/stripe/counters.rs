//! Counters: strings whose increments add up across regions.
//!
//! A counter is a collection with one member, which has no name and a [tally](crate::collection). Clients see a
//! string. A string that is incremented becomes the base of a counter, and a later plain write makes it a string again.
//! So a string and a counter are one type here: each takes in the other, where other types would end it.

use clock::{Stamp, Time};

use super::{EditError, Sender, Stripe, collections::Open};
use crate::{
    collection::{Content, Shape, Sharing},
    memory::{Entry, HeapFull},
    progress::Seen,
    records::{Address, Expiry, Kind, Outcome, Part, Record, State},
    types::sum::Amount,
};

impl Stripe {
    /// Adds to the number in a string: a client's write. `sum` is the result by this node's state, and `expiry` that of
    /// the string. Returns the value of the key if it may differ from `sum`.
    ///
    /// # Errors
    /// [`EditError`]; nothing changed.
    pub fn increment(
        &mut self,
        at: Address,
        key: &[u8],
        (amount, sum): (&[u8], &[u8]),
        expiry: Option<Expiry>,
        now: Time,
    ) -> Result<Option<Amount>, EditError> {
        let is_shared = self.sharing(key) == Sharing::Regions && self.settings.takes_collections(now);
        // Other regions do not have a fill, so nothing can be added to it there.
        if !is_shared || self.fills.are_used() && self.find_fill(at, key, now).is_some() {
            return self.write(at, key, sum, expiry, now).map(|_| None).map_err(|HeapFull| EditError::HeapFull);
        }
        self.edit(at, key, (Shape::Counter, false), now, |edit| Some(edit.add(b"", amount, sum)))
    }

    /// Returns the value of an entry, if it has a counter.
    #[inline]
    pub(crate) fn counted<'s>(&'s self, entry: Entry<'s>) -> Option<&'s [u8]> {
        entry.is_collection().then(|| self.collections.counted(entry))?
    }

    /// Returns a counter that has a value as a string with the stamp of its latest write.
    pub(crate) fn counter_as_string<'s>(&'s self, entry: Entry<'s>) -> Option<Record<'s>> {
        let (bytes, head) = (self.counted(entry).filter(|_| entry.kind() == Kind::Value)?, self.stored(entry)?.head());
        let state = State::Value { bytes, expiry: entry.expiry() };
        Some(Record { key: entry.key(), stamp: head.top.max(head.extended), state })
    }

    /// Makes a collection that was just opened a counter, unless its key holds a collection.
    pub(super) fn begin_counter(&self, open: &mut Open) {
        let (held, collection) = (open.found.map(|handle| Entry::at(&self.heap, handle)), &mut *open.collection);
        if let Some(string) = held.filter(|held| !held.is_collection() && held.kind() != Kind::Tombstone) {
            let part = string.end().map_or(Stamp::ZERO, |end| end.stamp);
            collection.begin_with(&string.plain(&mut Vec::new()).record(), (part, string.expiry()));
        }
    }

    /// Merges a string into a counter with later changes.
    pub(super) fn apply_under_counter(
        &mut self,
        at: Address,
        record: &Record<'_>,
        row: &Seen,
        now: Time,
    ) -> Result<Outcome, HeapFull> {
        let sender = Sender::of_string(row);
        self.apply_content(at, record.key, &Content::of_string(record, &mut Vec::new()), None, sender, now)
    }

    /// Merges a part of a string into a counter with later changes.
    pub(super) fn apply_part_to_counter(
        &mut self,
        at: Address,
        part: &Part<'_>,
        now: Time,
    ) -> Result<Outcome, HeapFull> {
        let row = &Seen::new();
        let sender = Sender::of_string(row);
        self.apply_content(at, part.key, &Content::of_part(part), None, sender, now)
    }
}
