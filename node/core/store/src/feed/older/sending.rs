//! What a consumer of an older version gets. Items that it does not know are dropped here, and pieces are rewritten.
//!
//! A replacement that needs the entry is made where that entry is sent: a whole value for a part or for patches.

use crate::{collection::Piece, feed::FeedItem};

/// The items that a consumer understands. Each vocabulary includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Vocabulary {
    /// Records, and flushes of all databases. After each change within a life, the consumer gets the whole life with
    /// the stamp of that change.
    Records,
    /// Also parts, fills, bids and the checksum of prefixes.
    Parts,
    /// Also collections, flushes of one database, and what the sender has seen or forgotten in a slot.
    Collections,
    /// Also traces, evictions, and remainders of collections.
    All,
}

impl Vocabulary {
    /// Emits what a consumer with an older vocabulary understands of an item. Returns the bytes that it took.
    pub(crate) fn translate(self, item: &FeedItem<'_>, emit: &mut dyn FnMut(&FeedItem<'_>) -> usize) -> usize {
        match *item {
            _ if self < Self::first_with(item) => 0,
            FeedItem::Piece { slot, piece } => {
                // A piece that cannot be read is left to the consumer's check.
                let bytes = piece.for_older();
                emit(&FeedItem::Piece {
                    slot,
                    piece: Piece { bytes: bytes.as_deref().unwrap_or(piece.bytes), ..piece },
                })
            }
            _ => emit(item),
        }
    }

    const fn first_with(item: &FeedItem<'_>) -> Self {
        match item {
            FeedItem::Record { .. }
            | FeedItem::Flush { .. }
            | FeedItem::SlotBegin { .. }
            | FeedItem::SlotEnd { .. }
            | FeedItem::Speaks { .. }
            | FeedItem::Watermark { .. } => Self::Records,
            FeedItem::Part { .. } | FeedItem::Fill { .. } | FeedItem::Bid { .. } | FeedItem::Prefixes { .. } => {
                Self::Parts
            }
            FeedItem::Piece { .. }
            | FeedItem::Lack { .. }
            | FeedItem::Owed { .. }
            | FeedItem::SlotSeen { .. }
            | FeedItem::SlotForgotten { .. } => Self::Collections,
            FeedItem::SlotTraces { .. } | FeedItem::Eviction { .. } => Self::All,
        }
    }
}
