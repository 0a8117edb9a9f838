//! The limits of a cluster, and what happens at each.

use std::time::Duration;

/// The start of a restamped incarnation's clock lies this many times the allowed drift past a correct clock. A primary
/// that was just promoted in another region stamps past its own drift, and its clock may itself be ahead by as much.
pub const RESTAMP_DRIFTS: u32 = 2;

/// Total size of a region's libraries of functions. Policy: another one is refused.
pub const LIBRARY_BYTES_MAX: usize = 4 << 20;

/// Deleted libraries that a region remembers, so that a node which was away deletes them as well; the same number of
/// users. Policy: the oldest are forgotten.
pub const TEXTS_DELETED_MAX: usize = 1_000;

/// Total size of the names and rules of a region's users. With the deleted ones they fit one frame of the bus. Policy:
/// the change is refused.
pub const USER_BYTES_MAX: usize = 512 << 10;

/// The greatest number of nodes in a region. With that many, the map takes about 100 KiB in a Raft snapshot. Redis
/// recommends no more.
pub const NODES_MAX: usize = 1_000;

/// Nodes of a region that vote in its Raft group. The others only learn the decisions.
pub const VOTERS_MAX: usize = 5;

/// The greatest weight of a shard, in percent of a shard of ordinary size.
pub const WEIGHT_MAX: u16 = 10_000;

/// How far a primary may exceed its share of the slots, in percent, before slots move. Redis's own tool has the same
/// threshold.
pub const PLACEMENT_EXCESS_PERCENT: u64 = 2;

/// Longest gossip packet, in bytes: news of a hundred members. Longer packets are refused; news that does not fit goes
/// into the next packet.
pub const GOSSIP_PACKET_BYTES_MAX: usize = 4 * 1024;

/// Gossip packets that wait to be sent. One more drops the oldest: gossip repeats all news anyway.
pub const GOSSIP_TRANSMITS_MAX: usize = 1_024;

/// How many nodes a node announces itself to at a time; the others follow later.
pub const GOSSIP_ANNOUNCEMENTS_PER_TURN: usize = 16;

/// How often a node asks a suspect for a sign of life before it adopts a suspicion that it has heard of.
pub const GOSSIP_CONFIRMATION_PINGS: u8 = 2;

/// How often a node passes on a piece of news: enough for some thousand nodes when each tells two others at a time.
pub const GOSSIP_REPEATS: u8 = 10;

/// Gateways that a node keeps track of. More are refused until one is forgotten; a region needs only a few.
pub const GATEWAYS_MAX: usize = 64;

/// Longest name and longest address of a gateway, in bytes: a host name and a port. Longer ones are refused.
pub const GATEWAY_TEXT_BYTES_MAX: usize = 272;

/// Longest name and longest address of another region, in bytes. Longer ones are refused.
pub const REGION_TEXT_BYTES_MAX: usize = GATEWAY_TEXT_BYTES_MAX;

/// Addresses at which another region is dialled. More are refused; each one leads to the whole region.
pub const REGION_ADDRESSES_MAX: usize = 64;

/// Regions that a gateway leads to: all possible regions except its own. A gateway that names more is refused.
pub const GATEWAY_PEERS_MAX: usize = 62;

/// How long a gateway may be silent before it is forgotten: several of its calls, one of which may be lost. Until then,
/// streams through a dead gateway may be stuck.
pub const GATEWAY_SILENCE_MAX: Duration = Duration::from_secs(1);

/// How long a gateway that vanished without notice is reported as missing. After that it counts as removed.
pub const GATEWAY_REMEMBERED: Duration = Duration::from_secs(60 * 60);

/// How long a gateway is the last choice after a connection through it failed. Then it is tried again.
pub const GATEWAY_RETRY_AFTER: Duration = Duration::from_secs(5);

/// How long a better gateway must have been there before working streams move to it, so that streams do not follow a
/// gateway that comes and goes.
pub const GATEWAY_SETTLED: Duration = Duration::from_secs(5);

/// How long the measured offset of another node's clock stays valid: several rounds of measurement.
pub const CLOCK_OFFSET_FRESH: Duration = Duration::from_secs(5);

/// With how many other nodes a node compares its clock. Policy: in a larger region it asks a sample, so that the
/// exchanges grow no faster than the region.
pub const CLOCK_PARTNERS_MAX: usize = 32;

/// How many runs in a row a primary may stop before it has loaded its snapshot. Policy: the next one may start empty.
pub const SNAPSHOT_UNUSED_RUNS_MAX: usize = 8;

/// How long a follower waits for a heartbeat before it stands for election: a random time between these two, drawn
/// again for each attempt. The wait begins once voters are free to replace the leader, which takes the longer of the
/// two times. With these values a new leader was elected 650 ms after the previous one had failed. Disk writes take
/// additional time: see [`election`](crate::election).
pub const ELECTION: (Duration, Duration) = (Duration::from_millis(200), Duration::from_millis(400));

/// How much longer a voting gateway waits before it stands for election, so that every node has its turn first.
pub const WITNESS_WAIT: Duration = Duration::from_secs(1);

/// How long an attempt to collect votes may take: on fast disks, and on the slowest. It ends earlier if all voters have
/// answered.
pub const BALLOT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));

/// How often in a row no replica without a full copy may answer a stopping primary. Policy: it does not wait for them.
pub const LEAVE_ASKS: usize = 3;

/// How often it tries to hand over to replicas that have a full copy. Policy: it stops, and one of them is promoted
/// when the other nodes notice.
pub const LEAVE_TRIES: usize = 3;

/// How long a primary with a failed disk waits after no replica could take over. A failed hand-over makes clients wait,
/// while this node can still serve reads.
pub const STEP_ASIDE_PAUSE: Duration = Duration::from_secs(5);

/// How long the disk may take to write a mark that is due. This is many times longer than a merely slow disk needs.
///
/// Policy: a primary hands its slots over to a replica; if there is none, writes are refused.
pub const MARK_OVERDUE: Duration = Duration::from_secs(2);

/// How far a replica may be behind while other regions wait for it before they forget. That is several leases, so it
/// covers a failover after the replica was cut off.
///
/// Policy: they go on without it, since a dead replica must not fill their budgets. If it is promoted all the same, it
/// drops the keys that they have evicted in the slots where it is behind.
pub const AWAITED_REPLICA_LAG_MAX: Duration = Duration::from_secs(10);
