//! Restamping: how a region recovers from a clock that ran ahead.
//!
//! A region whose clock was an hour ahead has issued stamps that lie an hour in the future. Other regions hold its
//! link, and in the region itself such a stamp wins over everything that arrives, until time has caught up. Correcting
//! the clock does not help: a stamp is part of its record, each new stamp lies above the previous one, and the clocks
//! of the stripes do not go back. An operator who does not want to wait has the region restamped.
//!
//! # What happens
//! The region continues in a *younger incarnation*, once no writes or records arrive any more. Times beyond a *horizon*
//! ([`RESTAMP_HORIZON`](crate::limits::RESTAMP_HORIZON) after the present) count as the future; if a clock was wrong by
//! less, waiting takes less time than restamping. Every record of the future gets a new stamp in the new incarnation,
//! in the order of the old stamps of its stripe. Values, expiries and deletes do not change. Everything else that lies
//! in the future is lowered: clocks, `seen`, the log, the frontier. Everything under the horizon stays as it is.
//!
//! New stamps begin at a *limit*: the present, for which the caller adds a margin for clock differences, or the latest
//! time under the horizon that was heard of here, whichever is later.
//!
//! # Why no old data comes back
//! - *A key does not go back to an older version.* A record of the future has won over versions that were there before
//!   or arrived later. Those with a stamp in the future were of this region, or were restamped with it. All others were
//!   heard of here, so they lie under the limit, and each new stamp lies above it.
//! - *A deleted key stays deleted.* Tombstones are restamped like values. Of a forgotten tombstone only the slot's
//!   floor remains, an hour ahead. That floor is lowered to the first stamp of the new incarnation, and not merely to
//!   the limit. Everything that it has refused so far lies under that stamp. No consumer has `seen` the new incarnation
//!   beyond its birth, which is not later than the limit, so every consumer lies under that floor, gets the slot whole
//!   and drops the keys that were deleted. The floor lies under all restamped records, so it refuses none of them.
//!   Flushes are lowered to the same stamp.
//! - *No stamp is issued twice.* New stamps have a new origin. The old origin has ended and issues no more stamps.
//! - *`seen` claims less, never more.* After it was lowered it is as true as before: the old incarnation has no records
//!   of the future any more, and a record of the future that another region has sent is requested again, and held.
//! - *No reader misses a change.* Restamped records are in the log under their new stamps, like any write. Where a
//!   floor was lowered, the log names a record that does not exist, so that readers scan the slot. A reader that is
//!   beyond the new start of the log goes back to it.
//!
//! # What restamping here does not repair
//! A peer may have accepted records of the future, because its own clock was ahead or its `max_drift` is larger. It
//! keeps them. Their stamps are greater than the new ones, and they return over a link that visibly holds for them,
//! until that region is restamped as well. Stamps cannot tell which of two such regions wrote last. Expiries also stay
//! as they are: they were computed with the clock of their time.
//!
//! # Replicas
//! A replica holds the same records, and cannot give them new stamps. When its restamped primary is ready to feed it,
//! the replica lowers everything else ([`Store::follow_restamped`]). Each record of the future stays until its
//! restamped version arrives and replaces it ([`Intake::of_restamped`](crate::Intake::of_restamped)). Records of
//! the future that remain when everything has arrived are dropped
//! ([`Intake::drop_replaced`](crate::Intake::drop_replaced)). So a replica has every key at any moment. If its
//! primary dies in the meantime, the promoted replica still has some records of the future, and restamping it repairs
//! that.
//!
//! The exception are slots with records of *another* region's future, which may exist if the clocks of two regions were
//! ahead at once. These slots are dropped whole at the beginning, since such a record cannot be told from one that
//! arrives later.

use clock::Time;

use super::Store;
use crate::stripe::{Ahead, Kept, Restamping, horizon};

impl Store {
    /// Returns how much data lies in the future.
    pub fn ahead(&self, present: Time) -> Ahead {
        let mut sum = Ahead::default();
        (0..self.stripes()).for_each(|index| sum.add(self.lock(index).ahead(horizon(present))));
        sum
    }

    /// Continues in another incarnation, and lowers everything that lies in the future; see the module documentation.
    /// Returns how much that was. All stripes are locked during the call.
    ///
    /// Call it only while no feed runs, in or out. `present` is the time of a correct clock, plus the greatest amount
    /// by which the stamps of other nodes may be ahead of it.
    ///
    /// # Panics
    /// If the birth of the new incarnation lies above `present`.
    pub fn restamp(&self, restamping: Restamping, present: Time) -> Ahead {
        let Restamping { origin, birth } = restamping;
        assert!(birth <= present, "the birth of an incarnation must not lie above the present");
        let mut stripes: Vec<_> = (0..self.stripes()).map(|index| self.lock(index)).collect();
        let horizon = restamping.horizon();
        let limit = stripes.iter().map(|stripe| stripe.latest_under(horizon)).fold(present, Time::max);
        self.adopt_origin(origin, birth);
        let mut sum = Ahead::default();
        stripes.iter_mut().for_each(|stripe| sum.add(stripe.restamp(origin, limit, horizon)));
        self.lower_frontier(limit);
        sum
    }

    /// Lowers everything that lies in the future except this region's records, as a replica of a primary that was
    /// restamped. Returns how much there was.
    pub fn follow_restamped(&self, restamping: Restamping) -> Ahead {
        let mut sum = Ahead::default();
        for index in 0..self.stripes() {
            sum.add(self.lock(index).follow_restamped(restamping));
        }
        self.lower_frontier(restamping.birth);
        sum
    }

    /// Drops the replaced records, except those of `kept` keys. Call it when all new versions have arrived; keys
    /// without one were deleted and forgotten in the meantime. Returns the number of dropped records.
    pub(crate) fn drop_replaced(&self, restamping: Restamping, kept: &Kept) -> usize {
        (0..self.stripes()).map(|index| self.lock(index).drop_replaced(restamping, kept)).sum()
    }

    fn lower_frontier(&self, limit: Time) {
        self.settings().lower_frontier(limit);
        self.settings().lower_exchanged(limit);
    }
}

#[cfg(test)]
mod tests {
    use clock::{Incarnation, Origin, RegionId, Stamp, Time};
    use node_protocol::slot::{Slot, SlotRange};
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::{Ahead, Restamping};
    use crate::{
        Expiry, Feed, FeedItem, Flush, Intake, Kind, Outcome, Polled, Record, Scope, Seen, SeenTable, State, Store,
        StoreOptions,
    };

    /// The present.
    const NOW: Time = Time::from_ntp64(1_000);

    fn origin(region: u8, incarnation: u16) -> Origin {
        Origin::new(RegionId::new(region).unwrap(), Incarnation::new(incarnation))
    }

    fn store() -> Store {
        let (origin, start) = (origin(1, 0), Time::ZERO);
        Store::new(&StoreOptions { origin, start, peers: Vec::new(), stripes: 2, log_records: 64, hash_seed: 1 })
    }

    fn apply(store: &Store, key: &[u8], stamp: Stamp, state: State<'_>) -> Outcome {
        let at = store.address(key);
        let record = Record { key, stamp, state };
        store.lock(store.stripe_of(at.slot)).apply(at, &record, &Seen::new(), Time::ZERO).unwrap()
    }

    /// Returns the stamp, kind and value of a key.
    fn held(store: &Store, key: &[u8]) -> Option<(Stamp, Kind, Vec<u8>)> {
        let at = store.address(key);
        let mut stripe = store.lock(store.stripe_of(at.slot));
        stripe.record(at, key).map(|record| match record.state {
            State::Value { bytes, .. } => (record.stamp, Kind::Value, bytes.to_vec()),
            State::Tombstone => (record.stamp, Kind::Tombstone, Vec::new()),
            State::Evicted => (record.stamp, Kind::Evicted, Vec::new()),
        })
    }

    /// Creates a stamp. Times above the present are moved some minutes ahead.
    fn stamp(time: u64, origin: Origin) -> Stamp {
        let time = if time > NOW.ntp64() { time << 32 } else { time };
        Stamp { time: Time::from_ntp64(time), origin }
    }

    #[test]
    fn restamping_keeps_an_expiry_that_is_years_ahead() {
        let (store, ahead) = (store(), stamp(100_000_000, origin(2, 0)));
        let state = State::Value { bytes: b"v", expiry: Some(Expiry::at_unix_ms(ahead.time.unix_ms() + 5)) };
        apply(&store, b"k", ahead, state);
        assert_eq!(store.restamp(Restamping { origin: origin(1, 1), birth: NOW }, NOW).records, 1);
        let at = store.address(b"k");
        assert_eq!(store.lock(store.stripe_of(at.slot)).record(at, b"k").unwrap().state, state);
    }

    proptest! {
        #[test]
        fn restamping_keeps_the_order_of_stamps_and_all_values(
            records in proptest::collection::vec((0..12_u8, 0..400_u64, any::<bool>(), 1..4_u8), 0..60),
            flush in proptest::option::of(0..5_000_u64),
        ) {
            let store = store();
            for (key, time, is_value, region) in records {
                let value = time.to_string();
                // A stamp belongs to one write, so it determines the state.
                let state = match is_value && time % 2 == 0 {
                    true => State::Value { bytes: value.as_bytes(), expiry: None },
                    false => State::Tombstone,
                };
                apply(&store, &[key], stamp(time * 13 + u64::from(key), origin(region, 0)), state);
            }
            if let Some(time) = flush {
                store.lock(0).flush(&[SlotRange::ALL], Flush { database: None, stamp: stamp(time, origin(1, 0)) });
            }
            let all = || (0..12_u8).filter_map(|key| Some((key, held(&store, &[key])?)));
            let before: Vec<_> = all().collect();
            let ahead = store.ahead(NOW);
            prop_assert_eq!(ahead.records, before.iter().filter(|(_, held)| held.0.time > NOW).count());

            prop_assert_eq!(store.restamp(Restamping { origin: origin(1, 1), birth: NOW }, NOW), ahead);
            let after: Vec<_> = all().collect();
            prop_assert_eq!(store.ahead(NOW), Ahead::default());
            prop_assert_eq!(before.len(), after.len());
            for ((key, old), (other, new)) in before.iter().zip(&after) {
                prop_assert_eq!((key, old.1, &old.2), (other, new.1, &new.2));
                match old.0.time > NOW {
                    true => prop_assert!(
                        new.0.time > NOW && new.0.time.ntp64() < NOW.ntp64() + 100 && new.0.origin == origin(1, 1)
                    ),
                    false => prop_assert_eq!(old.0, new.0),
                }
            }
            for index in 0..store.stripes() {
                let of_stripe = |key: u8| store.stripe_of(Slot::of(&[key])) == index;
                let mut pairs: Vec<_> = before.iter().zip(&after).filter(|(old, _)| of_stripe(old.0)).collect();
                pairs.sort_by_key(|(old, _)| old.1.0);
                prop_assert!(pairs.is_sorted_by_key(|(_, new)| new.1.0));
            }
        }
    }

    #[test]
    fn record_overwritten_from_the_future_stays_older_than_its_successor() {
        let store = store();
        let former = origin(1, 0);
        let [before, ahead] = [Stamp { time: Time::from_ntp64(5_000), origin: former }, stamp(9_000, former)];
        for (stamp, bytes) in [(before, &b"older"[..]), (ahead, b"newer")] {
            store.lock(store.stripe_of(Slot::of(b"key"))).stamp_above(stamp.time);
            let at = store.address(b"key");
            let record = Record { key: b"key", stamp, state: State::Value { bytes, expiry: None } };
            store.lock(store.stripe_of(at.slot)).apply(at, &record, &Seen::new(), Time::ZERO).unwrap();
        }
        store.restamp(Restamping { origin: origin(1, 1), birth: NOW }, NOW);
        let (stamp, _, bytes) = held(&store, b"key").unwrap();
        assert!(stamp > before && stamp.time.ntp64() < ahead.time.ntp64() && bytes == b"newer", "{stamp}");
    }

    #[test]
    fn lowered_floor_still_refuses_all_forgotten_records() {
        let store = store();
        apply(&store, b"{a}kept", stamp(9_000, origin(1, 0)), State::Value { bytes: b"v", expiry: None });
        store
            .lock(store.stripe_of(Slot::of(b"a")))
            .flush(&[SlotRange::ALL], Flush { database: None, stamp: stamp(8_000, origin(1, 0)) });
        store.restamp(Restamping { origin: origin(1, 1), birth: NOW }, NOW);
        let old = stamp(NOW.ntp64(), origin(2, 0));
        assert_eq!(apply(&store, b"{a}flushed", old, State::Value { bytes: b"v", expiry: None }), Outcome::Refused);
        let floor = store.lock(store.stripe_of(Slot::of(b"a"))).floor(Slot::of(b"a"));
        assert!(floor.time > NOW && floor < held(&store, b"{a}kept").unwrap().0);
        // A consumer that has seen all of the old incarnation, and knows the birth of the new one, still gets the slot
        // whole.
        let consumer = origin(2, 0);
        let mut seen = SeenTable::new(SlotRange::ALL);
        seen.advance(&SlotRange::ALL, origin(1, 0), Time::MAX);
        let mut feed = Feed::resume(&store, Scope::Region(origin(1, 0).region()), consumer, seen);
        let mut whole = Vec::new();
        let now = clock::Now { wall: NOW, monotonic: std::time::Duration::ZERO };
        let mut poll = || {
            feed.poll(&store, now, usize::MAX, |item| {
                if let FeedItem::SlotEnd { slot, floor: Some(floor), .. } = item {
                    whole.push((*slot, *floor));
                }
                1
            })
        };
        while poll() == Polled::More {}
        assert!(whole.contains(&(Slot::of(b"a"), floor)), "{whole:?}");
    }

    #[test]
    fn replica_keeps_records_of_its_own_future_and_drops_slots_with_those_of_other_regions() {
        let store = store();
        for (key, time, region) in [(b"{a}x", 500, 1), (b"{a}y", 3_000, 1), (b"{b}x", 500, 1), (b"{b}y", 3_000, 2)] {
            apply(&store, key, stamp(time, origin(region, 0)), State::Value { bytes: b"v", expiry: None });
        }
        let follows = origin(1, 0);
        store.follow(follows, Time::ZERO);
        for index in 0..store.stripes() {
            store.lock(index).advance_seen(&SlotRange::ALL, follows, stamp(3_000, follows).time);
        }
        let restamping = Restamping { origin: origin(1, 1), birth: NOW };
        assert_eq!(store.follow_restamped(restamping).slots, 2);
        assert!(held(&store, b"{a}x").is_some() && held(&store, b"{a}y").is_some());
        assert_eq!((held(&store, b"{b}x"), held(&store, b"{b}y")), (None, None));
        let seen = |key: &[u8]| store.lock(store.stripe_of(Slot::of(key))).seen().at(Slot::of(key), follows);
        assert_eq!((seen(b"a"), seen(b"b")), (NOW, Time::ZERO));

        assert_eq!(Intake::of_restamped(restamping).drop_replaced(&store), Some(1));
        assert!(held(&store, b"{a}x").is_some() && held(&store, b"{a}y").is_none());
        assert!(store.ahead(NOW).is_none());
    }

    #[test]
    fn arriving_records_stay_even_if_another_shard_stamped_them_long_after_the_restamping() {
        let (store, other) = (store(), origin(1, 7));
        for key in [b"{a}x", b"{a}y", b"{a}z"] {
            apply(&store, key, stamp(3_000, origin(1, 0)), State::Value { bytes: b"future", expiry: None });
        }
        store.follow(origin(1, 1), NOW);
        let restamping = Restamping { origin: origin(1, 1), birth: NOW };
        store.follow_restamped(restamping);
        let mut intake = Intake::of_restamped(restamping);
        let mut take = |key: &[u8], stamp, bytes: &[u8]| {
            let record = Record { key, stamp, state: State::Value { bytes, expiry: None } };
            let item = FeedItem::Record { slot: Slot::of(key), record };
            let now = clock::Now { wall: NOW, monotonic: std::time::Duration::ZERO };
            intake.take(&store, &item, &Seen::new(), now).unwrap();
        };
        take(b"{a}x", stamp(1_000, origin(1, 1)), b"anew");
        take(b"{a}y", stamp(2_000, other), b"moved in");
        take(b"{a}y", stamp(2_500, other), b"moved in, newer");
        assert_eq!(intake.drop_replaced(&store), Some(1));
        let value = |key| held(&store, key).map(|(.., bytes)| bytes);
        let expected = [Some(b"anew".to_vec()), Some(b"moved in, newer".to_vec()), None];
        assert_eq!([value(b"{a}x"), value(b"{a}y"), value(b"{a}z")], expected);
        assert_eq!(intake.drop_replaced(&store), None);
    }
}
