//! Feed items that own their bytes, as they are queued in a link.

use std::sync::Arc;

use clock::{Origin, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};
use node_store::{Change, Expiry, FeedItem, Fill, Flush, Forgotten, Part, Piece, Record, Seen, State};

/// A [`FeedItem`] that owns its bytes.
#[derive(Clone, Debug)]
pub(crate) enum Parcel {
    Record { slot: Slot, key: Vec<u8>, stamp: Stamp, state: OwnedState },
    Part { slot: Slot, key: Vec<u8>, life: Stamp, stamp: Stamp, change: Change },
    Piece { slot: Slot, key: Vec<u8>, stamp: Stamp, bytes: Vec<u8> },
    Fill { slot: Slot, key: Vec<u8>, value: Vec<u8>, rest: Fill<'static> },
    Bid { slot: Slot, key: Vec<u8>, stamp: Stamp },
    Lack { slot: Slot, key: Vec<u8>, stamp: Stamp },
    Prefixes { checksum: u64 },
    Owed { slots: Arc<SlotSet> },
    Flush { slots: SlotRange, flush: Flush },
    SlotBegin { slot: Slot, whole: bool },
    SlotSeen { slot: Slot, seen: Seen },
    SlotForgotten { slot: Slot, forgotten: Forgotten },
    SlotEnd { slot: Slot, floor: Option<Stamp>, seen: Seen },
    Speaks { origin: Origin, epoch: u64, slots: Arc<SlotSet> },
    Watermark { origin: Origin, time: Time },
}

/// A [`State`] that owns its bytes.
#[derive(Clone, Debug)]
pub(crate) enum OwnedState {
    Value(Vec<u8>, Option<Expiry>),
    Tombstone,
    Evicted,
}

impl Parcel {
    /// Copies an item.
    pub(crate) fn of(item: &FeedItem<'_>) -> Self {
        match item {
            FeedItem::Record { slot, record } => Self::Record {
                slot: *slot,
                key: record.key.to_vec(),
                stamp: record.stamp,
                state: match record.state {
                    State::Value { bytes, expiry } => OwnedState::Value(bytes.to_vec(), expiry),
                    State::Tombstone => OwnedState::Tombstone,
                    State::Evicted => OwnedState::Evicted,
                },
            },
            FeedItem::Part { slot, part: Part { key, life, stamp, change } } => {
                Self::Part { slot: *slot, key: key.to_vec(), life: *life, stamp: *stamp, change: *change }
            }
            FeedItem::Piece { slot, piece: Piece { key, stamp, bytes } } => {
                Self::Piece { slot: *slot, key: key.to_vec(), stamp: *stamp, bytes: bytes.to_vec() }
            }
            FeedItem::Fill { slot, fill } => Self::Fill {
                slot: *slot,
                key: fill.key.to_vec(),
                value: fill.value.to_vec(),
                rest: Fill { key: &[], value: &[], ..*fill },
            },
            FeedItem::Bid { slot, key, stamp } => Self::Bid { slot: *slot, key: key.to_vec(), stamp: *stamp },
            FeedItem::Lack { slot, key, stamp } => Self::Lack { slot: *slot, key: key.to_vec(), stamp: *stamp },
            FeedItem::Owed { slots } => Self::Owed { slots: slots.clone() },
            FeedItem::Prefixes { checksum } => Self::Prefixes { checksum: *checksum },
            FeedItem::Flush { slots, flush } => Self::Flush { slots: slots.clone(), flush: *flush },
            FeedItem::SlotBegin { slot, whole } => Self::SlotBegin { slot: *slot, whole: *whole },
            FeedItem::SlotSeen { slot, seen } => Self::SlotSeen { slot: *slot, seen: seen.clone() },
            FeedItem::SlotForgotten { slot, forgotten } => {
                Self::SlotForgotten { slot: *slot, forgotten: forgotten.clone() }
            }
            FeedItem::SlotEnd { slot, floor, seen } => Self::SlotEnd { slot: *slot, floor: *floor, seen: seen.clone() },
            FeedItem::Speaks { origin, epoch, slots } => {
                Self::Speaks { origin: *origin, epoch: *epoch, slots: slots.clone() }
            }
            FeedItem::Watermark { origin, time } => Self::Watermark { origin: *origin, time: *time },
        }
    }

    /// Returns the item.
    pub(crate) fn item(&self) -> FeedItem<'_> {
        match self {
            Self::Record { slot, key, stamp, state } => {
                let state = match state {
                    OwnedState::Value(bytes, expiry) => State::Value { bytes, expiry: *expiry },
                    OwnedState::Tombstone => State::Tombstone,
                    OwnedState::Evicted => State::Evicted,
                };
                FeedItem::Record { slot: *slot, record: Record { key, stamp: *stamp, state } }
            }
            Self::Part { slot, key, life, stamp, change } => {
                FeedItem::Part { slot: *slot, part: Part { key, life: *life, stamp: *stamp, change: *change } }
            }
            Self::Piece { slot, key, stamp, bytes } => {
                FeedItem::Piece { slot: *slot, piece: Piece { key, stamp: *stamp, bytes } }
            }
            Self::Fill { slot, key, value, rest } => FeedItem::Fill { slot: *slot, fill: Fill { key, value, ..*rest } },
            Self::Bid { slot, key, stamp } => FeedItem::Bid { slot: *slot, key, stamp: *stamp },
            Self::Lack { slot, key, stamp } => FeedItem::Lack { slot: *slot, key, stamp: *stamp },
            Self::Owed { slots } => FeedItem::Owed { slots: slots.clone() },
            Self::Prefixes { checksum } => FeedItem::Prefixes { checksum: *checksum },
            Self::Flush { slots, flush } => FeedItem::Flush { slots: slots.clone(), flush: *flush },
            Self::SlotBegin { slot, whole } => FeedItem::SlotBegin { slot: *slot, whole: *whole },
            Self::SlotSeen { slot, seen } => FeedItem::SlotSeen { slot: *slot, seen: seen.clone() },
            Self::SlotForgotten { slot, forgotten } => {
                FeedItem::SlotForgotten { slot: *slot, forgotten: forgotten.clone() }
            }
            Self::SlotEnd { slot, floor, seen } => FeedItem::SlotEnd { slot: *slot, floor: *floor, seen: seen.clone() },
            Self::Speaks { origin, epoch, slots } => {
                FeedItem::Speaks { origin: *origin, epoch: *epoch, slots: slots.clone() }
            }
            Self::Watermark { origin, time } => FeedItem::Watermark { origin: *origin, time: *time },
        }
    }

    /// Returns the approximate size in a batch, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Record { key, state: OwnedState::Value(value, _), .. }
            | Self::Piece { key, bytes: value, .. }
            | Self::Fill { key, value, .. } => 20 + key.len() + value.len(),
            Self::Record { key, .. } | Self::Part { key, .. } | Self::Bid { key, .. } | Self::Lack { key, .. } => {
                20 + key.len()
            }
            Self::Flush { .. } | Self::Prefixes { .. } | Self::SlotSeen { .. } | Self::SlotForgotten { .. } => 14,
            Self::SlotBegin { .. }
            | Self::SlotEnd { .. }
            | Self::Speaks { .. }
            | Self::Owed { .. }
            | Self::Watermark { .. } => 1,
        }
    }
}
