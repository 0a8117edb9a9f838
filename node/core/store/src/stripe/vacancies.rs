//! Gives WATCH a version for keys without a value, so that it notices one that comes and goes again.
//!
//! A delete need not leave a record. So a stripe counts the changes of the absent keys that were last asked for. The
//! end of a watch is not reported, so the older half is forgotten when the younger one is full.

use std::collections::HashMap;

use foldhash::fast::FixedState;
use node_protocol::slot::Slot;

use crate::{limits::VACANCIES_MAX, records::Address};

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Vacancies {
    young: HashMap<(Slot, u64), u64, FixedState>,
    old: HashMap<(Slot, u64), u64, FixedState>,
}

impl Vacancies {
    /// Returns how often an absent key has come or gone since it was first asked for.
    pub(super) fn changes(&mut self, at: Address) -> u64 {
        let key = (at.slot, at.hash.spread());
        let changes = self.young.remove(&key).or_else(|| self.old.remove(&key)).unwrap_or_default();
        if self.young.len() >= VACANCIES_MAX {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, changes);
        changes
    }

    /// Notes that a key has come or gone.
    #[inline]
    pub(super) fn note(&mut self, at: Address) {
        if !self.young.is_empty() {
            self.count(at);
        }
    }

    #[inline(never)]
    fn count(&mut self, at: Address) {
        let key = (at.slot, at.hash.spread());
        self.young.get_mut(&key).or_else(|| self.old.get_mut(&key)).into_iter().for_each(|changes| *changes += 1);
    }
}
