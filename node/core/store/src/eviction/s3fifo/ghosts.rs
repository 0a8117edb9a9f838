//! Ghosts: which keys were evicted recently, and from which queue, in four bytes each.
//!
//! A ghost has a fingerprint of its key, its queue, and the reading of that queue's clock, which advances with
//! evictions. So ghosts end without being removed. A new one replaces the oldest in its bucket. A lost ghost or a false
//! one (1 in 2,000) only puts a key into the other queue.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::records::Address;

/// Ghosts per bucket: one cache line.
const WAYS: usize = 16;

/// Buckets per page. Pages are allocated when they are first used, so that a large table costs no long pause.
const PAGE: usize = 64;

/// The time for which a ghost lasts, in readings of its clock.
const LIFETIME: u16 = 256;

/// The bits of a clock below its reading.
const FRACTION_BITS: u32 = 32;

/// Counts what was evicted from one queue of the whole node.
#[derive(Debug, Default)]
pub(super) struct GhostClock(AtomicU64);

impl GhostClock {
    const ONE_LIFETIME: f64 = ((LIFETIME as u64) << FRACTION_BITS) as f64;

    /// Advances the clock by this share of a ghost's lifetime.
    pub(crate) fn advance(&self, share: f64) {
        self.0.fetch_add((share.min(1.0) * Self::ONE_LIFETIME) as u64, Relaxed);
    }

    /// Returns how many ghosts the queue has, as a share of those that it can have.
    pub(super) fn fullness(&self) -> f64 {
        (self.0.load(Relaxed) as f64 / Self::ONE_LIFETIME).min(1.0)
    }

    fn reading(&self) -> u16 {
        (self.0.load(Relaxed) >> FRACTION_BITS) as u16
    }
}

/// The ghosts of one stripe.
#[derive(Debug, Default)]
pub(super) struct Ghosts {
    pages: Vec<Vec<[Ghost; WAYS]>>,
    buckets: usize,
    bytes: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Ghost {
    /// The fingerprint, with the queue in the lowest bit; zero for no ghost.
    name: u16,
    since: u16,
}

impl Ghosts {
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Remembers a key that was evicted from `queue`. The table begins anew if its size does not fit that many
    /// `values`.
    pub(crate) fn add(&mut self, at: Address, queue: usize, values: usize, clocks: &[GhostClock; 2]) {
        let wanted = 2 * values / WAYS + 4;
        if !(wanted * 2 / 3..=wanted * 3).contains(&self.buckets) {
            *self = Self { pages: vec![Vec::new(); wanted.div_ceil(PAGE)], buckets: wanted, bytes: 0 };
        }
        let ((bucket, fingerprint), readings) = (self.place(at), clocks.each_ref().map(GhostClock::reading));
        let page = &mut self.pages[bucket / PAGE];
        if page.is_empty() {
            *page = vec![Default::default(); PAGE.min(self.buckets - bucket / PAGE * PAGE)];
            self.bytes += size_of_val(page.as_slice());
        }
        if let Some(oldest) = page[bucket % PAGE].iter_mut().max_by_key(|ghost| ghost.age(readings)) {
            *oldest = Ghost { name: fingerprint | queue as u16, since: readings[queue] };
        }
    }

    /// Removes the ghost of a key, and returns its queue unless it had ended.
    pub(crate) fn take(&mut self, at: Address, clocks: &[GhostClock; 2]) -> Option<usize> {
        let (bucket, fingerprint) = self.place(at);
        let bucket = self.pages.get_mut(bucket / PAGE)?.get_mut(bucket % PAGE)?;
        let ghost = std::mem::take(bucket.iter_mut().find(|ghost| ghost.name & !1 == fingerprint)?);
        (ghost.age(clocks.each_ref().map(GhostClock::reading)) <= LIFETIME).then(|| ghost.queue())
    }

    /// Returns the bucket and the fingerprint of a key.
    fn place(&self, at: Address) -> (usize, u16) {
        let hash = at.hash.spread();
        ((((hash >> 32) * self.buckets as u64) >> 32) as usize, ((hash as u16 ^ at.slot.number()) << 1).max(2))
    }
}

impl Ghost {
    fn queue(self) -> usize {
        usize::from(self.name & 1)
    }

    fn age(self, readings: [u16; 2]) -> u16 {
        if self.name == 0 { u16::MAX } else { readings[self.queue()].wrapping_sub(self.since) }
    }
}
