//! Strings whose changes merge across regions: counters, and [patched](crate::Patch) strings.
//!
//! Both are collections, and clients see a string. A string that is incremented or patched becomes the base of such a
//! collection, and a later plain write makes it a string again. So they are one type here: each takes in the other,
//! where other types would end it. Increments and patches do not mix: the value so far becomes the base of the other
//! shape, and if they are concurrent, they clash as two types do. A counter has one member, which has no name and a
//! [tally](crate::collection).

use clock::{Stamp, Time};

use super::{
    EditError, Joint, Stripe,
    collections::{Open, shape_of},
};
use crate::{
    collection::{Content, Patch, Shape, Sharing},
    knowledge::Sender,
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
        if is_shared && let Some(added) = self.add_to_counter(at, key, amount, &|_| true, now) {
            return added.map(Some).map_err(|HeapFull| EditError::HeapFull);
        }
        if !is_shared || !self.can_be(Shape::Counter, at, key, now) {
            return self.write(at, key, sum, expiry, now).map(|_| None).map_err(|HeapFull| EditError::HeapFull);
        }
        self.edit(at, key, (Shape::Counter, false), now, |edit| Some(edit.add(b"", amount, sum)))
    }

    /// Changes a part of a string, so that only this part travels: a client's write. Returns `false`, and does nothing,
    /// if the whole value has to be written instead.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    #[inline]
    pub fn patch(&mut self, at: Address, key: &[u8], patch: &Patch<'_>, now: Time) -> Result<bool, HeapFull> {
        if !self.fetches(key, now) || !self.can_be(patch.shape(), at, key, now) {
            return Ok(false);
        }
        self.edit(at, key, (patch.shape(), false), now, |edit| edit.patch(patch)).map(|()| true).map_err(|_| HeapFull)
    }

    /// Returns whether the value of a key can be changed as a collection of this shape.
    fn can_be(&mut self, shape: Shape, at: Address, key: &[u8], now: Time) -> bool {
        let Some(held) = self.find_value(at, key, now).map(|handle| Entry::at(&self.heap, handle)) else { return true };
        // Other regions do not have a fill. And a base stands for all patches with its stamp.
        let is_new = self.joint == Joint::At(held.stamp());
        match shape_of(held) {
            None => !(held.is_fill() || is_new && shape.is_patched()),
            Some(other) if other == shape || !other.is_string() => true,
            Some(_) => !is_new && self.stored(held).is_some_and(|it| !it.head().is_partial()) && self.fetches(key, now),
        }
    }

    /// Returns the value of a string that has to be converted for a write of this shape.
    #[inline]
    pub(super) fn string_of_other_shape(&self, held: Entry<'_>, shape: Shape) -> Option<Vec<u8>> {
        let is_other = shape.is_string() && shape_of(held).is_some_and(|held| held != shape);
        is_other.then(|| self.string_in(held))?.map(<[u8]>::to_vec)
    }

    /// Returns the value of an entry, if it has a counter or a patched string.
    #[inline]
    pub(crate) fn string_in<'s>(&'s self, entry: Entry<'s>) -> Option<&'s [u8]> {
        entry.is_collection().then(|| self.collections.string_in(entry))?
    }

    /// Returns such an entry that has a value as a string with the stamp of its latest write.
    pub(crate) fn as_string<'s>(&'s self, entry: Entry<'s>) -> Option<Record<'s>> {
        let (bytes, head) =
            (self.string_in(entry).filter(|_| entry.kind() == Kind::Value)?, self.stored(entry)?.head());
        let state = State::Value { bytes, expiry: entry.expiry() };
        Some(Record { key: entry.key(), stamp: head.top.max(head.extended), state })
    }

    /// Gives a collection that was just opened the string of its key as its base, if there is one.
    pub(super) fn begin_string(&self, open: &mut Open, shape: Shape) {
        let (held, collection) = (open.found.map(|handle| Entry::at(&self.heap, handle)), &mut *open.collection);
        if let Some(string) = held.filter(|held| !held.is_collection() && held.kind() != Kind::Tombstone) {
            let part = string.end().map_or(Stamp::ZERO, |end| end.stamp);
            collection.begin_with(shape, &string.plain(&mut Vec::new()).record(), (part, string.expiry()));
        }
    }

    /// Merges a string into a collection that has later increments or patches.
    pub(super) fn apply_as_base(
        &mut self,
        at: Address,
        record: &Record<'_>,
        row: &Seen,
        now: Time,
    ) -> Result<Outcome, HeapFull> {
        let sender = Sender::of_string(row);
        self.apply_content(at, record.key, &Content::of_string(record, &mut Vec::new()), None, sender, now)
    }

    /// The same for a part of a string.
    pub(super) fn apply_part_to_base(&mut self, at: Address, part: &Part<'_>, now: Time) -> Result<Outcome, HeapFull> {
        let held = self.find(at, part.key).and_then(|handle| shape_of(Entry::at(&self.heap, handle)));
        let (row, shape) = (&Seen::new(), held.filter(|held| held.is_string()).unwrap_or(Shape::Counter));
        self.apply_content(at, part.key, &Content::of_part(part, shape), None, Sender::of_string(row), now)
    }
}
