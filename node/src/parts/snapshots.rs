//! What clients and metrics know of this node's snapshots, and the requests for new ones. The daemon writes the files.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread::Thread,
    time::Duration,
};

use clock::Time;
use tokio::sync::SetOnce;

use crate::limits::MERGE_WAIT_MAX;

/// Why a snapshot has not caught up with other regions.
pub const NOT_CAUGHT_UP: &str = "no other region has sent all its changes in time, from all its shards";

/// The snapshots of a node.
#[derive(Debug, Default)]
pub struct Snapshots {
    status: Mutex<Status>,
    /// The thread that writes them.
    writer: OnceLock<Thread>,
    /// Ends a node of a cluster that must not serve what it has loaded.
    pub refusal: Arc<Refusal>,
    /// What has to wait for the snapshots that this node keeps.
    pub merge: Arc<Merge>,
}

/// How far the merge of kept snapshots has come, as links, replicas and clients have to know it.
#[derive(Debug, Default)]
pub struct Merge {
    withholds: AtomicBool,
    /// While the store is held: until when clients wait instead of being refused, in milliseconds of monotonic time.
    /// Otherwise zero.
    waits_until_ms: AtomicU64,
}

impl Merge {
    /// Returns whether links have to carry nothing.
    pub fn withholds(&self) -> bool {
        self.withholds.load(SeqCst)
    }

    /// Sets that.
    pub fn set_withholds(&self, withholds: bool) {
        self.withholds.store(withholds, SeqCst);
    }

    /// Keeps the store from clients and replicas from `now` on, in monotonic time. Turns that have begun go on.
    pub fn hold(&self, now: Duration) {
        self.waits_until_ms.store((now + MERGE_WAIT_MAX).as_millis() as u64, SeqCst);
    }

    /// Ends the hold.
    pub fn release(&self) {
        self.waits_until_ms.store(0, SeqCst);
    }

    /// Returns until when clients wait, in monotonic time, if the store is held.
    #[inline]
    pub(crate) fn held(&self) -> Option<Duration> {
        Some(self.waits_until_ms.load(SeqCst)).filter(|until| *until > 0).map(Duration::from_millis)
    }
}

/// The decision that a running node has to start again without its snapshot.
#[derive(Debug, Default)]
pub struct Refusal(SetOnce<GivenUp>);

/// What becomes of a snapshot that was loaded and is not served.
#[derive(Debug)]
pub enum GivenUp {
    /// It is set aside, for this reason.
    Refused(String),
    /// It is merged when another region appears.
    Kept,
}

impl GivenUp {
    /// Returns the fate of a snapshot that has not caught up with other regions.
    pub fn not_caught_up(is_final: bool) -> Self {
        if is_final { Self::Kept } else { Self::Refused(NOT_CAUGHT_UP.to_owned()) }
    }
}

impl Refusal {
    /// Refuses the snapshot. The first call counts.
    pub fn refuse(&self, given_up: GivenUp) {
        _ = self.0.set(given_up);
    }

    /// Waits for a refusal.
    pub async fn wait(&self) -> &GivenUp {
        self.0.wait().await
    }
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
    /// The [changes](node_store::Store::log_end) that it covers, or those at the start.
    pub changes: u64,
    /// How many keys were loaded at the start.
    pub keys_loaded: usize,
    /// How many refused files the state directory has, as far as this process knows.
    pub refused: usize,
    /// How many files wait to be merged.
    pub kept: usize,
    /// Whether the start has left an intact snapshot unused, before any map was asked.
    pub is_unfit: bool,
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
