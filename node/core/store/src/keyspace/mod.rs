//! Access to the stripes for commands: stripes are locked in order, for no longer than the command runs.
//!
//! A command on one key locks one stripe while its closure runs. A command on several keys first *holds* their stripes:
//! it locks them in ascending order, so that the command is atomic and deadlocks are impossible. A transaction holds
//! the stripes of all its commands before the first one runs; when those commands hold stripes themselves, these are
//! locked already.
//!
//! What is written to a stripe while it is held is one change, with one stamp. So a replica or another region receives
//! what it does to a slot as a whole. A replica receives what it does to several slots in one batch.

mod key;
mod owned;

use std::mem::ManuallyDrop;

use clock::{Now, Stamp};
use node_protocol::{database::Database, limits::PREFETCHED_KEYS, slot::Slot};

pub use self::key::{Copied, Key, Type, Value, WrongType};
use crate::{
    Address, Store, Stripe, StripeSet,
    limits::PREFETCHES_PER_HOLD,
    node::{HeldStripes, prefetch_in},
};

/// An argument of a request and its address, if that is computed already.
pub type KnownKey<'k> = Option<(&'k [u8], Address)>;

/// The access of one command or one transaction to the store. It releases its locks when it is dropped, so it must not
/// outlive the command or transaction.
#[derive(Debug)]
pub struct Keyspace<'s> {
    store: &'s Store,
    now: Now,
    /// The client that sent the command; zero if it is none.
    client: u64,
    known: KnownKey<'s>,
    /// The locked stripes. `None` if there are none, which costs nothing to drop.
    held: ManuallyDrop<Option<HeldStripes<'s>>>,
}

impl Drop for Keyspace<'_> {
    // Most commands hold nothing, and need no call.
    #[inline(always)]
    fn drop(&mut self) {
        if self.is_holding() {
            self.release();
        }
    }
}

impl<'s> Keyspace<'s> {
    /// Creates an access that holds nothing yet. All its operations happen at `now`.
    pub const fn new(store: &'s Store, now: Now) -> Self {
        Self { store, now, client: 0, known: None, held: ManuallyDrop::new(None) }
    }

    /// Creates an access for a request of `client`, which need not be told of its own changes.
    #[inline]
    pub const fn of_request(store: &'s Store, now: Now, client: u64, known: KnownKey<'s>) -> Self {
        Self { store, now, client, known, held: ManuallyDrop::new(None) }
    }

    /// Returns the time of the operations.
    pub const fn now(&self) -> Now {
        self.now
    }

    /// Returns the store, for operations on the whole store. Do not lock stripes through it while this object holds
    /// some.
    pub const fn store(&self) -> &'s Store {
        self.store
    }

    /// Calls `act` with a key, while its stripe is locked.
    #[inline(always)]
    pub fn with<T>(&mut self, key: &[u8], act: impl FnOnce(Key<'_>) -> T) -> T {
        let now = self.now.wall;
        self.on(key, |stripe, at| act(Key::new(stripe, at, key, now)))
    }

    /// As [`with`](Self::with), for a key whose address is known.
    #[inline(always)]
    pub fn with_at<T>(&mut self, key: &[u8], at: Address, act: impl FnOnce(Key<'_>) -> T) -> T {
        let now = self.now.wall;
        self.at(at, |stripe, at| act(Key::new(stripe, at, key, now)))
    }

    /// Calls `act` with the stripe of a key. A command reads values through [`with`](Self::with) instead.
    #[inline]
    pub fn on<T>(&mut self, key: &[u8], act: impl FnOnce(&mut Stripe, Address) -> T) -> T {
        let at = match self.known {
            Some((known, at)) if std::ptr::eq(known, key) => at,
            _ => self.address(key),
        };
        self.at(at, act)
    }

    // Not inlined: most commands know their address.
    #[inline(never)]
    fn address(&self, key: &[u8]) -> Address {
        self.store.address(key)
    }

    /// Calls `act` with the stripe of a key whose address is known.
    #[inline]
    pub fn at<T>(&mut self, at: Address, act: impl FnOnce(&mut Stripe, Address) -> T) -> T {
        self.on_stripe(self.store.stripe_of(at.slot), |stripe| act(stripe, at))
    }

    /// Calls `act` with a stripe.
    #[inline]
    pub fn on_stripe<T>(&mut self, index: usize, act: impl FnOnce(&mut Stripe) -> T) -> T {
        let mut locked;
        let stripe = match &mut *self.held {
            None => {
                locked = self.store.lock(index);
                locked.set_writer(self.client);
                &mut *locked
            }
            Some(held) => held.stripe(index),
        };
        // The only call, so that it is inlined.
        act(stripe)
    }

    /// Locks the stripes of all these keys, so that the following operations are atomic. Prefetches the first
    /// keys, and returns the addresses of all. Locks nothing if stripes are held already: then a transaction holds all
    /// that it needs.
    pub fn hold<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) -> Vec<Address> {
        let keys: Vec<_> = keys.map(|key| self.store.address(key)).collect();
        if self.held.is_none() {
            self.hold_addresses(&keys);
        }
        keys
    }

    fn hold_addresses(&mut self, keys: &[Address]) {
        let store = self.store;
        self.hold_stripes(keys.iter().map(|at| store.stripe_of(at.slot)).collect());
        let Some(held) = self.held.as_ref().filter(|_| store.gains_by_prefetch(keys)) else { return };
        for keys in keys.chunks(PREFETCHED_KEYS).take(PREFETCHES_PER_HOLD) {
            prefetch_in(&std::array::from_fn(|index| held.find(store.stripe_of(keys.get(index)?.slot))), keys);
        }
    }

    /// Notes that the transaction or script has read or watched a key. It then removes only what it has read.
    pub fn note_read(&mut self, key: &[u8]) {
        if self.store.settings().has_known_peers() && self.holds(key) {
            self.on(key, Stripe::note_read);
        }
    }

    /// Locks all stripes.
    pub fn hold_all(&mut self) {
        if self.held.is_none() {
            self.hold_stripes(StripeSet::ALL);
        }
    }

    /// Locks these stripes, while none is held.
    fn hold_stripes(&mut self, wanted: StripeSet) {
        *self.held = (!wanted.is_empty()).then(|| HeldStripes::lock(self.store, self.client, wanted));
    }

    /// Locks more stripes, in addition to those that are held. Gives up, and returns `false`, if another
    /// caller keeps one of them for long. Then no further stripe is held.
    pub fn hold_more(&mut self, wanted: StripeSet) -> bool {
        let is_held = self.held.get_or_insert_with(|| HeldStripes::new(self.store, self.client)).lock_more(wanted);
        self.held.take_if(|held| held.count() == 0);
        is_held
    }

    /// Returns whether any stripes are held.
    #[inline]
    pub fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    /// Returns the stripes of these keys.
    pub fn stripes_of<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> StripeSet {
        keys.map(|key| self.store.stripe_of(Slot::of(key))).collect()
    }

    /// Returns the held stripes.
    pub fn stripes_held(&self) -> StripeSet {
        self.held.as_ref().map_or(StripeSet::NONE, HeldStripes::set)
    }

    /// Releases all stripes.
    #[inline(never)]
    pub fn release(&mut self) {
        *self.held = None;
    }

    /// Returns whether the stripe of a key is held.
    pub fn holds(&self, key: &[u8]) -> bool {
        self.held.as_ref().is_some_and(|held| held.find(self.store.stripe_of(Slot::of(key))).is_some())
    }

    /// Returns whether all stripes are held.
    pub fn holds_all(&self) -> bool {
        self.held.as_ref().is_some_and(|held| held.count() == self.store.stripes())
    }

    /// Calls `act` with every stripe, in ascending order. If no stripes are held, each is locked only for its own call.
    pub fn on_every_stripe(&mut self, mut act: impl FnMut(&mut Stripe)) {
        for index in 0..self.store.stripes() {
            self.on_stripe(index, &mut act);
        }
    }

    /// Returns how many changes the log has recorded since the start, over all stripes.
    pub fn log_end(&mut self) -> u64 {
        (0..self.store.stripes()).map(|index| self.on_stripe(index, |stripe| stripe.log_end())).sum()
    }

    /// Ends a database, or all of them, here and in every region. Holds all stripes from this call on.
    pub fn flush(&mut self, database: Option<Database>) -> Stamp {
        self.hold_all();
        assert!(self.holds_all(), "a transaction with a flush holds all stripes");
        let stripes = self.held.iter_mut().flat_map(HeldStripes::iter_mut).map(|(_, stripe)| stripe);
        self.store.flush_held(stripes, database, self.now.wall)
    }
}

#[cfg(test)]
mod tests {
    use std::{thread, time::Duration};

    use clock::{Incarnation, Now, Origin, RegionId, Time};

    use super::{Keyspace, StripeSet};
    use crate::{Store, StoreOptions};

    const NOW: Now = Now { wall: Time::from_unix_ms(1_700_000_000_000), monotonic: Duration::ZERO };

    fn store() -> Store {
        Store::new(&StoreOptions {
            origin: Origin::new(RegionId::MIN, Incarnation::FIRST),
            start: Time::ZERO,
            peers: vec![],
            stripes: 64,
            log_records: 1024,
            hash_seed: 1,
        })
    }

    fn value(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Option<Vec<u8>> {
        keyspace.on(key, |stripe, at| stripe.read(at, key, NOW.wall).map(|found| found.value.to_vec()))
    }

    fn write(keyspace: &mut Keyspace<'_>, key: &[u8], value: &[u8]) {
        keyspace.on(key, |stripe, at| stripe.write(at, key, value, None, NOW.wall)).unwrap();
    }

    #[test]
    fn held_keys_change_atomically_in_any_order() {
        let keys: Vec<Vec<u8>> = (0..20_u8).map(|key| vec![key]).collect();
        let store = store();
        thread::scope(|scope| {
            for worker in 0..4_u8 {
                let (store, mut keys) = (&store, keys.clone());
                scope.spawn(move || {
                    for round in 0..500 {
                        keys.rotate_left(usize::from(worker) + 1);
                        let mut keyspace = Keyspace::new(store, NOW);
                        keyspace.hold(keys.iter().map(Vec::as_slice));
                        let first = value(&mut keyspace, &keys[0]);
                        assert!(keys.iter().all(|key| value(&mut keyspace, key) == first));
                        let new = format!("{worker}:{round}");
                        keys.iter().for_each(|key| write(&mut keyspace, key, new.as_bytes()));
                        if round % 100 == 0 {
                            drop(keyspace);
                            Keyspace::new(store, NOW).flush(None);
                        }
                    }
                });
            }
        });
    }

    #[test]
    fn held_stripes_are_released_at_the_end() {
        let store = store();
        let mut keyspace = Keyspace::new(&store, NOW);
        keyspace.flush(None);
        write(&mut keyspace, b"a", b"1");
        keyspace.hold([&b"a"[..], b"b"].into_iter());
        drop(keyspace);
        let mut keyspace = Keyspace::new(&store, NOW);
        assert_eq!(value(&mut keyspace, b"a").as_deref(), Some(&b"1"[..]));
        assert_eq!(value(&mut keyspace, b"b"), None);
    }

    #[test]
    fn writes_to_held_keys_have_one_stamp() {
        let (store, mut stamps) = (store(), Vec::new());
        let keys = [&b"{t}a"[..], b"{t}b", b"{t}a"];
        let mut keyspace = Keyspace::new(&store, NOW);
        write(&mut keyspace, keys[1], b"before");
        keyspace.hold(keys.into_iter());
        for key in keys {
            write(&mut keyspace, key, b"1");
            stamps.push(keyspace.on(key, |stripe, at| stripe.version(at, key, NOW.wall)).unwrap());
        }
        assert!(stamps.iter().all(|stamp| *stamp == stamps[0]), "{stamps:?}");
        drop(keyspace);
        let mut keyspace = Keyspace::new(&store, NOW);
        write(&mut keyspace, keys[0], b"2");
        let later = keyspace.on(keys[0], |stripe, at| stripe.version(at, keys[0], NOW.wall)).unwrap();
        assert!(later > stamps[0]);
    }

    #[test]
    fn stripes_that_nobody_holds_can_be_added() {
        let store = store();
        let mut keyspace = Keyspace::new(&store, NOW);
        keyspace.hold([&b"a"[..]].into_iter());
        assert!(keyspace.holds(b"a") && !keyspace.holds(b"b") && !keyspace.holds_all());
        let other = store.lock(store.stripe_of(node_protocol::slot::Slot::of(b"b")));
        assert!(!keyspace.hold_more(StripeSet::ALL) && keyspace.holds(b"a") && !keyspace.holds_all());
        drop(other);
        assert!(keyspace.hold_more(StripeSet::ALL) && keyspace.holds(b"b") && keyspace.holds_all());
    }

    #[test]
    #[should_panic(expected = "must hold all that it touches")]
    fn access_outside_the_held_stripes_panics() {
        let store = store();
        let mut keyspace = Keyspace::new(&store, NOW);
        keyspace.hold([&b"a"[..]].into_iter());
        value(&mut keyspace, b"b");
    }
}
