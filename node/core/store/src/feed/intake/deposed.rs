//! Undoes what a former home has written after a forced move.
//!
//! A home that is cut off goes on writing, with later stamps than its successor. The successor applies none of that. It
//! writes what it holds of the key once more, as a replacement above those stamps. So the former home, and any region
//! that has heard it, end with the successor's state by the ordinary merge.

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use crate::{
    feed::FeedItem,
    keyspace::Key,
    memory::{Entry, HeapFull},
    stripe::{EditError, Stripe},
};

/// Replaces the key of an item that has a new write of a deposed region. Returns whether it has.
#[cold]
pub(super) fn undo(
    stripe: &mut Stripe,
    slot: Slot,
    key: &[u8],
    item: &FeedItem<'_>,
    now: Time,
) -> Result<bool, HeapFull> {
    let at = stripe.address(slot, key);
    let ended = stripe.find(at, key).map_or(Stamp::ZERO, |handle| {
        let held = Entry::at(&stripe.heap, handle);
        stripe.stored(held).map_or_else(|| held.stamp(), |stored| stored.head().cleared)
    });
    let deposed = stripe.prefixes.rule(key).deposed.as_deref().unwrap_or_default();
    let is_deposed =
        |write: &Stamp| deposed.iter().any(|(by, since)| *by == write.origin.region() && write.time > *since);
    let undone = writes(item)
        .into_iter()
        .filter(is_deposed)
        .filter(|write| *write > ended && stripe.knowledge.is_news(slot, *write));
    let Some(latest) = undone.max() else { return Ok(false) };
    stripe.knowledge.hlc.observe(latest.time);
    let mut key = Key::new(stripe, at, key, now);
    match key.copy().map(|copied| key.unannounced(|key| key.put(&copied))) {
        None => key.delete().map(|_| true),
        Some(Err(EditError::HeapFull)) => Err(HeapFull),
        Some(put) => Ok(put.is_ok()),
    }
}

fn writes(item: &FeedItem<'_>) -> Vec<Stamp> {
    match item {
        FeedItem::Record { record, .. } => vec![record.stamp],
        FeedItem::Part { part, .. } => vec![part.stamp],
        FeedItem::Piece { piece, .. } => piece.content().map_or_else(Vec::new, |content| {
            content.head.latest.iter().chain([content.head.cleared, content.head.expiry_stamp]).collect()
        }),
        _ => Vec::new(),
    }
}
