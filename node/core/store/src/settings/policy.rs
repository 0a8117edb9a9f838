//! The eviction policies.

/// The policy that decides which entries are evicted when memory is full. All but the last are those of Redis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EvictionPolicy {
    /// No entry is evicted: writes that need memory are refused.
    #[default]
    NoEviction,
    /// Among all entries, the least recently used.
    AllKeysLru,
    /// Among all entries, the least frequently used.
    AllKeysLfu,
    /// Among all entries, any one.
    AllKeysRandom,
    /// Among the entries with an expiry, the least recently used.
    VolatileLru,
    /// Among the entries with an expiry, the least frequently used.
    VolatileLfu,
    /// Among the entries with an expiry, any one.
    VolatileRandom,
    /// Among the entries with an expiry, the one that expires first.
    VolatileTtl,
    /// Among all entries, first those that were hardly used since they came.
    AllKeysS3Fifo,
}

impl EvictionPolicy {
    /// All policies, with their names in the configuration of Redis.
    pub const NAMES: [(Self, &'static str); 9] = [
        (Self::NoEviction, "noeviction"),
        (Self::AllKeysLru, "allkeys-lru"),
        (Self::AllKeysLfu, "allkeys-lfu"),
        (Self::AllKeysRandom, "allkeys-random"),
        (Self::VolatileLru, "volatile-lru"),
        (Self::VolatileLfu, "volatile-lfu"),
        (Self::VolatileRandom, "volatile-random"),
        (Self::VolatileTtl, "volatile-ttl"),
        (Self::AllKeysS3Fifo, "allkeys-s3fifo"),
    ];

    /// Returns the name in the configuration of Redis.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Returns the policy with that name; upper and lower case are equivalent.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(_, known)| known.eq_ignore_ascii_case(name)).map(|(policy, _)| *policy)
    }

    /// Returns whether access counts are kept instead of access times.
    pub const fn is_lfu(self) -> bool {
        matches!(self, Self::AllKeysLfu | Self::VolatileLfu)
    }

    /// Returns whether only entries with an expiry are evicted.
    pub const fn is_volatile(self) -> bool {
        matches!(self, Self::VolatileLru | Self::VolatileLfu | Self::VolatileRandom | Self::VolatileTtl)
    }

    /// Returns whether the policy may evict any key.
    pub const fn evicts_any(self) -> bool {
        !self.is_volatile() && !matches!(self, Self::NoEviction)
    }
}

/// What the access bits of entries mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// The time of the last use.
    Time = 0,
    /// A place in the queues of S3-FIFO.
    Queues = 1,
    /// How often the entry was used.
    Frequency = 2,
}
