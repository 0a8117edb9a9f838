//! Items of a feed that own their bytes, so that they can wait.

use super::FeedItem;
use crate::{
    collection::Piece,
    records::{Fill, Part, Record, State},
};

/// A [`FeedItem`] that owns its bytes.
#[derive(Clone, Debug)]
pub struct OwnedItem {
    /// The item, without its bytes.
    rest: FeedItem<'static>,
    key: Box<[u8]>,
    value: Box<[u8]>,
}

impl OwnedItem {
    /// Copies an item.
    pub fn of(item: &FeedItem<'_>) -> Self {
        let (key, value): (&[u8], &[u8]) = match *item {
            FeedItem::Record { record: Record { key, state: State::Value { bytes, .. }, .. }, .. }
            | FeedItem::Piece { piece: Piece { key, bytes, .. }, .. }
            | FeedItem::Fill { fill: Fill { key, value: bytes, .. }, .. } => (key, bytes),
            FeedItem::Bid { key, .. } | FeedItem::Lack { key, .. } => (key, &[]),
            FeedItem::SlotTraces { bytes, .. } => (&[], bytes),
            _ => (item.key().unwrap_or_default(), &[]),
        };
        Self { rest: with_bytes(item, &[], &[]), key: key.into(), value: value.into() }
    }

    /// Returns the item.
    pub fn item(&self) -> FeedItem<'_> {
        with_bytes(&self.rest, &self.key, &self.value)
    }

    /// Returns the length of the key and the value.
    pub const fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }
}

/// Returns an item with another key and value, as far as it has any.
fn with_bytes<'a>(item: &FeedItem<'_>, key: &'a [u8], bytes: &'a [u8]) -> FeedItem<'a> {
    match item.clone() {
        FeedItem::Record { slot, record: Record { stamp, state, .. } } => {
            let state = match state {
                State::Value { expiry, .. } => State::Value { bytes, expiry },
                State::Tombstone => State::Tombstone,
                State::Evicted => State::Evicted,
            };
            FeedItem::Record { slot, record: Record { key, stamp, state } }
        }
        FeedItem::Part { slot, part: Part { life, stamp, change, .. } } => {
            FeedItem::Part { slot, part: Part { key, life, stamp, change } }
        }
        FeedItem::Piece { slot, piece } => FeedItem::Piece { slot, piece: Piece { key, stamp: piece.stamp, bytes } },
        FeedItem::Fill { slot, fill: Fill { stamp, expiry, terms, .. } } => {
            FeedItem::Fill { slot, fill: Fill { key, stamp, value: bytes, expiry, terms } }
        }
        FeedItem::Bid { slot, stamp, .. } => FeedItem::Bid { slot, key, stamp },
        FeedItem::Lack { slot, stamp, .. } => FeedItem::Lack { slot, key, stamp },
        FeedItem::Eviction { slot, stamp, .. } => FeedItem::Eviction { slot, key, stamp },
        FeedItem::SlotTraces { slot, .. } => FeedItem::SlotTraces { slot, bytes },
        FeedItem::Prefixes { checksum } => FeedItem::Prefixes { checksum },
        FeedItem::Owed { slots } => FeedItem::Owed { slots },
        FeedItem::Flush { slots, flush } => FeedItem::Flush { slots, flush },
        FeedItem::SlotBegin { slot, whole } => FeedItem::SlotBegin { slot, whole },
        FeedItem::SlotSeen { slot, seen } => FeedItem::SlotSeen { slot, seen },
        FeedItem::SlotForgotten { slot, forgotten } => FeedItem::SlotForgotten { slot, forgotten },
        FeedItem::SlotEnd { slot, floor, seen } => FeedItem::SlotEnd { slot, floor, seen },
        FeedItem::Speaks { origin, epoch, slots } => FeedItem::Speaks { origin, epoch, slots },
        FeedItem::Watermark { origin, time } => FeedItem::Watermark { origin, time },
    }
}
