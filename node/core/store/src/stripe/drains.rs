//! What clients have read, and the [drains](crate::collection) that remove only that.

use std::collections::{BTreeMap, BTreeSet};

use clock::{Stamp, Time};
use node_protocol::number::parse_i64;

use super::{EditError, Joint, Stripe, collections::shape_of};
use crate::{
    collection::{Reading, Shape},
    limits::STREAM_READINGS_MAX,
    memory::{Entry, HeapFull},
    records::{Address, Expiry},
};

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The keys that the present transaction or script has read or watched.
    held: BTreeSet<Address>,
    pub(super) streams: BTreeMap<Address, Reading>,
}

impl Stripe {
    /// Notes that the transaction or script that holds the stripe has read a key.
    pub(crate) fn note_read(&mut self, at: Address) {
        self.reads.held.insert(at);
    }

    /// Forgets those keys, at the end of the hold.
    #[inline]
    pub(crate) fn end_reads(&mut self) {
        if !self.reads.held.is_empty() {
            self.reads.held.clear();
        }
    }

    /// Returns whether the transaction or script that holds the stripe has read a key.
    #[inline]
    pub(crate) fn was_read(&self, at: Address) -> bool {
        !self.reads.held.is_empty() && self.reads.held.contains(&at)
    }

    /// Notes that a client reads the entries of a stream. A trim up to one of them spares those that arrive later.
    pub(crate) fn note_entries_read(&mut self, at: Address, key: &[u8], now: Time) {
        let found = self.fetches(key, now).then(|| self.find(at, key)).flatten();
        let Some(stream) = found.and_then(|handle| self.stored(Entry::at(&self.heap, handle))) else { return };
        let reading = Reading::of(stream, self.knowledge.arrived(at.slot));
        let streams = &mut self.reads.streams;
        if streams.insert(at, reading).is_none() && streams.len() > STREAM_READINGS_MAX {
            let oldest = streams.iter().filter(|(other, _)| **other != at).min_by_key(|(_, it)| it.arrived());
            oldest.map(|(oldest, _)| *oldest).inspect(|oldest| _ = streams.remove(oldest));
        }
    }

    /// Deletes what a client has read of a key. Writes that have not arrived stay. Returns whether there was a value.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn drain(&mut self, at: Address, key: &[u8], now: Time) -> Result<bool, HeapFull> {
        let value = self.find_value(at, key, now).map(|handle| Entry::at(&self.heap, handle));
        let held = value.or_else(|| self.find(at, key).map(|handle| Entry::at(&self.heap, handle)));
        if !self.fetches(key, now) || held.is_some_and(|held| held.is_fill() || self.is_replaced_by_holder(held)) {
            return self.delete(at, key, now);
        }
        let (existed, shape, mut arrived) =
            (value.is_some(), held.and_then(shape_of), self.knowledge.drained_until(at.slot));
        if shape.is_some_and(Shape::is_patched) && !self.awaits_absent_patches() {
            // Other regions may have folded those patches.
            arrived = self.knowledge.arrived(at.slot).max(self.settings.frontier());
        }
        // An expired string is ended as well. Nobody has read an evicted one.
        let string = held.filter(|held| !held.is_collection() && held.expiry().is_some() || existed).map(Entry::stamp);
        let drained = self.edit(at, key, (shape.unwrap_or(Shape::Counter), false), now, |edit| match shape {
            Some(_) if existed => edit.drain(arrived),
            _ => edit.drain_string(string.unwrap_or(Stamp::ZERO)),
        });
        drained.map(|()| existed).map_err(|_| HeapFull)
    }

    /// Sets a number that a client has read to zero. Increments that have not arrived stay.
    ///
    /// # Errors
    /// [`EditError`].
    pub(crate) fn restart_counter(
        &mut self,
        at: Address,
        key: &[u8],
        expiry: Option<Expiry>,
        now: Time,
    ) -> Result<(), EditError> {
        let (arrived, was_served) = (self.knowledge.drained_until(at.slot), self.find_value(at, key, now).is_some());
        self.edit(at, key, (Shape::Counter, false), now, |edit| {
            if was_served {
                edit.drain(arrived);
            }
            edit.add(b"", b"0", b"0");
            edit.set_expiry(expiry);
        })
    }

    /// Returns whether [`restart_counter`](Self::restart_counter) applies to a key.
    pub(crate) fn may_restart_counter(&mut self, at: Address, key: &[u8], now: Time) -> bool {
        let value = self.find_value(at, key, now).map(|handle| Entry::at(&self.heap, handle));
        let is_counter = |held: Entry<'_>| match shape_of(held) {
            Some(shape) => shape == Shape::Counter,
            None => !held.is_fill() && held.length() <= NUMBER_BYTES_MAX && parse_i64(held.value()).is_some(),
        };
        self.fetches(key, now) && value.is_none_or(|held| is_counter(held) && !self.is_replaced_by_holder(held))
    }

    /// Returns whether the present change has written a string or a tombstone, and so has ended all earlier writes.
    pub(super) fn is_replaced_by_holder(&self, held: Entry<'_>) -> bool {
        !held.is_collection() && self.joint == Joint::At(held.stamp())
    }
}

/// No integer has more digits.
const NUMBER_BYTES_MAX: usize = 20;
