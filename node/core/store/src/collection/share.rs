//! A share: what one primary has added to a [tally](super::tally), in [cells](super::cells).
//!
//! A client that removes a sum which it has read *takes* the state of each share that its node holds. A later state of
//! the share still counts with what was added since. Taking the same state twice takes nothing more.
//!
//! ```text
//! share = last stamp, first stamp, form, cells, what is taken if the form asks for it
//! form  = the number of cells, plus 16 if an earlier state is taken, or 32 if this one is
//! taken = its last stamp, the number of its cells, its cells
//! ```

use std::{borrow::Cow, mem};

use clock::{Stamp, Time};
use node_protocol::number::parse_i64;

use super::{
    cells::{Cell, Cells},
    coding::{Reader, put_counted, put_number, put_stamp},
    head::just_before,
    order::Shape,
};
use crate::{
    limits::{CELL_READ_SPAN, CELL_SPAN, CELLS_PER_SHARE},
    types::{sum, sum::Amount},
};

/// A share stays while its last stamp has not ended, even without cells: it has to replace its earlier states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Share<'a> {
    /// Its name.
    pub(super) first: Stamp,
    pub(super) last: Stamp,
    pub(super) cells: Cells<'a>,
    taken: Option<Box<Taken<'a>>>,
}

/// The latest state of a share that was read and removed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Taken<'a> {
    last: Stamp,
    cells: Cells<'a>,
}

/// A valid share whose cells are not decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outline<'a> {
    pub(super) first: Stamp,
    pub(super) last: Stamp,
    form: usize,
    /// The cells, and what is taken.
    bytes: &'a [u8],
}

const EARLIER_TAKEN: usize = 16;
const ALL_TAKEN: usize = 32;
const _: () = assert!(CELLS_PER_SHARE < EARLIER_TAKEN);

impl<'a> Share<'a> {
    /// Returns a share without cells.
    pub(super) const fn new(first: Stamp, last: Stamp) -> Self {
        Self { first, last, cells: Cells::new(first), taken: None }
    }

    /// Reads a share of a member with this stamp; `None` if it is malformed.
    #[inline(always)]
    pub(super) fn read(bytes: &mut Reader<'a>, member: Stamp) -> Option<Self> {
        let last = bytes.stamp(member)?;
        let (first, form) = (bytes.stamp(last)?, bytes.length()?);
        let cells = Cells::read(bytes, form % EARLIER_TAKEN, first, last)?;
        let taken = match form - cells.len() {
            0 => None,
            EARLIER_TAKEN => {
                let (last, count) = (bytes.stamp(last).filter(|taken| *taken < last)?, bytes.length()?);
                Some(Box::new(Taken { last, cells: Cells::read(bytes, count, first, last)? }))
            }
            ALL_TAKEN => Some(Box::new(Taken { last, cells: cells.clone() })),
            _ => return None,
        };
        Some(Self { first, last, cells, taken })
    }

    /// Appends the share of a member with this stamp.
    pub(super) fn write(&self, out: &mut Vec<u8>, member: Stamp) {
        let earlier = self.taken.as_ref().filter(|taken| taken.last < self.last);
        let form = self.taken.as_ref().map_or(0, |_| earlier.map_or(ALL_TAKEN, |_| EARLIER_TAKEN));
        put_stamp(out, self.last, member);
        put_stamp(out, self.first, self.last);
        put_number(out, (form + self.cells.len()) as u64);
        out.extend_from_slice(self.cells.bytes());
        if let Some(taken) = earlier {
            put_stamp(out, taken.last, self.last);
            put_number(out, taken.cells.len() as u64);
            out.extend_from_slice(taken.cells.bytes());
        }
    }

    /// Returns the cells that count. Of one that is partly taken, the rest counts as late as it can be.
    pub(super) fn terms(&self, shape: Shape) -> Cow<'_, Cells<'a>> {
        let Some(taken) = &self.taken else { return Cow::Borrowed(&self.cells) };
        let rest = self.rest().map(|(cell, first)| {
            let parts = taken.cells.iter().filter(|part| part.first >= cell.first);
            let less = |amount: Amount, part: Cell<'_>| sum::subtract(shape, &amount, part.amount).unwrap_or(amount);
            (first, parts.fold(Amount::from(cell.amount), less))
        });
        let rest = rest.iter().map(|(first, amount)| Cell { first: *first, amount });
        Cow::Owned(Cells::of(self.first, rest.chain(self.untouched())))
    }

    /// Returns the stamps of the [terms](Self::terms).
    pub(super) fn starts(&self) -> impl Iterator<Item = Stamp> {
        self.rest().map(|(_, first)| first).into_iter().chain(self.untouched().map(|cell| cell.first))
    }

    /// Returns the least stamp that the share keeps, beside its name.
    #[inline]
    pub(super) fn oldest(&self) -> Stamp {
        self.cells.starts().next().unwrap_or(self.last)
    }

    /// Returns whether any state is taken.
    pub(super) const fn is_touched(&self) -> bool {
        self.taken.is_some()
    }

    /// Merges another state of the share.
    pub(super) fn join(&mut self, mut other: Self) {
        let taken = self.taken.take().into_iter().chain(other.taken.take()).max_by_key(|taken| taken.last);
        if self.last < other.last {
            *self = other;
        }
        self.taken = taken;
        self.settle();
    }

    /// Ends the cells that began up to a stamp.
    pub(super) fn clear(&mut self, stamp: Stamp) {
        self.cells.clear(stamp);
        self.taken.iter_mut().for_each(|taken| taken.cells.clear(stamp));
        self.settle();
    }

    /// Takes the present state, in the name of any primary.
    pub(super) fn take(&mut self) {
        self.taken = Some(Box::new(Taken { last: self.last, cells: self.cells.clone() }));
        self.settle();
    }

    /// Takes the state before the first cell that began after a term. A forgotten drain has read no later one.
    pub(super) fn take_until(&mut self, term: Stamp) {
        let last = self.cells.starts().find(|first| *first > term).map_or(self.last, |next| term.max(before(next)));
        let cells = Cells::of(self.first, self.cells.iter().filter(|cell| cell.first <= term));
        self.taken = Some(Box::new(Taken { last, cells }));
    }

    /// Removes all cells, in a write of the share's own primary.
    pub(super) fn empty(&mut self, stamp: Stamp) {
        *self = Self::new(self.first, stamp);
    }

    /// Counts an increment of the share's own primary. Every region has seen all writes up to `settled`. Returns `None`
    /// if two cells have no sum.
    pub(super) fn add(&mut self, shape: Shape, amount: &[u8], stamp: Stamp, settled: Time) -> Option<()> {
        if self.is_touched() {
            let ended = self.touched() - usize::from(self.rest().is_some());
            self.cells = Cells::of(self.first, self.cells.iter().skip(ended));
            self.settle();
        }
        self.last = stamp;
        // A cell that is partly taken gets no more, so the next removal ends it.
        let (open, cells) = (self.touched(), &mut self.cells);
        if cells.len() > open + 1 && cells.starts().nth(open + 1).is_some_and(|first| first.time <= settled) {
            cells.unite(shape, |index, first| index > open && first.time <= settled)?;
        }
        if cells.len() > open && (stamp.time <= settled || stamp.time < cells.newest().time.after(CELL_SPAN)) {
            return cells.add(shape, amount);
        }
        cells.push(Cell { first: stamp, amount });
        if cells.len() > CELLS_PER_SHARE {
            let closest = self.closest_cell(settled);
            self.cells.unite(shape, |index, _| Some(index) == closest)?;
        }
        Some(())
    }

    /// Lowers all stamps to this one.
    pub(super) fn lower(&mut self, stamp: Stamp) {
        let lowered = self.cells.iter().map(|cell| Cell { first: cell.first.min(stamp), ..cell });
        (self.last, self.cells) = (stamp, Cells::of(self.first, lowered));
    }

    /// Returns the last stamp of the state that is taken.
    pub(super) fn taken_until(&self) -> Option<Stamp> {
        self.taken.as_ref().map(|taken| taken.last)
    }

    /// Returns the number of cells that had begun in the state that is taken.
    fn touched(&self) -> usize {
        self.taken.as_ref().map_or(0, |taken| self.cells.starts().take_while(|first| *first <= taken.last).count())
    }

    fn untouched(&self) -> impl Iterator<Item = Cell<'_>> {
        self.cells.iter().skip(self.touched())
    }

    /// Returns the cell that may have grown since it was taken, and a stamp that none of its increments exceeds.
    fn rest(&self) -> Option<(Cell<'_>, Stamp)> {
        self.taken.as_ref().filter(|taken| taken.last < self.last)?;
        let mut cells = self.cells.iter().skip(self.touched().checked_sub(1)?);
        Some((cells.next()?, cells.next().map_or(self.last, |next| before(next.first))))
    }

    /// Forgets a taken state of which no cell is left.
    fn settle(&mut self) {
        if self.touched() == 0 {
            self.taken = None;
        }
    }

    /// Returns the index of the cell that is closest to an untouched one before it, for its age.
    ///
    /// A write stays: a region is removed, and the others drain and forget the `settled` cell. It ends at the region's
    /// return, so it takes no later increments. Nor does a cell that another region may have read just before a cut.
    fn closest_cell(&self, settled: Time) -> Option<usize> {
        let starts: Vec<_> = self.cells.starts().map(|first| first.time.ntp64()).collect();
        let borders = [settled, settled.after(CELL_READ_SPAN)].map(Time::ntp64);
        let closeness = |index: &usize| {
            if borders.iter().any(|border| (starts[index - 1]..starts[*index]).contains(border)) {
                return 0.0;
            }
            let age = self.last.time.after(CELL_SPAN).ntp64().saturating_sub(starts[*index]);
            age as f64 / starts[*index].saturating_sub(starts[index - 1]) as f64
        };
        (self.touched() + 1..starts.len()).max_by(|one, other| closeness(one).total_cmp(&closeness(other)))
    }
}

impl<'a> Outline<'a> {
    /// Reads a share of a member with this stamp.
    #[inline(always)]
    pub(super) fn read(bytes: &mut Reader<'a>, member: Stamp) -> Option<Self> {
        let last = bytes.stamp(member)?;
        let (first, form, all) = (bytes.stamp(last)?, bytes.length()?, bytes.0);
        Cells::skip(bytes, form % EARLIER_TAKEN)?;
        if form & EARLIER_TAKEN != 0 {
            let count = bytes.skip_stamp().and_then(|()| bytes.length())?;
            Cells::skip(bytes, count)?;
        }
        Some(Self { first, last, form, bytes: &all[..all.len() - bytes.0.len()] })
    }

    /// See [`Share::oldest`].
    #[inline(always)]
    pub(super) fn oldest(&self) -> Stamp {
        Reader(self.bytes).stamp(self.first).filter(|_| !self.form.is_multiple_of(EARLIER_TAKEN)).unwrap_or(self.last)
    }

    /// See [`Share::is_touched`].
    pub(super) const fn is_touched(&self) -> bool {
        self.form >= EARLIER_TAKEN
    }

    /// Appends an untouched share of a member with this stamp. Returns its sum, if all cells are whole numbers.
    #[inline]
    pub(super) fn write(&self, out: &mut Vec<u8>, member: Stamp) -> Option<i64> {
        put_stamp(out, self.last, member);
        put_stamp(out, self.first, self.last);
        put_number(out, self.form as u64);
        out.extend_from_slice(self.bytes);
        let cells = &mut Reader(self.bytes);
        (0..self.form).try_fold(0_i64, |sum, _| sum.checked_add(whole_cell(cells, self.first)?.1))
    }

    /// As [`write`](Self::write), after an [increment](Share::add) that is the latest write of the member. Returns
    /// `None` as well if the share has no cell, or would have too many.
    #[inline]
    pub(super) fn write_with(&self, out: &mut Vec<u8>, amount: i64, stamp: Stamp, settled: Time) -> Option<i64> {
        put_stamp(out, stamp, stamp);
        put_stamp(out, self.first, stamp);
        let (cells, count_at) = (&mut Reader(self.bytes), out.len());
        out.push(0);
        let (mut open, mut written, mut sum) = (whole_cell(cells, self.first)?, self.first, 0_i64);
        let mut read = open.0;
        let mut close = |(first, amount): (Stamp, i64)| {
            put_stamp(out, first, mem::replace(&mut written, first));
            put_counted(out, itoa::Buffer::new().format(amount).as_bytes());
            (out[count_at], sum) = (out[count_at] + 1, sum.checked_add(amount)?);
            (usize::from(out[count_at]) <= CELLS_PER_SHARE).then_some(())
        };
        for left in (0..self.form).rev() {
            let is_new = left == 0;
            let cell = if is_new { (stamp, amount) } else { whole_cell(cells, read)? };
            read = cell.0;
            if read.time <= settled || is_new && stamp.time < open.0.time.after(CELL_SPAN) {
                open.1 = open.1.checked_add(cell.1)?;
            } else {
                close(mem::replace(&mut open, cell))?;
            }
        }
        close(open).map(|()| sum)
    }
}

/// Returns a stamp just before the start of a cell. It keeps a real origin, since a merge asks whether it was seen.
const fn before(first: Stamp) -> Stamp {
    Stamp { time: just_before(first.time), ..first }
}

/// Reads the stamp and the amount of the cell after one with this stamp, if that amount is a whole number.
#[inline(always)]
fn whole_cell(cells: &mut Reader<'_>, before: Stamp) -> Option<(Stamp, i64)> {
    Some((cells.stamp(before)?, parse_i64(cells.counted()?)?))
}
