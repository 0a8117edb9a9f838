//! Eviction: which value is dropped when memory is full.
//!
//! An [`Evictor`] only chooses. Its stripe drops the value, and the [graveyard](crate::graveyard) describes what
//! remains of it. Eviction is local to the region.

pub(super) mod access;
mod pool;
mod s3fifo;
mod values;

use std::sync::{Arc, atomic::Ordering::Acquire};

use clock::Time;
use node_protocol::slot::SlotRange;

use self::{access::Random, pool::Pool, s3fifo::Queues, values::Choice};
pub use self::{
    access::{Access, PastUse},
    values::Eviction,
};
pub(super) use self::{s3fifo::Order, values::Values};
use super::{
    memory::{Entry, Handle},
    records::{Address, Prefixes},
    settings::{Settings, Usage},
};

/// The state of eviction in one stripe.
#[derive(Debug)]
pub(super) struct Evictor {
    pool: Pool,
    queues: Queues,
    random: Random,
    /// The version of the policy that it follows.
    policy_version: u32,
    /// The bytes of evicted values that the clock of LRU does not know of.
    evicted: usize,
}

impl Evictor {
    /// Creates the evictor of the stripe with these slots.
    pub(super) fn new(slots: &SlotRange, order: Arc<Order>) -> Self {
        let first = slots.first.number();
        let stripe = usize::from(first) / slots.count();
        let (pool, queues) = (Pool::new(order.scores.clone(), stripe), Queues::new(order, stripe));
        Self { pool, queues, random: Random::new(u64::from(first) + 1), policy_version: 0, evicted: 0 }
    }

    /// Chooses a value by the current policy. If the caller `insists`, it has tried for long, and any value will do.
    pub(super) fn choose(&mut self, values: &mut Values<'_>, now: Time, insists: bool) -> Choice {
        self.follow_policy(values);
        match values.settings.usage() {
            Usage::Queues => self.queues.choose(values, now, insists),
            Usage::Time | Usage::Frequency => self.pool.choose(values, now, insists),
        }
    }

    /// Looks for candidates, under a policy of Redis.
    pub(super) fn sample(&mut self, values: &Values<'_>, now: Time) {
        self.follow_policy(values);
        self.pool.sample(values, now);
    }

    /// Returns the access bits of an entry that is being used.
    #[inline]
    pub(super) fn touched(&mut self, bits: u32, now: Time, settings: &Settings) -> u32 {
        access::touched(bits, now, &mut self.random, settings)
    }

    /// Tells the clock of LRU about evictions, once they exceed the slack.
    pub(super) fn note_eviction(&mut self, bytes: usize, now: Time, settings: &Settings) {
        self.evicted += bytes;
        if self.evicted > settings.slack() {
            settings.use_clock.note_eviction(std::mem::take(&mut self.evicted), settings.max_memory(), now);
        }
    }

    /// Notes a value that was written.
    #[inline]
    pub(super) fn note_value(&mut self, value: Entry<'_>, prefixes: &Prefixes) {
        if self.pool.fruitless > 0 && prefixes.rule(value.key()).is_evictable {
            self.pool.fruitless = 0;
        }
    }

    /// Notes a value whose key had none before.
    #[inline]
    pub(super) fn note_new_value(&mut self, values: &mut Values<'_>, at: Address, handle: Handle) {
        if values.settings.usage() == Usage::Queues && values.is_evictable(values.entry(handle)) {
            self.follow_policy(values);
            self.queues.enqueue(values, at, handle);
        }
    }

    /// Notes that the value which was noted last has another size.
    pub(super) fn note_size(&mut self, values: &Values<'_>, handle: Handle) {
        self.queues.reweigh(values, handle);
    }

    /// Does a bounded part of the upkeep. Returns whether there is more.
    pub(super) fn tend(&mut self, values: &mut Values<'_>) -> bool {
        self.follow_policy(values);
        self.queues.tend(values)
    }

    /// Forgets which values may be evicted.
    pub(super) fn reset(&mut self, values: &Values<'_>) {
        self.pool.reset();
        self.queues.reset(values);
    }

    /// Returns the bytes that the queues hold.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.queues.bytes()
    }

    /// Forgets what was found out under another policy.
    fn follow_policy(&mut self, values: &Values<'_>) {
        let version = values.settings.policy_version.load(Acquire);
        if std::mem::replace(&mut self.policy_version, version) != version {
            self.reset(values);
        }
    }
}
