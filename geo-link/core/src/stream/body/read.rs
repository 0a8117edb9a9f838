//! Reads the columns of a body, and checks every length. `write` is the counterpart.

use std::sync::Arc;

use clock::{Origin, Stamp, Time};
use integer_encoding::VarInt;
use node_protocol::{
    database::Database,
    slot::{Slot, SlotRange, SlotSet},
};
use node_store::{
    Change, Expiry, FeedItem, Fill, Flush, Forgotten, Part, Piece, Record, Seen, State, Terms, are_traces,
};

use super::{BodyError, COLUMNS, FILL_EXPIRES, FILL_HAS_TERMS, Last, TimeRange, kind};
use crate::stream::row::{BASE, ORIGINS_READ_MAX, sent_base};

/// The positions of a body's columns, stored together with the body.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// The start of the unread part of each column, and the end of the column.
    bounds: [(usize, usize); COLUMNS],
    last: Last,
    range: TimeRange,
}

/// The unread part of each column.
#[derive(Clone, Copy, Debug, Default)]
struct Columns<'a> {
    kinds: &'a [u8],
    origins: &'a [u8],
    times: &'a [u8],
    slots: &'a [u8],
    seens: &'a [u8],
    expiries: &'a [u8],
    lengths: &'a [u8],
    keys: &'a [u8],
    values: &'a [u8],
}

impl Layout {
    /// Finds the columns and reads the stamps of `count` items.
    ///
    /// # Errors
    /// [`BodyError`].
    pub fn of(bytes: &[u8], count: usize) -> Result<Self, BodyError> {
        let bounds = cut(bytes)?;
        let columns = Columns::new(bytes, &bounds);
        if columns.kinds.len() != count {
            return Err(BodyError::Length("kinds"));
        }
        let mut reader = Items::new(columns, Last::default());
        let mut range = TimeRange::EMPTY;
        for byte in columns.kinds {
            let kind = byte & !kind::NEW_ORIGIN;
            if kind > kind::LAST {
                return Err(BodyError::Kind(kind));
            }
            let stamp = if kind::has_stamp(kind) { Some(reader.take_stamp(*byte)?) } else { None };
            stamp.iter().for_each(|stamp| range.add(stamp.time));
            match (kind, stamp) {
                (kind::END | kind::END_WHOLE | kind::SEEN | kind::FORGOTTEN, _) => {
                    let seen = reader.take_seen()?;
                    seen.iter().for_each(|(_, time)| range.add(time));
                    sent_base(seen.base()).map(Time::from_ntp64).into_iter().for_each(|base| range.add(base));
                    if kind == kind::FORGOTTEN {
                        (0..4).try_for_each(|_| take_number("seens", &mut reader.columns.seens).map(drop))?;
                    }
                }
                (kind::SPEAKS, _) => drop(reader.take_claim()?),
                (kind::OWED, _) => drop(reader.take_runs()?),
                (kind::FILL, _) => drop(reader.take_terms()?),
                (kind::PREFIXES | kind::FLUSH_DATABASE, _) => drop(take_number("seens", &mut reader.columns.seens)?),
                (kind::ENDS | kind::LASTS, Some(stamp)) => drop(reader.take_life(stamp)?),
                _ => {}
            }
        }
        ended("origins", reader.columns.origins).and(ended("times", reader.columns.times))?;
        Ok(Self { bounds, last: Last::default(), range })
    }

    /// Returns the range of all stamps.
    pub const fn range(&self) -> TimeRange {
        self.range
    }

    /// Returns the unread items of `bytes`, the body that this layout was computed from, in order. An error ends the
    /// iteration.
    pub fn items<'a>(&self, bytes: &'a [u8]) -> Items<'a> {
        Items::new(Columns::new(bytes, &self.bounds), self.last)
    }

    /// Marks all items as read except those that are left in `items`.
    pub(in crate::stream) fn advance(&mut self, items: &Items<'_>) {
        let Columns { kinds, origins, times, slots, seens, expiries, lengths, keys, values } = items.columns;
        let left = [kinds, origins, times, slots, seens, expiries, lengths, keys, values];
        self.bounds.iter_mut().zip(left).for_each(|((start, end), left)| *start = *end - left.len());
        self.last = items.last;
    }
}

/// Iterates over the items of a body.
#[derive(Clone, Debug)]
pub struct Items<'a> {
    columns: Columns<'a>,
    last: Last,
    has_failed: bool,
}

impl<'a> Items<'a> {
    const fn new(columns: Columns<'a>, last: Last) -> Self {
        Self { columns, last, has_failed: false }
    }

    pub(super) fn of_columns(columns: [&'a [u8]; COLUMNS]) -> Self {
        let [kinds, origins, times, slots, seens, expiries, lengths, keys, values] = columns;
        Self::new(Columns { kinds, origins, times, slots, seens, expiries, lengths, keys, values }, Last::default())
    }

    /// Returns how many items are left.
    pub(in crate::stream) const fn left(&self) -> usize {
        self.columns.kinds.len()
    }

    fn take_item(&mut self, byte: u8) -> Result<FeedItem<'a>, BodyError> {
        match byte & !kind::NEW_ORIGIN {
            kind @ (kind::VALUE | kind::EXPIRING | kind::TOMBSTONE | kind::EVICTED) => self.take_record(byte, kind),
            kind @ (kind::FLUSH | kind::FLUSH_DATABASE) => {
                let stamp = self.take_stamp(byte)?;
                let database = (kind == kind::FLUSH_DATABASE).then(|| self.take_database()).transpose()?;
                let (first, last) = (self.take_slot()?, self.take_slot()?);
                let slots = SlotRange::new(first.number()..last.number() + 1).ok_or(BodyError::Slot)?;
                Ok(FeedItem::Flush { slots, flush: Flush { database, stamp } })
            }
            kind @ (kind::BEGIN | kind::BEGIN_WHOLE) => {
                Ok(FeedItem::SlotBegin { slot: self.take_slot()?, whole: kind == kind::BEGIN_WHOLE })
            }
            kind @ (kind::END | kind::END_WHOLE) => {
                let floor = if kind == kind::END_WHOLE { Some(self.take_stamp(byte)?) } else { None };
                Ok(FeedItem::SlotEnd { slot: self.take_slot()?, floor, seen: self.take_seen()? })
            }
            kind::SEEN => Ok(FeedItem::SlotSeen { slot: self.take_slot()?, seen: self.take_seen()? }),
            kind::FORGOTTEN => self.take_forgotten(),
            kind::TRACES => {
                let (slot, bytes) = (self.take_slot()?, self.take_value()?);
                are_traces(bytes).then_some(FeedItem::SlotTraces { slot, bytes }).ok_or(BodyError::Traces)
            }
            kind::SPEAKS => self.take_claim(),
            kind::OWED => Ok(FeedItem::Owed { slots: self.take_runs()? }),
            kind::FILL => self.take_fill(byte),
            kind::PIECE => {
                let piece = Piece { stamp: self.take_stamp(byte)?, key: self.take_key()?, bytes: self.take_value()? };
                piece.is_valid().then(|| FeedItem::Piece { slot: Slot::of(piece.key), piece }).ok_or(BodyError::Piece)
            }
            kind::BID => {
                let (stamp, key) = (self.take_stamp(byte)?, self.take_key()?);
                Ok(FeedItem::Bid { slot: Slot::of(key), key, stamp })
            }
            kind::LACK => {
                let (stamp, key) = (self.take_stamp(byte)?, self.take_key()?);
                Ok(FeedItem::Lack { slot: Slot::of(key), key, stamp })
            }
            kind::EVICTION => {
                let (stamp, key) = (self.take_stamp(byte)?, self.take_key()?);
                Ok(FeedItem::Eviction { slot: Slot::of(key), key, stamp })
            }
            kind::PREFIXES => Ok(FeedItem::Prefixes { checksum: take_number("seens", &mut self.columns.seens)? }),
            kind @ (kind::ENDS | kind::LASTS) => self.take_part(byte, kind == kind::ENDS),
            kind::WATERMARK => {
                let Stamp { time, origin } = self.take_stamp(byte)?;
                Ok(FeedItem::Watermark { origin, time })
            }
            kind => Err(BodyError::Kind(kind)),
        }
    }

    fn take_record(&mut self, byte: u8, kind: u8) -> Result<FeedItem<'a>, BodyError> {
        let stamp = self.take_stamp(byte)?;
        let key = self.take_key()?;
        let state = match kind {
            kind::TOMBSTONE => State::Tombstone,
            kind::EVICTED => State::Evicted,
            _ => State::Value { bytes: self.take_value()?, expiry: self.take_expiry(kind == kind::EXPIRING)? },
        };
        Ok(FeedItem::Record { slot: Slot::of(key), record: Record { key, stamp, state } })
    }

    fn take_part(&mut self, byte: u8, ends: bool) -> Result<FeedItem<'a>, BodyError> {
        let stamp = self.take_stamp(byte)?;
        let life = self.take_life(stamp)?;
        let (change, key) = (Change::Expiry(self.take_expiry(ends)?), self.take_key()?);
        Ok(FeedItem::Part { slot: Slot::of(key), part: Part { key, life, stamp, change } })
    }

    fn take_fill(&mut self, byte: u8) -> Result<FeedItem<'a>, BodyError> {
        let (stamp, (expires, terms)) = (self.take_stamp(byte)?, self.take_terms()?);
        let (expiry, key, value) = (self.take_expiry(expires)?, self.take_key()?, self.take_value()?);
        Ok(FeedItem::Fill { slot: Slot::of(key), fill: Fill { key, stamp, value, expiry, terms } })
    }

    /// Reads whether a fill expires, and its terms.
    fn take_terms(&mut self) -> Result<(bool, Option<Terms>), BodyError> {
        let fields = take("seens", &mut self.columns.seens, 1)?[0];
        let terms = take("seens", &mut self.columns.seens, if fields & FILL_HAS_TERMS == 0 { 0 } else { Terms::SIZE })?;
        Ok((fields & FILL_EXPIRES != 0, terms.first_chunk().copied().map(Terms::from_bytes)))
    }

    fn take_expiry(&mut self, expires: bool) -> Result<Option<Expiry>, BodyError> {
        let ms = expires.then(|| take_difference("expiries", &mut self.columns.expiries, &mut self.last.expiry));
        Ok(ms.transpose()?.map(Expiry::at_unix_ms))
    }

    fn take_key(&mut self) -> Result<&'a [u8], BodyError> {
        take("keys", &mut self.columns.keys, take_length("lengths", &mut self.columns.lengths)?)
    }

    fn take_value(&mut self) -> Result<&'a [u8], BodyError> {
        take("values", &mut self.columns.values, take_length("lengths", &mut self.columns.lengths)?)
    }

    /// Reads the life of a part with this stamp, which is later than the life.
    fn take_life(&mut self, stamp: Stamp) -> Result<Stamp, BodyError> {
        let origin = take_u16("seens", &mut self.columns.seens)?;
        let origin = Origin::from_bits(origin).map_err(|_| BodyError::Origin)?;
        let since = take_number("seens", &mut self.columns.seens)?;
        let time = stamp.time.ntp64().checked_sub(since).ok_or(BodyError::Life)?;
        let life = Stamp { time: Time::from_ntp64(time), origin };
        if life < stamp { Ok(life) } else { Err(BodyError::Life) }
    }

    fn take_stamp(&mut self, byte: u8) -> Result<Stamp, BodyError> {
        if byte & kind::NEW_ORIGIN != 0 {
            self.last.origin = take_u16("origins", &mut self.columns.origins)?;
        }
        let origin = Origin::from_bits(self.last.origin).map_err(|_| BodyError::Origin)?;
        let time = take_difference("times", &mut self.columns.times, &mut self.last.time)?;
        Ok(Stamp { time: Time::from_ntp64(time), origin })
    }

    fn take_forgotten(&mut self) -> Result<FeedItem<'a>, BodyError> {
        let (slot, latest) = (self.take_slot()?, self.take_seen()?);
        let mut number = || take_number("seens", &mut self.columns.seens);
        let (withheld, withheld_early) = (Time::from_ntp64(number()?), Time::from_ntp64(number()?));
        let forgotten =
            Forgotten { latest, withheld, withheld_early, regions: number()?, lost: Time::from_ntp64(number()?) };
        Ok(FeedItem::SlotForgotten { slot, forgotten })
    }

    fn take_database(&mut self) -> Result<Database, BodyError> {
        let number = take_number("seens", &mut self.columns.seens)?;
        Database::new(number.cast_signed()).ok_or(BodyError::Number("seens"))
    }

    fn take_slot(&mut self) -> Result<Slot, BodyError> {
        Slot::new(take_u16("slots", &mut self.columns.slots)?).ok_or(BodyError::Slot)
    }

    fn take_seen(&mut self) -> Result<Seen, BodyError> {
        let count = take_length("seens", &mut self.columns.seens)?;
        if count > ORIGINS_READ_MAX {
            return Err(BodyError::Number("seens"));
        }
        let (mut base, mut listed) = (Time::ZERO, Vec::new());
        for _ in 0..count {
            let origin = take_u16("seens", &mut self.columns.seens)?;
            let time = Time::from_ntp64(take_difference("seens", &mut self.columns.seens, &mut self.last.seen)?);
            if origin == BASE {
                base = base.max(time);
            } else {
                listed.push((Origin::from_bits(origin).map_err(|_| BodyError::Origin)?, time));
            }
        }
        let mut seen: Seen = listed.into_iter().collect();
        seen.raise_base(base);
        Ok(seen)
    }

    fn take_claim(&mut self) -> Result<FeedItem<'a>, BodyError> {
        let column = &mut self.columns.seens;
        let origin = Origin::from_bits(take_u16("seens", column)?).map_err(|_| BodyError::Origin)?;
        Ok(FeedItem::Speaks { origin, epoch: take_number("seens", column)?, slots: self.take_runs()? })
    }

    fn take_runs(&mut self) -> Result<Arc<SlotSet>, BodyError> {
        let (column, mut slots) = (&mut self.columns.seens, SlotSet::new());
        for _ in 0..take_length("seens", column)? {
            let (first, last) = (take_u16("seens", column)?, take_u16("seens", column)?);
            let run = SlotRange::new(first..last.saturating_add(1)).ok_or(BodyError::Slot)?;
            slots.extend(run.iter());
        }
        Ok(Arc::new(slots))
    }

    /// Checks that no column has unread bytes.
    fn check_end(&self) -> Result<(), BodyError> {
        let Columns { slots, seens, expiries, lengths, keys, values, .. } = self.columns;
        let rest = [("slots", slots), ("seens", seens), ("expiries", expiries), ("lengths", lengths)];
        rest.into_iter().chain([("keys", keys), ("values", values)]).try_for_each(|(name, rest)| ended(name, rest))
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Result<FeedItem<'a>, BodyError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_failed {
            return None;
        }
        let item = match self.columns.kinds.split_first() {
            Some((byte, rest)) => {
                self.columns.kinds = rest;
                self.take_item(*byte)
            }
            None => match self.check_end() {
                Ok(()) => return None,
                Err(error) => Err(error),
            },
        };
        self.has_failed = item.is_err();
        Some(item)
    }
}

impl<'a> Columns<'a> {
    /// Returns the columns between `bounds`. If `bytes` is another body, columns outside of it are empty.
    fn new(bytes: &'a [u8], bounds: &[(usize, usize); COLUMNS]) -> Self {
        let mut columns = [&[][..]; COLUMNS];
        for (column, (start, end)) in columns.iter_mut().zip(bounds) {
            *column = bytes.get(*start..*end).unwrap_or_default();
        }
        let [kinds, origins, times, slots, seens, expiries, lengths, keys, values] = columns;
        Self { kinds, origins, times, slots, seens, expiries, lengths, keys, values }
    }
}

/// Reads the lengths of the columns and returns the start and the end of each.
fn cut(bytes: &[u8]) -> Result<[(usize, usize); COLUMNS], BodyError> {
    let mut rest = bytes;
    let mut bounds = [(0, 0); COLUMNS];
    for (_, length) in &mut bounds {
        *length = take_length("columns", &mut rest)?;
    }
    let mut start = bytes.len() - rest.len();
    for bound in &mut bounds {
        let end = start.checked_add(bound.1).ok_or(BodyError::Length("columns"))?;
        *bound = (start, end);
        start = end;
    }
    if start == bytes.len() { Ok(bounds) } else { Err(BodyError::Length("columns")) }
}

fn take_difference(name: &'static str, column: &mut &[u8], last: &mut u64) -> Result<u64, BodyError> {
    let (difference, length) = i64::decode_var(column).ok_or(BodyError::Number(name))?;
    *column = &column[length..];
    *last = last.wrapping_add(difference.cast_unsigned());
    Ok(*last)
}

fn take_length(name: &'static str, column: &mut &[u8]) -> Result<usize, BodyError> {
    usize::try_from(take_number(name, column)?).map_err(|_| BodyError::Number(name))
}

#[inline(always)]
fn take_number(name: &'static str, column: &mut &[u8]) -> Result<u64, BodyError> {
    let (number, length) = match column.first() {
        // Most numbers take one byte.
        Some(&number @ ..0x80) => (number.into(), 1),
        _ => u64::decode_var(column).ok_or(BodyError::Number(name))?,
    };
    *column = &column[length..];
    Ok(number)
}

fn take_u16(name: &'static str, column: &mut &[u8]) -> Result<u16, BodyError> {
    let (bytes, rest) = column.split_first_chunk::<2>().ok_or(BodyError::Length(name))?;
    *column = rest;
    Ok(u16::from_le_bytes(*bytes))
}

fn take<'a>(name: &'static str, column: &mut &'a [u8], length: usize) -> Result<&'a [u8], BodyError> {
    let (taken, rest) = column.split_at_checked(length).ok_or(BodyError::Length(name))?;
    *column = rest;
    Ok(taken)
}

const fn ended(name: &'static str, rest: &[u8]) -> Result<(), BodyError> {
    if rest.is_empty() { Ok(()) } else { Err(BodyError::Length(name)) }
}
