//! The policy `allkeys-s3fifo`: S3-FIFO (Yang and others, SOSP 2023) with a small queue that adapts its size.
//!
//! Most keys of a cache are used once. So a new value enters a *small* queue, and is evicted at its end unless it was
//! used twice since; then it moves to the *main* queue. There each use buys one more round, up to three. An evicted key
//! leaves a *ghost*, and a key that returns while its ghost lasts enters the main queue at once. It also shows which
//! queue was too short: the small one grows if the key was evicted from there, and shrinks otherwise. Sizes are in
//! bytes. A ticket has the size of its value when that was new, so the small queue counts with the growth that its
//! recent values have had.
//!
//! The small queue also grows while its values are still on their way to other regions. So a burst of writes evicts
//! older values, and not its own. It shrinks again as soon as it has a value that may go.
//!
//! A hit only counts in the entry, and touches no queue.
//!
//! # One order for all stripes
//! Each stripe keeps its own part of both queues, under its own lock. Tickets are numbered across the node, and stripes
//! publish the number of their oldest. So eviction visits values in the order of one queue, however unevenly the
//! stripes are filled, and holds a lock for one ticket at a time. A worker that finds the due stripe locked takes a
//! ticket that is nearly as old, so workers evict side by side.
//!
//! A delete leaves its ticket behind. The entry has the low bits of its ticket's number, by which such tickets are
//! recognized and skipped.

mod ghosts;
mod queue;

use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use clock::Time;

use self::{
    ghosts::{GhostClock, Ghosts},
    queue::{Queue, Ticket},
};
use super::{
    access::{ACCESS_MASK, USES_MAX},
    pool::Scores,
    values::{Choice, Eviction, Values},
};
use crate::{
    limits::{EVICTION_DEFERRALS_MAX, STRIPES_MAX, TICKETS_PER_HOLD},
    memory::{Bucket, Handle, entry},
    records::{Address, Kind},
    settings::Usage,
    stripe_set::{SharedStripeSet, StripeSet},
};

/// The two queues, as indexes.
const SMALL: usize = 0;
const MAIN: usize = 1;

/// The access bits of an entry: so many for its uses, and above them the low bits of its ticket's number.
const USES_BITS: u32 = 2;

/// The share of the small queue in all queued bytes, at the start and at its bounds.
const SHARE_START: f64 = 0.1;
const SHARE_MIN: f64 = 0.01;
const SHARE_MAX: f64 = 0.9;

/// How much must be evicted from each queue after a key until its ghost ends, as a share of all queued bytes.
const GHOST_SHARES: [f64; 2] = [0.9, 0.5];

/// The greatest step by which the small queue adapts, in values of mean size.
const ADAPTION_MAX: f64 = 8.0;

/// A ticket may take the turn of the oldest one if it is younger by at most one part in this many.
const EARLY_SHARE: u32 = 16;

/// About how many values count for the growth in the small queue.
const GROWTH_VALUES: usize = 256;

/// What all stripes share of the queues. Each number is only a hint, so races between them do no harm.
#[derive(Debug)]
pub(crate) struct Order {
    /// The number of the next ticket.
    next: AtomicU32,
    /// For each queue and stripe, the number of its oldest ticket.
    oldest: [[AtomicU32; STRIPES_MAX]; 2],
    /// For each queue, the stripes with tickets.
    stripes: [SharedStripeSet; 2],
    bytes: [AtomicUsize; 2],
    tickets: AtomicUsize,
    /// The bits of the share that the small queue should have.
    share: AtomicU64,
    /// The same for a share that it needs only while its oldest value is on its way.
    needed: AtomicU64,
    clocks: [GhostClock; 2],
    /// The bytes of the values that have recently left the small queue: by their tickets, and in fact.
    left: [AtomicUsize; 2],
    /// The version of the policy under which the last value was evicted.
    policy_version: AtomicU32,
    /// What takes the place of the queues under the policies of Redis.
    pub(crate) scores: Arc<Scores>,
}

impl Order {
    pub(crate) fn new(stripes: usize) -> Self {
        Self {
            next: AtomicU32::new(0),
            oldest: [const { [const { AtomicU32::new(0) }; STRIPES_MAX] }; 2],
            stripes: Default::default(),
            bytes: Default::default(),
            tickets: AtomicUsize::new(0),
            share: AtomicU64::new(SHARE_START.to_bits()),
            needed: AtomicU64::new(0),
            clocks: Default::default(),
            left: Default::default(),
            policy_version: AtomicU32::new(0),
            scores: Arc::new(Scores::new(stripes)),
        }
    }

    /// Returns whether this is the first eviction under this version of the policy.
    pub(crate) fn begins(&self, policy_version: u32) -> bool {
        self.policy_version.load(Relaxed) != policy_version
            && self.policy_version.swap(policy_version, Relaxed) != policy_version
    }

    /// Returns the stripe with the ticket that is due, and then the stripes with a ticket that is nearly as old.
    pub(crate) fn due_stripes(&self) -> impl Iterator<Item = usize> {
        // A ticket that is issued during the search must count as the youngest.
        const AHEAD: u32 = 1 << 20;
        let (queue, end) = (self.due_queue(), self.next.load(Relaxed).wrapping_add(AHEAD));
        let (mut left, mut age_min) = (self.stripes[queue].load(), None);
        std::iter::from_fn(move || {
            let with_age = |stripe: usize| (end.wrapping_sub(self.oldest[queue][stripe].load(Relaxed)), stripe);
            let (age, stripe) = left.iter().map(with_age).max()?;
            left.remove(stripe);
            (age >= *age_min.get_or_insert(age - age.saturating_sub(AHEAD) / EARLY_SHARE)).then_some(stripe)
        })
    }

    fn due_queue(&self) -> usize {
        let share = self.share().max(f64::from_bits(self.needed.load(Relaxed)));
        let is_long = self.small_bytes() >= self.all_bytes() * share;
        if is_long { SMALL } else { MAIN }
    }

    fn all_bytes(&self) -> f64 {
        self.small_bytes() + self.bytes[MAIN].load(Relaxed) as f64
    }

    fn small_bytes(&self) -> f64 {
        let [noted, real] = self.left.each_ref().map(|bytes| bytes.load(Relaxed).max(1) as f64);
        self.bytes[SMALL].load(Relaxed) as f64 * real / noted
    }

    /// Notes the sizes of a value that leaves the small queue.
    fn note_growth(&self, sizes: [usize; 2]) {
        for (sum, bytes) in self.left.iter().zip(sizes) {
            let before = sum.load(Relaxed);
            sum.store(before - before / GROWTH_VALUES + bytes, Relaxed);
        }
    }

    fn share(&self) -> f64 {
        f64::from_bits(self.share.load(Relaxed))
    }

    /// Lengthens the queue that has evicted a key too early. As in ARC, the fewer ghosts it has, the more one counts.
    fn lengthen(&self, queue: usize) {
        let ghosts = |queue: usize| (self.clocks[queue].fullness() * GHOST_SHARES[queue]).max(f64::MIN_POSITIVE);
        let values = (ghosts(1 - queue) / ghosts(queue)).clamp(1.0, ADAPTION_MAX);
        let step = if queue == SMALL { values } else { -values } / self.tickets.load(Relaxed).max(1) as f64;
        self.share.store((self.share() + step).clamp(SHARE_MIN, SHARE_MAX).to_bits(), Relaxed);
    }

    /// Lets the small queue keep all that it has, and a few more values. Returns whether the main queue is due now.
    fn yield_to_main(&self) -> bool {
        let needed = self.small_bytes() / self.all_bytes() + ADAPTION_MAX / self.tickets.load(Relaxed).max(1) as f64;
        let has_room = needed <= SHARE_MAX;
        if has_room {
            self.needed.store(needed.to_bits(), Relaxed);
        }
        has_room
    }
}

/// The part of the queues that one stripe keeps.
#[derive(Debug)]
pub(crate) struct Queues {
    order: Arc<Order>,
    /// The number of the stripe.
    stripe: usize,
    queues: [Queue; 2],
    ghosts: Ghosts,
    /// Where the walk continues that queues the values which were there before the policy: a table and a place in it.
    adopting: Option<(usize, Bucket)>,
    /// How many more values ahead of the frontier may be passed over.
    deferrals: usize,
}

impl Queues {
    pub(crate) fn new(order: Arc<Order>, stripe: usize) -> Self {
        Self { order, stripe, queues: Default::default(), ghosts: Ghosts::default(), adopting: None, deferrals: 0 }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.tickets() * size_of::<Ticket>() + self.ghosts.bytes()
    }

    fn tickets(&self) -> usize {
        self.queues[SMALL].len() + self.queues[MAIN].len()
    }

    /// Queues a new value.
    pub(super) fn enqueue(&mut self, values: &mut Values<'_>, at: Address, handle: Handle) {
        // No value is left from before the policy. The walk would put the next new ones into the main queue.
        self.adopting.take_if(|_| values.census.values == 1);
        let order = &self.order;
        let ghost = self.ghosts.take(at, &order.clocks);
        ghost.into_iter().for_each(|queue| order.lengthen(queue));
        // More than half of the tickets are left behind where this does anything, so they go faster than they come.
        self.skip_tickets(values, 3);
        self.push_ticket(values, ghost.map_or(SMALL, |_| MAIN), at, handle, 0);
    }

    /// Gives the ticket of a value its present size, if that is the youngest of its queue.
    pub(super) fn reweigh(&mut self, values: &Values<'_>, handle: Handle) {
        for (queue, sum) in self.queues.iter_mut().zip(&self.order.bytes) {
            let before = queue.bytes();
            queue.reweigh_youngest(|ticket| holder_of(values, ticket) == Some(handle), values.heap.block_size(handle));
            sum.fetch_add(queue.bytes().wrapping_sub(before), Relaxed);
        }
    }

    /// Handles the ticket that is due in this stripe. If `insists`, its value is chosen however much it was used.
    pub(crate) fn choose(&mut self, values: &mut Values<'_>, now: Time, insists: bool) -> Choice {
        let due = self.order.due_queue();
        let queue = if self.queues[due].len() > 0 { due } else { 1 - due };
        let Some(ticket) = self.pop_ticket(queue) else {
            return Err(if self.adopt_values(values) { Eviction::NotYet } else { Eviction::NothingToDrop });
        };
        let handle = holder_of(values, ticket).ok_or(Eviction::NotYet)?;
        let (held, bytes) = (values.entry(handle), ticket.with_bytes(values.heap.block_size(handle)).bytes());
        if queue == SMALL {
            self.order.note_growth([ticket.bytes(), bytes]);
        }
        // Such a value would leave a marker, and may not have reached the other regions.
        let is_ahead =
            values.settings.has_peers() && !held.is_fill() && held.newest().time > values.settings.frontier();
        match (queue, held.access() & USES_MAX) {
            (SMALL, 2..) if !insists => self.push_ticket(values, MAIN, ticket.at(), handle, 0),
            (MAIN, uses @ 1..) if !insists => self.push_ticket(values, MAIN, ticket.at(), handle, uses - 1),
            (_, uses) if is_ahead && self.deferrals > 0 => {
                self.deferrals -= 1;
                self.push_ticket(values, queue, ticket.at(), handle, uses);
            }
            (SMALL, uses) if !insists && values.is_on_its_way(held, now) && self.order.yield_to_main() => {
                self.push_ticket(values, SMALL, ticket.at(), handle, uses);
            }
            _ => {
                // During a cut all values may be ahead. Passing over them would only disturb the order.
                self.deferrals = if is_ahead { 0 } else { EVICTION_DEFERRALS_MAX };
                let order = &self.order;
                if queue == SMALL && order.needed.load(Relaxed) != 0 {
                    order.needed.store(0, Relaxed);
                }
                order.clocks[queue].advance(bytes as f64 / (order.all_bytes() * GHOST_SHARES[queue]));
                self.ghosts.add(ticket.at(), queue, self.tickets(), &order.clocks);
                return Ok((ticket.at(), handle));
            }
        }
        Err(Eviction::NotYet)
    }

    /// Does a bounded part of the upkeep. Returns whether there is more.
    pub(crate) fn tend(&mut self, values: &mut Values<'_>) -> bool {
        self.adopt_values(values) || self.skip_tickets(values, TICKETS_PER_HOLD)
    }

    /// Drops all tickets, and begins to queue the present values if the policy needs that.
    pub(crate) fn reset(&mut self, values: &Values<'_>) {
        let empty = Self::new(self.order.clone(), self.stripe);
        let (former, order) = (std::mem::replace(self, empty), &self.order);
        for (index, queue) in former.queues.iter().enumerate() {
            order.bytes[index].fetch_sub(queue.bytes(), Relaxed);
            order.tickets.fetch_sub(queue.len(), Relaxed);
            self.publish_oldest(index);
        }
        let adopts = values.settings.usage() == Usage::Queues && values.census.values > 0;
        self.adopting = adopts.then(|| (0, values.tables[0].first_bucket()));
    }

    /// Queues some of the values that were there before the policy. Returns whether any were left to examine.
    fn adopt_values(&mut self, values: &mut Values<'_>) -> bool {
        let (was_adopting, mut found) = (self.adopting.is_some(), Vec::new());
        while let Some((table, from)) = self.adopting.filter(|_| found.len() < TICKETS_PER_HOLD) {
            let slot = values.slots.at(table).expect("each table has a slot");
            let stopped = values.tables[table].walk(from, |handle| {
                found.push((slot, handle));
                found.len() < TICKETS_PER_HOLD
            });
            let next = || Some((table + 1, values.tables.get(table + 1)?.first_bucket()));
            self.adopting = stopped.map(|bucket| (table, bucket)).or_else(next);
        }
        for (slot, handle) in found {
            if values.is_evictable(values.entry(handle)) {
                self.push_ticket(values, MAIN, Address { slot, hash: values.hash_of(handle) }, handle, 0);
            }
        }
        was_adopting
    }

    /// Removes tickets that were left behind, while they are the majority. Returns whether they still are.
    fn skip_tickets(&mut self, values: &mut Values<'_>, visits_max: usize) -> bool {
        for _ in 0..visits_max {
            if self.tickets() <= 2 * values.census.values {
                return false;
            }
            // The longer queue has more tickets than there are values.
            let queue = usize::from(self.queues[MAIN].len() > self.queues[SMALL].len());
            if let Some(ticket) = self.pop_ticket(queue)
                && let Some(handle) = holder_of(values, ticket)
            {
                self.push_ticket(values, queue, ticket.at(), handle, values.entry(handle).access() & USES_MAX);
            }
        }
        true
    }

    fn push_ticket(&mut self, values: &mut Values<'_>, queue: usize, at: Address, handle: Handle, uses: u32) {
        let order = &self.order;
        let ticket = Ticket::new(order.next.fetch_add(1, Relaxed), at, values.heap.block_size(handle));
        entry::touch(values.heap, handle, |_| access_of(ticket, uses));
        order.bytes[queue].fetch_add(ticket.bytes(), Relaxed);
        order.tickets.fetch_add(1, Relaxed);
        self.queues[queue].push(ticket);
        if self.queues[queue].len() == 1 {
            order.stripes[queue].add(StripeSet::from_iter([self.stripe]));
            self.publish_oldest(queue);
        }
    }

    fn pop_ticket(&mut self, queue: usize) -> Option<Ticket> {
        let (ticket, order) = (self.queues[queue].pop()?, &self.order);
        order.bytes[queue].fetch_sub(ticket.bytes(), Relaxed);
        order.tickets.fetch_sub(1, Relaxed);
        self.publish_oldest(queue);
        Some(ticket)
    }

    fn publish_oldest(&self, queue: usize) {
        let order = &self.order;
        match self.queues[queue].oldest() {
            Some(ticket) => order.oldest[queue][self.stripe].store(ticket.number, Relaxed),
            None => order.stripes[queue].remove(self.stripe),
        }
    }
}

const fn access_of(ticket: Ticket, uses: u32) -> u32 {
    (ticket.number << USES_BITS | uses) & ACCESS_MASK
}

fn holder_of(values: &Values<'_>, ticket: Ticket) -> Option<Handle> {
    values.table(ticket.at().slot).with_hash(ticket.at().hash).find(|handle| {
        let held = values.entry(*handle);
        let is_named = held.kind() == Kind::Value && held.access() & !USES_MAX == access_of(ticket, 0);
        is_named && values.hash_of(*handle) == ticket.at().hash
    })
}
