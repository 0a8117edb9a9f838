//! Routing: where each command belongs, derived from the map for one node, so that a request costs one array read.
//!
//! The map says which shard owns a slot, and a node looks that up for every request, some million times a second. So
//! each map is turned once into a [`Routing`]: for every slot, the index of a [`SlotRoute`] with everything that *this*
//! node needs to know about it. A `Routing` never changes. When the map or the set of held slots changes, a new one is
//! built.
//!
//! # Answers to clients
//! As in the Redis Cluster specification ("MOVED Redirection", "ASK Redirection", "Multiple keys operations"), with the
//! texts of Redis 7.0:
//!
//! | the slot | this node | answer |
//! |---|---|---|
//! | has no owner | any | CLUSTERDOWN Hash slot not served |
//! | of this shard | primary with a lease | is executed |
//! | of this shard | primary without a lease | CLUSTERDOWN The cluster is down; for reads too, which might be stale |
//! | of this shard | replica, for a read after READONLY | is executed |
//! | of this shard | replica, for anything else | MOVED to the primary |
//! | of another shard | any | MOVED to that shard's primary |
//!
//! # Slots that move
//! A slot has one owner at any time. In Redis, the keys of a moving slot are split between source and target; here, all
//! keys are at the source until it gives the slot, and then all are at the target. So the source continues to serve the
//! slot, including commands on several keys. Between the last record that it sends and the target's confirmation,
//! neither node may answer for a moment. During that time the slot is *held*, and requests wait ([`Route::Hold`]).
//! After that the source answers MOVED to the target, which serves the slot although the map may not say so yet
//! ([`Transfers`]).
//!
//! Requests do not wait without limit: if a slot is held for too long, the shell sets [`Access::waited`], and the
//! client gets TRYAGAIN. Redis has ASK for this case, but here that would send clients to a node that may not answer
//! either, and they would give up.
//!
//! A client that reaches the target of a prepared move is only moments too early. So its request waits there as well,
//! since the source would soon send it back anyway. If the slot is still not served after the wait, the client is sent
//! to the source. If the move is not prepared, the target knows that the source serves the slot, and answers MOVED at
//! once. ASKING only changes the answer from MOVED to TRYAGAIN.
//!
//! The same applies to a replica that is about to replace its primary in a manual failover: the former primary may
//! learn of it first and send clients to the replica. So if a slot is held at a replica, requests that the replica
//! would otherwise redirect wait there.

use std::{collections::BTreeMap, fmt};

use node_protocol::slot::{SLOTS, Slot, SlotRange, SlotSet};

use super::{
    id::{Epoch, NodeId, ShardId},
    map::{Addresses, ClusterMap, Moving, Role},
    transfers::{SlotOverride, Transfers},
};

/// The routing of one node; see the module documentation.
#[derive(Clone, Debug)]
pub struct Routing {
    epoch: Epoch,
    /// This node's role, if it is in the cluster.
    role: Option<Role>,
    /// Whether any slot that this node serves is held.
    holds: bool,
    /// Whether requests may wait: for a held slot, or for one that this node is about to take.
    waits: bool,
    /// For each slot, its index in `ways`.
    slots: Box<[u16]>,
    /// All different, so there are at most as many as slots.
    ways: Vec<SlotRoute>,
}

/// The properties of a command and its client that affect the routing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// The command may change keys.
    pub writes: bool,
    /// The client has sent READONLY: it accepts the data of a replica.
    pub readonly_session: bool,
    /// The client has sent ASKING just before.
    pub asking: bool,
    /// The client is connected over TLS, and is redirected to a port with TLS.
    pub over_tls: bool,
    /// This node's lease is valid.
    pub leased: bool,
    /// The command has already waited as long as any command may.
    pub waited: bool,
}

/// Where a command belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route<'r> {
    /// To this node.
    Here,
    /// To no node for a moment: decide again with the next routing.
    Hold,
    /// To the node at this `HOST:PORT`, like all commands on the slot.
    Moved(&'r str),
    /// To no node yet.
    TryAgain,
    /// To no node: the slot has no owner.
    Unserved,
    /// To no node: this node has no valid lease.
    Down,
    /// To a primary, but the command has no key that says which.
    ReadOnly,
}

impl Route<'_> {
    /// Returns the error that the client gets for a command on keys of `slot`.
    pub fn error(self, slot: Slot) -> impl fmt::Display {
        fmt::from_fn(move |f| match self {
            Self::Moved(to) => write!(f, "MOVED {slot} {to}"),
            Self::Here | Self::Hold | Self::TryAgain => f.write_str(TRY_AGAIN),
            Self::Unserved => f.write_str("CLUSTERDOWN Hash slot not served"),
            Self::Down => f.write_str("CLUSTERDOWN The cluster is down"),
            Self::ReadOnly => f.write_str("READONLY You can't write against a read only replica."),
        })
    }
}

/// Redis sends TRYAGAIN only for commands on several keys; this server sends it for any command.
const TRY_AGAIN: &str = "TRYAGAIN The slot is being handed over";

/// The error for a command whose keys are in several slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("CROSSSLOT Keys in request don't hash to the same slot")]
pub struct CrossSlot;

/// Returns the slot of all these keys; `None` if there are no keys.
///
/// # Errors
/// Returns [`CrossSlot`] if the keys are in different slots.
#[inline]
pub fn common_slot<'k>(keys: impl IntoIterator<Item = &'k [u8]>) -> Result<Option<Slot>, CrossSlot> {
    let mut keys = keys.into_iter();
    let Some(slot) = keys.next().map(Slot::of) else { return Ok(None) };
    if keys.all(|key| Slot::of(key) == slot) { Ok(Some(slot)) } else { Err(CrossSlot) }
}

impl Routing {
    /// Returns the routing of the node `me` for a map, with no slot held.
    pub fn new(map: &ClusterMap, me: NodeId) -> Self {
        Self::holding(map, me, &SlotSet::new(), None)
    }

    /// Returns the routing of the node `me` for a map, with the `held` slots and the slots that it has given or taken.
    /// Holding a slot only matters if `me` serves the slot or is about to.
    pub fn holding(map: &ClusterMap, me: NodeId, held: &SlotSet, transfers: Option<&Transfers>) -> Self {
        let mine = map.shard_of(me).map(|(shard, _)| shard);
        let role = map.role(me);
        let transfers = transfers.filter(|transfers| !transfers.follows_map());
        let (mut ways, mut indexes, mut slots) = (Vec::new(), BTreeMap::new(), Vec::with_capacity(usize::from(SLOTS)));
        // Requests wait while this runs, so it works on runs of slots.
        let starts = starts(map, held, transfers);
        let ends = starts.iter().skip(1).copied().chain([SLOTS]);
        for (start, end) in starts.iter().zip(ends) {
            let Some(slot) = Slot::new(*start) else { continue };
            let kind = Kind::of(map, slot, map.moving(slot), held.contains(slot), transfers);
            let way = *indexes.entry(kind).or_insert_with(|| {
                ways.push(SlotRoute::new(map, kind, mine.zip(role)));
                (ways.len() - 1) as u16
            });
            slots.resize(usize::from(end), way);
        }
        let slots = slots.into_boxed_slice();
        let holds = ways.iter().any(|way| way.role == SlotRole::Serves && way.held);
        let is_early =
            |way: &SlotRoute| way.role == SlotRole::Follows && way.held || way.role == SlotRole::Awaits { soon: true };
        let waits = holds || ways.iter().any(is_early);
        Self { epoch: map.epoch(), role, holds, waits, slots, ways }
    }

    /// Returns the epoch of the map that the routing is for.
    pub const fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns this node's role, if it is in the cluster.
    pub const fn role(&self) -> Option<Role> {
        self.role
    }

    /// Returns whether any slot that this node serves is held.
    pub const fn holds(&self) -> bool {
        self.holds
    }

    /// Returns whether requests may wait: for a held slot, or for one that this node is about to take.
    pub const fn waits(&self) -> bool {
        self.waits
    }

    /// Returns where a command on keys of `slot` belongs.
    #[inline]
    pub fn route(&self, slot: Slot, access: Access) -> Route<'_> {
        let way = &self.ways[usize::from(self.slots[usize::from(slot.number())])];
        if way.role == SlotRole::Serves && access.leased && !way.held {
            return Route::Here;
        }
        way.route(access)
    }

    /// Returns where a command without keys belongs. A command that writes, such as FLUSHALL, concerns all slots of
    /// this node.
    #[inline]
    pub fn route_keyless(&self, access: Access) -> Route<'_> {
        match self.role {
            _ if !access.writes => Route::Here,
            Some(Role::Replica) => Route::ReadOnly,
            _ if self.holds && !access.waited => Route::Hold,
            _ if self.holds => Route::TryAgain,
            _ if !access.leased => Route::Down,
            _ => Route::Here,
        }
    }
}

/// Returns the starts of runs of consecutive slots that are treated alike. Neighbouring runs may be alike too.
fn starts(map: &ClusterMap, held: &SlotSet, transfers: Option<&Transfers>) -> Vec<u16> {
    // Consecutive slots mostly move together.
    let mut moves: Vec<(SlotRange, Moving)> = Vec::new();
    for (slot, moving) in map.moving_slots() {
        let is_next =
            |(run, former): &&mut (SlotRange, Moving)| run.last.number() + 1 == slot.number() && *former == moving;
        match moves.last_mut().filter(is_next) {
            Some((run, _)) => run.last = slot,
            None => moves.push((SlotRange { first: slot, last: slot }, moving)),
        }
    }
    let sets = transfers.into_iter().flat_map(Transfers::sets).chain([held]);
    let of_sets = sets.flat_map(|slots| slots.ranges().iter().cloned());
    let runs = map.owners().map(|(run, _)| run).chain(moves.into_iter().map(|(run, _)| run)).chain(of_sets);
    let mut starts: Vec<u16> = runs.flat_map(|run| [run.first.number(), run.last.number() + 1]).collect();
    starts.sort_unstable();
    starts.dedup();
    starts
}

/// Everything that one node needs to know about a slot.
#[derive(Clone, Debug)]
struct SlotRoute {
    role: SlotRole,
    held: bool,
    /// The addresses of the primary to which clients are redirected.
    owner: Option<ClientAddresses>,
}

/// The role of a node for a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlotRole {
    /// The node is the primary that serves the slot.
    Serves,
    /// The node is a replica of the slot's owner.
    Follows,
    /// The node is the primary of the shard that the slot is moving to; `soon` if the move is prepared.
    Awaits { soon: bool },
    /// The node has no role for the slot.
    None,
}

/// Everything that distinguishes the routes of two slots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    owner: Option<ShardId>,
    target: Option<ShardId>,
    is_prepared: bool,
    is_in_doubt: bool,
    is_held: bool,
    keeping: SlotOverride,
}

impl Kind {
    fn of(map: &ClusterMap, slot: Slot, moving: Option<Moving>, is_held: bool, transfers: Option<&Transfers>) -> Self {
        Self {
            owner: map.owner(slot),
            target: moving.map(|moving| moving.to),
            is_prepared: moving.is_some_and(|moving| moving.prepared.is_some()),
            is_in_doubt: moving.as_ref().is_some_and(Moving::is_in_doubt),
            is_held,
            keeping: transfers.map_or(SlotOverride::Plain, |transfers| transfers.keeping(slot)),
        }
    }
}

impl SlotRoute {
    fn new(map: &ClusterMap, kind: Kind, mine: Option<(ShardId, Role)>) -> Self {
        let Kind { owner, target, keeping, .. } = kind;
        let role = match mine {
            Some((shard, Role::Primary)) if keeping == SlotOverride::Taken && target == Some(shard) => SlotRole::Serves,
            Some((shard, Role::Primary)) if owner == Some(shard) && keeping != SlotOverride::Gone => SlotRole::Serves,
            Some((shard, Role::Replica)) if owner == Some(shard) => SlotRole::Follows,
            Some((shard, Role::Primary)) if target == Some(shard) => SlotRole::Awaits { soon: kind.is_prepared },
            _ => SlotRole::None,
        };
        // A node that has taken a slot does not depend on what happens to the owner in the map.
        let is_kept_from_all = match keeping {
            SlotOverride::Given | SlotOverride::Returning => true,
            SlotOverride::Plain => kind.is_in_doubt,
            SlotOverride::Gone | SlotOverride::Taken => false,
        };
        let owner = if matches!(keeping, SlotOverride::Gone | SlotOverride::Taken) { target } else { owner };
        let primary = owner.and_then(|owner| map.node(map.shard(owner)?.primary));
        let owner = primary.map(|primary| ClientAddresses::new(&primary.addresses));
        Self { role, held: kind.is_held || is_kept_from_all, owner }
    }

    fn route(&self, access: Access) -> Route<'_> {
        let Some(owner) = &self.owner else { return Route::Unserved };
        let moved = Route::Moved(owner.at(access.over_tls));
        match self.role {
            // Checked before the lease, since the first lease of a new primary is on its way.
            SlotRole::Serves if self.held && !access.waited => Route::Hold,
            SlotRole::Serves if self.held => Route::TryAgain,
            SlotRole::Serves if !access.leased => Route::Down,
            SlotRole::Serves => Route::Here,
            SlotRole::Follows if access.readonly_session && !access.writes => Route::Here,
            SlotRole::Follows if self.held && !access.waited => Route::Hold,
            SlotRole::Awaits { soon: true } if !access.waited => Route::Hold,
            SlotRole::Awaits { .. } if access.asking => Route::TryAgain,
            SlotRole::Follows | SlotRole::Awaits { .. } | SlotRole::None => moved,
        }
    }
}

/// Where clients without and with TLS are redirected to reach a node: `HOST:PORT`.
#[derive(Clone, Debug)]
struct ClientAddresses {
    plain: Box<str>,
    over_tls: Box<str>,
}

impl ClientAddresses {
    fn new(addresses: &Addresses) -> Self {
        Self { plain: addresses.redirection(false).into(), over_tls: addresses.redirection(true).into() }
    }

    fn at(&self, over_tls: bool) -> &str {
        if over_tls { &self.over_tls } else { &self.plain }
    }
}

#[cfg(test)]
#[path = "routing_tests.rs"]
mod tests;
