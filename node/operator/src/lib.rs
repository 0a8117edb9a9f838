//! Operates regions as a client of their nodes: founds, inspects and changes clusters, and asks and compares regions.
//!
//! [`cluster`] and [`region`] are the commands `meridian cluster` and `meridian region`, with their arguments. The lab
//! founds its clusters with the same code as the first. [`authority`] makes certificates. [`transfer`] is `meridian import` and `meridian export`.

pub mod authority;
pub mod cluster;
mod ports;
pub mod region;
pub mod terminal;
pub mod transfer;

/// The exit code for wrong usage or configuration. It is the one that clap uses.
pub const USAGE: u8 = 2;
