//! The bystanders of a single region: keys that are written once, in the slots of the registers.
//!
//! Nothing here evicts, expires or flushes. So once replicas have them, only the loss of a whole shard is a reason for
//! one to be gone.

use std::time::Duration;

use node_protocol::slot::Slot;

use super::{Region, clients::KEYS};

/// How many bystanders share the slot of each register.
const BESIDE: usize = 4;
/// How long replicas get to receive them, and to catch up at the end.
const SPREAD: Duration = Duration::from_millis(150);
const CATCH_UP: Duration = Duration::from_secs(3);

impl Region {
    /// Writes the bystanders at their primaries. Returns when that was.
    pub(super) fn place_bystanders(&mut self) -> Result<Duration, String> {
        let written = self.now;
        for name in names() {
            let process = self.owner(&name).ok_or("a slot has no primary")?;
            let (store, now) = (&process.store, process.clock.at(self.now).wall);
            let at = store.address(&name);
            store.lock(store.stripe_of(at.slot)).write(at, &name, b"1", None, now).map_err(|full| full.to_string())?;
        }
        self.pass(SPREAD)?;
        Ok(written)
    }

    /// Checks that every node has the bystanders of its slots. Returns how many copies were judged.
    pub(super) fn check_bystanders(&mut self, written: Duration) -> Result<usize, String> {
        if self.may_have_lost(written) {
            return Ok(0);
        }
        let until = self.now + CATCH_UP;
        loop {
            let copies = names()
                .flat_map(|name| self.holders(Slot::of(&name)).into_iter().map(move |index| (index, name.clone())));
            let copies: Vec<_> = copies.collect();
            let is_gone = |(index, name): &&(usize, Vec<u8>)| {
                let process = &self.processes[*index];
                process.found(name, process.clock.at(self.now)).is_none()
            };
            let Some((index, name)) = copies.iter().find(is_gone) else { return Ok(copies.len()) };
            if self.now > until {
                return Err(format!("bystanders: {} is gone from {index} without a reason", name.escape_ascii()));
            }
            self.pass(SPREAD)?;
        }
    }
}

fn names() -> impl Iterator<Item = Vec<u8>> {
    KEYS.iter()
        .flat_map(|key| (0..BESIDE).map(move |number| format!("{{{}}}{number}", key.escape_ascii()).into_bytes()))
}
