//! The shapes of collections, and the orders in which they keep their members.

use siphasher::sip::SipHasher13;

/// How a collection arranges its members. A write of another shape replaces the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Shape {
    /// Names with values, in no promised order.
    Hash,
    /// Names with empty values, in no promised order.
    Set,
    /// Names, ranked by their values and then by themselves. A value is a big-endian number of 64 bits, whose zero
    /// bytes at the end may be left out.
    SortedSet,
    /// Values, ranked by their names.
    List,
    /// A string, as one value with an empty name. Clients do not see it as a collection.
    Counter,
    /// Values, ranked by their names. Some members are trims, which end others.
    Stream,
    /// A patched string.
    Bytes,
    /// The same, for a HyperLogLog.
    Sketch,
}

impl Shape {
    /// The shapes that clients see.
    pub const ALL: [Self; 5] = [Self::Hash, Self::Set, Self::SortedSet, Self::List, Self::Stream];

    pub(super) fn from_number(number: u8) -> Option<Self> {
        [Self::Hash, Self::Set, Self::SortedSet, Self::List, Self::Counter, Self::Stream, Self::Bytes, Self::Sketch]
            .get(usize::from(number))
            .copied()
    }

    /// Returns whether clients see a string.
    pub const fn is_string(self) -> bool {
        matches!(self, Self::Counter) || self.is_patched()
    }

    /// Returns whether the members are a base and its patches.
    pub(crate) const fn is_patched(self) -> bool {
        matches!(self, Self::Bytes | Self::Sketch)
    }

    /// Returns the order in which a member is found by its name.
    pub(super) const fn order(self) -> Order {
        if matches!(self, Self::List | Self::Stream) || self.is_patched() { Order::ByName } else { Order::Hashed }
    }
}

/// Hashes are multiples of this, so that 53 bits name them. Some clients keep cursors as doubles.
pub(super) const HASH_STEP: u64 = 1 << (u64::BITS - 53);

/// An order of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// By a hash of the name that is the same on all nodes, so that a place means the same to all. Within a leaf,
    /// members stay in the order of their arrival.
    Hashed,
    ByName,
    ByValue,
}

impl Order {
    #[inline(always)]
    pub(super) fn spot<'a>(self, name: &'a [u8], value: &[u8]) -> Spot<'a> {
        match self {
            Self::Hashed => Spot { number: hash_of(name), name: &[] },
            Self::ByName => Spot { number: number_of(name), name },
            Self::ByValue => Spot { number: number_of(value), name },
        }
    }

    /// Returns the number by which a leaf without marks finds a name. It needs no hash.
    #[inline]
    pub(super) fn number_in_leaf(self, name: &[u8]) -> u64 {
        if self == Self::Hashed { 0 } else { number_of(name) }
    }
}

/// Returns the hash by which hashes and sets order a name. Members are added fastest in that order.
#[inline]
pub fn hash_of(name: &[u8]) -> u64 {
    // The key is no secret. Even so, many names with one hash cannot be found.
    SipHasher13::new().hash(name) & !(HASH_STEP - 1)
}

/// Returns the first eight bytes as a big-endian number. Missing bytes are zero.
#[inline]
pub fn number_of(bytes: &[u8]) -> u64 {
    if let Some(first) = bytes.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    // Parts that overlap have the same bits there.
    let (length, byte) = (bytes.len(), |at: usize| u64::from(bytes[at]) << (56 - 8 * at));
    match (bytes.first_chunk(), bytes.last_chunk()) {
        (Some(first), Some(last)) => {
            u64::from(u32::from_be_bytes(*first)) << 32 | u64::from(u32::from_be_bytes(*last)) << (64 - 8 * length)
        }
        _ if length > 0 => byte(0) | byte(length / 2) | byte(length - 1),
        _ => 0,
    }
}

/// Where a member belongs in an order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Spot<'a> {
    pub(super) number: u64,
    pub(super) name: &'a [u8],
}

/// A boundary between members. The default lies before all.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(super) number: u64,
    pub(super) name: Box<[u8]>,
}

impl Place {
    #[inline]
    pub(super) fn spot(&self) -> Spot<'_> {
        Spot { number: self.number, name: &self.name }
    }
}

impl From<Spot<'_>> for Place {
    fn from(Spot { number, name }: Spot<'_>) -> Self {
        Self { number, name: name.into() }
    }
}
