//! Streams with their consumer groups.
//!
//! Entries are stored in nodes. A node is an id and a listpack, which begins with field names that its entries may share:
//!
//! ```text
//! entries  deleted entries  number of names  { name }  0
//! { flags  ms - ms of the node  sequence - that of the node  ( { value } | count { name value } )  number of elements }
//! ```

mod decode;
mod encode;

pub(crate) use self::{decode::decode, encode::encode};
use crate::Bytes;

/// The flag of an entry that was deleted.
const DELETED: i64 = 1;
/// The flag of an entry that has the field names of its node.
const SAME_NAMES: i64 = 2;

/// A stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stream<'a> {
    /// The entries, in the order of their ids.
    pub entries: Vec<Entry<'a>>,
    /// New entries get greater ids than this. No entry has a greater one.
    pub last: Id,
    /// The greatest id that XDEL has removed.
    pub deleted_max: Id,
    /// The number of entries in the whole life of the stream.
    pub added: u64,
    /// The consumer groups.
    pub groups: Vec<Group<'a>>,
    /// The number of idempotent producers (`XADD … IDMP`). What Redis remembers of them is neither read nor written.
    pub producers: usize,
}

/// The id of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    /// Usually milliseconds since the Unix epoch.
    pub ms: u64,
    /// The number within the millisecond.
    pub sequence: u64,
}

/// An entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// Its id, which is not 0-0.
    pub id: Id,
    /// The names and values of its fields, in turn. There is at least one field.
    pub words: Vec<Bytes<'a>>,
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<'a> {
    /// Its name.
    pub name: Bytes<'a>,
    /// The greatest id that was delivered.
    pub last: Id,
    /// How many entries of the stream's whole life that makes, if it is known.
    pub read: Option<u64>,
    /// The consumers.
    pub consumers: Vec<Consumer<'a>>,
    /// The entries that were delivered and not acknowledged, in the order of their ids.
    pub pending: Vec<Pending<'a>>,
}

/// A consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer<'a> {
    /// Its name.
    pub name: Bytes<'a>,
    /// When it last asked for entries, in milliseconds since the Unix epoch.
    pub seen_ms: u64,
    /// When it last got one. Redis 7.0 does not know that, so it is not written, and then read as `seen_ms`.
    pub active_ms: Option<u64>,
}

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending<'a> {
    /// The id of the entry.
    pub id: Id,
    /// Who has got it last; empty after XNACK. A consumer that the group lacks is added when the stream is written.
    pub consumer: Bytes<'a>,
    /// When that was, in milliseconds since the Unix epoch.
    pub delivered_ms: u64,
    /// How often it was delivered.
    pub deliveries: u64,
}

impl Id {
    fn from_bytes(bytes: [u8; 16]) -> Self {
        let number = u128::from_be_bytes(bytes);
        Self { ms: (number >> 64) as u64, sequence: number as u64 }
    }

    fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.sequence)).to_be_bytes()
    }
}
