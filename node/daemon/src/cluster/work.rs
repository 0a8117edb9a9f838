//! The part of the agent that carries out the work of its [`Sequencer`](node_cluster::Sequencer): everything that
//! takes time.

use std::{
    future::pending,
    sync::{Arc, PoisonError},
};

use node_cluster::{
    ClusterMap, Epoch, NodeId,
    control::Request,
    feeds::Drops,
    sequencer::{Declined, Outcome, Work, limits::CHANGE_MAX},
};
use node_protocol::slot::SlotSet;
use tokio::time::Duration;

use super::agent::NodeAgent;
use crate::aside::aside;

impl NodeAgent {
    /// Carries out a piece of work.
    pub(super) async fn work(&self, work: Work) -> Outcome {
        match work {
            Work::Quiet => self.parts.server.until_turns_passed().await,
            Work::PassStamps => self.pass_stamps().await,
            Work::Drop(slots, epoch) => self.drop_slots(slots, epoch).await,
            Work::Load(map) => self.load_snapshot(map).await,
            Work::Call(to, request, patience) => return self.call_node(to, &request, patience).await,
            Work::Propose(command) => {
                let proposed = self.propose_change(&command, CHANGE_MAX).await;
                return proposed.map_or_else(Outcome::Failed, |()| Outcome::Done);
            }
        }
        Outcome::Done
    }

    async fn pass_stamps(&self) {
        let server = &self.parts.server;
        let start = server.clock.now().wall.after(server.config.clock.max_drift);
        server.mark.covers_or_moves(start);
        server.mark.until_covers(start).await;
        let store = server.store.clone();
        aside(move || store.stamp_above(start)).await;
    }

    /// A feed keeps the drops locked while it waits for a stripe, so even those change aside.
    async fn drop_slots(&self, slots: SlotSet, epoch: Epoch) {
        let (shared, store) = (self.parts.shared.clone(), self.parts.server.store.clone());
        if slots.is_empty() {
            return aside(move || shared.drops.change(|drops| drops.note_carried(epoch))).await;
        }
        let begun = shared.clone();
        aside(move || begun.drops.change(Drops::begin)).await;
        self.parts.server.until_turns_passed().await;
        aside(move || {
            store.clear_slots(&slots);
            shared.drops.change(|drops| {
                drops.note_carried(epoch);
                drops.end();
            });
        })
        .await;
    }

    async fn load_snapshot(&self, map: Arc<ClusterMap>) {
        let (server, shared) = (self.parts.server.clone(), self.parts.shared.clone());
        let found = self.parts.snapshot.lock().unwrap_or_else(PoisonError::into_inner).take();
        if !aside(move || found.is_none_or(|found| found.load_in_cluster(&server, &shared, &map))).await {
            // The node starts again, and takes up no role until then.
            pending().await
        }
    }

    async fn call_node(&self, to: NodeId, request: &Request, patience: Duration) -> Outcome {
        let Some(address) = self.map().node(to).map(|node| node.addresses.bus()) else {
            return Outcome::Failed(Declined::NotPrimary);
        };
        match self.parts.bus.peer(address).ask(request, patience).await {
            Ok(response) => Outcome::Response(response),
            Err(error) => Outcome::Failed(Declined::NotTold(error.to_string())),
        }
    }
}
