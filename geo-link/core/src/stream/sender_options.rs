//! The options of a [`Sender`](super::Sender).

use std::{ops::RangeInclusive, time::Duration};

use clock::{Origin, Time};
use node_store::{Claim, FeedItem};

use crate::{
    limits::{FRAME_BYTES_MAX, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN, SECTIONS_ITEMS_MIN},
    stream::overtaking::payload_bytes,
};

/// How a link sends.
#[derive(Clone, Debug)]
pub struct SenderOptions {
    /// The name of the region that sends.
    pub name: String,
    /// The origin of its writes.
    pub origin: Origin,
    /// All stamps of that origin are later than this time.
    pub birth: Time,
    /// The slots that the next greeting claims.
    pub claim: Claim,
    /// The number of the last connection before the first one of this sender. A sender that continues for another one
    /// of the same origin starts after that sender's number.
    pub epoch: u64,
    /// How often the link sends a heartbeat when there are no writes.
    pub heartbeat: Duration,
    /// The same after the store has not changed for some seconds. It has no effect unless it is longer.
    pub idle_heartbeat: Duration,
    /// How many bytes may be in flight until the peer has applied them.
    pub window_bytes: usize,
    /// The approximate size of a batch in bytes, before compression.
    pub batch_bytes: usize,
    /// The least time between two batches that are not full.
    pub batch_delay: Duration,
    /// How long after a batch with changes and a new watermark the next ones may repeat that watermark, even if the
    /// stream is not busy.
    pub watermark_delay: Duration,
    /// The first pause before dialling again; it doubles with each failed attempt.
    pub reconnect_min: Duration,
    /// The longest pause before dialling again.
    pub reconnect_max: Duration,
    /// How long the peer may be silent before the connection is closed.
    pub timeout: Duration,
    /// The longest frame that is accepted, in bytes.
    pub frame_bytes_max: usize,
    /// The versions of the protocol that may be used.
    pub versions: RangeInclusive<u16>,
    /// Whether batches are compressed.
    pub compresses: bool,
    /// The size of a value from which records of other slots overtake it, in bytes. `None` keeps the order of the feed.
    pub large_item_bytes: Option<usize>,
    /// The number of unread items from which several threads fill a batch of a quick stream. With zero, they fill every
    /// batch of any stream.
    pub sections_from: u64,
}

impl SenderOptions {
    /// Returns the defaults for the region called `name`, whose current incarnation is `origin`, born at `birth`.
    pub fn new(name: &str, origin: Origin, birth: Time) -> Self {
        Self {
            name: name.to_owned(),
            origin,
            birth,
            claim: Claim::all(),
            epoch: 0,
            heartbeat: Duration::from_millis(50),
            idle_heartbeat: Duration::ZERO,
            window_bytes: 32 * 1024 * 1024,
            batch_bytes: 64 * 1024,
            batch_delay: Duration::from_millis(1),
            watermark_delay: Duration::ZERO,
            reconnect_min: Duration::from_millis(50),
            reconnect_max: Duration::from_secs(5),
            timeout: Duration::from_secs(5),
            frame_bytes_max: FRAME_BYTES_MAX,
            versions: PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION,
            compresses: true,
            large_item_bytes: None,
            sections_from: SECTIONS_ITEMS_MIN,
        }
    }

    /// Returns whether an item is a record that the sender has stamped.
    pub(super) fn is_own(&self, item: &FeedItem<'_>) -> bool {
        item.stamp().is_some_and(|stamp| stamp.origin == self.origin)
    }

    /// Returns whether other records may overtake an item.
    pub(super) fn is_large(&self, item: &FeedItem<'_>) -> bool {
        self.large_item_bytes.is_some_and(|large| payload_bytes(item) >= large)
    }
}
