//! Limits of the region commands, each with its policy: what happens when the limit is reached.

use std::time::Duration;

use node_protocol::limits::VALUE_BYTES_MAX;

/// How long a node may send nothing, or accept nothing, during a request, and how long connecting to it may take.
/// Policy: the node counts as not answering.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The longest answer: a record with the longest value, and room for its key. Policy: the connection is closed.
pub(super) const REPLY_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

/// How often a request is sent in all, if a node does not answer or redirects it. In between lies [`ATTEMPT_PAUSE`] and
/// a new look at the map, which in all takes longer than a failover. Policy: the command fails with the last error.
pub(super) const ATTEMPTS_MAX: usize = 12;

/// The pause between two attempts.
pub(super) const ATTEMPT_PAUSE: Duration = Duration::from_millis(400);

/// How many slots are compared at once. Their digests are in memory together, and progress is shown after each such
/// chunk.
pub(super) const CHUNK_SLOTS: u16 = 1_024;

/// How many slots share a digest in the first comparison. If nothing differs, a region sends only 1,024 digests of 20
/// bytes.
pub(super) const SPAN: u16 = 16;

/// How far ahead of all clocks the instant lies for which regions are compared. Values that expire before it are left
/// out: each region expires them by its own clock, so for a moment some regions have them and some do not. One
/// comparison takes seconds.
pub(super) const AHEAD: Duration = Duration::from_secs(60);

/// How often differing slots are compared before their keys are. Usually, writes that were on their way have arrived by
/// then, and listing keys costs more.
pub(super) const LOOKS: usize = 4;

/// The pause between two comparisons.
pub(super) const LOOK_PAUSE: Duration = Duration::from_millis(250);

/// How many keys a bucket of a large slot should hold: as many rows are read for each bucket that differs.
pub(super) const BUCKET_KEYS: u32 = 256;

/// How many differences are kept. Policy: the comparison stops there and says so; repair these first.
pub(super) const DIFFERENCES_MAX: usize = 100_000;

/// How long a change of regions may take to become visible where it was requested. In the worst case it is agreed on
/// during a failover. Policy: the command fails and says so; the change may still happen.
pub(super) const CHANGE_MAX: Duration = Duration::from_secs(10);

/// How long restamping a primary may take: first agreement, then the time for its records, of which there may be
/// millions. Policy: the command fails and says so; the restamp may still happen.
pub(super) const RESTAMP_MAX: Duration = Duration::from_secs(60);

/// How long the move of a home may take, including a backlog of its writes. Policy: as for [`CHANGE_MAX`].
pub(super) const HOME_MOVE_MAX: Duration = Duration::from_secs(60);

/// How often to check whether a change is done.
pub(super) const CHANGE_POLL: Duration = Duration::from_millis(50);

/// How long a repair waits for the next of the collections that regions have asked for. Policy: the rest is reported.
pub(super) const COPY_WAIT_MAX: Duration = Duration::from_secs(10);
