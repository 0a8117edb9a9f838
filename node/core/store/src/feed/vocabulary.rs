//! The items of a feed.

use std::sync::Arc;

use clock::{Origin, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};

use crate::{
    collection::Piece,
    progress::{Forgotten, Seen},
    records::{Fill, Flush, Part, Record},
};

/// One item for a consumer. A link carries a sequence of these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedItem<'a> {
    /// The state of a key.
    Record {
        /// The key's slot.
        slot: Slot,
        /// The state and its stamp.
        record: Record<'a>,
    },
    /// A change within the life of a key.
    Part {
        /// The key's slot.
        slot: Slot,
        /// The change, its stamp and its life.
        part: Part<'a>,
    },
    /// A state of some members of a collection.
    Piece {
        /// The key's slot.
        slot: Slot,
        /// The members, and what is known beside them.
        piece: Piece<'a>,
    },
    /// A value that a reader has stored after a miss.
    Fill {
        /// The key's slot.
        slot: Slot,
        /// The value and its terms.
        fill: Fill<'a>,
    },
    /// The sender's region wants to fill a key for all regions.
    Bid {
        /// The key's slot.
        slot: Slot,
        /// The key.
        key: &'a [u8],
        /// The earliest bid wins.
        stamp: Stamp,
    },
    /// The sender holds nothing of a key, and asks other regions for it. Only sent within a region.
    Lack {
        /// The key's slot.
        slot: Slot,
        /// The key.
        key: &'a [u8],
        /// The write that is wanted.
        stamp: Stamp,
    },
    /// The sender has evicted a key, and holds no value of it. Only sent within a region.
    Eviction {
        /// The key's slot.
        slot: Slot,
        /// The key.
        key: &'a [u8],
        /// When it was evicted. This is no write.
        stamp: Stamp,
    },
    /// The sender has other rules for key prefixes from here on. Before the first such item it has none.
    Prefixes {
        /// The [checksum](crate::Prefixes::checksum) of the rules.
        checksum: u64,
    },
    /// The slots that are [owed](crate::Store::owed) at the sender from here on. Only sent within a region.
    Owed {
        /// The slots.
        slots: Arc<SlotSet>,
    },
    /// The latest flush of these slots, for one database or for all.
    Flush {
        /// Slots of one stripe.
        slots: SlotRange,
        /// The database and the stamp.
        flush: Flush,
    },
    /// A scan of a slot begins; it may have begun before.
    SlotBegin {
        /// The slot.
        slot: Slot,
        /// Whether the whole slot will be sent.
        whole: bool,
    },
    /// What the sender has seen of a slot. The records of the slot that follow are current as of that.
    SlotSeen {
        /// The slot.
        slot: Slot,
        /// What the sender has seen.
        seen: Seen,
    },
    /// What the sender has forgotten in a slot that it sends whole. The end of the scan follows. If that has to wait for
    /// large collections, this item also comes as soon as all keys were named.
    SlotForgotten {
        /// The slot.
        slot: Slot,
        /// Upper bounds of the forgotten records.
        forgotten: Forgotten,
    },
    /// The keys and members that the sender has forgotten early in a slot that it scans. It replaces earlier ones.
    SlotTraces {
        /// The slot.
        slot: Slot,
        /// The traces, as they are sent. [`are_traces`](crate::are_traces) checks them.
        bytes: &'a [u8],
    },
    /// A scan of a slot is complete.
    SlotEnd {
        /// The slot.
        slot: Slot,
        /// The slot's floor, if the whole slot was sent.
        floor: Option<Stamp>,
        /// What the consumer has seen of this slot after the scan.
        seen: Seen,
    },
    /// From here on, statements about `origin` concern these slots.
    Speaks {
        /// The origin.
        origin: Origin,
        /// For the sender's own origin: the epoch of the map by which it speaks for these slots.
        epoch: u64,
        /// The slots.
        slots: Arc<SlotSet>,
    },
    /// Everything that `origin` stamped at or before `time`, in every slot that it speaks for, has been sent, or a
    /// record that replaced it.
    Watermark {
        /// The origin.
        origin: Origin,
        /// The time up to which everything was sent.
        time: Time,
    },
}

impl<'a> FeedItem<'a> {
    /// Returns the stamp of a record, a part, a piece or a fill.
    pub const fn stamp(&self) -> Option<Stamp> {
        match self {
            Self::Record { record, .. } => Some(record.stamp),
            Self::Part { part, .. } => Some(part.stamp),
            Self::Piece { piece, .. } => Some(piece.stamp),
            Self::Fill { fill, .. } => Some(fill.stamp),
            _ => None,
        }
    }

    /// Returns the key of a record, a part, a piece, a fill or an eviction.
    pub const fn key(&self) -> Option<&'a [u8]> {
        match self {
            Self::Record { record, .. } => Some(record.key),
            Self::Part { part, .. } => Some(part.key),
            Self::Piece { piece, .. } => Some(piece.key),
            Self::Fill { fill, .. } => Some(fill.key),
            Self::Eviction { key, .. } => Some(key),
            _ => None,
        }
    }

    /// Returns the slot of an item that is about a single slot.
    pub const fn slot(&self) -> Option<Slot> {
        match self {
            Self::Record { slot, .. }
            | Self::Part { slot, .. }
            | Self::Piece { slot, .. }
            | Self::Fill { slot, .. }
            | Self::Bid { slot, .. }
            | Self::Lack { slot, .. }
            | Self::Eviction { slot, .. }
            | Self::SlotBegin { slot, .. }
            | Self::SlotSeen { slot, .. }
            | Self::SlotForgotten { slot, .. }
            | Self::SlotTraces { slot, .. }
            | Self::SlotEnd { slot, .. } => Some(*slot),
            Self::Flush { .. }
            | Self::Prefixes { .. }
            | Self::Owed { .. }
            | Self::Speaks { .. }
            | Self::Watermark { .. } => None,
        }
    }
}
