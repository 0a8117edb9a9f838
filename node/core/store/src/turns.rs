//! Tracks which workers are in the middle of a turn, so that a node can wait until a change of the cluster has taken
//! effect in all of them.
//!
//! A turn bases its decisions on what it read at its start: the routing, and whether the lease was valid. When a node
//! stops owning a slot, it must not send the last records of that slot while a turn still writes by the former routing.
//! So it publishes the new routing and waits until every turn that may have begun under the old one has ended. This
//! costs readers two stores per turn, and no lock. It is the idea of "read, copy, update", with the turn as the
//! reader's critical section.
//!
//! Each worker has a number that is odd during a turn and even otherwise. The worker first makes the number odd, then
//! loads the routing. The waiting thread first stores the routing, then reads the number. Each has a fence between the
//! two steps, and all threads agree on the order of fences. So either the worker sees the new routing, or the waiting
//! thread sees that the worker is in a turn. Any later number, odd or even, shows that the turn has ended: a turn that
//! began since then saw the new routing.

use crate::atomics::{Acquire, AtomicU64, Relaxed, Release, SeqCst, fence};

/// The turns of all workers. See the module documentation.
#[derive(Debug)]
pub struct Turns(Box<[TurnCounter]>);

/// The number of one worker, on its own cache line, since it changes with every turn.
#[derive(Debug)]
#[repr(align(128))]
struct TurnCounter(AtomicU64);

/// A turn. It ends when this guard is dropped, even by a panic.
#[derive(Debug)]
#[must_use]
pub struct InTurn<'t>(&'t AtomicU64);

/// The turns that have to end before an earlier store is visible in all workers.
#[derive(Debug)]
#[must_use]
pub struct PendingTurns<'t>(Vec<(&'t AtomicU64, u64)>);

impl Turns {
    /// Creates the numbers for `workers` workers, none of which is in a turn.
    pub fn new(workers: usize) -> Self {
        Self((0..workers).map(|_| TurnCounter(AtomicU64::new(0))).collect())
    }

    /// Begins a turn of a worker that is in none. Workers are numbered from zero.
    #[inline]
    pub fn begin(&self, worker: usize) -> InTurn<'_> {
        let turn = &self.0[worker].0;
        // Only the worker writes its number. The store is a release, since it also shows that the previous turn is
        // over.
        turn.store(turn.load(Relaxed) + 1, Release);
        // The values that the turn loads from here on must not be older than those that a thread stored before reading
        // the number.
        fence(SeqCst);
        InTurn(turn)
    }

    /// Returns the turns that began before this call and have not ended. Turns that begin later see everything that was
    /// stored before it.
    pub fn passing(&self) -> PendingTurns<'_> {
        fence(SeqCst);
        let numbers = self.0.iter().map(|TurnCounter(turn)| (turn, turn.load(Acquire)));
        PendingTurns(numbers.filter(|(_, seen)| seen % 2 == 1).collect())
    }
}

impl PendingTurns<'_> {
    /// Returns whether all of these turns have ended. If so, their writes are visible.
    pub fn is_over(&mut self) -> bool {
        self.0.retain(|(turn, seen)| turn.load(Acquire) == *seen);
        self.0.is_empty()
    }
}

impl Drop for InTurn<'_> {
    #[inline]
    fn drop(&mut self) {
        // A thread that sees the end of the turn also sees everything that the turn wrote.
        self.0.store(self.0.load(Relaxed) + 1, Release);
    }
}
