//! The server of a Meridian node: client connections, commands and replication, around the packages of `node/core`.
//!
//! Start with [`server`], which shows the path of a request. The package `meridian-daemon` makes a process of it.

mod allocator;
pub mod channels;
mod clients;
pub mod cluster;
mod command;
pub mod container;
mod functions;
pub mod gateway_streams;
mod hot_keys;
mod interests;
mod latency;
pub mod limits;
pub mod links;
pub mod mark;
pub mod memory;
mod messages;
mod monitor;
pub mod names;
pub mod notifications;
mod outbox;
pub mod parameters;
pub mod pause;
mod prefixes;
pub mod process;
pub mod rates;
pub mod regions;
pub mod rests;
mod scripts;
pub mod server;
mod slowlog;
pub mod snapshots;
mod stats;
pub mod status;
mod tracking;
mod transaction;
pub mod users;
