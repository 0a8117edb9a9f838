//! Tracks which node leads, as far as this node knows.

use std::sync::Arc;

use node_cluster::NodeId;
use openraft::{ServerState, alias::WatchReceiverOf, async_runtime::WatchReceiver, metrics::RaftServerMetrics};
use tokio::sync::watch;

use super::{network::Addresses, store::Promises, types::Types};

/// The leader, as this node knows it. This may be outdated for as long as an election takes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The number of the term. A greater term is a later one.
    pub term: u64,
    /// The leader, if there is one.
    pub leader: Option<Leader>,
    /// Whether this node is the leader.
    pub is_mine: bool,
}

/// The node that leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The id of the node.
    pub id: NodeId,
    /// The address of its bus.
    pub bus: String,
}

impl Leadership {
    fn of(me: NodeId, metrics: &RaftServerMetrics<Types>, addresses: &Addresses) -> Self {
        let members = metrics.membership_config.membership();
        let member = metrics.current_leader.and_then(|leader| members.get_node(&leader));
        let leader = member.map(|member| Leader { id: member.id, bus: addresses.of(member) });
        let is_mine = metrics.state == ServerState::Leader && leader.as_ref().is_some_and(|leader| leader.id == me);
        Self { term: metrics.vote.leader_id().term, leader, is_mine }
    }
}

/// Publishes which node leads, until openraft's core has ended; then no node does. This node publishes that it leads
/// only after its vote for itself is on the disk, because the only voter of a group is elected before that.
pub(super) async fn follow(
    me: NodeId,
    mut metrics: WatchReceiverOf<Types, RaftServerMetrics<Types>>,
    addresses: Arc<Addresses>,
    promises: Promises,
    publish: watch::Sender<Leadership>,
) {
    let mut map = addresses.map();
    loop {
        map.mark_unchanged();
        addresses.forget_mapped();
        let mut now = Leadership::of(me, &metrics.borrow_and_update(), &addresses);
        if now.is_mine {
            // If the disk has failed, openraft ends, and the code below notices that.
            _ = promises.until_voted().await;
            now = Leadership::of(me, &metrics.borrow_and_update(), &addresses);
        }
        set(&publish, now);
        let is_over = tokio::select! {
            changed = metrics.changed() => changed.is_err(),
            // The leader may have moved.
            Ok(()) = map.changed() => false,
            () = addresses.heard_news() => false,
        };
        if is_over {
            let term = publish.borrow().term;
            set(&publish, Leadership { term, ..Leadership::default() });
            return;
        }
    }
}

fn set(publish: &watch::Sender<Leadership>, now: Leadership) {
    publish.send_if_modified(|before| {
        if before.leader != now.leader {
            match &now.leader {
                Some(Leader { id, bus }) => tracing::info!(leader = %id, %bus, term = now.term, "region has a leader"),
                None => tracing::info!(term = now.term, "region has no leader"),
            }
        }
        std::mem::replace(before, now.clone()) != now
    });
}
