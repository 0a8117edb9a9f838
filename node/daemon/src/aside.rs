//! Work that may wait for a stripe, for threads that must not: a script holds its stripes for as long as it runs.

use std::{future::pending, panic::resume_unwind};

use tokio::{sync::Semaphore, task::spawn_blocking};

use crate::limits::ASIDE_THREADS_MAX;

static THREADS: Semaphore = Semaphore::const_new(ASIDE_THREADS_MAX);

/// Does the work on another thread. Once it has begun, it runs to its end even if this future is dropped.
pub(crate) async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let permit = THREADS.acquire().await;
    let done = spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    match done.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime ends, and drops this future as well.
        Err(Err(_)) => pending().await,
    }
}
