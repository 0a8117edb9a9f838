//! The policies of Redis.
//!
//! As in Redis the choice is based on samples, since an exact order would cost memory in every entry. An eviction
//! examines a few values and drops the best candidate; the runners-up stay in a small pool for the next time. Sampling
//! needs no random numbers: buckets are in the order of hashes, so neighbours in a table are unrelated. A hand that
//! cycles through the stripe's buckets sees a fair sample, and each value once per round.
//!
//! Stripes take samples in turn, and publish the score of their best candidate. The best of all is evicted, so it does
//! not matter how few values a stripe has, or how many.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use clock::Time;
use node_protocol::slot::Slot;

use super::{
    access::{LFU_START, decayed, idle_ticks},
    values::{Choice, Eviction, Values},
};
use crate::{
    limits::{EVICTION_POOL, EVICTION_VISITS_MAX},
    memory::{Bucket, Entry},
    records::{Address, KeyHash},
    settings::EvictionPolicy,
};

/// Returns the eviction score of an entry; the greatest score is evicted first.
fn score(policy: EvictionPolicy, held: Entry<'_>, now: Time, values: &Values<'_>) -> u64 {
    let settings = values.settings;
    match policy {
        // It stays the same until the entry is used.
        EvictionPolicy::AllKeysS3Fifo | EvictionPolicy::AllKeysLru | EvictionPolicy::VolatileLru => {
            u64::MAX / 2 - settings.use_clock.reading(now) + idle_ticks(held.access(), now, settings)
        }
        // The other policies may choose a value that was just written. It gets a score below all of theirs, by its age.
        _ if values.is_on_its_way(held, now) => 1 + now.since(held.newest().time).as_millis() as u64,
        // Of equal counts the oldest value goes, so that each new one has the same time to be used.
        EvictionPolicy::AllKeysLfu | EvictionPolicy::VolatileLfu => {
            !(u64::from(decayed(held.access(), now, settings)) << 56 | held.stamp().time.ntp64() >> 8)
        }
        EvictionPolicy::VolatileTtl => u64::MAX - held.expiry().map_or(u64::MAX, |expiry| expiry.unix_ms()),
        EvictionPolicy::AllKeysRandom | EvictionPolicy::VolatileRandom | EvictionPolicy::NoEviction => u64::MAX,
    }
}

#[derive(Clone, Copy, Debug)]
struct Candidate {
    score: u64,
    slot: Slot,
    hash: KeyHash,
    stamp: clock::Stamp,
}

/// For each stripe, the score of its best candidate; zero without one. Each is only a hint.
#[derive(Debug)]
pub(crate) struct Scores(Box<[AtomicU64]>);

impl Scores {
    pub(super) fn new(stripes: usize) -> Self {
        Self((0..stripes).map(|_| AtomicU64::new(0)).collect())
    }

    /// Returns the stripe with the best candidate. Of equal ones, it is the `preferred` stripe.
    pub(crate) fn best(&self, preferred: usize) -> usize {
        let scores = self.0.iter().map(|score| score.load(Relaxed)).enumerate();
        scores
            .fold((preferred, self.0[preferred].load(Relaxed)), |best, next| if next.1 > best.1 { next } else { best })
            .0
    }
}

/// A stripe's candidates for eviction, sorted with the best last, and the hand that finds more.
#[derive(Debug)]
pub(super) struct Pool {
    scores: Arc<Scores>,
    stripe: usize,
    candidates: Vec<Candidate>,
    table: usize,
    bucket: Bucket,
    /// The entries that the hand has passed since it found a candidate, or one was written.
    pub(super) fruitless: usize,
}

impl Pool {
    pub(crate) const fn new(scores: Arc<Scores>, stripe: usize) -> Self {
        Self { scores, stripe, candidates: Vec::new(), table: 0, bucket: Bucket { layout: 0, index: 0 }, fruitless: 0 }
    }

    /// Looks for further candidates. Returns `false` if the policy allows no value here to be dropped.
    pub(super) fn sample(&mut self, values: &Values<'_>, now: Time) -> bool {
        let (policy, census) = (values.settings.policy(), values.census);
        let eligible = if policy.is_volatile() { census.volatile } else { census.values };
        // Two rounds, since the hand may pass an entry twice.
        let are_all_spared = self.fruitless > 2 * (census.values + census.tombstones);
        let may_drop = policy != EvictionPolicy::NoEviction && eligible > 0 && !are_all_spared;
        if may_drop {
            self.advance_hand(values, policy, now)
        } else {
            self.candidates.clear()
        }
        self.publish();
        may_drop
    }

    /// Chooses the value to evict. Unless the caller `insists`, no other stripe may have a better one.
    pub(super) fn choose(&mut self, values: &Values<'_>, now: Time, insists: bool) -> Choice {
        if (insists || self.candidates.is_empty()) && !self.sample(values, now) {
            return Err(Eviction::NothingToDrop);
        }
        let policy = values.settings.policy();
        while let Some(Candidate { score: least, slot, hash, stamp }) = self.candidates.pop() {
            self.publish();
            let still_there = values.table(slot).with_hash(hash).find(|handle| {
                let held = values.entry(*handle);
                values.is_evictable(held) && held.stamp() == stamp && score(policy, held, now, values) >= least
            });
            if let Some(handle) = still_there {
                return Ok((Address { slot, hash }, handle));
            }
            if !insists && self.scores.best(self.stripe) != self.stripe {
                break;
            }
        }
        Err(Eviction::NotYet)
    }

    /// Forgets all candidates.
    pub(super) fn reset(&mut self) {
        (self.candidates, self.fruitless) = (Vec::new(), 0);
        self.publish();
    }

    fn publish(&self) {
        self.scores.0[self.stripe].store(self.candidates.last().map_or(0, |best| best.score), Relaxed);
    }

    /// Advances the hand until it has seen as many candidates as an eviction samples.
    fn advance_hand(&mut self, values: &Values<'_>, policy: EvictionPolicy, now: Time) {
        let (mut wanted, mut visits) = (values.settings.samples(), 0);
        // One more than a full round, since the hand may start in the middle of a table.
        for _ in 0..=values.tables.len() {
            let Some(slot) = values.slots.at(self.table) else { return };
            let (table, mut found) = (&values.tables[self.table], Vec::new());
            let before = visits;
            let stopped = table.walk(self.bucket, |handle| {
                visits += 1;
                let held = values.entry(handle);
                if values.is_evictable(held) && (!policy.is_volatile() || held.expiry().is_some()) {
                    found.push(handle);
                }
                found.len() < wanted && visits < EVICTION_VISITS_MAX
            });
            wanted -= found.len();
            self.fruitless = if found.is_empty() { self.fruitless + visits - before } else { 0 };
            if policy.is_lfu() && !found.is_empty() {
                let count = |handle: &_| decayed(values.entry(*handle).access(), now, values.settings);
                values.settings.ageing.note_samples(found.iter().map(|handle| count(handle) > LFU_START));
            }
            for handle in found {
                let held = values.entry(handle);
                let score = score(policy, held, now, values);
                let hash = values.hash_of(handle);
                if policy.is_lfu() {
                    // Its count may have decayed since it became a candidate.
                    self.candidates.retain(|known| (known.slot, known.hash) != (slot, hash));
                }
                self.offer(Candidate { score, slot, hash, stamp: held.stamp() });
            }
            if let Some(bucket) = stopped {
                self.bucket = bucket;
                return;
            }
            self.table = (self.table + 1) % values.tables.len();
            self.bucket = values.tables[self.table].first_bucket();
            if wanted == 0 || visits >= EVICTION_VISITS_MAX {
                return;
            }
        }
    }

    fn offer(&mut self, candidate: Candidate) {
        let known = self.candidates.iter().any(|held| held.slot == candidate.slot && held.hash == candidate.hash);
        if known {
            return;
        }
        let position = self.candidates.partition_point(|held| held.score <= candidate.score);
        self.candidates.insert(position, candidate);
        if self.candidates.len() > EVICTION_POOL {
            self.candidates.remove(0);
        }
    }
}
