//! A set of stripes, by their numbers.

use std::{
    array,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use crate::limits::STRIPES_MAX;

const BITS: usize = u64::BITS as usize;
const WORDS: usize = STRIPES_MAX / BITS;

/// See the module documentation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StripeSet([u64; WORDS]);

impl StripeSet {
    /// No stripe.
    pub const NONE: Self = Self([0; WORDS]);
    /// Every stripe that a store may have.
    pub const ALL: Self = Self([u64::MAX; WORDS]);

    /// Returns whether it has no stripe.
    #[inline]
    pub fn is_empty(&self) -> bool {
        *self == Self::NONE
    }

    /// Returns the number of stripes.
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Returns whether it has this stripe.
    #[inline]
    pub const fn contains(&self, index: usize) -> bool {
        self.0[index / BITS] >> (index % BITS) & 1 == 1
    }

    /// Adds a stripe.
    #[inline]
    pub const fn insert(&mut self, index: usize) {
        self.0[index / BITS] |= 1 << (index % BITS);
    }

    /// Removes a stripe.
    #[inline]
    pub const fn remove(&mut self, index: usize) {
        self.0[index / BITS] &= !(1 << (index % BITS));
    }

    /// Returns the stripes that both have.
    #[must_use]
    #[inline]
    pub fn and(self, other: Self) -> Self {
        Self(array::from_fn(|word| self.0[word] & other.0[word]))
    }

    /// Returns the stripes that the other set does not have.
    #[must_use]
    #[inline]
    pub fn without(self, other: Self) -> Self {
        Self(array::from_fn(|word| self.0[word] & !other.0[word]))
    }

    /// Returns whether both have a stripe in common.
    pub fn meets(self, other: Self) -> bool {
        !self.and(other).is_empty()
    }

    /// Returns the stripes in ascending order.
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = usize> {
        let (mut word, mut left) = (0, self.0[0]);
        std::iter::from_fn(move || {
            while left == 0 {
                word += 1;
                left = *self.0.get(word)?;
            }
            let bit = left.trailing_zeros() as usize;
            left &= left - 1;
            Some(word * BITS + bit)
        })
    }
}

impl FromIterator<usize> for StripeSet {
    #[inline]
    fn from_iter<T: IntoIterator<Item = usize>>(indexes: T) -> Self {
        let mut set = Self::NONE;
        indexes.into_iter().for_each(|index| set.insert(index));
        set
    }
}

/// A set that several threads change. A reader may get the changes of different stripes in any order.
#[derive(Debug, Default)]
pub struct SharedStripeSet([AtomicU64; WORDS]);

impl From<StripeSet> for SharedStripeSet {
    fn from(set: StripeSet) -> Self {
        Self(set.0.map(AtomicU64::new))
    }
}

impl SharedStripeSet {
    /// Returns the present stripes.
    pub fn load(&self) -> StripeSet {
        StripeSet(self.0.each_ref().map(|word| word.load(Relaxed)))
    }

    /// Adds stripes.
    pub fn add(&self, stripes: StripeSet) {
        self.0
            .iter()
            .zip(stripes.0)
            .filter(|(_, more)| *more != 0)
            .for_each(|(word, more)| _ = word.fetch_or(more, Relaxed));
    }

    pub(crate) fn remove(&self, index: usize) {
        self.0[index / BITS].fetch_and(!(1 << (index % BITS)), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_set, prop_assert, prop_assert_eq, proptest};

    use super::{STRIPES_MAX, SharedStripeSet, StripeSet};

    proptest! {
        #[test]
        fn it_is_a_set_of_numbers(one in btree_set(0..STRIPES_MAX, 0..40), other in btree_set(0..STRIPES_MAX, 0..40)) {
            let [left, right] = [&one, &other].map(|numbers| numbers.iter().copied().collect::<StripeSet>());
            prop_assert!(left.iter().eq(one.iter().copied()));
            prop_assert!(left.and(right).iter().eq(one.intersection(&other).copied()));
            prop_assert!(left.without(right).iter().eq(one.difference(&other).copied()));
            prop_assert!((0..STRIPES_MAX).all(|index| left.contains(index) == one.contains(&index)));
            prop_assert_eq!((left.len(), left.meets(right)), (one.len(), !one.is_disjoint(&other)));
            let shared = SharedStripeSet::default();
            shared.add(left);
            other.iter().for_each(|index| shared.remove(*index));
            prop_assert_eq!(shared.load(), left.without(right));
        }
    }
}
