//! The keys of a load: what each is for, and where it lives.
//!
//! All keys with the same number share a slot, whatever their kind, database and prefix. So whatever a busy key does to
//! its slot, such as raising the floor, happens beside keys that nobody touches.

use std::fmt;

use serde::{Serialize, Serializer};

use crate::history::{RegionIndex, ValueId};

/// A key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// What the key is used for.
    pub kind: Kind,
    /// The number of its hash tag.
    pub number: u32,
    /// The number of its database.
    pub database: u8,
    /// The prefix of its name.
    pub prefix: Prefix,
    /// Whether its values have any type; see [`members`](crate::members).
    pub is_typed: bool,
}

/// The use of a key; see [`load`](crate::load).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A register that all regions use.
    Shared,
    /// A register that one region uses.
    Own(RegionIndex),
    /// A counter.
    Counter,
    /// A value whose expiry changes.
    Expiring,
    /// A key that is written once, with this value.
    Bystander(ValueId),
    /// A value whose expiry one region extends all the time.
    Session(RegionIndex),
    /// One of [`SET`] accounts, among which one region moves money, or all regions do.
    Account(Option<RegionIndex>, u8),
    /// One of [`SET`] registers, of which each transaction writes two.
    Piece(u8),
    /// A cached row, which readers fill.
    Row,
    /// A key that a client of this region tracks.
    Tracked(RegionIndex),
    /// A collection whose members all regions add and remove.
    Members(Fate),
    /// A stream to which all regions add, and which they consume.
    Stream,
    /// A hash whose fields all regions set and let expire.
    Fields,
    /// A key that counts the increments of all regions in some other way than a plain counter.
    Pattern(Pattern),
}

/// What an increment does to a key of the kind [`Kind::Pattern`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Pattern {
    /// It sets a further bit.
    Bits,
    /// It appends a byte.
    Log,
    /// It raises a further register of a HyperLogLog.
    Visitors,
    /// It adds to a counter that the first region drains.
    Buffer,
    /// It adds to a counter that has to have an expiry.
    Window,
}

impl Pattern {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::Bits, Self::Log, Self::Visitors, Self::Buffer, Self::Window];
}

/// What else happens to a key of the kind [`Kind::Members`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fate {
    /// Nothing.
    Lasts,
    /// It is deleted, and gets other types.
    Changes,
    /// It gets expiries.
    Fades,
}

/// How many accounts or pieces belong together.
pub const SET: u8 = 4;

/// A prefix of names, which stands for a rule; see [`Load::rules`](crate::load::Load::rules).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Prefix {
    /// No prefix: values reach all regions.
    Plain,
    /// The reach `invalidations`.
    Invalidations,
    /// The reach `deletes`: a write is a fill.
    Deletes,
    /// The reach `nothing`.
    Nothing,
    /// Values reach only the region [`LISTED`].
    Listed,
    /// The keys are only filled, with a token.
    Filled,
    /// Fills that were made with a token reach all regions.
    Shipped,
    /// The keys have a home, at first in the first region.
    Homed,
}

/// The region that the rule of [`Prefix::Listed`] names.
pub const LISTED: RegionIndex = RegionIndex(0);

impl Key {
    /// How many databases have keys. Registers are in the first two, accounts in the last.
    pub const DATABASES: u8 = 3;

    /// Returns a key of database 0 without a prefix.
    pub const fn new(kind: Kind, number: u32) -> Self {
        Self { kind, number, database: 0, prefix: Prefix::Plain, is_typed: false }
    }

    /// Returns the name of the key in its database, with the hash tag of its number.
    pub fn name(self, tag: &str) -> String {
        format!("{}{}{}{{{tag}}}", self.prefix.text(), self.kind, if self.is_typed { ":typed" } else { "" })
    }

    /// Returns whether every write replaces the value, so that the greatest stamp decides what the key holds.
    pub const fn is_register(self) -> bool {
        matches!(self.kind, Kind::Shared | Kind::Own(_) | Kind::Piece(_))
    }

    /// Returns whether every value of the key is a fill.
    pub const fn is_filled(self) -> bool {
        matches!(self.prefix, Prefix::Deletes | Prefix::Filled)
    }

    /// Returns whether quiet regions hold the same at this key.
    pub const fn is_everywhere(self) -> bool {
        matches!(self.prefix, Prefix::Plain) && !matches!(self.kind, Kind::Row)
    }

    /// Returns the accounts or pieces that belong with this one, itself included; none for other keys.
    pub fn set(self) -> Vec<Self> {
        let kind = |index| match self.kind {
            Kind::Account(home, _) => Some(Kind::Account(home, index)),
            Kind::Piece(_) => Some(Kind::Piece(index)),
            _ => None,
        };
        (0..SET).filter_map(kind).map(|kind| Self { kind, ..self }).collect()
    }
}

impl Prefix {
    /// Returns the text with which names begin.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Invalidations => "invalidations:",
            Self::Deletes => "deletes:",
            Self::Nothing => "nothing:",
            Self::Listed => "listed:",
            Self::Filled => "filled:",
            Self::Shipped => "shipped:",
            Self::Homed => "homed:",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shared => f.write_str("shared"),
            Self::Own(region) => write!(f, "own:{}", region.0),
            Self::Counter => f.write_str("counter"),
            Self::Expiring => f.write_str("fading"),
            Self::Bystander(value) => write!(f, "bystander:{value}"),
            Self::Session(region) => write!(f, "session:{}", region.0),
            Self::Account(Some(region), index) => write!(f, "account:{}:{index}", region.0),
            Self::Account(None, index) => write!(f, "account:all:{index}"),
            Self::Piece(index) => write!(f, "piece:{index}"),
            Self::Row => f.write_str("row"),
            Self::Tracked(region) => write!(f, "tracked:{}", region.0),
            Self::Members(fate) => write!(f, "members:{fate:?}"),
            Self::Stream => f.write_str("stream"),
            Self::Fields => f.write_str("fields"),
            Self::Pattern(pattern) => write!(f, "pattern:{pattern:?}"),
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name(&self.number.to_string()))?;
        if self.database == 0 { Ok(()) } else { write!(f, " in database {}", self.database) }
    }
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
