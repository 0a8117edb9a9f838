//! Clients that wait for a collection to get members, in the order of their arrival.
//!
//! Clients that compete for the same members stand in one line. A change wakes the first client of each line of its
//! key, and a client that leaves wakes the next one. A client joins while it holds the stripes of its keys, so it misses
//! no change. It leaves without them.
//!
//! A key can also end or be replaced without such a change. One [check](Waiters::check) for all clients finds that.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    task::Waker,
};

use clock::Stamp;
use xxhash_rust::xxh3::xxh3_64;

use super::collection::Shape;

const SHAPES: usize = Shape::Stream as usize + 1;

/// The waiting clients of a node.
#[derive(Debug, Default)]
pub struct Waiters {
    queues: Mutex<Queues>,
    /// How many tickets there are for each shape.
    counts: [AtomicUsize; SHAPES],
    issued: AtomicU64,
    /// The versions of the keys at the last check.
    checked: Mutex<Versions>,
}

/// Each awaited key with its shape, in their order, and the version of its value.
type Versions = Vec<((usize, Box<[u8]>), Option<Stamp>)>;

/// For each shape, the clients of each key.
type Queues = [BTreeMap<Box<[u8]>, Queue>; SHAPES];

/// Wakers by their lines, and by the numbers of their tickets.
type Queue = BTreeMap<(Line, u64), Waker>;

/// The clients of a key that compete with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Line {
    /// Those that take members.
    Takers,
    /// Those of the consumer group with this hash.
    Group(u64),
    /// Those that only read. They do not compete, so all are woken.
    Readers,
}

impl Line {
    /// Returns the line of a consumer group.
    pub fn of_group(name: &[u8]) -> Self {
        Self::Group(xxh3_64(name))
    }
}

/// The place of a client in the queues of its keys. It leaves them when this is dropped.
#[derive(Debug)]
pub struct Ticket {
    waiters: Arc<Waiters>,
    place: (Line, u64),
    shape: Shape,
    keys: Vec<Box<[u8]>>,
}

impl Waiters {
    /// Adds a client at the end of a line of each of these keys.
    pub fn join<'k>(
        self: &Arc<Self>,
        keys: impl Iterator<Item = &'k [u8]>,
        (shape, line): (Shape, Line),
        waker: &Waker,
    ) -> Ticket {
        let (place, keys) =
            ((line, self.issued.fetch_add(1, Relaxed)), keys.map(Box::from).collect::<Vec<Box<[u8]>>>());
        let queues = &mut self.queues()[shape as usize];
        keys.iter().for_each(|key| _ = queues.entry(key.clone()).or_default().insert(place, waker.clone()));
        self.counts[shape as usize].fetch_add(1, Relaxed);
        Ticket { waiters: self.clone(), place, shape, keys }
    }

    /// Returns whether a competitor waits for a key, and came before the client with this ticket.
    pub fn has_earlier(&self, key: &[u8], (shape, line): (Shape, Line), ticket: Option<&Ticket>) -> bool {
        let earlier = (line, 0)..(line, ticket.map_or(u64::MAX, |ticket| ticket.place.1));
        let has_any = |queue: &Queue| queue.range(earlier).next().is_some();
        line != Line::Readers && self.are_any(shape) && self.queues()[shape as usize].get(key).is_some_and(has_any)
    }

    /// Wakes the first clients of each key that is new since the last call, or has another `version`.
    pub fn check(&self, mut version: impl FnMut(&[u8]) -> Option<Stamp>) {
        let mut keys = Vec::new();
        for (shape, queues) in self.queues().iter().enumerate() {
            keys.extend(queues.keys().map(|key| (shape, key.clone())));
        }
        // The queues are not locked here, since a writer locks them while it holds a stripe.
        let versions: Versions =
            keys.into_iter().map(|key| (version(&key.1), key)).map(|(at, key)| (key, at)).collect();
        let mut checked = self.checked.lock().unwrap_or_else(PoisonError::into_inner);
        let mut before = checked.iter().peekable();
        for present @ (key, _) in &versions {
            while before.next_if(|(former, _)| former < key).is_some() {}
            if before.peek() != Some(&present) {
                self.queues()[key.0].get(&key.1).into_iter().for_each(wake_lines);
            }
        }
        *checked = versions;
    }

    /// Wakes all clients.
    pub fn wake_all(&self) {
        self.queues().iter().flat_map(BTreeMap::values).flat_map(Queue::values).for_each(Waker::wake_by_ref);
    }

    /// Wakes the first client of each line of a key.
    #[inline]
    pub(super) fn wake(&self, key: &[u8], shape: Shape) {
        if self.are_any(shape) {
            self.queues()[shape as usize].get(key).into_iter().for_each(wake_lines);
        }
    }

    #[inline]
    fn are_any(&self, shape: Shape) -> bool {
        self.counts[shape as usize].load(Relaxed) > 0
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn wake_lines(queue: &Queue) {
    let mut next = queue.first_key_value();
    while let Some((&(line, number), waker)) = next {
        waker.wake_by_ref();
        next = queue.range((line, if line == Line::Readers { number + 1 } else { u64::MAX })..).next();
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let (queues, (line, _)) = (&mut self.waiters.queues()[self.shape as usize], self.place);
        for key in self.keys.drain(..) {
            let Entry::Occupied(mut queue) = queues.entry(key) else { continue };
            queue.get_mut().remove(&self.place);
            match queue.get().range((line, 0)..(line, u64::MAX)).next() {
                Some((place, next)) if *place > self.place && line != Line::Readers => next.wake_by_ref(),
                _ if queue.get().is_empty() => _ = queue.remove(),
                _ => {}
            }
        }
        self.waiters.counts[self.shape as usize].fetch_sub(1, Relaxed);
    }
}
