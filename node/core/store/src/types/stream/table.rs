//! A table: consecutive entries of a stream, without what they share with the first of them.
//!
//! ```text
//! table  = entries (1 byte), authors (1 byte), the width of each column in bits (1 byte each), columns, authors, words
//! column = one number for each entry, without gaps
//! author = origin of the stamp (2 bytes), whether the entry names a writer (1 byte), that writer (8 bytes)
//! words  = the fields and values that differ from the one at the same place in the first entry
//! ```
//!
//! A column is as wide as its greatest number, so one that only has zeros takes no room. An entry is found by a
//! binary search, and read in place. The first entry is kept beside the table.
//!
//! A table gives back exactly the bytes of its members. It refuses a member whose numbers are not in their shortest
//! form. Tables are never sent or saved.

use clock::{Origin, Stamp, Time};
use smallvec::SmallVec;

use super::{
    ENTRY, Entry, Id,
    coding::{Bytes, Reader},
    entry_name,
};
use crate::{Pair, cpu::same_key};

/// Where the words of the entry end.
const END: usize = 0;
/// The milliseconds of its id after those of the first entry.
const MS: usize = 1;
const SEQUENCE: usize = 2;
/// One bit for each word that the first entry has too.
const SHARED: usize = 3;
/// The index of its author.
const AUTHOR: usize = 4;
/// The previous id of its writer, as the member has it. Both are zero if that is the id of the row before.
const AGE: usize = 5;
const PREVIOUS: usize = 6;
/// The time of its stamp, less that of the first entry. The sign is the lowest bit.
const TIME: usize = 7;
const COLUMNS: usize = 8;

const HEAD_BYTES: usize = 2 + COLUMNS;
const ROWS_MAX: usize = 64;
const AUTHOR_BYTES: usize = 11;
/// Numbers and short words are read in steps of this size.
const CHUNK: usize = 16;

/// Reads a table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Table<'a> {
    count: usize,
    widths: [u8; COLUMNS],
    /// The bit at which each column begins.
    starts: [u16; COLUMNS],
    /// The columns, and all that follows them.
    columns: &'a [u8],
    authors: &'a [[u8; AUTHOR_BYTES]],
    words: &'a [u8],
    first: Entry<'a>,
}

impl<'a> Table<'a> {
    /// Reads what a [`TableWriter`] has appended. `first` is the first of the members.
    #[inline]
    pub(crate) fn new(bytes: &'a [u8], first: Pair<'a>) -> Self {
        let (&[count, authors, ref widths @ ..], columns) = bytes.split_first_chunk::<HEAD_BYTES>().expect("a table");
        let (mut starts, mut end) = ([0; COLUMNS], 0);
        for (start, width) in starts.iter_mut().zip(widths) {
            (*start, end) = (end, end + u16::from(*width) * u16::from(count));
        }
        let rest = &columns[usize::from(end).div_ceil(8)..];
        let (authors, words) = rest.split_at(usize::from(authors) * AUTHOR_BYTES);
        let first = Entry::of(first).expect("a table has only entries");
        Self { count: count.into(), widths: *widths, starts, columns, authors: authors.as_chunks().0, words, first }
    }

    /// Returns the number of entries.
    pub(crate) const fn len(&self) -> usize {
        self.count
    }

    /// Returns the number of entries before a name, unless that is not the name of an id.
    #[inline]
    pub(crate) fn count_before(&self, name: &[u8]) -> Option<usize> {
        let (id, mut low, mut high) = (id_in(name)?, 0, self.count);
        while low < high {
            let middle = low.midpoint(high);
            let ms = self.first.id.ms + self.cell(middle, MS);
            let is_before = ms < id.ms || ms == id.ms && self.cell(middle, SEQUENCE) < id.sequence;
            (low, high) = if is_before { (middle + 1, high) } else { (low, middle) };
        }
        Some(low)
    }

    /// Returns the entry with an index.
    #[inline(always)]
    pub(crate) fn entry(&self, index: usize) -> Entry<'a> {
        let Some(before) = index.checked_sub(1) else { return self.first };
        let id = self.id(index);
        let previous = self.author(index).1.map(|writer| match self.cell(index, AGE).checked_sub(1) {
            Some(age) => (writer, Id { ms: id.ms.saturating_sub(age), sequence: self.cell(index, PREVIOUS) }),
            None => (writer, self.id(before)),
        });
        let own = &self.words[self.cell(before, END) as usize..self.cell(index, END) as usize];
        Entry { id, previous, own, first: self.first.own, shared: self.cell(index, SHARED) }
    }

    /// Shows the name of the last entry to `look`.
    pub(crate) fn with_last_name<T>(&self, look: impl FnOnce(&[u8]) -> T) -> T {
        look(&entry_name(self.id(self.count - 1)))
    }

    /// Visits the members after the first, whose stamp has this time.
    #[inline]
    pub(crate) fn visit_later(&self, time: Time, mut visit: impl FnMut(Pair<'_>, Stamp)) {
        let padded = [self.first.own, &[0; CHUNK]].concat();
        let (mut firsts, mut rest) = (SmallVec::<_, 16>::new(), &padded[..]);
        for word in words_of(self.first.own) {
            firsts.push((rest, word.len()));
            rest = &rest[word.len()..];
        }
        let (mut value, mut before, mut start) = (Vec::with_capacity(2 * padded.len()), self.first.id, 0);
        for index in 1..self.count {
            let (id, (origin, writer), end) = (self.id(index), self.author(index), self.cell(index, END) as usize);
            value.clear();
            match (writer, self.cell(index, AGE)) {
                (None, _) => value.push(0),
                (Some(writer), age) => {
                    let explicit = (age > 0).then(|| (age, self.cell(index, PREVIOUS)));
                    let (age, sequence) = explicit.unwrap_or_else(|| link(id, before));
                    value.extend_from_slice(Bytes::default().number(age).number(sequence).number(writer));
                }
            }
            let (mut shared, mut firsts) = (self.cell(index, SHARED), firsts.iter());
            while let Some(&(first, length)) = firsts.next().filter(|_| shared != 0) {
                if shared & 1 == 1 {
                    put_first(&mut value, first, length);
                } else {
                    let length = Reader(&self.words[start..end]).word().len();
                    put_first(&mut value, &self.words[start..], length);
                    start += length;
                }
                shared >>= 1;
            }
            put_first(&mut value, &self.words[start..], end - start);
            let zigzag = self.cell(index, TIME);
            let time = Time::from_ntp64(time.ntp64().wrapping_add(zigzag >> 1 ^ (zigzag & 1).wrapping_neg()));
            let origin = Origin::from_bits(origin).expect("it is that of a stamp");
            visit((&entry_name(id), &value), Stamp { time, origin });
            (before, start) = (id, end);
        }
    }

    #[inline(always)]
    fn id(&self, index: usize) -> Id {
        Id { ms: self.first.id.ms + self.cell(index, MS), sequence: self.cell(index, SEQUENCE) }
    }

    /// Returns the origin of an entry, and the writer that it names.
    #[inline(always)]
    fn author(&self, index: usize) -> (u16, Option<u64>) {
        let [low, high, has_writer, writer @ ..] = self.authors[self.cell(index, AUTHOR) as usize];
        (u16::from_le_bytes([low, high]), (has_writer != 0).then_some(u64::from_le_bytes(writer)))
    }

    #[inline(always)]
    fn cell(&self, index: usize, column: usize) -> u64 {
        let width = self.widths[column];
        if width == 0 {
            return 0;
        }
        let bit = index.wrapping_mul(width.into()).wrapping_add(self.starts[column].into());
        let chunk = self.columns[bit / 8..][..CHUNK].try_into().expect("it has that length");
        (u128::from_le_bytes(chunk) >> (bit % 8)) as u64 & u64::MAX.wrapping_shr(u32::from(width).wrapping_neg())
    }
}

/// The parts of an entry's member.
struct Parts<'a> {
    id: Id,
    /// The writer, and the previous id of that as the member has it.
    previous: Option<(u64, (u64, u64))>,
    words: &'a [u8],
    /// The words, and any bytes after them.
    onward: &'a [u8],
}

impl<'a> Parts<'a> {
    #[inline(always)]
    fn of((name, all): Pair<'a>, onward: &'a [u8]) -> Option<Self> {
        let mut value = Reader(all);
        let previous = match value.shortest()? {
            0 => None,
            age => Some((age, value.shortest()?)),
        };
        let previous = if let Some(link) = previous { Some((value.shortest()?, link)) } else { None };
        Some(Self { id: id_in(name)?, previous, words: value.0, onward: &onward[all.len() - value.0.len()..] })
    }
}

/// Builds a table of at most 64 members, in the order of their names. Each comes with the bytes from its value on,
/// which are read in chunks.
pub(crate) struct TableWriter<'a> {
    first_ms: u64,
    first_time: Time,
    first_words: SmallVec<Word<'a>, 16>,
    /// The id of the last row.
    last: Id,
    count: usize,
    columns: [[u64; ROWS_MAX]; COLUMNS],
    authors: SmallVec<(Origin, Option<u64>), 4>,
    words: Vec<u8>,
}

/// A word of the first entry.
struct Word<'a> {
    bytes: &'a [u8],
    /// If it is short and complete, a chunk that begins with it, and the bits that it takes there. Otherwise no chunk
    /// matches.
    chunk: u128,
    mask: u128,
}

impl<'a> Word<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        if bytes.len() > CHUNK || usize::from(bytes[0]) + 1 != bytes.len() {
            return Self { bytes, chunk: 1, mask: 0 };
        }
        let mut chunk = [0; CHUNK];
        chunk[..bytes.len()].copy_from_slice(bytes);
        Self { bytes, chunk: u128::from_le_bytes(chunk), mask: u128::MAX >> (8 * (CHUNK - bytes.len())) }
    }
}

impl<'a> TableWriter<'a> {
    /// Begins with the first member. Returns `None` if it is refused.
    #[inline(always)]
    pub(crate) fn new(pair: Pair<'a>, onward: &'a [u8], stamp: Stamp) -> Option<Self> {
        let first = Parts::of(pair, onward)?;
        let mut writer = Self {
            first_ms: first.id.ms,
            first_time: stamp.time,
            first_words: words_of(first.words).map(Word::new).collect(),
            last: first.id,
            count: 1,
            columns: [[0; _]; _],
            authors: SmallVec::from([(stamp.origin, first.previous.map(|(writer, _)| writer))]),
            words: Vec::with_capacity(first.onward.len()),
        };
        writer.columns[SEQUENCE][0] = first.id.sequence;
        Some(writer)
    }

    /// Adds the next member. Returns `None` if it is refused.
    #[inline(always)]
    pub(crate) fn add(&mut self, pair: Pair<'_>, onward: &[u8], stamp: Stamp) -> Option<()> {
        let Parts { id, previous, words, onward } = Parts::of(pair, onward)?;
        let author = (stamp.origin, previous.map(|(writer, _)| writer));
        let known = self.authors.iter().position(|known| *known == author);
        let author = known.unwrap_or_else(|| (self.authors.len(), self.authors.push(author)).0);
        let shared = self.add_words(words, onward);
        let time = stamp.time.ntp64().wrapping_sub(self.first_time.ntp64()).cast_signed();
        let mut set = |column: usize, number| self.columns[column][self.count] = number;
        set(END, self.words.len() as u64);
        set(MS, id.ms - self.first_ms);
        set(SEQUENCE, id.sequence);
        set(SHARED, shared);
        set(AUTHOR, author as u64);
        set(TIME, (time << 1 ^ time >> 63).cast_unsigned());
        if let Some((_, (age, sequence))) = previous.filter(|(_, own)| *own != link(id, self.last)) {
            set(AGE, age);
            set(PREVIOUS, sequence);
        }
        (self.last, self.count) = (id, self.count + 1);
        Some(())
    }

    /// Keeps the words that the first entry does not have. Returns one bit for each of the others.
    #[inline(always)]
    fn add_words(&mut self, words: &[u8], onward: &[u8]) -> u64 {
        let (mut at, mut shared, mut bit) = (0, 0, 1_u64);
        for first in &self.first_words {
            let left = words.len().wrapping_sub(at);
            let length = match onward.get(at..).and_then(<[u8]>::first_chunk::<CHUNK>) {
                Some(chunk) if u128::from_le_bytes(*chunk) & first.mask == first.chunk && first.bytes.len() <= left => {
                    shared |= bit;
                    first.bytes.len()
                }
                Some(chunk @ [length, ..]) if usize::from(*length) < CHUNK.min(left) => {
                    put_first(&mut self.words, chunk, usize::from(*length) + 1);
                    usize::from(*length) + 1
                }
                _ => {
                    let word = Reader(&words[at..]).word();
                    if same_key(word, first.bytes) {
                        shared |= bit
                    } else {
                        self.words.extend_from_slice(word)
                    }
                    word.len()
                }
            };
            (at, bit) = (at.wrapping_add(length), bit << 1);
        }
        if at < words.len() {
            self.words.extend_from_slice(&words[at..]);
        }
        shared
    }

    /// Appends the table.
    pub(crate) fn finish(&self, out: &mut Vec<u8>) {
        let columns = self.columns.each_ref().map(|column| &column[..self.count]);
        let widths = columns.map(|column| u64::BITS - column.iter().fold(0, |all, it| all | it).leading_zeros());
        let end = out.len() + HEAD_BYTES + (self.count * widths.iter().sum::<u32>() as usize).div_ceil(8);
        let length = end + CHUNK.max(self.authors.len() * AUTHOR_BYTES + self.words.len());
        out.reserve_exact(length - out.len());
        out.extend([self.count as u8, self.authors.len() as u8]);
        out.extend(widths.map(|width| width as u8));
        let (mut bits, mut count) = (0_u64, 0_u32);
        for (column, width) in columns.into_iter().zip(widths).filter(|(_, width)| *width > 0) {
            for number in column {
                (bits, count) = (bits | number.wrapping_shl(count), count.wrapping_add(width));
                if count >= u64::BITS {
                    out.extend_from_slice(&bits.to_le_bytes());
                    count -= u64::BITS;
                    bits = number.unbounded_shr(width - count);
                }
            }
        }
        out.extend_from_slice(&bits.to_le_bytes());
        out.truncate(end);
        for (origin, writer) in &self.authors {
            out.extend(origin.bits().to_le_bytes());
            out.push(writer.is_some().into());
            out.extend(writer.unwrap_or_default().to_le_bytes());
        }
        out.extend_from_slice(&self.words);
        out.resize(length, 0);
    }
}

/// Returns the id that has exactly this name.
#[inline(always)]
fn id_in(name: &[u8]) -> Option<Id> {
    let mut rest = Reader(name.strip_prefix(&[ENTRY])?);
    let id = Id { ms: rest.shortest()?, sequence: rest.shortest()? };
    rest.0.is_empty().then_some(id)
}

/// Returns the numbers by which the member of an entry names an earlier id.
#[inline(always)]
const fn link(id: Id, earlier: Id) -> (u64, u64) {
    ((id.ms - earlier.ms).saturating_add(1), earlier.sequence)
}

/// Returns the words that other entries can share, with their lengths.
fn words_of(words: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Reader(words);
    std::iter::from_fn(move || (!rest.0.is_empty()).then(|| rest.word())).take(u64::BITS as usize)
}

/// Appends the first bytes of a source. A fixed length needs no call.
#[inline(always)]
fn put_first(out: &mut Vec<u8>, source: &[u8], length: usize) {
    let Some(chunk) = source.first_chunk::<CHUNK>().filter(|_| length <= CHUNK) else {
        return out.extend_from_slice(&source[..length]);
    };
    let end = out.len() + length;
    out.extend_from_slice(chunk);
    out.truncate(end);
}
