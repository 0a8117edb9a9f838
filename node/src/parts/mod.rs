//! The parts of the state that the threads of a node share. None of them knows the server or a session.

pub mod channels;
pub(crate) mod clients;
pub mod cluster;
pub(crate) mod copies;
pub(crate) mod failure;
pub(crate) mod functions;
pub mod gateway_streams;
pub mod homes;
pub(crate) mod hot_keys;
pub(crate) mod latency;
pub mod mark;
pub(crate) mod monitor;
pub mod names;
pub mod notifications;
pub(crate) mod outbox;
pub mod parameters;
pub mod pause;
pub mod rates;
pub mod regions;
pub(crate) mod scripts;
pub(crate) mod signal;
pub(crate) mod slowlog;
pub mod snapshots;
pub(crate) mod stats;
pub(crate) mod tracking;
pub mod users;
