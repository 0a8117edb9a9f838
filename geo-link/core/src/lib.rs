//! The protocol that moves data between nodes and between regions, as pure logic: no sockets, no TLS, no tokio, no
//! clock, no randomness.
//!
//! - [`stream`]: one connection that carries the items of a feed. Replicas, slot moves and links use the same streams.
//! - [`link`]: what regions add to it: which peers may speak for a region, how an empty region gets its data, which
//!   regions have to be relayed, whether two regions hold the same data, and how a gateway splits a stream.
//! - [`availability`]: whether a region lags so far that its clients should use another one.
//!
//! This crate makes all decisions, including the order of steps at each end; the crates `geo-link` and `node` move the
//! bytes. PROTOCOL.md in `geo-link` specifies the protocol, and [`limits`] lists all bounds.
//!
//! # Why there is no cursor
//! Neither end of a stream remembers its position. The receiving store keeps what has arrived (`seen`) together with
//! the data, and sends it in each greeting. Either end can therefore fail at any moment, be replaced by another
//! process, or be connected twice: nothing is lost, and a record that arrives again changes nothing.

pub mod availability;
pub mod limits;
pub mod link;
pub mod stream;
