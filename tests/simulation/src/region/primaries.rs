//! A single region checks some rules by itself, at every event. In a world, an invariant checks the first of them.
//!
//! - A slot never has two primaries: no two nodes may accept writes to it at the same moment.
//! - When the map replaces a primary, that node has no lease any more, even if no client asks it for anything.
//! - Only the present primary confirms under `WAIT` that a write is replicated.
//! - A leader replies to a report only by a map that is as new as the report.

use node_cluster::Run;
use node_protocol::slot::Slot;

use super::{Region, What, clients::KEYS};

impl Region {
    /// Checks the effect of an event at a node.
    pub(super) fn check_primaries(&mut self) {
        if self.load.is_of_registers() && self.wrong.is_none() {
            self.wrong = self.two_primaries().or_else(|| self.early_promotion());
        }
        self.maps_checked = self.raft.newest();
    }

    /// Checks that a leader has replied to a report by this map or a later one.
    pub(super) fn check_reply(&mut self, index: usize, map: usize) {
        let known = self.raft.maps[map].epoch();
        let process = &mut self.processes[index];
        let local = process.clock.at(self.now).monotonic;
        let Some(term) = process.controller.term().filter(|_| process.is_up && !process.is_stopped) else { return };
        // No primary has this run, so nothing is granted.
        let reply = process.controller.answer(local, term, process.node.id, Run(0));
        if self.load.is_of_registers() && reply.is_some_and(|reply| reply.epoch < known) {
            self.wrong.get_or_insert_with(|| format!("{index} has replied by a map from before {known:?}"));
        }
    }

    /// Checks the node that confirms a write.
    pub(super) fn check_confirmed(&mut self, index: usize) {
        let process = &self.processes[index];
        let shard = self.raft.map().shard_of(process.node.id).map(|(_, shard)| (shard.primary, shard.run));
        if shard != Some((process.node.id, process.node.run)) {
            self.wrong.get_or_insert_with(|| format!("{index} has confirmed a write, but is no primary any more"));
        }
    }

    fn two_primaries(&self) -> Option<String> {
        KEYS.iter().map(|key| Slot::of(key)).find_map(|slot| {
            let writes = |index: &usize| {
                let process = &self.processes[*index];
                process.is_up && process.would_write(slot, process.clock.at(self.now).monotonic)
            };
            let mut writers = (0..self.processes.len()).filter(writes);
            let (one, other) = (writers.next()?, writers.next()?);
            Some(format!("{one} and {other} would both write in {slot:?}"))
        })
    }

    fn early_promotion(&self) -> Option<String> {
        self.raft.maps[self.maps_checked..].windows(2).find_map(|maps| {
            maps[0].shards().find_map(|(id, former)| {
                let is_replaced = maps[1].shard(id).is_some_and(|shard| shard.incarnation != former.incarnation);
                let process = self.processes.iter().find(|process| process.node.id == former.primary)?;
                let has_lease = process.is_up
                    && process.node.run == former.run
                    && process.has_lease(process.clock.at(self.now).monotonic);
                (is_replaced && has_lease).then(|| format!("{id} has a new primary, but the former one has a lease"))
            })
        })
    }
}

/// Returns whether an event may change which node takes writes.
pub(super) const fn may_change_primary(what: &What) -> bool {
    !matches!(what, What::Request(_) | What::Turn(_) | What::Wait { .. } | What::Dial(_) | What::Pump(_) | What::Report)
}
