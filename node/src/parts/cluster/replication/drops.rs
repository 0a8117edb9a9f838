//! [`node_cluster::feeds::Drops`], shared by the threads of a node.

use std::sync::{Mutex, MutexGuard, PoisonError};

use node_cluster::feeds::Drops as State;
use tokio::sync::{Notify, futures::Notified};

/// See the module documentation.
#[derive(Debug, Default)]
pub struct Drops {
    state: Mutex<State>,
    changed: Notify,
}

impl Drops {
    /// Changes the drops, and wakes the feeds.
    pub fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.changed.notify_waiters();
    }

    /// Notices every change from this call on.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Returns the drops so far.
    pub(super) fn now(&self) -> State {
        *self.lock()
    }

    /// Prevents drops while the result is held.
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
