//! How far a change of the users or the settings has come: to the disk, and to the other nodes.

use std::{
    sync::{
        OnceLock,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
    thread::Thread,
};

use config::NodeConfig;
use tokio::sync::{Notify, watch};

/// See the module documentation.
#[derive(Debug)]
pub struct Settling {
    /// Rises with every change. It begins at 1.
    version: AtomicU64,
    /// The latest version on disk, and the latest that the other nodes were told.
    settled: watch::Sender<[u64; 2]>,
    is_informed: AtomicBool,
    /// Notified when the other nodes have to be told.
    pub changed: Notify,
    keeper: OnceLock<Thread>,
}

impl Settling {
    pub(crate) fn new(config: &NodeConfig) -> Self {
        let unless = |is_needed: bool| if is_needed { 0 } else { u64::MAX };
        Self {
            version: AtomicU64::new(1),
            settled: watch::Sender::new([config.node.dir.is_some(), config.cluster.listen.is_on()].map(unless)),
            is_informed: AtomicBool::new(false),
            changed: Notify::new(),
            keeper: OnceLock::new(),
        }
    }

    /// Returns a number that rises with every change.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Acquire)
    }

    /// Notes a change. Returns its version.
    pub(crate) fn note_change(&self) -> u64 {
        let version = self.version.fetch_add(1, Release) + 1;
        self.keeper.get().iter().for_each(|keeper| keeper.unpark());
        version
    }

    /// Returns whether this node has compared its texts with those of another since it started.
    pub fn is_informed(&self) -> bool {
        self.is_informed.load(Relaxed)
    }

    /// Records that all other nodes were offered this version, and whether any has answered.
    pub fn note_told(&self, version: u64, is_answered: bool) {
        self.is_informed.fetch_or(is_answered, Relaxed);
        self.settled.send_modify(|[_, told]| *told = version.max(*told));
    }

    /// Sets the thread that calls [`keep`](Self::keep). It is unparked after each change.
    pub fn kept_by(&self, keeper: Thread) {
        _ = self.keeper.set(keeper);
    }

    /// Persists the texts with `write`, if they have changed.
    ///
    /// # Errors
    /// That of `write`; the next call tries again.
    pub fn keep<E>(&self, write: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let version = self.version();
        if self.settled.borrow()[0] < version {
            write()?;
            self.settled.send_modify(|[kept, _]| *kept = version);
        }
        Ok(())
    }

    /// Waits until a version is on disk, and at the other nodes that answer.
    pub(crate) async fn until_settled(&self, version: u64) {
        _ = self.settled.subscribe().wait_for(|settled| settled.iter().all(|it| *it >= version)).await;
    }
}
