//! The other regions that this node knows: those of its configuration file, changed by the orders of operators.
//!
//! A client that adds or removes a region gets its reply once the change is under way, as with CLUSTER FAILOVER. A
//! cluster must agree on the change; a region of one node persists it in the state directory first. Then links begin or
//! end, and `REGION STATUS` shows it.

use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use clock::RegionId;
use node_cluster::{LinkOrders, Peer, RegionChange, Regions, homes::HomeChange};
use tokio::sync::mpsc;

use crate::limits::REGION_CHANGES_WAITING;

/// The other regions. See the module documentation.
#[derive(Debug)]
pub struct OtherRegions {
    /// The regions of the file, and the changes that operators made.
    sources: Mutex<(Vec<Peer>, Regions)>,
    peers: ArcSwap<Vec<Peer>>,
    wanted: mpsc::Sender<OperatorRequest>,
    /// The receiving end of `wanted`, until the task that carries out the requests takes it.
    wishes: Mutex<Option<mpsc::Receiver<OperatorRequest>>>,
}

/// A request of an operator to this region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperatorRequest {
    /// Adds, removes or changes another region.
    Change(RegionChange),
    /// Gives new stamps to the records that this node stamped in the future.
    Restamp,
    /// Changes the titles of homes.
    Homes(HomeChange),
}

/// Too many changes are under way to accept another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("other changes are under way, try again")]
pub(crate) struct Busy;

impl OtherRegions {
    /// Combines the regions of the file with the changes that operators made before the node started.
    pub fn new(configured: Vec<Peer>, said: &Regions) -> Self {
        let (wanted, wishes) = mpsc::channel(REGION_CHANGES_WAITING);
        let peers = ArcSwap::from_pointee(said.over(&configured));
        Self { sources: Mutex::new((configured, said.clone())), peers, wanted, wishes: Mutex::new(Some(wishes)) }
    }

    /// Returns the present other regions, ordered by id.
    pub fn all(&self) -> Arc<Vec<Peer>> {
        self.peers.load_full()
    }

    /// Returns the changes that operators have made.
    pub fn changes(&self) -> Regions {
        self.sources.lock().unwrap_or_else(PoisonError::into_inner).1.clone()
    }

    /// Returns the name of a region, if it is known.
    pub(crate) fn name(&self, region: RegionId) -> Option<String> {
        self.all().iter().find(|peer| peer.id == region).map(|peer| peer.name.clone())
    }

    /// Applies the latest changes of operators. Returns the new list of regions if it differs from the previous one.
    pub fn follow(&self, said: &Regions) -> Option<Arc<Vec<Peer>>> {
        self.change(|(_, before)| before.clone_from(said))
    }

    /// Applies the regions of a configuration file that was read again. Returns the new list of regions if it differs
    /// from the previous one.
    pub fn configure(&self, configured: Vec<Peer>) -> Option<Arc<Vec<Peer>>> {
        self.change(|(before, _)| *before = configured)
    }

    fn change(&self, change: impl FnOnce(&mut (Vec<Peer>, Regions))) -> Option<Arc<Vec<Peer>>> {
        // Held to the end, so that the last change decides the result.
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut sources);
        let (configured, said) = &*sources;
        let peers = Arc::new(said.over(configured));
        if *peers == *self.all() {
            return None;
        }
        let names: Vec<_> = peers.iter().map(|peer| &peer.name).collect();
        tracing::info!(?names, "the other regions have changed");
        self.peers.store(peers.clone());
        Some(peers)
    }

    /// Builds the request that changes the orders for the links with a region.
    pub(crate) fn order(&self, peer: &Peer, change: impl FnOnce(&mut LinkOrders)) -> OperatorRequest {
        let (_, said) = &*self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        // Addresses that only the file has stay in the file alone.
        let mut peer = said.said(peer.id).cloned().unwrap_or_else(|| Peer::new(&peer.name, peer.id, Vec::new()));
        change(&mut peer.orders);
        OperatorRequest::Change(RegionChange::Add(peer))
    }

    /// Requests a change.
    ///
    /// # Errors
    /// [`Busy`]; then nothing is under way.
    pub(crate) fn want(&self, wish: OperatorRequest) -> Result<(), Busy> {
        self.wanted.try_send(wish).map_err(|_| Busy)
    }

    /// Returns the requests of operators, for the task that carries them out. Only the first call returns them.
    pub fn take_requests(&self) -> Option<mpsc::Receiver<OperatorRequest>> {
        self.wishes.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}
