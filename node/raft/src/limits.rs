//! The limits and timeouts of the Raft group.

use std::time::Duration;

use bus::{
    Channel,
    limits::{ANSWER_MAX, frame_bytes_max},
    ticks::BEAT,
};
use node_cluster::limits::{BALLOT, ELECTION};

/// How often the leader checks whether a heartbeat is due, and another node whether it should stand for election. A
/// witness does both half as often.
pub const HEARTBEAT: Duration = BEAT;

/// How long the leader waits for the answer to entries or a heartbeat. Then it sends them again.
pub const APPEND_MAX: Duration = Duration::from_millis(50);

/// How long the leader waits for new entries to reach its own disk before it sends a heartbeat without them. Together
/// with [`ENTRIES_WAIT`] it must leave time for the round trip: the leader gives up after [`APPEND_MAX`].
pub const OWN_ENTRIES_WAIT: Duration = Duration::from_millis(15);

/// How long a follower delays its answer to wait for its disk. After that it answers that it has no new entries, and
/// the leader sends them again.
pub const ENTRIES_WAIT: Duration = Duration::from_millis(20);

/// Maximum changes that wait for the disk. Above this limit a leader takes no proposals.
pub const CHANGES_WAITING_MAX: usize = 4_096;

/// How long a single write takes before the disk counts as stuck. A leader then goes silent, and another node replaces
/// it.
pub const DISK_STUCK_AFTER: Duration = Duration::from_secs(10);

/// Number of log entries after which a snapshot of the map is written, so that the entries can be removed.
pub const ENTRIES_PER_SNAPSHOT: u64 = 500;

/// Number of log entries that are kept after a snapshot, for followers that are slightly behind.
pub const ENTRIES_KEPT: u64 = 200;

/// Maximum entries in one message.
pub const ENTRIES_PER_MESSAGE: u64 = 64;

/// Maximum bytes of entries in one message. One entry always fits: see [`COMMAND_BYTES_MAX`].
pub const ENTRIES_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum length of a command, in bytes; longer ones are refused. The command that founds a region of a thousand
/// nodes, with slots scattered at random, has about 300 KiB.
pub const COMMAND_BYTES_MAX: usize = 1024 * 1024;

/// How long sending a snapshot may take.
pub const SNAPSHOT_MAX: Duration = Duration::from_secs(5);

/// How long the leader waits before it tries an unreachable member again.
pub const UNREACHABLE_PAUSE: Duration = Duration::from_millis(100);

/// How long the leader tries to carry out a proposal of another node; then it answers that the outcome is unknown.
pub const PROPOSAL_MAX: Duration = Duration::from_secs(4);

/// How long a proposal waits before it looks for a leader again, unless it learns of one earlier.
pub const LEADER_PAUSE: Duration = Duration::from_millis(50);

/// How long confirming the leadership may take. Shorter than the shortest lease, or the answer to a report would be
/// useless.
pub const CONFIRMATION_MAX: Duration = Duration::from_millis(150);

/// How long the shutdown waits for openraft, and then for the disk. Everything that was promised is on the disk
/// already, so nothing is lost if the process ends before the file is closed.
pub const CLOSE_MAX: Duration = Duration::from_secs(1);

/// How long the cluster tasks of a node have for an orderly shutdown; then the process ends without the rest.
pub const END_MAX: Duration = Duration::from_secs(3);

/// How long a node waits before it logs that it belongs to no cluster: an operator may be about to create one.
pub const ALONE_AFTER: Duration = Duration::from_secs(5);

/// How often a node that has lost its votes tries to rejoin its cluster.
pub const REJOIN_INTERVAL: Duration = Duration::from_secs(1);

/// Bytes of the file that are cached in memory. The log and the map are smaller.
pub const CACHE_BYTES: usize = 8 * 1024 * 1024;

// Everything that is sent fits into a frame, with its envelope; a caller waits longer than its proposal can take.
const _: () = assert!(ENTRIES_BYTES_MAX + 2 * COMMAND_BYTES_MAX < frame_bytes_max(Channel::Raft));
const _: () = assert!(OWN_ENTRIES_WAIT.as_millis() + ENTRIES_WAIT.as_millis() < APPEND_MAX.as_millis());
// Voters stay loyal to a leader that skips a heartbeat.
const _: () = assert!(2 * HEARTBEAT.as_millis() + APPEND_MAX.as_millis() < ELECTION.1.as_millis());
const _: () = assert!(BALLOT.1.as_millis() <= ANSWER_MAX.as_millis());
const _: () = assert!(PROPOSAL_MAX.as_millis() < ANSWER_MAX.as_millis());
const _: () = assert!(SNAPSHOT_MAX.as_millis() <= ANSWER_MAX.as_millis());
