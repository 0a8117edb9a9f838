//! Sets up the memory of the process before `main`, and before the allocator starts.
//!
//! mimalloc reads some options only at its start. And Rust's runtime allocates a few bytes before `main`, for which
//! the allocator would take two huge pages. A server would keep these 4 MiB for good.

#![allow(unsafe_code, reason = "a function that runs before `main` is named in a section of the program's file")]

use meridian_node::server::memory;

// SAFETY: the C library calls each function in this section once. This one ignores its arguments, and needs nothing
// that Rust's runtime sets up. The number puts it before mimalloc's function, which has 101.
#[unsafe(link_section = ".init_array.00100")]
#[used]
static BEFORE_MAIN: extern "C" fn() = begin;

extern "C" fn begin() {
    memory::begin();
}
