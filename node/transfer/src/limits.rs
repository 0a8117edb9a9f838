//! Limits of import and export, each with its policy: what happens when the limit is reached.

use std::time::Duration;

/// How long a server may be silent, unreachable or without an owner for a slot. It is Redis's timeout for replicas.
/// Policy: the command fails.
pub(crate) const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// The pause between two attempts.
pub(crate) const ATTEMPT_PAUSE: Duration = Duration::from_millis(200);

/// How many full copies one shard of the source may begin. Policy: the command fails.
pub(crate) const FULL_COPIES_MAX: usize = 5;

/// How often a file is copied if primaries of the target keep changing. Policy: the command fails.
pub(crate) const FILE_COPIES_MAX: usize = 5;

/// How often keys are counted if slots keep moving. Policy: the greatest count of each database is taken.
pub(crate) const COUNTS_MAX: usize = 10;

/// How many slots are listed at once, if they have few keys.
pub(crate) const BATCH_SLOTS_MAX: u64 = 2_048;

/// The size of one value or reply in memory. Policy: the command fails.
pub(crate) const VALUE_BYTES_MAX: usize = 4 << 30;

/// The longest payload that is sent: the default of `proto-max-bulk-len`. Policy: the key is reported as not copied.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 512 << 20;

/// How many keys are requested at once.
pub(crate) const BATCH_KEYS: usize = 1_000;

/// How many bytes of an RDB file are read at once, unless a value is larger.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// How many batches of changes may wait to be applied. Policy: no more are read, so the source buffers them.
pub(crate) const WAITING_BATCHES_MAX: usize = 8;

/// How often a source is asked how far its changes go. It is the resolution of the lag.
pub(crate) const MARK_EVERY: Duration = Duration::from_millis(50);

/// How many of its answers are kept until the changes before them have arrived. Policy: it is not asked again.
pub(crate) const MARKS_MAX: usize = 10_000;

/// From this size of its payload on, a key is not copied again for each change.
pub(crate) const LARGE_BYTES: usize = 32 << 10;

/// How many large keys, and how many streams, are remembered. Policy: further ones are treated as any other key.
pub(crate) const REMEMBERED_KEYS_MAX: usize = 1_000_000;

/// After large keys were copied, the next ones wait this many times as long as that took. A source is blocked by DUMP.
pub(crate) const LARGE_PAUSE_FACTOR: u32 = 9;

/// A command is not repeated on a key that expires within this many milliseconds, since the key may be gone when the
/// command arrives. Policy: the key is copied.
pub(crate) const EXPIRY_MARGIN_MS: u64 = 10_000;

/// How far expiries may differ if one of them was computed from a time to live, in milliseconds.
pub(crate) const EXPIRY_TOLERANCE_MS: u64 = 5_000;

/// How many keys that seem to differ are collected before they are looked at again.
pub(crate) const SUSPECTS_MAX: usize = 20_000;

/// How many keys that were not copied are remembered. Policy: further ones are counted for each attempt.
pub(crate) const MISSED_KEYS_MAX: usize = 1_000_000;

/// How often progress is shown.
pub(crate) const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// How long the switch waits for a Sentinel to name the primary, which it does every two seconds. Policy: a warning.
pub(crate) const HELLO_MAX: Duration = Duration::from_secs(5);

/// How long the switch waits for the primary that a replica or a Sentinel has named. Policy: a warning.
pub(crate) const PROBE_MAX: Duration = Duration::from_secs(3);

/// How often all keys are compared at the end, at a proxy port. Policy: fail.
pub(crate) const COMPARISONS_MAX: usize = 3;
