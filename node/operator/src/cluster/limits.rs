//! Limits of the operator commands, each with its policy: what happens when the limit is reached.

use std::time::Duration;

/// How long a request to one node may take. Policy: the node counts as not answering.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// The pause between two looks at the same state.
pub(super) const POLL: Duration = Duration::from_millis(100);

/// How often a request is sent in all, if nodes redirect it, do not answer or know no leader. Policy: the request
/// fails. With the pauses in between, this takes some ten seconds: several elections long.
pub(super) const ATTEMPTS_MAX: usize = 40;

/// How long a request looks for a node that accepts it. It takes time to notice that a node is gone. Policy: the
/// request fails.
pub(super) const LEADER_MAX: Duration = Duration::from_secs(15);

/// How long a cluster may have no leader before it counts as unable to elect one. On slow disks an election takes a few
/// seconds.
pub(super) const ELECTION_MAX: Duration = Duration::from_secs(6);

/// How long replicas may take to replace lost primaries. Policy: the command ends and names what is left to do.
pub(super) const REPLACED_MAX: Duration = Duration::from_secs(20);

/// How long a new node may take to copy the keys of a node that it replaces. Policy: the command fails, and can be
/// repeated; the old node stays.
pub(super) const COPY_MAX: Duration = Duration::from_secs(600);

/// How long a dead node may take to be replaced. A shard without data waits 30 s for its failed nodes. Policy: as for
/// [`COPY_MAX`].
pub(super) const TAKE_OVER_MAX: Duration = Duration::from_secs(90);

/// How long a failover is retried while the replica is not ready. Policy: the command fails with the reason.
pub(super) const FAILOVER_MAX: Duration = Duration::from_secs(15);

/// The pause between two attempts, unless a node has just named the one to ask.
pub(super) const ATTEMPT_PAUSE: Duration = Duration::from_millis(250);

/// How long a change may take to reach every node that is up. Policy: the command fails and names the nodes that lack
/// it; the change stays.
pub(super) const KNOWN_MAX: Duration = Duration::from_secs(30);

/// How long a move may continue without any slot arriving. Policy: it is stopped, its slots stay where they are, and
/// the command fails.
pub(super) const STALLED: Duration = Duration::from_secs(60);

/// The most slots in one move. Larger moves would take as long, and leave more unfinished when a node dies.
pub(super) const CHUNK_SLOTS: usize = 512;

/// How many pairs of shards move slots at once; the others wait. Each pair takes processing time away from clients.
pub(super) const PAIRS_AT_ONCE: usize = 4;

/// The pause between two lines of progress if there is no terminal.
pub(super) const LINE_EVERY: Duration = Duration::from_secs(2);

/// The fewest digits of a node's id that can stand for it.
pub(super) const ID_DIGITS_MIN: usize = 4;

/// How often a move is told to stop while its slots are in their slot transfer, with [`POLL`] in between. Policy: the
/// command fails with the refusal.
pub(super) const STOPS_MAX: usize = 50;

/// How long a change that needs a primary waits while that primary counts as failed. In this time the primary is
/// replaced, or found to be up. Policy: the command fails and names the primary.
pub(super) const PRIMARY_MAX: Duration = Duration::from_secs(5);

/// The pause before `converge` looks again at a cluster for which it waits, or after a step has failed.
pub(super) const CONVERGE_PAUSE: Duration = Duration::from_millis(500);

/// The pause between two looks of `converge --watch` at a cluster that needs nothing. Each look connects to all nodes.
pub(super) const WATCH_PAUSE: Duration = Duration::from_secs(3);
