//! Slot transfers: the last step of a slot move, in which the slots change hands between two primaries a moment before
//! the map records it.
//!
//! The map names one owner for a slot that moves. For the last step of the move, a change of the map is too slow:
//! agreeing on it takes disk syncs on several nodes, and no client may write to the slot meanwhile. So the map decides
//! *before*: a move is *prepared*, and from then on the owner's primary may give the slots to the target's primary with
//! a single message. The map confirms the transfer afterwards.
//!
//! # Which node may serve
//! While a move is prepared:
//! - The node that was the owner's primary at the time of the preparation, until it **gives** the slots. It cannot take
//!   that back.
//! - The node that was the target's primary at that time, from when it **takes** the slots.
//! - No other node. A new primary of the owner does not know whether the former one has given the slots: the move is
//!   *in doubt*, and the new primary waits until the target settles it.
//!
//! # Which node settles the move
//! The target's primary, since only it knows whether it has taken the slots. It reports [`Moved`](MapCommand::Moved).
//! If the move is in doubt and it has not taken them, it reports [`Unprepare`](MapCommand::Unprepare), after which it
//! refuses any offer that may still arrive. A refusal is final, so the owner continues to serve as soon as it hears of
//! one, and reports it too. It does the same if it decides not to give the slots ([`withdraw`](Transfers::withdraw)).
//!
//! If the target's primary is replaced, its lease is over, and slots that it may have taken count as lost with it. The
//! map voids the move, and the owner continues, since it still has everything that it gave. Therefore the target:
//! - takes slots only while a replica is connected ([`may_take`](Transfers::may_take)), and reports the move only when
//!   a replica has the slots. Otherwise its failure would lose data that the owner still had. `transfers/backing.rs`
//!   says how long it waits for that;
//! - does not confirm to clients meanwhile that a replica has a write ([`is_unconfirmed`](Transfers::is_unconfirmed)),
//!   since the write would be lost if the move were voided;
//! - does not resign meanwhile, since that would lose the slots for no reason.
//!
//! The owner does not resign either between giving the slots and the confirmation by the map
//! ([`resigns`](Transfers::resigns)). Its successor would not know which node has the slots, and the target might
//! confirm them before a replica has them.
//! A feed that begins again clears the records that had arrived. So the target takes only slots that the latest feed
//! has delivered in full, and ignores late messages of an earlier feed ([`brings`](Transfers::brings)), which would
//! mark cleared records as seen. It refuses to restart a feed for slots that it has taken, even after the move is
//! settled: connections may still follow an older map. Before the owner gives the slots, it ensures that no client
//! writes to them and that every write has been acknowledged.
//!
//! # Slots that return to their owner
//! Possibly no remaining node knows the last stamps of the former target. So before an owner serves such slots again,
//! it moves its clock past those stamps, as a new primary does. Until then the slots are held
//! ([`returning`](Transfers::returning)).
//!
//! # Rejected alternatives
//! - Giving without preparing, with the target asking the map: if the owner's primary fails after sending the message,
//!   two nodes may believe that the slots are theirs.
//! - Letting the next primary of the target continue with the data it has: no node knows whether that includes
//!   everything the owner had.
//! - Confirming a move at once, while the former owner keeps following the slots until a replica has them: a promoted
//!   replica would have to find that node and fetch the slots from it, while the map can simply void a move that it has
//!   not confirmed.

mod backing;
mod limits;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use node_protocol::slot::{Slot, SlotSet};
use serde::{Deserialize, Serialize};

use self::backing::Backing;
pub use self::backing::Following;
use super::{
    command::MapCommand,
    id::{Epoch, NodeId, Run, ShardId},
    map::ClusterMap,
};

/// The slots that one process has given and taken and that the map has not settled yet.
#[derive(Clone, Debug)]
pub struct Transfers {
    me: NodeId,
    run: Run,
    /// By the epoch of their preparation.
    given: BTreeMap<Epoch, Given>,
    taken: BTreeMap<Epoch, Taken>,
    /// For each slot that this process has taken and the map has settled since: the epoch of the last such preparation.
    settled: BTreeMap<Slot, Epoch>,
    /// The epochs of prepared moves in which this process neither gives nor takes slots any more.
    void: BTreeSet<Epoch>,
    /// The slots that feeds deliver, by the sender and the epoch since which they move.
    arriving: BTreeMap<(NodeId, Epoch), Arriving>,
    /// The number of feeds that have begun.
    feeds: u64,
    returning: SlotSet,
    is_resigning: bool,
    /// The epoch at which the shard's present primary was promoted, and when this process noticed, in monotonic time.
    primary_since: Option<(Epoch, Duration)>,
}

#[derive(Clone, Debug)]
struct Given {
    slots: SlotSet,
    /// Whether the target has confirmed that it took the slots.
    is_taken: bool,
}

#[derive(Clone, Debug)]
struct Taken {
    slots: SlotSet,
    /// The time from which replicas are waited for, in monotonic time, once it is set.
    at: Option<Duration>,
}

#[derive(Clone, Debug)]
struct Arriving {
    /// The number of the latest feed.
    feed: u64,
    slots: SlotSet,
    /// Whether the feed has delivered everything that existed when it began.
    is_whole: bool,
}

/// An offer from the owner's primary: these slots are yours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The epoch at which the slots were prepared.
    pub prepared: Epoch,
    /// The node that gives the slots.
    pub from: NodeId,
    /// The node that is to take them.
    pub to: NodeId,
    /// The run of that node that has received everything.
    pub run: Run,
}

/// The answer to an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OfferReply {
    /// The target has taken the slots and serves them.
    Taken,
    /// The target has not taken the slots and never will.
    Refused,
    /// The move is settled or was for another node: the map has the result.
    AskTheMap,
}

/// How a node treats a slot, beyond what the map says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SlotOverride {
    /// As the map says.
    Plain,
    /// The slot was given, and it is not known yet whether the target has taken it.
    Given,
    /// The slot was given and the target has taken it.
    Gone,
    /// This node has taken the slot.
    Taken,
    /// The slot returns to this node, which must move its clock first.
    Returning,
}

/// The slots cannot be given: the map has changed, the transfer was withdrawn, or this primary is resigning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the slots may not be given now")]
pub struct MayNotGive;

impl Transfers {
    /// Returns the state of a process that has just started.
    pub fn new(me: NodeId, run: Run) -> Self {
        Self {
            me,
            run,
            given: BTreeMap::new(),
            taken: BTreeMap::new(),
            settled: BTreeMap::new(),
            void: BTreeSet::new(),
            arriving: BTreeMap::new(),
            feeds: 0,
            returning: SlotSet::new(),
            is_resigning: false,
            primary_since: None,
        }
    }

    /// Returns how this node treats a slot, beyond what the map says.
    pub fn keeping(&self, slot: Slot) -> SlotOverride {
        let is_given = |given: &&Given| given.slots.contains(slot);
        match self.given.values().find(is_given) {
            Some(given) if given.is_taken => SlotOverride::Gone,
            Some(_) => SlotOverride::Given,
            None if self.taken.values().any(|taken| taken.slots.contains(slot)) => SlotOverride::Taken,
            None if self.returning.contains(slot) => SlotOverride::Returning,
            None => SlotOverride::Plain,
        }
    }

    /// Returns whether this node treats all slots as the map says.
    pub fn follows_map(&self) -> bool {
        self.given.is_empty() && self.taken.is_empty() && self.returning.is_empty()
    }

    /// Returns sets that together contain every slot that this node treats differently from the map. The slots of one
    /// set are all treated alike, apart from differences in the map.
    pub(super) fn sets(&self) -> impl Iterator<Item = &SlotSet> {
        let taken = self.taken.values().map(|taken| &taken.slots);
        self.given.values().map(|given| &given.slots).chain(taken).chain([&self.returning])
    }

    /// Returns the slots of this node, according to the map and to what it has given and taken: those that a flush
    /// concerns.
    pub fn own(&self, map: &ClusterMap) -> SlotSet {
        let mut own = self.shard(map).map(|shard| map.slots(shard)).unwrap_or_default();
        self.taken.values().for_each(|taken| own.add(&taken.slots));
        self.given.values().for_each(|given| own.subtract(&given.slots));
        own
    }

    /// Returns whether this node has taken slots that the map has not confirmed yet.
    pub fn is_unconfirmed(&self) -> bool {
        !self.taken.is_empty()
    }

    /// Returns the slots that return to this node once its clock has moved past all stamps that a former primary may
    /// have issued.
    pub const fn returning(&self) -> &SlotSet {
        &self.returning
    }

    /// Records that the clock has been moved for these slots.
    pub fn returned(&mut self, slots: &SlotSet) {
        slots.iter().for_each(|slot| _ = self.returning.remove(slot));
    }

    /// Records a change of the map.
    pub fn follow(&mut self, former: &ClusterMap, map: &ClusterMap) {
        let shard = self.primary_of(map);
        let is_open = |prepared: Epoch| map.moves_prepared(prepared).next().is_some();
        let is_back = |slot: Slot| {
            shard.is_some()
                && map.owner(slot) == shard
                && map.moving(slot).is_none_or(|moving| moving.prepared.is_none())
        };
        let in_doubt = former.moving_slots().filter(|(slot, moving)| moving.is_in_doubt() && is_back(*slot));
        let in_doubt = in_doubt.map(|(slot, _)| slot);
        let mut returning: SlotSet = in_doubt.chain(self.returning.iter().filter(|slot| is_back(*slot))).collect();
        self.given.retain(|prepared, given| {
            let stays = shard.is_some() && map.moves_prepared(*prepared).any(|(_, moving)| !moving.is_in_doubt());
            if !stays {
                returning.extend(given.slots.iter().filter(|slot| is_back(*slot)));
            }
            stays
        });
        self.returning = returning;
        let settled = self.taken.extract_if(.., |prepared, _| shard.is_none() || !is_open(*prepared));
        for (prepared, Taken { slots, .. }) in settled.collect::<Vec<_>>() {
            self.settled.extend(slots.iter().map(|slot| (slot, prepared)));
        }
        self.void.retain(|prepared| *prepared > map.epoch() || is_open(*prepared));
        self.arriving.retain(|(_, since), Arriving { slots, .. }| {
            let arrives =
                |slot| map.moving(slot).is_some_and(|moving| Some(moving.to) == shard && moving.since == *since);
            slots.iter().any(arrives)
        });
    }

    /// Gives the slots that were prepared at this epoch, irrevocably. The caller must deliver the offer, with as many
    /// attempts as that takes.
    ///
    /// # Errors
    /// Returns [`MayNotGive`] and gives nothing if the slots may not be given.
    pub fn give(&mut self, map: &ClusterMap, prepared: Epoch) -> Result<Offer, MayNotGive> {
        let (slot, moving) = map.moves_prepared(prepared).next().ok_or(MayNotGive)?;
        let shard = self.primary_of(map).filter(|shard| map.owner(slot) == Some(*shard));
        let is_resigning = self.is_resigning && !self.has_given(prepared);
        if shard.is_none() || moving.is_in_doubt() || is_resigning || self.void.contains(&prepared) {
            return Err(MayNotGive);
        }
        let target = map.shard(moving.to).ok_or(MayNotGive)?;
        self.given.entry(prepared).or_insert_with(|| Given { slots: map.prepared(prepared), is_taken: false });
        Ok(Offer { prepared, from: self.me, to: target.primary, run: target.run })
    }

    /// Returns whether the slots that were prepared at this epoch have been given and are not settled.
    pub fn has_given(&self, prepared: Epoch) -> bool {
        self.given.contains_key(&prepared)
    }

    /// Records the target's answer.
    pub fn answered(&mut self, prepared: Epoch, answer: OfferReply) {
        match answer {
            OfferReply::Taken => _ = self.given.get_mut(&prepared).map(|given| given.is_taken = true),
            OfferReply::Refused if self.given.remove(&prepared).is_some() => _ = self.void.insert(prepared),
            OfferReply::Refused | OfferReply::AskTheMap => {}
        }
    }

    /// Decides never to give the slots that were prepared at this epoch. Returns whether that succeeded: slots that
    /// were given cannot be withdrawn.
    pub fn withdraw(&mut self, prepared: Epoch) -> bool {
        let may_withdraw = !self.has_given(prepared);
        if may_withdraw {
            self.void.insert(prepared);
        }
        may_withdraw
    }

    /// Takes the offered slots, or refuses them.
    pub fn take(&mut self, map: &ClusterMap, offer: &Offer) -> OfferReply {
        let Offer { prepared, from, to, run } = *offer;
        if self.taken.contains_key(&prepared) {
            return OfferReply::Taken;
        }
        let slots = map.prepared(prepared);
        // Another process may have taken the slots, or this one, if the move has been settled since.
        let is_settled = slots.is_empty() && prepared <= map.epoch();
        if is_settled || (to, run) != (self.me, self.run) {
            return OfferReply::AskTheMap;
        }
        let may_take = !self.is_resigning
            && !self.void.contains(&prepared)
            && slots.iter().next().and_then(|slot| map.moving(slot)).is_some_and(|moving| {
                let arriving = self.arriving.get(&(from, moving.since)).filter(|arriving| arriving.is_whole);
                self.primary_of(map) == Some(moving.to)
                    && !moving.is_in_doubt()
                    && arriving.is_some_and(|arriving| slots.iter().all(|slot| arriving.slots.contains(slot)))
            });
        if may_take {
            self.taken.insert(prepared, Taken { slots, at: None });
            OfferReply::Taken
        } else {
            self.void.insert(prepared);
            OfferReply::Refused
        }
    }

    /// Returns whether this node may take slots now: whether its replicas would let them survive its failure.
    pub fn may_take(&mut self, map: &ClusterMap, now: Duration, replicas: &[Following]) -> bool {
        let shard = self.primary_of(map);
        shard.is_none_or(|shard| self.backing(map, shard, now, replicas).may_take())
    }

    /// Returns the monotonic time up to which replicas must have everything before the taken slots can be confirmed.
    pub fn replicas_needed_as_of(&self) -> Option<Duration> {
        self.taken.values().filter_map(|taken| taken.at).max()
    }

    /// Returns the commands with which this node settles prepared moves; it repeats them until the map shows the
    /// result. `now` is monotonic time; `replicas` are the replicas that this node feeds.
    pub fn settle(&mut self, map: &ClusterMap, now: Duration, replicas: &[Following]) -> Vec<MapCommand> {
        let Some(shard) = self.primary_of(map) else { return Vec::new() };
        let backing = self.backing(map, shard, now, replicas);
        let prepared =
            map.moving_slots().filter_map(|(slot, moving)| Some((moving.prepared?, (map.owner(slot), moving))));
        let prepared: BTreeMap<_, _> = prepared.collect();
        let mut commands = Vec::new();
        for (prepared, (owner, moving)) in prepared {
            if let Some(taken) = self.taken.get_mut(&prepared) {
                if backing.may_confirm(*taken.at.get_or_insert(now), moving.is_in_doubt()) {
                    commands.push(MapCommand::Moved { prepared });
                }
                continue;
            }
            if moving.to == shard && moving.is_in_doubt() {
                self.void.insert(prepared);
            }
            let is_target_or_owner = moving.to == shard || owner == Some(shard) && !moving.is_in_doubt();
            if is_target_or_owner && self.void.contains(&prepared) {
                commands.push(MapCommand::Unprepare { prepared });
            }
        }
        commands
    }

    /// Records that a feed of these slots begins, or begins again, which clears the records that had arrived. Returns
    /// the feed's number, or `None` if it may not begin because this node has taken the slots.
    pub fn begin_feed(&mut self, from: NodeId, since: Epoch, slots: &SlotSet) -> Option<u64> {
        let is_settled = |slot| self.settled.get(&slot).is_some_and(|prepared| *prepared > since);
        if slots.iter().any(is_settled) || self.taken.values().any(|taken| taken.slots.meets(slots)) {
            return None;
        }
        self.feeds += 1;
        self.arriving.retain(|_, other| !other.slots.meets(slots));
        let arriving = Arriving { feed: self.feeds, slots: slots.clone(), is_whole: false };
        self.arriving.insert((from, since), arriving);
        Some(self.feeds)
    }

    /// Returns whether the feed with this number is still valid: its slots still move, and no later feed has begun for
    /// any of them.
    pub fn brings(&self, from: NodeId, since: Epoch, feed: u64) -> bool {
        self.arriving.get(&(from, since)).is_some_and(|arriving| arriving.feed == feed)
    }

    /// Records that the feed with this number has delivered everything that existed when it began. Has no effect if
    /// another feed has begun since.
    pub fn finish_feed(&mut self, from: NodeId, since: Epoch, feed: u64) {
        let arriving = self.arriving.get_mut(&(from, since)).filter(|arriving| arriving.feed == feed);
        arriving.into_iter().for_each(|arriving| arriving.is_whole = true);
    }

    /// Records that this primary wants to resign in favour of a replica. Returns whether it may: not while slots that
    /// it has given or taken are unsettled. If it may, it neither gives nor takes slots until [`stays`](Self::stays).
    pub fn resigns(&mut self) -> bool {
        self.is_resigning |= self.taken.is_empty() && self.given.is_empty();
        self.is_resigning
    }

    /// Records that the resignation has ended.
    pub const fn stays(&mut self) {
        self.is_resigning = false;
    }

    /// Returns what this primary can expect of its replicas.
    fn backing<'a>(
        &mut self,
        map: &ClusterMap,
        shard: ShardId,
        now: Duration,
        replicas: &'a [Following],
    ) -> Backing<'a> {
        let began = map.shard(shard).map(|shard| shard.since).unwrap_or_default();
        let (_, since) =
            *self.primary_since.insert(self.primary_since.filter(|(known, _)| *known == began).unwrap_or((began, now)));
        Backing { now, since, has_replicas: map.replicas(shard).next().is_some(), replicas }
    }

    fn shard(&self, map: &ClusterMap) -> Option<ShardId> {
        map.shard_of(self.me).map(|(id, _)| id)
    }

    /// Returns the shard whose primary is this process, according to the map.
    fn primary_of(&self, map: &ClusterMap) -> Option<ShardId> {
        let (id, shard) = map.shard_of(self.me)?;
        ((shard.primary, shard.run) == (self.me, self.run)).then_some(id)
    }
}

#[cfg(test)]
#[path = "transfers_tests.rs"]
mod tests;
