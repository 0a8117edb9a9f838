//! Lets small records overtake a large one, which would occupy a thin link for seconds.
//!
//! A body with a large item is *long*. It waits here, and its bytes travel ahead in *fragments*, as fast as the
//! [`Allowance`] permits. Its batch follows with the last bytes. Meanwhile the feed is polled as usual, and each new body
//! is divided:
//! - Records, parts, pieces, fills, bids and evictions leave at once, unless something of their slot waits.
//! - Everything else waits in its order: the rest of such a slot, scans, watermarks and reports.
//!
//! So each slot gets its items in the order of the feed, and no statement arrives before the records that it covers.
//! Nothing overtakes a flush, a claim or a change of prefixes, since they concern the items that follow. When such an
//! item waits, or too many bytes do, the bodies leave without regard to the allowance.

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
};

use node_protocol::slot::Slot;
use node_store::{FeedItem, Fill, Piece, Record, State};

use crate::stream::{BodyWriter, SeenRow, allowance::Allowance, batch::LongBody};

/// The bodies that wait, oldest first. See the module documentation.
#[derive(Debug)]
pub(super) struct Overtaking {
    /// The size from which an item is large, in bytes.
    large_bytes: usize,
    /// The most bytes that wait behind the first body.
    bytes_max: usize,
    waiting: VecDeque<Waiting>,
    /// The number of bodies that have left or were dropped.
    gone: u64,
    pub(super) allowance: Allowance,
}

/// A body that waits.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) body: Body,
    /// The report that the body's batch carries.
    pub(super) row: Option<SeenRow>,
    slots: BTreeSet<Slot>,
    /// Whether nothing may overtake it.
    is_barrier: bool,
}

#[derive(Debug)]
pub(super) enum Body {
    Short(Box<BodyWriter>),
    Long(LongBody),
}

impl Overtaking {
    pub(super) const fn new(large_bytes: usize, bytes_max: usize) -> Self {
        Self { large_bytes, bytes_max, waiting: VecDeque::new(), gone: 0, allowance: Allowance::new(large_bytes) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the number of bodies that have left.
    pub(super) const fn gone(&self) -> u64 {
        self.gone
    }

    /// Returns the same for the time when all that wait now have left.
    pub(super) fn taken(&self) -> u64 {
        self.gone + self.waiting.len() as u64
    }

    /// Drops the bodies that wait.
    pub(super) fn clear(&mut self) {
        self.gone = self.taken();
        self.waiting = VecDeque::new();
    }

    /// Drops them, and forgets what is known of the connection.
    pub(super) fn forget_connection(&mut self) {
        self.clear();
        self.allowance = Allowance::new(self.large_bytes);
    }

    /// Returns whether a long body of so many bytes may leave whole. `most` is what a rate limit allows at a time.
    pub(super) fn admits(&self, bytes: usize, most: usize) -> bool {
        bytes <= self.allowance.left().min(most)
    }

    /// Takes the items that have to wait out of a body, and the report with them.
    pub(super) fn divide(&mut self, body: &mut BodyWriter, row: &mut Option<SeenRow>) {
        let (mut slots, mut is_long, mut is_barrier) = (BTreeSet::new(), false, false);
        for item in body.items() {
            let is_large = payload_bytes(&item) >= self.large_bytes;
            is_long |= is_large;
            match item.slot() {
                Some(slot) if is_large || !is_of_key(&item) || self.holds(slot) => _ = slots.insert(slot),
                Some(_) => {}
                None => is_barrier |= !matches!(item, FeedItem::Watermark { .. }),
            }
        }
        if self.is_empty() && !is_long {
            return;
        }
        let all_wait = is_barrier || self.waiting.iter().any(|waiting| waiting.is_barrier);
        let waits = |item: &FeedItem<'_>| all_wait || item.slot().is_none_or(|slot| slots.contains(&slot));
        let mut late = mem::take(body);
        if !late.items().all(|item| waits(&item)) {
            let all = mem::take(&mut late);
            all.items().for_each(|item| _ = if waits(&item) { late.push(&item) } else { body.push(&item) });
        }
        if late.is_empty() {
            return;
        }
        match self.waiting.back_mut() {
            Some(Waiting { body: Body::Short(last), row: last_row, slots: last_slots, is_barrier: was_barrier })
                if last.bytes() + late.bytes() < self.large_bytes =>
            {
                late.items().for_each(|item| _ = last.push(&item));
                last_slots.extend(slots);
                (*last_row, *was_barrier) = (row.take().or(last_row.take()), *was_barrier || is_barrier);
            }
            _ => {
                let body = if is_long { Body::Long(LongBody::of(&mut late)) } else { Body::Short(Box::new(late)) };
                self.waiting.push_back(Waiting { body, row: row.take(), slots, is_barrier });
            }
        }
    }

    /// Returns whether the first body has to leave now. `most` is as for [`admits`](Self::admits).
    pub(super) fn is_due(&self, most: usize) -> bool {
        let Some(first) = self.waiting.front() else { return false };
        let Body::Long(long) = &first.body else { return true };
        self.admits(long.unsent(), most)
            || self.waiting.iter().any(|waiting| waiting.is_barrier)
            || self.waiting.iter().skip(1).map(|waiting| waiting.body.bytes()).sum::<usize>() > self.bytes_max
    }

    /// Removes the first body.
    pub(super) fn pop(&mut self) -> Option<Waiting> {
        self.waiting.pop_front().inspect(|_| self.gone += 1)
    }

    /// Returns whether a fragment may leave now.
    pub(super) fn has_fragment(&self) -> bool {
        let has_unsent = |first: &Waiting| matches!(&first.body, Body::Long(long) if long.unsent() > 0);
        self.waiting.front().is_some_and(has_unsent) && self.allowance.left() >= self.fragment_bytes()
    }

    /// Returns the next fragment, of at most `most` bytes. It is empty if none may leave.
    pub(super) fn take_fragment(&mut self, most: usize) -> &[u8] {
        let bytes = if self.has_fragment() { self.fragment_bytes().min(most) } else { 0 };
        match self.waiting.front_mut() {
            Some(Waiting { body: Body::Long(long), .. }) => long.take_fragment(bytes),
            _ => &[],
        }
    }

    /// Several fragments are in flight at a time, so that the link does not rest while one is answered.
    fn fragment_bytes(&self) -> usize {
        self.allowance.bytes().div_ceil(8).min(self.large_bytes)
    }

    fn holds(&self, slot: Slot) -> bool {
        self.waiting.iter().any(|waiting| waiting.slots.contains(&slot))
    }
}

impl Body {
    fn bytes(&self) -> usize {
        match self {
            Self::Short(body) => body.bytes(),
            Self::Long(body) => body.raw_bytes(),
        }
    }
}

const fn is_of_key(item: &FeedItem<'_>) -> bool {
    item.stamp().is_some() || matches!(item, FeedItem::Bid { .. } | FeedItem::Eviction { .. })
}

/// Returns the size of an item's value.
pub(super) const fn payload_bytes(item: &FeedItem<'_>) -> usize {
    match item {
        FeedItem::Record { record: Record { state: State::Value { bytes, .. }, .. }, .. }
        | FeedItem::Piece { piece: Piece { bytes, .. }, .. }
        | FeedItem::Fill { fill: Fill { value: bytes, .. }, .. } => bytes.len(),
        _ => 0,
    }
}

#[cfg(test)]
#[path = "overtaking_tests.rs"]
mod tests;
