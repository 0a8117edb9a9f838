//! Answers: the values that the consumer has asked for because it [lacks](crate::stripe::lacks) them.

use std::collections::BTreeSet;

use clock::Stamp;
use node_protocol::slot::{SLOTS, Slot};

use super::{Feed, FeedItem, context::Context, lane::Lane};
use crate::{
    collection::Shape,
    limits::{FEED_BYTES_PER_HOLD, FEED_ITEMS_PER_HOLD, LACK_BYTES_MAX, SCAN_ENTRIES_PER_HOLD},
    memory::Entry,
    records::Kind,
    stripe::{News, Stripe},
};

/// The keys of one stripe that were asked for and not sent yet.
#[derive(Debug, Default)]
pub(super) struct Asked {
    keys: BTreeSet<(Slot, Box<[u8]>)>,
    bytes: usize,
}

impl Asked {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    const fn bytes_of(key: &[u8]) -> usize {
        key.len() + 2 * size_of::<(Slot, Box<[u8]>)>()
    }
}

impl Feed {
    /// Sends the records of these keys as well, whatever the consumer has seen.
    pub fn send_again(&mut self, keys: impl IntoIterator<Item = Box<[u8]>>) {
        let lanes = self.lanes.len();
        for key in keys {
            let (slot, bytes) = (Slot::of(&key), Asked::bytes_of(&key));
            let asked = &mut self.lanes[usize::from(slot.number()) * lanes / usize::from(SLOTS)].asked;
            if asked.bytes < LACK_BYTES_MAX / lanes && asked.keys.insert((slot, key)) {
                asked.bytes += bytes;
            }
        }
    }
}

impl Lane {
    /// Sends records that were asked for. Returns the number of keys examined.
    ///
    /// It waits until everything else is sent: an answer must not bring a part of a later change.
    pub(super) fn answer(
        &mut self,
        stripe: &Stripe,
        context: &Context<'_>,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        let (mut looks, mut bytes, mut last, mut sent) = (0, 0, None, BTreeSet::new());
        while !self.asked.is_empty() && self.has_sent_all(stripe) && bytes < FEED_BYTES_PER_HOLD {
            let Some((slot, key)) = self.asked.keys.pop_first() else { break };
            self.asked.bytes -= Asked::bytes_of(&key);
            let is_held = |entry: &Entry<'_>| entry.is_record_of(&key) && !entry.is_partial();
            let held = stripe.entries_at(stripe.address(slot, &key)).find(is_held).filter(|_| context.wants(slot));
            // A string may have gone with an earlier answer. A collection has to follow this node's `seen`.
            if let Some(entry) = held.filter(|held| sent.insert(held.key()) || held.is_collection()) {
                // A write stays: after this node's `seen`, a remainder would cause doubt without its slot's traces.
                for counter in counters_beside(stripe, context, slot, entry).filter(|it| sent.insert(it.key())) {
                    bytes += context.emit_record(stripe, slot, counter, News::ALL, emit);
                    looks += 1;
                }
                if last.replace(slot) != last {
                    bytes += context.emit_seen(stripe, slot, emit);
                }
                bytes += context.emit_record(stripe, slot, entry, News::ALL, emit);
                for later in written_since(stripe, context, slot, entry).filter(|it| sent.insert(it.key())) {
                    bytes += context.emit_record(stripe, slot, later, News::ALL, emit);
                    looks += 1;
                }
            }
            looks += 1;
            if looks >= FEED_ITEMS_PER_HOLD {
                break;
            }
        }
        looks
    }
}

/// Returns the strings that have to go with an answer. A recent write of a third region may not have reached the
/// consumer, which must not get a part of its change.
fn written_since<'s>(
    stripe: &'s Stripe,
    context: &Context<'_>,
    slot: Slot,
    answer: Entry<'s>,
) -> impl Iterator<Item = Entry<'s>> + use<'s> {
    let stamp = answer.stamp();
    let may_be_ahead = !context.carries(stamp.origin, Some(slot)) && stamp.time > stripe.settings.frontier();
    others_in(stripe, slot, answer, may_be_ahead).filter(move |entry| !entry.is_collection() && entry.stamp() >= stamp)
}

/// Returns the counters that have to go with one that a third region has just incremented: all others of that kind. A
/// head names only the latest write of each origin, so it does not show which increments belong to one change.
///
/// A scan would bring every type, but may send the whole slot for each answer.
fn counters_beside<'s>(
    stripe: &'s Stripe,
    context: &Context<'_>,
    slot: Slot,
    answer: Entry<'s>,
) -> impl Iterator<Item = Entry<'s>> {
    let is_ahead = move |Stamp { time, origin }| {
        let is_third = origin.region() != context.consumer.region() && !context.carries(origin, Some(slot));
        is_third && time > stripe.settings.frontier()
    };
    let is_recent = move |entry: &Entry<'s>| {
        let counter = stripe.stored(*entry).filter(|it| it.shape() == Shape::Counter && entry.kind() == Kind::Value);
        counter.is_some_and(|counter| counter.head().latest.iter().any(is_ahead))
    };
    others_in(stripe, slot, answer, is_recent(&answer)).filter(is_recent)
}

/// Returns the other records of an answer's slot, if they `are_needed`. A large slot is too costly to search each time.
fn others_in<'s>(
    stripe: &'s Stripe,
    slot: Slot,
    answer: Entry<'s>,
    are_needed: bool,
) -> impl Iterator<Item = Entry<'s>> {
    let table = stripe.table(slot);
    let handles = (are_needed && table.len() < SCAN_ENTRIES_PER_HOLD).then(|| table.handles()).into_iter().flatten();
    handles.map(|handle| Entry::at(&stripe.heap, handle)).filter(move |it| !it.is_fill() && it.key() != answer.key())
}
