//! What the alert rules would say about this node, for the console. That adds the findings about links and shards.
//!
//! A finding has the condition of its alert in `meridian.rules.yml`, and holds at once where the alert waits.

use std::time::Duration;

use meridian_node::{
    machine::{container, process},
    server::Server,
};
use node_store::EvictionPolicy;
use serde::Serialize;

use crate::certificates;

const MINUTE: Duration = Duration::from_secs(60);
const DAY_SECONDS: u64 = 86_400;

/// Something that an operator should know.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    /// The name of the alert.
    alert: &'static str,
    is_critical: bool,
    /// A sentence about the node, without its subject.
    text: String,
}

/// Returns the findings of a node. May wait for stripes.
pub(super) fn of(server: &Server) -> Vec<Finding> {
    let mut all = Vec::new();
    let mut note = |holds: bool, alert, is_critical, text: &str| {
        all.extend(holds.then(|| Finding { alert, is_critical, text: text.to_owned() }));
    };
    let (settings, recent) = (server.store.settings(), server.losses_within(5 * MINUTE));
    let (used, limit) = (settings.used_bytes() as f64, settings.max_memory() as f64);
    let is_filling = limit > 0.0 && used > 0.9 * limit && settings.policy() == EvictionPolicy::NoEviction;
    note(
        server.losses_within(MINUTE).refused > 0,
        "MeridianMemoryFull",
        true,
        "has refused writes: its memory is full",
    );
    note(is_filling, "MeridianMemoryFull", false, "uses over 90 % of maxmemory, and evicts nothing");
    let held = container::capacity_bytes().map_or(0.0, |capacity| process::resident_bytes() as f64 / capacity as f64);
    let is_high = held > if limit > 0.0 { 0.95 } else { 0.8 };
    note(is_high, "MeridianMemoryHigh", true, "holds nearly all memory of its container or machine");
    let churns = recent.evicted > server.store.census().values as u64;
    note(churns, "MeridianEvictsRecentKeys", false, "evicts keys within minutes of their arrival");
    note(recent.forgotten > 0, "MeridianForgottenEarly", false, "has forgotten deletes before all regions had them");
    note(recent.doubted > 0, "MeridianNewsRefused", false, "has dropped values that may have been deleted");
    let now = server.clock.now().wall.unix().as_secs();
    for (purpose, end, is_refused) in certificates::states() {
        let days = end.map_or(u64::MAX, |end| end.saturating_sub(now) / DAY_SECONDS);
        let text = format!("has a certificate for {purpose} that expires within {} days", days.saturating_add(1));
        note(days < 14, "MeridianCertificateEnds", days < 2, &text);
        note(is_refused, "MeridianCertificateRefused", false, &format!("refuses its new certificate for {purpose}"));
    }
    all
}
