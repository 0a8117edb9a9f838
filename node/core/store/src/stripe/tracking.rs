//! Tells the [readers](crate::tracking) of a stripe about its changes.

use node_protocol::slot::Slot;

use super::Stripe;
use crate::{
    memory::{Entry, Handle},
    records::{Address, Kind},
    tracking::NotedKey,
};

impl Stripe {
    /// Notes that a client is about to read a key. If the store then has more than `keys_max` noted keys, the readers
    /// of another key of this stripe are told that it has changed.
    pub fn note_reader(&mut self, slot: Slot, key: &[u8], reader: u64, keys_max: usize) {
        self.readers.note(slot, key, reader, keys_max);
    }

    /// Tells the readers of some keys that these have changed, while the store has more than `keys_max` noted keys.
    pub fn trim_notes(&mut self, keys_max: usize) {
        self.readers.trim(keys_max, self.writer);
    }

    /// Removes the notes of readers that no longer track, for some keys from `from` on. Returns where to continue.
    pub fn retain_readers(&mut self, from: Option<NotedKey>, tracks: impl Fn(u64) -> bool) -> Option<NotedKey> {
        self.readers.retain(from, tracks)
    }

    /// Returns how many keys have readers, and how many readers they have in all.
    pub fn count_readers(&self) -> (usize, usize) {
        self.readers.count()
    }

    /// Sets the client whose command holds the stripe.
    #[inline]
    pub(crate) const fn set_writer(&mut self, writer: u64) {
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
    pub(crate) fn end_writer(&mut self) {
        self.writer = 0;
        self.readers.end_command();
    }

    /// Tells the readers of an entry, if it is a value. Call it before and after each change of an entry.
    #[inline]
    pub(super) fn note_change(&mut self, slot: Slot, handle: Handle) {
        if self.readers.are_any() {
            self.note_change_at(Address { slot, hash: self.hash_of(handle) }, handle);
        }
    }

    /// As [`note_change`](Self::note_change), for a caller that has the hash.
    #[inline(always)]
    pub(super) fn note_change_at(&mut self, at: Address, handle: Handle) {
        if self.readers.may_want(at.hash, || Entry::at(&self.heap, handle).key()) {
            self.tell_readers(at.slot, handle);
        }
    }

    #[cold]
    fn tell_readers(&mut self, slot: Slot, handle: Handle) {
        let entry = Entry::at(&self.heap, handle);
        if entry.kind() == Kind::Value && !self.is_quiet {
            self.readers.tell(slot, entry.key(), self.writer);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use clock::{Incarnation, Origin, RegionId, Stamp, Time};
    use node_protocol::slot::{Slot, SlotRange};

    use crate::{Flush, Record, Seen, State, Store, StoreOptions};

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
