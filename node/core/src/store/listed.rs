//! The slots in which this node may lack values although `seen` covers them.
//!
//! A rule for a key prefix may list this region and leave out the one that refills it. Then the other regions have to
//! send the slots again, which may take as long as a cut lasts. Until then the note stays with its slot: feeds carry it
//! to replicas and to new owners, so the slot's next primary has it too.

use std::sync::{Arc, PoisonError};

use super::Store;
use crate::slot::SlotSet;

impl Store {
    /// Returns the slots in which values may be missing that only listed regions have. Not all of them are owned.
    pub fn unfilled(&self) -> Arc<SlotSet> {
        self.unfilled.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets which of the slots `among` are [unfilled](Self::unfilled).
    pub fn set_unfilled(&self, among: &SlotSet, unfilled: &SlotSet) {
        let mut known = self.unfilled.lock().unwrap_or_else(PoisonError::into_inner);
        let known = Arc::make_mut(&mut known);
        known.subtract(among);
        known.add(&unfilled.intersection(among));
    }
}
