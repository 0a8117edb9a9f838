//! Records from other nodes: how a stripe applies the items of a feed.
//!
//! Everything passes through [`merge`], and nothing is stamped: a record keeps the stamp of its write wherever it goes.
//! The clock of the stripe does not follow the stamps that arrive. A local write is stamped above the key's own stamp
//! and the slot's floor in any case, and more is not observable in a last-writer-wins register. So a region whose clock
//! runs ahead does not drag along the watermarks of the other regions, which would falsify their lag.

use std::mem;

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::Stripe;
use crate::{
    memory::{End, Entry, Handle, HeapFull, Item, entry},
    progress::{Seen, Trace},
    records::{
        Address, Change, Clash, Kind, Outcome, Part, PartOutcome, Record, Sabotage, State, merge, merge_part,
        merge_where_partial,
    },
};

impl Stripe {
    /// Merges a record into its slot. `sender_seen` is what the sender had seen when it sent the record. A held record
    /// of another region that the sender had not seen was written concurrently, and is counted as a conflict.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn apply(
        &mut self,
        at: Address,
        record: &Record<'_>,
        sender_seen: &Seen,
        now: Time,
    ) -> Result<Outcome, HeapFull> {
        self.apply_vouched(at, record, sender_seen, now, |_| false)
    }

    /// As [`apply`](Self::apply). A record that the floor would refuse is accepted if `is_vouched` says that it cannot
    /// be older than one that was forgotten here.
    pub(crate) fn apply_vouched(
        &mut self,
        at: Address,
        record: &Record<'_>,
        sender_seen: &Seen,
        now: Time,
        is_vouched: impl FnOnce(&Self) -> bool,
    ) -> Result<Outcome, HeapFull> {
        self.drop_flushed(at);
        let mut found = self.find(at, record.key);
        if self.has_flushed(at.slot, record.key, record.stamp) {
            self.disturb_fill(at, record.key, record.stamp, Outcome::Refused);
            return Ok(if found.is_some() { Outcome::Stale } else { Outcome::Refused });
        }
        let mut entry = found.map(|handle| Entry::at(&self.heap, handle));
        if let Some(stored) =
            entry.filter(|it| it.is_collection() && it.stamp() >= record.stamp).and_then(|it| self.stored(it))
        {
            let head = stored.head();
            let is_value = record.state.kind() == Kind::Value;
            let was_hidden = entry.is_some_and(|held| held.kind() != Kind::Value);
            let is_fold = stored.shape().is_patched() && is_value && record.stamp == head.written();
            // Finality: a delete is forgotten, a repeated patch leaves a hidden head, and the fold of that patch
            // follows. The fold would bring the deleted value back, so it has to pass the floor below.
            if is_fold && !(was_hidden && record.stamp < head.gone) {
                // Agreement: a replica folds its own patches, and so gets the value that was served here. If the
                // arriving fold differs, the replica has to be sent it.
                let is_other = was_hidden
                    || entry.and_then(|held| self.as_string(held)).is_none_or(|held| held.state != record.state);
                self.install_anew(at, found, record, now)?;
                self.end_lack(at.slot, record.key);
                if is_other {
                    self.note_regained(at, now);
                }
                return Ok(Outcome::Applied);
            }
            if !(is_fold || is_value && head.is_ended_by(record.stamp)) {
                let outcome = self.apply_under_collection(at, record, sender_seen, now)?;
                self.disturb_fill(at, record.key, record.stamp, outcome);
                return Ok(outcome);
            }
            // The string ends the collection, whose later stamp is that of a drain or of its slot's floor. The floor
            // decides.
            found.take().into_iter().for_each(|handle| self.remove(at.slot, at.hash, handle));
            entry = None;
        }
        let held = entry.map(Entry::version);
        let sabotaged = self.settings.is_sabotaged(Sabotage::NoFloor);
        let floor = if sabotaged { Stamp::ZERO } else { self.floor_over(at.slot, record.key, record.stamp) };
        let is_repeated = |held| record.state.kind() == Kind::Value && self.has_outlived(at.slot, held, record.stamp);
        let outcome = match found.map(|handle| Entry::at(&self.heap, handle)) {
            Some(_) if record.stamp <= floor && found.is_some_and(is_repeated) => Outcome::Refused,
            Some(entry) if entry.is_partial() => merge_where_partial(entry.stamp(), floor, record.version()),
            // A peer that does not support parts sends the whole life with the stamp of the latest change, which is
            // already here.
            Some(entry) if entry.end().is_some_and(|end| end.stamp == record.stamp) => Outcome::Stale,
            _ => merge(held, floor, record.version()),
        };
        let outcome = if outcome == Outcome::Refused && is_vouched(self) { Outcome::Applied } else { outcome };
        if let Some(held) =
            entry.filter(|held| self.knowledge.are_concurrent(at.slot, held.stamp(), record.stamp, sender_seen))
        {
            let clash = if self.is_other_type(held, record) { Clash::Type } else { Clash::Value };
            self.note_conflict(record.key, (clash, held.stamp(), record.stamp), now);
        }
        self.disturb_fill(at, record.key, record.stamp, outcome);
        match outcome {
            Outcome::Applied => self.install_arrived(at, found, record, now)?,
            Outcome::Refused => {
                let is_news = !self.knowledge.has_seen(at.slot, record.stamp);
                let is_value = match record.state {
                    State::Value { expiry, .. } => !expiry.is_some_and(|expiry| expiry.has_passed(now.unix_ms())),
                    State::Tombstone | State::Evicted => false,
                };
                self.counters.refused_news += u64::from(is_news && is_value);
                self.note_refused(at.slot, record.key, record.stamp);
            }
            Outcome::Stale => {}
        }
        Ok(outcome)
    }

    /// Installs a record of another node. The mirrors of this one are sent it even if they count it as seen.
    #[inline]
    pub(super) fn install_arrived(
        &mut self,
        at: Address,
        found: Option<Handle>,
        record: &Record<'_>,
        now: Time,
    ) -> Result<(), HeapFull> {
        let is_regained =
            self.knowledge.is_old_for_mirrors(at.slot, record.stamp) || self.lacks.contains(at.slot, record.key);
        self.install(at, found, record, now)?;
        if let State::Value { bytes, .. } = record.state {
            self.compress_written(at, record.key, bytes);
        }
        if is_regained && record.state != State::Evicted {
            self.note_regained(at, now);
        }
        Ok(())
    }

    /// Merges a part into the life that it belongs to.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn apply_part(&mut self, at: Address, part: &Part<'_>, now: Time) -> Result<Outcome, HeapFull> {
        if self.has_flushed(at.slot, part.key, part.life) {
            self.disturb_fill(at, part.key, part.stamp, Outcome::Refused);
            return Ok(Outcome::Refused);
        }
        self.drop_flushed(at);
        let found = self.find(at, part.key);
        let entry = found.map(|handle| Entry::at(&self.heap, handle));
        if let Some(held) = entry.filter(|entry| entry.is_collection() && entry.stamp() >= part.life) {
            let is_string = self.string_in(held).is_some();
            return if is_string { self.apply_part_to_base(at, part, now) } else { Ok(Outcome::Stale) };
        }
        let held = found.map(|handle| Entry::at(&self.heap, handle).life());
        let merged = merge_part(held, self.floor_over(at.slot, part.key, part.stamp), part.life, part.stamp);
        let joins = matches!(merged, PartOutcome::Joins | PartOutcome::Waits);
        self.disturb_fill(at, part.key, part.stamp, if joins { Outcome::Applied } else { Outcome::Stale });
        match (merged, found) {
            (PartOutcome::Joins, Some(handle)) => {
                let Change::Expiry(expiry) = part.change;
                let held = Entry::at(&self.heap, handle);
                let is_renewed = held.kind() == Kind::Value && self.is_renewed(held.expiry(), expiry, now);
                self.set_end(at, handle, End { expiry, stamp: part.stamp })?;
                if is_renewed {
                    self.note_regained(at, now);
                }
                Ok(Outcome::Applied)
            }
            (PartOutcome::Waits, _) => self.keep_part(at, found, part).map(|()| Outcome::Applied),
            (PartOutcome::Refused, _) => {
                self.note_refused(at.slot, part.key, part.stamp);
                Ok(Outcome::Refused)
            }
            (PartOutcome::Stale | PartOutcome::Joins, _) => Ok(Outcome::Stale),
        }
    }

    /// Returns whether an entry is older than a write that has arrived and was forgotten. The entry is a newcomer's
    /// then. Finality: if the write is repeated, it would beat that entry and come back.
    pub(super) fn has_outlived(&self, slot: Slot, held: Handle, write: Stamp) -> bool {
        let held = Entry::at(&self.heap, held).stamp();
        write <= self.floor(slot)
            && held < write
            && held.origin.region() != write.origin.region()
            && self.knowledge.has_origin_watermark(slot, write)
    }

    /// Returns whether a record is a string, and an entry a collection that readers see.
    pub(super) fn is_other_type(&self, held: Entry<'_>, record: &Record<'_>) -> bool {
        held.kind() == Kind::Value && record.state.kind() == Kind::Value && self.present(held).shape.is_some()
    }

    #[cold]
    pub(crate) fn note_conflict(&mut self, key: &[u8], conflict: (Clash, Stamp, Stamp), now: Time) {
        self.counters.conflicts += 1;
        self.ledger.note(key, conflict, now);
    }

    /// Logs a write that has lost on arrival against a third region's, as if that had overwritten it.
    ///
    /// A transaction writes two keys, one write loses here, and this node relays the other to a fourth region. Without
    /// the log item the winner would not be sent along, and that region would serve half of the transaction.
    pub(crate) fn log_loser(&mut self, at: Address, key: &[u8], write: Stamp) {
        let is_third = |handle| {
            let winner = Entry::at(&self.heap, handle).stamp();
            winner > write && ![write.origin, self.origin()].map(|it| it.region()).contains(&winner.origin.region())
        };
        let has_fourth = self.settings.peers().count_ones() > 2;
        if has_fourth && self.knowledge.is_news(at.slot, write) && self.find(at, key).is_some_and(is_third) {
            self.append(Item::key(at.slot, at.hash, write));
        }
    }

    /// Keeps a part in a marker because its life is not here. The marker replaces an older life if there is one.
    pub(super) fn keep_part(&mut self, at: Address, found: Option<Handle>, part: &Part<'_>) -> Result<(), HeapFull> {
        let kept = if let Some(former) = found {
            self.replace(at, former, |heap| entry::replace_by_partial(heap, former, part))?
        } else {
            let kept = entry::store_partial(&mut self.heap, part)?;
            self.insert(at, kept)
        };
        self.installed(at, part.stamp);
        self.bury(at, kept);
        Ok(())
    }

    /// Records that a record was refused at the floor. It counts as seen from here on. A consumer that is told so may
    /// still hold an older version of the key: the record may have been evicted here, or the floor may have risen
    /// before all regions had seen what was forgotten. So the consumer gets the slot whole, and drops that older
    /// version. A record that was seen before only matters if something was dropped early since the last refusal.
    fn note_refused(&mut self, slot: Slot, key: &[u8], stamp: Stamp) {
        let is_news = !self.knowledge.has_seen(slot, stamp);
        if is_news {
            self.knowledge.note_unheard(stamp.time);
            self.knowledge.note_forgotten(slot, stamp, self.prefixes.rule(key).is_withheld(), true);
            self.knowledge.note_lost(slot, stamp.time, true);
            self.knowledge.add_traces(slot, &[Trace::of_key(key).by(stamp.origin.region(), false)], stamp);
        }
        if mem::take(&mut self.table_mut(slot).has_early_drops) || is_news {
            self.log_reset(slot);
        }
    }

    /// Removes the entries that meet a condition. Returns whether there were any.
    pub(crate) fn drop_where(&mut self, slot: Slot, condition: impl Fn(Entry<'_>) -> bool) -> bool {
        let doomed = self.handles_where(slot, condition);
        for handle in &doomed {
            let hash = self.hash_of(*handle);
            self.remove(slot, hash, *handle);
        }
        !doomed.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use clock::{Incarnation, Origin, RegionId, Stamp, Time};
    use node_protocol::slot::SlotRange;
    use proptest::prelude::{prop_assert_eq, proptest};

    use crate::{EvictionPolicy, Expiry, Flush, Outcome, Record, Seen, State, Store, StoreOptions};

    fn stamp(time: u64, region: u8) -> Stamp {
        let region = RegionId::new(region).unwrap();
        Stamp { time: Time::from_ntp64(time), origin: Origin::new(region, Incarnation::FIRST) }
    }

    fn store() -> Store {
        let origin = stamp(0, 1).origin;
        let options =
            StoreOptions { origin, start: Time::ZERO, peers: Vec::new(), stripes: 1, log_records: 16, hash_seed: 1 };
        Store::new(&options)
    }

    fn apply(store: &Store, key: &[u8], stamp: Stamp, state: State<'_>) -> Outcome {
        let record = Record { key, stamp, state };
        store.lock(0).apply(store.address(key), &record, &Seen::new(), Time::ZERO).unwrap()
    }

    #[test]
    fn replica_origins_never_count_as_seen() {
        let (store, unborn) = (store(), Origin::new(RegionId::new(1).unwrap(), Incarnation::UNBORN));
        let slot = SlotRange::ALL.first;
        let seen = [(unborn, Time::from_ntp64(5)), (stamp(0, 2).origin, Time::from_ntp64(6))].into_iter().collect();
        store.lock(0).finish_slot(slot, &seen);
        assert_eq!(store.lock(0).seen().at(slot, unborn), Time::ZERO);
        store.lock(0).advance_seen(&SlotRange::ALL, unborn, Time::from_ntp64(5));
        assert!(
            !store.lock(0).seen().origins().any(|origin| origin == unborn),
            "the origin of a replica stands for all unlisted origins"
        );
        assert_eq!(store.lock(0).seen().at(slot, stamp(0, 2).origin), Time::from_ntp64(6));
    }

    proptest! {
        #[test]
        fn record_at_or_under_the_floor_of_its_key_is_refused_exactly_if_that_is_absent(
            steps in proptest::collection::vec((0..6_u8, 0..6_u8, 1..30_u64, 1..4_u8), 1..80),
        ) {
            let store = store();
            store.settings().set_policy(EvictionPolicy::AllKeysRandom);
            for (what, key, time, region) in steps {
                let (key, stamp) = (format!("{{x}}{key}").into_bytes(), stamp(time, region));
                let (at, mut stripe) = (store.address(&key), store.lock(0));
                let state = match what {
                    0 => {
                        stripe.evict_one(Time::ZERO);
                        continue;
                    }
                    1 => {
                        store.settings().set_tombstone_budget(0);
                        stripe.collect(2);
                        store.settings().set_tombstone_budget(usize::MAX);
                        continue;
                    }
                    2 if time < 5 => {
                        stripe.flush(&[SlotRange::ALL], Flush { database: None, stamp });
                        continue;
                    }
                    // A stamp belongs to one write, so it determines the state.
                    _ if time % 3 == 0 => State::Tombstone,
                    _ => VALUE,
                };
                let floor = stripe.floor_over(at.slot, &key, stamp).max(stripe.flushes.stamp(at.slot, &key));
                let absent = stripe.find(at, &key).is_none();
                let outcome = stripe.apply(at, &Record { key: &key, stamp, state }, &Seen::new(), Time::ZERO).unwrap();
                prop_assert_eq!(outcome == Outcome::Refused, absent && stamp <= floor);
            }
        }
    }

    const VALUE: State<'static> = State::Value { bytes: b"v", expiry: None };

    #[test]
    fn flush_of_everything_returns_all_counts_to_zero() {
        let (store, now) = (store(), Time::from_ntp64(1_000));
        let books = |store: &Store| {
            let used: usize = (0..store.stripes()).map(|index| store.lock(index).used_bytes()).sum();
            (used, store.settings().used_bytes(), store.settings().tombstone_bytes(), store.census())
        };
        let (empty, values) = (books(&store), [vec![7; 10], vec![7; 3_000]]);
        for round in 0..2 {
            for number in 0..500_u32 {
                let key = number.to_string();
                let at = store.address(key.as_bytes());
                let mut stripe = store.lock(store.stripe_of(at.slot));
                let expiry = number.is_multiple_of(3).then(|| Expiry::at_unix_ms(u64::from(number) + 1_000_000));
                stripe.write(at, key.as_bytes(), &values[number as usize % 2], expiry, now).unwrap();
                if number.is_multiple_of(5) {
                    stripe.delete(at, key.as_bytes(), now).unwrap();
                }
            }
            assert_eq!((store.census().values, store.census().tombstones), (400, 100), "round {round}");
            store.flush(None, now);
            assert_eq!(books(&store), empty);
        }
    }

    #[test]
    fn flush_spares_records_of_other_regions_stamped_above_it_in_the_same_tick() {
        let store = store();
        apply(&store, b"kept", stamp(5, 3), VALUE);
        apply(&store, b"deleted", stamp(5, 3), State::Tombstone);
        apply(&store, b"flushed", stamp(5, 1), VALUE);
        store.lock(0).flush(&[SlotRange::ALL], Flush { database: None, stamp: stamp(5, 2) });
        assert_eq!(apply(&store, b"kept", stamp(5, 3), VALUE), Outcome::Stale);
        assert_eq!(apply(&store, b"deleted", stamp(5, 2), VALUE), Outcome::Stale);
        assert_eq!(apply(&store, b"flushed", stamp(5, 1), VALUE), Outcome::Refused);
    }
}
