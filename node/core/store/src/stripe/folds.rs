//! Decides when the patches of a string are [folded](crate::Patch).
//!
//! A key waits twice. First the frontier has to pass its latest write, so every region has that. Then it has to pass the
//! time at which this was known, so every write that was made without knowing of it has arrived everywhere.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use clock::{Stamp, Time};

use super::{Stripe, collections::shape_of, fields::STAMP_LEAD_MAX};
use crate::{
    collection::Shape,
    limits::{ABSENCE_UNFOLDED_MAX, FOLDED_BYTES_PER_SECOND},
    memory::{Entry, Handle, entry},
    records::{Address, Kind, Record, Sabotage, State},
};

/// The patched strings of a stripe.
#[derive(Debug, Default)]
pub(super) struct Folds {
    keys: BTreeSet<Address>,
    /// Each of them, under the time that the frontier has to pass.
    waits: BTreeMap<(Time, Address), Wait>,
}

/// What a key waits for.
#[derive(Clone, Copy, Debug)]
enum Wait {
    /// For its first look.
    Nothing,
    /// Until all regions have this write, and the earlier ones.
    Write(Stamp),
    /// Until all regions have what was concurrent with those.
    Rivals(Stamp),
}

/// A fold takes about as long as examining this many entries, for each kilobyte.
const ITEMS_PER_KIB: usize = 4;

impl Folds {
    /// Notes that a key has patches.
    pub(super) fn add(&mut self, at: Address) {
        if self.keys.insert(at) {
            self.waits.insert((Time::ZERO, at), Wait::Nothing);
        }
    }

    /// Lets the keys that wait for a time beyond `limit` begin again.
    pub(super) fn lower(&mut self, limit: Time) {
        let ahead: Vec<_> = self.waits.extract_if(.., |(time, _), _| *time > limit).collect();
        self.waits.extend(ahead.into_iter().map(|((_, at), _)| ((Time::ZERO, at), Wait::Nothing)));
    }
}

impl Stripe {
    /// Folds the strings whose turn has come. Does about as much as examining `items_max` entries. Returns whether
    /// there may be more.
    pub(super) fn fold_due(&mut self, items_max: usize) -> bool {
        let mut items = 0;
        while let Some((&(time, at), &wait)) = self.collections.folds.waits.first_key_value() {
            let is_due = time == Time::ZERO || self.is_forgettable(at.slot, time) && !self.awaits_absent_patches();
            if !is_due || items >= items_max {
                return is_due;
            }
            self.collections.folds.waits.pop_first();
            let is_patched =
                |entry: Entry<'_>| entry.kind() == Kind::Value && shape_of(entry).is_some_and(Shape::is_patched);
            let mut next = None;
            for key in self.collections_at(at, is_patched) {
                let Some(handle) = self.find(at, &key) else { continue };
                let held = Entry::at(&self.heap, handle);
                let (length, greatest) = (self.present(held).length, held.stamp());
                let written = self.as_string(held).map_or(greatest, |string| string.stamp);
                items += 1 + if matches!(wait, Wait::Rivals(_)) { ITEMS_PER_KIB * (length >> 10) } else { 0 };
                next = match wait {
                    Wait::Write(write) if self.settings.is_sabotaged(Sabotage::FoldsAtOnce) => {
                        Some((time, Wait::Rivals(write)))
                    }
                    Wait::Write(write) => {
                        let pause = Duration::from_secs((length / FOLDED_BYTES_PER_SECOND) as u64);
                        let now = self.knowledge.hlc.last().max(self.collections.due.now).max(time);
                        Some((now.after(STAMP_LEAD_MAX + pause), Wait::Rivals(write)))
                    }
                    Wait::Rivals(write) if self.fold_key(at, &key, write, time) => next,
                    Wait::Nothing | Wait::Rivals(_) => Some((greatest.time, Wait::Write(written))),
                };
            }
            match next {
                Some((time, wait)) => _ = self.collections.folds.waits.insert((time, at), wait),
                None => _ = self.collections.folds.keys.remove(&at),
            }
        }
        false
    }

    /// Returns whether a region that was removed may still return with patches.
    pub(super) fn awaits_absent_patches(&self) -> bool {
        self.settings.has_absent_peers()
            && self.settings.frontier() < self.knowledge.absence_start().after(ABSENCE_UNFOLDED_MAX)
    }

    /// Folds the patches of a key up to a write. The frontier has `passed` a later time. Returns whether the key is a
    /// plain string afterwards.
    fn fold_key(&mut self, at: Address, key: &[u8], write: Stamp, passed: Time) -> bool {
        self.drop_flushed(at);
        let Some(handle) = self.find(at, key) else { return false };
        let held = Entry::at(&self.heap, handle);
        let Some((string, head)) = self.as_string(held).zip(self.stored(held).map(|it| it.head())) else {
            return false;
        };
        // An expiry has to end its part first, and a remainder may still get its older one.
        if head.end().is_some_and(|end| end.time <= write.time)
            || write.time <= head.dropped
            || self.lacks.contains(at.slot, key)
            || !head.latest.covers(write)
        {
            return false;
        }
        let is_quiet = string.stamp == write && held.stamp().time <= passed;
        self.is_quiet = true;
        let is_plain = is_quiet && self.make_plain(at, key, handle);
        if !is_quiet {
            self.change_collection(at, key, |collection| collection.fold_if_due(write));
        }
        self.is_quiet = false;
        is_plain
    }

    /// Replaces a patched string by its image. Nothing is logged. Returns whether the heap had room.
    fn make_plain(&mut self, at: Address, key: &[u8], handle: Handle) -> bool {
        let held = Entry::at(&self.heap, handle);
        let Some(Record { stamp, state: State::Value { bytes, expiry }, .. }) = self.as_string(held) else {
            return false;
        };
        let (writes, access, bytes) = (self.writes_of(held), held.access(), bytes.to_vec());
        let record = Record { key, stamp, state: State::Value { bytes: &bytes, expiry } };
        let is_plain = self.replace(at, handle, |heap| entry::replace(heap, handle, &record, access)).is_ok();
        if is_plain && writes.iter().any(|write| *write != stamp) {
            // A node that has seen the last write may lack one of another origin, so it has to get the slot whole.
            self.table_mut(at.slot).raise_floor(stamp);
            self.knowledge.note_settled(at.slot, stamp, self.knowledge.to_list(at.slot, key, stamp, false));
            writes.into_iter().for_each(|write| self.knowledge.note_forgotten(at.slot, write, false, false));
        }
        self.publish();
        is_plain
    }
}
