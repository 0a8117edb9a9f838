//! Stepping aside: a primary that is shutting down, or that cannot write its state directory, hands over to a replica.
//!
//! # Shutdown
//! Without a hand-over, writes would pause until the other nodes notice that this node is gone. If there is no replica
//! to hand over to, or no leader to decide on it, the node ends without a hand-over. But first it waits for a replica
//! that runs and has no full copy yet, since the keys would be lost otherwise.
//!
//! # Disk failure
//! A node may not issue stamps above the persisted mark of its clock, or it could issue the same stamps again in a
//! later incarnation. So with a full or failed disk this node takes no writes. It still serves reads, and no other node
//! replaces a node that answers. Only this node knows about the failure, so it hands over by itself: at once if the
//! disk reports an error, or after [`MARK_OVERDUE`] if the disk does not respond. Writes wait in the meantime. If no
//! replica can take over, they are refused until the disk works again.
//!
//! A node that cannot write its votes and its log stops taking part in the control plane, and ends. If it is a primary,
//! it hands over first, as in a shutdown. If it was also the leader, the hand-over has to wait until another node
//! leads. That is still sooner than being replaced, which takes a new leader as well, and after that the time of a
//! lease.

use std::{cmp::Reverse, collections::BTreeMap, mem};

use bus::ticks::ticks;
use clock::Incarnation;
use futures_util::{StreamExt, stream::FuturesUnordered};
use meridian_node::limits::MARK_OVERDUE;
use node_cluster::{
    NodeId,
    control::Request,
    sequencer::{Declined, limits::SUCCESSION_MAX},
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::agent::NodeAgent;
use crate::limits::{
    LEAVE_ASK_MAX, LEAVE_ASKS, LEAVE_MAX, LEAVE_PAUSE, LEAVE_SCRIPT_MAX, LEAVE_TRIES, MARK_CHECK_INTERVAL,
    STEP_ASIDE_PAUSE,
};

impl NodeAgent {
    /// Hands over when the mark of the clock cannot be persisted, and when this node is shutting down. Runs until
    /// `shutdown`.
    pub(crate) async fn step_aside(&self, shutdown: &CancellationToken) {
        let server = &self.parts.server;
        let mut looks = ticks(MARK_CHECK_INTERVAL);
        let (mut overdue_since, mut tried_at) = (None, None);
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = server.ending.cancelled() => {
                    server.homes.until_left().await;
                    // A hand-over needs the sequencer, which ends with `shutdown`.
                    _ = shutdown.run_until_cancelled(self.leave()).await;
                    return self.parts.cluster.note_handed_over();
                }
                _ = looks.tick() => {}
            }
            let (now, is_kept) = (self.now(), server.mark.covers(server.clock.now().wall));
            if is_kept {
                (overdue_since, tried_at) = (None, None);
                continue;
            }
            let since = *overdue_since.get_or_insert(now);
            if server.mark.failure().is_none() && now.saturating_sub(since) < MARK_OVERDUE {
                continue;
            }
            if tried_at.is_some_and(|tried| now.saturating_sub(tried) < STEP_ASIDE_PAUSE) {
                continue;
            }
            let handed_over = shutdown.run_until_cancelled(self.hand_over_to_best_replica()).await;
            let Some(handed_over) = handed_over else { return };
            if let Err(error) = handed_over {
                if tried_at.replace(self.now()).is_none() {
                    tracing::warn!(
                        %error,
                        "no replica can take over yet: writes are refused until one can, or the disk works again"
                    );
                }
                server.refuse_uncovered_writes();
            }
        }
    }

    /// Hands over before this node ends, to the first replica that can take over. The caller limits the time.
    async fn leave(&self) {
        let (mut tries, mut has_told) = (0, false);
        while self.is_primary() && tries < LEAVE_TRIES {
            let heirs = self.replicas();
            if heirs.is_empty() && !self.has_running_replica().await {
                return;
            }
            if timeout(LEAVE_SCRIPT_MAX, self.parts.server.until_turns_passed()).await.is_err() {
                return tracing::warn!("a script does not end: this node stops without handing over");
            }
            if heirs.is_empty() && !mem::replace(&mut has_told, true) {
                tracing::info!(at_most = ?LEAVE_MAX, "waiting until a replica has a full copy");
            }
            tries += usize::from(!heirs.is_empty());
            for heir in heirs {
                if !self.has_leader() {
                    return;
                }
                match self.hand_over(heir).await {
                    Ok(()) => return self.settle_succession(heir).await,
                    Err(error) => tracing::warn!(%error, %heir, "this replica cannot take over before this node ends"),
                }
            }
            sleep(LEAVE_PAUSE).await;
        }
    }

    /// Returns whether this process is the primary of its shard, by the map.
    fn is_primary(&self) -> bool {
        let own = (self.me(), self.parts.founder.run);
        self.map().shard_of(self.me()).is_some_and(|(_, shard)| (shard.primary, shard.run) == own)
    }

    /// Returns whether any replica answers. The map does not know that yet of one that has just started or ended.
    async fn has_running_replica(&self) -> bool {
        let map = self.map();
        let Some((shard, _)) = map.shard_of(self.me()) else { return false };
        let ask = |address: String| async move {
            self.parts.bus.peer(address).ask(&Request::Time, LEAVE_ASK_MAX).await.is_ok()
        };
        let addresses: Vec<String> = map.replicas(shard).map(|(_, node)| node.addresses.bus()).collect();
        for _ in (0..LEAVE_ASKS).take_while(|_| !addresses.is_empty()) {
            let mut answers: FuturesUnordered<_> = addresses.clone().into_iter().map(ask).collect();
            while let Some(has_answered) = answers.next().await {
                if has_answered {
                    return true;
                }
            }
            sleep(LEAVE_PAUSE).await;
        }
        false
    }

    /// Returns whether a leader can decide on a hand-over, as far as this node knows. After its part in the control
    /// plane has ended, it knows nothing of leaders, but the other nodes will have one.
    fn has_leader(&self) -> bool {
        if self.parts.plane.has_ended() {
            return true;
        }
        let leadership = self.parts.plane.leadership();
        let leadership = leadership.borrow();
        leadership.is_mine || leadership.leader.is_some()
    }

    /// Records the lease that this node, as the leader, has granted to another one.
    pub(super) fn note_granted(&self, node: NodeId, lease: Option<Incarnation>) {
        let Some(lease) = lease else { return };
        self.granted.send_if_modified(|granted| granted.insert(node, lease) != Some(lease));
    }

    /// Waits until the new primary has its first lease, if this node leads the control plane. The next leader can grant
    /// none before it is elected, and clients would wait for that.
    async fn settle_succession(&self, heir: NodeId) {
        tracing::info!(%heir, "this primary has handed over to a replica and ends");
        if !self.parts.plane.leadership().borrow().is_mine {
            return;
        }
        let map = self.map();
        let lease = map.shard_of(heir).map(|(_, shard)| shard.incarnation);
        let has_lease = |granted: &BTreeMap<_, _>| granted.get(&heir).copied() == lease;
        _ = timeout(SUCCESSION_MAX, self.granted.subscribe().wait_for(has_lease)).await;
        // The answer is still on its way.
        sleep(self.parts.server.config.cluster.report_every).await;
    }

    /// Hands over to the best replica, if this node is a primary.
    async fn hand_over_to_best_replica(&self) -> Result<(), Declined> {
        if self.serving().is_none() {
            return Ok(());
        }
        let heir = self.replicas().into_iter().next().ok_or(Declined::NotConnected)?;
        self.hand_over(heir).await?;
        tracing::warn!(%heir, "this primary has handed over to a replica");
        Ok(())
    }

    /// Returns the connected replicas, the one with the most data first.
    fn replicas(&self) -> Vec<NodeId> {
        let mut replicas = self.followers().all();
        replicas.retain(|(_, follower)| follower.is_online);
        replicas.sort_by_key(|(_, follower)| Reverse(follower.until));
        replicas.into_iter().map(|(replica, _)| replica).collect()
    }
}
