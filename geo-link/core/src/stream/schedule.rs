//! When a sender polls its feed for the next batch.
//!
//! The first write after a pause is sent at once; writes that follow within `batch_delay` are sent together. So a
//! single write does not wait, and under load there is one batch per `batch_delay`, or more if batches fill sooner.
//! Clients that wait for their writes follow the same rule on their own: the first after a pause gets a batch at once.
//!
//! Without writes, a batch with only the feed's watermark is sent each `heartbeat`: without it, the peer could not tell
//! an idle link from a broken one. Records from other regions usually contain nothing for the peer, so they cause no
//! batch before the next heartbeat.
//!
//! A stream is *busy* while batches with many records follow closely. Records then do not postpone the heartbeat, and
//! it is due every [`WATERMARKS_INTERVAL`]. So the batches in between need no new watermark. With a
//! `watermark_delay`, neither do the batches of other streams that follow a new watermark within that time. If no later
//! batch brings one, a heartbeat does, at the same interval.
//!
//! A batch costs every process on its way a wake-up. So while workers have to wait for a processor, busy streams
//! [stretch](next_stretch) their `batch_delay`. That does not delay `WAIT`, or writes to a home.
//!
//! Heartbeats take most of the processor time of an idle node. So a stream is *idle* when the store has not changed for
//! [`IDLE_AFTER`], and then uses `idle_heartbeat`. A record from another region ends that, too: the frontier, and
//! clients that wait for regions, depend on the heartbeats of regions that do not write themselves.

use std::time::Duration;

use clock::Now;
use node_store::Polled;

use crate::{
    limits::{
        BATCH_STRETCH_MAX, BUSY_DELAYS, BUSY_RECORDS, IDLE_AFTER, SCARCE_WAIT_SHARE, STRETCHED_DELAY_MAX,
        WATERMARKS_INTERVAL,
    },
    stream::SenderOptions,
};

/// Returns the next factor for `batch_delay`, after a worker has `waited` for a processor for a part of the time that has
/// `elapsed`. It falls slowly, since the stretch itself ends the waiting.
pub fn next_stretch(stretch: u32, waited: Duration, elapsed: Duration) -> u32 {
    let scarce = elapsed / SCARCE_WAIT_SHARE;
    let next = if waited > scarce { 2 * stretch } else { stretch.saturating_sub(u32::from(waited <= scarce / 4)) };
    next.clamp(1, BATCH_STRETCH_MAX)
}

/// The schedule of one feed; see the module documentation. All times are monotonic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    heartbeat: Duration,
    idle_heartbeat: Duration,
    batch_delay: Duration,
    /// The same while the stream is busy.
    stretched_delay: Duration,
    watermark_delay: Duration,
    /// When changes were last sent with a new watermark.
    vouched: Option<Duration>,
    /// When the feed is due to be polled.
    due: Duration,
    /// When a client last began to wait.
    awaited: Option<Duration>,
    /// When the feed was last polled.
    polled: Option<Duration>,
    /// When a batch is due even if it contains nothing new.
    heartbeat_due: Duration,
    /// The log has items that were not fetched yet.
    has_news: bool,
    is_busy: bool,
    /// When the store was last found changed.
    changed: Duration,
}

impl Schedule {
    /// Creates the schedule of a new feed, whose first batch is due at `start`.
    pub(crate) const fn new(options: &SenderOptions, start: Duration) -> Self {
        Self {
            heartbeat: options.heartbeat,
            idle_heartbeat: options.idle_heartbeat,
            batch_delay: options.batch_delay,
            stretched_delay: options.batch_delay,
            watermark_delay: options.watermark_delay,
            vouched: None,
            awaited: None,
            due: start,
            polled: None,
            heartbeat_due: start,
            has_news: true,
            is_busy: false,
            changed: start,
        }
    }

    /// Returns when the feed is due to be polled.
    pub(crate) const fn due(&self) -> Duration {
        self.due
    }

    /// Returns whether a batch is due even if it contains nothing new.
    pub(crate) fn is_heartbeat_due(&self, now: Now) -> bool {
        now.monotonic >= self.heartbeat_due
    }

    /// Returns whether the log is known to have items that were not fetched yet.
    pub(crate) const fn has_news(&self) -> bool {
        self.has_news
    }

    /// Returns whether more records are so likely before the next batch that waiting for them costs a needless wake-up.
    pub(crate) const fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Returns whether the next batch may repeat the last watermark.
    pub(crate) fn is_between_watermarks(&self, now: Now) -> bool {
        let is_recent = self.vouched.is_some_and(|vouched| now.monotonic < vouched + self.watermark_delay);
        (self.is_busy || is_recent) && !self.is_heartbeat_due(now)
    }

    /// Returns whether heartbeats are slowed down, so that every change of the store is news.
    pub(crate) fn is_idle(&self) -> bool {
        self.idle_heartbeat > self.heartbeat && self.polled.is_some_and(|polled| polled >= self.changed + IDLE_AFTER)
    }

    /// Notes that the store has changed since the feed was last polled. Call it before
    /// [`note_polled`](Self::note_polled).
    pub(crate) fn note_change(&mut self, now: Now) {
        if self.is_idle() {
            self.heartbeat_due = self.heartbeat_due.min(now.next_tick(self.heartbeat));
        }
        self.changed = now.monotonic;
    }

    /// Sets the factor for `batch_delay` while the stream is busy.
    pub(crate) fn stretch(&mut self, factor: u32) {
        self.stretched_delay = (self.batch_delay * factor).min(STRETCHED_DELAY_MAX).max(self.batch_delay);
    }

    /// Handles news in the log.
    pub(crate) fn handle_news(&mut self, now: Now) {
        self.poll_after(if self.is_busy { self.stretched_delay } else { self.batch_delay }, now);
    }

    fn poll_after(&mut self, delay: Duration, now: Now) {
        let earliest = self.polled.map_or(Duration::ZERO, |polled| polled + delay);
        self.has_news = true;
        self.due = self.due.min(now.monotonic.max(earliest));
    }

    /// Handles a client that waits for the writes so far.
    pub(crate) fn handle_awaited(&mut self, now: Now) {
        self.poll_after(self.batch_delay, now);
        if self.awaited.replace(now.monotonic).is_none_or(|before| before + self.batch_delay < now.monotonic) {
            self.due = self.due.min(now.monotonic);
        }
    }

    /// Makes the next batch due at once, even if it contains nothing new.
    pub(crate) fn hurry(&mut self, now: Now) {
        self.has_news = true;
        self.due = self.due.min(now.monotonic);
        self.heartbeat_due = self.due;
    }

    /// Notes that polling the feed gave this many records, and this result.
    pub(crate) fn note_polled(&mut self, now: Now, polled: Polled, records: usize) {
        let before = self.polled.replace(now.monotonic);
        let is_soon = before.is_some_and(|before| now.monotonic < before + self.stretched_delay * BUSY_DELAYS);
        let was_between = self.is_between_watermarks(now);
        self.is_busy = is_soon && records >= BUSY_RECORDS;
        self.has_news = polled == Polled::More;
        if polled == Polled::Drained && !was_between {
            self.vouched = (self.changed == now.monotonic && !self.watermark_delay.is_zero()).then_some(now.monotonic);
            let heartbeat = self.current_heartbeat();
            // Heartbeats of all streams fall on the same ticks, so that they share a wake-up.
            self.heartbeat_due = if records == 0 { now.next_tick(heartbeat) } else { now.monotonic + heartbeat };
        } else if let Some(vouched) = self.vouched {
            self.heartbeat_due = self.heartbeat_due.min(vouched + WATERMARKS_INTERVAL);
        }
        self.due = if self.has_news { now.monotonic } else { self.heartbeat_due };
    }

    fn current_heartbeat(&self) -> Duration {
        if self.is_busy {
            self.heartbeat.min(WATERMARKS_INTERVAL)
        } else if self.is_idle() {
            self.idle_heartbeat
        } else {
            self.heartbeat
        }
    }
}
