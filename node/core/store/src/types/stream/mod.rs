//! Streams: entries, groups, consumers and pending entries are members, each kind in a name space of its own.
//!
//! | name | value |
//! |---|---|
//! | `TRIM`, id | empty; it ends the entries up to the id |
//! | `PAST` | the last id, the greatest deleted id, and the number of removed entries |
//! | `TOP`, writer | the last id that this writer has generated |
//! | `GROUP`, group, writer | the [`Position`] to which this writer has brought the group |
//! | `CONSUMER`, group, consumer | when it was last seen, and when it last got an entry |
//! | `PENDING`, group, id | when and how often the entry was delivered, and to whom |
//! | `ENTRY`, id | its writer and the `TOP` of that before it, if it has become that; then fields and values |
//!
//! A *writer* is one run of a primary. It has all that it has written, which its successor may not. A node without
//! replicas and peers keeps no `TOP`.
//!
//! Members are ordered by their names, so counts and ranges follow from ranks. An entry that is added changes nothing
//! that another region writes. A stream without entries has `PAST` or a group, so its key stays.

mod coding;
mod group;
mod id;
mod position;
mod table;

use std::{ops::RangeInclusive, time::Duration};

use clock::{Origin, Time};

use self::coding::{Bytes, Reader};
pub(crate) use self::{
    group::owner_of,
    table::{Table, TableWriter},
};
pub use self::{
    group::{Consumer, Group, Pending},
    id::Id,
    position::Position,
};
use crate::{
    Edit, Pair, TRIM, TRIMMABLE as ENTRY, View,
    limits::{LATE_ENTRY_MARGIN, RETURNED_ENTRY_MARGIN},
};

const PAST: u8 = 1;
const TOP: u8 = 2;
const GROUP: u8 = 3;
const CONSUMER: u8 = 4;
const PENDING: u8 = 5;

/// Reads a stream.
#[derive(Clone, Copy, Debug)]
pub struct Stream<'a>(pub View<'a>);

/// An entry of a stream.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// Its id.
    pub id: Id,
    /// Its writer and the id that this has generated before, if it has become the `TOP` of one.
    previous: Option<(u64, Id)>,
    /// Its fields and values, except the shared ones.
    own: &'a [u8],
    /// Those of the first entry of its [`Table`], and one bit for each that it shares.
    first: &'a [u8],
    shared: u64,
}

/// What a stream knows beyond the entries that it has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Past {
    /// New entries get greater ids than this.
    pub last: Id,
    /// The greatest id that XDEL has removed.
    pub deleted_max: Id,
    /// The number of entries that were deleted or trimmed.
    pub removed: u64,
}

/// The id that a client wants for a new entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewId {
    /// One that follows the clock.
    Generated,
    /// One within this millisecond.
    Within(u64),
    /// This one.
    Given(Id),
}

impl<'a> Stream<'a> {
    /// Returns whether the key exists.
    pub fn exists(self) -> bool {
        !self.0.is_empty()
    }

    /// Returns the number of entries.
    pub fn length(self) -> usize {
        self.0.len() - self.0.rank_of(&[ENTRY])
    }

    /// Returns the number of entries with a smaller id.
    pub fn count_before(self, id: Id) -> usize {
        self.0.rank_of(&entry_name(id)) - self.0.rank_of(&[ENTRY])
    }

    /// Returns the entry with this id.
    pub fn entry(self, id: Id) -> Option<Entry<'a>> {
        self.0.entry(&entry_name(id), id)
    }

    /// Returns the entry with this many before it.
    pub fn nth(self, index: usize) -> Option<Entry<'a>> {
        self.0.entries_at(self.0.rank_of(&[ENTRY]) + index).next()
    }

    /// Returns the entry with the least id, and the number of entries.
    pub fn first_and_length(self) -> (Option<Entry<'a>>, usize) {
        let (rank, mut members) = self.0.ranked_from(&[ENTRY]);
        (members.next().and_then(Entry::of), self.0.len() - rank)
    }

    /// Returns the entry with the greatest id.
    pub fn last(self) -> Option<Entry<'a>> {
        self.0.last_entry()
    }

    /// Returns the entries with these ids, in their order.
    pub fn range(self, ids: RangeInclusive<Id>) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let entries = self.0.entries_from(&entry_name(*ids.start()));
        entries.take_while(move |entry| entry.id <= *ids.end())
    }

    /// As [`range`](Self::range), the last one first.
    pub fn reversed(self, ids: RangeInclusive<Id>) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let end = ids.end().next().map_or(self.0.len(), |beyond| self.0.rank_of(&entry_name(beyond)));
        self.0.entries_below(end).take_while(move |entry| entry.id >= *ids.start())
    }

    /// Returns the entries with a greater id.
    pub fn after(self, id: Id) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        match id.next() {
            Some(next) => self.0.entries_from(&entry_name(next)),
            None => self.0.entries_at(self.0.len()),
        }
    }

    /// Returns what is known beyond the entries.
    pub fn past(self) -> Past {
        let last = self.0.with_last_name(|name| name.strip_prefix(&[ENTRY]).map(|id| Reader(id).id()));
        let mut past = Past { last: last.flatten().unwrap_or(Id::MIN), ..Past::default() };
        for (name, value) in self.0.iter().take_while(|(name, _)| name.first() <= Some(&TOP)) {
            let stored = if name == [PAST] { Past::read(value) } else { Past { last: Reader(value).id(), ..past } };
            past = Past { last: past.last.max(stored.last), ..stored };
        }
        past
    }

    /// Returns the number of entries that were deleted or trimmed. It costs less than all of the [past](Self::past).
    pub fn removed(self) -> u64 {
        let past = self.0.iter().find(|(name, _)| name.first() >= Some(&PAST)).filter(|(name, _)| *name == [PAST]);
        past.map_or(0, |(_, value)| Past::read(value).removed)
    }

    /// Returns the last id that each writer has generated.
    fn tops(self) -> impl Iterator<Item = (u64, Id)> {
        self.within(Bytes::within(TOP), &[]).map(|(writer, id)| (Reader(writer).number(), Reader(id).id()))
    }

    /// Returns the members whose names begin with a prefix, from a rest of the name on. The prefix is cut off.
    #[inline(always)]
    fn within(self, mut prefix: Bytes, from: &[u8]) -> impl Iterator<Item = Pair<'a>> + use<'a> {
        let (length, members) = (prefix.len(), self.0.ascending_from(prefix.raw(from)));
        members.map_while(move |(name, value)| Some((name.strip_prefix(&prefix[..length])?, value)))
    }
}

impl Past {
    #[inline]
    fn read(value: &[u8]) -> Self {
        let value = &mut Reader(value);
        Self { last: value.id(), deleted_max: value.id(), removed: value.number() }
    }
}

impl<'a> Entry<'a> {
    /// Returns the fields and their values, in turn.
    #[inline]
    pub fn words(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        Words { own: Reader(self.own), first: Reader(self.first), shared: self.shared }
    }

    /// Returns the number of fields and values.
    #[inline]
    pub fn word_count(&self) -> usize {
        let (mut own, mut count) = (Reader(self.own), self.shared.count_ones() as usize);
        while !own.0.is_empty() {
            own.counted();
            count += 1;
        }
        count
    }

    /// Returns the size of the fields and their values, in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        let (mut first, mut shared, mut bytes) = (Reader(self.first), self.shared, self.own.len());
        while shared != 0 {
            bytes += first.word().len() * (shared & 1) as usize;
            shared >>= 1;
        }
        bytes
    }

    /// Returns whether a name is that of an entry.
    pub(crate) fn is_name(name: &[u8]) -> bool {
        name.first() == Some(&ENTRY)
    }

    #[inline]
    pub(crate) fn of((name, value): (&[u8], &'a [u8])) -> Option<Self> {
        name.strip_prefix(&[ENTRY]).map(|id| Self::read(Reader(id).id(), value))
    }

    #[inline(always)]
    fn read(id: Id, value: &'a [u8]) -> Self {
        let mut value = Reader(value);
        let previous = value.optional().map(|age| Id { ms: id.ms.saturating_sub(age), sequence: value.number() });
        let previous = previous.map(|previous| (value.number(), previous));
        Self { id, previous, own: value.0, first: &[], shared: 0 }
    }
}

/// The rest of the fields and values of an entry.
struct Words<'a> {
    own: Reader<'a>,
    first: Reader<'a>,
    shared: u64,
}

impl<'a> Iterator for Words<'a> {
    type Item = &'a [u8];

    #[inline(always)]
    fn next(&mut self) -> Option<&'a [u8]> {
        if self.shared != 0 {
            let (word, is_shared) = (self.first.counted(), self.shared & 1 == 1);
            self.shared >>= 1;
            if is_shared {
                return Some(word);
            }
        }
        if self.own.0.is_empty() { None } else { Some(self.own.counted()) }
    }
}

#[cfg(test)]
impl<'a> Entry<'a> {
    /// Returns all that readers can learn.
    #[allow(clippy::type_complexity, reason = "it is only compared")]
    pub(crate) fn parts(&self) -> (Id, Option<(u64, Id)>, Vec<&'a [u8]>, [usize; 2]) {
        (self.id, self.previous, self.words().collect(), [self.word_count(), self.bytes()])
    }
}

/// Adds an entry with these fields and values. Returns its id; `None` if none is left that is greater than the last.
pub fn add<'w>(edit: &mut Edit<'_>, wanted: NewId, words: impl Iterator<Item = &'w [u8]>) -> Option<Id> {
    let region = edit.is_shared().then(|| region_of(edit));
    let id = match wanted {
        NewId::Generated => generate(edit, region),
        NewId::Within(ms) => Stream(edit.held()).past().last.generate_after(ms, region).filter(|id| id.ms == ms),
        NewId::Given(id) => Some(id).filter(|id| *id > Stream(edit.view()).past().last),
    }?;
    let mut value = Bytes::default();
    if wanted == NewId::Generated && !edit.is_alone() {
        let top = &mut Bytes::within(TOP);
        let previous = edit.held().value(top.number(edit.writer())).map(|id| Reader(id).id());
        let previous = previous.unwrap_or_else(|| {
            remove_idle_tops(edit);
            Id::MIN
        });
        value.optional(Some(id.ms - previous.ms)).number(previous.sequence).number(edit.writer());
        edit.put(&**top, Bytes::default().id(id));
    } else {
        value.optional(None);
    }
    words.for_each(|word| _ = value.counted(word));
    edit.put(&*entry_name(id), &value);
    Some(id)
}

/// Returns an id that follows the clock. No entry has it, not even one that is hidden or missing here.
#[inline]
fn generate(edit: &Edit<'_>, region: Option<u64>) -> Option<Id> {
    let (last, now, clock) = (Stream(edit.held()).past().last, edit.time().unix_ms(), edit.clock().unix_ms());
    // A predecessor's clock was ahead, and this write follows its stamp into the same millisecond.
    let follows = last.ms == now && now > clock && region.is_none_or(|region| region == last.region())
        || last.ms <= now && edit.follows_predecessor();
    let last = if follows { last.max(Id { ms: now, sequence: 0 }) } else { last };
    let may_lack_later = (last.ms > now || follows) && !edit.is_alone() && !edit.is_own(&entry_name(last));
    let last = if may_lack_later { last.leap(if follows { clock } else { now }) } else { last };
    // A write stays: a region that was never heard may have counted 0, 1, 2 in this millisecond while it had no peer.
    let has_unheard = region.is_some() && edit.settled() == Time::ZERO;
    if has_unheard || edit.lacks_this_millisecond() { last.max(Id::beyond(edit.time())) } else { last }
        .generate_after(now, region)
}

/// Removes each `TOP` if all entries of its writer are gone, and cannot come back.
fn remove_idle_tops(edit: &mut Edit<'_>) {
    let stream = Stream(edit.view());
    let end = stream.nth(0).map_or(Id::MAX, |first| first.id).min(settled(edit, RETURNED_ENTRY_MARGIN));
    let idle: Vec<_> = stream.tops().filter(|(_, top)| *top < end).collect();
    idle.into_iter().for_each(|(writer, _)| _ = edit.remove(Bytes::within(TOP).number(writer)));
}

/// Removes this many entries from the start.
pub fn trim(edit: &mut Edit<'_>, count: usize) {
    let stream = Stream(edit.view());
    let Some(last) = count.checked_sub(1).and_then(|index| stream.nth(index)) else { return };
    let (past, last) = (stream.past(), last.id);
    write_past(edit, Past { removed: past.removed.saturating_add(count as u64), ..past });
    edit.trim(Bytes::within(TRIM).id(last), count);
}

/// As [`trim`], but leaves the entries that no client here can have read. Returns how many were removed.
pub fn trim_read(edit: &mut Edit<'_>, count: usize) -> usize {
    let stream = Stream(edit.view());
    let Some(last) = count.checked_sub(1).and_then(|index| stream.nth(index)) else { return 0 };
    let read_until = edit.read_until(&entry_name(last.id));
    let at_reading =
        read_until.map_or(Id::MAX, |time| Id { ms: time.before(LATE_ENTRY_MARGIN).unix_ms(), sequence: 0 });
    let complete = settled(edit, LATE_ENTRY_MARGIN).min(at_reading);
    let (past, old) = (stream.past(), stream.count_before(complete).min(count));
    let recent = stream.range(complete..=Id::MAX).take(count - old).map(|entry| entry_name(entry.id));
    let recent: Vec<_> = recent.filter(|name| read_until.is_none() || !edit.is_unread(name)).collect();
    trim(edit, old);
    if !recent.is_empty() {
        write_past(edit, Past { removed: past.removed.saturating_add((old + recent.len()) as u64), ..past });
        recent.iter().for_each(|name| _ = edit.remove(name));
    }
    old + recent.len()
}

/// Removes entries, even those that only another region has. Returns how many were here.
pub fn delete(edit: &mut Edit<'_>, ids: &[Id]) -> usize {
    let (mut past, mut count) = (Stream(edit.view()).past(), 0);
    for id in ids.iter().filter(|id| edit.remove(&entry_name(**id))) {
        (past.deleted_max, count) = (past.deleted_max.max(*id), count + 1);
    }
    if count > 0 {
        write_past(edit, Past { removed: past.removed.saturating_add(count as u64), ..past });
    }
    count
}

/// Returns whether an entry that is not here may still be on its way from another region.
pub fn may_arrive(edit: &Edit<'_>, id: Id) -> bool {
    let stream = Stream(edit.view());
    let is_trimmed = || stream.within(Bytes::within(TRIM), &[]).any(|(last, _)| id <= Reader(last).id());
    let is_foreign = || id.region() != region_of(edit) && stream.tops().any(|(it, _)| region_in(it) == id.region());
    edit.is_shared() && id > settled(edit, LATE_ENTRY_MARGIN) && is_foreign() && !is_trimmed()
}

/// Replaces what is known beyond the entries. The last id may go down, as far as that of the last entry.
pub fn set_past(edit: &mut Edit<'_>, past: Past) {
    let beyond: Vec<_> = Stream(edit.view()).tops().filter(|(_, top)| *top > past.last).collect();
    for (writer, _) in beyond {
        edit.put(&**Bytes::within(TOP).number(writer), Bytes::default().id(past.last));
    }
    write_past(edit, past);
}

fn write_past(edit: &mut Edit<'_>, past: Past) {
    edit.put(&[PAST], Bytes::default().id(past.last).id(past.deleted_max).number(past.removed));
}

/// Returns the id up to which the generated entries of all regions are here, less a margin. No such id is earlier than
/// its stamp.
fn settled(edit: &Edit<'_>, margin: Duration) -> Id {
    Id { ms: edit.settled().min(edit.time()).before(margin).unix_ms(), sequence: 0 }
}

#[inline(always)]
fn entry_name(id: Id) -> Bytes {
    let mut name = Bytes::within(ENTRY);
    name.id(id);
    name
}

fn region_of(edit: &Edit<'_>) -> u64 {
    region_in(edit.writer())
}

fn region_in(writer: u64) -> u64 {
    Origin::from_bits(writer as u16).map_or(0, |origin| origin.region().number().into())
}
