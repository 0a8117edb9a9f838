//! Limits of a run, each with its policy: what happens when the limit is reached.

use std::time::Duration;

/// How long a node may take to answer a client. Policy: the outcome of the command is unknown.
pub(super) const ANSWER_MAX: Duration = Duration::from_millis(1_000);

/// How long a client repeats a refused command. Policy: the command counts as refused.
pub(super) const REFUSED_MAX: Duration = Duration::from_millis(500);

/// The pause between two attempts, unless the node has just named the one to ask.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// How many redirections are followed at once. Policy: more mean that two nodes redirect to each other, and the client
/// pauses.
pub(super) const REDIRECTIONS_AT_ONCE: usize = 4;

/// The longest reply to a client, in bytes. Policy: the connection is closed.
pub(super) const REPLY_BYTES_MAX: usize = 8 << 20;

/// How long after a node has shown a new value its invalidation may arrive. Policy: it counts as never sent.
pub(super) const INVALIDATION_MAX: Duration = Duration::from_secs(3);

/// The pause between two looks at lag and health.
pub(super) const WATCH_EVERY: Duration = Duration::from_millis(200);

/// How many times faster than normal the alert rules are, since a run takes only seconds.
pub(super) const ALERTS_FASTER: u64 = 5;

/// The period in which a slow process runs once and is stopped once. It makes the process slower than a busy machine,
/// but not as slow as one that hangs.
pub(super) const TURN: Duration = Duration::from_millis(100);

/// The pause between two lines of progress.
pub(super) const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// The pause between two comparisons of the regions at the end.
pub(super) const COMPARE_EVERY: Duration = Duration::from_millis(100);

/// How long regions may take to agree if no expectation sets a limit. Policy: they are judged as they are.
pub(super) const AGREE_MAX: Duration = Duration::from_secs(15);

/// How long a region may take to recover after each restart of a rolling restart. Policy: the run fails.
pub(super) const ROLL_MAX: Duration = Duration::from_secs(60);

/// How long a process may take to end after it was told to. Policy: it is killed, and the run fails if even that takes
/// as long.
pub(super) const END_MAX: Duration = Duration::from_secs(8);

/// How many keys are read in all regions before they are compared.
pub(super) const COMPARED_AT_ONCE: usize = 32;
