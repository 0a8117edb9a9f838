//! Names of the metrics of nodes and gateways, in one place, because dashboards and alerts depend on them. Those of the
//! links are in [`geo_link::names`].

#![expect(missing_docs, reason = "each is described where it is registered")]

pub const BATCH_STRETCH: &str = "meridian_batch_stretch";
pub const BUILD_INFO: &str = "meridian_build_info";
/// By `purpose`: `links`, `bus`, `clients`.
pub const CERTIFICATE_END_TIMESTAMP_SECONDS: &str = "meridian_certificate_end_timestamp_seconds";
/// By `purpose`.
pub const CERTIFICATE_REFUSALS_TOTAL: &str = "meridian_certificate_refusals_total";
/// By `purpose`.
pub const CERTIFICATE_REFUSED: &str = "meridian_certificate_refused";
pub const CLIENTS: &str = "meridian_clients";
/// By `direction`: `in` from clients, `out` to them.
pub const CLIENT_BYTES_TOTAL: &str = "meridian_client_bytes_total";
pub const CLOCK_ANCHOR_OFFSET_SECONDS: &str = "meridian_clock_anchor_offset_seconds";
pub const CLUSTER_CLOCK_OUTVOTED: &str = "meridian_cluster_clock_outvoted";
pub const CLUSTER_EPOCH: &str = "meridian_cluster_epoch";
pub const CLUSTER_FAILOVERS_TOTAL: &str = "meridian_cluster_failovers_total";
/// Of a node.
pub const CLUSTER_GATEWAYS: &str = "meridian_cluster_gateways";
/// Of a node.
pub const CLUSTER_GATEWAYS_LOST: &str = "meridian_cluster_gateways_lost";
pub const CLUSTER_LEASE_SECONDS: &str = "meridian_cluster_lease_seconds";
pub const CLUSTER_PRIMARY: &str = "meridian_cluster_primary";
pub const CLUSTER_SLOTS: &str = "meridian_cluster_slots";
pub const CLUSTER_SLOTS_WITHOUT_PRIMARY: &str = "meridian_cluster_slots_without_primary";
pub const CLUSTER_SUSPECTED: &str = "meridian_cluster_suspected";
pub const CLUSTER_SYNCED: &str = "meridian_cluster_synced";
pub const CLUSTER_ZONE_RISKS: &str = "meridian_cluster_zone_risks";
pub const COMMANDS_TOTAL: &str = "meridian_commands_total";
/// By `command`.
pub const COMMAND_DURATION_SECONDS: &str = "meridian_command_duration_seconds";
pub const COMPLETE: &str = "meridian_complete";
pub const CONFLICTS_TOTAL: &str = "meridian_conflicts_total";
/// The same, by `kind`.
pub const CONFLICTS_BY_KIND_TOTAL: &str = "meridian_conflicts_by_kind_total";
pub const CONNECTIONS_REFUSED_TOTAL: &str = "meridian_connections_refused_total";
pub const CONNECTIONS_TOTAL: &str = "meridian_connections_total";
pub const DELETED_TOTAL: &str = "meridian_deleted_total";
pub const EVICTED_TOTAL: &str = "meridian_evicted_total";
pub const EXPIRED_FIELDS_TOTAL: &str = "meridian_expired_fields_total";
pub const EXPIRED_TOTAL: &str = "meridian_expired_total";
pub const FILLS: &str = "meridian_fills";
/// By `outcome`: `kept`, `refused`.
pub const FILLS_TOTAL: &str = "meridian_fills_total";
pub const FILL_TOKENS_TOTAL: &str = "meridian_fill_tokens_total";
pub const FORGOTTEN_EARLY_TOTAL: &str = "meridian_forgotten_early_total";
pub const FRONTIER_AGE_SECONDS: &str = "meridian_frontier_age_seconds";
/// Of a gateway.
pub const GATEWAY_NODES: &str = "meridian_gateway_nodes";
/// By `home`.
pub const HOME_ERRAND_SECONDS: &str = "meridian_home_errand_seconds";
/// By `home` and `outcome`: `done`, `refused`, `uncertain`.
pub const HOME_REQUESTS_TOTAL: &str = "meridian_home_requests_total";
/// By `state`.
pub const HOME_RULES: &str = "meridian_home_rules";
pub const GATEWAY_NODES_ATTACHED: &str = "meridian_gateway_nodes_attached";
pub const HITS_TOTAL: &str = "meridian_hits_total";
pub const HOT_KEYS: &str = "meridian_hot_keys";
pub const HOTTEST_KEY_REQUESTS_PER_SECOND: &str = "meridian_hottest_key_requests_per_second";
pub const KEYS: &str = "meridian_keys";
pub const MEMORY_CAPACITY_BYTES: &str = "meridian_memory_capacity_bytes";
pub const MEMORY_EVICTS: &str = "meridian_memory_evicts";
pub const MEMORY_MAX_BYTES: &str = "meridian_memory_max_bytes";
pub const MEMORY_REFUSALS_TOTAL: &str = "meridian_memory_refusals_total";
pub const MEMORY_RESIDENT_BYTES: &str = "meridian_memory_resident_bytes";
pub const MEMORY_USED_BYTES: &str = "meridian_memory_used_bytes";
pub const MISSES_TOTAL: &str = "meridian_misses_total";
pub const OWED_SLOTS: &str = "meridian_owed_slots";
pub const PANICS_TOTAL: &str = "meridian_panics_total";
pub const PREFIX_CONFLICTS_TOTAL: &str = "meridian_prefix_conflicts_total";
pub const PREFIX_HITS_TOTAL: &str = "meridian_prefix_hits_total";
pub const PREFIX_KEYS: &str = "meridian_prefix_keys";
pub const PREFIX_LINK_BYTES_TOTAL: &str = "meridian_prefix_link_bytes_total";
pub const PREFIX_MEMORY_BYTES: &str = "meridian_prefix_memory_bytes";
pub const PREFIX_MISSES_TOTAL: &str = "meridian_prefix_misses_total";
pub const PROTOCOL_ERRORS_TOTAL: &str = "meridian_protocol_errors_total";
pub const REFUSED_NEWS_TOTAL: &str = "meridian_refused_news_total";
/// Values and fills that were dropped because another node may have forgotten their delete.
pub const DROPPED_IN_DOUBT_TOTAL: &str = "meridian_dropped_in_doubt_total";
/// By `replica`.
pub const REPLICA_LAG_SECONDS: &str = "meridian_replica_lag_seconds";
/// By `replica`.
pub const REPLICA_UP: &str = "meridian_replica_up";
pub const SLOTS_HELD_SECONDS: &str = "meridian_slots_held_seconds";
/// By `outcome`: `saved`, `failed`.
pub const SNAPSHOTS_TOTAL: &str = "meridian_snapshots_total";
pub const SNAPSHOT_BYTES: &str = "meridian_snapshot_bytes";
pub const SNAPSHOT_DURATION_SECONDS: &str = "meridian_snapshot_duration_seconds";
pub const SNAPSHOT_TIMESTAMP_SECONDS: &str = "meridian_snapshot_timestamp_seconds";
pub const SNAPSHOT_LOADED_KEYS: &str = "meridian_snapshot_loaded_keys";
pub const SNAPSHOT_OUTDATED: &str = "meridian_snapshot_outdated";
pub const SNAPSHOTS_REFUSED: &str = "meridian_snapshots_refused";
pub const SNAPSHOTS_KEPT: &str = "meridian_snapshots_kept";
pub const TOMBSTONES: &str = "meridian_tombstones";
pub const TOMBSTONE_BYTES: &str = "meridian_tombstone_bytes";
/// By `max_bytes`, cumulative.
pub const VALUES: &str = "meridian_values";
pub const WRITES_TOTAL: &str = "meridian_writes_total";
