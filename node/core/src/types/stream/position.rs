//! The position of a consumer group: which entries it has got.
//!
//! On one server, that is one id. Between regions it is not: an entry may arrive after the group has passed its id, and
//! the entries of one region may arrive in another order than they were added. None of them may be skipped.
//!
//! So each entry with a generated id names the one that its region has generated before, and its delivery covers the
//! [`Span`] between the two. Spans that touch are united, which usually leaves one for each region. An entry below the
//! last id is still due if no span covers it. Up to the `floor` everything has arrived and was delivered, so nothing
//! below it is searched, and spans are dropped there.
//!
//! Each region writes a position of its own. The group has got what any of them covers, so it never goes back.

use smallvec::SmallVec;

use super::{
    Entry, Id, Stream, arrived,
    coding::{Bytes, Reader},
    region_of,
};
use crate::{limits::GROUP_SPANS_MAX, store::Edit};

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The greatest id that was delivered.
    pub last: Id,
    /// How many entries of the stream's whole life that makes, if it is known.
    pub read: Option<u64>,
    floor: Id,
    /// In their order.
    spans: SmallVec<[Span; 3]>,
}

/// Ids of a region whose entries were delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    region: u64,
    after: Id,
    through: Id,
}

impl Position {
    /// Returns the position after an id.
    pub fn after(last: Id, read: Option<u64>) -> Self {
        Self { last, read, floor: last, spans: SmallVec::new() }
    }

    /// Returns the position after all entries that are here. Those that are on their way are due.
    pub fn at_end(edit: &Edit<'_>, read: Option<u64>) -> Self {
        let stream = Stream(edit.view());
        let spans = stream.tops().map(|(region, through)| Span { region, after: Id::MIN, through }).collect();
        let mut position = Self { last: stream.past().last, read, floor: Id::MIN, spans };
        position.raise_floor(edit);
        position
    }

    /// Returns the next entries that the group has not got, at most `count`, in the order of their ids.
    pub fn due<'a>(&self, stream: Stream<'a>, count: usize) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        self.late(stream, count).into_iter().chain(stream.after(self.last)).take(count)
    }

    /// Returns the number of entries that the group has not got, if regions with peers have added any.
    pub fn backlog(&self, stream: Stream<'_>) -> Option<usize> {
        let ahead = || self.last.next().map_or(0, |next| stream.length() - stream.count_before(next));
        stream.tops().next().map(|_| self.late(stream, usize::MAX).len() + ahead())
    }

    /// Notes that the next entry that was [due](Self::due) is delivered by this write.
    pub fn pass(&mut self, entry: &Entry<'_>, edit: &Edit<'_>) {
        self.last = self.last.max(entry.id);
        if let Some(previous) = entry.previous {
            // No entry of this region is on its way, so a gap only means that some were removed.
            let region = entry.id.region();
            let after = if region == region_of(edit) { Id::MIN } else { previous };
            self.cover(Span { region, after, through: entry.id });
        }
    }

    /// Raises the floor as far as everything has arrived. No entry below the last id may be due.
    pub fn raise_floor(&mut self, edit: &Edit<'_>) {
        self.floor = self.floor.max(if edit.is_shared() { self.last.min(arrived(edit)) } else { self.last });
        let floor = self.floor;
        self.spans.retain(|span| span.through > floor);
    }

    /// Returns the position that covers both.
    pub(super) fn join(mut self, other: Self) -> Self {
        (self.last, self.read) = (self.last, self.read).max((other.last, other.read));
        self.floor = self.floor.max(other.floor);
        other.spans.into_iter().for_each(|span| self.cover(span));
        self
    }

    pub(super) fn read(value: &[u8]) -> Self {
        let value = &mut Reader(value);
        let mut position = Self::after(value.id(), value.optional());
        if !value.0.is_empty() {
            position.floor = value.id();
        }
        while !value.0.is_empty() {
            position.cover(Span { region: value.number(), after: value.id(), through: value.id() });
        }
        position
    }

    pub(super) fn write(&self) -> Bytes {
        let value = Bytes::default().id(self.last).optional(self.read);
        let put = |value: Bytes, span: &Span| value.number(span.region).id(span.after).id(span.through);
        if self.floor == self.last { value } else { self.spans.iter().fold(value.id(self.floor), put) }
    }

    /// Returns the first entries that are due although the group has passed their ids.
    fn late<'a>(&self, stream: Stream<'a>, count: usize) -> Vec<Entry<'a>> {
        let mut late = Vec::new();
        for (region, top) in (self.floor < self.last).then(|| stream.tops()).into_iter().flatten() {
            let spans = self.spans.iter().filter(|span| span.region == region);
            let starts = [Id::MIN].into_iter().chain(spans.clone().map(|span| span.through));
            let gaps = starts.zip(spans.map(|span| span.after).chain([top]));
            let gaps = gaps.filter_map(|(after, through)| Some(after.max(self.floor).next()?..=through.min(self.last)));
            let entries = gaps.filter(|gap| !gap.is_empty()).flat_map(|gap| stream.range(gap));
            late.extend(entries.filter(|entry| entry.previous.is_some() && entry.id.region() == region).take(count));
        }
        late.sort_unstable_by_key(|entry| entry.id);
        late
    }

    fn cover(&mut self, span: Span) {
        self.spans.insert(self.spans.partition_point(|other| *other < span), span);
        self.spans.dedup_by(|next, first| {
            let touches = first.region == next.region && next.after <= first.through;
            first.through = if touches { first.through.max(next.through) } else { first.through };
            touches
        });
        if self.spans.len() > GROUP_SPANS_MAX {
            let width = |at: &usize| {
                let (first, next) = (self.spans[*at - 1], self.spans[*at]);
                (first.region != next.region, next.after.ms.saturating_sub(first.through.ms))
            };
            if let Some(at) = (1..self.spans.len()).min_by_key(width) {
                self.spans[at - 1].through = self.spans.remove(at).through;
            }
        }
    }
}
