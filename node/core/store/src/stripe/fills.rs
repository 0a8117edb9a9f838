//! Stores and drops the [fills](crate::fills) of a stripe.

use std::sync::Arc;

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::Stripe;
use crate::{
    eviction::access,
    memory::{Entry, Handle, HeapFull, Item, entry},
    records::{Address, Expiry, Fill, Outcome, Prefixes, Reach, Sabotage},
};

impl Stripe {
    /// Lets the holds and the tokens end that are over. Call it at intervals: tombstones wait for it.
    pub fn tend_fills(&mut self, now: Time) {
        if self.fills.are_used() {
            self.fills.tend(now, self.prefixes.memory());
            self.publish();
        }
    }

    pub(crate) fn set_prefixes(&mut self, prefixes: Arc<Prefixes>) {
        if prefixes.cause_fills() {
            self.fills.begin_use();
        }
        if !prefixes.spare_the_same(&self.prefixes) {
            self.reset_eviction();
        }
        if prefixes.checksum != self.prefixes.checksum {
            self.knowledge.withhold_all(self.tables.iter().map(|table| table.floor));
        }
        self.prefixes = prefixes;
    }

    /// Returns whether a stamp of a slot can be forgotten at no cost.
    pub(super) fn is_forgettable(&self, slot: Slot, time: Time) -> bool {
        self.fills.is_hold_over(time) && self.knowledge.is_behind_frontier(slot, time)
    }

    /// Returns the fill of a key, unless it has expired.
    pub(super) fn find_fill(&mut self, at: Address, key: &[u8], now: Time) -> Option<Handle> {
        let handle = self.held_fill(at, key)?;
        self.drop_if_expired(at, handle, now)
    }

    pub(super) fn held_fill(&self, at: Address, key: &[u8]) -> Option<Handle> {
        self.table(at.slot).find_fill(&self.heap, at.hash, key)
    }

    /// Carries out a client's write as a fill, if the key's reach says so.
    #[inline(never)]
    pub(super) fn write_as_fill(
        &mut self,
        at: Address,
        key: &[u8],
        value: &[u8],
        expiry: Option<Expiry>,
        now: Time,
    ) -> Result<Option<Stamp>, HeapFull> {
        if self.prefixes.rule(key).reach != Reach::Deletes {
            return Ok(None);
        }
        if self.has_written_value(at, key, now) {
            // The value was written under another reach. It must not come back from the regions that have it.
            self.delete(at, key, now)?;
        }
        let expiry = earlier(expiry, self.hold(at, key, now));
        self.put_fill(at, Fill { key, stamp: Stamp::ZERO, value, expiry, terms: None }, now).map(Some)
    }

    /// Changes when the fill at `handle` expires, but not beyond a hold.
    pub(super) fn set_fill_expiry(
        &mut self,
        at: Address,
        key: &[u8],
        handle: Handle,
        expiry: Option<Expiry>,
        now: Time,
    ) -> Result<(), HeapFull> {
        let held = Entry::at(&self.heap, handle);
        let (value, terms) = (&held.plain(&mut self.unpacked).value().to_vec(), held.terms());
        let expiry = earlier(expiry, self.hold(at, key, now));
        let stamp = self.issue(at.slot, held.stamp(), now);
        self.install_fill(at, &Fill { key, stamp, value, expiry, terms }, now)
    }

    /// Stamps and installs a client's fill, which ends the tokens of its key.
    pub(super) fn put_fill(&mut self, at: Address, fill: Fill<'_>, now: Time) -> Result<Stamp, HeapFull> {
        let stamp = self.issue(at.slot, Stamp::ZERO, now);
        self.fills.tokens.void(at);
        self.install_fill(at, &Fill { stamp, ..fill }, now)?;
        self.counters.fills += 1;
        Ok(stamp)
    }

    /// Applies a fill of the node that this one copies. Without room it only ends the fill before it.
    pub(crate) fn copy_fill(&mut self, at: Address, fill: &Fill<'_>, now: Time) -> Result<(), HeapFull> {
        self.drop_flushed(at);
        // The source has evicted the value.
        if let Some(value) = self.find(at, fill.key).filter(|_| self.has_written_value(at, fill.key, now)) {
            self.drop_value(at, value);
        }
        self.install_fill(at, fill, now).map(drop)
    }

    /// Applies a fill of another region, as if a reader here had missed when that one did.
    pub(crate) fn accept_fill(&mut self, at: Address, fill: &Fill<'_>, now: Time) -> Result<(), HeapFull> {
        let Some(terms) = fill.terms.filter(|_| self.takes_from_abroad(at, fill.key, fill.stamp)) else {
            return Ok(());
        };
        self.drop_flushed(at);
        let missed = if self.settings.is_sabotaged(Sabotage::ShipAsOfArrival) { now } else { terms.missed };
        let filled = self.held_fill(at, fill.key).map(|handle| Entry::at(&self.heap, handle).missed());
        let is_latest = missed > self.last_write(at, fill.key) && filled.is_none_or(|filled| missed > filled);
        let expiry = earlier(fill.expiry, self.hold(at, fill.key, missed));
        let has_expired = expiry.is_some_and(|expiry| expiry.has_passed(now.unix_ms()));
        if !is_latest || has_expired || self.has_written_value(at, fill.key, now) {
            self.fills.tokens.forget_rival(at, fill.stamp.origin.region());
            return Ok(());
        }
        self.fills.tokens.void(at);
        self.install_fill(at, &Fill { expiry, ..*fill }, now)
    }

    /// Returns whether a fill or a bid of another region is new and wanted here.
    pub(super) fn takes_from_abroad(&self, at: Address, key: &[u8], stamp: Stamp) -> bool {
        self.knowledge.is_news(at.slot, stamp) && self.prefixes.rule(key).shares_fills_with(self.origin().region())
    }

    fn install_fill(&mut self, at: Address, fill: &Fill<'_>, now: Time) -> Result<(), HeapFull> {
        self.fills.begin_use();
        let former = self.held_fill(at, fill.key);
        let access = match former {
            Some(former) => self.touch(former, now).access(),
            None => access::fresh(now, &self.settings),
        };
        let handle = entry::store_fill(&mut self.heap, fill, access)?;
        if let Some(former) = former {
            self.replace(at, former, |heap| {
                heap.release(former);
                Ok(handle)
            })?;
        } else {
            self.insert(at, handle);
            self.note_new_value(at, handle);
        }
        if fill.value.len() >= self.settings.compress_from() {
            self.compress(at, handle);
        }
        self.note_due(at.slot, fill.expiry);
        self.log_change(at.slot, Item::fill(at.slot, at.hash, fill.stamp));
        self.publish();
        Ok(())
    }

    /// Drops the fill of a key and voids its tokens, because a record takes their place. Replicas get that record.
    #[inline(never)]
    pub(crate) fn replace_fill(&mut self, at: Address, key: &[u8]) {
        if !self.settings.is_sabotaged(Sabotage::TokensSurvive) {
            self.fills.tokens.void(at);
        }
        if let Some(handle) = self.held_fill(at, key) {
            self.remove(at.slot, at.hash, handle);
        }
    }

    /// Drops the fill of a key and voids its tokens, because a record or a part has arrived, unless it had before.
    #[inline(always)]
    pub(super) fn disturb_fill(&mut self, at: Address, key: &[u8], stamp: Stamp, outcome: Outcome) {
        if self.fills.are_used() && !self.settings.is_sabotaged(Sabotage::FillsIgnoreArrivals) {
            self.disturb_used_fill(at, key, stamp, outcome);
        }
    }

    fn disturb_used_fill(&mut self, at: Address, key: &[u8], stamp: Stamp, outcome: Outcome) {
        if outcome == Outcome::Applied {
            return self.replace_fill(at, key);
        }
        let held = self.find(at, key).map(|handle| Entry::at(&self.heap, handle));
        let is_held = held.is_some_and(|held| [held.stamp(), held.newest()].contains(&stamp));
        if !is_held
            && self.knowledge.is_news(at.slot, stamp)
            && !self.settings.is_sabotaged(Sabotage::FillsIgnoreLosers)
        {
            self.fills.tokens.void(at);
            if let Some(handle) = self.held_fill(at, key) {
                self.drop_fill(at, handle);
                // Replicas do not get a record that has lost, and the fill may be an old row.
                self.log_reset(at.slot);
            }
        }
    }

    /// Drops the fills of some keys in a slot, here and on the nodes that copy this one.
    pub(super) fn end_fills_where(&mut self, slot: Slot, is_ended: impl Fn(&[u8]) -> bool) {
        if self.census.fills > 0 && self.drop_where(slot, |entry| entry.is_fill() && is_ended(entry.key())) {
            self.note_fills_dropped(slot, self.table(slot).newest);
            self.log_reset(slot);
        }
    }

    /// Drops a fill for a reason that replicas do not learn of.
    pub(super) fn drop_fill(&mut self, at: Address, handle: Handle) {
        let stamp = Entry::at(&self.heap, handle).stamp();
        self.remove(at.slot, at.hash, handle);
        self.note_fills_dropped(at.slot, stamp.time);
        self.publish();
    }

    /// Records that other nodes of the region may hold fills up to this time that are gone here.
    pub(super) fn note_fills_dropped(&mut self, slot: Slot, time: Time) {
        self.raise_differs_until(slot, time);
        self.table_mut(slot).has_early_drops = true;
    }

    /// Drops all fills of a slot and voids its tokens. Returns whether there were fills.
    pub(super) fn drop_fills(&mut self, slot: Slot) -> bool {
        self.fills.tokens.void_slot(slot);
        self.census.fills > 0 && self.drop_where(slot, |entry| entry.is_fill())
    }

    /// Drops all fills of a slot that arrives whole from the node that this one copies, here and on the nodes that copy
    /// this one.
    pub(crate) fn reset_fills(&mut self, slot: Slot) {
        if self.settings.is_sabotaged(Sabotage::FillsSurviveResets) {
            return;
        }
        if self.drop_fills(slot) || self.table(slot).differs_until > Time::ZERO {
            self.log_reset(slot);
        }
    }

    /// Makes replicas copy the fills of a slot that has arrived in a move. They may have those of an earlier attempt.
    pub(crate) fn finish_moved_fills(&mut self, slot: Slot) {
        if self.fills.are_used() {
            self.log_reset(slot);
        }
    }

    /// Returns when the hold ends in which a miss at this time lies, if there is one.
    pub(crate) fn hold(&self, at: Address, key: &[u8], missed: Time) -> Option<Expiry> {
        let hold = self.prefixes.rule(key).hold;
        let end = Expiry::at_unix_ms(self.last_write(at, key).after(hold).unix_ms());
        (!hold.is_zero() && !end.has_passed(missed.unix_ms())).then_some(end)
    }

    /// Returns a time at or after the last write or delete of a key that is known here.
    pub(super) fn last_write(&self, at: Address, key: &[u8]) -> Time {
        let held = self.find(at, key).map_or(Stamp::ZERO, |handle| Entry::at(&self.heap, handle).newest());
        held.max(self.floor(at.slot)).max(self.flushes.stamp(at.slot, key)).time
    }

    pub(super) fn has_written_value(&self, at: Address, key: &[u8], now: Time) -> bool {
        self.find(at, key).is_some_and(|handle| Entry::at(&self.heap, handle).is_readable(now.unix_ms()))
    }
}

/// Returns the earlier of two expiries, where `None` means never.
pub(super) fn earlier(one: Option<Expiry>, other: Option<Expiry>) -> Option<Expiry> {
    one.into_iter().chain(other).min()
}
