//! The audit: a continuous background check that two regions hold the same data.
//!
//! Links transfer every write, and `seen` records what has arrived. The audit verifies that both work, at a cost of
//! eight bytes per slot and round. Each primary computes a checksum of each of its slots ([`Audit`]) for an *instant*
//! that all regions derive from their clocks in the same way, and sends the checksums to every other region. There the
//! primary of each slot compares them with its own checksums for the same instant ([`Auditor`]).
//!
//! # Slots that do not change
//! Two checksums of a slot that receives writes can differ, since they are not computed at the same moment and links
//! have latency. So a single difference means nothing. But if *both* checksums are unchanged in the next round, then
//! neither side has changed the slot for a whole interval. If each side has also heard the other within half an
//! interval, no record is in flight either: the two differ permanently. These slots are counted. A slot that changes in
//! every round is never judged; `meridian region verify` compares individual keys and covers such slots as well.
//!
//! # Instants
//! Instants are multiples of the interval in wall time, so regions with the same interval use the same instants. A
//! checksum covers only values that do not expire before the second instant after the next one. That time is ahead of
//! all clocks, so no value is counted as expired on one side only.
//!
//! # Differences that are not faults
//! Checksums cover keys, values and expiries. Older peers also count stamps, which can differ in regions that agree.
//!
//! A region that evicts lacks the evicted values. Records that were forgotten above the frontier may be missing in one
//! region but not in another. The audit reports these as differences, so an alert on it has to take into account
//! whether a region evicts.
//!
//! # Hostile peers
//! A hostile peer can only claim differences, and one checksum per slot is stored for each region.

use std::{collections::BTreeMap, time::Duration};

use clock::{RegionId, Time};
use node_protocol::slot::Slot;

use crate::{limits::UNSTAMPED_AUDITS_SINCE, stream::Audit};

/// Returns the time until the next round, and the instant for its checksums.
pub fn next_audit(wall: Time, interval: Duration) -> (Duration, Time) {
    let interval = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(1);
    let now = wall.unix_ms();
    let next = (now / interval + 1).saturating_mul(interval);
    (Duration::from_millis(next - now), Time::from_unix_ms(next.saturating_add(interval.saturating_mul(2))))
}

/// Returns whether the lag behind a region is low enough for a comparison: nothing that the region wrote an interval
/// ago is still in flight.
pub fn audit_is_conclusive(lag: Duration, interval: Duration) -> bool {
    lag <= interval / 2
}

/// The checksums of this node for one instant.
#[derive(Clone, Debug)]
pub struct Checksums {
    /// Those of what readers see.
    pub unstamped: Audit,
    /// Those that include stamps; `None` without an older peer.
    pub stamped: Option<Audit>,
}

impl Checksums {
    /// Returns the checksums that a link with this version of the protocol carries.
    pub const fn in_version(&self, version: u16) -> Option<&Audit> {
        if version >= UNSTAMPED_AUDITS_SINCE { Some(&self.unstamped) } else { self.stamped.as_ref() }
    }
}

/// Compares the checksums of this node with those of other regions.
#[derive(Debug, Default)]
pub struct Auditor {
    ours: Option<Checksums>,
    peers: BTreeMap<RegionId, Compared>,
}

/// The comparison with another region.
#[derive(Debug, Default)]
struct Compared {
    /// The other region's checksums for instants for which this node has none yet.
    told: BTreeMap<Slot, Told>,
    /// The slots that differed in the last comparison.
    pairs: BTreeMap<Slot, Pair>,
    compared: u64,
}

/// A checksum of another region.
#[derive(Clone, Copy, Debug)]
struct Told {
    at: Time,
    sum: u64,
    /// The version of the protocol in which it has come.
    version: u16,
}

/// Two different checksums of a slot.
#[derive(Clone, Copy, Debug)]
struct Pair {
    at: Time,
    theirs: u64,
    ours: u64,
    /// Both checksums were the same in an earlier round.
    is_settled: bool,
}

impl Auditor {
    /// Sets the checksums of all slots of this node. `is_current` returns for a region whether all its writes have
    /// arrived here, except those younger than half an interval.
    pub fn took(&mut self, ours: Checksums, is_current: impl Fn(RegionId) -> bool) {
        let Audit { at, sums, .. } = &ours.unstamped;
        for (from, peer) in &mut self.peers {
            peer.pairs.retain(|slot, _| sums.contains_key(slot));
            let told = std::mem::take(&mut peer.told);
            if is_current(*from) {
                told.iter().for_each(|(slot, told)| peer.compare(*slot, *told, &ours));
            }
            // Checksums for a later instant are compared when this node has checksums for that instant.
            peer.told = told.into_iter().filter(|(slot, told)| told.at > *at && sums.contains_key(slot)).collect();
        }
        self.ours = Some(ours);
    }

    /// Handles the checksums of another region, which have come in a `version` of the protocol. Slots that this node
    /// does not own are ignored.
    pub fn heard(&mut self, from: RegionId, theirs: &Audit, version: u16, is_current: bool) {
        let Some(ours) = self.ours.as_ref().filter(|_| theirs.is_current) else { return };
        let peer = self.peers.entry(from).or_default();
        for (&slot, &sum) in theirs.sums.iter().filter(|(slot, _)| ours.unstamped.sums.contains_key(slot)) {
            let told = Told { at: theirs.at, sum, version };
            if told.at > ours.unstamped.at {
                peer.told.insert(slot, told);
            } else if is_current {
                peer.compare(slot, told, ours);
            }
        }
    }

    /// Removes a region.
    pub fn forget(&mut self, region: RegionId) {
        self.peers.remove(&region);
    }

    /// Returns the slots in which that region and this node differ, and have not changed for an interval.
    pub fn differing(&self, from: RegionId) -> impl Iterator<Item = Slot> {
        let pairs = self.peers.get(&from).into_iter().flat_map(|peer| &peer.pairs);
        pairs.filter(|(_, pair)| pair.is_settled).map(|(slot, _)| *slot)
    }

    /// Returns how many slots were compared with that region, summed over all rounds.
    pub fn compared(&self, from: RegionId) -> u64 {
        self.peers.get(&from).map_or(0, |peer| peer.compared)
    }
}

impl Compared {
    fn compare(&mut self, slot: Slot, Told { at, sum: theirs, version }: Told, ours: &Checksums) {
        let ours = ours.in_version(version).filter(|ours| ours.at == at);
        let Some(&ours) = ours.and_then(|ours| ours.sums.get(&slot)) else { return };
        self.compared += 1;
        if theirs == ours {
            self.pairs.remove(&slot);
            return;
        }
        let former = self.pairs.get(&slot).filter(|pair| (pair.theirs, pair.ours) == (theirs, ours));
        let is_settled = former.is_some_and(|pair| pair.is_settled || pair.at < at);
        let since = former.map_or(at, |pair| pair.at);
        self.pairs.insert(slot, Pair { at: since, theirs, ours, is_settled });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::{Incarnation, Origin, RegionId, Stamp, Time};
    use node_protocol::slot::Slot;
    use node_store::{Digest, Record, State};

    use super::{Auditor, Checksums, next_audit};
    use crate::{limits::PROTOCOL_VERSION, stream::Audit};

    const PEER: RegionId = RegionId::MIN;

    fn at(round: u64) -> Time {
        Time::from_unix_ms(1_800_000_000_000 + round * 60_000)
    }

    /// Returns the digest of one record with this value.
    fn digest(value: u8) -> Digest {
        let stamp = Stamp { time: at(0), origin: Origin::new(PEER, Incarnation::new(1)) };
        Digest::of(&Record { key: b"key", stamp, state: State::Value { bytes: &[value], expiry: None } }, 0)
    }

    /// Returns the audit of a round, from pairs of slot and value.
    fn audit(round: u64, slots: &[(u16, u8)]) -> Audit {
        let slots = slots.iter().map(|(slot, value)| (Slot::new(*slot).unwrap(), digest(*value)));
        Audit { is_current: true, ..Audit::new(at(round), slots) }
    }

    /// The same for a node without older peers.
    fn own(round: u64, slots: &[(u16, u8)]) -> Checksums {
        Checksums { unstamped: audit(round, slots), stamped: None }
    }

    fn differing(auditor: &Auditor) -> Vec<u16> {
        auditor.differing(PEER).map(Slot::number).collect()
    }

    /// Runs a round with the checksums of both sides.
    fn round(auditor: &mut Auditor, number: u64, ours: &[(u16, u8)], theirs: &[(u16, u8)]) {
        auditor.took(own(number, ours), |_| true);
        auditor.heard(PEER, &audit(number, theirs), PROTOCOL_VERSION, true);
    }

    #[test]
    fn regions_use_the_same_instants() {
        let interval = Duration::from_secs(60);
        for (now, pause) in [(59_999, 1), (60_000, 60_000), (60_001, 59_999), (119_000, 1_000)] {
            let (until, at) = next_audit(Time::from_unix_ms(now), interval);
            assert_eq!(until, Duration::from_millis(pause));
            let next = if now < 60_000 { 60_000 } else { 120_000 };
            assert_eq!(at, Time::from_unix_ms(next + 120_000));
        }
        assert_eq!(next_audit(Time::from_unix_ms(5), Duration::MAX).1, Time::from_unix_ms(u64::MAX));
    }

    #[test]
    fn slot_that_differs_twice_without_change_is_reported() {
        let mut auditor = Auditor::default();
        round(&mut auditor, 1, &[(1, 1), (2, 2), (3, 3)], &[(1, 1), (2, 9), (3, 9)]);
        assert_eq!(differing(&auditor), []);
        // The third slot still receives writes.
        round(&mut auditor, 2, &[(1, 1), (2, 2), (3, 3)], &[(1, 1), (2, 9), (3, 8)]);
        assert_eq!((differing(&auditor), auditor.compared(PEER)), (vec![2], 6));
        round(&mut auditor, 3, &[(1, 1), (2, 9), (3, 8)], &[(1, 1), (2, 9), (3, 8)]);
        assert_eq!(differing(&auditor), []);
    }

    #[test]
    fn order_of_the_two_sides_does_not_matter() {
        let mut auditor = Auditor::default();
        auditor.took(own(0, &[(1, 1)]), |_| true);
        for number in 1..3 {
            auditor.heard(PEER, &audit(number, &[(1, 2), (7, 7)]), PROTOCOL_VERSION, true);
            auditor.took(own(number, &[(1, 1)]), |_| true);
        }
        assert_eq!((differing(&auditor), auditor.compared(PEER)), (vec![1], 2));
    }

    #[test]
    fn older_peer_is_compared_by_checksums_with_stamps() {
        for (version, has_stamps, slots, compared) in
            [(5, true, vec![1], 4), (6, true, vec![2], 4), (5, false, vec![], 0)]
        {
            let mut auditor = Auditor::default();
            for number in 1..3 {
                let stamped = has_stamps.then(|| audit(number, &[(1, 3), (2, 4)]));
                auditor.took(Checksums { stamped, ..own(number, &[(1, 1), (2, 2)]) }, |_| true);
                auditor.heard(PEER, &audit(number, &[(1, 1), (2, 4)]), version, true);
            }
            assert_eq!((differing(&auditor), auditor.compared(PEER)), (slots, compared), "version {version}");
        }
    }

    #[test]
    fn repeated_round_counts_once() {
        let mut auditor = Auditor::default();
        for _ in 0..3 {
            round(&mut auditor, 1, &[(1, 1)], &[(1, 2)]);
        }
        assert_eq!(differing(&auditor), []);
    }

    #[test]
    fn nothing_is_compared_while_either_side_is_behind() {
        let mut auditor = Auditor::default();
        for number in 1..4 {
            auditor.took(own(number, &[(1, 1)]), |_| false);
            auditor.heard(PEER, &audit(number, &[(1, 2)]), PROTOCOL_VERSION, false);
            auditor.heard(PEER, &Audit { is_current: false, ..audit(number, &[(1, 2)]) }, PROTOCOL_VERSION, true);
        }
        assert_eq!((differing(&auditor), auditor.compared(PEER)), (vec![], 0));
    }

    #[test]
    fn moved_slots_and_removed_regions_are_forgotten() {
        let mut auditor = Auditor::default();
        (1..3).for_each(|number| round(&mut auditor, number, &[(1, 1), (2, 1)], &[(1, 2), (2, 2)]));
        assert_eq!(differing(&auditor), [1, 2]);
        auditor.took(own(3, &[(2, 1)]), |_| true);
        assert_eq!(differing(&auditor), [2]);
        auditor.forget(PEER);
        assert_eq!(differing(&auditor), []);
    }
}
