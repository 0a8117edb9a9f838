//! The limits of requests, and what happens at each.

/// Longest key, in bytes; the same limit as in Redis. Longer keys are refused with an error.
pub const KEY_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Longest value, in bytes; the same limit as in Redis. A command that would create a longer value is refused with an
/// error.
pub const VALUE_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Keys that are prefetched together: about as many loads as current processors keep in flight.
pub const PREFETCHED_KEYS: usize = 16;
