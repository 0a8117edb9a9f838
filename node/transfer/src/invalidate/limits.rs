//! Limits of `meridian invalidate`, each with its policy: what happens when the limit is reached.

use std::time::Duration;

/// How often the end of the log is noted, the position is confirmed, and the ledger is read.
pub(super) const TICK: Duration = Duration::from_millis(250);

/// How often the tables and the publication are checked.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The pause after a failure, and between two attempts of a copy that stands by.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// How long a node may be silent, or a shard without a primary. Policy: the session ends.
pub(super) const REGION_PATIENCE: Duration = Duration::from_secs(3);

/// How long one WAIT takes at most, in milliseconds. Policy: it is asked again whether there is anything to wait for.
pub(super) const WAIT_MS: &[u8] = b"1000";

/// How long connecting to the database or a query may take. Policy: the session ends.
pub(super) const DATABASE_PATIENCE: Duration = Duration::from_secs(10);

/// How long the log may be silent. A sender that reads a huge transaction answers only every 30 s by default. Policy:
/// the session ends.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(120);

/// How much of the log is read at once, unless one row is larger.
pub(super) const READ_BYTES: usize = 64 << 10;

/// The longest message of the database, whose own limit this is. Policy: the session ends.
pub(super) const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// How many deletes may be on their way to replicas and to another region. Each is a tombstone until then. Policy: no
/// more of the log is read.
pub(super) const UNSAFE_DELETES_MAX: u64 = 200_000;

/// How many ends of the log are remembered until they are reached. Policy: later ones are not, so the lag is overstated.
pub(super) const MARKS_MAX: usize = 10_000;

/// The lag above which the command is not ready.
pub(super) const READY_LAG_MAX: Duration = Duration::from_secs(10);

/// How long a region may owe a sweep before the log names it.
pub(super) const OWED_MAX: Duration = Duration::from_secs(15);
