//! Turns huge pages off before `main`. Rust's runtime allocates a few bytes by then, for which the allocator would take
//! two huge pages, and a server would keep these 4 MiB for good.

#![allow(unsafe_code, reason = "a function that runs before `main` is named in a section of the program's file")]

use meridian_node::server::memory;

// SAFETY: the C library calls each function in this section once. This one ignores its arguments, and needs nothing
// that Rust's runtime sets up.
#[unsafe(link_section = ".init_array")]
#[used]
static BEFORE_MAIN: extern "C" fn() = turn_off;

extern "C" fn turn_off() {
    memory::begin();
}
