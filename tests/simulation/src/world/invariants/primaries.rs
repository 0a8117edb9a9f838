//! A slot never has two primaries in a region.
//!
//! A primary that loses its lease stops accepting writes before another one is promoted. So when a node has answered a
//! client, no other node may accept a write to the same slot at that moment.

use node_protocol::slot::Slot;

use super::World;

impl World {
    pub(super) fn check_primaries(&self, region: usize, index: usize, slot: Slot) -> Result<(), String> {
        let processes = &self.regions[region].processes;
        let would_answer = |other: &usize| {
            let process = &processes[*other];
            *other != index && process.is_up && process.would_write(slot, process.clock.at(self.now).monotonic)
        };
        match (0..processes.len()).find(would_answer) {
            Some(other) => Err(format!("{other} would write in {slot:?}, where {index} has just answered")),
            None => Ok(()),
        }
    }
}
