//! Collections in a stripe: how they are read, and how they are opened for a change and stored again.
//!
//! The entry of a collection has the greatest of its stamps. It counts as a value while readers see members, as a
//! tombstone while there are none, and as a marker while something is missing. So expiry, eviction and the graveyard
//! treat it like any other entry. A large collection lies beside the heap, and its entry has its number.

use std::mem;

use clock::{Stamp, Time};
use node_protocol::{database::Database, slot::Slot};

use super::{Stripe, shelf::Account};
use crate::{
    collection::{Collection, Edit, Expiries, Head, Shape, Sharing, Stored, View},
    eviction::access,
    limits::COLLECTION_ORIGINS_MAX,
    memory::{Entry, Handle, HeapFull, Item, entry},
    records::{Address, Expiry, Kind, Reach, Record, Sabotage, State},
};

/// A collection that is being changed. It has to be [stored](Stripe::store_open) or [left](Stripe::leave_open).
pub(super) struct Open {
    pub(super) collection: Box<Collection>,
    /// The entry of its key, which may be that of a string.
    pub(super) found: Option<Handle>,
    /// Its number, if it was large.
    number: Option<u32>,
    /// What its removed members counted for, in bytes.
    removed_bytes: usize,
}

impl Open {
    /// Notes that the items of a piece come next in the log.
    pub(super) const fn expect_piece(&mut self) {
        self.collection.members.touched += 2 * COLLECTION_ORIGINS_MAX as u64;
    }
}

/// Why a collection was not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EditError {
    /// The key holds something else.
    WrongShape,
    /// There is none, and an older node could not hold one.
    Refused,
    /// See [`HeapFull`].
    HeapFull,
}

impl Stripe {
    /// Returns the members of a key; `Err` if it holds something else. If it `is_read` for a client, that counts as a
    /// hit or a miss, and as an access.
    ///
    /// # Errors
    /// [`EditError::WrongShape`].
    #[inline]
    pub fn view(
        &mut self,
        at: Address,
        key: &[u8],
        shape: Shape,
        is_read: bool,
        now: Time,
    ) -> Result<Option<View<'_>>, EditError> {
        let Some(handle) = self.find_value(at, key, now) else {
            if is_read {
                self.note_miss(key);
            }
            return Ok(None);
        };
        if is_read {
            self.counters.hits += 1;
            self.touch(handle, now);
        }
        let stored = self.stored(Entry::at(&self.heap, handle)).filter(|stored| stored.shape() == shape);
        stored.map(|stored| Some(stored.view_at(now))).ok_or(EditError::WrongShape)
    }

    /// Changes the collection of a key: a client's write. If it `replaces` the key, it begins without members, whatever
    /// the key holds.
    ///
    /// # Errors
    /// [`EditError`]; nothing changed, although `change` may have been called.
    #[inline]
    pub fn edit<T>(
        &mut self,
        at: Address,
        key: &[u8],
        (shape, replaces): (Shape, bool),
        now: Time,
        change: impl FnOnce(&mut Edit<'_>) -> T,
    ) -> Result<T, EditError> {
        let (mut open, stamp, is_served) = self.open_for_client(at, key, (shape, replaces), now)?;
        let former = open.collection.head.expiry;
        let times = (stamp, now, self.settled_for(at.slot, shape));
        let sharing = self.sharing(key);
        let fetches = sharing == Sharing::Regions && self.settings.takes_remainders(now);
        let mut edit = Edit::new(&mut open.collection, shape, times, sharing, is_served)
            .born_at(self.knowledge.birth())
            .in_slot(&self.knowledge, at.slot, key)
            .fetching(fetches);
        if shape == Shape::Stream {
            let follows = stamp.time.unix_ms() > now.unix_ms() && self.knowledge.has_predecessor_at(at.slot, stamp);
            edit = edit.after(self.reads.streams.get(&at)).following(follows);
        }
        if !is_served && !self.settings.has_known_peers() {
            edit = edit.unlinked(self.settings.takes_remainders(now));
        }
        if !is_served && self.lacks.contains(at.slot, key) {
            edit = edit.sparing(self.unsent(at.slot, key, now));
        }
        if self.was_read(at) {
            edit.note_read();
        }
        if replaces {
            edit.clear();
        }
        let result = change(&mut edit);
        if self.settings.is_sabotaged(Sabotage::EmptyDeletes) && is_served && edit.view().is_empty() {
            edit.clear();
        }
        let has_written = edit.finish();
        let is_renewed = is_served && self.is_renewed(former, open.collection.head.expiry, now);
        self.close_for_client(at, key, open, has_written.then_some(stamp), now)?;
        if has_written && is_renewed {
            self.log_regained(at, stamp);
        }
        Ok(result)
    }

    /// Returns the collection for a client's write, the stamp of the write, and whether readers see its members.
    fn open_for_client(
        &mut self,
        at: Address,
        key: &[u8],
        (shape, replaces): (Shape, bool),
        now: Time,
    ) -> Result<(Open, Stamp, bool), EditError> {
        let value = self.find_value(at, key, now).map(|handle| (handle, Entry::at(&self.heap, handle)));
        let converted = value.filter(|_| !replaces).and_then(|(_, held)| self.string_of_other_shape(held, shape));
        let is_served = value.is_some_and(|(_, held)| shape_of(held).map_or(shape.is_string(), |held| held == shape))
            || converted.is_some();
        if value.is_some() && !is_served && !replaces {
            return Err(EditError::WrongShape);
        }
        let entry = |handle| (handle, Entry::at(&self.heap, handle));
        let (found, held) = if is_served { value } else { self.find(at, key).map(entry) }.unzip();
        let number = held.and_then(number_in);
        let stamp = self.issue(at.slot, held.map_or(Stamp::ZERO, Entry::newest), now);
        let mut open = self.open_numbered(at.slot, key, found, number);
        match converted {
            Some(string) => open.collection.convert(shape, &string, stamp),
            None if shape.is_string() => self.begin_string(&mut open, shape),
            None => {}
        }
        if found.is_none() && self.prefixes.rule(key).leaves_out(self.origin().region()) {
            // Its marker may be forgotten.
            open.collection.head.lost = open.collection.head.gone.time;
        }
        if self.settings.is_sabotaged(Sabotage::IgnoresDrop) {
            (open.collection.head.lacks, open.collection.head.lost) = Default::default();
        }
        Ok((open, stamp, is_served))
    }

    fn close_for_client(
        &mut self,
        at: Address,
        key: &[u8],
        open: Open,
        written: Option<Stamp>,
        now: Time,
    ) -> Result<(), EditError> {
        let is_collection = |handle| Entry::at(&self.heap, handle).is_collection();
        let is_new = open.number.is_none() && !open.found.is_some_and(is_collection);
        let is_refused = is_new && !self.settings.takes_collections(now);
        let Some(stamp) = written.filter(|_| !is_refused) else {
            let (is_put, found) = (!open.collection.members.view().is_empty(), open.found);
            self.leave_open(open);
            let value = found.filter(|handle| Entry::at(&self.heap, *handle).kind() == Kind::Value);
            value.into_iter().for_each(|handle| _ = self.touch(handle, now));
            return match written {
                Some(_) if is_put => Err(EditError::Refused),
                // An empty result has replaced a string.
                Some(_) if self.find_value(at, key, now).is_some() => {
                    self.delete(at, key, now).map(drop).map_err(|HeapFull| EditError::HeapFull)
                }
                _ => Ok(()),
            };
        };
        self.note_client_write(at, key, stamp);
        self.store_open(at, key, open, Some(now)).map_err(|HeapFull| EditError::HeapFull)
    }

    /// Takes the empty buffer for the value of an entry.
    pub(super) fn take_buffer(&mut self) -> Vec<u8> {
        self.collections.value.clear();
        mem::take(&mut self.collections.value)
    }

    /// Logs and counts a client's change of a collection.
    #[inline]
    pub(super) fn note_client_write(&mut self, at: Address, key: &[u8], stamp: Stamp) {
        if self.fills.are_used() {
            self.replace_fill(at, key);
        }
        self.log_change(at.slot, Item::key(at.slot, at.hash, stamp));
        self.counters.writes += 1;
    }

    /// Returns what an edit of this shape takes for [settled](Edit::settled).
    #[inline]
    pub(super) fn settled_for(&self, slot: Slot, shape: Shape) -> Time {
        match shape {
            // A consumer group would skip entries if this were too high, which the frontier may be.
            Shape::Stream => self.knowledge.arrived(slot),
            _ if self.settings.is_sabotaged(Sabotage::EarlyFold) => Time::MAX,
            _ => self.settings.frontier(),
        }
    }

    /// Returns whether other regions bring back what this one drops of a key, so that it may be a remainder.
    pub(super) fn fetches(&self, key: &[u8], now: Time) -> bool {
        self.sharing(key) == Sharing::Regions && self.settings.takes_remainders(now)
    }

    pub(super) fn sharing(&self, key: &[u8]) -> Sharing {
        match self.settings.has_known_peers() {
            true if self.prefixes.rule(key).shares_values_with(self.origin().region()) => Sharing::Regions,
            true if self.prefixes.rule(key).reach != Reach::Nothing => Sharing::Notices,
            false if self.knowledge.owns_all() => Sharing::Alone,
            _ => Sharing::Copies,
        }
    }

    /// Returns the collection of an entry, if it has one.
    #[inline]
    pub(crate) fn stored<'s>(&'s self, entry: Entry<'s>) -> Option<Stored<'s>> {
        self.collections.stored(entry)
    }

    /// Returns whether a field of a hash may have an expiry.
    pub const fn may_have_expiring_fields(&self) -> bool {
        self.collections.due.are_expected
    }

    /// Returns whether a key has a collection that lies beside the heap.
    pub(crate) fn holds_large(&self, slot: Slot, key: &[u8]) -> bool {
        let found = || self.find(self.address(slot, key), key);
        self.collections.bytes > 0 && found().is_some_and(|handle| number_in(Entry::at(&self.heap, handle)).is_some())
    }

    /// Returns whether the entry of a key has a collection, if there is an entry.
    pub fn holds_collection(&self, at: Address, key: &[u8]) -> Option<bool> {
        self.find(at, key).map(|handle| Entry::at(&self.heap, handle).is_collection())
    }

    /// Returns the latest write of each origin to the collection of an entry. Unlike a string, it has more to forget
    /// than its own stamp.
    pub(super) fn writes_of(&self, entry: Entry<'_>) -> Vec<Stamp> {
        let head = self.stored(entry).map(|stored| stored.head());
        head.iter().flat_map(|head| head.latest.iter().chain(head.lacks.iter())).collect()
    }

    /// Returns what an entry accounts for, if it has a collection.
    #[inline(always)]
    pub(super) fn account(&self, handle: Handle) -> Option<Account> {
        let entry = Entry::at(&self.heap, handle);
        self.stored(entry)
            .map(|stored| Account { number: Stored::number_in(entry.value()), removed_bytes: stored.removed_bytes() })
    }

    /// Opens the collection of a key, whose entry is `found`. If that is none, it begins with what the entry, or else
    /// the slot, says about the past of the key.
    pub(super) fn open(&mut self, slot: Slot, key: &[u8], found: Option<Handle>) -> Open {
        self.open_numbered(slot, key, found, found.and_then(|handle| number_in(Entry::at(&self.heap, handle))))
    }

    /// As [`open`](Self::open), with the number that the entry has if its collection is large.
    #[inline(always)]
    fn open_numbered(&mut self, slot: Slot, key: &[u8], found: Option<Handle>, number: Option<u32>) -> Open {
        let mut collection = match number {
            Some(number) => self.collections.take(number),
            None => self.load_small(slot, key, found),
        };
        let removed_bytes = collection.members.removed_bytes();
        collection.members.touched = self.log_end();
        self.clear_flushed(slot, key, &mut collection);
        Open { collection, found, number, removed_bytes }
    }

    /// Ends what a flush has ended of a collection.
    #[inline(always)]
    pub(super) fn clear_flushed(&self, slot: Slot, key: &[u8], collection: &mut Collection) {
        if self.table(slot).flushed > Time::ZERO {
            collection.clear(self.flushes.stamp(slot, key));
        }
    }

    fn load_small(&mut self, slot: Slot, key: &[u8], found: Option<Handle>) -> Box<Collection> {
        let mut collection = self.collections.spare.take().unwrap_or_else(|| Box::new(Collection::new()));
        let held = found.map(|handle| Entry::at(&self.heap, handle));
        match held.and_then(|held| self.stored(held)) {
            Some(stored) => collection.load(stored),
            None => collection.head = self.first_head(slot, key, held),
        }
        collection
    }

    fn first_head(&self, slot: Slot, key: &[u8], held: Option<Entry<'_>>) -> Head {
        let (untraced, mut head) = (self.knowledge.untraced_for(slot, key, u64::MAX), Head::EMPTY);
        let floor = untraced.part_of(self.floor(slot), true);
        let lost = if floor < self.floor(slot) { untraced.lost.min(floor.time) } else { untraced.lost };
        match held.map(Entry::version) {
            None => (head.gone, head.lost) = (floor, lost),
            // The marker may stand for a collection.
            Some(marker) if marker.kind == Kind::Evicted => {
                (head.gone, head.lost) = (floor, marker.stamp.time.max(lost));
                head.latest.note(marker.stamp);
                head.lack(marker.stamp);
            }
            Some(record) => {
                head.cleared = record.stamp;
                head.latest.note(record.stamp);
            }
        }
        head
    }

    /// Leaves a collection as it was stored.
    pub(super) fn leave_open(&mut self, Open { mut collection, number, removed_bytes, .. }: Open) {
        match number {
            // A flush may have cleared it. The sweep will store that.
            Some(number) => {
                collection.render();
                self.collections.removed_bytes =
                    self.collections.removed_bytes + collection.members.removed_bytes() - removed_bytes;
                self.collections.put(number, collection);
            }
            None => self.collections.recycle(collection),
        }
    }

    /// Makes a collection what the slot holds of its key. The caller logs the change. `used` is the time of the write,
    /// if it is one.
    pub(super) fn store_open(
        &mut self,
        at: Address,
        key: &[u8],
        mut open: Open,
        used: Option<Time>,
    ) -> Result<(), HeapFull> {
        open.collection.render();
        let (kind, collection) = (self.kind_of(at.slot, &open.collection), &mut *open.collection);
        if collection.head.awaits_creation() && kind == Kind::Value && !self.collections.copying.contains_key(&at) {
            // A write stays: the creation only counts as seen, and a snapshot brings the collection before `seen`.
            collection.head.born = collection.head.named;
            let was_hidden = open.found.is_some_and(|held| Entry::at(&self.heap, held).kind() == Kind::Evicted);
            if was_hidden && self.knowledge.may_stamp(at.slot) {
                // Agreement: a replica still hides it, or has forgotten it meanwhile.
                self.note_regained(at, Time::ZERO);
            }
        }
        let stamp = collection.head.greatest();
        let lapsed = collection.members.lapsed().filter(|lapsed| *lapsed > stamp.time || kind == Kind::Tombstone);
        let is_completing = || collection.head.copied.is_some() && self.collections.copying.contains_key(&at);
        if collection.members.removed() > 0 && !is_completing() && !mem::replace(&mut collection.head.is_queued, true) {
            self.collections.untidy.push_back((at, lapsed.unwrap_or_default().max(stamp.time)));
        }
        let number = collection
            .is_large()
            .then(|| open.number.unwrap_or_else(|| self.collections.new_number((at.slot, Database::split(key).0))));
        let mut value = self.take_buffer();
        collection.store(&mut value, stamp, number);
        let expiry = collection.head.expiry.filter(|_| kind == Kind::Value);
        let record = Record { key, stamp, state: State::Value { bytes: &value, expiry } };
        let written = self.write_collection(at, open.found, &record, kind, used);
        let (shape, fields) = (Stored::shape_in(&value), Stored::expiries_in(&value));
        self.collections.value = value;
        let Ok(handle) = written else {
            self.collections.free_number(number.filter(|_| open.number.is_none()));
            self.leave_open(open);
            return Err(HeapFull);
        };
        let Open { mut collection, removed_bytes, .. } = open;
        self.collections.removed_bytes =
            self.collections.removed_bytes + collection.members.removed_bytes() - removed_bytes;
        self.collections.free_number(open.number.filter(|_| number.is_none()));
        self.collections.garbage.take_over(&mut collection.members.garbage);
        match number {
            Some(number) => self.collections.put(number, collection),
            None => self.collections.recycle(collection),
        }
        if kind == Kind::Value {
            if shape.is_patched() { self.collections.folds.add(at) } else { self.waiters.wake(key, shape) }
        }
        self.note_stored(at, stamp.time, expiry, fields);
        // A field that has lapsed may come back. Its key is buried when that field is forgotten.
        if kind != Kind::Value && lapsed.is_none() && !self.collections.copying.contains_key(&at) {
            self.bury(at, handle);
        }
        Ok(())
    }

    /// Returns what the entry of a collection counts as.
    fn kind_of(&self, slot: Slot, Collection { head, members }: &Collection) -> Kind {
        if head.is_lacking() {
            Kind::Evicted
        } else if members.view().is_empty() {
            Kind::Tombstone
        } else if head.has_begun(|named| self.knowledge.has_seen(slot, named))
            || self.settings.is_sabotaged(Sabotage::ServesTail)
        {
            Kind::Value
        } else {
            Kind::Evicted
        }
    }

    #[inline]
    pub(super) fn write_collection(
        &mut self,
        at: Address,
        found: Option<Handle>,
        record: &Record<'_>,
        kind: Kind,
        used: Option<Time>,
    ) -> Result<Handle, HeapFull> {
        if let (Some(handle), Kind::Value, State::Value { bytes, expiry }) = (found, kind, record.state)
            && !self.flushes.is_sweeping()
            && let Some(before) =
                entry::replace_collection_in_place(&mut self.heap, handle, record.stamp, bytes, expiry)
        {
            if before != bytes.len() {
                *self.census.of_size(before) -= 1;
                *self.census.of_size(bytes.len()) += 1;
            }
            self.note_change_at(at, handle);
            used.into_iter().for_each(|now| _ = self.touch(handle, now));
            return Ok(handle);
        }
        self.write_anew(at, found, record, kind, used)
    }

    /// The rest of [`write_collection`](Self::write_collection), for an entry that changes its block, its header or its kind.
    #[inline(never)]
    fn write_anew(
        &mut self,
        at: Address,
        found: Option<Handle>,
        record: &Record<'_>,
        kind: Kind,
        used: Option<Time>,
    ) -> Result<Handle, HeapFull> {
        let before = found.map(|handle| Entry::at(&self.heap, handle)).filter(|held| held.kind() == Kind::Value);
        let (had_value, now) = (before.is_some(), used.unwrap_or(record.stamp.time));
        let access = match before.map(Entry::access) {
            Some(access) if used.is_some() => self.evictor.touched(access, now, &self.settings),
            Some(access) => access,
            None => access::fresh(now, &self.settings),
        };
        let write = |heap: &mut _| entry::store_collection(heap, found, record, kind, access);
        let handle = match found {
            Some(former) => self.exchange(at, former, write)?,
            None => write(&mut self.heap).map(|new| self.insert(at, new))?,
        };
        if kind == Kind::Value && !had_value {
            self.note_new_value(at, handle);
        }
        self.counters.deleted += u64::from(had_value && kind == Kind::Tombstone && used.is_some());
        Ok(handle)
    }

    #[inline]
    pub(super) fn note_stored(&mut self, at: Address, time: Time, expiry: Option<Expiry>, fields: Option<Expiries>) {
        let table = self.table_mut(at.slot);
        table.newest = table.newest.max(time);
        self.note_due(at.slot, expiry);
        if let Some(fields) = fields {
            self.note_due(at.slot, Some(fields.first));
            self.collections.due.are_expected = true;
        }
        self.publish();
    }
}

/// Returns the shape of an entry's collection, if it has one.
#[inline(always)]
pub(super) fn shape_of(entry: Entry<'_>) -> Option<Shape> {
    entry.is_collection().then(|| Stored::shape_in(entry.value()))
}

/// Returns the number of an entry's collection, if that is large.
#[inline(always)]
pub(super) fn number_in(entry: Entry<'_>) -> Option<u32> {
    entry.is_collection().then(|| Stored::number_in(entry.value()))?
}
