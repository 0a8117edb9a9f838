//! How several stripes are locked without a deadlock, although a script may need one more at any time.
//!
//! Stripes are locked in ascending order. A script that has written cannot release its stripes and begin again, so it
//! may have to break that order. Hence no caller blocks while it holds a stripe: the script tries again and again, and
//! a caller that has changed nothing yet releases what it has.

use std::{hint, thread};

use super::Keyspace;
use crate::{
    limits::{HOLD_SPINS, HOLD_TRIES},
    store::{Store, StripeGuard},
};

impl<'s> Keyspace<'s> {
    /// Locks more stripes, given as bits, in addition to those that are held. Gives up, and returns `false`, if another
    /// caller keeps one of them for long. Then no further stripe is held.
    pub fn hold_more(&mut self, wanted: u64) -> bool {
        let missing = indexes(self.store, wanted & !self.stripes_held());
        let more: Option<Vec<_>> =
            missing.map(|index| Some((index, lock_soon(self.store, index, HOLD_TRIES)?))).collect();
        let Some(more) = more else { return false };
        let mut held = self.held.take().unwrap_or_default();
        held.extend(more.into_iter().map(|(index, stripe)| (index, self.join(stripe))));
        held.sort_unstable_by_key(|(index, _)| *index);
        self.held = Some(held).filter(|held| !held.is_empty());
        true
    }

    /// Locks these stripes, given as bits, while none is held.
    pub(super) fn hold_stripes(&mut self, wanted: u64) {
        let mut held = Vec::with_capacity((wanted.count_ones() as usize).min(self.store.stripes()));
        // Doubles, so that busy stripes cannot keep this caller out for good.
        let mut tries = HOLD_TRIES;
        'again: loop {
            for index in indexes(self.store, wanted) {
                let locked =
                    if held.is_empty() { Some(self.store.lock(index)) } else { lock_soon(self.store, index, tries) };
                let Some(stripe) = locked else {
                    held.clear();
                    drop(self.store.lock(index));
                    tries = tries.saturating_mul(2);
                    continue 'again;
                };
                held.push((index, self.join(stripe)));
            }
            break;
        }
        self.held = Some(held).filter(|held| !held.is_empty());
    }

    /// Makes the writes to a stripe part of this change.
    #[inline]
    fn join(&self, mut stripe: StripeGuard<'s>) -> StripeGuard<'s> {
        stripe.begin_joint();
        stripe.set_writer(self.client);
        stripe
    }
}

/// Returns the numbers of the stripes whose bits are set, in ascending order.
fn indexes(store: &Store, bits: u64) -> impl Iterator<Item = usize> + use<> {
    let mut left = bits & u64::MAX >> (u64::BITS as usize - store.stripes());
    (0..left.count_ones()).map(move |_| {
        let index = left.trailing_zeros() as usize;
        left &= left - 1;
        index
    })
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
