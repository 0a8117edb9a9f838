//! The keys that a stripe asks other regions for, and which region is asked next.

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use clock::{RegionId, Stamp, Time};
use node_protocol::slot::Slot;

use crate::{
    limits::{LACK_ATTEMPTS_MAX, LACK_KEY_BYTES_MAX, LACK_RETRY},
    records::{Change, Expiry, Part, bit},
    settings::Settings,
};

/// How long the regions that were not asked for a key yet have it to themselves.
const PRECEDENCE: Duration = Duration::from_secs(1);

/// A key as it is stored, in the order of slots.
pub(crate) type LackKey = (Slot, Box<[u8]>);

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Lacks {
    keys: BTreeMap<LackKey, Lack>,
    bytes: usize,
    bytes_max: usize,
    /// The key that has had the last [turn](Self::turn).
    turned: Option<LackKey>,
    settings: Arc<Settings>,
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

/// A key that waits for no answer at present.
pub(crate) struct Due {
    /// The life that is wanted, and the stamp that has named it.
    pub(crate) life: Stamp,
    pub(crate) part: Stamp,
    /// Whether it was asked for often enough.
    pub(crate) is_spent: bool,
}

impl Lacks {
    pub(crate) const fn new(bytes_max: usize, settings: Arc<Settings>) -> Self {
        Self { keys: BTreeMap::new(), bytes: 0, bytes_max, turned: None, settings }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    #[inline(always)]
    pub(crate) fn contains(&self, slot: Slot, key: &[u8]) -> bool {
        self.get(slot, key).is_some()
    }

    /// Returns the life that is wanted of a key.
    pub(crate) fn wanted(&self, slot: Slot, key: &[u8]) -> Option<Stamp> {
        self.get(slot, key).map(|lack| lack.life)
    }

    /// Returns whether each region has had a turn to be asked for a key.
    pub(crate) fn has_asked_all(&self, slot: Slot, key: &[u8]) -> bool {
        self.get(slot, key).is_some_and(|lack| self.is_full_round(lack))
    }

    /// Returns whether every region has had its time to answer for a key.
    #[inline]
    pub(crate) fn is_overdue(&self, slot: Slot, key: &[u8], now: Time) -> bool {
        self.get(slot, key).is_some_and(|lack| self.is_full_round(lack) || now > lack.since.after(2 * LACK_RETRY))
    }

    /// Returns the parts that have named the keys of a slot. One with the stamp of its life stands for a marker.
    pub(crate) fn parts(&self, slot: Slot) -> impl Iterator<Item = Part<'_>> {
        let of_slot = self.keys.range((slot, Box::default())..).take_while(move |((of, _), _)| *of == slot);
        of_slot.map(|((_, key), lack)| Part {
            key,
            life: lack.life,
            stamp: lack.part,
            change: Change::Expiry(lack.expiry),
        })
    }

    /// Returns the slot of each key.
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.keys.keys().map(|(slot, _)| *slot)
    }

    /// Returns the key `after` another one, or else the first.
    pub(crate) fn next(&self, after: Option<&LackKey>) -> Option<LackKey> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.keys.range((start, Bound::Unbounded)).next().map(|(key, _)| key.clone())
    }

    /// Returns each key in turn, and `None` after the last one.
    pub(crate) fn turn(&mut self) -> Option<LackKey> {
        self.turned = self.next(self.turned.as_ref());
        self.turned.clone()
    }

    /// Adds the key that a part names, if there is room.
    pub(crate) fn add(&mut self, slot: Slot, part: &Part<'_>, now: Time) {
        let Part { key, life, stamp: part, change: Change::Expiry(expiry) } = *part;
        if key.len() > LACK_KEY_BYTES_MAX || self.bytes >= self.bytes_max {
            return;
        }
        let known = self.keys.entry((slot, key.into())).or_insert_with(|| {
            self.bytes += bytes_of(key);
            self.settings.lacking.fetch_add(1, Relaxed);
            let writer = bit(part.origin.region());
            Lack { life, part, expiry, preferred: writer, unasked: writer, exhausted: 0, attempts: 0, since: now }
        });
        known.exhausted = 0;
        if (life, part) > (known.life, known.part) {
            (known.life, known.part, known.expiry) = (life, part, expiry);
        }
    }

    /// Removes a key. Returns whether it was there.
    #[inline]
    pub(crate) fn remove(&mut self, slot: Slot, key: &[u8]) -> bool {
        let was_there = !self.is_empty() && self.keys.remove(&(slot, key.into())).is_some();
        if was_there {
            self.bytes -= bytes_of(key);
            self.settings.lacking.fetch_sub(1, Relaxed);
        }
        was_there
    }

    /// Returns what is wanted of a key, unless a link that `began` at this time has to wait for an earlier attempt.
    pub(crate) fn due(&self, key: &LackKey, began: Time, now: Time) -> Option<Due> {
        let lack = self.keys.get(key).filter(|lack| !lack.is_pending(began, now))?;
        // The region that has written the key is asked in any case, however long it is cut off.
        let is_spent = lack.attempts >= LACK_ATTEMPTS_MAX && lack.unasked & self.settings.peers() == 0;
        Some(Due { life: lack.life, part: lack.part, is_spent })
    }

    /// Counts an attempt for a key that is [due](Self::due), if it is the turn of this region. Returns whether it is.
    pub(crate) fn ask(&mut self, key: &LackKey, region: RegionId, began: Time, now: Time) -> bool {
        let Some(lack) = self.keys.get_mut(key) else { return false };
        let is_left = lack.attempts < LACK_ATTEMPTS_MAX || lack.unasked & self.settings.peers() == bit(region);
        is_left && lack.ask(region, began, now)
    }

    /// Notes that the answer of a region has found no room. That region is asked next, however often others were.
    pub(crate) fn ask_again(&mut self, slot: Slot, key: &[u8], region: RegionId) {
        if let Some(lack) = self.get_mut(slot, key) {
            (lack.preferred, lack.unasked) = (bit(region), bit(region));
        }
    }

    /// Notes that a region has no more of a remainder than this node. If it gets more, it sends that to all. Returns
    /// whether no region is left to ask.
    pub(crate) fn note_exhausted(&mut self, slot: Slot, key: &[u8], region: RegionId) -> bool {
        let peers = self.settings.peers();
        let Some(lack) = self.get_mut(slot, key) else { return false };
        lack.exhausted |= bit(region);
        peers & !lack.exhausted == 0
    }

    /// Lowers the times of all attempts to `limit` at most.
    pub(crate) fn lower(&mut self, limit: Time) {
        self.keys.values_mut().for_each(|lack| lack.since = lack.since.min(limit));
    }

    /// A search allocates, and most stripes lack nothing.
    #[inline(always)]
    fn get(&self, slot: Slot, key: &[u8]) -> Option<&Lack> {
        if self.is_empty() { None } else { self.keys.get(&(slot, key.into())) }
    }

    fn get_mut(&mut self, slot: Slot, key: &[u8]) -> Option<&mut Lack> {
        if self.is_empty() { None } else { self.keys.get_mut(&(slot, key.into())) }
    }

    fn is_full_round(&self, lack: &Lack) -> bool {
        u32::from(lack.attempts) > self.settings.peers().count_ones()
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

const fn bytes_of(key: &[u8]) -> usize {
    key.len() + 2 * size_of::<(LackKey, Lack)>()
}
