//! Clients that wait for a collection to get members, in the order of their arrival.
//!
//! A change wakes the first client of its key, and a client that leaves wakes the next one. A client joins while it
//! holds the stripes of its keys, so it misses no change. It leaves without them.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    task::Waker,
};

use super::collection::Shape;

/// The waiting clients of a node.
#[derive(Debug, Default)]
pub struct Waiters {
    queues: Mutex<Queues>,
    /// How many tickets there are for each shape.
    counts: [AtomicUsize; Shape::ALL.len()],
    issued: AtomicU64,
}

/// For each shape, the wakers of each key by the numbers of their tickets.
type Queues = [BTreeMap<Box<[u8]>, BTreeMap<u64, Waker>>; Shape::ALL.len()];

/// The place of a client in the queues of its keys. It leaves them when this is dropped.
#[derive(Debug)]
pub struct Ticket {
    waiters: Arc<Waiters>,
    number: u64,
    shape: Shape,
    keys: Vec<Box<[u8]>>,
}

impl Waiters {
    /// Adds a client at the end of the queues of these keys.
    pub fn join<'k>(self: &Arc<Self>, keys: impl Iterator<Item = &'k [u8]>, shape: Shape, waker: &Waker) -> Ticket {
        let (number, keys) = (self.issued.fetch_add(1, Relaxed), keys.map(Box::from).collect::<Vec<Box<[u8]>>>());
        let queues = &mut self.queues()[shape as usize];
        keys.iter().for_each(|key| _ = queues.entry(key.clone()).or_default().insert(number, waker.clone()));
        self.counts[shape as usize].fetch_add(1, Relaxed);
        Ticket { waiters: self.clone(), number, shape, keys }
    }

    /// Returns whether another client waits for a key, and came before the one with this ticket.
    pub fn has_earlier(&self, key: &[u8], shape: Shape, ticket: Option<&Ticket>) -> bool {
        let first = || self.queues()[shape as usize].get(key)?.keys().next().copied();
        self.are_any(shape) && first().is_some_and(|first| ticket.is_none_or(|ticket| first < ticket.number))
    }

    /// Wakes the first client that waits for a key.
    #[inline]
    pub(super) fn wake(&self, key: &[u8], shape: Shape) {
        if self.are_any(shape) {
            let queues = self.queues();
            queues[shape as usize].get(key).into_iter().flat_map(BTreeMap::values).take(1).for_each(Waker::wake_by_ref);
        }
    }

    #[inline]
    fn are_any(&self, shape: Shape) -> bool {
        self.counts.get(shape as usize).is_some_and(|count| count.load(Relaxed) > 0)
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let queues = &mut self.waiters.queues()[self.shape as usize];
        for key in self.keys.drain(..) {
            let Entry::Occupied(mut queue) = queues.entry(key) else { continue };
            queue.get_mut().remove(&self.number);
            match queue.get().first_key_value() {
                Some((number, next)) if *number > self.number => next.wake_by_ref(),
                Some(_) => {}
                None => _ = queue.remove(),
            }
        }
        self.waiters.counts[self.shape as usize].fetch_sub(1, Relaxed);
    }
}
