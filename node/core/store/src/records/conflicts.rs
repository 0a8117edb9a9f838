//! The ledger of conflicts: the latest pairs of concurrent writes to one key.
//!
//! If the client of the later write knew of the earlier one, the later write is an overwrite. That is normal, and the
//! ledger ignores it. A *conflict* is a pair of concurrent writes in two regions. One of them is lost although its
//! client was told that it succeeded. Operators want to know whether there are conflicts, and for which keys.
//!
//! # Detection
//! A record arrives, and the key is held in a version of another region. The sender has reported how far it had seen
//! that region (its *row*, which travels in the same stream, ahead of the records that it applies to). If the held
//! version is later than that, the sender had not seen it, and the two writes were concurrent.
//!
//! A row is sent with every heartbeat and not with every record, so it may be older than the record by one heartbeat
//! interval, 50 ms by default. It is also the least over the sender's slots. So an overwrite of a record that arrived
//! within that interval is counted as well: the ledger prefers false positives. It never misses a pair whose writes are
//! further apart than the time to fill a batch. A record that arrives again is counted once, when it first arrives as
//! news.
//!
//! Collections are compared member by member, and a piece counts for one conflict at most. Increments do not conflict
//! with each other.
//!
//! Each region has its own ledger. The region whose write is lost records the conflict when the winner arrives. The
//! region whose write wins may not record it: if the other region receives the winner before it has sent the loser, it
//! does not send the loser.
//!
//! # Cost
//! Without conflicts the ledger costs nothing; each conflict costs a short lock and a copy of the key. The ledger keeps
//! no values. It holds at most [`CONFLICTS_KEPT`] conflicts and drops the oldest; a separate counter continues.

use std::{
    collections::VecDeque,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use clock::{Stamp, Time};

use crate::limits::{CONFLICT_KEY_BYTES_MAX, CONFLICTS_KEPT};

/// What has happened in a conflict that could not have happened on one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clash {
    /// Two regions have set or deleted the key.
    Value,
    /// Two regions have changed one member.
    Member,
    /// Two regions have removed one member. If these were pops, both have returned it.
    Removal,
    /// Two regions have written different types.
    Type,
    /// A reset may have taken increments that were made after it.
    Increment,
    /// A region has written to a key that it had evicted or saw expired, or has evicted a write before it was sent.
    /// That has ended or hidden what this region still had.
    Eviction,
    /// One region has deleted a collection, and another one has changed it later.
    Delete,
    /// One region has emptied a collection, and so has ended the expiry of what another one has added.
    Expiry,
}

impl Clash {
    /// All kinds.
    pub const ALL: [Self; 8] = [
        Self::Value,
        Self::Member,
        Self::Removal,
        Self::Type,
        Self::Increment,
        Self::Eviction,
        Self::Delete,
        Self::Expiry,
    ];

    /// Returns the name that operators see.
    pub const fn name(self) -> &'static str {
        ["value", "member", "removal", "type", "increment", "eviction", "delete", "expiry"][self as usize]
    }
}

/// Two concurrent writes to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The key; a long one is cut to its first [`CONFLICT_KEY_BYTES_MAX`] bytes.
    pub key: Box<[u8]>,
    /// What has happened.
    pub clash: Clash,
    /// The version that won.
    pub winner: Stamp,
    /// The version that was lost.
    pub loser: Stamp,
    /// When the later of the two arrived here, by the clock of this node.
    pub found: Time,
}

/// The latest conflicts. See the module documentation.
#[derive(Debug, Default)]
pub struct Ledger {
    latest: Mutex<VecDeque<Conflict>>,
    totals: [AtomicU64; Clash::ALL.len()],
}

impl Ledger {
    /// Records that `held` and `arrived` are concurrent.
    pub(crate) fn note(&self, key: &[u8], (clash, held, arrived): (Clash, Stamp, Stamp), found: Time) {
        self.totals[clash as usize].fetch_add(1, Relaxed);
        let key = &key[..key.len().min(CONFLICT_KEY_BYTES_MAX)];
        let conflict = Conflict { key: key.into(), clash, winner: held.max(arrived), loser: held.min(arrived), found };
        let mut latest = self.lock();
        if latest.len() == CONFLICTS_KEPT {
            latest.pop_front();
        }
        latest.push_back(conflict);
    }

    /// Returns up to `count` conflicts, the latest first.
    pub fn latest(&self, count: usize) -> Vec<Conflict> {
        self.lock().iter().rev().take(count).cloned().collect()
    }

    /// Returns how many conflicts of a kind there have been.
    pub fn total(&self, clash: Clash) -> u64 {
        self.totals[clash as usize].load(Relaxed)
    }

    /// Removes all conflicts from the ledger. Counters are not reset.
    pub fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Conflict>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use clock::{Incarnation, Origin, RegionId, Stamp, Time};

    use super::{Clash, Ledger};
    use crate::limits::{CONFLICT_KEY_BYTES_MAX, CONFLICTS_KEPT};

    fn stamp(time: u64, region: u8) -> Stamp {
        let region = RegionId::new(region).unwrap();
        Stamp { time: Time::from_ntp64(time), origin: Origin::new(region, Incarnation::FIRST) }
    }

    #[test]
    fn latest_conflicts_come_first_and_the_oldest_are_dropped() {
        let ledger = Ledger::default();
        for time in 0..=CONFLICTS_KEPT as u64 {
            ledger.note(b"key", (Clash::Value, stamp(time, 1), stamp(time, 2)), Time::from_ntp64(time));
        }
        let latest = ledger.latest(usize::MAX);
        assert_eq!(latest.len(), CONFLICTS_KEPT);
        assert_eq!(latest[0].found, Time::from_ntp64(CONFLICTS_KEPT as u64));
        assert_eq!((latest[0].winner.origin, latest[0].loser.origin), (stamp(0, 2).origin, stamp(0, 1).origin));
        assert_eq!(latest.last().unwrap().found, Time::from_ntp64(1));
        assert_eq!(ledger.latest(3).len(), 3);
        ledger.clear();
        assert!(ledger.latest(1).is_empty());
    }

    #[test]
    fn long_keys_are_cut() {
        let ledger = Ledger::default();
        ledger.note(&[b'k'; 10_000], (Clash::Value, stamp(2, 1), stamp(1, 2)), Time::ZERO);
        assert_eq!(ledger.latest(1)[0].key.len(), CONFLICT_KEY_BYTES_MAX);
    }
}
