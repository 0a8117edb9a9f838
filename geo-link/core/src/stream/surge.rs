//! How fast a stream is, for the choice between one thread and several.
//!
//! Sections cost wake-ups, compress worse than one body, and make large batches. So a sender uses them only while it has
//! much left to send, and its stream is *quick*: a thread at either end holds it back, and not a thin link.
//!
//! Applying takes longer than sending, so a sender may keep up while its batches queue at the receiver. In such a
//! *surge* it therefore waits longer between batches, and has enough for sections.

use std::time::Duration;

use crate::limits::{QUICK_BATCH, QUICK_ITEM, RATE_LEAD, SURGE_ITEM};

/// See the module documentation. All times are monotonic.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Surge {
    read_items: Rate,
    sent_bytes: Rate,
    sent_items: Rate,
    /// The position of the feed before the last poll, and the time of that poll.
    polled: Option<(u64, Duration)>,
}

/// When the work so far would be done at some rate.
#[derive(Clone, Copy, Debug, Default)]
struct Rate(Duration);

impl Surge {
    pub(super) fn is_on(&self, now: Duration) -> bool {
        self.sent_items.is_exceeded(now)
    }

    /// Returns whether the stream is quick. Call it before each poll, with the position of the feed.
    pub(super) fn is_quick(&mut self, position: u64, now: Duration) -> bool {
        if let Some((before, polled)) = self.polled.replace((position, now)) {
            self.read_items.add(times(QUICK_ITEM, position.saturating_sub(before)), polled);
        }
        self.read_items.is_exceeded(now) || self.sent_bytes.is_exceeded(now)
    }

    /// Notes a poll that has found so many items and bytes. A full batch has `batch_bytes`.
    pub(super) fn note_polled(&mut self, now: Duration, items: usize, [bytes, batch_bytes]: [usize; 2]) {
        self.sent_items.add(times(SURGE_ITEM, items as u64), now);
        self.sent_bytes.add(times(QUICK_BATCH, (bytes / batch_bytes.max(1)) as u64), now);
    }
}

impl Rate {
    fn add(&mut self, work: Duration, now: Duration) {
        self.0 = (self.0.max(now) + work).min(now + *RATE_LEAD.end());
    }

    fn is_exceeded(self, now: Duration) -> bool {
        self.0 >= now + *RATE_LEAD.start()
    }
}

fn times(each: Duration, count: u64) -> Duration {
    each * u32::try_from(count).unwrap_or(u32::MAX)
}
