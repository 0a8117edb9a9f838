//! The names of this crate's metrics. Dashboards and alerts depend on them.
//!
//! `from` is always the region that sends a link's records, `to` the region that receives them.

/// Gauge, at the receiver: the upper bound of the age of writes that are missing here.
pub const REPLICATION_LAG_SECONDS: &str = "meridian_replication_lag_seconds";
/// Histogram, at the receiver: the age of the oldest record in each batch of the tail. There is one observation per
/// batch, not per record. Since it is the slowest record of the batch, quantiles are too high rather than too low.
pub const REPLICATION_DELAY_SECONDS: &str = "meridian_replication_delay_seconds";
/// Gauge, at both ends: 1 while the two ends have greeted and hear each other.
pub const LINK_UP: &str = "meridian_link_up";
/// Counter, at both ends, by `kind`: bytes of batches, `raw` before compression and `wire` after it.
pub const LINK_BYTES_TOTAL: &str = "meridian_link_bytes_total";
/// Counter, at the receiver, by `outcome`: `applied`, `stale`, `refused`.
pub const LINK_RECORDS_TOTAL: &str = "meridian_link_records_total";
/// Counter of published messages, by `outcome`: `sent` at the sender, `delivered` at the receiver, `dropped` at either.
pub const LINK_MESSAGES_TOTAL: &str = "meridian_link_messages_total";
/// Gauge, at the sender, by `peer`: the peer's clock minus the local clock.
pub const CLOCK_OFFSET_SECONDS: &str = "meridian_clock_offset_seconds";
/// Counter, at the sender: connections that were established, including the greeting.
pub const LINK_CONNECTS_TOTAL: &str = "meridian_link_connects_total";
/// Gauge, at both ends, while an operator has paused the link: the start of the pause, in seconds since 1970.
pub const LINK_PAUSED_TIMESTAMP_SECONDS: &str = "meridian_link_paused_timestamp_seconds";
/// Gauge, at the receiver: 1 while a batch is held because it lies too far ahead of the local clock.
pub const LINK_HELD: &str = "meridian_link_held";
/// Gauge, at the receiver: 1 while additions wait because its memory is full.
pub const LINK_FULL: &str = "meridian_link_full";
/// Gauge, at the receiver: slots whose data differs from that of the region `from`, and already did one interval
/// before, while neither side has changed.
pub const SLOTS_DIFFERING: &str = "meridian_slots_differing";
/// Gauge, at the receiver: 1 while the region `from` has other rules about what leaves a region.
pub const PREFIXES_DIFFER: &str = "meridian_prefixes_differ";
/// Gauge, at the sender of a link that is up: an upper bound of the records that it still has to send.
pub const LINK_RECORDS_TO_GO: &str = "meridian_link_records_to_go";
/// Counter, at the receiver: slots that were compared with the region `from`.
pub const SLOTS_COMPARED_TOTAL: &str = "meridian_slots_compared_total";
/// Counter, at the receiver: rejected incoming connections, by `reason`: `tls`, `refused`, `malformed`.
pub const LINK_REFUSED_TOTAL: &str = "meridian_link_refused_total";
/// Gauge, at a gateway, by `to`: open streams of primaries to that region.
pub const TUNNELS: &str = "meridian_tunnels";
/// Counter, at a gateway, by `to` and `direction` (`out` to that region, `in` from it): bytes that were forwarded.
pub const TUNNEL_BYTES_TOTAL: &str = "meridian_tunnel_bytes_total";
/// Counter, at a gateway, by `to`: failed attempts to connect to a gateway of that region.
pub const TUNNEL_DIAL_FAILURES_TOTAL: &str = "meridian_tunnel_dial_failures_total";
/// Counter, at a gateway: refused primaries, by `reason`: `malformed`, `region`, `full`, `unreachable`, `stopping`.
pub const TUNNEL_REFUSED_TOTAL: &str = "meridian_tunnel_refused_total";
