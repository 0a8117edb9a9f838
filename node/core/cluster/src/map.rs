//! The cluster map: nodes, shards, roles, slot owners, slot moves, and an epoch that counts the changes.
//!
//! A deterministic state machine without time: [`ClusterMap::apply`] either applies a whole [`MapCommand`] and
//! increments the epoch, or refuses it and changes nothing. Raft ensures that all nodes apply the same commands in the
//! same order.
//!
//! Invariants, enforced by the types where possible:
//! - A slot has exactly one owner, or none before the cluster is founded.
//! - A slot that moves has an owner, and another shard as its target.
//! - A move has one beginning, and begins anew when either shard gets another primary. Records that the target received
//!   before that do not count, so a [`Prepare`](MapCommand::Prepare) that names an earlier beginning is refused.
//! - Slots that were prepared together are settled together: either they have moved, or the preparation is void. It is
//!   also void when the target gets another primary. When the owner gets another primary, the slots are
//!   [in doubt](Moving::is_in_doubt) until they are settled.
//! - The primary of a shard is a node of that shard; all its other nodes are replicas.
//! - No two shards have the same incarnation, and each promotion gets one that the last 511 did not have.

use std::collections::BTreeMap;

use clock::{Incarnation, Origin, RegionId, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};
use serde::{Deserialize, Serialize};

use super::{
    command::{FoundShard, Founder, Joins, MapCommand, MapEvent, Refused},
    homes::Titles,
    id::{Epoch, Id, NodeId, Run, ShardId},
    owners::Owners,
    regions::{RegionChange, Regions},
};
use crate::limits::{NODES_MAX, WEIGHT_MAX};

/// The cluster map; see the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMap {
    epoch: Epoch,
    region: Option<RegionId>,
    nodes: BTreeMap<NodeId, Node>,
    shards: BTreeMap<ShardId, Shard>,
    owners: Owners,
    /// Slots that move.
    moves: BTreeMap<Slot, Moving>,
    /// The number of the next shard.
    next_shard: u16,
    /// The incarnation of the next promotion.
    next_incarnation: Incarnation,
    /// What the cluster has agreed on about other regions.
    #[serde(default)]
    regions: Regions,
    /// How far the [epoch of claims](Self::claim_epoch) is ahead of `epoch`.
    #[serde(default)]
    claim_lead: u64,
    /// The moves of homes.
    #[serde(default, skip_serializing_if = "Titles::is_empty")]
    titles: Titles,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Where the node is reached.
    pub addresses: Addresses,
    /// The node's shard.
    pub shard: ShardId,
    /// The latest start of the node.
    pub run: Run,
    /// Whether the node answers, as far as the cluster has agreed.
    pub health: Health,
}

/// Where a node is reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// The host that clients and other nodes connect to: a name or an address.
    pub host: String,
    /// The port for clients without TLS; zero if there is none.
    pub port: u16,
    /// The port for clients with TLS; zero if there is none.
    pub tls_port: u16,
    /// The port for other nodes: the bus.
    pub bus_port: u16,
}

impl Addresses {
    /// Returns where other nodes connect: `HOST:PORT`, with an IPv6 address in brackets.
    pub fn bus(&self) -> String {
        self.at(self.bus_port)
    }

    /// Returns where clients connect: `HOST:PORT`, with an IPv6 address in brackets.
    pub fn redis(&self) -> String {
        self.at(self.client_port(false))
    }

    /// Returns the client address in the form of redirections. As in Redis, an IPv6 address has no brackets.
    pub fn redirection(&self, over_tls: bool) -> String {
        format!("{}:{}", self.host, self.client_port(over_tls))
    }

    /// Returns the port for clients with or without TLS; the other port if there is no such port.
    pub const fn client_port(&self, over_tls: bool) -> u16 {
        match (over_tls, self.port, self.tls_port) {
            (true, port, 0) => port,
            (false, 0, tls_port) | (true, _, tls_port) => tls_port,
            (false, port, _) => port,
        }
    }

    fn at(&self, port: u16) -> String {
        if self.host.contains(':') { format!("[{}]:{port}", self.host) } else { format!("{}:{port}", self.host) }
    }
}

/// The state of a node that the cluster has agreed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Health {
    /// The node is not known to have failed.
    Up,
    /// A majority of the shards suspects the node.
    Failed,
}

/// The role of a node in its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The node takes the writes.
    Primary,
    /// The node follows the primary.
    Replica,
}

/// A primary, its replicas and the slots they hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shard {
    /// The shard's name for clients.
    pub label: Id,
    /// The node that takes the writes.
    pub primary: NodeId,
    /// The run of the primary that holds the data. In another run the primary may not serve.
    pub run: Run,
    /// The incarnation in the stamps of the shard's writes.
    pub incarnation: Incarnation,
    /// All stamps of that incarnation are later than this time.
    pub birth: Time,
    /// The epoch at which the primary was promoted: what Redis calls the configuration epoch.
    pub since: Epoch,
    /// Whether the primary had everything that its predecessor stamped when it was promoted.
    pub has_all: bool,
    /// The shard's weight, in percent of a shard of ordinary size.
    pub weight: u16,
    /// Whether the shard's present incarnation begins by restamping records from the future: the primary restamps them,
    /// and its replicas drop them.
    #[serde(default)]
    pub is_restamped: bool,
    /// The epoch at which the shard last began an incarnation because other regions refused it; zero if it never did.
    #[serde(default)]
    pub outlived: Epoch,
    /// The epoch of the last promotion without [`has_all`](Self::has_all); zero if none is known.
    #[serde(default)]
    pub failed_over: Epoch,
    /// The last epoch at which slots arrived, or the primary began an incarnation without a promotion; zero if none is
    /// known.
    #[serde(default)]
    pub reshaped: Epoch,
}

/// The state of a slot that is moving to another shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moving {
    /// The target.
    pub to: ShardId,
    /// When the move began, or began anew because either shard got another primary.
    pub since: Epoch,
    /// When the slot was prepared: since then the owner's primary may give it to the target's.
    pub prepared: Option<Epoch>,
}

impl Moving {
    /// Returns whether the owner got another primary after the slot was prepared. The new primary cannot know whether
    /// the former one has given the slot away.
    pub fn is_in_doubt(&self) -> bool {
        self.prepared.is_some_and(|prepared| prepared < self.since)
    }
}

impl ClusterMap {
    /// Returns the map of a cluster that has not been founded.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns how often the map has changed; zero before the cluster is founded.
    pub const fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the epoch with which primaries claim their slots in other regions, where the greatest epoch wins.
    ///
    /// A cluster from old or empty disks has an earlier epoch than its peers remember, and they do not say which. So
    /// [`MapCommand::Outlive`] moves this one ahead by the time, which grows much faster than any map changes.
    pub const fn claim_epoch(&self) -> Epoch {
        Epoch(self.epoch.0.saturating_add(self.claim_lead))
    }

    /// Returns whether the cluster has been founded.
    pub const fn is_founded(&self) -> bool {
        self.region.is_some()
    }

    /// Returns the region's number, once the cluster is founded.
    pub const fn region(&self) -> Option<RegionId> {
        self.region
    }

    /// Returns what the cluster has agreed on about other regions.
    pub const fn regions(&self) -> &Regions {
        &self.regions
    }

    /// Returns the moves of homes.
    pub const fn titles(&self) -> &Titles {
        &self.titles
    }

    /// Returns a node.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id)
    }

    /// Returns all nodes, ordered by id.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = (NodeId, &Node)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }

    /// Returns a shard.
    pub fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.shards.get(&id)
    }

    /// Returns all shards, ordered by number.
    pub fn shards(&self) -> impl ExactSizeIterator<Item = (ShardId, &Shard)> {
        self.shards.iter().map(|(id, shard)| (*id, shard))
    }

    /// Returns the shard that a node belongs to.
    pub fn shard_of(&self, node: NodeId) -> Option<(ShardId, &Shard)> {
        let id = self.nodes.get(&node)?.shard;
        Some((id, self.shards.get(&id)?))
    }

    /// Returns the role of a node.
    pub fn role(&self, node: NodeId) -> Option<Role> {
        let (_, shard) = self.shard_of(node)?;
        Some(if shard.primary == node { Role::Primary } else { Role::Replica })
    }

    /// Returns the replicas of a shard, ordered by id.
    pub fn replicas(&self, shard: ShardId) -> impl Iterator<Item = (NodeId, &Node)> {
        let primary = self.shards.get(&shard).map(|shard| shard.primary);
        self.nodes().filter(move |(id, node)| node.shard == shard && Some(*id) != primary)
    }

    /// Returns the shard that owns a slot.
    pub fn owner(&self, slot: Slot) -> Option<ShardId> {
        self.owners.of(slot)
    }

    /// Returns the runs of consecutive slots that have the same owner, or none, in order.
    pub fn owners(&self) -> impl Iterator<Item = (SlotRange, Option<ShardId>)> {
        self.owners.runs()
    }

    /// Returns the primary whose streams carry the messages of a node to other regions: that of its shard, so that they
    /// follow the writes there. A shard without slots has no streams, and uses the owner of the first slot.
    pub fn carrier(&self, node: NodeId) -> Option<NodeId> {
        let (own, owners) = (self.node(node)?.shard, || self.owners().filter_map(|(_, owner)| owner));
        Some(self.shard(owners().find(|owner| *owner == own).or_else(|| owners().next())?)?.primary)
    }

    /// Returns the slots of a shard.
    pub fn slots(&self, shard: ShardId) -> SlotSet {
        self.owners.slots(Some(shard))
    }

    /// Returns the shard that a slot is moving to, if it is moving.
    pub fn target(&self, slot: Slot) -> Option<ShardId> {
        self.moving(slot).map(|moving| moving.to)
    }

    /// Returns the state of a slot's move, if the slot is moving.
    pub fn moving(&self, slot: Slot) -> Option<Moving> {
        self.moves.get(&slot).copied()
    }

    /// Returns all moving slots with their targets.
    pub fn moves(&self) -> impl ExactSizeIterator<Item = (Slot, ShardId)> {
        self.moves.iter().map(|(slot, moving)| (*slot, moving.to))
    }

    /// Returns all moving slots with the state of their moves, in order.
    pub fn moving_slots(&self) -> impl Iterator<Item = (Slot, Moving)> {
        self.moves.iter().map(|(slot, moving)| (*slot, *moving))
    }

    /// Returns the slots that were prepared at this epoch and are not settled yet, with the state of their moves.
    pub fn moves_prepared(&self, at: Epoch) -> impl Iterator<Item = (Slot, Moving)> {
        self.moving_slots().filter(move |(_, moving)| moving.prepared == Some(at))
    }

    /// Returns the slots that were prepared at this epoch and are not settled yet.
    pub fn prepared(&self, at: Epoch) -> SlotSet {
        self.moves_prepared(at).map(|(slot, _)| slot).collect()
    }

    /// Returns the origin in the stamps of a shard's writes.
    pub fn origin(&self, shard: ShardId) -> Option<Origin> {
        Some(Origin::new(self.region?, self.shards.get(&shard)?.incarnation))
    }

    /// Applies the whole command, or nothing of it.
    ///
    /// # Errors
    /// Returns [`Refused`] and leaves the map unchanged if the command does not fit the map.
    pub fn apply(&mut self, command: &MapCommand) -> Result<MapEvent, Refused> {
        let event = match command {
            MapCommand::Found { region, shards, at } => self.found(*region, shards, *at),
            _ if !self.is_founded() => Err(Refused::NotFounded),
            MapCommand::AddNode { node, joins, at } => self.add_node(node, joins, *at),
            MapCommand::RemoveNode { node } => self.remove_node(*node),
            MapCommand::Started { node } => self.started(node),
            MapCommand::Failed { node, run } => self.set_health(*node, *run, Health::Failed),
            MapCommand::Recovered { node, run } => self.set_health(*node, *run, Health::Up),
            MapCommand::Promote { shard, node, run, former, has_all, at } => {
                self.promote(*shard, (*node, *run), *former, *has_all, *at)
            }
            MapCommand::Move { slots, to } => self.begin_move(slots, *to),
            MapCommand::Prepare { slots, from, to, since } => self.prepare(slots, *from, *to, *since),
            MapCommand::Moved { prepared } => self.end_move(*prepared),
            MapCommand::Unprepare { prepared } => self.unprepare(*prepared),
            MapCommand::StopMove { slots } => self.stop_move(slots),
            MapCommand::SetWeight { shard, weight } => self.set_weight(*shard, *weight),
            MapCommand::SetRegion(change) => self.set_region(change),
            MapCommand::SetHomes(change) => self.titles.apply(change).map(|()| MapEvent::Homes).map_err(Refused::from),
            MapCommand::Outlive { shard, incarnation, last, at } => self.outlive(*shard, *incarnation, *last, *at),
            MapCommand::Restamp { shard, incarnation, at } => self.restamp(*shard, *incarnation, *at),
        }?;
        self.epoch = self.epoch.next();
        Ok(event)
    }

    fn found(&mut self, region: RegionId, shards: &[FoundShard], at: Time) -> Result<MapEvent, Refused> {
        if self.is_founded() {
            return Err(Refused::Exists(self.epoch));
        }
        let mut new = Self { region: Some(region), ..Self::default() };
        for FoundShard { label, nodes, slots, weight } in shards {
            let (primary, replicas) = nodes.split_first().ok_or(Refused::Layout)?;
            let shard = new.new_shard(primary, *label, *weight, at)?;
            for node in replicas {
                new.new_node(node, shard).map_err(|_| Refused::Layout)?;
            }
            let mut twice = slots.clone();
            twice.subtract(&new.owners.slots(None));
            if let Some(slot) = twice.iter().next() {
                return Err(Refused::Owner(slot));
            }
            new.owners.give(slots, shard);
        }
        match new.owners.slots(None).iter().next() {
            Some(slot) => Err(Refused::Owner(slot)),
            None => {
                *self = new;
                Ok(MapEvent::Founded)
            }
        }
    }

    fn set_region(&mut self, change: &RegionChange) -> Result<MapEvent, Refused> {
        let own = self.region.ok_or(Refused::NotFounded)?;
        self.regions.apply(own, change)?;
        Ok(MapEvent::Regions)
    }

    fn outlive(
        &mut self,
        id: ShardId,
        incarnation: Incarnation,
        last: Incarnation,
        at: Time,
    ) -> Result<MapEvent, Refused> {
        let is_ours = |(other, shard): (ShardId, &Shard)| other != id && shard.incarnation == last;
        let shard = self.shards.get(&id).ok_or(Refused::UnknownShard(id))?;
        if shard.incarnation != incarnation || incarnation.is_after(last) || self.shards().any(is_ours) {
            return Err(Refused::Outdated);
        }
        if !self.next_incarnation.is_after(last) {
            self.next_incarnation = last.next();
        }
        let incarnation = self.take_incarnation();
        // The primary stays the same, and so does everything that began with its promotion.
        let shard = self.shards.get_mut(&id).ok_or(Refused::UnknownShard(id))?;
        (shard.incarnation, shard.outlived, shard.reshaped) = (incarnation, self.epoch.next(), self.epoch.next());
        self.claim_lead = self.claim_lead.max(at.unix_ms().saturating_mul(CLAIM_EPOCHS_PER_MS));
        Ok(MapEvent::Outlived(id))
    }

    fn restamp(&mut self, id: ShardId, incarnation: Incarnation, at: Time) -> Result<MapEvent, Refused> {
        let shard = self.shards.get(&id).ok_or(Refused::UnknownShard(id))?;
        if shard.incarnation != incarnation {
            return Err(Refused::Outdated);
        }
        // Records that arrive later could have stamps in the future again.
        if self.moves().any(|(slot, to)| to == id || self.owner(slot) == Some(id)) {
            return Err(Refused::Moves);
        }
        let incarnation = self.take_incarnation();
        let shard = self.shards.get_mut(&id).ok_or(Refused::UnknownShard(id))?;
        (shard.incarnation, shard.birth, shard.is_restamped) = (incarnation, at, true);
        shard.reshaped = self.epoch.next();
        Ok(MapEvent::Restamped(id))
    }

    fn add_node(&mut self, node: &Founder, joins: &Joins, at: Time) -> Result<MapEvent, Refused> {
        match joins {
            Joins::Shard(shard) if !self.shards.contains_key(shard) => return Err(Refused::UnknownShard(*shard)),
            Joins::Shard(shard) => self.new_node(node, *shard)?,
            Joins::New { label, weight } => drop(self.new_shard(node, *label, *weight, at)?),
        }
        Ok(MapEvent::Added(node.id))
    }

    fn remove_node(&mut self, node: NodeId) -> Result<MapEvent, Refused> {
        let (id, shard) = self.shard_of(node).ok_or(Refused::UnknownNode(node))?;
        if shard.primary == node {
            let is_target = self.moves.values().any(|moving| moving.to == id);
            let owns = self.owners().any(|(_, owner)| owner == Some(id));
            if owns || is_target || self.replicas(id).next().is_some() {
                return Err(Refused::InUse(node));
            }
            self.shards.remove(&id);
        }
        self.nodes.remove(&node);
        Ok(MapEvent::Removed(node))
    }

    fn started(&mut self, started: &Founder) -> Result<MapEvent, Refused> {
        let node = self.nodes.get_mut(&started.id).ok_or(Refused::UnknownNode(started.id))?;
        let is_known = node.run == started.run && node.addresses == started.addresses;
        if is_known || started.run < node.run {
            return Err(Refused::Outdated);
        }
        (node.run, node.health) = (started.run, Health::Up);
        node.addresses.clone_from(&started.addresses);
        Ok(MapEvent::Started(started.id, started.run))
    }

    fn set_health(&mut self, id: NodeId, run: Run, health: Health) -> Result<MapEvent, Refused> {
        let node = self.nodes.get_mut(&id).ok_or(Refused::UnknownNode(id))?;
        if node.run != run || node.health == health {
            return Err(Refused::Outdated);
        }
        node.health = health;
        Ok(if health == Health::Failed { MapEvent::Failed(id) } else { MapEvent::Recovered(id) })
    }

    fn promote(
        &mut self,
        id: ShardId,
        (node, run): (NodeId, Run),
        former: (NodeId, Run),
        has_all: bool,
        at: Time,
    ) -> Result<MapEvent, Refused> {
        let member = self.nodes.get(&node).ok_or(Refused::UnknownNode(node))?;
        let shard = self.shards.get(&id).ok_or(Refused::UnknownShard(id))?;
        if (shard.primary, shard.run) != former || member.shard != id || member.run != run {
            return Err(Refused::Outdated);
        }
        let (incarnation, since) = (self.take_incarnation(), self.epoch.next());
        let shard = self.shards.get_mut(&id).ok_or(Refused::UnknownShard(id))?;
        (shard.primary, shard.run, shard.incarnation) = (node, run, incarnation);
        (shard.birth, shard.since, shard.has_all) = (at.max(shard.birth), since, has_all);
        if !has_all {
            shard.failed_over = since;
        }
        // The promoted node has already dropped records from the future as a replica, or does not know of the
        // restamping.
        shard.is_restamped = false;
        for (slot, moving) in &mut self.moves {
            if moving.to == id || self.owners.of(*slot) == Some(id) {
                moving.since = since;
            }
            if moving.to == id {
                // The former primary may have taken the slots. That was not confirmed, and its lease is over, so its
                // copy is lost with it.
                moving.prepared = None;
            }
        }
        Ok(MapEvent::Promoted(id, node))
    }

    fn begin_move(&mut self, slots: &SlotSet, to: ShardId) -> Result<MapEvent, Refused> {
        if !self.shards.contains_key(&to) {
            return Err(Refused::UnknownShard(to));
        }
        let first = slots.iter().next().ok_or(Refused::NoSlots)?;
        let owner = self.owner(first);
        if owner == Some(to) || slots.iter().any(|slot| self.owner(slot) != owner || self.moves.contains_key(&slot)) {
            return Err(Refused::Outdated);
        }
        let since = self.epoch.next();
        self.moves.extend(slots.iter().map(|slot| (slot, Moving { to, since, prepared: None })));
        Ok(MapEvent::Moving(slots.clone(), to))
    }

    fn prepare(&mut self, slots: &SlotSet, from: ShardId, to: ShardId, since: Epoch) -> Result<MapEvent, Refused> {
        if slots.is_empty() {
            return Err(Refused::NoSlots);
        }
        let moving = Some(Moving { to, since, prepared: None });
        let moves = |slot| self.owner(slot) == Some(from) && self.moving(slot) == moving;
        if !self.holds_data(from) || !self.holds_data(to) || !slots.iter().all(moves) {
            return Err(Refused::Outdated);
        }
        let prepared = Some(self.epoch.next());
        self.moves.extend(slots.iter().map(|slot| (slot, Moving { to, since, prepared })));
        Ok(MapEvent::Prepared(slots.clone(), to))
    }

    fn end_move(&mut self, prepared: Epoch) -> Result<MapEvent, Refused> {
        let slots = self.prepared(prepared);
        let to = slots.iter().next().and_then(|slot| self.target(slot)).ok_or(Refused::Outdated)?;
        // A target that has started again is empty. The owner is not needed any more.
        if !self.holds_data(to) {
            return Err(Refused::Outdated);
        }
        self.owners.give(&slots, to);
        self.shards.entry(to).and_modify(|shard| shard.reshaped = self.epoch.next());
        slots.iter().for_each(|slot| _ = self.moves.remove(&slot));
        Ok(MapEvent::Moved(slots, to))
    }

    fn unprepare(&mut self, prepared: Epoch) -> Result<MapEvent, Refused> {
        let slots = self.prepared(prepared);
        if slots.is_empty() {
            return Err(Refused::Outdated);
        }
        self.moves
            .values_mut()
            .filter(|moving| moving.prepared == Some(prepared))
            .for_each(|moving| moving.prepared = None);
        Ok(MapEvent::Unprepared(slots))
    }

    /// Returns whether the primary of a shard is still the process that was promoted.
    fn holds_data(&self, shard: ShardId) -> bool {
        self.shards
            .get(&shard)
            .is_some_and(|shard| self.nodes.get(&shard.primary).is_some_and(|node| node.run == shard.run))
    }

    fn stop_move(&mut self, slots: &SlotSet) -> Result<MapEvent, Refused> {
        if !slots.iter().any(|slot| self.moves.contains_key(&slot)) {
            return Err(Refused::Outdated);
        }
        if slots.iter().any(|slot| self.moves.get(&slot).is_some_and(|moving| moving.prepared.is_some())) {
            return Err(Refused::Prepared);
        }
        slots.iter().for_each(|slot| _ = self.moves.remove(&slot));
        Ok(MapEvent::Stays(slots.clone()))
    }

    fn set_weight(&mut self, id: ShardId, weight: u16) -> Result<MapEvent, Refused> {
        check_weight(weight)?;
        self.shards.get_mut(&id).ok_or(Refused::UnknownShard(id))?.weight = weight;
        Ok(MapEvent::Weighed(id))
    }

    /// Adds a node as the primary of a new shard without slots. Changes nothing if it fails.
    fn new_shard(&mut self, primary: &Founder, label: Id, weight: u16, at: Time) -> Result<ShardId, Refused> {
        check_weight(weight)?;
        let id = ShardId(self.next_shard);
        let next_shard = self.next_shard.checked_add(1).ok_or(Refused::TooManyShards)?;
        self.new_node(primary, id)?;
        self.next_shard = next_shard;
        let shard = Shard {
            label,
            primary: primary.id,
            run: primary.run,
            incarnation: self.take_incarnation(),
            birth: at,
            since: self.epoch.next(),
            has_all: false,
            weight,
            is_restamped: false,
            outlived: Epoch::default(),
            failed_over: Epoch::default(),
            reshaped: Epoch::default(),
        };
        self.shards.insert(id, shard);
        Ok(id)
    }

    fn new_node(&mut self, node: &Founder, shard: ShardId) -> Result<(), Refused> {
        if self.nodes.contains_key(&node.id) {
            return Err(Refused::KnownNode(node.id));
        }
        if self.nodes.len() >= NODES_MAX {
            return Err(Refused::TooManyNodes(NODES_MAX));
        }
        let addresses = node.addresses.clone();
        self.nodes.insert(node.id, Node { addresses, shard, run: node.run, health: Health::Up });
        Ok(())
    }

    fn take_incarnation(&mut self) -> Incarnation {
        // Skips incarnations that a shard has kept while the numbers wrapped around: at most one for each shard.
        loop {
            let incarnation = self.next_incarnation;
            self.next_incarnation = incarnation.next();
            if self.shards.values().all(|shard| shard.incarnation != incarnation) {
                return incarnation;
            }
        }
    }
}

/// More changes than a map can have in a millisecond.
const CLAIM_EPOCHS_PER_MS: u64 = 1_000;

// Otherwise a promotion might find no free incarnation.
const _: () = assert!(NODES_MAX < Incarnation::COUNT as usize);

const fn check_weight(weight: u16) -> Result<(), Refused> {
    if weight == 0 || weight > WEIGHT_MAX { Err(Refused::Weight) } else { Ok(()) }
}

#[cfg(test)]
#[path = "map_tests.rs"]
mod tests;
