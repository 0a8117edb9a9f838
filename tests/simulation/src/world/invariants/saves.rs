//! At rest every node of a cluster can write a snapshot. Otherwise a clean stop of its region would lose its shard.

use super::World;
use crate::region::Process;

impl World {
    pub(super) fn check_saves(&self) -> Result<(), String> {
        let clusters = self.members().map(|place| &self.regions[place]).filter(|it| !it.make.is_single && it.is_well());
        let cannot_save = |it: &&Process| it.sequencer.place(&it.progress, it.clock.at(self.now).wall).is_none();
        match clusters.flat_map(|region| &region.processes).find(cannot_save) {
            Some(process) => Err(format!("{} cannot write a snapshot: {:?}", process.label(), process.progress)),
            None => Ok(()),
        }
    }
}
