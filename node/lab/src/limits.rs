//! Limits of a lab, each with its policy: what happens when the limit is reached.

use std::{ops::RangeInclusive, time::Duration};

/// The number of regions in a lab. A single region must be a cluster, since `meridian node` alone runs a single node.
/// The maximum is what a simulated WAN can connect in pairs. Policy: refused before anything starts.
pub(super) const REGIONS: RangeInclusive<usize> = 1..=20;

/// The most routes of the WAN. There is one from each region to each gateway of each other region, and this allows the
/// most regions with one gateway each. Policy: refused before anything starts.
pub(super) const ROUTES_MAX: u16 = 20 * 19;

/// The most nodes in a lab, and the most gateways: each kind of port has a range of a hundred. Policy: refused before
/// anything starts.
pub(super) const NODES_MAX: u16 = 99;

/// How long all links may take to come up. Policy: the lab reports what is missing, shows the logs, and fails.
///
/// A debug build on a loaded machine with two cores took three seconds; this leaves room for twenty regions there.
pub(super) const READY: Duration = Duration::from_secs(90);

/// How long a child may take to end after it was asked to. Policy: it is killed.
pub(super) const GRACE: Duration = Duration::from_secs(8);

/// How long a child may take to end by itself after its parent is gone. Policy: it exits at once.
pub(super) const ORPHAN_GRACE: Duration = Duration::from_secs(4);

/// How long reading the state of a process may take. Policy: the process counts as not answering until the next look.
pub(super) const LOOK: Duration = Duration::from_secs(2);

/// The longest answer to such a request, in bytes. Policy: the process counts as not answering.
pub(super) const ANSWER_LEN: usize = 4 << 20;

/// A lag that no running lab can reach. Policy: it is shown as unknown.
pub(super) const UNKNOWN_LAG: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The pause between two looks while the lab starts.
pub(super) const READY_POLL: Duration = Duration::from_millis(50);

/// The pause between two updates of the live view on a terminal.
pub(super) const REFRESH: Duration = Duration::from_millis(500);

/// The pause between two lines of output if there is no terminal.
pub(super) const LINE_EVERY: Duration = Duration::from_secs(5);

/// The longest key and value that the page of a lab writes, in bytes. Policy: refused.
pub(super) const WRITE_LEN: usize = 256;

/// How long the page watches a write. Policy: it is no longer shown.
pub(super) const WATCH: Duration = Duration::from_secs(3_600);

/// How many bytes are read from the end of a log when a child has died. The last [`TAIL_LINES`] lines are shown.
pub(super) const TAIL_LEN: u64 = 16 << 10;
/// How many lines from the end of a log are shown: see [`TAIL_LEN`].
pub(super) const TAIL_LINES: usize = 12;

// After the lab closes the leash of a child, the child must exit by itself before the lab kills it.
const _: () = assert!(ORPHAN_GRACE.as_millis() < GRACE.as_millis());
