//! What clients say to a node, without I/O: the Redis protocol, and what is known of a request before it runs.
//!
//! - [`resp`]: from bytes to requests, and from replies to bytes.
//! - [`command_table`]: the static properties of each command.
//! - [`slot`]: the 16,384 parts of the key space.
//! - [`database`]: the sixteen databases, as prefixes of keys.
//! - [`number`] and [`glob`]: numbers and patterns, as Redis reads and writes them.
//! - [`limits`]: the limits of requests.

pub mod command_table;
pub mod database;
pub mod glob;
pub mod limits;
pub mod number;
pub mod resp;
pub mod slot;
