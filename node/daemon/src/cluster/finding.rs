//! Finds the other nodes when the addresses in the map are outdated: all nodes may have moved while they were stopped,
//! and without a leader no map has their new addresses.
//!
//! While no leader answers this node, it asks the seeds in its configuration which nodes they are, and sends them its
//! report. From the report a seed learns the address of this node. If the seed knows the leader, it answers with the
//! leader's address, and this node reports to the leader as well. In this way Raft can find a leader, and the leader
//! has the new addresses written into the map.

use std::{collections::BTreeSet, net::SocketAddr};

use bus::ticks::ticks;
use futures_util::{StreamExt, stream::FuturesUnordered};
use node_cluster::{
    NodeId, Report,
    control::{Introduction, Request, Response},
};
use tokio::{
    net::lookup_host,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::agent::NodeAgent;
use crate::limits::{FIND_INTERVAL, FIND_PATIENCE, SEED_ADDRESSES_MAX};

impl NodeAgent {
    /// Looks for the other nodes whenever no leader answers this node, until `shutdown`.
    pub(crate) async fn find_others(&self, shutdown: &CancellationToken) {
        // Wait first: if nothing has moved, a leader appears by itself.
        shutdown.run_until_cancelled(sleep(FIND_INTERVAL)).await;
        let mut looks = ticks(FIND_INTERVAL);
        while shutdown.run_until_cancelled(looks.tick()).await.is_some() {
            // Do not rely on the map here: it may be empty until a leader confirms the log.
            let is_lost = self.parts.plane.is_member() && !self.is_led(2 * FIND_INTERVAL);
            if is_lost && shutdown.run_until_cancelled(self.ask_seeds()).await.is_none() {
                return;
            }
        }
    }

    async fn ask_seeds(&self) {
        let mut asked: FuturesUnordered<_> =
            self.seeds().await.into_iter().map(|seed| self.ask_seed(seed.to_string())).collect();
        while asked.next().await.is_some() {}
    }

    /// Returns the current addresses of the seeds. One name may stand for many nodes.
    async fn seeds(&self) -> BTreeSet<SocketAddr> {
        let mut addresses = BTreeSet::new();
        for seed in &self.parts.server.config.cluster.seeds {
            match timeout(FIND_PATIENCE, lookup_host((seed.host(), seed.port()))).await {
                Ok(Ok(found)) => addresses.extend(found.take(SEED_ADDRESSES_MAX)),
                Ok(Err(error)) => tracing::debug!(%seed, %error, "cannot resolve the name of a seed"),
                Err(_) => tracing::debug!(%seed, "cannot resolve the name of a seed in time"),
            }
        }
        addresses
    }

    async fn ask_seed(&self, seed: String) {
        if let Some(Response::Introduction(introduction)) = self.ask_at(&seed, &Request::Introduce).await {
            self.meet(introduction);
        }
        let report = self.make_report();
        if let Some(Response::NotHere(Some(leader))) = self.ask_at(&seed, &Request::Report(report)).await {
            let report = self.make_report();
            self.ask_at(&leader, &Request::Report(report)).await;
        }
    }

    async fn ask_at(&self, address: &str, request: &Request) -> Option<Response> {
        let answer = self.parts.bus.peer(address).ask(request, FIND_PATIENCE).await;
        answer.inspect_err(|error| tracing::debug!(address, %error, "a seed does not answer")).ok()
    }

    /// Records the address of a node of this region.
    fn meet(&self, Introduction { node, region_id, .. }: Introduction) {
        if region_id == self.parts.server.config.region.id.number() {
            self.hear_of(node.id, node.addresses.bus());
        }
    }

    /// Records the address of a node that has sent a report. If this node leads, its control loop does the same.
    pub(super) fn hear_reporter(&self, report: &Report) {
        self.hear_of(report.node.id, report.node.addresses.bus());
    }

    fn hear_of(&self, node: NodeId, bus: String) {
        let is_mapped = || self.map().node(node).is_some_and(|known| known.addresses.bus() == bus);
        if self.parts.plane.members().0.contains(&node) && !is_mapped() {
            tracing::debug!(%node, bus, "the address of a node differs from the map");
            self.parts.plane.hear_of(node, bus);
        }
    }
}
