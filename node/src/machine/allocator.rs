//! The allocator and its settings.
//!
//! mimalloc is fast without tuning. The store keeps its data in a heap of its own; the allocator serves buffers,
//! replies and tables, whose sizes suit it well.
//!
//! When a thread frees a block, mimalloc can hand the block's page to that thread if the thread had created the page.
//! But a thread only examines its pages when it allocates again. So if one worker stores data and another deletes it,
//! the memory stays with the process while the first worker is idle. Measured at a limit of 64 MiB: after FLUSHALL 74
//! MB stayed, but only 19 MB with this option off. Under a load of values that change their sizes, the resident set is
//! 15% smaller.

use std::sync::Mutex;

use mimalloc::sys::{mi_option_allow_thp, mi_option_page_reclaim_on_free};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// No thread takes over a page when it frees a block in it. The page is returned when its last block is freed, by any
/// thread.
const NEVER: core::ffi::c_long = -1;

/// Huge pages are allowed, and may be split to return memory. By default mimalloc returns only whole ones, so a few
/// remaining blocks would keep most of a flushed store resident.
const MAY_SPLIT: core::ffi::c_long = 1;

/// Configures mimalloc to release a page whichever thread frees it. Has to be called before mimalloc starts.
#[cfg(target_os = "linux")]
pub(crate) fn configure() {
    mimalloc::option_set(mi_option_page_reclaim_on_free, NEVER);
    mimalloc::option_set(mi_option_allow_thp, MAY_SPLIT);
}

/// Gives mimalloc a first arena that never has huge pages. Has to be called before the first allocation.
///
/// Threads and tables begin there, with many gaps. Once a process allows huge pages, the kernel would fill these gaps
/// in the background: 16 MB, for no measurable gain in speed. If the system refuses a step, only this saving is lost.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "memory that was mapped here is handed to the allocator")]
pub(crate) fn begin_with_small_pages() {
    use std::ptr::{NonNull, null_mut};

    use mimalloc::{Arena, ExternalMemory, sys::mi_process_init};
    use rustix::{
        mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap},
        process::{Resource, getrlimit},
    };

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
    let (bytes, alignment) = (Arena::min_size(), Arena::min_alignment());
    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: without an address, the mapping replaces nothing.
    let Ok(room) = (unsafe { mmap_anonymous(null_mut(), bytes + alignment, access, MapFlags::PRIVATE) }) else {
        return;
    };
    let before = room.addr().next_multiple_of(alignment) - room.addr();
    let start = room.wrapping_byte_add(before);
    // SAFETY: nothing uses the mapping yet, and the advice changes no content.
    unsafe {
        _ = munmap(room, before);
        _ = munmap(start.wrapping_byte_add(bytes), alignment - before);
        _ = madvise(start, bytes, Advice::LinuxNoHugepage);
    }
    // SAFETY: mimalloc initialises itself only once, however often this is called.
    unsafe { mi_process_init() };
    let Some(start) = NonNull::new(start.cast()) else { return };
    let memory = ExternalMemory { exclusive: false, committed: true, zeroed: true, pinned: false, numa_node: None };
    // SAFETY: the mapping is as described, is never removed, and has no other user.
    unsafe { Arena::from_external_memory(NonNull::slice_from_raw_parts(start, bytes), memory) };
}

/// Returns the free pages of all threads to the system, on the calling thread.
///
/// Left alone, mimalloc does that a second later in whichever thread frees something next. That may be a worker that
/// holds a stripe, for milliseconds; in an idle process it is none.
pub(crate) fn give_back() {
    // While one thread purges, mimalloc lets all others return without doing so.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    mimalloc::collect(true);
}
