//! Lines: one task with a queue for each peer and channel in use.
//!
//! The first item that is sent to a line opens it, and the line ends when it has been idle for a while. The table of
//! open lines is all that peers share.

use std::{
    collections::HashMap,
    fmt,
    future::Future,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use tokio::{
    runtime::Handle,
    sync::mpsc::{self, error::SendError},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::{
    Channel,
    limits::{IDLE_MAX, LINES_MAX},
};

/// The address and the channel of a line.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Line {
    pub(super) address: Arc<str>,
    pub(super) channel: Channel,
}

/// Why an item was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejected {
    #[error("too many items already wait for this address")]
    QueueFull,
    #[error("too many addresses are already in use")]
    TooManyLines,
    #[error("the bus is shut down")]
    Shutdown,
}

/// All lines of one kind.
pub(super) struct Lines<T> {
    /// The most that the items of one queue may weigh, and the weight of an item.
    weight_max: usize,
    weigh: fn(&T) -> usize,
    runtime: Handle,
    stopping: CancellationToken,
    table: Mutex<Table<T>>,
}

struct Table<T> {
    /// With the weight of the items that wait.
    open: HashMap<Line, (mpsc::UnboundedSender<T>, Arc<AtomicUsize>)>,
    tasks: JoinSet<()>,
}

impl<T: Send + 'static> Lines<T> {
    /// Creates a table without lines. The tasks of its lines will run on the runtime in which this is called.
    pub(super) fn new(weight_max: usize, weigh: fn(&T) -> usize) -> Self {
        let table = Mutex::new(Table { open: HashMap::new(), tasks: JoinSet::new() });
        Self { weight_max, weigh, runtime: Handle::current(), stopping: CancellationToken::new(), table }
    }

    /// Queues an item on its line. Opens the line with `run` as its task if it is not open.
    pub(super) fn send<F: Future<Output = ()> + Send + 'static>(
        &self,
        line: Line,
        item: T,
        run: impl FnOnce(Queue<T>) -> F,
    ) -> Result<(), Rejected> {
        let mut table = self.table();
        // Checked under the lock: shutdown first cancels and then takes the tasks, so no line can open after that.
        if self.stopping.is_cancelled() {
            return Err(Rejected::Shutdown);
        }
        let weight = (self.weigh)(&item);
        let item = match table.open.get(&line) {
            None => item,
            Some((queue, waiting)) if !queue.is_closed() && waiting.load(Relaxed) + weight > self.weight_max => {
                return Err(Rejected::QueueFull);
            }
            Some((queue, waiting)) => {
                waiting.fetch_add(weight, Relaxed);
                let Err(SendError(item)) = queue.send(item) else { return Ok(()) };
                item
            }
        };
        self.open(&mut table, line, item, run)
    }

    fn open<F: Future<Output = ()> + Send + 'static>(
        &self,
        table: &mut Table<T>,
        line: Line,
        item: T,
        run: impl FnOnce(Queue<T>) -> F,
    ) -> Result<(), Rejected> {
        table.forget_ended();
        if table.open.len() >= LINES_MAX {
            return Err(Rejected::TooManyLines);
        }
        let ((queue, items), waiting) = (mpsc::unbounded_channel(), Arc::new(AtomicUsize::new((self.weigh)(&item))));
        queue.send(item).map_err(|_| Rejected::QueueFull)?;
        let (task, stopping) =
            (run(Queue { items, waiting: waiting.clone(), weigh: self.weigh }), self.stopping.clone());
        table.tasks.spawn_on(async move { _ = stopping.run_until_cancelled(task).await }, &self.runtime);
        table.open.insert(line, (queue, waiting));
        Ok(())
    }

    /// Ends all lines, and waits until they have ended.
    pub(super) async fn shutdown(&self) {
        self.stopping.cancel();
        let mut tasks = std::mem::take(&mut self.table().tasks);
        while tasks.join_next().await.is_some() {}
    }

    fn table(&self) -> MutexGuard<'_, Table<T>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: 'static> Table<T> {
    fn forget_ended(&mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            if let Err(error) = ended {
                tracing::error!(%error, "a connection to another node panicked");
            }
        }
        self.open.retain(|_, (queue, _)| !queue.is_closed());
    }
}

impl<T> fmt::Debug for Lines<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lines").finish_non_exhaustive()
    }
}

/// The items that wait on a line.
pub(super) struct Queue<T> {
    items: mpsc::UnboundedReceiver<T>,
    waiting: Arc<AtomicUsize>,
    weigh: fn(&T) -> usize,
}

impl<T> Queue<T> {
    /// Returns the next item, or `None` when the line has been idle for too long. Dropping the future loses no item.
    pub(super) async fn next(&mut self) -> Option<T> {
        let item = match timeout(IDLE_MAX, self.items.recv()).await {
            Ok(item) => item,
            Err(_) => {
                // A later sender opens the line again; items that were sent just now are still served.
                self.items.close();
                self.items.recv().await
            }
        };
        item.inspect(|item| self.release(item))
    }

    /// Returns the next item if there is one already.
    pub(super) fn try_next(&mut self) -> Option<T> {
        self.items.try_recv().ok().inspect(|item| self.release(item))
    }

    fn release(&self, item: &T) {
        self.waiting.fetch_sub((self.weigh)(item), Relaxed);
    }
}
