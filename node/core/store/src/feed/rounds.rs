//! Rounds: the watermarks of a link that is too slow for its writes.
//!
//! Such a feed conflates. It sends each busy slot again and again, and there is no moment at which it has sent
//! everything. The consumer is only a few seconds behind. Without watermarks it could not know that: its lag would grow
//! without end, it would never become complete, and no region could forget a tombstone.
//!
//! So each lane notes the time, reads the log up to where it ended then, and waits for the slots that need a scan at
//! that point. After that, it has sent everything up to the noted time, whatever has been written since.

use std::collections::VecDeque;

use clock::{Now, Stamp, Time};
use node_protocol::slot::Slot;

use super::{Feed, FeedItem, lane::Lane};
use crate::{limits::ROUNDS_EVERY, memory::LogPosition, node::Store, progress::SeenTable, stripe::Stripe};

/// What a lane has to send for its next watermark.
#[derive(Debug)]
pub(super) struct Round {
    watermark: Stamp,
    /// The end of the log at that time.
    end: LogPosition,
    /// The slots that were not sent when the tail had reached that end.
    slots: Option<VecDeque<Slot>>,
}

impl Lane {
    /// Begins a round, or ends it if everything in it is sent.
    pub(super) fn continue_round(&mut self, stripe: &mut Stripe, seen: &SeenTable, now: Time) {
        let mut round = self.round.take().unwrap_or_else(|| {
            let watermark = Stamp { time: stripe.watermark(now), origin: stripe.origin() };
            Round { watermark, end: stripe.log.end(), slots: None }
        });
        if self.position >= round.end {
            let Stamp { time, origin } = round.watermark;
            let slots = round.slots.get_or_insert_with(|| self.unscanned().collect());
            while slots.pop_front_if(|slot| !self.is_unscanned(*slot) || seen.at(*slot, origin) >= time).is_some() {}
            if slots.is_empty() {
                self.watermark = Some(round.watermark);
                return;
            }
        }
        self.round = Some(round);
    }
}

impl Feed {
    /// Returns whether the feed is a link that has had something left to send for a while.
    pub(super) fn needs_rounds(&self, now: Now) -> bool {
        self.behind_since.is_some_and(|since| now.monotonic >= since + ROUNDS_EVERY)
    }

    /// Ends a poll that has left something to send. Emits a watermark if all lanes have come further.
    pub(super) fn fall_behind(&mut self, store: &Store, now: Now, emit: &mut impl FnMut(&FeedItem<'_>) -> usize) {
        let own = store.origin();
        if self.consumer.region() != own.region() {
            self.behind_since.get_or_insert(now.monotonic);
        }
        if !self.needs_rounds(now) {
            return;
        }
        if self.ended_as_of != Some(store.matrix().changes()) {
            return self.queue_orphans(store);
        }
        if let Some(least) =
            self.least_watermark(store, now).filter(|it| it.origin == own && it.time > self.told.at(own))
        {
            self.tell(least, emit);
            self.behind_since = Some(now.monotonic);
        }
    }
}
