//! [`node_cluster::Followers`], shared by the threads of a node: what replicas, and the targets of slot moves,
//! have acknowledged.
//!
//! A feed sends its batches some time apart, and its follower answers even less often.
//! When clients wait for a follower, [`want`](Followers::want) makes the feeds hurry.

use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{
            AtomicU64,
            Ordering::{Acquire, Release},
        },
    },
    time::Duration,
};

use node_cluster::{Epoch, Follower, Followers as State, NodeId, Settled};
use tokio::sync::{Notify, futures::Notified};

/// See the head of this file.
#[derive(Debug, Default)]
pub struct Followers {
    state: Mutex<State>,
    changed: Notify,
    /// The latest moment that is waited for, in nanoseconds.
    wanted: AtomicU64,
    wants: Notify,
}

impl Followers {
    /// Locks the followers, to read them, or to change them without waking a task that waits for them.
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all followers, ordered by id.
    pub fn all(&self) -> Vec<(NodeId, Follower)> {
        self.lock().iter().map(|(node, follower)| (node, *follower)).collect()
    }

    /// Removes all followers.
    pub(super) fn clear(&self) {
        self.lock().clear();
        self.changed.notify_waiters();
    }

    /// Records that a follower has acknowledged a batch.
    pub(super) fn acknowledged(&self, node: NodeId, since: Epoch, settled: Settled, heard: Duration) {
        self.lock().acknowledged(node, since, settled, heard);
        self.changed.notify_waiters();
    }

    /// Records that a follower is no longer connected. What it has acknowledged still counts.
    pub(super) fn lost(&self, node: NodeId, since: Epoch) {
        self.lock().lost(node, since);
    }

    /// Wakes all tasks that wait for a change, because their condition may have changed.
    pub fn look_again(&self) {
        self.changed.notify_waiters();
    }

    /// Notices every change from this call on.
    pub fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Returns the latest moment that is wanted, in this node's monotonic time.
    pub(super) fn wanted(&self) -> Duration {
        Duration::from_nanos(self.wanted.load(Acquire))
    }

    /// Notices each later moment that is wanted from this call on.
    pub(super) fn wants(&self) -> Notified<'_> {
        self.wants.notified()
    }

    /// Makes all feeds hurry until they have sent what the log contained at a moment of this node's monotonic time.
    pub fn want(&self, moment: Duration) {
        if self.wanted.fetch_max(moment.as_nanos() as u64, Release) < moment.as_nanos() as u64 {
            self.wants.notify_waiters();
        }
    }
}
