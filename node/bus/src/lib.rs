//! The bus: every connection between the nodes of a region.
//!
//! Each node has one listener and one dialler. A connection starts with a greeting that names its [`Channel`]; after
//! that come frames, each prefixed with its length and bounded by the limit of the channel. If certificates are
//! configured, both ends present one, and both certificates must name this region. A node of another region, or of
//! none, is rejected.
//!
//! # Calls
//! On [`Channel::Raft`] and [`Channel::Control`] the dialler sends requests and the listener answers them
//! ([`Peer::call`]). All calls to a peer on a channel share one connection. Each call has a number, and answers arrive
//! in the order in which they are ready: a proposal that waits for a majority delays no vote. The first call makes the
//! connection, and calls after a failure make it again. A failed call is not repeated, since the peer may have carried
//! it out; the caller decides whether to retry.
//!
//! # Posts
//! On [`Channel::Gossip`] messages go one way ([`Peer::post`]). A message that cannot be sent is lost: gossip tolerates
//! that, and nothing waits for it. The same holds for what clients publish, on [`Channel::Messages`]
//! ([`Peer::publish`]), and for what they subscribe to, on [`Channel::Interests`] ([`Peer::announce`]). The listener
//! confirms published messages by their number (u32, big-endian), so that the lost ones can be counted.
//!
//! # Feeds
//! On [`Channel::Feed`] the dialler sends one frame that says what it wants. From then on the handler owns the stream
//! ([`Peer::connect`], [`Handlers::feed`]).
//!
//! # Requests
//! On [`Channel::Requests`] the dialler is a client of the Redis protocol, with all permissions. The handler owns the
//! stream ([`Peer::connect_as_client`], [`Handlers::client`]).
//!
//! # Versions
//! The nodes of a region are upgraded one after another, so nodes of different versions talk to each other. A listener
//! answers each greeting with its [`Version`] (`greeting.rs`), and the dialler sends only what that version can read. A
//! listener does not need the dialler's version, because it only answers what it is asked.
//!
//! Messages of calls and the first frame of a feed are MessagePack; structs are maps with field names, and enums carry
//! the names of their variants. A reader ignores an unknown field. It refuses an unknown variant, and then closes the
//! connection with all calls on it. It also reads structs as version 0.1.0 wrote them, as arrays without names. This
//! leads to the rules for a change, which the tests of [`control`](node_cluster::control) demonstrate:
//! 1. **What a version has sent stays as it is.** No field changes its type, name or place or is removed, no variant is
//!    renamed.
//! 2. **A new field is the last of its struct**, with `#[serde(default)]`: an older node ignores it, and sends none.
//! 3. **A change that an older node may not ignore raises [`Version::OWN`]**, with a constant of its own. A new variant
//!    is such a change. It is sent only to a peer of that version or later: [`Peer::ask`] knows the first
//!    version of each request, and does not send it to an older peer. For the first frame of a feed,
//!    [`Peer::connect_by_version`] returns the version.
//! 4. **A new variant in an answer** needs a new field or variant in the request. A node that did not send that gets
//!    the previous form of the answer.
//! 5. **The limit of a frame may be raised**, but longer frames go only to peers of the version that raised it.
//!
//! Gossip messages are postcard, which cannot be extended: a new form needs a new [`Channel`], for peers of that
//! version. The same holds for any other change that does not fit these rules. A listener refuses an unknown channel.
//!
//! # Guarantees
//! - **One peer cannot harm another.** Each has its own connections, tasks and queues; each queue is bounded
//!   ([`limits`]).
//! - **Invalid or excessive data from a peer ends only its own connection.**
//! - **No task is detached.** [`listen`] returns when every connection that it served has ended; the
//!   dialler's tasks end in [`Bus::shutdown`].
//!
//! # Shutdown order
//! 1. The listener's token is cancelled: it accepts no more connections, drops the requests that it is handling without
//!    an answer, and closes every accepted connection except those that belong to their handler.
//! 2. The tasks that make calls end: Raft, the agent, gossip.
//! 3. [`Bus::shutdown`] fails the remaining calls, and closes the dialled connections.
//!
//! Certificates deliberately do not name nodes. The region's certificate authority vouches for all of its nodes alike,
//! and each message names its sender where that matters.

mod calls;
pub mod control;
mod dialler;
mod greeting;
pub mod limits;
mod lines;
mod listener;
mod posts;
#[cfg(test)]
mod tests;
pub mod ticks;

use std::io;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_util::{codec::LengthDelimitedCodec, either::Either};

pub use self::{
    calls::CallError,
    dialler::{Bus, DialError, Peer},
    greeting::Version,
    listener::{Arrival, Handlers, Malformed, listen},
};

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Channel {
    /// Calls within the Raft group.
    Raft = 1,
    /// Failure detection: which nodes answer.
    Gossip = 2,
    /// Records, from one node to another.
    Feed = 3,
    /// Reports to the leader, and requests of operators.
    Control = 4,
    /// Messages that clients publish. Nodes before 0.3.0 refuse it.
    Messages = 5,
    /// What the clients of a node subscribe to. Nodes before 0.3.0 refuse it.
    Interests = 6,
    /// Requests that a proxy forwards. Nodes before 0.4.0 refuse it.
    Requests = 7,
}

impl Channel {
    const ALL: [Self; 7] =
        [Self::Raft, Self::Gossip, Self::Feed, Self::Control, Self::Messages, Self::Interests, Self::Requests];
}

/// A connection between nodes, plain or under TLS. Boxed, since the state of TLS is a kilobyte.
pub type BusStream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The ALPN protocol name. It prevents bus connections from ending at a gateway or another TLS service.
pub const PROTOCOL: &[u8] = b"meridian-bus/1";

/// The names of the metrics.
pub mod names {
    /// Gossip messages and announcements of subscriptions that could not be sent.
    pub const BUS_POSTS_LOST_TOTAL: &str = "meridian_bus_posts_lost_total";
    /// Published messages that may not have reached a node.
    pub const MESSAGES_DROPPED_TOTAL: &str = "meridian_messages_dropped_total";
    /// Refused connections, by `reason`: `tls`, `region`, `version`, `malformed`, `timeout`, `full`.
    pub const BUS_REFUSED_TOTAL: &str = "meridian_bus_refused_total";
}

/// Returns the socket of a connection.
pub fn socket_of(stream: &BusStream) -> &TcpStream {
    match stream {
        Either::Left(socket) => socket,
        Either::Right(tls) => tls.get_ref().0,
    }
}

/// Sets the options of a socket, at either end. Without `TCP_NODELAY` a handshake and each small answer take 40 ms.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(limits::UNACKNOWLEDGED_MAX))?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(limits::KEEPALIVE).with_interval(limits::KEEPALIVE))
}

fn codec(channel: Channel) -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(limits::frame_bytes_max(channel)).new_codec()
}
