//! The cells of a [share](super::share). They stay in the bytes that a leaf has: most steps only copy them, and most
//! increments change only the last one.
//!
//! ```text
//! cell = first stamp, length of the amount, amount
//! ```
//! A stamp is relative to that of the cell before, and the first one to the name of the share.

use std::borrow::Cow;

use clock::Stamp;

use super::{
    coding::{Reader, put_counted, put_stamp},
    order::Shape,
};
use crate::{
    limits::CELLS_PER_SHARE,
    types::sum::{self, Total},
};

/// Most cells take no more bytes.
const USUAL_BYTES: usize = 32;

/// The increments of a span of time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cell<'a> {
    pub(super) first: Stamp,
    pub(super) amount: &'a [u8],
}

/// Cells, from the oldest on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cells<'a> {
    name: Stamp,
    count: usize,
    bytes: Cow<'a, [u8]>,
    /// The stamp of the last cell, or else the name.
    newest: Stamp,
    /// Where the length of the last amount is.
    amount_at: usize,
}

impl<'a> Cells<'a> {
    /// Returns no cells, for the share with this name.
    pub(super) const fn new(name: Stamp) -> Self {
        Self { name, count: 0, bytes: Cow::Borrowed(&[]), newest: name, amount_at: 0 }
    }

    /// Returns a copy of some cells.
    pub(super) fn of<'c>(name: Stamp, cells: impl Iterator<Item = Cell<'c>>) -> Self {
        let mut copy = Self::new(name);
        cells.for_each(|cell| copy.push(cell));
        copy
    }

    /// Reads cells that began up to the stamp `last`; `None` if they are malformed.
    #[inline(always)]
    pub(super) fn read(bytes: &mut Reader<'a>, count: usize, name: Stamp, last: Stamp) -> Option<Self> {
        let (all, mut newest, mut amount_at) = (bytes.0, name, 0);
        for _ in 0..(count <= CELLS_PER_SHARE).then_some(count)? {
            newest = bytes.stamp(newest).filter(|first| *first <= last)?;
            amount_at = all.len() - bytes.0.len();
            bytes.counted()?;
        }
        Some(Self { name, count, bytes: Cow::Borrowed(&all[..all.len() - bytes.0.len()]), newest, amount_at })
    }

    /// Passes over so many cells.
    #[inline(always)]
    pub(super) fn skip(bytes: &mut Reader<'_>, count: usize) -> Option<()> {
        for _ in 0..count {
            bytes.skip_stamp()?;
            bytes.counted()?;
        }
        Some(())
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) const fn len(&self) -> usize {
        self.count
    }

    /// Returns when the last cell began, or else the share.
    pub(super) const fn newest(&self) -> Stamp {
        self.newest
    }

    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = Cell<'_>> {
        let (mut rest, mut first) = (Reader(&self.bytes), self.name);
        std::iter::from_fn(
            #[inline(always)]
            move || {
                first = rest.stamp(first)?;
                Some(Cell { first, amount: rest.counted()? })
            },
        )
    }

    /// Returns when the cells began.
    #[inline]
    pub(super) fn starts(&self) -> impl Iterator<Item = Stamp> {
        self.iter().map(|cell| cell.first)
    }

    /// Adds all amounts to a total.
    #[inline]
    pub(super) fn add_to(&self, shape: Shape, total: &mut Total) {
        let mut rest = Reader(&self.bytes);
        while let Some(amount) = rest.skip_stamp().and_then(|()| rest.counted()) {
            total.add(shape, amount);
        }
    }

    /// Ends the cells that began up to a stamp.
    pub(super) fn clear(&mut self, stamp: Stamp) {
        if self.starts().any(|first| first <= stamp) {
            *self = Self::of(self.name, self.iter().filter(|cell| cell.first > stamp));
        }
    }

    pub(super) fn push(&mut self, Cell { first, amount }: Cell<'_>) {
        let bytes = owned(&mut self.bytes);
        put_stamp(bytes, first, self.newest);
        (self.count, self.newest, self.amount_at) = (self.count + 1, first, bytes.len());
        put_counted(bytes, amount);
    }

    /// Adds to the last cell. Returns `None` if there is none, or the amounts have no sum.
    pub(super) fn add(&mut self, shape: Shape, amount: &[u8]) -> Option<()> {
        let sum = sum::add(shape, Reader(&self.bytes[self.amount_at..]).counted()?, amount)?;
        let bytes = owned(&mut self.bytes);
        bytes.truncate(self.amount_at);
        put_counted(bytes, &sum);
        Some(())
    }

    /// Makes each cell a part of the one before it, if it `joins` by its index and its stamp. Returns `None` if two have
    /// no sum.
    pub(super) fn unite(&mut self, shape: Shape, joins: impl Fn(usize, Stamp) -> bool) -> Option<()> {
        let mut united = Self::new(self.name);
        for (index, cell) in self.iter().enumerate() {
            if joins(index, cell.first) { united.add(shape, cell.amount)? } else { united.push(cell) }
        }
        *self = united;
        Some(())
    }
}

/// As [`Cow::to_mut`], with room for two more cells.
#[inline]
fn owned<'b>(bytes: &'b mut Cow<'_, [u8]>) -> &'b mut Vec<u8> {
    if let Cow::Borrowed(borrowed) = *bytes {
        let mut copy = Vec::with_capacity(borrowed.len() + 2 * USUAL_BYTES);
        copy.extend_from_slice(borrowed);
        *bytes = Cow::Owned(copy);
    }
    bytes.to_mut()
}
