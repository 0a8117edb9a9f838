//! The server of a Meridian node: client connections, commands and replication, around the packages of `node/core`.
//!
//! Start with [`serving`], which shows the path of a request. The package `meridian-daemon` makes a process of it.
//! Each layer uses only those before it:
//!
//! ```text
//! limits    every bound, with its policy
//! machine   the allocator, the container and the limits of the process
//! parts     shared state: clients, channels, users, scripts, the cluster, statistics
//! server    all parts together, with links, memory and status
//! serving   workers, connections, the proxy and commands
//! ```

pub mod limits;
pub mod machine;
pub mod parts;
pub mod server;
pub mod serving;
