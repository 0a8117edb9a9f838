//! The configurations to explore. Each one targets a combination of events, and limits how often each event happens.
//!
//! Every event is possible at any moment and in any region; only its count is limited. One configuration with all
//! events would never finish, so each has only the events that its question needs.

use Clocks::{Agree, Drift};

use crate::region::KEYS;

/// How often each event may still happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Budget {
    /// Writes of values.
    pub writes: u8,
    /// Writes of tombstones.
    pub deletes: u8,
    /// Evictions of values.
    pub evictions: u8,
    /// Tombstones and markers discarded before the frontier passed them.
    pub early: u8,
    /// Records that arrive ahead of their watermark.
    pub records: u8,
    /// Records that are sent and arrive any time later.
    pub late: u8,
    /// Scans with other events between their two keys.
    pub walks: u8,
    /// Regions that lose all data.
    pub crashes: u8,
    /// Lagging replicas that take over.
    pub failovers: u8,
    /// Regions that are added.
    pub joins: u8,
    /// Regions that are removed.
    pub leaves: u8,
}

impl Budget {
    /// Returns whether an incarnation of a region may still end. Then a region may again miss records that all had
    /// seen.
    pub const fn may_lose(&self) -> bool {
        self.crashes + self.failovers + self.joins + self.leaves > 0
    }
}

/// How the clocks of the regions differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clocks {
    /// A new stamp is above all earlier stamps, and a watermark is above all of them.
    Agree,
    /// A new stamp is anywhere above those of its region, its key and the floor. A watermark may be as old as the last
    /// stamp.
    Drift,
}

/// What regions know about each other's progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frontier {
    /// Nothing, so tombstones and markers are always discarded early.
    Unknown,
    /// What each feed reported: rows of a matrix, as in the product.
    Reported,
    /// Everything. A reported row says what a region had seen at some time, and as long as no region loses data, no
    /// region has seen less later. So this allows everything that rows of any age allow, and needs no rows.
    Known,
}

/// One question with limits.
#[derive(Clone, Copy, Debug)]
pub struct Configuration {
    /// The question.
    pub name: &'static str,
    /// The initial number of regions.
    pub members: usize,
    /// The number of keys that are written.
    pub keys: usize,
    /// The clocks.
    pub clocks: Clocks,
    /// What regions know about each other's progress.
    pub frontier: Frontier,
    /// The limits.
    pub budget: Budget,
}

/// No events.
pub const QUIET: Budget = Budget {
    writes: 0,
    deletes: 0,
    evictions: 0,
    early: 0,
    records: 0,
    late: 0,
    walks: 0,
    crashes: 0,
    failovers: 0,
    joins: 0,
    leaves: 0,
};

/// All configurations.
pub const ALL: [Configuration; 18] = [
    three("writes that cross", Agree, Budget { writes: 2, deletes: 1, ..QUIET }),
    three("clocks that drift", Drift, Budget { writes: 1, deletes: 1, early: 1, ..QUIET }),
    three("forgetting early", Agree, Budget { writes: 1, deletes: 1, evictions: 1, early: 1, ..QUIET }),
    three("a record that is late", Agree, Budget { writes: 1, deletes: 1, early: 1, late: 1, ..QUIET }),
    three("a frontier", Agree, Budget { writes: 1, deletes: 1, evictions: 1, ..QUIET }).with(Frontier::Known),
    three("a frontier under drift", Drift, Budget { writes: 1, deletes: 1, ..QUIET }).with(Frontier::Known),
    two("rows of two regions", Drift, Budget { writes: 1, deletes: 1, evictions: 1, ..QUIET }).with(Frontier::Reported),
    three("rows of three regions", Drift, Budget { deletes: 1, ..QUIET }).with(Frontier::Reported),
    three("rows and a crash", Agree, Budget { deletes: 1, crashes: 1, ..QUIET }).with(Frontier::Reported).of_one_key(),
    two("rows and a failover", Agree, Budget { writes: 1, deletes: 1, failovers: 1, ..QUIET }).with(Frontier::Reported),
    two("rows and a join", Agree, Budget { deletes: 1, joins: 1, ..QUIET }).with(Frontier::Reported).of_one_key(),
    two("a scan in two halves", Agree, Budget { writes: 2, deletes: 1, early: 1, walks: 1, ..QUIET }),
    three("a crash", Agree, Budget { writes: 1, deletes: 1, early: 1, crashes: 1, ..QUIET }).of_one_key(),
    two("a crash of one of two", Agree, Budget { writes: 2, deletes: 1, early: 1, crashes: 1, ..QUIET }),
    three("a failover", Agree, Budget { writes: 1, deletes: 1, failovers: 1, ..QUIET }).of_one_key(),
    two("a failover of one of two", Agree, Budget { writes: 2, deletes: 1, early: 1, failovers: 1, ..QUIET }),
    two("a join", Agree, Budget { writes: 1, deletes: 1, early: 1, joins: 1, ..QUIET }),
    three("a removal", Agree, Budget { writes: 1, deletes: 1, early: 1, records: 1, leaves: 1, ..QUIET }).of_one_key(),
];

/// Returns a configuration of three regions that know nothing about each other's progress.
pub const fn three(name: &'static str, clocks: Clocks, budget: Budget) -> Configuration {
    Configuration { name, members: 3, keys: KEYS, clocks, frontier: Frontier::Unknown, budget }
}

/// Returns the same with two regions.
pub const fn two(name: &'static str, clocks: Clocks, budget: Budget) -> Configuration {
    Configuration { members: 2, ..three(name, clocks, budget) }
}

impl Configuration {
    /// Returns the same configuration with one key.
    pub const fn of_one_key(self) -> Self {
        Self { keys: 1, ..self }
    }

    /// Returns the same configuration with a frontier.
    pub const fn with(self, frontier: Frontier) -> Self {
        Self { frontier, ..self }
    }
}
