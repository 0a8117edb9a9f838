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
    records::Kind,
    stripe::{EditError, Stripe},
};

/// Replaces the key of an item that has a new write of a deposed region. Returns whether the item is dealt with.
#[cold]
pub(super) fn undo(
    stripe: &mut Stripe,
    slot: Slot,
    key: &[u8],
    item: &FeedItem<'_>,
    now: Time,
) -> Result<bool, HeapFull> {
    let at = stripe.address(slot, key);
    let held = stripe.find(at, key).map(|handle| Entry::at(&stripe.heap, handle));
    let head = held.and_then(|held| stripe.stored(held)).map(|stored| stored.head());
    if let (FeedItem::Record { record, .. }, Some(head)) = (item, &head)
        && !head.is_partial()
        && head.latest.covers(record.stamp)
        && stripe.knowledge.has_seen(slot, record.stamp)
        && record.state.kind() == Kind::Value
    {
        // A write stays: this region sets a string and increments it, and the former home gives the string an expiry.
        // The string comes back with that expiry, but with its own stamp.
        return Ok(true);
    }
    let ended = head.map(|head| head.cleared).or(held.map(Entry::stamp)).unwrap_or(Stamp::ZERO);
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
