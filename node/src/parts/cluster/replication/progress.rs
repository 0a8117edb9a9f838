//! [`node_cluster::Progress`], shared by the threads of a node.

use std::{
    ops::{Deref, DerefMut},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use clock::Incarnation;
use node_cluster::Progress as State;

/// See the head of this file.
#[derive(Debug, Default)]
pub struct Progress {
    state: Mutex<State>,
    /// The result of [`holds`](Self::holds), which is read in each client turn.
    holds: AtomicBool,
    /// The result of [`is_loaded`](Self::is_loaded), likewise.
    is_loaded: AtomicBool,
    /// The result of [`is_behind`](Self::is_behind), likewise.
    is_behind: AtomicBool,
    /// When the last assignment ended, in milliseconds of monotonic time.
    idle_at_ms: AtomicU64,
}

/// The locked state. Dropping it updates the values derived from the state.
pub(crate) struct Locked<'p> {
    state: MutexGuard<'p, State>,
    derived: &'p Progress,
}

impl Progress {
    /// Returns the incarnation under which this node can stamp local writes.
    pub fn serving(&self) -> Option<Incarnation> {
        self.lock().serving()
    }

    /// Returns whether the store has had a full copy.
    #[inline]
    pub(crate) fn holds(&self) -> bool {
        self.holds.load(Relaxed)
    }

    /// Returns whether the store has keys from a snapshot that must not be served yet.
    pub(crate) fn is_loaded(&self) -> bool {
        self.is_loaded.load(Relaxed)
    }

    /// See [`State::is_behind`].
    #[inline]
    pub(crate) fn is_behind(&self) -> bool {
        self.is_behind.load(Relaxed)
    }

    /// Returns when the last assignment ended, in monotonic time.
    pub(crate) fn idle_at(&self) -> Duration {
        // The lock orders this after the change that has made the node fall behind.
        let _state = self.state.lock();
        Duration::from_millis(self.idle_at_ms.load(Relaxed))
    }

    /// Records that an assignment ends `now`, in monotonic time.
    pub(super) fn idle(&self, now: Duration) {
        let mut state = self.lock();
        self.idle_at_ms.store(now.as_millis() as u64, Relaxed);
        state.idle();
    }

    /// Records that this primary hands over because it stops.
    pub fn leaves(&self) {
        self.lock().leaves();
    }

    /// Locks the state, to change or read it.
    pub(crate) fn lock(&self) -> Locked<'_> {
        Locked { state: self.state.lock().unwrap_or_else(PoisonError::into_inner), derived: self }
    }
}

impl Deref for Locked<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        self.derived.holds.store(self.state.holding().is_some(), Relaxed);
        self.derived.is_behind.store(self.state.is_behind(), Relaxed);
        self.derived.is_loaded.store(self.state.is_loaded(), Relaxed);
    }
}
