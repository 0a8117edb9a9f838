//! Keeps the [census](crate::memory::census) of a stripe as entries come and go.

use node_protocol::{database::Database, slot::Slot};

use super::Stripe;
use crate::{
    memory::{Census, Counters, Entry, Handle, Share},
    records::Kind,
};

impl Stripe {
    /// Returns the amount of data in the stripe.
    pub fn census(&self) -> Census {
        self.census.without(&self.flushes.ended)
    }

    /// Returns the events in the stripe since the start.
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    /// Returns the number of values in a slot.
    pub fn count_values(&self, slot: Slot) -> usize {
        let table = self.table(slot);
        if self.flushes.is_unswept(slot) { self.keys_with_values(slot).count() } else { table.values as usize }
    }

    /// Returns whether a slot may have values of a database.
    pub fn may_have(&self, slot: Slot, database: Database) -> bool {
        let table = self.table(slot);
        if database.is_first() {
            table.values > table.others
        } else {
            table.others > 0 && table.databases >> database.number() & 1 == 1
        }
    }

    /// Adds an entry to the census.
    pub(crate) fn count(&mut self, slot: Slot, handle: Handle) {
        self.note_change(slot, handle);
        let held = Entry::at(&self.heap, handle);
        if held.kind() == Kind::Value {
            self.tables[self.slots.index(slot)].values += 1;
            self.census.values += 1;
            *self.census.of_size(held.length()) += 1;
            self.evictor.note_value(held, &self.prefixes);
            self.census.fills += usize::from(held.is_fill());
            let volatile = usize::from(held.expiry().is_some());
            self.census.volatile += volatile;
            self.census.share(held.key(), |share, database| {
                let table = &mut self.tables[self.slots.index(slot)];
                table.databases = if table.others == 0 { 0 } else { table.databases } | 1 << database.number();
                table.others += 1;
                share.values += 1;
                share.volatile += volatile;
            });
        } else {
            self.census.tombstones += 1;
            self.graveyard.entry_bytes += self.heap.block_size(handle);
        }
    }

    /// Removes an entry from the census.
    pub(super) fn uncount(&mut self, slot: Slot, handle: Handle) {
        if self.flushes.is_sweeping() && self.is_flushed(slot, Entry::at(&self.heap, handle)) {
            // Its readers were told of the flush.
            self.uncount_ended(handle);
        } else {
            self.note_change(slot, handle);
        }
        let held = Entry::at(&self.heap, handle);
        if held.kind() == Kind::Value {
            self.tables[self.slots.index(slot)].values -= 1;
            self.census.values -= 1;
            *self.census.of_size(held.length()) -= 1;
            self.census.fills -= usize::from(held.is_fill());
            let volatile = usize::from(held.expiry().is_some());
            self.census.volatile -= volatile;
            self.census.share(held.key(), |share, _| {
                self.tables[self.slots.index(slot)].others -= 1;
                share.values -= 1;
                share.volatile -= volatile;
            });
        } else {
            self.census.tombstones -= 1;
            self.graveyard.entry_bytes -= self.heap.block_size(handle);
        }
    }

    fn uncount_ended(&mut self, handle: Handle) {
        let held = Entry::at(&self.heap, handle);
        let ended = &mut self.flushes.ended[Database::split(held.key()).0.number()];
        if held.kind() == Kind::Value {
            self.counters.deleted += 1;
            ended.values = ended.values.saturating_sub(1);
            ended.volatile = ended.volatile.saturating_sub(usize::from(held.expiry().is_some()));
        }
    }

    /// Takes the values of a slot out of the counts of their databases.
    pub(crate) fn leave_out(&self, slot: Slot, shares: &mut [Share; Database::COUNT]) {
        let entries = self.table(slot).handles().map(|handle| Entry::at(&self.heap, handle));
        for entry in entries.filter(|entry| entry.kind() == Kind::Value && !self.is_flushed(slot, *entry)) {
            let share = &mut shares[Database::split(entry.key()).0.number()];
            share.values = share.values.saturating_sub(1);
            share.volatile = share.volatile.saturating_sub(entry.expiry().is_some().into());
        }
    }
}
