//! The I/O around [`node_cluster::gossip`]: sends and receives packets over the bus, and publishes which nodes
//! this node suspects, for the agent's reports.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bus::{Bus, ticks};
use clock::OsClock;
use geo_link::alarm::Alarm;
use meridian_node::parts::cluster::Cluster;
use node_cluster::{
    ClusterMap, NodeId, Run,
    gossip::{Gossip, Liveness},
};
use tokio::sync::{mpsc, watch};
use tokio_util::{bytes::Bytes, sync::CancellationToken};

use crate::limits::GOSSIP_IDLE;

/// The nodes that this node suspects.
#[derive(Debug, Default)]
pub(crate) struct Suspects(Mutex<Vec<(NodeId, Run)>>);

impl Suspects {
    /// Returns the nodes that this node suspects at present.
    pub(crate) fn now(&self) -> Vec<(NodeId, Run)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, suspects: Vec<(NodeId, Run)>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = suspects;
    }
}

/// The task that runs gossip.
pub(crate) struct Gossiping {
    pub(crate) gossip: Gossip,
    pub(crate) bus: Bus,
    pub(crate) clock: Arc<OsClock>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) suspects: Arc<Suspects>,
    pub(crate) maps: watch::Receiver<Arc<ClusterMap>>,
    /// Received packets. The sender drops packets that do not fit: gossip repeats itself.
    pub(crate) packets: mpsc::Receiver<Bytes>,
}

impl Gossiping {
    /// Runs gossip until `shutdown`, then announces that this node leaves.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        let map = self.maps.borrow_and_update().clone();
        self.gossip.set_members(self.now(), &map);
        let mut alarm = Alarm::default();
        loop {
            self.transmit();
            self.publish();
            let now = self.now();
            let due = self.gossip.poll_timeout().unwrap_or(now + GOSSIP_IDLE);
            tokio::select! {
                () = shutdown.cancelled() => break,
                Some(packet) = self.packets.recv() => self.take(&packet),
                changed = self.maps.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let map = self.maps.borrow_and_update().clone();
                    self.gossip.set_members(self.now(), &map);
                }
                () = alarm.until(due, now) => {
                    let (wall, now) = (ticks::wall(), self.now());
                    self.gossip.set_wall_lead(wall.saturating_sub(now));
                    self.gossip.handle_timeout(now);
                }
            }
        }
        self.gossip.leave(self.now());
        self.transmit();
    }

    fn now(&self) -> Duration {
        self.clock.now().monotonic
    }

    fn take(&mut self, packet: &[u8]) {
        self.cluster.count_messages(0, 1);
        let now = self.now();
        if let Err(error) = self.gossip.handle_message(now, packet) {
            tracing::debug!(%error, "cannot use a gossip packet");
        }
    }

    fn transmit(&mut self) {
        while let Some(transmit) = self.gossip.poll_transmit() {
            self.cluster.count_messages(1, 0);
            self.bus.peer(transmit.bus).post(transmit.packet);
        }
    }

    fn publish(&self) {
        let suspects = self.gossip.suspects();
        for (node, _, liveness) in self.gossip.members() {
            let suspected = suspects.iter().any(|(suspect, _)| *suspect == node);
            self.cluster.observe(node, |observed| {
                observed.suspected = suspected;
                observed.connected = liveness != Liveness::Down;
            });
        }
        self.suspects.set(suspects);
    }
}
