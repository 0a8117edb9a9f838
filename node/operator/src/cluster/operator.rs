//! Operates a cluster: keeps a copy of its map, and sends changes to the node that can make them.
//!
//! The leader of the Raft group makes all changes, and any node that is asked names the leader. So an operator may
//! begin at any node. It follows redirects, and tries another node when one is gone, a bounded number of times.
//!
//! A request is sent again only if it was certainly not carried out. If an answer was lost, the map shows the outcome,
//! and the caller knows what to look for there.

use futures_util::future::join_all;
use node_cluster::{
    ClusterMap, Health, MapCommand, Node, NodeId,
    control::{Request, Response},
};
use tokio::time::{Instant, sleep};

use super::{
    connection::{Caller, OperateError, unexpected},
    limits,
};

/// Reads and changes the map of a cluster: see the module documentation.
#[derive(Debug)]
pub(crate) struct Operator {
    caller: Caller,
    /// The node from which the map is read: the one that answered last.
    node: String,
    /// The node that gets changes first: the leader, once it is known.
    leader: Option<String>,
    map: ClusterMap,
    /// Nodes that are about to be removed, and are not asked.
    leaving: Vec<NodeId>,
}

impl Operator {
    /// Reads the map from a node.
    ///
    /// # Errors
    /// [`OperateError`]; [`OperateError::NotFounded`] if the node is in no cluster.
    pub(crate) async fn join(caller: Caller, node: String) -> Result<Self, OperateError> {
        let map = caller.map(&node).await?;
        if !map.is_founded() {
            return Err(OperateError::NotFounded(node));
        }
        Ok(Self { caller, node, leader: None, map, leaving: Vec::new() })
    }

    /// Returns the map as it was last read.
    pub(crate) fn map(&self) -> &ClusterMap {
        &self.map
    }

    /// Returns the caller that sends the requests.
    pub(super) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns the address of the node from which the map is read.
    pub(super) fn node(&self) -> &str {
        &self.node
    }

    /// Reads the map again, from another node if the last one does not answer. A map that is older than the known one
    /// is ignored.
    ///
    /// # Errors
    /// The first [`OperateError`], if no node answers.
    pub(crate) async fn refresh(&mut self) -> Result<(), OperateError> {
        let mut failed = None;
        for address in self.addresses() {
            match self.caller.map(&address).await {
                Ok(map) => {
                    self.node = address;
                    if map.epoch() > self.map.epoch() {
                        self.map = map;
                    }
                    return Ok(());
                }
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        Err(failed.unwrap_or_else(|| OperateError::NotFounded(self.node.clone())))
    }

    /// Computes a plan from the map. If only a failed primary prevents the plan, it tries again for as long as a
    /// failover takes. By then the primary is replaced, or was suspected only for a moment, as can happen to a node
    /// that has just joined a busy region.
    ///
    /// # Errors
    /// Those of [`refresh`](Self::refresh); the inner result has those of the plan.
    pub(super) async fn plan<T, E>(
        &mut self,
        plan: impl Fn(&ClusterMap) -> Result<T, E>,
        has_failed: impl Fn(&E) -> bool,
    ) -> Result<Result<T, E>, OperateError> {
        let deadline = Instant::now() + limits::PRIMARY_MAX;
        loop {
            let planned = plan(&self.map);
            if !planned.as_ref().is_err_and(&has_failed) || Instant::now() > deadline {
                return Ok(planned);
            }
            sleep(limits::POLL).await;
            self.refresh().await?;
        }
    }

    /// Stops asking these nodes. They are about to leave, and a node that has left never learns that it has.
    pub(super) fn turn_from(&mut self, nodes: &[NodeId]) {
        self.leaving.extend_from_slice(nodes);
        let other = self.staying().next().map(|(_, node)| node.addresses.bus());
        if let Some(other) = other.filter(|_| self.is_leaving(&self.node)) {
            self.node = other;
        }
    }

    /// Sends a change of the map to the leader.
    ///
    /// # Errors
    /// [`OperateError`]; the map may have changed only if it is [`OperateError::Unknown`].
    pub(crate) async fn change(&mut self, command: &MapCommand) -> Result<(), OperateError> {
        let first = self.leader.clone().unwrap_or_else(|| self.node.clone());
        let leader = self.send(first, &Request::Change(command.clone())).await?;
        self.leader = Some(leader);
        Ok(())
    }

    /// Makes a replica the primary of its shard, without loss. Returns when the failover has begun, or later.
    ///
    /// # Errors
    /// Those of [`change`](Self::change).
    pub(crate) async fn fail_over(&mut self, replica: NodeId) -> Result<(), OperateError> {
        let address = self.map.node(replica).map_or_else(|| self.node.clone(), |node| node.addresses.bus());
        self.send(address, &Request::FailOver { node: replica }).await.map(drop)
    }

    /// Waits until `is_known` holds for the maps of all nodes that are up and answer, then reads the map again.
    ///
    /// # Errors
    /// [`OperateError::NotKnown`], or those of [`refresh`](Self::refresh).
    pub(crate) async fn until_known(
        &mut self,
        is_known: impl Fn(&ClusterMap) -> bool,
        told: impl FnMut(usize, usize),
    ) -> Result<(), OperateError> {
        let up = self.staying().filter(|(_, node)| node.health == Health::Up);
        let mut addresses: Vec<_> = up.map(|(_, node)| node.addresses.bus()).collect();
        // The cluster may not have found a failure yet. Such a node learns of the change when it returns.
        let mut maps = join_all(addresses.iter().map(|address| self.caller.map(address))).await.into_iter();
        addresses.retain(|_| !matches!(maps.next(), Some(Err(OperateError::Unreachable { .. }))));
        self.caller.until_known(&addresses, is_known, told).await?;
        self.refresh().await
    }

    /// Closes all connections.
    pub(crate) async fn hang_up(self) {
        self.caller.hang_up().await;
    }

    /// Sends a request to `first`, or to the node that the answers name. Returns the address of the node that carried
    /// it out.
    async fn send(&self, first: String, request: &Request) -> Result<String, OperateError> {
        let others = self.addresses();
        let mut others = others.iter().cycle();
        let mut address = first;
        let until = Instant::now() + limits::LEADER_MAX;
        for _ in 0..limits::ATTEMPTS_MAX {
            if Instant::now() > until {
                break;
            }
            let next = match self.caller.ask(&address, request).await {
                Ok(Response::Done) => return Ok(address),
                Ok(Response::NotHere(leader)) => leader,
                Ok(other) => return Err(unexpected(&address, other)),
                Err(OperateError::Unreachable { .. }) => None,
                Err(error) => return Err(error),
            };
            match next {
                Some(leader) if leader != address => address = leader,
                // There is no leader, or the leader is gone. That passes, and another node may know more.
                _ => {
                    sleep(limits::ATTEMPT_PAUSE).await;
                    address = others.next().unwrap_or(&self.node).clone();
                }
            }
        }
        Err(OperateError::Leaderless)
    }

    /// Returns the addresses of all nodes that stay, the last used one first.
    fn addresses(&self) -> Vec<String> {
        let others = self.staying().map(|(_, node)| node.addresses.bus()).filter(|address| *address != self.node);
        std::iter::once(self.node.clone()).chain(others).collect()
    }

    fn staying(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        self.map.nodes().filter(|(id, _)| !self.leaving.contains(id))
    }

    fn is_leaving(&self, address: &str) -> bool {
        let mut leaving = self.leaving.iter().filter_map(|id| self.map.node(*id));
        leaving.any(|node| node.addresses.bus() == address)
    }
}
