//! Values that a node lacks, and gets again from other regions.
//!
//! A new expiry travels without its value. A region may have dropped that value meanwhile: it was evicted, or it
//! expired during a cut while another region kept extending it. The region then notes the key, and asks for it over its
//! links: first the region that has changed the expiry, then the others. The answer is the record and its part, after
//! what the sender has seen of the slot. So it is accepted under the floor, unless it is in
//! [doubt](crate::progress::doubt).
//!
//! A region also asks for a value of which it got only a marker, where another region may have more: a third region has
//! evicted it before it passed it on, or a rule for its prefix leaves the sender out.
//!
//! Replicas and the targets of slot moves note keys as well, and ask for them when they own the slot. Until then they
//! get what their primary regains. A new primary may have had such a value all along, so it sends their slots again.
//!
//! # Lives under two names
//! A peer of protocol 3 gets a new expiry as a whole value with the stamp of that expiry, and takes that stamp for the
//! life. After an upgrade, later expiries name an earlier life than the one it holds. It looks the same if the key was
//! set anew at the same time. The two cases differ in what the sender had seen: a node that knows the later stamp and
//! still holds the earlier life shows that the stamp began none.

use std::{collections::BTreeMap, ops::Bound, sync::atomic::Ordering::Relaxed, time::Duration};

use clock::{Incarnation, Origin, RegionId, Stamp, Time};
use node_protocol::slot::Slot;

use super::Stripe;
use crate::{
    limits::{LACK_ATTEMPTS_MAX, LACK_BYTES_MAX, LACK_KEY_BYTES_MAX, LACK_RETRY},
    memory::{End, Entry, Handle, HeapFull},
    progress::Seen,
    records::{Address, Change, Expiry, Kind, Part, Record, State, bit},
};

/// How long the regions that were not asked for a key yet have it to themselves.
const PRECEDENCE: Duration = Duration::from_secs(1);

/// A key as it is stored, in the order of slots.
pub(crate) type LackKey = (Slot, Box<[u8]>);

/// The keys whose values a stripe lacks.
#[derive(Debug, Default)]
pub(crate) struct Lacks {
    keys: BTreeMap<LackKey, Lack>,
    bytes: usize,
}

#[derive(Debug)]
struct Lack {
    /// The life that is wanted.
    life: Stamp,
    /// The stamp of the part or marker that has named it.
    part: Stamp,
    /// The expiry that the part has set.
    expiry: Option<Expiry>,
    /// The regions that have precedence at the next attempt, with one bit for each id.
    preferred: u64,
    /// The bit of a region that has to be asked: that of `part`, or the sender of an answer that has found no room.
    unasked: u64,
    /// The regions that have sent a copy since the key was last noted, and have no more of it than this node.
    exhausted: u64,
    attempts: u8,
    /// When the last attempt was made, or else the key was noted.
    since: Time,
}

impl Lacks {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    #[inline(always)]
    pub(crate) fn contains(&self, slot: Slot, key: &[u8]) -> bool {
        !self.is_empty() && self.keys.contains_key(&(slot, key.into()))
    }

    /// Lowers the times of all attempts to `limit` at most.
    pub(super) fn lower(&mut self, limit: Time) {
        self.keys.values_mut().for_each(|lack| lack.since = lack.since.min(limit));
    }

    fn of_slot(&self, slot: Slot) -> impl Iterator<Item = (&[u8], &Lack)> {
        let of_slot = self.keys.range((slot, Box::default())..).take_while(move |((of, _), _)| *of == slot);
        of_slot.map(|((_, key), lack)| (&**key, lack))
    }

    const fn bytes_of(key: &[u8]) -> usize {
        key.len() + 2 * size_of::<(LackKey, Lack)>()
    }
}

impl Lack {
    /// Returns whether an attempt has to be answered or given up before a link that `began` at this time makes another.
    /// One that was made before may have been lost with its connection.
    fn is_pending(&self, began: Time, now: Time) -> bool {
        self.attempts > 0 && began <= self.since && now < self.since.after(LACK_RETRY)
    }

    /// Makes an attempt, if it is the turn of this region.
    fn ask(&mut self, region: RegionId, began: Time, now: Time) -> bool {
        let (bit, was_lost) = (bit(region), self.attempts > 0 && self.since < began);
        let due = if self.attempts == 0 { self.since } else { self.since.after(LACK_RETRY) };
        if self.preferred & bit == 0 && !was_lost && now < due.after(PRECEDENCE) {
            return false;
        }
        let is_new_round = self.attempts == 0 || self.preferred & bit == 0;
        self.preferred = if is_new_round { !bit } else { self.preferred & !bit };
        (self.attempts, self.since, self.unasked) = (self.attempts.saturating_add(1), now, self.unasked & !bit);
        true
    }
}

impl Stripe {
    /// Notes the key of a part that has arrived, if its value is wanted here and missing.
    pub(crate) fn note_lack(&mut self, at: Address, part: &Part<'_>, now: Time) {
        let Change::Expiry(expiry) = part.change;
        let has_expired = expiry.is_some_and(|expiry| expiry.has_passed(now.unix_ms()));
        let held = self.find(at, part.key).map(|handle| Entry::at(&self.heap, handle));
        // A life under another name has to learn even of an expiry that has passed.
        let is_due = held.is_some_and(|held| held.stamp() > part.life) || !has_expired;
        let is_wanted = || self.prefixes.rule(part.key).shares_values_with(self.origin().region());
        if is_due && self.is_lacking(held, part.life, part.stamp) && is_wanted() {
            self.add_lack(at.slot, part, now);
        }
    }

    /// Notes the key of a marker that has arrived, if it may stand for a value that the sender was not allowed to have,
    /// or for one that the sender has evicted and a third region holds. `sender` is the region that it comes from. A
    /// piece that names a lack counts as a marker.
    pub(crate) fn note_marker(&mut self, slot: Slot, key: &[u8], stamp: Stamp, sender: RegionId, now: Time) {
        let (rule, own) = (self.prefixes.rule(key), self.origin().region());
        // Inside a region that evicts, most markers are of its own evictions.
        let passing_on = sender != stamp.origin.region() && (sender != own || self.counters.evicted == 0);
        let has_third = sender != own && self.settings.peers() & !bit(sender) != 0;
        if rule.lists(own) || (passing_on || has_third) && rule.shares_values_with(own) {
            self.ask_for(slot, key, stamp, now);
        }
    }

    /// Notes a key whose latest write has this stamp.
    pub(crate) fn ask_for(&mut self, slot: Slot, key: &[u8], stamp: Stamp, now: Time) {
        self.add_lack(slot, &Part { key, life: stamp, stamp, change: Change::Expiry(None) }, now);
    }

    /// Asks for a collection whose latest write has this stamp, first at a region that holds it. Returns whether the
    /// collection is missing here.
    pub fn ask_for_collection(&mut self, at: Address, key: &[u8], stamp: Stamp, holder: RegionId, now: Time) -> bool {
        let held = self.find(at, key).map(|handle| Entry::at(&self.heap, handle));
        let is_missing = self.is_lacking(held, stamp, stamp) && !self.has_flushed(at.slot, key, stamp);
        if is_missing {
            let of_holder = Stamp { origin: Origin::new(holder, Incarnation::FIRST), ..stamp };
            self.add_lack(at.slot, &Part { key, life: stamp, stamp: of_holder, change: Change::Expiry(None) }, now);
        }
        is_missing
    }

    fn add_lack(&mut self, slot: Slot, part: &Part<'_>, now: Time) {
        let Part { key, life, stamp: part, change: Change::Expiry(expiry) } = *part;
        let bytes_max = self.knowledge.share_of(LACK_BYTES_MAX);
        if key.len() > LACK_KEY_BYTES_MAX || self.lacks.bytes >= bytes_max || self.has_flushed(slot, key, life) {
            return;
        }
        let known = self.lacks.keys.entry((slot, key.into())).or_insert_with(|| {
            self.lacks.bytes += Lacks::bytes_of(key);
            self.settings.lacking.fetch_add(1, Relaxed);
            let writer = bit(part.origin.region());
            Lack { life, part, expiry, preferred: writer, unasked: writer, exhausted: 0, attempts: 0, since: now }
        });
        known.exhausted = 0;
        if (life, part) > (known.life, known.part) {
            (known.life, known.part, known.expiry) = (life, part, expiry);
        }
    }

    /// Stops asking for the key of a record that has arrived, if it is the wanted life or a later one.
    pub(crate) fn note_answer(&mut self, slot: Slot, record: &Record<'_>) {
        let lack = self.lacks.keys.get(&(slot, record.key.into()));
        if record.state != State::Evicted && lack.is_some_and(|lack| lack.life <= record.stamp) {
            self.end_lack(slot, record.key);
        }
    }

    /// Notes that the answer of a region has found no room. That region is asked next, however often others were.
    pub(crate) fn ask_again(&mut self, slot: Slot, key: &[u8], region: RegionId) {
        if let Some(lack) = (!self.lacks.is_empty()).then(|| self.lacks.keys.get_mut(&(slot, key.into()))).flatten() {
            (lack.preferred, lack.unasked) = (bit(region), bit(region));
        }
    }

    /// Notes that a region has no more of a remainder than this node. If it gets more, it sends that to all.
    pub(super) fn note_exhausted(&mut self, slot: Slot, key: &[u8], region: RegionId) {
        let Some(lack) = self.lacks.keys.get_mut(&(slot, key.into())) else { return };
        lack.exhausted |= bit(region);
        if self.settings.peers() & !lack.exhausted == 0 {
            self.end_lack(slot, key);
        }
    }

    pub(super) fn end_lack(&mut self, slot: Slot, key: &[u8]) {
        if !self.lacks.is_empty() && self.lacks.keys.remove(&(slot, key.into())).is_some() {
            self.lacks.bytes -= Lacks::bytes_of(key);
            self.settings.lacking.fetch_sub(1, Relaxed);
            let at = self.address(slot, key);
            let held = self.find(at, key).map(|handle| Entry::at(&self.heap, handle));
            if let Some(stamp) = held.filter(|held| held.kind() != Kind::Value).map(Entry::newest) {
                self.graveyard.take_in(at, stamp);
            }
        }
    }

    /// Returns whether an entry waits for an answer. It is not forgotten early until its lack has ended: its trace would
    /// put the answer in doubt.
    pub(super) fn is_awaited(&self, slot: Slot, handle: Handle) -> bool {
        self.lacks.contains(slot, Entry::at(&self.heap, handle).key()) && self.knowledge.may_stamp(slot)
    }

    /// Returns whether every region has had its time to answer for a key.
    pub(super) fn is_overdue(&self, slot: Slot, key: &[u8], now: Time) -> bool {
        let lack = self.lacks.keys.get(&(slot, key.into()));
        lack.is_some_and(|lack| self.is_full_round(lack.attempts) || now > lack.since.after(2 * LACK_RETRY))
    }

    /// Returns whether each region has had a turn to be asked for a key.
    pub(super) fn has_asked_all(&self, slot: Slot, key: &[u8]) -> bool {
        self.lacks.keys.get(&(slot, key.into())).is_some_and(|lack| self.is_full_round(lack.attempts))
    }

    /// Returns whether so many attempts have given each region a turn.
    fn is_full_round(&self, attempts: u8) -> bool {
        u32::from(attempts) > self.settings.peers().count_ones()
    }

    /// Returns whether other regions are being asked for a key.
    pub fn is_asking(&self, slot: Slot, key: &[u8]) -> bool {
        self.lacks.contains(slot, key)
    }

    /// Stops asking for the keys of a slot.
    pub(super) fn clear_lacks(&mut self, slot: Slot) {
        let keys: Vec<Box<[u8]>> = self.lacks.of_slot(slot).map(|(key, _)| key.into()).collect();
        keys.iter().for_each(|key| self.end_lack(slot, key));
    }

    /// Returns the parts that have made this node ask for the absent keys of a slot. One with the stamp of its life
    /// stands for a marker.
    pub(crate) fn lacking_parts(&self, slot: Slot) -> impl Iterator<Item = Part<'_>> {
        let is_absent = move |(key, _): &(&[u8], &Lack)| self.find(self.address(slot, key), key).is_none();
        let absent = self.lacks.of_slot(slot).filter(is_absent);
        absent.map(|(key, lack)| Part { key, life: lack.life, stamp: lack.part, change: Change::Expiry(lack.expiry) })
    }

    /// Returns the slots of the keys that are lacking, unless this node has evicted something itself.
    pub fn lacking_slots(&self) -> impl Iterator<Item = Slot> {
        self.lacks.keys.keys().map(|(slot, _)| *slot).take_while(|_| self.counters.evicted == 0)
    }

    pub(crate) fn next_lack(&self, after: Option<&LackKey>) -> Option<LackKey> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.lacks.keys.range((start, Bound::Unbounded)).next().map(|(key, _)| key.clone())
    }

    /// Returns whether to ask a region for a key. Gives up a key that is no longer lacking, or was asked often enough.
    pub(crate) fn ask(&mut self, key @ (slot, name): &LackKey, region: RegionId, began: Time, now: Time) -> bool {
        let at = self.address(*slot, name);
        self.find(at, name).into_iter().for_each(|handle| _ = self.stop_hiding(*slot, handle));
        let lack = self.lacks.keys.get(key).filter(|lack| !lack.is_pending(began, now));
        let Some(&Lack { life, part, attempts, unasked, .. }) = lack else { return false };
        if self.is_full_round(attempts) {
            // Beside a dead region, the frontier would never end the wait.
            self.find(at, name).into_iter().for_each(|handle| _ = self.stop_waiting(*slot, handle));
        }
        let held = self.find(at, name).map(|handle| Entry::at(&self.heap, handle));
        // The region that has written the key is asked in any case, however long it is cut off.
        let awaited = unasked & self.settings.peers();
        let is_spent = attempts >= LACK_ATTEMPTS_MAX;
        if is_spent && awaited == 0 || !self.is_lacking(held, life, part) || self.has_flushed(*slot, name, life) {
            self.end_lack(*slot, name);
            return false;
        }
        if is_spent && awaited != bit(region) {
            return false;
        }
        self.lacks.keys.get_mut(key).is_some_and(|lack| lack.ask(region, began, now))
    }

    /// Gives a value the name that a part has for its life, if that is the stamp of its expiry. Returns the entry.
    pub(super) fn adopt_name(
        &mut self,
        at: Address,
        handle: Handle,
        part: &Part<'_>,
        now: Time,
    ) -> Result<Handle, HeapFull> {
        let held = Entry::at(&self.heap, handle);
        if held.kind() != Kind::Value || held.end().is_none_or(|end| end.stamp != part.life) {
            return Ok(handle);
        }
        let (bytes, expiry) = (&held.plain(&mut self.unpacked).value().to_vec(), held.expiry());
        let record = Record { key: part.key, stamp: part.life, state: State::Value { bytes, expiry } };
        self.install_anew(at, Some(handle), &record, now)?;
        self.compress_written(at, part.key, bytes);
        Ok(self.find(at, part.key).expect("the value was just installed"))
    }

    /// Applies a part to a life that is held under a later name, if it is certain that it is the same life. `holder` is
    /// what a node that holds the part's life has seen. Returns whether the part was applied.
    pub(crate) fn join_renamed(
        &mut self,
        at: Address,
        part: &Part<'_>,
        holder: Option<&Seen>,
    ) -> Result<bool, HeapFull> {
        let Some(handle) = self.find(at, part.key) else { return Ok(false) };
        let held = Entry::at(&self.heap, handle);
        let name = held.stamp();
        let was_seen = name.origin == part.stamp.origin || holder.is_some_and(|seen| name.time <= seen.at(name.origin));
        if !(was_seen && may_be_renamed(held, part.life, part.stamp)) {
            return Ok(false);
        }
        let Change::Expiry(expiry) = part.change;
        self.replace_fill(at, part.key);
        self.set_end(at, handle, End { expiry, stamp: part.stamp }).map(|()| true)
    }

    /// Returns whether a node that holds this of a key has a use for the life that a part names.
    fn is_lacking(&self, held: Option<Entry<'_>>, life: Stamp, part: Stamp) -> bool {
        let is_missing =
            |held: Entry<'_>| held.kind() == Kind::Evicted && (held.stamp() == life || held.is_collection());
        let is_remainder = |held| self.stored(held).is_some_and(|stored| stored.head().dropped > Time::ZERO);
        held.is_none_or(|held| is_missing(held) || is_remainder(held) || may_be_renamed(held, life, part))
    }
}

/// Returns whether an entry may be the life that a part names, under the stamp of an earlier part.
fn may_be_renamed(held: Entry<'_>, life: Stamp, part: Stamp) -> bool {
    held.kind() != Kind::Tombstone
        && !held.is_partial()
        && !held.is_collection()
        && life < held.stamp()
        && held.newest() < part
}
