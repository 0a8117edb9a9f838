//! All bounds of the protocol, with the reason for each value and what happens when it is reached.
//!
//! Values that an operator can change are in [`SenderOptions`](crate::stream::SenderOptions),
//! [`ReceiverOptions`](crate::stream::ReceiverOptions) and [`RefillOptions`](crate::link::RefillOptions) instead. Some
//! bounds depend on others; assertions at the end of this file check that at compile time.

use std::{ops::RangeInclusive, time::Duration};

use node_protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// The latest version of the protocol that this build speaks.
pub const PROTOCOL_VERSION: u16 = 6;

/// The oldest version that this build speaks: that of the first release. Peers that speak an older one are refused.
pub const PROTOCOL_VERSION_MIN: u16 = 3;

/// The first version that sends the parts of a life as separate items.
pub const PARTS_SINCE: u16 = 4;

/// The first version with flushes of one database, with what a sender has seen or forgotten in a slot, and with
/// requests for values.
pub const DATABASES_SINCE: u16 = 5;

/// The first version that carries published messages.
pub const MESSAGES_SINCE: u16 = 5;

/// The first version whose interests say when subscriptions were made.
pub const YOUNG_INTERESTS_SINCE: u16 = 6;

/// The first version whose batches carry fragments.
pub const FRAGMENTS_SINCE: u16 = 5;

/// The first version with the traces of what was forgotten early, and with remainders of collections.
pub const TRACES_SINCE: u16 = 6;

/// The first version whose batches date relayed watermarks.
pub const DATES_SINCE: u16 = 6;

/// The first version whose audits leave out stamps.
pub(crate) const UNSTAMPED_AUDITS_SINCE: u16 = 6;

/// The first version whose batches have sections.
pub const SECTIONS_SINCE: u16 = 6;

/// A stream is quick if it reads a full batch in this time, or one item in [`QUICK_ITEM`]. That is several times what one
/// thread needs to apply the slowest ones. A link that takes longer is too thin for the large batches that sections make.
pub const QUICK_BATCH: Duration = Duration::from_millis(16);

/// See [`QUICK_BATCH`].
pub const QUICK_ITEM: Duration = Duration::from_micros(16);

/// If a stream sends an item in less than this time, one thread may not keep up at the other end. The stream then
/// stretches its `batch_delay`, so that its batches are large enough for sections.
pub const SURGE_ITEM: Duration = Duration::from_micros(4);

/// By how much work a stream has to be ahead of such a rate, and by how much it may be. The second is the longest time
/// that a burst is remembered.
pub const RATE_LEAD: RangeInclusive<Duration> = Duration::from_millis(16)..=Duration::from_millis(250);

/// With fewer items to send, sections would be too short to be worth their wake-ups and their worse compression.
pub const SECTIONS_ITEMS_MIN: u64 = 2_000;

/// How many items of sections each thread applies before other streams get a turn.
pub const SECTION_ITEMS_PER_TURN: usize = 1_024;

/// The most owners to which a gateway passes a section unopened. Each of them reads all of it. Policy: the gateway
/// divides the items itself.
pub const SECTION_OWNERS_MAX: usize = 3;

/// How long a full node waits at least before it asks again for the additions that it has passed over. The sender then
/// sends all of them, although only some may fit.
pub const ADDITIONS_RETRY: Duration = Duration::from_secs(1);

/// On a link, small records overtake a value of this many bytes or more. A shorter one takes 50 ms at 10 Mbit/s.
pub const LARGE_ITEM_BYTES: usize = 64 * 1024;

/// Fragments may make a round trip longer by half, or by this time if that is more.
pub const QUEUE_DELAY_MIN: Duration = Duration::from_millis(25);

/// While bytes arrive that complete nothing for an owner, its gateway sends it an empty batch this often. Otherwise the
/// owner would take the stream for broken, and a long body would never arrive.
pub const ARRIVING_INTERVAL: Duration = Duration::from_millis(500);

/// The bodies that wait behind a long one may take the window of the stream, divided by this number.
///
/// Policy: the feed is not polled, and nothing is overtaken.
pub const WAITING_SHARE: usize = 4;

/// The most bytes of a message with its channel. A longer one is dropped: no subscriber would take it.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// The size in bytes at which a parcel is full. The next one follows after `batch_delay`.
pub const PARCEL_BYTES: usize = 256 << 10;

/// The most bytes of messages that wait at one end of a stream. Further ones are dropped.
pub const WAITING_MESSAGE_BYTES_MAX: usize = 64 << 20;

/// What a waiting parcel counts for beside its bytes.
pub const PARCEL_OVERHEAD_BYTES: usize = 96;

/// How long a message waits at one end of a stream for the writes before it; then it is dropped. Longer than a failover.
pub const MESSAGE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The most channels that an interest names. Beyond it, all messages are wanted.
pub const INTEREST_CHANNELS_MAX: usize = 4_096;

/// The same for patterns. The sender matches each message against all of them.
pub const INTEREST_PATTERNS_MAX: usize = 128;

/// The same for the length of a pattern, in bytes.
pub const PATTERN_BYTES_MAX: usize = 256;

/// The most young names whose times an interest lists. Policy: the older ones count as old as the oldest of them.
pub const INTEREST_YOUNG_MAX: usize = 768;

/// How long a message that a region does not want is held, in case that a subscription is on its way.
///
/// Policy: a subscriber whose interest takes longer misses it, and it counts as dropped.
pub const MESSAGE_HOLD: Duration = Duration::from_secs(3);

/// The most bytes of such messages for one region. Policy: the oldest ones go earlier.
pub const HELD_MESSAGE_BYTES_MAX: usize = 8 << 20;

/// The most bytes of the names of channels whose held messages went while the region could not be heard. Policy: further
/// such messages count as dropped at once.
pub const MISSED_CHANNEL_BYTES_MAX: usize = 1 << 20;

/// The longest payload of an interest, in bytes. A longer one ends the connection.
pub const INTEREST_FRAME_BYTES_MAX: usize = 64 << 10;
const _: () = assert!(
    32 + 14 * INTEREST_YOUNG_MAX + 5 * INTEREST_CHANNELS_MAX + (3 + PATTERN_BYTES_MAX) * INTEREST_PATTERNS_MAX
        <= INTEREST_FRAME_BYTES_MAX
);

/// The longest request for values, in bytes: above what a node asks for at a time. Longer ones end the connection. A
/// receiver also drops requests while this many bytes wait to be sent; the node asks again.
pub const LACK_FRAME_BYTES_MAX: usize = 256 * 1024;

/// The first version whose bodies may be compressed with a dictionary.
pub const DICTIONARY_SINCE: u16 = 4;

/// The lengths of the bodies that serve as a dictionary, in bytes; a part of the protocol. Heartbeats are shorter, and
/// longer bodies have enough repetition of their own.
pub const DICTIONARY_BYTES: RangeInclusive<usize> = 48..=1_024;

/// Space in a frame for everything except keys and values: the envelope, and the other columns of a batch's body.
pub const FRAME_OVERHEAD_MAX: usize = 1024 * 1024;

/// The default limit for a frame after the greeting, in bytes: space for the largest possible record, and for the other
/// items of the same feed turn.
///
/// Policy: a frame that announces more ends the link before any of it is stored. The buffer grows with the bytes that
/// have arrived, so the announcement alone costs nothing.
pub const FRAME_BYTES_MAX: usize = KEY_BYTES_MAX + VALUE_BYTES_MAX + FRAME_OVERHEAD_MAX;

/// The longest greeting frame, in bytes. A welcome lists what was seen, per origin and run of equal slots. In the worst
/// case, with no two neighbouring slots equal, an origin takes 230 KiB, so there is space for 72 such origins.
///
/// Policy: the link ends.
pub const GREETING_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The longest frame that a sender may send before it is admitted, in bytes. A greeting lists runs of slots, 32 KiB in
/// the worst case.
///
/// Policy: the link ends.
pub const SMALL_FRAME_BYTES_MAX: usize = 64 * 1024;

/// The most origins that are sent in a row or a table of `seen`: more than four incarnations of every region.
///
/// Policy: further origins are omitted. The peer then takes them for less seen than they are, which is safe.
pub const ORIGINS_MAX: usize = 256;

/// The longest name of a region, in bytes: the limit of a DNS label.
pub const NAME_BYTES_MAX: usize = 63;

/// The longest text of a refusal, in bytes; longer texts are truncated.
pub const REASON_BYTES_MAX: usize = 512;

/// The shortest body that is compressed, in bytes. Shorter ones are mostly heartbeats.
pub const COMPRESS_BYTES_MIN: usize = *DICTIONARY_BYTES.start();

/// The longest body that is compressed, in bytes. A longer body contains a very large value: compressing it would block
/// all other links of the thread for 100 ms or more, so it is sent uncompressed.
pub const COMPRESS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The highest compression ratio of LZ4. A batch that claims more is a decompression bomb and ends the link.
pub const LZ4_RATIO_MAX: usize = 255;

/// The largest capacity, in bytes, that a buffer keeps. A buffer that a very large batch has grown beyond it is freed.
pub const BUFFER_BYTES_KEPT: usize = 4 * 1024 * 1024;

/// How many frames an end of a stream handles before other streams get a turn.
pub const FRAMES_PER_TURN: usize = 64;

/// How many items are applied before other streams get a turn; this takes about as many microseconds.
pub const ITEMS_PER_TURN: usize = 256;

/// How often a batch that waits for the persisted mark is checked again: about as long as it takes to raise the mark.
pub const MARK_RECHECK: Duration = Duration::from_millis(1);

/// How long each side waits for the other's greeting. Policy: the link ends, and is dialled again.
pub const GREETING_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest time between two answers of a receiver. Answers show that it is alive, even while it holds a batch or
/// while a batch of half a gigabyte is still arriving.
pub const KEEPALIVE: Duration = Duration::from_secs(1);

/// How long an end reads before it takes its peer for silent. Any time would do in which the shell polls its socket.
pub const LAST_LOOK: Duration = Duration::from_millis(100);

/// How often that look begins, if the end itself stalls during it. Policy: the peer counts as silent.
pub const LAST_LOOKS_MAX: u8 = 3;

/// The longest silence that a stream accepts after its last connection has ended in a pause. Policy: the link ends.
pub const PATIENCE_MAX: Duration = Duration::from_secs(60);

/// How many bytes per second a receiver applies at least. A value that exceeds the window is applied in one step, so
/// the sender waits that much longer for an answer: 30 s for the largest one.
pub const APPLIED_BYTES_PER_SECOND_MIN: u64 = 16 << 20;

/// The least time between two answers on a link that keeps up. Each answer wakes up to three processes.
///
/// The first batch after this time is answered. Without one, the answer follows after twice the time.
pub const ANSWER_DELAY: Duration = Duration::from_millis(120);

/// The same once only watermarks have arrived for [`IDLE_AFTER`]. Twice this time is less than [`KEEPALIVE`].
pub const IDLE_ANSWER_DELAY: Duration = Duration::from_millis(480);

/// The bytes of batches after which an answer is not delayed, so that the sender's window stays open.
pub const UNANSWERED_BYTES_MAX: usize = 32 * 1024;

/// The bytes of heartbeats after which [`IDLE_ANSWER_DELAY`] no longer holds. They could fill a small window.
pub const IDLE_UNANSWERED_BYTES_MAX: usize = 2 * 1024;

/// The time between two new watermarks of a busy link, and the least time between two batches to an owner that gets
/// nothing but watermarks. Without it, every batch would visit every stripe, and wake every primary of the other
/// region. Twice this time is still less than a heartbeat.
pub const WATERMARKS_INTERVAL: Duration = Duration::from_millis(20);

/// A stream is busy while its batches have [`BUSY_RECORDS`] and are at most this many `batch_delay` apart. Timers fire
/// up to a millisecond late.
pub const BUSY_DELAYS: u32 = 3;

/// With fewer records in a batch, the next write often comes before the late timer: at 1,000 writes/s, waiting only for
/// the timer adds 0.3 ms of lag.
pub const BUSY_RECORDS: usize = 6;

/// The processor is scarce while a worker waits for it for more than one part in this many of the time. It is ample
/// again at a quarter of that. Policy: busy streams send fewer and larger batches.
pub const SCARCE_WAIT_SHARE: u32 = 16;

/// The most that scarcity multiplies `batch_delay` by.
pub const BATCH_STRETCH_MAX: u32 = 8;

/// Scarcity does not raise `batch_delay` above this. A failover loses the writes of one such time.
pub const STRETCHED_DELAY_MAX: Duration = Duration::from_millis(8);

/// How long a store has to be unchanged before its streams use the idle heartbeat. That is long enough for the last
/// change to pass the frontier, even if it has to be relayed.
pub const IDLE_AFTER: Duration = Duration::from_secs(5);

/// The longest time until a held batch is checked again. The check happens earlier if the clock says when the batch
/// will be due, but a clock may be adjusted.
pub const HOLD_RECHECK: Duration = Duration::from_millis(100);

/// How long a hold lasts before it is reported. Clocks near their bounds cause shorter ones now and then.
pub const HOLD_NOTICE: Duration = Duration::from_millis(250);

/// How long no batch may have had to wait before a hold is over. If a clock stays ahead, each batch waits for a moment,
/// one after the other; that is one hold, not hundreds.
pub const HOLD_QUIET: Duration = Duration::from_secs(1);

/// How many batches per second a link with a rate limit sends. Each batch is that fraction of the limit, so that lag
/// stays even.
pub const PACED_BATCHES_PER_SECOND: u64 = 8;

/// The smallest batch of a link with a rate limit. Smaller ones would be mostly overhead.
pub const PACED_BATCH_BYTES_MIN: usize = 1_024;

/// The longest pause of a link with a rate limit after it has exceeded the limit; well below the silence that a peer
/// takes for a lost connection.
pub const PACED_SILENCE_MAX: Duration = Duration::from_secs(1);

/// How often the slots are searched for records of origins that no longer speak.
///
/// Measured with two origins: 40 us if there are no such records, 1 ms if every slot has some.
pub const ORPHANS_INTERVAL: Duration = Duration::from_secs(1);

/// How long nothing may arrive from a region before other regions are asked to relay its writes: many heartbeats, and
/// longer than it takes to re-establish a broken connection.
pub const DEAF_AFTER: Duration = Duration::from_secs(2);

/// With a slow heartbeat, this many have to be missing as well. Otherwise every idle region would be relayed.
pub const DEAF_HEARTBEATS: u32 = 4;

/// How long an incoming stream waits for missing owners of slots before it continues without them, and the longest
/// pause before the connection to an owner is tried again.
pub const OWNERS_PATIENCE: Duration = Duration::from_millis(250);

/// The least time between two welcomes of a stream, so that owners that return together cause one round.
pub const ROUND_INTERVAL: Duration = Duration::from_millis(20);

/// How many unacknowledged batches a sender tracks (their sizes and times).
///
/// Policy: the feed is not polled while that many are in flight; at a millisecond per batch they cover a distance of 16
/// s.
pub const BATCHES_IN_FLIGHT_MAX: usize = 16_384;

/// The most slots per audit frame: 16 KiB of sums, so that other frames wait for no more than that.
///
/// Policy: the remaining slots are sent in further frames.
pub const AUDIT_SLOTS_MAX: usize = 2_048;

const _: () = assert!(FRAME_BYTES_MAX < u32::MAX as usize);
const _: () = assert!(GREETING_BYTES_MAX < FRAME_BYTES_MAX && SMALL_FRAME_BYTES_MAX < GREETING_BYTES_MAX);
const _: () = assert!(COMPRESS_BYTES_MAX < FRAME_BYTES_MAX);
const _: () = assert!(HOLD_RECHECK.as_millis() < HOLD_NOTICE.as_millis());
const _: () = assert!(HOLD_NOTICE.as_millis() < HOLD_QUIET.as_millis());

/// The lag from which a region that has evicted and forgotten early yields to the others: more than a failover causes.
pub const YIELD_FROM_LAG: Duration = Duration::from_secs(5);

/// How long it waits for regions that are not connected: more than the usual pause between two dials.
pub const YIELD_FOR_DIAL: Duration = Duration::from_secs(6);

/// How long it waits after any greeting. A relay begins after two round trips.
pub const YIELD_FOR_RELAY: Duration = Duration::from_secs(1);

/// How long it waits for regions that are still catching up. Policy: it sends, and keys may be in doubt.
pub const YIELD_MAX: Duration = Duration::from_secs(600);

/// The rows that a primary keeps until its replicas have what they say. Policy: the latest one is replaced, so the
/// frontier moves in larger steps.
pub(crate) const UNREPLICATED_ROWS_MAX: usize = 16;
