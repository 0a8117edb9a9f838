//! The atomics for hand-written concurrent code.
//!
//! They are imported here only, so that `tests/store/interleavings.rs` can replace them with those of loom and try every
//! order of threads.

pub(crate) use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Relaxed, Release, SeqCst},
    fence,
};
