//! A share: what one primary has added to a [tally](super::tally), in cells.
//!
//! A client that removes a sum which it has read *takes* the state of each share that its node holds. A later state of
//! the share still counts with what was added since. Taking the same state twice takes nothing more.
//!
//! ```text
//! share = last stamp, first stamp, form, cells, what is taken if the form asks for it
//! form  = the number of cells, plus 16 if an earlier state is taken, or 32 if this one is
//! taken = its last stamp, the number of its cells, its cells
//! cell  = first stamp, amount
//! ```

use std::borrow::Cow;

use clock::{Stamp, Time};

use super::{
    coding::{Reader, put_number, put_stamp},
    head::just_before,
    order::Shape,
};
use crate::{
    limits::{CELL_SPAN, CELLS_PER_SHARE},
    types::{sum, sum::Amount},
};

/// A share stays while its last stamp has not ended, even without cells: it has to replace its earlier states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Share {
    /// Its name.
    pub(super) first: Stamp,
    pub(super) last: Stamp,
    pub(super) cells: Vec<Cell>,
    taken: Option<Box<Taken>>,
}

/// The increments of a span of time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) first: Stamp,
    pub(super) amount: Amount,
}

/// The latest state of a share that was read and removed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Taken {
    last: Stamp,
    cells: Vec<Cell>,
}

const EARLIER_TAKEN: usize = 16;
const ALL_TAKEN: usize = 32;
const _: () = assert!(CELLS_PER_SHARE < EARLIER_TAKEN);

impl Share {
    pub(super) const fn new(first: Stamp, last: Stamp, cells: Vec<Cell>) -> Self {
        Self { first, last, cells, taken: None }
    }

    /// Reads a share of a member with this stamp; `None` if it is malformed.
    pub(super) fn read(bytes: &mut Reader<'_>, member: Stamp) -> Option<Self> {
        let last = bytes.stamp(member)?;
        let (first, form) = (bytes.stamp(last)?, bytes.length()?);
        let cells = read_cells(bytes, form % EARLIER_TAKEN, first, last)?;
        let taken = match form - cells.len() {
            0 => None,
            EARLIER_TAKEN => {
                let (last, count) = (bytes.stamp(last).filter(|taken| *taken < last)?, bytes.length()?);
                Some(Taken { last, cells: read_cells(bytes, count, first, last)? })
            }
            ALL_TAKEN => Some(Taken { last, cells: cells.clone() }),
            _ => return None,
        };
        Some(Self { first, last, cells, taken: taken.map(Box::new) })
    }

    /// Appends the share of a member with this stamp.
    pub(super) fn write(&self, out: &mut impl Extend<u8>, member: Stamp) {
        let earlier = self.taken.as_ref().filter(|taken| taken.last < self.last);
        let form = self.taken.as_ref().map_or(0, |_| earlier.map_or(ALL_TAKEN, |_| EARLIER_TAKEN));
        put_stamp(out, self.last, member);
        put_stamp(out, self.first, self.last);
        put_number(out, (form + self.cells.len()) as u64);
        write_cells(out, &self.cells, self.first);
        if let Some(taken) = earlier {
            put_stamp(out, taken.last, self.last);
            put_number(out, taken.cells.len() as u64);
            write_cells(out, &taken.cells, self.first);
        }
    }

    /// Returns the cells that count. Of one that is partly taken, the rest counts as late as it can be.
    pub(super) fn terms(&self, shape: Shape) -> impl Iterator<Item = Cow<'_, Cell>> {
        let rest = self.taken.as_ref().zip(self.rest()).map(|(taken, (cell, first))| {
            let parts = taken.cells.iter().filter(|part| part.first >= cell.first);
            let less = |amount: Amount, part: &Cell| sum::subtract(shape, &amount, &part.amount).unwrap_or(amount);
            Cow::Owned(Cell { first, amount: parts.fold(cell.amount.clone(), less) })
        });
        rest.into_iter().chain(self.untouched().iter().map(Cow::Borrowed))
    }

    /// Returns the stamps of the [terms](Self::terms).
    pub(super) fn starts(&self) -> impl Iterator<Item = Stamp> {
        self.rest().map(|(_, first)| first).into_iter().chain(self.untouched().iter().map(|cell| cell.first))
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
        self.cells.retain(|cell| cell.first > stamp);
        self.taken.iter_mut().for_each(|taken| taken.cells.retain(|cell| cell.first > stamp));
        self.settle();
    }

    /// Takes the present state, in the name of any primary.
    pub(super) fn take(&mut self) {
        self.taken = Some(Box::new(Taken { last: self.last, cells: self.cells.clone() }));
        self.settle();
    }

    /// Removes all cells, in a write of the share's own primary.
    pub(super) fn empty(&mut self, stamp: Stamp) {
        *self = Self::new(self.first, stamp, Vec::new());
    }

    /// Counts an increment of the share's own primary. Every region has seen all writes up to `settled`. Returns `None`
    /// if two cells have no sum.
    pub(super) fn add(&mut self, shape: Shape, amount: &[u8], stamp: Stamp, settled: Time) -> Option<()> {
        self.cells.drain(..self.touched() - usize::from(self.rest().is_some()));
        self.settle();
        self.last = stamp;
        self.cells.push(Cell { first: stamp, amount: amount.into() });
        while let Some(index) = self.cell_to_unite(settled) {
            let later = self.cells.remove(index);
            self.cells[index - 1].amount = sum::add(shape, &self.cells[index - 1].amount, &later.amount)?;
        }
        Some(())
    }

    /// Leaves out what is taken, for a node that does not know of taking.
    pub(super) fn drop_taken(&mut self, shape: Shape) {
        *self = Self::new(self.first, self.last, self.terms(shape).map(Cow::into_owned).collect());
    }

    /// Returns the number of cells that had begun in the state that is taken.
    fn touched(&self) -> usize {
        self.taken.as_ref().map_or(0, |taken| self.cells.partition_point(|cell| cell.first <= taken.last))
    }

    fn untouched(&self) -> &[Cell] {
        &self.cells[self.touched()..]
    }

    /// Returns the cell that may have grown since it was taken, and a stamp that none of its increments exceeds.
    fn rest(&self) -> Option<(&Cell, Stamp)> {
        self.taken.as_ref().filter(|taken| taken.last < self.last)?;
        // The stamp keeps a real origin, since a merge asks whether it was seen.
        let before = |next: &Cell| Stamp { time: just_before(next.first.time), ..next.first };
        let end = self.untouched().first().map_or(self.last, before);
        Some((&self.cells[self.touched().checked_sub(1)?], end))
    }

    /// Forgets a taken state of which no cell is left.
    fn settle(&mut self) {
        if self.touched() == 0 {
            self.taken = None;
        }
    }

    /// Returns the index of a cell that has to become a part of the one before it. A cell that is partly taken gets no
    /// more, so the next removal ends it.
    fn cell_to_unite(&self, settled: Time) -> Option<usize> {
        let (indices, first) = (self.touched() + 1..self.cells.len(), |index: usize| self.cells[index].first.time);
        let is_free = |index: &usize| first(*index) <= settled || first(*index) < first(index - 1).after(CELL_SPAN);
        let closeness = |index: &usize| {
            let age = self.last.time.after(CELL_SPAN).ntp64().saturating_sub(first(*index).ntp64());
            age as f64 / first(*index).ntp64().saturating_sub(first(index - 1).ntp64()) as f64
        };
        let closest = || indices.clone().max_by(|one, other| closeness(one).total_cmp(&closeness(other)));
        indices.clone().find(is_free).or_else(|| (self.cells.len() > CELLS_PER_SHARE).then(closest)?)
    }
}

fn read_cells(bytes: &mut Reader<'_>, count: usize, first: Stamp, last: Stamp) -> Option<Vec<Cell>> {
    let mut cells = Vec::<Cell>::with_capacity(CELLS_PER_SHARE + 1);
    for _ in 0..(count <= CELLS_PER_SHARE).then_some(count)? {
        let first = bytes.stamp(cells.last().map_or(first, |cell| cell.first)).filter(|it| *it <= last)?;
        cells.push(Cell { first, amount: bytes.counted()?.into() });
    }
    Some(cells)
}

fn write_cells(out: &mut impl Extend<u8>, cells: &[Cell], mut before: Stamp) {
    for cell in cells {
        put_stamp(out, cell.first, std::mem::replace(&mut before, cell.first));
        put_number(out, cell.amount.len() as u64);
        out.extend(cell.amount.iter().copied());
    }
}
