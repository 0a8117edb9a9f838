//! The requests that nodes, gateways and operators send to a node on the control channel.
//!
//! Every request has one answer. If another node must handle the request, the answer names that node, and the sender
//! asks it.
//!
//! During an upgrade of a region, nodes of different versions exchange these messages. The rules for changing a message
//! are in the bus documentation (`node/bus/src/lib.rs`). The tests of this file hold the messages of the first
//! version, byte for byte.

use clock::Time;
use serde::{Deserialize, Serialize};

use super::{
    ClusterMap, Epoch, Founder, MapCommand, NodeId, Offer, OfferReply, Refused, Report, ReportReply, Texts,
    gateways::Attachment, zones::Zones,
};

/// A request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "most requests are reports")]
pub enum Request {
    /// From every node to the leader, several times within the length of a lease.
    Report(Report),
    /// From a replica to its primary: let me take your place.
    HandOver {
        /// The replica.
        to: NodeId,
    },
    /// From a primary to its successor: I resign in your favour. Clients may reach you before the map names you.
    Succeed,
    /// From a gateway: attach me, and send the map if mine is older.
    Attach(Attach),
    /// From a slot's owner to the target: wait until you know of the slots that were prepared at this epoch.
    Prepared {
        /// The epoch.
        at: Epoch,
    },
    /// From a slot's owner to the target: these slots are yours.
    Give(Offer),
    /// From a node: what time is it?
    Time,
    /// From an operator: which node are you?
    Introduce,
    /// From an operator: what map do you have?
    Map,
    /// From an operator: change the map. The first command founds the cluster.
    Change(MapCommand),
    /// From an operator: make this replica the primary of its shard, without loss.
    FailOver {
        /// The replica.
        node: NodeId,
    },
    /// From an operator, since version 3 of the bus: these voters are lost for good; continue without them.
    Outlive(Loss),
    /// From a node whose proxy forwards to this one, since version 4 of the bus: which credential must the proxy use?
    Admit,
    /// From another node, since version 5 of the bus: do we have the same libraries of functions?
    Libraries {
        /// The digest of the sender's libraries.
        digest: u64,
        /// The sender's libraries, if this node is known to lack some.
        texts: Option<Texts>,
    },
    /// From another node, since version 7 of the bus: do we have the same users?
    Users {
        /// The digest of the sender's users.
        digest: u64,
        /// The sender's users, if this node is known to lack some.
        texts: Option<Texts>,
    },
    /// From the admin server of another node, since version 7 of the bus: describe this topic.
    Inspect(String),
    /// From another node, since version 8 of the bus: do we have the same settings?
    Settings {
        /// The digest of the sender's settings.
        digest: u64,
        /// The sender's settings, if this node is known to lack some.
        texts: Option<Texts>,
    },
}

/// An operator's decision for a region that has lost the majority of its voters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Loss {
    /// The nodes that will never run again with the data on their disks.
    pub lost: Vec<NodeId>,
    /// Whether the node that receives this becomes the only voter. It then adds the others.
    pub decides: bool,
}

/// What a gateway reports to a node, several times a second.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Attach {
    /// The gateway.
    pub gateway: Attachment,
    /// The epoch of the gateway's map.
    pub epoch: Epoch,
}

/// An answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    /// The request was carried out.
    Done,
    /// The leader's answer to a report.
    Standing(ReportReply),
    /// The gateway is attached. Has the map if the gateway's is of another epoch.
    Attached(Option<Box<ClusterMap>>),
    /// The result of giving slots.
    Given(OfferReply),
    /// The node's time when the request arrived and when the answer left.
    Time {
        /// When the request arrived.
        received: Time,
        /// When the answer left.
        answered: Time,
    },
    /// The node's introduction.
    Introduction(Introduction),
    /// The node's map.
    Map(Box<ClusterMap>),
    /// Another node must handle the request: the one at this bus address, if it is known.
    NotHere(Option<String>),
    /// The map does not allow the change.
    Refused(Refused),
    /// The request failed, for this reason.
    Failed(String),
    /// The credential with which the region's proxies log in here. Valid as long as the process runs, whatever the
    /// password is.
    Admission(String),
    /// The libraries of this node, if they differ from those of the sender.
    Libraries(Option<Texts>),
    /// The description of a topic, as JSON.
    Inspected(String),
    /// The users of this node, if they differ from those of the sender.
    Users(Option<Texts>),
    /// The settings of this node, if they differ from those of the sender.
    Settings(Option<Texts>),
}

/// How a node introduces itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Introduction {
    /// The node, its run and its addresses.
    pub node: Founder,
    /// The name of the node's region.
    pub region: String,
    /// The number of the node's region.
    pub region_id: u8,
    /// Whether the node is in a cluster.
    pub is_founded: bool,
    /// The number of keys on the node.
    pub keys: u64,
    /// The region's Raft group as the node knows it. Version 0.1.0 does not send this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<GroupStatus>,
    /// The region's gateways as the node knows them. Version 0.1.0 does not send this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<GatewayState>,
    /// The zones that the node knows, its own among them. Versions up to 0.3.0 do not send this.
    #[serde(default, skip_serializing_if = "Zones::is_empty")]
    pub zones: Zones,
    /// Whether the node still lacks the data of its shard. Versions up to 0.3.0 do not send this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_loading: bool,
}

/// A gateway as a node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayState {
    /// The gateway's name, unique within its region.
    pub name: String,
    /// Where nodes reach the gateway.
    pub address: String,
    /// For how many seconds the gateway has been missing, if it vanished without notice.
    #[serde(default)]
    pub lost_seconds: Option<u64>,
}

/// The Raft group of a region as a node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// The members that vote: nodes, and a gateway as witness in a region of two nodes.
    pub voters: Vec<NodeId>,
    /// Term and index of the last entry in the node's log. Of two nodes, the one with the greater pair has every
    /// decision that either knows of.
    pub last_entry: (u64, u64),
    /// Whether a leader has answered the node recently.
    pub is_led: bool,
    /// Whether the set of voters is changing. Until the change is complete, decisions need the former voters as well.
    #[serde(default)]
    pub is_changing: bool,
}

#[cfg(test)]
#[path = "control_tests.rs"]
mod tests;
