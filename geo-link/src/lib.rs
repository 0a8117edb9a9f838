//! The gateway of a region: the links to and from all other regions, over mutually authenticated TLS.
//!
//! A link A -> B consists of streams. Each node that stamps writes of A has one stream: a connection, opened by A, that
//! carries the node's writes to B and acknowledgements back. The opposite direction is a separate link, opened by B.
//! `geo-link-core` decides what is sent and when; PROTOCOL.md in this crate specifies the protocol. This crate contains
//! the sockets, TLS, tasks, metrics and status.
//!
//! # Guarantees
//! - **A gateway has no state of its own.** Cursors are stored with the data that they describe, so a gateway can fail
//!   at any moment.
//! - **Links do not harm one another.** Each link has its own task and feed, every queue has a bound ([`limits`]), and
//!   long work is split into turns. Invalid data from a peer ends only that peer's connection.
//! - **Peers are authenticated.** A peer is the region that its certificate names; otherwise it is rejected.
//!
//! # Modules
//! Every node has [`Streams`]: `outgoing` and `incoming` are the two ends of a stream, [`ends`] the loops around them
//! (feeds within a region use these as well), and [`Region`] the state that they share, with status and lag.
//!
//! Every gateway uses `dial`, `accept`, `peers` and `tls`. The [`Gateway`] inside a lone node connects its streams
//! directly. A gateway process forwards them: outgoing ones through a [`tunnel`], incoming ones through a [`Splitter`].
//! Both also carry the [lines](mod@line) of keys with a home.

mod accept;
pub mod alarm;
mod audit;
mod dial;
pub mod ends;
mod fairness;
mod gateway;
mod incoming;
pub mod limits;
pub mod line;
mod metrics;
pub mod names;
mod options;
mod outgoing;
mod peers;
mod pipe;
mod region;
mod split;
mod status;
mod streams;
pub mod tls;
pub mod tunnel;
mod turned_away;
mod words;

pub use gateway::{Gateway, GatewayEvent, Host, StartError};
pub use geo_link_core::link::CloneProgress;
pub use options::{GatewayOptions, LinkOptions, Peer, TlsMaterial};
pub use outgoing::Connect;
pub use region::{Fence, Region};
pub use split::{Nodes, Owner, Owners, SplitStatus, Splitter};
pub use status::{InState, InStatus, LinksStatus, OutState, OutStatus, PausedStatus};
pub use streams::Streams;
pub use tls::TlsError;
