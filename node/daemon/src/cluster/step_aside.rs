//! The part of the agent that [steps aside](node_cluster::step_aside): at a shutdown, or when the disk fails.

use std::{collections::BTreeMap, mem};

use bus::ticks::ticks;
use clock::Incarnation;
use futures_util::{StreamExt, stream::FuturesUnordered};
use node_cluster::{
    NodeId,
    control::Request,
    sequencer::{Declined, limits::SUCCESSION_MAX},
    step_aside::{Disk, DiskWatch, Leaving, Led, Step},
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::agent::NodeAgent;
use crate::limits::{LEAVE_ASK_MAX, LEAVE_MAX, LEAVE_PAUSE, LEAVE_SCRIPT_MAX, MARK_CHECK_INTERVAL};

impl NodeAgent {
    /// Hands over when the mark of the clock cannot be persisted, and when this node is shutting down. Runs until
    /// `shutdown`.
    pub(crate) async fn step_aside(&self, shutdown: &CancellationToken) {
        let server = &self.parts.server;
        let mut looks = ticks(MARK_CHECK_INTERVAL);
        let mut watch = DiskWatch::default();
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
            let disk = match server.mark.covers(server.clock.now().wall) {
                true => Disk::Works,
                false => server.mark.failure().map_or(Disk::IsLate, |_| Disk::HasFailed),
            };
            if !watch.poll(self.now(), disk) {
                continue;
            }
            let handed_over = shutdown.run_until_cancelled(self.hand_over_to_best_replica()).await;
            let Some(handed_over) = handed_over else { return };
            if let Err(error) = handed_over {
                if watch.handle_failure(self.now()) {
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
        let (mut leaving, mut has_worked, mut has_told) =
            (Leaving::new(self.me(), self.parts.founder.run), true, false);
        loop {
            let (map, led) = (self.map(), self.led());
            let Some(step) = leaving.next(has_worked, &map, &self.followers().lock(), led) else { return };
            has_worked = self.take_step(step).await;
            if step == Step::AskReplicas && has_worked && !mem::replace(&mut has_told, true) {
                tracing::info!(at_most = ?LEAVE_MAX, "waiting until a replica has a full copy");
            }
        }
    }

    /// Takes a step of a shutdown. Returns whether it has worked.
    async fn take_step(&self, step: Step) -> bool {
        match step {
            Step::AskReplicas => return self.has_running_replica().await,
            Step::Quiet => {
                if timeout(LEAVE_SCRIPT_MAX, self.parts.server.until_turns_passed()).await.is_err() {
                    tracing::warn!("a script does not end: this node stops without handing over");
                    return false;
                }
            }
            Step::HandOver(heir) => {
                self.parts.shared.progress.leaves();
                if let Err(error) = self.hand_over(heir).await {
                    tracing::warn!(%error, %heir, "this replica cannot take over before this node ends");
                    return false;
                }
                tracing::info!(%heir, "this primary has handed over to a replica and ends");
            }
            Step::AwaitLease(heir) => self.until_leased(heir).await,
            Step::Pause => sleep(LEAVE_PAUSE).await,
        }
        true
    }

    /// Returns whether any replica answers.
    async fn has_running_replica(&self) -> bool {
        let map = self.map();
        let Some((shard, _)) = map.shard_of(self.me()) else { return false };
        let ask = |address: String| async move {
            self.parts.bus.peer(address).ask(&Request::Time, LEAVE_ASK_MAX).await.is_ok()
        };
        let addresses: Vec<String> = map.replicas(shard).map(|(_, node)| node.addresses.bus()).collect();
        let answers: FuturesUnordered<_> = addresses.into_iter().map(ask).collect();
        answers.any(std::future::ready).await
    }

    /// Returns which node leads. After its part in the control plane has ended, this node knows nothing of leaders, but
    /// the other nodes will have one.
    fn led(&self) -> Led {
        let leadership = self.parts.plane.leadership().borrow().clone();
        match leadership.leader {
            _ if leadership.is_mine => Led::ByMe,
            None if !self.parts.plane.has_ended() => Led::Not,
            _ => Led::ByOther,
        }
    }

    /// Records the lease that this node, as the leader, has granted to another one.
    pub(super) fn note_granted(&self, node: NodeId, lease: Option<Incarnation>) {
        let Some(lease) = lease else { return };
        self.granted.send_if_modified(|granted| granted.insert(node, lease) != Some(lease));
    }

    /// Waits until this node has granted the new primary its first lease.
    async fn until_leased(&self, heir: NodeId) {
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
        let heir = self.followers().lock().heirs().into_iter().next().ok_or(Declined::NotConnected)?;
        self.hand_over(heir).await?;
        tracing::warn!(%heir, "this primary has handed over to a replica");
        Ok(())
    }
}
