//! The path of a request.
//!
//! ```text
//! acceptor -> worker -> connection: read, parse -> execute -> call -> command or node_commands -> reply, write
//! ```
//!
//! The acceptor hands each connection to the next worker in turn, and the connection stays there. A worker is an OS
//! thread with a current-thread runtime. Workers share no data that a command writes, except the stripes of the store.

pub mod acceptor;
pub mod aside;
mod backlog;
pub(crate) mod call;
mod command;
mod connection;
pub(crate) mod execute;
pub(crate) mod homes;
mod login;
mod monitor;
pub(crate) mod proxy;
mod reads;
mod requests;
#[cfg_attr(not(target_os = "linux"), path = "ring/absent.rs")]
mod ring;
mod routed;
mod sentinel;
pub(crate) mod session;
mod socket;
mod stand_in;
#[cfg(test)]
pub(crate) mod testing;
pub mod tls;
mod transaction;
pub(crate) mod wait;
pub mod worker;
