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

use hashbrown::HashTable;

use super::{
    entry::Entry,
    heap::Handle,
    record::Kind,
    stripe::{Address, KeyHash, Stripe},
};
use crate::{database::Database, limits::NOTES_PER_HOLD, prefix_map::PrefixMap, slot::Slot};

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
    pub(super) noted: AtomicUsize,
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
#[derive(Debug, Default)]
pub(super) struct Readers {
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
    #[inline]
    fn follows(&self, key: &[u8]) -> bool {
        self.prefixes.as_ref().is_some_and(|prefixes| prefixes.longest(Database::split(key).1).is_some())
    }
}

impl Stripe {
    /// Notes that a client is about to read a key. If the store then has more than `keys_max` noted keys, the readers
    /// of another key of this stripe are told that it has changed.
    pub fn note_reader(&mut self, slot: Slot, key: &[u8], reader: u64, keys_max: usize) {
        let readers = self.readers.by_key.entry((slot, key.into())).or_default();
        if readers.is_empty() {
            let hash = KeyHash::of(&self.hasher, key);
            self.readers.hashes.insert_unique(hash.spread(), hash, |hash| hash.spread());
            self.settings.listening.noted.fetch_add(1, Relaxed);
        }
        readers.insert(reader);
        if self.settings.listening.noted.load(Relaxed) > keys_max && self.readers.by_key.len() > 1 {
            // The next one in the order of slots: as good as random, and not the new one.
            let after = self.readers.by_key.range((slot, Box::from(key))..).nth(1);
            let victim = after.or_else(|| self.readers.by_key.first_key_value()).map(|(key, _)| key.clone());
            let Some((slot, key)) = victim else { return };
            self.as_no_client(|stripe| stripe.tell_readers(slot, &key));
        }
    }

    /// Tells the readers of some keys that these have changed, while the store has more than `keys_max` noted keys.
    pub fn trim_notes(&mut self, keys_max: usize) {
        for _ in 0..NOTES_PER_HOLD / 16 {
            let is_over = self.settings.listening.noted.load(Relaxed) > keys_max;
            let Some((slot, key)) = self.readers.by_key.keys().next().filter(|_| is_over).cloned() else { return };
            self.tell_readers(slot, &key);
        }
    }

    /// Removes the notes of readers that no longer track, for some keys from `from` on. Returns where to continue.
    pub fn retain_readers(&mut self, from: Option<NotedKey>, tracks: impl Fn(u64) -> bool) -> Option<NotedKey> {
        let (mut looks, mut unread, mut next) = (0, Vec::new(), None);
        for (key, readers) in self.readers.by_key.range_mut((from.map_or(Unbounded, Included), Unbounded)) {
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
            self.readers.hashes.shrink_to_fit(|hash| hash.spread());
        }
        next
    }

    /// Returns how many keys have readers, and how many readers they have in all.
    pub fn count_readers(&self) -> (usize, usize) {
        (self.readers.by_key.len(), self.readers.by_key.values().map(BTreeSet::len).sum())
    }

    /// Returns whether a change may concern anything.
    #[inline]
    fn has_readers(&mut self) -> bool {
        if self.readers.version != self.settings.listening.version.load(Relaxed) {
            self.fetch_prefixes();
        }
        !self.readers.hashes.is_empty() || self.readers.prefixes.is_some()
    }

    #[cold]
    fn fetch_prefixes(&mut self) {
        let listening = &self.settings.listening;
        self.readers.version = listening.version.load(Relaxed);
        self.readers.prefixes = listening.prefixes.lock().unwrap_or_else(PoisonError::into_inner).clone();
    }

    /// Sets the client whose command holds the stripe.
    #[inline]
    pub(crate) fn set_writer(&mut self, writer: u64) {
        self.writer = writer;
    }

    /// Makes a change that is not that of the client whose command holds the stripe.
    pub(super) fn as_no_client(&mut self, change: impl FnOnce(&mut Self)) {
        let writer = std::mem::take(&mut self.writer);
        change(self);
        self.writer = writer;
    }

    /// Ends the changes of a command.
    #[inline]
    pub(super) fn end_writer(&mut self) {
        self.writer = 0;
        if self.readers.last.is_some() {
            super::free(&mut self.readers.last);
        }
    }

    /// Tells the readers of an entry, if it is a value. Call it before and after each change of an entry.
    #[inline]
    pub(super) fn note_change(&mut self, slot: Slot, handle: Handle) {
        if self.has_readers() {
            self.note_change_at(Address { slot, hash: self.hash_of(handle) }, handle);
        }
    }

    /// As [`note_change`](Self::note_change), for a caller that has the hash.
    #[inline(always)]
    pub(super) fn note_change_at(&mut self, at: Address, handle: Handle) {
        if !self.has_readers() {
            return;
        }
        let Readers { hashes, prefixes, .. } = &self.readers;
        let is_read = !hashes.is_empty() && hashes.find(at.hash.spread(), |hash| *hash == at.hash).is_some();
        if is_read || prefixes.is_some() && self.readers.follows(Entry::at(&self.heap, handle).key()) {
            self.note_change_of(at.slot, handle);
        }
    }

    #[cold]
    fn note_change_of(&mut self, slot: Slot, handle: Handle) {
        let entry = Entry::at(&self.heap, handle);
        if entry.kind() == Kind::Value {
            let key = entry.key().to_vec();
            self.tell_readers(slot, &key);
        }
    }

    /// Removes the note of a key, and returns its readers.
    fn take_note(&mut self, slot: Slot, key: &[u8]) -> Option<BTreeSet<u64>> {
        let (readers, hash) = (self.readers.by_key.remove(&(slot, Box::from(key)))?, KeyHash::of(&self.hasher, key));
        if let Ok(noted) = self.readers.hashes.find_entry(hash.spread(), |noted| *noted == hash) {
            noted.remove();
        }
        self.settings.listening.noted.fetch_sub(1, Relaxed);
        Some(readers)
    }

    fn tell_readers(&mut self, slot: Slot, key: &[u8]) {
        let readers = self.take_note(slot, key);
        let is_news = self.readers.follows(key) && self.readers.last.as_deref() != Some(key);
        if readers.is_some() || is_news {
            let (readers, writer) = (&readers.unwrap_or_default(), self.writer);
            self.settings.listening.tell(Invalidation { key: Some(key), readers, writer });
            self.readers.last = Some(key.into());
        }
    }

    /// Tells the readers of a slot that leaves, also those that have found nothing.
    pub(super) fn tell_readers_of_slot(&mut self, slot: Slot) {
        if !self.has_readers() {
            return;
        }
        let first = (slot, Box::default());
        let of_slot = self.readers.by_key.range(first..).take_while(|((of, _), _)| *of == slot);
        let keys: Vec<Box<[u8]>> = of_slot.map(|((_, key), _)| key.clone()).collect();
        keys.iter().for_each(|key| self.tell_readers(slot, key));
    }

    /// Tells all clients that everything has changed.
    pub(super) fn tell_all_readers(&mut self) {
        if self.has_readers() {
            self.settings.listening.noted.fetch_sub(std::mem::take(&mut self.readers.by_key).len(), Relaxed);
            self.readers.hashes = HashTable::new();
            self.settings.listening.tell(Invalidation { key: None, readers: &BTreeSet::new(), writer: self.writer });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use clock::{Incarnation, Origin, RegionId, Stamp, Time};

    use crate::{
        slot::{Slot, SlotRange},
        store::{Flush, Record, Seen, State, Store, StoreOptions},
    };

    /// A store, and what its listener was told: each key with the readers and the writer.
    fn store() -> (Store, Arc<Mutex<Vec<String>>>) {
        let origin = Origin::new(RegionId::MIN, Incarnation::FIRST);
        let store = Store::new(&StoreOptions {
            origin,
            start: Time::ZERO,
            peers: vec![],
            stripes: 1,
            log_records: 64,
            hash_seed: 1,
        });
        let told = Arc::new(Mutex::new(Vec::new()));
        let listener = told.clone();
        store.on_invalidation(Box::new(move |told| {
            let key = told.key.map_or("everything".into(), String::from_utf8_lossy);
            listener.lock().unwrap().push(format!("{key} {:?} {}", told.readers, told.writer));
        }));
        (store, told)
    }

    fn read(store: &Store, key: &str, reader: u64) {
        store.lock(0).note_reader(Slot::of(key.as_bytes()), key.as_bytes(), reader, 3);
    }

    fn take(told: &Mutex<Vec<String>>) -> Vec<String> {
        std::mem::take(&mut *told.lock().unwrap())
    }

    #[test]
    fn readers_are_told_of_the_next_change_whatever_it_is() {
        let (store, told) = store();
        let (at, now) = (store.address(b"k"), Time::from_unix_ms(1_700_000_000_000));
        let write = |value: &[u8]| store.lock(0).write(at, b"k", value, None, now).map(drop).unwrap();
        read(&store, "k", 1);
        read(&store, "k", 2);
        write(b"new");
        write(b"new");
        assert_eq!(take(&told), ["k {1, 2} 0"], "once");
        read(&store, "k", 1);
        write(b"old");
        read(&store, "k", 1);
        store.lock(0).set_expiry(at, b"k", None, now).unwrap();
        read(&store, "k", 1);
        store.lock(0).delete(at, b"k", now).unwrap();
        assert_eq!(take(&told), ["k {1} 0"; 3]);
        read(&store, "k", 1);
        store.lock(0).delete(at, b"k", now).unwrap();
        assert_eq!(take(&told), [""; 0], "it is as absent as before");
        let origin = Origin::new(RegionId::new(2).unwrap(), Incarnation::FIRST);
        let stamp = Stamp { time: now.after(std::time::Duration::from_secs(9)), origin };
        let record = Record { key: b"k", stamp, state: State::Value { bytes: b"theirs", expiry: None } };
        store.lock(0).apply(at, &record, &Seen::new(), now).unwrap();
        assert_eq!(take(&told), ["k {1} 0"], "a write of another region");
        read(&store, "k", 1);
        read(&store, "absent", 1);
        store.lock(0).clear_slot(at.slot);
        store.lock(0).clear_slot(Slot::of(b"absent"));
        assert_eq!(take(&told), ["k {1} 0", "absent {1} 0"], "the slots have left");
    }

    #[test]
    fn flush_is_one_change_of_everything() {
        let (store, told) = store();
        read(&store, "k", 1);
        let stamp = store.lock(0).issue_flush(Time::from_unix_ms(1));
        store.lock(0).flush(&[SlotRange::ALL], Flush { database: None, stamp });
        assert_eq!(take(&told), ["everything {} 0"]);
    }

    #[test]
    fn oldest_notes_give_way_when_there_are_too_many() {
        let (store, told) = store();
        (0..10).for_each(|key| read(&store, &format!("key:{key}"), 1));
        assert_eq!((take(&told).len(), store.lock(0).count_readers()), (7, (3, 3)));
    }

    #[test]
    fn listener_for_prefixes_is_told_of_every_change() {
        let (store, told) = store();
        let (at, now) = (store.address(b"k"), Time::from_unix_ms(1));
        store.follow_prefixes([("", ())].into_iter().collect());
        store.lock(0).write(at, b"k", b"1", None, now).unwrap();
        store.lock(0).write(at, b"k", b"2", None, now).unwrap();
        store.follow_prefixes(Default::default());
        store.lock(0).write(at, b"k", b"3", None, now).unwrap();
        assert_eq!(take(&told), ["k {} 0", "k {} 0"]);
    }

    #[test]
    fn listener_for_prefixes_is_told_of_a_key_whose_last_reader_was_told_before() {
        let (store, told) = store();
        let (at, now) = (store.address(b"k"), Time::from_unix_ms(1));
        read(&store, "k", 1);
        store.lock(0).write(at, b"k", b"1", None, now).unwrap();
        let mut stripe = store.lock(0);
        // A transaction may set this while it holds stripes.
        store.follow_prefixes([("", ())].into_iter().collect());
        stripe.write(at, b"k", b"2", None, now).unwrap();
        assert_eq!(take(&told), ["k {1} 0", "k {} 0"]);
    }
}
