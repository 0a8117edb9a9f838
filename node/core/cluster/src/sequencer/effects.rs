//! What a sequencer wants to be done, and how it learns of the outcome.

use std::{sync::Arc, time::Duration};

use node_protocol::slot::SlotSet;

use crate::{
    Assignment, ClusterMap, Epoch, MapCommand, NodeId, Refused,
    control::{Request, Response},
};

/// The number of a piece of [`Work`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorkId(pub(super) u64);

/// The number under which the shell knows a request that the sequencer answers later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// Something that the shell does for a sequencer.
///
/// The first five concern the store, and take effect before any client is routed in the new way.
#[derive(Clone, Debug)]
pub enum Effect {
    /// The node owns at most these slots.
    OwnAtMost(SlotSet),
    /// The node owns exactly these slots, and claims them with this epoch.
    Own(SlotSet, Epoch),
    /// New stamps must be above everything that these slots hold or have held. This follows an offer, and concerns
    /// its slots. A shell that must not wait for stripes here does it just before it passes on the offer.
    StampAbove(SlotSet),
    /// Whether another node is about to take slots over, or is the shard's primary. Batches of other regions wait
    /// meanwhile: that node would lack them, although this one had reported them as seen.
    Leave(bool),
    /// Watermarks promise other regions nothing beyond this moment of monotonic time: see
    /// [`Succession`](node_store::Succession).
    Promise(Duration),
    /// Replication carries out this assignment from here on.
    Assign(Box<Assignment>),
    /// Feeds hurry until they have sent what the log contained at this moment of monotonic time.
    Hurry(Duration),
    /// The node reports to the leader at once.
    Report,
    /// Work begins. [`Sequencer::handle_outcome`](super::Sequencer::handle_outcome) learns how it ended.
    Begin(WorkId, Work),
    /// A request has its answer.
    Answer(RequestId, Result<(), Declined>),
    /// Something that operators may want to know.
    Tell(News),
}

/// Something that takes time.
#[derive(Clone, Debug)]
pub enum Work {
    /// Wait until all client requests that began before have ended.
    Quiet,
    /// Move the clock past every stamp that another node of the region can have issued.
    PassStamps,
    /// Drop the data of these slots, after all client requests that began before have ended. Meanwhile no feed between
    /// this node and its shard begins, and running ones end. Then record that the map of this epoch was carried out.
    Drop(SlotSet, Epoch),
    /// [Load](crate::Warm::load) the snapshot, if it fits this map.
    Load(Arc<ClusterMap>),
    /// Send a request to another node, and wait for its response for at most this long.
    Call(NodeId, Box<Request>, Duration),
    /// Propose a change of the map, and wait for its outcome.
    Propose(Box<MapCommand>),
}

/// How a piece of work ended.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// It is done.
    Done,
    /// Another node has responded.
    Response(Response),
    /// It has failed, or its result is unknown.
    Failed(Declined),
}

/// Why a sequencer did not carry out a request, or could not move slots.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Declined {
    /// Only the primary of a shard can do this.
    #[error("this node is not the primary of that replica")]
    NotPrimary,
    /// The replica is not connected.
    #[error("the replica is not connected")]
    NotConnected,
    /// The other node did not receive everything soon enough.
    #[error("the replica did not catch up in time")]
    NotCaughtUp,
    /// The other node has refused, or could not be reached.
    #[error("the request to the other node failed: {0}")]
    NotTold(String),
    /// The map did not change in time.
    #[error("the cluster map was not updated in time")]
    NotAgreed,
    /// Something else must end first.
    #[error("a hand-over is already in progress, slots are arriving, or a script is running")]
    Busy,
    /// The slots may lack keys that have their home in this region.
    #[error("this node has started in a home, and waits for the data of all other regions")]
    Filling,
    /// The target has refused the slots.
    #[error("the target has refused the slots")]
    NotTaken,
    /// The map does not allow the change.
    #[error("{0}")]
    Refused(#[from] Refused),
    /// No leader has taken the change, so the map is as it was.
    #[error("no leader was reached in time")]
    NoLeader,
    /// It is not known whether the map has changed.
    #[error("{0}")]
    Undecided(String),
}

/// Something that operators may want to know.
#[derive(Clone, Debug)]
pub enum News {
    /// Requests for moving slots were held for this long.
    Held(Duration),
    /// Slots have moved away.
    Moved {
        /// The node that has taken them.
        target: NodeId,
        /// How many there are.
        slots: usize,
        /// How long the last step of the move took, from the first rehearsal.
        took: Duration,
    },
    /// Slots cannot be handed over yet.
    NotMoved {
        /// The node that should take them.
        target: NodeId,
        /// How many there are.
        slots: usize,
        /// The reason.
        error: Declined,
        /// How long requests may be held the next time.
        hold_at_most: Duration,
    },
    /// The outcome of a slot transfer could not be recorded in the map yet.
    NotSettled(Declined),
    /// Slots were not transferred, and this node serves them again.
    Returned(usize),
}

impl From<Outcome> for Result<(), Declined> {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Done | Outcome::Response(Response::Done) => Ok(()),
            Outcome::Response(Response::Failed(why)) => Err(Declined::NotTold(why)),
            Outcome::Response(_) => Err(Declined::NotTold("the response does not fit the request".to_owned())),
            Outcome::Failed(declined) => Err(declined),
        }
    }
}
