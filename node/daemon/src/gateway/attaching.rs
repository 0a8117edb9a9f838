//! Attaching: announces this gateway to every node of the region at each [`ATTACH_INTERVAL`], and follows the cluster
//! map.
//!
//! Nodes forget a gateway that is silent for a second. So each node is called independently, and a node that does not
//! respond delays no other. The addresses of the nodes are in the cluster map, which a node sends to any gateway with
//! another one. The gateway also calls the seeds of its configuration until it has a map, and when no node in the map
//! has responded for [`SEEDS_AFTER`]: all addresses may have changed while it was disconnected.
//!
//! A region that starts from old or empty disks has an earlier epoch than before. So the gateway takes an older map
//! when no node has had its own for [`OLDER_MAP_AFTER`].

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bus::{Bus, CallError, ticks::ticks};
use config::PeerAddress;
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use node_cluster::{
    ClusterMap, Peer,
    control::{Attach, Request, Response},
    gateways::Attachment,
    limits::GATEWAY_SILENCE_MAX,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::limits::{ATTACH_INTERVAL, ATTACH_PATIENCE, OLDER_MAP_AFTER, SEEDS_AFTER};

/// The task that attaches a gateway to the nodes of its region. See the module documentation.
pub(super) struct Attaching {
    attachment: Attachment,
    /// The other regions in the configuration file.
    peers: watch::Receiver<Vec<Peer>>,
    seeds: Vec<Arc<str>>,
    bus: Bus,
    maps: watch::Sender<Arc<ClusterMap>>,
    nodes: Arc<Mutex<Nodes>>,
}

/// The nodes that are called, by address.
type Nodes = BTreeMap<Arc<str>, Called>;

/// The state of the calls to a node.
#[derive(Clone, Debug, Default)]
pub(super) struct Called {
    /// Whether a call is waiting for its answer.
    waits: bool,
    /// When the node last accepted this gateway.
    attached: Option<Instant>,
    /// When the node last had this gateway's map.
    agreed: Option<Instant>,
    /// Why the last call failed, if it did.
    pub(super) error: Option<String>,
}

impl Called {
    /// Returns whether the node presumably knows this gateway.
    pub(super) fn is_attached(&self) -> bool {
        self.is_attached_within(GATEWAY_SILENCE_MAX)
    }

    fn is_attached_within(&self, time: Duration) -> bool {
        self.attached.is_some_and(|at| at.elapsed() < time)
    }
}

/// The state of attaching that other tasks can read.
#[derive(Clone)]
pub(super) struct View {
    /// The latest cluster map that this gateway knows.
    pub(super) maps: watch::Receiver<Arc<ClusterMap>>,
    nodes: Arc<Mutex<Nodes>>,
}

impl View {
    /// Returns the nodes that are called, with the state of the calls.
    pub(super) fn nodes(&self) -> Vec<(Arc<str>, Called)> {
        lock(&self.nodes).iter().map(|(address, called)| (address.clone(), called.clone())).collect()
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").finish_non_exhaustive()
    }
}

type Answered = (Arc<str>, Result<Response, CallError>);

impl Attaching {
    /// Creates the task for a gateway with these seeds, and the view of its state.
    pub(super) fn new(
        attachment: Attachment,
        peers: watch::Receiver<Vec<Peer>>,
        seeds: &[PeerAddress],
        bus: Bus,
    ) -> (Self, View) {
        let (maps, watched) = watch::channel(Arc::new(ClusterMap::new()));
        let nodes = Arc::<Mutex<Nodes>>::default();
        let seeds = seeds.iter().map(|seed| seed.to_string().into()).collect();
        let view = View { maps: watched, nodes: nodes.clone() };
        (Self { attachment, peers, seeds, bus, maps, nodes }, view)
    }

    /// Attaches until `shutdown` is cancelled, then announces that this gateway leaves.
    pub(super) async fn run(self, shutdown: CancellationToken) {
        let mut due = ticks(ATTACH_INTERVAL);
        let mut calls = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => break,
                _ = due.tick() => {
                    for address in self.to_call() {
                        calls.push(self.call(address, false));
                    }
                }
                Some((address, outcome)) = calls.next() => self.take(&address, outcome),
            }
        }
        drop(calls);
        // A node that does not receive this considers the gateway lost.
        let told = self.nodes_attached().into_iter().map(|address| self.call(address, true));
        _ = timeout(ATTACH_PATIENCE, join_all(told)).await;
    }

    /// Returns the nodes that know this gateway.
    fn nodes_attached(&self) -> Vec<Arc<str>> {
        let nodes = lock(&self.nodes);
        nodes.iter().filter(|(_, called)| called.is_attached()).map(|(address, _)| address.clone()).collect()
    }

    /// Returns the nodes to call now: all except those whose last call is still waiting.
    fn to_call(&self) -> Vec<Arc<str>> {
        let map = self.maps.borrow();
        let mut addresses: Vec<Arc<str>> = map.nodes().map(|(_, node)| node.addresses.bus().into()).collect();
        let mut nodes = lock(&self.nodes);
        let answers = |address| nodes.get(address).is_some_and(|called| called.is_attached_within(SEEDS_AFTER));
        if !addresses.iter().any(answers) {
            addresses.extend(self.seeds.iter().cloned());
        }
        nodes.retain(|address, _| addresses.contains(address));
        addresses.retain(|address| {
            let called = nodes.entry(address.clone()).or_default();
            !std::mem::replace(&mut called.waits, true)
        });
        addresses
    }

    async fn call(&self, address: Arc<str>, leaves: bool) -> Answered {
        let map = self.maps.borrow().clone();
        let peers = map.regions().over(&self.peers.borrow()).iter().map(|peer| peer.id).collect();
        let attach = Attach { gateway: Attachment { peers, leaves, ..self.attachment.clone() }, epoch: map.epoch() };
        let peer = self.bus.peer(address.clone());
        let outcome = peer.ask(&Request::Attach(attach), ATTACH_PATIENCE).await;
        (address, outcome)
    }

    fn take(&self, address: &Arc<str>, outcome: Result<Response, CallError>) {
        let outcome = match outcome {
            Ok(Response::Attached(map)) => Ok(map.is_none_or(|map| self.follow(*map))),
            Ok(Response::Failed(reason)) => Err((true, reason)),
            Ok(other) => {
                Err((true, format!("it does not support gateways: {}", crate::logging::words::refusal(&other))))
            }
            Err(error) => Err((false, error.to_string())),
        };
        let mut nodes = lock(&self.nodes);
        // The node may have left the map in the meantime.
        let Some(called) = nodes.get_mut(address) else { return };
        called.waits = false;
        match outcome {
            Ok(agrees) => {
                if agrees {
                    called.agreed = Some(Instant::now());
                }
                if !called.is_attached() {
                    tracing::info!(%address, "attached to a node");
                }
                (called.attached, called.error) = (Some(Instant::now()), None);
            }
            Err((is_refusal, reason)) => {
                // Logged once: a refusal that a person has to fix lasts for a while.
                if called.error.as_ref() != Some(&reason) && is_refusal {
                    tracing::warn!(%address, reason, "a node refuses this gateway");
                }
                called.error = Some(reason);
            }
        }
    }

    /// Stores a received map of this region if it is newer, or if no node has the present one. Returns whether the
    /// gateway has that map afterwards.
    fn follow(&self, map: ClusterMap) -> bool {
        if map.region() != Some(self.attachment.region) {
            tracing::warn!(
                region = map.region().map(tracing::field::display),
                "a node has the cluster map of another region"
            );
            return false;
        }
        let agrees = |called: &Called| called.agreed.is_some_and(|at| at.elapsed() < OLDER_MAP_AFTER);
        let (is_confirmed, epoch) = (lock(&self.nodes).values().any(agrees), map.epoch());
        self.maps.send_if_modified(|current| {
            let is_taken = epoch > current.epoch() || epoch < current.epoch() && !is_confirmed;
            if is_taken {
                tracing::debug!(%epoch, nodes = map.nodes().len(), "the cluster map has changed");
                *current = Arc::new(map);
            }
            is_taken
        });
        self.maps.borrow().epoch() == epoch
    }
}

fn lock(nodes: &Mutex<Nodes>) -> MutexGuard<'_, Nodes> {
    nodes.lock().unwrap_or_else(PoisonError::into_inner)
}
