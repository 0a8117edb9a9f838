//! A Meridian node and a Meridian gateway: the processes around [`node_core`].
//!
//! Start with [`node`], where one function assembles the process. Then read `server`, which shows the path of a
//! request.
//!
//! The packages below this one use the server as a library. The program starts nodes and gateways; operators and labs
//! are clients of nodes, through [`bus::control`], [`resp_client`] and [`tls`].

mod admin;
mod allocator;
pub mod authority;
mod certificates;
pub mod check;
mod clients;
mod cluster;
mod command;
mod container;
pub mod credentials;
mod functions;
pub mod gateway;
mod hot_keys;
mod housekeeping;
mod latency;
pub mod limits;
mod links;
pub mod logging;
mod mark;
mod memory;
pub mod node;
mod parameters;
mod pause;
mod prefixes;
mod process;
mod rates;
mod regions;
mod reload;
pub mod resp_client;
mod scripts;
mod server;
mod service;
mod slowlog;
mod state;
mod stats;
mod ticks;
mod tracking;
mod transaction;

pub use self::server::tls;
