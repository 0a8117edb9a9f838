//! The commands of the operator: hand-overs and slot moves.

use std::collections::BTreeSet;

use node_cluster::{ClusterMap, MapCommand, NodeId, ShardId};
use node_protocol::slot::{Slot, SlotSet};
use rand::{
    RngExt,
    seq::{IndexedRandom, IteratorRandom},
};

use super::{Load, Region, What, clients::KEYS};

/// How many slots are moved at once, at most.
const SLOTS_MOVED: usize = 5;

impl Region {
    /// Runs a command of the operator: a hand-over, or a move of the slots of some keys.
    pub(crate) fn operate(&mut self) {
        let map = self.raft.map().clone();
        let shards: Vec<_> = self.shards().map(|(id, shard)| (id, shard.primary)).collect();
        let (id, primary) = shards[self.random.random_range(0..shards.len())];
        let hands_over = if self.loses_replicas { (1, 8) } else { (1, 2) };
        if self.random.random_ratio(hands_over.0, hands_over.1) || shards.len() == 1 {
            let replicas: Vec<NodeId> = map.replicas(id).map(|(node, _)| node).collect();
            let Some(to) = replicas.choose(&mut self.random).copied() else { return };
            let index = self.index_of(primary);
            self.soon(index, 5, What::HandOver(to));
        } else {
            let (to, _) = shards[self.random.random_range(0..shards.len())];
            if self.loses_replicas && to != id {
                return self.begin_move_of_key(id, to);
            }
            self.begin_move(to);
        }
    }

    /// Starts to move half the slots of one shard to another, as a rebalance does.
    pub(crate) fn rebalance(&mut self) {
        let map = self.raft.map().clone();
        let mut shards: Vec<_> = self.shards().map(|(id, _)| id).collect();
        shards.sort_by_key(|id| map.slots(*id).len());
        let [to, .., from] = shards[..] else { return };
        let slots = map.slots(from);
        let slots: SlotSet = slots.iter().filter(|slot| map.target(*slot).is_none() && self.random.random()).collect();
        if !slots.is_empty() {
            self.append(None, MapCommand::Move { slots, to });
        }
    }

    /// Starts to move the slot of one key between two shards, if there is such a slot.
    fn begin_move_of_key(&mut self, from: ShardId, to: ShardId) {
        let map = self.raft.map().clone();
        let may_move = |slot: &Slot| map.owner(*slot) == Some(from) && map.target(*slot).is_none();
        let slot = KEYS.iter().map(|key| Slot::of(key)).filter(may_move).choose(&mut self.random);
        if let (Some(slot), Some(shard)) = (slot, map.shard(to)) {
            self.lose_replica_soon(self.index_of(shard.primary), 20);
            self.append(None, MapCommand::Move { slots: [slot].into_iter().collect(), to });
        }
    }

    fn begin_move(&mut self, to: ShardId) {
        let map = self.raft.map().clone();
        let slots = match self.load {
            Load::Registers => {
                let keys = self.random.random_range(1..=2);
                KEYS.sample(&mut self.random, keys).map(|key| Slot::of(key)).collect()
            }
            Load::Mixed { .. } => self.slots_of_one_shard(&map),
        };
        let owners: BTreeSet<_> = slots.iter().map(|slot| map.owner(slot)).collect();
        if owners.len() == 1 && slots.iter().all(|slot| map.target(slot).is_none()) {
            self.moved_last = slots.clone();
            self.append(None, MapCommand::Move { slots, to });
        }
    }

    /// Returns some slots of one shard. Often these are the slots that were moved last, which then return or move on.
    fn slots_of_one_shard(&mut self, map: &ClusterMap) -> SlotSet {
        if !self.moved_last.is_empty() && self.random.random_ratio(1, 2) {
            return self.moved_last.clone();
        }
        let used = self.load.slots();
        let Some(owner) = used.iter().choose(&mut self.random).map(|slot| map.owner(slot)) else {
            return SlotSet::new();
        };
        let alike: Vec<Slot> = used.iter().filter(|slot| map.owner(*slot) == owner).collect();
        let count = self.random.random_range(1..=SLOTS_MOVED);
        alike.sample(&mut self.random, count).copied().collect()
    }
}
