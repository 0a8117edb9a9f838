//! Chooses the requests of clients, and records their results.

use std::{collections::BTreeSet, sync::LazyLock, time::Duration};

use clock::{Origin, Stamp, Time};
use node_core::{
    slot::{Slot, SlotRange, SlotSet},
    store::{Address, SeenTable, Store},
};
use rand::RngExt;
use scenario::history::{self, Action, ClientId, Key, Kind, Operation, RegionIndex, ValueId};

use super::{
    Process, Region,
    clients::{Client, Command, KEYS, Outcome, UnderWay},
};
use crate::names::{COUNTERS, FADING, LASTING, OWN, SHARED, found, key_of, keys, name_of, number_of, value_of};

/// The purpose of a region's clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    /// To test whether a few keys are linearizable, in a single region.
    Registers,
    /// To use keys of all kinds, in one of several regions.
    Kinds {
        /// The index of the region.
        place: RegionIndex,
        /// The number of its first client among those of all regions.
        first: u16,
    },
}

impl Load {
    /// Returns the slots that the region serves.
    pub(super) fn slots(self) -> &'static SlotSet {
        match self {
            Self::Registers => &ALL_SLOTS,
            Self::Kinds { .. } => &KEY_SLOTS,
        }
    }

    /// Marks the slots that no client uses as seen, for every origin that the store knows. Otherwise a world would
    /// spend most of its time on feeds that search 16,384 empty slots.
    pub(super) fn count_unused_as_seen(self, seen: &mut SeenTable, store: &Store) {
        let known = (0..store.stripes()).flat_map(|index| store.lock(index).seen().origins().collect::<Vec<_>>());
        let known: BTreeSet<Origin> = known.chain([store.origin()]).collect();
        let unused = match self {
            Self::Registers => &UNUSED_BY_REGISTERS,
            Self::Kinds { .. } => &UNUSED,
        };
        for slots in unused.iter() {
            known.iter().for_each(|origin| seen.advance(slots, *origin, Time::MAX));
        }
    }
}

/// All slots.
static ALL_SLOTS: LazyLock<SlotSet> = LazyLock::new(SlotSet::all);
/// The slots of the keys that clients use in one of several regions. All others belong to a shard that is always down.
static KEY_SLOTS: LazyLock<SlotSet> = LazyLock::new(|| keys().map(|(_, name)| Slot::of(name)).collect());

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

/// A client that has written a value here, and will read it in another region.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemoteRead {
    client: ClientId,
    key: &'static [u8],
    value: u64,
    stamp: Stamp,
}

/// A write that a node has stamped.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Written {
    /// The node.
    pub(crate) index: usize,
    pub(crate) key: Key,
    pub(crate) name: &'static [u8],
    /// The address of the key. It is the same in every store, because all stores of a world have the same hash seed.
    pub(crate) address: Address,
    pub(crate) stamp: Stamp,
    /// The value; `None` for a delete or a change of an expiry.
    pub(crate) value: Option<u64>,
    /// Whether the write is part of a flush, which has one stamp for many keys.
    pub(crate) is_flush: bool,
    pub(crate) at: Duration,
}

/// The write of a single request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wrote {
    /// One key and its value; `None` for a delete.
    One { key: &'static [u8], stamp: Stamp, value: Option<u64> },
    /// A flush.
    All(Stamp),
}

impl Wrote {
    /// Returns the time of the stamp.
    pub(super) const fn time(&self) -> Time {
        match self {
            Self::One { stamp, .. } | Self::All(stamp) => stamp.time,
        }
    }
}

/// The range for times to live, in milliseconds.
const TTL_MS: std::ops::Range<u64> = 100..1_500;
/// One of this many writes to shared keys is followed by a read in another region.
const FOLLOWED: u32 = 8;
/// One of this many requests is a FLUSHALL, in worlds that have any.
const FLUSHES: u32 = 150;

impl Region {
    /// Chooses the next request of a client.
    pub(super) fn choose(&mut self, client: usize) -> (&'static [u8], Command) {
        match self.load {
            Load::Registers => self.choose_of_register(),
            Load::Kinds { place, first } => self.choose_of_kinds(place, first + client as u16, client),
        }
    }

    fn choose_of_register(&mut self) -> (&'static [u8], Command) {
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

    fn choose_of_kinds(&mut self, place: RegionIndex, id: u16, client: usize) -> (&'static [u8], Command) {
        if self.make.flushes && self.random.random_ratio(1, FLUSHES) {
            return (name_of(Key { kind: Kind::Shared, number: 0 }), Command::Flush);
        }
        let random = &mut self.random;
        let ttl = Duration::from_millis(random.random_range(TTL_MS) * self.make.pace);
        let mut value = || {
            self.clients[client].values += 1;
            number_of(ValueId { client: ClientId(id), number: self.clients[client].values })
        };
        let mut key = |kind, numbers| Key { kind, number: random.random_range(numbers) };
        let (shared, mortal) = (key(Kind::Shared, 0..SHARED), key(Kind::Shared, LASTING..SHARED));
        let (own, counter, fading) =
            (key(Kind::Own(place), 0..OWN), key(Kind::Counter, 0..COUNTERS), key(Kind::Expiring, 0..FADING));
        let (key, command) = match random.random_range(0..100) {
            0..25 => (shared, Command::Set(value())),
            25..30 => (mortal, Command::SetFor(value(), ttl)),
            30..63 => (shared, Command::Get),
            63..69 => (mortal, Command::Delete),
            69..77 => (own, Command::Set(value())),
            77..86 => (own, Command::Get),
            86..88 => (own, Command::Delete),
            88..92 => (counter, Command::Increment),
            92..94 => (counter, Command::Get),
            94..96 => (fading, Command::Set(value())),
            96..98 => (fading, Command::Expire(ttl)),
            _ => (fading, Command::Get),
        };
        (name_of(key), command)
    }

    /// Starts the read of a client that has come from another region with a token.
    pub(crate) fn visit(&mut self, errand: &RemoteRead) {
        let RemoteRead { client: ClientId(id), key, value, stamp } = *errand;
        let is_free = |client: &Client| client.guest.is_some() && client.under_way.is_none();
        let place = self.clients.iter().position(is_free).unwrap_or_else(|| {
            self.clients.push(Client::default());
            self.clients.len() - 1
        });
        self.clients[place].guest = Some(id);
        self.begin_request(place, key, Command::Follow(value, stamp));
    }

    /// Adds the result of a request to the history.
    pub(super) fn record(&mut self, client: usize, under_way: &UnderWay, outcome: Outcome) {
        let Load::Kinds { place, first } = self.load else { return };
        let request = under_way.request;
        let id = ClientId(self.clients[client].guest.unwrap_or(first + client as u16));
        if request.command == Command::Flush {
            return self.record_flush(id, under_way, outcome);
        }
        let key = key_of(request.key);
        let value = |number| value_of(number).expect("clients write only values of their own");
        let action = match request.command {
            Command::Get => Action::Get,
            Command::Set(number) => Action::Set(value(number), None),
            Command::SetFor(number, ttl) => Action::Set(value(number), Some(ttl)),
            Command::Increment => Action::Increment,
            Command::Delete => Action::Delete,
            Command::Expire(ttl) => Action::Expire(ttl),
            Command::Follow(number, _) => Action::Follow(value(number)),
            Command::Flush => return,
        };
        let outcome = match (outcome, request.command) {
            (Outcome::Read(number), _) => history::Outcome::Found(number.map(found)),
            (Outcome::Written(number, _), Command::Increment) => history::Outcome::Number(number),
            (Outcome::Written(..), _) => history::Outcome::Done,
            (Outcome::Changed(was, _), _) => history::Outcome::Was(was),
            _ if !request.command.writes() => return,
            _ => history::Outcome::Unknown("no answer".to_owned()),
        };
        let (called, returned) = (under_way.called, self.now);
        self.operations.push(Operation { client: id, region: place, key, called, returned, action, outcome });
    }

    /// Records a write. Sometimes its client moves to another region, to read the value there.
    pub(super) fn note_write(&mut self, index: usize, client: usize, wrote: Wrote) {
        let Load::Kinds { first, .. } = self.load else { return };
        let (name, stamp, value) = match wrote {
            Wrote::One { key, stamp, value } => (key, stamp, value),
            Wrote::All(stamp) => return self.note_flush(index, stamp),
        };
        let key = key_of(name);
        let address = self.processes[index].store.address(name);
        self.written.push(Written { index, key, name, address, stamp, value, is_flush: false, at: self.now });
        let follows_map = matches!(key.kind, Kind::Shared) && value.is_some() && !self.is_over;
        if let Some(value) = value.filter(|_| follows_map && self.random.random_ratio(1, FOLLOWED)) {
            let client = ClientId(first + client as u16);
            self.errands.push(RemoteRead { client, key: name, value, stamp });
        }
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

    /// Returns whether any region may have evicted keys or forgotten stamps early. Missing keys are then not lost.
    pub(crate) const fn may_miss(&self) -> bool {
        self.make.may_miss
    }

    /// Returns whether a write of this region at this time may have been lost with its primary.
    pub(crate) fn may_have_lost(&self, at: Duration) -> bool {
        self.injuries.iter().any(|it| at >= it.from && it.until.is_none_or(|until| at <= until))
    }
}
