//! Coordinates feeds inside a shard with slots that its nodes drop.
//!
//! When a slot leaves a shard, or begins to move to it, each node of the shard drops the slot as it carries out the map
//! that says so. A primary relies on what it has sent, so it would assume that a replica still has what the replica has
//! dropped. And a replica that is late would drop data that a move has already brought. So no feed survives a drop, at
//! either end. A feed begins only after the replica has carried out the map of its primary (the epoch of the claim in
//! the greeting); then the replica reports again what it has. A primary that is late would bring back what its replica
//! has dropped, so the replica ends a feed that began under a map from before its last drop.
//!
//! A primary also ends what a replica returns to it. Otherwise it could send a slot that it has dropped to the new owner.

use crate::Epoch;

/// The drops of a node so far. See the module documentation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Drops {
    pub(super) begun: u64,
    under_way: usize,
    carried: Epoch,
    /// The epoch of the last map that had slots dropped; `None` until that map is carried out.
    dropped_by: Option<Epoch>,
}

impl Drops {
    /// Begins a drop. It ends the feeds between a primary and its replicas, and none begins until it has ended.
    pub const fn begin(&mut self) {
        self.begun += 1;
        self.under_way += 1;
        self.dropped_by = None;
    }

    /// Ends a drop.
    pub const fn end(&mut self) {
        self.under_way -= 1;
    }

    /// Records that the map of this epoch was carried out.
    pub const fn note_carried(&mut self, epoch: Epoch) {
        self.carried = epoch;
        if self.begun > 0 && self.dropped_by.is_none() {
            self.dropped_by = Some(epoch);
        }
    }

    /// Returns whether a node that has carried out the map of this epoch may still have slots that were dropped here.
    pub(super) fn is_ahead_of(self, epoch: Epoch) -> bool {
        self.dropped_by.is_some_and(|dropped_by| epoch < dropped_by)
    }

    /// Returns the epoch of the last map that was carried out; `None` during a drop.
    pub(super) fn carried(self) -> Option<Epoch> {
        (self.under_way == 0).then_some(self.carried)
    }
}

#[cfg(test)]
mod tests {
    use super::Drops;
    use crate::Epoch;

    #[test]
    fn node_is_ahead_only_of_maps_from_before_its_last_drop() {
        let mut drops = Drops::default();
        drops.note_carried(Epoch(4));
        assert!(!drops.is_ahead_of(Epoch(3)));
        drops.begin();
        drops.end();
        [5, 6].into_iter().for_each(|epoch| drops.note_carried(Epoch(epoch)));
        assert_eq!([4, 5].map(|epoch| drops.is_ahead_of(Epoch(epoch))), [true, false]);
    }
}
