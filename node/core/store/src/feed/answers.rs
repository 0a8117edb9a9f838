//! Answers: the values that the consumer has asked for because it [lacks](crate::stripe::lacks) them.

use std::collections::BTreeSet;

use node_protocol::slot::{SLOTS, Slot};

use super::{Feed, FeedItem, context::Context, lane::Lane};
use crate::{
    limits::{FEED_BYTES_PER_HOLD, FEED_ITEMS_PER_HOLD, LACK_BYTES_MAX},
    memory::Entry,
    progress::SeenTable,
    stripe::{News, Stripe},
};

/// The keys of one stripe that were asked for and not sent yet.
#[derive(Debug, Default)]
pub(super) struct Asked {
    keys: BTreeSet<(Slot, Box<[u8]>)>,
    bytes: usize,
    /// The slot of the first keys, if it was scanned for them.
    scanned: Option<Slot>,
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
    /// It waits until everything else is sent: an answer must not bring a part of a later change. If the change
    /// is a third region's, a scan of the slot goes first.
    pub(super) fn answer(
        &mut self,
        stripe: &Stripe,
        context: &Context<'_>,
        seen: &SeenTable,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        let (mut looks, mut bytes, mut last) = (0, 0, None);
        while self.has_sent_all(stripe) && bytes < FEED_BYTES_PER_HOLD && looks < FEED_ITEMS_PER_HOLD {
            let Some(&(slot, ref key)) = self.asked.keys.first() else { break };
            let divides = |entry| context.wants(slot) && context.would_divide(stripe, slot, entry, seen);
            if self.asked.scanned != Some(slot) && record_of(stripe, slot, key).is_some_and(divides) {
                self.asked.scanned = Some(slot);
                self.queue(slot);
                break;
            }
            let Some((slot, key)) = self.asked.keys.pop_first() else { break };
            self.asked.bytes -= Asked::bytes_of(&key);
            self.asked.scanned.take_if(|scanned| self.asked.keys.first().is_none_or(|(next, _)| next != scanned));
            if let Some(entry) = record_of(stripe, slot, &key).filter(|_| context.wants(slot)) {
                if last.replace(slot) != last {
                    bytes += context.emit_seen(stripe, slot, emit);
                }
                bytes += context.emit_record(stripe, slot, entry, News::ALL, emit);
            }
            looks += 1;
        }
        looks
    }
}

fn record_of<'s>(stripe: &'s Stripe, slot: Slot, key: &[u8]) -> Option<Entry<'s>> {
    stripe.entries_at(stripe.address(slot, key)).find(|entry| entry.is_record_of(key) && !entry.is_partial())
}
