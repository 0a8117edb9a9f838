//! Where a key is in a node: its slot and its hash.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;

use crate::slot::Slot;

/// 32 bits of a key's hash.
///
/// The hash function is seeded per process, so that an attacker cannot choose keys that collide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(u32);

impl KeyHash {
    pub(in crate::store) const ZERO: Self = Self(0);
    pub(in crate::store) const MAX: Self = Self(u32::MAX);

    #[inline]
    pub(in crate::store) fn of(hasher: &FixedState, key: &[u8]) -> Self {
        Self(hasher.hash_one(key) as u32)
    }

    /// Returns 64 bits for a table, of which the upper ones depend on all bits of the hash.
    pub(in crate::store) const fn spread(self) -> u64 {
        (self.0 as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    /// Returns the first bits, which tell the segments of a large table apart.
    pub(in crate::store) const fn prefix(self) -> u16 {
        (self.0 >> 16) as u16
    }
}

/// The location of a key in this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// The key's slot.
    pub slot: Slot,
    pub(in crate::store) hash: KeyHash,
}
