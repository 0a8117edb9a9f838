//! The processes `meridian node` and `meridian gateway`: how they start, what they do in the background, and how they
//! end.
//!
//! Start with [`node`], where one function assembles a process around the server of [`meridian_node`]. No command and
//! no record passes through this package, so a release build optimises it less.

pub mod admin;
mod aside;
mod certificates;
pub mod check;
mod cluster;
pub mod gateway;
mod housekeeping;
mod limits;
pub mod logging;
pub mod node;
mod reload;
mod service;
mod snapshots;
mod state;
