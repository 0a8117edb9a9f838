//! The first message on a connection that moves data within a region: which process opens it, and for what.
//!
//! The receiving node checks against its [`Assignment`] whether it expects the connection ([`Assignment::expects`]),
//! and refuses all others.

use node_protocol::slot::SlotSet;
use node_store::Intake;
use serde::{Deserialize, Serialize};

use super::{Assignment, MovingSlots, NodeId};

/// The first frame of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Opening {
    /// A node feeds another node.
    Feed {
        /// The node that dials.
        from: NodeId,
        /// The purpose of the feed.
        purpose: Purpose,
    },
    /// A gateway delivers a primary's part of a stream from another region.
    Stream(InboundStream),
    /// A gateway delivers a line with the errands of another region.
    Line {
        /// That region, according to its certificate.
        region: String,
    },
}

/// The purpose of a feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// The dialling primary feeds its replica.
    Follow,
    /// The dialling replica returns records that its primary is missing.
    Return,
    /// The dialling primary feeds slots that move to the other node.
    Move(MovingSlots),
}

impl Purpose {
    /// Returns the intake for the records of such a connection, at a node with this assignment.
    pub fn intake(&self, assignment: &Assignment) -> Intake {
        match self {
            Self::Follow => Intake::default(),
            Self::Return => {
                // The giver sends arriving slots again, and a replica's copy of them is incomplete.
                let mut slots = SlotSet::all();
                if let Assignment::Primary { arriving, .. } = assignment {
                    arriving.values().for_each(|moving| slots.subtract(&moving.slots));
                }
                Intake::of_returned(slots)
            }
            Self::Move(moving) => Intake::of_slots(moving.slots.clone()),
        }
    }
}

/// A part of a stream from another region, described by the gateway that delivers it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboundStream {
    /// The gateway's name.
    pub gateway: String,
    /// The region that the stream comes from, according to its certificate.
    pub region: String,
    /// The slots whose records this connection carries.
    pub slots: SlotSet,
}

impl Assignment {
    /// Returns whether a node with this assignment expects a feed from the node `from`.
    pub fn expects(&self, from: NodeId, purpose: &Purpose) -> bool {
        match (self, purpose) {
            (Self::Replica { primary, .. }, Purpose::Follow) => *primary == from,
            (Self::Primary { members, .. }, Purpose::Return) => members.contains(&from),
            (Self::Primary { arriving, .. }, Purpose::Move(moving)) => arriving.get(&from) == Some(moving),
            _ => false,
        }
    }
}
