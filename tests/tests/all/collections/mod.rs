//! Hashes, sets, sorted sets and lists, between real processes.

mod blocking;
mod merging;
