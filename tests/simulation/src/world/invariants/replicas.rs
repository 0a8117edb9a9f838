//! At rest every replica has the same data as its primary. In a region that evicts, it may lack a whole key.
//!
//! Until then, each region compares its replicas after the batches that they apply: see `region/mirrors.rs`.

use node_protocol::slot::Slot;
use scenario::history::Kind;

use super::{Keys, World};
use crate::region::{Process, Region};

impl World {
    pub(in crate::world) fn check_replicas(&self, keys: &Keys) -> Result<(), String> {
        self.members().try_for_each(|place| self.check_replicas_of(&self.regions[place], keys))
    }

    /// Returns whether an expiry has passed by the clock of a node. A negative one never does.
    fn has_passed_at(&self, process: &Process, expires: i64) -> bool {
        u64::try_from(expires).is_ok_and(|ms| ms <= process.clock.at(self.now).wall.unix_ms())
    }

    fn check_replicas_of(&self, region: &Region, keys: &Keys) -> Result<(), String> {
        let map = region.raft.map();
        // Each node ends the fills of rows by its own clock.
        for (key, name) in keys.iter().filter(|(key, _)| key.kind != Kind::Row) {
            let Some((shard, primary)) = map.owner(Slot::of(name)).zip(region.owner(name)) else { continue };
            let held = self.key_state_at(primary, *key, name);
            for (node, _) in map.replicas(shard) {
                let replica = &region.processes[region.index_of(node)];
                let found = self.key_state_at(replica, *key, name);
                let has_expired = match (&held, &found) {
                    (None, Some((.., expires))) => self.has_passed_at(primary, *expires),
                    (Some((.., expires)), None) => self.has_passed_at(replica, *expires),
                    _ => false,
                };
                // A replica that exceeds its margin evicts more than its primary.
                let is_evicted = region.evicts() && found.is_none();
                if found != held && !has_expired && !is_evicted {
                    let id = region.make.id;
                    return Err(format!("{node:?} of {id} holds {found:?} of {key}, and its primary {held:?}"));
                }
            }
        }
        Ok(())
    }
}
