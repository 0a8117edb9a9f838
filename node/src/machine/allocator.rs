//! The allocator, and its settings that are only available through its C interface.
//!
//! mimalloc is fast without tuning. The store keeps its data in a heap of its own; the allocator serves buffers,
//! replies and tables, whose sizes suit it well.
//!
//! When a thread frees a block, mimalloc can hand the block's page to that thread if the thread had created the page.
//! But a thread only examines its pages when it allocates again. So if one worker stores data and another deletes it,
//! the memory stays with the process while the first worker is idle. Measured at a limit of 64 MiB: after FLUSHALL 74
//! MB stayed, but only 19 MB with this option off. Under a load of values that change their sizes, the resident set is
//! 15% smaller.

#![allow(unsafe_code, reason = "mimalloc has no safe interface for its settings")]

use std::sync::Mutex;

use libmimalloc_sys::{mi_collect, mi_option_set, mi_option_t};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_page_reclaim_on_free` in the header of mimalloc 3. The crate has no name for it.
const PAGE_RECLAIM_ON_FREE: mi_option_t = 35;
/// No thread takes over a page when it frees a block in it. The page is returned when its last block is freed, by any
/// thread.
const NEVER: core::ffi::c_long = -1;

/// Configures mimalloc to release a page whichever thread frees it. Has to be called before the workers start.
pub(crate) fn configure() {
    // SAFETY: the option exists in mimalloc 3, which the manifest requires, and accepts this value. The call stores a
    // number that frees read. Another thread would read the old or the new number, and both are valid.
    unsafe { mi_option_set(PAGE_RECLAIM_ON_FREE, NEVER) }
}

/// Gives mimalloc a first arena that never has huge pages. Has to be called before the first allocation.
///
/// Threads and tables begin there, with many gaps. Once a process allows huge pages, the kernel would fill these gaps
/// in the background: 16 MB, for no measurable gain in speed. If the system refuses a step, only this saving is lost.
#[cfg(target_os = "linux")]
pub(crate) fn begin_with_small_pages() {
    use std::ptr::null_mut;

    use libmimalloc_sys::{mi_manage_os_memory_ex, mi_process_init};
    use rustix::{
        mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous},
        process::{Resource, getrlimit},
    };

    /// The smallest arena, and room to align it.
    const BYTES: usize = (32 << 20) + (64 << 10);
    if getrlimit(Resource::As).current.is_some() {
        // Addresses are limited. glibc would reserve 64 MiB of them for each thread, until none are left for stacks and
        // data, although it serves almost nothing here.
        #[cfg(target_env = "gnu")]
        // SAFETY: the call stores a number, and no other thread runs yet.
        unsafe {
            libc::mallopt(libc::M_ARENA_MAX, 1)
        };
        return;
    }
    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: without an address, the mapping replaces nothing.
    let Ok(start) = (unsafe { mmap_anonymous(null_mut(), BYTES, access, MapFlags::PRIVATE) }) else { return };
    // SAFETY: this advice changes no content.
    _ = unsafe { madvise(start, BYTES, Advice::LinuxNoHugepage) };
    // SAFETY: mimalloc initialises itself only once, however often this is called.
    unsafe { mi_process_init() };
    let (is_committed, is_pinned, is_zero, any_node, is_exclusive) = (true, false, true, -1, false);
    // SAFETY: the mapping is as described, is never removed, and has no other user. The arena's id is optional.
    unsafe {
        mi_manage_os_memory_ex(start, BYTES, is_committed, is_pinned, is_zero, any_node, is_exclusive, null_mut())
    };
}

/// Returns the free pages of all threads to the system, on the calling thread.
///
/// Left alone, mimalloc does that a second later in whichever thread frees something next. That may be a worker that
/// holds a stripe, for milliseconds; in an idle process it is none.
pub(crate) fn give_back() {
    // While one thread purges, mimalloc lets all others return without doing so.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    // SAFETY: any thread may call this at any time. It touches only memory that is free.
    unsafe { mi_collect(true) }
}

#[cfg(test)]
mod tests {
    use libmimalloc_sys::mi_option_get;

    use super::{NEVER, PAGE_RECLAIM_ON_FREE, configure};

    /// Another version of mimalloc may number its options differently.
    #[test]
    fn option_numbers_match_this_version_of_mimalloc() {
        // SAFETY: the options exist, and reading one changes nothing.
        let values = || unsafe { mi_option_get(PAGE_RECLAIM_ON_FREE) };
        // Either the defaults, or the values that another test in this process has set.
        assert!([0, NEVER].contains(&values()), "{:?}", values());
        configure();
        assert_eq!(values(), NEVER);
    }
}
