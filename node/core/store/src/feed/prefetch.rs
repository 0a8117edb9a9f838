//! [Prefetches](Store::prefetch) the entries that a tail is about to send. Another core has written them.

use node_protocol::limits::PREFETCHED_KEYS;
use smallvec::SmallVec;

use super::{Feed, Scope, lane::Lane};
use crate::{
    node::{Store, prefetch_in},
    records::Address,
    stripe::Stripe,
    stripe_set::StripeSet,
};

impl Feed {
    /// Prefetches for several stripes together, since a feed that keeps up finds few items in each.
    pub(super) fn prefetch(&self, store: &Store, stripes: StripeSet) {
        let mut keys = SmallVec::<Address, { 4 * PREFETCHED_KEYS }>::new();
        for (index, lane) in self.lanes.iter().enumerate().filter(|(index, _)| stripes.contains(*index)) {
            let stripe = store.lock(index);
            if !lane.has_backlog(&stripe) {
                keys.extend(lane.next_keys(&stripe, self.scope));
            }
        }
        keys.chunks(PREFETCHED_KEYS).filter(|keys| store.gains_by_prefetch(keys)).for_each(|keys| store.prefetch(keys));
    }
}

impl Lane {
    /// Returns whether the tail has enough items to prefetch by itself.
    pub(super) fn has_backlog(&self, stripe: &Stripe) -> bool {
        stripe.log.end().distance(self.position) > PREFETCHED_KEYS as u64
    }

    /// Prefetches for the next [`PREFETCHED_KEYS`] items.
    #[inline(never)]
    pub(super) fn prefetch(&self, stripe: &Stripe, scope: Scope) {
        let keys: SmallVec<Address, PREFETCHED_KEYS> = self.next_keys(stripe, scope).collect();
        if keys.first() != keys.last() {
            prefetch_in(&[Some(stripe); PREFETCHED_KEYS], &keys);
        }
    }

    fn next_keys(&self, stripe: &Stripe, scope: Scope) -> impl Iterator<Item = Address> {
        let items = stripe.log.items(self.position..stripe.log.end()).take(PREFETCHED_KEYS);
        items.filter(move |(_, item)| scope.contains(item.stamp().origin)).filter_map(|(_, item)| item.address())
    }
}
