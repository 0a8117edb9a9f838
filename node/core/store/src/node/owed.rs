//! Owed slots: this node may lack values there although `seen` covers them.
//!
//! A rule for a key prefix may list this region and leave out the one that refills it. Then the other regions have to
//! send the slots again, which may take as long as a cut lasts. Until then the note stays with its slot: feeds carry it
//! to replicas and to new owners, so the slot's next primary has it too.

use std::sync::{Arc, PoisonError};

use node_protocol::slot::SlotSet;

use super::Store;

impl Store {
    /// Returns the slots in which values may be missing that only listed regions have. Not all of them are owned.
    pub fn owed(&self) -> Arc<SlotSet> {
        self.owed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the [owed](Self::owed) slots that this node owns.
    pub fn owed_and_owned(&self) -> SlotSet {
        let owed = self.owed();
        owed.intersection(self.owned().as_ref().unwrap_or(&owed))
    }

    /// Sets which of the slots `among` are [owed](Self::owed).
    pub fn set_owed(&self, among: &SlotSet, owed: &SlotSet) {
        let mut known = self.owed.lock().unwrap_or_else(PoisonError::into_inner);
        let known = Arc::make_mut(&mut known);
        known.subtract(among);
        known.add(&owed.intersection(among));
    }
}
