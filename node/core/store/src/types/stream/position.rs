//! The position of a consumer group: which entries it has got.
//!
//! On one server, that is one id. With more nodes it is not: an entry may arrive after the group has passed its id. It
//! comes from another region, or it returns after a restart or a failover. The entries of one writer may also arrive in
//! another order than they were added. None of them may be skipped.
//!
//! So each entry with a generated id names the one that its writer has generated before, and its delivery covers the
//! [`Span`] between the two. Spans that touch are united, which usually leaves one for each writer. An entry below the
//! last id is still due if no span covers it. Nothing is searched below the `floor`, and spans are dropped there.
//!
//! Each writer has a position of its own. The group has got what any of them covers, so it never goes back.

use std::ops::RangeInclusive;

use smallvec::SmallVec;

use super::{
    Entry, Id, Stream,
    coding::{Bytes, Reader},
    settled,
};
use crate::{
    Edit,
    limits::{GROUP_GAP_ENTRIES_MAX, GROUP_SPANS_MAX, LAG_STEPS_MAX, LATE_ENTRY_MARGIN, RETURNED_ENTRY_MARGIN},
};

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The greatest id that was delivered.
    pub last: Id,
    /// How many entries of the stream's whole life that makes, if it is known.
    pub read: Option<u64>,
    floor: Id,
    /// In their order.
    spans: SmallVec<Span, 3>,
}

/// The ids of one writer's entries that were delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    writer: u64,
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
        let spans = stream.tops().map(|(writer, through)| Span { writer, after: Id::MIN, through }).collect();
        let mut position = Self { last: stream.past().last, read, floor: Id::MIN, spans };
        position.raise_floor(edit);
        position
    }

    /// Returns the next entries that the group has not got, at most `count`, in the order of their ids.
    pub fn due<'a>(&self, stream: Stream<'a>, count: usize) -> Vec<Entry<'a>> {
        let mut due = Vec::with_capacity(count.min(16));
        if self.floor < self.last {
            self.late(stream).for_each(|entries| due.extend(entries.take(count)));
            due.sort_unstable_by_key(|entry| entry.id);
            due.truncate(count);
        }
        due.extend(stream.after(self.last).take(count - due.len()));
        due
    }

    /// Returns the number of entries that the group has not got, if any can arrive late.
    ///
    /// Only a walk tells which entries below the last id are due. Where [`LAG_STEPS_MAX`] steps do not end it, the result
    /// is the `estimate`, within the limits that are known.
    pub fn backlog(&self, stream: Stream<'_>, estimate: Option<usize>) -> Option<usize> {
        stream.tops().next()?;
        let (mut least, mut unseen, mut steps) = (stream.length() - count_through(stream, self.last), 0, LAG_STEPS_MAX);
        for (writer, top) in stream.tops() {
            for gap in self.gaps(writer, top) {
                let (found, rest) = count_of_writer(stream, writer, gap, &mut steps);
                (least, unseen) = (least + found, unseen + rest);
            }
        }
        let most = (least + unseen).min(stream.length()).max(least);
        Some(estimate.map_or(most, |estimate| estimate.clamp(least, most)))
    }

    /// Notes that the next entry that was [due](Self::due) is delivered by this write.
    pub fn pass(&mut self, entry: &Entry<'_>, edit: &Edit<'_>) {
        self.last = self.last.max(entry.id);
        if let Some((writer, previous)) = entry.previous {
            // No entry of this writer is on its way, so a gap only means that some were removed.
            let after = if writer == edit.writer() { Id::MIN } else { previous };
            self.cover(Span { writer, after, through: entry.id });
        }
    }

    /// Closes the gaps in which nothing can arrive any more. No entry below the last id may be due.
    ///
    /// After the last delivered entry of a writer, more may return long after everything else has arrived.
    pub fn raise_floor(&mut self, edit: &Edit<'_>) {
        let (stream, arrived) = (Stream(edit.view()), self.last.min(settled(edit, LATE_ENTRY_MARGIN)));
        let floor = if edit.is_alone() { self.last } else { self.last.min(settled(edit, RETURNED_ENTRY_MARGIN)) };
        let floor = self.floor.max(floor);
        if arrived > floor {
            self.close_gaps(stream, floor, arrived);
        }
        self.floor = floor;
        self.spans.retain(|span| span.through > floor);
    }

    fn close_gaps(&mut self, stream: Stream<'_>, floor: Id, arrived: Id) {
        for (writer, top) in stream.tops().filter(|(_, top)| *top > floor) {
            let delivered = self.spans.iter().rfind(|span| span.writer == writer).map_or(floor, |span| span.through);
            let is_wide = || stream.count_before(top) > stream.count_before(delivered) + GROUP_GAP_ENTRIES_MAX;
            let through = if top > delivered && is_wide() { top } else { delivered }.min(arrived);
            if through > floor {
                self.cover(Span { writer, after: Id::MIN, through });
            }
        }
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
            position.cover(Span { writer: value.number(), after: value.id(), through: value.id() });
        }
        position
    }

    pub(super) fn write<'b>(&self, value: &'b mut Bytes) -> &'b [u8] {
        value.id(self.last).optional(self.read);
        if self.floor != self.last {
            value.id(self.floor);
            self.spans.iter().for_each(|span| _ = value.number(span.writer).id(span.after).id(span.through));
        }
        value
    }

    /// Returns for each writer the entries that are due although the group has passed their ids.
    fn late<'a>(&self, stream: Stream<'a>) -> impl Iterator<Item = impl Iterator<Item = Entry<'a>>> {
        stream.tops().map(move |(writer, top)| {
            let entries = self.gaps(writer, top).flat_map(move |gap| stream.range(gap));
            entries.filter(move |entry| entry.previous.is_some_and(|(of, _)| of == writer))
        })
    }

    /// Returns the ids that the group has passed, and in which the entries of this writer are due all the same.
    fn gaps(&self, writer: u64, top: Id) -> impl Iterator<Item = RangeInclusive<Id>> {
        let spans = self.spans.iter().filter(move |span| span.writer == writer);
        let starts = [Id::MIN].into_iter().chain(spans.clone().map(|span| span.through));
        let gaps = starts.zip(spans.map(|span| span.after).chain([top]));
        let gaps = gaps.filter_map(|(after, through)| Some(after.max(self.floor).next()?..=through.min(self.last)));
        gaps.filter(|gap| !gap.is_empty())
    }

    fn cover(&mut self, span: Span) {
        self.spans.insert(self.spans.partition_point(|other| *other < span), span);
        self.spans.dedup_by(|next, first| {
            let touches = first.writer == next.writer && next.after <= first.through;
            first.through = if touches { first.through.max(next.through) } else { first.through };
            touches
        });
        if self.spans.len() > GROUP_SPANS_MAX {
            let width = |at: &usize| {
                let (first, next) = (self.spans[*at - 1], self.spans[*at]);
                (first.writer != next.writer, next.after.ms.saturating_sub(first.through.ms))
            };
            if let Some(at) = (1..self.spans.len()).min_by_key(width) {
                self.spans[at - 1].through = self.spans.remove(at).through;
            }
        }
    }
}

/// Counts the entries of a writer with these ids, from the last one down, while there are `steps` left. Also returns how
/// many entries of any writer lie in the part that it has not reached.
fn count_of_writer(stream: Stream<'_>, writer: u64, ids: RangeInclusive<Id>, steps: &mut usize) -> (usize, usize) {
    let ((start, mut end), mut count) = (ids.into_inner(), 0);
    while start <= end {
        let Some(left) = steps.checked_sub(1) else {
            return (count, count_through(stream, end) - stream.count_before(start));
        };
        *steps = left;
        let Some(entry) = stream.entry(end).or_else(|| stream.reversed(start..=end).next()) else { break };
        // An entry of this writer names the one before it, so those of other writers in between take no step.
        let previous = entry.previous.filter(|(of, _)| *of == writer).map(|(_, id)| id);
        count += usize::from(previous.is_some());
        let Some(next) = previous.filter(|id| *id < entry.id).or_else(|| entry.id.previous()) else { break };
        end = next;
    }
    (count, 0)
}

/// Returns the number of entries up to an id.
fn count_through(stream: Stream<'_>, id: Id) -> usize {
    id.next().map_or(stream.length(), |next| stream.count_before(next))
}
