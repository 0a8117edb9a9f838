//! The reads and writes of clients: what commands do with a locked stripe.
//!
//! A read sees the value of a key's record, or else its fill. A write issues a stamp and installs a record.

use bytes::Bytes;
use clock::{Stamp, Time};

use super::{EditError, Stripe, collections::shape_of, shelf::Shelf};
use crate::{
    collection::Shape,
    memory::{End, Entry, Handle, HeapFull, entry},
    records::{Address, Expiry, Kind, Record, Sabotage, State},
};

/// A value that is present and has not expired.
#[derive(Clone, Copy, Debug)]
pub struct Found<'a> {
    /// The value.
    pub value: &'a [u8],
    /// When the value expires, if it does.
    pub expiry: Option<Expiry>,
    /// The version: the stamp of the latest change.
    pub stamp: Stamp,
    /// The shape of the value, if it is a collection. Its bytes and their number then have no meaning.
    pub shape: Option<Shape>,
}

/// What is known of a value without reading it.
#[derive(Clone, Copy, Debug)]
pub struct Present {
    /// The length of the value, in bytes.
    pub length: usize,
    /// When the value expires, if it does.
    pub expiry: Option<Expiry>,
    /// The version: the stamp of the latest change.
    pub stamp: Stamp,
    /// The shape of the value, if it is a collection. Its bytes and their number then have no meaning.
    pub shape: Option<Shape>,
}

impl Stripe {
    /// Looks up a key for a client: counts a hit or a miss, records the access, and drops the value if it has expired.
    // Inlined, so that a caller pays only for the fields that it uses.
    #[inline(always)]
    pub fn read(&mut self, at: Address, key: &[u8], now: Time) -> Option<Found<'_>> {
        let Some(handle) = self.find_value(at, key, now) else {
            self.note_miss(key);
            return None;
        };
        self.counters.hits += 1;
        let touched = |before| self.evictor.touched(before, now, &self.settings);
        Some(found(entry::touch(&mut self.heap, handle, touched).plain(&mut self.unpacked), &self.collections))
    }

    /// Returns the large string that the last [`read`](Self::read) has found, without a copy.
    pub(crate) fn lend_read(&mut self, at: Address, key: &[u8], now: Time) -> Option<Bytes> {
        let handle = self.find_value(at, key, now)?;
        entry::lend_value(&mut self.heap, handle, &mut self.unpacked)
    }

    /// Looks up a key without recording an access. A value that has expired is still dropped.
    pub fn peek(&mut self, at: Address, key: &[u8], now: Time) -> Option<Found<'_>> {
        let handle = self.find_value(at, key, now)?;
        Some(self.found(handle))
    }

    #[inline]
    pub(super) fn found(&mut self, handle: Handle) -> Found<'_> {
        found(Entry::at(&self.heap, handle).plain(&mut self.unpacked), &self.collections)
    }

    #[inline]
    pub(super) fn present(&self, held: Entry<'_>) -> Present {
        let (length, shape) =
            self.string_in(held).map_or_else(|| (held.length(), shape_of(held)), |it| (it.len(), None));
        Present { length, expiry: held.expiry(), stamp: held.newest(), shape }
    }

    /// As [`peek`](Self::peek), for a caller that does not need the bytes of the value.
    pub fn probe(&mut self, at: Address, key: &[u8], now: Time) -> Option<Present> {
        self.find_value(at, key, now).map(|handle| self.present(Entry::at(&self.heap, handle)))
    }

    /// Returns the record that is held of a key, whatever its state, as of its latest change. Records no access.
    /// A collection has none, unless clients see a string.
    pub fn record(&mut self, at: Address, key: &[u8]) -> Option<Record<'_>> {
        let handle = self.find(at, key).filter(|handle| !self.is_flushed(at.slot, Entry::at(&self.heap, *handle)))?;
        if Entry::at(&self.heap, handle).is_collection() {
            return self.as_string(Entry::at(&self.heap, handle));
        }
        Some(Entry::at(&self.heap, handle).plain(&mut self.unpacked).as_of_newest())
    }

    /// Returns the current life of a key, if something has changed within it.
    pub fn changed_life(&self, at: Address, key: &[u8]) -> Option<Stamp> {
        self.find(at, key).and_then(|handle| Entry::at(&self.heap, handle).part()).map(|part| part.life)
    }

    /// Records an access, as a read does, without counting a hit or a miss. Returns whether the key is present.
    pub fn note_access(&mut self, at: Address, key: &[u8], now: Time) -> bool {
        let handle = self.find_value(at, key, now);
        if let Some(handle) = handle {
            self.touch(handle, now);
        }
        handle.is_some()
    }

    /// Returns the version of a key as WATCH sees it: two equal answers mean that the key was not written in between.
    pub fn version(&mut self, at: Address, key: &[u8], now: Time) -> Option<Stamp> {
        let Some(held) = self.find_value(at, key, now).map(|handle| Entry::at(&self.heap, handle)) else {
            let changes = self.vacancies.changes(at);
            return (changes > 0).then(|| Stamp { time: Time::from_ntp64(changes), origin: self.origin() });
        };
        // A late change of a member leaves the stamp as it is. So their number is mixed into its highest bits.
        let late = self.stored(held).map_or(0, |stored| u64::from(stored.head().late) << 48);
        Some(Stamp { time: Time::from_ntp64(held.newest().time.ntp64() ^ late), ..held.newest() })
    }

    /// Sets the value of a key: a client's write.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    #[inline]
    pub fn write(
        &mut self,
        at: Address,
        key: &[u8],
        value: &[u8],
        expiry: Option<Expiry>,
        now: Time,
    ) -> Result<Stamp, HeapFull> {
        let stamp = self.write_plain(at, key, value, expiry, now)?;
        self.compress_written(at, key, value);
        Ok(stamp)
    }

    /// As [`write`](Self::write), without compression.
    #[inline]
    fn write_plain(
        &mut self,
        at: Address,
        key: &[u8],
        value: &[u8],
        expiry: Option<Expiry>,
        now: Time,
    ) -> Result<Stamp, HeapFull> {
        self.drop_flushed(at);
        if self.fills.are_used() {
            if let Some(stamp) = self.write_as_fill(at, key, value, expiry, now)? {
                return Ok(stamp);
            }
            self.replace_fill(at, key);
        }
        let (found, stamp) = self.issue_for(at, key, now);
        // Does the same as `install`, but keeps the written data in registers.
        if !found.is_some_and(|handle| self.replace_in_place(at, handle, stamp, value, expiry, now)) {
            let state = State::Value { bytes: value, expiry };
            self.install_anew(at, found, &Record { key, stamp, state }, now)?;
        }
        self.counters.writes += 1;
        Ok(stamp)
    }

    /// Deletes a key: a client's write. Returns whether there was a value.
    ///
    /// Stamps and logs a tombstone even if the key is absent here, since other regions may hold it.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn delete(&mut self, at: Address, key: &[u8], now: Time) -> Result<bool, HeapFull> {
        let existed = self.find_value(at, key, now).is_some();
        if !existed && self.settings.is_sabotaged(Sabotage::NoDeleteOfAbsent) {
            return Ok(false);
        }
        if self.fills.are_used() {
            self.replace_fill(at, key);
        }
        self.put(at, key, State::Tombstone, now)?;
        Ok(existed)
    }

    /// Changes when a value expires. This is a client's write to the life that it sees, with its own stamp. Returns
    /// whether there is a value.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn set_expiry(&mut self, at: Address, key: &[u8], expiry: Option<Expiry>, now: Time) -> Result<bool, HeapFull> {
        let found = self.find_value(at, key, now).or_else(|| self.fetch_just_written(at, key, now));
        let Some(handle) = found else { return Ok(false) };
        if let Some(shape) = shape_of(Entry::at(&self.heap, handle)) {
            let changed = self.edit(at, key, (shape, false), now, |edit| edit.set_expiry(expiry));
            return if changed == Err(EditError::HeapFull) { Err(HeapFull) } else { Ok(true) };
        }
        if self.touch(handle, now).is_fill() {
            return self.set_fill_expiry(at, key, handle, expiry, now).map(|()| true);
        }
        let held = Entry::at(&self.heap, handle);
        let (newest, former) = (held.newest(), held.expiry());
        let stamp = self.issue(at.slot, newest, now);
        self.set_end(at, handle, End { expiry, stamp })?;
        if self.is_renewed(former, expiry, now) {
            self.log_regained(at, stamp);
        }
        self.counters.writes += 1;
        Ok(true)
    }

    /// Changes when the life at `handle` ends.
    pub(crate) fn set_end(&mut self, at: Address, handle: Handle, end: End) -> Result<(), HeapFull> {
        let kept = self.replace(at, handle, |heap| entry::set_end(heap, handle, end))?;
        let is_value = Entry::at(&self.heap, kept).kind() == Kind::Value;
        if is_value {
            self.note_due(at.slot, end.expiry);
        }
        self.installed(at, end.stamp);
        if !is_value {
            self.bury(at, kept);
        }
        Ok(())
    }

    /// Overwrites a part of a value and keeps its expiry. If the part reaches beyond the end of the value, the value is
    /// extended with zeros. Returns the new length in bytes. An absent key counts as empty.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn overwrite(
        &mut self,
        at: Address,
        key: &[u8],
        offset: usize,
        part: &[u8],
        now: Time,
    ) -> Result<usize, HeapFull> {
        let end = offset + part.len();
        let Some(handle) = self.find_value(at, key, now) else {
            let mut value = vec![0; end];
            value[offset..].copy_from_slice(part);
            self.write(at, key, &value, None, now)?;
            return Ok(end);
        };
        let held = Entry::at(&self.heap, handle);
        let (is_string, before) = (!held.is_fill() && !held.is_collection(), self.present(held).length);
        let (newest, length) = (held.newest(), before.max(end));
        let stamp = self.issue(at.slot, newest, now);
        let in_place = is_string && entry::restamp_in_place(&mut self.heap, handle, stamp, length);
        if in_place {
            self.census.resize(before, length);
            self.note_change(at.slot, handle);
            entry::value_mut(&mut self.heap, handle)[offset..end].copy_from_slice(part);
            self.touch(handle, now);
            self.installed(at, stamp);
            self.counters.writes += 1;
        } else {
            let held = self.found(handle);
            let (expiry, mut value) = (held.expiry, held.value.to_vec());
            value.resize(length, 0);
            value[offset..end].copy_from_slice(part);
            // A value that grows piece by piece must not be compressed for each piece.
            self.write_plain(at, key, &value, expiry, now)?;
        }
        Ok(length)
    }

    fn put(&mut self, at: Address, key: &[u8], state: State<'_>, now: Time) -> Result<Stamp, HeapFull> {
        let (found, stamp) = self.issue_for(at, key, now);
        self.install(at, found, &Record { key, stamp, state }, now)?;
        self.counters.writes += 1;
        Ok(stamp)
    }

    /// Returns a key's entry, if there is one, and a stamp for the write that follows.
    #[inline(always)]
    fn issue_for(&mut self, at: Address, key: &[u8], now: Time) -> (Option<Handle>, Stamp) {
        let found = self.table(at.slot).find_entry(&self.heap, at.hash, key);
        let (found, held) = match found {
            Some((handle, held)) => (Some(handle), held.newest()),
            None => (None, Stamp::ZERO),
        };
        (found, self.issue(at.slot, held, now))
    }
}

#[inline(always)]
fn found<'s>(entry: Entry<'s>, collections: &'s Shelf) -> Found<'s> {
    let (value, shape) = match shape_of(entry) {
        Some(shape) if shape.is_string() => (collections.string_in(entry).unwrap_or_default(), None),
        shape => (entry.value(), shape),
    };
    Found { value, expiry: entry.expiry(), stamp: entry.newest(), shape }
}
