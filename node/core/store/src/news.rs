//! A flag that tells a writer whether readers wait for the next append to a log.
//!
//! A writer does not pay for readers that are busy anyway, and a reader that goes to sleep does not miss the append
//! that it waits for. So the reader first [sets the flag](News::ask), then checks the logs once more, each under its
//! stripe's lock, and only then waits. A writer appends and checks the flag under that same lock: if its append came
//! after the reader's check, so did its own check of the flag.

use crate::atomics::{AtomicU64, Relaxed, SeqCst};

/// The flag is the lowest bit of a count of its changes. See the module documentation.
#[derive(Debug)]
pub(crate) struct News(AtomicU64);

impl News {
    /// Creates the flag; no reader waits.
    pub(crate) fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Requests a wake-up at the next append. Returns the number of the request, which stays the same until an append
    /// takes it. So a reader needs to check the logs only once for each number.
    pub(crate) fn ask(&self) -> u64 {
        self.0.fetch_or(1, SeqCst) | 1
    }

    /// Returns whether the caller has to wake the readers: a reader has asked, and no other caller has taken on the
    /// wake-up.
    #[inline]
    pub(crate) fn take(&self) -> bool {
        let request = self.0.load(Relaxed);
        request & 1 == 1 && self.0.compare_exchange(request, request + 1, SeqCst, SeqCst).is_ok()
    }
}
