//! The commands that change the cluster map, and their results.

use clock::{Incarnation, RegionId, Time};
use node_protocol::slot::{Slot, SlotSet};
use serde::{Deserialize, Serialize};

use super::{
    homes::{HomeChange, HomeRefused},
    id::{Epoch, Id, NodeId, Run, ShardId},
    map::Addresses,
    regions::{RegionChange, RegionRefused},
};

/// A change of the cluster map: an entry of the Raft log.
///
/// Each command names the state that it assumes, so a command that arrives late or twice is refused and changes
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapCommand {
    /// Founds the cluster: the first command. Names the nodes and what each holds.
    Found {
        /// The region's number.
        region: RegionId,
        /// The shards, each with its nodes (primary first) and its slots. Together they hold every slot exactly once.
        shards: Vec<FoundShard>,
        /// The time of the founding; all stamps of the first incarnations are later.
        at: Time,
    },
    /// Adds a node.
    AddNode {
        /// The node.
        node: Founder,
        /// The role in which it joins.
        joins: Joins,
        /// The time of the command; all stamps of a new shard are later.
        at: Time,
    },
    /// Removes a node for good. The node must hold nothing: either a replica, or a primary without slots and replicas,
    /// whose shard is removed as well.
    RemoveNode {
        /// The node.
        node: NodeId,
    },
    /// Records that a process has started as this node, with an empty memory.
    Started {
        /// The node, its run and its current addresses.
        node: Founder,
    },
    /// Records that a majority of the shards suspects this run of the node.
    Failed {
        /// The node.
        node: NodeId,
        /// The run that does not answer.
        run: Run,
    },
    /// Records that a failed node answers again.
    Recovered {
        /// The node.
        node: NodeId,
        /// The run that answers.
        run: Run,
    },
    /// Makes a node the primary of its shard, or keeps it as primary in a new run, under a new incarnation.
    Promote {
        /// The shard.
        shard: ShardId,
        /// The node.
        node: NodeId,
        /// The run that holds the data.
        run: Run,
        /// The primary that it replaces, and the run in which that was the primary.
        former: (NodeId, Run),
        /// Whether that primary resigned in the node's favour: the node has everything that was stamped, and nothing
        /// more will be.
        has_all: bool,
        /// The time of the promotion; all stamps of the new incarnation are later.
        at: Time,
    },
    /// Begins to move slots. They stay with their owner until they have been [prepared](Self::Prepare) and given.
    Move {
        /// The slots; all have the same owner.
        slots: SlotSet,
        /// The target.
        to: ShardId,
    },
    /// Allows moving slots to change hands. From here on the owner's primary may give them to the target's primary,
    /// once, without asking the leader. See `transfers`.
    Prepare {
        /// The slots: all or some of those that began to move together.
        slots: SlotSet,
        /// The owner.
        from: ShardId,
        /// The target.
        to: ShardId,
        /// When they began to move, according to the map with which the target began to receive them.
        since: Epoch,
    },
    /// Records that slots have changed hands: the target's primary has taken all slots that were prepared at this
    /// epoch.
    Moved {
        /// The epoch at which they were prepared.
        prepared: Epoch,
    },
    /// Voids a preparation: the slots have not changed hands. The sender knows that the target has not taken them, and
    /// ensures that it never will.
    Unprepare {
        /// The epoch at which they were prepared.
        prepared: Epoch,
    },
    /// Stops moving slots, which stay with their owner. Refused for prepared slots.
    StopMove {
        /// The slots.
        slots: SlotSet,
    },
    /// Changes the weight of a shard; the next rebalancing uses it.
    SetWeight {
        /// The shard.
        shard: ShardId,
        /// The weight, in percent of a shard of ordinary size.
        weight: u16,
    },
    /// Adds, changes or removes another region.
    SetRegion(RegionChange),
    /// Gives a shard a younger incarnation than the one that other regions know. That one is not of this cluster: it
    /// belongs to a cluster that was founded earlier under the same region number, or it ended when the region was
    /// removed. Refused if the shard's incarnation is already younger. Also raises the [epoch of
    /// claims](super::ClusterMap::claim_epoch).
    Outlive {
        /// The shard.
        shard: ShardId,
        /// The shard's present incarnation.
        incarnation: Incarnation,
        /// The incarnation that other regions know.
        last: Incarnation,
        /// The time of the command. Versions up to 0.2.0 neither write nor read it.
        #[serde(default)]
        at: Time,
    },
    /// Gives a shard a younger incarnation that begins by restamping records from the future. Refused while slots of
    /// the shard move.
    Restamp {
        /// The shard.
        shard: ShardId,
        /// The shard's present incarnation.
        incarnation: Incarnation,
        /// The birth of the next incarnation, which may be earlier than that of the present one.
        at: Time,
    },
    /// Changes the titles of homes. Versions up to 0.3.0 cannot read it.
    SetHomes(HomeChange),
}

/// A shard of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundShard {
    /// The shard's name for clients.
    pub label: Id,
    /// The shard's nodes, primary first.
    pub nodes: Vec<Founder>,
    /// The shard's slots.
    pub slots: SlotSet,
    /// The shard's weight, in percent of a shard of ordinary size.
    pub weight: u16,
}

/// A node as it introduces itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founder {
    /// The node's name.
    pub id: NodeId,
    /// The node's run.
    pub run: Run,
    /// Where the node is reached.
    pub addresses: Addresses,
}

/// The role in which a node joins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Joins {
    /// A replica of this shard.
    Shard(ShardId),
    /// The primary of a new shard, without slots.
    New {
        /// The shard's name for clients.
        label: Id,
        /// The shard's weight, in percent of a shard of ordinary size.
        weight: u16,
    },
}

/// What a command has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapEvent {
    /// The cluster was founded.
    Founded,
    /// A node has joined.
    Added(NodeId),
    /// A node has left.
    Removed(NodeId),
    /// A node has started again, with an empty memory.
    Started(NodeId, Run),
    /// A node has failed.
    Failed(NodeId),
    /// A failed node answers again.
    Recovered(NodeId),
    /// A shard has another primary, or the same one in another run.
    Promoted(ShardId, NodeId),
    /// These slots have begun to move to this shard.
    Moving(SlotSet, ShardId),
    /// These slots may change hands.
    Prepared(SlotSet, ShardId),
    /// These slots may not change hands any more; they continue to move.
    Unprepared(SlotSet),
    /// These slots have another owner.
    Moved(SlotSet, ShardId),
    /// These slots have stopped moving and stay with their owner.
    Stays(SlotSet),
    /// A shard has another weight.
    Weighed(ShardId),
    /// The set of other regions has changed.
    Regions,
    /// The titles of homes have changed.
    Homes,
    /// A shard has a younger incarnation than the one that other regions knew.
    Outlived(ShardId),
    /// A shard has a new incarnation, which begins by restamping.
    Restamped(ShardId),
}

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refused {
    /// The cluster exists already.
    #[error("the cluster exists already, at epoch {0}")]
    Exists(Epoch),
    /// There is no cluster yet.
    #[error("there is no cluster yet")]
    NotFounded,
    /// The node is unknown.
    #[error("node {0} is not in the cluster")]
    UnknownNode(NodeId),
    /// The node is known already.
    #[error("node {0} is in the cluster already")]
    KnownNode(NodeId),
    /// The shard is unknown.
    #[error("shard {0} is not in the cluster")]
    UnknownShard(ShardId),
    /// The cluster has the greatest allowed number of nodes.
    #[error("a cluster has at most {0} nodes")]
    TooManyNodes(usize),
    /// Shard numbers are never reused, and all have been used.
    #[error("no shard numbers are left")]
    TooManyShards,
    /// A shard without nodes, or a node in two shards.
    #[error("each shard needs a node, and each node is in one shard")]
    Layout,
    /// A slot without an owner, or with two.
    #[error("slot {0} must have one owner")]
    Owner(Slot),
    /// The node still has slots or replicas.
    #[error("node {0} is a primary with slots or replicas")]
    InUse(NodeId),
    /// The state that the command assumes is out of date.
    #[error("the map has changed in the meantime")]
    Outdated,
    /// The slots may change hands at any moment.
    #[error("some of the slots are changing hands right now")]
    Prepared,
    /// Slots are moving to or from the shard.
    #[error("slots of the shard are moving")]
    Moves,
    /// The weight is zero or too great.
    #[error("a weight is 1 to 10000 percent")]
    Weight,
    /// The command names no slots.
    #[error("no slots are named")]
    NoSlots,
    /// The change of another region was refused.
    #[error(transparent)]
    Region(#[from] RegionRefused),
    /// The move of a home was refused.
    #[error(transparent)]
    Home(#[from] HomeRefused),
}
