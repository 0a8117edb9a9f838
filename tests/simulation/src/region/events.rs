//! The events of a region.

use std::{sync::Arc, time::Duration};

use clock::Stamp;
use node_cluster::{
    ClusterMap, MapCommand, NodeId, Report, ReportReply, Run, Term,
    control::Request as SequencerRequest,
    sequencer::{Outcome as SequencerOutcome, WorkId},
};
use node_protocol::slot::SlotSet;

use super::{
    clients::{Outcome, Request},
    feeds::Frame,
    process::Turn,
    raft::{ProcessId, Proposer},
};

/// An event of a region.
pub(crate) enum Event {
    /// An event for a process. It waits while the process is stopped, and is dropped if the process has ended.
    For(usize, Run, What),
    /// A frame on a connection between two processes.
    Frame(ProcessId, u64, Box<Frame>),
    Ask(usize),
    TryAgain(usize, u64),
    Patience(usize, u64),
    Answer(usize, u64, Outcome),
    /// Proposes a command to the current leader.
    Append(Option<Proposer>, MapCommand),
    Commit(u64),
    /// A random node replaces a leader that has failed.
    Elect,
    /// A tick passes for the voters.
    Vote,
    /// The leader checks whether it still leads.
    Confirm(Asked),
    Operate,
    Fault,
    /// A node fails at a critical moment, if a fault is allowed now.
    FailNow(usize),
    /// The replica of a primary goes away, if a fault is allowed now.
    LoseReplica(usize),
    /// A primary that has just taken or given slots fails, whether its replica is there or not.
    FailParty(usize),
    Heal(usize),
    /// A node saves a snapshot, or nodes stop with one.
    Save,
    /// A node is told to shut down.
    Stop,
    /// A leader is deposed, or a node is suspected, for no reason.
    Disturb,
    /// A node is no longer suspected for no reason.
    Trust(usize),
}

/// An event for one process.
pub(crate) enum What {
    Tick,
    Report,
    Map(usize),
    /// Replication carries out the latest assignment.
    Assign,
    /// The sequencer looks at what has changed.
    Look,
    /// Work of the sequencer has ended.
    Worked(WorkId, SequencerOutcome),
    /// The slots of other shards are dropped, as this map says.
    Drop(WorkId, SlotSet, Arc<ClusterMap>),
    /// The snapshot is loaded, if it fits this map.
    Load(WorkId, Arc<ClusterMap>),
    /// The sequencer of another node asks for something; `Worked` is the reply.
    Asked(ProcessId, WorkId, Box<SequencerRequest>),
    Leadership,
    Outcome(Term, usize),
    Reported(Box<Report>, Duration),
    Confirmed(Asked, usize),
    Standing(Duration, ReportReply),
    Dial(u64),
    Pump(u64),
    /// An operator asks a primary to hand over.
    HandOver(NodeId),
    /// A step of a shutdown has worked, or not.
    Leave(bool),
    Request(Request),
    Turn(Box<Turn>),
    Wait {
        client: usize,
        attempt: u64,
        stamp: Stamp,
        until: Duration,
    },
}

/// A report that waits for a reply.
#[derive(Clone, Copy)]
pub(crate) struct Asked {
    pub(crate) by: ProcessId,
    pub(crate) at: Duration,
    pub(crate) leader: ProcessId,
    pub(crate) term: Term,
    pub(crate) map: usize,
}
