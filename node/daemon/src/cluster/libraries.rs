//! Spreads the libraries of functions over the region.
//!
//! When a client changes a library, this node tells all others. It also compares its libraries with those of one other
//! node from time to time, and when it starts. So a node that is new, or was away, gets them from any other.

use bus::{Channel, Version};
use node_core::cluster::control::{Request, Response};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::agent::NodeAgent;
use crate::limits::{FIND_PATIENCE, LIBRARIES_INTERVAL};

impl NodeAgent {
    /// Spreads the libraries until `shutdown`.
    pub(crate) async fn spread_libraries(&self, shutdown: &CancellationToken) {
        let (mut rounds, mut turn) = (interval(LIBRARIES_INTERVAL), 0_usize);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_news = tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.parts.server.functions.changed.notified() => true,
                _ = rounds.tick() => false,
            };
            let (map, me) = (self.map(), self.me());
            let mut others: Vec<String> =
                map.nodes().filter(|(id, _)| *id != me).map(|(_, node)| node.addresses.bus()).collect();
            if !is_news && !others.is_empty() {
                turn += 1;
                others = vec![others.swap_remove(turn % others.len())];
            }
            for other in others {
                if shutdown.run_until_cancelled(self.compare_libraries(&other)).await.is_none() {
                    return;
                }
            }
        }
    }

    /// Makes the libraries of this node and another one the same.
    async fn compare_libraries(&self, address: &str) {
        let (functions, peer) = (&self.parts.server.functions, self.parts.bus.peer(address));
        let mut request = Request::Libraries { digest: functions.digest(), texts: None };
        // The first answer has what this node may lack, the second request what the other one lacks.
        for _ in 0..2 {
            let known = |version| (version >= Version::LIBRARIES).then_some(request);
            let Ok(Response::Libraries(Some(theirs))) =
                peer.call_by_version(Channel::Control, known, FIND_PATIENCE).await
            else {
                return;
            };
            let Some(ours) = functions.merge(&theirs) else { return };
            request = Request::Libraries { digest: ours.digest(), texts: Some(ours) };
        }
    }

    /// Answers another node that compares its libraries with those of this one.
    pub(super) fn answer_libraries(&self, digest: u64, texts: Option<&node_core::cluster::Libraries>) -> Response {
        let functions = &self.parts.server.functions;
        if let Some(texts) = texts {
            functions.merge(texts);
        }
        Response::Libraries((functions.digest() != digest).then(|| functions.texts_now()))
    }
}
