//! The requests that make a replica the primary of its shard, while the primary runs. The
//! [sequencer](node_cluster::Sequencer) of the primary hands over.

use std::sync::Arc;

use node_cluster::{
    NodeId, Role,
    control::{Request, Response},
    sequencer::{
        Declined,
        limits::{FOLLOWER_MAX, HAND_OVER_MAX, SUCCESSION_MAX},
    },
};
use tokio::{sync::Notify, time::timeout};
use tokio_util::sync::CancellationToken;

use super::agent::{NodeAgent, done};

impl NodeAgent {
    /// Returns the handle that wakes [`take_over`](Self::take_over).
    pub(crate) fn takeover_trigger(&self) -> Arc<Notify> {
        self.wish.clone()
    }

    /// Asks the primary to hand over to this node whenever a client requests it, until `shutdown`.
    pub(crate) async fn take_over(&self, shutdown: &CancellationToken) {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.wish.notified() => {}
            }
            match self.fail_over(self.me()).await {
                Response::Done => tracing::info!("the primary has handed over"),
                other => {
                    tracing::warn!(answer = crate::logging::words::refusal(&other), "the primary does not hand over")
                }
            }
        }
    }

    /// Asks the primary of a replica to hand over to that replica.
    pub(crate) async fn fail_over(&self, replica: NodeId) -> Response {
        let map = self.parts.cluster.map();
        let Some((_, shard)) = map.shard_of(replica).filter(|(_, shard)| shard.primary != replica) else {
            return Response::Failed(format!("node {replica} is not a replica"));
        };
        if shard.primary == self.me() {
            return done(self.hand_over(replica).await);
        }
        let Some(primary) = map.node(shard.primary) else { return Response::NotHere(None) };
        let request = Request::HandOver { to: replica };
        let peer = self.parts.bus.peer(primary.addresses.bus());
        // The primary waits for the replica twice: until it has everything, and until it has been told.
        match peer.ask(&request, FOLLOWER_MAX + 2 * HAND_OVER_MAX + SUCCESSION_MAX).await {
            Ok(Response::Done) => {
                // A client that reads the map on this node after the answer should see the new primary. If the wait
                // fails, the hand-over is still done.
                let is_known = || self.map().role(replica) == Some(Role::Primary);
                _ = timeout(SUCCESSION_MAX, self.until_map(is_known)).await;
                Response::Done
            }
            Ok(response) => response,
            Err(error) => Response::Failed(format!("cannot reach the primary: {error}")),
        }
    }

    /// Hands this primary's role to a replica, without loss.
    pub(super) async fn hand_over(&self, to: NodeId) -> Result<(), Declined> {
        self.ask(|sequencer, node, request| sequencer.handle_hand_over(node, request, to)).await
    }
}
