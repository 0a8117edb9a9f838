//! The types that openraft uses, and short names for its generic ones.

use std::fmt;

use node_cluster::{Id, MapCommand, MapEvent, NodeId, Refused};
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// A group that replicates the cluster's map.
    pub(crate) Types:
        D = Proposal,
        R = Applied,
        Node = RaftNode,
        SnapshotData = Vec<u8>,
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
pub(crate) type Entry = openraft::Entry<Types>;
pub(crate) type LogId = openraft::LogId<Number>;
pub(crate) type Vote = openraft::Vote<Number>;
pub(crate) type Membership = openraft::StoredMembership<Number, RaftNode>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<Number, RaftNode>;
pub(crate) type Snapshot = openraft::Snapshot<Types>;
pub(crate) type StorageError = openraft::StorageError<Number>;
