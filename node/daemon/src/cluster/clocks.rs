//! The I/O around [`node_cluster::Clocks`]: asks the other nodes for their time, and stops writes on this node
//! while its clock disagrees with most of them. Also detects that this machine has slept, so that no lease lasts longer
//! than it should.

use bus::ticks::ticks;
use clock::Exchange;
use meridian_node::limits::TURN_PAUSE;
use node_cluster::{
    Clocks, Lease, NodeId,
    control::{Request, Response},
};
use node_protocol::slot::SlotSet;
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::agent::NodeAgent;
use crate::limits::{CLOCK_ASK_INTERVAL, CLOCK_ASK_MAX, RENEWAL_MAX, SLEEP_CHECK_INTERVAL};

impl NodeAgent {
    /// Compares this node's clock with the other nodes, and its monotonic clock with its wall clock, until `shutdown`.
    pub(crate) async fn compare_clocks(&self, shutdown: &CancellationToken) {
        tokio::join!(self.compare_with_others(shutdown), self.notice_sleep(shutdown));
    }

    /// Detects that the machine has slept, so that this node's lease does not outlast what the other nodes count.
    async fn notice_sleep(&self, shutdown: &CancellationToken) {
        let (cluster, mut jumps) = (&self.parts.cluster, self.parts.cluster.watch_jumps());
        let length = self.parts.server.config.cluster.lease;
        let mut looks = ticks(SLEEP_CHECK_INTERVAL);
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                _ = looks.tick() => {
                    let slept = self.parts.server.clock.keep_up();
                    if !slept.is_zero() {
                        tracing::warn!(?slept, "this machine has slept, or its clock has stopped for a while");
                    }
                }
                Ok(()) = jumps.changed() => {
                    let jump = *jumps.borrow_and_update();
                    if Lease::is_doubtful(length, jump) && cluster.has_lease(self.now()) {
                        tracing::warn!(?jump, "this node may have missed some time, so it renews its lease");
                        self.renew_lease().await;
                    }
                }
            }
        }
    }

    /// Gives up the lease and asks for a new one. Clients wait in the meantime.
    async fn renew_lease(&self) {
        let hold = self.sequencer(|sequencer, node| {
            sequencer.renew_lease(node.now);
            sequencer.hold(SlotSet::all())
        });
        let renewed = async {
            while !self.parts.cluster.has_lease(self.now()) {
                sleep(TURN_PAUSE).await;
            }
        };
        // After this time clients get an answer in any case.
        _ = timeout(RENEWAL_MAX, renewed).await;
        self.sequencer(|sequencer, _| sequencer.release(hold));
    }

    async fn compare_with_others(&self, shutdown: &CancellationToken) {
        let mut clocks = Clocks::default();
        // Not together with other timers: queues would blur the measurement.
        let mut due = interval(CLOCK_ASK_INTERVAL);
        due.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                _ = due.tick() => {}
            }
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.ask_all(&mut clocks) => {}
            }
            self.judge(&clocks);
        }
    }

    /// Asks all partners at once.
    async fn ask_all(&self, clocks: &mut Clocks) {
        let map = self.map();
        clocks.keep(&map);
        let mut asking = JoinSet::new();
        for (id, node) in Clocks::partners(&map, self.me()) {
            let (peer, clock) = (self.parts.bus.peer(node.addresses.bus()), self.parts.server.clock.clone());
            asking.spawn(async move {
                let asked = clock.now().wall;
                let answer = peer.ask(&Request::Time, CLOCK_ASK_MAX).await;
                let now = clock.now();
                let Ok(Response::Time { received, answered }) = answer else { return None };
                Some((id, Exchange { asked, received, answered, returned: now.wall }, now.monotonic))
            });
        }
        while let Some(answered) = asking.join_next().await {
            let Ok(Some((node, exchange, at))) = answered else { continue };
            if let Err(error) = clocks.handle_exchange(node, exchange, at) {
                tracing::debug!(%error, %node, "cannot use an exchange of times");
            }
        }
    }

    fn judge(&self, clocks: &Clocks) {
        let (cluster, now) = (&self.parts.cluster, self.now());
        let max_drift = self.parts.server.config.clock.max_drift;
        let is_outvoted = clocks.is_outvoted(now, max_drift);
        let offsets: Vec<(NodeId, f64)> =
            clocks.estimates(now).map(|(node, estimate)| (node, estimate.offset.seconds())).collect();
        match (cluster.is_outvoted(), is_outvoted) {
            (false, true) => tracing::warn!(
                ?max_drift,
                offsets = ?offsets.iter().map(|(node, seconds)| format!("{node}: {seconds:.3}s")).collect::<Vec<_>>(),
                "this clock disagrees with most of the region: this node takes no writes"
            ),
            (true, false) => tracing::info!("this clock agrees with the region again: this node takes writes"),
            _ => {}
        }
        cluster.set_clocks(is_outvoted, offsets);
    }
}

// A measurement has to count until after the next one.
const _: () = assert!(
    node_cluster::limits::CLOCK_OFFSET_FRESH.as_millis()
        > 2 * (CLOCK_ASK_INTERVAL.as_millis() + CLOCK_ASK_MAX.as_millis())
);
