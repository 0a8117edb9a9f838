//! The shelf: what a stripe keeps for its collections beside their entries, above all the large ones.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
};

use clock::{Stamp, Time};
use node_protocol::{database::Database, slot::Slot};

use super::{fields::DueHashes, folds::Folds};
use crate::{
    collection::{Collection, Garbage, Shape, Stored},
    limits::GARBAGE_NODES_PER_WRITE,
    memory::Entry,
    records::Address,
};

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Shelf {
    /// The large ones by their numbers. One that is open is missing.
    large: Vec<Option<Box<Collection>>>,
    /// The slot and the database of each number.
    homes: Vec<(Slot, Database)>,
    vacant: Vec<u32>,
    /// Large ones whose later members are being sifted, and where their expiry ends them.
    pub(super) expiring: BTreeMap<u32, Stamp>,
    pub(super) due: DueHashes,
    pub(super) folds: Folds,
    /// The memory of the large ones, in bytes.
    pub(super) bytes: usize,
    /// The part of that which the hidden ones take.
    pub(super) hidden_bytes: usize,
    /// What the removed members of all collections count for in the budget of tombstones, in bytes.
    pub(super) removed_bytes: usize,
    /// Keys with removed members, and a time that none of these exceeded when the key was added.
    pub(super) untidy: VecDeque<(Address, Time)>,
    /// Keys that were taken out of that queue, since their drains wait for a removed region.
    pub(super) drained: Vec<Address>,
    /// Keys of which a copy is arriving.
    pub(super) copying: BTreeMap<Address, Copying>,
    pub(super) garbage: Garbage,
    /// For the next small collection that is opened, and for its entry.
    pub(super) spare: Option<Box<Collection>>,
    pub(super) value: Vec<u8>,
}

/// A copy that is arriving in several pieces.
#[derive(Debug, Default)]
pub(super) struct Copying {
    /// Until when its key is kept for the next piece.
    pub(super) until: Time,
    /// Whether its pieces may make a change for which no new stamp stands, such as dropping members under a higher
    /// floor. The mirrors then get the collection again when the copy ends, even if another one ends it.
    pub(super) is_regained: bool,
}

/// What the entry of a collection accounts for.
#[derive(Clone, Copy)]
pub(super) struct Account {
    pub(super) number: Option<u32>,
    pub(super) removed_bytes: usize,
}

impl Shelf {
    #[inline(always)]
    pub(super) fn stored<'s>(&'s self, entry: Entry<'s>) -> Option<Stored<'s>> {
        let large = |number: u32| self.large[number as usize].as_deref().expect("it is not open");
        entry.is_collection().then(|| Stored::new(entry.value(), entry.stamp(), large))
    }

    /// Returns the value of an entry, if it has a counter or a patched string. It is empty unless readers see one.
    #[inline(never)]
    pub(super) fn string_in<'s>(&'s self, entry: Entry<'s>) -> Option<&'s [u8]> {
        self.stored(entry).filter(|stored| stored.shape().is_string()).map(|stored| stored.string())
    }

    /// Frees what an entry has accounted for, now that it is gone.
    pub(super) fn release(&mut self, Account { number, removed_bytes }: Account) {
        self.removed_bytes -= removed_bytes;
        if let Some(number) = number {
            let large = self.take(number);
            self.free_number(Some(number));
            self.recycle(large);
        }
    }

    /// Frees everything, after all entries were removed.
    pub(super) fn empty(&mut self) {
        mem::take(&mut self.large).into_iter().flatten().for_each(|large| self.recycle(large));
        *self = Self { garbage: mem::take(&mut self.garbage), ..Self::default() };
    }

    pub(super) fn take(&mut self, number: u32) -> Box<Collection> {
        let large = self.large[number as usize].take().expect("an entry names a collection that is there");
        let bytes = large.members.bytes() + size_of::<Collection>();
        self.bytes -= bytes;
        if self.hidden_bytes > 0 && large.head.is_lacking() {
            self.hidden_bytes -= bytes;
        }
        large
    }

    pub(super) fn put(&mut self, number: u32, mut large: Box<Collection>) {
        large.members.drop_copies();
        let bytes = large.members.bytes() + size_of::<Collection>();
        self.bytes += bytes;
        if large.head.is_lacking() {
            self.hidden_bytes += bytes;
        }
        self.large[number as usize] = Some(large);
    }

    /// Changes a large collection in a way that its entry does not show.
    pub(super) fn change<T>(&mut self, number: u32, change: impl FnOnce(&mut Collection) -> T) -> T {
        let mut large = self.take(number);
        self.removed_bytes -= large.members.removed_bytes();
        let result = change(&mut large);
        self.removed_bytes += large.members.removed_bytes();
        self.put(number, large);
        result
    }

    /// Returns the first number from this one on that has a collection whose slot and database meet a condition.
    pub(super) fn next_large(&self, from: u32, condition: impl Fn((Slot, Database)) -> bool) -> Option<u32> {
        let found =
            (from as usize..self.large.len()).find(|at| self.large[*at].is_some() && condition(self.homes[*at]));
        found.map(|number| number as u32)
    }

    /// Returns the slots of the large collections that are hidden.
    pub(super) fn hidden_slots(&self) -> impl Iterator<Item = Slot> {
        let all = self.large.iter().zip(&self.homes).take_while(|_| self.hidden_bytes > 0);
        all.filter(|(large, _)| large.as_ref().is_some_and(|it| it.head.is_lacking())).map(|(_, (slot, _))| *slot)
    }

    pub(super) fn new_number(&mut self, home: (Slot, Database)) -> u32 {
        let number = self.vacant.pop().unwrap_or_else(|| {
            self.large.push(None);
            self.large.len() as u32 - 1
        });
        self.homes.resize(self.large.len(), home);
        self.homes[number as usize] = home;
        number
    }

    #[inline]
    pub(super) fn free_number(&mut self, number: Option<u32>) {
        if let Some(number) = number {
            self.vacant.push(number);
            self.expiring.remove(&number);
        }
    }

    pub(super) fn recycle(&mut self, mut collection: Box<Collection>) {
        collection.members.reset(Shape::Hash);
        self.garbage.take_over(&mut collection.members.garbage);
        self.garbage.free(GARBAGE_NODES_PER_WRITE);
        self.spare = Some(collection);
    }
}
