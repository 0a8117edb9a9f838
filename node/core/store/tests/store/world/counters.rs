//! Worlds whose keys hold counters: strings, and a field of a hash. Each write to a key sets or adds another power of
//! two, so a value names the writes that count.
//!
//! Checks after every step, of each value that a region serves:
//! - No write counts that was ended by a reset which the region claims to have seen.
//! - Each write counts that the region claims to have seen, unless a later reset has ended it, or it was added to a
//!   value that has been reset. A write to a key that its region may have dropped counts as a reset.
//!
//! Checks at rest:
//! - All regions that serve a key serve the same value, with the same expiry.
//! - If nothing was lost, dropped or discarded early, every region serves it.

use clock::{Stamp, Time};
use node_protocol::{number::parse_i64, slot::Slot};
use node_store::{Edit, Expiry, Shape, Store};
use rand::RngExt;

use super::{KEYS, Summary, World};
use crate::support::START_MS;

const FIELD: &[u8] = b"n";

/// All writes so far.
#[derive(Default)]
pub(super) struct Sums(Vec<Write>);

#[derive(Debug)]
struct Write {
    key: usize,
    stamp: Stamp,
    what: What,
    /// What it has set or added.
    bit: i64,
    /// The value that its region served before, or zero.
    before: i64,
    /// Whether its region served nothing of the key.
    is_on_miss: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    Add,
    /// Sets the value, or removes it if the bit is zero.
    Reset,
    /// Changes the expiry, or another field.
    Other,
}

impl World {
    /// Lets a client of a region write to a key.
    pub(super) fn write_number(&mut self, id: u8, key: usize) {
        let (now, name, store) = (self.now(id).wall, KEYS[key], &self.regions[&id].store);
        let (number, choice) = (self.writes_of(key).count(), self.random.random_range(0..20));
        if number >= 62 || store.make_room(now).is_err() {
            return;
        }
        let (what, bit) = match choice {
            0..2 => (What::Reset, 1 << number),
            2..5 if is_hash(key) => (What::Reset, 0),
            5..8 => (What::Other, 0),
            _ => (What::Add, 1_i64 << number),
        };
        let (held, at) = (served(store, key), store.address(name));
        let (before, expiry) = held.unwrap_or_default();
        let [amount, sum] = [bit, before + bit].map(|number| number.to_string().into_bytes());
        let later = Some(Expiry::at_unix_ms(START_MS + 86_400_000 + self.random.random_range(0..1_000)));
        let change = |edit: &mut Edit<'_>| match what {
            What::Add => drop(edit.add(FIELD, &amount, &sum)),
            What::Reset if bit == 0 => drop(edit.remove(FIELD)),
            What::Reset => drop(edit.put(FIELD, &amount)),
            What::Other => drop(edit.put(b"other", b"")),
        };
        let mut stripe = store.lock(store.stripe_of(at.slot));
        let is_written = match what {
            _ if is_hash(key) => stripe.edit(at, name, (Shape::Hash, false), now, change).is_ok(),
            What::Add => stripe.increment(at, name, (&amount, &sum), expiry, now).is_ok(),
            What::Reset => stripe.write(at, name, &amount, later.filter(|_| choice == 0), now).is_ok(),
            What::Other => stripe.set_expiry(at, name, later, now) == Ok(true),
        };
        let stamp = Stamp { time: stripe.issued(), origin: store.origin() };
        drop(stripe);
        if is_written {
            let write = Write { key, stamp, what, bit, before, is_on_miss: held.is_none() };
            self.note(format!("{id} writes {write:x?}"));
            self.counters.get_or_insert_default().0.push(write);
        }
    }

    /// Notes a delete or a flush.
    pub(super) fn note_reset(&mut self, key: usize, stamp: Stamp) {
        let write = Write { key, stamp, what: What::Reset, bit: 0, before: 0, is_on_miss: false };
        if let Some(Sums(writes)) = &mut self.counters {
            writes.push(write);
        }
    }

    fn writes_of(&self, key: usize) -> impl Iterator<Item = &Write> + Clone {
        self.counters.iter().flat_map(|Sums(writes)| writes).filter(move |write| write.key == key)
    }

    pub(super) fn check_sums(&self) -> Result<(), String> {
        for (id, key) in self.regions.keys().flat_map(|id| (0..KEYS.len()).map(move |key| (*id, key))) {
            served(&self.regions[&id].store, key).map_or(Ok(()), |(value, _)| self.check_sum(id, key, value))?;
        }
        Ok(())
    }

    fn check_sum(&self, id: u8, key: usize, value: i64) -> Result<(), String> {
        let (store, slot, writes) = (&self.regions[&id].store, Slot::of(KEYS[key]), self.writes_of(key));
        let seen = store.lock(store.stripe_of(slot)).seen().of(slot);
        let is_claimed = |it: &Write| it.stamp.origin == store.origin() || it.stamp.time <= seen.at(it.stamp.origin);
        if value & !writes.clone().fold(0, |bits, write| bits | write.bit) != 0 {
            return Err(format!("key {key}: region {id} serves {value:x}, which no writes add up to"));
        }
        let is_pristine = self.is_pristine();
        for write in writes.clone().filter(|write| write.bit != 0) {
            let mut later = writes.clone().filter(|later| later.stamp > write.stamp);
            if value & write.bit != 0 {
                let is_known = |it: &&Write| it.what == What::Reset && (is_claimed(it) || value & it.bit != 0);
                if let Some(reset) = later.find(is_known) {
                    return Err(format!("region {id} serves {value:x} with {write:x?} and has seen {reset:x?}"));
                }
                continue;
            }
            let has_older = writes.clone().any(|older| older.stamp < write.stamp && value & older.bit != 0);
            let is_ended = later.any(|it| it.what == What::Reset || it.is_on_miss && !is_pristine && !has_older)
                || self.forgets_early && is_hash(key) && value == 0;
            // A write on a miss continues the increments that an eviction has kept.
            let kept = writes.clone().filter(|it| write.is_on_miss && !is_pristine && it.what == What::Add);
            let kept = kept.filter(|it| it.stamp.origin == write.stamp.origin && it.stamp < write.stamp);
            let before = write.before | kept.last().map_or(0, |it| it.bit);
            let is_taken = write.what == What::Add && before & !value != 0;
            // The time of a removal that was forgotten early is unknown.
            let is_traced = |it: &Write| it.what == What::Reset && (it.bit == 0 || self.may_be_unsent(it.stamp));
            let is_in_doubt =
                self.forgets_early && is_hash(key) && writes.clone().any(is_traced) || self.may_be_unsent(write.stamp);
            // Doubt about a key leaves its later shares as a remainder, like its later members. No share is split.
            let is_continued = write.what == What::Add
                && writes.clone().any(|it| {
                    it.stamp.origin == write.stamp.origin && it.before & write.bit != 0 && value & it.bit != 0
                });
            let is_left_out = self.forgets_early && value != 0 && !has_older && !is_continued;
            if is_claimed(write) && !is_ended && !is_taken && !is_in_doubt && !is_left_out {
                return Err(format!("region {id} has seen {write:x?} and serves {value:x}"));
            }
        }
        Ok(())
    }

    pub(super) fn check_sums_at_rest(&self) -> Result<Summary, String> {
        let mut summary = Summary { pristine: self.is_pristine(), lossy: self.lossy, ..Summary::default() };
        for key in 0..KEYS.len() {
            let copies: Vec<_> = self.regions.values().map(|region| served(&region.store, key)).collect();
            let first = copies.iter().flatten().next();
            if copies.iter().any(|copy| copy.as_ref() != first && (copy.is_some() || summary.pristine)) {
                return Err(format!("key {key}: regions hold different values {copies:x?}"));
            }
            if summary.pristine && first.is_none() {
                self.check_sum(1, key, 0)?;
            }
            summary.winners += copies.len() * usize::from(first.is_some());
            summary.misses += usize::from(first.is_some()) * copies.iter().filter(|copy| copy.is_none()).count();
        }
        Ok(summary)
    }
}

const fn is_hash(key: usize) -> bool {
    key % 2 == 1
}

/// Returns the number and the expiry that a region serves of a key. A hash without the field has zero.
fn served(store: &Store, key: usize) -> Option<(i64, Option<Expiry>)> {
    let (name, at) = (KEYS[key], store.address(KEYS[key]));
    let mut stripe = store.lock(store.stripe_of(at.slot));
    let number = |text: &[u8]| parse_i64(text).expect("all values are numbers");
    if is_hash(key) {
        let view = stripe.view(at, name, Shape::Hash, false, Time::ZERO).expect("the key is a hash")?;
        return Some((view.value(FIELD).map_or(0, number), None));
    }
    stripe.peek(at, name, Time::ZERO).map(|found| (number(found.value), found.expiry))
}
