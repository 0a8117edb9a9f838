//! The limits of commands, and what happens at each.

use std::time::Duration;

use node_protocol::limits::VALUE_BYTES_MAX;

/// The memory for the value of a RESTORE while it is read, in bytes. A member counts with about 60 more than its length.
/// It is also at most twice `maxmemory`. Policy: the command is refused.
pub const RESTORED_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

/// The most bytes of a backup that its client gets in one turn. Policy: the rest follows in later turns.
pub const BACKUP_STEP_BYTES: usize = 64 << 10;

/// Entries that SCAN visits for each key that its COUNT asks for; then it replies with the keys it has found. SCAN
/// skips tombstones, markers and expired values, so without a limit a slot full of them would make one long call. Redis
/// visits as many empty buckets.
pub const SCAN_ENTRIES_PER_KEY: usize = 10;

/// If other databases have more keys, SCAN visits that many times more entries, up to this factor.
pub const SCAN_DILUTION_MAX: usize = 100;

/// The longest time for which a reader may wait for a fill, or ask for to make one. Policy: refuse.
pub const FILL_TIME_MAX: Duration = Duration::from_secs(60 * 60);

/// Keys that CACHE LARGEST lists. Policy: refuse to list more.
pub const LARGEST_KEYS_MAX: usize = 1_000;

/// The most blocks that such a trim removes without LIMIT, as in Redis. Policy: the next one continues.
pub const STREAM_TRIM_BLOCKS_MAX: usize = 100;

/// The most members that HRANDFIELD, SRANDMEMBER or ZRANDMEMBER picks with repetitions. Policy: an error.
pub const RANDOM_MEMBERS_MAX: i64 = 10_000_000;

/// Each pending entry stores the names of its group and its consumer. This many bytes of them do not count.
pub const PENDING_NAME_BYTES: usize = 128;

/// The further bytes of such names that one command may store. Policy: XREADGROUP and XAUTOCLAIM take fewer entries, but
/// at least one. XCLAIM, XACK and RESTORE are refused.
pub const PENDING_NAMES_BYTES_MAX: usize = 4 << 20;

/// The entries that one XREADGROUP delivers if it names a stream more than once: each delivery is a write. Policy: the
/// count is lowered.
pub(crate) const REPEATED_DELIVERIES_MAX: usize = 10_000;
