//! Threads that share the work on many stripes. A core has no threads, so the shell lends them.

use std::sync::{Mutex, PoisonError};

/// See the module documentation.
pub trait Crew: Send + Sync {
    /// Returns the number of threads.
    fn threads(&self) -> usize;

    /// Returns the least memory limit under which the threads are worth the memory that they take, in bytes.
    fn max_memory_min(&self) -> usize {
        0
    }

    /// Calls `work` on so many threads at once, or on fewer, and waits for them.
    fn run(&self, threads: usize, work: &(dyn Fn() + Sync));
}

impl dyn Crew + '_ {
    /// Does all jobs, and returns their results in the same order. A free thread begins the first job that is left.
    pub fn map<J: Send, R: Send>(&self, jobs: Vec<J>, work: impl Fn(J) -> R + Sync) -> Vec<R> {
        let threads = self.threads().min(jobs.len());
        if threads <= 1 {
            return jobs.into_iter().map(work).collect();
        }
        let mut results: Vec<Option<R>> = jobs.iter().map(|_| None).collect();
        let left = Mutex::new(jobs.into_iter().zip(&mut results));
        let next = || left.lock().unwrap_or_else(PoisonError::into_inner).next();
        self.run(threads, &|| {
            while let Some((job, result)) = next() {
                *result = Some(work(job));
            }
        });
        results.into_iter().flatten().collect()
    }
}
