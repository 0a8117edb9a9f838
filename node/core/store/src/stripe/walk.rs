//! Walks over a stripe for its readers: the feed's scan and tail, and SCAN.
//!
//! Each call holds the stripe's lock for a bounded time and returns where to continue.

use clock::{Stamp, Time};
use node_protocol::{limits::PREFETCHED_KEYS, slot::Slot};

use super::{Present, Stripe};
use crate::{
    collection::{Stored, Wanted},
    limits::{RUN_KEYS_MAX, SCAN_ENTRIES_PER_HOLD},
    memory::{Bucket, Entry, Handle, Item, LogPosition, SlotTable, Subject},
    progress::Seen,
    records::{Address, KeyHash, Kind, Record, Sabotage, State},
};

/// The position of a scan within one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanPosition(Bucket);

impl ScanPosition {
    /// Packs the position into the low 40 bits of a number, for [`Stripe::scan_keys`].
    ///
    /// Only eight bits of the segment's layout are kept. A segment whose layout has changed 256 times since then looks
    /// unchanged. That is good enough for SCAN, but not for a feed.
    pub const fn to_bits(self) -> u64 {
        ((self.0.layout & 0xff) as u64) << 32 | self.0.index as u64
    }

    /// Unpacks a result of [`to_bits`](Self::to_bits). Any number is a valid position, although perhaps a useless one.
    pub const fn from_bits(bits: u64) -> Self {
        Self(Bucket { layout: (bits >> 32) as u32 & 0xff, index: bits as u32 })
    }
}

/// How much of a slot is visited during one hold of the lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stretch {
    pub(crate) entries: usize,
    pub(crate) bytes: usize,
}

/// The parts of an entry that are news to a consumer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct News {
    /// Whether the life is news.
    pub(crate) life: bool,
    /// Whether the change within the life is news.
    pub(crate) part: bool,
}

impl News {
    /// The life and its part.
    pub(crate) const ALL: Self = Self { life: true, part: true };
}

impl Stripe {
    /// Visits a stretch of a slot's entries from `from` on. `visit` returns the bytes that it took. Returns where to
    /// continue, or `None` when the slot is done.
    pub(crate) fn scan_slot(
        &self,
        slot: Slot,
        from: ScanPosition,
        most: Stretch,
        mut visit: impl FnMut(Entry<'_>) -> usize,
    ) -> Option<ScanPosition> {
        let (table, mut from) = (self.table(slot), from.0);
        let (mut visits, mut bytes) = (0, 0);
        let has_room = |visits, bytes| visits < most.entries && bytes < most.bytes;
        while has_room(visits, bytes) {
            // Each entry is a cache miss, so several are loaded at once.
            let mut loaded = visits;
            table.walk(from, |handle| {
                self.heap.prefetch(handle);
                loaded += 1;
                loaded < visits + 2 * PREFETCHED_KEYS
            });
            from = table.walk(from, |handle| {
                let held = Entry::at(&self.heap, handle);
                bytes += if self.is_flushed(slot, held) { 0 } else { visit(held) };
                visits += 1;
                visits < loaded && has_room(visits, bytes)
            })?;
        }
        Some(ScanPosition(from))
    }

    /// Visits the records of a slot that all regions share, from `from` on, each as of its latest change, until `visit`
    /// returns `false` or `budget` entries were examined; reduces `budget` by their number. Returns where to continue,
    /// or `None` when the slot is done. If a segment has changed its layout, the walk starts that segment again.
    /// Fields that have expired at `now` do not count.
    pub fn walk_records(
        &self,
        slot: Slot,
        from: ScanPosition,
        now: Time,
        budget: &mut usize,
        mut visit: impl FnMut(&Record<'_>) -> bool,
    ) -> Option<ScanPosition> {
        let table = self.table(slot);
        let stopped = table.walk(table.recall(from.0), |handle| {
            *budget = budget.saturating_sub(1);
            let held = Entry::at(&self.heap, handle);
            let is_shared =
                !held.is_fill() && !self.is_flushed(slot, held) && self.prefixes.rule(held.key()).is_everywhere();
            (!is_shared || visit(&self.comparable(slot, held, now, &mut Vec::new()))) && *budget > 0
        });
        stopped.map(ScanPosition)
    }

    /// Returns a record with the same state in regions that agree. The value of a collection is its shape and digest.
    fn comparable<'e>(&'e self, slot: Slot, entry: Entry<'e>, now: Time, buffer: &'e mut Vec<u8>) -> Record<'e> {
        let Some(stored) = self.stored(entry) else { return entry.plain(buffer).as_of_newest() };
        let (head, view, key) = (stored.head(), stored.view_at(now), entry.key());
        // A hidden collection counts if the next read would reveal it.
        if view.is_empty() || entry.kind() != Kind::Value && !self.is_complete(slot, &head) {
            // Unlike a delete, the removal of the last member ends nothing else.
            return Record { key, stamp: head.top, state: State::Evicted };
        }
        let (stamp, bytes) = match self.string_in(entry) {
            Some(string) => (head.top.max(head.extended), string),
            None => {
                buffer.extend([stored.shape() as u8].into_iter().chain(view.digest().to_le_bytes()));
                (head.top, &buffer[..])
            }
        };
        Record { key, stamp, state: State::Value { bytes, expiry: head.expiry } }
    }

    /// Describes the entry of a key without its value or members, for a trace. Unlike a read, this changes nothing.
    pub fn describe(&self, at: Address, key: &[u8]) -> Option<String> {
        let held = Entry::at(&self.heap, self.find(at, key)?);
        let members = |it: Stored<'_>| format!("{:?} of {} {:?}", it.shape(), it.view().len(), it.head());
        let rest = self.stored(held).map_or_else(|| format!("{:?}", held.expiry()), members);
        Some(format!("{:?} {:?} {rest}", held.kind(), held.stamp()))
    }

    /// Returns the first position of a slot.
    pub(crate) fn scan_start(&self, slot: Slot) -> ScanPosition {
        ScanPosition(self.table(slot).first_bucket())
    }

    /// Visits the keys of a slot that hold a value at `now`, until `visit` returns `false` or `budget`
    /// entries were examined, including those without a value; reduces `budget` by their number. Returns where to
    /// continue, or `None` when the slot is done. Every key that is present throughout a scan is visited at least once.
    pub fn scan_keys(
        &self,
        slot: Slot,
        from: ScanPosition,
        now: Time,
        budget: &mut usize,
        mut visit: impl FnMut(&[u8], Present) -> bool,
    ) -> Option<ScanPosition> {
        let now_ms = now.unix_ms();
        let table = self.table(slot);
        let stopped = table.walk(table.recall(from.0), |handle| {
            *budget = budget.saturating_sub(1);
            let held = Entry::at(&self.heap, handle);
            (!self.is_visible(slot, held, now_ms) || visit(held.key(), self.present(held))) && *budget > 0
        });
        stopped.map(ScanPosition)
    }

    /// Returns the keys of a slot that hold a value or a fill, even one that no reader sees.
    pub fn keys_with_values(&self, slot: Slot) -> impl Iterator<Item = &[u8]> {
        let entries = self.table(slot).handles().map(|handle| Entry::at(&self.heap, handle));
        entries.filter(move |entry| entry.kind() == Kind::Value && !self.is_flushed(slot, *entry)).map(Entry::key)
    }

    /// Visits a sample of a slot's keys, each with how many keys it stands for, and with its bytes. Those of a large
    /// entry are zero: a sample would miss the few that matter, and [`scan_large`](Self::scan_large) has them all.
    pub fn sample_keys(&self, slot: Slot, mut visit: impl FnMut(&[u8], f64, usize)) {
        let count = self.count_values(slot);
        let is_value = |handle: &Handle| Entry::at(&self.heap, *handle).kind() == Kind::Value;
        let values = self.table(slot).handles().take(SCAN_ENTRIES_PER_HOLD).filter(is_value);
        let sample: Vec<_> = values.take(count.min(2 + count / 256)).collect();
        for handle in &sample {
            let bytes = if handle.is_large() { 0 } else { self.heap.block_size(*handle) };
            visit(Entry::at(&self.heap, *handle).key(), count as f64 / sample.len() as f64, bytes);
        }
    }

    /// Visits the keys whose entries are too large for a page of the heap, with the bytes that each takes, from the
    /// place `from` on. Returns where to continue.
    pub fn scan_large(&self, from: usize, now: Time, mut visit: impl FnMut(&[u8], usize)) -> Option<usize> {
        let (handles, next) = self.heap.large_blocks(from..from + SCAN_ENTRIES_PER_HOLD);
        for handle in handles {
            let held = Entry::at(&self.heap, handle);
            if self.is_visible(Slot::of(held.key()), held, now.unix_ms()) {
                visit(held.key(), self.heap.block_size(handle));
            }
        }
        next
    }

    /// Returns a key that `is_wanted` and holds a value at `now`, chosen by 64 random bits with nearly equal
    /// probability. `None` if there is no such value.
    ///
    /// First a slot is chosen, weighted by its number of values, then a bucket, and the first value from there on is
    /// taken. A key behind a gap has a somewhat greater probability, but gaps depend on hashes and not on the keys.
    pub fn random_key(&self, random: u64, now: Time, is_wanted: impl Fn(&[u8]) -> bool) -> Option<&[u8]> {
        let now_ms = now.unix_ms();
        let values = self.census.values.max(1) as u64;
        let (mut rest, random) = (random % values, random / values);
        let drawn = self.tables.iter().position(|table| {
            let (values, before) = (u64::from(table.values), rest);
            rest = rest.saturating_sub(values);
            before < values
        })?;
        let mut found = None;
        let mut look = |table: &SlotTable, from| {
            table.walk(from, |handle| {
                let held = Entry::at(&self.heap, handle);
                let key = held.key();
                found = (is_wanted(key) && self.is_visible(Slot::of(key), held, now_ms)).then_some(key);
                found.is_none()
            });
            found
        };
        // Searches to the end of the chosen slot, and if nothing is left there, all slots of the stripe.
        let (before, after) = self.tables.split_at(drawn);
        look(&after[0], after[0].bucket(random))
            .or_else(|| after.iter().chain(before).find_map(|table| look(table, table.first_bucket())))
    }

    /// Returns whether an entry is a value that a client would get.
    fn is_visible(&self, slot: Slot, entry: Entry<'_>, now_ms: u64) -> bool {
        entry.is_readable(now_ms) && !self.is_flushed(slot, entry)
    }

    /// Returns whether a slot may hold a record newer than `since`.
    pub(crate) fn has_newer(&self, slot: Slot, since: Time) -> bool {
        self.table(slot).newest > since
    }

    /// Returns the position after the change that the log has at `position`, in the item `first`.
    ///
    /// The items of a change have one stamp. What has arrived from another node in one run is passed on as one change,
    /// too: its items are consecutive and of one slot. Items with this node's own stamps may lie between them, also
    /// several in a row.
    #[inline]
    pub(crate) fn change_end(&self, position: LogPosition, first: Item) -> LogPosition {
        let has_arrived = |item: Item| {
            item.stamp().origin != self.origin() || matches!(item.subject(), Subject::Regained(_) | Subject::Reset(_))
        };
        let (mut end, mut last, mut is_arrival) = (position.next(), first, has_arrived(first));
        while let Some(item) = self.log.item(end) {
            let is_of_run = || item.slot() == last.slot() && end.distance(position) < RUN_KEYS_MAX as u64;
            is_arrival |= has_arrived(item);
            if !(item.stamp() == last.stamp() || is_arrival && is_of_run()) {
                break;
            }
            (end, last) = (end.next(), item);
        }
        end
    }

    /// Returns the records and fills at an address, except those that a flush has ended.
    #[inline]
    pub(crate) fn entries_at(&self, at: Address) -> impl Iterator<Item = Entry<'_>> {
        let entries = self.table(at.slot).with_hash(at.hash).map(|handle| Entry::at(&self.heap, handle));
        entries.filter(move |held| KeyHash::of(&self.hasher, held.key()) == at.hash && !self.is_flushed(at.slot, *held))
    }

    /// Visits the records at an address whose latest change has this stamp, except those that a flush has ended.
    #[inline(always)]
    pub(crate) fn visit_changed<'s>(&'s self, at: Address, stamp: Stamp, mut visit: impl FnMut(Entry<'s>)) {
        self.table(at.slot).visit_with_hash(
            at.hash,
            #[inline(always)]
            |handle| {
                let held = Entry::at(&self.heap, handle);
                let is_named =
                    self.is_left_by(held, stamp) && !held.is_fill() && KeyHash::of(&self.hasher, held.key()) == at.hash;
                if is_named && !self.is_flushed(at.slot, held) {
                    visit(held);
                }
            },
        );
    }

    /// Returns whether the record or the fill that an item of the log names is still as the item left it.
    pub(crate) fn is_current(&self, item: Item) -> bool {
        let is_named =
            |held: Entry<'_>| held.is_fill() == item.address().is_none() && self.is_left_by(held, item.stamp());
        item.subject().address().is_none_or(|at| self.entries_at(at).any(is_named))
    }

    /// Returns whether the latest change of an entry has this stamp. A collection also takes changes with older stamps.
    #[inline(always)]
    fn is_left_by(&self, entry: Entry<'_>, stamp: Stamp) -> bool {
        entry.newest() == stamp && !self.stored(entry).is_some_and(|stored| stored.has_late_change())
    }

    /// Returns whether the record that an item of the log names may have been forgotten.
    pub(crate) fn is_forgotten(&self, item: Item) -> bool {
        let Some(at) = item.address().filter(|at| item.stamp() <= self.floor(at.slot)) else { return false };
        // Only the exact stamp counts: a newer one might belong to another key with this hash.
        !self.entries_at(at).any(|held| match self.stored(held).map(|stored| stored.head()) {
            Some(head) => {
                head.latest.covers(item.stamp())
                    && item.stamp() > head.gone.max(self.collided)
                    && item.stamp() >= head.born
            }
            None => !held.is_fill() && [held.stamp(), held.newest()].contains(&item.stamp()),
        })
    }

    /// Returns whether an item of the log may name a removal of which only a trace is left. Only a scan sends those.
    #[inline]
    pub(crate) fn is_traced(&self, item: Item) -> bool {
        let is_under =
            |at: &Address| self.knowledge.traces(at.slot).is_some_and(|traces| item.stamp().time <= traces.latest());
        let has_purged = |held| self.stored(held).is_some_and(|stored| item.stamp() <= stored.head().gone);
        item.address().filter(is_under).is_some_and(|at| self.entries_at(at).any(has_purged))
    }

    /// Returns the current records that an item of the log may name, each with the parts of it that are news.
    /// `comes_again` returns whether a stamp is in the scope of the reader, so that its own item will name it.
    pub(crate) fn resolve(
        &self,
        item: Item,
        comes_again: impl Fn(Stamp) -> bool,
    ) -> impl Iterator<Item = (Entry<'_>, News)> {
        let records = item.address().into_iter().flat_map(|at| self.entries_at(at));
        records.filter(|held| !held.is_fill() && !held.is_collection()).filter_map(move |held| {
            let (life, part) = (held.stamp(), held.end().map(|end| end.stamp));
            let is_due = |stamp| stamp <= item.stamp() || !comes_again(stamp);
            // An item later than the life names a part of it, if there is one at least as late. The life has its own,
            // earlier item.
            let names_part = life < item.stamp() && part.is_some_and(|part| part >= item.stamp());
            let news = News { life: is_due(life) && !names_part, part: part.is_some_and(is_due) };
            (news.life || news.part).then_some((held, news))
        })
    }

    /// Returns what a scan sends of a collection to a consumer that has seen `since`, and all that was forgotten up to
    /// `low`.
    pub(crate) fn wanted_of(&self, stored: Stored<'_>, whole: bool, since: &Seen, low: Time) -> Option<Wanted> {
        let head = stored.head();
        if whole || low < head.whole_under() && !self.settings.is_sabotaged(Sabotage::NoWhole) {
            return Some(Wanted::Whole);
        }
        // Finality: a piece has only named the latest write. Without the entry, the consumer would take older ones.
        let named = Some(head.top).filter(|top| head.is_lacking() && !head.latest.covers(*top));
        let mut writes = head.latest.iter().chain(head.lacks.iter()).chain(named);
        let has_news = writes.any(|stamp| self.is_wanted(stamp, false, since));
        has_news.then(|| Wanted::News(since.clone()))
    }

    /// Returns whether a scan sends a record to a consumer that has seen `since`.
    pub(crate) fn is_wanted(&self, stamp: Stamp, whole: bool, since: &Seen) -> bool {
        let foreign = stamp.origin.region() != self.origin().region();
        if foreign && self.settings.is_sabotaged(Sabotage::OriginScan) {
            return false;
        }
        whole || stamp.time > since.at(stamp.origin)
    }
}
