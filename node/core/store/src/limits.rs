//! The limits of the store, and what happens at each. Limits that an operator may change are in the configuration.

use std::{ops::RangeInclusive, time::Duration};

/// Entries that a scan visits while it holds a stripe's lock. Then it releases the lock for others before it continues.
///
/// Each visit is a cache miss of about 100 ns, so a command waits for at most 0.1 ms.
pub const SCAN_ENTRIES_PER_HOLD: usize = 1_024;

/// How far in the future a stamp must lie to be replaced when a region recovers from a clock that was ahead.
///
/// A smaller lead passes in less time than an operator needs to ask for new stamps. Stamps from other regions may lie
/// ahead by the allowed clock drift, which is far smaller.
pub const RESTAMP_HORIZON: Duration = Duration::from_secs(10);

/// How many keys a replica of a restamped primary remembers that seem to have stamps in the future but are valid: those
/// that have since arrived with slots from another shard.
pub const KEPT_MAX: usize = 100_000;

/// For how many absent keys of a stripe WATCH notices a value that comes and goes: the last ones that were watched, and
/// at most twice as many. With this number each half takes 50 kB.
pub(crate) const VACANCIES_MAX: usize = 1_750;

/// Notes of readers that are examined during one hold of a stripe's lock. Policy: the next hold continues.
pub const NOTES_PER_HOLD: usize = 512;

/// The least memory that an entry takes, in bytes. Policy: under a lower limit even an empty store is full.
pub const ENTRY_BYTES_MIN: usize = 16;

/// Entries that one call of REGION DIGEST or REGION ROWS visits; then it returns where to continue.
///
/// Hashing an entry takes about 200 ns, so the worker's other clients wait for at most 4 ms.
pub const DIGEST_ENTRIES_PER_CALL: usize = 16 * 1_024;

/// The greatest number of buckets that a slot is divided into for digest comparison: 20 KiB of digests for each step.
pub const DIGEST_BUCKETS_MAX: u16 = 1_024;

/// Bytes of keys that one call of REGION ROWS lists before it returns where to continue. At least one key is always
/// listed.
pub const ROWS_BYTES_PER_CALL: usize = 256 * 1_024;

/// How many of the tries to lock a further stripe follow one another without letting other threads run.
pub const HOLD_SPINS: usize = 64;

/// How often a caller that holds stripes tries to lock another. Policy: a command releases its stripes and begins
/// again; a script that has written pauses and tries again.
pub const HOLD_TRIES: usize = 512;

/// Bytes of records that a feed reads while it holds a stripe's lock, before it releases the lock for others.
pub const FEED_BYTES_PER_HOLD: usize = 64 * 1024;

/// Log items that a feed reads while it holds a stripe's lock.
pub const FEED_ITEMS_PER_HOLD: usize = 256;

/// Bytes of one run: the records of a slot that a feed sends, and its consumer applies, during one hold of a stripe's
/// lock. That takes about 2 ms. Policy: a greater run is sent in pieces, and the consumer may show a part of a change
/// until the last piece has arrived.
pub const RUN_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Keys of one run, with the same policy.
pub const RUN_KEYS_MAX: usize = 16 * 1_024;

/// Bytes by which a batch to a replica may grow so that it does not end within a change of several slots. Policy: it
/// ends there, and the replica may hold a part of such a change until it has caught up.
pub const SPAN_BYTES_MAX: usize = RUN_BYTES_MAX;

/// How many times [`FEED_LOOKS_PER_POLL`] such a batch may take, with the same policy.
pub const SPAN_WALKS_MAX: usize = 4;

/// Log items that a tail searches for the rest of a run, at about a nanosecond each. Policy: the slot is scanned.
pub const LOOK_AHEAD_MAX: u64 = 64 * 1_024;

/// Memory for the keys whose values a node lacks and asks other regions for: some 400,000 keys. A feed keeps as many
/// bytes of keys that it was asked for. Policy: a further key is asked for when its expiry changes again.
pub const LACK_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Longest key that is asked for, in bytes. Policy: a longer one stays a miss until it is written again.
pub const LACK_KEY_BYTES_MAX: usize = 32 * 1024;

/// How often a key is asked for. Policy: after that only a region that has changed it and was never reached is asked.
pub const LACK_ATTEMPTS_MAX: u8 = 16;

/// How long the answer may take before a key is asked for again.
pub const LACK_RETRY: Duration = Duration::from_secs(2);

/// Bytes of keys that one link asks for at a time, once in each heartbeat.
pub const LACK_BYTES_PER_POLL: usize = 128 * 1024;

/// Keys that one link examines for that: about a millisecond.
pub const LACK_VISITS_PER_POLL: usize = 4 * 1_024;

/// Log items and slot entries that a feed visits in one poll, including those of no use to its consumer (after a cut,
/// most have already arrived by another way). Each lock acquisition counts as one more. Then the polling task yields to
/// others.
///
/// Skipping an item takes about 15 ns, and an entry is a cache miss, so others wait for between half a millisecond and
/// three.
pub const FEED_LOOKS_PER_POLL: usize = 32 * 1_024;

/// How many usual batches each thread fills in a poll with sections. Waking the threads then costs under 1 %. Policy: at
/// twice as much, the remaining stripes wait for the next poll.
pub const SECTION_BATCHES_PER_THREAD: usize = 2;

/// How long a link may have something left to send and no new watermark. It then makes one for what it has sent so far.
pub const ROUNDS_EVERY: Duration = Duration::from_millis(500);

/// Prefetches for the keys of one command: 1,024 keys in all, as many as a cache keeps until they are used.
pub const PREFETCHES_PER_HOLD: usize = 64;

/// The size of entries and tables, in bytes, from which prefetching pays off: anything smaller is in the cache.
pub const PREFETCH_FROM_BYTES: usize = 1024 * 1024;

/// The same for the members of one collection.
pub(crate) const PREFETCH_FROM_MEMBERS: usize = 16 * 1024;

/// A small collection that shrinks keeps its block, while that wastes no more bytes than this. A counter gains and loses
/// a few cells all the time. Policy: it moves to a smaller block.
pub(crate) const COLLECTION_SLACK_BYTES: usize = 24;

/// Entries that one sweep visits while it holds a stripe's lock. This bounds the delay of commands.
pub const SWEEP_VISITS: usize = 128;

/// Tombstones that one collection checks while it holds a stripe's lock.
pub const COLLECT_ITEMS: usize = 128;

/// Heap bytes that are moved during one hold of a stripe's lock: this takes some 20 microseconds.
pub const MOVED_PER_HOLD: usize = 16 * 1024;

/// Eviction candidates that a stripe remembers between evictions; the same number as in Redis.
pub const EVICTION_POOL: usize = 16;

/// Entries that one eviction may visit before it releases the lock; the next eviction continues where it stopped.
pub const EVICTION_VISITS_MAX: usize = 256;

/// The most values that are evicted in one hold of a stripe, to spare the shared totals. Policy: the next hold continues.
pub const EVICTIONS_PER_HOLD: usize = 64;

/// The most by which the shared totals may miss the memory of a stripe, in bytes. All stripes together stay within one
/// part in so many of the memory limit, and of the budget for tombstones.
pub const SLACK_BYTES_MAX: usize = 4_096;
/// See [`SLACK_BYTES_MAX`].
pub const SLACK_SHARES: usize = 256;

/// The greatest number of stripes of a node.
pub const STRIPES_MAX: usize = 256;

/// Tokens that may be joined: one from each primary of a large region. More are refused.
pub const TOKEN_PAIRS_MAX: usize = 1_024;

/// Runs of slots that a token names. Policy: the token of a primary with more stands for all slots, and is reached
/// later.
pub const TOKEN_RANGES_MAX: usize = 64;

/// Conflicts that the ledger keeps. One more replaces the oldest; the counter continues.
pub const CONFLICTS_KEPT: usize = 1_024;

/// Bytes of a key that the ledger of conflicts keeps. Longer keys are cut.
pub const CONFLICT_KEY_BYTES_MAX: usize = 512;

/// Keys of a node for which fill tokens are outstanding. Policy: each key beyond voids the tokens of another.
pub const FILL_TOKEN_KEYS_MAX: usize = 1 << 18;

/// Under a memory limit, fill tokens take at most one part in this many. Policy: the same.
pub const FILL_TOKEN_MEMORY_SHARE: usize = 16;

/// Valid tokens of one key: that of its filler, and those of fillers that were replaced. Policy: the oldest is voided.
pub const FILL_TOKENS_PER_KEY: usize = 8;

/// How long a token stays valid after its filler may be replaced. Policy: a later fill is not kept.
pub const FILL_TOKEN_GRACE: Duration = Duration::from_secs(60);

/// Keys with tokens that one hold of a stripe's lock examines for their end. Policy: continue next time.
pub const FILL_TOKEN_VISITS: usize = 256;

/// The marker of a collection that no other region has got yet keeps its members, while tombstones take less than one
/// part in this many of their budget, and hidden collections of their share. Policy: the members are dropped.
pub const KEPT_CREATIONS_SHARES: usize = 4;

/// An evicted collection keeps the recent changes of other regions, while hidden collections take less than one part in
/// this many of their share. Policy: the changes are dropped, so that this region's own find room.
pub const KEPT_RELAYED_SHARES: usize = 2;

/// An evicted collection keeps unsent changes of this size, in bytes. They are copied in one hold of the lock. Policy:
/// the collection is forgotten early.
pub const KEPT_CHANGE_BYTES_MAX: usize = 1 << 20;

/// How many overwritten members of a collection leave a trace when it is forgotten early: at least, and at most in one
/// hold of the lock. Policy: with more it leaves the trace of a delete, and the other regions lose the older members.
pub(crate) const TRACED_MEMBERS: RangeInclusive<usize> = 4..=16_384;

/// More than the least do so while traces take less than one part in this many of their share. Beyond the share, all
/// keys would match by chance more often.
pub(crate) const TRACED_MEMBERS_SHARES: usize = 2;

/// It does so while all hidden collections take less than one part in this many of the budget for tombstones, beside
/// their entries. Policy: the same.
pub const HIDDEN_BUDGET_SHARES: usize = 2;

/// Tickets that the search for one victim handles, each in its own hold of a lock. Policy: the next value is evicted,
/// however much it was used.
pub const EVICTION_STEPS_MAX: usize = 1_024;

/// Collections that the search for one victim passes over, because other regions need their changes. Each costs the copy
/// of a leaf. Policy: the next value is evicted in any case.
pub const EVICTION_SPARED_MAX: usize = 64;

/// How long eviction prefers other values to a write that other regions have yet to confirm. Policy: after that, as in
/// a cut, the write counts like any other value. Otherwise a cut would evict all values in use.
pub const EVICTION_WAIT_MAX: Duration = Duration::from_secs(5);

/// Values ahead of the frontier that eviction passes over in a row. Policy: the next one is evicted.
pub const EVICTION_DEFERRALS_MAX: usize = 8;

/// GET lends a value of this many bytes or more to its connection. A shorter one is copied, since a loan ends the turn.
pub const LENT_BYTES_MIN: usize = 48 * 1024;

/// The longest value that is compressed, in bytes: that holds its stripe for some milliseconds. Policy: a longer one is
/// stored as it is.
pub const COMPRESSED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Tickets that the upkeep of the queues handles in one hold of a lock: some 30 microseconds. Policy: continue next
/// time.
pub const TICKETS_PER_HOLD: usize = 64;

/// The most members, with the removed ones, that lie in the entry of their key. Policy: the collection becomes a tree.
pub const PACKED_MEMBERS_MAX: usize = 128;

/// The most bytes of those members. With a head and a short key, the entry still fits into a page of the heap.
pub const PACKED_BYTES_MAX: usize = 1_900;

/// A trim with `~` removes whole blocks, as in Redis. By default a block has at most this many entries.
pub const STREAM_BLOCK_ENTRIES: usize = 100;

/// The most bytes of such a block, unless it has only one entry.
pub const STREAM_BLOCK_BYTES: usize = 4_096;

/// How far below what was seen of a region its entries may still lie. After a hand-over, the stamps of the new primary
/// may be behind the last watermark of the former one, by as much as clocks differ: this is four times the default of
/// `max_drift`. Policy: a consumer group may skip an entry that is later still.
pub const LATE_ENTRY_MARGIN: Duration = Duration::from_secs(2);

/// How long a new primary without other regions records the removal of a member that it does not have. Policy: a member
/// that its predecessor returns later is back, although it was removed.
pub const RETURNS_AWAITED: Duration = Duration::from_secs(60);

/// How long a failed primary, or another region in its place, may take to return entries of a stream. Policy: a consumer
/// group may skip an entry that returns later.
pub const RETURNED_ENTRY_MARGIN: Duration = Duration::from_secs(60 * 60);

/// The most entries that each read of a consumer group passes over, while it waits for such an entry. Policy: as above.
pub const GROUP_GAP_ENTRIES_MAX: usize = 256;

/// How often a read without a result updates the `idle` time of its consumer, where other regions get the stream.
pub const IDLE_CONSUMER_NOTED_EVERY: Duration = Duration::from_secs(15);

/// The most separate runs of delivered entries that a consumer group remembers while it waits for those between them.
/// Policy: the narrowest gap counts as delivered. Nearly all gaps are entries that were deleted.
pub const GROUP_SPANS_MAX: usize = 128;

/// The most entries that XINFO looks at to count those that a group has passed, and not got. Policy: beyond that, its
/// `lag` follows from the numbers of added and read entries, as in Redis.
pub const LAG_STEPS_MAX: usize = 512;

/// Members after which a piece of a collection ends. The receiver applies them in under a millisecond, even to a
/// large sorted set.
pub const PIECE_MEMBERS: usize = 256;

/// Bytes of members after which a piece ends.
pub const PIECE_BYTES: usize = 256 * 1024;

/// The increments of a primary that begin within this time are one cell. Clocks do not agree any better.
pub const CELL_SPAN: Duration = Duration::from_millis(10);

/// When a cut begins, other regions may have read increments from so long after the frontier. Those stay in cells of
/// their own. Policy: a drain that is forgotten early ends each cell of which it has read a part.
pub(crate) const CELL_READ_SPAN: Duration = Duration::from_secs(5);

/// A memory limit does not lower the budget for tombstones below this. Without any, a node would put every queue that
/// runs empty in doubt at other regions.
pub(crate) const LIMITED_TOMBSTONE_BYTES_MIN: usize = 1 << 20;

/// An expiry belongs to the creation of a collection, or to a hidden write, if it follows within this time.
pub const CREATION_SPAN: Duration = Duration::from_secs(1);

/// The streams of a stripe whose last reading is remembered. Policy: the oldest is forgotten, and a trim of that stream
/// then also takes the entries that have arrived since.
pub(crate) const STREAM_READINGS_MAX: usize = 256;

/// The most recent members of a large collection that `RENAME` removes one by one. Policy: the former key gets a blind
/// delete.
pub(crate) const MOVED_REMOVALS_MAX: usize = 65_536;

/// A patched string that keeps changing is folded when its patches take one part in this many of its length.
pub(crate) const FOLDED_SHARE: usize = 8;

/// A fold waits a second longer for each so many bytes of its string, since it copies them under the lock.
pub(crate) const FOLDED_BYTES_PER_SECOND: usize = 4 << 20;

/// How long patches wait for a region that was removed. Policy: after that they are folded, and if the region returns,
/// a string that was changed on both sides keeps the later state.
pub(crate) const ABSENCE_UNFOLDED_MAX: Duration = Duration::from_secs(600);

/// How long the frontier of replicas waits for slots that their primary has offered to another shard: many times a
/// failover. Policy: after that they forget in those slots as in the others.
pub(crate) const LENT_SLOTS_AWAITED_MAX: Duration = Duration::from_secs(60);

/// The most cells in the share of a primary. Policy: the two that are closest together for their age are united.
pub const CELLS_PER_SHARE: usize = 8;

/// The shares that the primaries of a region begin in one tally. Policy: the next primary takes over the oldest, unless
/// a former one may have done so unseen.
pub const SHARES_PER_REGION: usize = 3;

/// The most shares of a tally: enough for all regions. One that keeps starting empty can begin more. Policy: the sum is
/// a plain write, which ends all shares.
pub const SHARES_MAX: usize = 256;

/// The most origins whose latest writes a collection names. Policy: the key's floor stands for the oldest.
pub const COLLECTION_ORIGINS_MAX: usize = 96;

/// What a removed member of a large collection counts for in the budget of tombstones, in bytes, beside its name.
pub const REMOVED_MEMBER_BYTES: usize = 16;

/// When the budget of tombstones is full, tombstones may still take one part in this many, and removed members as much.
/// The rest is for traces. Policy: the oldest shrink to traces, and the largest traces get less exact.
pub const BUDGET_SHARES: usize = 8;

/// Traces may take this many bytes under any budget, unless that is more than a quarter of the memory limit. It is
/// enough for a few in each slot.
pub const TRACE_BYTES_MIN: usize = 1024 * 1024;

/// Removals of this age or less may still be on their way, and so may unconfirmed tombstones. They are forgotten early only if they fill the whole budget.
pub const REMOVAL_SPARED: Duration = Duration::from_secs(5);

/// Traces of up to this many bytes are sent again with each step of a scan in which they have changed. Policy: larger
/// ones are sent again at its end, and before a piece whose floor has risen early.
pub const RETOLD_TRACE_BYTES_MAX: usize = 16 * 1024;

/// The most bytes of items that wait for the rest of a replacement. Policy: from [`RUN_BYTES_MAX`] on, other keys do not
/// wait. Beyond this limit the replaced key is a miss until it is complete.
pub const STAGED_ITEM_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The longest value that an expired field keeps until it is forgotten, in bytes. Another region may still add to it.
///
/// Policy: a longer one is dropped. An extension of the field brings it back.
pub const LAPSED_VALUE_BYTES_MAX: usize = 24;

/// Expired fields of a hash that are removed in one step.
pub const EXPIRED_FIELDS_PER_HOLD: usize = 128;

/// Leaves of a collection whose removed members are forgotten in one step.
pub const PURGED_LEAVES_PER_HOLD: usize = 16;

/// The holds in which a write forgets removed members beyond their budget. Policy: it then evicts values.
pub(crate) const PURGE_STEPS_MAX: usize = 256;

/// Members of a large collection that one step prepares for a delete which they outlast.
pub const SIFTED_MEMBERS_PER_HOLD: usize = 256;

/// Nodes of dropped collections that each write frees. The rest is freed in the background.
pub const GARBAGE_NODES_PER_WRITE: usize = 32;

/// How long after the last feed to an older node of the region no collection may be created. Policy: an error.
pub const OLDER_NODE_MEMORY: Duration = Duration::from_secs(10);

/// How long the pieces of a copy are kept for the next one. Policy: they are dropped, and the copy begins again.
pub const COPY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// A new value that is shorter by this many bytes counts as a removal at a node that lets additions wait.
pub const SHRINKING_BYTES_MIN: usize = 64;

/// A node that may evict nothing takes additions of other regions until it exceeds its limit by one part in this many.
/// Policy: they wait in their region until half of that margin is free again.
pub const FULL_MARGIN_SHARE: usize = 16;

/// A replica evicts what its primary evicts. That may arrive after the writes for which it has made room, so a replica
/// may exceed its limit by one part in this many. Policy: beyond that it also evicts by its own choice.
pub const REPLICA_MARGIN_SHARE: usize = 32;

/// The keys of evictions take at most this many bytes for each item that the log can hold. Policy: a mirror that has
/// missed an older eviction gets its slot whole.
pub const EVICTED_KEY_BYTES_PER_ITEM: usize = 16;

/// For how long the keys that a removed region has missed are listed, and the inverse of their greatest share of the
/// budget for tombstones. By default that is about three million keys.
///
/// Policy: beyond that a slot gives up its list. If the region returns, any older key there may pass for deleted.
pub(crate) const ABSENCE_LISTED_MAX: Duration = Duration::from_secs(24 * 3_600);
/// See [`ABSENCE_LISTED_MAX`].
pub(crate) const ABSENCE_BUDGET_SHARES: usize = 4;

/// How far a region's reports may be behind those of the fastest one. That is several round trips of the longest link.
///
/// Policy: beyond that the region counts as away, and writes leave confirmed traces without waiting for it.
pub(crate) const CONFIRMING_LAG_MAX: Duration = Duration::from_secs(1);

/// The first bytes of an emptied collection count against the share of spared entries, even if they are removed members.
/// Further removed members count only against their own share, so a long queue is spared like a short one.
pub(crate) const SPARED_COUNTED_BYTES: usize = 128;

/// For each entry that is spared, so many others are checked for a later write.
pub(crate) const SPARED_SIFTED_AT_ONCE: usize = 3;

/// The awaited entries that a replica checks in one round of forgetting. Policy: the next round continues.
pub(crate) const AWAITED_SIFTED_AT_ONCE: usize = 16;

/// Emptied collections and the unsent changes of evicted ones take at least one of this many parts of the tombstone
/// budget, and whatever traces leave of their share. Policy: they are forgotten early, and their keys are in doubt.
pub(crate) const SPARED_BUDGET_SHARES: usize = 16;

/// How many of them are forgotten at once to make room for another one. Policy: the periodic work does the rest.
pub(crate) const SPARED_FORGOTTEN_AT_ONCE: usize = 4;

/// How long some region is not heard before creations are sent with what their slot has seen.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(1);

/// The removed members that such a creation carries. Policy: a region that has forgotten the key asks for it.
pub(crate) const CREATION_REMOVALS_MAX: usize = 8;
