//! `/metrics`: the metrics recorder of the process, and the node's own metrics.
//!
//! The data path counts in plain integers, separately for each worker and stripe. They are only added up and published
//! for a scrape. So a scrape takes some microseconds, and counting costs a command almost nothing. Links update their
//! metrics directly, through the same recorder, which must therefore be installed before they start.
//!
//! Each scrape publishes all gauges again, and gauges that are not published are dropped. So no gauge of a removed
//! replica or region remains.

use std::{
    fmt::{
        Write as _, {self},
    },
    sync::{Mutex, OnceLock, PoisonError},
    time::Duration,
};

use clock::Now;
use meridian_node::{
    machine::{container, process},
    parts::{names, usage::Figures},
    server::{
        Server,
        status::{ClusterStatus, HomesStatus},
    },
};
use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use metrics_util::MetricKindMask;
use node_store::{Clash, EvictionPolicy};

use super::Subject;
use crate::certificates;

/// Bounds of the buckets of the delay histogram, in seconds: fine for normal distances between regions, coarse for
/// cuts.
const DELAY_BUCKETS: [f64; 18] =
    [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.125, 0.15, 0.2, 0.25, 0.3, 0.5, 1.0, 5.0, 30.0, 300.0];

/// How often the upkeep of the recorder runs, which it does not do by itself.
pub(crate) const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Installs the recorder of this process on the first call. Later calls return the same handle.
///
/// # Errors
/// If other code has installed another recorder.
pub(crate) fn install() -> anyhow::Result<PrometheusHandle> {
    static HANDLE: OnceLock<PrometheusHandle> = OnceLock::new();
    // Tests start several nodes in one process at the same time.
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _alone = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(handle) = HANDLE.get() {
        return Ok(handle.clone());
    }
    let delay = Matcher::Full(geo_link::names::REPLICATION_DELAY_SECONDS.to_owned());
    let held = Matcher::Full(names::SLOTS_HELD_SECONDS.to_owned());
    let builder = PrometheusBuilder::new().set_buckets_for_metric(delay, &DELAY_BUCKETS)?;
    let builder = builder.set_buckets_for_metric(held, &DELAY_BUCKETS)?;
    let builder =
        builder.set_buckets_for_metric(Matcher::Full(names::HOME_ERRAND_SECONDS.to_owned()), &DELAY_BUCKETS)?;
    let recorder = builder.idle_timeout(MetricKindMask::GAUGE, Some(Duration::ZERO)).build_recorder();
    let handle = HANDLE.get_or_init(|| recorder.handle()).clone();
    metrics::set_global_recorder(recorder)?;
    describe();
    Ok(handle)
}

/// Publishes all gauges and renders the reply to a scrape. The lock prevents another scrape in between.
pub(super) fn render(subject: &impl Subject, recorder: &PrometheusHandle) -> String {
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    subject.publish();
    let mut text = recorder.render();
    subject.append_metrics(&mut text);
    text
}

/// Writes the histogram of the durations of commands. Workers count in buckets, and the recorder takes only samples.
pub(super) fn write_durations(server: &Server, text: &mut String) -> fmt::Result {
    let name = names::COMMAND_DURATION_SECONDS;
    writeln!(text, "# HELP {name} how long the execution of a command took, without the network")?;
    writeln!(text, "# TYPE {name} histogram")?;
    for durations in server.stats.since_start().durations() {
        let label = format!("command=\"{}\"", durations.command);
        for (bound, calls) in durations.within {
            writeln!(text, "{name}_bucket{{{label},le=\"{}\"}} {calls}", bound.as_nanos() as f64 / 1e9)?;
        }
        writeln!(text, "{name}_bucket{{{label},le=\"+Inf\"}} {}", durations.calls)?;
        writeln!(text, "{name}_sum{{{label}}} {}", durations.sum.as_secs_f64())?;
        writeln!(text, "{name}_count{{{label}}} {}", durations.calls)?;
    }
    Ok(())
}

/// Writes the figures by prefix. The recorder would keep the counters of prefixes that are no longer named.
pub(super) fn write_usage(server: &Server, text: &mut String) -> fmt::Result {
    type Metric = (&'static str, &'static str, fn(&Figures) -> f64);
    const METRICS: [Metric; 6] = [
        (names::PREFIX_KEYS, "values", |it| it.keys),
        (names::PREFIX_MEMORY_BYTES, "bytes of entries", |it| it.memory_bytes),
        (names::PREFIX_HITS_TOTAL, "reads that found a value", |it| it.hits),
        (names::PREFIX_MISSES_TOTAL, "reads that found no value", |it| it.misses),
        (names::PREFIX_LINK_BYTES_TOTAL, "bytes written for other regions, before compression", |it| it.link_bytes),
        (names::PREFIX_CONFLICTS_TOTAL, "conflicts", |it| it.conflicts),
    ];
    let all = server.usage.all();
    for (name, help, value) in METRICS.into_iter().filter(|_| !all.is_empty()) {
        writeln!(text, "# HELP {name} {help}, by prefix; an estimate")?;
        writeln!(text, "# TYPE {name} {}", if name.ends_with("_total") { "counter" } else { "gauge" })?;
        all.iter()
            .try_for_each(|(prefix, figures)| writeln!(text, "{name}{{prefix=\"{prefix}\"}} {:.0}", value(figures)))?;
    }
    Ok(())
}

/// Updates the gauges of a node.
pub(super) fn publish(server: &Server, now: Now) {
    publish_own(server, now);
    if let Some(status) = ClusterStatus::of(server, now) {
        status.publish();
        // Shows the counter before the first failover, so that a query sees it rise.
        counter!(names::CLUSTER_FAILOVERS_TOTAL).increment(0);
    }
    server.links.refresh_metrics(now);
    let states = HomesStatus::of(server).map(|homes| homes.states).unwrap_or_default();
    for state in HomesStatus::STATES {
        gauge!(names::HOME_RULES, "state" => state).set(states.get(state).copied().unwrap_or_default() as f64);
    }
}

fn publish_own(server: &Server, now: Now) {
    let (store, settings) = (&server.store, server.store.settings());
    let (census, counters, totals) = (store.census(), store.counters(), server.stats.since_start());
    publish_process();
    publish_snapshots(server);
    gauge!(names::COMPLETE).set(f64::from(u8::from(server.links.is_complete())));
    gauge!(names::KEYS).set(census.values as f64);
    for bits in (4..census.sizes.len()).step_by(2) {
        let values: usize = census.sizes[..=bits].iter().sum();
        gauge!(names::VALUES, "max_bytes" => ((1_u64 << bits) - 1).to_string()).set(values as f64);
    }
    let top = server.hot_keys.top();
    gauge!(names::HOT_KEYS).set(top.iter().filter(|key| key.is_hot).count() as f64);
    gauge!(names::HOTTEST_KEY_REQUESTS_PER_SECOND).set(top.first().map_or(0, |key| key.per_second));
    gauge!(names::OWED_SLOTS).set(server.store.owed_and_owned().len() as f64);
    gauge!(names::TOMBSTONES).set(census.tombstones as f64);
    gauge!(names::TOMBSTONE_BYTES).set(settings.tombstone_bytes() as f64);
    gauge!(names::MEMORY_USED_BYTES).set(settings.used_bytes() as f64);
    gauge!(names::MEMORY_MAX_BYTES).set(settings.max_memory() as f64);
    gauge!(names::MEMORY_EVICTS).set(u8::from(settings.policy() != EvictionPolicy::NoEviction));
    counter!(names::MEMORY_REFUSALS_TOTAL).absolute(server.stats.memory_refusals());
    gauge!(names::BATCH_STRETCH).set(settings.batch_stretch());
    gauge!(names::FRONTIER_AGE_SECONDS).set(now.wall.since(settings.frontier()).as_secs_f64());
    gauge!(names::CLOCK_ANCHOR_OFFSET_SECONDS).set(server.clock.offset().nanos() as f64 / 1e9);
    gauge!(names::CLIENTS).set(server.clients.connected() as f64);
    counter!(names::CONNECTIONS_TOTAL).absolute(server.clients.accepted());
    counter!(names::CONNECTIONS_REFUSED_TOTAL).absolute(server.clients.refused());
    counter!(names::COMMANDS_TOTAL).absolute(totals.calls());
    counter!(names::CLIENT_BYTES_TOTAL, "direction" => "in").absolute(totals.read_bytes);
    counter!(names::CLIENT_BYTES_TOTAL, "direction" => "out").absolute(totals.written_bytes);
    counter!(names::PROTOCOL_ERRORS_TOTAL).absolute(totals.protocol_errors);
    counter!(names::PANICS_TOTAL).absolute(server.stats.panics());
    counter!(names::HITS_TOTAL).absolute(counters.hits);
    counter!(names::MISSES_TOTAL).absolute(counters.misses);
    counter!(names::WRITES_TOTAL).absolute(counters.writes);
    gauge!(names::FILLS).set(census.fills as f64);
    counter!(names::FILLS_TOTAL, "outcome" => "kept").absolute(counters.fills);
    counter!(names::FILLS_TOTAL, "outcome" => "refused").absolute(counters.fills_refused);
    counter!(names::FILL_TOKENS_TOTAL).absolute(counters.fill_tokens);
    counter!(names::DELETED_TOTAL).absolute(counters.deleted);
    counter!(names::EVICTED_TOTAL).absolute(counters.evicted);
    counter!(names::EXPIRED_TOTAL).absolute(counters.expired);
    counter!(names::EXPIRED_FIELDS_TOTAL).absolute(counters.expired_fields);
    counter!(names::FORGOTTEN_EARLY_TOTAL).absolute(counters.forgotten_early);
    counter!(names::REFUSED_NEWS_TOTAL).absolute(counters.refused_news);
    counter!(names::DROPPED_IN_DOUBT_TOTAL).absolute(counters.dropped_in_doubt);
    counter!(names::CONFLICTS_TOTAL).absolute(counters.conflicts);
    for clash in Clash::ALL {
        counter!(names::CONFLICTS_BY_KIND_TOTAL, "kind" => clash.name()).absolute(server.store.ledger().total(clash));
    }
}

fn publish_snapshots(server: &Server) {
    let status = server.snapshots.status().clone();
    counter!(names::SNAPSHOTS_TOTAL, "outcome" => "saved").absolute(status.saved);
    counter!(names::SNAPSHOTS_TOTAL, "outcome" => "failed").absolute(status.failed);
    gauge!(names::SNAPSHOT_BYTES).set(status.last.map_or(0, |last| last.bytes) as f64);
    gauge!(names::SNAPSHOT_TIMESTAMP_SECONDS).set(status.last.map_or(0, |last| last.at.unix_seconds()));
    gauge!(names::SNAPSHOT_DURATION_SECONDS).set(status.took.unwrap_or_default().as_secs_f64());
    gauge!(names::SNAPSHOT_LOADED_KEYS).set(status.keys_loaded as f64);
    gauge!(names::SNAPSHOT_OUTDATED).set(u8::from(status.is_unfit || server.cluster.has_dropped_snapshot()));
    gauge!(names::SNAPSHOTS_REFUSED).set(status.refused as f64);
    gauge!(names::SNAPSHOTS_KEPT).set(status.kept as f64);
}

/// Updates the gauges that every process has.
pub(crate) fn publish_process() {
    gauge!(names::BUILD_INFO, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    gauge!(names::MEMORY_RESIDENT_BYTES).set(process::resident_bytes() as f64);
    if let Some(bytes) = container::capacity_bytes() {
        gauge!(names::MEMORY_CAPACITY_BYTES).set(bytes as f64);
    }
    certificates::publish();
}

fn describe() {
    describe_counter!(names::SNAPSHOTS_TOTAL, "snapshots that were saved or have failed");
    describe_gauge!(names::SNAPSHOT_BYTES, "the size of the last snapshot that this process has saved");
    describe_gauge!(names::SNAPSHOT_TIMESTAMP_SECONDS, "when this process last saved a snapshot; 0 if it never has");
    describe_gauge!(names::SNAPSHOT_DURATION_SECONDS, "how long the last snapshot took");
    describe_gauge!(names::SNAPSHOT_LOADED_KEYS, "keys that were loaded from a snapshot at the start");
    describe_gauge!(names::SNAPSHOT_OUTDATED, "1 if the start found an intact snapshot whose keys cannot be served");
    describe_gauge!(names::SNAPSHOTS_REFUSED, "refused snapshots in the state directory");
    describe_gauge!(names::SNAPSHOTS_KEPT, "snapshots that are merged when another region appears");
    describe_gauge!(names::HOME_RULES, "rules for prefixes that name a home, by their state at this node");
    describe_counter!(names::HOME_REQUESTS_TOTAL, "requests of this node's clients that had to go to a home");
    describe_histogram!(
        names::HOME_ERRAND_SECONDS,
        "how long a request or a pipeline took that went to another region"
    );
    describe_gauge!(names::BUILD_INFO, "1, with the version as a label");
    describe_gauge!(
        names::CERTIFICATE_END_TIMESTAMP_SECONDS,
        "when this process's certificate expires, in seconds since 1970"
    );
    describe_counter!(
        names::CERTIFICATE_REFUSALS_TOTAL,
        "how often new certificate files could not be used, so that the previous certificates stayed in use"
    );
    describe_gauge!(names::CERTIFICATE_REFUSED, "1 while the certificate files cannot be read or used");
    describe_counter!(
        bus::names::BUS_POSTS_LOST_TOTAL,
        "gossip messages and announcements of subscriptions that could not be sent"
    );
    describe_counter!(bus::names::MESSAGES_DROPPED_TOTAL, "published messages that may not have reached another node");
    describe_counter!(
        bus::names::BUS_REFUSED_TOTAL,
        "connections of other nodes that were refused, or closed because of invalid messages"
    );
    describe_gauge!(
        names::CLUSTER_CLOCK_OUTVOTED,
        "1 while this node refuses writes because its clock disagrees with most of its region"
    );
    describe_gauge!(names::CLUSTER_EPOCH, "epoch of the cluster map that this process has");
    describe_counter!(
        names::CLUSTER_FAILOVERS_TOTAL,
        "how often this node replaced a primary that may have had more writes"
    );
    describe_gauge!(names::CLUSTER_GATEWAYS, "gateways of the region that are attached to this node");
    describe_gauge!(
        names::CLUSTER_GATEWAYS_LOST,
        "gateways that vanished from this node without notice within the last hour and have not returned"
    );
    describe_gauge!(names::CLUSTER_LEASE_SECONDS, "how long this node may accept writes without contact to the leader");
    describe_gauge!(names::CLUSTER_PRIMARY, "1 if this node is the primary of a shard");
    describe_gauge!(names::CLUSTER_SLOTS, "slots of this node's shard");
    describe_gauge!(names::CLUSTER_SLOTS_WITHOUT_PRIMARY, "slots whose primary has failed or does not respond");
    describe_gauge!(names::CLUSTER_ZONE_RISKS, "shards and majorities that depend on one zone");
    describe_gauge!(names::CLUSTER_SUSPECTED, "nodes that do not respond to this node");
    describe_gauge!(
        names::CLUSTER_SYNCED,
        "1 once a replica has all data that its primary had when the replica began to follow"
    );
    describe_gauge!(names::GATEWAY_NODES, "nodes of its region that a gateway tries to reach");
    describe_gauge!(names::GATEWAY_NODES_ATTACHED, "nodes to which the gateway is attached");
    describe_gauge!(geo_link::names::TUNNELS, "streams of primaries to another region through this gateway");
    describe_counter!(geo_link::names::TUNNEL_BYTES_TOTAL, "bytes of such streams, to and from another region");
    describe_counter!(
        geo_link::names::TUNNEL_DIAL_FAILURES_TOTAL,
        "failed attempts to connect to a gateway of another region"
    );
    describe_counter!(geo_link::names::TUNNEL_REFUSED_TOTAL, "streams of primaries that were refused");
    describe_gauge!(names::REPLICA_LAG_SECONDS, "maximum age of the primary's writes that a replica lacks");
    describe_gauge!(names::REPLICA_UP, "1 if the replica is connected to its primary");
    describe_histogram!(names::SLOTS_HELD_SECONDS, "how long requests waited during a slot transfer");
    describe_gauge!(names::COMPLETE, "1 once the region has all data that the others had when it started");
    describe_gauge!(names::OWED_SLOTS, "slots that may still lack values which only listed regions have");
    describe_gauge!(names::KEYS, "number of values");
    describe_gauge!(names::TOMBSTONES, "tombstones and markers, which are kept until every region has seen them");
    describe_gauge!(names::TOMBSTONE_BYTES, "bytes of tombstones and markers");
    describe_gauge!(names::MEMORY_USED_BYTES, "bytes of entries, tables and tombstones");
    describe_gauge!(names::MEMORY_CAPACITY_BYTES, "limit of the container, or else memory of the machine, in bytes");
    describe_gauge!(names::MEMORY_EVICTS, "1 unless the policy is noeviction");
    describe_counter!(names::MEMORY_REFUSALS_TOTAL, "commands that were refused with OOM");
    describe_gauge!(names::MEMORY_MAX_BYTES, "limit on used memory in bytes, 0 without a limit");
    describe_gauge!(names::MEMORY_RESIDENT_BYTES, "resident set size of the process in bytes");
    describe_gauge!(names::BATCH_STRETCH, "factor for the delay of batches while the processor is scarce");
    describe_gauge!(names::FRONTIER_AGE_SECONDS, "age of the frontier, up to which every region has seen all writes");
    describe_gauge!(names::CLOCK_ANCHOR_OFFSET_SECONDS, "the system clock minus the node's clock");
    describe_gauge!(names::CLIENTS, "connected clients");
    describe_counter!(names::CONNECTIONS_TOTAL, "clients accepted");
    describe_counter!(names::CONNECTIONS_REFUSED_TOTAL, "clients refused because there were too many");
    describe_counter!(names::CLIENT_BYTES_TOTAL, "bytes from and to clients");
    describe_counter!(names::PROTOCOL_ERRORS_TOTAL, "connections closed because of protocol errors");
    describe_counter!(names::COMMANDS_TOTAL, "commands executed");
    describe_counter!(names::PANICS_TOTAL, "connections that ended with a panic; each is a bug");
    describe_counter!(names::HITS_TOTAL, "reads that found a value");
    describe_counter!(names::MISSES_TOTAL, "reads that found no value");
    describe_counter!(names::WRITES_TOTAL, "local writes, including deletes");
    describe_gauge!(names::VALUES, "values up to a length, before compression");
    describe_gauge!(names::HOT_KEYS, "keys with more requests than hotkeys.threshold");
    describe_gauge!(names::HOTTEST_KEY_REQUESTS_PER_SECOND, "requests for the most used key in the last second");
    describe_gauge!(names::FILLS, "keys that hold a fill");
    describe_counter!(names::FILLS_TOTAL, "fills of clients; one is refused if its key has changed since the miss");
    describe_counter!(names::FILL_TOKENS_TOTAL, "readers that were told to fill a key");
    describe_counter!(names::DELETED_TOTAL, "values ended by a delete, a flush or an invalidation from any region");
    describe_counter!(names::EVICTED_TOTAL, "values evicted to free memory");
    describe_counter!(names::EXPIRED_TOTAL, "values that expired");
    describe_counter!(names::EXPIRED_FIELDS_TOTAL, "fields of hashes that expired");
    describe_counter!(names::FORGOTTEN_EARLY_TOTAL, "tombstones and markers dropped before every region had seen them");
    describe_counter!(names::REFUSED_NEWS_TOTAL, "values that were new here and were refused as perhaps deleted");
    describe_counter!(names::DROPPED_IN_DOUBT_TOTAL, "values dropped because a peer may have forgotten their delete");
    describe_counter!(names::CONFLICTS_TOTAL, "records that conflicted with a concurrent write of the same key");
    describe_counter!(names::CONFLICTS_BY_KIND_TOTAL, "the same, by what could not have happened on one server");
}
