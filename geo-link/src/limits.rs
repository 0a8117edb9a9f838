//! The bounds of the gateway, each with its policy. Those of the protocol are in [`geo_link_core::limits`]; values that
//! an operator can change are in [`LinkOptions`](crate::LinkOptions).

use std::time::Duration;

/// The most incoming connections at a time, including those that are still being greeted: enough for every region with
/// several primaries, twice.
///
/// Policy: further connections wait in the listen queue.
pub const INCOMING_MAX: usize = 512;

/// The most bytes that wait to be written to a socket. Beyond that, nothing is taken from the feed, where it can still
/// be conflated.
pub const OUTBOX_BYTES_MAX: usize = 256 * 1024;

/// The space that is reserved for each read from a socket, in bytes: a few TLS records.
pub const READ_BYTES: usize = 64 * 1024;

/// A connection is busy, and gets a thread of its own, if it moves so many bytes in so much time. They take about a
/// hundredth of a core.
pub(crate) const PUMP_BYTES_MIN: usize = 1024 * 1024;
pub(crate) const PUMP_SPAN: Duration = Duration::from_millis(100);

/// The buffers that wait between such a thread and the stream's task, in each direction. Policy: the producer waits.
pub(crate) const PUMP_BUFFERS_MAX: usize = 2;

/// The empty buffers that it keeps, and the capacity of each, which fits a batch of 32 threads.
/// Policy: any other is freed.
pub(crate) const PUMP_SPARES_MAX: usize = 4;
pub(crate) const PUMP_SPARE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The largest capacity, in bytes, that an outbox without a pump keeps. Policy: a larger one is freed.
pub const OUTBOX_BYTES_KEPT: usize = 4 * 1024 * 1024;

/// How long a connection may take to deliver its last message.
pub const FAREWELL: Duration = Duration::from_secs(1);

/// The timers of the kernel that a process holds, each with a file. Policy: a further [`Alarm`](crate::alarm::Alarm) is
/// a timer of tokio.
#[cfg(target_os = "linux")]
pub(crate) const ALARM_FILES_MAX: usize = 24;

/// The shortest wait for which an [`Alarm`](crate::alarm::Alarm) uses the kernel's timer. A shorter one belongs to a busy
/// stream, which should make no further system call for each batch.
pub const ALARM_WAIT_MIN: Duration = Duration::from_millis(10);

/// How often the status of a link is updated.
pub const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);

/// How many differing slots are named in a log message.
pub const SLOTS_NAMED_MAX: usize = 5;

/// How often a rejected incoming connection is logged as a warning. The others are counted, and logged at DEBUG.
/// Otherwise any host that can reach the port could fill the disk.
pub const TURNED_AWAY_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The most tunnels through a gateway at a time: enough for every primary of a large region to each of its peers, if
/// this is the only gateway. Further ones are refused and use another gateway.
pub const TUNNELS_MAX: usize = 1_024;

/// The size of the buffer for one direction of a tunnel, in bytes: two TLS records. When it is full, reading stops.
pub const TUNNEL_BUFFER_BYTES: usize = 32 * 1024;

/// The longest delay, each way, at which links connect.
pub const DELAY_MAX: Duration = Duration::from_secs(2);

/// How long either end waits for a connection between two gateways, including TLS. That takes two round trips; a third
/// is for a lost packet. Then the attempt fails.
pub const DIAL_MAX: Duration = DELAY_MAX.saturating_mul(6);

/// How long a gateway waits for one gateway of a peer before it also dials the next: several round trips around the
/// earth, and one lost packet.
pub const DIAL_STAGGER: Duration = Duration::from_secs(3);

/// How long a gateway tries to reach any gateway of a peer. Then it tells the primary that none can be reached.
pub const TUNNEL_REACH_MAX: Duration = DIAL_MAX.saturating_add(DIAL_STAGGER.saturating_mul(2));

/// How long a primary waits for a gateway to reach the peer, which is slightly longer than the gateway tries. Then the
/// primary gives up.
pub const TUNNEL_REPLY_TIMEOUT: Duration = TUNNEL_REACH_MAX.saturating_add(FAREWELL.saturating_mul(2));

/// How long a stream tries all its ways to a peer, together. Then it pauses and begins again.
pub const CONNECT_MAX: Duration = TUNNEL_REPLY_TIMEOUT.saturating_mul(2);

// A greeting takes one round trip.
const _: () = assert!(geo_link_core::limits::GREETING_TIMEOUT.as_millis() > 4 * DELAY_MAX.as_millis());

const _: () = assert!(TUNNEL_REPLY_TIMEOUT.as_millis() > TUNNEL_REACH_MAX.as_millis() + FAREWELL.as_millis());

/// How long a tunnel may be without a byte in either direction before it is closed. Its ends give up several times
/// sooner; this limit is for tunnels whose ends are gone.
pub const TUNNEL_SILENCE_MAX: Duration = Duration::from_secs(30);

/// The longest first frame that a gateway accepts from a primary, in bytes. Longer ones are refused.
pub const WANTED_BYTES_MAX: usize = 1_024;

/// The longest name that a primary may give, in bytes. Longer ones are refused.
pub const TUNNEL_NAME_BYTES_MAX: usize = 64;

/// How much of an error message a gateway sends to a primary, in characters. The rest is cut off.
pub const TUNNEL_REASON_CHARS_MAX: usize = 512;

/// The longest verdict that is accepted from a gateway, in bytes. A longer one ends the connection.
pub const VERDICT_BYTES_MAX: usize = 4_096;

const _: () = assert!(VERDICT_BYTES_MAX > 4 * TUNNEL_REASON_CHARS_MAX + 64);
