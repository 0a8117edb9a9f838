//! Removes expired values and forgets tombstones, for a bounded time in each round.
//!
//! The method is that of Redis's active expiry. A thread goes from stripe to stripe and visits some [`SWEEP_VISITS`]
//! entries each time that it holds a stripe's lock. It returns to a stripe while more than a quarter of the visited
//! entries had expired, and stops after [`SWEEP_MAX`] in total. So the effort depends on the number of expired values,
//! stays within a quarter of a core for each thread, and delays no command for longer than one hold of a lock.
//!
//! Many workers can write faster than one thread removes. So a round that runs out of time doubles the threads of the
//! next one, up to one for every [`WORKERS_PER_SWEEPER`].

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError, atomic::Ordering::Relaxed},
    thread,
};

use clock::Time;
use meridian_node::{machine::rests::Rests, server::Server};
use node_store::limits::{COLLECT_ITEMS, SWEEP_VISITS};

use crate::limits::{SWEEP_HOLDS_MIN, SWEEP_MAX, WORKERS_PER_SWEEPER};

/// What one round leaves to the next.
#[derive(Debug)]
pub(super) struct Sweep {
    /// The stripe at which it begins.
    stripe: usize,
    threads: usize,
    threads_max: usize,
}

impl Sweep {
    pub(super) const fn new(workers: usize) -> Self {
        Self { stripe: 0, threads: 1, threads_max: workers.div_ceil(WORKERS_PER_SWEEPER) }
    }

    /// Runs a round.
    pub(super) fn run(&mut self, server: &Server, now: Time) {
        self.visit(server.store.stripes(), |index, holds| sweep_once(server, index, holds, now));
    }

    /// Calls `hold` with each stripe and the number of its visit, for as long as it returns true and there is time.
    fn visit(&mut self, stripes: usize, hold: impl Fn(usize, usize) -> bool + Sync) {
        // Stripes take turns: locks are not fair, and a waiting command would not get one between two holds.
        let queue: Mutex<VecDeque<_>> =
            Mutex::new((0..stripes).map(|step| ((self.stripe + step) % stripes, 1)).collect());
        let due = || queue.lock().unwrap_or_else(PoisonError::into_inner);
        let work = || {
            let mut rests = Rests::of(SWEEP_MAX);
            while rests.worked() <= SWEEP_MAX {
                let Some((stripe, holds)) = due().pop_front() else { return };
                rests.take(|| ());
                if hold(stripe, holds) {
                    due().push_back((stripe, holds + 1));
                }
            }
        };
        thread::scope(|scope| {
            for _ in 1..self.threads {
                // The others do the work of a thread that cannot start.
                _ = thread::Builder::new().name("sweeper".to_owned()).spawn_scoped(scope, work);
            }
            work();
        });
        let next = due().front().map(|(stripe, _)| *stripe);
        self.stripe = next.unwrap_or(self.stripe);
        self.threads = if next.is_some() { 2 * self.threads } else { self.threads - 1 }.clamp(1, self.threads_max);
    }
}

/// Removes expired values and tombstones in one stripe. Returns whether the same stripe should be visited again.
fn sweep_once(server: &Server, index: usize, holds: usize, now: Time) -> bool {
    let mut stripe = server.store.lock(index);
    let expired_many = server.parameters.active_expire.load(Relaxed) && {
        let swept = stripe.sweep(now, SWEEP_VISITS);
        !swept.complete && (holds < SWEEP_HOLDS_MIN || swept.expired * 4 > swept.visited)
    };
    stripe.tend_fills(now);
    let forgets_more = stripe.collect(COLLECT_ITEMS);
    stripe.tend_queues() || expired_many || forgets_more
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, sync::Mutex, thread};

    use super::Sweep;

    #[test]
    fn threads_grow_with_the_workers_while_work_is_left() {
        let (mut sweep, threads) = (Sweep::new(12), Mutex::new(HashSet::new()));
        for next in [2, 4, 6, 6] {
            sweep.visit(64, |_, _| {
                threads.lock().unwrap().insert(thread::current().id());
                true
            });
            assert_eq!(sweep.threads, next);
        }
        assert!(threads.lock().unwrap().len() > 6);
        for next in [5, 4, 3, 2, 1, 1] {
            sweep.visit(0, |_, _| false);
            assert_eq!(sweep.threads, next);
        }
    }
}
