//! The status of links: the `links` part of `/status`, ready for JSON.

use geo_link_core::link::CloneProgress;
use node_cluster::Paused;
use serde::Serialize;

/// All links of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct LinksStatus {
    /// Links that send this region's writes, one per peer.
    pub out: Vec<OutStatus>,
    /// Links that receive the peers' writes, one per peer.
    pub r#in: Vec<InStatus>,
}

/// The pause of a link by an operator.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct PausedStatus {
    /// The start of the pause, in seconds since 1970.
    pub since: f64,
    /// The command that paused the link, and its user.
    pub by: String,
}

impl PausedStatus {
    pub(crate) fn of(paused: &Paused) -> Self {
        Self { since: paused.since.unix().as_secs_f64(), by: paused.by.clone() }
    }
}

/// A link that sends this region's writes to a peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct OutStatus {
    /// The peer's name.
    pub to: String,
    /// Whether the two ends have greeted and hear each other.
    pub up: bool,
    /// The state of the link.
    pub state: OutState,
    /// The addresses of the peer.
    pub addr: String,
    /// The shortest of the last few round trips, in seconds.
    pub rtt_seconds: Option<f64>,
    /// The peer's clock minus the local clock, in seconds.
    pub clock_offset_seconds: Option<f64>,
    /// Slots that wait to be scanned for the peer.
    pub slots_waiting: usize,
    /// Changes in the log that were not read for the peer yet.
    pub backlog_records: u64,
    /// An upper bound of the records that still have to be sent, from the log and from the waiting slots.
    pub records_to_go: u64,
    /// Bytes that are in flight and not applied by the peer yet.
    pub window_bytes: usize,
    /// How many connections were established, including the greeting.
    pub connects: u64,
    /// Why the last connection or attempt ended.
    pub last_error: Option<String>,
    /// The pause, if an operator has paused the link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<PausedStatus>,
    /// The limit for the bytes that the region sends per second, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_bytes_per_second: Option<u64>,
}

/// The state of an outgoing link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OutState {
    /// There is no connection.
    #[default]
    Connecting,
    /// The peer wants nothing yet, because another region sends it a clone.
    Waiting,
    /// Slots are scanned for the peer.
    Scanning,
    /// The peer receives new writes from the log.
    Tailing,
    /// The peer holds batches, because the local clock is ahead of the peer's.
    Held,
    /// An operator has paused the link.
    Paused,
}

/// A link that receives a peer's writes.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct InStatus {
    /// The peer's name.
    pub from: String,
    /// Whether the two ends have greeted and hear each other.
    pub up: bool,
    /// The state of the link.
    pub state: InState,
    /// The number of streams: one from each primary of the peer.
    pub streams: usize,
    /// The progress of a clone of the peer, if one is running.
    pub clone: Option<CloneProgress>,
    /// The upper bound of the age of the peer's writes that are missing here, in seconds.
    pub lag_seconds: f64,
    /// How old the writes were that arrived last, in seconds. After a cut it falls while the lag still stands.
    pub delay_seconds: Option<f64>,
    /// Records that were newer than the local ones, since the process started.
    pub applied: u64,
    /// Records that changed nothing.
    pub stale: u64,
    /// Records below a floor.
    pub refused: u64,
    /// Slots whose data differed from the peer's in the last two comparisons.
    pub slots_differing: usize,
    /// Whether a primary of the peer has other rules about what leaves a region.
    pub prefixes_differ: bool,
    /// Why the last connection ended.
    pub last_error: Option<String>,
    /// The pause, if an operator has paused the link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<PausedStatus>,
}

/// The state of an incoming link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum InState {
    /// There is no connection.
    #[default]
    Down,
    /// Nothing is wanted of the peer yet, because another region sends a clone.
    Waiting,
    /// The peer sends everything.
    Cloning,
    /// The peer sends missing and new records.
    Streaming,
    /// A batch lies too far ahead of the local clock.
    Held,
    /// Memory is full, so the peer's additions wait. Its removals arrive.
    Full,
    /// An operator has paused the link.
    Paused,
}
