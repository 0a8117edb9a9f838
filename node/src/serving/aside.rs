//! The worker for scripts that may take long, so that they silence no other connection.
//!
//! A script cannot be interrupted, and it holds stripes. So it would stop the other connections of its worker, and
//! every worker that needs one of those stripes. This worker has no connections. A connection lends it its requests for
//! one of them. Before that request runs, all stripes are reserved: other workers let requests for them wait, instead
//! of blocking.
//!
//! `crate::parts::scripts` says which scripts run here. Between them, this worker carries out a large SWAPDB.

use std::{
    io,
    panic::{
        AssertUnwindSafe, {self},
    },
    sync::{Arc, Mutex, PoisonError},
    thread,
};

use node_store::keyspace::Keyspace;
use tokio::{
    runtime::{Builder, LocalOptions},
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::{
    requests::{Next, Requests},
    worker::Worker,
};
use crate::{limits::SCRIPT_POLL, parts::tracking, server::Server};

/// The way to the worker. It ends when all of these are dropped.
#[derive(Clone)]
pub struct Aside(mpsc::UnboundedSender<Job>);

/// The requests that wait for the worker. Each connection has one at most.
pub struct Jobs(mpsc::UnboundedReceiver<Job>);

struct Job {
    lent: Lent,
    done: oneshot::Sender<(Requests, Vec<u8>, Next)>,
}

/// Requests that either the worker takes, or their connection takes back.
#[derive(Clone)]
struct Lent(Arc<Mutex<Option<Requests>>>);

impl Lent {
    fn take(&self) -> Option<Requests> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl Aside {
    /// Creates the way to the worker, and the other end.
    pub fn new() -> (Self, Jobs) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), Jobs(receiver))
    }
}

impl Jobs {
    /// Executes the jobs on this thread, as the worker with this index.
    ///
    /// # Errors
    /// If there is no runtime.
    pub fn run(mut self, server: Arc<Server>, index: usize) -> io::Result<()> {
        let mut removals = server.script_removals.subscribe();
        let worker = Worker::for_long_scripts(server, index);
        Builder::new_current_thread().enable_time().build_local(LocalOptions::default())?.block_on(async {
            loop {
                while worker.server.swap.is_running() && self.0.is_empty() {
                    worker.swap_some();
                }
                tokio::select! {
                    job = self.0.recv() => match job {
                        Some(job) => worker.do_job(job).await,
                        None => return Ok(()),
                    },
                    Ok(()) = removals.changed() => worker.tend_scripts(),
                }
            }
        })
    }
}

impl Worker {
    /// Has the first of these requests executed aside. If another script runs long meanwhile, returns them as they
    /// are, so that the request waits or is refused like any other.
    ///
    /// # Errors
    /// If the command has panicked.
    pub(super) async fn execute_aside(&self, requests: Requests) -> io::Result<(Requests, Vec<u8>, Next)> {
        let (lent, (done, mut result)) = (Lent(Arc::new(Mutex::new(Some(requests)))), oneshot::channel());
        if let Some(Aside(jobs)) = &self.aside {
            _ = jobs.send(Job { lent: lent.clone(), done });
        }
        loop {
            if let Ok(result) = timeout(SCRIPT_POLL, &mut result).await {
                return result.map_err(io::Error::other);
            }
            if let Some(requests) = self.server.scripts.has_long_run().then(|| lent.take()).flatten() {
                return Ok((requests, Vec::new(), Next::Execute));
            }
        }
    }

    fn swap_some(&self) {
        let (server, _changes) = (&self.server, tracking::Batch::begin(&self.server.tracking, &self.server.clients));
        if let Err(error) = server.swap.step(&mut Keyspace::new(&server.store, server.clock.now())) {
            tracing::error!(%error, "SWAPDB left some keys in their database");
        }
    }

    async fn do_job(&self, Job { lent, done }: Job) {
        let (server, began) = (&self.server, self.server.clock.now().monotonic);
        let reservation = server.scripts.reserve();
        // A turn from before may still lock stripes, or run a script itself.
        server.until_turns_passed().await;
        let Some(mut requests) = lent.take() else { return };
        let executed = panic::catch_unwind(AssertUnwindSafe(|| requests.execute_pending(self)));
        drop(reservation);
        match executed {
            Ok((output, next)) => _ = done.send((requests, output, next)),
            Err(_) => self.note_panic(),
        }
        if server.scripts.take_has_delayed() {
            // Otherwise one script after the other would keep the delayed requests waiting.
            thread::sleep(server.clock.now().monotonic.saturating_sub(began).min(SCRIPT_POLL));
        }
    }
}
