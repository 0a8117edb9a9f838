//! The assignment: the task of one node according to the cluster map.
//!
//! The map says which node is the primary of which shard. A node's assignment is a pure function of the map and of the
//! node's own run. The [`Sequencer`](super::Sequencer) decides in which order it is carried out.
//!
//! # A primary that has restarted is idle
//! The map names the run in which a primary holds the shard's data. If the node is in another run, it has started again
//! and is empty: it is [`Idle`](Assignment::Idle) until the controller has chosen the next primary. A replica may
//! follow its primary at once, whatever its run.
//!
//! # Where a new primary's clock begins
//! The stamps of a new primary must be later than all that its predecessor issued. If the new primary has all of the
//! predecessor's writes (the map says so when the predecessor resigned in its favour), it also has its last watermark,
//! and [stamps above it](node_store::Succession). Otherwise the predecessor may have stamped writes that no other node
//! has received, by a clock that is ahead of this one by up to the allowed drift. Such writes may come back one day,
//! and would win over later ones. So the clock begins [past](Start::Past) them. The replica itself must not decide this
//! from a resignation that it remembers, since that may have been taken back.
//!
//! An incarnation that begins by restamping begins further on: past every stamp that any region may have issued by a
//! correct clock, including a primary that was just promoted.
//!
//! # Foreign slots
//! When a slot has moved to another owner, the node drops its records of that slot. Otherwise the slot would begin with
//! old records if it ever came back. For the same reason the node drops leftover records of a slot that begins to
//! arrive, also when the move begins anew: the owner's new primary may not have them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use clock::{Incarnation, Origin, Time};
use node_protocol::slot::{Slot, SlotSet};
use serde::{Deserialize, Serialize};

use super::{
    id::{Epoch, NodeId, Run, ShardId},
    map::{ClusterMap, Moving, Shard},
};
use crate::limits::RESTAMP_DRIFTS;

/// The assignment of a node; see the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Assignment {
    /// The node is in no shard, or may not hold the shard's data yet.
    #[default]
    Idle,
    /// The primary of its shard.
    Primary {
        /// The origin and birth of its writes.
        incarnation: ShardIncarnation,
        /// Where its clock begins.
        start: Start,
        /// The replicas, and where they are reached.
        replicas: BTreeMap<NodeId, Arc<str>>,
        /// All nodes of the shard.
        members: Vec<NodeId>,
        /// Slots that move away, by the primary that takes them, with the address of that primary.
        leaving: BTreeMap<NodeId, (Arc<str>, MovingSlots)>,
        /// Slots that arrive, by the primary that sends them.
        arriving: BTreeMap<NodeId, MovingSlots>,
    },
    /// A replica of its shard.
    Replica {
        /// The origin and birth of the primary's writes.
        incarnation: ShardIncarnation,
        /// The primary.
        primary: NodeId,
        /// Where the primary is reached.
        address: Arc<str>,
    },
}

/// An origin, and the time after which all its stamps lie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardIncarnation {
    /// The origin in the stamps.
    pub origin: Origin,
    /// All stamps of the incarnation are later than this time.
    pub birth: Time,
    /// Whether the incarnation begins by restamping records with stamps later than its birth.
    pub is_restamped: bool,
    /// The epoch at which the shard last began an incarnation because other regions refused it.
    pub outlived: Epoch,
    /// The epoch of the last promotion that may have lost writes.
    pub failed_over: Epoch,
}

/// Where the clock of a new primary begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Now: the new primary has everything that was stamped before.
    Now,
    /// Past everything that the former primary can have stamped, by a clock that is ahead of this one by at most this
    /// much.
    Past(Duration),
}

/// Slots that move from one shard to another since the same epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovingSlots {
    /// The slots.
    pub slots: SlotSet,
    /// When they began to move.
    pub since: Epoch,
}

impl Assignment {
    /// Returns the assignment of the node `me` in this run, in a region whose clocks differ by at most `max_drift`.
    pub fn of(map: &ClusterMap, me: NodeId, run: Run, max_drift: Duration) -> Self {
        let Some((id, shard)) = map.shard_of(me) else { return Self::Idle };
        let Some(origin) = map.origin(id) else { return Self::Idle };
        let Shard { birth, is_restamped, outlived, failed_over, .. } = *shard;
        let incarnation = ShardIncarnation { origin, birth, is_restamped, outlived, failed_over };
        let bus = |node: NodeId| map.node(node).map(|node| Arc::from(node.addresses.bus()));
        if shard.primary != me {
            let primary = shard.primary;
            return bus(primary).map_or(Self::Idle, |address| Self::Replica { incarnation, primary, address });
        }
        if shard.run != run {
            return Self::Idle;
        }
        let reached = |(node, moving)| Some((node, (bus(node)?, moving)));
        Self::Primary {
            incarnation,
            start: start(shard, max_drift),
            replicas: map.replicas(id).map(|(node, known)| (node, known.addresses.bus().into())).collect(),
            members: map.nodes().filter(|(_, node)| node.shard == id).map(|(node, _)| node).collect(),
            leaving: leaving(map, id).into_iter().filter_map(reached).collect(),
            arriving: arriving(map, id),
        }
    }

    /// Returns the incarnation under which the node writes, if it is a primary.
    pub const fn incarnation(&self) -> Option<Incarnation> {
        match self {
            Self::Primary { incarnation, .. } => Some(incarnation.origin.incarnation()),
            Self::Idle | Self::Replica { .. } => None,
        }
    }
}

fn start(shard: &Shard, max_drift: Duration) -> Start {
    match shard {
        Shard { is_restamped: true, .. } => Start::Past(max_drift.saturating_mul(RESTAMP_DRIFTS)),
        Shard { has_all: true, .. } => Start::Now,
        _ => Start::Past(max_drift),
    }
}

impl Start {
    /// Returns the time after which the clock begins, if the present time is `now`.
    pub fn at(self, now: Time) -> Time {
        match self {
            Self::Now => now,
            Self::Past(drift) => now.after(drift),
        }
    }
}

/// Returns the slots whose records the node `me` must drop when `map` replaces `former`.
pub fn foreign(former: &ClusterMap, map: &ClusterMap, me: NodeId) -> SlotSet {
    let shard = |map: &ClusterMap| map.shard_of(me).map(|(id, _)| id);
    let (Some(was), is) = (shard(former), shard(map)) else { return SlotSet::new() };
    let mut foreign = former.slots(was);
    if let Some(is) = is {
        foreign.subtract(&map.slots(is));
        let feed = |map: &ClusterMap, slot| {
            map.moving(slot).filter(|moving| moving.to == is && !moving.is_in_doubt()).map(|moving| moving.since)
        };
        let begins = |slot: &Slot| feed(map, *slot).is_some_and(|since| feed(former, *slot) != Some(since));
        let is_new = |slot: &Slot| map.target(*slot) == Some(is) && former.target(*slot) != Some(is);
        foreign.extend(map.moves().map(|(slot, _)| slot).filter(|slot| is_new(slot) || begins(slot)));
    }
    foreign
}

/// Returns the slots that leave a shard, by the primary that takes them. For each primary, only those that began to
/// move first.
pub fn leaving(map: &ClusterMap, from: ShardId) -> BTreeMap<NodeId, MovingSlots> {
    all_moving(map, |owner, to| (owner == from).then_some(to))
}

/// Returns the slots that arrive at a shard, by the primary that sends them. For each primary, only those that began to
/// move first.
fn arriving(map: &ClusterMap, at: ShardId) -> BTreeMap<NodeId, MovingSlots> {
    all_moving(map, |owner, to| (to == at).then_some(owner))
}

/// Returns the moves that involve a shard, by the primary at the other end. Omits slots in doubt: their target may
/// already have them, so no node may send them.
fn all_moving(
    map: &ClusterMap,
    other_end: impl Fn(ShardId, ShardId) -> Option<ShardId>,
) -> BTreeMap<NodeId, MovingSlots> {
    let mut all_moving: BTreeMap<NodeId, MovingSlots> = BTreeMap::new();
    for (slot, to) in map.moves() {
        let Some(Moving { since, .. }) = map.moving(slot).filter(|moving| !moving.is_in_doubt()) else { continue };
        let other = map.owner(slot).and_then(|owner| other_end(owner, to)).and_then(|other| map.shard(other));
        let Some(primary) = other.map(|shard| shard.primary) else { continue };
        let moving = all_moving.entry(primary).or_insert_with(|| MovingSlots { slots: SlotSet::new(), since });
        if since < moving.since {
            *moving = MovingSlots { slots: SlotSet::new(), since };
        }
        if since == moving.since {
            moving.slots.insert(slot);
        }
    }
    all_moving
}

#[cfg(test)]
#[path = "assignment_tests.rs"]
mod tests;
