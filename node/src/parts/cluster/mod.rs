//! What a node knows of its region's cluster, and the data that it exchanges with it.
//!
//! ```text
//! replication   feeds between primaries and replicas
//! gateways      the gateways of the region, and connections through them to other regions
//! ```
//! Commands read the state from [`Cluster`], mostly without a lock. The tasks that change it are in `meridian-daemon`.
//! A lone node is a [cluster of one](Cluster::of_one).

pub mod gateways;
mod observed;
pub mod replication;
#[cfg(test)]
pub(crate) mod testing;

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{
                Relaxed, {self},
            },
        },
    },
    time::Duration,
};

use arc_swap::{ArcSwap, Guard};
use bus::{Bus, Peer};
use bytes::Bytes;
use clock::{RegionId, Time};
use metrics::counter;
use node_cluster::{
    Addresses, ClusterMap, FoundShard, Founder, Health, Id, MapCommand, Node, NodeId, Place, Role, Routing, Run,
    Sequencer, SequencerOptions, ShardId, Unused,
};
use node_protocol::slot::SlotSet;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::{gateways::Gateways, observed::Observed, replication::Shared};
use crate::limits::{COPY_WAIT_MAX, WAIT_CHECK_INTERVAL};

/// What the threads of a node share about its cluster.
#[derive(Debug)]
pub struct Cluster {
    /// This node.
    pub me: NodeId,
    /// Whether a Raft group holds the map: `cluster-enabled` in the terms of Redis. If not, the map is constant, and
    /// clients are never told of slots.
    pub is_enabled: bool,
    /// The latest cluster map that this node routes clients by.
    map: ArcSwap<ClusterMap>,
    /// Where to route requests.
    routing: ArcSwap<Routing>,
    /// Decides about the map, the routing and the lease. They change only under its lock, see [`change`](Self::change).
    sequencer: Arc<Mutex<Sequencer>>,
    /// Notified of each new routing.
    rerouted: Notify,
    /// When this node's lease for writes ends, in nanoseconds of its monotonic time.
    lease_until: AtomicU64,
    /// Whether at least `min-replicas-to-write` replicas follow this primary.
    enough_replicas: AtomicBool,
    /// Whether this node's clock disagrees with most of the region.
    outvoted: AtomicBool,
    /// Offsets of the other nodes' clocks from this node's clock, in seconds.
    clock_offsets: Mutex<Vec<(NodeId, f64)>>,
    observations: observed::Observations,
    voters: ArcSwap<BTreeSet<NodeId>>,
    /// Whether this node cannot join a cluster without an operator.
    awaits_operator: AtomicBool,
    /// The running parts, set once they have started.
    running: OnceLock<Running>,
    /// Numbers of messages sent to and received from other nodes, for CLUSTER INFO.
    messages: [AtomicU64; 2],
    /// How far the system's wall clock jumped ahead the last time.
    jumped: watch::Sender<Duration>,
    /// Cancelled when this node, which is shutting down, has handed over everything it can.
    left: CancellationToken,
}

/// The running parts that commands need.
#[derive(Debug)]
struct Running {
    replication: Arc<Shared>,
    gateways: Arc<Gateways>,
    /// Wakes the task that asks the primary to hand over.
    failover: Arc<Notify>,
}

/// How a client asks a replica to replace its primary (`CLUSTER FAILOVER`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailoverKind {
    /// The primary hands over, without loss.
    HandOver,
    /// Without asking the primary.
    Force,
    /// Without asking the primary or any other node.
    TakeOver,
}

/// Why a failover does not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FailoverRefused {
    /// The node's cluster tasks have not started yet.
    #[error("ERR this node is still starting")]
    Starting,
    /// Only a majority can promote a replica without its primary.
    #[error(
        "ERR the control plane promotes a replica by itself when a majority finds that the primary has failed; \
         CLUSTER FAILOVER without options hands over while the primary runs"
    )]
    NotByForce,
}

impl Cluster {
    /// A node that is in no cluster yet.
    pub fn new(me: NodeId, run: Run, options: SequencerOptions) -> Self {
        let sequencer = Sequencer::new(me, run, options);
        Self {
            me,
            is_enabled: true,
            routing: ArcSwap::new(sequencer.routing().clone()),
            map: ArcSwap::new(sequencer.map().clone()),
            sequencer: Arc::new(Mutex::new(sequencer)),
            rerouted: Notify::new(),
            lease_until: AtomicU64::new(0),
            enough_replicas: AtomicBool::new(true),
            outvoted: AtomicBool::new(false),
            clock_offsets: Mutex::default(),
            observations: observed::Observations::default(),
            voters: ArcSwap::default(),
            awaits_operator: AtomicBool::new(false),
            running: OnceLock::new(),
            messages: Default::default(),
            jumped: watch::Sender::new(Duration::ZERO),
            left: CancellationToken::new(),
        }
    }

    /// Creates the cluster of a lone node. It is the primary of all slots, with a lease that never ends.
    pub fn of_one(region: RegionId, options: SequencerOptions) -> Self {
        let label = Id::from_bytes(rand::random());
        let (me, run, mut map) = (NodeId(label), Run(1), ClusterMap::new());
        let nodes = vec![Founder { id: me, run, addresses: Addresses::default() }];
        let shards = vec![FoundShard { label, nodes, slots: SlotSet::all(), weight: 100 }];
        map.apply(&MapCommand::Found { region, shards, at: Time::ZERO }).expect("one shard has all slots");
        Self {
            is_enabled: false,
            routing: ArcSwap::from_pointee(Routing::new(&map, me)),
            map: ArcSwap::from_pointee(map),
            lease_until: AtomicU64::new(u64::MAX),
            ..Self::new(me, run, options)
        }
    }

    /// Returns whether this node is a replica.
    pub(crate) fn is_replica(&self) -> bool {
        self.routing.load().role() == Some(Role::Replica)
    }

    /// The latest cluster map that this node routes clients by.
    pub fn map(&self) -> Arc<ClusterMap> {
        self.map.load_full()
    }

    /// Where to route single requests. A cheap read; do not keep the guard for longer than one turn.
    #[inline]
    pub(crate) fn routing(&self) -> Guard<Arc<Routing>> {
        self.routing.load()
    }

    /// Calls the sequencer. Then lets all threads know the new map, routing and lease, if they have changed.
    ///
    /// Client turns that are under way still use the previous ones; the server waits for them.
    pub fn change<T>(&self, call: impl FnOnce(&mut Sequencer) -> T) -> T {
        let mut sequencer = self.sequencer.lock().unwrap_or_else(PoisonError::into_inner);
        let lease = sequencer.lease_until();
        let result = call(&mut sequencer);
        if sequencer.lease_until() != lease {
            self.set_lease(sequencer.lease_until());
        }
        if !Arc::ptr_eq(sequencer.map(), &self.map.load()) {
            self.observations.keep(sequencer.map());
            self.map.store(sequencer.map().clone());
        }
        if !Arc::ptr_eq(sequencer.routing(), &self.routing.load()) {
            self.routing.store(sequencer.routing().clone());
            self.rerouted.notify_waiters();
        }
        result
    }

    /// The sequencer, to share with replication.
    pub fn share_sequencer(&self) -> Arc<Mutex<Sequencer>> {
        self.sequencer.clone()
    }

    /// Waits until the routing changes, but for at most [`WAIT_CHECK_INTERVAL`]. Returns at once if no request has to
    /// wait for any slot.
    pub(crate) async fn until_rerouted(&self) {
        // Created before the check, so that no notification in between is missed.
        let rerouted = self.rerouted.notified();
        if self.routing.load().waits() {
            let _ = timeout(WAIT_CHECK_INTERVAL, rerouted).await;
        }
    }

    /// Returns whether this node may take writes at `now`, in monotonic time.
    #[inline]
    pub fn has_lease(&self, now: Duration) -> bool {
        (now.as_nanos() as u64) < self.lease_until.load(Relaxed)
    }

    /// Returns how long after `now`, in monotonic time, this node may still take writes.
    pub(crate) fn lease_left(&self, now: Duration) -> Duration {
        Duration::from_nanos(self.lease_until.load(Relaxed)).saturating_sub(now)
    }

    /// Sets when the lease for writes ends, in monotonic time.
    pub(crate) fn set_lease(&self, until: Duration) {
        // Ordered before what `Server::until_turns_passed` reads: a sequencer that gives up the lease waits for that
        // next.
        self.lease_until.store(until.as_nanos() as u64, Ordering::SeqCst);
    }

    /// Returns whether at least `min-replicas-to-write` replicas follow this primary.
    #[inline]
    pub(crate) fn has_enough_replicas(&self) -> bool {
        self.enough_replicas.load(Relaxed)
    }

    /// Sets whether at least `min-replicas-to-write` replicas follow this primary.
    pub fn set_enough_replicas(&self, enough: bool) {
        self.enough_replicas.store(enough, Relaxed);
    }

    /// Checks whether this node can do its job at `now`, in monotonic time.
    ///
    /// # Errors
    /// The reason why it cannot, for operators.
    pub(crate) fn readiness(&self, now: Duration) -> Result<(), &'static str> {
        let map = self.map();
        if !map.is_founded() {
            return Err(
                "this node belongs to no cluster: `meridian cluster create` makes one, `meridian cluster add-node` \
                 adds it to one",
            );
        }
        match map.role(self.me) {
            None => Err("this node is not a member of the cluster: `meridian cluster add-node` adds it"),
            Some(_) if self.is_loaded() => Err("this node has loaded a snapshot, and waits for what that lacks"),
            Some(Role::Primary) if self.is_outvoted() => {
                Err("this node's clock disagrees with most of its region, so it takes no writes")
            }
            Some(Role::Primary) if !self.has_lease(now) => {
                Err("this primary does not hear from a majority of its cluster, so it serves no clients")
            }
            Some(Role::Primary) if !self.has_enough_replicas() => {
                Err("fewer replicas follow this primary than min_replicas_to_write asks for, so it takes no writes")
            }
            Some(Role::Replica) if !self.has_copy() || self.stays_behind(now) => {
                Err("this replica does not have its primary's data yet")
            }
            Some(_) => Ok(()),
        }
    }

    /// Returns whether this node's clock disagrees with most of the region. Such a node takes no writes.
    #[inline]
    pub fn is_outvoted(&self) -> bool {
        self.outvoted.load(Relaxed)
    }

    /// Returns the known offsets of the other nodes' clocks from this node's clock, in seconds.
    pub(crate) fn clock_offsets(&self) -> Vec<(NodeId, f64)> {
        self.clock_offsets.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stores the result of a clock comparison.
    pub fn set_clocks(&self, is_outvoted: bool, offsets: Vec<(NodeId, f64)>) {
        *self.clock_offsets.lock().unwrap_or_else(PoisonError::into_inner) = offsets;
        self.outvoted.store(is_outvoted, Relaxed);
    }

    /// Returns what this node has observed of another node, or of itself.
    pub(crate) fn observed(&self, node: NodeId) -> Observed {
        self.observations.of(node)
    }

    /// Updates what this node has observed of another node, or of itself.
    pub fn observe(&self, node: NodeId, change: impl FnOnce(&mut Observed)) {
        self.observations.note(node, change);
    }

    /// Stores which replicas are still loading their data, as reported by the leader.
    pub fn set_loading(&self, loading: &[NodeId]) {
        self.observations.set_loading(loading);
    }

    /// Returns whether a replica is still loading its data. For this node itself the answer is always current.
    pub(crate) fn is_loading(&self, node: NodeId) -> bool {
        if node == self.me { self.lacks_data() } else { self.observed(node).loading }
    }

    /// Returns whether this node is a replica that is still loading its data, or has a snapshot that has not caught up.
    #[inline]
    pub fn lacks_data(&self) -> bool {
        !self.has_copy() && (self.is_replica() || self.is_loaded())
    }

    /// Returns whether this node is a replica that has a copy from a former primary, and none from the present one.
    #[inline]
    pub(crate) fn is_behind(&self) -> bool {
        self.running.get().is_some_and(|running| running.replication.progress.is_behind()) && self.is_replica()
    }

    /// Returns whether that has lasted for longer than reads wait, at `now` in monotonic time.
    pub(crate) fn stays_behind(&self, now: Duration) -> bool {
        let is_late = |running: &Running| now >= running.replication.progress.idle_at() + COPY_WAIT_MAX;
        self.is_behind() && self.running.get().is_some_and(is_late)
    }

    /// Returns whether the store has keys from a snapshot that must not be served yet.
    pub(crate) fn is_loaded(&self) -> bool {
        self.running.get().is_some_and(|running| running.replication.progress.is_loaded())
    }

    /// Returns the place of a snapshot that begins `now`, if this node can write one.
    pub(crate) fn place(&self, now: Time) -> Option<Place> {
        let replication = &self.running.get()?.replication;
        let sequencer = self.sequencer.lock().unwrap_or_else(PoisonError::into_inner);
        sequencer.place(&replication.progress.lock(), now)
    }

    /// Returns whether the snapshot of this start does not fit the history of its shard.
    pub fn has_dropped_snapshot(&self) -> bool {
        self.running.get().is_some_and(|running| running.replication.progress.lock().has_dropped_snapshot())
    }

    /// Returns the note that this node leaves at its stop instead of a snapshot, if any.
    pub fn unused(&self) -> Option<Unused> {
        let replication = &self.running.get()?.replication;
        self.sequencer.lock().unwrap_or_else(PoisonError::into_inner).unused(&replication.progress.lock())
    }

    /// Returns whether the store has had a full copy of its shard, if this node replicates at all.
    #[inline]
    pub(crate) fn has_copy(&self) -> bool {
        self.running.get().is_none_or(|running| running.replication.progress.holds())
    }

    /// Adds to the numbers of messages sent to and received from other nodes.
    pub fn count_messages(&self, sent: u64, received: u64) {
        let [all_sent, all_received] = &self.messages;
        all_sent.fetch_add(sent, Relaxed);
        all_received.fetch_add(received, Relaxed);
    }

    /// Returns how many messages this node has sent to other nodes.
    pub(crate) fn messages_sent(&self) -> u64 {
        self.messages[0].load(Relaxed)
    }

    /// Returns how many messages this node has received from other nodes.
    pub(crate) fn messages_received(&self) -> u64 {
        self.messages[1].load(Relaxed)
    }

    /// Records that this node cannot join a cluster without an operator.
    pub fn note_awaits_operator(&self) {
        self.awaits_operator.store(true, Relaxed);
    }

    /// Returns whether this node is in no cluster, and stays so until an operator adds it. A node that has not read its
    /// map yet may be in one.
    pub fn awaits_operator(&self) -> bool {
        self.awaits_operator.load(Relaxed) && self.map().node(self.me).is_none()
    }

    /// Records that the system's wall clock jumped ahead.
    pub fn note_jump(&self, by: Duration) {
        self.jumped.send_replace(by);
    }

    /// Subscribes to jumps of the system's wall clock.
    pub fn watch_jumps(&self) -> watch::Receiver<Duration> {
        self.jumped.subscribe()
    }

    /// Records that this node, which is shutting down, has handed over everything it can.
    pub fn note_handed_over(&self) {
        self.left.cancel();
    }

    /// Waits until this node, which is shutting down, has handed over everything it can.
    pub async fn until_handed_over(&self) {
        if self.running.get().is_some() {
            self.left.cancelled().await;
        }
    }

    /// Sends each other node the published message that `frame` returns for it, if any. Never waits. A message for a
    /// node that has failed counts as dropped.
    pub(crate) fn broadcast(&self, frame: impl Fn(NodeId, &Node) -> Option<Bytes>) {
        self.for_each_other(|id, node, bus| match frame(id, node) {
            Some(frame) if node.health == Health::Up => bus.peer(node.addresses.bus()).publish(frame),
            Some(_) => counter!(bus::names::MESSAGES_DROPPED_TOTAL).increment(1),
            None => {}
        });
    }

    /// Tells the other nodes that are up what the clients of this one listen to. Never waits.
    pub(crate) fn announce(&self, frame: &Bytes) {
        self.for_each_other(|_, node, bus| {
            if node.health == Health::Up {
                bus.peer(node.addresses.bus()).announce(frame.clone());
            }
        });
    }

    fn for_each_other(&self, act: impl Fn(NodeId, &Node, &Bus)) {
        let Some(running) = self.running.get().filter(|_| self.is_enabled) else { return };
        let map = self.map.load();
        map.nodes().filter(|(id, _)| *id != self.me).for_each(|(id, node)| act(id, node, &running.replication.bus));
    }

    /// Returns the other node that takes the messages of this one to other regions, unless it does so itself.
    pub(crate) fn carrier(&self) -> Option<NodeId> {
        self.is_enabled.then(|| self.map.load().carrier(self.me)).flatten().filter(|carrier| *carrier != self.me)
    }

    /// Returns the shard of this node.
    pub(crate) fn shard(&self) -> Option<ShardId> {
        self.map.load().node(self.me).map(|node| node.shard)
    }

    /// Stores the running parts. Only the first call has an effect.
    pub fn attach(&self, replication: Arc<Shared>, gateways: Arc<Gateways>, failover: Arc<Notify>) {
        let _ = self.running.set(Running { replication, gateways, failover });
    }

    /// Returns the state of replication, once it runs.
    pub(crate) fn replication(&self) -> Option<Arc<Shared>> {
        self.running.get().map(|running| running.replication.clone())
    }

    /// Returns the gateways of the region, once they can attach.
    pub(crate) fn gateways(&self) -> Option<Arc<Gateways>> {
        self.running.get().map(|running| running.gateways.clone())
    }

    /// Returns the bus of the node with this client address.
    pub(crate) fn peer_at(&self, address: &str) -> Option<Peer> {
        let map = self.map();
        // A node that was replaced may have had the same address.
        let there = map.nodes().filter(|(_, node)| node.addresses.redis() == address);
        let (_, node) = there.max_by_key(|(_, node)| node.health == Health::Up)?;
        Some(self.running.get()?.replication.bus.peer(node.addresses.bus()))
    }

    /// Stores the voters while this node leads; none otherwise.
    pub fn set_voters(&self, voters: BTreeSet<NodeId>) {
        self.voters.store(Arc::new(voters));
    }

    /// Returns the voters, if this node leads.
    pub(crate) fn voters(&self) -> Arc<BTreeSet<NodeId>> {
        self.voters.load_full()
    }

    /// Asks the primary of this replica's shard to hand over to this replica.
    ///
    /// # Errors
    /// [`FailoverRefused`] if the failover does not start.
    pub(crate) fn request_failover(&self, kind: FailoverKind) -> Result<(), FailoverRefused> {
        let running = self.running.get().ok_or(FailoverRefused::Starting)?;
        if kind != FailoverKind::HandOver {
            return Err(FailoverRefused::NotByForce);
        }
        tracing::info!("a client asks this replica to replace its primary");
        running.failover.notify_one();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
