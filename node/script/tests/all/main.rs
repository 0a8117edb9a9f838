//! The interpreter from outside: its replies, conversions, limits and known faults.

mod conversions;
mod faults;
mod host;
mod limits;
mod replies;
mod requests;
