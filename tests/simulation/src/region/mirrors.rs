//! Compares a replica with its primary while clients write.
//!
//! Some batches that drain a feed carry what the primary [serves](Served) at that moment. The replica has to serve the
//! same once it has applied the batch. A check at rest would miss each difference that a later write has covered.

use std::{collections::BTreeMap, time::Duration};

use clock::{Incarnation, Stamp, Time};
use node_protocol::slot::{Slot, SlotSet};
use node_store::{Digest, Kind, Record, ScanPosition, Store};

use super::Process;
use crate::names::{SLOTS, slot};

/// Values that expire so soon are left out, since each node expires them by its own clock.
const AHEAD: Duration = Duration::from_secs(1);

/// The digest of each key with a value. It is that of the empty set if the key is not compared: it expires soon, or the
/// primary is fetching a value that has expired only there.
type Digests = BTreeMap<Vec<u8>, Digest>;

/// What a primary serves of the slots of its shard.
pub(crate) struct Served {
    slots: SlotSet,
    at: Time,
    keys: Digests,
}

impl Served {
    pub(super) fn by(primary: &Process, now: Duration) -> Self {
        let mut slots = primary.slots_of_shard();
        primary.store.owned().inspect(|owned| slots = slots.intersection(owned));
        let at = primary.clock.at(now).wall.after(AHEAD);
        Self { keys: digests(&primary.store, &slots, at), slots, at }
    }

    /// Compares a replica that has just applied the batch. One that `evicts` by itself may lack whole keys.
    pub(super) fn compare(&self, replica: &Process, evicts: bool, now: Duration) -> Result<(), String> {
        if replica.clock.at(now).wall >= self.at {
            return Ok(());
        }
        let slots = self.slots.intersection(&replica.slots_of_shard());
        let held = digests(&replica.store, &slots, self.at);
        for key in self.keys.keys().filter(|key| !evicts && slots.contains(Slot::of(key))).chain(held.keys()) {
            let what = match [self.keys.get(key), held.get(key)] {
                both if both[0] == both[1] || both.contains(&Some(&Digest::default())) => continue,
                [Some(_), Some(_)] => "differs from its primary in",
                [_, None] => "lacks",
                [None, _] => "serves, unlike its primary,",
            };
            return Err(format!("{} {what} {} at {now:?}", replica.label(), key.escape_ascii()));
        }
        Ok(())
    }
}

impl Process {
    /// Returns the slots of its shard, by the map that it has carried out.
    fn slots_of_shard(&self) -> SlotSet {
        self.carried.shard_of(self.node.id).map_or_default(|(shard, _)| self.carried.slots(shard))
    }
}

fn digests(store: &Store, slots: &SlotSet, at: Time) -> Digests {
    let (mut keys, is_primary) = (BTreeMap::new(), store.origin().incarnation() != Incarnation::UNBORN);
    for slot in (0..SLOTS).map(slot).filter(|slot| slots.contains(*slot)) {
        let stripe = store.lock(store.stripe_of(slot));
        stripe.walk_records(slot, ScanPosition::default(), at, &mut { usize::MAX }, |record| {
            // Each node folds patches in its own time, which changes the stamp.
            let digest = Digest::of(&Record { stamp: Stamp::ZERO, ..*record }, at.unix_ms());
            let counts = record.state.kind() == Kind::Value || is_primary && stripe.is_asking(slot, record.key);
            keys.extend(counts.then(|| (record.key.to_vec(), digest)));
            true
        });
    }
    keys
}
