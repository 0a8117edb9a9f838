//! Chooses the next step towards a cluster of the wanted nodes, from what the nodes say.
//!
//! A node is known by its address, which must outlast its disk and its IP address, as the name of a pod does.
//!
//! # Rules
//! - **Silence proves nothing.** A cluster is founded only if all nodes answer and none has a map. A node counts as
//!   lost only if another node answers at its address.
//! - **Nodes join in their order, and never change their shard.** Each fills the first shard that has room, or begins a
//!   new one. So the last nodes can leave again without leaving a shard short of replicas. The order gives way only
//!   where it would put two nodes of one zone together.
//! - **Nodes leave last**: after all slots have moved, and all at once. A node that has left cannot return with its
//!   state directory, so until then a change of mind costs nothing.
//!
//! # Two commands at once
//! A command that watches may still have the former list while another one shrinks the cluster. The second gives the
//! shards that leave the weight [`LEAVING`], and the first moves no slots while a shard has that weight.

use std::collections::{BTreeMap, BTreeSet};

use node_cluster::{
    ClusterMap, Health, NodeId, Role, ShardId,
    control::{GroupStatus, Introduction},
    placement::Share,
};

use crate::cluster::{
    layout::ORDINARY,
    rebalance::{self, PlanError, Rebalancing},
    survival::zones_of,
};

/// The weight that marks a shard whose slots move away.
pub(super) const LEAVING: u16 = 1;

/// The cluster that the operator asks for.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    /// The bus addresses of its nodes, all different.
    pub(super) nodes: Vec<String>,
    /// The number of its shards. It divides the number of nodes.
    pub(super) shards: usize,
    pub(super) mode: Mode,
}

/// When the command is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// When the cluster is complete.
    Once,
    /// When the cluster needs no other nodes than the wanted ones.
    Shrink,
    /// Never; it gives way to the other two.
    Watch,
}

/// What the nodes have said.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    /// The newest map of any wanted node.
    pub(super) map: ClusterMap,
    /// By address: the answer of each node that is wanted or in the map, or why there is none.
    pub(super) answers: BTreeMap<String, Result<Introduction, String>>,
}

/// One change of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Founds the cluster with the nodes in this order.
    Found(Vec<String>),
    /// Continues without these nodes, which include most voters.
    Recover(Vec<NodeId>),
    /// Puts the node at an address in the place of the one that was there.
    Replace { old: NodeId, new: String },
    /// Adds a node to a shard, or as the primary of a new one.
    Add { node: String, shard: Option<ShardId> },
    /// Sets weights and moves slots.
    Rebalance(Rebalancing),
    /// Makes a replica the primary of its shard.
    Promote(NodeId),
    /// Removes nodes that hold nothing of their own, in this order.
    Remove(Vec<NodeId>),
}

/// Why there is no next step now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("{0}")]
    Silent(String),
    #[error("{address} announces itself as {announced}; name it by that address")]
    Misnamed { address: String, announced: String },
    #[error(
        "the named nodes are in shards of {present:?} nodes, which cannot become {shards} shards of {size}: nodes \
         never change their shard"
    )]
    Layout { present: Vec<usize>, shards: usize, size: usize },
    #[error("{0} has left this cluster or is in another one; it can join with an empty state directory")]
    Stranger(String),
    #[error("the cluster has no leader")]
    Leaderless,
    #[error("the cluster takes {0} for failed")]
    Failed(String),
    #[error("another command is removing shard {0}; to keep the shard, run this one without --watch")]
    Leaving(ShardId),
    #[error("slots are moving")]
    Moving,
    #[error("the voters are changing")]
    Voters,
    #[error(transparent)]
    Plan(#[from] PlanError),
}

/// Returns the next step, or none if the command is done.
///
/// # Errors
/// The [`Obstacle`] that prevents a step.
pub(super) fn decide(wanted: &Wanted, seen: &Seen) -> Result<Option<Step>, Obstacle> {
    for (address, answer) in wanted.nodes.iter().filter_map(|node| Some((node, seen.answer(node).ok()?))) {
        let announced = answer.node.addresses.bus();
        if announced != *address {
            return Err(Obstacle::Misnamed { address: address.clone(), announced });
        }
    }
    if !seen.map.is_founded() {
        return found(wanted, seen);
    }
    let view = View::of(wanted, seen)?;
    if wanted.mode == Mode::Shrink && view.surplus.is_empty() && view.marked().next().is_none() {
        return seen.check_voters().map(|()| None);
    }
    for choose in [View::repair, View::grow, View::balance, View::shrink] {
        if let Some(step) = choose(&view)? {
            return Ok(Some(step));
        }
    }
    seen.check_voters()?;
    wanted.nodes.iter().try_for_each(|node| seen.working(node).map(drop)).map(|()| None)
}

/// Decides for nodes of which none has a map.
fn found(wanted: &Wanted, seen: &Seen) -> Result<Option<Step>, Obstacle> {
    wanted.nodes.iter().try_for_each(|node| seen.answer(node).map(drop))?;
    let answers = || seen.answers.values().flatten();
    let is_new = answers().all(is_empty);
    if wanted.mode == Mode::Shrink && is_new {
        return Ok(None);
    }
    // A node that has restarted may have no map until it has a leader. A leader without a map is from a founding that
    // has failed half-way, and the next one continues with it.
    if !is_new && (seen.led().next().is_none() || answers().any(|answer| answer.is_founded)) {
        return Err(Obstacle::Leaderless);
    }
    // Founding deals the nodes out to the shards in turn.
    let size = wanted.size();
    let dealt = (0..size).flat_map(|rank| wanted.nodes.iter().skip(rank).step_by(size));
    Ok(Some(Step::Found(dealt.cloned().collect())))
}

/// Returns whether a node has never been in a cluster.
fn is_empty(answer: &Introduction) -> bool {
    !answer.is_founded && answer.group.is_none()
}

impl Wanted {
    /// Returns the number of nodes in a shard.
    fn size(&self) -> usize {
        self.nodes.len() / self.shards
    }
}

impl Seen {
    pub(super) fn answer(&self, address: &str) -> Result<&Introduction, Obstacle> {
        match self.answers.get(address) {
            Some(answer) => answer.as_ref().map_err(|error| Obstacle::Silent(error.clone())),
            None => Err(Obstacle::Silent(format!("{address} was not asked"))),
        }
    }

    /// Returns the node at an address, if it is a member that is up and answers.
    fn working(&self, address: &str) -> Result<NodeId, Obstacle> {
        let id = self.answer(address)?.node.id;
        match self.map.node(id).map(|node| node.health) {
            Some(Health::Up) => Ok(id),
            Some(Health::Failed) => Err(Obstacle::Failed(address.to_owned())),
            None => Err(Obstacle::Stranger(address.to_owned())),
        }
    }

    fn groups(&self) -> impl Iterator<Item = &GroupStatus> {
        self.answers.values().flatten().filter_map(|answer| answer.group.as_ref())
    }

    /// Returns the group as the nodes that have a leader know it.
    fn led(&self) -> impl Iterator<Item = &GroupStatus> {
        self.groups().filter(|group| group.is_led)
    }

    /// Checks that no decision depends on a node that has left. A gateway may vote beside two nodes.
    fn check_voters(&self) -> Result<(), Obstacle> {
        let gateways = usize::from(self.map.nodes().filter(|(_, node)| node.health == Health::Up).count() == 2);
        let has_others =
            |group: &GroupStatus| group.voters.iter().filter(|id| self.map.node(**id).is_none()).count() > gateways;
        let is_unsettled = match self.led().next() {
            Some(_) => self.led().any(|group| group.is_changing || has_others(group)),
            None => self.groups().any(has_others),
        };
        if is_unsettled { Err(Obstacle::Voters) } else { Ok(()) }
    }
}

/// A cluster, compared with the wanted one.
struct View<'a> {
    wanted: &'a Wanted,
    seen: &'a Seen,
    map: &'a ClusterMap,
    /// The shards that have wanted nodes, with their addresses; both in the order of the wanted nodes.
    staying: Vec<(ShardId, Vec<&'a str>)>,
    /// The wanted addresses that are not in the map.
    missing: Vec<&'a str>,
    /// The nodes that are not wanted.
    surplus: Vec<NodeId>,
}

impl<'a> View<'a> {
    fn of(wanted: &'a Wanted, seen: &'a Seen) -> Result<Self, Obstacle> {
        let map = &seen.map;
        let shards: BTreeMap<_, _> = map.nodes().map(|(_, node)| (node.addresses.bus(), node.shard)).collect();
        let (mut staying, mut missing) = (Vec::<(ShardId, Vec<&str>)>::new(), Vec::new());
        for address in &wanted.nodes {
            match shards.get(address) {
                None => missing.push(address.as_str()),
                Some(shard) => match staying.iter_mut().find(|(known, _)| known == shard) {
                    Some((_, nodes)) => nodes.push(address),
                    None => staying.push((*shard, vec![address])),
                },
            }
        }
        let present: Vec<_> = staying.iter().map(|(_, nodes)| nodes.len()).collect();
        if present.len() > wanted.shards || present.iter().any(|nodes| *nodes > wanted.size()) {
            return Err(Obstacle::Layout { present, shards: wanted.shards, size: wanted.size() });
        }
        let surplus = map.nodes().filter(|(_, node)| !wanted.nodes.contains(&node.addresses.bus()));
        Ok(Self { wanted, seen, map, staying, missing, surplus: surplus.map(|(id, _)| id).collect() })
    }

    /// Replaces the nodes that have lost their state.
    fn repair(&self) -> Result<Option<Step>, Obstacle> {
        let is_successor = |answer: &Introduction| is_empty(answer) || self.map.node(answer.node.id).is_some();
        let is_lost = |(id, address): &(NodeId, String)| {
            self.seen.answer(address).is_ok_and(|answer| answer.node.id != *id && is_successor(answer))
        };
        let members = || self.map.nodes().map(|(id, node)| (id, node.addresses.bus()));
        let lost: BTreeMap<_, _> = members().filter(is_lost).collect();
        if self.seen.led().next().is_none() {
            // Any node that is left may still be needed for a majority, or know the latest decisions.
            for (id, address) in members().filter(|(id, _)| !lost.contains_key(id)) {
                if self.seen.answer(&address)?.node.id != id {
                    return Err(Obstacle::Stranger(address));
                }
            }
            let is_left = |id: &&NodeId| self.map.node(**id).is_some() && !lost.contains_key(id);
            let is_stuck = |group: &GroupStatus| 2 * group.voters.iter().filter(is_left).count() <= group.voters.len();
            let newest = self.seen.groups().max_by_key(|group| group.last_entry);
            let is_hopeless = !lost.is_empty() && newest.is_some_and(is_stuck);
            return is_hopeless.then(|| Some(Step::Recover(lost.into_keys().collect()))).ok_or(Obstacle::Leaderless);
        }
        // Replicas come first: a primary is replaced only when all other nodes of its shard have reported or failed.
        let wanted = lost.into_iter().filter(|(id, _)| !self.surplus.contains(id));
        let first = wanted.min_by_key(|(id, _)| self.map.role(*id) == Some(Role::Primary));
        Ok(first.map(|(old, new)| Step::Replace { old, new }))
    }

    /// Adds the first node that is missing, or the first that brings its shard another zone.
    fn grow(&self) -> Result<Option<Step>, Obstacle> {
        let Some(first) = self.missing.first() else { return Ok(None) };
        let shard = self.staying.iter().find(|(_, nodes)| nodes.len() < self.wanted.size());
        let zones = zones_of(self.seen.answers.values().flatten());
        let zone_at = |address: &str| zones.get(&self.seen.answer(address).ok()?.node.id);
        let members = self.map.nodes().filter(|(_, node)| shard.is_some_and(|(shard, _)| node.shard == *shard));
        let taken: BTreeSet<_> = members.filter_map(|(id, _)| zones.get(&id)).collect();
        let is_apart = |address: &&&str| zone_at(address).is_none_or(|zone| !taken.contains(zone));
        let node = self.missing.iter().find(is_apart).unwrap_or(first);
        if !is_empty(self.seen.answer(node)?) {
            return Err(Obstacle::Stranger((*node).to_owned()));
        }
        Ok(Some(Step::Add { node: (*node).to_owned(), shard: shard.map(|(shard, _)| *shard) }))
    }

    /// Gives the shards that stay their shares of the slots, and the others none.
    fn balance(&self) -> Result<Option<Step>, Obstacle> {
        if let Some(shard) = self.marked().next().filter(|_| self.wanted.mode == Mode::Watch) {
            return Err(Obstacle::Leaving(shard));
        }
        let stays = |shard: &ShardId| self.staying.iter().any(|(id, _)| id == shard);
        let leaving = self.map.shards().filter(|(id, shard)| !stays(id) && shard.weight != LEAVING);
        let weights: Vec<_> =
            leaving.map(|(id, _)| (id, LEAVING)).chain(self.marked().map(|id| (id, ORDINARY))).collect();
        if !weights.is_empty() {
            return Ok(Some(Step::Rebalance(Rebalancing { weights, steps: Vec::new() })));
        }
        if self.map.moves().len() > 0 {
            return Err(Obstacle::Moving);
        }
        let shares = self.map.shards().filter(|(id, _)| stays(id));
        let shares: Vec<_> = shares.map(|(shard, known)| Share { shard, weight: known.weight }).collect();
        let steps = rebalance::steps(self.map, &shares)?;
        Ok((!steps.is_empty()).then_some(Step::Rebalance(Rebalancing { weights, steps })))
    }

    /// Removes the nodes that are not wanted, once each shard that they leave has a wanted primary that works.
    fn shrink(&self) -> Result<Option<Step>, Obstacle> {
        let left: BTreeSet<_> = self.surplus.iter().filter_map(|id| Some(self.map.node(*id)?.shard)).collect();
        for (_, nodes) in self.staying.iter().filter(|(shard, _)| left.contains(shard)) {
            let nodes = nodes.iter().map(|node| self.seen.working(node)).collect::<Result<Vec<_>, _>>()?;
            if nodes.iter().all(|id| self.map.role(*id) == Some(Role::Replica)) {
                return Ok(nodes.first().copied().map(Step::Promote));
            }
        }
        let mut nodes = self.surplus.clone();
        nodes.sort_by_key(|id| self.map.role(*id) == Some(Role::Primary));
        Ok((!nodes.is_empty()).then_some(Step::Remove(nodes)))
    }

    /// Returns the shards that are wanted here, but that a command has begun to remove.
    fn marked(&self) -> impl Iterator<Item = ShardId> {
        let staying = self.staying.iter().map(|(shard, _)| *shard);
        staying.filter(|id| self.map.shard(*id).is_some_and(|shard| shard.weight == LEAVING))
    }
}
