//! The way from a client of the load to the regions. The lab implements it with sockets, the simulation with events.

use std::{cell::RefCell, time::Duration};

use node_protocol::{resp::Value, slot::SlotSet};

use crate::history::{History, Key, RegionIndex};

/// All that a client needs of the world around it.
pub trait Door {
    /// Whether nodes are whole servers: they run scripts, track keys, have channels, and may have a proxy port.
    const HAS_SERVERS: bool;

    /// Returns the time since the start of the run.
    fn now(&self) -> Duration;

    /// Returns whether the load has ended.
    fn is_over(&self) -> bool;

    /// Returns the hash tag of the keys with this number.
    fn tag(&self, number: u32) -> String;

    /// Returns the history that all clients share. It is never borrowed across an await.
    fn history(&self) -> &RefCell<History>;

    /// Waits for this long. May return early when the load ends.
    fn pause(&mut self, time: Duration) -> impl Future<Output = ()>;

    /// Sends a request. Follows redirections, and repeats what was refused, unless the request names its node.
    /// An error that is an [answer](crate::members::is_answer) is a reply like any other.
    fn send(&mut self, request: Request) -> impl Future<Output = Result<Reply, Failure>>;

    /// Waits a while for an invalidation of a name that was read by [`Route::Tracking`]. Returns whether one has come
    /// since that read; `None` if the connection has ended, which invalidates everything.
    fn is_told(&mut self, _name: &str) -> impl Future<Output = Option<bool>> {
        async { None }
    }

    /// Returns the next message on a channel, and subscribes at a node of the region if necessary. Returns `None` when
    /// the subscription or the load has ended.
    fn hear(&mut self, _region: RegionIndex, _channel: &str) -> impl Future<Output = Option<String>> {
        async { None }
    }
}

/// A command, or a transaction of several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The region.
    pub region: RegionIndex,
    /// The node there.
    pub route: Route,
    /// The key that decides the slot and the database. The commands may name others of both, or none.
    pub key: Key,
    /// The words of each command.
    pub commands: Vec<Vec<String>>,
}

/// Which node of a region gets a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The primary of the slot.
    Primary,
    /// The proxy port of any node; the primary where there is none.
    Proxy,
    /// The primary or a replica.
    AnyCopy,
    /// A node that has answered before.
    Node(Node),
    /// Such a node, on a new connection with `CLIENT TRACKING`.
    Tracking(Node),
}

/// A node, by a number that only the door understands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Node(pub u64);

/// The reply to a request.
#[derive(Clone, Debug, PartialEq)]
pub struct Reply {
    /// The reply to the command, or to `EXEC`.
    pub value: Value,
    /// The node that sent it.
    pub node: Node,
    /// For a flush, the slots that the node owned; `None` if that is not known.
    pub flushed: Option<SlotSet>,
}

/// Why a request has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// It was not carried out.
    #[error("{0}")]
    Refused(String),
    /// It was sent, and may have been carried out.
    #[error("{0}")]
    Unknown(String),
}

impl Request {
    /// Returns whether the request is `FLUSHDB` or `FLUSHALL`.
    pub fn is_flush(&self) -> bool {
        self.commands[0][0].starts_with("FLUSH")
    }
}
