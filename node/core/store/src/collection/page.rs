//! A page: a [leaf](super::leaf) in a tree, with marks that find a member without reading those before it.

use std::{cmp::Ordering, ops::Range};

use clock::Stamp;
use smallvec::SmallVec;

use super::{
    leaf::{self, Leaf, Member, Packed, Packing, Sought},
    order::{HASH_STEP, Order, Place},
    sealed::Sealed,
    trim::TRIMMABLE,
};
use crate::cpu::{LINE, equal_bytes, prefetch, same_key};

/// A page with more members is split.
pub(super) const PAGE_MEMBERS_MAX: usize = 59;
const MARKS: usize = PAGE_MEMBERS_MAX + 1;

/// The bytes of a leaf. That of a small collection has no marks.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) bytes: Vec<u8>,
    marks: Option<Box<Marks>>,
}

/// A page, the number of its live members, and that of all.
pub(super) type Counted = (Page, [u32; 2]);

/// What is known of each member of a leaf, by its index.
#[derive(Debug)]
#[repr(C)]
struct Marks {
    /// The lowest byte of the hash of each name, in the hashed order.
    prints: [u8; MARKS],
    count: u8,
    /// The index of the member that was added last, if the page was not rebuilt since.
    added: Option<u8>,
    /// Whether that member came right after the one that was added before it.
    is_rising: bool,
    /// They wrap around in a leaf with very large values, and are not used then.
    offsets: [u16; MARKS],
    /// One bit for each member that is not removed.
    live: u64,
}

/// A page for reading.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Marked<'a> {
    pub(super) leaf: Leaf<'a>,
    marks: Option<&'a Marks>,
    /// If the page is sealed, the leaf has only its first member.
    pub(super) sealed: Option<&'a Sealed>,
}

/// The ends of a page that are also ends of its branch.
#[derive(Clone, Copy)]
pub(super) struct Ends {
    pub(super) is_first: bool,
    pub(super) is_last: bool,
}

impl Marks {
    const fn new() -> Self {
        Self { prints: [0; MARKS], count: 0, added: None, is_rising: false, live: 0, offsets: [0; MARKS] }
    }

    fn push(&mut self, offset: usize, print: u8, is_live: bool) {
        let index = usize::from(self.count);
        (self.prints[index], self.offsets[index], self.count) = (print, offset as u16, self.count + 1);
        self.live |= u64::from(is_live) << index;
    }

    #[inline]
    fn insert(&mut self, index: usize, offset: usize, print: u8) {
        let (count, before) = (usize::from(self.count), (1 << index) - 1);
        if index < count {
            self.prints.copy_within(index..count, index + 1);
            self.offsets.copy_within(index..count, index + 1);
        }
        (self.prints[index], self.offsets[index]) = (print, offset as u16);
        self.is_rising = self.added.is_some_and(|added| usize::from(added) + 1 == index);
        (self.count, self.added) = (self.count + 1, Some(index as u8));
        self.live = self.live & before | (self.live & !before) << 1;
    }

    /// Returns one bit for each member with this print.
    #[inline(always)]
    fn with_print(&self, print: u8) -> u64 {
        let from = |at: usize| {
            let prints = self.prints[at..].first_chunk().expect("there are 16 more prints");
            u64::from(equal_bytes(*prints, print)) << at
        };
        (from(0) | from(16) | from(32) | from(MARKS - 16)) & ((1 << self.count) - 1)
    }

    /// Returns one bit for each removed member.
    #[inline(always)]
    const fn removed(&self) -> u64 {
        self.live ^ ((1 << self.count) - 1)
    }

    /// Returns the first and the last live member that lies beside a removed one, or else indexes beyond all. The next
    /// pop of a list takes one of them.
    #[inline(always)]
    fn beside_removed(&self) -> [usize; 2] {
        let beside = self.live & (self.removed() << 1 | self.removed() >> 1);
        [beside.trailing_zeros(), beside.checked_ilog2().unwrap_or(u64::BITS)].map(|index| index as usize)
    }

    #[inline]
    fn remove(&mut self, run: Range<usize>) {
        let (count, before) = (usize::from(self.count), (1 << run.start) - 1);
        self.prints.copy_within(run.end..count, run.start);
        self.offsets.copy_within(run.end..count, run.start);
        (self.count, self.live) = (self.count - run.len() as u8, self.live & before | self.live >> run.len() & !before);
    }

    /// Moves the offsets from an index on. `growth` wraps around if the leaf has shrunk.
    #[inline]
    fn shift(&mut self, index: usize, growth: u16) {
        if growth != 0 {
            self.offsets[index..self.count.into()].iter_mut().for_each(|offset| *offset = offset.wrapping_add(growth));
        }
    }
}

impl<'a> Marked<'a> {
    pub(super) const fn unmarked(leaf: Leaf<'a>) -> Self {
        Self { leaf, marks: None, sealed: None }
    }

    #[inline]
    pub(super) fn of_sealed(sealed: &'a Sealed) -> Self {
        Self { leaf: sealed.first(), marks: None, sealed: Some(sealed) }
    }

    /// As [`Leaf::seek`]. `number` is that of the member's spot.
    #[inline(always)]
    pub(super) fn seek(self, order: Order, name: &[u8], number: u64) -> Sought<'a> {
        let Some(marks) = self.marks else { return self.leaf.seek(order, name, number) };
        let count = usize::from(marks.count);
        if order == Order::Hashed {
            marks.offsets.iter().step_by(LINE / size_of::<u16>()).for_each(prefetch);
            let mut candidates = marks.with_print(print_of(number));
            while candidates != 0 {
                let index = candidates.trailing_zeros() as usize;
                let packed = self.leaf.packed_at(marks.offsets[index].into());
                if same_key(packed.name, name) {
                    return (index, Ok(packed));
                }
                candidates &= candidates - 1;
            }
            return (count, Err(self.leaf.0.len()));
        }
        // Lists and streams mostly change where they last grew, or at their ends. A stream has its groups first.
        let added = marks.added.map_or(MARKS, usize::from);
        let guesses = [added, added + 1, 0, count.wrapping_sub(1), 2];
        let popped;
        let mut guesses = match order {
            Order::ByName if marks.removed() != 0 => {
                let [first, last] = marks.beside_removed();
                popped = [first, last, added, added + 1, 0, count - 1];
                popped.iter()
            }
            Order::ByName => guesses.iter(),
            _ if marks.is_rising => guesses[..2].iter(),
            _ => {
                self.leaf.0.iter().step_by(LINE).for_each(prefetch);
                [].iter()
            }
        };
        let (mut low, mut high, mut offset) = (0, count, self.leaf.0.len());
        while low < high {
            let index = guesses.find(|guess| (low..high).contains(guess)).map_or(low.midpoint(high), |guess| *guess);
            let packed = self.leaf.packed_at(marks.offsets[index].into());
            match self.leaf.compare(&packed, order, name, number) {
                Ordering::Less => low = index + 1,
                Ordering::Equal => return (index, Ok(packed)),
                Ordering::Greater => (high, offset) = (index, packed.span.start),
            }
        }
        (low, Err(offset))
    }

    /// Begins to load the members, unless they are large.
    #[inline]
    pub(super) fn prefetch_leaf(self) {
        self.leaf.0.iter().step_by(LINE).take(MARKS / 2).for_each(prefetch);
    }

    /// Begins to load the marks.
    #[inline]
    pub(super) fn prefetch_marks(self) {
        if let Some(marks) = self.marks {
            prefetch(&marks.prints);
            marks.offsets.iter().step_by(LINE / size_of::<u16>()).for_each(prefetch);
        }
    }

    /// Begins to load the member that most likely has this hash, and the base of its stamp.
    #[inline]
    pub(super) fn prefetch_member(self, hash: u64) {
        let offset = self.marks.and_then(|it| it.offsets.get(it.with_print(print_of(hash)).trailing_zeros() as usize));
        let member = offset.map_or(self.leaf.0.last(), |offset| self.leaf.0.get(usize::from(*offset)));
        self.leaf.0.first().into_iter().chain(member).for_each(prefetch);
    }

    /// Returns the number of live members before the one with this index.
    #[inline]
    pub(super) fn live_before(self, index: usize) -> usize {
        match self.marks {
            Some(marks) => (marks.live & ((1 << index) - 1)).count_ones() as usize,
            None => self.leaf.packed().take(index).filter(|packed| packed.value.is_some()).count(),
        }
    }

    /// Returns the last member that is not removed.
    #[inline(always)]
    pub(super) fn last_live(self) -> Option<Packed<'a>> {
        let Some(marks) = self.marks else { return self.leaf.packed().filter(|it| it.value.is_some()).last() };
        Some(self.leaf.packed_at(marks.offsets[marks.live.checked_ilog2()? as usize].into()))
    }

    /// Returns the members from the live one of this rank on.
    #[inline(always)]
    pub(super) fn packed_from(self, rank: usize) -> Packing<'a> {
        let Some(marks) = self.marks else { return self.leaf.packed().after_live(rank) };
        let first = marks.live.trailing_zeros() as usize;
        let is_one_run = marks.live.unbounded_shr(first as u32).trailing_ones() as usize > rank;
        let later = || (0..rank).fold(marks.live, |live, _| live & live.wrapping_sub(1)).trailing_zeros() as usize;
        let offset = marks.offsets.get(if is_one_run { first + rank } else { later() });
        self.leaf.packed_from(offset.map_or(self.leaf.0.len(), |offset| usize::from(*offset)))
    }
}

impl Page {
    /// Returns a page of live members that begin at these offsets, in an order that is not hashed.
    pub(super) fn of_live(bytes: Vec<u8>, offsets: &[usize]) -> Self {
        let (count, live) = (offsets.len() as u8, (1 << offsets.len()) - 1);
        let mut marks = Box::new(Marks { count, live, ..Marks::new() });
        marks.offsets.iter_mut().zip(offsets).for_each(|(mark, offset)| *mark = *offset as u16);
        Self { bytes, marks: Some(marks) }
    }

    #[inline]
    pub(super) fn read(&self) -> Marked<'_> {
        let marks = self.marks.as_deref().filter(|_| self.bytes.len() <= u16::MAX.into());
        Marked { leaf: Leaf(&self.bytes), marks, sealed: None }
    }

    /// Returns the memory of the page, in bytes.
    #[inline]
    pub(super) const fn size(&self) -> usize {
        self.bytes.capacity() + size_of::<Marks>()
    }

    /// Gives marks to an empty page.
    #[inline]
    pub(super) fn mark_if_empty(&mut self) {
        if self.bytes.is_empty() && self.marks.is_none() {
            self.marks = Some(Box::new(Marks::new()));
        }
    }

    /// Puts a member, or nothing, in the place of the bytes that were [sought](Marked::seek) with this number.
    #[inline]
    pub(super) fn splice(&mut self, (index, span): (usize, Range<usize>), number: u64, member: Option<&Member<'_>>) {
        let Some(member) = member else { return self.cut(index..index + 1, span) };
        let (before, is_new, offset) = (self.bytes.len(), span.is_empty(), span.start.max(Stamp::SIZE));
        leaf::splice(&mut self.bytes, span, member);
        // Members with one hash cannot be split up, however many they are.
        self.marks.take_if(|marks| is_new && usize::from(marks.count) == MARKS);
        let Some(marks) = &mut self.marks else { return };
        if is_new {
            marks.insert(index, offset, print_of(number));
        }
        marks.live = marks.live & !(1 << index) | u64::from(member.value.is_some()) << index;
        marks.shift(index + 1, self.bytes.len().wrapping_sub(before) as u16);
    }

    /// Removes the members with these indexes, which have these bytes.
    #[inline]
    pub(super) fn cut(&mut self, run: Range<usize>, span: Range<usize>) {
        if let Some(marks) = &mut self.marks {
            marks.remove(run.clone());
            marks.shift(run.start, (span.len() as u16).wrapping_neg());
        }
        self.bytes.drain(if span.len() + Stamp::SIZE == self.bytes.len() { 0..span.end } else { span });
    }

    /// Returns a page with some of the members.
    pub(super) fn select(&self, mut is_kept: impl FnMut(usize) -> bool) -> Counted {
        let mut kept = SmallVec::<_, 64>::new();
        if let Some(Marks { count, live, offsets, .. }) = self.read().marks {
            let offsets = &offsets[..usize::from(*count)];
            let start = |index: usize| offsets.get(index).map_or(self.bytes.len(), |offset| usize::from(*offset));
            let indexes = (0..offsets.len()).filter(|index| is_kept(*index));
            kept.extend(indexes.map(|index| (index, start(index)..start(index + 1), live >> index & 1 == 1)));
        } else {
            let members = Leaf(&self.bytes).packed().enumerate().filter(|(index, _)| is_kept(*index));
            kept.extend(members.map(|(index, packed)| (index, packed.span, packed.value.is_some())));
        }
        if kept.is_empty() {
            return (Self::default(), [0; 2]);
        }
        let mut bytes = Vec::with_capacity(kept.iter().fold(Stamp::SIZE, |sum, (_, span, _)| sum + span.len()));
        let (mut marks, mut live, mut run) = (self.marks.as_ref().map(|_| Box::new(Marks::new())), 0, 0..Stamp::SIZE);
        for (index, span, is_live) in &kept {
            if span.start != run.end {
                bytes.extend_from_slice(&self.bytes[std::mem::replace(&mut run, span.start..span.start)]);
            }
            if let (Some(marks), Some(former)) = (&mut marks, &self.marks) {
                marks.push(bytes.len() + run.len(), former.prints[*index], *is_live);
            }
            (run.end, live) = (span.end, live + u32::from(*is_live));
        }
        bytes.extend_from_slice(&self.bytes[run]);
        (Self { bytes, marks }, [live, kept.len() as u32])
    }

    /// As [`select`](Self::select), for members that follow one another in an order that is not hashed.
    fn select_run(&self, run: Range<usize>) -> Counted {
        let Some(former) = self.read().marks else { return self.select(|index| run.contains(&index)) };
        let offsets = &former.offsets[..usize::from(former.count)];
        let [start, end] = [run.start, run.end].map(|at| offsets.get(at).map_or(self.bytes.len(), |it| (*it).into()));
        let live = former.live >> run.start & ((1 << run.len()) - 1);
        let mut marks = Box::new(Marks { count: run.len() as u8, live, ..Marks::new() });
        for (offset, former) in marks.offsets.iter_mut().zip(&offsets[run.clone()]) {
            *offset = former - (start - Stamp::SIZE) as u16;
        }
        let bytes = [&self.bytes[..Stamp::SIZE], &self.bytes[start..end]].concat();
        (Self { bytes, marks: Some(marks) }, [live.count_ones(), run.len() as u32])
    }

    /// Returns where the later part of the page begins, and both parts. Returns `None` if all members have one place.
    ///
    /// A list, or a sorted set of times, grows at one of its `ends`, and the pending entries of a stream grow at one
    /// place. The page is split there, so pages are full. The entries of a stream get pages of their own, which can be
    /// sealed.
    pub(super) fn halves(&self, order: Order, count: usize, ends: Ends) -> Option<(Place, [Counted; 2])> {
        let leaf = Leaf(&self.bytes);
        if order == Order::Hashed {
            let hashes: SmallVec<u64, 64> = leaf.packed().map(|it| order.spot(it.name, &[]).number).collect();
            let (mut sorted, least) = (hashes.clone(), *hashes.iter().min()?);
            let (_, middle, later) = sorted.select_nth_unstable(count / 2);
            let number = later.iter().chain([&*middle]).copied().filter(|hash| *hash > least).min()?;
            let part = |is_later| self.select(|index| (hashes[index] >= number) == is_later);
            return Some((Place { number, ..Place::default() }, [part(false), part(true)]));
        }
        let is_other = |offset: &u16| leaf.packed_at((*offset).into()).name.first() != Some(&TRIMMABLE);
        let named = self.read().marks.filter(|_| order == Order::ByName);
        let others = named.map_or(0, |marks| marks.offsets[..count].partition_point(is_other));
        let middle = match self.marks.as_ref().and_then(|marks| Some((usize::from(marks.added?), marks.is_rising))) {
            _ if (1..count).contains(&others) => others,
            Some((0, _)) if ends.is_first => 1,
            Some((added, is_rising)) if (ends.is_last || is_rising) && added + 1 == count => added,
            Some((added, true)) if (count / 2..count).contains(&added) => added + 1,
            _ => count / 2,
        };
        let marked = self.read().marks.map(|marks| leaf.packed_at(marks.offsets[middle].into()));
        let first = leaf.unpack(&marked.or_else(|| leaf.packed().nth(middle))?);
        let place = order.spot(&first.name, first.value.unwrap_or_default()).into();
        Some((place, [self.select_run(0..middle), self.select_run(middle..count)]))
    }

    /// Takes in the members of the next page. They have to fit.
    pub(super) fn unite(&mut self, next: &Self) {
        self.mark_if_empty();
        self.marks.take_if(|_| next.marks.is_none() && !next.bytes.is_empty());
        for (index, member) in Leaf(&next.bytes).members().enumerate() {
            if let (Some(marks), Some(more)) = (&mut self.marks, &next.marks) {
                marks.push(self.bytes.len().max(Stamp::SIZE), more.prints[index], member.value.is_some());
            }
            leaf::append(&mut self.bytes, &member);
        }
        self.bytes.shrink_to_fit();
    }
}

#[inline]
const fn print_of(hash: u64) -> u8 {
    (hash / HASH_STEP) as u8
}
