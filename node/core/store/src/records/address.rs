//! Where a key is in a node: its slot and its hash.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use node_protocol::slot::Slot;

/// 32 bits of a key's hash.
///
/// The hash function is seeded per process, so that an attacker cannot choose keys that collide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(u32);

impl KeyHash {
    pub(crate) const ZERO: Self = Self(0);
    pub(crate) const ONE: Self = Self(1);
    pub(crate) const MAX: Self = Self(u32::MAX);

    #[inline]
    pub(crate) fn of(hasher: &FixedState, key: &[u8]) -> Self {
        Self(hasher.hash_one(key) as u32)
    }

    /// Returns 64 bits for a table, of which the upper ones depend on all bits of the hash.
    pub(crate) const fn spread(self) -> u64 {
        (self.0 as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    /// Returns the first bits, which tell the segments of a large table apart.
    pub(crate) const fn prefix(self) -> u16 {
        (self.0 >> 16) as u16
    }
}

/// The location of a key in this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// The key's slot.
    pub slot: Slot,
    pub(crate) hash: KeyHash,
}
