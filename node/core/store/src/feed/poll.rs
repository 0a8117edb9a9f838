//! A poll of a feed: walks over the stripes, and ends with a watermark when nothing is left.

use clock::Now;

use super::{
    Feed, FeedItem,
    walk::{Walk, Walked},
};
use crate::node::Store;

/// Whether more items are available at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Polled {
    /// There is more: call again.
    More,
    /// The consumer has everything, up to the time in the watermark just emitted.
    Drained,
    /// The consumer already had everything: nothing was emitted, not even a watermark.
    Idle,
}

impl Feed {
    /// Emits the next items, from one stripe after the other, until `bytes_max` bytes were taken or everything is sent;
    /// then emits a watermark. Also stops after [so many looks](crate::limits::FEED_LOOKS_PER_POLL), and then reports that
    /// there is more even if nothing was emitted.
    ///
    /// `emit` returns the bytes that it took. It is called under the lock of one stripe, which is held for a bounded
    /// number of records and bytes. The total may exceed `bytes_max` by the limits of one hold for the tail and one for
    /// the scan, and by what it takes to complete a change of several slots (`spans`). [Sections](Self::set_sections) come on top.
    pub fn poll(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Polled {
        let polled = self.poll_news(store, now, bytes_max, &mut emit);
        if polled != Polled::Idle {
            return polled;
        }
        self.emit_watermarks(store, now, &mut emit);
        Polled::Drained
    }

    /// As [`poll`](Self::poll), but emits no watermark if nothing else was emitted. The log often holds only items that
    /// this consumer does not need, such as those that it stamped itself.
    pub fn poll_news(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Polled {
        let Walked { is_drained, has_emitted } = self.walk_whole(store, now, bytes_max, Walk::Settling, &mut emit);
        let is_watermark_due = self.is_watermark_due || has_emitted;
        self.is_watermark_due = is_watermark_due && !is_drained;
        match (is_drained, is_watermark_due) {
            (false, _) => {
                self.fall_behind(store, now, &mut emit);
                Polled::More
            }
            (true, true) => {
                self.emit_watermarks(store, now, &mut emit);
                Polled::Drained
            }
            (true, false) => Polled::Idle,
        }
    }

    /// As [`poll_news`](Self::poll_news), but repeats the last watermark after the items. A new one takes both ends a
    /// visit to every stripe, which costs as much as dozens of records. The next poll of another kind emits it.
    pub fn poll_records(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Polled {
        let Walked { is_drained, has_emitted } = self.walk_whole(store, now, bytes_max, Walk::Records, &mut emit);
        self.is_watermark_due |= has_emitted;
        if !is_drained {
            self.fall_behind(store, now, &mut emit);
            return Polled::More;
        }
        let origin = store.origin();
        // There is none to repeat at first, or after the slots that it is about have changed.
        let Some(time) = self.told.listed(origin).filter(|_| has_emitted) else {
            return self.poll_news(store, now, bytes_max, emit);
        };
        emit(&FeedItem::Watermark { origin, time });
        Polled::Drained
    }
}
