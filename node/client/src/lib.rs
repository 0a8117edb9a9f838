//! What a client of nodes needs. Operators and labs are such clients, and so is the proxy of a node.
//!
//! A [`RespClient`] talks to the port for clients, with the files of [`tls`]. Requests on the bus go through
//! [`bus::control`], with the [`credentials`] of the region.

mod connection;
pub mod credentials;
pub mod tls;

pub use self::connection::{Received, ReplyLimits, RespClient, put_command};
