//! What a stripe does only for the records of older versions.
//!
//! # Lives under two names
//! A peer of protocol 3 gets a new expiry as a whole value with the stamp of that expiry, and takes that stamp for the
//! life. After an upgrade, later expiries name an earlier life than the one it holds. It looks the same if the key was
//! set anew at the same time. The two cases differ in what the sender had seen: a node that knows the later stamp and
//! still holds the earlier life shows that the stamp began none.
//!
//! # Patched strings
//! A region before 0.4.0 gets a patched string as a plain value, with the stamp of the last patch. If an earlier write
//! then changes the result here, only a new write can tell it.

use clock::{Stamp, Time};

use super::{Stripe, collections::shape_of};
use crate::{
    collection::Shape,
    memory::{End, Entry, Handle, HeapFull},
    progress::Seen,
    records::{Address, Change, Expiry, Kind, Outcome, Part, Record, State},
};

/// The stamp under which an older node gets a patched string, and what readers get of it.
type Patched = (Stamp, (Vec<u8>, Option<Expiry>));

impl Stripe {
    /// Gives a value the name that a part has for its life, if that is the stamp of its expiry. Returns the entry.
    pub(super) fn adopt_name(
        &mut self,
        at: Address,
        handle: Handle,
        part: &Part<'_>,
        now: Time,
    ) -> Result<Handle, HeapFull> {
        let held = Entry::at(&self.heap, handle);
        if held.kind() != Kind::Value || held.end().is_none_or(|end| end.stamp != part.life) {
            return Ok(handle);
        }
        let (bytes, expiry) = (&held.plain(&mut self.unpacked).value().to_vec(), held.expiry());
        let record = Record { key: part.key, stamp: part.life, state: State::Value { bytes, expiry } };
        self.install_anew(at, Some(handle), &record, now)?;
        self.compress_written(at, part.key, bytes);
        Ok(self.find(at, part.key).expect("the value was just installed"))
    }

    /// Applies a part to a life that is held under a later name, if it is certain that it is the same life. `holder` is
    /// what a node that holds the part's life has seen. Returns whether the part was applied.
    pub(crate) fn join_renamed(
        &mut self,
        at: Address,
        part: &Part<'_>,
        holder: Option<&Seen>,
    ) -> Result<bool, HeapFull> {
        let Some(handle) = self.find(at, part.key) else { return Ok(false) };
        let held = Entry::at(&self.heap, handle);
        let name = held.stamp();
        let was_seen = name.origin == part.stamp.origin || holder.is_some_and(|seen| name.time <= seen.at(name.origin));
        if !(was_seen && may_be_renamed(held, part.life, part.stamp)) {
            return Ok(false);
        }
        let Change::Expiry(expiry) = part.change;
        self.replace_fill(at, part.key);
        self.set_end(at, handle, End { expiry, stamp: part.stamp }).map(|()| true)
    }

    /// Does a `merge` into the collection of a key. If that changes a patched string under the stamp that an older node
    /// may have for it, writes the string again. `top` is the latest write that is merged.
    #[inline]
    pub(super) fn correcting_older(
        &mut self,
        at: Address,
        key: &[u8],
        top: Stamp,
        now: Time,
        merge: impl FnOnce(&mut Self) -> Result<Outcome, HeapFull>,
    ) -> Result<Outcome, HeapFull> {
        let has_older = !self.settings.takes_remainders(now) && self.knowledge.may_stamp(at.slot);
        let (before, outcome) = (has_older.then(|| self.patched_value(at, key, top)).flatten(), merge(self)?);
        if let Some((stamp, before)) = before
            && let Some((_, (value, expiry))) =
                self.patched_value(at, key, top).filter(|it| it.0 == stamp && it.1 != before)
        {
            self.write(at, key, &value, expiry, now)?;
        }
        Ok(outcome)
    }

    /// Returns the state of a key, if it is a patched string that keeps its stamp through a write with `top`.
    #[cold]
    fn patched_value(&self, at: Address, key: &[u8], top: Stamp) -> Option<Patched> {
        let held = Entry::at(&self.heap, self.find(at, key)?);
        match self.as_string(held).filter(|_| shape_of(held).is_some_and(Shape::is_patched))? {
            Record { stamp, state: State::Value { bytes, expiry }, .. } if top <= stamp => {
                Some((stamp, (bytes.to_vec(), expiry)))
            }
            _ => None,
        }
    }
}

/// Returns whether an entry may be the life that a part names, under the stamp of an earlier part.
pub(super) fn may_be_renamed(held: Entry<'_>, life: Stamp, part: Stamp) -> bool {
    held.kind() != Kind::Tombstone
        && !held.is_partial()
        && !held.is_collection()
        && life < held.stamp()
        && held.newest() < part
}
