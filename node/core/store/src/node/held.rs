//! How several stripes are locked without a deadlock, although a script may need one more at any time.
//!
//! Stripes are locked in ascending order. A script that has written cannot release its stripes and begin again, so it
//! may have to break that order. Hence no caller blocks while it holds a stripe: the script tries again and again, and
//! a caller that has changed nothing yet releases what it has.
//!
//! A hold that has changed keys of several slots is counted before it ends, so that feeds can send it whole.

use std::{
    hint,
    sync::atomic::Ordering::{Acquire, Release},
    thread,
};

use super::{Store, StripeGuard};
use crate::{
    limits::{HOLD_SPINS, HOLD_TRIES},
    memory::LogPosition,
    stripe::Stripe,
    stripe_set::StripeSet,
};

/// Stripes that are locked together. What is written to one of them meanwhile is one change, with one stamp.
#[derive(Debug)]
pub(crate) struct HeldStripes<'s> {
    store: &'s Store,
    /// The client that writes; zero if it is none.
    writer: u64,
    /// In ascending order.
    stripes: Vec<Held<'s>>,
}

#[derive(Debug)]
struct Held<'s> {
    index: usize,
    stripe: StripeGuard<'s>,
    /// The end of its log when it was locked.
    began: LogPosition,
}

impl Store {
    /// Returns how many changes have written to several slots. Each is counted while all its stripes are locked.
    pub(crate) fn spans(&self) -> u64 {
        self.spans.load(Acquire)
    }
}

impl<'s> HeldStripes<'s> {
    /// Creates a hold without stripes.
    pub(crate) const fn new(store: &'s Store, writer: u64) -> Self {
        Self { store, writer, stripes: Vec::new() }
    }

    /// Locks these stripes. The caller holds no others.
    pub(crate) fn lock(store: &'s Store, writer: u64, wanted: StripeSet) -> Self {
        let mut stripes = Vec::with_capacity(wanted.len().min(store.stripes()));
        // Doubles, so that busy stripes cannot keep this caller out for good.
        let mut tries = HOLD_TRIES;
        'again: loop {
            for index in indexes(store, wanted) {
                let locked = if stripes.is_empty() { Some(store.lock(index)) } else { lock_soon(store, index, tries) };
                let Some(stripe) = locked else {
                    stripes.clear();
                    drop(store.lock(index));
                    tries = tries.saturating_mul(2);
                    continue 'again;
                };
                stripes.push(Held::new(index, stripe, writer));
            }
            return Self { store, writer, stripes };
        }
    }

    /// Locks more stripes. Gives up, and returns `false`, if another caller keeps one of them for long.
    /// Then no further stripe is held.
    pub(crate) fn lock_more(&mut self, wanted: StripeSet) -> bool {
        let lock = |index| Some(Held::new(index, lock_soon(self.store, index, HOLD_TRIES)?, self.writer));
        let more: Option<Vec<_>> = indexes(self.store, wanted.without(self.set())).map(lock).collect();
        let Some(more) = more else { return false };
        self.stripes.extend(more);
        self.stripes.sort_unstable_by_key(|held| held.index);
        true
    }

    /// Returns the number of the stripes.
    pub(crate) const fn count(&self) -> usize {
        self.stripes.len()
    }

    /// Returns the stripes.
    pub(crate) fn set(&self) -> StripeSet {
        self.stripes.iter().map(|held| held.index).collect()
    }

    /// Returns one of the stripes, if it is held.
    #[inline]
    pub(crate) fn find(&self, index: usize) -> Option<&Stripe> {
        Some(&self.stripes[self.stripes.binary_search_by_key(&index, |held| held.index).ok()?].stripe)
    }

    /// Returns the stripes with their numbers, in ascending order.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (usize, &mut Stripe)> {
        self.stripes.iter_mut().map(|held| (held.index, &mut *held.stripe))
    }

    /// Returns one of the stripes.
    #[inline(never)]
    pub(crate) fn stripe(&mut self, index: usize) -> &mut Stripe {
        match self.stripes.binary_search_by_key(&index, |held| held.index) {
            Ok(position) => &mut self.stripes[position].stripe,
            // Locking the stripe at this point might violate the order.
            Err(_) => unreachable!("a command that holds stripes must hold all that it touches"),
        }
    }
}

impl Drop for HeldStripes<'_> {
    // Not inlined, so that a command without a hold only checks for one.
    #[inline(never)]
    fn drop(&mut self) {
        self.stripes.iter_mut().for_each(|held| held.stripe.end_reads());
        let changed = self.stripes.iter().filter(|held| held.stripe.log.end() > held.began);
        let items = changed.flat_map(|Held { stripe, began, .. }| stripe.log.items(*began..stripe.log.end()));
        let mut slots = items.filter_map(|(_, item)| Some(item.address()?.slot));
        if slots.next().is_some_and(|first| slots.any(|slot| slot != first)) {
            self.store.spans.fetch_add(1, Release);
        }
    }
}

impl<'s> Held<'s> {
    #[inline]
    fn new(index: usize, mut stripe: StripeGuard<'s>, writer: u64) -> Self {
        stripe.begin_joint();
        stripe.set_writer(writer);
        Self { index, began: stripe.log.end(), stripe }
    }
}

/// Returns the stripes of a set that the store has, in ascending order.
fn indexes(store: &Store, set: StripeSet) -> impl Iterator<Item = usize> {
    set.iter().take_while(|index| *index < store.stripes())
}

/// Locks a stripe, unless it stays locked for this many tries.
#[inline]
fn lock_soon(store: &Store, index: usize, tries: usize) -> Option<StripeGuard<'_>> {
    (0..tries).find_map(|tried| {
        match tried {
            0 => {}
            1..HOLD_SPINS => hint::spin_loop(),
            _ => thread::yield_now(),
        }
        store.try_lock(index)
    })
}
