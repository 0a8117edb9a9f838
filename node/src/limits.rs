//! Limits of this crate, each with its policy. Limits that operators may change are in the configuration instead.

use std::time::Duration;

use node_cluster::sequencer::limits::{HAND_OVER_MAX, SUCCESSION_MAX};

/// Bytes that one read takes from a socket, into a buffer that all connections of a worker share.
///
/// Large enough to read a pipeline of hundreds of small commands at once, small enough to stay in the second-level
/// cache. The rest is read in the next turn.
pub const READ_BYTES: usize = 64 * 1024;

/// Bytes of requests after which a turn ends. Policy: other connections have their turns first.
pub const TURN_BYTES_MAX: usize = 2 * READ_BYTES;

/// How long the calls of a turn that are not short may take together. Policy: as for [`TURN_BYTES_MAX`].
pub const TURN_MAX: Duration = Duration::from_millis(5);

/// For a client that does not read, requests are executed only while it has this many times more bytes of them waiting
/// than of replies. So what the node holds is in proportion to the smaller of the two.
pub const REQUESTS_PER_REPLY_BYTE: usize = 2;

/// How long a client may neither send nor read while its buffers are over a limit. Policy: it is closed.
pub const STALL_MAX: Duration = Duration::from_secs(5);

/// How long a client that is closed for an error has to read it. Policy: it finds only the end.
pub const FAREWELL_MAX: Duration = Duration::from_secs(10);

/// The replies that are kept for such a client, so that the error does not follow half a reply. Policy: as above.
pub const FAREWELL_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of replies after which a connection stops executing and writes.
pub const OUTPUT_FLUSH_BYTES: usize = 64 * 1024;

/// Capacity up to which a buffer for replies is kept for another turn: the size to which a turn that reaches
/// [`OUTPUT_FLUSH_BYTES`] grows it by doubling. Larger buffers are freed.
pub const OUTPUT_KEPT_BYTES: usize = 2 * OUTPUT_FLUSH_BYTES;

/// Buffers for replies that a worker keeps, 8 MiB at most. Further buffers, from times with more active connections,
/// are freed.
pub const OUTPUTS_KEPT: usize = 64;

/// A worker moves its sockets to io_uring when this many connections are ready together.
pub const RING_BUSY_FROM: usize = 8;

/// It moves them back after this many calls in a row for fewer than half as many. Each move takes a system call.
pub const RING_CALM_CALLS: u32 = 64;

/// The most bytes that pass through io_uring in one read or write. Policy: more take a system call of their own.
pub const RING_BUFFER_BYTES: usize = 20 * 1024;

/// A worker's buffers for such reads; a power of two. Policy: without a free one, a read takes its own system call.
pub const RING_BUFFERS: u16 = 64;

/// The most sockets whose requests go to the kernel in one call. Policy: the others go with the next.
pub const RING_SOCKETS_PER_CALL: usize = 128;

/// The pause before requests go to the kernel again if it has not taken them.
pub const RING_RETRY: Duration = Duration::from_millis(1);

/// The completions that fit into their queue. Policy: the kernel keeps further ones until there is room.
pub const RING_COMPLETIONS: u32 = 4_096;

/// Turns that a worker takes before it polls its sockets again. Larger than tokio's 61, because a turn of a connection
/// is two polls. With a hundred active connections, more frequent polling finds little and costs system calls.
pub const EVENT_INTERVAL: u32 = 256;

/// Growth of the buffer of an incomplete request at a time, or its size if that is more, whatever size the client
/// announces. The last step may be half as large again.
pub const PENDING_GROWTH_BYTES: usize = 1024 * 1024;

/// The kernel's queue of connections that are not accepted yet; Redis's `tcp-backlog`.
pub const LISTEN_BACKLOG: i32 = 511;

/// How long the acceptor pauses when the process has no file descriptor left, instead of retrying in a busy loop.
pub const ACCEPT_REST: Duration = Duration::from_millis(50);

/// Margin by which stamps stay below the persisted mark; see `mark.rs`. It has to be smaller than the distance by which
/// the mark is moved above stamps, or moving the mark would not help.
pub const MARK_MARGIN: Duration = Duration::from_millis(10);

const _: () = assert!(MARK_MARGIN.as_millis() * 2 < clock::limits::MARK_ABOVE_STAMPS.as_millis());

/// Silence after which the kernel checks whether a client is still there; Redis's `tcp-keepalive`.
pub const KEEPALIVE: Duration = Duration::from_secs(300);

/// How long a TLS handshake may wait for the client in all. Policy: the connection is closed.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// How long connections may take to finish their current work when the node stops. Policy: they are closed.
pub const DRAIN_MAX: Duration = Duration::from_secs(5);

/// Memory that the Lua interpreter of one worker may take. Policy: the script that needs more fails.
pub const SCRIPT_MEMORY_MAX: usize = 256 << 20;

/// Memory for the scripts that came with SCRIPT LOAD, and for those that came with EVAL. Policy: the older half is
/// forgotten, but first those that were not called by their digest lately. Their clients send them again.
pub const LOADED_SCRIPT_BYTES_MAX: usize = 64 << 20;
/// See [`LOADED_SCRIPT_BYTES_MAX`].
pub const PASSING_SCRIPT_BYTES_MAX: usize = 4 << 20;

/// What a script takes beyond its text, in bytes.
pub const SCRIPT_OVERHEAD_BYTES: usize = 512;

/// After a long run, a script runs aside until this many of its runs in a row were short.
pub const SCRIPT_PROBATION_RUNS: u8 = 16;

/// How long the reply to a change of users waits for the disk and the other nodes. Policy: it is sent anyway, and both
/// get the change later.
pub const SETTLE_MAX: Duration = Duration::from_secs(3);

/// Scripts that a worker keeps compiled. Policy: it forgets all, and compiles them again when they are called.
pub const SCRIPTS_PER_WORKER: usize = 4_096;

/// A script with more arguments may take long, however short its earlier runs were. Policy: it runs aside if it writes.
pub const SCRIPT_ARGUMENTS_MANY: usize = 1_000;

/// How long a script may run before the other workers take account of it.
pub const SCRIPT_LONG: Duration = Duration::from_millis(20);

/// Up to this many keys in the node, SWAPDB exchanges all of them before it replies. That takes a few milliseconds.
pub const SWAP_AT_ONCE_KEYS: usize = 5_000;

/// How often a request that waits for such a script looks again.
pub const SCRIPT_POLL: Duration = Duration::from_millis(10);

/// How long a script that has written waits for the stripe of a key that it did not name. The time for which another
/// script works there does not count. Policy: the command fails, since two scripts wait for each other.
pub const SCRIPT_STRIPE_MAX: Duration = Duration::from_secs(5);

/// How long a primary that starts empty waits for the first link before it counts as ready. Policy: it is ready, as a
/// region that is cut off.
pub const REFILL_CONTACT_MAX: Duration = Duration::from_secs(3);

/// How long it waits while other regions send its data. Policy: it is ready, and the rest arrives later.
pub const REFILL_MAX: Duration = Duration::from_secs(600);

/// How long clients wait while other regions send what a snapshot lacks. Policy: the node starts empty.
pub const CATCH_UP_MAX: Duration = Duration::from_secs(60);

/// How long that wait lasts in a cluster while no link is up. Gateways have to find the primary first.
pub const CATCH_UP_CONTACT_MAX: Duration = Duration::from_secs(10);

/// How long after the merge of a kept snapshot has begun a request waits for its end. Policy: it is refused with
/// LOADING.
pub const MERGE_WAIT_MAX: Duration = Duration::from_secs(5);

/// How often the node looks whether a snapshot has caught up.
pub const CATCH_UP_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Invalidations that wait for one client. Policy: an invalidation of all keys replaces them.
pub const OUTBOX_BYTES_MAX: usize = 8 << 20;

/// Messages that wait for one client, as in Redis. Policy: close the connection.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// The same, if they have exceeded this for [`MESSAGE_SOFT_PATIENCE`].
pub const MESSAGE_BYTES_SOFT: usize = 8 << 20;

/// See [`MESSAGE_BYTES_SOFT`].
pub const MESSAGE_SOFT_PATIENCE: Duration = Duration::from_secs(60);

/// What a subscription takes beside its name. Policy: all of a client count against `client-query-buffer-limit`, beyond
/// which it is refused more.
pub const SUBSCRIPTION_BYTES: usize = 256;

/// Changed keys that a turn collects for the clients that follow their prefixes. Policy: they are sent at once.
pub const BATCHED_KEYS_MAX: usize = 10_000;

/// How long a round of housekeeping may remove notes of readers. Policy: the next round continues.
pub const READERS_TEND_MAX: Duration = Duration::from_millis(5);

/// Longest argument that the slow log keeps, in bytes. The rest is cut off and counted, as in Redis.
pub const SLOWLOG_ARGUMENT_BYTES: usize = 128;

/// Number of arguments that the slow log keeps of a command, as in Redis.
pub const SLOWLOG_ARGUMENTS: usize = 32;

/// Samples that the latency monitor keeps of an event, as in Redis. Policy: a new sample replaces the oldest.
pub const LATENCY_SAMPLES: usize = 160;

/// Kinds of errors that are counted separately. Policy: further kinds are counted together, because clients can cause
/// arbitrary ones.
pub const ERROR_KINDS: usize = 128;

/// Longest name of a client, of its library and of the library's version, in bytes. Policy: a longer one is refused.
pub const CLIENT_NAME_BYTES: usize = 1_024;

/// The lowest limit for the rate at which a region sends to another, in bytes per second. With a lower one, the traffic
/// that keeps a link alive would use up the rate.
pub const LINK_RATE_MIN: u64 = 10_000;

/// How long a request for a held slot waits before it gets TRYAGAIN. No hand-over takes that long, because clients such
/// as Jedis and Lettuce pass this error to the application for commands on one key.
pub const HOLD_MAX: Duration = Duration::from_secs(3);

const _: () = assert!(2 * HAND_OVER_MAX.as_millis() + SUCCESSION_MAX.as_millis() <= HOLD_MAX.as_millis());

/// How often a waiting request is checked again: by then it may belong to another node.
pub const WAIT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How often housekeeping checks whether clients that wait for members have to try again.
pub const BLOCKED_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// After how long such a client tries again without a reason.
pub const BLOCKED_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The requests behind that of such a client that are read, to see whether it has closed its socket: more than the kernel
/// keeps of one that was closed. Policy: no more are read.
pub const BLOCKED_READ_BYTES_MAX: usize = 7 << 20;

/// From this size on, the subscribers of a message share its payload.
pub const SHARED_PAYLOAD_BYTES_MIN: usize = 64 << 10;

/// A reply or a value may always be this large, however low `maxmemory` is.
pub const GROWTH_BYTES_MIN: usize = 32 << 20;

/// How long such a client leaves members to one that came earlier. Policy: then it takes them.
pub const PRECEDENCE_MAX: Duration = Duration::from_millis(100);

/// How many times a task that waits for turns to end checks them without sleeping. Most turns end within microseconds.
pub const TURN_CHECKS: usize = 64;

/// How long that task then sleeps between two checks. Turns do not signal their end.
pub const TURN_PAUSE: Duration = Duration::from_millis(1);

/// The pause between two looks of SAVE at whether its snapshot has ended.
pub(crate) const SNAPSHOT_PAUSE: Duration = Duration::from_millis(20);

/// Maximum duration of `DEBUG SLEEP`.
pub const DEBUG_SLEEP_MAX: Duration = Duration::from_secs(60);

/// Files that are kept for a node's own work: listeners, links, runtimes, state. The node of a single-node region has
/// 30 open, a node of a region of four 60.
///
/// Policy: `maxclients` is lowered when the node starts, so that this many are left.
pub const FILES_FOR_NODE: u64 = 128;

/// Files that clients never get, even if the node itself has more open than [`FILES_FOR_NODE`], as in a large
/// region. Policy: clients are refused, as at `maxclients`.
pub const FILES_RESERVED: u64 = 64;

/// Accepted connections for feeds that wait to be handled. Policy: one more is closed, and the other node connects
/// again.
pub const FEEDS_WAITING: usize = 64;

/// How long the receiver of a feed between nodes may be silent. Policy: the sender connects again.
pub const FEED_SILENCE_MAX: Duration = Duration::from_secs(3);

/// How long its sender may be silent. Only the sender can connect again, and gossip notices if it is dead, so a shorter
/// time would only end feeds whose sender is busy. Policy: the connection is closed.
pub const FEED_ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// How long after a change of primary the reads at a replica wait for its new full copy, which usually takes
/// milliseconds. Policy: they are refused with LOADING.
pub const COPY_WAIT_MAX: Duration = Duration::from_secs(1);

/// The least time between two answers of a feed between nodes, unless a client waits for them. Each wakes the sender.
pub const FEED_ANSWER_DELAY: Duration = Duration::from_millis(10);

/// The same once only heartbeats have arrived for some seconds: every third one is answered.
pub const FEED_IDLE_ANSWER_DELAY: Duration = Duration::from_millis(120);

/// The longest pause before a node connects to another again for a feed. It is short, since a disconnected replica
/// reduces safety, and a region has few replicas.
pub const FEED_RECONNECT_MAX: Duration = Duration::from_millis(500);

/// How long a closing connection between nodes may take to send its last messages.
pub const FAREWELL: Duration = Duration::from_millis(200);

/// How often a primary sends the frontier to its replicas.
pub const FRONTIER_INTERVAL: Duration = Duration::from_millis(100);

/// Requests of a client that the proxy collects before it forwards them. The rest of a pipeline is forwarded
/// afterwards.
pub const RUN_REQUESTS_MAX: usize = 256;

/// The same for the first run of a client, whose replies may have any size. A later run may be this many times as long
/// as the one before.
pub const RUN_REQUESTS_FIRST: usize = 4;

/// Bytes of replies that a run should have. Policy: the next run is shorter.
pub const RUN_REPLY_BYTES: usize = 1024 * 1024;

/// Bytes of replies to a run that the proxy takes from one node. Policy: the remaining reads are sent again later.
pub const RUN_REPLY_BYTES_MAX: usize = 16 * RUN_REPLY_BYTES;

/// Bytes of requests that the proxy collects before it forwards them. A larger request is forwarded on its own.
pub const RUN_BYTES_MAX: usize = 256 * 1024;

/// How long the proxy keeps sending a request that is refused. Policy: the client gets the last refusal. This is
/// several times as long as a failover, and shorter than the default timeout of clients.
pub const FORWARD_MAX: Duration = Duration::from_secs(10);

/// How long a node may be silent while the proxy waits for its reply. Policy: the connection counts as broken.
pub const FORWARD_SILENCE_MAX: Duration = Duration::from_secs(5);

/// The same for a script or a transaction, as long as the cluster finds that the node runs.
pub const FORWARD_SCRIPT_MAX: Duration = Duration::from_secs(3_600);

/// How long the proxy pauses before it sends a refused request again.
pub const FORWARD_PAUSE: Duration = Duration::from_millis(20);

/// A blocking command pauses longer after each refusal, up to this many times [`FORWARD_PAUSE`]. Thousands of them may
/// be refused at once.
pub const FORWARD_PAUSES_MAX: usize = 25;

/// Redirections that the proxy follows at once. Policy: it then pauses between them, so that disagreeing nodes can
/// settle.
pub const FORWARD_HOPS_MAX: usize = 4;

/// How long connecting to a node may take. Policy: the proxy then reads the cluster map again, which may name another
/// node by then.
pub const DIAL_MAX: Duration = Duration::from_secs(1);

/// Connections that a worker's proxy opens to one node at a time. After a failover all its clients need one at once,
/// and that many TLS handshakes side by side would all exceed [`DIAL_MAX`]. Policy: the others wait for their turn.
pub const DIALS_MAX: usize = 4;

/// Connections of the proxy to one node, for each worker and protocol. Policy: a run waits for a free connection, and
/// is refused after [`FORWARD_MAX`].
pub const UPSTREAMS_MAX: usize = 32;

/// Nodes to which a worker's proxy keeps connections. Policy: unused connections are closed.
pub const UPSTREAM_TARGETS_MAX: usize = 256;

/// How often the owner of a stream through a gateway checks whether the gateway is still the right one: a tenth of the
/// time after which a gateway is forgotten.
pub const GATEWAY_RECHECK: Duration = Duration::from_millis(100);

/// Streams from other regions that a primary accepts at a time: enough for two from each of several primaries in every
/// region.
///
/// Policy: one more is closed, and its gateway tries again.
pub(crate) const STREAMS_IN_MAX: usize = 1_024;

/// Changes to the other regions that wait to be carried out. Policy: one more is refused.
pub(crate) const REGION_CHANGES_WAITING: usize = 8;

/// The greatest COUNT with which the proxy repeats a SCAN to get all keys of a slot. Policy: the cursor stops within a
/// slot that has more, and the scan may miss keys of that slot if it gets another primary just then.
pub(crate) const SCAN_COUNT_MAX: usize = 32 * 1024;

/// How long after the end of a wait the answer of another primary may arrive. Policy: its slots count as not confirmed.
pub(crate) const WAIT_OVERRUN_MAX: Duration = Duration::from_secs(1);

/// How many failed primaries a client of the proxy remembers between two waits. Policy: its next wait returns 0.
pub(crate) const FAILED_PRIMARIES_MAX: usize = 16;

/// How often a reply that waits for a new lease checks whether it has come.
pub(crate) const RENEWAL_RECHECK: Duration = Duration::from_millis(20);

/// How often a node that waits for the answer of a primary checks whether that is still the primary.
pub(crate) const PRIMARY_RECHECK: Duration = Duration::from_millis(100);

/// How often the wait of a client for other regions is checked: a fraction of a heartbeat.
pub(crate) const REGION_RECHECK: Duration = Duration::from_millis(10);

/// How long a line to a home may be silent. Then it is closed, and its errands are uncertain.
pub(crate) const LINE_SILENCE_MAX: Duration = Duration::from_secs(2);

/// After how much silence an end of a line sends a heartbeat.
pub(crate) const LINE_HEARTBEAT: Duration = Duration::from_millis(400);

/// The first and the longest pause before a line is dialled again.
pub(crate) const LINE_REDIAL: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(500)];

/// The same for a region whose version knows no homes, which logs each attempt.
pub(crate) const LINE_REDIAL_OLDER: Duration = Duration::from_secs(5);

/// How long errands wait for a line that is new, or was closed by a failover. Afterwards they are refused at once.
pub(crate) const LINE_PATIENCE: Duration = Duration::from_secs(3);

/// The longest frame of a line. A larger errand is refused; one with larger replies is uncertain.
pub(crate) const LINE_FRAME_BYTES_MAX: usize = 1 << 30;

/// How many bytes may wait at one end of a line. Beyond it errands are refused.
pub(crate) const LINE_QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// How many errands of one line may run or wait at a home. Further ones are refused.
pub(crate) const LINE_ERRANDS_MAX: usize = 65_536;

/// How many lines of other regions may wait to be served, and how many are served. Further ones are closed.
pub(crate) const LINES_WAITING: usize = 256;
pub(crate) const LINES_MAX: usize = 4_096;

/// How many requests of a pipeline travel in one errand, and up to which size further ones join.
pub(crate) const ERRAND_REQUESTS_MAX: usize = 4_096;
pub(crate) const ERRAND_BYTES_MAX: usize = 1024 * 1024;

/// How long requests wait for a home that moves, or has just started. Afterwards they are refused at once.
pub(crate) const HOME_PATIENCE: Duration = Duration::from_secs(5);

/// How long a reply waits until its write has come from the home. Then reads of its slots go there until it has.
pub(crate) const HOME_ECHO_MAX: Duration = Duration::from_millis(100);

/// How often a node looks whether the writes and moves that it waits for have come.
pub(crate) const HOME_TEND_INTERVAL: Duration = Duration::from_millis(50);

/// How long a move waits for the last writes of the former home. Then it asks for them again.
pub(crate) const ARRIVAL_MAX: Duration = Duration::from_secs(50);

/// How many homes move to a region at a time. Further ones wait.
pub(crate) const ARRIVALS_MAX: usize = 32;

/// How many rules the status names. `REGION HOMES` lists all.
pub(crate) const STATUS_HOMES_MAX: usize = 32;

/// Keys that HOTKEYS GET lists, and of which the proxy keeps copies. Policy: the hottest.
pub const HOT_KEYS: usize = 16;

/// The longest key that can be hot, in bytes. Policy: longer keys are not counted.
pub const HOT_KEY_BYTES_MAX: usize = 4 * 1024;

/// The longest value of which the proxy keeps a copy, in bytes. Policy: reads of a longer one are forwarded.
pub const COPY_BYTES_MAX: usize = 1024 * 1024;

/// The pause before the proxy copies a key that has changed. It bounds the cost of a key that changes all the time, and
/// lets the change reach the replicas.
pub const COPY_PAUSE: Duration = Duration::from_millis(3);

/// How often the proxy checks which keys are hot, and the pause after it has failed to copy one.
pub const COPY_RETRY: Duration = Duration::from_millis(250);

/// How often a node repeats what its clients listen to.
pub(crate) const INTEREST_INTERVAL: Duration = Duration::from_secs(1);

/// How long that holds without a repetition.
pub(crate) const INTEREST_MEMORY: Duration = Duration::from_secs(5);

/// The least time between two changes of it that are passed on. Changes in between are passed on together.
pub(crate) const INTEREST_PAUSE: Duration = Duration::from_millis(2);

/// What each channel or pattern adds to that time. All are sent each time, so this allows about 100 kB/s per stream.
pub(crate) const INTEREST_PAUSE_PER_NAME: Duration = Duration::from_micros(50);

/// How much of a command MONITOR shows, in bytes. Policy: the line says how much is left out.
pub(crate) const MONITOR_LINE_BYTES: usize = 32 * 1024;

/// How often a proxy with clients that track looks for new primaries, and how long it waits after a failure.
pub const RELAY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The silence after which such a proxy checks its connection to a primary. Policy: if that is broken, its clients are
/// told to trust no copy.
pub const RELAY_HEARTBEAT: Duration = Duration::from_secs(1);

/// Connections of other nodes' proxies that wait for a worker. Policy: a further one is closed, and dialled again.
pub const NODE_ARRIVALS_MAX: usize = 1_024;

/// The longest request at the Sentinel port, in bytes. Policy: its client is closed.
pub const SENTINEL_REQUEST_BYTES_MAX: usize = 16 * 1024;

/// The most subscriptions of a client there. Policy: further ones are refused.
pub const SENTINEL_SUBSCRIPTIONS_MAX: usize = 64;

/// How often the Sentinel port looks for a new primary while it has clients.
pub const SENTINEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How many prefixes have figures of their own. Policy: the smaller ones count as `other`.
pub const PREFIXES_MAX: usize = 20;

/// The longest such prefix, in bytes.
pub const PREFIX_BYTES_MAX: usize = 48;

/// How many keys share such a prefix at least. Fewer might be those of one person.
pub const PREFIX_KEYS_MIN: f64 = 50.0;

/// The least pause between two counts of keys by prefix, and between two samples of the counters for the console.
pub const SURVEY_PAUSE_MIN: Duration = Duration::from_secs(5);

/// That pause in multiples of the time that a count has taken: it costs a fifth of a percent of one core.
pub const SURVEY_PAUSE_FACTOR: u32 = 500;

/// How long one round of housekeeping works on a count. Policy: the next round continues.
pub const SURVEY_ROUND_MAX: Duration = Duration::from_millis(2);
