//! What clients and metrics know of this node's snapshots, and the requests for new ones. The daemon writes the files.

use std::{
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    thread::Thread,
    time::Duration,
};

use clock::Time;

use crate::server::Server;

/// The snapshots of a node.
#[derive(Debug, Default)]
pub struct Snapshots {
    status: Mutex<Status>,
    /// The thread that writes them.
    writer: OnceLock<Thread>,
}

/// The state of the snapshots.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Whether a client has asked for one that has not begun.
    pub is_wanted: bool,
    /// Whether to write one at the stop, if SHUTDOWN has said so.
    pub at_stop: Option<bool>,
    /// When the present one began, in monotonic time.
    pub running_since: Option<Duration>,
    /// How many were saved.
    pub saved: u64,
    /// How many have failed.
    pub failed: u64,
    /// Why the last one has failed, if it has.
    pub failure: Option<String>,
    /// How long the last one took.
    pub took: Option<Duration>,
    /// The last one that this process has saved.
    pub last: Option<Saved>,
    /// The [changes](node_core::store::Store::log_end) that it covers, or those at the start.
    pub changes: u64,
    /// How many keys were loaded at the start.
    pub keys_loaded: usize,
}

/// A snapshot on the disk.
#[derive(Clone, Copy, Debug)]
pub struct Saved {
    /// The time whose state it has.
    pub at: Time,
    /// The size of its file.
    pub bytes: u64,
}

impl Snapshots {
    /// Locks the state. Lock no stripe meanwhile.
    pub fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Names the thread that is unparked for each request.
    pub fn written_by(&self, thread: Thread) {
        self.writer.get_or_init(|| thread);
    }

    /// Asks for a snapshot that begins after this call. Returns how many will have [ended](Status::ended) with it.
    pub(crate) fn request(&self) -> u64 {
        let mut status = self.status();
        status.is_wanted = true;
        self.writer.get().inspect(|thread| thread.unpark());
        status.ended() + u64::from(status.running_since.is_some()) + 1
    }
}

impl Status {
    /// Returns how many snapshots were saved or have failed.
    pub const fn ended(&self) -> u64 {
        self.saved + self.failed
    }
}

impl Server {
    /// Checks whether this node can write a snapshot. Locks no stripe.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn may_save(&self) -> Result<(), &'static str> {
        if self.cluster.is_enabled {
            Err("a node of a cluster has no snapshots")
        } else if self.config.node.dir.is_none() {
            Err("this node has no state directory, see dir in its file")
        } else {
            Ok(())
        }
    }
}
