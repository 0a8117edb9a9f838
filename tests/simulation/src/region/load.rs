//! What the clients of a region are for, and which slots they use.

use std::{collections::BTreeSet, rc::Rc, sync::LazyLock, time::Duration};

use clock::{Origin, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};
use node_store::{SeenTable, Store};
use rand::RngExt;
use scenario::history::RegionIndex;

use super::{
    Process, Region,
    clients::{Command, KEYS},
};
use crate::{
    journal::Journal,
    names::{SLOTS, slot},
    world::Pressure,
};

/// The purpose of a region's clients.
#[derive(Clone, Debug)]
pub(crate) enum Load {
    /// To test whether a few keys are linearizable, in a single region.
    Registers,
    /// To run the shared load, in one of several regions.
    Mixed {
        /// The index of the region.
        place: RegionIndex,
        journal: Rc<Journal>,
    },
}

impl Load {
    pub(super) const fn is_of_registers(&self) -> bool {
        matches!(self, Self::Registers)
    }

    /// Returns the time of the world; zero in a single region.
    pub(super) fn now(&self) -> Duration {
        match self {
            Self::Registers => Duration::ZERO,
            Self::Mixed { journal, .. } => journal.now.get(),
        }
    }

    /// Returns the slots that the region serves.
    pub(super) fn slots(&self) -> &'static SlotSet {
        match self {
            Self::Registers => &ALL_SLOTS,
            Self::Mixed { .. } => &KEY_SLOTS,
        }
    }

    /// Marks the slots that no client uses as seen, for every origin that the store knows. Otherwise a world would
    /// spend most of its time on feeds that search 16,384 empty slots.
    pub(super) fn count_unused_as_seen(&self, seen: &mut SeenTable, store: &Store) {
        let known = (0..store.stripes()).flat_map(|index| store.lock(index).seen().origins().collect::<Vec<_>>());
        let known: BTreeSet<Origin> = known.chain([store.origin()]).collect();
        let unused = match self {
            Self::Registers => &UNUSED_BY_REGISTERS,
            Self::Mixed { .. } => &UNUSED,
        };
        for slots in unused.iter() {
            known.iter().for_each(|origin| seen.advance(slots, *origin, Time::MAX));
        }
    }
}

/// All slots.
static ALL_SLOTS: LazyLock<SlotSet> = LazyLock::new(SlotSet::all);
/// The slots of the keys that clients use in one of several regions. All others belong to a shard that is always down.
static KEY_SLOTS: LazyLock<SlotSet> = LazyLock::new(|| (0..SLOTS).map(slot).collect());

/// The slots that no client uses.
static UNUSED: LazyLock<Vec<SlotRange>> = LazyLock::new(|| all_except(&KEY_SLOTS));
/// The slots that no client of a single region uses.
static UNUSED_BY_REGISTERS: LazyLock<Vec<SlotRange>> =
    LazyLock::new(|| all_except(&KEYS.iter().map(|key| Slot::of(key)).collect()));

fn all_except(slots: &SlotSet) -> Vec<SlotRange> {
    let mut others = SlotSet::all();
    others.subtract(slots);
    others.ranges().to_vec()
}

impl Region {
    /// Chooses the next request of a client in a single region.
    pub(super) fn choose(&mut self) -> (&'static [u8], Command) {
        let key = KEYS[self.random.random_range(0..KEYS.len())];
        let command = match self.random.random_range(0..20) {
            0..6 => {
                self.values += 1;
                Command::Set(self.values * 1_000)
            }
            6..8 if self.deletes => Command::Delete,
            // After a loss a counter could reach the same value again, which would prove nothing.
            8..10 if !self.is_stormy => Command::Increment,
            _ => Command::Get,
        };
        (key, command)
    }

    /// Returns the indexes of a slot's primary and of its replicas, according to the map.
    pub(crate) fn holders(&self, slot: Slot) -> Vec<usize> {
        let map = self.raft.map();
        let replicas = map.owner(slot).into_iter().flat_map(|shard| map.replicas(shard));
        self.owner_index(slot).into_iter().chain(replicas.map(|(node, _)| self.index_of(node))).collect()
    }

    /// Returns the index of a slot's primary, according to the map.
    pub(crate) fn owner_index(&self, slot: Slot) -> Option<usize> {
        let map = self.raft.map();
        let primary = map.shard(map.owner(slot)?)?.primary;
        self.processes.iter().position(|process| process.node.id == primary)
    }

    /// Returns the primary of a key's slot, according to the map.
    pub(crate) fn owner(&self, name: &[u8]) -> Option<&Process> {
        self.owner_index(Slot::of(name)).map(|index| &self.processes[index])
    }

    /// Returns whether the region becomes full.
    pub(crate) fn fills(&self) -> bool {
        self.make.pressure.is_some_and(Pressure::fills)
    }

    /// Returns whether the region evicts.
    pub(crate) fn evicts(&self) -> bool {
        self.make.pressure.is_some_and(Pressure::evicts)
    }

    /// Returns whether a write of this region at this time may have been lost with its primary.
    pub(crate) fn may_have_lost(&self, at: Duration) -> bool {
        self.injuries.iter().any(|it| at >= it.from && it.until.is_none_or(|until| at <= until))
    }
}
