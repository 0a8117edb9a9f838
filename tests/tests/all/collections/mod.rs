//! Hashes, sets, sorted sets, lists and counters, between real processes.

mod blocking;
mod fields;
mod merging;
mod streams;
mod surprises;
