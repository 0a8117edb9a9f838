//! The core of a Meridian node, without I/O: no sockets, no tokio, no clock reads, no random numbers.
//!
//! - [`resp`]: the Redis protocol, from bytes to requests and from replies to bytes.
//! - [`command_table`]: the static properties of each command.
//! - [`command`]: the commands on keys.
//! - [`acl`]: users, and what they may do.
//! - [`database`]: the sixteen databases, as prefixes of keys.
//! - [`keyspace`]: how commands reach the stripes.
//! - [`slot`]: the 16,384 parts of the key space.
//! - [`store`]: records, merge, stripes, the log and the feed; start reading there.
//! - [`cluster`]: the region as nodes and shards: the cluster map, leases, failover, placement.
//! - [`types`]: how the collections of Redis are written as members.
//! - [`hot_copy`]: how long a proxy may answer from its copy of a hot key.
//! - [`limits`]: every limit, and what happens when it is reached.

pub mod acl;
mod atomics;
pub mod cluster;
pub mod command;
pub mod command_table;
pub mod database;
pub mod glob;
pub mod hot_copy;
pub mod keyspace;
pub mod limits;
pub mod number;
pub mod prefix_map;
pub mod resp;
pub mod slot;
pub mod store;
pub mod turns;
#[cfg(test)]
mod turns_tests;
pub mod types;
