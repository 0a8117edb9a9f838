//! Feed items as they are queued in a link.

use node_store::{FeedItem, OwnedItem};

/// A [`FeedItem`] that owns its bytes.
#[derive(Clone, Debug)]
pub(crate) struct Parcel(OwnedItem);

impl Parcel {
    /// Copies an item.
    pub(crate) fn of(item: &FeedItem<'_>) -> Self {
        Self(OwnedItem::of(item))
    }

    /// Returns the item.
    pub(crate) fn item(&self) -> FeedItem<'_> {
        self.0.item()
    }

    /// Returns the approximate size in a batch, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self.item() {
            FeedItem::Flush { .. }
            | FeedItem::Prefixes { .. }
            | FeedItem::SlotSeen { .. }
            | FeedItem::SlotForgotten { .. } => 14,
            FeedItem::SlotBegin { .. }
            | FeedItem::SlotEnd { .. }
            | FeedItem::Speaks { .. }
            | FeedItem::Owed { .. }
            | FeedItem::Watermark { .. } => 1,
            _ => 20 + self.0.bytes(),
        }
    }
}
