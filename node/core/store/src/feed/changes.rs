//! Groups the items of a feed into the changes that an intake applies at once.

use node_protocol::limits::PREFETCHED_KEYS;
use smallvec::SmallVec;

use super::FeedItem;
use crate::{
    collection::Piece,
    node::Store,
    records::{Address, Record},
};

/// Finds the changes in a feed, which have to be applied at once: consecutive items of one slot, which lead from one
/// state that the slot had to another, and consecutive items of one stripe with one stamp. Only a collection that
/// fills several pieces arrives in steps. A few changes are collected, so that their keys can be prefetched together.
#[derive(Debug, Default)]
pub struct Changes<'i> {
    items: SmallVec<FeedItem<'i>, PREFETCHED_KEYS>,
    keys: SmallVec<Address, PREFETCHED_KEYS>,
}

impl<'i> Changes<'i> {
    /// Adds an item. May first pass earlier changes to `apply`, one by one.
    ///
    /// # Errors
    /// That of `apply`.
    pub fn add<E>(
        &mut self,
        store: &Store,
        item: FeedItem<'i>,
        apply: impl FnMut(&[FeedItem<'i>]) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.items.len() >= PREFETCHED_KEYS && !self.items.last().is_some_and(|last| are_one(store, last, &item)) {
            self.end(store, apply)?;
        }
        if let FeedItem::Record { slot, record: Record { key, .. } }
        | FeedItem::Piece { slot, piece: Piece { key, .. } } = &item
            && self.keys.len() < PREFETCHED_KEYS
        {
            self.keys.push(store.address_in(*slot, key));
        }
        self.items.push(item);
        Ok(())
    }

    /// Passes the remaining changes to `apply`, one by one.
    ///
    /// # Errors
    /// That of `apply`.
    pub fn end<E>(&mut self, store: &Store, apply: impl FnMut(&[FeedItem<'i>]) -> Result<(), E>) -> Result<(), E> {
        if store.gains_by_prefetch(&self.keys) {
            store.prefetch(&self.keys);
        }
        self.items.chunk_by(|one, next| are_one(store, one, next)).flat_map(steps).try_for_each(apply)?;
        self.items.clear();
        self.keys.clear();
        Ok(())
    }
}

/// Divides a change after each piece that is continued.
fn steps<'c, 'i>(mut rest: &'c [FeedItem<'i>]) -> impl Iterator<Item = &'c [FeedItem<'i>]> {
    let is_continued = |items: &[FeedItem<'_>]| match items {
        [FeedItem::Piece { piece, .. }, FeedItem::Piece { piece: next, .. }, ..]
        | [FeedItem::Piece { piece, .. }, FeedItem::SlotSeen { .. }, FeedItem::Piece { piece: next, .. }, ..] => {
            piece.key == next.key && piece.is_full()
        }
        _ => false,
    };
    std::iter::from_fn(move || {
        let length = (1..=rest.len()).find(|end| *end == rest.len() || is_continued(&rest[end - 1..]))?;
        rest.split_off(..length)
    })
}

/// Returns whether two consecutive items belong to one change.
fn are_one(store: &Store, one: &FeedItem<'_>, next: &FeedItem<'_>) -> bool {
    let (Some(slot), Some(other)) = (one.slot(), next.slot()) else { return false };
    slot == other
        || one.stamp() == next.stamp() && one.stamp().is_some() && store.stripe_of(slot) == store.stripe_of(other)
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicBool, Ordering::Relaxed},
        thread,
        time::Duration,
    };

    use clock::{Incarnation, Now, Origin, RegionId, Time};
    use node_protocol::slot::SlotRange;

    use super::Changes;
    use crate::{Feed, FeedItem, Intake, Polled, Scope, Seen, SeenTable, Store, StoreOptions, keyspace::Keyspace};

    const NOW: Now = Now { wall: Time::from_unix_ms(1_700_000_000_000), monotonic: Duration::ZERO };
    const KEYS: [&[u8]; 4] = [b"{t}a", b"{t}b", b"{t}c", b"{t}d"];

    fn store(region: u8) -> Store {
        let origin = Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST);
        Store::new(&StoreOptions {
            origin,
            start: Time::ZERO,
            peers: vec![],
            stripes: 4,
            log_records: 1 << 14,
            hash_seed: 1,
        })
    }

    fn values(store: &Store) -> Vec<Option<Vec<u8>>> {
        let mut keyspace = Keyspace::new(store, NOW);
        keyspace.hold(KEYS.into_iter());
        let read = |key: &[u8]| {
            keyspace.on(key, |stripe, at| stripe.peek(at, key, NOW.wall).map(|found| found.value.to_vec()))
        };
        KEYS.into_iter().map(read).collect()
    }

    #[test]
    fn readers_of_a_copy_never_see_a_part_of_a_change() {
        let (source, copy, has_ended) = (store(1), store(2), AtomicBool::new(false));
        thread::scope(|scope| {
            scope.spawn(|| {
                while !has_ended.load(Relaxed) {
                    let values = values(&copy);
                    assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
                }
            });
            let mut feed = Feed::resume(&source, Scope::Everything, copy.origin(), SeenTable::new(SlotRange::ALL));
            let mut intake = Intake::default();
            for round in 0..500_u32 {
                let mut keyspace = Keyspace::new(&source, NOW);
                keyspace.hold(KEYS.into_iter());
                for key in KEYS {
                    let value = round.to_string();
                    keyspace.on(key, |stripe, at| stripe.write(at, key, value.as_bytes(), None, NOW.wall)).unwrap();
                }
                drop(keyspace);
                let mut frames = Vec::new();
                while feed.poll(&source, NOW, 1, |item| {
                    if let FeedItem::Record { slot, record } = item {
                        frames.push((*slot, record.key.to_vec(), record.stamp, round.to_string()));
                    }
                    1
                }) == Polled::More
                {}
                assert_eq!(frames.len(), KEYS.len(), "one change is sent at once");
                let mut changes = Changes::default();
                let mut take = |items: &[FeedItem<'_>]| intake.take_change(&copy, items, &Seen::new(), NOW);
                for (slot, key, stamp, value) in &frames {
                    let state = crate::State::Value { bytes: value.as_bytes(), expiry: None };
                    let record = crate::Record { key, stamp: *stamp, state };
                    changes.add(&copy, FeedItem::Record { slot: *slot, record }, &mut take).unwrap();
                }
                changes.end(&copy, &mut take).unwrap();
            }
            has_ended.store(true, Relaxed);
        });
        assert_eq!(values(&copy), values(&source));
    }
}
