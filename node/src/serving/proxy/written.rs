//! What a client of the proxy has written, and whether a failed primary may have lost some of it.
//!
//! A client of that primary would have lost its connection. A client of the proxy notices nothing, so its next wait has
//! to say no, unless the writes are known to have survived. The proxy does not see their stamps. But it knows which
//! origin has acknowledged them and when, and that limits the stamps. If the new primary has seen the origin up to that
//! limit, it has the writes. So only those of the last [`LEAD_DRIFTS`] times `max_drift` before a failure stay in doubt.
//!
//! Asking for a token with each write would be exact, but would lock all stripes of the primary each time.
//!
//! A slot that has moved needs no care: its new shard takes over only when a replica has it.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use clock::{Stamp, Time};
use node_cluster::{ClusterMap, Shard, ShardId, limits::RESTAMP_DRIFTS};
use node_protocol::slot::{Slot, SlotSet};

use crate::limits::FAILED_PRIMARIES_MAX;

/// How far a stamp may be ahead of the proxy's clock, in `max_drift`: one for each of the two clocks, and one for a
/// primary that has just been promoted, or has met a stamp of another region.
const LEAD_DRIFTS: u32 = 3;

/// The writes of a client of the proxy.
#[derive(Default)]
pub(super) struct Written {
    /// Their slots. WAIT refers to them.
    slots: SlotSet,
    /// For each shard, the last write that no wait has confirmed.
    latest: BTreeMap<ShardId, Write>,
    /// The same for primaries that have failed since.
    failed: Vec<(ShardId, Write)>,
    /// Whether a primary has failed that is not among those, for lack of room.
    has_overflowed: bool,
    /// Whether some are found to be in doubt. That holds until the client writes again.
    may_be_lost: bool,
}

/// A write that a primary has acknowledged.
struct Write {
    /// The map that names the primary.
    map: Arc<ClusterMap>,
    /// By the clock of the proxy.
    at: Time,
}

/// Writes that have survived if the primary of their shard has seen this stamp in these slots.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Doubt {
    pub(super) shard: ShardId,
    pub(super) until: Stamp,
    pub(super) slots: SlotSet,
}

impl Written {
    /// Returns the slots that the client has ever written to.
    pub(super) const fn slots(&self) -> &SlotSet {
        &self.slots
    }

    /// Returns whether waits have to say no.
    pub(super) const fn may_be_lost(&self) -> bool {
        self.may_be_lost
    }

    /// Notes that the client is about to write to these slots.
    pub(super) fn note(&mut self, slots: impl IntoIterator<Item = Slot>) {
        self.slots.extend(slots);
    }

    /// Notes that the primaries which a map names for these shards have acknowledged writes.
    pub(super) fn note_done(&mut self, map: &Arc<ClusterMap>, shards: impl IntoIterator<Item = ShardId>, now: Time) {
        self.may_be_lost = false;
        for shard in shards {
            if let Some(latest) = self.latest.get_mut(&shard).filter(|latest| Arc::ptr_eq(&latest.map, map)) {
                latest.at = latest.at.max(now);
                continue;
            }
            match self.latest.insert(shard, Write { map: map.clone(), at: now }) {
                Some(former) if !former.has_lost_primary(shard, map) => {}
                Some(_) if self.failed.len() == FAILED_PRIMARIES_MAX => self.has_overflowed = true,
                former => self.failed.extend(former.map(|former| (shard, former))),
            }
        }
    }

    /// Notes that a wait has confirmed all writes.
    pub(super) fn note_confirmed(&mut self) {
        self.latest.clear();
    }

    /// Notes that a [doubt](Self::take_doubts) remains, or that the last write is uncertain.
    pub(super) fn note_lost(&mut self) {
        self.may_be_lost = true;
    }

    /// Returns what to ask the successors of the primaries that have failed by this map. Writes for which no answer
    /// would do count as lost at once.
    pub(super) fn take_doubts(&mut self, map: &ClusterMap, max_drift: Duration) -> Vec<Doubt> {
        let mut failed = mem::take(&mut self.failed);
        failed.extend(self.latest.extract_if(.., |shard, write| write.has_lost_primary(*shard, map)));
        self.may_be_lost |= mem::take(&mut self.has_overflowed);
        let mut doubts = Vec::new();
        for (shard, write) in failed {
            let mut slots = write.map.slots(shard);
            slots.add(&map.slots(shard));
            let slots = slots.intersection(&self.slots);
            match write.limit(shard, map, max_drift) {
                _ if slots.is_empty() => {}
                Some(until) => doubts.push(Doubt { shard, until, slots }),
                None => self.may_be_lost = true,
            }
        }
        doubts
    }
}

impl Write {
    /// Returns whether the shard has another primary by a later map, which may lack some of what the former one had.
    fn has_lost_primary(&self, shard: ShardId, map: &ClusterMap) -> bool {
        // A map that has passed through a node before 0.3.0 only tells of the last promotion.
        let failed_over = |shard: &Shard| if shard.has_all { shard.failed_over } else { shard.since };
        map.shard(shard).is_some_and(|shard| failed_over(shard) > self.map.epoch())
    }

    /// Returns the greatest stamp that the write can have. Returns `None` if the present primary was no replica at the
    /// time: what it has seen then comes from other regions, which lack the keys with a limited reach.
    fn limit(&self, shard: ShardId, map: &ClusterMap, max_drift: Duration) -> Option<Stamp> {
        let heir = map.shard(shard)?;
        self.map.node(heir.primary).filter(|node| node.shard == shard && node.run == heir.run)?;
        let drifts = LEAD_DRIFTS + if self.map.shard(shard)?.is_restamped { RESTAMP_DRIFTS } else { 0 };
        Some(Stamp { time: self.at.after(max_drift.saturating_mul(drifts)), origin: self.map.origin(shard)? })
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use clock::{Stamp, Time};
    use node_cluster::{ClusterMap, MapCommand, Run, ShardId};

    use super::{Doubt, FAILED_PRIMARIES_MAX, Written};
    use crate::parts::cluster::testing::{node, range, two_shards};

    const FIRST: ShardId = ShardId(0);
    const DRIFT: Duration = Duration::from_millis(500);

    #[test]
    fn successor_is_asked_once_about_the_last_write_that_the_failed_primary_has_acknowledged() {
        let (before, mut written) = (Arc::new(two_shards()), writer());
        let after = promoted(&before, false);
        written.note_done(&before, [FIRST], Time::from_unix_ms(1_000));
        written.note_done(&before, [FIRST], Time::from_unix_ms(2_000));
        written.note_done(&before, [ShardId(1)], Time::from_unix_ms(8_000));
        written.note_done(&after, [FIRST], Time::from_unix_ms(9_000));
        let until = Stamp { time: Time::from_unix_ms(2_000).after(3 * DRIFT), origin: before.origin(FIRST).unwrap() };
        assert_eq!(written.take_doubts(&after, DRIFT), [Doubt { shard: FIRST, until, slots: range(8_000, 8_001) }]);
        assert!(written.take_doubts(&after, DRIFT).is_empty() && !written.may_be_lost());
    }

    #[test]
    fn writes_that_are_confirmed_or_handed_over_or_in_other_shards_are_not_in_doubt() {
        let before = Arc::new(two_shards());
        for (shard, is_confirmed, has_all) in [(FIRST, true, false), (FIRST, false, true), (ShardId(1), false, false)] {
            let mut written = writer();
            written.note_done(&before, [shard], Time::ZERO);
            if is_confirmed {
                written.note_confirmed();
            }
            assert!(written.take_doubts(&promoted(&before, has_all), DRIFT).is_empty() && !written.may_be_lost());
        }
    }

    #[test]
    fn hand_over_does_not_hide_the_failure_before_it() {
        let (before, mut written) = (Arc::new(two_shards()), writer());
        let failed = promoted(&before, false);
        written.note_done(&before, [FIRST], Time::ZERO);
        assert_eq!(written.take_doubts(&promoted(&failed, true), DRIFT).len(), 1);
        written.note_done(&failed, [FIRST], Time::ZERO);
        assert!(written.take_doubts(&promoted(&failed, true), DRIFT).is_empty());
    }

    #[test]
    fn writes_count_as_lost_after_too_many_failures_until_the_client_writes_again() {
        let (mut map, mut written) = (Arc::new(two_shards()), writer());
        for _ in 0..FAILED_PRIMARIES_MAX + 2 {
            map = promoted(&map, false);
            written.note_done(&map, [FIRST], Time::ZERO);
        }
        assert!(written.take_doubts(&map, DRIFT).len() == FAILED_PRIMARIES_MAX && written.may_be_lost());
        written.note_done(&map, [FIRST], Time::ZERO);
        assert!(written.take_doubts(&map, DRIFT).is_empty() && !written.may_be_lost());
    }

    /// Returns a client that writes to one slot of each shard.
    fn writer() -> Written {
        let mut written = Written::default();
        written.note(range(8_000, 8_002).iter());
        written
    }

    /// Promotes the replica of the first shard.
    fn promoted(map: &ClusterMap, has_all: bool) -> Arc<ClusterMap> {
        let (mut map, former) = (map.clone(), (map.shard(FIRST).unwrap().primary, Run(1)));
        let node = node(0, u8::from(former.0 == node(0, 0)));
        map.apply(&MapCommand::Promote { shard: FIRST, node, run: Run(1), former, has_all, at: Time::ZERO }).unwrap();
        Arc::new(map)
    }
}
