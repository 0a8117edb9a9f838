//! The threads that help replication when its own thread is not enough. They start when they are first needed.

use std::sync::OnceLock;

use node_store::Crew;
use rayon_core::{ThreadPool, ThreadPoolBuilder};

use crate::limits::{CREW_MEMORY_PER_THREAD, CREW_THREADS_MIN};

/// See the module documentation.
pub(super) struct Pool {
    threads: usize,
    /// Holds `None` if the threads could not start.
    started: OnceLock<Option<ThreadPool>>,
}

impl Pool {
    /// Returns `None` if so few threads are not worth it.
    pub(super) fn of(threads: usize) -> Option<Self> {
        (threads >= CREW_THREADS_MIN).then(|| Self { threads, started: OnceLock::new() })
    }

    fn start(&self) -> Option<ThreadPool> {
        let pool = ThreadPoolBuilder::new().num_threads(self.threads).thread_name(|index| format!("crew-{index}"));
        pool.build().inspect_err(|error| tracing::warn!(%error, "replication stays on one thread")).ok()
    }
}

impl Crew for Pool {
    fn threads(&self) -> usize {
        self.threads
    }

    fn max_memory_min(&self) -> usize {
        self.threads * CREW_MEMORY_PER_THREAD
    }

    fn run(&self, threads: usize, work: &(dyn Fn() + Sync)) {
        match self.started.get_or_init(|| self.start()) {
            Some(pool) => pool.in_place_scope(|scope| (0..threads).for_each(|_| scope.spawn(|_| work()))),
            None => work(),
        }
    }
}
