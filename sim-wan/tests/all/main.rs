//! The WAN between real sockets, and its control API.

mod common;
mod control;
mod proxy;
