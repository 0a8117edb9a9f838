//! One region: its data of the slot, what it knows about the other regions, and the merge that applies every record.
//!
//! This mirrors `record`, `apply`, `graveyard`, `seen` and `frontier` of `node/core` for one slot. [`Held::known`] and
//! [`Witness`] do not exist in the product. They store for the properties what a reader may have seen in this region.

use crate::rules::{Broken, Rules};

/// The maximum number of regions.
pub const REGIONS: usize = 3;
/// The number of keys in the slot.
pub const KEYS: usize = 2;
/// The maximum number of origins that end in one run.
pub const ENDED: usize = 2;
/// The number of origins: one active origin per region, at the region's number, followed by those that have ended.
pub const ORIGINS: usize = REGIONS + ENDED;

/// A region's number.
pub type RegionId = usize;
/// A key's number.
pub type Key = usize;
/// An origin's number: see [`ORIGINS`].
pub type Origin = usize;

/// A time, as a rank. No two stamps have the same time, so it represents the whole stamp. [`Time::ZERO`] is before all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u8);

impl Time {
    /// Before all times: nothing seen, no floor.
    pub const ZERO: Self = Self(0);
    /// When the first regions started.
    pub const BIRTH: Self = Self(1);
}

/// The kind of a record. The order is that of merge at equal stamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Evicted by this region.
    Evicted,
    /// Deleted by a client.
    Tombstone,
    /// A value.
    Value,
}

/// The version of a key. Merge uses the derived order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// The stamp.
    pub time: Time,
    /// The kind of the record.
    pub kind: Kind,
}

/// A region's state of one key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Held {
    /// The entry, if there is one.
    pub entry: Option<Version>,
    /// The newest log item of this region's own origin for the key, as long as another region may be missing it.
    pub logged: Time,
    /// For the properties: the greatest stamp of the key that this incarnation of the region ever had.
    pub known: Time,
}

/// The last report about another region's progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Row {
    /// The incarnation of the region that reported it.
    pub of: u8,
    /// What that incarnation had seen.
    pub seen: [Time; ORIGINS],
}

/// For the properties: violations that have happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Witness {
    /// A record at or under the floor was accepted although its key was absent.
    pub let_in_under_floor: bool,
    /// A marker from another region replaced the value with the same stamp.
    pub evicted_by_another: bool,
}

/// The state of one region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Region {
    /// Whether the region is a member.
    pub is_member: bool,
    /// Whether the region started with missing data, so that the frontier of others may be ahead of it.
    pub began_with_less: bool,
    /// The keys.
    pub held: [Held; KEYS],
    /// The greatest stamp that was ever discarded here.
    pub floor: Time,
    /// The time up to which all records have arrived, by origin. The entry of the region's own origin is its clock.
    pub seen: [Time; ORIGINS],
    /// The greatest stamp that was applied, by origin, where that is ahead of `seen`.
    pub heard: [Time; ORIGINS],
    /// The reports of the other regions.
    pub rows: [Row; REGIONS],
    /// The time that all regions are known to have passed.
    pub frontier: Time,
    /// The violations so far.
    pub witness: Witness,
}

impl Region {
    /// Returns one of the initial regions.
    pub fn first() -> Self {
        let mut seen = [Time::ZERO; ORIGINS];
        seen[..REGIONS].fill(Time::BIRTH);
        Self { is_member: true, began_with_less: false, seen, ..Self::absent() }
    }

    /// Returns an absent region, or one that lost all data.
    pub fn absent() -> Self {
        Self {
            is_member: false,
            began_with_less: true,
            held: [Held::default(); KEYS],
            floor: Time::ZERO,
            seen: [Time::ZERO; ORIGINS],
            heard: [Time::ZERO; ORIGINS],
            rows: std::array::from_fn(|region| Row { of: region as u8, seen: [Time::ZERO; ORIGINS] }),
            frontier: Time::ZERO,
            witness: Witness::default(),
        }
    }

    /// Merges a record of `origin`. `is_own` says whether that is this region's active origin. Returns whether the
    /// record won.
    pub fn apply(&mut self, key: Key, record: Version, origin: Origin, is_own: bool, rules: Rules) -> bool {
        let held = &mut self.held[key];
        let wins = match held.entry {
            None => record.time > self.floor || rules.breaks(Broken::NoFloor),
            Some(entry) if rules.breaks(Broken::ArrivalDecides) && entry.time == record.time => entry != record,
            Some(entry) if rules.breaks(Broken::LastArrivalWins) => entry != record,
            Some(entry) => record > entry,
        };
        if !wins {
            return false;
        }
        self.witness.let_in_under_floor |= held.entry.is_none() && record.time <= self.floor;
        self.witness.evicted_by_another |= held.entry == Some(Version { kind: Kind::Value, ..record });
        held.entry = Some(record);
        held.known = held.known.max(record.time);
        if !is_own {
            self.heard[origin] = self.heard[origin].max(record.time);
        }
        true
    }

    /// Discards a tombstone or marker. Returns whether there was one.
    pub fn forget(&mut self, key: Key, rules: Rules) -> bool {
        let Some(entry) = self.held[key].entry.filter(|entry| entry.kind != Kind::Value) else { return false };
        self.held[key].entry = None;
        let is_free = if entry.time <= self.frontier { Broken::FreeAtFrontier } else { Broken::FreeForget };
        if rules.breaks(Broken::FloorFalls) {
            self.floor = entry.time;
        } else if !rules.breaks(is_free) {
            self.floor = self.floor.max(entry.time);
        }
        true
    }

    /// Evicts a value and leaves a marker. Returns whether there was one.
    pub fn evict(&mut self, key: Key) -> bool {
        let Some(entry) = self.held[key].entry.as_mut().filter(|entry| entry.kind == Kind::Value) else { return false };
        entry.kind = Kind::Evicted;
        true
    }

    /// Returns how far an origin was heard of, with or without a watermark.
    pub fn reached(&self, origin: Origin) -> Time {
        self.seen[origin].max(self.heard[origin])
    }

    /// Passes every time in this region to `visit`, which may change it.
    pub fn each_time(&mut self, visit: &mut impl FnMut(&mut Time)) {
        for held in &mut self.held {
            if let Some(entry) = &mut held.entry {
                visit(&mut entry.time);
            }
            visit(&mut held.logged);
            visit(&mut held.known);
        }
        visit(&mut self.floor);
        visit(&mut self.frontier);
        self.seen.iter_mut().chain(&mut self.heard).for_each(&mut *visit);
        self.rows.iter_mut().flat_map(|row| &mut row.seen).for_each(visit);
    }
}
