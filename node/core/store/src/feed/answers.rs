//! Answers: the values that the consumer has asked for because it [lacks](crate::stripe::lacks) them.

use std::{collections::BTreeSet, iter::successors};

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
    /// Keys that the next scan of their slot sends instead.
    scanned: Option<(Slot, BTreeSet<Box<[u8]>>)>,
}

impl Asked {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns whether a scan has to send all of an entry.
    #[inline]
    pub(super) fn is_left_to_scan(&self, entry: Entry<'_>) -> bool {
        self.scanned.as_ref().is_some_and(|(_, keys)| keys.contains(entry.key()) && is_answer(entry))
    }

    pub(super) fn end_scan(&mut self, slot: Slot) {
        self.scanned.take_if(|(scanned, _)| *scanned == slot);
    }

    /// Removes the first key, if it is in this slot.
    fn take_in(&mut self, slot: Slot) -> Option<Box<[u8]>> {
        self.keys.first().filter(|(first, _)| *first == slot)?;
        let (_, key) = self.keys.pop_first()?;
        self.bytes -= Self::bytes_of(&key);
        Some(key)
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
    /// is a third region's, a scan of the slot carries the answers.
    pub(super) fn answer(
        &mut self,
        stripe: &Stripe,
        context: &Context<'_>,
        seen: &SeenTable,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        let (mut looks, mut bytes, mut last) = (0, 0, None);
        while self.has_sent_all(stripe) && bytes < FEED_BYTES_PER_HOLD && looks < FEED_ITEMS_PER_HOLD {
            let Some(&(slot, _)) = self.asked.keys.first() else { break };
            let Some(key) = self.asked.take_in(slot) else { break };
            looks += 1;
            let held = stripe.entries_at(stripe.address(slot, &key)).find(|it| it.key() == &*key && is_answer(*it));
            let Some(entry) = held.filter(|_| context.wants(slot)) else { continue };
            if context.would_divide(stripe, slot, entry, seen) {
                let keys = successors(Some(key), |_| self.asked.take_in(slot)).collect();
                self.asked.scanned = Some((slot, keys));
                self.queue(slot);
                break;
            }
            if last.replace(slot) != last {
                bytes += context.emit_seen(stripe, slot, emit);
            }
            bytes += context.emit_record(stripe, slot, entry, News::ALL, emit);
        }
        looks
    }
}

fn is_answer(entry: Entry<'_>) -> bool {
    !entry.is_fill() && !entry.is_partial()
}
