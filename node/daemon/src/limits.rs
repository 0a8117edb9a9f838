//! Limits of this crate, each with its policy. Limits that operators may change are in the configuration instead.

use std::time::Duration;

use bus::ticks::BEAT;
use meridian_node::limits::{DRAIN_MAX, FILES_FOR_NODE, FILES_RESERVED};

/// The pause between two looks at whether a scheduled snapshot is due.
pub(crate) const SNAPSHOT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How many snapshots may wait for another region: one for each clean stop in that time. Policy: a further one is
/// refused.
pub(crate) const SNAPSHOTS_KEPT_MAX: usize = 16;

/// How many blocks of a snapshot may wait for one loading thread. Policy: the file is read more slowly.
pub(crate) const SNAPSHOT_BLOCKS_WAITING: usize = 16;

/// How much of a snapshot is written between two syncs. A sync of the state file may have to wait for that much.
pub(crate) const SNAPSHOT_SYNC_BYTES: u64 = 4 << 20;

/// Accepted connections that wait for their worker. At the limit the acceptor waits, and the kernel's queue fills.
pub(crate) const ACCEPT_QUEUE: usize = 1_024;

/// How often a node compares its libraries of functions and its users with those of another node.
pub(crate) const TEXTS_INTERVAL: Duration = Duration::from_secs(5);

/// How often housekeeping runs.
pub(crate) const HOUSEKEEPING_INTERVAL: Duration = Duration::from_millis(100);

/// How often an idle node advances its frontier and checks its memory.
pub(crate) const HOUSEKEEPING_IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// The smallest forward step of the system clock that is logged as a warning. A clock that drifts too fast to be slewed
/// causes smaller steps all the time.
pub(crate) const JUMP_WARN_MIN: Duration = Duration::from_millis(100);

/// How long housekeeping may sweep and collect in one round: a quarter of its interval, like Redis's active expiry.
pub(crate) const SWEEP_MAX: Duration = Duration::from_millis(25);

/// Workers for each thread that may sweep. Policy: expired values wait for a later round, or for a command.
pub(crate) const WORKERS_PER_SWEEPER: usize = 2;

/// Sweeps of a stripe in one round, even if few of the entries have expired.
pub(crate) const SWEEP_HOLDS_MIN: usize = 8;

/// How long clients wait while a primary with a doubtful lease requests a new one. Then they get an error, because the
/// primary has no lease.
pub(crate) const RENEWAL_MAX: Duration = Duration::from_millis(100);

/// How often the rates for INFO are computed.
pub(crate) const RATES_INTERVAL: Duration = Duration::from_secs(1);

/// Connections to the admin server of a gateway, or of a node without files to spare. More than monitoring needs, and
/// fewer than the reserved files. Policy: the oldest is closed.
pub(crate) const ADMIN_CONNECTIONS_MAX: usize = 32;

/// How often the leader answers the reports that have arrived, unless all nodes have reported earlier. This shortens a
/// lease by at most this time.
pub(crate) const ROUND_INTERVAL: Duration = Duration::from_millis(20);

/// How often a node without contact to a leader asks its seeds for the other nodes.
pub(crate) const FIND_INTERVAL: Duration = Duration::from_secs(1);

/// Time limit for the name look-up of a seed, and for its answer.
pub(crate) const FIND_PATIENCE: Duration = Duration::from_secs(1);

/// Addresses that the name of a seed may have: as many as a region can have nodes.
pub(crate) const SEED_ADDRESSES_MAX: usize = node_cluster::limits::NODES_MAX;

/// Reports that wait for the leader. Policy: one more is not answered, and its node reports again.
pub(crate) const REPORTS_WAITING: usize = 4_096;

/// How often a starting process checks whether it is ready, to notify the service manager.
pub(crate) const SERVICE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How long a stopping primary may take to hand over, most of it while a replica copies its data. Policy: it stops
/// anyway, and keys that no replica has are lost.
pub(crate) const LEAVE_MAX: Duration = Duration::from_secs(300);

/// How long it waits for a running script. Policy: it stops without a hand-over.
pub(crate) const LEAVE_SCRIPT_MAX: Duration = Duration::from_secs(10);

/// How long a replica without a full copy may take to answer it.
pub(crate) const LEAVE_ASK_MAX: Duration = Duration::from_secs(1);

/// How long a node may take to end after that. Policy: the process exits. Scripts that still run keep their stripes
/// until then, so nothing of them leaves the node.
pub(crate) const STOP_MAX: Duration = Duration::from_secs(10);

/// Threads that wait for stripes on behalf of the cluster tasks and the admin server. Policy: further work waits.
pub(crate) const ASIDE_THREADS_MAX: usize = 16;

/// How long a node counts its keys for an introduction. Policy: it gives the last number.
pub(crate) const CENSUS_MAX: Duration = Duration::from_millis(250);

/// How often a primary that other regions refuse checks whether its next incarnation is due.
pub(crate) const REJOIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a stopping primary waits before it asks or tries again: longer than the bus rests after a failure.
pub(crate) const LEAVE_PAUSE: Duration = Duration::from_millis(100);

/// How often a node checks that the mark of its clock is persisted.
pub(crate) const MARK_CHECK_INTERVAL: Duration = BEAT.saturating_mul(2);

/// How long gossip sleeps if there is nothing to do.
pub(crate) const GOSSIP_IDLE: Duration = Duration::from_secs(1);

/// Gossip packets that wait to be handled. Policy: one more is dropped, and its information is sent again.
pub(crate) const GOSSIP_WAITING: usize = 1_024;

/// How long a shard that has lost all its data waits for its failed nodes, which may still have some. Policy: it
/// continues empty, because a cache with misses is better than none.
pub(crate) const EMPTY_AFTER: Duration = Duration::from_secs(30);

/// How often a node checks whether the machine has slept. For this long, its clocks may lack the time of the sleep.
/// Workers check the lease with a clock that never does.
pub(crate) const SLEEP_CHECK_INTERVAL: Duration = BEAT;

/// How often a node asks the others for their time.
pub(crate) const CLOCK_ASK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the answer may take. Policy: the node is asked again in the next round.
pub(crate) const CLOCK_ASK_MAX: Duration = Duration::from_millis(500);

/// How often the leader compares the members of the Raft group with the cluster map.
pub(crate) const SETTLE_INTERVAL: Duration = BEAT.saturating_mul(2);

/// How often a gateway announces itself to each node of its region. Four announcements may be lost before it is
/// forgotten.
pub(crate) const ATTACH_INTERVAL: Duration = BEAT.saturating_mul(2);

/// How long a gateway waits for a node's answer to its announcement. Policy: it announces itself again.
pub(crate) const ATTACH_PATIENCE: Duration = Duration::from_millis(500);

/// Time without an answer from any node in the cluster map after which a gateway also calls its configured seeds.
pub(crate) const SEEDS_AFTER: Duration = Duration::from_secs(1);

/// Time for which no node has had the gateway's map, after which the gateway takes an older one.
pub(crate) const OLDER_MAP_AFTER: Duration = Duration::from_secs(2);

/// How often the certificate files are checked for changes.
pub(crate) const CERTIFICATES_INTERVAL: Duration = Duration::from_secs(5);

const _: () = assert!((ADMIN_CONNECTIONS_MAX as u64) < FILES_RESERVED && FILES_RESERVED < FILES_FOR_NODE);

const _: () = assert!(DRAIN_MAX.as_millis() + raft::limits::END_MAX.as_millis() < STOP_MAX.as_millis());

const _: () = assert!(ATTACH_INTERVAL.as_millis() * 5 <= node_cluster::limits::GATEWAY_SILENCE_MAX.as_millis());

/// A node with fewer workers has no crew. One thread keeps up with them, and a crew costs a tenth more processor time.
pub(crate) const CREW_THREADS_MIN: usize = 4;

/// How much of `maxmemory` a crew needs for each thread, whose buffers take some megabytes. Policy: under a lower limit,
/// replication stays on one thread.
pub(crate) const CREW_MEMORY_PER_THREAD: usize = 64 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::{LEAVE_MAX, STOP_MAX};

    #[test]
    fn systemd_waits_for_a_node_that_stops() {
        let unit = include_str!("../../../config/deploy/package/meridian.service");
        let seconds = unit.lines().find_map(|line| line.strip_prefix("TimeoutStopSec=")).unwrap();
        assert!(seconds.parse::<u64>().unwrap() > (LEAVE_MAX + STOP_MAX).as_secs());
    }
}
