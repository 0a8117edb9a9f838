//! The types that openraft uses, and short names for its generic ones.

use std::fmt;

use node_cluster::{Id, MapCommand, MapEvent, NodeId, Refused};
use openraft::alias;
use serde::{Deserialize, Serialize};

use super::store::MapMachine;

openraft::declare_raft_types!(
    /// A group that replicates the cluster's map.
    pub(crate) Types:
        D = Proposal,
        R = Applied,
        Node = RaftNode,
);

/// A command as it is written to the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    /// The change to the map.
    pub command: MapCommand,
    /// The term for which the command is valid, if it is limited to one: a decision of a leader is valid only in its
    /// own term.
    pub term: Option<u64>,
    /// The format that a node has to know to carry out the command: see `format`. Version 0.1.0 writes none.
    #[serde(default)]
    pub format: u32,
}

impl Proposal {
    /// Creates a proposal in the format of this version.
    pub(crate) const fn new(command: MapCommand, term: Option<u64>) -> Self {
        Self { command, term, format: super::format::ENTRY }
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.command)
    }
}

/// The outcome of a log entry; `None` for Raft's own entries.
pub(crate) type Applied = Option<Outcome>;

/// The outcome of a command.
pub type Outcome = Result<MapEvent, Refused>;

/// A member of the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RaftNode {
    /// The id of the node; the group itself uses [`NodeId::raft_number`].
    pub id: NodeId,
    /// The address of the node's bus when it became a member. The node may have moved: see
    /// [`Addresses`](super::Addresses).
    pub bus: String,
}

/// An empty placeholder. openraft requires it, and uses it only in tests of storage.
impl Default for RaftNode {
    fn default() -> Self {
        Self { id: NodeId(Id::from_bytes([0; Id::BYTES])), bus: String::new() }
    }
}

impl fmt::Display for RaftNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.id, self.bus)
    }
}

pub(crate) type Number = u64;
pub(crate) type Raft = openraft::Raft<Types, MapMachine>;
pub(crate) type Entry = alias::EntryOf<Types>;
pub(crate) type LeaderId = alias::CommittedLeaderIdOf<Types>;
pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type Membership = alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = alias::SnapshotOf<Types, Vec<u8>>;
