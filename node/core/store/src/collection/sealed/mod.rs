//! Sealed pages: entries of a large stream that no longer change, in about half the memory.
//!
//! A page is sealed when additions have moved past it, and unsealed by the next change. It keeps its first member as a
//! leaf, and the others as a [`Table`]. The form is local: feeds and snapshots get the leaf that it was made of.
//!
//! Commands read the table in place, through [`View::entries_from`] and its like. A search that ends at the first
//! member needs only the leaf. All other readers, such as the merge, borrow the bytes of whole members. They get a
//! *copy* of the page, which lasts until the collection is [put back](super::Members::drop_copies) on its shelf.

#[cfg(test)]
mod tests;

use std::{cell::OnceCell, iter, ops::Range};

use clock::Time;
use smallvec::SmallVec;

use super::{
    leaf::{self, Leaf, Member, Packed, Packing},
    order::Order,
    page::{Marked, Page},
    view::{Pair, View},
};
use crate::types::stream::{Entry, Id, Table, TableWriter};

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Sealed {
    /// The length of the leaf (2 bytes), the leaf, and the table.
    bytes: Box<[u8]>,
    copy: OnceCell<Box<Page>>,
}

impl Sealed {
    /// Seals the leaf of a page, if all members are live entries without tallies. Also returns their latest time.
    pub(super) fn of(leaf: Leaf<'_>) -> Option<(Self, Time)> {
        let mut members = leaf.packed();
        let first = members.next().filter(|first| Entry::is_name(first.name))?;
        let (member, mut alone) = (leaf.unpack(&first), Vec::new());
        let mut table = TableWriter::new(plain(&first)?, leaf.onward(&first), member.stamp)?;
        let mut newest = member.stamp.time;
        for packed in members {
            let stamp = leaf.unpack(&packed).stamp;
            table.add(plain(&packed)?, leaf.onward(&packed), stamp)?;
            newest = newest.max(stamp.time);
        }
        leaf::append(&mut alone, &member);
        let mut bytes = [&u16::try_from(alone.len()).ok()?.to_le_bytes()[..], &alone].concat();
        table.finish(&mut bytes);
        Some((Self { bytes: bytes.into(), copy: OnceCell::new() }, newest))
    }

    /// Returns the memory without a copy, in bytes.
    pub(super) const fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns a leaf with only the first member.
    #[inline]
    pub(super) fn first(&self) -> Leaf<'_> {
        Leaf(&self.bytes[2..][..u16::from_le_bytes([self.bytes[0], self.bytes[1]]).into()])
    }

    /// Returns the name of the first member.
    pub(super) fn first_name(&self) -> &[u8] {
        self.first_member().name
    }

    pub(super) fn table(&self) -> Table<'_> {
        let Packed { name, value, span, .. } = self.first_member();
        Table::new(&self.bytes[2 + span.end..], (name, value.unwrap_or_default()))
    }

    /// Returns the page that was sealed.
    pub(super) fn page(&self) -> Page {
        let (first, table) = (self.first(), self.table());
        let (mut bytes, mut offsets) = (Vec::with_capacity(table.len() * first.0.len()), SmallVec::<_, 64>::new());
        bytes.extend_from_slice(first.0);
        let first = self.first_member();
        offsets.push(first.span.start);
        table.visit_later(self.first().unpack(&first).stamp.time, |(name, value), stamp| {
            offsets.push(bytes.len());
            leaf::append(&mut bytes, &Member::plain(name, Some(value), stamp));
        });
        Page::of_live(bytes, &offsets)
    }

    /// As [`page`](Self::page), for a change. It takes the copy if there is one.
    #[cold]
    pub(super) fn unseal(&mut self) -> Page {
        self.copy.take().map_or_else(|| self.page(), |copy| *copy)
    }

    /// Returns a copy of the page. Calls `note` if that is new.
    pub(super) fn copy(&self, note: impl FnOnce()) -> Marked<'_> {
        self.copy.get_or_init(|| (note(), Box::new(self.page())).1).read()
    }

    pub(super) fn drop_copy(&mut self) {
        self.copy.take();
    }

    #[inline(always)]
    fn first_member(&self) -> Packed<'_> {
        self.first().packed().next().expect("a sealed page has members")
    }
}

/// Returns the name and the value of a live member without a tally.
#[inline(always)]
fn plain<'a>(packed: &Packed<'a>) -> Option<Pair<'a>> {
    Some((packed.name, packed.value.filter(|_| packed.tally.is_empty())?))
}

/// Reading the entries of a stream. None of this makes a copy.
impl<'a> View<'a> {
    /// Returns the entries from the one with this name on.
    #[inline]
    pub(crate) fn entries_from(&self, name: &[u8]) -> Entries<'a> {
        let spot = Order::ByName.spot(name, &[]);
        let (page, rank) = self.named().ranked_page_of(spot);
        if let Some(table) = page.sealed.map(Sealed::table)
            && let Some(index) = table.count_before(name)
        {
            return Entries { view: *self, rank: rank + index, rest: Rest::Sealed(table, index..table.len()) };
        }
        let (index, members) = self.locate_in(page, spot);
        Entries { view: *self, rank: rank + index, rest: Rest::Open(members) }
    }

    /// Returns the entries from a rank on.
    #[inline]
    pub(crate) fn entries_at(&self, rank: usize) -> Entries<'a> {
        Entries { view: *self, rank, rest: Rest::Open(Leaf::default().packed()) }
    }

    /// Returns the entries below a rank, the last one first.
    pub(crate) fn entries_below(&self, end: usize) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        const STEP: usize = 32;
        let (view, mut end) = (*self, end.min(self.ranks()));
        let (mut open, mut sealed) = (SmallVec::<Pair<'a>, STEP>::new(), None::<(Table<'a>, Range<usize>)>);
        iter::from_fn(move || {
            end = end.checked_sub(1)?;
            if open.is_empty() && sealed.as_ref().is_none_or(|(_, rest)| rest.is_empty()) {
                let (page, before) = view.named().page_at(end, view.ranks());
                sealed = page.sealed.map(|sealed| (sealed.table(), 0..before + 1));
                let count = STEP.min(before + 1);
                if sealed.is_none() {
                    open.extend(page.packed_from(before + 1 - count).live().take(count));
                }
            }
            match &mut sealed {
                Some((table, rest)) => Some(table.entry(rest.next_back()?)),
                None => Entry::of(open.pop()?),
            }
        })
    }

    /// Returns the entry with this name, which has this id.
    #[inline]
    pub(crate) fn entry(&self, name: &[u8], id: Id) -> Option<Entry<'a>> {
        let spot = Order::ByName.spot(name, &[]);
        let page = self.named().page_of(spot);
        let Some(table) = page.sealed.map(Sealed::table) else {
            return Entry::of((name, page.seek(Order::ByName, name, spot.number).1.ok()?.value?));
        };
        let index = table.count_before(name).filter(|index| *index < table.len())?;
        Some(table.entry(index)).filter(|entry| entry.id == id)
    }

    /// Returns the last entry.
    pub(crate) fn last_entry(&self) -> Option<Entry<'a>> {
        let page = self.named().last_page();
        match page.sealed.map(Sealed::table) {
            Some(table) => Some(table.entry(table.len() - 1)),
            None => Entry::of(page.last_live()?.shown(0)?),
        }
    }

    /// Shows the name of the last member to `look`.
    #[inline]
    pub(crate) fn with_last_name<T>(&self, look: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let page = self.named().last_page();
        match page.sealed {
            Some(sealed) => Some(sealed.table().with_last_name(look)),
            None => page.last_live().map(|last| look(last.name)),
        }
    }
}

/// The entries of a stream from a rank on.
pub(crate) struct Entries<'a> {
    view: View<'a>,
    rank: usize,
    rest: Rest<'a>,
}

/// The rest of the present page.
enum Rest<'a> {
    Open(Packing<'a>),
    Sealed(Table<'a>, Range<usize>),
}

impl Entries<'_> {
    #[inline(never)]
    fn turn_page(&mut self) {
        let (page, before) = self.view.named().page_at(self.rank, self.view.ranks());
        self.rest = match page.sealed.map(Sealed::table) {
            Some(table) => Rest::Sealed(table, before..table.len()),
            None => Rest::Open(page.packed_from(before)),
        };
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        while self.rank < self.view.ranks() {
            let entry = match &mut self.rest {
                Rest::Open(members) => members.find_map(|packed| packed.shown(0)).map(Entry::of),
                Rest::Sealed(table, rest) => rest.next().map(|index| Some(table.entry(index))),
            };
            if let Some(entry) = entry {
                self.rank += 1;
                return entry;
            }
            self.turn_page();
        }
        None
    }
}
