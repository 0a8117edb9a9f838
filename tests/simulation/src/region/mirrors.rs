//! Compares a replica, or the target of a slot move, with its original while clients write.
//!
//! Some batches that drain a feed carry what the original [serves](Served) at that moment. The mirror has to serve the
//! same once it has applied the batch. A check at rest would miss each difference that a later write has covered.

use std::{collections::BTreeMap, time::Duration};

use clock::{Stamp, Time};
use node_cluster::Purpose;
use node_protocol::slot::{Slot, SlotSet};
use node_store::{Digest, Kind, Record, ScanPosition, Store};

use super::Process;
use crate::names::{SLOTS, slot};

/// Values that expire so soon are left out, since each node expires them by its own clock.
const AHEAD: Duration = Duration::from_secs(1);

/// The digest of each key that counts. That of the empty set stands for a key that is not compared.
type Digests = BTreeMap<Vec<u8>, Digest>;

/// What a primary serves of the slots of a feed.
pub(crate) struct Served {
    slots: SlotSet,
    at: Time,
    keys: Digests,
}

impl Served {
    /// Returns `None` for a feed that goes to no mirror.
    pub(super) fn by(primary: &Process, purpose: &Purpose, now: Duration) -> Option<Self> {
        let fed = match purpose {
            Purpose::Follow => primary.slots_of_shard(),
            Purpose::Move(moving) => moving.slots.clone(),
            Purpose::Return => return None,
        };
        // A clock that was set back has expired values before their time, and the mirror may not have.
        let at = primary.clock.at(now).wall.after(AHEAD).max(primary.set_from);
        let slots = fed.intersection(&*primary.store.owned()?);
        Some(Self { keys: digests(&primary.store, &slots, at, true), slots, at })
    }

    /// Compares a mirror that has just applied the batch. One that `evicts` by itself may lack whole keys.
    pub(super) fn compare(&self, mirror: &Process, evicts: bool, now: Duration) -> Result<(), String> {
        if mirror.clock.at(now).wall >= self.at {
            return Ok(());
        }
        let mut slots = self.slots.clone();
        match mirror.store.owned().filter(|_| mirror.speaks.is_some()) {
            Some(taken) => slots.subtract(&taken),
            None => slots = slots.intersection(&mirror.slots_of_shard()),
        }
        let held = digests(&mirror.store, &slots, self.at, false);
        for key in self.keys.keys().filter(|key| !evicts && slots.contains(Slot::of(key))).chain(held.keys()) {
            let what = match [self.keys.get(key), held.get(key)] {
                both if both[0] == both[1] || both.contains(&Some(&Digest::default())) => continue,
                [Some(_), Some(_)] => "differs from its original in",
                [_, None] => "lacks",
                [None, _] => "serves, unlike its original,",
            };
            return Err(format!("{} {what} {} at {now:?}", mirror.label(), key.escape_ascii()));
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

/// Returns the digests of the keys with a value. These are not compared:
/// - A key that expires before `at`.
/// - A collection that waits for the last piece of a copy, or for a watermark. The mirror follows when that has come.
/// - A key that the original is fetching. Its value may have expired only there.
fn digests(store: &Store, slots: &SlotSet, at: Time, is_original: bool) -> Digests {
    let mut keys = Digests::new();
    for slot in (0..SLOTS).map(slot).filter(|slot| slots.contains(*slot)) {
        let stripe = store.lock(store.stripe_of(slot));
        stripe.walk_records(slot, ScanPosition::default(), at, &mut { usize::MAX }, |record| {
            let (key, has_value) = (record.key, record.state.kind() == Kind::Value);
            if stripe.is_arriving(store.address(key), key) || !has_value && is_original && stripe.is_asking(slot, key) {
                keys.insert(key.to_vec(), Digest::default());
            } else if has_value {
                // Each node folds patches in its own time, which changes the stamp.
                keys.insert(key.to_vec(), Digest::of(&Record { stamp: Stamp::ZERO, ..*record }, at.unix_ms()));
            }
            true
        });
    }
    keys
}
