//! What publishers have sent and subscribers have heard.

use std::time::Duration;

use crate::{
    history::{Key, RegionIndex, ValueId},
    load::Node,
};

/// All messages of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Messages {
    /// Those that may have been published. Each publisher's are in its order.
    pub sent: Vec<Sent>,
    /// The subscriptions, each on one connection.
    pub subscriptions: Vec<Subscription>,
    /// How many messages all processes have counted as dropped; `None` if one has failed, since its count is unknown.
    pub dropped: Option<u64>,
    /// The regions in which slots have moved. A message does not follow the writes to a slot that leaves.
    pub moved: Vec<RegionIndex>,
}

/// A `PUBLISH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The payload.
    pub value: ValueId,
    /// The node that has answered; `None` if it has failed.
    pub node: Option<Node>,
    /// The bystander whose write the message must not overtake.
    pub announces: Option<Key>,
}

/// What one connection has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// Its region.
    pub region: RegionIndex,
    /// The payloads with their times of arrival. `None` stands for one that no client sends.
    pub heard: Vec<(Option<ValueId>, Duration)>,
}
