//! The readers of keys: which clients are told when a key changes, because they keep a copy of it.
//!
//! A client that tracks its reads is noted with each key that it is about to read. The first change of the key removes
//! the note and passes it to the listener, whatever the reason: a write, also of another region, an expiry, an
//! eviction, or the departure of the slot. So a client is told once for each read. Clients that follow whole prefixes
//! are not noted here; the listener gets every change of a key with such a prefix.
//!
//! A client may ask not to be told of its own changes. Those are its writes alone: an expiry that its command comes
//! across, or a note that gives way to its read, is the change of no client.
//!
//! The change of a key that no client tracks costs one lookup of its hash and one of its first byte.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Bound::{Included, Unbounded},
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use node_protocol::slot::Slot;

use super::{memory::free, records::KeyHash};
use crate::{limits::NOTES_PER_HOLD, prefix_map::PrefixMap};

/// A change of a key that clients have to be told about.
#[derive(Clone, Copy, Debug)]
pub struct Invalidation<'a> {
    /// The key as it is stored; `None` stands for all keys.
    pub key: Option<&'a [u8]>,
    /// The clients that have read it.
    pub readers: &'a BTreeSet<u64>,
    /// The client that has changed it; zero if it was none of this node.
    pub writer: u64,
}

/// Takes invalidations, while their stripe is locked.
pub type Listener = Box<dyn Fn(Invalidation<'_>) + Send + Sync>;

/// A key that has readers, as it is stored.
pub type NotedKey = (Slot, Box<[u8]>);

/// The listener, once there is one.
#[derive(Default)]
pub(super) struct Listening {
    listener: OnceLock<Listener>,
    /// The prefixes that clients follow. Stripes fetch them, since a transaction that sets them may hold stripes.
    prefixes: Mutex<Option<Arc<PrefixMap<()>>>>,
    /// How often they were set.
    version: AtomicU64,
    /// The number of keys with readers, in all stripes.
    noted: AtomicUsize,
}

impl Listening {
    /// Sets the listener, unless there is one.
    pub(super) fn begin(&self, listener: Listener) {
        // The first one stays.
        _ = self.listener.set(listener);
    }

    /// Sets the prefixes of the keys whose every change the listener wants.
    pub(super) fn follow(&self, prefixes: PrefixMap<()>) {
        *self.prefixes.lock().unwrap_or_else(PoisonError::into_inner) =
            (!prefixes.is_empty()).then(|| Arc::new(prefixes));
        self.version.fetch_add(1, Relaxed);
    }

    /// Returns how many keys have readers.
    pub(super) fn noted(&self) -> usize {
        self.noted.load(Relaxed)
    }

    fn tell(&self, invalidation: Invalidation<'_>) {
        if let Some(listener) = self.listener.get() {
            listener(invalidation);
        }
    }
}

impl fmt::Debug for Listening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listening").field("version", &self.version).finish_non_exhaustive()
    }
}

/// The readers of the keys of one stripe.
#[derive(Debug)]
pub(super) struct Readers {
    listening: Arc<Listening>,
    hasher: FixedState,
    /// Ordered by slot, since whole slots leave.
    by_key: BTreeMap<NotedKey, BTreeSet<u64>>,
    /// The hash of each key in `by_key`.
    hashes: HashTable<KeyHash>,
    /// The prefixes that clients follow, if there are any.
    prefixes: Option<Arc<PrefixMap<()>>>,
    /// The version of `prefixes`.
    version: u64,
    /// The last key that the listener was told of since the stripe was locked. One change may replace an entry, which
    /// is seen twice.
    last: Option<Box<[u8]>>,
}

impl Readers {
    pub(super) fn new(listening: Arc<Listening>, hasher: FixedState) -> Self {
        let (by_key, hashes) = Default::default();
        Self { listening, hasher, by_key, hashes, prefixes: None, version: 0, last: None }
    }

    /// Notes that a client is about to read a key. If the store then has more than `keys_max` noted keys, the readers
    /// of another key are told that it has changed.
    pub(super) fn note(&mut self, slot: Slot, key: &[u8], reader: u64, keys_max: usize) {
        let readers = self.by_key.entry((slot, key.into())).or_default();
        if readers.is_empty() {
            let hash = KeyHash::of(&self.hasher, key);
            self.hashes.insert_unique(hash.spread(), hash, |hash| hash.spread());
            self.listening.noted.fetch_add(1, Relaxed);
        }
        readers.insert(reader);
        if self.listening.noted() > keys_max && self.by_key.len() > 1 {
            // The next one in the order of slots: as good as random, and not the new one.
            let after = self.by_key.range((slot, Box::from(key))..).nth(1);
            let victim = after.or_else(|| self.by_key.first_key_value()).map(|(key, _)| key.clone());
            victim.into_iter().for_each(|(slot, key)| self.tell(slot, &key, 0));
        }
    }

    /// Tells the readers of some keys that these have changed, while the store has more than `keys_max` noted keys.
    pub(super) fn trim(&mut self, keys_max: usize, writer: u64) {
        for _ in 0..NOTES_PER_HOLD / 16 {
            let is_over = self.listening.noted() > keys_max;
            let Some((slot, key)) = self.by_key.keys().next().filter(|_| is_over).cloned() else { return };
            self.tell(slot, &key, writer);
        }
    }

    /// Removes the notes of readers that no longer track, for some keys from `from` on. Returns where to continue.
    pub(super) fn retain(&mut self, from: Option<NotedKey>, tracks: impl Fn(u64) -> bool) -> Option<NotedKey> {
        let (mut looks, mut unread, mut next) = (0, Vec::new(), None);
        for (key, readers) in self.by_key.range_mut((from.map_or(Unbounded, Included), Unbounded)) {
            if looks >= NOTES_PER_HOLD {
                next = Some(key.clone());
                break;
            }
            looks += readers.len();
            readers.retain(|reader| tracks(*reader));
            unread.extend(readers.is_empty().then(|| key.clone()));
        }
        unread.iter().for_each(|(slot, key)| drop(self.take_note(*slot, key)));
        if next.is_none() {
            self.hashes.shrink_to_fit(|hash| hash.spread());
        }
        next
    }

    /// Returns how many keys have readers, and how many readers they have in all.
    pub(super) fn count(&self) -> (usize, usize) {
        (self.by_key.len(), self.by_key.values().map(BTreeSet::len).sum())
    }

    /// Returns whether a change may concern any client.
    #[inline]
    pub(super) fn are_any(&mut self) -> bool {
        if self.version != self.listening.version.load(Relaxed) {
            self.fetch_prefixes();
        }
        !self.hashes.is_empty() || self.prefixes.is_some()
    }

    /// Returns whether the change of the key with this hash may concern a client.
    #[inline(always)]
    pub(super) fn may_want<'k>(&mut self, hash: KeyHash, key: impl FnOnce() -> &'k [u8]) -> bool {
        let is_read =
            |hashes: &HashTable<_>| !hashes.is_empty() && hashes.find(hash.spread(), |it| *it == hash).is_some();
        self.are_any() && (is_read(&self.hashes) || self.prefixes.is_some() && self.follows(key()))
    }

    /// Tells the readers of a key that `writer` has changed it.
    pub(super) fn tell(&mut self, slot: Slot, key: &[u8], writer: u64) {
        let readers = self.take_note(slot, key);
        let is_news = self.follows(key) && self.last.as_deref() != Some(key);
        if readers.is_some() || is_news {
            self.listening.tell(Invalidation { key: Some(key), readers: &readers.unwrap_or_default(), writer });
            self.last = Some(key.into());
        }
    }

    /// Tells the readers of a slot that leaves, also those that have found nothing.
    pub(super) fn tell_slot(&mut self, slot: Slot, writer: u64) {
        if self.are_any() {
            let of_slot = self.by_key.range((slot, Box::default())..).take_while(|((of, _), _)| *of == slot);
            let keys: Vec<Box<[u8]>> = of_slot.map(|((_, key), _)| key.clone()).collect();
            keys.iter().for_each(|key| self.tell(slot, key, writer));
        }
    }

    /// Tells all clients that everything has changed.
    pub(super) fn tell_all(&mut self, writer: u64) {
        if self.are_any() {
            self.listening.noted.fetch_sub(std::mem::take(&mut self.by_key).len(), Relaxed);
            self.hashes = HashTable::new();
            self.listening.tell(Invalidation { key: None, readers: &BTreeSet::new(), writer });
        }
    }

    /// Ends the changes of a command.
    #[inline]
    pub(super) fn end_command(&mut self) {
        if self.last.is_some() {
            free(&mut self.last);
        }
    }

    #[inline]
    fn follows(&self, key: &[u8]) -> bool {
        self.prefixes.as_ref().is_some_and(|prefixes| prefixes.of_key(key).is_some())
    }

    #[cold]
    fn fetch_prefixes(&mut self) {
        self.version = self.listening.version.load(Relaxed);
        self.prefixes = self.listening.prefixes.lock().unwrap_or_else(PoisonError::into_inner).clone();
    }

    /// Removes the note of a key, and returns its readers.
    fn take_note(&mut self, slot: Slot, key: &[u8]) -> Option<BTreeSet<u64>> {
        let (readers, hash) = (self.by_key.remove(&(slot, Box::from(key)))?, KeyHash::of(&self.hasher, key));
        if let Ok(noted) = self.hashes.find_entry(hash.spread(), |noted| *noted == hash) {
            noted.remove();
        }
        self.listening.noted.fetch_sub(1, Relaxed);
        Some(readers)
    }
}
