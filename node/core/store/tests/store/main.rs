//! The store from outside: its laws, and seeded worlds of several stores.

mod conflicts;
mod deposed;
mod eviction;
mod failovers;
mod feeds;
mod fills;
mod forgetting;
mod histories;
mod interleavings;
mod laws;
mod losses;
mod news;
mod parts;
mod patterns;
mod spans;
mod support;
mod threads;
mod turns;
mod waits;
mod world;

/// The files of the library that `interleavings` compiles find the atomics of loom here.
mod atomics {
    pub(crate) use loom::sync::atomic::{
        AtomicU64,
        Ordering::{Acquire, Relaxed, Release, SeqCst},
        fence,
    };
}

/// Worlds spend a tenth of their time in the allocator of the system.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
