//! The Redis serialization protocol, both versions: requests in, replies out.
//!
//! * [`request`] reads the requests of clients, without copying and without an allocation per request;
//! * [`reply`] writes the replies of the server, in RESP2 or RESP3 as agreed with the connection;
//! * [`value`] parses replies into owned values, for tests and for our own clients.
//!
//! All three are pure: bytes in, bytes or values out. Sockets, timeouts and buffers belong to the shell. The Redis
//! documentation describes the protocol under "Redis serialization protocol specification".

pub mod args;
mod inline;
mod pipeline;
mod repeats;
pub mod reply;
pub mod request;
#[cfg(test)]
mod tests;
pub mod value;

pub use args::{Args, ArgsBuf, Start};
pub use pipeline::Pipeline;
pub use repeats::Repeats;
pub use reply::{Protocol, Reply};
pub use request::{Limits, Parsed, Parser, ProtocolError};
pub use value::Value;
