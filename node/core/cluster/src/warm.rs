//! Warm starts: what a node of a cluster may do with its snapshot.
//!
//! A snapshot has a [`Place`] in the history of its shard. That history *continues* through a hand-over, and *breaks*
//! with every promotion that may have lost writes. The node decides by the first map that knows its new run:
//!
//! - **A replica** loads the snapshot if the history has continued since, and no slots have arrived. Its primary then
//!   knows of every delete since, and sends only what the snapshot lacks. The replica serves nothing before that.
//! - **A primary** loads the snapshot of its own clean stop, if the map still named that run: no node has served the
//!   shard since. The [`Controller`](super::Controller) promotes it as after a hand-over. A process that is
//!   stopped before it has loaded that snapshot leaves a [note](Unused), so the same holds for the next one.
//! - **With `accept_loss`** a primary loads any snapshot of its shard, if no node has a live copy.
//!
//! If the history breaks before a replica has caught up, it drops what it has loaded.
//!
//! # Other regions
//! Other regions may have deleted keys meanwhile. So a primary first [catches up](Progress::is_catching_up) with them.
//! Until then it takes no lease and feeds no node. If that fails, the process starts again without the snapshot, and
//! so the map records the break. It keeps the snapshot of a clean stop, and merges it when another region appears.

use clock::{Incarnation, Time};
use node_protocol::slot::SlotSet;
use node_store::Store;
use serde::{Deserialize, Serialize};

use super::{ClusterMap, Epoch, Held, Id, NodeId, Progress, Run, feeds::FeedHost};
use crate::limits::SNAPSHOT_UNUSED_RUNS_MAX;

/// Where in the history of its shard a snapshot was written. Snapshots store it: new fields need a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The node that has written it.
    pub node: NodeId,
    /// The run of that node.
    pub run: Run,
    /// The label of its shard.
    pub shard: Id,
    /// The epoch of the map that the node had carried out.
    pub epoch: Epoch,
    /// What the node held of its shard.
    pub held: Held,
    /// The slots of the shard, and those that were moving to it.
    pub slots: SlotSet,
}

/// A snapshot that a process has found at its start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warm {
    /// Where it was written.
    pub place: Place,
    /// The run that has written it at a clean stop; `None` for any other snapshot.
    pub last_of: Option<Run>,
    /// The later runs that have not used it.
    pub unused: Unused,
    /// Whether other regions may have had its keys.
    pub is_linked: bool,
    /// Whether the operator accepts that later changes are lost.
    pub accepts_loss: bool,
}

/// The latest runs that have found the snapshot of a clean stop, and have stopped before they got beyond loading it. The
/// snapshot has their last state, too. A run cannot know whether it was promoted just before its stop, so several count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unused {
    /// The run that has written the snapshot.
    pub(super) saved_by: Option<Run>,
    /// The latest comes first.
    pub(super) runs: [Option<Run>; SNAPSHOT_UNUSED_RUNS_MAX],
}

/// What a node tells the leader about its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// What it holds.
    pub held: Held,
    /// See [`Warm::last_of`].
    pub last_of: Option<Run>,
    /// See [`Warm::unused`].
    pub unused: Unused,
    /// See [`Warm::is_linked`].
    pub is_linked: bool,
    /// See [`Warm::accepts_loss`].
    pub accepts_loss: bool,
}

/// Why a node of a cluster does not load its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Outdated {
    /// The node was removed, or the cluster was founded again.
    #[error("it is of another shard or cluster")]
    OtherShard,
    /// It may hold writes that are lost, or keys whose deletes no node remembers.
    #[error("its shard has had a failover since it was written")]
    FailedOver,
    /// Slots have arrived, or stamps were replaced.
    #[error("its shard has got other slots or stamps since it was written")]
    Reshaped,
}

/// How far a process has come with its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// It is on the disk.
    Found,
    /// It is in the store.
    Loaded,
    /// The store stamps in this incarnation, and waits for other regions. The history has continued if `is_final`.
    CatchingUp { incarnation: Incarnation, is_final: bool },
}

impl Place {
    /// Returns the place of a snapshot that begins `now`, on a node that has carried out `map`. Returns `None` if the
    /// node has no state of its shard's present history.
    pub fn of(map: &ClusterMap, (node, run): (NodeId, Run), progress: &Progress, now: Time) -> Option<Self> {
        let (id, shard) = map.shard_of(node)?;
        let held = progress.held_since(shard.failed_over)?;
        let mut slots = map.slots(id);
        slots.extend(map.moves().filter(|(_, to)| *to == id).map(|(slot, _)| slot));
        let held = Held { until: held.until.min(now), ..held };
        Some(Self { node, run, shard: shard.label, epoch: map.epoch(), held, slots })
    }

    /// Returns whether a snapshot that began here may end at the `later` place.
    pub fn lasts_until(&self, later: &Self) -> bool {
        (self.held.incarnation, &self.slots) == (later.held.incarnation, &later.slots)
    }
}

impl Warm {
    /// Takes the note of an earlier process into account, if it is about this snapshot.
    #[must_use]
    pub fn with_note(self, note: Option<Unused>) -> Self {
        Self { unused: note.filter(|note| note.saved_by == self.last_of).unwrap_or_default(), ..self }
    }

    /// Loads the snapshot with `read`, if it fits the first map that gives this run a role.
    ///
    /// # Errors
    /// Those of `read`; the store then has a part of the snapshot, and must not be used. Inside: why it does not fit.
    pub fn load<E>(
        store: &Store,
        map: &ClusterMap,
        mut host: impl FeedHost,
        read: impl FnOnce() -> Result<(), E>,
    ) -> Result<Result<(), Outdated>, E> {
        let warm = host.progress().warm().cloned();
        let Some(warm) = warm else { return Ok(Err(Outdated::OtherShard)) };
        let (owned, outlived) = match warm.fit(map) {
            Ok(fit) => fit,
            Err(outdated) => {
                host.progress().forget_snapshot();
                return Ok(Err(outdated));
            }
        };
        host.progress().record_loading(outlived);
        read()?;
        let mut foreign = warm.place.slots;
        foreign.subtract(&owned);
        store.clear_slots(&foreign);
        Ok(Ok(()))
    }

    /// Returns the slots of the shard, and the last [refusal](super::Shard::outlived) that the snapshot knows of.
    fn fit(&self, map: &ClusterMap) -> Result<(SlotSet, Epoch), Outdated> {
        let Place { node, shard: label, epoch, .. } = self.place;
        let own = map.shard_of(node).filter(|(_, shard)| shard.label == label && epoch <= map.epoch());
        let (id, shard) = own.ok_or(Outdated::OtherShard)?;
        let is_primary = shard.primary == node;
        // Version 0.2.0 does not know `failed_over`, and its map may have replaced this node's.
        let failed_over = if shard.has_all { shard.failed_over } else { shard.since };
        if !self.survives(failed_over, is_primary) {
            Err(Outdated::FailedOver)
        } else if !is_primary && shard.reshaped > epoch {
            Err(Outdated::Reshaped)
        } else {
            Ok((map.slots(id), Some(shard.outlived).filter(|outlived| *outlived <= epoch).unwrap_or_default()))
        }
    }

    /// Returns whether the history has continued, in a shard that last failed over at this epoch.
    pub(super) fn is_continued(&self, failed_over: Epoch) -> bool {
        failed_over <= self.place.epoch
    }

    /// Returns whether a node keeps this snapshot in such a shard.
    pub(super) fn survives(&self, failed_over: Epoch, is_primary: bool) -> bool {
        self.is_continued(failed_over) || is_primary && self.accepts_loss
    }

    /// Returns whether the primary of such a shard has to catch up with other regions before it serves.
    pub(super) fn needs_catch_up(&self, store: &Store, failed_over: Epoch) -> bool {
        let has_slots = store.owned().is_none_or(|owned| !owned.is_empty());
        has_slots && store.settings().has_peers() && (self.is_linked || !self.is_continued(failed_over))
    }

    pub(super) fn saved(&self) -> Saved {
        let Self { ref place, last_of, unused, is_linked, accepts_loss } = *self;
        Saved { held: place.held, last_of, unused, is_linked, accepts_loss }
    }
}
