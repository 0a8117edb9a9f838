//! `/status`: the state of a node as JSON, for the lab, tests and `REGION STATUS`.
//!
//! The admin server shows more. [`Summary`] and [`KeyList`] describe one node, [`Overview`] joins the summaries of a
//! region, and [`access`] decides who may read them.

pub mod access;
mod cluster;
mod homes;
mod keys;
mod overview;

use clock::Now;
use geo_link::LinksStatus;
use serde::Serialize;

pub use self::{
    cluster::ClusterStatus,
    homes::HomesStatus,
    keys::KeyList,
    overview::{Overview, Summary, Unavailable, inspect_other},
};
use crate::server::Server;

/// The state of a node.
#[derive(Clone, Debug, Serialize)]
pub struct Status {
    version: &'static str,
    region: Region,
    uptime_seconds: f64,
    ports: Ports,
    /// Whether the region has all data that the others had when it started.
    pub(crate) complete: bool,
    /// Values, including expired ones that are not removed yet.
    keys: usize,
    used_memory_bytes: usize,
    /// Tombstones and markers of evicted values.
    tombstones: usize,
    tombstone_bytes: usize,
    tombstone_budget_bytes: usize,
    /// Stamps that were forgotten before the frontier had passed them, since the start.
    forgotten_early: u64,
    /// Values that were new here and were refused at a floor, since the start.
    refused_news: u64,
    /// Values and fills dropped because a peer may have forgotten their delete, since the start.
    dropped_in_doubt: u64,
    /// The age of the frontier.
    frontier_age_seconds: f64,
    /// The links with other regions.
    pub links: LinksStatus,
    /// The node's state in its cluster, if it is in one.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<ClusterStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    homes: Option<HomesStatus>,
}

/// The node's other ports, at the same address as this server; 0 if there is none.
#[derive(Clone, Debug, Serialize)]
struct Ports {
    /// For clients, in plain text or else over TLS.
    redis: u16,
    /// For other nodes.
    bus: u16,
}

/// The identity of a node.
#[derive(Clone, Debug, Serialize)]
struct Region {
    name: String,
    id: u8,
    /// Region and incarnation, in the format of stamps.
    origin: String,
}

impl Status {
    /// Collects the state as of `now`.
    pub fn of(server: &Server, now: Now) -> Self {
        let (store, region) = (&server.store, &server.config.region);
        let (census, counters) = (store.census(), store.counters());
        Self {
            version: env!("CARGO_PKG_VERSION"),
            region: Region {
                name: region.name.to_string(),
                id: region.id.number(),
                origin: store.origin().to_string(),
            },
            uptime_seconds: now.monotonic.saturating_sub(server.started.monotonic).as_secs_f64(),
            ports: Ports {
                redis: server.address.map_or(0, |address| address.port()),
                bus: server.config.cluster.bus_address().map_or(0, |bus| bus.port()),
            },
            complete: server.links.is_complete(),
            keys: census.values,
            used_memory_bytes: store.settings().used_bytes(),
            tombstones: census.tombstones,
            tombstone_bytes: store.settings().tombstone_bytes(),
            tombstone_budget_bytes: store.settings().tombstone_budget(),
            forgotten_early: counters.forgotten_early,
            refused_news: counters.refused_news,
            dropped_in_doubt: counters.dropped_in_doubt,
            frontier_age_seconds: now.wall.since(store.settings().frontier()).as_secs_f64(),
            links: server.links.status(now),
            cluster: ClusterStatus::of(server, now),
            homes: HomesStatus::of(server),
        }
    }
}
