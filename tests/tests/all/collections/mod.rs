//! Hashes, sets, sorted sets, lists and counters, between real processes.

mod blocking;
mod merging;
mod streams;
mod surprises;
