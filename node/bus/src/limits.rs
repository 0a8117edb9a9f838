//! The limits of the bus, and what happens at each of them.

use std::time::Duration;

use node_cluster::limits::NODES_MAX;

use super::Channel;

/// Time for TLS and the greeting of a new connection; then it is closed.
pub const GREETING_MAX: Duration = Duration::from_secs(5);

/// Maximum connections whose greeting is not complete. At this limit the node accepts no more, and the kernel's queue
/// fills.
pub const HALF_OPEN_MAX: usize = 64;

/// Maximum connections that are served at once, without feeds, which their handler limits. A further connection is told
/// that the limit is reached, and closed. A node has at most five connections to each other node.
pub const CONNECTIONS_MAX: usize = 6 * NODES_MAX;

/// Maximum addresses that are dialled for calls, and as many for posts. Calls and posts to further addresses are
/// refused.
pub const LINES_MAX: usize = 4 * NODES_MAX;

/// Maximum time to connect, including TLS and the greeting; then the peer counts as unreachable.
pub const DIAL_MAX: Duration = Duration::from_secs(2);

/// Pause before a peer is dialled again after a failure; calls fail at once during the pause. Shorter than Raft's
/// heartbeat interval, so that it does not delay an election.
pub const DIAL_PAUSE: Duration = Duration::from_millis(50);

/// The same pause after a peer has refused this node, which an operator has to fix.
pub const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// Maximum calls to one peer on one channel that wait to be sent; further calls are refused.
pub const CALLS_QUEUED: usize = 64;

/// Maximum calls on one connection that wait for their answers. At this limit the caller stops sending, and the other
/// end stops reading.
pub const CALLS_IN_FLIGHT: usize = 64;

/// Maximum posts to one peer that wait to be sent; further posts are dropped. Gossip repeats itself, and old news is
/// useless.
pub const POSTS_QUEUED: usize = 64;

/// Maximum bytes of published messages that wait to be sent to one peer; further messages are dropped.
pub const MESSAGE_BYTES_QUEUED: usize = 64 << 20;

/// How long a listener collects published messages before it confirms them.
pub const CONFIRM_DELAY: Duration = Duration::from_millis(20);

/// What a message counts for beside its bytes.
pub const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// The longest time that a call may wait for its answer. If an answer is due and nothing arrives for this long, the
/// connection is given up: behind a proxy, TCP alone would not notice the failure.
pub const ANSWER_MAX: Duration = Duration::from_secs(5);

/// How long sent bytes may stay unacknowledged before the kernel closes the connection. Without this limit, a peer that
/// returns after an outage waits for a retransmission, which TCP delays by up to two minutes.
pub const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(3);

/// How long a connection is silent before the kernel checks whether the other end is still there.
pub const KEEPALIVE: Duration = Duration::from_secs(15);

/// How long a connection is unused before the end that dialled it closes it.
pub const IDLE_MAX: Duration = Duration::from_secs(60);

// Otherwise a connection could be closed as idle while an answer is due.
const _: () = assert!(IDLE_MAX.as_millis() > ANSWER_MAX.as_millis());

/// Minimum time between two log messages about refused connections; the metric counts each of them.
pub const REFUSED_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Pause after a failure to accept, for example because no file descriptor is left. Prevents a busy loop on the error.
pub const ACCEPT_REST: Duration = Duration::from_millis(50);

/// The longest frame of a channel, in bytes; a peer that sends a longer one is disconnected. For a feed this limits
/// only the first frame: the feed has its own framing after that.
pub const fn frame_bytes_max(channel: Channel) -> usize {
    match channel {
        Channel::Raft => 8 * 1024 * 1024,
        Channel::Gossip | Channel::Interests => 64 * 1024,
        Channel::Feed => 4 * 1024 * 1024,
        Channel::Control => 1024 * 1024,
        // They have no frames.
        Channel::Requests => 0,
        // No subscriber takes more.
        Channel::Messages => 32 * 1024 * 1024,
    }
}
