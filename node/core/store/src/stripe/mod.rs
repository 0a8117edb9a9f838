//! A stripe: the slots that share a lock, a clock and a log.
//!
//! Everything that changes a record ends in [`Stripe::install`]: local writes after a stamp was issued (`values`),
//! records from other nodes after [`merge`](crate::merge) has accepted them (`apply`). Each of the other files
//! adds one job, such as `expire`, `evict`, `forget`, `flush`, or `walk` for feeds and SCAN.
//!
//! Invariants:
//! - Each key has at most one record and one fill, and the handle in the table is the only one to its block.
//! - When a stamp leaves a slot, the slot's floor rises to at least that stamp.
//! - The log has an item for every stamp that was installed, of lives and of parts. Items that the log drops are
//!   remembered as lost.

mod adopt;
mod apply;
mod arrival;
mod census;
mod changed;
mod collections;
mod compact;
mod compress;
mod counters;
mod drains;
mod events;
mod evict;
mod expire;
mod fields;
mod fills;
pub(super) mod flush;
mod folds;
mod forget;
mod hidden;
mod judge;
pub(super) mod lacks;
mod large;
mod lookup;
mod merged;
mod mirror;
mod pieces;
mod progress;
mod resend;
mod restamp;
mod shelf;
mod strings;
mod tidy;
mod tracking;
mod vacancies;
mod values;
mod walk;
mod whole;

use std::{
    mem::take,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use clock::{Hlc, Origin, Stamp, Time};
use foldhash::fast::FixedState;
use node_protocol::slot::{Slot, SlotRange};

pub use self::{
    collections::EditError,
    expire::Swept,
    large::Taken,
    lookup::{Asking, Computed, Freshness, Lookup},
    restamp::{Ahead, Restamping},
    values::{Found, Present},
    walk::ScanPosition,
};
use self::{drains::Reads, resend::Resends, shelf::Shelf, vacancies::Vacancies};
pub(super) use self::{
    events::Glance,
    expire::LATE_EXTENSION_MAX,
    restamp::horizon,
    walk::{News, Stretch},
    whole::{Kept, Whole, WholeEnd},
};
use super::{
    atomics::AtomicU64,
    cpu::Apart,
    events::Events,
    eviction::{Access, Evictor, Order, PastUse, access},
    expiry::Sweep,
    fills::Fills,
    flushes::Flushes,
    graveyard::Graveyard,
    knowledge::Knowledge,
    lacks::Lacks,
    limits::LACK_BYTES_MAX,
    memory::{Census, Counters, Entry, Handle, Heap, HeapFull, Item, Log, LogPosition, SlotTable, entry},
    progress::SeenTable,
    records::{Address, Expiry, KeyHash, Kind, Ledger, Prefixes, Record, State},
    settings::{Footprint, Settings},
    tracking::{Listening, Readers},
    waiters::Waiters,
};

/// Whether several writes are one change: that of a script, a transaction or a command on several keys. They have one
/// stamp, so that a feed sends them together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Joint {
    /// Each write has a stamp of its own.
    Off,
    /// The next write issues the stamp.
    Open,
    /// The writes so far have this stamp.
    At(Stamp),
}

/// What all stripes of a node share.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) hasher: FixedState,
    pub(super) settings: Arc<Settings>,
    pub(super) ledger: Arc<Ledger>,
    pub(super) order: Arc<Order>,
    pub(super) listening: Arc<Listening>,
    pub(super) events: Arc<Events>,
    pub(super) waiters: Arc<Waiters>,
}

/// The slots that share a lock. See the module documentation.
///
/// Each cache line that a command writes moves between the cores of the workers. So what all commands write comes
/// first, and then what all writes do.
#[derive(Debug)]
#[repr(C)]
pub struct Stripe {
    /// The client whose command holds the stripe; zero if it is none.
    writer: u64,
    /// Whether the log was appended to while this lock was held.
    has_news: bool,
    /// Whether this region has stamped any of that.
    has_own_news: bool,
    joint: Joint,
    counters: Counters,
    pub(super) log: Log,
    /// The position in the log after the last item that this region has stamped.
    pub(super) own_end: LogPosition,
    pub(super) knowledge: Knowledge,
    /// The length of the log, for feeds that do not hold the stripe.
    pub(super) appended: Arc<Apart<AtomicU64>>,
    slots: SlotRange,
    pub(super) tables: Box<[SlotTable]>,
    pub(super) heap: Heap,
    /// The latest forgotten record whose key had the same hash as that of a collection.
    collided: Stamp,
    graveyard: Graveyard,
    evictor: Evictor,
    /// The last compressed entry that was read while this lock is held, without its compression.
    pub(super) unpacked: Vec<u8>,
    pub(super) census: Census,
    pub(super) settings: Arc<Settings>,
    readers: Readers,
    /// Whether an entry is being rewritten without a change that a reader could see.
    is_quiet: bool,
    events: Arc<Events>,
    /// Whether a key that gets a value is not reported as new.
    hides_new_keys: bool,
    collections: Shelf,
    reads: Reads,
    vacancies: Vacancies,
    waiters: Arc<Waiters>,
    pub(super) fills: Fills,
    pub(crate) flushes: Flushes,
    pub(super) lacks: Lacks,
    pub(super) resends: Resends,
    pub(super) prefixes: Arc<Prefixes>,
    ledger: Arc<Ledger>,
    hasher: FixedState,
    /// Where the sweep for expired values continues.
    sweep: Sweep,
    table_bytes: usize,
    published: Footprint,
}

impl Stripe {
    pub(super) fn new(slots: SlotRange, hlc: Hlc, log_records: usize, shared: Shared) -> Self {
        let Shared { hasher, settings, ledger, order, listening, events, waiters } = shared;
        let knowledge = Knowledge::new(slots.clone(), hlc, settings.clone());
        Self {
            tables: slots.iter().map(|_| SlotTable::new()).collect(),
            heap: Heap::new(),
            lacks: Lacks::new(knowledge.share_of(LACK_BYTES_MAX), settings.clone()),
            flushes: Flushes::new(slots.clone(), settings.clone()),
            knowledge,
            log: Log::new(log_records),
            collided: Stamp::ZERO,
            graveyard: Graveyard::default(),
            evictor: Evictor::new(&slots, order),
            unpacked: Vec::new(),
            census: Census::default(),
            counters: Counters::default(),
            settings,
            readers: Readers::new(listening, hasher.clone()),
            is_quiet: false,
            events,
            hides_new_keys: false,
            collections: Shelf::default(),
            reads: Reads::default(),
            vacancies: Vacancies::default(),
            waiters,
            fills: Fills::default(),
            resends: Resends::default(),
            prefixes: Arc::default(),
            ledger,
            hasher,
            sweep: Sweep::new(slots.count()),
            writer: 0,
            has_news: false,
            has_own_news: false,
            own_end: LogPosition::default(),
            appended: Arc::default(),
            joint: Joint::Off,
            table_bytes: 0,
            published: Footprint::default(),
            slots,
        }
    }

    /// Returns the slots of this stripe.
    pub const fn slots(&self) -> &SlotRange {
        &self.slots
    }

    /// Returns what has arrived, slot by slot, except what is stamped here.
    pub const fn seen(&self) -> &SeenTable {
        self.knowledge.seen()
    }

    /// Returns the origin of new stamps.
    #[inline(always)]
    pub(super) const fn origin(&self) -> Origin {
        self.knowledge.origin()
    }

    /// Returns the greatest stamp that was ever forgotten in a slot.
    pub fn floor(&self, slot: Slot) -> Stamp {
        self.table(slot).floor
    }

    /// Returns the bytes that a key's entry costs, including its share of the table; `None` if the key has no value.
    pub fn entry_bytes(&mut self, at: Address, key: &[u8], now: Time) -> Option<usize> {
        let handle = self.find_value(at, key, now)?;
        let table = self.table(at.slot);
        let beside = self.stored(Entry::at(&self.heap, handle)).map_or(0, |stored| stored.bytes());
        Some(self.heap.block_size(handle) + beside + table.bytes() / table.len().max(1))
    }

    /// Returns what eviction knows about the use of a key.
    pub fn access(&mut self, at: Address, key: &[u8], now: Time) -> Option<Access> {
        let handle = self.find_value(at, key, now)?;
        Some(Access::of(Entry::at(&self.heap, handle).access(), now, &self.settings))
    }

    /// Replaces what is known about the use of a value. Other nodes do not learn of that.
    pub fn set_use(&mut self, at: Address, key: &[u8], past: PastUse, now: Time) {
        if let Some((handle, bits)) = self.find_value(at, key, now).zip(past.bits(now, &self.settings)) {
            entry::touch(&mut self.heap, handle, |_| bits);
        }
    }

    /// Returns a time below all stamps that will be issued here from this call on.
    pub fn watermark(&mut self, now: Time) -> Time {
        self.knowledge.hlc.watermark(now)
    }

    /// Returns the latest time that was stamped here, or the start of this incarnation if there was no stamp.
    pub const fn issued(&self) -> Time {
        self.knowledge.hlc.issued()
    }

    /// Returns a stamp for a write to a key whose latest stamp is `held`.
    #[inline(always)]
    pub(super) fn issue(&mut self, slot: Slot, held: Stamp, now: Time) -> Stamp {
        let above = held.time.max(self.table(slot).bound());
        if self.joint == Joint::Off {
            self.knowledge.hlc.issue(now, above)
        } else {
            self.issue_joint(slot, held, above, now)
        }
    }

    /// Returns the stamp of the current change. Another one is needed only if a key, or the floor, is later.
    fn issue_joint(&mut self, slot: Slot, held: Stamp, above: Time, now: Time) -> Stamp {
        if let Joint::At(stamp) = self.joint
            && (held == stamp || above < stamp.time)
        {
            return stamp;
        }
        // Above all keys of the slot, since any of them may be next.
        let stamp = self.knowledge.hlc.issue(now, above.max(self.table(slot).newest));
        self.joint = Joint::At(stamp);
        stamp
    }

    /// Gives the writes from this call on one stamp, until [`end_joint`](Self::end_joint).
    pub(crate) const fn begin_joint(&mut self) {
        self.joint = Joint::Open;
    }

    /// Gives the next write of the current change another stamp than the earlier ones.
    pub(super) const fn renew_joint(&mut self) {
        if let Joint::At(_) = self.joint {
            self.joint = Joint::Open;
        }
    }

    /// Ends a change of several writes.
    pub(crate) const fn end_joint(&mut self) {
        self.joint = Joint::Off;
    }

    /// Makes `record` what the slot holds of its key. All entries are created here. `found` is the key's existing
    /// entry, if there is one.
    #[inline]
    pub(super) fn install(
        &mut self,
        at: Address,
        found: Option<Handle>,
        record: &Record<'_>,
        now: Time,
    ) -> Result<(), HeapFull> {
        if let (Some(handle), State::Value { bytes, expiry }) = (found, record.state)
            && self.replace_in_place(at, handle, record.stamp, bytes, expiry, now)
        {
            return Ok(());
        }
        self.install_anew(at, found, record, now)
    }

    /// The fast path of [`install`](Self::install), which changes only the content of an entry. Returns `false`, and
    /// does nothing, if more has to change.
    #[inline(always)]
    pub(super) fn replace_in_place(
        &mut self,
        at: Address,
        handle: Handle,
        stamp: Stamp,
        value: &[u8],
        expiry: Option<Expiry>,
        now: Time,
    ) -> bool {
        let replaced = entry::replace_in_place(&mut self.heap, handle, stamp, value, expiry);
        if replaced {
            self.note_change_at(at, handle);
            // Neither the census nor the memory accounting changes.
            self.touch(handle, now);
            self.note_due(at.slot, expiry);
            self.note_stamp(at, stamp);
        }
        replaced
    }

    /// The path of [`install`](Self::install) that changes how much memory is in use.
    pub(super) fn install_anew(
        &mut self,
        at: Address,
        found: Option<Handle>,
        record: &Record<'_>,
        now: Time,
    ) -> Result<(), HeapFull> {
        let had_value = found.is_some_and(|old| Entry::at(&self.heap, old).kind() == Kind::Value);
        let handle = if let Some(old) = found {
            let access = self.evictor.touched(Entry::at(&self.heap, old).access(), now, &self.settings);
            self.replace(at, old, |heap| entry::replace(heap, old, record, access))?
        } else {
            let new = entry::store(&mut self.heap, record, access::fresh(now, &self.settings))?;
            self.insert(at, new)
        };
        if matches!(record.state, State::Value { .. }) {
            if !had_value {
                self.note_new_value(at, handle);
            }
            // If a marker held parts of this life, the value has taken its latest expiry from them.
            let expiry = Entry::at(&self.heap, handle).expiry();
            self.note_due(at.slot, expiry);
        }
        self.installed(at, record.stamp);
        if !matches!(record.state, State::Value { .. }) {
            if had_value {
                self.counters.deleted += 1;
                // The value may have replaced one that had expired.
                self.vacancies.note(at);
            }
            self.bury(at, handle);
        }
        Ok(())
    }

    /// Replaces a value by a marker. No write is logged: dropping a value concerns this region alone.
    pub(super) fn become_marker(&mut self, at: Address, handle: Handle, marker: &Record<'_>) {
        // A marker is smaller than the value. If the heap had no block for it, the value would stay, which is safe.
        if let Ok(marker) = self.replace(at, handle, |heap| entry::replace(heap, handle, marker, 0)) {
            self.bury(at, marker);
        }
    }

    /// Replaces an entry by the one that `write` makes of it. If that fails, the entry stays.
    #[inline(always)]
    pub(super) fn replace(
        &mut self,
        at: Address,
        former: Handle,
        write: impl FnOnce(&mut Heap) -> Result<Handle, HeapFull>,
    ) -> Result<Handle, HeapFull> {
        let account = self.account(former);
        let handle = self.exchange(at, former, write)?;
        account.into_iter().for_each(|account| self.collections.release(account));
        Ok(handle)
    }

    /// As [`replace`](Self::replace), for a caller that answers for the collection of the former entry.
    #[inline(always)]
    fn exchange(
        &mut self,
        at: Address,
        former: Handle,
        write: impl FnOnce(&mut Heap) -> Result<Handle, HeapFull>,
    ) -> Result<Handle, HeapFull> {
        self.uncount(at.slot, former);
        let written = write(&mut self.heap);
        let kept = *written.as_ref().unwrap_or(&former);
        if kept != former {
            self.table_mut(at.slot).exchange(at.hash, former, kept);
        }
        self.count(at.slot, kept);
        written
    }

    #[inline]
    pub(super) fn find(&self, at: Address, key: &[u8]) -> Option<Handle> {
        self.table(at.slot).find(&self.heap, at.hash, key)
    }

    /// Returns the key's value, or else its fill, unless it has expired. An expired value is dropped on the way.
    #[inline(always)]
    pub(super) fn find_value(&mut self, at: Address, key: &[u8], now: Time) -> Option<Handle> {
        self.drop_flushed(at);
        match self.table(at.slot).find_entry(&self.heap, at.hash, key) {
            Some((handle, held)) if held.is_lasting() || held.is_lasting_collection() => Some(handle),
            None if !self.fills.are_used() => None,
            record => self.find_passing_value(at, key, record.map(|(handle, _)| handle), now),
        }
    }

    /// The rest of [`find_value`](Self::find_value), for a record in which something expires, or that has no value.
    fn find_passing_value(&mut self, at: Address, key: &[u8], record: Option<Handle>, now: Time) -> Option<Handle> {
        let is_hidden = record.is_some_and(|handle| Entry::at(&self.heap, handle).kind() == Kind::Evicted);
        let record = if is_hidden { self.reveal(at, key) } else { record };
        let value = record.and_then(|handle| self.drop_if_expired(at, handle, now));
        let value = value.and_then(|handle| self.drop_expired_fields(at, key, handle, now));
        value.or_else(|| self.find_fill(at, key, now).filter(|fill| !Entry::at(&self.heap, *fill).is_negative()))
    }

    /// Returns the entry, if it is a value that has not expired. Drops the value if it has expired for good.
    pub(super) fn drop_if_expired(&mut self, at: Address, handle: Handle, now: Time) -> Option<Handle> {
        let held = Entry::at(&self.heap, handle);
        if held.kind() != Kind::Value {
            return None;
        }
        match held.expiry().filter(|expiry| expiry.has_passed(now.unix_ms())) {
            None => Some(handle),
            Some(expiry) => {
                if !self.is_expired_for_good(at.slot, held, expiry, now.unix_ms()) {
                    return None;
                }
                // The members that are later than the expiry stay.
                let key = held.is_collection().then(|| held.key().to_vec());
                self.as_no_client(|stripe| stripe.expire_value(at, handle));
                self.find(at, &key?).filter(|rest| {
                    let rest = Entry::at(&self.heap, *rest);
                    rest.kind() == Kind::Value && !rest.expiry().is_some_and(|it| it.has_passed(now.unix_ms()))
                })
            }
        }
    }

    /// Records an access.
    #[inline]
    pub(super) fn touch(&mut self, handle: Handle, now: Time) -> Entry<'_> {
        entry::touch(&mut self.heap, handle, |before| self.evictor.touched(before, now, &self.settings))
    }

    /// Adds the first record or fill of a key, which is in the heap already.
    pub(super) fn insert(&mut self, at: Address, handle: Handle) -> Handle {
        let (heap, hasher) = (&self.heap, &self.hasher);
        let table = &mut self.tables[self.slots.index(at.slot)];
        let before = table.bytes();
        table.insert(at.hash, handle, |handle| KeyHash::of(hasher, Entry::at(heap, handle).key()));
        self.table_bytes += table.bytes() - before;
        self.count(at.slot, handle);
        handle
    }

    /// Records when a value of this slot expires.
    #[inline]
    pub(super) fn note_due(&mut self, slot: Slot, expiry: Option<Expiry>) {
        if let Some(expiry) = expiry {
            self.sweep.note_due(self.slots.index(slot), expiry.unix_ms());
        }
    }

    /// Records that `at` was given `stamp`: in the log, in the slot and in the memory accounting.
    pub(super) fn installed(&mut self, at: Address, stamp: Stamp) {
        self.note_stamp(at, stamp);
        self.publish();
    }

    /// Records that `at` was given `stamp`: in the log and in the slot.
    #[inline]
    fn note_stamp(&mut self, at: Address, stamp: Stamp) {
        self.log_change(at.slot, Item::key(at.slot, at.hash, stamp));
    }

    /// Records a change of a record or a fill: in the log and in its slot.
    #[inline(always)]
    pub(super) fn log_change(&mut self, slot: Slot, item: Item) {
        let (table, stamp) = (self.table_mut(slot), item.stamp());
        table.newest = table.newest.max(stamp.time);
        if stamp.origin != self.origin() {
            self.knowledge.note_heard(slot, stamp);
        }
        if self.joint == Joint::Off || self.log.last() != Some(item) {
            self.append(item);
        }
    }

    /// Returns whether the log was appended to since the last call and a reader waits for news.
    #[inline]
    pub(super) fn take_news(&mut self) -> bool {
        take(&mut self.has_news)
            && self.settings.news.take() | (take(&mut self.has_own_news) && self.settings.own_news.take())
    }

    #[inline]
    pub(super) fn append(&mut self, item: Item) {
        self.log.append(item);
        self.appended.store(self.log.end().distance(LogPosition::default()), Relaxed);
        self.has_news = true;
        if item.stamp().origin.region() == self.origin().region() {
            (self.has_own_news, self.own_end) = (true, self.log.end());
        }
    }

    #[inline]
    pub(super) fn table(&self, slot: Slot) -> &SlotTable {
        &self.tables[self.slots.index(slot)]
    }

    #[inline]
    pub(crate) fn table_mut(&mut self, slot: Slot) -> &mut SlotTable {
        &mut self.tables[self.slots.index(slot)]
    }

    /// Removes an entry for good. The caller raises the floor.
    pub(super) fn remove(&mut self, slot: Slot, hash: KeyHash, handle: Handle) {
        self.uncount(slot, handle);
        let (heap, hasher) = (&self.heap, &self.hasher);
        let table = &mut self.tables[self.slots.index(slot)];
        let before = table.bytes();
        if table.remove(hash, handle, |handle| KeyHash::of(hasher, Entry::at(heap, handle).key())) {
            self.table_bytes = self.table_bytes + table.bytes() - before;
        }
        self.release(handle);
    }

    fn release(&mut self, handle: Handle) {
        self.account(handle).into_iter().for_each(|account| self.collections.release(account));
        self.heap.release(handle);
    }

    /// Removes all entries of a slot for good. The caller raises the floor.
    pub(super) fn remove_all(&mut self, slot: Slot) {
        self.readers.tell_slot(slot, self.writer);
        self.sweep.note_empty(self.slots.index(slot));
        let table = self.table_mut(slot);
        let bytes = table.bytes();
        let handles = table.take_all();
        self.table_bytes -= bytes;
        for handle in handles {
            self.uncount(slot, handle);
            self.release(handle);
        }
    }

    /// Removes all entries of all slots for good, without reading any of them.
    pub(super) fn empty(&mut self) {
        self.flushes.end_sweep();
        if self.table_bytes == 0 && self.heap.used_bytes() == 0 {
            return;
        }
        for (index, table) in self.tables.iter_mut().enumerate() {
            drop(table.take_all());
            (table.values, table.others) = (0, 0);
            self.sweep.note_empty(index);
        }
        self.table_bytes = 0;
        self.heap = Heap::new();
        self.graveyard.empty();
        self.collections.empty();
        self.census = Census::default();
        self.reset_eviction();
    }

    pub(super) fn address(&self, slot: Slot, key: &[u8]) -> Address {
        Address { slot, hash: KeyHash::of(&self.hasher, key) }
    }

    pub(super) fn hash_of(&self, handle: Handle) -> KeyHash {
        KeyHash::of(&self.hasher, Entry::at(&self.heap, handle).key())
    }

    /// Returns the bytes that entries, tables, the graveyard, fill tokens and the queues of eviction hold.
    pub fn used_bytes(&self) -> usize {
        self.heap.used_bytes()
            + self.collections.bytes
            + self.table_bytes
            + self.graveyard.queue_bytes()
            + self.knowledge.bytes()
            + self.fills.tokens.bytes()
            + self.evictor.bytes()
    }

    /// Returns the bytes that entries hold, rounding included.
    pub const fn entries_bytes(&self) -> usize {
        self.heap.used_bytes() + self.collections.bytes
    }

    /// Returns the bytes in the heap's pages that are held but not in use.
    pub fn idle_bytes(&self) -> usize {
        self.heap.idle_bytes()
    }

    /// Returns how many changes the log has recorded since the start.
    pub fn log_end(&self) -> u64 {
        self.log.end().distance(LogPosition::default())
    }

    /// Returns the bytes that the ring of the log holds.
    pub fn log_bytes(&self) -> usize {
        self.log.bytes()
    }

    /// Publishes the memory use of this stripe to the shared totals.
    pub(super) fn publish(&mut self) {
        self.publish_beyond(self.settings.slack());
    }

    #[inline(always)]
    pub(super) fn publish_beyond(&mut self, slack: usize) {
        let (used, removals) = (self.used_bytes(), self.collections.removed_bytes);
        let tombstones = self.graveyard.bytes() + removals + self.knowledge.trace_bytes();
        let hidden = self.collections.hidden_bytes;
        self.settings.publish(&mut self.published, Footprint { used, hidden, tombstones, removals }, slack);
    }
}
