//! The copies of hot keys from which the proxy answers. Its workers keep them current.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use arc_swap::ArcSwap;
use clock::Now;
use node_cluster::hot_copy::HotCopy;
use node_protocol::{resp::Reply, slot::Slot};
use tokio::sync::Notify;

/// The copies of a node.
#[derive(Debug, Default)]
pub(crate) struct Copies(ArcSwap<Vec<Arc<Copied>>>);

/// A hot key.
#[derive(Debug)]
pub(crate) struct Copied {
    pub(crate) key: Vec<u8>,
    pub(crate) slot: Slot,
    state: Mutex<HotCopy>,
    /// Notified when the proxy has forwarded a read for lack of a copy.
    pub(crate) missed: Notify,
}

impl Copies {
    /// Replaces the hot keys.
    pub(crate) fn set(&self, all: Vec<Arc<Copied>>) {
        self.0.store(Arc::new(all));
    }

    /// Returns a key if it is hot.
    pub(crate) fn find(&self, slot: Slot, key: &[u8]) -> Option<Arc<Copied>> {
        self.0.load().iter().find(|copied| copied.slot == slot && copied.key == key).cloned()
    }

    /// Ends the copies in the slots that the proxy has just written to.
    pub(crate) fn note_writes(&self, is_written: impl Fn(Slot) -> bool, now: Duration) {
        for copied in self.0.load().iter().filter(|copied| is_written(copied.slot)) {
            copied.state().handle_write(now);
        }
    }
}

impl Copied {
    /// Creates the state of a key without a copy.
    pub(crate) fn new(key: Vec<u8>) -> Self {
        Self { slot: Slot::of(&key), key, state: Mutex::default(), missed: Notify::new() }
    }

    /// Writes the reply to a GET, if there is a copy that may be served.
    pub(crate) fn answer(&self, max_age: Duration, now: Now, reply: &mut Reply<'_>) {
        let copy = self.state().valid(max_age, now);
        match copy {
            Some(content) => reply.bulk_or_null(content.value.as_deref()),
            None => self.missed.notify_one(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, HotCopy> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
